//! Opens paths below a root folder, which is the root of a container or of the host.

use std::ffi::OsString;
use std::fmt::Debug;
use std::io::Read;
use std::os::fd::{AsFd, BorrowedFd, OwnedFd};
use std::os::unix::ffi::{OsStrExt, OsStringExt};
use std::path::Path;

use rustix::fs::{FileType, Mode, OFlags, Stat};
use rustix::io::Errno;

use super::pack::OpenSource;
use super::placement::{Destination, Placement, Shape, choose_placement};
use super::shift::Shift;
use super::system::{self, FileHandle};
use super::unpack::{ContainerRoot, UnpackTarget};
use super::{CopyError, NAME_MAX, Resolve, io, shown};

/// Maximum size in bytes of a text file that is read as a whole, such as /etc/passwd.
const TEXT_MAX: u64 = 1 << 20;

/// A folder that paths start from: the root of a container or of this host.
#[derive(Debug)]
pub struct RootFolder {
    root: OwnedFd,
    resolve: Resolve,
    shift: Shift,
    /// Lock that prevents another copy from writing to the same container. It is released together with this value.
    _held: Option<Box<dyn Debug + Send + Sync>>,
}

/// A path that the user typed, and what its end means.
struct TypedPath<'p> {
    /// The path from the root, without `/` at either end; empty for the root itself.
    path: String,
    /// Whether the path ends with `/`, `/.` or `/..`, so that it must be a folder.
    slash: bool,
    /// Whether only the content of the folder is copied: the path ends with `/.` or `/..`, or is the root.
    contents: bool,
    /// The path as the user typed it, for messages.
    text: &'p str,
}

impl<'p> TypedPath<'p> {
    /// Parses a path that the user typed.
    ///
    /// # Errors
    /// [`CopyError::Path`] if the path is empty, too long, or leads above the root.
    fn parse(text: &'p str) -> Result<Self, CopyError> {
        let wrong = |rule| CopyError::Path {
            path: shown(text.as_bytes()),
            rule,
        };
        if text.is_empty() {
            return Err(wrong("the path is empty"));
        }
        if text.len() > NAME_MAX || text.contains('\0') {
            return Err(wrong("the path has more than 4096 bytes or contains a NUL byte"));
        }
        let mut depth = 0u32;
        for part in text.split('/') {
            match part {
                "" | "." => {}
                ".." => {
                    depth = depth
                        .checked_sub(1)
                        .ok_or_else(|| wrong("the path leads above the root folder: remove a \"..\""))?
                }
                _ => depth += 1,
            }
        }
        let parts: Vec<&str> = text.split('/').filter(|p| !matches!(*p, "" | ".")).collect();
        let last = text.rsplit('/').next().unwrap_or_default();
        Ok(Self {
            slash: matches!(last, "" | "." | ".."),
            // The name of the folder that `..` leads to is unknown, so only its content is copied.
            contents: matches!(last, "." | "..") || parts.is_empty(),
            path: parts.join("/"),
            text,
        })
    }

    fn name(&self) -> &str {
        self.path.rsplit('/').next().unwrap_or_default()
    }
}

/// Returns the root folder of this host, and `path` as an absolute path. The command line uses it for the local side of
/// a copy.
///
/// # Errors
/// If the working directory is unknown, the path is not UTF-8, or `/` cannot be opened.
pub fn local(path: &Path) -> Result<(RootFolder, String), CopyError> {
    let text = path.to_str().ok_or_else(|| CopyError::Path {
        path: shown(path.as_os_str().as_bytes()),
        rule: "the path is not valid UTF-8",
    })?;
    let here = std::env::current_dir().map_err(io("find the working directory"))?;
    let whole = if path.is_absolute() {
        text.to_owned()
    } else {
        // Joined as text, because `Path::join` would lose the `/.` at the end, which has a meaning here.
        format!("{}/{text}", here.display())
    };
    let flags = system::HOLD | OFlags::DIRECTORY | OFlags::CLOEXEC;
    let root = rustix::fs::open("/", flags, Mode::empty()).map_err(io("open /"))?;
    let resolve = Resolve::Anywhere;
    let tree = RootFolder {
        root,
        resolve,
        shift: Shift(0),
        _held: None,
    };
    Ok((tree, whole))
}

