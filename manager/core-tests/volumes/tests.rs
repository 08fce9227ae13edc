//! Tests of the homes of volumes, from requests of users to the nodes of tasks.

use manager_core::admit;
use manager_core::orchestrate::shortfall;
use manager_core::txn::{Action, Txn};
use manager_core::volumes::listing;
use model::object::{Availability, NodeDescription, NodeState, Task, VolumeContent, VolumeRole};
use model::spec::{
    Mount, MountKind, ServiceMode, ServiceSpec, UpdateOrder, VOLUME_SCOPE_LABEL, VOLUME_SIZE_LABEL,
    VolumeScope,
};
use model::task_state::{DesiredState, TaskState};
use model::{Bytes, Level, NodeId};

use crate::orchestrate::tests::Sim;

pub(crate) fn volume(name: &str, scope: Option<&str>) -> Mount {
    Mount {
        kind: MountKind::Volume {
            name: name.into(),
            no_copy: false,
            subpath: String::new(),
            driver: String::new(),
            options: Default::default(),
            labels: scope
                .map(|s| (VOLUME_SCOPE_LABEL.to_owned(), s.to_owned()))
                .into_iter()
                .collect(),
        },
        target: format!("/{}", name.replace(['{', '}', '.'], "")),
        read_only: false,
    }
}

pub(crate) fn service(name: &str, replicas: u32, volumes: &[&str]) -> ServiceSpec {
    let mut spec = ServiceSpec {
        name: name.into(),
        mode: ServiceMode::Replicated { replicas },
        ..ServiceSpec::default()
    };
    spec.task.container.image = "db".into();
    spec.task.container.mounts = volumes.iter().map(|name| volume(name, None)).collect();
    spec
}

pub(crate) fn on(mut spec: ServiceSpec, host: &str) -> ServiceSpec {
    spec.task.placement.constraints = vec![format!("node.hostname=={host}")];
    spec
}

impl Sim {
    pub(crate) fn live(&self, service: &str) -> Vec<&Task> {
        let all = self
            .state
            .tasks()
            .filter(|t| t.service_name == service && t.fills_slot());
        all.map(|t| &**t).collect()
    }

    /// The node of the only live task of a service, which must run.
    pub(crate) fn host_of(&self, service: &str) -> u128 {
        let tasks = self.live(service);
        assert_eq!(tasks.len(), 1, "{tasks:?}");
        assert_eq!(tasks[0].status.state, TaskState::Running, "{:?}", tasks[0].status);
        tasks[0].node.unwrap().0
    }

    /// The reason of the only live task of a service, which must have no node.
    pub(crate) fn waits(&self, service: &str) -> &str {
        let tasks = self.live(service);
        assert_eq!((tasks.len(), tasks[0].node), (1, None));
        &tasks[0].status.error
    }

    pub(crate) fn reports(&mut self, node: u128, name: &str, content: VolumeContent) {
        self.describes(node, |about| {
            about.volumes.extend([(name.into(), content.into())])
        });
    }

    pub(crate) fn describes(&mut self, node: u128, change: impl FnOnce(&mut NodeDescription)) {
        let known = self.state.node(NodeId(node)).unwrap();
        let mut description = known.description.clone();
        change(&mut description);
        self.commit(Txn {
            expect: Vec::new(),
            actions: vec![Action::NodeSeen {
                node: known.id,
                description: Some(Box::new(description)),
                status: known.status.clone(),
            }],
        });
    }

    pub(crate) fn rehome(&mut self, name: &str, node: Option<&str>) {
        let made = admit::rehome_volume(&self.state, name, node);
        self.admit(made);
        self.run(10);
    }

    pub(crate) fn remove_web(&mut self) {
        let gone = admit::remove_services(&self.state, &["web".into()]);
        self.admit(gone);
        self.run(10);
    }
}

#[test]
fn updates_leave_a_task_with_its_volume() {
    let mut sim = Sim::new(3);
    sim.create(service("web", 1, &["data"]));
    let home = sim.host_of("web");
    for _ in 0..4 {
        sim.update(|s| s.task.force_update += 1);
        sim.run(30);
        assert_eq!(sim.host_of("web"), home);
    }
    assert_eq!(sim.state.volumes().count(), 1);
}

