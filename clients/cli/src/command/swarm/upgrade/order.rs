//! Decides whether the cluster can bear the restart of daemons, and which one is next.

use std::collections::BTreeSet;
use std::sync::Arc;

use model::NodeId;
use model::object::{Node, NodeRole, NodeState};
use proto::types::ManagerStatus;

/// A node with its status as a manager.
pub(super) type Member = (Arc<Node>, Option<ManagerStatus>);

pub(super) fn is_manager((node, _): &Member) -> bool {
    node.spec.role == NodeRole::Manager
}

pub(super) fn leads((_, status): &Member) -> bool {
    status.as_ref().is_some_and(|status| status.leader)
}

fn votes((_, status): &Member) -> bool {
    status
        .as_ref()
        .is_some_and(|status| status.voter && status.reachable)
}

/// Checks that a node is ready, and that a manager also takes part in the log.
pub(super) fn takes_part(member: &Member) -> Result<(), String> {
    let name = &member.0.description.hostname;
    if is_manager(member) && !votes(member) {
        return Err(format!("the manager {name} does not take part in the log"));
    }
    if member.0.status.state != NodeState::Ready {
        return Err(format!("node {name} is not ready"));
    }
    Ok(())
}

/// Checks that the `chosen` nodes are well, and that the restart of one of them leaves a quorum. One or two managers have none during a
/// restart in any case, so they pass if all are there.
pub(super) fn prove(members: &[Member], chosen: &BTreeSet<NodeId>) -> Result<(), String> {
    if !members.iter().any(leads) {
        return Err("the cluster has no leader".into());
    }
    let mut chosen = members.iter().filter(|(node, _)| chosen.contains(&node.id));
    chosen.clone().try_for_each(takes_part)?;
    let managers = Vec::from_iter(members.iter().filter(|member| is_manager(member)));
    let away = managers.iter().filter(|member| !votes(member));
    let away = Vec::from_iter(away.map(|(node, _)| node.description.hostname.as_str()));
    let is_short = managers.len().saturating_sub(away.len() + 1) <= managers.len() / 2;
    if chosen.any(is_manager) && !away.is_empty() && is_short {
        return Err(format!(
            "the restart of a manager would end the quorum, because these managers are away: {}",
            away.join(", ")
        ));
    }
    Ok(())
}

/// Whether the cluster has no quorum while one of the `chosen` nodes restarts.
pub(super) fn pauses(members: &[Member], chosen: &BTreeSet<NodeId>) -> bool {
    let mut managers = members.iter().filter(|member| is_manager(member));
    managers.clone().count() <= 2 && managers.any(|(node, _)| chosen.contains(&node.id))
}

/// The `open` nodes in the order of their restarts: workers, followers, and the leader last, so that the leader changes only once.
pub(super) fn in_order<'a>(members: &'a [Member], open: &BTreeSet<NodeId>) -> Vec<&'a Arc<Node>> {
    let mut all = Vec::from_iter(members.iter().filter(|(node, _)| open.contains(&node.id)));
    all.sort_by_key(|member| {
        (
            is_manager(member),
            leads(member),
            member.0.description.hostname.clone(),
        )
    });
    all.into_iter().map(|(node, _)| node).collect()
}

#[cfg(test)]
pub(super) mod tests {
    use model::object::{NodeDescription, NodeSpec, NodeStatus};

    use super::*;

    /// One node for each letter: the Leader, a Follower, a manager that is Away, a Worker, a worker that is Down.
    pub(crate) fn cluster(letters: &str) -> Vec<Member> {
        let member = |(number, letter): (u128, char)| {
            let is_manager = "LFA".contains(letter);
            let node = Node {
                id: NodeId(number),
                meta: Default::default(),
                spec: NodeSpec {
                    role: if is_manager {
                        NodeRole::Manager
                    } else {
                        NodeRole::Worker
                    },
                    ..NodeSpec::default()
                },
                description: NodeDescription {
                    hostname: format!("h{number}"),
                    ..NodeDescription::default()
                },
                status: if "AD".contains(letter) {
                    NodeStatus::default()
                } else {
                    NodeStatus::ready()
                },
                identity: Default::default(),
            };
            let status = ManagerStatus {
                leader: letter == 'L',
                reachable: letter != 'A',
                voter: true,
                address: String::new(),
            };
            (Arc::new(node), is_manager.then_some(status))
        };
        (1..).zip(letters.chars()).map(member).collect()
    }

    fn ids(numbers: &[u128]) -> BTreeSet<NodeId> {
        numbers.iter().map(|number| NodeId(*number)).collect()
    }

    #[test]
    fn a_restart_needs_well_nodes_and_leaves_the_quorum() {
        for (letters, chosen, expected) in [
            ("LFFW", &[1, 2, 3, 4][..], "Ok(false)"),
            ("LW", &[1, 2], "Ok(true)"),
            ("LFW", &[1, 2], "Ok(true)"),
            ("LFW", &[3], "Ok(false)"),
            ("FFF", &[1], "no leader"),
            ("LFFD", &[1, 4], "h4 is not ready"),
            ("LFFD", &[1], "Ok(false)"),
            ("LFA", &[3], "h3 does not take part"),
            ("LFA", &[2], "are away: h3"),
            ("LFAW", &[4], "Ok(false)"),
            ("LFFA", &[2], "are away: h4"),
            ("LFFFA", &[2], "Ok(false)"),
            ("LFFAA", &[2], "are away: h4, h5"),
        ] {
            let (members, chosen) = (cluster(letters), ids(chosen));
            let got = format!(
                "{:?}",
                prove(&members, &chosen).map(|()| pauses(&members, &chosen))
            );
            assert!(got.contains(expected), "{letters} {chosen:?}: {got}");
        }
    }

    #[test]
    fn workers_come_first_and_the_leader_last() {
        let members = cluster("LFWFW");
        let order = in_order(&members, &ids(&[1, 2, 3, 4]));
        assert_eq!(Vec::from_iter(order.iter().map(|node| node.id.0)), [3, 2, 4, 1]);
    }
}
