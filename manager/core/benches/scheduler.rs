//! Measures the scheduler in memory: nodes with labels, and services with constraints, reservations and spread preferences.
//!
//! `cargo bench --bench scheduler` prints one JSON object at the end: placed tasks per second in clusters of two sizes, the
//! memory of a task in the state, and the time for planning one change in the larger cluster. Machines differ by a factor of
//! four. So `lookups_per_placement` compares the placement of one task with a fixed piece of work, [`lookups`].
//!
//! `--only large` measures one large cluster instead, with `--nodes 50000` and `--tasks 5000000`. It needs about 5 GB of memory.
//! `--only capacity` measures the CPU time of `rswarm capacity` for 100 nodes and 5,000 tasks.
#![allow(
    clippy::unwrap_used,
    clippy::disallowed_methods,
    reason = "a bench stops where something is not as it should be"
)]

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Instant;

use manager_core::access::Sight;
use manager_core::admit;
use manager_core::nodes::node_health::UnregisteredNodes;
use manager_core::preview::capacity::{LOSSES_WORK_MAX, LossResult, Measurements, capacity};
use manager_core::problems::{Observed, ProblemTracker};
use manager_core::volumes::replication::VolumeReports;
use manager_core::{Dirty, Entry, State, plan};
use model::access::{Rights, Role};
use model::ids::IdSource;
use model::object::{
    Meta, Node, NodeDescription, NodeSpec, NodeStatus, Object, Service, SlotKey, Task, TaskStatus,
};
use model::spec::{Labels, Mount, MountKind, ServiceMode, ServiceSpec};
use model::task_state::TaskState;
use model::{Bytes, NanoCpus, NodeId, ServiceId, TaskId, Timestamp};

/// Tasks of one service.
const REPLICAS: u32 = 500;
/// Most tasks in one plan. Tasks that are placed together share one log entry.
const AT_ONCE: u32 = 10_000;
/// Services whose change is planned, one after another.
const REPLANS: u32 = 21;

struct Counter(u128);

impl IdSource for Counter {
    fn next_id(&mut self) -> u128 {
        self.0 += 1;
        self.0
    }
}

/// A node in one of three zones, ten racks and two classes.
fn node(id: u32) -> Object {
    let labels = [("zone", id % 3), ("rack", id % 10), ("class", id % 2)];
    Object::Node(Arc::new(Node {
        id: NodeId(u128::from(id) + 1),
        meta: Meta::default(),
        spec: NodeSpec {
            labels: labels
                .map(|(name, value)| (name.to_owned(), value.to_string()))
                .into(),
            ..NodeSpec::default()
        },
        description: NodeDescription {
            hostname: format!("h{id}"),
            cpus: NanoCpus(64_000_000_000),
            memory: Bytes(256 << 30),
            ..NodeDescription::default()
        },
        status: NodeStatus::ready(),
        identity: Default::default(),
    }))
}

/// A service. With `has_volumes`, each of its slots has a volume of its own.
fn service(id: u32, has_volumes: bool) -> Arc<Service> {
    let mut spec = ServiceSpec {
        name: format!("s{id}"),
        mode: ServiceMode::Replicated { replicas: REPLICAS },
        labels: Labels::new(),
        ..ServiceSpec::default()
    };
    spec.task.container.image = "web:v1".into();
    spec.task.placement.constraints = vec![format!("node.labels.class=={}", id % 2)];
    spec.task.placement.spread = vec!["node.labels.zone".into()];
    spec.task.resources.reservations.cpu = NanoCpus(100_000_000);
    spec.task.resources.reservations.memory = Bytes(64 << 20);
    spec.task.container.mounts.extend(has_volumes.then(|| Mount {
        kind: MountKind::Volume {
            name: format!("s{id}-{{{{.Task.Slot}}}}"),
            no_copy: false,
            subpath: String::new(),
            driver: String::new(),
            options: BTreeMap::new(),
            labels: Labels::new(),
        },
        target: "/data".into(),
        read_only: false,
    }));
    let id = ServiceId(u128::from(id) + 1);
    Arc::new(Service::new(id, Meta::default(), spec))
}

