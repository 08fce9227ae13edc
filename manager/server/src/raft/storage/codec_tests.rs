//! Tests that whatever is admitted can be planned, written and read again, and how many bytes that takes.

use std::time::Duration;

use manager_core::admit::{self, Admitted, ClusterRequest, Refusal};
use manager_core::nodes::node_health::UnregisteredNodes;
use manager_core::{Dirty, Entry, plan};
use model::fields::{EncodedSize, SPEC_BYTES_MAX};
use model::object::{Config, Meta, Network, NodeDescription, NodeStatus, Secret, Service, TaskStatus};
use model::spec::*;
use model::task_state::{DesiredState, TaskState};
use model::{ConfigId, Level, NetworkId, NodeId, SecretId, ServiceId, check};

use super::*;
use crate::raft::TXN_MAX;
use crate::raft::storage::key_ring::KeyRingState;
use crate::random::RandomIds;

/// Maximum size of a stored object with its history, in bytes.
const OBJECT_MAX: usize = 16 << 20;
/// Maximum size of a message that an agent accepts, in bytes.
const FRAME_MAX: usize = 8 << 20;

/// The state of a manager that gets each entry as bytes.
struct Follower {
    state: State,
    /// The size of all entries so far.
    bytes: usize,
}

impl Follower {
    /// A cluster with one node.
    fn at(level: Level) -> Self {
        let (state, node) = (State::new(), NodeId(1));
        let mut follower = Self { state, bytes: 0 };
        let description = NodeDescription {
            level,
            ..NodeDescription::default()
        };
        let request = ClusterRequest {
            description,
            ..ClusterRequest::default()
        };
        follower.admit(|state, now| admit::init_cluster(state, &request, node, now, &mut RandomIds));
        follower.act(vec![Action::NodeSeen {
            node,
            description: None,
            status: NodeStatus::ready(),
        }]);
        assert_eq!(follower.state.level(), level);
        follower
    }

    fn now(&self) -> Timestamp {
        self.state.time() + Duration::from_secs(10)
    }

    fn commit(&mut self, txn: &Txn) {
        let bytes = encode_txn(self.now(), txn, &self.state);
        assert!(bytes.len() <= TXN_MAX);
        self.bytes += bytes.len();
        let (now, read) = decode_txn(&bytes, &self.state).unwrap();
        assert!(read == *txn, "the entry has changed");
        let index = self.state.index() + 1;
        self.state
            .apply(&Entry {
                index,
                now,
                txn: read,
            })
            .unwrap();
    }

    fn act(&mut self, actions: Vec<Action>) {
        let expect = Vec::new();
        self.commit(&Txn { expect, actions });
    }

    fn admit(&mut self, decide: impl FnOnce(&State, Timestamp) -> Result<Admitted, Refusal>) {
        self.commit(&decide(&self.state, self.now()).unwrap().txn);
    }

    /// Plans, and reports as an agent, until nothing changes.
    fn settle(&mut self) {
        for _ in 0..100 {
            let all = UnregisteredNodes::default();
            let next = plan(
                &self.state,
                &Dirty::everything(),
                &all,
                self.now(),
                &mut RandomIds,
            );
            assert_eq!(next.too_large.len(), 0);
            self.commit(&next.txn);
            let report = |task: &Arc<Task>| {
                let state = match task.desired {
                    DesiredState::Ready => TaskState::Ready,
                    DesiredState::Running => TaskState::Running,
                    DesiredState::Shutdown | DesiredState::Remove => TaskState::Shutdown,
                };
                let status = TaskStatus {
                    state,
                    ..TaskStatus::new(self.now())
                };
                let node = task.node.filter(|_| state > task.status.state)?;
                Some(Action::TaskStatus {
                    node,
                    task: task.id,
                    status,
                })
            };
            let reports: Vec<Action> = self.state.tasks().filter_map(report).collect();
            if reports.is_empty() && next.txn.is_empty() {
                return;
            }
            self.act(reports);
        }
        panic!("the cluster does not come to rest");
    }

