//! Volumes as the managers know them: which node has the data, and what this node may do if the folder is missing.

use std::collections::BTreeMap;

use super::{Meta, Moment, Upkeep, VolumeOwner};
use crate::spec::{BackupSpec, VolumeScope};
use crate::{Bytes, NodeId, VolumeId};

/// A named volume of services whose files are on the disk of a node.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Volume {
    /// Id of the volume.
    pub id: VolumeId,
    /// Version of the volume, and the times of its creation and last change.
    pub meta: Meta,
    /// Name of the volume, with its templates filled in.
    pub name: String,
    /// The owner, from which all rights follow. A record that was stored without one lacks it until the managers learn it.
    pub owner: Option<VolumeOwner>,
    /// Whether an administrator has chosen the owner, so that the labels of the folders do not count.
    pub is_reassigned: bool,
    /// The [`birth`](super::Transient::birth) of the stack that has made the volume, and whose end deletes it; 0: it lasts.
    pub made_by: u64,
    /// Whether the name means one folder in the cluster, or one on each node.
    pub scope: VolumeScope,
    /// The node with the data; absent: the volume has the scope `node`, or no node was chosen yet.
    pub home: Option<NodeId>,
    /// Number of the volume's contents, from 1. It grows with each new home, and when an operator chooses other contents.
    pub epoch: u64,
    /// What the home does with the folder.
    pub role: VolumeRole,
    /// Whether the home may have data. Until then, the scheduler may choose another home.
    pub may_have_data: bool,
    /// Space that the volume reserves on the disk of its home; zero: none.
    pub size: Bytes,
    /// The copies of the volume, and the work on it.
    pub upkeep: Upkeep,
}

impl Volume {
    /// Whether this is the record that a removed volume leaves until its files are deleted. Such a record has an id of its own, so
    /// a new volume can have the same name.
    pub fn is_removed(&self) -> bool {
        !self.upkeep.deleting.is_empty()
    }

    /// The settings for backups.
    pub fn backup(&self) -> Option<&BackupSpec> {
        self.upkeep.protection.backup.as_ref()
    }

    /// The next home, during a move or a restore.
    pub fn target(&self) -> Option<NodeId> {
        self.upkeep.handover.as_ref().map(|handover| handover.target)
    }

    /// The home, and then the other nodes that have a part in the upkeep. A node may come more than once.
    pub fn nodes(&self) -> impl Iterator<Item = NodeId> {
        self.home.into_iter().chain(self.upkeep.other_nodes())
    }

    /// The name by which the volumes of one group find each other.
    pub fn group(&self) -> &str {
        if self.upkeep.group.is_empty() {
            &self.name
        } else {
            &self.upkeep.group
        }
    }

    /// Whether the contents on the home descend from a moment, so that a copy of this moment has no writes of its own.
    pub fn descends_from(&self, moment: Moment) -> bool {
        let is_end = |end: &Moment| end.epoch == moment.epoch && moment.at <= end.at;
        moment.epoch == self.epoch || self.upkeep.ancestry.iter().any(is_end)
    }

    /// The claim of a task that goes to the home now.
    pub fn claim(&self) -> VolumeClaim {
        VolumeClaim {
            name: self.name.clone(),
            epoch: self.epoch,
            role: self.role,
        }
    }
}

/// What the home of a volume does with its folder before a task starts.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum VolumeRole {
    /// The node creates the folder if it is missing.
    Create,
    /// The node begins with an empty folder. It keeps the files of an earlier epoch beside it.
    Reset,
    /// The node takes the folder that it has. Without one, the task does not start.
    Adopt,
    /// The node needs the folder of this epoch. Without it, the task does not start.
    Home,
    /// The node makes the folder from the contents in [`Upkeep::origin`]. The task waits for that.
    Take,
}

/// The right of a task to use a volume on its node, which is the home of the volume.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct VolumeClaim {
    /// Name of the volume.
    pub name: String,
    /// The epoch of the volume when the task got its node.
    pub epoch: u64,
    /// The role of the home when the task got its node; [`VolumeRole::Home`] once any task has run with this epoch.
    pub role: VolumeRole,
}

/// What a node has under the name of a volume.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum VolumeContent {
    /// Files on its own disk.
    Files,
    /// A driver or options, which mount something else, such as a folder of a file server.
    Mount,
    /// The volume of an image, which is empty or has only the unchanged files of that image.
    Unwritten {
        /// The epoch of the folder; zero: it has none. The report says nothing about the contents of another epoch.
        epoch: u64,
    },
}

/// A volume as a node reports it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ReportedVolume {
    /// What the node has.
    pub content: VolumeContent,
    /// The owner that the labels of the folder name.
    pub owner: Option<VolumeOwner>,
}

impl From<VolumeContent> for ReportedVolume {
    fn from(content: VolumeContent) -> Self {
        Self { content, owner: None }
    }
}

/// The volumes that a node reports, by name.
pub type NodeVolumes = BTreeMap<String, ReportedVolume>;
