//! Detached overlayfs mounts on all kernels from 5.14 on.
//!
//! Since Linux 6.8, fsconfig(2) accepts the lower folders one by one. Older kernels need all of them in one text.
//! Only mount(2) accepts a text for many folders, and mount(2) needs a mount point. A thread with its own mount
//! namespace provides this mount point.
#![deny(unsafe_code)]

mod sys;

use std::borrow::Cow;
use std::collections::BTreeSet;
use std::ffi::CString;
use std::fmt::Write;
use std::io;
use std::os::fd::{AsFd, AsRawFd, OwnedFd};
use std::path::{Path, PathBuf};

use rustix::fs::{CWD, Mode, OFlags};
use rustix::mount::{
    FsMountFlags, FsOpenFlags, MountAttrFlags, MountFlags, MountPropagationFlags, OpenTreeFlags, UnmountFlags,
};

/// Name of the file system type that mount calls expect.
const KIND: &str = "overlay";
/// First kernel version whose fsconfig(2) accepts the lower folders one by one.
const ONE_BY_ONE: (u32, u32) = (6, 8);
/// Maximum length of a value for fsconfig(2) in bytes.
const VALUE_MAX: usize = 255;

/// The number by which statfs(2) names overlayfs.
const MAGIC: rustix::fs::FsWord = 0x794c_7630;

/// The problem of a data folder for which [`is_overlay`] holds.
pub const NESTED: &str =
    "the data folder is on overlayfs, which cannot hold the files of images and containers";
/// The way out of [`NESTED`].
pub const NESTED_ADVICE: &str =
    "choose a folder on ext4, xfs or btrfs with --data-dir; inside a container, mount a volume there";

/// Whether a folder is itself on overlayfs. The kernel then refuses whiteouts in it, and refuses it as an upper folder.
pub fn is_overlay(folder: &Path) -> bool {
    rustix::fs::statfs(folder).is_ok_and(|found| found.f_type == MAGIC)
}

/// Replaces the error of the kernel, which names no cause, if the folder is itself on overlayfs.
pub fn explain(folder: impl AsFd, error: io::Error) -> io::Error {
    if rustix::fs::fstatfs(folder).is_ok_and(|found| found.f_type == MAGIC) {
        io::Error::new(error.kind(), format!("{NESTED}: {NESTED_ADVICE}"))
    } else {
        error
    }
}

/// Whether this kernel mounts an overlay only at a path, so that [`Overlay::mount_alone`] needs its own mount namespace.
pub fn needs_mount_point() -> bool {
    kernel() < ONE_BY_ONE
}

/// Folders that overlayfs merges into one.
#[derive(Debug, Clone, Copy)]
pub struct Overlay<'a> {
    /// Read-only folders, the topmost one first. A folder may occur several times. There must be at least one, or at least two
    /// different ones without `upper`.
    pub lower: &'a [&'a Path],
    /// The folder for all changes. Without it, the mount is read-only.
    pub upper: Option<Upper<'a>>,
}

/// The folders for the changes to an overlay.
#[derive(Debug, Clone, Copy)]
pub struct Upper<'a> {
    /// The folder in which overlayfs stores changed files.
    pub changes: &'a Path,
    /// An empty folder on the same file system, for internal use by the kernel.
    pub work: &'a Path,
}

