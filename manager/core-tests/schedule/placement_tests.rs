//! Tables of tests for placement strategies, affinities, generic resources and priorities.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use manager_core::orchestrate::even_out::SERVICES_AT_ONCE;
use manager_core::txn::{Action, Txn};
use model::object::{Availability, Key, NodeUse, Object, SlotKey, Task};
use model::spec::{
    GenericResources, OnDisconnect, PlacementStrategy, PortSpec, PublishMode, Rebalance, ServiceMode,
    ServiceSpec, TaskSpec, UpdateOrder,
};
use model::task_state::{DesiredState, TaskState};
use model::{Bytes, NanoCpus, NodeId};

use crate::orchestrate::tests::{Sim, node, spec};

const GIB: u64 = 1 << 30;

fn named(name: &str, replicas: u32) -> ServiceSpec {
    ServiceSpec {
        name: name.into(),
        ..spec("a", replicas)
    }
}

/// A service whose tasks reserve memory, in units of 256 MiB.
fn wants(name: &str, units: u64) -> ServiceSpec {
    let mut spec = named(name, 1);
    spec.task.resources.reservations.memory = Bytes(units * GIB / 4);
    spec
}

fn put(sim: &mut Sim, object: Object) {
    sim.commit(Txn {
        expect: Vec::new(),
        actions: vec![Action::Put(object)],
    });
}

/// Creates a cluster whose nodes have these amounts of memory, in GiB.
fn sized(memory: &[u64]) -> Sim {
    let mut sim = Sim::new(0);
    for (id, gib) in (1u128..).zip(memory) {
        let mut host = node(id, &format!("n{id}"));
        (host.description.memory, host.description.cpus) = (Bytes(gib * GIB), NanoCpus(64_000_000_000));
        put(&mut sim, Object::Node(host.into()));
    }
    sim
}

fn live(sim: &Sim) -> Vec<&Task> {
    let tasks = sim.state.tasks().map(|t| &**t);
    tasks.filter(|t| t.is_live()).collect()
}

/// The numbers of the hosts on which the service has live tasks, sorted; 0: the task has no host.
fn on(sim: &Sim, service: &str) -> Vec<u128> {
    let tasks = live(sim).into_iter().filter(|t| t.service_name == service);
    let mut hosts: Vec<u128> = tasks.map(|t| t.node.map_or(0, |n| n.0)).collect();
    hosts.sort_unstable();
    hosts
}

#[test]
fn thirty_mixed_tasks_are_spread_evenly_or_packed_on_few_nodes() {
    let sizes = [8, 16, 32];
    for (strategy, used) in [(PlacementStrategy::Spread, 3), (PlacementStrategy::Binpack, 1)] {
        let mut sim = sized(&sizes);
        for n in 0..30u64 {
            // 1 to 4 units each: 75 units together, which are 18.75 of 56 GiB.
            let mut one = wants(&format!("s{n}"), 1 + n % 4);
            one.task.placement.strategy = strategy;
            sim.create(one);
        }
        let mut taken: BTreeMap<u128, u64> = BTreeMap::new();
        for task in live(&sim) {
            *taken.entry(task.node.expect("all fit").0).or_default() +=
                task.spec.resources.reservations.memory.0;
        }
        assert_eq!(taken.len(), used, "{strategy:?}: {taken:?}");
        let shares = (1u128..)
            .zip(sizes)
            .map(|(id, gib)| taken.get(&id).copied().unwrap_or(0) as f64 / (gib * GIB) as f64);
        let shares: Vec<f64> = shares.collect();
        assert!(shares.iter().all(|s| *s <= 1.0), "{strategy:?}: {shares:?}");
        let mean = taken.values().sum::<u64>() as f64 / (56 * GIB) as f64;
        let most = shares.iter().copied().fold(0.0, f64::max);
        if strategy == PlacementStrategy::Spread {
            assert!(most <= 1.15 * mean, "{shares:?} of {mean}");
        }
    }
}

#[test]
fn binpack_opens_another_node_only_when_one_is_full() {
    let mut sim = sized(&[8, 8, 8]);
    let mut web = wants("web", 8);
    web.mode = ServiceMode::Replicated { replicas: 5 };
    web.task.placement.strategy = PlacementStrategy::Binpack;
    sim.create(web);
    let hosts = on(&sim, "web");
    let used: BTreeSet<u128> = hosts.iter().copied().collect();
    assert_eq!((hosts.len(), used.len()), (5, 2), "four fit on one: {hosts:?}");
}