#[test]
fn replicas_of_compose_share_one_volume_unless_they_or_their_files_are_spread() {
    for row @ (is_compose, per_node, nodes_with_files, is_shared) in [
        (true, 0, 0, true),
        (true, 0, 1, true),
        (true, 0, 2, false),
        (true, 1, 0, false),
        (false, 0, 0, false),
    ] {
        let mut sim = Sim::new(3);
        for node in 1..=nodes_with_files {
            sim.reports(node, "data", VolumeContent::Files);
        }
        let mut web = service("web", 2, &["data"]);
        web.task.available_at_start = is_compose;
        web.task.placement.max_replicas_per_node = per_node;
        sim.create(web);
        let nodes = Vec::from_iter(sim.live("web").iter().map(|task| task.node.unwrap()));
        assert_eq!(nodes[0] == nodes[1], is_shared, "{row:?}");
    }
}

#[test]
fn a_task_waits_for_its_drained_lost_or_removed_home_and_says_so() {
    let mut sim = Sim::new(3);
    sim.create(service("web", 1, &["data"]));
    let home = sim.host_of("web");
    for other in (1..=3).filter(|node| *node != home) {
        sim.reports(other, "data", VolumeContent::Files);
    }
    sim.node_spec(home, |s| s.availability = Availability::Drain);
    sim.run(30);
    assert!(
        sim.waits("web")
            .contains(&format!("volume data on n{home}, which is drained"))
    );
    sim.node_spec(home, |s| s.availability = Availability::Pause);
    sim.run(10);
    assert_eq!(sim.host_of("web"), home, "a paused home takes its task");
    assert_eq!(sim.live("web")[0].volumes[0].role, VolumeRole::Home);
    sim.node_seen(home, NodeState::Down);
    sim.run(30);
    assert!(sim.waits("web").contains("which is down"));
    assert_eq!(listing::list(&sim.state, [])[0].state, "home down");
    let names = [format!("n{home}")];
    let refused = admit::remove_nodes(&sim.state, &names, false).unwrap_err();
    assert!(refused.to_string().contains("all writes of these volumes: data"));
    let removed = admit::remove_nodes(&sim.state, &names, true);
    sim.admit(removed);
    sim.run(10);
    assert!(sim.waits("web").contains("the removed node"));
    let reset = admit::rehome_volume(&sim.state, "data", None);
    sim.admit(reset);
    assert_eq!(sim.state.volume("data").unwrap().role, VolumeRole::Reset);
    sim.run(10);
    assert_ne!(sim.host_of("web"), home);
    let claim = &sim.live("web")[0].volumes[0];
    assert_eq!((claim.epoch, claim.role), (2, VolumeRole::Home));
}

#[test]
fn a_volume_outlives_its_service_and_is_neither_reset_nor_forgotten_while_in_use() {
    let mut sim = Sim::new(3);
    sim.create(on(service("web", 1, &["data"]), "n3"));
    assert!(admit::rehome_volume(&sim.state, "data", None).is_err());
    assert!(admit::rehome_volume(&sim.state, "data", Some("n3")).is_err());
    assert!(admit::remove_volumes(&sim.state, &sim.reports, &["data".into()]).is_err());
    sim.remove_web();
    sim.create(service("web", 1, &["data"]));
    assert_eq!(sim.host_of("web"), 3);
    sim.remove_web();
    let forgotten = admit::remove_volumes(&sim.state, &sim.reports, &["data".into()]);
    sim.admit(forgotten);
    assert_eq!(sim.state.volumes().count(), 0);
}

#[test]
fn a_volume_of_a_removed_service_names_the_task_that_still_has_it() {
    let mut sim = Sim::new(1);
    sim.create(service("web", 1, &["data"]));
    sim.dead.insert(model::NodeId(1));
    sim.remove_web();
    let refusal = admit::remove_volumes(&sim.state, &sim.reports, &["data".into()]).unwrap_err();
    assert!(
        refusal.to_string().contains("is in use by task web.1"),
        "{refusal}"
    );
}

#[test]
fn services_that_share_volumes_run_on_a_node_that_suits_them_all() {
    let mut sim = Sim::new(3);
    for spec in [
        service("a", 1, &["one"]),
        service("b", 1, &["two"]),
        service("both", 1, &["one", "two"]),
        on(service("picky", 1, &["two"]), "n2"),
    ] {
        let made = admit::create_service(&sim.state, spec, sim.now, &mut sim.ids);
        sim.admit(made);
    }
    sim.run(10);
    assert_eq!(["a", "b", "both", "picky"].map(|s| sim.host_of(s)), [2; 4]);
}

