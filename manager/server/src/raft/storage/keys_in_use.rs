//! Compares the data keys of a log with those that its segments and its snapshot use.

use std::collections::BTreeSet;
use std::path::Path;

use super::error::LogError;
use super::key_ring::{KeyError, KeyRing, KeyRingState};
use super::{segment, snapshot};

impl KeyRing {
    /// Reads the data keys in `dir`. A log of an old version, which did not encrypt, gets its first data key.
    ///
    /// # Errors
    /// [`KeyError`]; [`KeyError::Lost`] when the data keys are missing although a file is encrypted.
    pub(crate) fn open(dir: &Path) -> Result<KeyRingState, KeyError> {
        Self::read_or_create(dir, || Ok(used_keys(dir)?.iter().any(|number| *number > 0)))
    }

    /// Removes the data keys that no file in the folder uses. Nothing may write to the log meanwhile.
    pub(crate) fn forget_unused(&self) -> Result<(), KeyError> {
        self.retain(used_keys)
    }
}

/// Returns the numbers of the data keys that the files in a folder use. 0 stands for a file that is not encrypted.
fn used_keys(dir: &Path) -> Result<BTreeSet<u32>, LogError> {
    if !dir.exists() {
        return Ok(BTreeSet::new());
    }
    let mut used = BTreeSet::new();
    for number in segment::list(dir)? {
        used.insert(segment::key_of(&segment::segment_path(dir, number), number)?);
    }
    used.extend(snapshot::key_of(&snapshot::path_in(dir))?);
    Ok(used)
}
