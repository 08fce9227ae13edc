//! Frees the files that ended tasks keep, when the disk fills up or a user prunes.

use std::io::{self, Write};
use std::sync::Arc;
use std::time::Duration;

use agent_core::ended_files::{SpaceNeed, expendable_tasks};
use model::object::Task;
use runtime::ContainerState;

use super::TaskContext;
use crate::blocking::blocking;

/// Time between two looks at the disk. The default delay between two restarts is as long.
const LOOK_EVERY: Duration = Duration::from_secs(5);
/// Number of files that the disk must take before a task is prepared. A container needs about half as many.
const TRIAL_FILES: usize = 64;
/// Size of each of those files, in bytes.
const TRIAL_FILE_BYTES: usize = 8 << 10;

impl TaskContext {
    /// Runs as long as the agent. Logs and exit codes stay.
    pub(crate) async fn free_ended_files(self: &Arc<Self>) {
        loop {
            tokio::time::sleep(LOOK_EVERY).await;
            let context = self.clone();
            let _ = blocking(move || context.trim_if_filling()).await;
        }
    }

    fn trim_if_filling(&self) {
        if let Some(need) = self.space_need() {
            self.expendable_containers(need)
                .iter()
                .for_each(|id| self.runtime.trim(id));
        }
    }

    /// Whether the disk takes one more container, after ended tasks have lost their files. This blocks.
    pub(super) fn make_room_for_container(&self) -> bool {
        if self.space_need() != Some(SpaceNeed::NearlyFull) && !self.volumes.is_data_folder_broken() {
            return true;
        }
        self.trim_if_filling();
        // Only a write shows whether the daemon can use the blocks that a file system reserves.
        let write = |_| -> io::Result<_> {
            let mut file = tempfile::tempfile_in(self.images.store.root())?;
            file.write_all(&[1; TRIAL_FILE_BYTES])?;
            Ok(file)
        };
        (0..TRIAL_FILES)
            .map(write)
            .collect::<io::Result<Vec<_>>>()
            .inspect_err(|error| tracing::warn!(%error, "the disk of this node takes no further container"))
            .is_ok()
    }

    /// Measures the disk. `None` if it has enough space. This blocks.
    pub(super) fn space_need(&self) -> Option<SpaceNeed> {
        let disk = self.images.store.disk().ok()?;
        if disk.is_short(self.images.disk_is_short()) {
            return Some(SpaceNeed::NearlyFull);
        }
        disk.is_filling().then_some(SpaceNeed::Filling)
    }

    /// The ended containers of all ended tasks. This blocks.
    pub(crate) fn ended_containers(&self) -> Vec<String> {
        let Some(assigned) = self.cache.current() else {
            return Vec::new();
        };
        let ended = assigned.tasks.values().filter(|task| !task.is_live());
        let ids = ended.flat_map(|task| task.runtime_ids());
        ids.filter(|id| matches!(self.runtime.state(id), ContainerState::Exited(_)))
            .collect()
    }

    /// The ended containers of tasks whose files may go. This blocks.
    pub(crate) fn expendable_containers(&self, need: SpaceNeed) -> Vec<String> {
        let Some(assigned) = self.cache.current() else {
            return Vec::new();
        };
        let has_files = |id: &String| {
            self.runtime.changes(id).exists() && matches!(self.runtime.state(id), ContainerState::Exited(_))
        };
        let any_has_files = |task: &Task| task.runtime_ids().any(|id| has_files(&id));
        let tasks = expendable_tasks(assigned.tasks.values().map(|task| &**task), any_has_files, need);
        let ids = tasks.into_iter().flat_map(|task| task.runtime_ids());
        ids.filter(has_files).collect()
    }
}
