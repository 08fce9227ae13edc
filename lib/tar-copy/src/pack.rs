//! Packs a file or folder into a tar archive.

use std::collections::BTreeMap;
use std::io::{Read, Write};
use std::os::fd::OwnedFd;

use rustix::fs::{Dev, Dir, FileType, OFlags, Stat};
use tar::{Builder, EntryType, Header};

use super::placement::Shape;
use super::shift::Shift;
use super::system::FileHandle;
use super::{CopyError, ENTRIES_MAX, NAME_MAX, io, shown};

/// Maximum depth of nested folders in one copy. The copy keeps file descriptors open for each level.
const DEPTH_MAX: usize = 256;
/// Maximum number of files with several hard links whose names a copy remembers, so that it sends their content only
/// once. For further files, the copy sends the content again for each name.
const LINKS_MAX: usize = 65_536;
/// Maximum size of an extended attribute in the tar (the limit of the kernel).
const ATTRIBUTE_MAX: usize = 64 << 10;
/// Extended attribute that stores the capabilities of a program file. Besides owner and mode, only this attribute
/// decides about the privileges of a program.
const CAPABILITY: &str = "security.capability";

/// The opened file or folder that a copy reads.
#[derive(Debug)]
pub struct OpenSource {
    fd: FileHandle,
    /// The root folder. The mounts of a container that does not run exist only while this is open.
    _root: OwnedFd,
    stat: Stat,
    shift: Shift,
    /// Whether the source is a file, a folder, or only the content of a folder.
    pub shape: Shape,
    /// Name of the source in the archive; `.` if only the content of a folder is copied. If it is empty, the archive has no entry for the
    /// folder itself, and the names of its files begin without a path.
    pub name: String,
}

struct OpenFolder {
    fd: OwnedFd,
    dir: Dir,
    /// Length of the path of this folder in bytes. The path of each file in the folder begins with it.
    length: usize,
}

struct Packer<W: Write> {
    out: Builder<W>,
    entries: u64,
    shift: Shift,
    /// The first name of each file that has several hard links, by device and inode.
    names: BTreeMap<(Dev, u64), Vec<u8>>,
}

impl OpenSource {
    pub(super) fn new(
        root: OwnedFd,
        fd: FileHandle,
        stat: Stat,
        shape: Shape,
        name: String,
        shift: Shift,
    ) -> Result<Self, CopyError> {
        if fd.is_kernel_file() {
            return Err(CopyError::Path {
                path: shown(name.as_bytes()),
                rule: "files of /proc and /sys cannot be copied: read them with `rswarm exec`",
            });
        }
        Ok(Self {
            fd,
            _root: root,
            stat,
            shift,
            shape,
            name,
        })
    }

    /// Size of the file in bytes; 0 for a folder.
    pub fn size(&self) -> u64 {
        if self.shape.folder {
            0
        } else {
            u64::try_from(self.stat.st_size).unwrap_or(0)
        }
    }

    /// Type and permission bits (stat(2)).
    pub fn mode(&self) -> u32 {
        self.stat.st_mode.into()
    }

    /// User and group ID of the owner.
    pub fn owner(&self) -> (u32, u32) {
        (
            self.shift.inside(self.stat.st_uid),
            self.shift.inside(self.stat.st_gid),
        )
    }

    /// Time of the last change of the content, in nanoseconds since 1970.
    pub fn modified_ns(&self) -> u64 {
        let seconds = u64::try_from(self.stat.st_mtime).unwrap_or(0);
        let rest = u64::try_from(self.stat.st_mtime_nsec).unwrap_or(0);
        seconds.saturating_mul(1_000_000_000).saturating_add(rest)
    }

    /// Target of a symbolic link; empty for other files.
    pub fn link(&self) -> String {
        let target = self.fd.link();
        target.map_or_else(|_| String::new(), |t| t.to_string_lossy().into_owned())
    }

