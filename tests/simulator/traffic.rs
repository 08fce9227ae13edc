//! Canaries, scaling by requests and sleep in the simulator.

use std::collections::BTreeMap;

/// Number of runs. Each one has about five rollouts and ten sleeps.
const SEEDS: u64 = 24;

#[test]
fn verdicts_and_sleep_are_right_under_faults() {
    let mut counts: BTreeMap<&str, u64> = BTreeMap::new();
    for seed in 0..SEEDS {
        let report = simulator::sim::traffic::run(seed);
        assert_eq!(report.problem, None, "seed {seed}:\n{}", report.last.join("\n"));
        (report.counts.into_iter()).for_each(|(kind, count)| *counts.entry(kind).or_default() += count);
    }
    for kind in [
        "canaries aborted",
        "canaries promoted",
        "services put to sleep",
        "services woken",
        "scaled by requests",
        "leaders that died",
    ] {
        assert!(
            counts.get(kind) >= Some(&(SEEDS / 4)),
            "too few {kind}: {counts:?}"
        );
    }
}
