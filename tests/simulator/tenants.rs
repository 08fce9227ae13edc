//! Runs the simulation of stacks with tokens with many seeds. `SEED=n` runs only seed n.

use std::collections::BTreeMap;

use simulator::sim::tenants::{AccessFlaw, run};

/// Number of seeds. Each planted bug must be found within them.
const SEEDS: u64 = 60;

#[test]
fn no_token_reaches_beyond_its_stack() {
    let only: Option<u64> = std::env::var("SEED").ok().and_then(|text| text.parse().ok());
    let mut counts: BTreeMap<&str, u64> = BTreeMap::new();
    for seed in only.map_or(0..SEEDS, |seed| seed..seed + 1) {
        let report = run(seed, None);
        assert_eq!(
            report.problem,
            None,
            "SEED={seed}:\n  {}",
            report.last.join("\n  ")
        );
        for (kind, count) in report.counts {
            *counts.entry(kind).or_default() += count;
        }
    }
    println!("{counts:?}");
    for kind in [
        "changes by operators",
        "changes by deployers",
        "refusals by policies",
        "refusals by roles",
        "leader changes",
    ] {
        assert!(
            only.is_some() || counts.contains_key(kind),
            "{kind}: never happened"
        );
    }
}

#[test]
fn each_planted_bug_in_the_checks_of_tokens_is_found() {
    for (flaw, property) in [
        (AccessFlaw::IgnoresRemovals, "tokens_stay_inside"),
        (AccessFlaw::IgnoresPolicies, "tokens_stay_inside"),
        (AccessFlaw::TellsAll, "a refusal tells"),
    ] {
        let mut problems = (0..SEEDS).filter_map(|seed| run(seed, Some(flaw)).problem);
        assert!(
            problems.any(|problem| problem.starts_with(property)),
            "{property} misses {flaw:?}"
        );
    }
}
