//! Turns the changed files of a build step into an image layer. The folder with the changes is moved, not copied.

use std::fs;
use std::io;
use std::os::unix::fs::{FileTypeExt, MetadataExt};
use std::path::{Path, PathBuf};

use rustix::fs::{AtFlags, FileType};
use rustix::io::Errno;

use crate::layer::file_tree::{self, FileTree, kind};
use crate::layer::tar_writer::{self, OPAQUE};
use crate::store::ImageStore;

/// Prefix of the extended attributes that overlayfs sets on changed files.
const OVERLAY: &str = "trusted.overlay.";

/// Returns the parts of the `targets` paths that do not exist in the image. The runtime creates them as mount points.
pub(crate) fn missing_parts(tree: &FileTree, targets: &[PathBuf]) -> io::Result<Vec<PathBuf>> {
    let mut missing = Vec::new();
    for target in targets {
        for part in target.ancestors().filter(|a| !a.as_os_str().is_empty()) {
            if tree.stat(part)?.is_none() {
                missing.push(part.to_owned());
            }
        }
    }
    missing.sort();
    missing.dedup();
    Ok(missing)
}

/// Removes everything from the folder with the changes of a step that does not belong into a layer: mount points,
/// attributes of overlayfs, and folders that were only read. Returns whether any change is left.
pub(crate) fn clean(upper: &Path, lower: &FileTree, mounted_at: &[PathBuf]) -> io::Result<bool> {
    // The command may have replaced a folder with a link. Such a link is followed only within the changes.
    let changes = FileTree::folder(upper)?;
    for path in mounted_at.iter().rev() {
        remove_place(&changes, path)?;
    }
    // Folders in the order of the walk, and for each whether the folder of the image below is still visible.
    let mut folders: Vec<(PathBuf, bool)> = vec![(PathBuf::new(), true)];
    let mut next = 0;
    while let Some((path, below_seen)) = folders.get(next).cloned() {
        next += 1;
        for entry in fs::read_dir(upper.join(&path))? {
            let entry = entry?;
            let (inner, full) = (path.join(entry.file_name()), entry.path());
            let meta = fs::symlink_metadata(&full)?;
            if meta.file_type().is_char_device() && meta.rdev() == 0 {
                continue;
            }
            if meta.file_type().is_socket() {
                fs::remove_file(&full)?;
                continue;
            }
            let opaque = strip(&full)?;
            if meta.is_dir() {
                let below = if below_seen { lower.stat(&inner)? } else { None };
                let below = below.is_some_and(|s| kind(&s) == FileType::Directory);
                if opaque && !below {
                    // overlayfs marks each new folder as opaque, even if there is nothing to hide.
                    rustix::fs::lremovexattr(&full, OPAQUE)?;
                }
                folders.push((inner, below && !opaque));
            }
        }
    }
    for (path, below_seen) in folders.iter().skip(1).rev() {
        if *below_seen && is_unchanged(upper, lower, path)? {
            fs::remove_dir(upper.join(path))?;
        }
    }
    Ok(fs::read_dir(upper)?.next().is_some())
}

/// Removes a file or folder from the changes of a step if the runtime created it only as a mount point.
fn remove_place(changes: &FileTree, path: &Path) -> io::Result<()> {
    let Some(stat) = changes.stat(path)? else {
        return Ok(());
    };
    let made = match kind(&stat) {
        FileType::RegularFile => stat.st_size == 0,
        // The runtime creates this link in every container, because older programs read it.
        FileType::Symlink => changes.link(path)? == Path::new("/proc/mounts"),
        FileType::Directory => true,
        _ => false,
    };
    if !made {
        return Ok(());
    }
    let folder = kind(&stat) == FileType::Directory;
    let flags = if folder {
        AtFlags::REMOVEDIR
    } else {
        AtFlags::empty()
    };
    let (above, name) = changes.at(path)?;
    match rustix::fs::unlinkat(above, name, flags) {
        // The command used this folder, because it has files.
        Err(Errno::NOTEMPTY | Errno::EXIST) if folder => Ok(()),
        other => Ok(other?),
    }
}

/// Removes the attributes of overlayfs from a file or folder. Returns whether a folder is opaque, which means that it
/// hides the same folder in the layers below.
fn strip(path: &Path) -> io::Result<bool> {
    let mut opaque = false;
    for (name, value) in file_tree::attributes(path)? {
        match name.strip_prefix(OVERLAY) {
            Some("opaque") if value == b"y" => opaque = true,
            Some("redirect" | "metacopy") => {
                return Err(io::Error::other(format!(
                    "the changed file {} refers to a lower layer: disable redirect_dir and metacopy in the overlay module of the kernel",
                    path.display()
                )));
            }
            Some(_) => match rustix::fs::lremovexattr(path, name.as_str()) {
                Ok(()) | Err(Errno::NODATA) => {}
                Err(e) => return Err(e.into()),
            },
            None => {}
        }
    }
    Ok(opaque)
}

/// Whether a folder in the changes of a step equals the same folder in the layers below. overlayfs copies a folder as
/// soon as something in it may change.
fn is_unchanged(upper: &Path, lower: &FileTree, path: &Path) -> io::Result<bool> {
    let full = upper.join(path);
    let own = fs::symlink_metadata(&full)?;
    let Some(below) = lower.stat(path)? else {
        return Ok(false);
    };
    if fs::read_dir(&full)?.next().is_some()
        || (own.mode(), own.uid(), own.gid()) != (below.st_mode, below.st_uid, below.st_gid)
    {
        return Ok(false);
    }
    let kept = |mut all: Vec<(String, Vec<u8>)>| {
        all.retain(|(name, _)| file_tree::is_kept(name));
        all
    };
    Ok(kept(file_tree::attributes(&full)?) == kept(lower.attributes(path)?))
}

/// Moves the folder with the cleaned changes of a step into the store, as a layer. Returns the digest of the layer.
/// `hold` protects a layer from removal, and tells whether it exists.
pub(crate) fn keep(store: &ImageStore, folder: &Path, hold: impl Fn(&str) -> bool) -> io::Result<String> {
    let digest = tar_writer::digest(folder)?;
    let target = store.layer_folder(&digest);
    if hold(&digest) {
        return Ok(digest);
    }
    // A layer with its final name counts as complete forever, so its files must be on the disk before.
    rustix::fs::syncfs(fs::File::open(folder)?)?;
    match fs::rename(folder, &target) {
        // Another build was faster, and the content is the same.
        Err(_) if target.exists() => {}
        other => other?,
    }
    files::sync_parent(&target)?;
    Ok(digest)
}
