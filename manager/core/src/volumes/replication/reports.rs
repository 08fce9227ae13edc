//! What the nodes have reported about volumes. Each leadership has its own reports.

use std::collections::{BTreeMap, BTreeSet};

use model::object::{Moment, Node};
use model::volume_duty::{NodeVolumeReports, VolumeReport};
use model::{Bytes, NodeId, Timestamp};

use crate::state::State;

/// The last report of each node. The report of a node that is down stays, because it tells how old its copies are.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct VolumeReports {
    since: Timestamp,
    nodes: BTreeMap<NodeId, NodeReports>,
    /// The last contact with each node that is down, or was down when it was removed.
    contacts: BTreeMap<NodeId, Timestamp>,
    /// The time of the last report of each node, also from an earlier session.
    last_at: BTreeMap<NodeId, Timestamp>,
    /// The nodes that have had a session with this leader.
    registered: BTreeSet<NodeId>,
    /// The nodes that have not come back after a time without a leader, with the beginning of that time.
    unheard: BTreeMap<NodeId, Timestamp>,
}

#[derive(Debug, Clone, PartialEq, Eq)]
struct NodeReports {
    volumes: NodeVolumeReports,
    /// For each volume: since when the node has the same state of the folder, and has or lacks a consistent copy.
    unchanged_since: BTreeMap<String, Timestamp>,
    /// When each folder without an assignment got its epoch, if that is not the first one.
    epoch_starts: BTreeMap<String, Moment>,
}

impl VolumeReports {
    /// No reports, for a leadership that begins at `now`.
    pub fn new(now: Timestamp) -> Self {
        Self {
            since: now,
            nodes: BTreeMap::new(),
            contacts: BTreeMap::new(),
            last_at: BTreeMap::new(),
            registered: BTreeSet::new(),
            unheard: BTreeMap::new(),
        }
    }

    /// Replaces the reports of a node. Returns whether [`super::plan`] must run, because more than the progress has changed.
    pub fn record(&mut self, node: NodeId, volumes: NodeVolumeReports, now: Timestamp) -> bool {
        let old = self.nodes.remove(&node);
        self.last_at.insert(node, now);
        let before = |name: &String| old.as_ref().and_then(|old| Some((old.volumes.get(name)?, old)));
        let since = |name: &String, new: &VolumeReport| {
            let (was, old) = before(name)?;
            let state =
                |report: &VolumeReport| (report.folder, report.has_broken_disk, report.copy.is_some());
            let is_same = state(was) == state(new);
            old.unchanged_since.get(name).copied().filter(|_| is_same)
        };
        let unchanged_since = volumes
            .iter()
            .map(|(name, new)| (name.clone(), since(name, new).unwrap_or(now)));
        let unchanged_since = unchanged_since.collect();
        let facts = |report: &VolumeReport| VolumeReport {
            progress: None,
            received: Bytes(0),
            free: Bytes(0),
            used: Bytes(0),
            ..report.clone()
        };
        let is_news = old.as_ref().is_none_or(|old| old.volumes.len() != volumes.len())
            || (volumes.iter())
                .any(|(name, new)| before(name).is_none_or(|(was, _)| facts(was) != facts(new)));
        self.nodes.insert(
            node,
            NodeReports {
                volumes,
                unchanged_since,
                epoch_starts: old.map(|old| old.epoch_starts).unwrap_or_default(),
            },
        );
        is_news
    }

    /// Adds to the reports of a node when its folders got their epochs. Returns whether [`super::plan`] must run.
    pub fn record_epoch_starts(&mut self, node: NodeId, mut starts: BTreeMap<String, Moment>) -> bool {
        let Some(own) = self.nodes.get_mut(&node) else {
            return false;
        };
        starts.retain(|name, _| own.volumes.contains_key(name));
        let is_news = own.epoch_starts != starts;
        own.epoch_starts = starts;
        is_news
    }

    /// The names and epochs of the folders that have no assignment, and not their first epoch.
    pub(super) fn epoch_starts(&self) -> impl Iterator<Item = (&String, &Moment)> {
        self.nodes.values().flat_map(|own| &own.epoch_starts)
    }

