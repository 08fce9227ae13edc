//! Remembers the state files of containers that were read before. Lists of containers read these files again and again.

use std::collections::BTreeMap;
use std::ffi::OsString;
use std::fs;
use std::os::unix::fs::MetadataExt;
use std::path::Path;
use std::sync::Arc;

use parking_lot::Mutex;
use serde::de::DeserializeOwned;

use crate::state::state_dir::{self, DamagedFile};

/// Maximum number of files that are remembered. A host has fewer containers.
const FILES_MAX: usize = 4_096;

/// Inode, size and time of the last change (seconds, nanoseconds). [`state_dir::write`] replaces files, so a changed file has another inode.
type Version = (u64, u64, i64, i64);

/// The state files with one name, by the folders of their containers.
#[derive(Debug)]
pub(crate) struct KnownFiles<T> {
    name: &'static str,
    /// The keys are not paths, because each comparison of paths parses them.
    known: Mutex<BTreeMap<OsString, (Version, Arc<T>)>>,
}

impl<T: DeserializeOwned> KnownFiles<T> {
    pub(crate) fn new(name: &'static str) -> Self {
        Self {
            name,
            known: Mutex::default(),
        }
    }

    /// Returns the content of the file in the folder of a container. `None` if the file does not exist.
    pub(crate) fn read(&self, dir: &Path) -> Result<Option<Arc<T>>, DamagedFile> {
        let Ok(found) = fs::metadata(dir.join(self.name)) else {
            self.known.lock().remove(dir.as_os_str());
            return Ok(state_dir::load(dir, self.name)?.map(Arc::new));
        };
        let version = (found.ino(), found.len(), found.ctime(), found.ctime_nsec());
        if let Some((known, value)) = self.known.lock().get(dir.as_os_str())
            && *known == version
        {
            return Ok(Some(value.clone()));
        }
        let Some(value) = state_dir::load::<T>(dir, self.name)?.map(Arc::new) else {
            return Ok(None);
        };
        let mut known = self.known.lock();
        if known.len() >= FILES_MAX {
            known.clear();
        }
        known.insert(dir.as_os_str().to_owned(), (version, value.clone()));
        Ok(Some(value))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_file_is_read_again_when_it_was_replaced() {
        let folder = tempfile::tempdir().expect("a folder");
        let files = KnownFiles::<u32>::new("number");
        let write = |number: u32| state_dir::write(folder.path(), "number", &number, false).expect("written");
        let read = || files.read(folder.path()).expect("the file is whole");
        assert_eq!(read(), None);
        write(1);
        let first = read().expect("the file exists");
        let again = read().expect("the file exists");
        assert!(Arc::ptr_eq(&first, &again), "the file was read twice");
        write(2);
        assert_eq!(read().as_deref(), Some(&2));
        fs::write(folder.path().join("number"), "").expect("emptied");
        assert!(files.read(folder.path()).is_err());
        fs::remove_file(folder.path().join("number")).expect("removed");
        assert_eq!(read(), None);
    }
}
