//! Real daemons on loopback, and what all parts of the bench ask them.

use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::time::{Duration, Instant};

use proto::control::control_client::ControlClient;
use proto::control::{self, GetInfoRequest};
use proto::{channel, types};
use tonic::transport::Channel;

/// Nothing in here takes longer.
pub(crate) const LIMIT: Duration = Duration::from_secs(120);

/// The program that is measured.
pub(crate) fn program() -> PathBuf {
    std::env::var_os("RSWARM").map_or(env!("CARGO_BIN_EXE_rswarm").into(), PathBuf::from)
}

pub(crate) struct Daemon {
    name: String,
    dir: PathBuf,
    child: Child,
    /// What every sync of its log takes longer than the disk does.
    pub(crate) slower: Duration,
}

impl Daemon {
    fn start(dir: &Path, name: &str) -> Self {
        let dir = dir.join(name);
        std::fs::create_dir_all(&dir).unwrap();
        let child = Self::spawn(&dir, name, Duration::ZERO);
        let daemon = Self {
            name: name.into(),
            dir,
            child,
            slower: Duration::ZERO,
        };
        daemon.wait();
        daemon
    }

    fn spawn(dir: &Path, name: &str, slower: Duration) -> Child {
        let log = std::fs::File::options()
            .create(true)
            .append(true)
            .open(dir.join("log"))
            .unwrap();
        #[allow(clippy::disallowed_methods, reason = "a bench starts the real binary")]
        Command::new(program())
            .arg("-H")
            .arg(dir.join("sock"))
            .args(["daemon", "--hostname", name, "--dataplane", name, "--data-dir"])
            .arg(dir.join("data"))
            .envs((!slower.is_zero()).then(|| {
                let sleep = format!("raft.before_append_fsync=sleep({})", slower.as_millis());
                ("FAILPOINTS", sleep)
            }))
            .stdin(Stdio::null())
            .stdout(Stdio::null())
            .stderr(log)
            .spawn()
            .unwrap()
    }

    fn socket(&self) -> PathBuf {
        self.dir.join("sock")
    }

    fn wait(&self) {
        let began = Instant::now();
        while std::os::unix::net::UnixStream::connect(self.socket()).is_err() {
            assert!(began.elapsed() < LIMIT, "{} does not start", self.name);
            pause(20);
        }
    }

    pub(crate) fn cli(&self, args: &[&str]) -> String {
        #[allow(clippy::disallowed_methods, reason = "a bench runs the real command line")]
        let output = Command::new(program())
            .arg("-H")
            .arg(self.socket())
            .args(args)
            .output()
            .unwrap();
        assert!(
            output.status.success(),
            "{args:?}: {}",
            String::from_utf8_lossy(&output.stderr)
        );
        String::from_utf8_lossy(&output.stdout).trim().to_owned()
    }

    pub(crate) async fn channel(&self) -> Channel {
        channel::connect(&self.socket()).await.unwrap()
    }

    pub(crate) async fn control(&self) -> ControlClient<Channel> {
        ControlClient::new(self.channel().await).max_decoding_message_size(256 << 20)
    }

    pub(crate) async fn info(&self) -> control::Info {
        let mut control = self.control().await;
        control.get_info(GetInfoRequest {}).await.unwrap().into_inner()
    }

    pub(crate) fn kill(&mut self) {
        self.child.kill().unwrap();
        self.child.wait().unwrap();
    }

    pub(crate) fn restart(&mut self) {
        self.child = Self::spawn(&self.dir, &self.name, self.slower);
        self.wait();
    }

    pub(crate) fn rss_mb(&self) -> f64 {
        kib_as_mb(&format!("/proc/{}/status", self.child.id()), "VmRSS:")
    }

    /// The highest resident memory since the start.
    pub(crate) fn peak_mb(&self) -> f64 {
        kib_as_mb(&format!("/proc/{}/status", self.child.id()), "VmHWM:")
    }

    /// The CPU time of all threads since the start, in seconds.
    pub(crate) fn cpu_s(&self) -> f64 {
        let text = std::fs::read_to_string(format!("/proc/{}/stat", self.child.id())).unwrap();
        let ticks = text.rsplit_once(") ").unwrap().1.split(' ').skip(11).take(2);
        ticks.map(|count| count.parse::<f64>().unwrap()).sum::<f64>() / 100.0
    }

