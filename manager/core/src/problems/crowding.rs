//! Warns when the loss of one node would take most members of a service, and with them its quorum.

use std::collections::{BTreeMap, BTreeSet};

use model::object::{Service, SlotKey, Task};
use model::problem::ProblemKind;
use model::spec::{IMAGE_VOLUME_LABEL, Mount, MountKind, ServiceMode};
use model::{NodeId, template};

use super::findings::{Findings, service_object};
use crate::schedule::{filter, managers};
use crate::state::State;
use crate::state::volumes::host_name;

/// With fewer members or nodes, no placement keeps a majority after the loss of each node.
const QUORUM_MIN: usize = 3;

/// More than half of the members of a service on one node. A member is a replica with a named volume of its own.
#[derive(Debug)]
pub(super) struct MemberCrowd {
    node: NodeId,
    count: usize,
    members: usize,
    /// The volume of one of them.
    volume: String,
}

impl MemberCrowd {
    pub(super) fn of(service: &Service, tasks: &[&Task]) -> Option<Self> {
        let ServiceMode::Replicated { replicas } = service.spec.mode else {
            return None;
        };
        let members = Some(replicas as usize).filter(|count| *count >= QUORUM_MIN)?;
        let is_named = |mount: &&Mount| matches!(&mount.kind, MountKind::Volume { labels, .. } if !labels.contains_key(IMAGE_VOLUME_LABEL));
        let mut volumes = service
            .spec
            .task
            .mounts()
            .filter(is_named)
            .filter_map(Mount::disk_volume);
        let own = volumes.find(|v| v.is_named_by_slot() && !v.is_named_by_node_or_task())?;
        let live = || tasks.iter().filter(|task| task.is_live());
        let mut slots: BTreeMap<NodeId, BTreeSet<SlotKey>> = BTreeMap::new();
        for (node, slot) in live().filter_map(|task| Some((task.node?, task.slot))) {
            slots.entry(node).or_default().insert(slot);
        }
        let (node, there) = slots.into_iter().find(|(_, there)| there.len() * 2 > members)?;
        let last = live().rfind(|task| task.node == Some(node))?;
        Some(Self {
            node,
            count: there.len(),
            members,
            volume: template::volume_name(own.name, last)?,
        })
    }

    /// Adds the problem, if the cluster has the nodes for a better placement.
    pub(super) fn report(&self, state: &State, service: &Service, out: &mut Findings) {
        let mut fitting = state.nodes().filter(|node| {
            filter::takes(node)
                && filter::suits(node, &service.spec.task)
                && !managers::is_kept_off(state, node, service)
        });
        if fitting.nth(QUORUM_MIN - 1).is_none() {
            return;
        }
        let (name, host) = (&service.spec.name, host_name(state, self.node));
        let summary = format!(
            "Node {host} runs {} of the {} members of {name}",
            self.count, self.members
        );
        let command = format!("rswarm volume move {}", self.volume);
        out.add(
            ProblemKind::MembersShareNode,
            service_object(service),
            summary,
            command,
        )
        .because("a quorum would not survive the loss of that node: move a member to a node without one")
        .needs(&[self.node]);
    }
}