#[test]
fn twelve_tasks_over_zones_and_racks_are_two_a_rack() {
    let mut sim = Sim::new(0);
    for id in 1..=12u128 {
        let mut host = node(id, &format!("n{id}"));
        // Two zones with three racks each, of unequal size.
        let (zone, rack) = if id <= 9 { (0, id % 3) } else { (1, 3 + id % 3) };
        host.spec.labels = [("zone", zone), ("rack", rack)]
            .map(|(k, v)| (k.to_owned(), v.to_string()))
            .into();
        put(&mut sim, Object::Node(host.into()));
    }
    let mut web = named("web", 12);
    web.task.placement.spread = vec!["node.labels.zone".into(), "node.labels.rack".into()];
    sim.create(web);
    let mut racks: BTreeMap<String, usize> = BTreeMap::new();
    for host in on(&sim, "web") {
        let host = sim.state.node(NodeId(host)).unwrap();
        *racks.entry(host.spec.labels["rack"].clone()).or_default() += 1;
    }
    assert_eq!(racks.into_values().collect::<Vec<_>>(), [2; 6]);
}

#[test]
fn a_service_with_one_task_per_node_can_update_start_first() {
    let mut sim = Sim::new(3);
    let mut web = named("web", 3);
    web.task.placement.max_replicas_per_node = 1;
    web.update.order = UpdateOrder::StartFirst;
    web.update.monitor = Some(std::time::Duration::ZERO);
    sim.create(web);
    sim.update(|s| s.task.container.image = "b".into());
    sim.run(60);
    let images: Vec<&str> = sim
        .running()
        .iter()
        .map(|t| t.spec.container.image.as_str())
        .collect();
    assert_eq!(images, ["b"; 3]);
    assert_eq!(on(&sim, "web"), [1, 2, 3]);
}

#[test]
fn services_are_kept_together_and_apart() {
    let with = |name: &str, replicas: u32, affinity: &[&str]| {
        let mut spec = named(name, replicas);
        spec.task.placement.affinity = affinity.iter().map(|a| (*a).to_owned()).collect();
        spec
    };
    let mut sim = Sim::new(3);
    sim.create(with("web", 2, &["service==db"]));
    assert_eq!(on(&sim, "web"), [0, 0], "there is no db yet");
    let why = &live(&sim)[0].status.error;
    assert!(
        why.contains("affinity not satisfied (service==db) on 3 nodes"),
        "{why}"
    );
    sim.create(named("db", 1));
    let db = on(&sim, "db");
    assert_eq!(
        on(&sim, "web"),
        [db[0], db[0]],
        "it follows, as soon as there is one"
    );
    sim.create(with("cache", 3, &["service!=db", "service!=cache"]));
    let cache = on(&sim, "cache");
    assert!(!cache.contains(&db[0]), "{cache:?}");
    assert_eq!((cache.len(), cache[0]), (3, 0), "one a node, and the third waits");
    // An existing affinity also applies to tasks that come later.
    sim.create(named("more", 1));
    sim.create(with("quiet", 1, &["service!=more", "service!=loud"]));
    let quiet = on(&sim, "quiet");
    sim.create(named("loud", 6));
    assert!(!on(&sim, "loud").contains(&quiet[0]));
}

#[test]
fn generic_resources_are_counted_and_named_ones_have_one_owner() {
    let mut sim = Sim::new(0);
    let mut host = node(1, "n1");
    host.description.generic = GenericResources::parse(["gpu=UUID1", "gpu=UUID2", "fpga=3"]).unwrap();
    put(&mut sim, Object::Node(host.into()));
    let mut web = named("web", 3);
    web.task.resources.reservations.generic = [("gpu".to_owned(), 1), ("fpga".to_owned(), 1)].into();
    sim.create(web);
    let mut given: Vec<String> = live(&sim)
        .iter()
        .flat_map(|t| t.granted.get("gpu").cloned().unwrap_or_default())
        .collect();
    given.sort();
    assert_eq!(given, ["UUID1", "UUID2"], "disjoint");
    assert!(
        live(&sim).iter().all(|t| !t.granted.contains_key("fpga")),
        "counted ones have no names"
    );
    let waits: Vec<&Task> = live(&sim).into_iter().filter(|t| t.node.is_none()).collect();
    assert_eq!(waits.len(), 1);
    let why = &waits[0].status.error;
    assert!(
        why.contains("insufficient generic resources (fpga=1, gpu=1) on 1 node"),
        "{why}"
    );
    sim.scale(1);
    sim.run(10);
    sim.scale(2);
    sim.run(10);
    assert_eq!(on(&sim, "web"), [1, 1], "what was given back is given again");
}

