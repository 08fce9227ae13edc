//! Runs rounds of reboots under random faults. `SEEDS=n` runs a tenth of n seeds, and `SEED=n` only seed n.

use std::collections::BTreeSet;

use simulator::sim::reboots::run;

/// Number of seeds to run by default.
const SEEDS: u64 = 25;

/// Kinds of events that must occur. Otherwise the simulation tests too little.
const MUST_HAPPEN: &[&str] = &[
    "hosts rebooted",
    "leader changes",
    "rounds cancelled",
    "rounds completed",
    "volumes drained",
];

fn number(name: &str) -> Option<u64> {
    std::env::var(name).ok().and_then(|text| text.parse().ok())
}

#[test]
fn a_round_of_reboots_keeps_all_invariants_and_ends() {
    let (only, seeds) = (number("SEED"), number("SEEDS").map_or(SEEDS, |n| n.div_ceil(10)));
    let (mut happened, mut failed) = (BTreeSet::<&str>::new(), Vec::new());
    for seed in only.map_or(0..seeds, |seed| seed..seed + 1) {
        let report = run(seed);
        happened.extend(report.counts.into_keys());
        if let Some(problem) = report.problem {
            if failed.is_empty() {
                println!("SEED={seed}:\n  {}\n{problem}", report.last.join("\n  "));
            }
            failed.push(format!(
                "SEED={seed}: {:.300}",
                problem.lines().next().unwrap_or_default()
            ));
        }
    }
    assert!(failed.is_empty(), "{}", failed.join("\n"));
    for kind in MUST_HAPPEN.iter().filter(|_| only.is_none() && seeds >= SEEDS) {
        assert!(happened.contains(kind), "{kind}: never happened");
    }
}
