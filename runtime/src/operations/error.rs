//! Errors of the runtime, one type per operation.

use std::io;
use std::path::PathBuf;

use crate::state::state_dir::DamagedFile;

/// Why the runtime cannot work on this host.
#[derive(Debug, thiserror::Error)]
pub enum OpenError {
    /// The folder of containers cannot be created.
    #[error("cannot create the folder for containers {}", path.display())]
    Folder {
        /// Path of the folder.
        path: PathBuf,
        /// The I/O error that caused the failure.
        #[source]
        source: io::Error,
    },
    /// The binary for helper processes cannot be mounted read-only.
    #[error("cannot mount {} read-only for the processes that start containers", path.display())]
    Binary {
        /// Path of the binary.
        path: PathBuf,
        /// The I/O error that caused the failure.
        #[source]
        source: io::Error,
    },
    /// The host has no mounted cgroup hierarchy.
    #[error(
        "no cgroup hierarchy is mounted below /sys/fs/cgroup: mount one, because containers need it for their limits"
    )]
    NoCgroups,
}

/// Why a container was not created.
#[derive(Debug, thiserror::Error)]
pub enum CreateError {
    /// The config of the container is invalid, or the host cannot fulfil it.
    #[error("cannot create container {id}: {problem}")]
    Config {
        /// ID of the container.
        id: String,
        /// What is wrong with the config.
        problem: String,
    },
    /// A container with this ID exists already.
    #[error("container {id} exists already")]
    Exists {
        /// ID of the container.
        id: String,
    },
    /// There is no container with this ID that could be renewed.
    #[error("there is no container {id} on this host")]
    Unknown {
        /// ID of the container.
        id: String,
    },
    /// The container is running, so its config cannot be replaced.
    #[error("container {id} is running: stop it first")]
    Running {
        /// ID of the container.
        id: String,
    },
    /// The container has processes, but no record of them.
    #[error("container {id} has processes, but the file {} is missing: remove the container by force", path.display())]
    Unrecorded {
        /// ID of the container.
        id: String,
        /// Path of the missing record.
        path: PathBuf,
    },
    /// A state file of the container cannot be read.
    #[error(transparent)]
    Damaged(#[from] DamagedFile),
    /// The folder of the container cannot be created.
    #[error("cannot create the folder {} for container {id}", path.display())]
    Folder {
        /// ID of the container.
        id: String,
        /// Path of the folder.
        path: PathBuf,
        /// The I/O error that caused the failure.
        #[source]
        source: io::Error,
    },
}

/// Why a container did not start. No process of the container is running.
#[derive(Debug, thiserror::Error)]
pub enum StartError {
    /// The container does not exist, was started already, or was created before this process restarted.
    #[error(
        "container {id} cannot be started: it was started already, or the daemon restarted after the container was created"
    )]
    Unknown {
        /// ID of the container.
        id: String,
    },
    /// The shim, which starts the first process of the container, does not run.
    #[error("cannot run the shim process that starts container {id}")]
    Shim {
        /// ID of the container.
        id: String,
        /// The I/O error that caused the failure.
        #[source]
        source: io::Error,
    },
    /// A step of the start failed.
    #[error("cannot start container {id}: {problem}")]
    Step {
        /// ID of the container.
        id: String,
        /// Which step failed, and why.
        problem: String,
        /// The exit code: 127 if the program is missing in the image, 126 if it cannot be run, otherwise 125.
        code: u8,
    },
}

