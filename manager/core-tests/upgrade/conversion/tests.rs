//! The faults that stored data has caused, and their repair. Each test makes its state with today's rules, and then takes out what an
//! earlier release did not record. `manager/server/src/raft/stored_tests.rs` converts the states of the real releases.

use std::sync::Arc;

use manager_core::access::confine_stack;
use manager_core::admit::{self, Revival};
use manager_core::stacks::way_back::last_good;
use manager_core::state::State;
use manager_core::state::volumes::{blank, owner};
use manager_core::txn::{Action, Txn};
use manager_core::upgrade::conversion;
use model::access::Rights;
use model::object::{
    Availability, Key, Kind, Listening, NodeRole, Object, Stack, StackPoint, TaskStatus, Volume,
    VolumeContent, VolumeOwner,
};
use model::spec::{ImageRef, Reading, STACK_LABEL, SecretSpec, ServiceSpec, StackSource, StackSpec};
use model::{Level, NodeId, TaskId};

use crate::orchestrate::tests::{Sim, node, spec};
use crate::volumes::tests::service;

fn secret(name: &str) -> SecretSpec {
    SecretSpec {
        name: name.into(),
        data: b"k".into(),
        ..SecretSpec::default()
    }
}

/// The stack `shop` with one service, from a file with this text.
fn shop(text: &str, web: ServiceSpec) -> StackSpec {
    StackSpec {
        namespace: "shop".into(),
        services: vec![ServiceSpec {
            name: "shop_web".into(),
            ..web
        }],
        source: Some(Arc::new(StackSource {
            files: [("compose.yaml".into(), text.into())].into(),
            ..StackSource::default()
        })),
        ..StackSpec::default()
    }
}

impl Sim {
    fn deploys_with(&mut self, grant: &str, mut stack: StackSpec) {
        confine_stack(&self.state, &Rights(vec![grant.parse().unwrap()]), &mut stack).unwrap();
        let made = admit::deploy_stack(&self.state, stack, true, self.now, &mut self.ids);
        self.admit(made);
        self.run(30);
        let results = manager_core::deploys::plan(&self.state, self.now);
        self.commit(results.txn);
    }

    /// Makes the state one of this level, without the records of stacks that came with level 8, and converts it.
    fn converts_from(&mut self, level: u32) {
        let as_stored = |object: Object| {
            let Object::Stack(stack) = &object else {
                return Some(object);
            };
            let stack = Stack {
                results: Vec::new(),
                manual_files: Vec::new(),
                ..(**stack).clone()
            };
            (level >= 5).then(|| Object::Stack(Arc::new(stack)))
        };
        let objects = Vec::from_iter(self.state.objects().filter_map(as_stored));
        self.state = State::from_snapshot(self.state.index(), self.now, objects);
        self.write_at(Level::new(level));
        self.commit(conversion(&self.state, self.now));
        assert_eq!(self.state.level(), Level::OURS);
    }

    fn stores(&mut self, object: Object) {
        self.commit(Txn {
            expect: Vec::new(),
            actions: vec![Action::Put(object)],
        });
    }

    fn live_ids(&self) -> Vec<TaskId> {
        Vec::from_iter(self.live("shop_web").iter().map(|task| task.id))
    }

    fn shop_web(&self) -> &ServiceSpec {
        &self.state.services().next().unwrap().spec
    }
}

#[test]
fn the_trusted_proxies_of_an_earlier_release_need_a_confirmation() {
    for (answer, unconfirmed) in [(None, 1), (Some("false"), 1), (Some("true"), 0)] {
        let mut sim = Sim::new(1);
        let mut cluster = (**sim.state.cluster().unwrap()).clone();
        cluster.ingress.trusted_proxies = vec!["192.0.2.0/24".parse().unwrap()];
        sim.stores(Object::Cluster(Arc::new(cluster)));
        let mut node = (**sim.state.nodes().next().unwrap()).clone();
        let label = answer.map(|answer| ("rswarm.proxies-read-http".to_owned(), answer.to_owned()));
        node.spec.labels.extend(label);
        sim.stores(Object::Node(Arc::new(node)));
        sim.converts_from(8);
        let balancer = &sim.state.cluster().unwrap().ingress.balancer;
        assert_eq!(balancer.unconfirmed_proxies.len(), unconfirmed, "{answer:?}");
    }
}

