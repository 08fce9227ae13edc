//! Prepares a folder for temporary files, also on a full disk.

use std::fs;
use std::io;
use std::os::unix::fs::DirBuilderExt;
use std::path::Path;

/// Makes the folder with the permission bits `mode`, or removes what can be removed in it. The folder itself stays, because a full
/// btrfs would not create it again. A link in its place is replaced, and not followed.
///
/// # Errors
/// If the folder is missing and cannot be made, or cannot be listed.
pub fn make_empty_folder(folder: &Path, mode: u32) -> io::Result<()> {
    if !fs::symlink_metadata(folder).is_ok_and(|found| found.is_dir()) {
        let _ = fs::remove_file(folder);
        return fs::DirBuilder::new().mode(mode).create(folder);
    }
    for path in fs::read_dir(folder)?.flatten().map(|entry| entry.path()) {
        let _ = fs::remove_file(&path).or_else(|_| fs::remove_dir_all(&path));
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::{MetadataExt, symlink};

    use super::*;

    #[test]
    fn the_folder_stays_and_no_link_is_followed() {
        let root = tempfile::tempdir().unwrap();
        let [tmp, link, other] = ["tmp", "link", "other"].map(|name| root.path().join(name));
        fs::create_dir_all(tmp.join("deep/er")).unwrap();
        fs::create_dir_all(other.join("kept")).unwrap();
        symlink(&other, tmp.join("link")).unwrap();
        symlink(&other, &link).unwrap();
        let opened = fs::File::open(&tmp).unwrap();
        for folder in [tmp, link, root.path().join("new")] {
            make_empty_folder(&folder, 0o700).unwrap();
            assert_eq!(fs::read_dir(folder).unwrap().count(), 0);
        }
        assert_eq!(
            fs::metadata(root.path().join("new")).unwrap().mode() & 0o777,
            0o700
        );
        assert_ne!(opened.metadata().unwrap().nlink(), 0);
        assert!(other.join("kept").exists());
    }
}
