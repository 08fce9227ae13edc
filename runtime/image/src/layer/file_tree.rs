//! Gives access to the files of an image, a build stage or a folder as one tree. No link leads out of the tree.
//!
//! The layers are mounted with overlayfs. The mount has no path, and disappears when its descriptor is closed.

use std::collections::VecDeque;
use std::ffi::OsStr;
use std::io::{self, Read};
use std::os::fd::{AsRawFd, OwnedFd};
use std::os::unix::ffi::{OsStrExt, OsStringExt};
use std::path::{Component, Path, PathBuf};

use overlayfs::{Overlay, Upper};
use rustix::fs::{AtFlags, FileType, Mode, OFlags, ResolveFlags, Stat, XattrFlags};
use rustix::io::Errno;
use rustix::mount::MountAttrFlags;

/// Maximum number of symbolic links on the path to a file, as in the kernel.
const LINKS_MAX: usize = 40;
/// Maximum size in bytes of a text file that is read as a whole, such as `/etc/passwd`.
const TEXT_MAX: u64 = 16 << 20;

/// The files of an image, a build stage or a folder. Paths are relative, and the empty path is the root of the tree.
#[derive(Debug)]
pub(crate) struct FileTree {
    root: OwnedFd,
}

/// A file or folder in a listed folder.
pub(crate) struct TreeEntry {
    pub(crate) path: PathBuf,
    pub(crate) stat: Stat,
}

pub(crate) fn kind(stat: &Stat) -> FileType {
    FileType::from_raw_mode(stat.st_mode)
}

/// Whether a file is a whiteout of overlayfs, which marks the file with this name in the layers below as deleted.
pub(crate) fn is_whiteout(stat: &Stat) -> bool {
    kind(stat) == FileType::CharacterDevice && stat.st_rdev == 0
}

impl FileTree {
    /// Opens a folder of the host as a tree.
    pub(crate) fn folder(path: &Path) -> io::Result<Self> {
        let flags = OFlags::DIRECTORY | OFlags::PATH | OFlags::CLOEXEC;
        Ok(Self {
            root: rustix::fs::open(path, flags, Mode::empty())?,
        })
    }

    /// Mounts the folders of image layers read-only, the top layer first. `empty` is an empty folder: overlayfs needs
    /// at least two folders, even if the image has one layer.
    pub(crate) fn of_layers(layers: &[PathBuf], empty: &Path) -> io::Result<Self> {
        if layers.is_empty() {
            return Self::folder(empty);
        }
        let lower: Vec<&Path> = layers.iter().map(PathBuf::as_path).chain([empty]).collect();
        Self::mount(&lower, None)
    }

    /// Mounts the folders of image layers for writing, the top layer first. The folder `upper` receives all changes.
    pub(crate) fn changing(layers: &[PathBuf], upper: &Path, work: &Path) -> io::Result<Self> {
        if layers.is_empty() {
            return Self::folder(upper);
        }
        let lower: Vec<&Path> = layers.iter().map(PathBuf::as_path).collect();
        let changes = upper;
        Self::mount(&lower, Some(Upper { changes, work }))
    }

    fn mount(lower: &[&Path], upper: Option<Upper<'_>>) -> io::Result<Self> {
        let mut attributes = MountAttrFlags::MOUNT_ATTR_NODEV | MountAttrFlags::MOUNT_ATTR_NOSUID;
        if upper.is_none() {
            attributes |= MountAttrFlags::MOUNT_ATTR_RDONLY;
        }
        let root = Overlay { lower, upper }.mount(attributes)?;
        Ok(Self { root })
    }