    /// The number of open file descriptors, and its limit.
    pub(crate) fn files(&self) -> (f64, f64) {
        let open = std::fs::read_dir(format!("/proc/{}/fd", self.child.id())).unwrap();
        let limit = number_after(&format!("/proc/{}/limits", self.child.id()), "Max open files");
        (open.count() as f64, limit)
    }

    /// Prints the last warnings and errors in the log of the daemon.
    pub(crate) fn print_warnings(&self) {
        let log = std::fs::read_to_string(self.dir.join("log")).unwrap();
        let warnings = log.lines().filter(|l| l.contains("WARN") || l.contains("ERROR"));
        for line in warnings.rev().take(10) {
            eprintln!("{}: {line}", self.name);
        }
    }
}

/// Reads the first number in the line of a file that begins with `name`.
fn number_after(path: &str, name: &str) -> f64 {
    let text = std::fs::read_to_string(path).unwrap();
    let rest = text.lines().find_map(|line| line.strip_prefix(name)).unwrap();
    rest.split_whitespace().next().unwrap().parse().unwrap()
}

/// Reads an amount of memory from a file in `/proc`.
pub(crate) fn kib_as_mb(path: &str, name: &str) -> f64 {
    number_after(path, name) / 1024.0
}

impl Drop for Daemon {
    fn drop(&mut self) {
        // So that it takes its namespaces down; then it is ended whatever became of that.
        #[allow(clippy::disallowed_methods, reason = "a bench runs the real command line")]
        let _ = Command::new(program())
            .arg("-H")
            .arg(self.socket())
            .args(["swarm", "leave", "--force"])
            .stdout(Stdio::null())
            .stderr(Stdio::null())
            .status();
        pause(300);
        let _ = self.child.kill();
        let _ = self.child.wait();
    }
}

#[allow(clippy::disallowed_methods, reason = "a bench that waits for a process polls")]
pub(crate) fn pause(ms: u64) {
    std::thread::sleep(Duration::from_millis(ms));
}

/// Managers on loopback that agree.
pub(crate) async fn managers(dir: &Path, count: usize, prefix: &str) -> Vec<Daemon> {
    let mut all: Vec<Daemon> = Vec::new();
    for n in 1..=count {
        let daemon = Daemon::start(dir, &format!("{prefix}{n}"));
        if let Some(first) = all.first() {
            let token = first.cli(&["swarm", "join-token", "-q", "manager"]);
            let info = first.info().await;
            let args = [
                "swarm",
                "join",
                "--listen-addr",
                "127.0.0.1:0",
                "--token",
                &token,
                &info.node_address,
            ];
            daemon.cli(&args);
        } else {
            daemon.cli(&[
                "swarm",
                "init",
                "--listen-addr",
                "127.0.0.1:0",
                "--availability",
                "drain",
            ]);
        }
        all.push(daemon);
        let began = Instant::now();
        loop {
            let shown = all[0].cli(&["node", "ls", "--format", "{{.Status}} {{.ManagerStatus}}"]);
            let ready = shown
                .lines()
                .filter(|l| matches!(*l, "Ready Leader" | "Ready Reachable"))
                .count();
            if ready == n {
                break;
            }
            assert!(began.elapsed() < LIMIT, "{shown}");
            pause(50);
        }
    }
    for daemon in &all[1..] {
        all[0].cli(&["node", "update", "--availability", "drain", &daemon.name]);
    }
    all
}

pub(crate) fn percentile(times: &mut [f64], share: f64) -> f64 {
    times.sort_by(f64::total_cmp);
    #[allow(
        clippy::cast_possible_truncation,
        clippy::cast_sign_loss,
        reason = "an index below the length"
    )]
    let at = ((times.len() as f64 * share).ceil() as usize).clamp(1, times.len());
    times[at - 1]
}

pub(crate) fn config(name: String) -> control::CreateRequest {
    control::CreateRequest {
        spec: Some(control::Spec {
            spec: Some(control::spec::Spec::Config(types::ConfigSpec {
                name,
                data: b"x".to_vec(),
                ..types::ConfigSpec::default()
            })),
        }),
        ..control::CreateRequest::default()
    }
}

pub(crate) async fn leader_of(daemons: &[Daemon]) -> usize {
    let began = Instant::now();
    loop {
        for (at, daemon) in daemons.iter().enumerate() {
            let info = daemon.info().await;
            if info.leader {
                return at;
            }
        }
        assert!(began.elapsed() < LIMIT, "nobody leads");
        pause(50);
    }
}
