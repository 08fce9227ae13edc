//! Tests of `admit::replaced_files`.

use manager_core::admit::{
    Admitted, FileReplacement, Refusal, create_file, create_service, deploy_stack, replace_file,
    rollback_service,
};
use manager_core::network::routes::service_named;
use model::SecretId;
use model::access::Rights;
use model::object::Kind;
use model::spec::{
    Dependency, DependencyCondition, FileTarget, Labels, RestartCondition, STACK_LABEL, SecretRef,
    SecretSpec, ServiceMode, ServiceSpec, StackSpec,
};

use crate::orchestrate::tests::{Sim, spec};

fn secret(name: &str) -> SecretSpec {
    let labels = Labels::from([(STACK_LABEL.into(), "st".into())]);
    SecretSpec {
        name: name.into(),
        labels,
        data: "old".into(),
        ..SecretSpec::default()
    }
}

fn user(name: &str) -> ServiceSpec {
    let mut user = ServiceSpec {
        name: name.into(),
        ..spec("v1", 1)
    };
    user.task.container.secrets.push(SecretRef {
        id: SecretId::NIL,
        name: "st_key".into(),
        target: FileTarget {
            name: "key".into(),
            uid: 0,
            gid: 0,
            mode: 0o444,
        },
        variable: String::new(),
    });
    user
}

/// The stack has the service `web` and the job `seed`. `guest` is outside it.
fn cluster() -> Sim {
    let mut sim = Sim::new(2);
    let mut seed = user("seed");
    seed.mode = ServiceMode::GlobalJob;
    seed.task.restart.condition = RestartCondition::OnFailure;
    let stack = StackSpec {
        namespace: "st".into(),
        services: vec![user("web"), seed],
        secrets: vec![secret("st_key")],
        ..StackSpec::default()
    };
    let made = deploy_stack(&sim.state, stack, false, sim.now, &mut sim.ids);
    sim.admit(made);
    let made = create_service(&sim.state, user("guest"), sim.now, &mut sim.ids);
    sim.admit(made);
    sim.run(30);
    sim
}

#[test]
fn a_replacement_and_its_rollback_leave_a_migration_its_database() {
    let mut sim = Sim::new(1);
    let needs = |service: &str, condition| Dependency {
        service: service.into(),
        condition,
        ..Dependency::default()
    };
    let (mut migrate, mut web) = (spec("v1", 1), spec("v1", 1));
    (migrate.name, web.name) = ("migrate".into(), "web".into());
    migrate.task.restart.condition = RestartCondition::None;
    migrate.task.depends_on = vec![needs("db", DependencyCondition::default())];
    web.task.depends_on = vec![needs("migrate", DependencyCondition::Completed)];
    let stack = StackSpec {
        namespace: "st".into(),
        services: vec![user("db"), migrate, web],
        secrets: vec![secret("st_key")],
        ..StackSpec::default()
    };
    let made = deploy_stack(&sim.state, stack, false, sim.now, &mut sim.ids);
    sim.admit(made);
    sim.run(30);
    let databases = |sim: &Sim| Vec::from_iter(sim.tasks("db").iter().map(|t| (t.id, t.is_live())));
    let first = databases(&sim);
    let replaced = replace(&mut sim, "st_key", None, Some("new"));
    sim.admit(replaced);
    sim.run(20);
    assert!(service_named(&sim.state, "db").unwrap().is_between_specs());
    assert_eq!(databases(&sim), first);
    sim.admit(rollback_service(&sim.state, "db", None, None, sim.now));
    sim.run(20);
    assert_eq!(databases(&sim), first);
}

fn replace(
    sim: &mut Sim,
    reference: &str,
    version: Option<u64>,
    data: Option<&str>,
) -> Result<Admitted, Refusal> {
    let request = FileReplacement {
        kind: Kind::Secret,
        reference,
        version,
        data: data.map(str::as_bytes),
        rights: &Rights(vec!["deploy:st".parse().unwrap()]),
        confine: &|spec| {
            spec.task.own_users = true;
            Ok(())
        },
    };
    replace_file(&sim.state, &request, sim.now, &mut sim.ids)
}

