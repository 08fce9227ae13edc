//! Tests: previews are compared with what a cluster then does, and losses with a table.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use manager_core::access::Sight;
use manager_core::admit::{self, Admitted, RefusalKind};
use manager_core::preview::capacity::{Capacity, LACKS_MAX, LossResult, Measurements, Supply, capacity};
use manager_core::preview::simulation::{Simulation, WORK_MAX};
use manager_core::preview::survival::{RISKS_MAX, survive_within};
use manager_core::preview::{
    HOSTS_MAX, Preview, Risk, StackRequest, Survival, TaskEffects, change, check, effects, survive,
};
use manager_core::txn::{Action, Txn};
use manager_core::volumes::replication::VolumeReports;
use model::access::Rights;
use model::ids::IdSource;
use model::node_facts::DiskSpace;
use model::object::{NodeState, Object, Task};
use model::spec::{
    Autoscale, Dependency, DependencyCondition, FailureAction, FileTarget, Mount, MountKind, Schedule,
    SecretRef, SecretSpec, ServiceMode, ServiceSpec, StackSpec, UpdateOrder,
};
use model::{Bytes, NanoCpus, NodeId, SecretId};

use crate::orchestrate::tests::Sim;

/// Descending ids, while those of [`Sim`] ascend: nothing may depend on them.
struct OtherIds(u128);

impl IdSource for OtherIds {
    fn next_id(&mut self) -> u128 {
        self.0 -= 1;
        self.0
    }
}

fn ids() -> OtherIds {
    OtherIds(u128::MAX)
}

/// A service whose tasks each reserve `gib` of the 8 GiB of a node.
fn service(name: &str, replicas: u32, gib: u64) -> ServiceSpec {
    let mut spec = ServiceSpec {
        name: name.into(),
        mode: ServiceMode::Replicated { replicas },
        ..ServiceSpec::default()
    };
    spec.task.container.image = "app:1".into();
    spec.task.resources.reservations.memory = Bytes(gib << 30);
    spec
}

fn with(mut spec: ServiceSpec, change: impl FnOnce(&mut ServiceSpec)) -> ServiceSpec {
    change(&mut spec);
    spec
}

fn newer(spec: &mut ServiceSpec) {
    spec.task.container.image = "app:2".into();
}

fn after(spec: &mut ServiceSpec, service: &str, condition: DependencyCondition) {
    spec.task.depends_on.push(Dependency {
        service: service.into(),
        condition,
        optional: false,
        restart: false,
    });
}

fn volume(spec: &mut ServiceSpec, name: &str) {
    let kind = MountKind::Volume {
        name: name.into(),
        no_copy: false,
        subpath: String::new(),
        driver: String::new(),
        options: BTreeMap::new(),
        labels: BTreeMap::new(),
    };
    spec.task.container.mounts.push(Mount {
        kind,
        target: "/data".into(),
        read_only: false,
    });
}

fn on_n1(spec: &mut ServiceSpec) {
    spec.task.placement.constraints = vec!["node.hostname==n1".into()];
}

fn job(spec: &mut ServiceSpec) {
    spec.task.container.image = "exit".into();
    spec.task.restart.condition = model::spec::RestartCondition::OnFailure;
    spec.mode = ServiceMode::ReplicatedJob {
        completions: 1,
        max_concurrent: 0,
    };
}

fn stack(namespace: &str, services: Vec<ServiceSpec>) -> StackSpec {
    StackSpec {
        namespace: namespace.into(),
        services,
        ..StackSpec::default()
    }
}

fn admitted(sim: &Sim, stack: &StackSpec, prune: bool, ids: &mut dyn IdSource) -> Admitted {
    admit::deploy_stack(&sim.state, stack.clone(), prune, sim.now, ids).expect("admitted")
}

fn deploy(sim: &mut Sim, stack: &StackSpec, seconds: u64) {
    let admitted = admit::deploy_stack(&sim.state, stack.clone(), true, sim.now, &mut sim.ids);
    sim.admit(admitted);
    sim.run(seconds);
}

fn preview(sim: &Sim, stack: &StackSpec, prune: bool) -> Preview {
    let request = StackRequest {
        namespace: stack.namespace.clone(),
        services: Some(stack.services.iter().map(|s| s.name.clone()).collect()),
        built: Vec::new(),
    };
    let ids = &mut ids();
    change(
        &sim.state,
        &admitted(sim, stack, prune, ids),
        &request,
        sim.now,
        ids,
    )
}

