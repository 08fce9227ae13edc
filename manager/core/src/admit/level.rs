//! Compares levels (format versions), so that old and new builds can work in one cluster: refuses nodes that do not
//! know the level of the cluster.

use std::sync::Arc;

use model::object::{Node, TunnelKey};
use model::{Level, NodeId};

use super::{Refusal, RefusalKind};
use crate::state::State;

/// Maximum number of node names in the text of a refusal.
const NAMED_MAX: usize = 5;

/// Refuses a host whose rswarm build does not know `written`, the level of the cluster.
///
/// # Errors
/// [`RefusalKind::Denied`] if the host knows only lower levels.
pub fn knows(written: Level, hostname: &str, level: Level) -> Result<(), Refusal> {
    if level >= written {
        return Ok(());
    }
    Err(Refusal::new(
        RefusalKind::Denied,
        format!(
            "E_LEVEL: the cluster uses feature level {written}, but the rswarm on {hostname} knows only level {level}: install a \
             newer version of rswarm there. The tasks on this host continue to run"
        ),
    ))
}

/// Refuses a question about `subject`, of which a cluster below `level` has nothing. An empty answer would mislead.
///
/// # Errors
/// [`RefusalKind::InUse`] with the command that raises the level.
pub fn has(state: &State, level: Level, subject: &str) -> Result<(), Refusal> {
    let written = state.level();
    if written >= level {
        return Ok(());
    }
    let message = format!(
        "E_LEVEL: {subject} need feature level {level}, but the cluster uses level {written}: upgrade all hosts, and raise the level with \
         rswarm swarm update --level newest"
    );
    Err(Refusal::new(RefusalKind::InUse, message))
}

/// Whether the state may store the tunnel key of a node. Two nodes must never have the same key.
pub fn may_say_key(state: &State, node: NodeId, key: &TunnelKey) -> bool {
    let others = || state.nodes().filter(|n| n.id != node);
    let has_key = |n: &Arc<Node>| n.description.tunnel_key.as_ref() == Some(key);
    // After an election each node names its key again, and a search for each would grow with the square of their number.
    state.node(node).is_some_and(has_key) || !others().any(has_key)
}

/// The level that a request for the newest one asks for.
pub fn newest(state: &State) -> Level {
    let known = Vec::from_iter(state.nodes().map(|n| n.description.level));
    state.level().newest(&known)
}

/// The highest level that the rswarm builds of all nodes know.
pub fn known_by_all(state: &State) -> Level {
    let all = state.nodes().map(|n| n.description.level);
    all.min().unwrap_or_default()
}

/// Checks whether the cluster can change from the level `written` to the level `wanted`. It can never go back to a
/// lower level.
///
/// # Errors
/// [`Refusal`] if the wanted level is lower than the present one, or if the build of any node, even of one that is
/// down, does not know the wanted level.
pub(super) fn may_become(state: &State, written: Level, wanted: Level) -> Result<(), Refusal> {
    if wanted < written {
        return Err(Refusal::invalid(format!(
            "E_LEVEL: the cluster already uses feature level {written}, and cannot go back to the lower level {wanted}"
        )));
    }
    let lacks = |n: &&Arc<Node>| n.description.level < wanted;
    let behind = state.nodes().filter(lacks).count();
    if behind == 0 {
        return Ok(());
    }
    let named: Vec<String> = (state.nodes().filter(lacks).take(NAMED_MAX))
        .map(|n| format!("{} ({})", n.description.hostname, n.description.level))
        .collect();
    let more = match behind.saturating_sub(NAMED_MAX) {
        0 => String::new(),
        more => format!(" and {more} more"),
    };
    Err(Refusal::invalid(format!(
        "E_LEVEL: the rswarm on {}{more} does not know feature level {wanted}: install a newer version there, or remove the node",
        named.join(", ")
    )))
}

/// Refuses to raise the level to [`Level::SILENT_DAEMONS`] while a node with a `stop_after` task has no session. Only a session tells
/// the node to hand its leases to the shims. The state of the node does not suffice, because it follows some seconds later.
///
/// # Errors
/// [`RefusalKind::InUse`] with the first such node.
pub fn check_sessions(
    state: &State,
    wanted: Level,
    is_connected: impl Fn(NodeId) -> bool,
) -> Result<(), Refusal> {
    if state.level() >= Level::SILENT_DAEMONS || wanted < Level::SILENT_DAEMONS {
        return Ok(());
    }
    let is_unfenced = |n: &&Arc<Node>| super::duplicate::has_leases(state, n) && !is_connected(n.id);
    let Some(node) = state.nodes().find(is_unfenced) else {
        return Ok(());
    };
    let message = format!(
        "E_LEVEL: node {} is not connected, so its tasks with stop-after could run twice at feature level {wanted}: start its daemon, or \
         remove the node",
        node.description.hostname
    );
    Err(Refusal::new(RefusalKind::InUse, message))
}

