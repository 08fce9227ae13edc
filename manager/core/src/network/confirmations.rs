//! Records which addresses of a service in a rollout and which new guards each node has put into effect, and since when a plan waits
//! for a node.
//!
//! Only the leader has this record, in its memory. A new leader asks all nodes again.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use imbl::OrdMap;
use model::assignment::{AssignmentSet, ServiceEndpoints};
use model::object::Service;
use model::{NodeId, ServiceId, Timestamp};

use crate::state::State;

/// Time after which the leader asks a node again. A node does not answer a message that it could not apply, or not in time.
pub const ASK_AGAIN_AFTER: Duration = Duration::from_secs(2);

/// The confirmations of all nodes. A copy is cheap.
#[derive(Debug, Clone, Default)]
pub struct Confirmations {
    nodes: OrdMap<NodeId, Arc<NodeViews>>,
    /// For each node that has not confirmed the newest information since: the time of the first plan that waited for it.
    awaited_since: OrdMap<NodeId, Timestamp>,
    /// The services that must be planned again after the next answer.
    waiting: BTreeSet<ServiceId>,
}

/// The endpoint information of the services in a rollout, as one node has it.
#[derive(Debug, Clone, Default)]
struct NodeViews {
    confirmed: BTreeMap<ServiceId, Arc<ServiceEndpoints>>,
    /// The newest information without an answer, and the number of the first message that has asked for one.
    asked: BTreeMap<ServiceId, (Arc<ServiceEndpoints>, Option<u64>)>,
    /// The new logins and `allow` that its messages have had, by [`guard_key`].
    guards: BTreeMap<(ServiceId, u64), GuardAnswer>,
}

/// How far a node is with a new guard.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum GuardAnswer {
    /// The node is asked for it, since the message with this number.
    Asked(Option<u64>),
    Confirmed,
}

fn guard_key(service: &Service) -> Option<(ServiceId, u64)> {
    Some((service.id, service.guard_wait.as_ref()?.after_version))
}

impl Confirmations {
    /// Starts a new message stream to a node. Its daemon may have restarted, so the node must confirm everything again.
    pub fn open(&mut self, node: NodeId) {
        self.nodes.remove(&node);
    }

    /// Takes note of the next assignments of a node, which come from `state`. Returns whether the node must acknowledge them. If
    /// so, the caller sends a message even without a change, and then calls [`Self::sent`].
    pub fn prepare(&mut self, node: NodeId, state: &State, set: &AssignmentSet) -> bool {
        let before = self.nodes.remove(&node).unwrap_or_default();
        let is_rolling = |id: ServiceId| {
            let update = state.service(id).and_then(|service| service.update.as_ref());
            update.is_some_and(|update| update.state.is_active())
        };
        let mut views = NodeViews::default();
        for (id, view) in set.services.iter().filter(|(id, _)| is_rolling(**id)) {
            let (confirmed, asked) = (before.confirmed.get(id), before.asked.get(id));
            views
                .confirmed
                .extend(confirmed.map(|known| (*id, known.clone())));
            if asked.is_some() || confirmed != Some(view) {
                let number = asked.filter(|(told, _)| told == view).and_then(|(_, n)| *n);
                views.asked.insert(*id, (view.clone(), number));
            }
        }
        // Routes and logins are never older than the state, unlike the addresses of tasks.
        for key in state.with_guard_wait().filter_map(|service| guard_key(service)) {
            let answer = before.guards.get(&key).copied();
            views
                .guards
                .insert(key, answer.unwrap_or(GuardAnswer::Asked(None)));
        }
        if !(views.confirmed.is_empty() && views.asked.is_empty() && views.guards.is_empty()) {
            self.nodes.insert(node, Arc::new(views));
        }
        self.is_asked(node) || self.awaited_since.contains_key(&node)
    }

    /// Records the number of the message that has the prepared assignments.
    pub fn sent(&mut self, node: NodeId, number: u64) {
        if let Some(views) = self.nodes.get_mut(&node) {
            let NodeViews { asked, guards, .. } = Arc::make_mut(views);
            for (_, first) in asked.values_mut() {
                first.get_or_insert(number);
            }
            for answer in guards.values_mut() {
                if let GuardAnswer::Asked(first) = answer {
                    first.get_or_insert(number);
                }
            }
        }
    }

    /// Whether a node has yet to confirm the addresses or a guard of a service.
    pub fn is_asked(&self, node: NodeId) -> bool {
        self.nodes.get(&node).is_some_and(|views| {
            !views.asked.is_empty() || views.guards.values().any(|own| *own != GuardAnswer::Confirmed)
        })
    }

    /// Records that the messages up to this number are in effect on a node. Returns whether that matters for rollouts.
    pub fn acknowledged(&mut self, node: NodeId, number: u64) -> bool {
        let matters = self.awaited_since.contains_key(&node) || self.is_asked(node);
        if let Some(views) = self.nodes.get_mut(&node) {
            let NodeViews {
                confirmed,
                asked,
                guards,
            } = Arc::make_mut(views);
            let done = asked.extract_if(.., |_, (_, first)| first.is_some_and(|first| first <= number));
            confirmed.extend(done.map(|(id, (view, _))| (id, view)));
            for answer in guards.values_mut() {
                if matches!(*answer, GuardAnswer::Asked(Some(first)) if first <= number) {
                    *answer = GuardAnswer::Confirmed;
                }
            }
        }
        // A node that answers only outdated messages must not hold a rollout without end.
        if !self.is_asked(node) {
            self.awaited_since.remove(&node);
        }
        matters
    }

    /// Records the nodes for which a plan of `state` has waited at the time `now`, by service.
    pub fn note_waits(
        &mut self,
        state: &State,
        awaited: &BTreeMap<ServiceId, BTreeSet<NodeId>>,
        now: Timestamp,
    ) {
        self.waiting.extend(awaited.keys());
        for node in awaited.values().flatten() {
            self.awaited_since.entry(*node).or_insert(now);
        }
        if self.nodes.len().max(self.awaited_since.len()) > state.node_count() {
            let known = self.nodes.keys().chain(self.awaited_since.keys());
            for node in Vec::from_iter(known.copied().filter(|id| state.node(*id).is_none())) {
                self.nodes.remove(&node);
                self.awaited_since.remove(&node);
            }
        }
    }

    /// Returns the services that have waited for a node since the last call.
    pub fn take_waiting(&mut self) -> BTreeSet<ServiceId> {
        std::mem::take(&mut self.waiting)
    }

    /// Forgets the waits of an earlier leadership. The nodes may have answered another leader since.
    pub fn forget_waits(&mut self) {
        self.awaited_since.clear();
    }

    /// The last endpoint information of a service that a node has confirmed during a rollout.
    pub fn view(&self, node: NodeId, service: ServiceId) -> Option<&Arc<ServiceEndpoints>> {
        self.nodes.get(&node)?.confirmed.get(&service)
    }

    /// Whether a node has confirmed the guard for which a service waits.
    pub(crate) fn has_guard(&self, node: NodeId, service: &Service) -> bool {
        let answer = guard_key(service).and_then(|key| self.nodes.get(&node)?.guards.get(&key));
        answer == Some(&GuardAnswer::Confirmed)
    }

    /// Since when rollouts have waited for a node to confirm the newest information.
    pub(crate) fn awaited_since(&self, node: NodeId) -> Option<Timestamp> {
        self.awaited_since.get(&node).copied()
    }
}
