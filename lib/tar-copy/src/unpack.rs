//! Unpacks a tar archive into a folder that a container may change at the same time. Neither the archive nor the folder
//! is trusted.

use std::ffi::{OsStr, OsString};
use std::io::{self as stdio, Read};
use std::os::fd::{AsFd, BorrowedFd, OwnedFd};
use std::os::unix::ffi::OsStrExt;
use std::path::{Component, Path, PathBuf};

use rustix::fs::{AtFlags, Dev, FileType, Gid, Mode, OFlags, RawMode, Timespec, Timestamps, Uid, XattrFlags};
use rustix::io::Errno;
use tar::{Entry, EntryType};

use super::shift::Shift;
use super::{CopyError, ENTRIES_MAX, NAME_MAX, Resolve, io, shown, system};

/// Maximum size in bytes of an extension header of a tar archive. Such a header has long names (up to 4 KiB) or
/// attributes (up to 64 KiB) of the next file.
const EXTENSION_MAX: u64 = 256 << 10;
/// Maximum number of folders whose modification times are restored at the end of a copy. Further folders keep the time
/// of the copy.
const FOLDERS_MAX: usize = 100_000;
/// Largest valid user or group ID. For chown(2), the next larger number means "do not change".
const ID_MAX: u64 = u32::MAX as u64 - 1;

/// Which owner the unpacked files get.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum FileOwner {
    /// Each file gets the owner that the archive names.
    Kept,
    /// All files get this user ID and group ID.
    Is(u32, u32),
}

/// Which file attributes from the archive the unpacked files get.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct CopyOptions {
    /// Owner of the unpacked files.
    pub owner: FileOwner,
    /// Whether files keep set-user-id and set-group-id bits, and the capabilities of programs.
    pub privileges: bool,
    /// Whether device files are created. Otherwise they are skipped and counted.
    pub devices: bool,
}

/// How much a copy has written, and what it skipped.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Outcome {
    /// Total size of the files in bytes.
    pub bytes: u64,
    /// Number of device files that were skipped.
    pub devices_left_out: u64,
}

/// The open folder into which an archive is unpacked.
#[derive(Debug)]
pub struct UnpackTarget {
    folder: OwnedFd,
    resolve: Resolve,
    /// Name that replaces the first part of each path in the archive. An empty name removes the first part, and `None`
    /// keeps the path.
    rename: Option<OsString>,
    container: Option<ContainerRoot>,
    shift: Shift,
}

/// The root of the container that has the destination folder. Links that leave this folder are followed from here.
#[derive(Debug)]
pub(super) struct ContainerRoot {
    pub(super) root: OwnedFd,
    pub(super) resolve: Resolve,
    /// Path of the destination folder from the root.
    pub(super) destination: PathBuf,
}

impl UnpackTarget {
    pub(super) fn new(
        folder: OwnedFd,
        resolve: Resolve,
        rename: Option<OsString>,
        container: Option<ContainerRoot>,
        shift: Shift,
    ) -> Self {
        Self {
            folder,
            resolve,
            rename,
            container,
            shift,
        }
    }

    /// Converts a path in the archive to a path below the destination folder. The result is empty for the destination
    /// folder itself.
    fn name(&self, given: &[u8]) -> Result<PathBuf, CopyError> {
        let wrong = |rule| CopyError::Path {
            path: format!("the name {} in the archive", shown(given)),
            rule,
        };
        if given.len() > NAME_MAX || given.contains(&0) {
            return Err(CopyError::Limit(format!(
                "the path in the archive that begins with {} contains a NUL byte or has more than {NAME_MAX} bytes",
                shown(given)
            )));
        }
        let mut parts: Vec<&OsStr> = Vec::new();
        let path = Path::new(OsStr::from_bytes(given));
        for part in path.components() {
            match part {
                // An absolute path is one below the destination folder, as for Docker and tar.
                Component::CurDir | Component::RootDir | Component::Prefix(_) => {}
                Component::Normal(part) => parts.push(part),
                Component::ParentDir => return Err(wrong("the path leads out of the destination folder")),
            }
        }
        let Some(rename) = &self.rename else {
            return Ok(parts.iter().collect());
        };
        // The name `.` has no first part that could be replaced.
        let rest = if given == b"." || given.starts_with(b"./") {
            &parts[..]
        } else {
            parts.get(1..).unwrap_or_default()
        };
        let rename = Some(rename.as_os_str()).filter(|r| !r.is_empty());
        Ok(rename.into_iter().chain(rest.iter().copied()).collect())
    }