    /// Writes the file or folder as a tar archive. Sockets and the files of /proc and /sys are left out.
    ///
    /// If a file shrinks during the copy, zeros fill the missing bytes. If a file grows, it is cut at its original
    /// size.
    ///
    /// # Errors
    /// [`CopyError::Limit`] if the source has too many entries or too deeply nested folders; [`CopyError::Io`].
    pub fn pack<W: Write>(self, out: W) -> Result<(), CopyError> {
        let mut packer = Packer {
            out: Builder::new(out),
            entries: 0,
            shift: self.shift,
            names: BTreeMap::new(),
        };
        let mut path = self.name.into_bytes();
        let mut levels: Vec<OpenFolder> = Vec::new();
        if !path.is_empty() {
            packer.put(&path, &self.fd, &self.stat)?;
        }
        if self.shape.folder {
            levels.push(enter(&path, self.fd)?);
        }
        while let Some(level) = levels.last_mut() {
            path.truncate(level.length);
            let Some(entry) = level.dir.read() else {
                levels.pop();
                continue;
            };
            let entry = entry.map_err(io(format!("read the folder {}", shown(&path))))?;
            let name = entry.file_name();
            if matches!(name.to_bytes(), b"." | b"..") {
                continue;
            }
            if !path.is_empty() {
                path.push(b'/');
            }
            path.extend_from_slice(name.to_bytes());
            let child =
                FileHandle::child(&level.fd, name).map_err(|e| io(format!("open {}", shown(&path)))(e))?;
            let Some(child) = child else {
                // The file was removed after the folder was listed.
                continue;
            };
            let stat = child
                .stat()
                .map_err(io(format!("read the attributes of {}", shown(&path))))?;
            packer.put(&path, &child, &stat)?;
            if FileType::from_raw_mode(stat.st_mode) == FileType::Directory && !child.is_kernel_file() {
                if levels.len() >= DEPTH_MAX {
                    let deep = format!(
                        "{} lies in more than {DEPTH_MAX} nested folders: copy its parts separately",
                        shown(&path)
                    );
                    return Err(CopyError::Limit(deep));
                }
                levels.push(enter(&path, child)?);
            }
        }
        packer.out.finish().map_err(io("write the end of the archive"))
    }
}

fn enter(path: &[u8], fd: FileHandle) -> Result<OpenFolder, CopyError> {
    let what = || format!("read the folder {}", shown(path));
    let fd = fd.open(OFlags::RDONLY | OFlags::DIRECTORY).map_err(io(what()))?;
    Ok(OpenFolder {
        dir: Dir::read_from(&fd).map_err(io(what()))?,
        fd,
        length: path.len(),
    })
}

impl<W: Write> Packer<W> {
    fn put(&mut self, path: &[u8], fd: &FileHandle, stat: &Stat) -> Result<(), CopyError> {
        self.entries += 1;
        if self.entries > ENTRIES_MAX {
            return Err(CopyError::Limit(format!(
                "the source has more than {ENTRIES_MAX} files: copy its folders separately"
            )));
        }
        if path.len() > NAME_MAX {
            return Err(CopyError::Limit(format!(
                "the path that begins with {} has more than {NAME_MAX} bytes",
                shown(path)
            )));
        }
        let mut header = header(stat, self.shift);
        let kind = FileType::from_raw_mode(stat.st_mode);
        if kind != FileType::Directory && stat.st_nlink > 1 {
            let identity = (stat.st_dev, stat.st_ino);
            if let Some(first) = self.names.get(&identity).cloned() {
                header.set_entry_type(EntryType::Link);
                return self.write(header, path, &first, std::io::empty(), 0);
            }
            if self.names.len() < LINKS_MAX {
                self.names.insert(identity, path.to_vec());
            }
        }
        match kind {
            FileType::RegularFile => {
                header.set_entry_type(EntryType::Regular);
                let flags = OFlags::RDONLY | OFlags::NONBLOCK | OFlags::NOCTTY;
                let file = fd.open(flags).map_err(io(format!("open {}", shown(path))))?;
                self.attributes(&file)?;
                let size = u64::try_from(stat.st_size).unwrap_or(0);
                let data = Exact {
                    file: std::fs::File::from(file),
                    left: size,
                };
                self.write(header, path, &[], data, size)
            }
            FileType::Directory => {
                header.set_entry_type(EntryType::Directory);
                let mut name = path.to_vec();
                name.push(b'/');
                self.write(header, &name, &[], std::io::empty(), 0)
            }
            FileType::Symlink => {
                header.set_entry_type(EntryType::Symlink);
                let target = fd.link();
                let target = target.map_err(io(format!("read the link {}", shown(path))))?;
                self.write(header, path, target.as_bytes(), std::io::empty(), 0)
            }
            FileType::Fifo => {
                header.set_entry_type(EntryType::Fifo);
                self.write(header, path, &[], std::io::empty(), 0)
            }
            FileType::CharacterDevice | FileType::BlockDevice => {
                let block = kind == FileType::BlockDevice;
                header.set_entry_type(if block { EntryType::Block } else { EntryType::Char });
                let number = |n: std::io::Result<()>| {
                    n.map_err(io(format!(
                        "write the device number of {} to the archive",
                        shown(path)
                    )))
                };
                number(header.set_device_major(rustix::fs::major(stat.st_rdev)))?;
                number(header.set_device_minor(rustix::fs::minor(stat.st_rdev)))?;
                self.write(header, path, &[], std::io::empty(), 0)
            }
            // A socket is useless without the process that listens on it.
            FileType::Socket | FileType::Unknown => Ok(()),
        }
    }

