//! Three managers in one process with the real log, protocol and transport. The network and the managers fail as a seed
//! decides.
//!
//! Each manager has its own runtime, and dropping the runtime kills the manager. The lines between managers can be cut
//! in one or both directions, slowed down or interrupted again and again. Meanwhile clients write and read through all
//! managers. The test checks the promises that a client can observe: every acknowledged write exists on every manager
//! afterwards; no read returns an older state than an earlier read; no term has two leaders; and after the faults have
//! ended all managers have the same history.
//!
//! `RSWARM_FAULT_SEEDS=7,8,9` and `RSWARM_FAULT_SECONDS=300` select other seeds and a longer time.
//! `RSWARM_FAULTS=StallLeader,Slow` selects the faults.
#![allow(
    clippy::unwrap_used,
    clippy::disallowed_methods,
    reason = "a test stops at the first unexpected result, and checks processes regularly"
)]

mod audit;
mod clients;
mod far;
mod lines;
mod moved;
mod past;
mod poor;
mod renewals;
mod site;
mod usage;

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use clients::Seen;
use lines::{Grid, SITES};
use site::Site;

/// Shortest time with faults for each seed, unless the environment sets another one.
const SECONDS: u64 = 30;
/// On a slow machine the faults continue until there are enough results, at most this many times as long.
const LONGER: u64 = 5;
/// Seeds that run at the same time, unless the environment sets others.
const SEEDS: [u64; 3] = [1, 2, 3];
/// A run with fewer acknowledged writes proves nothing.
const WRITES_MIN: usize = 100;
/// The same limit for reads.
const READS_MIN: usize = 100;
/// The same limit for terms with a leader. With two terms the first leader was replaced.
const TERMS_MIN: usize = 2;
/// Time after the faults within which all managers must have the same history.
const MENDED: Duration = Duration::from_secs(40);

/// Pseudo-random numbers, which are the same for the same seed (splitmix64).
pub(crate) struct Dice(u64);

impl Dice {
    pub(crate) fn new(seed: u64) -> Self {
        Self(seed)
    }

