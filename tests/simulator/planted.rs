//! Runs the simulation with planted bugs. The invariants must find each bug, because otherwise they test too little.

use simulator::sim::{Plant, run_with};

/// Each planted bug must be found within this number of seeds.
const SEEDS: u64 = 2_000;

#[test]
#[ignore = "it takes minutes: .ci/all runs it"]
fn every_planted_bug_is_found() {
    let mut missed = Vec::new();
    for plant in Plant::ALL {
        let found = (0..SEEDS).find_map(|seed| run_with(seed, Some(plant)).problem.map(|p| (seed, p)));
        match found {
            Some((seed, problem)) => {
                let line = problem.lines().next().unwrap_or_default();
                println!("{plant:?}: seed {seed}: {line}");
                // The right property must find the bug, and not another one by chance.
                let named = plant.found_by().iter().any(|name| problem.contains(name));
                assert!(named, "{plant:?} was found by another property: {line}");
            }
            None => missed.push(plant),
        }
    }
    assert!(missed.is_empty(), "not found within {SEEDS} seeds: {missed:?}");
}
