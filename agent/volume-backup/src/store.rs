//! The place with the files of a repository. Names are relative, such as `data/3f/3f9a…`, and errors are sentences for people.

use std::ops::Range;

use bytes::Bytes;

/// The file that makes a place a repository.
pub(crate) const CONFIG: &str = "config";
/// While this file has content, a reader has found changed data, and no later backup was read back. restic ignores it.
pub(crate) const DAMAGE_MARK: &str = "rswarm-damage";
/// Maximum size of a file, or of a part of it, that is read into memory. Indexes are the largest, with some 10 MiB.
pub(crate) const READ_MAX: u64 = 1 << 30;

/// A folder or a bucket.
pub(crate) trait Store: Send + Sync + 'static {
    /// The last part of the name and the size of each file below a folder. A missing folder is empty, but a missing place is an error.
    fn list(&self, folder: &str) -> Result<Vec<(String, u64)>, String>;

    /// Reads a file, or the bytes of a range that it has. `None`: the file surely does not exist.
    fn read(&self, name: &str, range: Option<Range<u64>>) -> Result<Option<Bytes>, String>;

    /// Writes a file. It is never seen in part, and survives a power cut when this returns.
    fn write(&self, name: &str, parts: Vec<Bytes>) -> Result<(), String>;

    /// Removes a file. A missing one is no error.
    fn remove(&self, name: &str) -> Result<(), String>;

    /// Removes what interrupted writes have left.
    fn tidy(&self) {}
}
