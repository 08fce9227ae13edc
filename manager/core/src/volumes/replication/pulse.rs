//! Lets the log show when the cluster had no leader. No lease was renewed then, so that time does not count towards `max_loss`.

use std::time::Duration;

use model::Timestamp;

use super::reports::VolumeReports;
use crate::state::State;

/// Bounds of the time between two entries. Each costs the managers a sync, and adds to the lag that they must assume.
const PULSE_MIN: Duration = Duration::from_secs(5);
const PULSE_MAX: Duration = Duration::from_secs(30);
/// Time for the write of a pulse, and for a leader to notice that it has lost its quorum.
const PULSE_DELAY: Duration = Duration::from_secs(5);

/// When the leader must write an empty entry, unless it writes another one before; `None` if no volume has automatic failover.
pub fn next_pulse(state: &State) -> Option<Timestamp> {
    let settings = state.volumes_with_replication().map(|v| &v.upkeep.protection);
    let standbys = settings
        .filter(|own| own.fails_over())
        .filter_map(|own| own.standby);
    let interval = standbys.map(|standby| standby.interval).min()?;
    Some(state.time() + (interval / 2).clamp(PULSE_MIN, PULSE_MAX))
}

/// The time after which the earlier leaders have accepted no heartbeat.
#[derive(Debug, Clone, Copy)]
pub struct LeadershipEnd {
    at: Timestamp,
    cluster_epoch: u64,
}

impl LeadershipEnd {
    /// Reads it from the state that a new leader inherits; `None` if the earlier one had no pulse to write.
    pub fn of(inherited: &State) -> Option<Self> {
        Some(Self {
            at: next_pulse(inherited)? + PULSE_DELAY,
            cluster_epoch: inherited.cluster()?.security.epoch,
        })
    }

    /// Notes that the nodes which have not registered with this leader are silent since then.
    pub fn apply(self, state: &State, reports: &mut VolumeReports) {
        // The log of a forced or restored cluster may lack the last entries.
        if state.cluster().map(|cluster| cluster.security.epoch) != Some(self.cluster_epoch) {
            return;
        }
        for node in state.nodes() {
            if !reports.has_registered(node.id) {
                reports.note_unheard(node.id, self.at);
            }
        }
    }
}
