//! Removes unused images when the disk of the image store is nearly full. If this does not free enough space, the
//! managers are told to prefer other nodes.

use std::time::Duration;

use tokio::time::Instant;

use super::Images;
use crate::blocking::blocking;
use causes::chain;

/// Interval at which the agent checks whether the disk is nearly full. Each check needs only one system call.
const LOOK_EVERY: Duration = Duration::from_secs(5);
/// Interval at which the agent removes unused images while the disk is filling up. Even fast writes need longer than
/// this for 10 GB.
const MAKE_ROOM_EVERY: Duration = Duration::from_secs(60);
/// Interval at which the agent removes files of interrupted transfers and builds.
const SWEEP_EVERY: Duration = Duration::from_secs(3600);
/// How long files of an interrupted transfer or build stay, so that the next attempt can continue with them.
const LEFTOVERS_STAY: Duration = Duration::from_secs(24 * 3600);
/// How long files of an interrupted transfer or build stay while the disk is filling up.
const LEFTOVERS_STAY_FILLING: Duration = Duration::from_secs(600);
/// How long the cached results of build steps stay while the disk is filling up.
const BUILDS_STAY_FILLING: Duration = Duration::from_secs(2 * 3600);
/// Shortest time between two warnings that the disk is filling up.
const WARN_EVERY: Duration = Duration::from_secs(3600);

impl Images {
    /// Frees space whenever the disk of the image store is filling up. Runs as long as the agent.
    pub(super) async fn keep_room(&self) {
        let mut warned: Option<Instant> = None;
        let mut swept: Option<Instant> = None;
        let mut made_room = Instant::now();
        loop {
            tokio::time::sleep(LOOK_EVERY).await;
            let was_short = self.disk_is_short();
            let is_short = self.measure_disk(was_short).await;
            if is_short == was_short && made_room.elapsed() < MAKE_ROOM_EVERY {
                continue;
            }
            made_room = Instant::now();
            if swept.is_none_or(|at| at.elapsed() >= SWEEP_EVERY) {
                swept = Some(Instant::now());
                let store = self.store.clone();
                let _ = blocking(move || store.remove_leftovers(LEFTOVERS_STAY)).await;
            }
            let outcome = self.make_room().await;
            // The disk counts as short only if removing images did not help.
            self.set_disk_is_short(is_short && self.measure_disk(was_short).await);
            if let Err(problem) = outcome
                && warned.is_none_or(|at| at.elapsed() >= WARN_EVERY)
            {
                warned = Some(Instant::now());
                tracing::warn!("the disk of the image store is filling up: {problem}");
            }
        }
    }

    async fn measure_disk(&self, was_short: bool) -> bool {
        let store = self.store.clone();
        let is_short = move || store.disk().is_ok_and(|d| d.is_short(was_short));
        blocking(is_short).await.unwrap_or(was_short)
    }

    fn set_disk_is_short(&self, is_short: bool) {
        let changed = self
            .disk_is_short
            .send_if_modified(|known| std::mem::replace(known, is_short) != is_short);
        if changed && is_short {
            tracing::warn!(
                "the disk with the images and containers of this node is nearly full: new tasks prefer other nodes until space is free again"
            );
        } else if changed {
            tracing::info!(
                "the disk with the images and containers of this node has enough free space again"
            );
        }
    }

    /// Removes images that nobody needs, if the disk is filling up. The error tells why this did not free enough space.
    async fn make_room(&self) -> Result<(), String> {
        let store = self.store.clone();
        let filling = blocking(move || store.disk().is_ok_and(|d| d.is_filling())).await?;
        if !filling {
            return Ok(());
        }
        let in_use = self.in_use().await.map_err(|s| s.message().to_owned())?;
        let store = self.store.clone();
        let (pruned, still) = blocking(move || {
            // The age of an image counts from its last use, and these are in use now.
            in_use.iter().for_each(|id| store.mark_used(id));
            store.remove_leftovers(LEFTOVERS_STAY_FILLING);
            store.expire_builds(BUILDS_STAY_FILLING);
            let pruned = store.make_room(&in_use);
            (pruned, store.disk().is_ok_and(|d| d.is_filling()))
        })
        .await?;
        let pruned = pruned.map_err(chain)?;
        if !pruned.removed.is_empty() {
            tracing::info!(
                removed = pruned.removed.len(),
                bytes = pruned.bytes,
                "removed the images that were unused for the longest time, because the disk was filling up"
            );
        }
        if still {
            return Err(
                "all remaining images have a name or are in use: remove unused images with `rswarm image prune --all`, or delete other files on this disk"
                    .into(),
            );
        }
        Ok(())
    }
}