#[test]
fn a_task_waits_for_the_resource_that_it_names() {
    let mut sim = Sim::new(0);
    for (id, gpus) in [(1, ["gpu=A", "gpu=B", "gpu=C"]), (2, ["gpu=D", "gpu=E", "gpu=F"])] {
        let mut host = node(id, &format!("n{id}"));
        host.description.generic = GenericResources::parse(gpus).unwrap();
        put(&mut sim, Object::Node(host.into()));
    }
    let asks = |service, count, name: &str| {
        let mut spec = named(service, 1);
        spec.task.resources.reservations.generic = [("gpu".to_owned(), count)].into();
        spec.task.resources.reservations.named = [("gpu".to_owned(), [name.to_owned()].into())].into();
        spec
    };
    for (service, count, name, granted) in [
        ("one", 2, "F", "D F"),
        ("two", 1, "F", ""),
        ("three", 1, "E", "E"),
    ] {
        sim.create(asks(service, count, name));
        let task = sim.tasks(service)[0];
        let names: Vec<&str> = task.granted.values().flatten().map(String::as_str).collect();
        assert_eq!(names.join(" "), granted, "{service}");
        assert_eq!(
            task.status.error.contains("gpu=F"),
            granted.is_empty(),
            "{service}"
        );
    }
    assert!(refusal(&mut sim, asks("four", 1, "7")).contains("cannot be a number"));
    assert!(refusal(&mut sim, asks("four", 1, "a b")).contains("no space"));
}

/// Why a service cannot be created; empty if it can.
fn refusal(sim: &mut Sim, spec: ServiceSpec) -> String {
    let made = manager_core::admit::create_service(&sim.state, spec, sim.now, &mut sim.ids);
    made.err().map(|e| e.to_string()).unwrap_or_default()
}

#[test]
fn tasks_are_spread_over_any_property_of_nodes() {
    let over = |property: &str| {
        let mut web = named("web", 6);
        web.task.placement.spread = vec![property.into()];
        web
    };
    for (property, on_odd_one) in [
        ("node.platform.arch", 3),
        ("Node.Labels.zone", 3),
        ("node.hostname", 2),
    ] {
        let mut sim = Sim::new(2);
        let mut odd = node(3, "n3");
        odd.description.platform.arch = "riscv64".into();
        odd.spec.labels.insert("zone".into(), "b".into());
        put(&mut sim, Object::Node(odd.into()));
        sim.create(over(property));
        let there = on(&sim, "web").into_iter().filter(|host| *host == 3);
        assert_eq!(there.count(), on_odd_one, "{property}");
    }
    let mut packed = over("node.id");
    packed.task.placement.strategy = PlacementStrategy::Binpack;
    assert!(refusal(&mut Sim::new(1), packed).contains("binpack"));
}

#[test]
fn a_port_is_published_once_at_each_address() {
    use PublishMode::{Host, Ingress};
    let publishes = |name, mode, addresses: &[&str]| {
        let mut spec = named(name, 1);
        let port = |address: &&str| PortSpec {
            name: String::new(),
            protocol: Default::default(),
            target: 80,
            published: 80,
            mode,
            host_ip: (*address).into(),
            proxy: false,
        };
        spec.endpoint.ports = addresses.iter().map(port).collect();
        spec
    };
    for (first, second, are_apart) in [
        ("192.0.2.1", "192.0.2.2", true),
        ("192.0.2.1", "192.0.2.1", false),
        ("192.0.2.1", "", false),
        ("0.0.0.0", "192.0.2.2", false),
    ] {
        let row = format!("{first} and {second}");
        let [mut mesh, mut hosts] = [(); 2].map(|()| Sim::new(1));
        let twice = refusal(&mut mesh, publishes("one", Ingress, &[first, second]));
        assert_eq!(twice.is_empty(), are_apart, "{row}: {twice}");
        mesh.create(publishes("one", Ingress, &[first]));
        let other = refusal(&mut mesh, publishes("two", Ingress, &[second]));
        assert_eq!(other.contains("E_PORT_IN_USE"), !are_apart, "{row}: {other}");
        hosts.create(publishes("one", Host, &[first]));
        hosts.create(publishes("two", Host, &[second]));
        assert_eq!(on(&hosts, "two"), [u128::from(are_apart)], "{row}");
    }
}

/// A service with a priority whose tasks reserve CPUs.
fn urgent(name: &str, replicas: u32, priority: u32, cpus: u64) -> ServiceSpec {
    let mut spec = named(name, replicas);
    spec.task.priority = priority;
    spec.task.resources.reservations.cpu = NanoCpus(cpus * 1_000_000_000);
    spec
}

/// The number of tasks that were stopped for tasks of higher priority, by service.
fn preempted(sim: &Sim) -> BTreeMap<String, usize> {
    let mut told = BTreeMap::new();
    for task in sim
        .state
        .tasks()
        .filter(|t| t.status.error.starts_with("preempted by "))
    {
        assert!(!task.desired.is_live());
        *told.entry(task.service_name.clone()).or_default() += 1;
    }
    told
}

