//! Records in a node that it has joined, returned or been activated. The entry with that change also has the record, so no leader misses it.

use model::object::{Availability, Node, NodeState};
use model::{Level, Timestamp};

use super::State;

/// The first level with arrivals. Managers of an earlier release apply the entries before the conversion too, and must get the same state.
const WITH_ARRIVALS: Level = Level::new(9);

/// The value of `arrived_at` for a node that an entry of the time `now` changes. `node` has the value so far.
pub(super) fn arrived_at(state: &State, node: &Node, now: Timestamp) -> Option<Timestamp> {
    let was = state.node(node.id);
    let is_in = |node: &Node| {
        node.spec.availability == Availability::Active
            && matches!(node.status.state, NodeState::Ready | NodeState::Disconnected)
    };
    // Without tasks, nothing can be spread.
    let arrives = is_in(node) && !was.is_some_and(|was| is_in(was)) && state.task_count() > 0;
    // The restart of a daemon is no arrival, but a node that has just arrived must prove itself again.
    let begins_again =
        node.status.arrived_at.is_some() && was.is_some_and(|was| was.status.state != node.status.state);
    if (arrives || begins_again) && state.cluster().is_some_and(|own| own.level >= WITH_ARRIVALS) {
        return Some(now);
    }
    node.status.arrived_at
}