/// A hint for operators that the level of the cluster can be raised; `None` if it cannot.
pub fn advice(state: &State) -> Option<String> {
    let (written, known) = (state.cluster()?.level, known_by_all(state));
    (known > written).then(|| {
        format!(
            "all nodes know feature level {known}, but the cluster still uses level {written}: if no node needs to go back to an \
             older version of rswarm, raise the level with rswarm swarm update --level newest"
        )
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::admit::{ClusterChanges, update_cluster};
    use crate::orchestrate::tests::{Sim, node};
    use crate::txn::{Entry, Txn};
    use model::Timestamp;
    use model::object::Object;

    /// A cluster at the level `written`, with nodes that know the given levels.
    fn cluster(written: u32, known: &[u32]) -> State {
        let mut objects: Vec<Object> = Sim::new(0).state.objects().collect();
        for object in &mut objects {
            if let Object::Cluster(cluster) = object {
                Arc::make_mut(cluster).level = Level::new(written);
            }
        }
        objects.retain(|o| !matches!(o, Object::Node(_)));
        for (number, level) in (1u128..).zip(known) {
            let mut host = node(number, &format!("h{number}"));
            host.description.level = Level::new(*level);
            objects.push(Object::Node(host.into()));
        }
        State::from_objects(1, objects)
    }

    fn level_after(mut state: State, wanted: Option<u32>) -> Result<u32, String> {
        let changes = ClusterChanges {
            level: Some(wanted.map_or_else(|| newest(&state), Level::new)),
            ..ClusterChanges::default()
        };
        let admitted = update_cluster(&state, None, &changes).map_err(|r| r.to_string())?;
        let entry = Entry {
            index: state.index() + 1,
            now: Timestamp(0),
            txn: Txn {
                expect: Vec::new(),
                ..admitted.txn
            },
        };
        state.apply(&entry).expect("nothing is expected");
        Ok(state.cluster().expect("a cluster").level.number())
    }

    #[test]
    fn a_level_rises_only_as_far_as_all_nodes_know_and_never_falls() {
        type Row<'a> = (u32, &'a [u32], Option<u32>, Result<u32, &'a str>);
        let rows: [Row<'_>; 8] = [
            (1, &[1, 1], None, Ok(1)),
            (1, &[2, 2], None, Ok(2)),
            (1, &[3, 2], None, Ok(2)),
            (1, &[2, 1], None, Err("h2 (1) does not know feature level 2")),
            (1, &[3, 3], Some(2), Ok(2)),
            (1, &[2, 1], Some(2), Err("h2 (1) does not know feature level 2")),
            (2, &[3, 3], Some(1), Err("lower level 1")),
            (
                1,
                &[1, 1, 1, 1, 1, 1, 1],
                Some(2),
                Err("h1 (1), h2 (1), h3 (1), h4 (1), h5 (1) and 2 more does not"),
            ),
        ];
        for (written, known, wanted, expected) in rows {
            let got = level_after(cluster(written, known), wanted);
            match (&got, expected) {
                (Ok(got), Ok(expected)) => assert_eq!(*got, expected, "{written} {known:?} {wanted:?}"),
                (Err(got), Err(part)) => assert!(got.contains(part), "{got}"),
                _ => panic!("{written} {known:?} {wanted:?}: {got:?}"),
            }
        }
    }

    #[test]
    fn a_build_with_a_lower_level_is_refused_and_a_higher_one_is_not() {
        let state = cluster(2, &[2]);
        for (level, refused) in [(1, true), (2, false), (3, false)] {
            assert_eq!(
                knows(state.level(), "h9", Level::new(level)).is_err(),
                refused,
                "{level}"
            );
        }
        assert_eq!(advice(&state), None);
        assert!(advice(&cluster(1, &[2, 2])).is_some_and(|a| a.contains("--level newest")));
        assert_eq!(advice(&cluster(1, &[2, 1])), None, "one cannot");
    }
}
