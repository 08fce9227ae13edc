//! Builds images from Dockerfiles: parse, plan, and run step by step.
//!
//! The module [`plan`] decides what a build does, and it reads no file. The caller of this crate runs the commands of
//! the build, through [`BuildHost`].

// Files of a build.
mod copier;
mod owner;
mod source_files;

// From a plan to an image.
mod cache;
mod commit;
mod context;
mod execute;
mod key;
mod local_archive;
mod prune;
mod run;
mod steps;

use std::fmt;
use std::path::PathBuf;
use std::time::Duration;

use causes::AnyError;
use image_spec::{BuildNetwork, BuildRequest, BuildSecret, PlanError, dockerfile, plan};

use crate::layer::UnpackError;
use crate::platform::Platform;
use crate::store::StoreError;

pub(crate) use plan::{WrongChange, change_config};

/// Why a build failed.
#[derive(Debug, thiserror::Error)]
pub enum BuildError {
    /// The Dockerfile or the platform has mistakes.
    #[error(transparent)]
    Plan(#[from] PlanError),
    /// A step of the build failed.
    #[error("{file}:{line}:{column}: {title}: {problem}")]
    Step {
        /// Name of the Dockerfile.
        file: String,
        /// Line of the instruction in the Dockerfile.
        line: usize,
        /// Column of the instruction in the Dockerfile.
        column: usize,
        /// The instruction that failed, as one line.
        title: String,
        /// Why the step failed. For a `RUN` step this includes the last output lines of the command.
        problem: String,
    },
    /// An option of the build is invalid.
    #[error("{0}")]
    Request(String),
    /// The build context that the client sent cannot be unpacked.
    #[error("cannot unpack the build context")]
    Context(#[source] std::io::Error),
    /// The new image cannot be stored.
    #[error(transparent)]
    Store(#[from] StoreError),
    /// A layer of the new image cannot be stored.
    #[error(transparent)]
    Layer(#[from] UnpackError),
}

/// A progress message of a build. Its text form is a line as `docker build --progress plain` prints it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct BuildEvent {
    /// Number of the build step.
    pub step: u32,
    /// What happened in the step.
    pub what: StepEvent,
}

/// What happened in a build step.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum StepEvent {
    /// The step began. The text describes the step for the user.
    Started(String),
    /// The step did not run, because its result was in the build cache.
    Cached,
    /// The command of the step printed this line. The duration is the time since the start of the step.
    Output(Duration, String),
    /// The step ended without an error, after this duration.
    Done(Duration),
    /// The step failed for this reason.
    Failed(String),
}

impl fmt::Display for BuildEvent {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(out, "#{} ", self.step)?;
        match &self.what {
            StepEvent::Started(title) => out.write_str(title),
            StepEvent::Cached => out.write_str("CACHED"),
            StepEvent::Output(at, line) => write!(out, "{:.3} {line}", at.as_secs_f64()),
            StepEvent::Done(after) => write!(out, "DONE {:.1}s", after.as_secs_f64()),
            StepEvent::Failed(problem) => write!(out, "ERROR: {problem}"),
        }
    }
}

/// The command of a `RUN` step, with everything that its container needs.
#[derive(Debug)]
pub struct BuildCommand {
    /// Folders of the image layers below the step, the top layer first.
    pub layers: Vec<PathBuf>,
    /// The program to run, and its arguments.
    pub argv: Vec<String>,
    /// Environment variables of the command, each as `NAME=value`.
    pub env: Vec<String>,
    /// Working directory of the command.
    pub cwd: String,
    /// User that runs the command, as `user[:group]`; empty: root.
    pub user: String,
    /// Network of the command.
    pub network: BuildNetwork,
    /// Mounts for the command: files of images and stages, cache folders, and file systems in memory.
    pub mounts: Vec<BuildMount>,
    /// Files that are created for the command, such as secrets. They exist only in memory.
    pub files: Vec<BuildFile>,
    /// Path to which the folder with all changed files is moved after the command. Nothing exists at this path yet. It
    /// is on the same file system as the image store.
    pub changes: PathBuf,
}

/// A mount for the command of a `RUN` step.
#[derive(Debug)]
pub struct BuildMount {
    /// Absolute path of the mount in the container, without symbolic links.
    pub target: String,
    /// Whether the mount is read-only.
    pub read_only: bool,
    /// What is mounted.
    pub source: BuildSource,
}

/// The source of a `RUN --mount`: what the command finds at the target of the mount.
#[derive(Debug)]
pub enum BuildSource {
    /// A folder of this host, such as a cache folder. Changes by the command are kept.
    Folder(PathBuf),
    /// A file or folder of the build context, or of the layers of another stage or image (`--mount=type=bind`). Changes by the command
    /// are lost.
    Layers {
        /// Folders that contain the files: the image layers, the top layer first, or the build context.
        layers: Vec<PathBuf>,
        /// Absolute path of the file or folder in these layers, without symbolic links.
        path: String,
        /// Empty folder that stores the changes by the command.
        scratch: PathBuf,
    },
    /// An empty file system in memory.
    Memory {
        /// Maximum size in bytes. 0 means the default of the host.
        size: u64,
    },
    /// A socket that leads to an SSH agent of the user.
    SshAgent {
        /// One of [`BuildRequest::ssh_agents`].
        id: String,
        /// User ID of the owner of the socket.
        uid: u32,
        /// Group ID of the socket.
        gid: u32,
        /// Permission bits of the socket.
        mode: u32,
    },
}

/// A file that is created for the command of a `RUN` step. It exists only in memory.
#[derive(Debug)]
pub struct BuildFile {
    /// Absolute path of the file in the container, without symbolic links.
    pub target: String,
    /// Content of the file.
    pub content: BuildSecret,
    /// User ID of the owner.
    pub uid: u32,
    /// Group ID of the file.
    pub gid: u32,
    /// Permission bits of the file.
    pub mode: u32,
}

/// What a build needs from the program that starts it, such as running commands and pulling images. All functions block
/// until they are done.
pub trait BuildHost: Sync {
    /// Called for each progress message of the build.
    fn event(&self, event: &BuildEvent) {
        let _ = event;
    }

