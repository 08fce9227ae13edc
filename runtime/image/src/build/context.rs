//! Unpacks the build context: the files that the client sent, without those that `.dockerignore` excludes.

use std::cell::Cell;
use std::fs;
use std::io::{self, Read};
use std::path::{Path, PathBuf};

use image_spec::{IgnoreRules, RuleMatches};
use rustix::fs::{AtFlags, OFlags};

use super::copier;
use super::dockerfile::SIZE_MAX;
use crate::layer::compress;
use crate::layer::file_tree::FileTree;

/// Maximum size of a build context in bytes.
const BYTES_MAX: u64 = 64 << 30;

/// An archive whose last file may lack the zeros after its content, and which may lack the zeros at its end. The docker command sends
/// such archives for a Dockerfile outside of the context.
struct OpenArchive<'a, R> {
    source: R,
    /// Number of bytes read so far.
    position: u64,
    /// Position after the content of the present file. An archive that ends before it is incomplete.
    content_end: &'a Cell<u64>,
    /// Number of missing zeros that are still added.
    zeros: usize,
}

/// Maximum number of zeros after the content of the last file: the rest of its last block, and two empty blocks.
const ZEROS_MAX: usize = 511 + 1024;

impl<R: Read> Read for OpenArchive<'_, R> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        let length = self.source.read(buffer)?;
        self.position += length as u64;
        if length == 0 && self.position >= self.content_end.get() {
            let added = self.zeros.min(buffer.len());
            buffer[..added].fill(0);
            self.zeros -= added;
            return Ok(added);
        }
        Ok(length)
    }
}

/// Unpacks the archive of a build context into an empty folder.
pub(crate) fn unpack(source: impl Read, into: &Path) -> io::Result<()> {
    let content_end = Cell::new(0);
    let mut archive = tar::Archive::new(OpenArchive {
        source: compress::open(source)?.take(BYTES_MAX),
        position: 0,
        content_end: &content_end,
        zeros: ZEROS_MAX,
    });
    archive.set_preserve_permissions(true);
    archive.set_preserve_mtime(true);
    let mut folders = Vec::new();
    for entry in archive.entries()? {
        let mut entry = entry?;
        content_end.set(entry.raw_file_position().saturating_add(entry.size()));
        // Some tools omit the time.
        let time = entry
            .header()
            .mtime()
            .ok()
            .and_then(|time| i64::try_from(time).ok());
        let folder = time.filter(|_| entry.header().entry_type().is_dir());
        let path = entry.path()?.into_owned();
        // Entries that lead out of the context are skipped.
        if entry.unpack_in(into)? {
            folders.extend(folder.map(|time| (path, time)));
        }
    }
    // The times of folders come last, because each new file changes them. `COPY` preserves these times.
    let tree = FileTree::folder(into)?;
    for (path, time) in folders {
        let (above, name) = tree.at(path.strip_prefix(".").unwrap_or(&path))?;
        rustix::fs::utimensat(above, name, &copier::seconds(time), AtFlags::SYMLINK_NOFOLLOW)?;
    }
    Ok(())
}

/// Returns the text of a file in the build context; `None` if the file does not exist. Links are followed, but never
/// out of the context.
pub(crate) fn text(folder: &Path, name: &str) -> io::Result<Option<String>> {
    let tree = FileTree::folder(folder)?;
    let real = tree.real_path(Path::new(name))?;
    if tree.stat(&real)?.is_none() {
        return Ok(None);
    }
    let mut bytes = Vec::new();
    let file = fs::File::from(tree.open(&real, OFlags::RDONLY)?);
    if file.take(SIZE_MAX as u64 + 1).read_to_end(&mut bytes)? > SIZE_MAX {
        return Err(io::Error::other(format!("it is larger than {SIZE_MAX} bytes")));
    }
    bom::decode(&bytes).map(Some).map_err(io::Error::other)
}

/// Removes the files that `.dockerignore` excludes from the build context. This is necessary for clients that send all
/// files.
pub(crate) fn remove_ignored(folder: &Path, dockerfile: &str) -> Result<(), String> {
    let names = [format!("{dockerfile}.dockerignore"), ".dockerignore".to_owned()];
    let mut found = None;
    for name in names {
        let read =
            text(folder, &name).map_err(|e| format!("cannot read {name} of the build context: {e}"))?;
        if let Some(text) = read {
            found = Some((name, text));
            break;
        }
    }
    let Some((name, text)) = found else {
        return Ok(());
    };
    let rules = IgnoreRules::parse(&text).map_err(|e| format!("{name}: {e}"))?;
    remove(folder, &rules).map_err(|e| format!("cannot remove the files that {name} excludes: {e}"))
}

fn remove(folder: &Path, rules: &IgnoreRules) -> io::Result<()> {
    let mut open = vec![(PathBuf::new(), RuleMatches::default())];
    let mut emptied = Vec::new();
    while let Some((path, above)) = open.pop() {
        for entry in fs::read_dir(folder.join(&path))? {
            let entry = entry?;
            let inner = path.join(entry.file_name());
            let text = inner.to_string_lossy();
            let matches = rules.look(&above, &text);
            let excluded = rules.excludes(&matches);
            if !entry.file_type()?.is_dir() {
                if excluded {
                    fs::remove_file(entry.path())?;
                }
            } else if excluded && !rules.may_keep_below(&text) {
                fs::remove_dir_all(entry.path())?;
            } else {
                if excluded {
                    emptied.push(entry.path());
                }
                open.push((inner, matches));
            }
        }
    }
    // A folder that still has files stays.
    emptied.iter().rev().for_each(|path| drop(fs::remove_dir(path)));
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_zeros_at_the_end_of_an_archive_may_be_missing() {
        let content = [b'x'; 700];
        let mut archive = tar::Builder::new(Vec::new());
        let mut header = tar::Header::new_gnu();
        header.set_size(content.len() as u64);
        header.set_mode(0o644);
        archive
            .append_data(&mut header, "a", &content[..])
            .expect("a file");
        let archive = archive.into_inner().expect("an archive");
        let end = 512 + content.len();
        for (length, is_complete) in [
            (archive.len(), true),
            (1536, true),
            (end, true),
            (end - 1, false),
            (513, false),
            (0, true),
        ] {
            let folder = tempfile::tempdir().expect("a folder");
            let unpacked = unpack(&archive[..length], folder.path());
            assert_eq!(unpacked.is_ok(), is_complete, "{length} bytes: {unpacked:?}");
            let file = fs::read(folder.path().join("a")).unwrap_or_default();
            assert!(!is_complete || length == 0 || file == content, "{length} bytes");
        }
        let mut endless = tar::Header::new_gnu();
        endless.set_entry_type(tar::EntryType::GNULongName);
        endless.set_size(1 << 40);
        endless.set_cksum();
        let folder = tempfile::tempdir().expect("a folder");
        assert!(unpack(&endless.as_bytes()[..], folder.path()).is_err());
    }
}
