//! Opens the paths of a deployed project. Root reads them later, when other users may have put links in their place.

use std::fs::{self, File};
use std::io;
use std::os::fd::AsFd;
use std::os::unix::fs::MetadataExt;
use std::path::{Component, Path, PathBuf};

use rustix::fs::{CWD, Mode, OFlags, ResolveFlags};

/// Most links in one path, as in the kernel.
const LINKS_MAX: usize = 40;

/// Opens `path`, which is absolute or starts at the project's `folder`. The handle opens no device and waits for no pipe: read it
/// through `/proc/self/fd`.
///
/// # Errors
/// The error of the operating system. Also if the folder has another owner, if a link leads out of it, or if another user than root
/// can have made a link outside of it.
pub fn open_project_path(folder: &Path, owner: u32, path: &Path) -> io::Result<File> {
    let real_folder = follow_links_of_root(folder)?;
    let opened = open_without_links(CWD, &real_folder)?;
    // Any user can make a deleted folder below /tmp again.
    if opened.metadata()?.uid() != owner {
        return Err(io::Error::other(
            "the project's folder has another owner than at the deploy",
        ));
    }
    let path = folder.join(path);
    if path
        .strip_prefix(folder)
        .is_ok_and(|inner| !inner.starts_with(".."))
    {
        let real = path.canonicalize()?;
        let inner = real
            .strip_prefix(&real_folder)
            .map_err(|_| refusal("a link leads out of the project"))?;
        return open_without_links(&opened, &Path::new(".").join(inner));
    }
    open_without_links(CWD, &follow_links_of_root(&path)?)
}

fn refusal(reason: &str) -> io::Error {
    io::Error::other(format!(
        "{reason}: run `rswarm compose restart` in the project's folder"
    ))
}

fn open_without_links(folder: impl AsFd, path: &Path) -> io::Result<File> {
    let flags = OFlags::PATH | OFlags::CLOEXEC;
    Ok(crate::open_confined(folder, path, flags, Mode::empty(), ResolveFlags::NO_SYMLINKS)?.into())
}

/// The real path, if only root can write to the folders that lead to each of its links.
fn follow_links_of_root(path: &Path) -> io::Result<PathBuf> {
    let mut path = path.to_owned();
    for _ in 0..LINKS_MAX {
        let (mut real, mut rest, mut is_of_root) = (PathBuf::new(), path.components(), true);
        loop {
            match rest.next() {
                None => return Ok(real),
                Some(Component::ParentDir) => {
                    real.pop();
                }
                Some(part) => real.push(part),
            }
            let meta = fs::symlink_metadata(&real)?;
            if meta.is_symlink() {
                break;
            }
            is_of_root &= meta.uid() == 0 && meta.mode() & 0o022 == 0;
        }
        if !is_of_root {
            return Err(refusal(&format!(
                "another user than root can change the link {}",
                real.display()
            )));
        }
        let target = fs::read_link(&real)?;
        real.pop();
        real.push(target);
        real.extend(rest);
        path = real;
    }
    Err(rustix::io::Errno::LOOP.into())
}
