//! What images cost: pulls and builds beside Docker, and one image for five hosts behind a slow line.
//!
//! `cargo bench --bench image` prints one JSON object at the end; each figure is the median of rounds, and ratios are of one run.
//! Needs root, `docker-registry`, and for the ratios `dockerd` (Debian: docker-registry, docker.io). A command `docker` of version
//! 23 or newer also needs buildx. `-- pull` ends after the pulls, which need no buildx.
#![allow(
    clippy::unwrap_used,
    clippy::disallowed_methods,
    reason = "a bench stops where something is not as it should be"
)]

#[path = "../program/cluster/bed.rs"]
#[allow(dead_code, reason = "scenarios have more")]
mod bed;

use std::fs;
use std::io::{Read, Write};
use std::net::{SocketAddr, TcpListener, TcpStream};
use std::path::Path;
use std::process::{Child, Command, Stdio};
use std::thread;
use std::time::{Duration, Instant};

use bed::Bed;
use serde_json::json;

const DOCKERD: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../tests/benches/dockerd.sh");
const ROUNDS: usize = 3;
/// Bytes of the image before it is packed; a third of that is sent.
const IMAGE_BYTES: u64 = 500 << 20;
/// Longest time of one command; a build of such an image takes seconds.
const COMMAND_LIMIT: Duration = Duration::from_secs(600);
/// Bytes a second of the slow line.
const LINE: u64 = 5 << 20;
const NAME: &str = "127.0.0.1:5000/bench/app:1";

/// A program that ends with the bench.
struct Program(Child);

impl Drop for Program {
    fn drop(&mut self) {
        // SIGTERM, so that dockerd takes its mounts down.
        let pid = rustix::process::Pid::from_child(&self.0);
        let _ = rustix::process::kill_process(pid, rustix::process::Signal::TERM);
        let _ = self.0.wait();
    }
}

fn timed(mut work: impl FnMut()) -> f64 {
    let began = Instant::now();
    work();
    began.elapsed().as_secs_f64()
}

fn median(mut all: Vec<f64>) -> f64 {
    all.sort_by(f64::total_cmp);
    all[all.len() / 2]
}

fn quiet(command: &mut Command) {
    let output = command.output().unwrap();
    let said = String::from_utf8_lossy(&output.stderr);
    assert!(output.status.success(), "{command:?}: {said}");
}

/// Files of this machine, as images have them.
fn fill(folder: &Path) {
    fs::create_dir_all(folder.join("bin")).unwrap();
    fs::copy("/bin/busybox", folder.join("bin/busybox")).unwrap();
    for applet in ["sh", "true", "sleep"] {
        std::os::unix::fs::symlink("busybox", folder.join("bin").join(applet)).unwrap();
    }
    let (mut open, mut left, mut number) = (vec![Path::new("/usr").to_owned()], IMAGE_BYTES, 0);
    while let Some(path) = open.pop() {
        let mut entries: Vec<_> = fs::read_dir(path).unwrap().flatten().collect();
        entries.sort_by_key(fs::DirEntry::file_name);
        for entry in entries {
            let kind = entry.metadata().unwrap();
            if kind.is_dir() {
                open.push(entry.path());
            } else if kind.is_file() && kind.len() <= left {
                left -= kind.len();
                number += 1;
                // Three layers, as images have several.
                let place = folder.join(format!("data{}", number % 3));
                fs::create_dir_all(&place).unwrap();
                fs::copy(entry.path(), place.join(number.to_string())).unwrap();
            }
            if left < 1 << 20 {
                return;
            }
        }
    }
}

/// Hands bytes on no faster than the line is, all connections together.
fn slow_line(listener: TcpListener, to: SocketAddr) {
    let free_at = std::sync::Arc::new(std::sync::Mutex::new(Instant::now()));
    for client in listener.incoming().flatten() {
        let free_at = free_at.clone();
        thread::spawn(move || {
            let Ok(server) = TcpStream::connect(to) else {
                return;
            };
            let (mut up, mut down) = (client.try_clone().unwrap(), server.try_clone().unwrap());
            thread::spawn(move || std::io::copy(&mut up, &mut down));
            let (mut server, mut client, mut buffer) = (server, client, vec![0; 64 << 10]);
            while let Ok(n @ 1..) = server.read(&mut buffer) {
                let wait = {
                    let mut free_at = free_at.lock().unwrap();
                    let begin = (*free_at).max(Instant::now());
                    *free_at = begin + Duration::from_secs_f64(n as f64 / LINE as f64);
                    *free_at - Instant::now()
                };
                thread::sleep(wait);
                if client.write_all(&buffer[..n]).is_err() {
                    return;
                }
            }
        });
    }
}

