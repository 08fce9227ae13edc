//! The process that answers the DNS queries of containers, so that names outlast a daemon that hangs, crashes or stops.
//!
//! Each daemon starts its own, and sends it one order a line. The process has one empty file for each container, its **claim**. After the
//! end of its daemon, it goes on with the last names. The process of the next daemon listens beside it (`SO_REUSEPORT`), so that a socket
//! is open at every moment. That daemon then removes the claim, and the process ends with its last one. The process also leaves a
//! container in which it finds a new socket at its port.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::fs;
use std::io::{self, BufRead, BufReader, Write};
use std::os::fd::OwnedFd;
use std::os::unix::net::UnixStream;
use std::os::unix::process::CommandExt;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::time::Duration;

use super::orders::NameOrder;
use super::server::{ADDRESS, Server};
use crate::config::DataplaneConfig;
use crate::namespace;

/// The first argument of the process. The folder for the claims of all such processes and that of the namespaces follow.
const ARGUMENT: &str = "__names";
/// Interval at which a process without a daemon looks for its claims.
const LOOK_EVERY: Duration = Duration::from_millis(200);
/// Number of containers whose sockets are read at each look. The kernel searches the sockets of the whole host for each.
const READ_AT_ONCE: usize = 16;
/// Longest wait for the answer to an order. Then the daemon replaces the process.
const ANSWER_LIMIT: Duration = Duration::from_secs(10);

/// The daemon's end of a process. The process goes on when this is dropped.
pub(super) struct NameProcess {
    child: Child,
    link: BufReader<UnixStream>,
    claims: PathBuf,
    /// Whether an answer is missing, so that later ones would belong to other orders.
    is_out_of_step: bool,
}

impl NameProcess {
    /// Starts a process without names and containers, in the network namespace of the calling thread.
    pub(super) fn start(config: &DataplaneConfig) -> io::Result<Self> {
        let (ours, theirs) = UnixStream::pair()?;
        ours.set_read_timeout(Some(ANSWER_LIMIT))?;
        ours.set_write_timeout(Some(ANSWER_LIMIT))?;
        // After an upgrade, the path of the program leads to another version.
        let child = Command::new("/proc/self/exe")
            .arg0("rswarm")
            .arg(ARGUMENT)
            .args([config.name_claims(), config.container_namespaces()])
            .env_clear()
            .process_group(0)
            .stdin(OwnedFd::from(theirs.try_clone()?))
            .stdout(OwnedFd::from(theirs))
            .stderr(Stdio::null())
            .spawn()?;
        Ok(Self {
            claims: config.name_claims().join(child.id().to_string()),
            link: BufReader::new(ours),
            child,
            is_out_of_step: false,
        })
    }

    /// Returns when the order is in effect. The inner error is that of the order; after the outer one, the process is of no use.
    pub(super) fn send(&mut self, order: &NameOrder) -> io::Result<io::Result<()>> {
        if std::mem::replace(&mut self.is_out_of_step, true) {
            return Err(io::ErrorKind::BrokenPipe.into());
        }
        let mut line = serde_json::to_string(order)? + "\n";
        self.link.get_mut().write_all(line.as_bytes())?;
        line.clear();
        self.link.read_line(&mut line)?;
        let answer: Result<(), String> = serde_json::from_str(&line)?;
        self.is_out_of_step = false;
        Ok(answer.map_err(io::Error::other))
    }

    pub(super) fn has_failed(&mut self) -> bool {
        self.is_out_of_step || !matches!(self.child.try_wait(), Ok(None))
    }

    /// The folder with the claims of this process.
    pub(super) fn claims(&self) -> &Path {
        &self.claims
    }

    pub(super) fn kill(mut self) {
        let _ = self.child.kill();
        // A process that waits for a disk ends only after its answer.
        let _ = std::thread::Builder::new().spawn(move || {
            let _ = self.child.wait();
            let _ = fs::remove_dir_all(&self.claims);
        });
    }
}

/// Tells the processes of earlier daemons to stop answering for a container. `own` is the folder of the present one.
pub(super) fn relieve(config: &DataplaneConfig, id: &str, own: Option<&Path>) {
    // The folder exists only after a process has run.
    let Ok(processes) = fs::read_dir(config.name_claims()) else {
        return;
    };
    for claims in processes.flatten().map(|entry| entry.path()) {
        // A process that was killed leaves its folder.
        if Some(claims.as_path()) != own && fs::remove_file(claims.join(id)).is_ok() {
            let _ = fs::remove_dir(claims);
        }
    }
}

