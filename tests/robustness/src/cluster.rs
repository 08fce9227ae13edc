//! The hosts of one run, the commands that are typed on them, and the transcript of these commands.
//!
//! Each host has a disk of its own in memory, and its own files at `$SRV`. All hosts share the folder `$LAN`.

use std::collections::BTreeSet;
use std::fs;
use std::net::Ipv4Addr;
use std::os::unix::fs::{PermissionsExt, symlink};
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::{Duration, Instant};

use hosts::{CommandOutput, Host, Hosts, Program};
use parking_lot::Mutex;
use serde_json::Value;

use crate::disks::{Disks, mount_tmpfs};
use crate::kinds::Kinds;
use crate::programs::{PREVIOUS, Programs};
use crate::schedule::Schedule;
use crate::violation::{Check, Outcome};
use crate::workloads::FILES;

/// Time limit of a command that only reads.
const READ_LIMIT: Duration = Duration::from_secs(20);
/// The exit code of a command that was interrupted at its time limit.
pub(crate) const INTERRUPTED: i32 = 124;
/// Characters of a command's last line that the transcript shows.
const SHOWN_MAX: usize = 300;

/// A process of a service, as the kernel lists it.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Server {
    pub(crate) service: String,
    pub(crate) host: u8,
    pub(crate) pid: i32,
}

impl Server {
    /// Whether it is a container of this service. A companion calls itself `SERVICE.NAME`.
    pub(crate) fn belongs_to(&self, service: &str) -> bool {
        self.service.split('.').next() == Some(service)
    }
}

#[derive(Debug)]
pub(crate) struct Cluster {
    pub(crate) hosts: Hosts,
    pub(crate) kinds: Kinds,
    pub(crate) programs: Programs,
    managers: usize,
    disks: Disks,
    began: Instant,
    transcript: Mutex<Vec<String>>,
}

impl Cluster {
    /// Makes the nodes of a schedule and a spare host, with their disks and files. No daemon runs yet.
    pub(crate) fn new(programs: &Programs, schedule: &Schedule) -> Outcome<Self> {
        let count = schedule.managers + schedule.workers + 1;
        let mut hosts = Hosts::without_daemons(&programs.rswarm, count, "info,openraft=error")?;
        if schedule.has_two_networks {
            hosts.add_public_network()?;
        }
        let cluster = Self {
            kinds: Kinds::give(&hosts, &schedule.kinds)?,
            hosts,
            programs: programs.clone(),
            managers: schedule.managers.into(),
            disks: schedule.disks,
            began: Instant::now(),
            transcript: Mutex::default(),
        };
        mount_tmpfs(&cluster.lan())?;
        fs::create_dir(cluster.lan().join("share"))?;
        fs::create_dir(cluster.srv())?;
        let workload = Program::read(&programs.workload)?.content;
        for host in cluster.hosts.all() {
            cluster.disks.give(host)?;
            let srv = host.dir().join("srv");
            for (name, text) in FILES {
                fs::create_dir_all(srv.join(name).parent().unwrap_or(&srv))?;
                fs::write(srv.join(name), text)?;
            }
            fs::write(srv.join("image/app"), &workload)?;
            fs::set_permissions(srv.join("image/app"), fs::Permissions::from_mode(0o755))?;
            host.show(&srv, &cluster.srv());
            fs::create_dir(host.dir().join("bin"))?;
            if let Some(previous) = &programs.previous {
                symlink(previous, host.dir().join("bin").join(PREVIOUS))?;
            }
            install(host, &programs.rswarm)?;
        }
        Ok(cluster)
    }

    pub(crate) fn lan(&self) -> PathBuf {
        self.hosts.dir().join("lan")
    }

    fn srv(&self) -> PathBuf {
        self.hosts.dir().join("srv")
    }

    /// The hosts of the cluster, the managers first.
    pub(crate) fn nodes(&self) -> &[Host] {
        self.hosts.all().split_last().map_or(&[], |(_, nodes)| nodes)
    }

    pub(crate) fn managers(&self) -> &[Host] {
        &self.nodes()[..self.managers]
    }

    pub(crate) fn is_manager(&self, host: &Host) -> bool {
        usize::from(host.number) <= self.managers
    }

    pub(crate) fn first(&self) -> &Host {
        self.hosts.host(1)
    }

    /// A host outside the cluster. Its daemon runs only while it is needed.
    pub(crate) fn spare(&self) -> &Host {
        &self.hosts.all()[self.nodes().len()]
    }

    pub(crate) fn node(&self, name: &str) -> Option<&Host> {
        self.nodes().iter().find(|host| host.name == name)
    }

    /// The address at which the clients of the services reach a host.
    pub(crate) fn public_address(&self, host: &Host) -> Ipv4Addr {
        if self.hosts.has_public_network() {
            self.hosts.public_address(host.number)
        } else {
            host.address()
        }
    }

    /// Starts a daemon, and waits only for a late link.
    pub(crate) fn boot(&self, host: &Host) -> Outcome {
        let socket = host.dir().join("docker.sock");
        let reboot = format!("touch '{}'", reboot_order(host).display());
        host.boot_with(&[
            ("RSWARM_DOCKER_SOCKET", &socket.to_string_lossy()),
            ("RSWARM_REBOOT_COMMAND", &reboot),
        ])?;
        self.kinds.finish_boot(host)
    }

