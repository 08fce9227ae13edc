//! Property test: the scheduler finds the same nodes as a simple search that checks every node for each task.

use model::object::{NodeState, Object, TaskStatus};
use model::spec::{Labels, TaskSpec};
use proptest::prelude::*;

use super::*;
use crate::state::tests::{new_cluster, node};

/// A simple version of [`schedule`], in which every task checks every node.
fn one_by_one(
    scratch: &mut Scratch,
    open: &[TaskId],
    unregistered: &BTreeSet<NodeId>,
    now: Timestamp,
) -> BTreeMap<TaskId, Result<NodeId, String>> {
    let mut pending: Vec<Arc<Task>> = open.iter().filter_map(|id| scratch.task(*id)).cloned().collect();
    pending.sort_by_key(|t| (t.service, t.slot, t.id));
    let mut found = BTreeMap::new();
    for task in pending {
        let load = ServiceLoad::of(scratch, task.service, now);
        let kept = BTreeSet::new();
        let closed = ClosedNodes {
            unregistered,
            kept: &kept,
        };
        let chosen = choose(scratch, closed, &task, &load);
        if let Ok(node) = chosen {
            scratch.edit_task(task.id, |t| {
                t.node = Some(node);
                t.status.state = TaskState::Assigned;
            });
        }
        found.insert(task.id, chosen);
    }
    found
}

/// Finds the best node for a task by checking all nodes, or returns one line with the reasons.
fn choose(state: &State, closed: ClosedNodes<'_>, task: &Task, load: &ServiceLoad) -> Result<NodeId, String> {
    let asked = filter::Requirements::of(state, task);
    let mut refused: BTreeMap<filter::ExclusionReason, usize> = BTreeMap::new();
    let mut fits: Vec<&Arc<Node>> = Vec::new();
    for node in candidates(state, task) {
        match refusal(state, node, closed, (task, &asked)) {
            None => fits.push(node),
            Some(reason) => *refused.entry(reason).or_default() += 1,
        }
    }
    let others = |node: NodeId| load.others(task.slot, node);
    narrow(&mut fits, &task.spec.placement.spread, &others);
    let rank = |n: &Arc<Node>| {
        let fullness = state.node_load(n.id).fullness;
        Rank::of((n.id, others(n.id)), fullness, &ClassFit::of(n, task), task, load)
    };
    let best = fits.into_iter().min_by_key(|n| rank(n));
    best.map(|n| n.id)
        .ok_or_else(|| explain::no_node(state, &refused, task))
}

/// Keeps the nodes in the groups with the fewest tasks of the service. The groups come from the spread preferences,
/// which are applied one after the other.
fn narrow(nodes: &mut Vec<&Arc<Node>>, preferences: &[String], tasks: &dyn Fn(NodeId) -> usize) {
    for preference in preferences {
        let mut branches: BTreeMap<String, usize> = BTreeMap::new();
        for node in nodes.iter() {
            *branches
                .entry(spread::value(node, preference).into())
                .or_default() += tasks(node.id);
        }
        let Some(fewest) = branches.values().min().copied() else {
            return;
        };
        let Some((branch, _)) = branches.into_iter().find(|(_, count)| *count == fewest) else {
            return;
        };
        nodes.retain(|n| spread::value(n, preference) == branch);
    }
}

#[derive(Debug, Clone)]
struct Host {
    zone: u8,
    rack: u8,
    cpus: u64,
    down: bool,
    unreached: bool,
    unregistered: bool,
}

#[derive(Debug, Clone)]
struct Wish {
    replicas: u32,
    /// Number of tasks that run already.
    running: u32,
    /// Number of tasks that replace a running one.
    replacing: u32,
    spread: usize,
    cpus: u64,
    most: u32,
    port: bool,
    only_zone: Option<u8>,
    binpack: bool,
    /// Generic resources that each task reserves.
    gpus: u64,
    /// A service whose tasks must not be on the same node.
    shuns: Option<u8>,
}

fn host() -> impl Strategy<Value = Host> {
    let rare = || prop::bool::weighted(0.1);
    (0u8..3, 0u8..2, 1u64..4, rare(), rare(), rare()).prop_map(
        |(zone, rack, cpus, down, unreached, unregistered)| Host {
            zone,
            rack,
            cpus,
            down,
            unreached,
            unregistered,
        },
    )
}

fn wish() -> impl Strategy<Value = Wish> {
    let numbers = (0u32..12, 0u32..6, 0u32..3);
    let asks = (
        0usize..3,
        0u64..3,
        0u32..3,
        prop::bool::weighted(0.2),
        prop::option::weighted(0.3, 0u8..3),
        prop::bool::weighted(0.4),
        0u64..2,
        prop::option::weighted(0.3, 1u8..4),
    );
    (numbers, asks).prop_map(
        |((replicas, running, replacing), (spread, cpus, most, port, only_zone, binpack, gpus, shuns))| {
            Wish {
                replicas,
                running,
                replacing,
                spread,
                cpus,
                most,
                port,
                only_zone,
                binpack,
                gpus,
                shuns,
            }
        },
    )
}

