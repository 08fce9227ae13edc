//! Sends the new image of a rollout ahead to the nodes that still have an old task, so that their slots need not wait for it.

use std::collections::BTreeSet;

use model::NodeId;
use model::object::{NodeState, Service};
use model::spec::ImageId;

use super::Inventory;
use super::architectures::architecture_of;
use crate::schedule::filter;
use crate::state::State;

/// Number of nodes that are asked to fetch an image, for each node that has it. The first holder also serves clients, so a large
/// cluster must not ask it all at once.
const ASKED_PER_HOLDER: usize = 4;

impl Inventory {
    /// The nodes that should fetch an image for the rollout of a service. Nothing waits for them.
    pub(super) fn ahead(&self, state: &State, service: &Service) -> Vec<(NodeId, ImageId)> {
        if !has_good_start(state, service) {
            return Vec::new();
        }
        let old = (state.tasks_of_service(service.id)).filter(|t| t.is_live() && !service.is_current(t));
        let nodes = BTreeSet::from_iter(old.filter_map(|task| task.node));
        let nodes = nodes.into_iter().filter_map(|id| state.node(id)).filter(|node| {
            node.status.state == NodeState::Ready
                && !node.description.disk_is_short
                && filter::may_run(state, node, service)
        });
        let nodes = Vec::from_iter(nodes);
        let mut wanted = Vec::new();
        for architecture in BTreeSet::from_iter(nodes.iter().map(|node| architecture_of(node))) {
            for image in service.spec.task.images() {
                let found = self.resolve_for(architecture, image, |_| true);
                let Some(found) = found.filter(|found| self.architecture(found.id) == architecture) else {
                    continue;
                };
                let lacking = (nodes.iter())
                    .filter(|node| architecture_of(node) == architecture && !found.nodes.contains(&node.id));
                let asked = lacking.take(ASKED_PER_HOLDER * found.nodes.len());
                wanted.extend(asked.map(|node| (node.id, found.id)));
            }
        }
        wanted
    }
}

/// Whether a rollout goes on, has a new task that is ready, and has no canaries that await their verdict.
fn has_good_start(state: &State, service: &Service) -> bool {
    service.update.as_ref().is_some_and(|u| u.state.is_active())
        && service.canary_split().is_none_or(|split| split.is_aborted)
        && (state.tasks_of_service(service.id)).any(|t| t.is_live() && service.is_current(t) && t.is_ready())
}
