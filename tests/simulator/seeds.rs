//! Runs the simulation with many seeds. `SEEDS=n` runs the first n seeds, `SEEDS_SECONDS=t` starts new seeds for t
//! seconds, and `SEED=n` runs only seed n and prints its last events.

use std::collections::BTreeMap;
use std::sync::Mutex;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, Instant};

use simulator::sim::{self, Report};

/// Number of seeds to run by default.
const SEEDS: u64 = 300;
/// Number of seeds that run twice, to check that the same seed gives the same events.
const TWICE: u64 = 20;

/// Kinds of events that must occur at least once in a full run. Otherwise the simulation tests too little.
const MUST_HAPPEN: &[&str] = &[
    "answers lost",
    "clock leaps of hosts",
    "clock leaps of managers",
    "completed",
    "daemon restarts",
    "daemons away",
    "daemons away with longer leases",
    "followers that died",
    "hosts cut off",
    "hosts lost power",
    "hosts not heard",
    "hosts paused",
    "hosts paused shortly",
    "hosts that do not hear",
    "leader changes",
    "leaders in a minority",
    "leaders that died",
    "leaders that moved",
    "leases ended without a daemon",
    "manager restarts",
    "node losses",
    "node returns",
    "nodes activated",
    "nodes drained",
    "nodes lost together",
    "paused",
    "plans cut",
    "power failures",
    "proposals doubled",
    "proposals lost",
    "proposals refused",
    "reports of old sessions",
    "requests refused",
    "requests without a leader",
    "rollback_completed",
    "rollback_paused",
    "rollback_started",
    "rollbacks asked",
    "scales",
    "services created",
    "services removed",
    "services restarted",
    "services started",
    "services stopped",
    "services updated",
    "silences told",
    "snapshots installed",
    "stacks brought back",
    "stacks deployed",
    "stacks removed",
    "stacks rolled back",
    "stacks started again",
    "stacks with IPv6 deployed",
    "stacks with an IPv6 address deployed",
    "stale proposals",
    "tasks stopped by their cut off hosts",
    "volumes mounted",
    "volumes reset",
    "updates of healthy services",
];

fn number(name: &str) -> Option<u64> {
    std::env::var(name).ok().and_then(|text| text.parse().ok())
}

fn fail(seed: u64, report: &Report) -> String {
    format!(
        "seed {seed} (SEED={seed} runs it alone):\n  {}\n{}\n",
        report.last.join("\n  "),
        report.problem.as_deref().unwrap_or("ok")
    )
}

#[test]
fn every_seed_keeps_the_invariants_and_converges() {
    if let Some(seed) = number("SEED") {
        let report = sim::run(seed);
        println!("{}", fail(seed, &report));
        assert!(report.problem.is_none(), "seed {seed} failed");
        return;
    }
    let asked = number("SEEDS").unwrap_or(SEEDS);
    let (began, lasts) = (Instant::now(), number("SEEDS_SECONDS").map(Duration::from_secs));
    // Never fewer than in a normal run.
    let is_over = |seed| seed >= SEEDS && lasts.is_some_and(|lasts| began.elapsed() >= lasts);
    let (next, ran) = (AtomicU64::new(0), AtomicU64::new(0));
    let counts = Mutex::new(BTreeMap::<&str, u64>::new());
    let failed = Mutex::new(Vec::new());
    // Each simulation uses one thread, and the seeds share nothing.
    std::thread::scope(|scope| {
        for _ in 0..std::thread::available_parallelism().map_or(1, usize::from) {
            scope.spawn(|| {
                loop {
                    let seed = next.fetch_add(1, Ordering::Relaxed);
                    if seed >= asked || is_over(seed) {
                        return;
                    }
                    let report = sim::run(seed);
                    ran.fetch_add(1, Ordering::Relaxed);
                    let mut all = counts.lock().expect("no thread panicked");
                    report
                        .counts
                        .iter()
                        .for_each(|(kind, n)| *all.entry(kind).or_default() += n);
                    if let Some(problem) = &report.problem {
                        println!("seed {seed}: {problem:.600}");
                        failed.lock().expect("no thread panicked").push((seed, report));
                    }
                }
            });
        }
    });
    let (seeds, counts) = (ran.into_inner(), counts.into_inner().expect("no thread panicked"));
    println!("{seeds} seeds: {counts:#?}");
    let failed = failed.into_inner().expect("no thread panicked");
    if let Some((seed, report)) = failed.first() {
        panic!(
            "{} of {seeds} seeds failed; {}",
            failed.len(),
            fail(*seed, report)
        );
    }
    if seeds >= SEEDS {
        for kind in MUST_HAPPEN {
            assert!(
                counts.contains_key(kind),
                "{kind}: never happened in {seeds} seeds"
            );
        }
    }
}

/// These seeds run whatever `SEEDS` says. A change of the generator gives them other events.
#[test]
fn the_seeds_that_found_bugs_pass() {
    for (seed, event) in [
        (282, "a volume moves during a rollback"),
        (986, "a job loses its schedule after an unfinished run"),
        (1002, "a task becomes ready after the deadline of its slot"),
        (1038, "an unchanged slot restarts during a rollout"),
        (1496, "a task starts after its service was stopped"),
        (2437, "a node gets a client of a service whose rollout waits"),
        (2948, "a server takes the name of an awaited job"),
        (3221, "a waiting task is placed after its successor"),
        (3894, "a paused rollout watches a task during a drain"),
        (4858, "a job is scaled to 0 during its run"),
        (
            5452,
            "the first task of a volume is given up and deleted in one plan",
        ),
        (5465, "a running task becomes a canary"),
        (5508, "the wait for a dependent ends between two plans"),
        (6745, "a slot closes while its volume moves"),
        (9937, "the end of a job makes room for a stranded volume"),
    ] {
        let report = sim::run(seed);
        assert!(report.problem.is_none(), "{event}: {}", fail(seed, &report));
    }
}

#[test]
fn the_same_seed_gives_the_same_trace() {
    for seed in 0..TWICE {
        assert_eq!(sim::run(seed).trace, sim::run(seed).trace, "seed {seed}");
    }
}
