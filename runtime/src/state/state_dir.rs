//! Reads and writes the state files of a container. After a crash of a process, each file has its old or its new content.
//! A power cut may leave a file empty.

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::io::{self, Read};
use std::os::fd::RawFd;
use std::path::{Path, PathBuf};
use std::sync::OnceLock;
use std::time::SystemTime;

use files::AfterPowerCut;
use parking_lot::Mutex;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};

use crate::plan::{CHANGES, ProcessPlan};
use crate::resources::limits::CgroupPlan;

/// The name that older versions gave to the folder [`CHANGES`], or to a link to it.
const OLD_CHANGES: &str = "upper";

/// Returns the folder with the files that a container has changed.
pub(crate) fn changes_folder(dir: &Path) -> PathBuf {
    let old = dir.join(OLD_CHANGES);
    let is_folder = fs::symlink_metadata(&old).is_ok_and(|found| found.is_dir());
    if is_folder { old } else { dir.join(CHANGES) }
}

/// Properties of a container that never change. [`crate::Runtime::create`] writes them.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub(crate) struct ContainerIdentity {
    pub(crate) id: String,
    /// Empty in files of old versions, whose cgroups have `id` as their name.
    #[serde(default)]
    pub(crate) docker_id: String,
    pub(crate) created_ms: u64,
    pub(crate) argv: Vec<String>,
    pub(crate) labels: BTreeMap<String, String>,
    /// Folders of the image layers, the top layer first. Empty in files of old versions.
    #[serde(default)]
    pub(crate) layers: Vec<PathBuf>,
    pub(crate) cgroups: CgroupPlan,
    pub(crate) process: ProcessPlan,
    /// Paths in the container at which the runtime has mounted something. It creates them if the image does not have them.
    #[serde(default)]
    pub(crate) mount_points: Vec<String>,
    /// The folder that the user has chosen for the container's cgroups, relative to the root of each hierarchy.
    #[serde(default)]
    pub(crate) cgroup_parent: Option<String>,
}

/// The part of [`ContainerIdentity`] that lists of containers show. The rest is long, and lists are read often.
#[derive(Debug, Deserialize)]
pub(crate) struct ListedIdentity {
    pub(crate) id: String,
    pub(crate) created_ms: u64,
    pub(crate) argv: Vec<String>,
    pub(crate) labels: BTreeMap<String, String>,
    pub(crate) cgroups: CgroupPlan,
    #[serde(default)]
    pub(crate) process: ListedProcess,
}

/// The part of [`ProcessPlan`] that the inspection of a container shows.
#[derive(Debug, Default, Deserialize)]
pub(crate) struct ListedProcess {
    #[serde(default)]
    pub(crate) apparmor: String,
}

/// Process IDs of a running container. The shim writes them to disk when the container starts.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct RunningProcesses {
    /// ID of the boot of the host in which these PIDs are valid; see [`boot_id`].
    #[serde(default)]
    pub(crate) boot: String,
    pub(crate) pid: u32,
    pub(crate) pid_start: u64,
    pub(crate) shim: u32,
    pub(crate) shim_start: u64,
    pub(crate) started_ms: u64,
    /// Descriptors for a client, in the shim of an earlier version. Such a container has one client or none.
    #[serde(default)]
    pub(crate) client: Option<ClientDescriptors>,
    /// How clients reach the container. `None` if an earlier version has started it.
    #[serde(default)]
    pub(crate) door: Option<ShimDoor>,
}

/// Numbers of the file descriptors in the shim process that a client copies to reach the container.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct ShimDoor {
    /// Descriptor of the socket that takes the descriptors of the client.
    pub(crate) socket: RawFd,
    /// Descriptor of the terminal, if the container has one.
    pub(crate) terminal: Option<RawFd>,
    /// Whether clients can send input.
    pub(crate) input: bool,
}

/// Numbers of the file descriptors in the shim process that an attached client copies.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct ClientDescriptors {
    /// Descriptor of the terminal, or of the pipe for standard input.
    pub(crate) input: Option<RawFd>,
    pub(crate) tty: bool,
    pub(crate) stdout: RawFd,
    pub(crate) stderr: RawFd,
    /// Descriptor of an eventfd. The client writes to it after it has copied the other descriptors.
    pub(crate) taken: RawFd,
}