/// A preview in one line. `+` stands for starts, `-` for stops, `<` for preempted tasks, and `?` for those without a node.
fn brief(preview: &Preview) -> String {
    let objects = preview.objects.iter().map(|change| {
        let object = change
            .after
            .as_ref()
            .or(change.before.as_ref())
            .expect("one version");
        format!("{:?} {}", change.effect, object.name())
    });
    let tasks = preview.tasks.iter().map(|effects| {
        let mut text = format!("{}:", effects.service);
        for (sign, tasks) in [
            ('+', &effects.starts),
            ('-', &effects.stops),
            ('<', &effects.preempted),
        ] {
            for (host, count) in &tasks.hosts {
                text += &format!(" {sign}{host}").repeat(*count);
            }
        }
        text += &" ?".repeat(effects.unplaced.values().sum());
        text + &effects
            .obstacle
            .as_ref()
            .map(|why| format!(" ({why:.34})"))
            .unwrap_or_default()
    });
    let kept = preview.kept.iter().map(|name| format!("kept {name}"));
    objects.chain(tasks).chain(kept).collect::<Vec<_>>().join("; ")
}

#[test]
fn a_preview_shows_what_the_cluster_then_does() {
    let web = || service("web", 2, 1);
    let large = |s: &mut ServiceSpec| s.task.resources.reservations.memory = Bytes(9 << 30);
    let rows = [
        ("nothing changes", vec![web()], vec![web()], ""),
        (
            "new services get the same nodes with any ids",
            vec![],
            vec![service("a", 1, 5), service("b", 1, 5), service("c", 1, 5)],
            "Create a; Create b; Create c; a: +n1; b: +n2; c: ?",
        ),
        (
            "a rollout is followed to its end",
            vec![web()],
            vec![with(web(), newer)],
            "Replace web; web: +n1 +n2 -n1 -n2",
        ),
        (
            "scaling replaces no task",
            vec![web()],
            vec![service("web", 1, 1)],
            "Change web; web: -n2",
        ),
        (
            "a pruned service makes room",
            vec![service("old", 2, 8)],
            vec![web()],
            "Remove old; Create web; old: -n1 -n2; web: +n1 +n2",
        ),
        (
            "a rollout without room pauses",
            vec![web()],
            vec![with(web(), large)],
            "Replace web; web: ? (the rollout would be paused, and t)",
        ),
        (
            "or is rolled back",
            vec![web()],
            vec![with(with(web(), large), |s| {
                s.update.failure_action = FailureAction::Rollback
            })],
            "Replace web; web: ? (the rollout would fail and be roll)",
        ),
        (
            "start-first needs room for both tasks",
            vec![service("web", 2, 5)],
            vec![with(with(service("web", 2, 5), newer), |s| {
                s.update.order = UpdateOrder::StartFirst
            })],
            "Replace web; web: ? (the rollout would be paused, and t)",
        ),
        (
            "canaries wait",
            vec![web()],
            vec![with(with(web(), newer), |s| s.update.canary = 1)],
            "Replace web; web: +n1 -n1 (the rollout would wait after its c)",
        ),
        (
            "a job completes, so that its dependent starts",
            vec![],
            vec![
                with(service("migrate", 1, 0), job),
                with(web(), |s| after(s, "migrate", DependencyCondition::Completed)),
            ],
            "Create migrate; Create web; migrate: +n1; web: +n1 +n2",
        ),
        (
            "a service waits for one without a node",
            vec![],
            vec![
                service("db", 1, 9),
                with(web(), |s| after(s, "db", DependencyCondition::Started)),
            ],
            "Create db; Create web; db: ?; web: +n1 +n2 (waits for db: service_started, no )",
        ),
    ];
    for (name, old, new, want) in rows {
        let (mut sim, new) = (Sim::new(2), stack("shop", new));
        deploy(&mut sim, &stack("shop", old), 3);
        let (shown, before) = (preview(&sim, &new, true), sim.state.clone());
        assert_eq!(brief(&shown), want, "{name}");
        assert!(!shown.is_estimate && !shown.is_incomplete, "{name}");
        deploy(&mut sim, &new, 20);
        for effects in &shown.tasks {
            let is_new = |task: &&Task| before.task(task.id).is_none();
            let nodes = sim
                .tasks(&effects.service)
                .into_iter()
                .filter(is_new)
                .filter_map(|task| task.node);
            let mut hosts: BTreeMap<String, usize> = BTreeMap::new();
            nodes.for_each(|node| *hosts.entry(format!("n{}", node.0)).or_default() += 1);
            assert_eq!(effects.starts.hosts, hosts, "{name}: {}", effects.service);
        }
    }
}