impl RootFolder {
    /// Uses an open folder as the root of paths, such as the root folder of a container. No link leads out of it.
    #[cfg(target_os = "linux")]
    pub fn new(root: OwnedFd) -> Self {
        Self {
            root,
            resolve: Resolve::InRoot,
            shift: Shift(0),
            _held: None,
        }
    }

    /// Declares that the container has only the IDs below `shift`, and that this process sees each higher by it. Archives and
    /// options have the IDs of the container. 0 changes nothing.
    pub fn shifted(mut self, shift: u32) -> Self {
        self.shift = Shift(shift);
        self
    }

    /// Keeps a lock until this value is dropped.
    pub fn holding(mut self, lock: impl Debug + Send + Sync + 'static) -> Self {
        self._held = Some(Box::new(lock));
        self
    }

    fn open_folder(&self, path: &str) -> Result<OwnedFd, Errno> {
        let path = if path.is_empty() { "." } else { path };
        system::open_folder(&self.root, Path::new(path), system::HOLD, self.resolve)
    }

    fn found(&self, typed: &TypedPath<'_>, follow: bool) -> Result<(FileHandle, Stat), CopyError> {
        let path = if typed.path.is_empty() { "." } else { &typed.path };
        let fd =
            FileHandle::find(&self.root, path, follow, self.resolve).map_err(|e| refused(typed.text, e))?;
        let stat = fd.stat().map_err(io(format!(
            "read the attributes of {}",
            shown(typed.text.as_bytes())
        )))?;
        Ok((fd, stat))
    }

    /// Reads a small text file of the container or host; `None` if there is no regular file at the path.
    pub fn text(&self, path: &str) -> Option<String> {
        let (fd, stat) = self.found(&TypedPath::parse(path).ok()?, true).ok()?;
        let regular = FileType::from_raw_mode(stat.st_mode) == FileType::RegularFile;
        let file = std::fs::File::from(regular.then(|| fd.open(OFlags::RDONLY))?.ok()?);
        std::io::read_to_string(file.take(TEXT_MAX)).ok()
    }

    /// Opens the file or folder that a copy reads. If the path is a symbolic link, `follow` selects its target instead
    /// of the link.
    ///
    /// # Errors
    /// [`CopyError::Path`] and [`CopyError::Missing`].
    pub fn source(&self, path: &str, follow: bool) -> Result<OpenSource, CopyError> {
        let typed = TypedPath::parse(path)?;
        let (fd, stat) = self.found(&typed, follow || typed.slash)?;
        let folder = FileType::from_raw_mode(stat.st_mode) == FileType::Directory;
        if typed.slash && !folder {
            return Err(CopyError::Path {
                path: shown(path.as_bytes()),
                rule: "the path ends with / but is not a folder",
            });
        }
        let shape = Shape {
            folder,
            contents: folder && typed.contents,
        };
        let name = if shape.contents { "." } else { typed.name() };
        let root = self.root.try_clone().map_err(io("open the root folder"))?;
        OpenSource::new(root, fd, stat, shape, name.into(), self.shift)
    }

    /// Opens the folder into which a copy is written, and decides the name of the copy there. `path` is the destination
    /// path, and `source` describes what is copied.
    ///
    /// # Errors
    /// [`CopyError::Path`]; [`CopyError::Missing`] if the parent folder does not exist; [`CopyError::Place`].
    pub fn target(&self, path: &str, source: Shape) -> Result<UnpackTarget, CopyError> {
        let typed = TypedPath::parse(path)?;
        let (kind, there) = match self.open_folder(&typed.path) {
            Ok(fd) => (Destination::Folder, Some(fd)),
            Err(Errno::NOENT) => (Destination::Nothing, None),
            // This fails if an earlier part of the path is not a folder.
            Err(Errno::NOTDIR) => self.found(&typed, true).map(|_| (Destination::Other, None))?,
            Err(error) => return Err(refused(path, error)),
        };
        let how = choose_placement(source, kind, typed.slash)?;
        let (folder, at, rename) = match (how, there) {
            (Placement::Into, Some(fd)) => (fd, typed.path.as_str(), None),
            (Placement::Contents, Some(fd)) => (fd, typed.path.as_str(), Some(OsString::new())),
            (Placement::As, _) | (Placement::Into | Placement::Contents, None) => {
                let above = typed.path.rsplit_once('/').map_or("", |(above, _)| above);
                let fd = self.open_folder(above).map_err(|e| match e {
                    Errno::NOENT => CopyError::Missing {
                        path: format!("the parent folder of {}", shown(path.as_bytes())),
                    },
                    e => refused(path, e),
                })?;
                (fd, above, Some(OsString::from_vec(typed.name().into())))
            }
        };
        self.into(folder, at, rename)
    }

