//! The hosts of one system. Each has a disk in memory, a registry, and its own copy of the project at the same path.

use std::ffi::OsStr;
use std::io::{Read, Write};
use std::os::unix::net::UnixStream;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::{Duration, Instant};
use std::{fs, io, thread};

use hosts::{CommandOutput, Host, Hosts};
use rustix::mount::{MountFlags, MountPropagationFlags};
use serde_json::Value;

use crate::process::Process;
use crate::registry::Registry;

/// A command that takes longer hangs, even on a busy machine.
pub(crate) const COMMAND_LIMIT: Duration = Duration::from_secs(120);
/// Interval between two looks at the processes.
pub(crate) const POLL_INTERVAL: Duration = Duration::from_millis(300);

pub(crate) struct Site {
    pub(crate) registry: Registry,
    pub(crate) hosts: Hosts,
    /// The `PATH` of commands.
    path: String,
}

impl Site {
    /// Makes hosts on which no daemon runs yet.
    pub(crate) fn new(program: &Path, count: u8) -> io::Result<Self> {
        let hosts = Hosts::without_daemons(program, count, "warn").map_err(io::Error::other)?;
        let shown = hosts.dir().join("h1/srv");
        for host in hosts.all() {
            fs::create_dir_all(host.data())?;
            rustix::mount::mount("none", host.data(), "tmpfs", MountFlags::empty(), c"mode=711")?;
            rustix::mount::mount_change(host.data(), MountPropagationFlags::SHARED)?;
            fs::create_dir_all(Self::project_on(host))?;
            if host.number > 1 {
                host.show(&host.dir().join("srv"), &shown);
            }
        }
        let registry = Registry::start(&hosts)?;
        registry.reset();
        Ok(Self {
            registry,
            hosts,
            path: "/usr/sbin:/usr/bin:/sbin:/bin:/usr/local/bin".to_owned(),
        })
    }

    /// Lets commands find the programs of a folder first.
    pub(crate) fn add_programs(&mut self, folder: &Path) {
        self.path = format!("{}:{}", folder.display(), self.path);
    }

    /// Makes a cluster of rswarm in which each host is a manager.
    pub(crate) fn cluster(rswarm: &Path, count: u8) -> io::Result<Self> {
        Self::new(rswarm, count)?.into_cluster(rswarm)
    }

    /// Starts the daemon of a host, with a socket for Docker's clients.
    pub(crate) fn boot(host: &Host) -> io::Result<()> {
        let socket = host.dir().join("docker.sock");
        host.boot_with(&[("RSWARM_DOCKER_SOCKET", &socket.to_string_lossy())])
            .and_then(|()| host.answers())
            .map_err(io::Error::other)
    }

    pub(crate) fn into_cluster(self, rswarm: &Path) -> io::Result<Self> {
        for host in self.hosts.all() {
            self.grow(rswarm, host.number, "manager")?;
        }
        Ok(self)
    }

    /// Starts the host with the next number. The first makes the cluster, and the others join it in this role.
    pub(crate) fn grow(&self, rswarm: &Path, number: u8, role: &str) -> io::Result<()> {
        let (first, host) = (self.hosts.host(1), self.hosts.host(number));
        let run = |host, line: &str| succeeded(line, self.run(host, rswarm, line)?);
        Self::boot(host)?;
        if number == 1 {
            run(first, &format!("swarm init --advertise-addr {}", first.address()))?;
        } else {
            let token = run(first, &format!("swarm join-token -q {role}"))?;
            run(
                host,
                &format!("swarm join --token {} {}", token.trim(), first.peer()),
            )?;
        }
        // `swarm join` may end before its node answers as a manager.
        let (began, asked) = (Instant::now(), if role == "manager" { host } else { first });
        let is_ready = |states: String| states.matches("Ready").count() == usize::from(number);
        while !run(asked, "node ls --format {{.Status}}").is_ok_and(is_ready) {
            if began.elapsed() > COMMAND_LIMIT {
                return Err(io::Error::other(format!(
                    "{} does not become a {role}: {}",
                    host.name,
                    host.log()
                )));
            }
            thread::sleep(POLL_INTERVAL);
        }
        Ok(())
    }