#[test]
fn preempted_tasks_of_other_stacks_and_kept_services_are_named() {
    let mut sim = Sim::new(2);
    deploy(&mut sim, &stack("other", vec![service("batch", 2, 6)]), 3);
    deploy(&mut sim, &stack("shop", vec![service("old", 1, 0)]), 3);
    let urgent = with(service("web", 1, 6), |s| s.task.priority = 5);
    assert_eq!(
        brief(&preview(&sim, &stack("shop", vec![urgent]), false)),
        "Create web; batch: <n1 ?; web: +n1; kept old"
    );
}

#[test]
fn a_large_rollout_is_followed_in_larger_groups_and_shown_briefly() {
    let mut sim = Sim::new(HOSTS_MAX as u128 + 5);
    let web = || service("web", 300, 0);
    deploy(&mut sim, &stack("shop", vec![web()]), 2);
    let shown = preview(&sim, &stack("shop", vec![with(web(), newer)]), true);
    assert!(shown.is_estimate && !shown.is_incomplete);
    let TaskEffects { starts, stops, .. } = &shown.tasks[0];
    assert_eq!((starts.tasks, stops.tasks), (300, 300));
    assert_eq!((starts.hosts.len(), starts.more_hosts), (HOSTS_MAX, 5));
}

#[test]
fn the_reasons_of_tasks_without_a_node_have_a_bound() {
    let mut sim = Sim::new(1);
    let db = |replicas| with(service("db", replicas, 0), |s| volume(s, "data-{{.Task.Slot}}"));
    deploy(&mut sim, &stack("shop", vec![db(9)]), 2);
    // A stop-first drain asks no budget.
    sim.node_spec(1, |node| {
        (node.availability, node.drain) = (model::object::Availability::Drain, Some(Default::default()))
    });
    sim.run(2);
    let reasons = &preview(&sim, &stack("shop", vec![db(8)]), true).tasks[0].unplaced;
    assert_eq!(
        (reasons.len(), reasons.values().sum()),
        (effects::REASONS_MAX + 1, 8)
    );
}

#[test]
fn a_simulation_ends_at_its_limit_of_work() {
    let sim = Sim::new(2);
    let ids = &mut ids();
    let mut simulation = Simulation::new(&sim.state, sim.now);
    simulation.apply(admitted(&sim, &stack("shop", vec![service("web", 50, 0)]), true, ids).txn);
    assert!(!simulation.clone().run(&mut 40, ids));
    assert!(simulation.run(&mut 400, ids));
}

/// A stack whose service `web` has a secret, and scales by itself.
fn with_secret(data: &str) -> StackSpec {
    let mut web = service("web", 1, 1);
    web.task.container.secrets.push(SecretRef {
        variable: String::new(),
        id: SecretId::NIL,
        name: "key".into(),
        target: FileTarget {
            name: "key".into(),
            uid: 0,
            gid: 0,
            mode: 0o400,
        },
    });
    web.autoscale = Some(Autoscale {
        min: 1,
        max: 5,
        cpu: None,
        memory: Some(80),
        scale_down_after: Duration::from_secs(300),
        requests: None,
        idle_after: None,
    });
    let mut stack = stack("shop", vec![web]);
    stack.secrets.push(SecretSpec {
        name: "key".into(),
        data: data.into(),
        ..SecretSpec::default()
    });
    stack
}

