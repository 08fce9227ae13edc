//! The files of containers below `--root`: one folder for each, with its record and a copy of its configuration.

use std::collections::BTreeMap;
use std::fs;
use std::io;
use std::os::fd::AsRawFd;
use std::os::unix::fs::DirBuilderExt;
use std::path::{Path, PathBuf};

use serde::{Deserialize, Serialize};
use serde_json::{Value, json};

use super::error::OciError;
use super::spec::{self, CONFIG, Config};
use crate::resources::freezer;
use crate::resources::limits::CgroupPlan;
use crate::state::state_dir;

/// Maximum length of an ID. It is the name of a folder.
const ID_MAX: usize = 255;
/// Name of the file with the record of a container.
const RECORD: &str = "state.json";
/// Name of the socket that a created container listens on until it is started.
pub(super) const START: &str = "start.sock";

/// What is known about a container. The file is replaced as a whole.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub(super) struct Record {
    pub(super) id: String,
    pub(super) oci_version: String,
    /// Absolute path of the bundle.
    pub(super) bundle: PathBuf,
    pub(super) rootfs: PathBuf,
    /// Creation time as in RFC 3339.
    pub(super) created: String,
    pub(super) annotations: BTreeMap<String, String>,
    /// User on the host that has created the container.
    pub(super) owner: u32,
    pub(super) cgroups: CgroupPlan,
    /// ID of the boot in which the processes are valid.
    pub(super) boot: String,
    /// The process that creates the container, while `init` is `None`.
    pub(super) creator: ProcessId,
    /// The first process of the container.
    pub(super) init: Option<ProcessId>,
}

/// PID and start time of a process, which together belong to no other process.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct ProcessId {
    pub(super) pid: u32,
    pub(super) start: u64,
}

impl ProcessId {
    /// Looks up the start time of a process that is running now.
    pub(super) fn of(pid: u32) -> Self {
        Self {
            pid,
            start: state_dir::start_time(pid).unwrap_or(0),
        }
    }

    pub(super) fn is_alive(self) -> bool {
        state_dir::alive(self.pid, self.start)
    }
}

/// The states of a container in the specification.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Status {
    Creating,
    Created,
    Running,
    Paused,
    Stopped,
}

impl Status {
    pub(super) const fn name(self) -> &'static str {
        match self {
            Self::Creating => "creating",
            Self::Created => "created",
            Self::Running => "running",
            Self::Paused => "paused",
            Self::Stopped => "stopped",
        }
    }
}

/// A container that exists.
#[derive(Debug, Clone)]
pub(super) struct Container {
    pub(super) folder: PathBuf,
    pub(super) record: Record,
}

/// The state of a container. Its JSON has the fields of runc in the same order, because scripts rely on it.
#[derive(Debug, Clone, Serialize)]
#[serde(rename_all = "camelCase")]
pub struct ContainerState {
    /// Version of the specification in `config.json`.
    pub oci_version: String,
    /// The ID of the container.
    pub id: String,
    /// PID of the first process on the host; 0 if it is not running.
    pub pid: u32,
    /// `creating`, `created`, `running`, `paused` or `stopped`.
    pub status: &'static str,
    /// Absolute path of the bundle.
    pub bundle: PathBuf,
    /// Absolute path of the root file system.
    pub rootfs: PathBuf,
    /// Creation time as in RFC 3339.
    pub created: String,
    /// Annotations from `config.json`.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub annotations: BTreeMap<String, String>,
    /// Name of the user on the host that has created the container.
    pub owner: String,
}

/// All containers below one `--root`.
#[derive(Debug, Clone)]
pub struct Store {
    root: PathBuf,
}

impl Store {
    /// Uses the containers in a folder, which is created with the first container.
    pub fn new(root: PathBuf) -> Self {
        Self { root }
    }

    /// Returns the folder of all containers.
    pub fn root(&self) -> &Path {
        &self.root
    }

