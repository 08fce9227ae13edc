//! Writes the folder of an unpacked layer as a tar archive. The same folder always gives the same bytes, and so the
//! same digest.
//!
//! A layer that was built on this host exists only as a folder at first. The store creates and compresses the archive
//! when another host asks for it.

use std::collections::BTreeMap;
use std::ffi::OsStr;
use std::fs;
use std::io::{self, Read, Write};
use std::os::unix::ffi::OsStrExt;
use std::os::unix::fs::{FileTypeExt, MetadataExt};
use std::path::{Path, PathBuf};

use super::file_tree;
use crate::digest::HashingWriter;

/// Extended attribute that marks a folder as opaque for overlayfs: the folder hides the same folder in the layers
/// below.
pub(crate) const OPAQUE: &str = "trusted.overlay.opaque";

/// Writes the tar archive of the layer in `folder`.
pub(crate) fn write(folder: &Path, out: impl Write) -> io::Result<()> {
    let mut tar = tar::Builder::new(out);
    let mut links: BTreeMap<(u64, u64), PathBuf> = BTreeMap::new();
    let mut open = vec![PathBuf::new()];
    while let Some(path) = open.pop() {
        let mut names: Vec<_> = fs::read_dir(folder.join(&path))?
            .map(|entry| entry.map(|e| e.file_name()))
            .collect::<io::Result<_>>()?;
        names.sort();
        let mut folders = Vec::new();
        for name in names {
            let inner = path.join(name);
            if entry(&mut tar, folder, &inner, &mut links)? {
                folders.push(inner);
            }
        }
        open.extend(folders.into_iter().rev());
    }
    tar.into_inner()?.flush()
}

/// Writes one file or folder to the archive. Returns whether it is a folder, whose content must follow.
fn entry<W: Write>(
    tar: &mut tar::Builder<W>,
    folder: &Path,
    path: &Path,
    links: &mut BTreeMap<(u64, u64), PathBuf>,
) -> io::Result<bool> {
    let full = folder.join(path);
    let meta = fs::symlink_metadata(&full)?;
    let kind = meta.file_type();
    let mut header = tar::Header::new_ustar();
    header.set_mode(meta.mode() & 0o7777);
    header.set_uid(meta.uid().into());
    header.set_gid(meta.gid().into());
    header.set_mtime(u64::try_from(meta.mtime()).unwrap_or(0));
    header.set_size(0);
    if kind.is_char_device() && meta.rdev() == 0 {
        let name = [b".wh.", path.file_name().unwrap_or_default().as_bytes()].concat();
        append(
            tar,
            marker(),
            &path.with_file_name(OsStr::from_bytes(&name)),
            None,
            &[],
            io::empty(),
        )?;
        return Ok(false);
    }
    if kind.is_socket() {
        return Ok(false);
    }
    if !kind.is_dir() && meta.nlink() > 1 {
        if let Some(first) = links.get(&(meta.dev(), meta.ino())) {
            header.set_entry_type(tar::EntryType::Link);
            append(tar, header, path, Some(first), &[], io::empty())?;
            return Ok(false);
        }
        links.insert((meta.dev(), meta.ino()), path.to_owned());
    }
    let mut attributes = if kind.is_symlink() {
        Vec::new()
    } else {
        file_tree::attributes(&full)?
    };
    let opaque = attributes.iter().any(|(name, _)| name == OPAQUE);
    attributes.retain(|(name, _)| file_tree::is_kept(name));
    if kind.is_dir() {
        header.set_entry_type(tar::EntryType::Directory);
        append(tar, header, path, None, &attributes, io::empty())?;
        if opaque {
            append(tar, marker(), &path.join(".wh..wh..opq"), None, &[], io::empty())?;
        }
        return Ok(true);
    }
    if kind.is_symlink() {
        header.set_entry_type(tar::EntryType::Symlink);
        append(tar, header, path, Some(&fs::read_link(&full)?), &[], io::empty())?;
    } else if kind.is_file() {
        header.set_entry_type(tar::EntryType::Regular);
        header.set_size(meta.len());
        let content = fs::File::open(&full)?.take(meta.len());
        append(tar, header, path, None, &attributes, content)?;
    } else {
        header.set_entry_type(if kind.is_fifo() {
            tar::EntryType::Fifo
        } else if kind.is_block_device() {
            tar::EntryType::Block
        } else {
            tar::EntryType::Char
        });
        header.set_device_major(rustix::fs::major(meta.rdev()))?;
        header.set_device_minor(rustix::fs::minor(meta.rdev()))?;
        append(tar, header, path, None, &attributes, io::empty())?;
    }
    Ok(false)
}

/// Returns the tar header of a whiteout, which is an empty file that marks a file of the layers below as deleted. The
/// owner and the time of a whiteout have no meaning.
fn marker() -> tar::Header {
    let mut header = tar::Header::new_ustar();
    header.set_entry_type(tar::EntryType::Regular);
    header.set_size(0);
    header.set_mode(0);
    header.set_uid(0);
    header.set_gid(0);
    header.set_mtime(0);
    header
}