/// How a container ended.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct ExitStatus {
    /// Exit code, or 128 plus the signal number if a signal ended the container. `None` if the code is unknown, because
    /// the shim was killed.
    pub code: Option<i32>,
    /// Number of the signal that ended the container.
    pub signal: Option<i32>,
    /// Whether the kernel killed a process of the container because of its memory limit.
    pub oom_killed: bool,
    /// Number of these processes. It is 0 in the records of earlier releases.
    #[serde(default)]
    pub memory_kills: u64,
    /// Time of the end, in milliseconds since 1970.
    pub finished_ms: u64,
}

impl ExitStatus {
    /// Returns the status of a container that has ended some time ago, without a record of its exit code.
    pub(crate) fn lost() -> Self {
        Self {
            code: None,
            signal: None,
            oom_killed: false,
            memory_kills: 0,
            finished_ms: now_ms(),
        }
    }
}

pub(crate) const IDENTITY: &str = "identity.json";
pub(crate) const RUNNING: &str = "running.json";
pub(crate) const EXIT: &str = "exit.json";

/// Maximum number of damaged files that are remembered, so that the log names each of them once.
const REPORTED_MAX: usize = 4_096;

/// A state file that exists, but cannot be read.
#[derive(Debug, Clone, thiserror::Error)]
#[error("the file {} is damaged ({why}): restart the container, or remove it by force", path.display())]
pub struct DamagedFile {
    path: PathBuf,
    why: String,
    /// Whether the file itself is at fault, and not a lack of descriptors or memory.
    pub(crate) is_lasting: bool,
}

impl DamagedFile {
    /// Names the damage and its effect in the log, once.
    pub(crate) fn report(&self, effect: &str) {
        static REPORTED: Mutex<BTreeSet<PathBuf>> = Mutex::new(BTreeSet::new());
        let mut reported = REPORTED.lock();
        if reported.len() >= REPORTED_MAX {
            reported.clear();
        }
        if reported.insert(self.path.clone()) {
            tracing::error!(
                "the file {} is damaged ({}): {effect}",
                self.path.display(),
                self.why
            );
        }
    }
}

/// Reads a state file of a container. `None` if the file does not exist.
pub(crate) fn load<T: DeserializeOwned>(dir: &Path, name: &str) -> Result<Option<T>, DamagedFile> {
    let path = dir.join(name);
    let is_missing =
        |e: &io::Error| matches!(e.kind(), io::ErrorKind::NotFound | io::ErrorKind::NotADirectory);
    let (why, is_lasting) = match fs::read(&path).map(|bytes| serde_json::from_slice(&bytes)) {
        Ok(Ok(value)) => return Ok(Some(value)),
        Ok(Err(e)) => (e.to_string(), true),
        // A process without free descriptors gets another error for a missing file.
        Err(e) if is_missing(&e) || fs::symlink_metadata(&path).is_err_and(|e| is_missing(&e)) => {
            return Ok(None);
        }
        Err(e) => {
            let is_passing = matches!(e.raw_os_error(), Some(libc::EMFILE | libc::ENFILE | libc::ENOMEM));
            (e.to_string(), !is_passing)
        }
    };
    Err(DamagedFile {
        path,
        why,
        is_lasting,
    })
}

/// Reads the identity of a container. `None` if the container does not exist.
pub(crate) fn identity(dir: &Path) -> Result<Option<ContainerIdentity>, DamagedFile> {
    load(dir, IDENTITY)
}

impl RunningProcesses {
    /// After a reboot of the host, sets the PIDs to 0, because they are not valid any more. Their start times cannot show
    /// this: a host starts similar processes at similar times after each boot, so another process may have the same PID and
    /// start time.
    pub(crate) fn in_this_boot(self) -> Self {
        if self.is_of_this_boot() {
            return self;
        }
        Self {
            pid: 0,
            shim: 0,
            ..self
        }
    }

    fn is_of_this_boot(&self) -> bool {
        self.boot == boot_id()
    }

    /// The PID of the container, or 0 after a reboot of the host; see [`Self::in_this_boot`].
    pub(crate) fn valid_pid(&self) -> u32 {
        if self.is_of_this_boot() { self.pid } else { 0 }
    }
}

/// Returns the ID of the current boot of the host (random(4)), or an empty text if the kernel has none.
pub fn boot_id() -> String {
    // It never changes while a program runs, and lists of containers need it for each of them.
    static ID: OnceLock<String> = OnceLock::new();
    let read = || fs::read_to_string("/proc/sys/kernel/random/boot_id").unwrap_or_default();
    ID.get_or_init(|| read().trim().to_owned()).clone()
}

