//! The stand-in: a process that answers the DNS queries of containers from the end of one daemon to the start of the next.
//!
//! The stand-in gets the last names on its standard input, and listens beside the daemon (`SO_REUSEPORT`), so that a socket is open at
//! every moment. It has one empty file for each container, its **claim**. The next daemon removes the claim when it listens itself, or
//! when it removes the container. The stand-in ends with its last claim. A daemon of level 4 knows no claims, so the stand-in also leaves a
//! container in which it finds a new socket at its port.

use std::collections::{BTreeSet, VecDeque};
use std::ffi::OsString;
use std::fs;
use std::io::{self, Read, Write};
use std::net::{IpAddr, SocketAddr};
use std::os::unix::process::CommandExt;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::time::Duration;

use serde::{Deserialize, Serialize};

use super::server::{ADDRESS, Served, Server, Sockets, Upstream};
use crate::config::DataplaneConfig;
use crate::namespace;
use crate::wanted::Zone;

/// The first argument of the program that makes it a stand-in. The second one is the folder for the claims of all stand-ins.
const ARGUMENT: &str = "__names";
/// Interval at which the stand-in looks for its claims.
const LOOK_EVERY: Duration = Duration::from_millis(200);
/// Number of containers whose sockets are read at each look. The kernel searches the sockets of the whole host for each.
const READ_AT_ONCE: usize = 16;
/// Longest wait of a daemon until the stand-in listens. Then the daemon ends without it.
const START_LIMIT: Duration = Duration::from_secs(10);

/// A map as a list, because the keys of JSON are only texts.
type Pairs<K, V> = Vec<(K, V)>;

/// The input of the stand-in. Both sides are the same program, so the format can change freely.
#[derive(Serialize, Deserialize)]
struct Handover {
    namespaces: OsString,
    served: Vec<Served>,
    upstream: Vec<SocketAddr>,
    containers: Pairs<String, (Vec<u32>, bool)>,
    names: Pairs<(u32, String), Vec<IpAddr>>,
    network_names: Pairs<u32, String>,
    overrides: Pairs<(String, String), Vec<IpAddr>>,
    reverse: Pairs<IpAddr, (u32, String)>,
    srv: Pairs<(u32, String), Vec<(String, u16)>>,
}

/// Starts a stand-in for all containers of `server`, and then closes the sockets of `server`.
pub(crate) async fn hand_over(server: &Server, config: &DataplaneConfig) -> io::Result<()> {
    let (zone, mut served) = (server.zone(), server.served());
    served.retain(|container| zone.containers.contains_key(&container.id));
    if served.is_empty() {
        return Ok(());
    }
    let ids = served.iter().map(|container| container.id.clone()).collect();
    let input = serde_json::to_vec(&Handover {
        namespaces: config.container_namespaces().into(),
        served,
        upstream: server.upstream(),
        containers: Vec::from_iter(zone.containers),
        names: Vec::from_iter(zone.names),
        network_names: Vec::from_iter(zone.network_names),
        overrides: Vec::from_iter(zone.overrides),
        reverse: Vec::from_iter(zone.reverse),
        srv: Vec::from_iter(zone.srv),
    })?;
    // After an upgrade, the path of the program leads to another version.
    let mut child = Command::new("/proc/self/exe")
        .arg0("rswarm")
        .arg(ARGUMENT)
        .arg(config.name_claims())
        .env_clear()
        .process_group(0)
        .stdin(Stdio::piped())
        .stdout(Stdio::piped())
        .stderr(Stdio::null())
        .spawn()?;
    let pipes = child.stdin.take().zip(child.stdout.take());
    let talk = tokio::task::spawn_blocking(move || {
        let (mut to, mut from) = pipes.ok_or(io::ErrorKind::BrokenPipe)?;
        to.write_all(&input)?;
        drop(to);
        let mut answer = [0];
        from.read_exact(&mut answer)?;
        if answer == *b"\n" {
            return Ok(());
        }
        let mut why = String::new();
        answer.chain(from).read_to_string(&mut why)?;
        Err(io::Error::other(why))
    });
    let started = async { tokio::time::timeout(START_LIMIT, talk).await?? }.await;
    if started.is_ok() {
        server.retire(ids).await;
    } else {
        let _ = child.kill();
        let _ = child.wait();
    }
    started
}

/// Tells all stand-ins to stop answering for a container.
pub(crate) fn relieve(config: &DataplaneConfig, id: &str) {
    // The folder exists only after a stand-in has run.
    let Ok(stand_ins) = fs::read_dir(config.name_claims()) else {
        return;
    };
    for claims in stand_ins.flatten() {
        // A stand-in that was killed leaves its folder.
        if fs::remove_file(claims.path().join(id)).is_ok() {
            let _ = fs::remove_dir(claims.path());
        }
    }
}

/// Runs the process that answers DNS queries while no daemon runs, if the arguments of this process ask for it, and then exits.
/// Otherwise it returns immediately.
pub fn run_name_stand_in() {
    let mut args = std::env::args_os().skip(1);
    let (Some(true), Some(folder)) = (args.next().map(|word| word == ARGUMENT), args.next()) else {
        return;
    };
    let claims = PathBuf::from(folder).join(std::process::id().to_string());
    let result = stand_in(&claims);
    if let Err(error) = &result {
        let _ = write!(io::stdout(), "{error}").and_then(|()| io::stdout().flush());
    }
    let _ = fs::remove_dir_all(&claims);
    std::process::exit(i32::from(result.is_err()));
}

fn stand_in(claims: &Path) -> io::Result<()> {
    let input: Handover = serde_json::from_reader(io::stdin().lock())?;
    let namespaces = PathBuf::from(input.namespaces);
    let server = Server::start(input.upstream)?;
    server.set_zone(Zone {
        containers: input.containers.into_iter().collect(),
        names: input.names.into_iter().collect(),
        network_names: input.network_names.into_iter().collect(),
        overrides: input.overrides.into_iter().collect(),
        reverse: input.reverse.into_iter().collect(),
        srv: input.srv.into_iter().collect(),
    });
    fs::create_dir_all(claims)?;
    let mut watched = VecDeque::new();
    for Served { id, port, upstream } in input.served {
        let path = namespaces.join(&id);
        // A container that has just ended must not cost the others their names.
        let Ok((Ok(sockets), first)) = namespace::inside(&path, || (Sockets::open(port), listeners(port)))
        else {
            continue;
        };
        watched.extend(first.map(|first| (id.clone(), port, first)));
        fs::File::create(claims.join(&id))?;
        let own = (!upstream.is_empty()).then(|| Upstream::from_inside(upstream, path));
        server.serve(id, sockets, own);
    }
    // An empty line tells the daemon that the stand-in listens.
    writeln!(io::stdout())?;
    let runtime = tokio::runtime::Builder::new_current_thread().build()?;
    while !server.served().is_empty() {
        std::thread::sleep(LOOK_EVERY);
        for _ in 0..watched.len().min(READ_AT_ONCE) {
            let Some((id, port, first)) = watched.pop_front() else {
                break;
            };
            match namespace::inside(&namespaces.join(&id), || listeners(port)) {
                Ok(Some(now)) if !now.is_subset(&first) => drop(fs::remove_file(claims.join(&id))),
                _ => watched.push_back((id, port, first)),
            }
        }
        let is_over = |id: &String| !claims.join(id).exists() || !namespace::exists(&namespaces.join(id));
        let ids = server.served().into_iter().map(|container| container.id);
        runtime.block_on(server.retire(ids.filter(is_over).collect()));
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