    /// Opens the destination folder for an archive whose files keep their names.
    ///
    /// # Errors
    /// [`CopyError::Path`] if the path is not a folder; [`CopyError::Missing`].
    pub fn folder(&self, path: &str) -> Result<UnpackTarget, CopyError> {
        let typed = TypedPath::parse(path)?;
        let fd = self.open_folder(&typed.path).map_err(|e| refused(path, e))?;
        self.into(fd, &typed.path, None)
    }

    fn into(&self, folder: OwnedFd, path: &str, rename: Option<OsString>) -> Result<UnpackTarget, CopyError> {
        let what = || format!("open the folder {}", shown(path.as_bytes()));
        let same = |a: BorrowedFd<'_>, b: BorrowedFd<'_>| -> rustix::io::Result<bool> {
            let (a, b) = (rustix::fs::fstat(a)?, rustix::fs::fstat(b)?);
            Ok((a.st_dev, a.st_ino) == (b.st_dev, b.st_ino))
        };
        let whole = same(folder.as_fd(), self.root.as_fd()).map_err(io(what()))?;
        // In a container, a link may lead anywhere inside it. On the host, links must stay in the destination folder.
        let resolve = if whole { Resolve::InRoot } else { Resolve::Beneath };
        let container = if self.resolve == Resolve::InRoot && !whole {
            Some(ContainerRoot {
                root: self.root.try_clone().map_err(io(what()))?,
                resolve: Resolve::InRoot,
                destination: path.into(),
            })
        } else {
            None
        };
        Ok(UnpackTarget::new(folder, resolve, rename, container, self.shift))
    }
}

fn refused(path: &str, error: Errno) -> CopyError {
    let path = shown(path.as_bytes());
    match error {
        Errno::NOENT => CopyError::Missing { path },
        Errno::LOOP => CopyError::Path {
            path,
            rule: "the path contains a circular link or a link to files of another process",
        },
        Errno::NOTDIR => CopyError::Path {
            path,
            rule: "a part of the path is not a folder",
        },
        Errno::XDEV => CopyError::Path {
            path,
            rule: "a link in the path leads out of the folder",
        },
        Errno::NAMETOOLONG => CopyError::Path {
            path,
            rule: "a file or folder name in the path is too long",
        },
        error => CopyError::Io {
            what: format!("open {path}"),
            source: error.into(),
        },
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn paths_say_whether_a_folder_or_its_contents_are_meant() {
        for (text, path, slash, contents) in [
            ("/a/b", "a/b", false, false),
            ("a//b/", "a/b", true, false),
            ("/a/.", "a", true, true),
            ("/", "", true, true),
            ("/a/../b", "a/../b", false, false),
            ("/a/b/..", "a/b/..", true, true),
        ] {
            let typed = TypedPath::parse(text).unwrap();
            assert_eq!(
                (typed.path.as_str(), typed.slash, typed.contents),
                (path, slash, contents),
                "{text}"
            );
        }
    }

    #[test]
    fn paths_above_the_root_are_refused() {
        for text in ["/../../etc/shadow", "..", "a/../../b", "", "/a\0b"] {
            assert!(
                matches!(TypedPath::parse(text), Err(CopyError::Path { .. })),
                "{text:?}"
            );
        }
        assert!(
            TypedPath::parse(&"a/".repeat(2049)).is_err(),
            "longer than any path"
        );
    }
}