/// Writes a state file: writes a temporary file, syncs it to disk if `durable` is true, and renames it.
pub(crate) fn write<T: Serialize>(dir: &Path, name: &str, value: &T, durable: bool) -> io::Result<()> {
    let kept = if durable {
        AfterPowerCut::OldOrNew
    } else {
        AfterPowerCut::Anything
    };
    let (path, temporary) = (dir.join(name), dir.join(format!(".{name}.new")));
    files::replace(
        &path,
        temporary,
        files::PRIVATE,
        &serde_json::to_vec(value)?,
        kept,
    )
}

/// A running process (proc_pid_stat(5)).
#[derive(Debug, Clone, Copy)]
pub(crate) struct ProcessStatus {
    pub(crate) pid: u32,
    pub(crate) parent: u32,
    /// Start time in clock ticks since the boot. PID and start time together identify a process.
    pub(crate) start: u64,
}

impl ProcessStatus {
    /// `None` if the process has ended and waits for its parent.
    pub(crate) fn read(pid: u32) -> io::Result<Option<Self>> {
        // The kernel returns the line at once, and the first 22 fields have fewer bytes than this.
        let mut stat = [0; 1024];
        let length = fs::File::open(format!("/proc/{pid}/stat"))?.read(&mut stat)?;
        let stat = String::from_utf8_lossy(&stat[..length]);
        let parse = || {
            // The second field is in parentheses and may contain any characters, so fields are counted from the last
            // parenthesis.
            let mut fields = stat.rsplit_once(") ")?.1.split(' ');
            fields.next().filter(|state| *state != "Z")?;
            let parent = fields.next()?.parse().ok()?;
            let start = fields.nth(17)?.parse().ok()?;
            Some(Self { pid, parent, start })
        };
        Ok(parse())
    }
}

/// Returns the start time of a running process.
pub(crate) fn start_time(pid: u32) -> Option<u64> {
    Some(ProcessStatus::read(pid).ok()??.start)
}

/// Whether the process with this PID and start time is still running.
pub(crate) fn alive(pid: u32, start: u64) -> bool {
    start_time(pid) == Some(start)
}

/// Returns the current time in milliseconds since 1970.
pub(crate) fn now_ms() -> u64 {
    ms_of(SystemTime::now())
}

/// Returns a time in milliseconds since 1970.
pub(crate) fn ms_of(time: SystemTime) -> u64 {
    let since = time.duration_since(std::time::UNIX_EPOCH).unwrap_or_default();
    u64::try_from(since.as_millis()).unwrap_or(u64::MAX)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_process_of_an_earlier_boot_is_not_found() {
        let dir = std::env::temp_dir().join(format!("rswarm-boot-{}", std::process::id()));
        fs::create_dir_all(&dir).expect("a folder");
        let me = std::process::id();
        let start = start_time(me).expect("this process runs");
        let mut record = RunningProcesses {
            boot: boot_id(),
            pid: me,
            pid_start: start,
            shim: me,
            shim_start: start,
            started_ms: 1,
            client: None,
            door: None,
        };
        let seen = |record: &RunningProcesses| {
            write(&dir, RUNNING, record, false).expect("written");
            let found: RunningProcesses = load(&dir, RUNNING).expect("read").expect("it exists");
            let found = found.in_this_boot();
            (
                alive(found.pid, found.pid_start),
                alive(found.shim, found.shim_start),
            )
        };
        assert!(!record.boot.is_empty());
        assert_eq!(seen(&record), (true, true), "of this boot");
        record.boot = "00000000-0000-0000-0000-000000000000".into();
        assert_eq!(
            seen(&record),
            (false, false),
            "of another boot, with the same PID and start time"
        );
        fs::remove_dir_all(&dir).expect("removed");
    }

    #[test]
    fn containers_of_an_earlier_version_are_found() {
        let identity = r#"{"id":"a","created_ms":1,"argv":["/x"],"labels":{},"cgroups":{"v2":true,"folders":["/c"],"writes":[],
            "devices":[{"block":false,"major":1,"minor":3,"make_only":false}]},"process":{"argv":["/x"],"env":[],"cwd":"/",
            "user":"","groups":[],"capabilities":[0],"ulimits":[]}}"#;
        let identity: ContainerIdentity = serde_json::from_str(identity).expect("it is read");
        assert!(!identity.cgroups.outlives && identity.mount_points.is_empty());
        let running = r#"{"pid":7,"pid_start":8,"shim":5,"shim_start":6,"started_ms":9}"#;
        let running: RunningProcesses = serde_json::from_str(running).expect("it is read");
        assert_eq!((running.pid, running.door), (7, None));
    }
}
