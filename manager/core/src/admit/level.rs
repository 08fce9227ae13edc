//! Compares levels (format versions), so that old and new builds can work in one cluster: refuses features that the
//! cluster's level does not have, and nodes that do not know the level.

use std::sync::Arc;

use model::check::GROWTH_BYTES_MAX;
use model::fields::EncodedSize;
use model::level_needs::{self, LevelNeed};
use model::object::{Node, Object, TunnelKey};
use model::spec::{ServiceMode, ServiceSpec};
use model::{Level, NodeId};

use super::{Refusal, RefusalKind};
pub(crate) use crate::decision::require_level as require;
use crate::state::State;
use crate::txn::{Action, Txn};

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

/// Refuses a number of replicas whose copies of the spec would flood the log and the snapshots. If those of the `stored` spec do so
/// already, only growth is refused.
///
/// # Errors
/// As for [`require`].
pub(super) fn check_copies(
    state: &State,
    spec: &ServiceSpec,
    stored: Option<&ServiceSpec>,
) -> Result<(), Refusal> {
    /// Maximum size of the specs in the tasks of a service, in bytes. A list of its tasks is at most this large.
    const COPIES_MAX: usize = 200 << 20;
    if state.level() >= Level::SHARED_SPECS {
        return Ok(());
    }
    let measure = |spec: &ServiceSpec| {
        let replicas = match spec.mode {
            ServiceMode::Replicated { replicas } => {
                replicas.max(spec.autoscale.as_ref().map_or(0, |rule| rule.max)) as usize
            }
            ServiceMode::ReplicatedJob { completions, .. } => completions as usize,
            ServiceMode::Global | ServiceMode::GlobalJob => state.node_count(),
        };
        (replicas, spec.encoded_size())
    };
    let (replicas, bytes) = measure(spec);
    let (old_replicas, old_bytes) = stored.map_or((0, 0), measure);
    let (total, old_total) = (
        bytes.saturating_mul(replicas),
        old_bytes.saturating_mul(old_replicas),
    );
    let is_small_change = replicas <= old_replicas && bytes <= old_bytes + GROWTH_BYTES_MAX;
    if total <= COPIES_MAX.max(old_total) || (old_total > COPIES_MAX && is_small_change) {
        return Ok(());
    }
    let what = format!(
        "service {}: {replicas} replicas with a spec of {bytes} bytes",
        spec.name
    );
    require(
        state,
        Level::SHARED_SPECS,
        &what,
        "store the spec again for each task",
    )
}

/// Refuses the first of the settings of `object` that the level of the cluster does not have.
///
/// # Errors
/// As for [`require`].
pub(super) fn require_all(
    state: &State,
    object: &str,
    needs: impl IntoIterator<Item = LevelNeed>,
) -> Result<(), Refusal> {
    needs.into_iter().try_for_each(|need| {
        require(
            state,
            need.level,
            &format!("{object}: {}", need.setting),
            need.older_hosts_would,
        )
    })
}

/// Refuses the settings of a service that hosts with an older build would ignore or apply wrongly.
pub(super) fn check_service(state: &State, spec: &ServiceSpec) -> Result<(), Refusal> {
    require_all(
        state,
        &format!("service {}", spec.name),
        level_needs::of_service(spec),
    )
}

/// The warning for a transaction that writes a spec in a cluster below [`Level::FIRST_RELEASE`]. Settings up to that level are
/// not checked, and an older build loses them.
pub fn warning_below_first_release(state: &State, txn: &Txn) -> Option<String> {
    let writes_spec = |action: &Action| {
        matches!(
            action,
            Action::Put(Object::Service(_) | Object::Network(_) | Object::Secret(_) | Object::Config(_))
        )
    };
    (state.level() < Level::FIRST_RELEASE && txn.actions.iter().any(writes_spec)).then(|| {
        format!(
            "the cluster has feature level {}, and a node of that level loses newer settings (it ignores no-new-privileges, and mounts an empty folder for a volume with options): upgrade all nodes, and run `rswarm swarm update --level newest`",
            state.level()
        )
    })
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
    use crate::txn::Entry;
    use model::Timestamp;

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
    fn only_a_cluster_below_level_4_warns_of_a_new_spec() {
        for (level, warns) in [(3, true), (4, false)] {
            let mut sim = Sim::new(1);
            sim.write_at(Level::new(level));
            sim.create(crate::orchestrate::tests::spec("a", 1));
            let spec = crate::orchestrate::tests::spec("b", 1);
            let admitted = crate::admit::update_service(&sim.state, "web", None, spec, sim.now).unwrap();
            assert_eq!(
                warning_below_first_release(&sim.state, &admitted.txn).is_some(),
                warns,
                "level {level}"
            );
            assert_eq!(warning_below_first_release(&sim.state, &Txn::default()), None);
        }
    }

    #[test]
    fn the_fields_of_projects_need_their_level() {
        let restarts = |s: &mut ServiceSpec| {
            s.task.depends_on = vec![model::spec::Dependency {
                service: "db".into(),
                optional: true,
                restart: true,
                ..Default::default()
            }];
        };
        let rows: [fn(&mut ServiceSpec); 4] = [
            |s| s.task.container.no_entrypoint = true,
            |s| s.task.no_network = true,
            |s| s.task.available_at_start = true,
            restarts,
        ];
        for (row, change) in rows.into_iter().enumerate() {
            let mut spec = crate::orchestrate::tests::spec("a", 1);
            change(&mut spec);
            let create = |level| {
                let (state, mut sim) = (cluster(level, &[5]), Sim::new(0));
                crate::admit::create_service(&state, spec.clone(), sim.now, &mut sim.ids).map(|_| ())
            };
            assert!(
                create(4).is_err_and(|e| e.to_string().contains("needs feature level 5")),
                "row {row}"
            );
            assert!(create(5).is_ok(), "row {row}");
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