    /// Writes the capabilities of a program file as an extension header, because the normal tar header has no field for
    /// them.
    fn attributes(&mut self, file: &OwnedFd) -> Result<(), CopyError> {
        let mut value = vec![0u8; ATTRIBUTE_MAX];
        match rustix::fs::fgetxattr(file, CAPABILITY, value.as_mut_slice()) {
            Ok(length @ 1..) => {
                value.truncate(length);
                let value = self.shift.capability_inside(value);
                let key = format!("SCHILY.xattr.{CAPABILITY}");
                let pair = [(key.as_str(), value.as_slice())];
                self.out
                    .append_pax_extensions(pair)
                    .map_err(io("write the capabilities of a program to the archive"))
            }
            // Most files have no capabilities, and some file systems do not support them.
            Ok(_) | Err(_) => Ok(()),
        }
    }

    /// Writes one file to the archive. A path or link target that is too long for the header is written as an extra
    /// entry before the file, as in GNU tar.
    fn write(
        &mut self,
        mut header: Header,
        path: &[u8],
        link: &[u8],
        data: impl Read,
        size: u64,
    ) -> Result<(), CopyError> {
        let what = || format!("write {} to the tar", shown(path));
        for (bytes, kind) in [(path, EntryType::GNULongName), (link, EntryType::GNULongLink)] {
            let field = header.as_old_mut();
            let field = if kind == EntryType::GNULongName {
                &mut field.name
            } else {
                &mut field.linkname
            };
            let fits = bytes.len().min(field.len() - 1);
            field[..fits].copy_from_slice(&bytes[..fits]);
            if fits < bytes.len() {
                let mut long = Header::new_gnu();
                long.as_old_mut().name[..13].copy_from_slice(b"././@LongLink");
                long.set_entry_type(kind);
                long.set_size(bytes.len() as u64 + 1);
                long.set_mode(0o644);
                long.set_cksum();
                let text = bytes.chain(&b"\0"[..]);
                self.out.append(&long, text).map_err(io(what()))?;
            }
        }
        header.set_size(size);
        header.set_cksum();
        self.out.append(&header, data).map_err(io(what()))
    }
}

fn header(stat: &Stat, shift: Shift) -> Header {
    let mut header = Header::new_gnu();
    header.set_mode(u32::from(stat.st_mode) & 0o7777);
    header.set_uid(shift.inside(stat.st_uid).into());
    header.set_gid(shift.inside(stat.st_gid).into());
    header.set_mtime(u64::try_from(stat.st_mtime).unwrap_or(0));
    header
}

/// Reads exactly as many bytes of a file as its tar header announces, even if the size of the file changes.
struct Exact {
    file: std::fs::File,
    left: u64,
}

impl Read for Exact {
    fn read(&mut self, buffer: &mut [u8]) -> std::io::Result<usize> {
        let most = buffer.len().min(usize::try_from(self.left).unwrap_or(usize::MAX));
        if most == 0 {
            return Ok(0);
        }
        let read = match self.file.read(&mut buffer[..most])? {
            0 => {
                buffer[..most].fill(0);
                most
            }
            read => read,
        };
        self.left -= read as u64;
        Ok(read)
    }
}