#[test]
fn the_scope_follows_from_the_users_unless_it_is_set() {
    let with = |replicas, mount| {
        let mut spec = service("web", replicas, &[]);
        spec.task.container.mounts = vec![mount];
        spec
    };
    let of_driver = |name: &str| {
        let mut mount = volume("data", None);
        if let MountKind::Volume { driver, .. } = &mut mount.kind {
            *driver = name.into();
        }
        mount
    };
    let (cluster, node) = (VolumeScope::Cluster, VolumeScope::Node);
    // The service, the scopes of the known volumes, and the number of nodes with tasks.
    let rows = [
        (with(1, volume("data", None)), vec![cluster], 1),
        (with(1, of_driver("local")), vec![cluster], 1),
        (with(1, of_driver("acme")), vec![], 1),
        (with(3, volume("data", None)), vec![node], 3),
        (with(3, volume("data", Some("cluster"))), vec![cluster], 1),
        (with(1, volume("data", Some("node"))), vec![node], 1),
        (with(3, volume("data-{{.Task.Slot}}", None)), vec![cluster; 3], 3),
        (with(1, volume("data-{{.Node.Hostname}}", None)), vec![], 1),
        (with(1, volume("data-{{.Task.ID}}", None)), vec![], 1),
        (with(1, volume("data-{{.Service.Name}}", None)), vec![cluster], 1),
    ];
    for (spec, scopes, nodes) in rows {
        let (mut sim, row) = (Sim::new(3), format!("{:?}", spec.task.container.mounts));
        sim.create(spec);
        assert_eq!(
            Vec::from_iter(sim.state.volumes().map(|v| v.scope)),
            scopes,
            "{row}"
        );
        let used = std::collections::BTreeSet::from_iter(sim.live("web").iter().map(|t| t.node.unwrap()));
        assert_eq!(used.len(), nodes, "{row}");
        sim.remove_web();
        assert!(sim.state.volumes().all(|v| v.scope == cluster), "{row}");
    }
}

#[test]
fn the_scope_node_frees_a_task_that_waits_for_its_home() {
    let mut sim = Sim::new(2);
    sim.create(service("web", 1, &["data"]));
    let home = sim.host_of("web");
    sim.node_seen(home, NodeState::Down);
    sim.run(10);
    sim.update(|s| s.task.container.mounts = vec![volume("data", Some("node"))]);
    sim.run(30);
    assert_ne!(sim.host_of("web"), home);
}

#[test]
fn files_on_one_node_choose_the_home_and_files_on_two_need_an_operator() {
    let mut sim = Sim::new(3);
    sim.reports(3, "one", VolumeContent::Files);
    sim.reports(2, "two", VolumeContent::Files);
    sim.reports(3, "two", VolumeContent::Files);
    sim.reports(1, "nfs", VolumeContent::Mount);
    for name in ["one", "two", "nfs"] {
        sim.create(service(name, 1, &[name]));
    }
    assert_eq!(sim.host_of("one"), 3);
    assert_eq!(sim.state.volume("nfs").unwrap().scope, VolumeScope::Node);
    assert!(sim.waits("two").contains("files on several nodes (n2, n3)"));
    assert!(admit::rehome_volume(&sim.state, "two", Some("n1")).is_err());
    sim.admit(admit::rehome_volume(&sim.state, "two", Some("n2")));
    sim.settle();
    assert_eq!(sim.live("two")[0].volumes[0].role, VolumeRole::Adopt);
    sim.run(10);
    assert_eq!(sim.host_of("two"), 2);
}

#[test]
fn a_task_that_never_started_binds_its_volume_to_no_node() {
    let mut sim = Sim::new(2);
    let mut spec = on(service("web", 1, &["data"]), "n1");
    spec.task.container.image = "missing".into();
    sim.create(spec);
    sim.update(|s| *s = on(service("web", 1, &["data"]), "n2"));
    sim.run(60);
    assert_eq!(sim.host_of("web"), 2);
}

#[test]
fn the_conversion_gives_each_volume_the_node_of_its_user() {
    let mut sim = Sim::new(3);
    sim.write_at(Level::new(4));
    sim.create(on(service("web", 1, &["data"]), "n2"));
    let mut backup = on(service("backup", 1, &["copy"]), "n1");
    backup.task.container.mounts[0].read_only = true;
    sim.create(backup);
    sim.create(service("many", 3, &["cache"]));
    // Without records of volumes, the reader has got a folder of the same name on another node.
    let mut mounts = sim.web().spec.task.container.mounts.clone();
    mounts[0].read_only = true;
    sim.edit_stored_services(|service| {
        if service.spec.name == "backup" {
            (std::sync::Arc::make_mut(&mut service.spec)
                .task
                .placement
                .constraints)
                .clear();
            std::sync::Arc::make_mut(&mut service.spec)
                .task
                .container
                .mounts
                .clone_from(&mounts);
        }
    });
    sim.reopen(|mut object| {
        if let model::object::Object::Task(task) = &mut object {
            let task = std::sync::Arc::make_mut(task);
            task.volumes.clear();
            if task.service_name == "backup" {
                std::sync::Arc::make_mut(&mut task.spec)
                    .container
                    .mounts
                    .clone_from(&mounts);
            }
        }
        (!matches!(object, model::object::Object::Volume(_))).then_some(object)
    });
    sim.convert_state();
    let data = sim.state.volume("data").unwrap();
    assert_eq!((data.home, data.role), (Some(NodeId(2)), VolumeRole::Adopt));
    assert_eq!(sim.live("web")[0].volumes[0].role, VolumeRole::Adopt);
    sim.settle();
    let role = sim.state.volume("data").unwrap().role;
    assert_eq!(
        role,
        VolumeRole::Adopt,
        "the agent has not recorded the epoch yet"
    );
    assert_eq!(sim.state.volume("cache").unwrap().scope, VolumeScope::Node);
}

