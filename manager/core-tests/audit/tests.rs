//! Tests: what records say, what they never say, and who reads them.

use std::collections::BTreeMap;
use std::sync::Arc;

use manager_core::admit::{self, Admitted, Refusal};
use manager_core::audit::refusals::{OF_ALL_MAX, OF_ONE_MAX};
use manager_core::audit::{
    AuditQuery, CALL_OBJECTS_MAX, CHANGES_MAX, OBJECTS_MAX, RefusalLimit, TEXT_MAX, bounded, changes,
    of_call, record, records_in,
};
use manager_core::state::State;
use manager_core::txn::{Action, Txn};
use model::Timestamp;
use model::access::Rights;
use model::audit::{Actor, AuditRecord, AuditedObject};
use model::object::{Access, AccessEntry, Meta, Object, Token, TokenDigest, TokenKind};
use model::spec::{Hook, Mount, MountKind, SecretSpec, ServiceMode, ServiceSpec, StackSpec};

use crate::orchestrate::tests::{START, Sim, spec};

fn record_of(state: &State, txn: &Txn, rpc: &str) -> Option<AuditRecord> {
    let action = record(
        state,
        txn,
        &Actor::default(),
        &format!("/package.Service/{rpc}"),
        START,
    )?;
    let (expect, actions) = (Vec::new(), vec![action]);
    records_in(&Txn { expect, actions })
        .next()
        .map(|record| (**record).clone())
}

fn shown(record: &AuditRecord) -> String {
    let object = |o: &AuditedObject| {
        let stack = o.stack.as_deref().unwrap_or("-");
        format!("{} {} in {stack}: {}", o.kind, o.name, o.changes.join(", "))
    };
    let objects: Vec<_> = record.objects.iter().map(object).collect();
    format!("{}; {}", record.action, objects.join("; "))
}

/// Carries out a request, and returns its record.
fn write(sim: &mut Sim, rpc: &str, made: Result<Admitted, Refusal>) -> String {
    let record = record_of(&sim.state, &made.as_ref().unwrap().txn, rpc);
    sim.admit(made);
    record.as_ref().map(shown).unwrap_or_default()
}

fn update(sim: &mut Sim, change: impl FnOnce(&mut ServiceSpec)) -> String {
    let mut spec = (*sim.web().spec).clone();
    change(&mut spec);
    let made = admit::update_service(&sim.state, "web", None, spec, sim.now);
    write(sim, "Update", made)
}

#[test]
fn a_stop_a_start_and_a_restart_have_different_records() {
    let mut sim = Sim::new(1);
    sim.create(spec("web:1", 1));
    for (switch, wanted) in [
        (admit::Switch::Restart, "service restart;"),
        (admit::Switch::Stop, "compose stop;"),
        (admit::Switch::Start, "compose start;"),
    ] {
        sim.run(15);
        let made = admit::switch_services(&sim.state, &["web".into()], switch, sim.now);
        let record = write(&mut sim, "SwitchServices", made);
        assert!(record.starts_with(wanted), "{record}");
    }
}

#[test]
fn a_record_names_the_command_the_objects_and_their_changes() {
    let mut sim = Sim::new(1);
    sim.create(spec("web:1", 2));
    let made = admit::scale_services(&sim.state, &[("web".into(), 3)]);
    let scaled = write(&mut sim, "ScaleServices", made);
    assert_eq!(scaled, "service scale; service web in -: Replicas: 2 → 3");
    let updated = update(&mut sim, |spec| {
        spec.task.container.image = "web:2".into();
        spec.task.container.cap_add = vec!["CAP_NET_ADMIN".into()];
    });
    let want = "service update; service web in -: Image: web:1 → web:2, Cap_add: CAP_NET_ADMIN";
    assert_eq!(updated, want);
    sim.settle();
    for steer in [admit::Steer::Pause, admit::Steer::Resume, admit::Steer::Abort] {
        let made = admit::steer_rollout(&sim.state, "web", None, steer, sim.now);
        let record = write(&mut sim, "SteerRollout", made);
        assert!(
            record.starts_with(&format!("service {};", steer.as_str())),
            "{record}"
        );
    }
}

