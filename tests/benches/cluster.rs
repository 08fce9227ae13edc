//! What a cluster costs and how quick it is: real daemons on loopback, and agents that only pretend to run containers.
//!
//! `cargo bench --bench cluster` prints one JSON object at the end; figures are of one run, ratios where they compare.
//! Needs root, as daemons do. `--only NAME` runs one part: writes, tokens, failover, follow, reconnect, flap or large.
//! `RSWARM=PATH` measures another program. A release ignores the slower syncs of the part `writes`.
//!
//! The part `large` takes `--agents 5000`, `--tasks 100000` and `--replicas 1000` (tasks of each service). Lists such as
//! `--agents 500,5000 --tasks 10000,100000` measure several sizes.
#![allow(
    clippy::unwrap_used,
    reason = "a bench stops where something is not as it should be"
)]

#[path = "cluster/crowd.rs"]
mod crowd;
#[path = "cluster/daemons.rs"]
mod daemons;
#[path = "cluster/failover.rs"]
mod failover;
#[path = "cluster/following.rs"]
mod following;
#[path = "../program/common/git_http.rs"]
mod git_http;
#[path = "cluster/large.rs"]
mod large;
#[path = "cluster/tokens.rs"]
mod tokens;

use std::io::Write;
use std::path::Path;
use std::time::{Duration, Instant};

use model::NodeId;
use proto::control::control_client::ControlClient;
use proto::control::{self, GetInfoRequest};
use tonic::transport::Channel;

use crowd::{create_services, crowd, wait_for_tasks};
use daemons::{Daemon, LIMIT, config, leader_of, managers, percentile};

/// Writes that are measured, one after another.
const WRITES: usize = 400;
/// Agents that come back at once.
const AGENTS: usize = 1000;
/// What a sync takes longer in the second part of the writes.
const SLOWER: Duration = Duration::from_millis(2);
/// How long agents come and go, a tenth of them a minute, each away for one of these times in turn: it is missed, or Disconnected.
const FLAPS: Duration = Duration::from_secs(90);
const AWAY: [Duration; 2] = [Duration::from_secs(3), Duration::from_secs(60)];

/// What writes take: a median over that of an fdatasync, and calls a second.
struct WriteFigures {
    over_fdatasync: f64,
    one: f64,
    many: f64,
    refused: f64,
}

/// One write after another, beside an fdatasync of 4 KiB on the same disk; then 64 writers at once.
async fn writes(dir: &Path, manager: &Daemon) -> WriteFigures {
    let mut client = manager.control().await;
    let mut raw = std::fs::File::create(dir.join("raw")).unwrap();
    let (mut ours, mut floor) = (Vec::new(), Vec::new());
    for n in 0..WRITES {
        let began = Instant::now();
        client.create(config(format!("c{n}"))).await.unwrap();
        ours.push(began.elapsed().as_secs_f64());
        let began = Instant::now();
        raw.write_all(&[7; 4096]).unwrap();
        raw.sync_data().unwrap();
        floor.push(began.elapsed().as_secs_f64());
    }
    let one = WRITES as f64 / ours.iter().sum::<f64>();
    let many = by_64(&client, "w", true).await;
    let refused = by_64(&client, "r", false).await;
    WriteFigures {
        over_fdatasync: percentile(&mut ours, 0.5) / percentile(&mut floor, 0.5),
        one,
        many,
        refused,
    }
}

/// Writes a second of one writer and of 64, while a failpoint delays each sync. `None` if a write was faster than the delay.
async fn slower_writes(manager: &mut Daemon) -> Option<(f64, f64)> {
    manager.slower = SLOWER;
    manager.kill();
    manager.restart();
    let mut client = manager.control().await;
    client.create(config("first".into())).await.unwrap();
    let began = Instant::now();
    for n in 0..WRITES {
        let sent = Instant::now();
        client.create(config(format!("s{n}"))).await.unwrap();
        if sent.elapsed() < SLOWER {
            return None;
        }
    }
    let one = WRITES as f64 / began.elapsed().as_secs_f64();
    Some((one, by_64(&client, "x", true).await))
}

/// Calls a second of 64 callers at once: writes, or calls that are refused before anything is decided, which is what the
/// transport alone can do on this machine.
async fn by_64(client: &ControlClient<Channel>, prefix: &'static str, written: bool) -> f64 {
    let began = Instant::now();
    let callers: Vec<_> = (0..64)
        .map(|caller| {
            let mut client = client.clone();
            tokio::spawn(async move {
                for n in 0..WRITES {
                    let mut request = config(format!("{prefix}{caller}-{n}"));
                    if !written {
                        request.spec = None;
                    }
                    assert_eq!(client.create(request).await.is_ok(), written);
                }
            })
        })
        .collect();
    for caller in callers {
        caller.await.unwrap();
    }
    (64 * WRITES) as f64 / began.elapsed().as_secs_f64()
}

