//! Runs the simulation of volumes with many seeds. `VOLUME_SEEDS=n` runs n seeds, and `SEED=n` only seed n.

use std::collections::BTreeMap;

use simulator::sim::volumes::{VolumeFlaw, run};

/// Number of seeds. Each planted bug must be found within them.
const SEEDS: u64 = 60;
/// A later seed that runs too: the home goes down while the target of a restore has its duty.
const RARE_SEED: u64 = 205;

/// Kinds of events that must occur. Otherwise the simulation tests too little.
const MUST_HAPPEN: &[&str] = &[
    "volumes moved",
    "volumes drained",
    "volumes restored",
    "handovers failed",
    "promotions",
    "failovers",
    "snapshots",
    "backups",
    "snapshots removed",
    "diverged copies",
    "disks wiped",
    "old duties",
    "days passed",
    "steps cut by crashes",
    "steps cancelled",
    "unseal",
    "set aside",
    "roll forward",
    "discard staged",
    "finish take",
    "drop copy",
    "return mirror",
    "drop lent mirror",
    "rounds beside a backup",
    "drop restoring",
];

fn number(name: &str) -> Option<u64> {
    std::env::var(name).ok().and_then(|text| text.parse().ok())
}

#[test]
fn no_fault_costs_a_volume_more_writes_than_its_settings_allow() {
    let only = number("SEED");
    let (mut counts, mut failed) = (BTreeMap::<&str, u64>::new(), Vec::new());
    let seeds = only.map_or(0..number("VOLUME_SEEDS").unwrap_or(SEEDS), |seed| seed..seed + 1);
    for seed in seeds.chain(only.is_none().then_some(RARE_SEED)) {
        let report = run(seed, None);
        report
            .counts
            .iter()
            .for_each(|(kind, count)| *counts.entry(kind).or_default() += count);
        if let Some(problem) = report.problem {
            let story = if only.is_some() {
                report.last.join("\n  ")
            } else {
                String::new()
            };
            failed.push(format!("{story}\nSEED={seed}: {problem}"));
        }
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

#[test]
fn each_planted_bug_in_the_upkeep_of_volumes_is_found() {
    for (flaw, property) in [
        (VolumeFlaw::PlacesWithoutClaims, "tasks_run_at_home"),
        (VolumeFlaw::DoesNotWaitForTake, "never_empty_twice"),
        (VolumeFlaw::FailsOverAtOnce, "one_writer_an_epoch"),
        (VolumeFlaw::SkipsLastPass, "moves_lose_nothing"),
        (VolumeFlaw::RenewsWhileRead, "standby_is_a_prefix"),
        (VolumeFlaw::PausesOneByOne, "standby_is_a_prefix"),
        (VolumeFlaw::KeepsOldMirror, "loss_is_bounded"),
        (VolumeFlaw::DeletesDiverged, "only_users_delete_writes"),
        (VolumeFlaw::ServesAnybody, "volumes_stay_near"),
        (VolumeFlaw::SecretForAll, "volumes_stay_near"),
    ] {
        let found = (0..SEEDS).find(|seed| {
            run(*seed, Some(flaw))
                .problem
                .is_some_and(|problem| problem.starts_with(property))
        });
        println!("{flaw:?}: seed {found:?}");
        assert!(found.is_some(), "{property} misses {flaw:?}");
    }
}
