//! The removal of volumes. A removed volume leaves a record until each node has confirmed that its files are deleted.
//!
//! A new volume can have the name meanwhile. A node that has not confirmed gets no task and no other assignment for this name, so its late
//! deletion meets only the old files.

use std::collections::BTreeSet;
use std::sync::Arc;

use model::object::{Key, Meta, Object, Upkeep, Volume, VolumeRole};
use model::spec::VolumeScope;
use model::volume_duty::FolderState;
use model::{Bytes, NodeId};

use super::reports::VolumeReports;
use crate::state::volumes::host_name;
use crate::state::{Scratch, State, volume_id};

/// A record that only keeps an epoch goes when so many newer ones exist. Each new volume looks at all records.
const NEWER_RECORDS_MAX: usize = 100;

/// A node that has not deleted the files of a removed volume yet.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct PendingRemoval {
    /// Host name of the node.
    pub host: String,
    /// Whether the daemon of the node is away.
    pub is_away: bool,
    /// Why the last attempt has failed; empty: none has.
    pub problem: String,
}

/// The record that a volume leaves; `None` if no node has files of it. A folder that only has the same name stays.
pub fn record_of_removal(state: &State, reports: &VolumeReports, volume: &Volume) -> Option<Volume> {
    let name = &volume.name;
    let has_no_folder = |node: NodeId| {
        (reports.get(node, name)).is_some_and(|report| report.folder == FolderState::Missing)
            && state.nodes_with_files(name).all(|other| other != node)
    };
    let has_only_copies = reports
        .copies()
        .filter(|(own, node)| *own == name && has_no_folder(*node));
    let nodes: BTreeSet<NodeId> = (volume.nodes())
        .chain(has_only_copies.map(|(_, node)| node))
        .filter(|node| state.node(*node).is_some() || Some(*node) == volume.home)
        .collect();
    if nodes.is_empty() {
        return None;
    }
    let mut record = volume.clone();
    // No name of a volume has a slash.
    record.id = volume_id(&format!("{name}/{}", volume.meta.version));
    (record.meta, record.scope, record.role) = (Meta::default(), VolumeScope::Cluster, VolumeRole::Create);
    (record.home, record.may_have_data, record.size) = (None, false, Bytes(0));
    record.upkeep = Upkeep {
        deleting: nodes.into_iter().collect(),
        // A new volume has only a folder to which a task has given its epoch.
        last_home: volume
            .home
            .filter(|_| !matches!(volume.role, VolumeRole::Create | VolumeRole::Reset)),
        ..Upkeep::default()
    };
    Some(record)
}

/// Takes the nodes that have confirmed or left the cluster out of a record, and deletes the record after the last one. A home that has
/// left stays in it, because it can return to managers that have missed both removals.
pub(super) fn confirm(scratch: &mut Scratch, reports: &VolumeReports, record: &Volume) {
    let mut rest = record.clone();
    rest.upkeep.deleting.retain(|id| {
        if scratch.node(*id).is_none() && record.upkeep.last_home == Some(*id) {
            let rank = |v: &Volume| (v.meta.created_at, v.id);
            let mut newer = scratch.removal_records().filter(|v| rank(v) > rank(record));
            return newer.nth(NEWER_RECORDS_MAX - 1).is_none();
        }
        let report = reports.get(*id, &record.name);
        let is_done = report.is_some_and(|r| r.version == record.meta.version && r.problem.is_empty());
        let is_spared = report.is_some_and(|r| r.folder == FolderState::Stray);
        // A new volume would go to deleted files that are still in the description. A spared folder never leaves it.
        (scratch.node(*id))
            .is_some_and(|node| !is_done || !is_spared && node.description.volumes.contains_key(&record.name))
    });
    if rest == *record {
        return;
    }
    scratch.require_unchanged(Key::Volume(record.id));
    if rest.is_removed() {
        scratch.put(Object::Volume(Arc::new(rest)));
    } else {
        scratch.delete(Key::Volume(record.id));
    }
}

/// The nodes that must still delete files under this name.
pub fn pending_removals(state: &State, reports: Option<&VolumeReports>, name: &str) -> Vec<PendingRemoval> {
    let pending = |node: NodeId| PendingRemoval {
        host: host_name(state, node),
        is_away: state.node(node).is_none_or(|n| n.status.is_away()),
        problem: (reports.and_then(|reports| reports.get(node, name)))
            .map(|report| report.problem.clone())
            .unwrap_or_default(),
    };
    let nodes: BTreeSet<NodeId> = state.nodes_deleting(name).collect();
    nodes.into_iter().map(pending).collect()
}