/// A thousand agents lose their leader at the same moment.
async fn reconnect(dir: &Path) -> (f64, f64, u64, usize) {
    let mut daemons = managers(dir, 3, "br").await;
    let (crowd, tasks) = crowd(&daemons, AGENTS).await;
    let leader = leader_of(&daemons).await;
    let next = (leader + 1) % 3;
    let index = |info: control::Info| info.index;
    let mut client = daemons[next].control().await;
    let before = index(client.get_info(GetInfoRequest {}).await.unwrap().into_inner());
    daemons[leader].kill();
    let killed = Instant::now();
    loop {
        tokio::time::sleep(Duration::from_millis(50)).await;
        let registered = crowd.registered.lock().unwrap();
        if registered.values().filter(|at| **at > killed).count() == AGENTS {
            break;
        }
        assert!(killed.elapsed() < LIMIT, "not all agents came back");
    }
    let mut times: Vec<f64> = crowd
        .registered
        .lock()
        .unwrap()
        .values()
        .map(|at| at.duration_since(killed).as_secs_f64())
        .collect();
    let entries = index(client.get_info(GetInfoRequest {}).await.unwrap().into_inner()) - before;
    // Long enough for a node to be declared down that nobody heard of.
    tokio::time::sleep(Duration::from_secs(40)).await;
    let shown = daemons[next].cli(&["node", "ls", "--format", "{{.Hostname}} {{.Status}}"]);
    let down = shown
        .lines()
        .filter(|l| l.starts_with('a') && !l.ends_with("Ready"))
        .count();
    drop(tasks);
    daemons[leader].restart();
    let p99 = percentile(&mut times, 0.99);
    (p99, percentile(&mut times, 1.0), entries, down)
}

/// A thousand agents with ten thousand tasks, of which a tenth comes and goes each minute: what a write takes meanwhile.
async fn flap(dir: &Path) -> (f64, f64, f64) {
    let daemons = managers(dir, 3, "bx").await;
    let (crowd, tasks) = crowd(&daemons, AGENTS).await;
    create_services(&daemons[0], 10, 1_000);
    wait_for_tasks(&daemons[0], 10, 1_000).await.unwrap();
    let nodes: Vec<NodeId> = crowd.registered.lock().unwrap().keys().copied().collect();
    let mut client = daemons[0].control().await;
    let (began, mut times, mut gone) = (Instant::now(), Vec::new(), 0);
    while began.elapsed() < FLAPS {
        let passed = usize::try_from(began.elapsed().as_millis()).unwrap();
        let due = passed * nodes.len() / 10 / 60_000;
        while gone < due {
            // Spread, so that a service loses tasks everywhere.
            let node = nodes[gone * 7 % nodes.len()];
            let until = Instant::now() + AWAY[gone % AWAY.len()];
            crowd.away.send_modify(|away| away.extend([(node, until)]));
            gone += 1;
        }
        let one = Instant::now();
        client.create(config(format!("x{}", times.len()))).await.unwrap();
        times.push(one.elapsed().as_secs_f64());
        tokio::time::sleep(Duration::from_millis(20)).await;
    }
    let leader = leader_of(&daemons).await;
    let rss = daemons[leader].rss_mb();
    drop(tasks);
    (
        percentile(&mut times, 0.99) * 1e3,
        percentile(&mut times, 1.0) * 1e3,
        rss,
    )
}

#[tokio::main(flavor = "multi_thread", worker_threads = 2)]
async fn main() {
    let args: Vec<String> = std::env::args().collect();
    // `cargo test --benches` only asks whether it starts.
    if args.iter().any(|a| a == "--test") {
        println!("cluster: run with cargo bench");
        return;
    }
    let only = args
        .iter()
        .position(|a| a == "--only")
        .and_then(|at| args.get(at + 1))
        .cloned();
    let wanted = |part: &str| only.as_deref().is_none_or(|o| o == part);
    let dir = tempfile::tempdir().unwrap();
    let mut figures: Vec<(&str, f64)> = Vec::new();
    if wanted("writes") {
        let mut manager = managers(dir.path(), 1, "bw").await.remove(0);
        let WriteFigures {
            over_fdatasync,
            one,
            many,
            refused,
        } = writes(dir.path(), &manager).await;
        println!(
            "a durable write: {over_fdatasync:.2} × an fdatasync; 64 writers {:.1} × one ({one:.0} and {many:.0} \
             writes/s; {refused:.0} calls/s that are refused at once)",
            many / one
        );
        figures.extend([
            ("write_over_fdatasync", over_fdatasync),
            ("writers64_over_1", many / one),
            ("writers64_over_refused", many / refused),
        ]);
        if let Some((one, many)) = slower_writes(&mut manager).await {
            println!(
                "with syncs that take {SLOWER:?} longer: 64 writers {:.1} × one ({one:.0} and {many:.0} writes/s)",
                many / one
            );
            figures.push(("writers64_over_1_slower", many / one));
        } else {
            println!("skipped: slower syncs need a program with failpoints, as the profile `bench` builds");
        }
    }
    if wanted("tokens") {
        figures.extend(tokens::measure(dir.path()).await);
    }
    if wanted("failover") {
        figures.extend(failover::measure().await);
    }
    if wanted("follow") {
        figures.extend(following::measure().await);
    }
    if wanted("reconnect") {
        let (p99, last, entries, down) = reconnect(dir.path()).await;
        println!(
            "{AGENTS} agents lose their leader: p99 {p99:.1} s, last {last:.1} s, {entries} log entries, {down} taken for down"
        );
        figures.extend([
            ("reconnect_1000_p99_s", p99),
            ("reconnect_1000_entries", entries as f64),
            ("reconnect_1000_down", down as f64),
        ]);
    }
    if wanted("flap") {
        let (p99, slowest, rss) = flap(dir.path()).await;
        println!(
            "{AGENTS} agents with 10,000 tasks, a tenth comes and goes each minute: a write takes p99 {p99:.0} ms, at most \
             {slowest:.0} ms; leader {rss:.0} MB"
        );
        figures.extend([("flap_write_p99_ms", p99), ("flap_leader_rss_mb", rss)]);
    }
    let large = if wanted("large") {
        large::run(dir.path(), &args).await
    } else {
        Vec::new()
    };
    figures.extend(large.iter().map(|(name, value)| (name.as_str(), *value)));
    let text: Vec<String> = figures
        .iter()
        .map(|(name, value)| format!("\"{name}\":{value:.3}"))
        .collect();
    println!("{{{}}}", text.join(","));
}