    fn next(&mut self) -> u64 {
        self.0 = self.0.wrapping_add(0x9e37_79b9_7f4a_7c15);
        let mut z = self.0;
        z = (z ^ (z >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
        z = (z ^ (z >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
        z ^ (z >> 31)
    }

    /// A number below `bound`.
    pub(crate) fn below(&mut self, bound: usize) -> usize {
        usize::try_from(self.next() % bound as u64).unwrap()
    }
}

/// A fault that lasts for a while.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Fault {
    CutOff,
    CutOffLeader,
    OneWay,
    Between,
    Slow,
    Flapping,
    Kill,
    KillLeader,
    KillAll,
    Stall,
    StallLeader,
}

const FAULTS: [Fault; 11] = [
    Fault::CutOff,
    Fault::CutOffLeader,
    Fault::OneWay,
    Fault::Between,
    Fault::Slow,
    Fault::Flapping,
    Fault::Kill,
    Fault::KillLeader,
    Fault::KillAll,
    Fault::Stall,
    Fault::StallLeader,
];

/// Starts one fault, and ends it after `hold`.
fn suffer(fault: Fault, hold: Duration, dice: &mut Dice, grid: &Grid, sites: &[Arc<Site>], seen: &Seen) {
    let one = dice.below(SITES);
    let other = (one + 1 + dice.below(SITES - 1)) % SITES;
    // The leader that was seen last, or any manager if there was none.
    let leader = seen.leader().unwrap_or(one);
    let wait = || std::thread::sleep(hold);
    let kill = |which: &[usize]| {
        for site in which {
            sites[*site].kill();
        }
        wait();
        for site in which {
            sites[*site].start();
        }
    };
    match fault {
        Fault::CutOff => grid.isolate(one),
        Fault::CutOffLeader => grid.isolate(leader),
        Fault::OneWay => grid.cut(one, other, true),
        Fault::Between => {
            grid.cut(one, other, true);
            grid.cut(other, one, true);
        }
        Fault::Slow => grid.slow(Duration::from_millis(20 + dice.below(130) as u64)),
        Fault::Flapping => {
            let began = Instant::now();
            while began.elapsed() < hold {
                grid.cut(one, other, dice.below(2) == 0);
                grid.cut(other, one, dice.below(2) == 0);
                std::thread::sleep(Duration::from_millis(100));
            }
        }
        Fault::Kill => return kill(&[one]),
        Fault::KillLeader => return kill(&[leader]),
        Fault::KillAll => return kill(&[0, 1, 2]),
        Fault::Stall => sites[one].stall(hold),
        Fault::StallLeader => sites[leader].stall(hold),
    }
    if fault != Fault::Flapping {
        wait();
    }
    grid.heal();
}

/// Whether a run has enough results to prove something.
fn shows_something((writes, reads, terms): (usize, usize, usize)) -> bool {
    writes >= WRITES_MIN && reads >= READS_MIN && terms >= TERMS_MIN
}

/// Runs one cluster with faults. Returns a report.
fn live(seed: u64, seconds: u64, faults: &[Fault]) -> Result<String, String> {
    let runtime = tokio::runtime::Builder::new_multi_thread()
        .worker_threads(1)
        .enable_all()
        .build()
        .unwrap();
    let mut dice = Dice::new(seed);
    let grid = Grid::new(seed, runtime.handle());
    let sites: Vec<Arc<Site>> = (0..SITES).map(|n| Arc::new(Site::new(n, grid.clone()))).collect();
    for site in &sites {
        site.start();
    }
    site::form(&sites, &runtime)?;
    let seen = Arc::new(Seen::default());
    let over = Arc::new(AtomicBool::new(false));
    let sockets: Vec<_> = sites.iter().map(|s| s.socket()).collect();
    let all = clients::begin(&runtime, &sockets, &seen, &over, seed);
    let began = Instant::now();
    let mut counts: BTreeMap<Fault, usize> = BTreeMap::new();
    let goes_on = |lasted: Duration| {
        let long_enough = lasted >= Duration::from_secs(seconds) && shows_something(seen.counts());
        !long_enough && lasted < Duration::from_secs(seconds * LONGER) && seen.wrong().is_none()
    };
    while goes_on(began.elapsed()) {
        let fault = faults[dice.below(faults.len())];
        // An election begins after at most 2.6 s, so some faults end before it and others last longer.
        let hold = Duration::from_millis(300 + dice.below(5_500) as u64);
        seen.suffers(format!(
            "{fault:?} for {hold:?}, the leader being {:?}",
            seen.leader()
        ));
        suffer(fault, hold, &mut dice, &grid, &sites, &seen);
        *counts.entry(fault).or_default() += 1;
        std::thread::sleep(Duration::from_millis(dice.below(1_500) as u64));
    }
    grid.heal();
    over.store(true, Ordering::SeqCst);
    for client in all {
        runtime.block_on(client).unwrap();
    }
    let mended = Instant::now();
    let agreed = loop {
        let now = runtime.block_on(clients::histories(&sockets));
        match now {
            Ok(()) => break Ok(()),
            Err(why) if mended.elapsed() > MENDED => break Err(why),
            Err(_) => std::thread::sleep(Duration::from_millis(100)),
        }
    };
    agreed.map_err(|why| format!("after {MENDED:?} without faults: {why}"))?;
    runtime.block_on(seen.all_there(&sockets))?;
    if let Some(wrong) = seen.wrong() {
        return Err(wrong);
    }
    let (writes, reads, terms) = seen.counts();
    for site in &sites {
        site.kill();
    }
    if !shows_something((writes, reads, terms)) {
        return Err(format!(
            "only {writes} writes were acknowledged, {reads} reads answered, and somebody led in {terms} terms: such a run \
             shows nothing"
        ));
    }
    Ok(format!(
        "seed {seed}: {writes} writes and {reads} reads, {terms} terms with a leader, one history {:.1} s after the last \
         fault; {counts:?}",
        mended.elapsed().as_secs_f64()
    ))
}

#[test]
fn managers_keep_every_promise_whatever_fails() {
    let number = |name: &str| std::env::var(name).ok();
    let seeds: Vec<u64> = match number("RSWARM_FAULT_SEEDS") {
        Some(text) => text.split(',').map(|s| s.trim().parse().unwrap()).collect(),
        None => SEEDS.to_vec(),
    };
    let seconds = number("RSWARM_FAULT_SECONDS").map_or(SECONDS, |s| s.parse().unwrap());
    let mut faults = FAULTS.to_vec();
    if let Some(chosen) = number("RSWARM_FAULTS") {
        let chosen: Vec<&str> = chosen.split(',').collect();
        faults.retain(|f| chosen.contains(&format!("{f:?}").as_str()));
        assert_eq!(faults.len(), chosen.len(), "RSWARM_FAULTS: one of {FAULTS:?}");
    }
    let faults = &faults;
    let mut wrong = Vec::new();
    for together in seeds.chunks(SEEDS.len()) {
        std::thread::scope(|scope| {
            let lives: Vec<_> = (together.iter())
                .map(|seed| (*seed, scope.spawn(move || live(*seed, seconds, faults))))
                .collect();
            for (seed, life) in lives {
                match life.join() {
                    Ok(Ok(report)) => println!("{report}"),
                    Ok(Err(why)) => wrong.push(format!("seed {seed}: {why}")),
                    Err(_) => wrong.push(format!("seed {seed}: panicked")),
                }
            }
        });
    }
    assert!(wrong.is_empty(), "{}", wrong.join("\n"));
}