    /// Writes a snapshot and checks that it gives the same state. Returns that state, and the size of the file.
    fn restored(&self) -> (State, u64) {
        let dir = tempfile::tempdir().unwrap();
        let KeyRingState::Ready(keys) = KeyRing::open(dir.path()).unwrap() else {
            panic!("a new folder is locked");
        };
        let header = SnapshotHeader {
            objects: count(&self.state),
            ..SnapshotHeader::default()
        };
        let mut file = write_snapshot(dir.path(), &keys, &header, &self.state).unwrap();
        let (_, read) = read_snapshot(&mut file).unwrap();
        assert!(
            read.objects().eq(self.state.objects()),
            "the snapshot has another state"
        );
        (read, std::fs::metadata(file.path()).unwrap().len())
    }
}

/// A service with 40 kB of variables, and as many of labels that its tasks need.
fn web(replicas: u32) -> ServiceSpec {
    let mut spec = ServiceSpec {
        name: "web".into(),
        labels: (0..4).map(|n| (format!("note{n}"), "x".repeat(10_000))).collect(),
        mode: ServiceMode::Replicated { replicas },
        ..ServiceSpec::default()
    };
    spec.task.container.image = "a".into();
    spec.task.container.env = vec![
        format!("TEXT={}", "x".repeat(40_000)),
        "A={{.Service.Labels.note1}}".into(),
    ];
    spec
}

fn have_one_spec(state: &State) -> bool {
    let first = state.tasks().next().unwrap();
    (state.tasks())
        .all(|t| Arc::ptr_eq(&t.spec, &first.spec) && Arc::ptr_eq(&t.service_labels, &first.service_labels))
}

#[test]
fn the_tasks_of_a_service_share_its_spec_in_the_log_in_snapshots_and_in_memory() {
    let mut follower = Follower::at(Level::OURS);
    follower.admit(|state, now| admit::create_service(state, web(1_000), now, &mut RandomIds));
    follower.settle();
    assert_eq!(follower.state.tasks().filter(|t| t.is_ready()).count(), 1_000);
    let started = std::mem::take(&mut follower.bytes);
    assert!(started < 1_000_000, "{started}");
    let (read, bytes) = follower.restored();
    assert!(bytes < 1_000_000, "{bytes}");
    assert!(have_one_spec(&follower.state) && have_one_spec(&read));

    follower.admit(|state, _| admit::remove_services(state, &["web".into()]));
    follower.settle();
    assert_eq!(follower.state.task_count(), 0);
    assert!(follower.bytes < 1_000_000, "{}", follower.bytes);
    println!(
        "the start takes {started} bytes, the snapshot {bytes}, the removal {}",
        follower.bytes
    );
}

#[test]
fn a_rollout_writes_the_new_spec_for_its_first_task_only() {
    let mut follower = Follower::at(Level::OURS);
    follower.admit(|state, now| admit::create_service(state, web(20), now, &mut RandomIds));
    follower.settle();
    let mut next = web(20);
    next.task.container.image = "b".into();
    follower.admit(|state, now| admit::update_service(state, "web", None, next, now));
    follower.bytes = 0;
    follower.settle();
    let is_new = |t: &&Arc<Task>| t.is_ready() && t.spec_version == 2;
    assert_eq!(follower.state.tasks().filter(is_new).count(), 20);
    // The service is written with both specs when its rollout begins and ends.
    assert!(follower.bytes < 8 * 80_000, "{}", follower.bytes);
}

#[test]
fn the_entries_and_the_snapshot_of_level_3_are_read_whole() {
    let mut follower = Follower::at(Level::new(3));
    follower.admit(|state, now| admit::create_service(state, web(2), now, &mut RandomIds));
    follower.settle();
    let (read, _) = follower.restored();
    assert_eq!((read.level(), read.tasks().count()), (Level::new(3), 2));
}

#[test]
fn an_entry_that_names_the_spec_of_a_deleted_task_is_stale() {
    let mut follower = Follower::at(Level::OURS);
    follower.admit(|state, now| admit::create_service(state, web(1), now, &mut RandomIds));
    follower.settle();
    let first = follower.state.tasks().next().unwrap().clone();
    let second = Task {
        id: TaskId(2),
        ..(*first).clone()
    };
    let txn = Txn {
        expect: Vec::new(),
        actions: vec![Action::Put(Object::Task(Arc::new(second)))],
    };
    let late = encode_txn(follower.now(), &txn, &follower.state);
    follower.act(vec![Action::Delete(Key::Task(first.id))]);
    let ((now, txn), index) = (
        decode_txn(&late, &follower.state).unwrap(),
        follower.state.index() + 1,
    );
    assert!(follower.state.apply(&Entry { index, now, txn }).is_err());
    assert_eq!(follower.state.task_count(), 0);
}

