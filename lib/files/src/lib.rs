//! Replaces a file so that a crash leaves its old or its new content: write a temporary file, sync it, rename it.
//!
//! The caller names the temporary file, because it also removes those that a crash has left. Two writers must not use one name at
//! the same time.
#![forbid(unsafe_code)]

#[cfg(target_os = "linux")]
mod confined;
mod data_folder;
mod empty_folder;
pub mod kernel_paths;
#[cfg(target_os = "linux")]
mod project_paths;

use std::fs::{self, File};
use std::io::{self, Write};
use std::os::unix::fs::OpenOptionsExt;
use std::path::{Path, PathBuf};

#[cfg(target_os = "linux")]
pub use confined::open_confined;
pub use data_folder::{data_set_aside, folder_id, lacks_data};
pub use empty_folder::make_empty_folder;
#[cfg(target_os = "linux")]
pub use project_paths::open_project_path;

/// Permission bits of a file that only its owner can read.
pub const PRIVATE: u32 = 0o600;
/// Permission bits of a file for which the umask decides.
pub const ORDINARY: u32 = 0o666;

/// What a power cut after [`replace`] may leave.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum AfterPowerCut {
    /// Anything, also an empty file: nothing is synced.
    Anything,
    /// The old or the new content: the file is synced.
    OldOrNew,
    /// The new content: the file and its folder are synced.
    New,
}

/// Replaces or creates the file `path` through the file `temporary`, which must be on the same file system.
///
/// # Errors
/// The error of the operating system. The file has its old content then, unless only the sync of its folder has failed.
pub fn replace(
    path: &Path,
    temporary: PathBuf,
    mode: u32,
    content: &[u8],
    kept: AfterPowerCut,
) -> io::Result<()> {
    let (mut temporary, mut file) = TemporaryFile::create(temporary, mode)?;
    file.write_all(content)?;
    if kept != AfterPowerCut::Anything {
        file.sync_all()?;
    }
    temporary.rename(path)?;
    if kept == AfterPowerCut::New {
        sync_parent(path)
    } else {
        Ok(())
    }
}

/// Makes the creation, renaming or removal of `path` survive a power cut.
///
/// # Errors
/// The error of the operating system.
pub fn sync_parent(path: &Path) -> io::Result<()> {
    let folder = path.parent().filter(|folder| !folder.as_os_str().is_empty());
    File::open(folder.unwrap_or(Path::new(".")))?.sync_all()
}

/// Turns the error that a file is missing into `None`.
///
/// # Errors
/// Each other error of `result`.
pub fn unless_missing<T>(result: io::Result<T>) -> io::Result<Option<T>> {
    match result {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(None),
        other => other.map(Some),
    }
}

/// The entries of a folder; none if the folder is missing.
///
/// # Errors
/// The folder or one of its entries cannot be read.
pub fn entries_in(folder: impl AsRef<Path>) -> io::Result<Vec<fs::DirEntry>> {
    unless_missing(fs::read_dir(folder))?.map_or(Ok(Vec::new()), Iterator::collect)
}

/// The bytes that copies of volumes leave free for running tasks, on a disk of `size` bytes: 5 %, and at most 2 GiB.
pub fn disk_reserve(size: u64) -> u64 {
    (size / 20).min(2 << 30)
}

/// A file that is written piece by piece. If it never gets its final name, it is removed, so that it takes no space on a full disk.
#[derive(Debug)]
pub struct TemporaryFile {
    path: PathBuf,
    is_renamed: bool,
}

impl TemporaryFile {
    /// Creates an empty file and opens it for reading and writing. An existing file or link is removed, not written through.
    ///
    /// # Errors
    /// The error of the operating system.
    pub fn create(path: PathBuf, mode: u32) -> io::Result<(Self, File)> {
        let open = || {
            File::options()
                .read(true)
                .write(true)
                .create_new(true)
                .mode(mode)
                .open(&path)
        };
        let file = match open() {
            Err(e) if e.kind() == io::ErrorKind::AlreadyExists => {
                fs::remove_file(&path).and_then(|()| open())
            }
            opened => opened,
        }?;
        Ok((
            Self {
                path,
                is_renamed: false,
            },
            file,
        ))
    }

    /// Returns the temporary name.
    pub fn path(&self) -> &Path {
        &self.path
    }

    /// Gives the file its final name. The caller syncs the file before, and its folder afterwards.
    ///
    /// # Errors
    /// The error of the operating system. The caller may try again.
    pub fn rename(&mut self, path: &Path) -> io::Result<()> {
        fs::rename(&self.path, path)?;
        self.is_renamed = true;
        Ok(())
    }
}

impl Drop for TemporaryFile {
    fn drop(&mut self) {
        if !self.is_renamed {
            let _ = fs::remove_file(&self.path);
        }
    }
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::{PermissionsExt, symlink};

    use super::*;

    #[test]
    fn a_leftover_gives_the_new_file_neither_its_mode_nor_its_place() {
        let folder = tempfile::tempdir().unwrap();
        let [path, temporary, other] = ["file", "new", "other"].map(|name| folder.path().join(name));
        fs::write(&other, "other").unwrap();
        symlink(&other, &temporary).unwrap();
        replace(&path, temporary, PRIVATE, b"secret", AfterPowerCut::New).unwrap();
        assert_eq!(fs::read(&path).unwrap(), b"secret");
        assert_eq!(fs::read(&other).unwrap(), b"other");
        assert_eq!(
            fs::symlink_metadata(&path).unwrap().permissions().mode() & 0o777,
            PRIVATE
        );
    }

    #[test]
    fn a_failed_write_leaves_no_temporary_file() {
        let folder = tempfile::tempdir().unwrap();
        let [path, temporary] = ["missing/file", "new"].map(|name| folder.path().join(name));
        replace(&path, temporary.clone(), ORDINARY, b"x", AfterPowerCut::Anything).unwrap_err();
        assert!(!temporary.exists());
    }
}