    /// Returns the folder of a file and the name of the file in it. The folder is always inside the tree, whatever
    /// links are on the path.
    pub(crate) fn at<'p>(&self, path: &'p Path) -> io::Result<(OwnedFd, &'p OsStr)> {
        let path = path.strip_prefix("/").unwrap_or(path);
        let (above, name) = match (path.parent(), path.file_name()) {
            (Some(above), Some(name)) => (above, name),
            _ if path.as_os_str().is_empty() => (path, OsStr::new(".")),
            _ => return Err(Errno::INVAL.into()),
        };
        let above = if above.as_os_str().is_empty() {
            Path::new(".")
        } else {
            above
        };
        let inside = ResolveFlags::IN_ROOT | ResolveFlags::NO_MAGICLINKS;
        let flags = OFlags::DIRECTORY | OFlags::PATH | OFlags::CLOEXEC;
        Ok((
            files::open_confined(&self.root, above, flags, Mode::empty(), inside)?,
            name,
        ))
    }

    /// Returns the extended attributes of a file, sorted by name. If the file is a link, these are the attributes of
    /// the link itself.
    pub(crate) fn attributes(&self, path: &Path) -> io::Result<Vec<(String, Vec<u8>)>> {
        let (folder, name) = self.at(path)?;
        attributes(&outer(&folder, name))
    }

    /// Sets an extended attribute of a file.
    pub(crate) fn set_attribute(&self, path: &Path, name: &str, value: &[u8]) -> io::Result<()> {
        let (folder, file) = self.at(path)?;
        Ok(rustix::fs::lsetxattr(
            outer(&folder, file),
            name,
            value,
            XattrFlags::empty(),
        )?)
    }

    /// Resolves all links in a path, as a process inside the tree would. Parts of the path that do not exist stay as
    /// they are.
    pub(crate) fn real_path(&self, path: &Path) -> io::Result<PathBuf> {
        let mut real = PathBuf::new();
        let mut links = 0;
        let parts =
            |path: &Path| -> Vec<PathBuf> { path.components().map(|c| c.as_os_str().into()).collect() };
        let mut rest: VecDeque<PathBuf> = parts(path).into();
        while let Some(part) = rest.pop_front() {
            match part.components().next() {
                Some(Component::RootDir | Component::Prefix(_)) => real = PathBuf::new(),
                Some(Component::CurDir) | None => {}
                Some(Component::ParentDir) => drop(real.pop()),
                Some(Component::Normal(name)) => {
                    real.push(name);
                    let link = self.stat(&real)?.is_some_and(|s| kind(&s) == FileType::Symlink);
                    if link {
                        links += 1;
                        if links > LINKS_MAX {
                            return Err(Errno::LOOP.into());
                        }
                        let target = self.link(&real)?;
                        real.pop();
                        for part in parts(&target).into_iter().rev() {
                            rest.push_front(part);
                        }
                    }
                }
            }
        }
        Ok(real)
    }

    /// Returns the metadata of a file; `None` if it does not exist. For a link, this is the metadata of the link
    /// itself.
    pub(crate) fn stat(&self, path: &Path) -> io::Result<Option<Stat>> {
        let missing = [Errno::NOENT, Errno::NOTDIR].map(|e| Some(e.raw_os_error()));
        let found = self
            .at(path)
            .and_then(|(folder, name)| Ok(rustix::fs::statat(folder, name, AtFlags::SYMLINK_NOFOLLOW)?));
        match found {
            Ok(stat) => Ok(Some(stat)),
            Err(error) if missing.contains(&error.raw_os_error()) => Ok(None),
            Err(error) => Err(error),
        }
    }

    /// Returns the target of a symbolic link.
    pub(crate) fn link(&self, path: &Path) -> io::Result<PathBuf> {
        let (folder, name) = self.at(path)?;
        let target = rustix::fs::readlinkat(folder, name, Vec::new())?;
        Ok(PathBuf::from(std::ffi::OsString::from_vec(target.into_bytes())))
    }

    /// Opens a file. If the file is a link, this is an error.
    pub(crate) fn open(&self, path: &Path, flags: OFlags) -> io::Result<OwnedFd> {
        let (folder, name) = self.at(path)?;
        let flags = flags | OFlags::CLOEXEC | OFlags::NOFOLLOW;
        Ok(rustix::fs::openat(folder, name, flags, Mode::empty())?)
    }

    /// Returns the files in a folder, sorted by name.
    pub(crate) fn list(&self, path: &Path) -> io::Result<Vec<TreeEntry>> {
        let folder = self.open(path, OFlags::DIRECTORY | OFlags::RDONLY)?;
        let mut found = Vec::new();
        for entry in rustix::fs::Dir::read_from(&folder)? {
            let entry = entry?;
            let name = entry.file_name().to_bytes();
            if name != b"." && name != b".." {
                let stat = rustix::fs::statat(&folder, entry.file_name(), AtFlags::SYMLINK_NOFOLLOW)?;
                found.push(TreeEntry {
                    path: path.join(OsStr::from_bytes(name)),
                    stat,
                });
            }
        }
        found.sort_by(|a, b| a.path.cmp(&b.path));
        Ok(found)
    }

    /// Returns the text of a file, or an empty text if the file does not exist. Links are followed.
    pub(crate) fn text(&self, path: &str) -> String {
        let read = || -> io::Result<String> {
            let real = self.real_path(Path::new(path))?;
            let file = std::fs::File::from(self.open(&real, OFlags::RDONLY | OFlags::NONBLOCK)?);
            let mut text = Vec::new();
            file.take(TEXT_MAX).read_to_end(&mut text)?;
            Ok(String::from_utf8_lossy(&text).into_owned())
        };
        read().unwrap_or_default()
    }
}

/// Returns a path in /proc for a file in an open folder, for system calls that accept only a path.
fn outer(folder: &OwnedFd, name: &OsStr) -> PathBuf {
    Path::new("/proc/self/fd")
        .join(folder.as_raw_fd().to_string())
        .join(name)
}

/// Returns the extended attributes of a file, sorted by name. A link at the end of the path is not followed.
pub(crate) fn attributes(path: &Path) -> io::Result<Vec<(String, Vec<u8>)>> {
    let names = match read_all(|buffer| rustix::fs::llistxattr(path, buffer)) {
        Ok(names) => names,
        Err(Errno::OPNOTSUPP) => return Ok(Vec::new()),
        Err(e) => return Err(e.into()),
    };
    let mut found = Vec::new();
    for name in names.split(|b| *b == 0).filter(|n| !n.is_empty()) {
        let Ok(name) = std::str::from_utf8(name) else {
            continue;
        };
        let value = read_all(|buffer| rustix::fs::lgetxattr(path, name, buffer))?;
        found.push((name.to_owned(), value));
    }
    found.sort();
    Ok(found)
}

/// Calls a function that fills a buffer, and repeats the call with a larger buffer until the result fits.
fn read_all(call: impl Fn(&mut [u8]) -> rustix::io::Result<usize>) -> rustix::io::Result<Vec<u8>> {
    let mut buffer = vec![0; 1024];
    loop {
        match call(&mut buffer) {
            Ok(length) => {
                buffer.truncate(length);
                return Ok(buffer);
            }
            // The kernel has no attribute or list of more than 64 KiB.
            Err(Errno::RANGE) if buffer.len() < 1 << 20 => buffer = vec![0; buffer.len() * 8],
            Err(e) => return Err(e),
        }
    }
}

/// Whether an extended attribute is a part of the image. Other attributes belong to the kernel or to this host.
/// Builders without root leave `user.overlay.` behind, which only an overlay with the option `userxattr` reads.
pub(crate) fn is_kept(name: &str) -> bool {
    name == "security.capability" || (name.starts_with("user.") && !name.starts_with("user.overlay."))
}
