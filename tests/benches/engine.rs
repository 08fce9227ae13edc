//! How fast the Docker Engine API answers: the same requests to rswarm and to Docker, without the start of a command.
//!
//! `cargo bench --bench engine` prints one JSON object at the end; each figure is the median of rounds. Needs root and busybox. Without
//! Docker Engine (Debian: docker.io), only the times of rswarm are measured.
#![allow(
    clippy::unwrap_used,
    clippy::disallowed_methods,
    reason = "a bench stops where something is not as it should be"
)]

use std::collections::BTreeMap;
use std::fs;
use std::io::{Read, Write};
use std::os::unix::net::UnixStream;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::thread::sleep;
use std::time::{Duration, Instant};

use rustix::process::{Pid, Signal, kill_process};
use serde_json::{Value, json};

const DOCKERD: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../tests/benches/dockerd.sh");
const ROUNDS: usize = 31;
/// Number of services and of running containers while the lists are measured.
const OBJECTS: usize = 5;
/// Number of clients that follow logs and events while nothing happens.
const FOLLOWERS: usize = 100;
const QUIET: Duration = Duration::from_secs(10);
const PATIENCE: Duration = Duration::from_secs(60);

/// A daemon that answers the API.
struct Engine {
    socket: PathBuf,
    child: Child,
}

impl Engine {
    /// Starts a daemon in a folder, with a swarm of its own at `port` and an image of busybox.
    fn start(folder: &Path, port: u16, command: &mut Command) -> Self {
        let log = fs::File::create(folder.join("log")).unwrap();
        let socket = folder.join("docker.sock");
        let child = command
            .stdin(Stdio::null())
            .stdout(log.try_clone().unwrap())
            .stderr(log)
            .spawn()
            .unwrap();
        let engine = Self { socket, child };
        let began = Instant::now();
        while UnixStream::connect(&engine.socket).is_err() {
            assert!(
                began.elapsed() < PATIENCE,
                "no daemon: {}",
                fs::read_to_string(folder.join("log")).unwrap()
            );
            sleep(Duration::from_millis(50));
        }
        let mut archive = tar::Builder::new(Vec::new());
        archive
            .append_path_with_name("/bin/busybox", "bin/busybox")
            .unwrap();
        let archive = archive.into_inner().unwrap();
        engine.send(
            "POST",
            "/images/create?fromSrc=-&repo=bench&tag=1",
            "application/x-tar",
            &archive,
        );
        let swarm =
            json!({"ListenAddr": format!("127.0.0.1:{port}"), "AdvertiseAddr": format!("127.0.0.1:{port}")});
        engine.post("/swarm/init", &swarm);
        engine
    }

    /// Opens a connection and sends a request on it.
    fn open(&self, method: &str, path: &str, kind: &str, body: &[u8]) -> UnixStream {
        let mut stream = UnixStream::connect(&self.socket).unwrap();
        let head = format!(
            "{method} /v1.41{path} HTTP/1.1\r\nHost: docker\r\nConnection: close\r\nContent-Type: {kind}\r\nContent-Length: {}\r\n\r\n",
            body.len()
        );
        stream.write_all(head.as_bytes()).unwrap();
        stream.write_all(body).unwrap();
        stream
    }

    /// Sends a request and returns the body of its answer, which must be a success.
    fn send(&self, method: &str, path: &str, kind: &str, body: &[u8]) -> String {
        let mut answer = Vec::new();
        // A daemon that has not read the whole request resets the connection after its answer.
        let _ = self.open(method, path, kind, body).read_to_end(&mut answer);
        let answer = String::from_utf8_lossy(&answer).into_owned();
        let (head, body) = answer.split_once("\r\n\r\n").unwrap();
        let status = head.split(' ').nth(1).unwrap();
        assert!(status.starts_with('2'), "{method} {path}: {answer}");
        body.to_owned()
    }

    fn get(&self, path: &str) -> String {
        self.send("GET", path, "application/json", b"")
    }

    fn post(&self, path: &str, body: &Value) -> Value {
        let answer = self.send("POST", path, "application/json", body.to_string().as_bytes());
        serde_json::from_str(&answer).unwrap_or(Value::Null)
    }

    fn delete(&self, path: &str) {
        self.send("DELETE", path, "application/json", b"");
    }

    fn service(&self, name: &str) -> Value {
        let container = json!({"Image": "bench:1", "Command": ["/bin/busybox", "sleep", "1000"]});
        self.post(
            "/services/create",
            &json!({"Name": name, "TaskTemplate": {"ContainerSpec": container}}),
        )
    }

    fn container(&self, name: &str, command: &[&str]) {
        let config = json!({"Image": "bench:1", "Cmd": command, "HostConfig": {"NetworkMode": "none"}});
        self.post(&format!("/containers/create?name={name}"), &config);
        self.post(&format!("/containers/{name}/start"), &Value::Null);
    }

    /// CPU time of the daemon so far, in ticks of 10 ms.
    fn cpu(&self) -> u64 {
        let stat = fs::read_to_string(format!("/proc/{}/stat", self.child.id())).unwrap();
        let fields: Vec<&str> = stat.rsplit_once(')').unwrap().1.split_whitespace().collect();
        fields[11].parse::<u64>().unwrap() + fields[12].parse::<u64>().unwrap()
    }

