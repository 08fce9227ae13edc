//! Deletes the files of the volumes that the managers have removed, and confirms that.

use std::time::Duration;

use model::Timestamp;
use model::object::NodeVolumes;
use model::volume_duty::{FolderState, VolumeReport};
use tokio::sync::watch;
use tokio::time::timeout;

use super::VolumeKeeper;
use crate::blocking::blocking;

/// Pause after a deletion has failed. The container of an ended task may still be there.
const RETRY_AFTER: Duration = Duration::from_secs(1);
/// Longest wait until the list of the node's volumes lacks a deleted one. Then other volumes have their turn.
const LIST_LIMIT: Duration = Duration::from_secs(3);

impl VolumeKeeper {
    /// Does the duties for removed volumes. `delete` gets the name and the time of the removal, may block, and tells whether the name
    /// is free afterwards. `listed` is the list that heartbeats carry. Never returns.
    pub(crate) async fn delete_removed(
        &self,
        delete: impl Fn(&str, Timestamp) -> Result<bool, String> + Clone + Send + 'static,
        mut listed: watch::Receiver<Option<NodeVolumes>>,
    ) {
        let (mut duties, mut groups) = (self.duties.subscribe(), self.groups.subscribe());
        loop {
            let all = duties.borrow_and_update().1.clone();
            let volumes = all.into_iter().map(|duty| duty.volume);
            let removed = Vec::from_iter(volumes.filter(|volume| volume.is_removed()));
            groups.mark_unchanged();
            let mut is_open = false;
            for record in self.unconfirmed(removed) {
                is_open = true;
                // The last step of the volume's group must have ended.
                if groups.borrow().contains_key(&record.name) {
                    continue;
                }
                let (delete, name, at) = (delete.clone(), record.name.clone(), record.meta.created_at);
                let (store, was_home) = (
                    self.store().clone(),
                    record.upkeep.last_home == self.tasks.host.keychain.node(),
                );
                let work = move || match !was_home && store.has_stray_folder(&name) {
                    true => store.remove_beside_stray(&name).map(|()| false),
                    false => delete(&name, at),
                };
                let mut result = blocking(work)
                    .await
                    .unwrap_or_else(|error| Err(error.to_string()));
                if result == Ok(true) {
                    // After the confirmation, the managers would send a new volume to the files in that list.
                    let lacks = |all: &Option<NodeVolumes>| {
                        all.as_ref().is_none_or(|all| !all.contains_key(&record.name))
                    };
                    self.store().list_is_awaited.notify_one();
                    if timeout(LIST_LIMIT, async { listed.wait_for(lacks).await.is_ok() })
                        .await
                        .is_err()
                    {
                        result = Err(
                            "the files are deleted, and the node has not listed its volumes since".into(),
                        );
                    }
                }
                let report = VolumeReport {
                    version: record.meta.version,
                    folder: match result {
                        Ok(false) => FolderState::Stray,
                        Ok(true) | Err(_) => FolderState::Missing,
                    },
                    problem: result.err().unwrap_or_default(),
                    ..VolumeReport::default()
                };
                self.post_removal(&record.name, report);
            }
            tokio::select! {
                _ = duties.changed() => {}
                _ = groups.changed(), if is_open => {}
                () = tokio::time::sleep(RETRY_AFTER), if is_open => {}
            }
        }
    }
}
