//! Tests with the longest supported round trip between managers.

use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use tokio::runtime::Runtime;

use super::clients::{self, Seen};
use super::lines::SITES;
use super::poor::formed;
use super::{Dice, FAULTS, MENDED, suffer};

/// The limit in the manual.
const ROUND_TRIP: Duration = Duration::from_millis(400);
/// Duration of each fault. The timeouts of Raft replace a leader within it.
const HOLD: Duration = Duration::from_secs(4);

/// Writes and reads through each of these managers. Each call must succeed at its first attempt.
fn serve(runtime: &Runtime, sockets: &[PathBuf], prefix: &str) -> Result<(), String> {
    runtime.block_on(async {
        for (number, socket) in sockets.iter().enumerate() {
            let prefix = format!("{prefix}-{number}");
            clients::make(socket, &prefix, 1, |_| b"x".to_vec()).await?;
            let (_, names) = clients::list(socket).await?;
            assert!(names.contains(&format!("{prefix}-0")), "{prefix}: {names:?}");
        }
        Ok(())
    })
}

#[test]
fn a_distant_manager_is_a_part_of_the_quorum() {
    let (runtime, grid, sites) = formed(210);
    let sockets = [sites[0].socket(), sites[2].socket()];
    let term = runtime.block_on(clients::term(&sockets[0])).unwrap();
    grid.move_away(2, ROUND_TRIP);
    sites[1].kill();
    for round in 0..3 {
        serve(&runtime, &sockets, &format!("round{round}")).unwrap();
    }
    assert_eq!(runtime.block_on(clients::term(&sockets[0])), Ok(term));
}

#[test]
fn distant_managers_replace_a_killed_leader() {
    let (runtime, grid, sites) = formed(211);
    (0..SITES).for_each(|site| grid.move_away(site, ROUND_TRIP));
    let sockets: Vec<_> = sites.iter().map(|site| site.socket()).collect();
    serve(&runtime, &sockets, "before").unwrap();
    sites[0].kill();
    serve(&runtime, &sockets[1..], "after").unwrap();
}

#[test]
fn a_leader_that_stops_hands_over_to_a_distant_manager() {
    let (runtime, grid, sites) = formed(212);
    (0..SITES).for_each(|site| grid.move_away(site, ROUND_TRIP));
    let sockets: Vec<_> = sites.iter().map(|site| site.socket()).collect();
    serve(&runtime, &sockets[..1], "before").unwrap();
    let term = runtime.block_on(clients::term(&sockets[0])).unwrap();
    sites[0].run(async |manager| manager.hand_over().await);
    serve(&runtime, &sockets, "after").unwrap();
    assert!(runtime.block_on(clients::term(&sockets[0])).unwrap() > term);
}

/// Each fault of [`super::managers_keep_every_promise_whatever_fails`] once, with the same clients and promises.
#[test]
#[ignore = "it takes three minutes: .ci/all runs it"]
fn distant_managers_keep_every_promise_and_recover_from_each_fault() {
    let (runtime, grid, sites) = formed(213);
    (0..SITES).for_each(|site| grid.move_away(site, ROUND_TRIP));
    let sockets: Vec<_> = sites.iter().map(|site| site.socket()).collect();
    let (seen, over) = (Arc::new(Seen::default()), Arc::new(AtomicBool::new(false)));
    let all = clients::begin(&runtime, &sockets, &seen, &over, 213);
    let mut dice = Dice::new(213);
    for fault in FAULTS {
        seen.suffers(format!("{fault:?}, the leader being {:?}", seen.leader()));
        suffer(fault, HOLD, &mut dice, &grid, &sites, &seen);
        let ended = Instant::now();
        let mut attempt = 0;
        while let Err(why) = serve(&runtime, &sockets, &format!("{fault:?}{attempt}")) {
            assert!(ended.elapsed() < MENDED, "after {fault:?}: {why}");
            attempt += 1;
        }
        println!(
            "{fault:?}: all managers had served after {:.1?} and {attempt} failed attempts",
            ended.elapsed()
        );
    }
    over.store(true, Ordering::SeqCst);
    for client in all {
        runtime.block_on(client).unwrap();
    }
    runtime.block_on(seen.all_there(&sockets)).unwrap();
    assert_eq!(seen.wrong(), None);
    let (writes, reads, terms) = seen.counts();
    assert!(writes > 0 && reads > 0 && terms > 1, "{:?}", seen.counts());
}
