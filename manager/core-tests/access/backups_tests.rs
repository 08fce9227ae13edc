//! Which role may begin which work on a volume, with which backups, and what the audit log says about it.

use std::collections::BTreeMap;

use manager_core::admit::{
    self, Admitted, BackupChoice, Refusal, RestoreRequest, SavedVolume, VolumeHistory,
};
use manager_core::state::State;
use manager_core::volumes::replication::VolumeReports;
use manager_core::{Action, audit};
use model::access::{Rights, Role};
use model::object::{NodeRole, Object};
use model::policy::PolicySetting as S;
use model::{NodeId, Timestamp};

use super::check_write_tests::{cluster, pairs, stack};
use super::volume_owner_tests::declared;
use crate::orchestrate::tests::Sim;

/// Decides about a command for the volume `shop_data`.
fn decide(state: &State, command: &str, now: Timestamp) -> Result<Admitted, Refusal> {
    let (name, reports) = ("shop_data", &VolumeReports::new(now));
    let words = Vec::from_iter(command.split(' '));
    let decided = match words[..] {
        ["snapshot"] => admit::snapshot_volume(state, reports, name, "one", &VolumeHistory::default(), now),
        ["move"] => admit::move_volume(state, reports, name, "", now),
        ["cancel"] => admit::cancel_handover(state, reports, name, now),
        ["keep", count] => {
            let settings = [
                ("backup.to", "s3://s3.test/b"),
                ("backup.secret", "shop_key"),
                ("backup.keep.daily", count),
            ];
            return admit::update_volume(state, reports, name, &pairs(&settings), now);
        }
        ["update", to, secret] => {
            return admit::update_volume(
                state,
                reports,
                name,
                &pairs(&[("backup.to", to), ("backup.secret", secret)]),
                now,
            );
        }
        ["restore", from, secret, to, ref node @ ..] => {
            let backups = BackupChoice {
                from: from.into(),
                secret: secret.into(),
            };
            let request = RestoreRequest {
                name: name.into(),
                id: "b1".into(),
                to: to.into(),
                node: node.concat(),
                backups,
                ..RestoreRequest::default()
            };
            let line = SavedVolume {
                id: "b1".into(),
                at: now,
                node: None,
                restic_id: String::new(),
                life: String::new(),
            };
            let history = VolumeHistory {
                saved: vec![line],
                ..VolumeHistory::default()
            };
            admit::restore_volume(
                state,
                reports,
                &request,
                &BTreeMap::from([(name.into(), history)]),
                now,
            )
        }
        _ => panic!("there is no command {command}"),
    };
    decided.map(|(admitted, _)| admitted)
}

fn shop() -> Sim {
    let mut sim = cluster();
    assert_eq!(sim.deploy_as("deploy:shop", &stack("shop")), "");
    sim.run(10);
    sim
}

#[track_caller]
fn check(sim: &mut Sim, rows: &[(&str, &str, &str)]) {
    let before = sim.state.clone();
    for (grants, command, words) in rows {
        let said = sim.ask_as(grants, Role::Operate, |state, now, _| decide(state, command, now));
        assert!(
            said.contains(words) && said.is_empty() == words.is_empty(),
            "{grants} {command}: {said}"
        );
        assert!(command.contains("blog") || !said.contains("blog_"), "{said}");
        sim.state = before.clone();
    }
}

#[test]
#[rustfmt::skip]
fn a_token_needs_its_role_for_the_volume_and_an_exception_for_a_folder() {
    let mut sim = shop();
    check(&mut sim, &[
        ("operate:shop", "snapshot", ""),
        ("read:shop", "snapshot", "operate:shop"),
        ("deploy:blog", "snapshot", "has no node"),
        ("operate:shop", "move", "deploy:shop"),
        ("deploy:shop", "move", ""),
        ("deploy:shop", "update s3://s3.test/b shop_key", ""),
        ("deploy:shop", "update s3://s3.test/b blog_key", "--backup-secret blog_key"),
        ("deploy:shop", "update /backups/ shop_key", "rswarm policy allow shop --backup-target /backups"),
        ("deploy:shop", "restore s3://s3.test/b shop_key ", ""),
        ("deploy:shop", "restore s3://s3.test/b shop_key shop_new", ""),
        ("deploy:shop", "restore s3://s3.test/b shop_key blog_new", "deploy:blog"),
        ("deploy:shop", "restore s3://s3.test/b blog_key shop_new", "--backup-secret blog_key"),
        ("deploy:shop", "restore /backups shop_key ", "--backup-target /backups"),
    ]);
    sim.admit(decide(&sim.state, "update /backups blog_key", sim.now));
    sim.allow("shop", vec![S::BackupTarget.with("/other")]);
    check(&mut sim, &[
        ("deploy:shop", "restore   shop_new", ""),
        ("deploy:shop", "update /other shop_key", ""),
        ("deploy:shop", "update /other/below shop_key", "--backup-target"),
        ("deploy:shop", "update s3://s3.test/b blog_key", "--backup-secret blog_key"),
    ]);
}