#[test]
fn preemption_stops_as_few_tasks_of_the_lowest_priority_as_possible() {
    // Two nodes with four CPUs each.
    let mut sim = Sim::new(2);
    sim.create(urgent("low", 4, 0, 1));
    sim.create(urgent("mid", 4, 50, 1));
    assert_eq!(live(&sim).len(), 8, "full");
    sim.create(urgent("web", 1, 90, 2));
    assert_eq!(preempted(&sim), BTreeMap::from([("low".into(), 2)]));
    assert!(!on(&sim, "web").contains(&0), "it runs");
    assert_eq!(
        on(&sim, "mid").iter().filter(|n| **n == 0).count(),
        0,
        "untouched"
    );
    assert_eq!(
        on(&sim, "low").iter().filter(|n| **n == 0).count(),
        2,
        "they wait"
    );
    let error = "preempted by web.1 (priority 90)";
    let told = sim
        .state
        .tasks()
        .find(|t| t.status.error == error)
        .expect("says for whom");
    assert_eq!(
        told.status.state,
        TaskState::Shutdown,
        "and keeps it once it ended"
    );
    // Tasks of equal or higher priority are not preempted.
    for priority in [50, 0] {
        sim.create(urgent(&format!("more{priority}"), 4, priority, 4));
    }
    assert_eq!(preempted(&sim), BTreeMap::from([("low".into(), 2)]));
    sim.create(urgent("top", 1, 100, 4));
    let told = preempted(&sim);
    assert_eq!(
        told.get("web"),
        None,
        "lower ones are enough on the other node: {told:?}"
    );
    assert!(!on(&sim, "top").contains(&0));
}

#[test]
fn preemption_makes_room_for_all_replicas_and_keeps_it_for_them() {
    let mut sim = Sim::new(4);
    sim.create(urgent("low", 16, 1, 1));
    let before = sim.now;
    sim.create(urgent("web", 4, 90, 4));
    assert_eq!(on(&sim, "web"), [1, 2, 3, 4]);
    let began = sim
        .tasks("web")
        .iter()
        .filter_map(|t| t.running_at)
        .max()
        .expect("runs");
    assert!(began.since(before) <= std::time::Duration::from_secs(5));
    assert_eq!(preempted(&sim), BTreeMap::from([("low".into(), 16)]), "each once");
    sim.commit(Txn {
        expect: Vec::new(),
        actions: vec![Action::Delete(Key::Service(sim.tasks("web")[0].service))],
    });
    sim.run(20);
    assert_eq!(
        on(&sim, "low").iter().filter(|n| **n > 0).count(),
        16,
        "back when it is gone"
    );
}

#[test]
fn preemption_also_frees_ports_and_generic_resources() {
    let mut sim = Sim::new(0);
    let mut host = node(1, "n1");
    host.description.generic = GenericResources::parse(["gpu=1"]).unwrap();
    put(&mut sim, Object::Node(host.into()));
    let mut low = named("low", 1);
    low.task.resources.reservations.generic = [("gpu".to_owned(), 1)].into();
    sim.create(low.clone());
    let mut web = ServiceSpec {
        name: "web".into(),
        ..low
    };
    web.task.priority = 1;
    sim.create(web);
    assert_eq!((on(&sim, "web"), on(&sim, "low")), (vec![1], vec![0]));
}

#[test]
fn a_nearly_full_disk_is_the_last_choice_of_preemption() {
    for nodes in [1, 2_u32] {
        let mut sim = Sim::new(nodes.into());
        let mut short = (**sim.state.node(NodeId(1)).unwrap()).clone();
        short.description.disk_is_short = true;
        put(&mut sim, Object::Node(short.into()));
        sim.create(urgent("low", 4 * nodes, 0, 1));
        sim.create(urgent("web", 1, 90, 1));
        assert_eq!(on(&sim, "web"), [u128::from(nodes)]);
    }
}

#[test]
fn a_task_that_fits_nowhere_preempts_no_other() {
    let mut sim = Sim::new(2);
    sim.create(urgent("low", 8, 0, 1));
    let mut web = urgent("web", 1, 90, 1);
    web.task.placement.constraints = vec!["node.labels.zone==x".into()];
    sim.create(web);
    sim.create(urgent("large", 1, 90, 5));
    assert!(preempted(&sim).is_empty());
    assert_eq!(on(&sim, "low").iter().filter(|n| **n > 0).count(), 8);
}

mod random {
    use proptest::prelude::*;

    use super::*;