    /// The place where the test finds a host's copy of the project.
    pub(crate) fn project_on(host: &Host) -> PathBuf {
        host.dir().join("srv/shop")
    }

    /// Makes a command that runs in the folder of the project, and knows only the sockets of its host.
    pub(crate) fn command(&self, host: &Host, program: impl AsRef<OsStr>) -> Command {
        let mut command = host.program("env");
        command
            .arg("--chdir")
            .arg(Self::project_on(self.hosts.host(1)))
            .arg(program);
        command
            .env_clear()
            .env("PATH", &self.path)
            .env("HOME", host.dir())
            .env("RSWARM_SOCKET", host.socket())
            .env(
                "DOCKER_HOST",
                format!("unix://{}/docker.sock", host.dir().display()),
            )
            // Docker's programs are written in Go, and need less CPU time with fewer threads and collections.
            .envs([("GOMAXPROCS", "1"), ("GOGC", "400")])
            // With BuildKit, Compose needs the program buildx.
            .env("DOCKER_BUILDKIT", "0");
        command
    }

    pub(crate) fn run(
        &self,
        host: &Host,
        program: impl AsRef<OsStr>,
        words: &str,
    ) -> io::Result<CommandOutput> {
        // Unlike `hosts::run`, this waits without polling. Many lives wait at once.
        let mut command = self.command(host, "timeout");
        command
            .args(["--signal=KILL", &COMMAND_LIMIT.as_secs().to_string()])
            .arg(program)
            .args(words.split_whitespace());
        let began = Instant::now();
        let output = host.inside(|| command.output()).map_err(io::Error::other)??;
        let text = |bytes| String::from_utf8_lossy(bytes).into_owned();
        Ok(CommandOutput {
            code: output.status.code(),
            out: text(&output.stdout),
            err: text(&output.stderr),
            took: began.elapsed(),
        })
    }

    /// Asks the API of a judge at a socket in the folder of the first host.
    pub(crate) fn call(&self, socket: &str, method: &str, path: &str) -> io::Result<Value> {
        match exchange(&self.hosts.host(1).dir().join(socket), method, path, "")? {
            (200..300, body) if body.is_empty() => Ok(Value::Null),
            (200..300, body) => Ok(serde_json::from_str(&body)?),
            (status, body) => Err(io::Error::other(format!(
                "ask {socket} to {method} {path}: {status} {body}"
            ))),
        }
    }

    pub(crate) fn processes(&self) -> Vec<Process> {
        let mut processes: Vec<Process> = self.hosts.all().iter().flat_map(Process::all_on).collect();
        processes.sort();
        processes.dedup();
        processes
    }
}

/// Sends a request with JSON to a socket, and returns the status and the body of the answer.
pub(crate) fn exchange(socket: &Path, method: &str, path: &str, body: &str) -> io::Result<(u16, String)> {
    let mut stream = UnixStream::connect(socket)?;
    stream.set_read_timeout(Some(COMMAND_LIMIT))?;
    let head = format!("{method} {path} HTTP/1.0\r\nHost: localhost\r\nContent-Type: application/json");
    stream.write_all(format!("{head}\r\nContent-Length: {}\r\n\r\n{body}", body.len()).as_bytes())?;
    let mut answer = String::new();
    stream.read_to_string(&mut answer)?;
    answer
        .split_once("\r\n\r\n")
        .and_then(|(head, body)| Some((head.split(' ').nth(1)?.parse().ok()?, body.to_owned())))
        .ok_or_else(|| io::Error::other(format!("{method} {path} gets no answer in HTTP: {answer}")))
}

/// Returns the output of a command that the test itself needs.
pub(crate) fn succeeded(line: &str, output: CommandOutput) -> io::Result<String> {
    if output.ok() {
        Ok(output.out)
    } else {
        Err(io::Error::other(format!("run `{line}`: {}", output.all())))
    }
}