    fn folder(&self, id: &str) -> Result<PathBuf, OciError> {
        let is_valid = |c: char| c.is_ascii_alphanumeric() || "_+-.".contains(c);
        if id.is_empty() || id.len() > ID_MAX || id == "." || id == ".." || !id.chars().all(is_valid) {
            return Err(format!(
                "invalid container ID format: \"{id}\": use up to {ID_MAX} letters, digits and the characters _ + - ."
            )
            .into());
        }
        Ok(self.root.join(id))
    }

    /// Creates the folder of a new container.
    ///
    /// # Errors
    /// [`OciError`] if the ID is invalid or in use.
    pub(super) fn add(&self, id: &str) -> Result<PathBuf, OciError> {
        let folder = self.folder(id)?;
        let what = |e| format!("cannot create the folder {}: {e}", folder.display());
        fs::DirBuilder::new()
            .mode(0o700)
            .recursive(true)
            .create(&self.root)
            .map_err(what)?;
        match fs::DirBuilder::new().mode(0o711).create(&folder) {
            Err(e) if e.kind() == io::ErrorKind::AlreadyExists => Err(format!(
                "container with given ID already exists: {id}: delete it first, or use another ID"
            )
            .into()),
            made => made.map(|()| folder.clone()).map_err(|e| what(e).into()),
        }
    }

    /// Finds a container.
    ///
    /// # Errors
    /// [`OciError`] if it does not exist.
    pub(super) fn find(&self, id: &str) -> Result<Container, OciError> {
        let folder = self.folder(id)?;
        let record = state_dir::load(&folder, RECORD).map_err(|_| {
            format!(
                "the file {} is damaged: use `delete --force`",
                folder.join(RECORD).display()
            )
        })?;
        let record = record.ok_or_else(|| OciError::missing(id))?;
        Ok(Container { folder, record })
    }

    /// Returns the folder of a container whose record exists, but cannot be read.
    pub(super) fn damaged_folder(&self, id: &str) -> Option<PathBuf> {
        let folder = self.folder(id).ok()?;
        state_dir::load::<Record>(&folder, RECORD)
            .is_err()
            .then_some(folder)
    }

    /// Removes the folder of a container without a record, which a killed `create` leaves. Returns whether it existed.
    pub(super) fn remove_remains(&self, id: &str) -> Result<bool, OciError> {
        let folder = self.folder(id)?;
        let is_empty = folder.exists() && !folder.join(RECORD).exists();
        Ok(is_empty && fs::remove_dir_all(&folder).is_ok())
    }

    /// Returns the states of all containers, sorted by their IDs.
    ///
    /// # Errors
    /// [`OciError`] if the folder cannot be read.
    pub fn list(&self) -> Result<Vec<ContainerState>, OciError> {
        let entries = fs::read_dir(&self.root)
            .map_err(|e| format!("cannot read the containers in {}: {e}", self.root.display()))?;
        let mut ids: Vec<String> = entries
            .flatten()
            .filter_map(|entry| entry.file_name().into_string().ok())
            .collect();
        ids.sort_unstable();
        let found = ids.iter().filter_map(|id| self.find(id).ok());
        Ok(found.map(|container| container.state()).collect())
    }

    /// Returns the state of a container.
    ///
    /// # Errors
    /// [`OciError`] if it does not exist.
    pub fn state(&self, id: &str) -> Result<ContainerState, OciError> {
        Ok(self.find(id)?.state())
    }
}

impl Container {
    /// Writes the record of the container.
    pub(super) fn save(&self) -> Result<(), OciError> {
        state_dir::write(&self.folder, RECORD, &self.record, false).map_err(|e| {
            format!(
                "cannot write the state of the container to {}: {e}",
                self.folder.display()
            )
            .into()
        })
    }

    /// Returns the first process of the container if it is running.
    pub(super) fn init(&self) -> Option<ProcessId> {
        let is_valid = self.record.boot == state_dir::boot_id();
        self.record.init.filter(|init| is_valid && init.is_alive())
    }