/// Adds a file to the archive. Values that do not fit into its header are written to an extension header (PAX) before
/// it.
fn append<W: Write>(
    tar: &mut tar::Builder<W>,
    mut header: tar::Header,
    path: &Path,
    target: Option<&Path>,
    attributes: &[(String, Vec<u8>)],
    content: impl Read,
) -> io::Result<()> {
    let mut name = path.as_os_str().as_bytes().to_vec();
    if header.entry_type() == tar::EntryType::Directory {
        name.push(b'/');
    }
    let target = target.map(|t| t.as_os_str().as_bytes()).unwrap_or_default();
    let mut extended: Vec<(String, &[u8])> = Vec::new();
    // Without an extended header the encoding of non-ASCII names is undefined.
    let fits = |bytes: &[u8]| bytes.len() <= 100 && bytes.is_ascii();
    if !fits(&name) {
        extended.push(("path".into(), &name));
    }
    if !fits(target) {
        extended.push(("linkpath".into(), target));
    }
    for (key, value) in attributes {
        extended.push((format!("SCHILY.xattr.{key}"), value));
    }
    if !extended.is_empty() {
        let records: Vec<u8> = extended
            .iter()
            .flat_map(|(key, value)| record(key, value))
            .collect();
        let mut header = tar::Header::new_ustar();
        header.set_entry_type(tar::EntryType::XHeader);
        header.set_size(records.len() as u64);
        header.set_mode(0o644);
        header.set_cksum();
        tar.append(&header, &records[..])?;
    }
    let old = header.as_old_mut();
    let short = name.len().min(100);
    old.name[..short].copy_from_slice(&name[..short]);
    let short = target.len().min(100);
    old.linkname[..short].copy_from_slice(&target[..short]);
    header.set_cksum();
    tar.append(&header, content)
}

/// Formats a record of a PAX header: the length of the record, then `key=value`.
fn record(key: &str, value: &[u8]) -> Vec<u8> {
    let rest = key.len() + value.len() + 3;
    let mut length = rest + 1;
    while rest + length.to_string().len() != length {
        length = rest + length.to_string().len();
    }
    [format!("{length} {key}=").as_bytes(), value, b"\n"].concat()
}

/// Returns the digest of the tar archive of the layer in `folder`, without storing the archive.
pub(crate) fn digest(folder: &Path) -> io::Result<String> {
    let mut out = HashingWriter::new(io::sink());
    write(folder, io::BufWriter::with_capacity(64 << 10, &mut out))?;
    Ok(out.digest())
}

/// Creates the tar archive of a layer in another thread, while `work` reads it. Returns the result of `work` and the
/// digest of the archive.
pub(crate) fn read<T>(
    folder: &Path,
    work: impl FnOnce(&mut dyn Read) -> io::Result<T>,
) -> io::Result<(T, String)> {
    let (mut reader, writer) = io::pipe()?;
    std::thread::scope(|scope| {
        let writing = scope.spawn(|| -> io::Result<String> {
            let mut out = HashingWriter::new(writer);
            write(folder, io::BufWriter::with_capacity(64 << 10, &mut out))?;
            Ok(out.digest())
        });
        let done = work(&mut reader);
        // The writer thread must not wait for a reader that has failed.
        drop(reader);
        let written = writing
            .join()
            .unwrap_or_else(|_| Err(io::Error::other("the thread that reads the layer panicked")));
        // If `work` failed, the thread could not write either. The error of `work` is the cause.
        let done = done?;
        Ok((done, written?))
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_folder_always_gives_the_same_tar_and_its_unpacking_gives_the_folder() {
        assert!(rustix::process::geteuid().is_root(), "this test needs root");
        let dir = tempfile::tempdir().expect("a folder");
        let one = dir.path().join("one");
        let long = "ü".repeat(80);
        fs::create_dir_all(one.join("a/b")).expect("folders");
        fs::write(one.join("a/b/file"), "content").expect("a file");
        fs::hard_link(one.join("a/b/file"), one.join("a/second")).expect("a link");
        fs::write(one.join("a").join(&long), "x").expect("a long name");
        std::os::unix::fs::symlink(format!("/{long}{long}"), one.join("link")).expect("a link");
        std::os::unix::fs::chown(one.join("a/b"), Some(3_000_000), Some(7)).expect("an owner");
        let none = rustix::fs::Mode::empty();
        rustix::fs::mknodat(
            rustix::fs::CWD,
            one.join("gone"),
            rustix::fs::FileType::CharacterDevice,
            none,
            0,
        )
        .expect("a whiteout");
        let flags = rustix::fs::XattrFlags::empty();
        rustix::fs::setxattr(one.join("a"), OPAQUE, b"y", flags).expect("an opaque folder");
        rustix::fs::setxattr(one.join("a/second"), "user.x", b"1\x002", flags).expect("an attribute");
        let mut tar = Vec::new();
        write(&one, &mut tar).expect("a tar");
        let two = dir.path().join("two");
        fs::create_dir(&two).expect("a folder");
        let found = super::super::unpack::unpack(&tar[..], &two).expect("it unpacks");
        assert_eq!(found, digest(&one).expect("a digest"));
        assert_eq!(found, digest(&two).expect("a digest of the copy"));
        assert!(fs::read(two.join("a").join(&long)).is_ok());
    }
}
