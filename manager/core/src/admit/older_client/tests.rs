//! Tests of the clients, specs and backups of earlier releases.

use model::NodeId;
use model::object::{NodeDescription, NodeRole, Object, VolumeContent};
use model::spec::{MONITOR, RestartCondition, Route, STACK_LABEL, ServiceMode};

use super::*;
use crate::admit::{self, Admitted, Revival};
use crate::orchestrate::tests::{Sim, node, spec};
use crate::txn::{Action, Txn};
use crate::volumes::tests::service;

/// A cluster at the level `written` whose only node is a manager that knows the level `known`.
fn cluster(written: u32, known: u32) -> Sim {
    let mut sim = Sim::new(0);
    let mut manager = node(1, "n1");
    (manager.spec.role, manager.description.level) = (NodeRole::Manager, Level::new(known));
    sim.commit(Txn {
        expect: Vec::new(),
        actions: vec![Action::Put(Object::Node(manager.into()))],
    });
    sim.write_at(Level::new(written));
    sim
}

fn closed() -> ServiceSpec {
    let mut spec = spec("a", 1);
    spec.allow_from = Some(Vec::new());
    spec.task.container.options.privileged = true;
    spec
}

/// Removes the settings of [`closed`], as a user does.
fn open(spec: &mut ServiceSpec) {
    spec.allow_from = None;
    spec.task.container.options.privileged = false;
}

#[test]
fn an_update_loses_only_the_fields_that_its_client_knows() {
    let drops = |spec: &mut ServiceSpec| {
        open(spec);
        spec.rollback.is_stop_first_explicit = false;
    };
    let ours = Some(Level::OURS);
    // The level of the manager, that which the client says, what the client does, and whether the service stays closed.
    type Row = (u32, Option<Level>, fn(&mut ServiceSpec), Option<bool>);
    let rows: [Row; 6] = [
        (6, None, drops, Some(true)),
        (6, None, open, Some(false)),
        (6, ours, drops, Some(false)),
        (6, Some(Level::new(4)), drops, Some(true)),
        (5, None, open, Some(false)),
        (5, None, drops, None),
    ];
    for (row, (known, client, change, stays_closed)) in rows.into_iter().enumerate() {
        let mut sim = cluster(5, known);
        sim.create(closed());
        let mut read = sim.state.services().next().unwrap().clone();
        mark(&sim.state, client, &mut read);
        let mut sent = (*read.spec).clone();
        change(&mut sent);
        let done = complete_update(&sim.state, client, "web", &mut sent);
        assert_eq!(done.as_ref().ok().map(Option::is_some), stays_closed, "row {row}");
        match done {
            Ok(Some(_)) => assert_eq!(sent, *sim.web().spec, "row {row}"),
            Ok(None) => assert!(!has_newer_fields(&sent) && !sent.rollback.is_stop_first_explicit),
            Err(refusal) => assert!(refusal.to_string().contains("allow_from"), "{refusal}"),
        }
    }
}

#[test]
fn a_client_of_level_5_drops_no_key_of_a_route() {
    let mut sim = cluster(6, 6);
    let mut stored = spec("a", 1);
    stored.task.host_network = true;
    stored.labels.insert(STACK_LABEL.into(), "shop".into());
    stored.routes.push(Route {
        host: "a.test".into(),
        exact: true,
        ..Route::default()
    });
    stored.routes[0].rules.max_body = Some(9);
    sim.create(stored.clone());
    // The level that the client says, whether it changes the route, and whether the keys stay; `None`: the update is refused.
    for (client, sticky, are_kept) in [
        (None, false, Some(true)),
        (Some(Level::ROUTES), false, Some(true)),
        (None, true, None),
        (Some(Level::ROUTE_KEYS), false, Some(false)),
        (Some(Level::OURS), false, Some(false)),
    ] {
        let mut sent = stored.clone();
        sent.routes[0] = Route {
            sticky,
            ..super::route_keys::without_newer_keys(&stored.routes[0])
        };
        let mut stack = StackSpec {
            namespace: "shop".into(),
            services: vec![sent.clone()],
            ..StackSpec::default()
        };
        let deployed = complete_deploy(&sim.state, client, &mut stack);
        assert_eq!(deployed.is_ok(), client >= Some(Level::ROUTE_KEYS), "{client:?}");
        let done = complete_update(&sim.state, client, "web", &mut sent);
        assert_eq!(
            done.ok().map(|_| sent.routes == stored.routes),
            are_kept,
            "{client:?}"
        );
    }
}

#[test]
fn a_deploy_of_level_4_that_would_lose_a_field_is_refused() {
    let mut sim = cluster(5, 6);
    let mut stored = closed();
    stored.labels.insert(STACK_LABEL.into(), "shop".into());
    sim.create(stored.clone());
    for (client, monitor, is_refused) in [
        (None, Some(MONITOR), true),
        (None, None, false),
        (Some(Level::OURS), Some(MONITOR), false),
    ] {
        let mut sent = stored.clone();
        open(&mut sent);
        (sent.update.monitor, sent.rollback.monitor) = (monitor, monitor);
        let mut stack = StackSpec {
            namespace: "shop".into(),
            services: vec![sent],
            ..StackSpec::default()
        };
        let done = complete_deploy(&sim.state, client, &mut stack);
        assert_eq!(done.is_err(), is_refused, "{client:?} {monitor:?}");
    }
}