#[test]
fn a_prune_leaves_each_secret_that_no_deploy_is_known_to_have_made() {
    // Level 4 has no history, so only a later deploy shows which secrets the files have.
    for (level, is_declared_again, wanted) in [
        (7, false, &["shop_by_hand"][..]),
        (4, false, &["shop_by_hand", "shop_key"]),
        (4, true, &["shop_by_hand"]),
    ] {
        let (mut sim, mut with_key) = (Sim::new(1), shop("one", spec("a", 1)));
        with_key.secrets = vec![secret("shop_key")];
        sim.deploys_with("admin", with_key.clone());
        let mut by_hand = secret("shop_by_hand");
        by_hand.labels.insert(STACK_LABEL.into(), "shop".into());
        let made = admit::create_file(&sim.state, by_hand, sim.now, &mut sim.ids);
        sim.admit(made);
        sim.converts_from(level);
        if is_declared_again {
            sim.deploys_with("admin", with_key);
        }
        sim.deploys_with("admin", shop("two", spec("a", 1)));
        let mut left = vec!["shop_by_hand", "shop_key"];
        left.retain(|name| sim.state.named(Kind::Secret, name).is_some());
        assert_eq!(left, wanted, "level {level}");
    }
}

#[test]
fn a_worker_from_before_the_conversion_stops_first_once_its_new_agent_has_reported() {
    let mut sim = Sim::new(2);
    sim.create(spec("a", 1));
    sim.run(5);
    sim.converts_from(7);
    let task = sim.running()[0].clone();
    let mut status: TaskStatus = task.status.clone();
    status.container.get_or_insert_default().listening = Some(Box::new(Listening::default()));
    let node = task.node.unwrap();
    sim.commit(Txn {
        expect: Vec::new(),
        actions: vec![Action::TaskStatus {
            node,
            task: task.id,
            status,
        }],
    });
    sim.watch();
    sim.node_spec(node.0, |own| own.availability = Availability::Drain);
    sim.run(10);
    assert_eq!((sim.most, sim.running().len()), (1, 1));
    assert_ne!(sim.running()[0].node, task.node);
}

#[test]
fn a_login_under_a_hashed_name_serves_only_the_one_registry_that_has_its_hash() {
    let stack = "s".repeat(36);
    let name_for = |host: &str| ImageRef::parse(&format!("{host}/app")).login_secret_of(&stack);
    let mut seen = std::collections::BTreeMap::new();
    let mut hosts =
        (0..2_000_000_u64).map(|n| format!("{:x}.example.test", n.wrapping_mul(0x9e37_79b9_7f4a_7c15)));
    let (one, twin) = hosts
        .find_map(|host| Some((seen.insert(name_for(&host), host.clone())?, host)))
        .unwrap();
    let login = &b"\x0a\x01u\x12\x01p"[..];
    let bound = |host: &str| {
        [
            login,
            b"\xc2\x3e",
            &[u8::try_from(host.len()).unwrap()],
            host.as_bytes(),
        ]
        .concat()
    };
    for (what, used, stored, wanted) in [
        (
            "one registry",
            vec![&*one, "other.example.test"],
            login.to_vec(),
            bound(&one),
        ),
        (
            "two with one hash",
            vec![&*one, &*twin],
            login.to_vec(),
            bound("unknown"),
        ),
        ("no image", vec![], login.to_vec(), bound("unknown")),
        ("it names its registry", vec![&*twin], bound(&one), bound(&one)),
        (
            "it is no login",
            vec![&*one],
            b"\x0a\x09u".to_vec(),
            b"\x0a\x09u".to_vec(),
        ),
    ] {
        let mut sim = Sim::new(0);
        for (number, host) in used.iter().enumerate() {
            let mut app = spec(&format!("{host}/app"), 0);
            app.name = format!("app{number}");
            app.labels.insert(STACK_LABEL.into(), stack.clone());
            sim.create(app);
        }
        let file = SecretSpec {
            data: stored,
            ..secret(&name_for(&one))
        };
        let made = admit::create_file(&sim.state, file, sim.now, &mut sim.ids);
        sim.admit(made);
        sim.converts_from(7);
        assert_eq!(sim.state.secrets().next().unwrap().spec.data, wanted, "{what}");
    }
}

#[test]
fn an_unused_volume_goes_only_to_a_stack_that_has_mounted_exactly_its_name() {
    let mut sim = Sim::new(1);
    for mount in ["shop_db", "shop_{{.Task.Slot}}"] {
        sim.deploys_with("admin", shop(mount, service("web", 0, &[mount])));
    }
    let rows = [
        ("shop_db", VolumeOwner::Stack("shop")),
        ("shop_7", VolumeOwner::Stack("shop")),
        ("shop_hr_data", VolumeOwner::Nobody),
        ("shop_hr_7", VolumeOwner::Nobody),
    ];
    for (name, _) in rows {
        sim.stores(Object::Volume(Arc::new(Volume {
            home: Some(NodeId(1)),
            ..blank(&sim.state, name.into())
        })));
    }
    sim.converts_from(5);
    for (name, wanted) in rows {
        assert_eq!(owner::of(&sim.state, name), wanted, "{name}");
    }
}