#[test]
fn a_task_that_could_share_files_with_its_successor_leaves_first() {
    let bind = |read_only| Mount {
        kind: MountKind::Bind {
            source: "/srv".into(),
            propagation: String::new(),
            non_recursive: false,
            create_source: false,
        },
        target: "/srv".into(),
        read_only,
    };
    for (name, mount, is_explicit, leaves_first) in [
        ("no mount", None, false, false),
        ("a mount that only reads", Some(bind(true)), false, false),
        ("a writable folder", Some(bind(false)), false, true),
        (
            "a volume of each node",
            Some(volume("data", Some("node"))),
            false,
            true,
        ),
        ("stop-first, written out", None, true, true),
    ] {
        for by_rebalance in [false, true] {
            let (mut sim, mut spec) = (Sim::new(2), service("web", 2, &[]));
            spec.task.container.mounts.extend(mount.clone());
            spec.update.order = UpdateOrder::StopFirst;
            spec.update.is_stop_first_explicit = is_explicit;
            sim.node_spec(2, |s| s.availability = Availability::Pause);
            sim.create(spec);
            sim.node_spec(2, |s| s.availability = Availability::Active);
            if by_rebalance {
                let made = admit::rebalance_service(&sim.state, "web", 1, false);
                sim.admit(made);
            } else {
                sim.node_spec(1, |s| s.availability = Availability::Drain);
            }
            sim.settle();
            let is_early = |t: &&Task| t.running_at.is_none() && t.desired == DesiredState::Running;
            assert_eq!(!sim.live("web").iter().any(is_early), leaves_first, "{name}");
            sim.run(30);
            let moved = sim
                .live("web")
                .iter()
                .filter(|t| t.is_ready() && t.node == Some(NodeId(2)))
                .count();
            assert_eq!(moved, if by_rebalance { 1 } else { 2 }, "{name}");
        }
    }
}

#[test]
fn a_service_without_tasks_says_why() {
    type Change = fn(&mut ServiceSpec);
    let rows: [(Change, &str); 5] = [
        (
            |s| s.mode = ServiceMode::Replicated { replicas: 0 },
            "scaled to 0",
        ),
        (
            |s| s.task.container.image = "missing".into(),
            "failed: No such image",
        ),
        (|s| s.task.container.image = "slow".into(), "is preparing"),
        (
            |s| {
                s.task.container.image = "exit".into();
                s.task.restart.condition = model::spec::RestartCondition::None;
            },
            "ended with exit code 0; it is done",
        ),
        (
            |s| {
                s.mode = ServiceMode::Global;
                s.task.placement.constraints = vec!["node.labels.a==b".into()];
            },
            "no node is ready and active",
        ),
    ];
    for (change, part) in rows {
        let (mut sim, mut spec) = (Sim::new(1), service("web", 1, &[]));
        change(&mut spec);
        sim.create(spec);
        sim.run(20);
        let reasons = shortfall::reasons(&sim.state, sim.web());
        assert!(
            reasons.len() == 1 && reasons[0].1.contains(part),
            "{part}: {reasons:?}"
        );
    }
}

#[test]
fn operators_are_told_when_tasks_must_share_a_home_or_leave_their_files() {
    let mut sim = Sim::new(2);
    sim.node_spec(2, |own| own.availability = Availability::Pause);
    sim.create(service("web", 1, &["data"]));
    sim.create(service("many", 2, &["cache"]));
    let scaled = admit::scale_services(&sim.state, &[("web".into(), 2)]).unwrap();
    assert!(scaled.warnings[0].contains("volume data is on n1, so all tasks run there"));
    let mut spec = sim.state.node(NodeId(1)).unwrap().spec.clone();
    spec.availability = Availability::Drain;
    let drain = |sim: &Sim| {
        let drained = admit::update_node(&sim.state, "n1", None, spec.clone(), &Default::default(), sim.now);
        drained.unwrap().warnings
    };
    let warnings = drain(&sim);
    assert!(warnings[0].contains("many can run only on n1"));
    assert!(warnings[1].contains("web stops, and waits until n1 is active again"));
    sim.node_spec(2, |own| own.availability = Availability::Active);
    assert!(drain(&sim)[0].contains("many starts on another node without the files of its volume cache"));
}