#[test]
fn a_group_that_reaches_into_a_foreign_stack_needs_the_role_there() {
    let (mut sim, mut both) = (cluster(), stack("shop"));
    let mounts = &mut both.services[0].task.container.mounts;
    mounts.push(model::spec::Mount {
        target: "/more".into(),
        ..declared("blog_more", "blog")
    });
    assert_eq!(sim.deploy_as("admin", &both), "");
    sim.run(10);
    let outside = "outside your stacks";
    check(
        &mut sim,
        &[
            ("deploy:shop", "move", outside),
            ("deploy:shop", "snapshot", outside),
            ("deploy:shop deploy:blog", "move", ""),
        ],
    );
}

#[test]
fn the_audit_log_names_the_command_and_its_work() {
    let mut sim = shop();
    let other = NodeId(3 - sim.state.volume("shop_data").unwrap().home.unwrap().0);
    for (command, rpc, wanted) in [
        (
            "snapshot",
            "SnapshotVolume",
            "volume snapshot: Snapshot one: ordered".to_owned(),
        ),
        ("move", "MoveVolume", format!("volume move: Next home: {other}")),
        (
            "cancel",
            "MoveVolume",
            format!("volume move --cancel: Next home: {other} → none"),
        ),
        (
            "update /b shop_key",
            "UpdateVolume",
            "volume update: Backup.secret: shop_key, Backup.to: /b".into(),
        ),
        (
            "restore   shop_new",
            "RestoreVolume",
            "Restore: b1 of shop_data in /b".into(),
        ),
    ] {
        let made = decide(&sim.state, command, sim.now).unwrap();
        let Some(Action::Audit(record)) =
            audit::record(&sim.state, &made.txn, &Default::default(), rpc, sim.now)
        else {
            panic!("{command} has no record");
        };
        let said = format!("{}: {}", record.action, record.objects[0].changes.join(", "));
        assert!(said.ends_with(&wanted), "{said}");
        sim.admit(Ok(made));
    }
}

fn put(sim: &mut Sim, object: Object) {
    sim.commit(manager_core::Txn {
        expect: Vec::new(),
        actions: vec![Action::Put(object)],
    });
}

#[test]
#[rustfmt::skip]
fn a_token_keeps_the_earlier_backups_also_by_way_of_no_settings() {
    let mut sim = shop();
    sim.admit(decide(&sim.state, "keep 7", sim.now));
    check(&mut sim, &[("deploy:shop", "keep 1", "")]);
    let mut data = (**sim.state.volume("shop_data").unwrap()).clone();
    data.upkeep.had_backup = true;
    put(&mut sim, Object::Volume(data.clone().into()));
    check(&mut sim, &[("deploy:shop", "keep 8", ""), ("deploy:shop", "keep 6", "--lower-keep"), ("admin", "keep 6", "")]);
    data.upkeep.former_backup = data.upkeep.protection.backup.take();
    put(&mut sim, Object::Volume(data.clone().into()));
    check(&mut sim, &[("deploy:shop", "keep 7", ""), ("deploy:shop", "keep 6", "--lower-keep")]);
    data.upkeep.former_backup = None;
    put(&mut sim, Object::Volume(data.into()));
    check(&mut sim, &[("deploy:shop", "keep 6", "--lower-keep")]);
    sim.allow("shop", vec![S::LowerKeep.with("")]);
    check(&mut sim, &[("deploy:shop", "keep 6", "")]);
}

#[test]
#[rustfmt::skip]
fn a_secret_for_backups_goes_to_one_place_and_into_no_task() {
    let (mut sim, mut reading) = (shop(), stack("shop"));
    sim.allow("shop", vec![S::BackupSecret.with("blog_key"), S::BackupTarget.with("s3://s3.test/b")]);
    check(&mut sim, &[
        ("deploy:shop", "update s3://s3.test/b blog_key", ""),
        ("deploy:shop", "update s3://other.test/b blog_key", "--backup-target"),
    ]);
    reading.services[0].task.container.secrets[0].name = "blog_key".into();
    assert!(sim.deploy_as("deploy:shop", &reading).contains("--secret blog_key"));
}

#[test]
fn a_lent_secret_opens_no_backup_of_an_earlier_volume() {
    let sim = shop();
    let created = sim.state.volume("shop_data").unwrap().meta.created_at;
    for (grant, name, secret, wanted) in [
        ("deploy:shop", "shop_data", "blog_key", Some(created)),
        ("deploy:shop", "shop_gone", "blog_key", Some(Timestamp(u64::MAX))),
        ("deploy:shop", "shop_gone", "shop_key", None),
        ("admin", "shop_gone", "blog_key", None),
    ] {
        let rights = Rights(vec![grant.parse().unwrap()]);
        let found = manager_core::access::backups_hidden_before(&sim.state, &rights, name, secret);
        assert_eq!(found, wanted, "{grant} {name} {secret}");
    }
}

#[test]
fn a_restore_to_a_manager_needs_the_exception() {
    let (mut sim, mut manager) = (shop(), crate::orchestrate::tests::node(7, "boss"));
    manager.spec.role = NodeRole::Manager;
    put(&mut sim, Object::Node(manager.into()));
    let restore = "restore s3://s3.test/b shop_key shop_new boss";
    check(
        &mut sim,
        &[
            ("deploy:shop", restore, "allow shop --managers"),
            ("admin", restore, ""),
        ],
    );
    sim.allow("shop", vec![S::Managers.with("")]);
    check(&mut sim, &[("deploy:shop", restore, "")]);
}