#[test]
fn the_check_index_changes_with_the_stack_and_the_files_only() {
    fn scale(sim: &mut Sim, name: &str) {
        let scaled = admit::scale_services(&sim.state, &[(name.into(), 3)]);
        sim.admit(scaled);
    }
    type Row = (&'static str, fn(&mut Sim, &mut StackSpec), bool);
    let rows: &[Row] = &[
        ("time passes", |sim, _| sim.run(2), true),
        ("a node is lost", |sim, _| sim.node_seen(1, NodeState::Down), true),
        (
            "another stack",
            |sim, _| deploy(sim, &stack("other", vec![service("x", 1, 0)]), 1),
            true,
        ),
        (
            "the image is built",
            |_, new| new.services[0].task.container.image += &format!("@sha256:{}", "a".repeat(64)),
            true,
        ),
        ("the service scales by itself", |sim, _| scale(sim, "web"), true),
        ("another image", |_, new| newer(&mut new.services[0]), false),
        (
            "another secret in the files",
            |_, new| new.secrets[0].data.push(b'!'),
            false,
        ),
        (
            "a service is changed by hand",
            |sim, _| sim.update(|s| s.task.container.tty = true),
            false,
        ),
        ("a kept service is scaled", |sim, _| scale(sim, "old"), false),
        (
            "another key of the cluster",
            |sim, _| {
                let mut cluster = (**sim.state.cluster().expect("there")).clone();
                cluster.security.token_key.push(1);
                let actions = vec![Action::Put(Object::Cluster(cluster.into()))];
                sim.commit(Txn {
                    expect: Vec::new(),
                    actions,
                });
            },
            false,
        ),
    ];
    for (name, meanwhile, holds) in rows {
        let (mut sim, mut old, mut new) = (Sim::new(2), with_secret("one"), with_secret("two"));
        old.services.push(service("old", 1, 0));
        deploy(&mut sim, &old, 2);
        let request = StackRequest {
            namespace: "shop".into(),
            services: None,
            built: vec!["web".into()],
        };
        let ids = &mut ids();
        let shown = change(
            &sim.state,
            &admitted(&sim, &new, false, ids),
            &request,
            sim.now,
            ids,
        );
        assert!(
            brief(&shown).starts_with("Replace key; Replace web"),
            "{}",
            brief(&shown)
        );
        meanwhile(&mut sim, &mut new);
        let checked = check(
            &sim.state,
            &admitted(&sim, &new, false, ids),
            "shop",
            &request.built,
            shown.index,
        );
        let want = if *holds {
            Ok(())
        } else {
            Err(RefusalKind::Conflict)
        };
        assert_eq!(checked.map_err(|refusal| refusal.kind()), want, "{name}");
    }
}

fn survival(sim: &Sim, label: &str) -> Survival {
    survive(
        (&sim.state, &VolumeReports::new(sim.now)),
        &Admitted::default(),
        ("shop", label),
        sim.now,
        &mut ids(),
    )
    .expect("the stack exists")
}

fn risks(survival: &Survival) -> String {
    let risk = |r: &Risk| format!("{} {:?} {} {}", r.service, r.kind, r.tasks, r.lost.join("|"));
    survival.risks.iter().map(risk).collect::<Vec<_>>().join("; ")
}

#[test]
fn the_only_copy_of_an_image_is_a_risk() {
    let mut sim = Sim::new(3);
    deploy(&mut sim, &stack("shop", vec![service("web", 1, 0)]), 10);
    for (copies, wanted) in [(1, "web Bound 1 n1"), (2, "")] {
        let found = survival(&sim, "").with_images(&sim.state, &Admitted::default(), ("shop", ""), |_| {
            Some((1..=copies).map(NodeId).collect())
        });
        assert_eq!(risks(&found.unwrap()), wanted);
    }
}

#[test]
fn the_loss_of_a_host_names_each_service_that_would_lack_tasks() {
    let db = || with(service("db", 1, 0), |s| volume(s, "data"));
    let global = || with(service("agent", 1, 0), |s| s.mode = ServiceMode::Global);
    let nightly = |s: &mut ServiceSpec| {
        job(s);
        s.schedule = Some(Schedule {
            cron: "0 3 * * *".into(),
            history: 1,
            ..Schedule::default()
        });
    };
    let rows = [
        ("there is room", vec![], vec![service("web", 3, 4), global()], ""),
        (
            "there is none",
            vec![],
            vec![service("web", 3, 5)],
            "web Room 1 n1|n2|n3",
        ),
        ("a volume has a home", vec![], vec![db()], "db Data 1 n1"),
        (
            "a constraint names a host",
            vec![],
            vec![with(service("web", 2, 0), on_n1)],
            "web Bound 2 n1",
        ),
        (
            "a global service has one host",
            vec![],
            vec![with(global(), on_n1)],
            "agent Bound 1 n1",
        ),
        (
            "a task has no node now",
            vec![],
            vec![service("web", 1, 9)],
            "web Already 1 ",
        ),
        (
            "a job is not due yet",
            vec![],
            vec![with(db(), nightly)],
            "db Data 1 n1",
        ),
        (
            "a dependency is lost with its dependent",
            vec![],
            vec![
                with(service("db", 1, 0), on_n1),
                with(service("web", 1, 0), |s| {
                    after(s, "db", DependencyCondition::Started);
                    s.task.placement.strategy = model::spec::PlacementStrategy::Binpack;
                }),
            ],
            "db Bound 1 n1; web Dependency 1 n1",
        ),
        (
            "a displaced task of another stack takes the room",
            vec![service("api", 3, 4)],
            vec![service("web", 2, 4)],
            "web Room 1 n1|n2",
        ),
        (
            "or preempts a task on another host",
            vec![with(service("api", 2, 6), |s| s.task.priority = 5)],
            vec![service("web", 1, 6)],
            "web Room 1 n1|n2|n3",
        ),
    ];
    for (name, other, own, want) in rows {
        let mut sim = Sim::new(3);
        deploy(&mut sim, &stack("other", other), 2);
        deploy(&mut sim, &stack("shop", own), 4);
        assert_eq!(risks(&survival(&sim, "")), want, "{name}");
    }
}

#[test]
fn a_standby_that_could_not_take_over_saves_no_service() {
    for (failover, want) in [
        ("auto", "volume data is there, and no standby could take over"),
        (
            "manual",
            "volume data is there, and its standby needs `rswarm volume promote`",
        ),
    ] {
        let mut sim = Sim::new(3);
        deploy(
            &mut sim,
            &stack("shop", vec![with(service("db", 1, 0), |s| volume(s, "data"))]),
            4,
        );
        let mut data = (**sim.state.volume("data").unwrap()).clone();
        data.upkeep.protection =
            model::spec::Protection::from_settings([("standby.failover", failover)]).unwrap();
        data.upkeep.standbys = vec![NodeId(2)];
        let actions = vec![Action::Put(Object::Volume(Arc::new(data)))];
        sim.commit(Txn {
            expect: Vec::new(),
            actions,
        });
        assert_eq!(survival(&sim, "").risks[0].reason, want);
    }
}

#[test]
fn hosts_with_the_same_label_are_lost_together() {
    let mut sim = Sim::new(3);
    for (node, zone) in [(1, "a"), (2, "a"), (3, "b")] {
        sim.node_spec(node, |spec| drop(spec.labels.insert("zone".into(), zone.into())));
    }
    deploy(&mut sim, &stack("shop", vec![service("web", 3, 4)]), 2);
    assert_eq!(
        risks(&survival(&sim, "node.labels.zone")),
        "web Room 1 node.labels.zone=a"
    );
    let refused = |stack, label| {
        survive(
            (&sim.state, &VolumeReports::new(sim.now)),
            &Admitted::default(),
            (stack, label),
            sim.now,
            &mut ids(),
        )
        .is_err()
    };
    assert!(refused("shop", "node.labels.rack") && refused("none", ""));
}

#[test]
fn the_quorum_needs_three_managers() {
    let mut sim = Sim::new(2);
    deploy(&mut sim, &stack("shop", vec![service("web", 1, 0)]), 2);
    for (promoted, fatal) in [(1, 2), (2, 0)] {
        let mut node = (**sim.state.node(NodeId(promoted)).expect("there")).clone();
        node.spec.role = model::object::NodeRole::Manager;
        node.identity.raft_id = Some(100 + u64::try_from(promoted).expect("small"));
        sim.commit(Txn {
            expect: Vec::new(),
            actions: vec![Action::Put(Object::Node(node.into()))],
        });
        assert_eq!(survival(&sim, "").quorum.len(), fatal);
    }
}

#[test]
fn equal_hosts_are_simulated_once_and_the_rest_is_bounded() {
    let within = |work, spec| {
        let mut sim = Sim::new(40);
        deploy(&mut sim, &stack("shop", vec![spec]), 2);
        survive_within(
            work,
            (&sim.state, &VolumeReports::new(sim.now)),
            &Admitted::default(),
            ("shop", ""),
            sim.now,
            &mut ids(),
        )
        .expect("there")
    };
    let equal = within(1_000, service("web", 40, 5));
    assert_eq!((equal.unchecked, equal.risks[0].more_lost), (0, 40 - HOSTS_MAX));
    let with_data = || with(service("db", 40, 5), |s| volume(s, "data-{{.Task.Slot}}"));
    assert!((1..40).contains(&within(1_000, with_data()).unchecked));
    assert_eq!(within(0, with_data()).unchecked, 41);
    let all = within(WORK_MAX, with_data());
    assert_eq!(
        (all.unchecked, all.risks.len(), all.more_risks),
        (0, RISKS_MAX, 40 - RISKS_MAX)
    );
}

/// The capacity for a user with one grant. Only n1 and n2 have reported, and only n3 has the image `built`.
fn capacity_for(sim: &Sim, grant: &str, work: usize) -> Capacity {
    let space = DiskSpace {
        used: Bytes(30),
        free: Bytes(65),
    };
    let measured = Measurements {
        tasks: [
            (NodeId(1), (NanoCpus(7), Bytes(3 << 30))),
            (NodeId(2), (NanoCpus(0), Bytes(1 << 30))),
        ]
        .into(),
        disks: [(NodeId(1), space)].into(),
        volumes: &VolumeReports::new(sim.now),
        image_holders: &|image| image.starts_with("built").then(|| [NodeId(3)].into()),
    };
    let rights = Rights(vec![grant.parse().expect("a grant")]);
    capacity(
        Sight::new(&sim.state, &rights),
        &measured,
        work,
        sim.now,
        &mut ids(),
    )
}

/// The result of the loss of one node: each service with its kind of risk, and its missing and remaining tasks.
fn loss_of(all: &Capacity, node: u128) -> String {
    let own = all
        .nodes
        .iter()
        .find(|own| own.node == NodeId(node))
        .expect("there");
    let LossResult::Checked(lacks) = &own.loss else {
        return format!("{:?}", own.loss);
    };
    let listed = (lacks.listed.iter()).map(|l| format!("{} {:?} -{} {}", l.service, l.kind, l.tasks, l.left));
    Vec::from_iter(listed).join("; ")
}

fn edit_node(sim: &mut Sim, id: u128, edit: impl FnOnce(&mut model::object::Node)) {
    let mut node = (**sim.state.node(NodeId(id)).expect("there")).clone();
    edit(&mut node);
    sim.commit(Txn {
        expect: Vec::new(),
        actions: vec![Action::Put(Object::Node(node.into()))],
    });
}

#[test]
fn the_free_amount_is_neither_reserved_nor_used_and_unknown_without_an_answer() {
    let mut sim = Sim::new(3);
    edit_node(&mut sim, 1, |node| node.description.volume_disk = Bytes(100));
    deploy(&mut sim, &stack("shop", vec![service("web", 3, 2)]), 2);
    let of = |sim: &Sim, grant, id| {
        let mut nodes = capacity_for(sim, grant, WORK_MAX).nodes.into_iter();
        nodes.find(|own| own.node == NodeId(id)).expect("there")
    };
    let gib = |s: Supply| [s.present, s.reserved, s.used, s.free].map(|bytes| bytes.map(|bytes| bytes >> 30));
    for (name, grant, node, want) in [
        ("more is used", "read:*", 1, [Some(8), Some(2), Some(3), Some(5)]),
        (
            "more is reserved",
            "read:*",
            2,
            [Some(8), Some(2), Some(1), Some(6)],
        ),
        ("no report", "read:*", 3, [Some(8), Some(2), None, None]),
        (
            "a token of one stack",
            "deploy:shop",
            1,
            [Some(8), None, None, None],
        ),
    ] {
        assert_eq!(gib(of(&sim, grant, node).memory), want, "{name}");
    }
    assert_eq!(of(&sim, "read:*", 1).disk.free, Some(65));
    assert_eq!(of(&sim, "read:shop", 1).disk.free, None);
    sim.node_seen(1, NodeState::Disconnected);
    let silent = of(&sim, "read:*", 1);
    assert_eq!([silent.cpu.used, silent.memory.used, silent.disk.used], [None; 3]);
}

#[test]
fn a_token_learns_only_about_the_losses_of_its_own_services() {
    let mut sim = Sim::new(3);
    let other = vec![with(service("api", 1, 0), on_n1), service("huge", 1, 9)];
    deploy(&mut sim, &stack("other", other), 2);
    let db = with(with(service("db", 1, 0), on_n1), |s| volume(s, "data"));
    deploy(&mut sim, &stack("shop", vec![db]), 4);
    let mut data = (**sim.state.volume("data").unwrap()).clone();
    data.upkeep.protection = model::spec::Protection::from_settings([("standby.failover", "auto")]).unwrap();
    sim.commit(Txn {
        expect: Vec::new(),
        actions: vec![Action::Put(Object::Volume(Arc::new(data)))],
    });
    for (grant, want, sees_all) in [
        ("read:*", "api Bound -1 0; db Data -1 0", true),
        ("deploy:shop", "db Data -1 0", false),
    ] {
        let all = capacity_for(&sim, grant, WORK_MAX);
        assert_eq!(loss_of(&all, 1), want);
        for part in ["huge", "no_failover: Some"] {
            assert_eq!(format!("{all:?}").contains(part), sees_all, "{grant}: {part}");
        }
    }
}

#[test]
fn without_a_quorum_no_task_is_replaced_and_all_leases_end() {
    let mut sim = Sim::new(3);
    let leased = with(service("leased", 3, 0), |s| {
        s.task.on_disconnect = model::spec::OnDisconnect::StopAfter(Duration::from_secs(30));
    });
    let global = with(service("agent", 1, 0), |s| s.mode = ServiceMode::Global);
    deploy(
        &mut sim,
        &stack("shop", vec![service("web", 3, 0), leased, global]),
        2,
    );
    for id in [1_u8, 2] {
        edit_node(&mut sim, id.into(), |node| {
            node.spec.role = model::object::NodeRole::Manager;
            node.identity.raft_id = Some(100 + u64::from(id));
        });
    }
    assert_eq!(loss_of(&capacity_for(&sim, "read:*", WORK_MAX), 1), "");
    sim.node_seen(2, NodeState::Disconnected);
    let all = capacity_for(&sim, "read:*", WORK_MAX);
    assert_eq!(
        [1, 2, 3].map(|id| loss_of(&all, id)),
        ["leased Quorum -3 0; web Quorum -1 2", "", ""]
    );
}

#[test]
fn a_loss_is_checked_down_or_said_to_be_unchecked() {
    let mut sim = Sim::new(4);
    let built = with(service("app", 1, 0), |s| {
        s.task.container.image = "built:1".into()
    });
    deploy(&mut sim, &stack("shop", vec![service("web", 4, 5), built]), 2);
    sim.node_seen(4, NodeState::Down);
    sim.run(2);
    let whole = capacity_for(&sim, "read:*", WORK_MAX);
    let want = [
        "web Room -1 2",
        "web Room -1 2",
        "app Bound -1 0; web Room -1 2",
        "Down",
    ];
    assert_eq!([1, 2, 3, 4].map(|id| loss_of(&whole, id)), want);
    assert_eq!(loss_of(&capacity_for(&sim, "read:*", 0), 1), "Unchecked");
    for work in (0..400).step_by(7) {
        let all = capacity_for(&sim, "read:*", work);
        for (id, want) in (1..).zip(want) {
            assert!(
                [want, "Unchecked"].contains(&loss_of(&all, id).as_str()),
                "{work}"
            );
        }
    }
}

#[test]
fn the_list_of_one_loss_has_a_bound() {
    let mut sim = Sim::new(1);
    let many = (0..LACKS_MAX + 2).map(|number| service(&format!("s{number}"), 1, 0));
    deploy(&mut sim, &stack("shop", many.collect()), 2);
    let all = capacity_for(&sim, "read:*", WORK_MAX);
    let own = all.nodes.iter().find(|own| own.node == NodeId(1)).expect("there");
    assert!(
        matches!(&own.loss, LossResult::Checked(lacks) if (lacks.listed.len(), lacks.more) == (LACKS_MAX, 2))
    );
}