#[test]
fn a_second_service_takes_no_home_away_unnoticed() {
    let mut sim = Sim::new(2);
    let mut agent = service("agent", 1, &["data", "other"]);
    agent.mode = ServiceMode::Global;
    sim.create(service("web", 1, &["data"]));
    let mut freeing = agent.clone();
    freeing.task.container.mounts = vec![volume("data", Some("node"))];
    let refused = admit::create_service(&sim.state, freeing, sim.now, &mut sim.ids).unwrap_err();
    assert!(refused.to_string().contains("service web needs the other scope"));

    agent.task.container.mounts.remove(0);
    sim.create(agent);
    let made = admit::create_service(&sim.state, service("db", 1, &["other"]), sim.now, &mut sim.ids);
    assert!(made.unwrap().warnings[0].contains("service db may start on another node without its files"));
}

#[test]
fn a_scope_from_earlier_replicas_gets_a_warning_only_if_the_task_can_leave_its_files() {
    let web = |replicas| service("web", replicas, &["data"]);
    for (name, spec, wanted) in [
        ("no replicas", on(web(0), "n1"), 0),
        ("the same node", on(web(1), "n1"), 0),
        ("another node", on(web(1), "n2"), 1),
        ("any node", web(1), 1),
    ] {
        let mut sim = Sim::new(2);
        sim.create(on(web(2), "n1"));
        let updated = admit::update_service(&sim.state, "web", None, spec, sim.now);
        let mut warnings = updated.unwrap().warnings;
        warnings.retain(|text| text.contains("has the scope node, because"));
        assert_eq!(warnings.len(), wanted, "{name}: {warnings:?}");
        assert!(
            warnings.iter().all(|text| text.contains("its earlier use")),
            "{name}"
        );
    }
}

#[test]
fn a_new_service_waits_while_a_removed_one_runs_on_for_its_dependents() {
    let mut sim = Sim::new(1);
    sim.create(service("db", 1, &["data"]));
    let mut app = service("app", 1, &[]);
    app.task.depends_on.push(model::spec::Dependency {
        service: "db".into(),
        condition: model::spec::DependencyCondition::Started,
        optional: false,
        restart: false,
    });
    sim.create(app);
    let gone = admit::remove_services(&sim.state, &["app".into(), "db".into()]);
    sim.admit(gone);
    let made = admit::create_service(&sim.state, service("web", 1, &["data"]), sim.now, &mut sim.ids);
    sim.admit(made);
    sim.settle();
    assert!(
        sim.waits("web")
            .contains("db.1 of a removed service has left volume data")
    );
    sim.run(10);
    assert_eq!(sim.host_of("web"), 1);
}

fn sized(name: &str, volume: &str, size: &str) -> ServiceSpec {
    let mut spec = service(name, 1, &[volume]);
    if let MountKind::Volume { labels, .. } = &mut spec.task.container.mounts[0].kind {
        labels.insert(VOLUME_SIZE_LABEL.into(), size.into());
    }
    spec.task.container.mounts[0].target = "/data".into();
    spec
}

#[test]
fn a_volume_reserves_its_size_until_it_is_removed() {
    let mut sim = Sim::new(2);
    sim.describes(1, |about| about.volume_disk = Bytes(10 << 30));
    sim.describes(2, |about| about.volume_disk = Bytes(30 << 30));
    sim.create(sized("web", "data", "20g"));
    assert_eq!(sim.host_of("web"), 2);
    sim.create(sized("other", "more", "15g"));
    let why = sim.waits("other");
    assert!(
        why.contains("insufficient disk space for volumes") && why.contains("more reserves 15GiB"),
        "{why}"
    );

    // Another user of the volume neither reserves it again nor ends the reservation.
    sim.create(service("reader", 1, &["data"]));
    assert_eq!(
        (sim.host_of("reader"), sim.state.reserved_disk(NodeId(2))),
        (2, Bytes(20 << 30))
    );
    let gone = admit::remove_services(&sim.state, &["reader".into()]);
    sim.admit(gone);

    let larger = admit::update_service(&sim.state, "web", None, sized("web", "data", "40g"), sim.now);
    assert!(sim.admit(larger).warnings[0].contains("the disk of n2 has 30GiB"));
    sim.run(30);
    assert_eq!(sim.host_of("web"), 2, "a volume with data stays on its home");
    sim.remove_web();
    sim.waits("other");
    let gone = admit::remove_volumes(&sim.state, &sim.reports, &["data".into()]);
    sim.admit(gone);
    sim.run(10);
    assert_eq!(sim.host_of("other"), 2);
}

