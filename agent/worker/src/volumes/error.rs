//! Errors of the volumes of this host.

use std::io;
use std::path::PathBuf;

use crate::records::DamagedRecord;

/// Why a volume cannot be created, or why a request to its plugin failed.
#[derive(Debug, thiserror::Error)]
pub(crate) enum VolumeError {
    /// The plugin is not installed, does not answer, or is not a volume driver.
    #[error("volume driver {driver}: {why}")]
    NoDriver { driver: String, why: String },
    /// The plugin did not carry out a request, for example because of the options of the volume.
    #[error("volume driver {driver}: {why}")]
    Refused { driver: String, why: String },
    #[error(
        "{0}: restore this file, or delete it and run `rswarm volume create` with the options that the volume had. The files of the volume stay"
    )]
    Damaged(DamagedRecord),
    #[error(transparent)]
    Disk(#[from] io::Error),
}

/// Why the file system of a volume was not mounted or unmounted. No text contains mount options, because they may include a password.
#[derive(Debug, thiserror::Error)]
pub(crate) enum MountError {
    #[error(transparent)]
    Volume(#[from] VolumeError),
    #[error("the volume was removed while the task was starting")]
    Removed,
    #[error("{0}")]
    Options(String),
    /// A disk of the operator is missing, or cannot be recorded.
    #[error("{0}")]
    Disk(String),
    #[error(
        "other containers of this node use the volume with another driver or other options: stop these containers first, or use the same driver and options"
    )]
    InUse,
    #[error(
        "the volume already has files on the disk of this node, and the mount would hide them: move them from {} to another folder, or remove the volume on this node (`rswarm volume rm {name}`)",
        path.display()
    )]
    WouldHide { name: String, path: PathBuf },
    #[error("cannot {0}")]
    Step(String, #[source] io::Error),
}