    proptest! {
        #![proptest_config(ProptestConfig { cases: 60, failure_persistence: None, ..ProptestConfig::default() })]
        #[test]
        fn preempted_tasks_have_a_lower_priority_and_planning_ends(
            nodes in 1u128..4,
            services in prop::collection::vec((1u32..5, 0u32..4, 1u64..4), 1..6),
        ) {
            let mut sim = Sim::new(nodes);
            for (at, (replicas, priority, cpus)) in services.iter().enumerate() {
                // The cluster comes to rest after every step: a plan on its own result is empty.
                sim.create(urgent(&format!("s{at}"), *replicas, *priority, *cpus));
            }
            let priorities: BTreeMap<String, u32> = services.iter().enumerate().map(|(at, s)| (format!("s{at}"), s.1)).collect();
            for task in sim.state.tasks() {
                if let Some(by) = task.status.error.strip_prefix("preempted by ") {
                    let by = by.split('.').next().expect("a name");
                    prop_assert!(priorities[by] > task.spec.priority, "{}", task.status.error);
                }
            }
            for id in 1..=nodes {
                prop_assert!(sim.state.usage(NodeId(id)).cpu.0 <= 4_000_000_000);
            }
            // No task waits while a task of lower priority uses the room that it needs.
            for waits in live(&sim).into_iter().filter(|t| t.node.is_none() && t.desired == DesiredState::Running) {
                for id in 1..=nodes {
                    let lower: u64 = live(&sim)
                        .into_iter()
                        .filter(|t| t.node == Some(NodeId(id)) && t.spec.priority < waits.spec.priority && t.service != waits.service)
                        .map(|t| t.spec.resources.reservations.cpu.0)
                        .sum();
                    let free = 4_000_000_000 - sim.state.usage(NodeId(id)).cpu.0;
                    prop_assert!(free + lower < waits.spec.resources.reservations.cpu.0, "{} waits", waits.name());
                }
            }
            let slots: BTreeSet<(_, SlotKey)> = live(&sim).iter().map(|t| (t.service, t.slot)).collect();
            let wanted: u32 = services.iter().map(|s| s.0).sum();
            prop_assert_eq!(slots.len(), wanted as usize, "every slot has a task");
        }
    }
}

#[test]
fn measured_load_counts_in_addition_to_reservations() {
    for (name, used, reserved, strategy, wanted) in [
        ("nothing", (0, 0), 0, PlacementStrategy::Spread, 1),
        (
            "CPUs of the first are used",
            (600, 0),
            0,
            PlacementStrategy::Spread,
            2,
        ),
        (
            "memory of the first is used",
            (0, 600),
            0,
            PlacementStrategy::Spread,
            2,
        ),
        (
            "more of the second is reserved",
            (400, 0),
            16,
            PlacementStrategy::Spread,
            1,
        ),
        ("few nodes are wanted", (600, 0), 0, PlacementStrategy::Binpack, 1),
        (
            "the second is the fuller",
            (400, 0),
            16,
            PlacementStrategy::Binpack,
            2,
        ),
    ] {
        let mut sim = sized(&[8, 8]);
        let mut busy = (**sim.state.node(NodeId(1)).expect("there")).clone();
        busy.status.used = NodeUse {
            cpu: used.0,
            memory: used.1,
        };
        put(&mut sim, Object::Node(busy.into()));
        if reserved > 0 {
            let mut other = wants("other", reserved);
            other.task.placement.constraints = vec!["node.hostname==n2".into()];
            sim.create(other);
        }
        let mut web = wants("web", 1);
        web.task.placement.strategy = strategy;
        sim.create(web);
        assert_eq!(on(&sim, "web"), [wanted], "{name}");
    }
}

/// Requests a rebalance of the service. Returns the number of tasks that should move.
fn rebalance(sim: &mut Sim, parallelism: u32, dry_run: bool) -> usize {
    let made = manager_core::admit::rebalance_service(&sim.state, "web", parallelism, dry_run);
    sim.admit(made).keys.len()
}

fn counts(sim: &Sim) -> Vec<usize> {
    let hosts = on(sim, "web");
    let mut counts: Vec<usize> = hosts.chunk_by(|a, b| a == b).map(<[u128]>::len).collect();
    counts.sort_unstable();
    counts
}

#[test]
fn a_rebalance_fills_a_new_node_start_first_with_limited_parallel_moves() {
    for parallelism in [1, 3] {
        let mut sim = Sim::new(3);
        sim.create(named("web", 10));
        put(&mut sim, Object::Node(node(4, "n4").into()));
        assert_eq!(rebalance(&mut sim, parallelism, true), 2, "floor(10 / 4)");
        sim.run(5);
        assert!(!on(&sim, "web").contains(&4), "a dry run moves none");
        assert_eq!(rebalance(&mut sim, parallelism, false), 2);
        let mut most = 0;
        for _ in 0..80 {
            sim.settle();
            let many = live(&sim).len();
            most = most.max(many);
            assert!(sim.running().len() >= 10, "start-first");
            sim.step_agents();
        }
        assert_eq!(
            most,
            10 + (parallelism as usize).min(2),
            "no more at once than asked for"
        );
        assert_eq!(counts(&sim), [2, 2, 3, 3]);
        assert_eq!(
            rebalance(&mut sim, parallelism, false),
            0,
            "the second moves none"
        );
    }
}

/// The number of live tasks of the service.
fn live_of(sim: &Sim, service: &str) -> usize {
    sim.tasks(service).iter().filter(|t| t.is_live()).count()
}