#[test]
fn a_job_is_accepted_with_the_defaults_of_each_release_and_stored_with_those_of_the_level() {
    for (level, stored) in [(4, Some(MONITOR)), (5, None), (6, None)] {
        for sent in [Some(MONITOR), None] {
            let mut job = spec("exit", 1);
            job.mode = ServiceMode::GlobalJob;
            job.task.restart.condition = RestartCondition::OnFailure;
            (job.update.monitor, job.rollback.monitor) = (sent, sent);
            let mut sim = cluster(level, 6);
            sim.create(job);
            let job = &sim.web().spec;
            assert_eq!((job.update.monitor, job.rollback.monitor), (stored, stored));
        }
    }
}

#[test]
fn a_database_from_a_backup_of_level_4_waits_for_its_files() {
    for (volumes, level) in [(&[][..], 4), (&["data"][..], 5)] {
        let mut sim = cluster(4, 4);
        sim.create(service("web", 1, volumes));
        let old = node(1, "n9");
        let revival = Revival {
            node: NodeId(9),
            identity: old.identity,
            description: NodeDescription {
                level: Level::OURS,
                ..old.description
            },
            keep_nodes: false,
        };
        let made = admit::revive(&sim.state, &revival, sim.now);
        sim.admit(made);
        assert_eq!(sim.state.level().number(), level);
        if volumes.is_empty() {
            continue;
        }
        sim.commit(Txn {
            expect: Vec::new(),
            actions: vec![Action::Put(Object::Node(node(2, "n2").into()))],
        });
        sim.reports(2, "data", VolumeContent::Files);
        sim.run(100);
        let reason = sim.waits("web");
        assert!(reason.contains("volume adopt data n2"), "{reason}");
    }
}

#[test]
fn the_survival_of_a_stack_with_volumes_needs_their_homes() {
    for (level, volumes, is_refused) in [
        (4, &["data"][..], true),
        (4, &[][..], false),
        (5, &["data"][..], false),
    ] {
        let mut sim = cluster(level, 6);
        let mut db = service("web", 1, volumes);
        db.labels.insert(STACK_LABEL.into(), "shop".into());
        sim.create(db);
        let answer = crate::preview::survive(
            &sim.state,
            &Admitted::default(),
            ("shop", ""),
            sim.now,
            &mut sim.ids,
        );
        assert_eq!(answer.is_err(), is_refused, "{level} {volumes:?}: {answer:?}");
    }
}

#[test]
fn an_older_client_keeps_companions_and_scratch_folders() {
    use model::spec::{Companion, Mount, MountKind, TmpfsMount};
    let mut read = spec("a", 1);
    read.task.container.mounts.push(Mount {
        kind: MountKind::Tmpfs(TmpfsMount::default()),
        target: "/s".into(),
        read_only: false,
    });
    let mut whole = read.clone();
    whole.task.container.mounts[0].kind = MountKind::Scratch {
        name: "s".into(),
        in_memory: false,
        size: model::Bytes(0),
        subpath: String::new(),
    };
    whole.task.container.options.non_root = true;
    whole.task.companions.push(Companion {
        name: "side".into(),
        container: whole.task.container.clone(),
        ..Companion::default()
    });
    let mut sim = cluster(6, 6);
    sim.create(whole.clone());
    for (client, wanted) in [
        (None, &whole),
        (Some(Level::new(5)), &whole),
        (Some(Level::COMPANIONS), &read),
        (Some(Level::OURS), &read),
    ] {
        let mut sent = read.clone();
        complete_update(&sim.state, client, "web", &mut sent).unwrap();
        assert_eq!(sent.task, wanted.task, "{client:?}");
    }
}

#[test]
fn an_older_client_keeps_names_and_rules_for_slots() {
    let mut whole = spec("a", 1);
    (whole.discovery.namespace, whole.slots.patient) = ("shop".into(), true);
    let mut sim = cluster(6, 6);
    sim.create(whole);
    for (client, is_kept) in [
        (None, true),
        (Some(Level::new(6)), false),
        (Some(Level::OURS), false),
    ] {
        let mut sent = spec("a", 1);
        complete_update(&sim.state, client, "web", &mut sent).unwrap();
        assert_eq!([sent.slots.patient, !sent.discovery.is_empty()], [is_kept; 2]);
    }
}

#[test]
fn an_older_client_keeps_exposed_ports() {
    let mut sim = cluster(8, 8);
    sim.create(ServiceSpec {
        exposed_ports: vec![80],
        ..spec("a", 1)
    });
    for (client, is_kept) in [
        (None, true),
        (Some(Level::new(7)), true),
        (Some(Level::OURS), false),
    ] {
        let mut sent = spec("a", 1);
        complete_update(&sim.state, client, "web", &mut sent).unwrap();
        assert_eq!(sent.exposed_ports == [80], is_kept, "{client:?}");
    }
}

#[test]
fn exposed_ports_make_no_revision_and_no_change_below_their_level() {
    for (level, is_changed) in [(7, false), (8, true)] {
        let mut sim = cluster(level, 8);
        sim.create(spec("a", 1));
        let old = Arc::clone(sim.state.services().next().unwrap());
        let sent = ServiceSpec {
            exposed_ports: vec![80],
            ..spec("a", 1)
        };
        let admitted = admit::update_service(&sim.state, "web", None, sent, old.meta.updated_at).unwrap();
        sim.commit(admitted.txn);
        let new = sim.state.service(old.id).unwrap();
        assert_eq!(new.spec != old.spec, is_changed, "{level}");
        assert_eq!(new.spec_version, old.spec_version, "{level}");
    }
}