    pub(super) fn status(&self) -> Status {
        if self.record.init.is_none()
            && self.record.boot == state_dir::boot_id()
            && self.record.creator.is_alive()
        {
            return Status::Creating;
        }
        match self.init() {
            None => Status::Stopped,
            Some(_) if freezer::is_frozen(&self.record.cgroups) => Status::Paused,
            Some(_) if self.folder.join(START).exists() => Status::Created,
            Some(_) => Status::Running,
        }
    }

    /// Returns the configuration with which the container was created.
    pub(super) fn config(&self) -> Result<Config, OciError> {
        let path = self.folder.join(CONFIG);
        let text = fs::read(&path).map_err(|e| format!("cannot read {}: {e}", path.display()))?;
        Ok(spec::parse(&text).map_err(|e| format!("cannot read {}: {e}", path.display()))?)
    }

    fn state(&self) -> ContainerState {
        let record = self.record.clone();
        ContainerState {
            oci_version: record.oci_version,
            id: record.id,
            pid: self.init().map_or(0, |init| init.pid),
            status: self.status().name(),
            bundle: record.bundle,
            rootfs: record.rootfs,
            created: record.created,
            annotations: record.annotations,
            owner: owner_name(record.owner),
        }
    }

    /// Returns the state that hooks read from their standard input. `pid` is the first process as the hook sees it.
    pub(super) fn state_for_hooks(&self, status: Status, pid: u32) -> Value {
        let record = &self.record;
        json!({
            "ociVersion": record.oci_version,
            "id": record.id,
            "status": status.name(),
            "pid": pid,
            "bundle": record.bundle,
            "annotations": record.annotations,
        })
    }
}

/// Returns the name of a user of the host, or its number as text.
fn owner_name(uid: u32) -> String {
    let passwd = fs::read_to_string("/etc/passwd").unwrap_or_default();
    let number = uid.to_string();
    let found = passwd.lines().find_map(|line| {
        let mut fields = line.split(':');
        let name = fields.next()?;
        (fields.nth(1)? == number).then(|| name.to_owned())
    });
    found.unwrap_or(number)
}

/// Returns the absolute path of a folder without links.
pub(super) fn absolute(path: &Path, what: &str) -> Result<PathBuf, OciError> {
    fs::canonicalize(path).map_err(|e| format!("cannot find {what} {}: {e}", path.display()).into())
}

/// Creates the socket for the start, or connects to it. The path of a socket has at most 108 bytes, so this one begins at a
/// descriptor of the folder.
pub(super) fn at_start_socket<T>(
    folder: &Path,
    open: fn(String) -> std::io::Result<T>,
) -> std::io::Result<T> {
    let opened = fs::File::open(folder)?;
    open(format!("/proc/self/fd/{}/{START}", opened.as_raw_fd()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_id_is_a_plain_name() {
        let store = Store::new("/nowhere".into());
        for (id, is_valid) in [
            ("web_1.a+b-c", true),
            ("", false),
            (".", false),
            ("..", false),
            ("a/b", false),
            ("a b", false),
            ("ä", false),
            (&"a".repeat(256), false),
        ] {
            let problem = store.find(id).unwrap_err().to_string();
            assert_eq!(problem.contains("does not exist"), is_valid, "{id}: {problem}");
        }
    }

    #[test]
    fn a_container_exists_once_and_its_remains_can_be_removed() {
        let dir = tempfile::tempdir().unwrap();
        let store = Store::new(dir.path().join("deep/root"));
        store.add("a").unwrap();
        assert!(store.add("a").unwrap_err().to_string().contains("already exists"));
        assert!(
            store.list().unwrap().is_empty(),
            "without a record it is no container"
        );
        assert!(store.remove_remains("a").unwrap());
        assert!(!store.remove_remains("a").unwrap());
    }
}
