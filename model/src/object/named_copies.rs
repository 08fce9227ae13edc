//! The paths from which a node renews the copied files of a project's service.

use std::sync::Arc;

use crate::spec::{CONFIG_MAX, ServiceSpec, TaskSpec};
use crate::{NodeId, ServiceId, Timestamp};

/// What an administrator has named in a deploy on a node. It is in no spec, so no request can set it and no task restarts for it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct NamedCopies {
    /// Where the files are.
    pub origin: CopyOrigin,
    /// The containers of that deploy, with an administrator's later updates. Others get no later files.
    pub task: TaskSpec,
    /// The numbers of the revisions in the service's history that were named too. A rollback to their containers keeps the renewal.
    pub earlier: Vec<u64>,
    /// The way back from the renewals that have made no revision.
    pub unloaded: Option<UnloadedCopies>,
}

/// The containers of a service before and after such renewals. Only their secrets and configs count.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct UnloadedCopies {
    /// With the files that a rollback brings back.
    pub deployed: TaskSpec,
    /// With the present files. The record says nothing about a spec with other ones.
    pub renewed: TaskSpec,
}

impl UnloadedCopies {
    /// Whether `task` has the renewed files.
    pub fn is_about(&self, task: &TaskSpec) -> bool {
        let [own, other] =
            [&self.renewed, task].map(|spec| spec.containers().map(|c| (&c.secrets, &c.configs)));
        own.eq(other)
    }

    /// A spec with the deployed files.
    pub fn taken_back(&self, spec: &ServiceSpec) -> Arc<ServiceSpec> {
        let mut spec = spec.clone();
        for (is, was) in spec.task.containers_mut().zip(self.deployed.containers()) {
            is.secrets.clone_from(&was.secrets);
            is.configs.clone_from(&was.configs);
        }
        Arc::new(spec)
    }
}

/// The originals of the copied files of a service.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct CopyOrigin {
    /// The node that has the folder.
    pub node: NodeId,
    /// The absolute folder of the project.
    pub folder: String,
    /// The user ID of the folder's owner at the deploy.
    pub owner: u32,
    /// The files and folders that Compose would mount.
    pub paths: Vec<CopiedPath>,
}

/// A file or folder of which a container has a copy.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct CopiedPath {
    /// Name of the container; empty: the first one.
    pub companion: String,
    /// The path on the node: in the project's folder, or absolute.
    pub source: String,
    /// The absolute path in the container.
    pub target: String,
    /// Whether it is a folder, which gains and loses files.
    pub is_folder: bool,
    /// Whether the spec sets owner and mode, as for a secret with `file:`.
    pub keeps_access: bool,
}

/// The permission for a node to renew the copies of a service.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct CopyRenewal {
    /// Where the files are.
    pub origin: CopyOrigin,
    /// The numbers of the specs whose tasks get them.
    pub revisions: Vec<u64>,
    /// The files that a rollback has changed, added or removed. Those of a path stay so until one of them changes after `stored_at`.
    pub taken_back: Vec<CopiedPath>,
    /// When the service got the stored copies. An empty folder that has not changed since then is the mount point of a missing disk.
    pub stored_at: Option<Timestamp>,
}

/// Most files and folders in one copied path.
pub const COPIED_ENTRIES_MAX: usize = 100;

/// All files of one path, as its node has given them to a container.
#[derive(Clone, PartialEq, Eq)]
pub struct RenewedCopy {
    /// The service of the container.
    pub service: ServiceId,
    /// The number of the container's spec.
    pub revision: u64,
    /// The path.
    pub path: CopiedPath,
    /// Its files.
    pub files: Vec<RenewedFile>,
    /// Whether the program got a signal with them, which counts as a reload.
    pub is_signalled: bool,
}

impl RenewedCopy {
    /// The size of all contents.
    pub fn bytes(&self) -> usize {
        self.files.iter().map(|file| file.data.len()).sum()
    }

    /// Whether the files are within the limits of a deploy.
    pub fn fits(&self) -> bool {
        (1..=COPIED_ENTRIES_MAX).contains(&self.files.len()) && self.bytes() <= CONFIG_MAX
    }
}

/// A file of a [`RenewedCopy`]. It may be secret.
#[derive(Clone, PartialEq, Eq)]
pub struct RenewedFile {
    /// The absolute path in the container.
    pub target: String,
    /// The content.
    pub data: Vec<u8>,
    /// The owner.
    pub uid: u32,
    /// The group.
    pub gid: u32,
    /// The permission bits.
    pub mode: u32,
}