fn main() {
    // What `cargo test --benches` does is not wanted here.
    if !std::env::args().any(|a| a == "--bench") {
        return;
    }
    let bed = Bed::hosts(5).unwrap();
    let (dir, host) = (bed.hosts.dir().to_owned(), bed.host(1));
    let slow = format!("{}:5001", host.address());
    let settings = dir.join("rswarm.toml");
    fs::write(&settings, format!("[registries]\nplain_http = [\"{slow}\"]\n")).unwrap();
    for host in bed.hosts.all() {
        host.stop();
        host.boot_with(&[("RSWARM_CONFIG_FILE", &settings.display().to_string())])
            .unwrap();
        host.answers().unwrap();
    }
    bed.form(1, 4).map_err(|e| bed::text_of(&e)).unwrap();
    let config = dir.join("registry.yml");
    let text = format!(
        "version: 0.1\nstorage: {{filesystem: {{rootdirectory: {}/registry}}}}\nhttp: {{addr: '0.0.0.0:5000'}}\n",
        dir.display()
    );
    fs::write(&config, text).unwrap();
    let spawn = |program: &str, arguments: &[&str]| {
        let log = fs::File::create(dir.join(format!("{program}.log"))).unwrap();
        let started = host.inside(|| {
            let mut command = Command::new(program);
            command
                .args(arguments)
                .stdin(Stdio::null())
                .stdout(log.try_clone()?)
                .stderr(log)
                .spawn()
        });
        started.unwrap().ok().map(Program)
    };
    let _registry =
        spawn("docker-registry", &["serve", &config.display().to_string()]).expect("docker-registry");
    let docker_folder = dir.join("docker").display().to_string();
    let socket = format!("unix://{docker_folder}/docker.sock");
    let is_installed = Command::new("dockerd").arg("--version").output().is_ok();
    let docker = is_installed
        .then(|| {
            spawn(
                "unshare",
                &[
                    // Its containers find their cgroups by names that begin where the bench's do.
                    "--cgroup",
                    DOCKERD,
                    &docker_folder,
                    "--bridge",
                    "none",
                    "--iptables=false",
                ],
            )
        })
        .flatten();
    let typed = |line: &str| {
        let words = shlex::split(line).unwrap();
        let words: Vec<&str> = words.iter().map(String::as_str).collect();
        let said = host.run_within(&words, None, COMMAND_LIMIT).unwrap();
        assert!(said.ok(), "{line}: {}", said.all());
    };
    let docked = |words: &[&str]| {
        let mut command = Command::new("docker");
        quiet(
            command
                .arg("-H")
                .arg(&socket)
                .args(words)
                .env("DOCKER_BUILDKIT", "1"),
        );
    };

    let image = dir.join("bench-image");
    fill(&image);
    let steps = |count: usize| "RUN true\n".repeat(count);
    let empty = dir.join("bench-steps");
    fs::create_dir(&empty).unwrap();
    let dockerfile = |count: usize| {
        let text = format!("FROM {NAME}\n{}", steps(count));
        fs::write(empty.join(format!("run{count}")), text).unwrap();
    };
    fs::write(
        image.join("Dockerfile"),
        "FROM scratch\nCOPY bin /bin\nCOPY data0 /data0\nCOPY data1 /data1\nCOPY data2 /data2\nENV PATH=/bin\nCMD [\"sleep\", \"100000\"]\n",
    )
    .unwrap();
    fs::write(image.join(".dockerignore"), "*\n!bin\n!data*\n").unwrap();
    typed(&format!("build -q -t {NAME} {}", image.display()));
    let push = timed(|| typed(&format!("push -q {NAME}")));
    println!("push to an empty registry: {push:.2} s");

    let mut figures = json!({ "push_s": push });
    let (mut ours, mut theirs) = (Vec::new(), Vec::new());
    for _ in 0..ROUNDS {
        typed(&format!("rmi -f {NAME}"));
        typed("builder prune --force");
        ours.push(timed(|| typed(&format!("pull -q {NAME}"))));
        if docker.is_some() {
            theirs.push(timed(|| docked(&["pull", "-q", NAME])));
            docked(&["rmi", "-f", NAME]);
        }
    }
    println!("pull: {ours:.2?} s; Docker: {theirs:.2?} s");
    figures["pull_s"] = json!(median(ours.clone()));
    if docker.is_some() {
        figures["pull_of_docker"] = json!(median(ours) / median(theirs));
        docked(&["pull", "-q", NAME]);
    }

    if std::env::args().any(|word| word == "pull") {
        return println!("{figures}");
    }

    dockerfile(0);
    dockerfile(10);
    let folder = empty.display().to_string();
    let file = |count: usize| format!("{folder}/run{count}");
    let build = |count: usize, flags: &str| typed(&format!("build -q {flags} -f {} {folder}", file(count)));
    let their_build = |count: usize, flags: &[&str]| {
        let file = file(count);
        docked(
            &[
                &["build", "-q", "--network", "none", "-f", &file],
                flags,
                &[&folder],
            ]
            .concat(),
        );
    };
    let rounds = |work: &dyn Fn()| median((0..ROUNDS).map(|_| timed(work)).collect());
    build(10, "");
    let step = (rounds(&|| build(10, "--no-cache")) - rounds(&|| build(0, "--no-cache"))) / 10.0;
    let same = rounds(&|| build(10, ""));
    let whole = format!("build -q -t {NAME} {}", image.display());
    typed(&whole);
    let copied = rounds(&|| typed(&whole));
    println!(
        "a step: {:.0} ms; nothing changed: {:.0} ms, with {} MB to copy {:.0} ms",
        step * 1e3,
        same * 1e3,
        IMAGE_BYTES >> 20,
        copied * 1e3
    );
    figures["unchanged_copy_ms"] = json!(copied * 1e3);
    figures["step_ms"] = json!(step * 1e3);
    figures["unchanged_build_ms"] = json!(same * 1e3);
    if docker.is_some() {
        their_build(10, &[]);
        let no_cache: &[&str] = &["--no-cache"];
        let their_step =
            (rounds(&|| their_build(10, no_cache)) - rounds(&|| their_build(0, no_cache))) / 10.0;
        let their_same = rounds(&|| their_build(10, &[]));
        let whole = image.display().to_string();
        let whole = ["build", "-q", "--network", "none", &whole];
        docked(&whole);
        let their_copied = rounds(&|| docked(&whole));
        println!(
            "Docker: {:.0} ms; {:.0} ms, {:.0} ms",
            their_step * 1e3,
            their_same * 1e3,
            their_copied * 1e3
        );
        figures["unchanged_copy_of_docker"] = json!(copied / their_copied);
        figures["step_of_docker"] = json!(step / their_step);
        figures["unchanged_build_of_docker"] = json!(same / their_same);
    }

    let listener = host.inside(|| TcpListener::bind(&slow)).unwrap().unwrap();
    let inner: SocketAddr = "127.0.0.1:5000".parse().unwrap();
    host.inside(|| {
        // Connections are made where the thread is.
        thread::spawn(move || slow_line(listener, inner));
    })
    .unwrap();
    let far = format!("{slow}/bench/app:1");
    let start = |hosts: usize| {
        for host in bed.hosts.all() {
            // Layers that a build or an image without a name has would not be fetched.
            for line in ["image prune --all --force", "builder prune --force"] {
                bed.ok(host.number, line).map_err(|e| bed::text_of(&e)).unwrap();
            }
        }
        let took = timed(|| {
            typed(&format!(
                "service create -q --name far --replicas {hosts} --replicas-max-per-node 1 {far}"
            ));
            bed.runs(1, "far", hosts).map_err(|e| bed::text_of(&e)).unwrap();
        });
        typed("service rm far");
        thread::sleep(Duration::from_secs(2));
        took
    };
    let (one, five) = (start(1), start(5));
    println!(
        "behind {} MB/s: one host {one:.1} s, five hosts {five:.1} s",
        LINE >> 20
    );
    figures["five_hosts_of_one"] = json!(five / one);
    println!("{figures}");
    drop(docker);
    bed.end().map_err(|e| bed::text_of(&e)).unwrap();
}