fn values(sim: &Sim) -> [String; 3] {
    ["web", "seed", "guest"].map(|name| {
        let user = service_named(&sim.state, name).unwrap();
        let id = user.spec.task.secrets().next().unwrap().id;
        String::from_utf8(sim.state.secret(id).unwrap().spec.data.clone()).unwrap()
    })
}

#[test]
fn new_content_reaches_the_services_of_the_stack_also_after_their_rollback() {
    let mut sim = cluster();
    let plan = replace(&mut sim, "st_key", None, None).unwrap();
    assert!(plan.txn.is_empty());
    for part in [
        "files of stack st",
        "service seed keeps",
        "service (hidden) keeps",
    ] {
        assert!(plan.warnings.concat().contains(part), "{:?}", plan.warnings);
    }
    for _ in 0..2 {
        assert_eq!(values(&sim), ["old"; 3]);
        let made = replace(&mut sim, "st_key", None, Some("new"));
        assert_eq!(sim.admit(made).changes, plan.changes);
        sim.run(30);
        assert_eq!(values(&sim), ["new", "old", "old"]);
        assert!(sim.state.services().all(|own| !own.spec.task.own_users));
        let again = replace(&mut sim, "st_key", None, Some("new")).unwrap();
        assert!(again.txn.is_empty());
        assert_eq!(
            Vec::from_iter(again.changes.iter().map(|own| own.name.as_str())),
            ["web"]
        );
        let made = rollback_service(&sim.state, "web", None, None, sim.now);
        assert!(
            sim.admit(made)
                .warnings
                .concat()
                .contains("st_key that was replaced")
        );
        sim.run(30);
    }
}

#[test]
fn a_failed_replacement_pauses_although_its_service_asks_for_a_rollback() {
    let mut sim = cluster();
    sim.update(|s| {
        s.update.failure_action = model::spec::FailureAction::Rollback;
        s.update.progress_deadline = std::time::Duration::from_secs(10);
    });
    let made = replace(&mut sim, "st_key", None, Some("new"));
    sim.admit(made);
    sim.dead.extend([1, 2].map(model::NodeId));
    sim.run(30);
    let status = sim.web().update.as_ref().unwrap();
    assert!(
        status
            .message
            .contains("restore the replaced content of secret st_key"),
        "{status:?}"
    );
    assert_eq!(
        (status.state, values(&sim)[0].as_str()),
        (model::object::UpdateState::Paused, "new")
    );
}

#[test]
fn the_rollback_of_a_later_change_keeps_the_new_content() {
    for is_of_stack in [true, false] {
        let mut sim = cluster();
        let made = replace(&mut sim, "st_key", None, Some("new"));
        sim.admit(made);
        sim.update(|s| s.task.container.image = "v2".into());
        let back = if is_of_stack {
            let first = Some(model::object::StackPoint::Revision(1));
            manager_core::admit::rollback_stack(&sim.state, "st", first, sim.now, &mut sim.ids)
        } else {
            rollback_service(&sim.state, "web", None, None, sim.now)
        };
        assert!(
            sim.admit(back)
                .warnings
                .concat()
                .contains("st_key does not return to its earlier content")
        );
        assert_eq!(
            (
                sim.web().spec.task.container.image.as_str(),
                values(&sim)[0].as_str()
            ),
            ("v1", "new")
        );
    }
}

#[test]
fn a_rollback_takes_the_content_of_a_later_deploy_back() {
    for (deployed, target, wanted) in [(&["bad"][..], 1, "new"), (&["old", "bad"][..], 3, "old")] {
        let mut sim = cluster();
        let made = replace(&mut sim, "st_key", None, Some("new"));
        sim.admit(made);
        for data in deployed {
            let stack = StackSpec {
                namespace: "st".into(),
                services: vec![user("web")],
                secrets: vec![SecretSpec {
                    data: (*data).into(),
                    ..secret("st_key")
                }],
                ..StackSpec::default()
            };
            let made = deploy_stack(&sim.state, stack, false, sim.now, &mut sim.ids);
            sim.admit(made);
        }
        let to = Some(model::object::StackPoint::Revision(target));
        let back = manager_core::admit::rollback_stack(&sim.state, "st", to, sim.now, &mut sim.ids);
        sim.admit(back);
        assert_eq!(values(&sim)[0], wanted, "{deployed:?}");
    }
}

