//! Tells the containers that a hold has paused from those that a user has paused, and lets only one caller at a time pause a
//! container.

use std::collections::BTreeSet;
use std::path::Path;
use std::sync::Arc;
use std::{fs, io};

use parking_lot::{Condvar, Mutex};

use super::state_dir;
use crate::resources::freezer;
use crate::resources::limits::CgroupPlan;

/// The file in the folder of a container that a hold has paused.
const MARK: &str = "held";

/// Marks the container with this folder, before a hold pauses it.
pub(crate) fn mark(dir: &Path) -> io::Result<()> {
    fs::write(dir.join(MARK), "")
}

/// Lets a held container continue, and removes its mark.
pub(crate) fn end(cgroups: &CgroupPlan, dir: &Path) {
    if freezer::resume(cgroups).is_ok() {
        let _ = fs::remove_file(dir.join(MARK));
    }
}

/// Whether a container is paused without a hold. `is_frozen` asks the kernel.
pub(crate) fn is_paused_by_user(dir: &Path, is_frozen: impl Fn() -> bool) -> bool {
    // A hold may end between the first two looks.
    is_frozen() && !dir.join(MARK).exists() && is_frozen()
}

/// Ends the holds of an earlier runtime that died together with its helper. `root` has the folders of the containers.
pub(crate) fn end_abandoned(root: &Path) {
    let entries = files::entries_in(root)
        .inspect_err(|error| tracing::warn!(%error, "cannot look for containers that were left paused"));
    let folders = entries.unwrap_or_default().into_iter().map(|entry| entry.path());
    for dir in folders.filter(|dir| dir.join(MARK).exists()) {
        if let Ok(Some(identity)) = state_dir::identity(&dir) {
            end(&identity.cgroups, &dir);
        }
    }
}

/// The containers that a caller holds, pauses or lets continue. Other callers wait for it.
#[derive(Debug, Default)]
pub(crate) struct FreezerTurns {
    taken: Mutex<BTreeSet<String>>,
    freed: Condvar,
}

impl FreezerTurns {
    /// Waits until no other caller has one of these containers.
    pub(crate) fn take(self: &Arc<Self>, ids: &[String]) -> FreezerTurn {
        let mut taken = self.taken.lock();
        (self.freed).wait_while(&mut taken, |taken| ids.iter().any(|id| taken.contains(id)));
        taken.extend(ids.iter().cloned());
        FreezerTurn {
            turns: self.clone(),
            ids: ids.to_vec(),
        }
    }
}

/// The right to pause containers, or to let them continue.
#[derive(Debug)]
pub(crate) struct FreezerTurn {
    turns: Arc<FreezerTurns>,
    ids: Vec<String>,
}

impl Drop for FreezerTurn {
    fn drop(&mut self) {
        self.turns.taken.lock().retain(|id| !self.ids.contains(id));
        self.turns.freed.notify_all();
    }
}
