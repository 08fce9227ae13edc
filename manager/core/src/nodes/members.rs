//! Compares the members of the Raft log with the managers in the state, and decides which member is added or removed
//! next.

use std::collections::{BTreeMap, BTreeSet};

use model::NodeId;

use crate::state::State;

/// Maximum number of managers. More managers make writes slower and hardly improve availability.
pub const MANAGERS_MAX: usize = 7;

/// Number of managers that form a quorum in a cluster with this many managers.
pub const fn quorum(managers: usize) -> usize {
    managers / 2 + 1
}

/// Whether the managers in `confirmed` are a quorum of each set of voters. There are two sets while the members of the
/// Raft log change.
pub fn is_quorum(confirmed: &BTreeSet<u64>, voters: &[BTreeSet<u64>]) -> bool {
    (voters.iter()).all(|set| set.intersection(confirmed).count() >= quorum(set.len()))
}

/// A warning for operators if the number of managers has a disadvantage; `None` if it has none.
pub fn advice(managers: usize) -> Option<String> {
    match managers {
        0 | 1 => None,
        2 => Some(
            "the cluster has 2 managers now: if one of them fails, nothing can be changed until it is back. Add a third manager"
                .into(),
        ),
        n if n % 2 == 0 => Some(format!(
            "the cluster has {n} managers now, which tolerate no more failures than {} managers: use an odd number of managers",
            n - 1
        )),
        _ => None,
    }
}

/// The members of the Raft log at present.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct Membership {
    /// Raft id and node of every member: voters and learners.
    pub members: BTreeMap<u64, NodeId>,
    /// Raft ids of the members that vote.
    pub voters: BTreeSet<u64>,
    /// Raft ids of the members that have almost the whole log.
    pub caught_up: BTreeSet<u64>,
    /// Raft ids of the members that answered a moment ago, including the leader.
    pub reached: BTreeSet<u64>,
    /// Raft id of the leader.
    pub leader: u64,
}

/// The next change of the members of the Raft log. Only one change is made at a time, and the next one is planned on
/// its result.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum MemberChange {
    /// No change: the members are as wanted, or cannot be changed at the moment.
    Nothing,
    /// Add a manager as a learner: it receives the log, but does not vote yet.
    Listen {
        /// Raft id of the manager.
        raft_id: u64,
        /// Node of the manager.
        node: NodeId,
    },
    /// Change the set of voters in one step (joint consensus).
    Vote {
        /// Raft ids of the new voters.
        voters: BTreeSet<u64>,
    },
    /// Remove a learner from the Raft log.
    Forget {
        /// Raft id of the manager.
        raft_id: u64,
    },
    /// Transfer the leadership, because the leader itself must leave.
    Transfer {
        /// Raft id of the next leader.
        to: u64,
    },
}