#[test]
fn a_deploy_or_rollback_warns_only_of_the_replaced_content() {
    let mut sim = cluster();
    let made = replace(&mut sim, "st_key", None, Some("new"));
    sim.admit(made);
    sim.run(30);
    let back = manager_core::admit::rollback_stack(&sim.state, "st", None, sim.now, &mut sim.ids);
    assert!(
        back.unwrap()
            .warnings
            .concat()
            .contains("st_key that was replaced")
    );
    for data in ["new", "other", "old"] {
        let stack = StackSpec {
            namespace: "st".into(),
            services: vec![user("web")],
            secrets: vec![SecretSpec {
                data: data.into(),
                ..secret("st_key")
            }],
            ..StackSpec::default()
        };
        let made = deploy_stack(&sim.state, stack, false, sim.now, &mut sim.ids);
        let said = sim.admit(made).warnings.concat();
        assert_eq!(said.contains("st_key that was replaced"), data == "old", "{said}");
        sim.run(30);
    }
}

#[test]
fn a_migration_does_not_run_again_and_a_failed_one_is_not_awaited() {
    let (mut sim, mut web, mut migrate) = (cluster(), user("web"), user("migrate"));
    migrate.task.restart.condition = RestartCondition::None;
    migrate.task.container.image = "crash".into();
    web.task.depends_on.push(model::spec::Dependency {
        service: "migrate".into(),
        condition: model::spec::DependencyCondition::Completed,
        optional: false,
        restart: false,
    });
    let stack = StackSpec {
        namespace: "st".into(),
        services: vec![migrate, web],
        secrets: vec![secret("st_key")],
        ..StackSpec::default()
    };
    let made = deploy_stack(&sim.state, stack, false, sim.now, &mut sim.ids);
    sim.admit(made);
    let made = replace(&mut sim, "st_key", None, Some("new")).unwrap();
    assert!(made.warnings.concat().contains("service migrate keeps"));
    assert!(made.changes.iter().all(|own| own.name != "migrate"));
    sim.run(30);
    let refusal = replace(&mut sim, "st_key", None, Some("new")).unwrap_err();
    assert!(refusal.to_string().contains("migrate, which has failed"));
}

#[test]
fn a_separately_created_secret_stays_one() {
    let mut sim = cluster();
    let made = create_file::<SecretId, true>(&sim.state, secret("st_own"), sim.now, &mut sim.ids);
    sim.admit(made);
    for data in ["one", "two"] {
        let made = replace(&mut sim, "st_own", None, Some(data));
        assert_eq!(sim.admit(made).warnings.concat(), "");
    }
}

#[test]
fn empty_content_an_outdated_version_and_a_value_from_another_source_are_refused() {
    let mut sim = cluster();
    let generated = SecretSpec {
        generated: Some(Default::default()),
        ..secret("st_made")
    };
    for spec in [generated, secret("st_registry-login.r.test")] {
        let made = create_file::<SecretId, true>(&sim.state, spec, sim.now, &mut sim.ids);
        sim.admit(made);
    }
    for (name, version, data, wanted) in [
        ("st_key", None, "", "0 bytes"),
        ("st_key", Some(u64::MAX), "new", "version"),
        ("st_made", None, "new", "--new-secrets"),
        ("st_registry-login.r.test", None, "new", "login --stack"),
    ] {
        let said = replace(&mut sim, name, version, Some(data))
            .unwrap_err()
            .to_string();
        assert!(said.contains(wanted), "{said}");
    }
}