#[test]
fn a_new_task_keeps_the_spec_that_another_loses_in_the_same_entry() {
    let mut follower = Follower::at(Level::OURS);
    follower.admit(|state, now| admit::create_service(state, web(1), now, &mut RandomIds));
    follower.settle();
    let mut first = Task::clone(follower.state.tasks().next().unwrap());
    let second = Task {
        id: TaskId(2),
        ..first.clone()
    };
    Arc::make_mut(&mut first.spec).placement.max_replicas_per_node = 7;
    let actions = [first, second].map(|task| Action::Put(Object::Task(Arc::new(task))));
    follower.act(actions.into());
    let read = follower.state.task(TaskId(2)).unwrap();
    assert_eq!(read.spec.placement.max_replicas_per_node, 0);
}

#[test]
fn a_record_that_is_larger_than_any_limit_of_today_is_read() {
    const OLD_RECORD_MAX: usize = 16 << 20;
    let mut spec = web(0);
    spec.task.container.user = "x".repeat(OLD_RECORD_MAX);
    let service = Service::new(ServiceId(1), Meta::default(), spec);
    let state = State::from_objects(1, [Object::Service(Arc::new(service))]);
    assert!(Follower { state, bytes: 0 }.restored().1 > OLD_RECORD_MAX as u64);
}

/// Makes the texts of a spec. The text with the number `long` gets `bytes` more bytes.
struct Texts {
    made: usize,
    long: usize,
    bytes: usize,
}

impl Texts {
    fn one(&mut self, start: &str) -> String {
        self.made += 1;
        let more = if self.made == self.long { self.bytes } else { 0 };
        format!("{start}{}", "x".repeat(more))
    }

    fn list(&mut self, start: &str) -> Vec<String> {
        vec![self.one(start)]
    }

    fn map(&mut self) -> Labels {
        [(self.one("key"), self.one("value"))].into()
    }

    /// Labels have a limit each, so many of them share the bytes.
    fn labels(&mut self) -> Labels {
        let all = self.one("x");
        let values = all.as_bytes().chunks(16_000).map(|part| "x".repeat(part.len()));
        values
            .enumerate()
            .map(|(n, value)| (format!("l{n}"), value))
            .collect()
    }
}

fn full_container(t: &mut Texts) -> ContainerSpec {
    let mount = |kind, target| Mount {
        kind,
        target,
        read_only: true,
    };
    let file = |name| FileTarget {
        name,
        uid: u32::MAX,
        gid: u32::MAX,
        mode: 0o7777,
    };
    let hook = |t: &mut Texts| Hook {
        command: t.list("a"),
        user: t.one("u"),
        dir: t.one("/d"),
        env: t.list("A=b"),
    };
    let check = |t: &mut Texts| Healthcheck {
        test: vec!["CMD".into(), t.one("a")],
        ..Healthcheck::default()
    };
    let volume = MountKind::Volume {
        name: t.one("v"),
        no_copy: true,
        subpath: t.one("s"),
        driver: t.one("d"),
        options: t.map(),
        labels: t.labels(),
    };
    let bind = MountKind::Bind {
        source: t.one("/s"),
        propagation: t.one("rprivate"),
        non_recursive: true,
        create_source: true,
    };
    ContainerSpec {
        image: t.one("a"),
        command: t.list("a"),
        no_entrypoint: false,
        args: t.list("a"),
        env: t.list("A=b"),
        hostname: t.one("h"),
        dir: t.one("/d"),
        user: t.one("u"),
        groups: t.list("g"),
        tty: true,
        open_stdin: true,
        read_only: true,
        init: Some(false),
        labels: t.labels(),
        mounts: vec![mount(volume, t.one("/v")), mount(bind, t.one("/b"))],
        secrets: vec![SecretRef {
            variable: String::new(),
            id: SecretId(u128::MAX),
            name: t.one("s"),
            target: file(t.one("s")),
        }],
        configs: vec![ConfigRef {
            id: ConfigId(u128::MAX),
            name: t.one("c"),
            target: file(t.one("c")),
        }],
        healthcheck: Some(check(t)),
        readiness: Some(check(t)),
        startup: None,
        pre_start: vec![hook(t)],
        post_start: Vec::new(),
        pre_stop: Vec::new(),
        hosts: vec![(t.one("h"), "192.0.2.1".into())],
        dns: DnsConfig {
            servers: t.list("192.0.2.1"),
            search: t.list("s"),
            options: t.list("o"),
        },
        stop_signal: t.one("SIGTERM"),
        stop_grace: Some(Duration::from_secs(1_000)),
        cap_add: t.list("CAP_KILL"),
        cap_drop: t.list("CAP_CHOWN"),
        no_new_privileges: true,
        ulimits: vec![Ulimit {
            name: t.one("nofile"),
            soft: -1,
            hard: -1,
        }],
        sysctls: t.map(),
        oom_score_adj: -1_000,
        options: ContainerOptions {
            apparmor: t.one("a"),
            domainname: t.one("d"),
            ..ContainerOptions::default()
        },
    }
}