fn task(service: &Service, spec: &Arc<model::spec::TaskSpec>, slot: u32, id: u128) -> Object {
    Object::Task(Arc::new(Task {
        id: TaskId(id),
        service: service.id,
        service_name: service.spec.name.clone(),
        slot: SlotKey::Replica(slot),
        spec: spec.clone(),
        status: TaskStatus {
            state: TaskState::Pending,
            ..TaskStatus::new(Timestamp(0))
        },
        ..Task::default()
    }))
}

fn cluster(ids: &mut Counter) -> Object {
    let mut request = admit::ClusterRequest::default();
    request.description.level = model::Level::OURS;
    let made = admit::init_cluster(&State::new(), &request, NodeId(0), Timestamp(0), ids);
    let mut state = State::new();
    commit(&mut state, made.unwrap().txn.actions);
    Object::Cluster(state.cluster().unwrap().clone())
}

/// Resident memory of this process.
fn resident() -> usize {
    let text = std::fs::read_to_string("/proc/self/statm").unwrap();
    text.split_whitespace().nth(1).unwrap().parse::<usize>().unwrap() * 4096
}

/// Places all tasks, in entries like those of a leader. Returns the state, tasks per second, and bytes per task.
fn place(nodes: u32, tasks: u32, has_volumes: bool) -> (State, f64, f64) {
    let services: Vec<Arc<Service>> = (0..tasks / REPLICAS).map(|id| service(id, has_volumes)).collect();
    let objects = (0..nodes)
        .map(node)
        .chain(services.iter().cloned().map(Object::Service));
    let mut ids = Counter(1 << 100);
    let mut state = State::from_objects(1, objects.chain([cluster(&mut ids)]));
    let before = resident();
    let mut seconds = 0.0;
    let mut last = Vec::new();
    for some in services.chunks(usize::try_from(AT_ONCE / REPLICAS).unwrap()) {
        let mut actions = Vec::new();
        for service in some {
            let spec = Arc::new(service.spec.task.clone());
            actions.extend(
                (1..=REPLICAS)
                    .map(|slot| manager_core::Action::Put(task(service, &spec, slot, ids.next_id()))),
            );
        }
        commit(&mut state, actions);
        let mut dirty = Dirty::default();
        dirty.add_room();
        let began = Instant::now();
        let next = plan(
            &state,
            &dirty,
            &UnregisteredNodes::default(),
            Timestamp(10),
            &mut ids,
        );
        seconds += began.elapsed().as_secs_f64();
        assert_eq!(next.report.len(), 0, "every task fits");
        last.push(next.txn.actions.len());
        commit(&mut state, next.txn.actions);
    }
    let placed: usize = last.iter().sum();
    let volumes = if has_volumes { tasks } else { 0 };
    assert_eq!(placed, usize::try_from(tasks + volumes).unwrap());
    let bytes = (resident() - before) as f64 / f64::from(tasks);
    (state, f64::from(tasks) / seconds, bytes)
}

fn commit(state: &mut State, actions: Vec<manager_core::Action>) {
    let entry = Entry {
        index: state.index() + 1,
        now: Timestamp(10),
        txn: manager_core::Txn {
            expect: Vec::new(),
            actions,
        },
    };
    state.apply(&entry).unwrap();
}

/// Median time for planning a service with one more replica, in milliseconds.
fn replan(state: &mut State) -> f64 {
    let mut ids = Counter(1 << 110);
    let step = (state.service_count() as u128 / u128::from(REPLANS)).min(7);
    let mut times: Vec<f64> = (0..REPLANS)
        .map(|round| {
            let id = ServiceId(u128::from(round) * step + 1);
            let mut more = (**state.service(id).unwrap()).clone();
            let mut spec = (*more.spec).clone();
            spec.mode = ServiceMode::Replicated {
                replicas: REPLICAS + 1,
            };
            more.spec = Arc::new(spec);
            commit(
                state,
                vec![manager_core::Action::Put(Object::Service(Arc::new(more)))],
            );
            let mut dirty = Dirty::default();
            dirty.add_service(id);
            let began = Instant::now();
            let next = plan(
                state,
                &dirty,
                &UnregisteredNodes::default(),
                Timestamp(20),
                &mut ids,
            );
            let took = began.elapsed().as_secs_f64() * 1e3;
            assert!(!next.txn.actions.is_empty());
            commit(state, next.txn.actions);
            took
        })
        .collect();
    times.sort_by(f64::total_cmp);
    times[times.len() / 2]
}

