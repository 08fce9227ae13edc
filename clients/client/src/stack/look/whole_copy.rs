//! Compares a folder with its copy, without reading the files.

use std::fs::{self, Metadata};
use std::io;
use std::path::Path;

/// Most names that are compared. The service is down meanwhile.
const NAMES_MAX: usize = 1_000_000;

/// Whether both have the same names, and files of the same size and time, as after `cp -a`.
pub(super) fn is_whole_copy(original: &Path, copy: &Path) -> io::Result<bool> {
    let mut open = vec![(original.canonicalize()?, copy.canonicalize()?)];
    let stamp = |file: &Metadata| file.modified().map(|time| (time, file.len()));
    let mut count = 0;
    while let Some((old, new)) = open.pop() {
        let (was, is) = (old.symlink_metadata()?, new.symlink_metadata()?);
        if was.file_type() != is.file_type() || (was.is_file() && stamp(&was)? != stamp(&is)?) {
            return Ok(false);
        }
        if was.is_dir() {
            let before = count;
            for entry in fs::read_dir(&old)?.take(NAMES_MAX) {
                let name = entry?.file_name();
                open.push((old.join(&name), new.join(&name)));
                count += 1;
            }
            if count >= NAMES_MAX || fs::read_dir(&new)?.take(NAMES_MAX).count() != count - before {
                return Ok(false);
            }
        }
    }
    Ok(true)
}

#[cfg(test)]
mod tests {
    use std::time::{Duration, UNIX_EPOCH};

    use super::*;

    #[test]
    fn a_copy_is_whole_until_one_side_changes() {
        let dir = tempfile::tempdir().unwrap();
        let (old, new) = (dir.path().join("old"), dir.path().join("new"));
        for (side, name, second, is_whole) in [
            (&old, "rows", 1, false),
            (&new, "rows", 1, true),
            (&old, "rows", 2, false),
            (&new, "rows", 2, true),
            (&new, "log", 2, false),
        ] {
            fs::create_dir_all(side.join("db")).unwrap();
            let file = fs::File::create(side.join("db").join(name)).unwrap();
            file.set_modified(UNIX_EPOCH + Duration::from_secs(second))
                .unwrap();
            assert_eq!(
                is_whole_copy(&old, &new).unwrap_or(false),
                is_whole,
                "{name} {second}"
            );
        }
    }
}
