//! Writes small files in such a way that after a crash, either the old or the new file exists.

use std::fs::File;
use std::io;
use std::path::Path;

use super::error::{LogError, io_error};

/// Makes the creation, renaming and removal of files in `dir` durable.
pub(crate) fn sync_dir(dir: &Path) -> Result<(), LogError> {
    File::open(dir)
        .and_then(|d| d.sync_all())
        .map_err(io_error("sync the folder", dir))
}

/// Replaces a file. After a crash, either the old or the new file exists.
pub(crate) fn replace_file(path: &Path, bytes: &[u8]) -> Result<(), LogError> {
    let temporary = path.with_extension("tmp");
    files::replace(path, temporary, files::PRIVATE, bytes, files::AfterPowerCut::New)
        .map_err(io_error("write", path))
}

/// Removes a file if it exists.
pub(crate) fn remove_leftover(path: &Path) -> Result<(), LogError> {
    match std::fs::remove_file(path) {
        Err(e) if e.kind() != io::ErrorKind::NotFound => Err(io_error("remove an unfinished file", path)(e)),
        _ => Ok(()),
    }
}
