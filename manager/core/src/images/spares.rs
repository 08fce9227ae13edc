//! Chooses a second node for each image of a service that only one node has, and no registry.

use std::collections::{BTreeMap, BTreeSet};

use model::object::{NodeState, Service};
use model::spec::{ImageId, ImageRef};
use model::{NodeId, Timestamp};

use super::architectures::architecture_of;
use super::{ImageHolders, Inventory, mixed};
use crate::schedule::filter;
use crate::state::State;

/// Maximum number of images that a node is asked for at once, because the answer to a heartbeat must stay small.
const WANTED_MAX: usize = 16;
/// Time after which the node for a missing copy is drawn again, in milliseconds. A node may fail to fetch, or be too old for it.
const TURN_MS: u64 = 300_000;

impl Inventory {
    /// An image with its first `most` holders that are not down; `None` if a registry has it, or no such node.
    pub fn built(&self, state: &State, image: &str, most: usize) -> Option<ImageHolders> {
        let id: ImageId = ImageRef::parse(image).digest?.parse().ok()?;
        let holders = self
            .nodes
            .iter()
            .filter(|(_, held)| held.images.contains_key(&id));
        let is_up = |node: &NodeId| {
            state
                .node(*node)
                .is_some_and(|n| n.status.state != NodeState::Down)
        };
        let nodes = holders.map(|(node, _)| *node).filter(is_up).take(most).collect();
        let found = ImageHolders { id, nodes };
        (!found.nodes.is_empty() && self.digests(&found).is_empty()).then_some(found)
    }

    /// The images that each node should fetch: those of rollouts, then the second copies. A node that can run the service gets the copy.
    pub fn spares(&self, state: &State, now: Timestamp) -> BTreeMap<NodeId, Vec<ImageId>> {
        let keeper = |service: &Service, image: &str| {
            let found = self
                .built(state, image, 2)
                .filter(|found| found.nodes.len() == 1)?;
            let holder = state.node(*found.nodes.first()?)?;
            let architecture = self.architecture(found.id).or(architecture_of(holder));
            let others = state.nodes().filter(|node| {
                node.id != holder.id
                    && node.status.state == NodeState::Ready
                    && architecture_of(node) == architecture
                    && !node.description.disk_is_short
            });
            // The builds of one service share layers, so they tend to go to the same node.
            let draw = NodeId(service.id.0 ^ u128::from(now.0 / TURN_MS));
            let best = others.max_by_key(|node| {
                (
                    filter::takes(node),
                    filter::may_run(state, node, service),
                    mixed(draw, node.id),
                )
            })?;
            Some((best.id, found.id))
        };
        let mut seen = BTreeSet::new();
        let mut wanted: BTreeMap<NodeId, Vec<ImageId>> = BTreeMap::new();
        for (node, image) in state.services().flat_map(|service| self.ahead(state, service)) {
            let images = wanted.entry(node).or_default();
            if images.len() < WANTED_MAX && !images.contains(&image) {
                images.push(image);
            }
        }
        for service in state.services() {
            for image in service.spec.task.images() {
                if seen.insert(ImageRef::parse(image).digest)
                    && let Some((node, image)) = keeper(service, image)
                {
                    wanted.entry(node).or_default().push(image);
                }
            }
        }
        wanted.values_mut().for_each(|images| images.truncate(WANTED_MAX));
        wanted
    }
}