#[test]
fn a_deploy_names_only_the_objects_that_it_changes() {
    let mut sim = Sim::new(1);
    let mut deploy = |replicas, password: &str| {
        let named = |name: &str, replicas| ServiceSpec {
            name: name.into(),
            ..spec("web:1", replicas)
        };
        let stack = StackSpec {
            namespace: "shop".into(),
            services: vec![named("shop_web", replicas), named("shop_db", 1)],
            secrets: vec![SecretSpec {
                name: "shop_key".into(),
                data: password.into(),
                ..SecretSpec::default()
            }],
            ..StackSpec::default()
        };
        let made = admit::deploy_stack(&sim.state, stack, false, sim.now, &mut sim.ids);
        write(&mut sim, "DeployStack", made)
    };
    assert!(deploy(3, "s3cret").contains("service shop_web in shop: created, Image: web:1, Replicas: 3"));
    assert_eq!(
        deploy(2, "other"),
        "stack deploy; secret shop_key in shop: Content: changed; service shop_web in shop: Replicas: 3 → 2"
    );
}

#[test]
fn a_record_has_no_value_that_may_be_secret() {
    let with = |value: &str| {
        let mut spec = spec("web:1", 1);
        let (words, map) = (
            vec![format!("A={value}")],
            BTreeMap::from([("o".into(), value.into())]),
        );
        let container = &mut spec.task.container;
        (container.env, container.args, container.command) = (words.clone(), words.clone(), words.clone());
        container.pre_stop = vec![Hook {
            env: words,
            ..Hook::default()
        }];
        container.mounts = vec![Mount {
            kind: MountKind::Volume {
                name: "data".into(),
                no_copy: false,
                subpath: String::new(),
                driver: String::new(),
                options: map.clone(),
                labels: BTreeMap::new(),
            },
            target: "/data".into(),
            read_only: false,
        }];
        (container.labels, spec.labels, spec.task.log.options) = (map.clone(), map.clone(), map);
        spec
    };
    let mut sim = Sim::new(1);
    sim.create(spec("web:1", 1));
    let version = |spec| {
        let mut service = sim.web().clone();
        service.spec = Arc::new(spec);
        Object::Service(service.into())
    };
    let [plain, one, two] = [spec("web:1", 1), with("s3cret-1"), with("s3cret-2")].map(version);
    for (old, new, word) in [
        (None, &one, "added"),
        (Some(&one), &two, "changed"),
        (Some(&two), &plain, "removed"),
    ] {
        let all = changes::between(old, Some(new)).join(", ");
        assert!(!all.contains("s3cret"), "{all}");
        assert!(all.contains(&format!("Environment.A: {word}")), "{all}");
        assert!(all.contains(&format!("Volumes./data: {word}")), "{all}");
    }
}

#[test]
fn housekeeping_has_no_record() {
    let token = |number, expires_at, last_used_at| {
        let digest = TokenDigest([number; 32]);
        let entry = AccessEntry::Token(Token {
            digest,
            name: format!("t{number}"),
            kind: TokenKind::Created,
            grants: vec!["deploy:shop".parse().unwrap()],
            subject: None,
            bindings: Vec::new(),
            parent: None,
            created_by: String::new(),
            expires_at: Timestamp(expires_at),
            last_used_at,
            is_lapsed: false,
        });
        let (id, meta) = (digest.id(), Meta::default());
        Object::Access(Arc::new(Access { id, meta, entry }))
    };
    let txn = |actions| Txn {
        expect: Vec::new(),
        actions,
    };
    let mut sim = Sim::new(1);
    sim.commit(txn(vec![Action::Put(token(1, 5, None))]));
    let used = txn(vec![Action::Put(token(1, 5, Some(START)))]);
    assert_eq!(record_of(&sim.state, &used, "NoteUses"), None);
    let ended = Action::Delete(token(1, 5, None).key());
    let created = txn(vec![ended, Action::Put(token(2, 2 * START.0, None))]);
    assert_eq!(
        record_of(&sim.state, &created, "FinishLogin").unwrap().actor.name,
        "t2"
    );
    let created = shown(&record_of(&sim.state, &created, "CreateToken").unwrap());
    assert!(
        created.starts_with("token create; token t2 in -: created"),
        "{created}"
    );
    assert!(
        created.contains("Grants: deploy:shop") && !created.contains("t1"),
        "{created}"
    );
}