#[test]
fn new_and_returning_nodes_get_tasks_of_services_with_rebalance_on_join() {
    let mut sim = Sim::new(3);
    let asks = |name: &str| ServiceSpec {
        rebalance: Rebalance::OnJoin,
        ..named(name, 8)
    };
    sim.create(asks("web"));
    sim.create(named("other", 8));
    let (mut most, mut fewest) = (0, usize::MAX);
    let mut watched = |sim: &mut Sim| {
        for _ in 0..120 {
            sim.settle();
            most = most.max(live_of(sim, "web"));
            fewest = fewest.min(sim.running().len());
            sim.step_agents();
        }
    };
    put(&mut sim, Object::Node(node(4, "n4").into()));
    watched(&mut sim);
    assert_eq!(counts(&sim), [2, 2, 2, 2]);
    assert!(!on(&sim, "other").contains(&4), "nobody asked");
    sim.node_spec(4, |n| n.availability = Availability::Drain);
    watched(&mut sim);
    assert_eq!(counts(&sim), [2, 3, 3]);
    sim.node_spec(4, |n| n.availability = Availability::Active);
    watched(&mut sim);
    assert_eq!(counts(&sim), [2, 2, 2, 2]);
    assert_eq!((most, fewest), (9, 8), "one at a time, start-first");
    // An uneven spread alone starts no move.
    let before: Vec<_> = sim.running().iter().map(|t| t.id).collect();
    sim.node_spec(4, |n| drop(n.labels.insert("rack".into(), "r1".into())));
    sim.run(10);
    assert_eq!(before, sim.running().iter().map(|t| t.id).collect::<Vec<_>>());
}

#[test]
fn only_a_few_services_move_tasks_to_a_new_node_at_the_same_time() {
    let names = ["a", "b", "c", "d", "e", "f"];
    let mut sim = Sim::new(2);
    for name in names {
        sim.create(ServiceSpec {
            rebalance: Rebalance::OnJoin,
            ..named(name, 6)
        });
    }
    put(&mut sim, Object::Node(node(3, "n3").into()));
    let mut most = 0;
    for _ in 0..200 {
        sim.settle();
        most = most.max(names.iter().map(|name| live_of(&sim, name)).sum());
        sim.step_agents();
    }
    assert_eq!(most, 6 * 6 + SERVICES_AT_ONCE);
    for name in names {
        assert_eq!(on(&sim, name), [1, 1, 2, 2, 3, 3], "{name}");
    }
}

#[test]
fn a_service_that_must_not_run_twice_has_no_optional_moves() {
    let alone = |rebalance| ServiceSpec {
        rebalance,
        task: TaskSpec {
            on_disconnect: OnDisconnect::StopAfter(Duration::from_secs(30)),
            ..named("web", 6).task
        },
        ..named("web", 6)
    };
    let mut sim = Sim::new(2);
    sim.create(alone(Rebalance::Never));
    put(&mut sim, Object::Node(node(3, "n3").into()));
    let refused = manager_core::admit::rebalance_service(&sim.state, "web", 1, false)
        .expect_err("it may not run twice");
    assert!(refused.to_string().contains("update --force"), "{refused}");
    let refused =
        manager_core::admit::create_service(&sim.state, alone(Rebalance::OnJoin), sim.now, &mut sim.ids);
    assert!(refused.is_err_and(|why| why.to_string().contains("stop-after")));
    // If the service allows two tasks in a slot during updates, it also allows them during moves.
    let mut twice = alone(Rebalance::OnJoin);
    twice.update.order = UpdateOrder::StartFirst;
    sim.update(|s| *s = twice);
    assert_eq!(rebalance(&mut sim, 1, false), 2);
}

#[test]
fn an_optional_move_preempts_no_task() {
    let mut sim = sized(&[4, 1]);
    let mut high = wants("web", 4);
    high.mode = ServiceMode::Replicated { replicas: 2 };
    high.task.priority = 50;
    high.task.placement.constraints = vec!["node.labels.keen==1".into()];
    sim.node_spec(1, |n| drop(n.labels.insert("keen".into(), "1".into())));
    sim.create(high);
    let at = |host: &str, mut spec: ServiceSpec| {
        spec.task.placement.constraints = vec![format!("node.hostname=={host}")];
        spec
    };
    sim.create(at("n2", wants("low", 4)));
    sim.run(5);
    assert_eq!((on(&sim, "web"), on(&sim, "low")), (vec![1, 1], vec![2]));
    let before: Vec<_> = sim.running().iter().map(|t| t.id).collect();
    // The second node is suitable as well, but full. The first one has no room for one more task.
    sim.node_spec(2, |n| drop(n.labels.insert("keen".into(), "1".into())));
    sim.create(at("n1", wants("beside", 8)));
    let first = sim.tasks("web").first().map(|t| Task::clone(t)).expect("one");
    let moving = Task { moving: 1, ..first };
    put(&mut sim, Object::Task(moving.into()));
    sim.run(30);
    assert_eq!(before, sim.running().iter().map(|t| t.id).collect::<Vec<_>>());
    assert_eq!((on(&sim, "low"), on(&sim, "beside")), (vec![2], vec![1]));
}