/// A service, a network, a secret and a config, with a text in each field that takes one.
fn full_objects(t: &mut Texts) -> [Object; 4] {
    let mut spec = ServiceSpec {
        name: t.one("web"),
        labels: t.labels(),
        mode: ServiceMode::Replicated { replicas: 2 },
        routes: vec![Route {
            host: t.one("a.test"),
            path: t.one("/p"),
            port: 80,
            ..Route::default()
        }],
        logins: [(
            t.one("staff"),
            model::spec::RouteAuth::Basic {
                secret: t.one("users"),
            },
        )]
        .into(),
        allow_from: Some(t.list("other")),
        ..ServiceSpec::default()
    };
    spec.endpoint.ports = vec![PortSpec {
        name: t.one("p"),
        target: 80,
        published: 80,
        protocol: Protocol::Tcp,
        mode: PublishMode::Host,
        host_ip: t.one("192.0.2.1"),
        proxy: false,
    }];
    let task = &mut spec.task;
    task.container = full_container(t);
    task.placement.constraints = t.list("node.labels.a==b");
    task.placement.spread = t.list("node.labels.a");
    task.placement.platforms = vec![Platform {
        os: t.one("linux"),
        arch: t.one("amd64"),
    }];
    task.networks = vec![NetworkAttachment {
        name: t.one("n"),
        aliases: t.list("a"),
        network: NetworkId(1),
        encrypted: false,
        address: None,
        address6: None,
    }];
    task.log = LogDriver {
        name: t.one("json-file"),
        options: [("max-size".into(), t.one("1m"))].into(),
    };
    let network = NetworkSpec {
        name: t.one("n"),
        labels: t.labels(),
        reserved: [(t.one("r"), std::net::IpAddr::from([10_u8, 9, 0, 9]))].into(),
        ..NetworkSpec::default()
    };
    let secret = SecretSpec {
        name: t.one("s"),
        labels: t.labels(),
        data: t.one("d").into(),
        ..SecretSpec::default()
    };
    let config = ConfigSpec {
        name: t.one("c"),
        labels: t.labels(),
        data: t.one("d").into(),
        ..ConfigSpec::default()
    };
    let meta = Meta::default();
    [
        Object::Service(Arc::new(Service::new(ServiceId(1), meta, spec))),
        Object::Network(Arc::new(Network {
            id: NetworkId(1),
            meta,
            owner: None,
            spec: network,
            subnets: Vec::new(),
            vni: 1,
        })),
        Object::Secret(Arc::new(Secret {
            id: SecretId(1),
            meta,
            owner: None,
            is_earlier: false,
            spec: Arc::new(secret),
        })),
        Object::Config(Arc::new(Config {
            id: ConfigId(1),
            meta,
            owner: None,
            is_earlier: false,
            spec: Arc::new(config),
        })),
    ]
}

