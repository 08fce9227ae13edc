//! Sends the standbys a last round before the host shuts down, so that they lack no write.

use std::time::Duration;

use futures::future::join_all;
use model::Timestamp;
use model::object::LAST_ROUND_LIMIT;
use tokio::sync::watch;
use tokio::time::Instant;

use super::VolumeKeeper;
use super::group::KeptGroup;
use crate::blocking::blocking;

/// Interval between two looks whether the standbys have the round.
const LOOK_EVERY: Duration = Duration::from_millis(50);
/// Interval between two looks for the users of a group. Each look reads the mounts of all containers.
const USERS_EVERY: Duration = Duration::from_millis(250);

impl VolumeKeeper {
    /// Runs `stops`, which ends all containers of this host. Each group sends its last round as soon as its own users have ended, because
    /// the managers do not delay a failover for a slow container of another service.
    pub(crate) async fn send_last_rounds(&self, stops: impl Future<Output = ()>) {
        let all_stopped = watch::Sender::new(());
        let groups = self.groups.borrow().clone();
        let mut rounds = Vec::new();
        for (name, group) in &groups {
            let has_standbys = lacks_round(group, Timestamp(u64::MAX));
            if has_standbys && group.volumes.keys().next() == Some(name) {
                rounds.push(self.send_last_round(group, all_stopped.subscribe()));
            }
        }
        let stops = async {
            stops.await;
            all_stopped.send_replace(());
        };
        tokio::join!(stops, join_all(rounds));
    }

    /// Begins a round when the users of a group have ended, and waits until all standbys have it, at most [`LAST_ROUND_LIMIT`].
    async fn send_last_round(&self, group: &KeptGroup, mut all_stopped: watch::Receiver<()>) {
        tokio::select! {
            () = self.wait_until_unused(group) => {}
            _ = all_stopped.changed() => {}
        }
        let (from, limit) = (self.store().clock.now(), Instant::now() + LAST_ROUND_LIMIT);
        group.state.lock().view.memory.last_round_from = Some(from);
        // This wakes the worker of the group.
        group.released.send_replace(());
        while lacks_round(group, from) {
            if Instant::now() >= limit {
                let names = group.names().join(" and ");
                tracing::warn!(
                    "a standby of volume {names} has not received the last writes before the shutdown of this host"
                );
                return;
            }
            tokio::time::sleep(LOOK_EVERY).await;
        }
    }

    /// Returns when it is certain that no running container has a volume of the group.
    async fn wait_until_unused(&self, group: &KeptGroup) {
        loop {
            let (tasks, names) = (self.tasks.clone(), group.names());
            let users = blocking(move || tasks.containers_with(&names)).await;
            if matches!(users, Ok(Ok(users)) if users.is_empty()) {
                return;
            }
            tokio::time::sleep(USERS_EVERY).await;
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
