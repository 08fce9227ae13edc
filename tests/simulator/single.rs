//! Runs the simulation of single containers with many seeds. `SEED=n` runs only seed n.

use std::collections::BTreeSet;

use simulator::sim::single::{Plant, run};

/// Number of seeds. Each planted bug must be found within them.
const SEEDS: u64 = 1_000;

/// Kinds of events that must occur. Otherwise the simulation tests too little.
const MUST_HAPPEN: [&str; 10] = [
    "exits",
    "failed removals",
    "failed starts",
    "joins",
    "kills before an effect",
    "leaves",
    "reboots",
    "refusals",
    "removals",
    "restarts by policy",
];

#[test]
fn every_seed_keeps_the_properties_of_single_containers() {
    let only: Option<u64> = std::env::var("SEED").ok().and_then(|text| text.parse().ok());
    let mut happened = BTreeSet::new();
    for seed in only.map_or(0..SEEDS, |seed| seed..seed + 1) {
        let report = run(seed, None);
        assert_eq!(
            report.problem,
            None,
            "SEED={seed}:\n  {}",
            report.last.join("\n  ")
        );
        happened.extend(report.counts.into_keys());
    }
    for kind in MUST_HAPPEN {
        assert!(
            only.is_some() || happened.contains(kind),
            "{kind}: never happened"
        );
    }
    assert_eq!(
        run(7, None).last,
        run(7, None).last,
        "a seed gives the same events again"
    );
}

#[test]
fn each_property_of_single_containers_finds_its_planted_bug() {
    for (plant, property) in Plant::ALL {
        let mut problems = (0..SEEDS).filter_map(|seed| run(seed, Some(plant)).problem);
        assert!(
            problems.any(|problem| problem.starts_with(property)),
            "{property} misses {plant:?}"
        );
    }
}