fn state(hosts: &[Host], wishes: &[Wish]) -> (State, Vec<TaskId>, BTreeSet<NodeId>) {
    let mut objects: Vec<Object> = new_cluster().objects().collect();
    objects.retain(|o| !matches!(o, Object::Node(_)));
    let mut unregistered = BTreeSet::new();
    for (id, h) in (1u128..).zip(hosts) {
        let mut n = node(id, &format!("h{id}"));
        n.spec.labels = Labels::from([
            ("zone".into(), h.zone.to_string()),
            ("rack".into(), h.rack.to_string()),
        ]);
        n.description.cpus.0 = h.cpus * 1_000_000_000;
        n.description.generic.counted.insert("gpu".into(), h.cpus);
        if h.down {
            n.status.state = NodeState::Down;
        }
        if h.unreached {
            n.status.unreached = vec![NodeId(77)];
        }
        if h.unregistered {
            unregistered.insert(n.id);
        }
        objects.push(Object::Node(n.into()));
    }
    let mut open = Vec::new();
    let count = u128::try_from(hosts.len()).unwrap();
    for (service, w) in (1u128..).zip(wishes) {
        let mut spec = TaskSpec::default();
        spec.placement.spread = ["node.labels.zone", "node.labels.rack"][..w.spread]
            .iter()
            .map(|s| (*s).into())
            .collect();
        spec.placement.max_replicas_per_node = w.most;
        spec.placement.constraints = w
            .only_zone
            .iter()
            .map(|z| format!("node.labels.zone=={z}"))
            .collect();
        if w.binpack {
            spec.placement.strategy = PlacementStrategy::Binpack;
        }
        spec.placement.affinity = w.shuns.iter().map(|s| format!("service!=s{s}")).collect();
        if w.gpus > 0 {
            spec.resources.reservations.generic.insert("gpu".into(), w.gpus);
        }
        spec.resources.reservations.cpu.0 = w.cpus * 1_000_000_000;
        let spec = Arc::new(spec);
        for slot in 0..w.replicas {
            let host_ports = w.port.then(|| model::spec::PortSpec {
                name: String::new(),
                protocol: Default::default(),
                target: 80,
                published: 80,
                mode: model::spec::PublishMode::Host,
                host_ip: String::new(),
                proxy: false,
            });
            let task = |id: u128, desired, state, node| Task {
                id: TaskId(service * 1_000 + id),
                service: ServiceId(service),
                service_name: format!("s{service}"),
                slot: SlotKey::Replica(slot),
                spec: spec.clone(),
                node,
                desired,
                status: TaskStatus {
                    state,
                    ..TaskStatus::new(Timestamp(0))
                },
                host_ports: host_ports.clone().into_iter().collect(),
                ..Task::default()
            };
            let id = u128::from(slot) * 2;
            let runs = slot < w.running;
            if runs {
                let on = NodeId(1 + (service * 7 + id) % count);
                let old = task(id, DesiredState::Running, TaskState::Running, Some(on));
                objects.push(Object::Task(old.into()));
            }
            if !runs || slot < w.replacing {
                let desired = if runs {
                    DesiredState::Ready
                } else {
                    DesiredState::Running
                };
                let new = task(id + 1, desired, TaskState::Pending, None);
                open.push(new.id);
                objects.push(Object::Task(new.into()));
            }
        }
    }
    (State::from_objects(1, objects), open, unregistered)
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 400, failure_persistence: None, ..ProptestConfig::default() })]
    #[test]
    fn many_find_what_each_by_itself_finds(
        hosts in prop::collection::vec(host(), 1..16),
        wishes in prop::collection::vec(wish(), 1..4),
    ) {
        let (state, open, unregistered) = state(&hosts, &wishes);
        let now = Timestamp(10);
        let mut simple = Scratch::new(&state);
        let expected = one_by_one(&mut simple, &open, &unregistered, now);
        let (mut scratch, mut report) = (Scratch::new(&state), BTreeMap::new());
        let tasks = open.iter().filter_map(|id| state.task(*id)).cloned().collect();
        schedule(&mut scratch, tasks, &unregistered, now, &mut report);
        for id in &open {
            let found = match scratch.task(*id).and_then(|t| t.node) {
                Some(node) => Ok(node),
                None => Err(report.get(id).cloned().unwrap_or_default()),
            };
            // The reasons describe the situation after all possible tasks were placed.
            let known = |r: &Result<NodeId, String>| r.as_ref().map_err(|why| !why.is_empty()).copied();
            prop_assert_eq!(known(&found), known(&expected[id]), "task {}", id);
        }
    }
}