    fn open(&self, path: &Path, flags: OFlags) -> Result<OwnedFd, Errno> {
        let path = if path.as_os_str().is_empty() {
            Path::new(".")
        } else {
            path
        };
        let found = system::open_folder(&self.folder, path, flags, self.resolve);
        match (found, &self.container) {
            (
                Err(Errno::XDEV),
                Some(ContainerRoot {
                    root,
                    resolve,
                    destination,
                }),
            ) => system::open_folder(root, &destination.join(path), flags, *resolve),
            (found, _) => found,
        }
    }

    /// Opens the folder that contains a file of the archive. Missing folders are created.
    fn parent(&self, name: &Path) -> Result<OwnedFd, CopyError> {
        let above = name.parent().unwrap_or(Path::new(""));
        let flags = system::HOLD;
        match self.open(above, flags) {
            Ok(fd) => return Ok(fd),
            Err(Errno::NOENT) => {}
            Err(error) => return Err(refused(above, error)),
        }
        let mut made = PathBuf::new();
        let mut folder = self.open(&made, flags).map_err(|e| refused(above, e))?;
        for part in above.components() {
            made.push(part);
            folder = match self.open(&made, flags) {
                Ok(fd) => fd,
                Err(Errno::NOENT) => {
                    match rustix::fs::mkdirat(&folder, part.as_os_str(), Mode::from(0o755)) {
                        Ok(()) | Err(Errno::EXIST) => {}
                        Err(error) => return Err(refused(&made, error)),
                    }
                    // A link without an existing target has this name.
                    self.open(&made, flags).map_err(|e| refused(&made, e))?
                }
                Err(error) => return Err(refused(&made, error)),
            };
        }
        Ok(folder)
    }
}

fn refused(path: &Path, error: Errno) -> CopyError {
    let path = shown(path.as_os_str().as_bytes());
    let rule = match error {
        Errno::XDEV => "a link at the destination leads out of the destination folder",
        Errno::LOOP => "a link at the destination is circular or leads to files of another process",
        Errno::NOTDIR => "a part of the path exists and is not a folder",
        Errno::NOENT => "a link at the destination has no target, or the destination changed during the copy",
        error => {
            return CopyError::Io {
                what: format!("write {path}"),
                source: error.into(),
            };
        }
    };
    CopyError::Path { path, rule }
}

/// Values from the extension headers that precede a file in the archive. They replace the values of its normal header.
#[derive(Default)]
struct ExtendedHeader {
    name: Option<Vec<u8>>,
    link: Option<Vec<u8>>,
    uid: Option<u64>,
    gid: Option<u64>,
    size: Option<u64>,
    capability: Option<Vec<u8>>,
}

impl ExtendedHeader {
    fn take(&mut self, entry: &mut Entry<'_, impl Read>, kind: EntryType) -> Result<(), CopyError> {
        let mut bytes = Vec::new();
        let most = EXTENSION_MAX + 1;
        entry
            .take(most)
            .read_to_end(&mut bytes)
            .map_err(|e| CopyError::Format(e.to_string()))?;
        if bytes.len() as u64 >= most {
            return Err(CopyError::Limit(format!(
                "the archive contains an extension header of more than {EXTENSION_MAX} bytes"
            )));
        }
        let text = |mut bytes: Vec<u8>| {
            while bytes.last() == Some(&0) {
                bytes.pop();
            }
            bytes
        };
        match kind {
            EntryType::GNULongName => self.name = Some(text(bytes)),
            EntryType::GNULongLink => self.link = Some(text(bytes)),
            _ => self.records(&bytes)?,
        }
        Ok(())
    }