#[test]
fn a_size_that_cannot_hold_is_refused() {
    let mut sim = Sim::new(1);
    sim.create(sized("web", "data", "1g"));
    for (spec, why) in [
        (sized("other", "data", "2g"), "service web gives it 1GiB"),
        (sized("other", "more", "0"), "the size is 0"),
        (sized("other", "more", "large"), "large"),
        (sized("other", "", "1g"), "needs a named volume"),
    ] {
        let refusal = admit::create_service(&sim.state, spec, sim.now, &mut sim.ids).unwrap_err();
        assert!(refusal.to_string().contains(why), "{why}: {refusal}");
    }
}

#[test]
fn names_that_differ_in_their_digits_have_other_ids() {
    let names = [
        "",
        "0",
        "a",
        "a0",
        "a00",
        "a7",
        "a07",
        "b7",
        "a999999999",
        "a1999999999",
        "a2999999999",
    ];
    let ids: std::collections::BTreeSet<_> = names.into_iter().map(manager_core::state::volume_id).collect();
    assert_eq!(ids.len(), names.len());
}

/// A service with one task whose volume `data` is on a file server.
fn on_file_server() -> ServiceSpec {
    let mut spec = service("web", 1, &["data"]);
    if let MountKind::Volume { options, .. } = &mut spec.task.container.mounts[0].kind {
        options.extend(
            [("type", "nfs"), ("device", ":/data"), ("o", "addr=files")].map(|(k, v)| (k.into(), v.into())),
        );
    }
    spec
}

#[test]
fn a_writer_on_shared_storage_waits_for_the_task_of_a_removed_service() {
    let mut sim = Sim::new(2);
    sim.create(on_file_server());
    let gone = admit::remove_services(&sim.state, &["web".into()]);
    sim.admit(gone);
    let made = admit::create_service(&sim.state, on_file_server(), sim.now, &mut sim.ids);
    sim.admit(made);
    sim.settle();
    assert!(
        sim.waits("web")
            .contains("of a removed service has left volume data")
    );
    sim.run(10);
    sim.host_of("web");
}

#[test]
fn a_writer_in_a_folder_waits_for_the_task_of_a_removed_service() {
    let mut sim = Sim::new(1);
    let mut spec = service("web", 1, &["data"]);
    spec.task.container.mounts[0].kind = MountKind::Bind {
        source: "/srv/data".into(),
        propagation: String::new(),
        non_recursive: false,
        create_source: true,
    };
    spec.task.placement.constraints = vec![format!("node.id=={}", sim.state.nodes().next().unwrap().id)];
    sim.create(spec.clone());
    let gone = admit::remove_services(&sim.state, &["web".into()]);
    sim.admit(gone);
    let made = admit::create_service(&sim.state, spec, sim.now, &mut sim.ids);
    sim.admit(made);
    sim.settle();
    assert!(sim.waits("web").contains("has left /srv/data"));
    sim.run(10);
    sim.host_of("web");
}

#[test]
fn services_of_one_deploy_do_not_replace_each_other() {
    let mut sim = Sim::new(1);
    for (names, is_warned) in [
        (["app_web", "app_worker"], false),
        (["app_site", "app_worker"], true),
    ] {
        let mut services = Vec::from(names.map(|name| service(name, 1, &["data"])));
        for spec in &mut services {
            spec.labels.insert(model::spec::STACK_LABEL.into(), "app".into());
        }
        let stack = model::spec::StackSpec {
            namespace: "app".into(),
            services,
            ..Default::default()
        };
        let made = admit::deploy_stack(&sim.state, stack, false, sim.now, &mut sim.ids).unwrap();
        let said = made.warnings.join("\n");
        assert_eq!(said.contains("the same program"), is_warned, "{said}");
        assert_eq!(said.contains("as service app_web"), is_warned, "{said}");
        sim.admit(Ok(made));
    }
}