/// Runs the process that answers the DNS queries of containers, if the arguments of this process ask for it, and then exits.
/// Otherwise it returns immediately.
pub fn run_name_server() {
    let mut args = std::env::args_os().skip(1);
    let (Some(true), Some(claims), Some(namespaces)) =
        (args.next().map(|word| word == ARGUMENT), args.next(), args.next())
    else {
        return;
    };
    // Otherwise `ps` would show the name `exe`.
    let _ = rustix::thread::set_name(c"rswarm-names");
    let (claims, namespaces) = (
        PathBuf::from(claims).join(std::process::id().to_string()),
        PathBuf::from(namespaces),
    );
    let result = Server::start(Vec::new()).and_then(|server| {
        let served = follow_daemon(&server, &claims, &namespaces);
        stand_in(&server, served, &claims, &namespaces)
    });
    let _ = fs::remove_dir_all(&claims);
    std::process::exit(i32::from(result.is_err()));
}

/// For each container that is served: its port, and whether it has a claim. A full disk has no room for one.
type ServedPorts = BTreeMap<String, (u16, bool)>;

/// Carries out orders until the daemon ends.
fn follow_daemon(server: &Server, claims: &Path, namespaces: &Path) -> ServedPorts {
    let mut served = ServedPorts::new();
    let lines = io::stdin().lines().map_while(Result::ok);
    for order in lines.map_while(|line| serde_json::from_str::<NameOrder>(&line).ok()) {
        match &order {
            NameOrder::Serve(container) => {
                let claimed =
                    fs::create_dir_all(claims).and_then(|()| fs::File::create(claims.join(&container.id)));
                served.insert(container.id.clone(), (container.port, claimed.is_ok()));
            }
            NameOrder::Forget(id) => {
                served.remove(id);
                let _ = fs::remove_file(claims.join(id));
            }
            NameOrder::Zone(_) | NameOrder::Upstream(_) => {}
        }
        let answer = order
            .carry_out(server, namespaces)
            .map_err(|error| error.to_string());
        let _ = writeln!(io::stdout(), "{}", serde_json::json!(answer));
    }
    served
}

/// Answers with the last names until each container has ended, or has another name server.
fn stand_in(server: &Server, mut served: ServedPorts, claims: &Path, namespaces: &Path) -> io::Result<()> {
    let sockets = |id: &str, port| {
        namespace::inside(&namespaces.join(id), || listeners(port))
            .ok()
            .flatten()
    };
    let first = |(id, (port, _)): (&String, &(u16, bool))| Some((id.clone(), *port, sockets(id, *port)?));
    let mut watched = VecDeque::from_iter(served.iter().filter_map(first));
    let runtime = tokio::runtime::Builder::new_current_thread().build()?;
    while !served.is_empty() {
        std::thread::sleep(LOOK_EVERY);
        let mut taken = BTreeSet::new();
        for _ in 0..watched.len().min(READ_AT_ONCE) {
            let Some((id, port, first)) = watched.pop_front() else {
                break;
            };
            match sockets(&id, port) {
                Some(now) if !now.is_subset(&first) => drop(taken.insert(id)),
                _ => watched.push_back((id, port, first)),
            }
        }
        let is_over = |id: &String, (_, is_claimed): &mut (u16, bool)| {
            taken.contains(id)
                || *is_claimed && !claims.join(id).exists()
                || !namespace::exists(&namespaces.join(id))
        };
        runtime.block_on(server.retire(served.extract_if(.., is_over).map(|(id, _)| id).collect()));
    }
    Ok(())
}

/// The inodes of the UDP sockets at the address of the name server, in the network namespace of the calling thread.
fn listeners(port: u16) -> Option<BTreeSet<u64>> {
    let table = fs::read_to_string("/proc/thread-self/net/udp").ok()?;
    let local = format!("{:08X}:{port:04X}", u32::from_ne_bytes(ADDRESS.ip().octets()));
    let inode = |line: &str| {
        let mut columns = line.split_whitespace();
        columns.nth(1).filter(|address| *address == local)?;
        columns.nth(7)?.parse().ok()
    };
    Some(table.lines().filter_map(inode).collect())
}