/// The share of a CPU, in per cent, that one review of the problems a second takes while a task of each service changes as often.
fn problems(mut state: State) -> f64 {
    const SECONDS: u32 = 60;
    let running = |task: &Arc<Task>| {
        let mut task = (**task).clone();
        task.status.state = TaskState::Running;
        manager_core::Action::Put(Object::Task(task.into()))
    };
    let all = state.tasks().map(running).collect();
    commit(&mut state, all);
    let (mut tracker, mut took) = (ProblemTracker::default(), 0.0);
    for second in 0..SECONDS {
        let firsts = state
            .services()
            .filter_map(|s| state.tasks_of_service(s.id).next());
        let changes = firsts.map(running).collect();
        commit(&mut state, changes);
        let observed = Observed {
            now: Timestamp(u64::from(second) * 1000),
            ..Observed::default()
        };
        let began = Instant::now();
        assert!(tracker.review(&state, &observed).problems.is_empty());
        took += began.elapsed().as_secs_f64();
    }
    100.0 * took / f64::from(SECONDS)
}

/// Lookups per second in a map of a million numbers: a measure of the machine that does not depend on our code.
fn lookups() -> f64 {
    const ALL: u64 = 1_000_000;
    // Each number once, in random order (multiples of a prime modulo a power of two).
    let scattered = |n: u64| n.wrapping_mul(0x9e37_79b9_7f4a_7c15);
    let map: BTreeMap<u64, u64> = (0..ALL).map(|n| (scattered(n), n)).collect();
    let began = Instant::now();
    let found = (0..ALL).filter(|n| map.get(&scattered(n * 7 % ALL)) == Some(&(n * 7 % ALL)));
    assert_eq!(found.count() as u64, ALL);
    ALL as f64 / began.elapsed().as_secs_f64()
}

/// Places all tasks of one cluster, and plans changes in it.
fn large(nodes: u32, tasks: u32) {
    assert!(
        tasks.is_multiple_of(REPLICAS) && tasks >= REPLICAS * REPLANS,
        "--tasks needs a multiple of {REPLICAS}, from {} on",
        REPLICAS * REPLANS
    );
    let began = Instant::now();
    let (mut state, rate, bytes) = place(nodes, tasks, false);
    let (planned, total) = (f64::from(tasks) / rate, began.elapsed().as_secs_f64());
    println!(
        "{nodes} nodes, {tasks} tasks: planned in {planned:.1} s ({rate:.0} placements/s), {total:.1} s with creating and \
         applying them; {bytes:.0} bytes a task"
    );
    let took = replan(&mut state);
    println!("one change in it is planned in {took:.2} ms");
    println!(
        "{{\"large_nodes\":{nodes},\"large_tasks\":{tasks},\"large_placements_per_s\":{rate:.0},\"large_plan_s\":{planned:.2},\"large_total_s\":{total:.2},\"large_bytes_per_task\":{bytes:.0},\"large_replan_ms\":{took:.3}}}"
    );
    // Freeing millions of tasks takes seconds.
    std::mem::forget(state);
}

/// The CPU time of this thread, in seconds.
fn cpu_time() -> f64 {
    let text = std::fs::read_to_string("/proc/thread-self/schedstat").unwrap();
    text.split_whitespace().next().unwrap().parse::<f64>().unwrap() / 1e9
}