#[test]
fn up_does_not_start_a_renamed_service_beside_its_orphan() {
    let mut sim = Sim::new(1);
    for (name, volume, prune, is_refused) in [
        ("app_db", "data", false, false),
        ("app_other", "more", false, false),
        ("app_pg", "data", false, true),
        ("app_pg", "data", true, false),
    ] {
        let mut spec = service(name, 1, &[volume]);
        spec.labels.insert(model::spec::STACK_LABEL.into(), "app".into());
        let stack = model::spec::StackSpec {
            namespace: "app".into(),
            reading: model::spec::Reading::Compose,
            services: vec![spec],
            starts: Some(model::spec::Starts {
                started: vec![name.into()],
                ..Default::default()
            }),
            ..Default::default()
        };
        let mut create = stack.clone();
        create.starts = Some(model::spec::Starts {
            stops_changed: true,
            ..Default::default()
        });
        let created = admit::deploy_stack(&sim.state, create, prune, sim.now, &mut sim.ids);
        assert_eq!(created.is_err(), is_refused, "create {name}");
        let made = admit::deploy_stack(&sim.state, stack, prune, sim.now, &mut sim.ids);
        assert_eq!(made.is_err(), is_refused, "{name}");
        if !is_refused {
            sim.admit(made);
            sim.run(10);
        }
    }
}

#[test]
fn a_service_that_joins_or_leaves_another_never_runs_twice() {
    let mut sim = Sim::new(1);
    let (vpn, app) = (service("p_vpn", 1, &[]), service("p_app", 1, &["data"]));
    let mut both = vpn.clone();
    both.task.container_name = "vpn".into();
    both.task.companions.push(model::spec::Companion {
        name: "app".into(),
        container: app.task.container.clone(),
        ..Default::default()
    });
    both.task.companions[0]
        .container
        .labels
        .insert(model::spec::JOINED_LABEL.into(), "app".into());
    let up = |sim: &mut Sim, specs: &[&ServiceSpec], prune: bool| {
        let mut stack = model::spec::StackSpec {
            namespace: "p".into(),
            reading: model::spec::Reading::Compose,
            services: specs.iter().copied().cloned().collect(),
            ..Default::default()
        };
        for spec in &mut stack.services {
            spec.labels.insert(model::spec::STACK_LABEL.into(), "p".into());
        }
        admit::deploy_stack(&sim.state, stack, prune, sim.now, &mut sim.ids)
    };
    let made = up(&mut sim, &[&both], false);
    sim.admit(made);
    sim.run(10);
    assert!(up(&mut sim, &[&vpn], false).is_err());
    let said = up(&mut sim, &[&vpn], true).unwrap().warnings.concat();
    assert!(said.contains("loses its sidecar app"), "{said}");
    assert!(up(&mut sim, &[&app], false).is_err());
    let made = up(&mut sim, &[&vpn, &app], false);
    sim.admit(made);
    sim.settle();
    assert!(sim.waits("p_app").contains("whose sidecar app writes"));
    sim.run(30);
    sim.host_of("p_app");
    let back = admit::rollback_service(&sim.state, "p_vpn", None, None, sim.now);
    assert!(sim.admit(back).warnings.concat().contains("app is left out"));
    assert!(sim.state.services().all(|s| s.spec.task.companions.is_empty()));
    assert!(up(&mut sim, &[&both], false).is_err());
    assert!(up(&mut sim, &[&both], true).is_ok());
}

#[test]
fn a_spec_that_endangers_the_files_of_a_volume_gets_a_warning() {
    let mut sim = Sim::new(2);
    sim.create(service("db", 1, &["data"]));
    let mut rolls_back = service("web", 1, &["more"]);
    rolls_back.rollback.order = UpdateOrder::StartFirst;
    let mut other_program = service("web", 1, &["data"]);
    other_program.task.container.args = vec!["backup".into()];
    for (spec, warning) in [
        (
            service("web", 1, &["data"]),
            Some("the same program on volume data as service db"),
        ),
        (other_program, None),
        (rolls_back, Some("with the rollback order start-first")),
        (on_file_server(), Some("volume data is not the folder on n")),
    ] {
        let made = admit::create_service(&sim.state, spec, sim.now, &mut sim.ids).unwrap();
        let said = made.warnings.join("\n");
        assert!(
            warning.map_or(said.is_empty(), |part| said.contains(part)),
            "{warning:?}: {said}"
        );
    }
}

#[test]
fn the_reservation_of_a_rejected_task_does_not_keep_its_successor_out() {
    let mut sim = Sim::new(1);
    sim.describes(1, |about| about.volume_disk = Bytes(30 << 30));
    let made = admit::create_service(&sim.state, sized("web", "data", "20g"), sim.now, &mut sim.ids);
    sim.admit(made);
    sim.settle();
    let mut rejected = sim.live("web")[0].clone();
    rejected.status.state = TaskState::Rejected;
    sim.commit(Txn {
        expect: Vec::new(),
        actions: vec![Action::Put(model::object::Object::Task(rejected.into()))],
    });
    sim.run(30);
    assert_eq!(sim.host_of("web"), 1);
}

