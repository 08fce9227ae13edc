//! Runs the releases of a stack with many seeds. `RELEASE_SEEDS=n` runs the first n seeds, and `SEED=n` only seed n.

use std::collections::BTreeSet;

use simulator::sim::releases::run;
use simulator::sim::results::ResultFlaw;

/// Number of seeds to run by default. Each planted bug must be found within them.
const SEEDS: u64 = 200;

/// Kinds of events that must occur. Otherwise the simulation tests too little.
const MUST_HAPPEN: [&str; 13] = [
    "atomic deploys taken back",
    "atomic deploys that stay",
    "daemons away",
    "deploys beside unfinished services",
    "failed",
    "leaders that died",
    "new migrations alone",
    "new servers alone",
    "stacks rolled back",
    "succeeded",
    "tasks preempted",
    "updates reported as successes",
    "whole releases",
];

fn number(name: &str) -> Option<u64> {
    std::env::var(name).ok().and_then(|text| text.parse().ok())
}

#[test]
fn every_success_is_true() {
    let seeds = number("SEED").map_or(0..number("RELEASE_SEEDS").unwrap_or(SEEDS), |seed| seed..seed + 1);
    let (mut happened, mut failed) = (BTreeSet::new(), Vec::new());
    for seed in seeds.clone() {
        let report = run(seed, None);
        if let Some(problem) = report.problem {
            if failed.is_empty() {
                println!("seed {seed}:\n  {}", report.last.join("\n  "));
            }
            failed.push(format!("SEED={seed} {problem:.600}"));
        }
        happened.extend(report.counts.into_keys());
    }
    assert!(failed.is_empty(), "\n{}", failed.join("\n"));
    for kind in MUST_HAPPEN {
        let is_short = seeds.end - seeds.start < SEEDS;
        assert!(is_short || happened.contains(kind), "{kind}: never happened");
    }
}

/// A change of the generator gives these seeds other events.
#[test]
fn the_seeds_that_found_bugs_pass() {
    for (seed, event) in [
        (72, "a rollout finds no task to replace, beside a silent node"),
        (155, "a task of the undone version is scaled away, and serves on"),
    ] {
        assert_eq!(run(seed, None).problem, None, "{event}");
    }
}

fn assert_found(flaw: ResultFlaw, fact: &str) {
    let is_found = |seed: &u64| {
        let problem = run(*seed, Some(flaw)).problem;
        problem.is_some_and(|problem| problem.starts_with("success_is_true") && problem.contains(fact))
    };
    let seed = (0..SEEDS).find(is_found).expect("a seed finds the planted bug");
    println!("{flaw:?}: seed {seed}");
}

#[test]
fn a_success_during_the_migration_is_found() {
    assert_found(ResultFlaw::MigrationServes, "the job shop_migrate");
}

#[test]
fn a_success_that_passes_over_a_silent_daemon_is_found() {
    assert_found(ResultFlaw::PassesSilentNodes, "routes to the old task");
}
