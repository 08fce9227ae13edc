//! The user's machine: its folders, variables and files.

use std::collections::BTreeMap;
use std::fs;
use std::io::{self, ErrorKind, Read};
use std::os::unix::fs::MetadataExt;
use std::path::Path;
use std::sync::{Arc, Mutex, PoisonError};

use deploy::{EntryKind, Files, FolderEntry, ReadError};
use model::spec::StackOrigin;

use super::render::{OwnPrograms, RenderCall, Renderer};
use crate::stack::frontend::StackError;

/// The place where a project is read.
pub struct Machine {
    /// What the machine is. A deploy turns [`StackOrigin::Outside`] into the node, if the daemon runs on this machine.
    pub origin: StackOrigin,
    /// The absolute working folder.
    pub folder: String,
    /// The home folder of the user, for `~`.
    pub home: String,
    /// The variables of the shell.
    pub vars: BTreeMap<String, String>,
    /// The files.
    pub files: Box<dyn Files + Send + Sync>,
    /// Renders charts and kustomizations; absent: the machine runs no programs.
    pub renderer: Option<Box<dyn Renderer + Send + Sync>>,
}

impl Machine {
    /// Returns the machine of this process.
    ///
    /// # Errors
    /// The working folder is gone, or its path is no text.
    pub fn of_process() -> Result<Self, StackError> {
        let refuse = |why: String| StackError::Refused(format!("find the working folder: {why}"));
        let folder = std::env::current_dir().map_err(|e| refuse(e.to_string()))?;
        let folder =
            (folder.to_str()).ok_or_else(|| refuse(format!("{} is no UTF-8 text", folder.display())))?;
        let vars: BTreeMap<String, String> = std::env::vars_os()
            .filter_map(|(name, value)| Some((name.into_string().ok()?, value.into_string().ok()?)))
            .collect();
        let host = rustix::system::uname().nodename().to_string_lossy().into_owned();
        Ok(Self {
            origin: StackOrigin::Outside { host },
            folder: folder.to_owned(),
            home: vars.get("HOME").cloned().unwrap_or_default(),
            vars,
            files: Box::new(Disk),
            renderer: Some(Box::new(OwnPrograms)),
        })
    }

    pub(crate) fn is_commit(&self) -> bool {
        matches!(self.origin, StackOrigin::Commit { .. })
    }

    /// Runs `helm` or `kubectl`. An error has the cause.
    pub(crate) fn render(&self, call: &RenderCall) -> Result<Vec<u8>, String> {
        let renderer = self
            .renderer
            .as_ref()
            .ok_or("the console runs no programs: use `rswarm up`")?;
        renderer.render(call).map_err(|why| why.to_string())
    }

    /// A path for messages. The reader of those about a commit has no working folder, so it begins at the root of the repository.
    pub(crate) fn shown(&self, name: &str) -> String {
        let StackOrigin::Commit { path, .. } = &self.origin else {
            return name.to_owned();
        };
        let parts = path.split('/').chain(name.split('/'));
        let parts = Vec::from_iter(parts.filter(|part| !matches!(*part, "" | ".")));
        if parts.is_empty() {
            return "the root of the repository".into();
        }
        parts.join("/")
    }

    /// Makes a path of the command line absolute.
    pub fn path(&self, name: &str) -> String {
        let path: std::path::PathBuf = Path::new(&self.folder).join(name).components().collect();
        path.display().to_string()
    }

    /// Whether a file has this path. An unreadable file counts, so that reading it names the cause.
    pub(crate) fn has_file(&self, name: &str) -> bool {
        let path = self.path(name);
        // Opening a named pipe would take the data from its writer.
        let is_special = (self.files.entry(&path)).is_ok_and(|entry| entry.kind == EntryKind::Other);
        is_special
            || !matches!(
                self.files.read(&path, 0),
                Err(ReadError::Missing | ReadError::IsFolder | ReadError::IsNoFolder)
            )
    }
}

/// The files of this machine.
pub struct Disk;

pub(super) fn read_error(error: io::Error) -> ReadError {
    match error.kind() {
        ErrorKind::NotFound => ReadError::Missing,
        ErrorKind::IsADirectory => ReadError::IsFolder,
        ErrorKind::NotADirectory => ReadError::IsNoFolder,
        _ => ReadError::Other(error.to_string()),
    }
}

impl Files for Disk {
    fn read(&self, path: &str, max: usize) -> Result<Vec<u8>, ReadError> {
        let file = fs::File::open(path).map_err(read_error)?;
        let mut bytes = Vec::new();
        (file.take(max as u64 + 1).read_to_end(&mut bytes)).map_err(read_error)?;
        if bytes.len() > max {
            return Err(ReadError::TooLarge(max));
        }
        Ok(bytes)
    }

    fn list(&self, path: &str) -> Result<Vec<FolderEntry>, ReadError> {
        let entries = fs::read_dir(path).map_err(read_error)?;
        let entries = entries.map(|found| entry(&found.map_err(read_error)?.path()));
        let mut entries = entries.collect::<Result<Vec<_>, _>>()?;
        entries.sort_by(|a, b| a.name.cmp(&b.name));
        Ok(entries)
    }

    fn entry(&self, path: &str) -> Result<FolderEntry, ReadError> {
        entry(Path::new(path))
    }
}

/// As [`Disk`], but it keeps what can be read only once, such as `/dev/stdin`. Its clones share that.
#[derive(Clone, Default)]
pub(crate) struct DiskWithPipes(Arc<Mutex<BTreeMap<String, Vec<u8>>>>);

impl Files for DiskWithPipes {
    fn read(&self, path: &str, max: usize) -> Result<Vec<u8>, ReadError> {
        let mut kept = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        if let Some(bytes) = kept.get(path) {
            return (bytes.len() <= max)
                .then(|| bytes.clone())
                .ok_or(ReadError::TooLarge(max));
        }
        let bytes = Disk.read(path, max)?;
        if path.starts_with("/dev/") || !Path::new(path).is_file() {
            kept.insert(path.to_owned(), bytes.clone());
        }
        Ok(bytes)
    }

    fn list(&self, path: &str) -> Result<Vec<FolderEntry>, ReadError> {
        Disk.list(path)
    }

    fn entry(&self, path: &str) -> Result<FolderEntry, ReadError> {
        Disk.entry(path)
    }
}

fn entry(path: &Path) -> Result<FolderEntry, ReadError> {
    let meta = fs::symlink_metadata(path).map_err(read_error)?;
    let name = path.file_name().unwrap_or_default();
    Ok(FolderEntry {
        name: name.to_string_lossy().into_owned(),
        kind: match name.to_str() {
            Some(_) if meta.is_file() => EntryKind::File,
            Some(_) if meta.is_dir() => EntryKind::Folder,
            Some(_) | None => EntryKind::Other,
        },
        mode: meta.mode() & 0o7777,
        uid: meta.uid(),
        gid: meta.gid(),
    })
}