#[test]
fn a_move_that_is_cancelled_at_once_is_not_started_again() {
    let mut sim = Sim::new(2);
    sim.create(ServiceSpec {
        rebalance: Rebalance::OnJoin,
        ..named("web", 4)
    });
    let running: Vec<Task> = sim.running().into_iter().cloned().collect();
    sim.run(1);
    // The last successor of each task failed.
    for (number, task) in (900..).zip(&running) {
        let mut failed = task.clone();
        failed.id = model::TaskId(number);
        failed.status.state = TaskState::Failed;
        put(&mut sim, Object::Task(failed.into()));
    }
    put(&mut sim, Object::Node(node(3, "n3").into()));
    sim.run(5);
    let after: Vec<_> = sim.running().iter().map(|t| t.id).collect();
    assert_eq!(after, running.iter().map(|t| t.id).collect::<Vec<_>>());
    assert!(sim.tasks("web").iter().all(|t| t.moving == 0));
}

#[test]
fn a_rebalance_moves_a_task_whose_last_move_has_failed() {
    let mut sim = Sim::new(1);
    sim.create(named("web", 2));
    let running: Vec<Task> = sim.running().into_iter().cloned().collect();
    sim.run(1);
    for (number, mut failed) in (900..).zip(running) {
        failed.id = model::TaskId(number);
        failed.meta.created_at = sim.now;
        failed.desired = DesiredState::Shutdown;
        failed.status.state = TaskState::Rejected;
        put(&mut sim, Object::Task(failed.into()));
    }
    put(&mut sim, Object::Node(node(2, "n2").into()));
    assert_eq!(rebalance(&mut sim, 1, false), 1);
    sim.run(20);
    assert_eq!(counts(&sim), [1, 1]);
}

#[test]
fn a_rebalance_is_refused_if_the_tasks_cannot_move() {
    let mut sim = Sim::new(1);
    let asks = |mode, strategy| {
        let mut spec = ServiceSpec {
            rebalance: Rebalance::OnJoin,
            mode,
            ..named("x", 1)
        };
        spec.task.placement.strategy = strategy;
        spec
    };
    let replicated = ServiceMode::Replicated { replicas: 1 };
    for (spec, part) in [
        (
            asks(ServiceMode::Global, PlacementStrategy::Spread),
            "needs mode replicated",
        ),
        (
            asks(replicated, PlacementStrategy::Binpack),
            "does not work with the strategy binpack",
        ),
    ] {
        let refused =
            manager_core::admit::create_service(&sim.state, spec, sim.now, &mut sim.ids).expect_err(part);
        assert!(refused.to_string().contains(part), "{refused}");
    }
}

#[test]
fn a_move_is_cancelled_if_its_successor_never_starts() {
    let mut sim = Sim::new(3);
    let mut web = named("web", 8);
    web.update.progress_deadline = Duration::from_secs(60);
    sim.create(web);
    put(&mut sim, Object::Node(node(4, "n4").into()));
    let before: Vec<_> = sim.running().iter().map(|t| t.id).collect();
    assert_eq!(rebalance(&mut sim, 2, false), 2);
    // No agent sends reports.
    for second in 0..70 {
        sim.settle();
        let live = sim.tasks("web").iter().filter(|t| t.desired.is_live()).count();
        assert_eq!(live, if second < 60 { 10 } else { 8 }, "after {second} s");
        sim.now = sim.now + Duration::from_secs(1);
    }
    let after: Vec<_> = sim.running().iter().map(|t| t.id).collect();
    assert_eq!(before, after);
    assert!(sim.tasks("web").iter().all(|t| t.moving == 0));
}

#[test]
fn a_rebalance_respects_spread_preferences_constraints_and_limits() {
    let mut sim = Sim::new(0);
    // Zone a has one node and zone b three. Each zone gets half of the tasks.
    for (id, zone) in [(1, "a"), (2, "b"), (3, "b"), (4, "b")] {
        let mut host = node(id, &format!("n{id}"));
        host.spec.labels = [("zone".to_owned(), zone.to_owned())].into();
        put(&mut sim, Object::Node(host.into()));
    }
    let mut web = named("web", 6);
    web.task.placement.spread = vec!["node.labels.zone".into()];
    sim.create(web);
    assert_eq!(counts(&sim), [1, 1, 1, 3]);
    assert_eq!(rebalance(&mut sim, 1, false), 0, "it is as it was asked for");
    let mut host = node(5, "n5");
    host.spec.labels = [("zone".to_owned(), "c".to_owned())].into();
    put(&mut sim, Object::Node(host.into()));
    assert_eq!(rebalance(&mut sim, 1, false), 2);
    sim.run(20);
    assert_eq!(
        on(&sim, "web").iter().filter(|n| **n == 5).count(),
        2,
        "a third of them"
    );
    assert_eq!(rebalance(&mut sim, 1, false), 0);
}

