//! Compares the predictions of `capacity` with simulated losses. `LOSS_SEEDS=n` runs n seeds, and `SEED=n` only seed n.

use std::collections::BTreeMap;

use simulator::sim::losses::run;

const SEEDS: u64 = 200;

/// Cases that must occur. Otherwise the drawn clusters test too little.
const MUST_HAPPEN: &[&str] = &[
    "no harm",
    "all tasks move",
    "a global service goes on",
    "a standby takes over",
    "a standby cannot take over",
    "a standby needs an operator",
    "a volume has no standby",
    "a constraint leaves no node",
    "a dependency is missing",
    "a task of another node is preempted",
    "a host port is taken",
    "each node has its most replicas",
    "reservations leave no room",
];

fn number(name: &str) -> Option<u64> {
    std::env::var(name).ok().and_then(|text| text.parse().ok())
}

#[test]
fn the_loss_of_a_node_does_what_capacity_has_predicted() {
    let only = number("SEED");
    let (mut counts, mut failed) = (BTreeMap::<&str, u64>::new(), Vec::new());
    for seed in only.map_or(0..number("LOSS_SEEDS").unwrap_or(SEEDS), |seed| seed..seed + 1) {
        let report = run(seed);
        for (kind, count) in report.counts {
            *counts.entry(kind).or_default() += count;
        }
        if only.is_some() {
            println!("{}", report.last.join("\n"));
        }
        failed.extend(report.problem.map(|problem| format!("\nSEED={seed}: {problem}")));
    }
    println!("{counts:?}");
    assert!(
        failed.is_empty(),
        "{} seeds failed: {}",
        failed.len(),
        failed.concat()
    );
    for kind in MUST_HAPPEN.iter().filter(|_| only.is_none()) {
        assert!(counts.contains_key(kind), "{kind}: never happened");
    }
}