/// 100 nodes on which 5,000 tasks run. With `is_full`, the tasks leave no memory for another one.
fn running(replicas: u32, is_full: bool, ids: &mut Counter) -> State {
    let services = (0..5_000 / replicas).map(|id| {
        let mut own = (*service(id, false)).clone();
        let spec = Arc::make_mut(&mut own.spec);
        spec.mode = ServiceMode::Replicated { replicas };
        if is_full {
            spec.task.resources.reservations.memory = Bytes((256 << 30) / 50);
        }
        Object::Service(own.into())
    });
    let mut state = State::from_objects(1, (0..100).map(node).chain(services).chain([cluster(ids)]));
    for _ in 0..5 {
        let next = plan(
            &state,
            &Dirty::everything(),
            &UnregisteredNodes::default(),
            Timestamp(10),
            ids,
        );
        commit(&mut state, next.txn.actions);
        let placed = state
            .tasks()
            .filter(|task| task.status.state < TaskState::Running);
        let reports = placed.filter_map(|task| {
            Some(manager_core::Action::TaskStatus {
                node: task.node?,
                task: task.id,
                status: TaskStatus {
                    state: TaskState::Running,
                    ..TaskStatus::new(Timestamp(10))
                },
            })
        });
        let reports = reports.collect();
        commit(&mut state, reports);
    }
    assert_eq!(state.tasks().filter(|task| task.is_running()).count(), 5_000);
    state
}

/// Checks the loss of each of 100 nodes, with services of three sizes, in a cluster with room and in a full one.
fn losses() {
    let mut figures = Vec::new();
    for (replicas, is_full) in [5, 50, 500].into_iter().flat_map(|n| [(n, false), (n, true)]) {
        let mut ids = Counter(1 << 100);
        let (state, rights) = (
            running(replicas, is_full, &mut ids),
            Rights::everywhere(Role::Admin),
        );
        let measured = Measurements {
            tasks: BTreeMap::new(),
            disks: BTreeMap::new(),
            volumes: &VolumeReports::new(Timestamp(10)),
            image_holders: &|_| None,
        };
        let mut times = [(); 5].map(|()| {
            let (sight, began) = (Sight::new(&state, &rights), cpu_time());
            let all = capacity(sight, &measured, LOSSES_WORK_MAX, Timestamp(600_000), &mut ids);
            let took = cpu_time() - began;
            let is_right =
                |loss: &LossResult| matches!(loss, LossResult::Checked(lacks) if lacks.listed.is_empty() != is_full);
            assert_eq!(all.nodes.iter().filter(|own| is_right(&own.loss)).count(), 100);
            took
        });
        times.sort_by(f64::total_cmp);
        let name = format!(
            "capacity_{replicas}_replicas{}_s",
            if is_full { "_full" } else { "" }
        );
        println!("{name}: {:.2}", times[2]);
        figures.push(format!("\"{name}\":{:.3}", times[2]));
    }
    println!("{{{}}}", figures.join(","));
}

fn main() {
    let option = |name: &str| std::env::args().skip_while(|arg| arg != name).nth(1);
    if let Some(part) = option("--only") {
        if part == "capacity" {
            return losses();
        }
        assert_eq!(part, "large", "--only knows large and capacity");
        let number = |name, default| option(name).map_or(default, |text| text.parse().expect("a number"));
        return large(number("--nodes", 50_000), number("--tasks", 5_000_000));
    }
    let before = lookups();
    let (state, small, _) = place(1_000, 100_000, false);
    println!("1,000 nodes, 100,000 tasks: {small:.0} placements/s");
    let share = problems(state);
    println!("its list of problems: {share:.2} % of a CPU");
    let with_volumes = place(1_000, 100_000, true).1 / small;
    println!("with a new volume for each task: {with_volumes:.2} of this rate");
    let (mut state, large, bytes) = place(10_000, 1_000_000, false);
    println!("10,000 nodes, 1,000,000 tasks: {large:.0} placements/s, {bytes:.0} bytes a task");
    let took = replan(&mut state);
    println!("one change in it is planned in {took:.2} ms");
    let fixed = f64::midpoint(before, lookups());
    println!(
        "{fixed:.0} lookups/s in a map of a million: {:.1} in the time of a placement",
        fixed / small
    );
    println!(
        "{{\"lookups_per_placement\":{:.2},\"placements_per_s_1k_100k\":{small:.0},\"placements_per_s_10k_1m\":{large:.0},\"problems_cpu_percent\":{share:.2},\"rate_with_volumes\":{with_volumes:.2},\"bytes_per_task\":{bytes:.0},\"replan_ms\":{took:.3}}}",
        fixed / small
    );
}