    /// The nodes that have such a folder under this name.
    pub(super) fn epoch_starts_of<'a>(&'a self, name: &'a str) -> impl Iterator<Item = (NodeId, Moment)> {
        (self.nodes.iter()).filter_map(move |(node, own)| Some((*node, *own.epoch_starts.get(name)?)))
    }

    /// Forgets the reports of a node that begins a new session. Its disk may have changed meanwhile.
    pub fn forget(&mut self, node: NodeId) {
        self.nodes.remove(&node);
        self.contacts.remove(&node);
        self.unheard.remove(&node);
        self.registered.insert(node);
    }

    pub(super) fn has_registered(&self, node: NodeId) -> bool {
        self.registered.contains(&node)
    }

    /// Notes that no leader has accepted a heartbeat of a node after `at`. This holds until its next session.
    pub fn note_unheard(&mut self, node: NodeId, at: Timestamp) {
        let known = self.unheard.entry(node).or_insert(at);
        *known = at.min(*known);
    }

    /// Like [`Self::last_contact`], but without a time in which the cluster had no leader.
    pub(super) fn last_heartbeat(&self, state: &State, node: NodeId) -> Option<Timestamp> {
        let contact = self.last_contact(state, node)?;
        Some(self.unheard.get(&node).map_or(contact, |at| contact.min(*at)))
    }

    /// These reports for a simulation that begins at `at`: no copy gets newer, and each node answers at once what it is asked.
    pub(crate) fn frozen(&self, state: &State, at: Timestamp) -> Self {
        let mut frozen = self.clone();
        for (name, report) in frozen.nodes.values_mut().flat_map(|own| &mut own.volumes) {
            report.version = state
                .volume(name)
                .map_or(report.version, |volume| volume.meta.version);
            report.is_unproven = false;
        }
        state.nodes().for_each(|node| frozen.note_unheard(node.id, at));
        frozen
    }

    /// What a node has last reported about a volume.
    pub fn get(&self, node: NodeId, name: &str) -> Option<&VolumeReport> {
        self.nodes.get(&node)?.volumes.get(name)
    }

    /// The nodes that report something under the name of a volume.
    pub fn nodes_with<'a>(&'a self, name: &'a str) -> impl Iterator<Item = (NodeId, &'a VolumeReport)> {
        (self.nodes.iter()).filter_map(move |(node, own)| Some((*node, own.volumes.get(name)?)))
    }

    /// The names and nodes of all copies, diverged copies and snapshots.
    pub(super) fn copies(&self) -> impl Iterator<Item = (&String, NodeId)> {
        self.nodes.iter().flat_map(|(node, own)| {
            let kept = own
                .volumes
                .iter()
                .filter(|(_, r)| r.has_copy || r.diverged > 0 || r.has_snapshots);
            kept.map(move |(name, _)| (name, *node))
        })
    }

    /// The names of all reported volumes. A name may come more than once.
    pub(super) fn names(&self) -> impl Iterator<Item = &String> {
        self.nodes.values().flat_map(|node| node.unchanged_since.keys())
    }

    /// When the leadership began.
    pub(crate) fn since(&self) -> Timestamp {
        self.since
    }

    /// Since when this leader has no news from a node. A new session alone does not make a standby late.
    pub(super) fn unreported_since(&self, node: NodeId) -> Timestamp {
        self.last_at.get(&node).copied().unwrap_or(self.since)
    }

    /// Since when a node has the same state of a volume's folder, and has or lacks a consistent copy.
    pub(super) fn unchanged_since(&self, node: NodeId, name: &str) -> Option<Timestamp> {
        self.nodes.get(&node)?.unchanged_since.get(name).copied()
    }

    /// The free space on the disk of a node; `None` if it has reported none.
    pub(super) fn free(&self, node: NodeId) -> Option<Bytes> {
        let all = self.nodes.get(&node)?.volumes.values().map(|report| report.free);
        all.filter(|free| free.0 > 0).min()
    }

    /// The time after which a node was certainly silent, until it went down. Changes of the node by operators make
    /// the time in the state later, so this leader remembers the earliest one.
    pub(super) fn last_contact(&self, state: &State, node: NodeId) -> Option<Timestamp> {
        let stored = state.node(node).and_then(|node| stored_contact(node));
        stored.into_iter().chain(self.contacts.get(&node).copied()).min()
    }

    /// Learns which nodes are down, and forgets the nodes that no volume refers to any more.
    pub(super) fn observe(&mut self, state: &State) {
        self.nodes.retain(|node, _| state.node(*node).is_some());
        self.last_at.retain(|node, _| state.node(*node).is_some());
        self.registered.retain(|node| state.node(*node).is_some());
        self.unheard.retain(|node, _| state.node(*node).is_some());
        self.contacts.retain(|node, _| {
            let is_away = state.node(*node).is_none_or(|n| n.status.is_silent());
            is_away && state.volumes_kept_by(*node).next().is_some()
        });
        for node in state.nodes() {
            if let Some(contact) = stored_contact(node) {
                self.contacts.entry(node.id).or_insert(contact);
            }
        }
    }
}

fn stored_contact(node: &Node) -> Option<Timestamp> {
    node.status
        .is_silent()
        .then(|| node.meta.updated_at - node.status.silent)
}