    /// Parses a pax header, which consists of records `LENGTH KEY=VALUE` with a newline at the end of each. A value may
    /// contain any byte, so only the length marks its end.
    fn records(&mut self, mut bytes: &[u8]) -> Result<(), CopyError> {
        let wrong = || CopyError::Format("the archive contains an invalid pax header".into());
        while !bytes.is_empty() {
            let space = bytes
                .iter()
                .position(|b| *b == b' ')
                .filter(|at| *at < 8)
                .ok_or_else(wrong)?;
            let length = std::str::from_utf8(&bytes[..space])
                .ok()
                .and_then(|t| t.parse::<usize>().ok());
            let length = length
                .filter(|l| *l > space + 1 && *l <= bytes.len())
                .ok_or_else(wrong)?;
            let (record, rest) = bytes.split_at(length);
            let record = record[space + 1..].strip_suffix(b"\n").ok_or_else(wrong)?;
            let equals = record.iter().position(|b| *b == b'=').ok_or_else(wrong)?;
            let (key, value) = (&record[..equals], &record[equals + 1..]);
            let number = || {
                std::str::from_utf8(value)
                    .ok()
                    .and_then(|t| t.parse::<u64>().ok())
                    .ok_or_else(wrong)
            };
            match key {
                b"path" => self.name = Some(value.to_vec()),
                b"linkpath" => self.link = Some(value.to_vec()),
                b"uid" => self.uid = Some(number()?),
                b"gid" => self.gid = Some(number()?),
                b"size" => self.size = Some(number()?),
                b"SCHILY.xattr.security.capability" => self.capability = Some(value.to_vec()),
                _ => {}
            }
            bytes = rest;
        }
        Ok(())
    }
}

/// Unpacks a tar archive. Existing files are replaced, and existing folders keep their other content. A file never
/// replaces a folder, nor a folder a file. After an error, the files that are already unpacked remain.
///
/// # Errors
/// [`CopyError::Path`] if an entry leads out of the folder; [`CopyError::Format`]; [`CopyError::Limit`];
/// [`CopyError::Io`] if a file cannot be written.
pub fn unpack(
    source: impl Read + Send,
    target: &UnpackTarget,
    options: CopyOptions,
) -> Result<Outcome, CopyError> {
    let Shift(root @ 1..) = target.shift else {
        return unpack_here(source, target, options);
    };
    // Only the users of such a container can create files in it. So a thread becomes its root, and ends as that.
    std::thread::scope(|scope| {
        let thread = std::thread::Builder::new().spawn_scoped(scope, || {
            system::act_as(root).map_err(io("create files as the root of the container"))?;
            unpack_here(source, target, options)
        });
        let ended = thread.map_err(io("start a thread for the copy"))?.join();
        ended.unwrap_or_else(|panic| std::panic::resume_unwind(panic))
    })
}

fn unpack_here(source: impl Read, target: &UnpackTarget, options: CopyOptions) -> Result<Outcome, CopyError> {
    let broken = |e: stdio::Error| CopyError::Format(e.to_string());
    let mut archive = tar::Archive::new(source);
    let mut work = Unpacker {
        target,
        options,
        outcome: Outcome::default(),
        folders: Vec::new(),
    };
    let mut before = ExtendedHeader::default();
    // Raw entries, because the `tar` crate would otherwise read long names into memory without a limit.
    for (count, entry) in archive.entries().map_err(broken)?.raw(true).enumerate() {
        if count as u64 >= ENTRIES_MAX * 3 {
            return Err(CopyError::Limit(format!(
                "the archive has more than {ENTRIES_MAX} files"
            )));
        }
        let mut entry = entry.map_err(broken)?;
        match entry.header().entry_type() {
            kind @ (EntryType::GNULongName | EntryType::GNULongLink | EntryType::XHeader) => {
                before.take(&mut entry, kind)?;
            }
            EntryType::XGlobalHeader => {}
            kind => work.place(&mut entry, kind, std::mem::take(&mut before))?,
        }
    }
    work.finish();
    Ok(work.outcome)
}

struct Unpacker<'t> {
    target: &'t UnpackTarget,
    options: CopyOptions,
    outcome: Outcome,
    folders: Vec<(PathBuf, Timestamps)>,
}

/// Owner, mode, times and capabilities that an unpacked file gets.
struct FileAttributes {
    owner: (Uid, Gid),
    mode: Mode,
    times: Timestamps,
    capability: Option<Vec<u8>>,
}