#[test]
fn the_next_deploy_takes_the_constraint_for_tokens_away_and_keeps_the_tasks() {
    for reading in [Reading::Swarm, Reading::Compose] {
        for (grant, text, is_confined) in [("deploy:shop", "one", true), ("admin", "two", false)] {
            let of = |text: &str, constraints: &[&str]| {
                let mut web = spec("a", 2);
                web.task.available_at_start = reading == Reading::Compose;
                web.task.placement.constraints = constraints.iter().map(|own| (*own).into()).collect();
                StackSpec {
                    reading,
                    ..shop(text, web)
                }
            };
            let mut sim = Sim::new(2);
            sim.deploys_with("admin", of("one", &["node.role==worker"]));
            sim.converts_from(6);
            let before = sim.live_ids();
            sim.deploys_with(grant, of(text, &[]));
            assert_eq!(sim.shop_web().is_confined, is_confined, "{grant}");
            assert_eq!(sim.live_ids(), before, "{reading:?} {grant}");
            for id in [1, 2] {
                sim.node_spec(id, |own| own.role = NodeRole::Manager);
            }
            sim.run(30);
            assert_eq!(sim.live_ids(), before, "{reading:?} {grant}: a promotion");
        }
    }
}

#[test]
fn the_revision_that_works_at_the_conversion_is_good() {
    for (level, image, wanted) in [(7, "b", Some(2)), (4, "b", Some(1)), (7, "missing", None)] {
        let mut sim = Sim::new(1);
        for image in ["a", image] {
            sim.deploys_with("admin", shop(image, spec(image, 1)));
        }
        sim.converts_from(level);
        sim.deploys_with("admin", shop("bad", spec("crash", 1)));
        let good = last_good(&sim.state, sim.state.stack("shop").unwrap());
        assert_eq!(good, wanted, "level {level}, image {image}");
    }
}

#[test]
fn a_rollback_skips_the_deploy_that_has_only_stored_the_exposed_ports_of_the_same_files() {
    for (text, wanted) in [("two", "a"), ("two, with expose", "b")] {
        let mut sim = Sim::new(1);
        sim.deploys_with("admin", shop("one", spec("a", 1)));
        sim.deploys_with("admin", shop("two", spec("b", 1)));
        sim.converts_from(7);
        let web = ServiceSpec {
            exposed_ports: vec![80],
            ..spec("b", 1)
        };
        sim.deploys_with("admin", shop(text, web));
        let made = admit::rollback_stack(&sim.state, "shop", None, sim.now, &mut sim.ids);
        sim.admit(made);
        assert_eq!(sim.shop_web().task.container.image, wanted, "{text}");
    }
}

#[test]
fn a_rollback_asks_for_its_target_if_it_would_only_drop_exposed_ports_of_unknown_files() {
    for (image, is_refused) in [("b", true), ("c", false)] {
        let mut sim = Sim::new(1);
        for image in ["a", "b"] {
            let mut stack = shop("", spec(image, 1));
            stack.source = None;
            sim.deploys_with("admin", stack);
        }
        sim.converts_from(5);
        let web = ServiceSpec {
            exposed_ports: vec![80],
            ..spec(image, 1)
        };
        sim.deploys_with("admin", shop("two", web));
        let good = last_good(&sim.state, sim.state.stack("shop").unwrap());
        assert_eq!(good, (!is_refused).then_some(2), "{image}");
        let mut roll_back = |to| admit::rollback_stack(&sim.state, "shop", to, sim.now, &mut sim.ids);
        let refusal = roll_back(None).err().map(|why| why.to_string());
        assert_eq!(
            refusal.is_some_and(|why| why.contains("with --to")),
            is_refused,
            "{image}"
        );
        assert!(roll_back(Some(StackPoint::Revision(2))).is_ok());
    }
}

#[test]
fn a_database_from_a_backup_without_homes_waits_for_its_files() {
    for replicas in [1, 0] {
        let mut sim = Sim::new(1);
        sim.create(service("web", replicas, &["data"]));
        sim.run(5);
        let without_homes = sim.state.objects().filter_map(|mut object| {
            if let Object::Task(task) = &mut object {
                Arc::make_mut(task).volumes.clear();
            }
            (!matches!(object.key(), Key::Volume(_))).then_some(object)
        });
        sim.state = State::from_snapshot(sim.state.index(), sim.now, Vec::from_iter(without_homes));
        sim.write_at(Level::new(4));
        let first = node(9, "n9");
        let revival = Revival {
            node: first.id,
            identity: first.identity,
            description: first.description,
            keep_nodes: false,
        };
        let made = admit::revive(&sim.state, &revival, sim.now);
        sim.admit(made);
        assert!(sim.state.level() == Level::OURS && sim.state.is_drill());
        sim.stores(Object::Node(node(2, "n2").into()));
        sim.scale(1);
        sim.run(100);
        sim.reports(2, "data", VolumeContent::Files);
        sim.run(100);
        let reason = sim.waits("web");
        assert!(reason.contains("volume adopt data n2"), "{replicas}: {reason}");
    }
}