#[test]
fn the_size_of_a_record_has_a_bound() {
    let long = "é".repeat(5_000);
    let object = AuditedObject {
        kind: "service".into(),
        name: long.clone(),
        stack: None,
        changes: vec!["é".repeat(300); 50],
    };
    let record = bounded(
        &Actor::default(),
        "",
        vec![object.clone(); OBJECTS_MAX + 7],
        OBJECTS_MAX,
        START,
    );
    assert_eq!(record.objects[0].changes[CHANGES_MAX..], ["20 more changes"]);
    assert_eq!(
        record.objects[OBJECTS_MAX - 1].changes,
        ["50 more changes", "7 more objects"]
    );
    assert!(shown(&record).len() < 600_000);
    let call = of_call(&Actor::default(), &long, vec![object; 99], &long, START);
    assert_eq!(
        (call.objects.len(), call.refusal.len()),
        (CALL_OBJECTS_MAX, TEXT_MAX + 3)
    );
    let mut sim = Sim::new(1);
    sim.create(spec("web:1", 1));
    let many = update(&mut sim, |spec| {
        spec.mode = ServiceMode::Replicated { replicas: 2 };
        spec.task.container.env = (0..100).map(|n| format!("A{n}=1")).collect();
    });
    assert!(
        many.contains(": Replicas: 1 → 2, ") && many.ends_with("71 more changes"),
        "{many}"
    );
}

#[test]
fn a_user_reads_only_the_objects_of_stacks_that_the_user_operates() {
    let object = |kind: &str, name: &str, stack: Option<&str>| AuditedObject {
        kind: kind.into(),
        name: name.into(),
        stack: stack.map(Into::into),
        changes: Vec::new(),
    };
    let objects = vec![
        object("service", "a", Some("shop")),
        object("service", "b", Some("blog")),
        object("service", "c", None),
        object("token", "d", None),
    ];
    let record = of_call(&Actor::default(), "", objects, "why", START);
    let as_user = |grant: &str| AuditQuery {
        rights: Rights(vec![grant.parse().unwrap()]),
        ..AuditQuery::default()
    };
    let with = |grant, change: fn(&mut AuditQuery)| {
        let mut query = as_user(grant);
        change(&mut query);
        query
    };
    for (query, want) in [
        (as_user("admin"), Some("abcd why")),
        (as_user("deploy:*"), Some("abc (hidden)")),
        (as_user("operate:shop"), Some("a (hidden)")),
        (as_user("read:*"), None),
        (AuditQuery::default(), None),
        (with("operate:shop", |q| q.stack = "blog".into()), None),
        (with("operate:shop", |q| q.object = "b".into()), None),
        (with("admin", |q| q.stack = "blog".into()), Some("b why")),
        (with("admin", |q| q.who = "ci".into()), None),
        (with("admin", |q| q.since = START), Some("abcd why")),
        (with("admin", |q| q.until = Some(START)), None),
    ] {
        let names = |r: AuditRecord| {
            let names: String = r.objects.into_iter().map(|o| o.name).collect();
            format!("{names} {}", r.refusal)
        };
        assert_eq!(
            query.select(record.clone()).map(names).as_deref(),
            want,
            "{query:?}"
        );
    }
    let backup = of_call(&Actor::default(), "", Vec::new(), "", START);
    assert!(as_user("admin").select(backup.clone()).is_some());
    assert!(as_user("deploy:*").select(backup.clone()).is_none());
    assert!(with("admin", |q| q.only_refused = true).select(backup).is_none());
}

#[test]
fn a_flood_of_refusals_is_counted_and_hides_no_other_user() {
    let mut limit = RefusalLimit::default();
    assert_eq!(limit.end_window(START), None);
    let from = |number: u32| Actor {
        address: Some(number.to_be_bytes().into()),
        ..Actor::default()
    };
    let mut recorded =
        |actors: &mut dyn Iterator<Item = Actor>| actors.map(|a| u32::from(limit.admits(&a))).sum::<u32>();
    assert_eq!(recorded(&mut (0..1_000).map(|_| from(0))), OF_ONE_MAX);
    assert_eq!(recorded(&mut (0..1_000).map(from)), OF_ALL_MAX - OF_ONE_MAX);
    let token = Some(model::AccessId(1));
    assert!(limit.admits(&Actor { token, ..from(0) }));
    assert_eq!(limit.end_window(START), None);
    let count = limit.end_window(START + RefusalLimit::WINDOW).unwrap();
    assert!(count.refusal.starts_with("1850 more refusals"), "{count:?}");
    assert!(limit.admits(&from(0)) && !limit.has_dropped());
}