/// Decides the next change of the members. After each change, the function is called again, until the result is
/// [`MemberChange::Nothing`].
///
/// The voters change only if the reachable new voters form a quorum. So a missing manager and its replacement are
/// exchanged in one change, and the other managers can write all the time.
pub fn plan(state: &State, found: &Membership) -> MemberChange {
    let wanted: BTreeMap<u64, NodeId> = (state.managers())
        .filter_map(|n| Some((n.identity.raft_id?, n.id)))
        .collect();
    let listener = |id: &u64| !found.voters.contains(id);
    if let Some((raft_id, node)) = wanted.iter().find(|(id, _)| !found.members.contains_key(id)) {
        return MemberChange::Listen {
            raft_id: *raft_id,
            node: *node,
        };
    }
    let add: BTreeSet<u64> = (wanted.keys().copied())
        .filter(|id| listener(id) && found.caught_up.contains(id) && found.reached.contains(id))
        .collect();
    let mut drop: BTreeSet<u64> = (found.voters.iter().copied())
        .filter(|id| !wanted.contains_key(id))
        .collect();
    // If a voter to be removed does not answer anyway, wait for a new manager that is catching up: then one change does
    // both.
    let comes = wanted
        .keys()
        .any(|id| listener(id) && found.reached.contains(id) && !add.contains(id));
    if comes {
        drop.retain(|id| found.reached.contains(id));
    }
    let stay = |id: &&u64| wanted.contains_key(id) && found.reached.contains(id);
    if drop.contains(&found.leader) {
        let heir = found.voters.iter().filter(stay).find(|id| **id != found.leader);
        if let Some(to) = heir {
            return MemberChange::Transfer { to: *to };
        }
        // The successor must become a voter first.
        drop.remove(&found.leader);
    }
    let voters: BTreeSet<u64> = found.voters.difference(&drop).chain(&add).copied().collect();
    let answer = voters.intersection(&found.reached).count();
    if voters != found.voters && !voters.is_empty() && answer >= quorum(voters.len()) {
        return MemberChange::Vote { voters };
    }
    let gone = (found.members.keys()).find(|id| listener(id) && !wanted.contains_key(id));
    match gone {
        Some(raft_id) => MemberChange::Forget { raft_id: *raft_id },
        None => MemberChange::Nothing,
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::state::tests::node;
    use model::object::NodeRole;
    use model::object::Object;
    use std::sync::Arc;

    /// A state with these managers. Each number is the id of a node, and also its Raft id.
    fn state(managers: &[u64]) -> State {
        let objects = managers.iter().map(|id| {
            let mut n = node(u128::from(*id), &format!("m{id}"));
            n.spec.role = NodeRole::Manager;
            n.identity.raft_id = Some(*id);
            Object::Node(Arc::new(n))
        });
        State::from_objects(1, objects)
    }

    fn set(ids: &[u64]) -> BTreeSet<u64> {
        ids.iter().copied().collect()
    }

    fn found(voters: &[u64], listeners: &[u64], caught_up: &[u64], reached: &[u64]) -> Membership {
        Membership {
            members: voters
                .iter()
                .chain(listeners)
                .map(|id| (*id, NodeId(u128::from(*id))))
                .collect(),
            voters: set(voters),
            caught_up: set(caught_up),
            reached: set(reached),
            leader: reached[0],
        }
    }

    #[test]
    fn every_set_of_voters_needs_a_quorum() {
        type Row<'a> = (&'a str, &'a [u64], Vec<BTreeSet<u64>>, bool);
        let rows: [Row<'_>; 6] = [
            ("the only voter", &[1], vec![set(&[1])], true),
            ("one of two", &[1], vec![set(&[1, 2])], false),
            ("two of three", &[1, 3], vec![set(&[1, 2, 3])], true),
            ("a quorum needs voters", &[1, 4], vec![set(&[1, 2, 3])], false),
            (
                "quorums of both sets",
                &[1, 2, 4],
                vec![set(&[1, 2, 3]), set(&[1, 4, 5])],
                true,
            ),
            (
                "a quorum of one set only",
                &[1, 2],
                vec![set(&[1, 2, 3]), set(&[1, 4, 5])],
                false,
            ),
        ];
        for (name, confirmed, voters, wanted) in rows {
            assert_eq!(is_quorum(&set(confirmed), &voters), wanted, "{name}");
        }
    }

    #[test]
    fn members_follow_the_managers_one_change_at_a_time() {
        let listen = |id: u64| MemberChange::Listen {
            raft_id: id,
            node: NodeId(u128::from(id)),
        };
        let vote = |ids: &[u64]| MemberChange::Vote { voters: set(ids) };
        let rows = [
            (
                "nothing to do",
                state(&[1]),
                found(&[1], &[], &[], &[1]),
                MemberChange::Nothing,
            ),
            (
                "a new manager listens first",
                state(&[1, 2]),
                found(&[1], &[], &[], &[1]),
                listen(2),
            ),
            (
                "it does not vote before it has caught up",
                state(&[1, 2]),
                found(&[1], &[2], &[], &[1, 2]),
                MemberChange::Nothing,
            ),
            (
                "then it votes",
                state(&[1, 2]),
                found(&[1], &[2], &[2], &[1, 2]),
                vote(&[1, 2]),
            ),
            (
                "not while it does not answer",
                state(&[1, 2]),
                found(&[1], &[2], &[2], &[1]),
                MemberChange::Nothing,
            ),
            (
                "a demoted manager does not vote any more",
                state(&[1, 2]),
                found(&[1, 2, 3], &[], &[], &[1, 2, 3]),
                vote(&[1, 2]),
            ),
            (
                "then it is removed",
                state(&[1, 2]),
                found(&[1, 2], &[3], &[3], &[1, 2, 3]),
                MemberChange::Forget { raft_id: 3 },
            ),
            (
                "a demoted leader transfers the leadership",
                state(&[2, 3]),
                found(&[1, 2, 3], &[], &[], &[1, 2, 3]),
                MemberChange::Transfer { to: 2 },
            ),
            (
                "but not to a manager that does not answer",
                state(&[2, 3]),
                found(&[1, 2, 3], &[], &[], &[1, 3]),
                MemberChange::Transfer { to: 3 },
            ),
            (
                "a dead manager is replaced in one change",
                state(&[1, 2, 4]),
                found(&[1, 2, 3], &[4], &[4], &[1, 2, 4]),
                vote(&[1, 2, 4]),
            ),
            (
                "it waits for its replacement to catch up",
                state(&[1, 2, 4]),
                found(&[1, 2, 3], &[4], &[], &[1, 2, 4]),
                MemberChange::Nothing,
            ),
            (
                "a dead manager is removed if there is no replacement",
                state(&[1, 2]),
                found(&[1, 2, 3], &[], &[], &[1, 2]),
                vote(&[1, 2]),
            ),
            (
                "no change without a quorum of the new set",
                state(&[1, 2]),
                found(&[1, 2, 3], &[], &[], &[1]),
                MemberChange::Nothing,
            ),
            (
                "the last manager stays",
                state(&[]),
                found(&[1], &[], &[], &[1]),
                MemberChange::Nothing,
            ),
        ];
        for (name, state, found, wanted) in rows {
            assert_eq!(plan(&state, &found), wanted, "{name}");
        }
    }

    #[test]
    fn even_numbers_of_managers_are_advised_against() {
        for (managers, warned) in [(1, false), (2, true), (3, false), (4, true), (5, false)] {
            assert_eq!(advice(managers).is_some(), warned, "{managers}");
        }
    }
}