#[test]
fn a_task_stays_if_its_successor_does_not_run() {
    let mut sim = Sim::new(1);
    let mut web = named("web", 2);
    web.task.restart.condition = model::spec::RestartCondition::None;
    sim.create(web);
    put(&mut sim, Object::Node(node(2, "n2").into()));
    assert_eq!(rebalance(&mut sim, 1, false), 1);
    sim.settle();
    let fresh = live(&sim)
        .into_iter()
        .find(|t| t.status.state != TaskState::Running)
        .expect("it is made")
        .clone();
    assert_eq!(fresh.node, Some(NodeId(2)));
    let mut failed = fresh.clone();
    failed.status.state = TaskState::Rejected;
    put(&mut sim, Object::Task(failed.into()));
    sim.run(20);
    assert_eq!(on(&sim, "web"), [1, 1]);
    assert!(live(&sim).iter().all(|t| t.moving == 0));
}

/// A slot whose old task has waited for a node with these GPUs, and whose successor has got that node first.
fn with_early_successor(gpus: &[&str]) -> Sim {
    let mut sim = Sim::new(0);
    let mut host = node(1, "n1");
    host.description.generic = GenericResources::parse(gpus.iter().copied()).unwrap();
    put(&mut sim, Object::Node(host.into()));
    let mut web = named("web", 1);
    web.update.order = UpdateOrder::StartFirst;
    web.task.resources.reservations.generic = [("gpu".to_owned(), 1)].into();
    sim.create(web);
    let first = sim.tasks("web")[0].clone();
    sim.update(|s| s.task.container.image = "slow".into());
    sim.settle();
    sim.reopen(|mut object| {
        if let Object::Task(task) = &mut object {
            let t = std::sync::Arc::make_mut(task);
            if t.id == first.id {
                (t.desired, t.status.state) = (DesiredState::Ready, TaskState::Pending);
                (t.node, t.running_at) = (None, None);
                t.granted.clear();
            } else {
                (t.node, t.status.state) = (first.node, TaskState::Assigned);
                t.granted.clone_from(&first.granted);
            }
        }
        Some(object)
    });
    sim.settle();
    sim
}

#[test]
fn a_waiting_task_does_not_get_the_gpu_of_a_successor_that_starts_first() {
    let sim = with_early_successor(&["gpu=A", "gpu=B"]);
    let mut given = Vec::from_iter(live(&sim).into_iter().flat_map(|t| t.granted.values().flatten()));
    given.sort();
    assert_eq!(given, ["A", "B"]);
}

#[test]
fn a_rollback_gives_the_only_gpu_back_to_the_waiting_task() {
    let mut sim = with_early_successor(&["gpu=A"]);
    let (placed, waiting): (Vec<_>, Vec<_>) = live(&sim).into_iter().cloned().partition(|t| t.node.is_some());
    assert_eq!((placed.len(), waiting.len()), (1, 1));
    let mut successor = placed[0].clone();
    successor.status.state = TaskState::Starting;
    put(&mut sim, Object::Task(successor.into()));
    sim.admit(manager_core::admit::rollback_service(
        &sim.state, "web", None, None, sim.now,
    ));
    sim.settle();
    let tasks = Vec::from_iter(
        sim.tasks("web")
            .into_iter()
            .map(|t| (t.spec_version, t.desired, t.node, &t.status)),
    );
    assert!(
        sim.state.task(waiting[0].id).is_some_and(|t| t.node.is_some()),
        "{tasks:?}"
    );
}

#[test]
fn a_waiting_task_that_is_current_again_starts_only_after_its_successor_has_ended() {
    let mut sim = with_early_successor(&["gpu=A"]);
    let placed = live(&sim).into_iter().find(|t| t.node.is_some());
    let mut successor = placed.unwrap().clone();
    (successor.status.state, successor.status.activity) =
        (TaskState::Preparing, model::object::Activity::Fetching);
    put(&mut sim, Object::Task(successor.into()));
    let waiting = live(&sim).into_iter().find(|t| t.node.is_none());
    let image = waiting.unwrap().spec.container.image.clone();
    sim.update(|s| s.task.container.image = image);
    for _ in 0..20 {
        sim.settle();
        let tasks = sim.tasks("web").into_iter();
        let holders = tasks.filter(|t| t.desired == DesiredState::Running && !t.granted.is_empty());
        assert!(holders.count() <= 1, "{:?}", sim.tasks("web"));
        sim.step_agents();
    }
    assert_eq!(sim.running().len(), 1, "{:?}", sim.tasks("web"));
}