/// Why a container could not be stopped, or could not receive a signal.
#[derive(Debug, thiserror::Error)]
pub enum StopError {
    /// The container does not exist.
    #[error("there is no container {id} on this host")]
    Unknown {
        /// ID of the container.
        id: String,
    },
    /// The container is not running, so it cannot be paused.
    #[error("container {id} is not running")]
    NotRunning {
        /// ID of the container.
        id: String,
    },
    /// The processes of the container were not paused, or did not continue.
    #[error("cannot {action} container {id}")]
    Freeze {
        /// ID of the container.
        id: String,
        /// What was tried: `pause` or `continue`.
        action: &'static str,
        /// The I/O error that caused the failure.
        #[source]
        source: io::Error,
    },
    /// A state file of the container cannot be read.
    #[error(transparent)]
    Damaged(#[from] DamagedFile),
    /// The container still runs after SIGKILL.
    #[error(
        "container {id} still runs {seconds} s after SIGKILL: one of its processes may hang in the kernel"
    )]
    Stuck {
        /// ID of the container.
        id: String,
        /// Time since SIGKILL in seconds.
        seconds: u64,
    },
    /// The text is not the name or number of a signal.
    #[error("\"{0}\" is not a signal: write a name such as SIGTERM, or a number")]
    Signal(String),
    /// The kernel refused the signal.
    #[error("cannot send a signal to container {id}")]
    Kernel {
        /// ID of the container.
        id: String,
        /// The error of the kernel.
        #[source]
        source: io::Error,
    },
}

/// Why the limits of a container were not changed.
#[derive(Debug, thiserror::Error)]
pub enum UpdateError {
    /// The container with this ID does not exist.
    #[error("there is no container {0} on this host")]
    Unknown(String),
    /// The container with this ID is not running.
    #[error("container {0} is not running")]
    NotRunning(String),
    /// A state file of the container cannot be read.
    #[error(transparent)]
    Damaged(#[from] DamagedFile),
    /// The host or the container cannot have a limit. The text names the limit.
    #[error("{0}")]
    Limit(String),
    /// A step failed on this host: what was attempted, and the cause.
    #[error("cannot {0}")]
    Step(String, #[source] io::Error),
}

/// Why the files of a container were not removed.
#[derive(Debug, thiserror::Error)]
pub enum RemoveError {
    /// The container could not be stopped.
    #[error(transparent)]
    Stop(#[from] StopError),
    /// The folder of the container cannot be removed.
    #[error("cannot remove the folder {} of container {id}", path.display())]
    Folder {
        /// ID of the container.
        id: String,
        /// Path of the folder.
        path: PathBuf,
        /// The I/O error that caused the failure.
        #[source]
        source: io::Error,
    },
}

/// Why a process was not started in a container.
#[derive(Debug, thiserror::Error)]
pub enum ExecError {
    /// The container is not running.
    #[error("container {id} is not running")]
    NotRunning {
        /// ID of the container.
        id: String,
    },
    /// A state file of the container cannot be read.
    #[error(transparent)]
    Damaged(#[from] DamagedFile),
    /// The command for the container is invalid.
    #[error("cannot run a command in container {id}: {problem}")]
    Config {
        /// ID of the container.
        id: String,
        /// What is wrong with the command.
        problem: String,
    },
    /// Standard input and output of the container cannot be opened.
    #[error("cannot attach to container {id}")]
    Attach {
        /// ID of the container.
        id: String,
        /// The I/O error that caused the failure.
        #[source]
        source: io::Error,
    },
    /// The helper process that runs the command cannot be started.
    #[error("cannot run a command in container {id}")]
    Spawn {
        /// ID of the container.
        id: String,
        /// The I/O error that caused the failure.
        #[source]
        source: io::Error,
    },
}

/// Why the size of a container's terminal was not changed.
#[derive(Debug, thiserror::Error)]
pub enum ResizeError {
    /// The container is not running.
    #[error("container {id} is not running")]
    NotRunning {
        /// ID of the container.
        id: String,
    },
    /// The container was started without a terminal.
    #[error("container {id} has no terminal")]
    NoTerminal {
        /// ID of the container.
        id: String,
    },
    /// The terminal cannot be opened.
    #[error("cannot open the terminal of container {id}")]
    Terminal {
        /// ID of the container.
        id: String,
        /// The I/O error that caused the failure.
        #[source]
        source: io::Error,
    },
}
