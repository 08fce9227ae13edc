//! Sends the standbys a last round before the host shuts down, so that they lack no write.

use std::time::Duration;

use model::Timestamp;
use tokio::time::Instant;

use super::VolumeKeeper;
use super::group::KeptGroup;

/// Longest time by which the last round delays the shutdown of the host.
pub(crate) const LAST_ROUND_LIMIT: Duration = Duration::from_secs(30);
/// Interval between two looks whether the standbys have the round.
const LOOK_EVERY: Duration = Duration::from_millis(50);

impl VolumeKeeper {
    /// Begins a round for each group at its home, and waits until all standbys have it, at most [`LAST_ROUND_LIMIT`].
    pub(crate) async fn send_last_round(&self) {
        let (from, limit) = (self.store().clock.now(), Instant::now() + LAST_ROUND_LIMIT);
        let mut waiting = self.groups.borrow().clone();
        for group in waiting.values() {
            group.state.lock().view.memory.last_round_from = Some(from);
            // This wakes the worker of the group.
            group.released.send_replace(());
        }
        loop {
            waiting.retain(|_, group| lacks_round(group, from));
            if waiting.is_empty() || Instant::now() >= limit {
                break;
            }
            tokio::time::sleep(LOOK_EVERY).await;
        }
        for name in waiting.keys() {
            tracing::warn!(
                "a standby of volume {name} has not received the last writes before the shutdown of this host"
            );
        }
    }
}

/// Whether this node is the home of a group with a standby whose copy is older than `from`.
fn lacks_round(group: &KeptGroup, from: Timestamp) -> bool {
    let duties = group.duties.borrow().clone();
    let state = group.state.lock();
    let at_home = duties
        .iter()
        .filter(|duty| duty.volume.home == Some(state.view.me));
    let mut standbys = at_home.flat_map(|duty| &duty.volume.upkeep.standbys);
    standbys.any(|node| state.standby_times.get(node).is_none_or(|at| *at < from))
}