#[test]
fn a_host_that_was_installed_again_is_told_from_its_earlier_node() {
    let mut sim = Sim::new(1);
    sim.create(service("web", 1, &["data"]));
    sim.node_seen(1, NodeState::Down);
    let new = crate::orchestrate::tests::node(2, "n1");
    sim.commit(Txn {
        expect: Vec::new(),
        actions: vec![Action::Put(model::object::Object::Node(new.into()))],
    });
    sim.reports(2, "data", VolumeContent::Files);
    sim.run(30);
    let (old, new, why) = (NodeId(1).short(), NodeId(2).short(), sim.waits("web"));
    assert!(
        why.contains(&format!("n1 (the earlier node {old}), which is down")),
        "{why}"
    );
    assert!(why.contains(&format!("rswarm volume adopt data {new}")), "{why}");
}

#[test]
fn a_volume_with_options_ties_its_task_to_the_nodes_that_have_it() {
    let mut sim = Sim::new(3);
    sim.reports(3, "photos", VolumeContent::Mount);
    sim.create(service("web", 1, &["photos"]));
    assert_eq!(sim.host_of("web"), 3);
    sim.node_spec(3, |s| s.availability = Availability::Drain);
    sim.run(30);
    assert!(
        sim.waits("web")
            .contains("volume photos has a driver or options only on n3")
    );
    sim.node_seen(3, NodeState::Down);
    let remove = |sim: &Sim| admit::remove_nodes(&sim.state, &["n3".into()], false);
    assert!(remove(&sim).unwrap_err().to_string().contains("an empty folder"));
    sim.reports(2, "photos", VolumeContent::Mount);
    remove(&sim).unwrap();
    sim.run(30);
    assert_eq!(sim.host_of("web"), 2);
}

#[test]
fn replicas_wait_for_the_lost_home_of_a_volume_that_it_has_reported_as_unwritten() {
    let mut sim = Sim::new(2);
    sim.create(service("web", 1, &["data"]));
    let home = sim.host_of("web");
    sim.reports(home, "data", VolumeContent::Unwritten { epoch: 1 });
    sim.node_seen(home, NodeState::Down);
    for replicas in [1, 2] {
        sim.scale(replicas);
        sim.run(30);
        let is_elsewhere = |task: &&Task| task.node.is_some_and(|node| node != NodeId(home));
        assert!(!sim.tasks("web").iter().any(is_elsewhere), "{replicas}");
    }
}

#[test]
fn the_first_task_of_a_volume_cannot_create_it_a_second_time() {
    let mut sim = Sim::new(1);
    sim.create(service("web", 1, &["data"]));
    assert_eq!(sim.live("web")[0].volumes[0].role, VolumeRole::Home);
}

#[test]
fn a_first_task_that_ends_before_it_is_reported_as_running_has_had_its_folder() {
    for (is_reset, exit_code, role) in [
        (false, Some(1), VolumeRole::Home),
        (false, None, VolumeRole::Create),
        (true, Some(1), VolumeRole::Home),
    ] {
        let (mut sim, mut web) = (Sim::new(1), service("web", 1, &["data"]));
        if is_reset {
            sim.create(web.clone());
            sim.admit(admit::remove_services(&sim.state, &["web".into()]));
            sim.run(30);
            sim.admit(admit::rehome_volume(&sim.state, "data", None));
        }
        web.task.container.image = "slow".into();
        sim.create(web);
        let first = sim.tasks("web")[0];
        let (node, task, mut status) = (first.node.unwrap(), first.id, first.status.clone());
        status.state = TaskState::Failed;
        status.container.get_or_insert_default().exit_code = exit_code;
        sim.commit(Txn {
            expect: Vec::new(),
            actions: vec![Action::TaskStatus { node, task, status }],
        });
        sim.run(10);
        assert_eq!(sim.live("web")[0].volumes[0].role, role);
    }
}

#[test]
fn a_first_task_that_is_given_up_and_deleted_in_one_plan_binds_its_volume() {
    let (mut sim, mut web) = (Sim::new(2), service("web", 1, &["data"]));
    web.task.container.image = "slow".into();
    sim.create(web);
    let home = sim.live("web")[0].node.unwrap();
    sim.dead.insert(home);
    sim.node_seen(home.0, NodeState::Down);
    sim.run(10);
    // A plan that looks at the node would give the task up before it looks at the service.
    sim.follows_changes = true;
    sim.remove_web();
    assert!(sim.tasks("web").is_empty());
    sim.follows_changes = false;
    sim.create(service("web", 1, &["data"]));
    assert!(sim.waits("web").contains("which is down"));
}
