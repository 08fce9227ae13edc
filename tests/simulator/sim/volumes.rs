//! Volumes in the simulation. All runs have them; the runs of this module spend their time on moves, standbys, backups and failovers.

pub mod disk;
pub mod keeper;
pub mod leader;
pub mod ledger;
mod rest;
mod steps;
pub(super) mod workload;

use std::time::Duration;

use super::Report;
use super::cluster::Cluster;

/// The time after which a host without a manager stops the tasks with volumes.
pub const STOP_AFTER: Duration = Duration::from_secs(10);
/// Number of ticks with requests and faults. They take about two minutes, which are twelve rounds.
const TICKS: u32 = 280;

/// A bug that a test adds on purpose.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum VolumeFlaw {
    /// The scheduler gives a task no claims.
    PlacesWithoutClaims,
    /// A task makes an empty folder instead of waiting for the take.
    DoesNotWaitForTake,
    /// The managers fail over as soon as the home is down.
    FailsOverAtOnce,
    /// The target of a move confirms the sealed moment without the last pass.
    SkipsLastPass,
    /// The home renews its mirror while a standby reads it.
    RenewsWhileRead,
    /// A round pauses the writers once for each volume of a group.
    PausesOneByOne,
    /// A round gives a new moment to the old contents of the mirror.
    KeepsOldMirror,
    /// A node deletes a folder that it should keep as a diverged copy.
    DeletesDiverged,
    /// The home takes each peer for a standby.
    ServesAnybody,
    /// Each duty has the secret of the backups.
    SecretForAll,
}

/// Runs the simulation with one seed.
pub fn run(seed: u64, flaw: Option<VolumeFlaw>) -> Report {
    let mut cluster = Cluster::new(seed);
    (cluster.flaw, cluster.has_volume_faults) = (flaw, true);
    cluster.plant = (flaw == Some(VolumeFlaw::FailsOverAtOnce)).then_some(super::Plant::EarlyReplacement);
    let outcome = (|| {
        let nodes = 2 + cluster.rng.below(3);
        cluster.begin_with(nodes, 3)?;
        for host in cluster.hosts.values_mut() {
            host.disk.is_impatient = flaw == Some(VolumeFlaw::DoesNotWaitForTake);
        }
        cluster.begin_with_data()?;
        cluster.faults = true;
        // Some runs are calm, so that long work gets to its end.
        let trouble = cluster.rng.pick(&[1, 2, 5]).unwrap_or(1);
        for _ in 0..TICKS {
            match cluster.rng.below(100) {
                0..=7 if cluster.managers.lead.is_some() => cluster.work_on_data()?,
                8 => cluster.lose_home(),
                choice if choice >= 100 - trouble => cluster.volume_fault(),
                _ => {}
            }
            cluster.tick(Duration::from_millis(450))?;
        }
        if flaw.is_some() { Ok(()) } else { cluster.heal() }
    })();
    cluster.into_report(outcome)
}
