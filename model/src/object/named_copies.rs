//! The paths from which a node renews the copied files of a project's service.

use crate::spec::TaskSpec;
use crate::{NodeId, Timestamp};

/// What an administrator has named in a deploy on a node. It is in no spec, so no request can set it and no task restarts for it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct NamedCopies {
    /// Where the files are.
    pub origin: CopyOrigin,
    /// The containers of that deploy, with an administrator's later updates. Others get no later files.
    pub task: TaskSpec,
    /// The numbers of the revisions in the service's history that were named too. A rollback to their containers keeps the renewal.
    pub earlier: Vec<u64>,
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