impl Unpacker<'_> {
    fn about(
        &self,
        entry: &Entry<'_, impl Read>,
        before: &mut ExtendedHeader,
    ) -> Result<FileAttributes, CopyError> {
        let header = entry.header();
        let wrong = |e: stdio::Error| CopyError::Format(e.to_string());
        let id = |from_pax: Option<u64>, field: stdio::Result<u64>| -> Result<u32, CopyError> {
            let number = from_pax.map_or(field, Ok).map_err(wrong)?;
            u32::try_from(number)
                .ok()
                .filter(|n| u64::from(*n) <= ID_MAX)
                .ok_or_else(|| {
                    CopyError::Format(format!(
                        "the archive contains a file with the owner ID {number}, which is too large"
                    ))
                })
        };
        let (uid, gid) = match self.options.owner {
            FileOwner::Is(uid, gid) => (uid, gid),
            FileOwner::Kept => (id(before.uid, header.uid())?, id(before.gid, header.gid())?),
        };
        let kept = if self.options.privileges { 0o7777 } else { 0o1777 };
        let at = Timespec {
            tv_sec: i64::try_from(header.mtime().unwrap_or(0)).unwrap_or(0),
            tv_nsec: 0,
        };
        let shift = self.target.shift;
        let capability = before.capability.take().filter(|_| self.options.privileges);
        Ok(FileAttributes {
            owner: (
                Uid::from_raw(shift.outside(uid)?),
                Gid::from_raw(shift.outside(gid)?),
            ),
            mode: Mode::from(RawMode::try_from(header.mode().map_err(wrong)? & kept).expect("12 bits fit")),
            times: Timestamps {
                last_access: at,
                last_modification: at,
            },
            capability: capability.map(|value| shift.capability_outside(value)),
        })
    }

    fn place(
        &mut self,
        entry: &mut Entry<'_, impl Read>,
        kind: EntryType,
        mut before: ExtendedHeader,
    ) -> Result<(), CopyError> {
        let given = before
            .name
            .take()
            .unwrap_or_else(|| entry.path_bytes().into_owned());
        if before.size.is_some_and(|size| size != entry.size()) {
            return Err(CopyError::Format(format!(
                "the size of {} is only in a pax header, which is not supported: create the archive in GNU format",
                shown(&given)
            )));
        }
        let name = self.target.name(&given)?;
        let Some(last) = name.file_name().map(OsStr::to_owned) else {
            // Only the content of a folder is copied, so the destination folder keeps its own attributes.
            return Ok(());
        };
        let about = self.about(entry, &mut before)?;
        let folder = self.target.parent(&name)?;
        let failed = |e: Errno| refused(&name, e);
        let there = match rustix::fs::statat(&folder, &last, AtFlags::SYMLINK_NOFOLLOW) {
            Ok(stat) => Some(FileType::from_raw_mode(stat.st_mode) == FileType::Directory),
            Err(Errno::NOENT) => None,
            Err(error) => return Err(failed(error)),
        };
        let wrong = |rule| CopyError::Path {
            path: shown(name.as_os_str().as_bytes()),
            rule,
        };
        match (there, kind.is_dir()) {
            (Some(true), false) => {
                return Err(wrong(
                    "a folder with this name exists and a file cannot replace it",
                ));
            }
            (Some(false), true) => {
                return Err(wrong(
                    "a file with this name exists and a folder cannot replace it",
                ));
            }
            (Some(false), false) if !self.is_left_out(kind) => {
                rustix::fs::unlinkat(&folder, &last, AtFlags::empty()).map_err(failed)?;
            }
            (Some(_) | None, _) => {}
        }
        let link = || {
            let link = before
                .link
                .clone()
                .or_else(|| entry.link_name_bytes().map(|l| l.into_owned()));
            link.filter(|l| !l.is_empty() && l.len() <= NAME_MAX)
                .ok_or_else(|| wrong("the link has no target or its target is too long"))
        };
        match kind {
            EntryType::Directory => {
                if there.is_none() {
                    rustix::fs::mkdirat(&folder, &last, Mode::from(0o700)).map_err(failed)?;
                }
                let flags = OFlags::DIRECTORY | OFlags::RDONLY | OFlags::NOFOLLOW | OFlags::CLOEXEC;
                let made = rustix::fs::openat(&folder, &last, flags, Mode::empty()).map_err(failed)?;
                about.apply(made.as_fd()).map_err(failed)?;
                if self.folders.len() < FOLDERS_MAX {
                    self.folders.push((name, about.times));
                }
            }
            EntryType::Regular | EntryType::Continuous => {
                let flags =
                    OFlags::CREATE | OFlags::EXCL | OFlags::WRONLY | OFlags::NOFOLLOW | OFlags::CLOEXEC;
                let file = rustix::fs::openat(&folder, &last, flags, Mode::from(0o600)).map_err(failed)?;
                let mut file = std::fs::File::from(file);
                self.outcome.bytes +=
                    stdio::copy(entry, &mut file).map_err(io(format!("write {}", name.display())))?;
                about.apply(file.as_fd()).map_err(failed)?;
                if let Some(value) = &about.capability {
                    let _ = rustix::fs::fsetxattr(&file, "security.capability", value, XattrFlags::empty());
                }
            }
            EntryType::Symlink => {
                let target = link()?;
                rustix::fs::symlinkat(OsStr::from_bytes(&target), &folder, &last).map_err(failed)?;
                let (uid, gid) = about.owner;
                let nofollow = AtFlags::SYMLINK_NOFOLLOW;
                rustix::fs::chownat(&folder, &last, Some(uid), Some(gid), nofollow).map_err(failed)?;
                rustix::fs::utimensat(&folder, &last, &about.times, nofollow).map_err(failed)?;
            }
            EntryType::Link => {
                let target = self.target.name(&link()?)?;
                let Some(target_name) = target.file_name() else {
                    return Err(wrong(
                        "the archive contains a hard link to the destination folder itself",
                    ));
                };
                let from = self.target.parent(&target)?;
                // Links the name itself, not the target of a link.
                rustix::fs::linkat(&from, target_name, &folder, &last, AtFlags::empty()).map_err(failed)?;
            }
            _ if self.is_left_out(kind) => self.outcome.devices_left_out += 1,
            EntryType::Fifo => about
                .create_node(&folder, &last, FileType::Fifo, 0)
                .map_err(failed)?,
            EntryType::Char | EntryType::Block => {
                let header = entry.header();
                let number = |n: stdio::Result<Option<u32>>| {
                    n.ok()
                        .flatten()
                        .ok_or_else(|| wrong("the device file has no device number"))
                };
                let device =
                    rustix::fs::makedev(number(header.device_major())?, number(header.device_minor())?);
                let kind = if kind == EntryType::Block {
                    FileType::BlockDevice
                } else {
                    FileType::CharacterDevice
                };
                about.create_node(&folder, &last, kind, device).map_err(failed)?;
            }
            other => {
                return Err(CopyError::Format(format!(
                    "the file {} in the archive has the type {other:?}, which is not supported",
                    shown(&given)
                )));
            }
        }
        Ok(())
    }

    fn is_left_out(&self, kind: EntryType) -> bool {
        match kind {
            EntryType::Char | EntryType::Block => !(self.options.devices && system::CREATES_NODES),
            EntryType::Fifo => !system::CREATES_NODES,
            _ => false,
        }
    }

    /// Sets the modification times of the unpacked folders. This is the last step, because each new file in a folder
    /// changes the time of the folder.
    fn finish(&mut self) {
        for (name, times) in self.folders.iter().rev() {
            if let Ok(folder) = self.target.open(name, OFlags::RDONLY) {
                let _ = rustix::fs::futimens(&folder, times);
            }
        }
    }
}

impl FileAttributes {
    /// Sets owner, mode and times of an open file. Uses its descriptor and not its name, because another file may have
    /// the name by now.
    fn apply(&self, fd: BorrowedFd<'_>) -> rustix::io::Result<()> {
        let (uid, gid) = self.owner;
        rustix::fs::fchown(fd, Some(uid), Some(gid))?;
        // After the change of owner, because that clears the set-user-id bits.
        rustix::fs::fchmod(fd, self.mode)?;
        rustix::fs::futimens(fd, &self.times)
    }

    /// Creates a pipe or device file with these attributes.
    fn create_node(&self, folder: &OwnedFd, last: &OsStr, kind: FileType, device: Dev) -> Result<(), Errno> {
        system::create_node(folder, last, kind, device, |itself| {
            let (uid, gid) = self.owner;
            rustix::fs::chownat(rustix::fs::CWD, itself, Some(uid), Some(gid), AtFlags::empty())?;
            rustix::fs::chmodat(rustix::fs::CWD, itself, self.mode, AtFlags::empty())?;
            rustix::fs::utimensat(rustix::fs::CWD, itself, &self.times, AtFlags::empty())
        })
    }
}