    /// Adds a line to the transcript, and returns its number.
    pub(crate) fn note(&self, line: &str) -> usize {
        let mut transcript = self.transcript.lock();
        transcript.push(format!("{:6.1}s  {line}", self.began.elapsed().as_secs_f64()));
        transcript.len() - 1
    }

    pub(crate) fn transcript(&self) -> Vec<String> {
        self.transcript.lock().clone()
    }

    /// Runs a line of the shell on a host, in `$SRV`, and adds it to the transcript. After `limit` it is interrupted, as by Ctrl-C.
    pub(crate) fn type_on(&self, host: &Host, line: &str, limit: Duration) -> Outcome<CommandOutput> {
        let number = self.note(&format!("{}# {line}", host.name));
        let mut command = host.program("timeout");
        command.args(["--signal=INT", "--kill-after=2", &limit.as_secs().to_string()]);
        command.args(["sh", "-c", &format!("cd $SRV && {line}")]);
        let path = std::env::var("PATH").unwrap_or_default();
        command
            .env_clear()
            .env("PATH", format!("{}/bin:{path}", host.dir().display()))
            .env("HOME", host.dir())
            .env("SRV", self.srv())
            .env("LAN", self.lan())
            .env("DATA", host.data())
            .env("RSWARM_SOCKET", host.socket())
            .env(
                "DOCKER_HOST",
                format!("unix://{}/docker.sock", host.dir().display()),
            );
        let output = host.inside(|| hosts::run(command, None, limit + READ_LIMIT))??;
        if !output.ok() {
            self.transcript.lock()[number] += &format!("    # {}", last_words(&output));
        }
        Ok(output)
    }

    /// Runs a command that only reads, and returns the JSON values that it prints. The transcript does not show it.
    pub(crate) fn read(&self, host: &Host, words: &str) -> Outcome<Vec<Value>> {
        let output = self.ask(host, words)?;
        let values = serde_json::Deserializer::from_str(&output.out).into_iter();
        match values.collect::<Result<Vec<Value>, _>>() {
            Ok(values) if output.ok() => Ok(values),
            _ => {
                let detail = format!("rswarm {words}: {}", last_words(&output));
                Err(Check::ItHeals.broken("no-answer", &host.name, detail))
            }
        }
    }

    /// Like [`Self::read`], for any output and exit code.
    pub(crate) fn ask(&self, host: &Host, words: &str) -> Outcome<CommandOutput> {
        let mut command = Command::new(host.dir().join("bin/rswarm"));
        command.arg("-H").arg(host.socket()).args(words.split(' '));
        Ok(hosts::run(command, None, READ_LIMIT)?)
    }

    /// The processes of all services on the nodes.
    pub(crate) fn servers(&self) -> BTreeSet<Server> {
        let mut servers = BTreeSet::new();
        for host in self.nodes() {
            for (pid, line) in host.container_processes() {
                if let ["/app", "serve", service, ..] = line.split(' ').collect::<Vec<_>>()[..] {
                    servers.insert(Server {
                        service: service.to_owned(),
                        host: host.number,
                        pid,
                    });
                }
            }
        }
        servers
    }

    /// A process of a service on a host.
    pub(crate) fn server_on(&self, host: &Host, service: &str) -> Option<Server> {
        let is_it = |server: &Server| server.host == host.number && server.service == service;
        self.servers().into_iter().find(is_it)
    }

    /// Switches a host off, and on again with an empty disk. Its daemon does not run then.
    pub(crate) fn erase(&self, host: &Host) -> Outcome {
        self.note(&format!("{} is switched off, and gets an empty disk", host.name));
        self.hosts.cut_power(host)?;
        rustix::mount::unmount(host.data(), rustix::mount::UnmountFlags::DETACH)?;
        self.disks.give(host)?;
        self.kinds.power_on_empty(&self.hosts, host)
    }

    /// Switches a host off at once. Its disk loses what was not synced.
    pub(crate) fn cut_power(&self, host: &Host) -> Outcome {
        // No client may get an answer after the moment that the disk keeps.
        self.hosts.cable(host, false)?;
        if self.public_address(host) != host.address() {
            self.hosts.public_cable(host, false)?;
        }
        host.kill();
        self.disks.drop_unsynced(host, || Ok(self.hosts.cut_power(host)?))
    }
}

/// The file that the reboot command of a host creates. A step then switches the host off and on.
pub(crate) fn reboot_order(host: &Host) -> PathBuf {
    host.dir().join("reboot-order")
}

/// Makes a program the `rswarm` of a host, for commands and for the next daemon.
pub(crate) fn install(host: &Host, program: &Path) -> Outcome {
    host.install(program);
    symlink(program, host.dir().join("bin/new"))?;
    Ok(fs::rename(
        host.dir().join("bin/new"),
        host.dir().join("bin/rswarm"),
    )?)
}

/// The exit code of a command, and the last line of its errors or else of its output.
pub(crate) fn last_words(output: &CommandOutput) -> String {
    let last = output
        .out
        .lines()
        .chain(output.err.lines())
        .rfind(|line| !line.trim().is_empty());
    let last: String = last.unwrap_or_default().chars().take(SHOWN_MAX).collect();
    format!(
        "exit code {} after {:.1?}: {last}",
        output.code.unwrap_or(-1),
        output.took
    )
}

/// The text in a field of a JSON object, or nothing.
pub(crate) fn text<'a>(object: &'a Value, field: &str) -> &'a str {
    object[field].as_str().unwrap_or_default()
}
