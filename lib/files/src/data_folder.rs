//! Tells a folder with data from its fresh copy. The client and the agent must agree on that.

use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::time::UNIX_EPOCH;

/// Files that only keep an empty folder in a repository.
const PLACEHOLDERS: [&str; 3] = [".gitkeep", ".keep", ".gitignore"];
/// Maximum number of folders that are searched for a file. A larger tree is the work of a program.
const EMPTY_FOLDERS_MAX: usize = 32;

/// The inode of a folder with the time of its creation, because a new folder may get the inode of a removed one. The device is left out,
/// because a boot may change its number. Absent: unknown.
pub fn folder_id(folder: impl AsRef<Path>) -> Option<String> {
    let meta = std::fs::metadata(folder).ok()?;
    let created = meta.created().ok()?.duration_since(UNIX_EPOCH).ok()?;
    (!created.is_zero()).then(|| format!("{}-{}", meta.ino(), created.as_nanos()))
}

/// Whether `path` is missing, or is a tree without files. An unreadable folder may have data.
pub fn lacks_data(path: &Path) -> bool {
    let mut open = vec![path.to_owned()];
    for _ in 0..EMPTY_FOLDERS_MAX {
        let Some(folder) = open.pop() else { return true };
        let entries = match folder.read_dir() {
            Ok(entries) => entries,
            Err(error) if error.kind() == std::io::ErrorKind::NotFound => continue,
            Err(_) => return false,
        };
        for entry in entries {
            match entry {
                Ok(entry) if PLACEHOLDERS.iter().any(|name| entry.file_name() == *name) => {}
                Ok(entry) if open.len() < EMPTY_FOLDERS_MAX => open.push(entry.path()),
                _ => return false,
            }
        }
    }
    false
}

/// Finds the folder that was at `path` while the folder `above` it had the id `earlier`, if that folder or a parent was only renamed.
///
/// # Errors
/// A parent cannot be listed.
pub fn data_set_aside(path: &Path, above: &Path, earlier: &str) -> std::io::Result<Option<PathBuf>> {
    for renamed in above.ancestors() {
        let (Some(parent), Ok(to_above), Ok(to_data)) = (
            renamed.parent(),
            above.strip_prefix(renamed),
            path.strip_prefix(renamed),
        ) else {
            break;
        };
        for sibling in parent.read_dir()? {
            let sibling = sibling?.path();
            if folder_id(sibling.join(to_above)).as_deref() == Some(earlier) {
                return Ok(Some(sibling.join(to_data)));
            }
        }
    }
    Ok(None)
}