/// The problems of an object's spec, its size as admission counts it, and its real size.
fn examined(object: &Object) -> (Vec<check::SpecProblem>, usize, usize) {
    match object {
        Object::Service(o) => (
            check::service(&o.spec),
            o.spec.encoded_size(),
            types::ServiceSpec::from(&*o.spec).encoded_len(),
        ),
        Object::Network(o) => (
            check::network(&o.spec),
            o.spec.encoded_size(),
            types::NetworkSpec::from(&o.spec).encoded_len(),
        ),
        Object::Secret(o) => (
            check::file(&*o.spec),
            o.spec.encoded_size(),
            types::SecretSpec::from(&*o.spec).encoded_len(),
        ),
        Object::Config(o) => (
            check::file(&*o.spec),
            o.spec.encoded_size(),
            types::ConfigSpec::from(&*o.spec).encoded_len(),
        ),
        other => panic!("{other:?} has no spec"),
    }
}

#[test]
fn objects_with_any_field_at_its_limit_are_planned_written_and_read_again() {
    let with = |long, bytes| full_objects(&mut Texts { made: 0, long, bytes });
    let plain = with(0, 0);
    assert_eq!(plain.iter().flat_map(|o| examined(o).0).collect::<Vec<_>>(), []);
    let is_valid = |objects: &[Object; 4]| objects.iter().all(|o| examined(o).0.is_empty());
    let mut at_the_limit = 0;
    for long in (1..).take_while(|long| with(*long, 1) != plain) {
        assert!(!is_valid(&with(long, SPEC_BYTES_MAX)), "text {long} has no limit");
        let sizes = [
            SPEC_BYTES_MAX - 16_000,
            1_000_000,
            500_000,
            60_000,
            900,
            200,
            50,
            0,
        ];
        let objects = sizes
            .into_iter()
            .map(|bytes| with(long, bytes))
            .find(is_valid)
            .unwrap();
        for (_, counted, real) in objects.iter().map(examined) {
            assert!(
                (real..real + 4_000).contains(&counted),
                "text {long}: {counted} for {real}"
            );
            at_the_limit += usize::from(real > SPEC_BYTES_MAX / 2);
        }
        let mut follower = Follower::at(Level::OURS);
        follower.act(objects.map(Action::Put).into());
        follower.settle();
        assert_eq!(follower.state.task_count(), 2, "text {long}");
        for object in follower.restored().0.objects() {
            assert!(
                types::Object::from(&object).encoded_len() < FRAME_MAX,
                "text {long}"
            );
        }
    }
    assert!(at_the_limit >= 10, "{at_the_limit}");
}

#[test]
fn the_histories_of_a_service_and_its_stack_have_a_limit() {
    let mut follower = Follower::at(Level::OURS);
    for version in 0..21 {
        let mut spec = web(0);
        spec.name = "shop_web".into();
        spec.task.container.user = "x".repeat(900_000 + version);
        let stack = StackSpec {
            namespace: "shop".into(),
            services: vec![spec],
            ..StackSpec::default()
        };
        follower.admit(|state, now| admit::deploy_stack(state, stack, true, now, &mut RandomIds));
    }
    for object in follower.restored().0.objects() {
        assert!(types::Object::from(&object).encoded_len() < OBJECT_MAX);
    }
}

#[test]
fn actions_are_small_in_memory_and_stored_as_repeated_messages() {
    #[derive(Clone, PartialEq, Message)]
    struct Stored {
        #[prost(uint64, tag = "1")]
        now_ms: u64,
        #[prost(message, repeated, tag = "3")]
        actions: Vec<ActionRecord>,
    }
    assert!(size_of::<ActionRecord>() <= 256);
    let keys = [Key::Task(TaskId(1)), Key::Task(TaskId(2))];
    let record = |key: Key| ActionRecord {
        kind: Some(ActionKind::Delete(key.into())),
    };
    let stored = Stored {
        now_ms: 7,
        actions: keys.map(record).into(),
    };
    let txn = Txn {
        expect: Vec::new(),
        actions: keys.map(Action::Delete).into(),
    };
    let bytes = encode_txn(Timestamp(7), &txn, &State::new());
    assert_eq!(bytes, stored.encode_to_vec());
    assert_eq!(decode_txn(&bytes, &State::new()), Ok((Timestamp(7), txn)));
}