    /// Whether the user has cancelled the build.
    fn cancelled(&self) -> bool {
        false
    }

    /// Returns the files that a command needs to resolve host names, such as `/etc/resolv.conf`: path and content of
    /// each file.
    fn network_files(&self, network: BuildNetwork, hosts: &[(String, String)]) -> Vec<(String, String)> {
        let _ = (network, hosts);
        Vec::new()
    }

    /// Runs a command until it ends, and moves the changed files to [`BuildCommand::changes`]. Returns the exit code of
    /// the command. `output` is called with each output line.
    ///
    /// # Errors
    /// A sentence with the reason why the command did not start or was cancelled. No process of the command is running
    /// then.
    fn run(&self, command: &BuildCommand, output: &mut dyn FnMut(&str)) -> Result<i32, AnyError>;

    /// Pulls an image into the store. If `newest` is true, the registry is asked even if the store already has the
    /// image.
    ///
    /// # Errors
    /// A sentence that says why the image was not pulled.
    fn fetch_image(&self, name: &str, platform: &Platform, newest: bool) -> Result<(), AnyError> {
        let _ = (platform, newest);
        Err(format!("image {name} not found on this node").into())
    }

    /// Downloads a file and writes it to `out`. Returns the modification time of the file in seconds since 1970, if the
    /// server sends it.
    ///
    /// # Errors
    /// A sentence that says why the file was not downloaded.
    fn fetch_file(
        &self,
        address: &str,
        out: &mut (dyn std::io::Write + Send),
    ) -> Result<Option<i64>, AnyError> {
        let _ = out;
        Err(format!("this build cannot download {address}: put the file into the build context").into())
    }
}

/// A [`BuildHost`] for builds without `RUN` steps: it cannot run commands.
#[derive(Debug, Clone, Copy, Default)]
pub struct NoCommands;

impl BuildHost for NoCommands {
    fn run(&self, _: &BuildCommand, _: &mut dyn FnMut(&str)) -> Result<i32, AnyError> {
        Err("this build cannot run commands".into())
    }
}