    fn end(mut self) {
        for container in
            serde_json::from_str::<Vec<Value>>(&self.get("/containers/json?all=1")).unwrap_or_default()
        {
            let id = container["Id"].as_str().unwrap();
            // Containers of services are gone already.
            let _ = self
                .open("DELETE", &format!("/containers/{id}?force=1"), "", b"")
                .read_to_end(&mut Vec::new());
        }
        self.post("/swarm/leave?force=1", &Value::Null);
        kill_process(Pid::from_child(&self.child), Signal::TERM).unwrap();
        self.child.wait().unwrap();
    }
}

/// What is measured: a name, what is sent, and what is cleaned up without counting.
type Measure = (&'static str, fn(&Engine, usize), fn(&Engine, usize));

const MEASURES: [Measure; 6] = [
    (
        "service_ls",
        |e, _| drop(e.get("/services?status=true")),
        |_, _| {},
    ),
    ("ps", |e, _| drop(e.get("/containers/json")), |_, _| {}),
    ("inspect", |e, _| drop(e.get("/containers/c0/json")), |_, _| {}),
    (
        "service_create",
        |e, n| drop(e.service(&format!("new{n}"))),
        |e, n| e.delete(&format!("/services/new{n}")),
    ),
    (
        "run",
        |e, n| {
            e.container(&format!("r{n}"), &["/bin/busybox", "true"]);
            e.post(&format!("/containers/r{n}/wait"), &Value::Null);
            e.delete(&format!("/containers/r{n}"));
        },
        |_, _| {},
    ),
    (
        "exec",
        |e, _| {
            let command = json!({"AttachStdout": true, "Cmd": ["/bin/busybox", "true"]});
            let exec = e.post("/containers/c0/exec", &command);
            let id = exec["Id"].as_str().unwrap();
            e.post(&format!("/exec/{id}/start"), &json!({"Detach": false}));
        },
        |_, _| {},
    ),
];

fn main() {
    // What `cargo test --benches` does is not wanted here.
    if !std::env::args().any(|a| a == "--bench") {
        return;
    }
    let folder = tempfile::tempdir().unwrap();
    let path = |name: &str| {
        let path = folder.path().join(name);
        fs::create_dir_all(&path).unwrap();
        path
    };
    let own = path("rswarm");
    let mut engines = vec![Engine::start(
        &own,
        2377,
        Command::new(std::env::var_os("RSWARM").unwrap_or(env!("CARGO_BIN_EXE_rswarm").into()))
            .arg("--socket")
            .arg(own.join("socket"))
            .arg("daemon")
            .arg("--data-dir")
            .arg(own.join("data"))
            .arg("--docker-socket")
            .arg(own.join("docker.sock")),
    )];
    if Command::new("dockerd").arg("--version").output().is_ok() {
        let other = path("docker");
        engines.push(Engine::start(
            &other,
            12377,
            Command::new(DOCKERD).arg(&other).arg("--shutdown-timeout=2"),
        ));
    } else {
        println!("skipped: the times of Docker need dockerd (apt-get install docker.io)");
    }
    for engine in &engines {
        for number in 0..OBJECTS {
            engine.container(&format!("c{number}"), &["/bin/busybox", "sleep", "1000"]);
            engine.service(&format!("s{number}"));
        }
    }
    sleep(Duration::from_secs(5));

    let mut figures: BTreeMap<String, f64> = BTreeMap::new();
    for (name, send, clean) in MEASURES {
        let mut times = vec![Vec::new(); engines.len()];
        for round in 0..ROUNDS {
            for (engine, times) in engines.iter().zip(&mut times) {
                let began = Instant::now();
                send(engine, round);
                times.push(began.elapsed().as_secs_f64() * 1000.0);
                clean(engine, round);
            }
        }
        let medians: Vec<f64> = (times.iter_mut())
            .map(|times| {
                times.sort_by(f64::total_cmp);
                times[ROUNDS / 2]
            })
            .collect();
        println!("{name}: {medians:.2?} ms");
        figures.insert(format!("{name}_ms"), medians[0]);
        if let Some(docker) = medians.get(1) {
            figures.insert(format!("{name}_over_docker"), medians[0] / docker);
        }
    }

    let engine = &engines[0];
    let followers: Vec<UnixStream> = (0..FOLLOWERS)
        .map(|n| match n % 2 {
            0 => engine.open("GET", "/containers/c0/logs?follow=1&stdout=1", "", b""),
            _ => engine.open("GET", "/events", "", b""),
        })
        .collect();
    sleep(Duration::from_secs(2));
    let before = engine.cpu();
    sleep(QUIET);
    let ticks = u32::try_from(engine.cpu() - before).unwrap();
    figures.insert(
        "quiet_followers_cpu_percent".into(),
        f64::from(ticks) / QUIET.as_secs_f64(),
    );
    drop(followers);

    println!("{}", json!(figures));
    engines.into_iter().for_each(Engine::end);
}