impl Overlay<'_> {
    /// Mounts the folders as one. Closing the returned descriptor removes the mount, unless it was attached to a path.
    ///
    /// # Errors
    /// The error names the folder that cannot be opened; otherwise it is the error of the mount.
    pub fn mount(&self, attributes: MountAttrFlags) -> io::Result<OwnedFd> {
        let mounted = if kernel() >= ONE_BY_ONE {
            self.by_fsconfig(attributes)
        } else {
            self.by_mount(attributes)
        };
        mounted.map_err(|error| self.explain(error))
    }

    /// Like [`Overlay::mount`], for a single-threaded process with its own mount namespace. This also works in a
    /// process that cannot start a thread.
    ///
    /// # Errors
    /// Like [`Overlay::mount`].
    pub fn mount_alone(&self, attributes: MountAttrFlags) -> io::Result<OwnedFd> {
        let mounted = if kernel() >= ONE_BY_ONE {
            self.by_fsconfig(attributes)
        } else {
            self.over_the_first(attributes)
        };
        mounted.map_err(|error| self.explain(error))
    }

    fn explain(&self, error: io::Error) -> io::Error {
        match self.upper.map(|upper| open_folder(upper.changes)) {
            Some(Ok(folder)) => explain(folder, error),
            Some(Err(_)) | None => error,
        }
    }

    /// Returns the lower folders without repetitions, which the kernel refuses. Many images repeat a layer, above all the empty one. The
    /// topmost occurrence of a layer hides everything that the others would show.
    fn distinct_lower(&self) -> impl Iterator<Item = &Path> {
        let mut seen = BTreeSet::new();
        self.lower
            .iter()
            .copied()
            .filter(move |folder| seen.insert(*folder))
    }

    /// Returns all options with their values, except the lower folders.
    ///
    /// `redirect_dir` and `metacopy` are off, because changed files could otherwise refer to files of lower layers.
    /// An image created from the changes would lack those files.
    ///
    /// Some kernels turn `index` on by default. It ties the upper folder to the inodes of the lower ones, so a copy of the
    /// data folder could not be mounted.
    fn options(&self) -> Vec<(&'static str, &Path)> {
        let upper = self.upper.into_iter();
        let folders = upper.flat_map(|u| [("upperdir", u.changes), ("workdir", u.work)]);
        let off = ["redirect_dir", "metacopy", "index"].map(|key| (key, Path::new("off")));
        folders.chain(off).collect()
    }

    /// Mounts the folders with fsconfig(2), which needs Linux 6.8.
    fn by_fsconfig(&self, attributes: MountAttrFlags) -> io::Result<OwnedFd> {
        let fs = rustix::mount::fsopen(KIND, FsOpenFlags::FSOPEN_CLOEXEC)?;
        self.in_context(&fs, attributes)
    }

    /// Mounts the folders in a context of fsopen(2), which begins with the default options of the kernel.
    fn in_context(&self, fs: &OwnedFd, attributes: MountAttrFlags) -> io::Result<OwnedFd> {
        let lower = self.distinct_lower().map(|folder| ("lowerdir+", folder));
        for (key, value) in lower.chain(self.options()) {
            let (name, _open) = short(value)?;
            rustix::mount::fsconfig_set_string(fs.as_fd(), key, &*name).map_err(|e| on(value, e.into()))?;
        }
        rustix::mount::fsconfig_create(fs.as_fd())?;
        let mount = rustix::mount::fsmount(fs.as_fd(), FsMountFlags::FSMOUNT_CLOEXEC, attributes)?;
        Ok(mount)
    }

    /// Mounts with mount(2), in a thread with its own mount namespace, so that no other process sees the temporary
    /// mount.
    fn by_mount(&self, attributes: MountAttrFlags) -> io::Result<OwnedFd> {
        std::thread::scope(|scope| {
            let thread = std::thread::Builder::new().spawn_scoped(scope, || {
                sys::own_mounts()?;
                let alone = MountPropagationFlags::PRIVATE | MountPropagationFlags::REC;
                rustix::mount::mount_change("/", alone)?;
                self.over_the_first(attributes)
            })?;
            let died = |_| io::Error::other("the thread that mounts the layers panicked");
            thread.join().map_err(died)?
        })
    }

    /// Mounts the overlay temporarily on its first lower folder and returns a detached copy. The caller ensures
    /// that no other process sees the temporary mount.
    fn over_the_first(&self, attributes: MountAttrFlags) -> io::Result<OwnedFd> {
        // The options must fit into one memory page, so folders are named by their descriptors. These names also
        // need no escapes. The descriptors are opened here, because the kernel rejects those from another mount
        // namespace.
        let mut open = Vec::new();
        let mut name = |folder: &Path| -> io::Result<String> {
            let folder = open_folder(folder)?;
            let name = by_descriptor(&folder);
            open.push(folder);
            Ok(name)
        };
        let lower: Vec<String> = self.distinct_lower().map(&mut name).collect::<Result<_, _>>()?;
        let mut data = format!("lowerdir={}", lower.join(":"));
        for (key, value) in self.options() {
            let value = if value.is_absolute() {
                name(value)?
            } else {
                value.display().to_string()
            };
            let _ = write!(data, ",{key}={value}");
        }
        let data = CString::new(data)?;
        let place = *self.lower.first().ok_or(io::ErrorKind::InvalidInput)?;
        rustix::mount::mount(KIND, place, KIND, flags(attributes), &*data)?;
        let copy = OpenTreeFlags::OPEN_TREE_CLONE | OpenTreeFlags::OPEN_TREE_CLOEXEC;
        let mount = rustix::mount::open_tree(CWD, place, copy);
        rustix::mount::unmount(place, UnmountFlags::DETACH)?;
        Ok(mount?)
    }
}

/// Converts the attributes that this project uses to flags of mount(2).
fn flags(attributes: MountAttrFlags) -> MountFlags {
    let known = [
        (MountAttrFlags::MOUNT_ATTR_RDONLY, MountFlags::RDONLY),
        (MountAttrFlags::MOUNT_ATTR_NODEV, MountFlags::NODEV),
        (MountAttrFlags::MOUNT_ATTR_NOSUID, MountFlags::NOSUID),
        (MountAttrFlags::MOUNT_ATTR_NOEXEC, MountFlags::NOEXEC),
    ];
    let wanted = known.into_iter().filter(|(new, _)| attributes.contains(*new));
    wanted.fold(MountFlags::empty(), |all, (_, old)| all | old)
}

/// Returns the major and minor version of the kernel. An unreadable version counts as old.
fn kernel() -> (u32, u32) {
    let name = rustix::system::uname();
    let release = name.release().to_string_lossy();
    let mut numbers = release.split(|c: char| !c.is_ascii_digit()).map(str::parse);
    match (numbers.next(), numbers.next()) {
        (Some(Ok(major)), Some(Ok(minor))) => (major, minor),
        _ => (0, 0),
    }
}

/// Returns a name of the folder that fsconfig(2) accepts, and a descriptor that must stay open while the name is in
/// use.
fn short(path: &Path) -> io::Result<(Cow<'_, Path>, Option<OwnedFd>)> {
    let name = path.as_os_str().as_encoded_bytes();
    // In some options, the kernel treats a backslash as the start of an escape sequence.
    if name.len() <= VALUE_MAX && !name.contains(&b'\\') {
        return Ok((path.into(), None));
    }
    let folder = open_folder(path)?;
    Ok((PathBuf::from(by_descriptor(&folder)).into(), Some(folder)))
}

fn by_descriptor(folder: &OwnedFd) -> String {
    format!("/proc/self/fd/{}", folder.as_raw_fd())
}

fn open_folder(path: &Path) -> io::Result<OwnedFd> {
    let flags = OFlags::PATH | OFlags::DIRECTORY | OFlags::CLOEXEC;
    rustix::fs::open(path, flags, Mode::empty()).map_err(|e| on(path, e.into()))
}

fn on(folder: &Path, error: io::Error) -> io::Error {
    io::Error::new(error.kind(), format!("{}: {error}", folder.display()))
}

#[cfg(test)]
mod tests;
