//! Gives a secret or config new content without a deploy, together with the services of its stack that use it.

use model::access::{Rights, Role};
use model::ids::IdSource;
use model::object::{Key, Object, Service};
use model::spec::{FileSpec, LOGIN_PREFIX, Reading, SecretSpec, ServiceSpec, UNLOADED_LABEL};
use model::{ConfigId, SecretId, Timestamp};

use super::secrets_and_configs::deploy;
use super::stack::with_files_by_name;
use super::{Admitted, Refusal, check_version, dependencies, manual_files, route, service};
use crate::network::routes::authorities;
use crate::orchestrate::copied_mounts::REPLACED_LABEL;
use crate::orchestrate::is_paused_by_failure;
use crate::state::migrations::{interrupted_migrations, runs_once};
use crate::state::{Kind, Scratch, State, references_of_service, stack_of_service};
use crate::txn::{StackChange, StackVerdict};

/// A request for new content.
pub struct FileReplacement<'a> {
    /// [`Kind::Secret`] or [`Kind::Config`].
    pub kind: Kind,
    /// Its name or ID.
    pub reference: &'a str,
    /// The version that the user has seen.
    pub version: Option<u64>,
    /// Absent: the result has no transaction, and only tells what new content would do.
    pub data: Option<&'a [u8]>,
    /// The rights of the user. The result names no service that they hide.
    pub rights: &'a Rights,
    /// Adds to a changed spec what each update by this user adds.
    pub confine: &'a dyn Fn(&mut ServiceSpec) -> Result<(), Refusal>,
}

/// Makes a new version of a secret or config. [`Admitted::changes`] has the services to wait for: also those that have the content already, because their rollout may have failed.
///
/// # Errors
/// [`Refusal`] if the content is not valid or has another source, or if a service cannot change. Then nothing changes.
pub fn replace_file(
    state: &State,
    request: &FileReplacement<'_>,
    now: Timestamp,
    ids: &mut dyn IdSource,
) -> Result<Admitted, Refusal> {
    let (kind, reference) = (request.kind, request.reference);
    let old = state.object(state.find(kind, reference)?);
    let old = old.ok_or_else(|| Refusal::gone(kind, reference))?;
    check_version(kind, old.name(), request.version, old.meta().version)?;
    let what = format!("{} {}", kind.as_str(), old.name());
    if let Some(why) = obstacle(state, &old, request.data) {
        return Err(Refusal::invalid(format!(
            "{what} cannot be replaced, because {why}"
        )));
    }
    if let Some(stack) = old.stack() {
        super::generated_secrets::check_no_restore(state, stack)?;
    }
    let (mut scratch, mut warnings) = (Scratch::new(state), Vec::new());
    let record = declaring_stack(state, &old).and_then(|name| state.stack(name));
    let is_of_project = record.is_some_and(|stack| stack.reading() == Reading::Compose);
    let (new, _) = if let Object::Secret(file) = &old {
        deploy::<SecretId, true>(
            &mut scratch,
            with_data(&file.spec, request.data, is_of_project),
            now,
            ids,
        )?
    } else if let Object::Config(file) = &old {
        deploy::<ConfigId, false>(
            &mut scratch,
            with_data(&file.spec, request.data, is_of_project),
            now,
            ids,
        )?
    } else {
        return Err(Refusal::invalid("only a secret or a config can be replaced"));
    };
    if let Some(stack) = declaring_stack(state, &old) {
        warnings.push(format!(
            "change {what} in the files of stack {stack} too: their next deploy or a rollback brings the earlier content back"
        ));
    } else if new != old.key() {
        manual_files::record(&mut scratch, new);
    }
    let changes = update_users(state, &mut scratch, request, (&old, new), now, &mut warnings)?;
    // Only now, because hooks restart with their dependencies in a change that has a cause.
    scratch.occasion.cause = Some(crate::state::returning_files::replacement_cause(kind));
    let mut admitted = Admitted::new(scratch, vec![old.key()]);
    warnings.extend(interrupted_migrations(state, &admitted.txn));
    if request.data.is_none() {
        admitted = Admitted::new(Scratch::new(state), vec![old.key()]);
    }
    let admitted = Admitted {
        warnings,
        changes,
        ..admitted
    };
    Ok(super::copied_files::keep_named_copies(
        state,
        request.rights,
        admitted,
    ))
}

/// The spec with `data`; without it, with any other content.
fn with_data<const IS_SECRET: bool>(
    old: &FileSpec<IS_SECRET>,
    data: Option<&[u8]>,
    is_of_project: bool,
) -> FileSpec<IS_SECRET> {
    let other: &[u8] = if old.data == b"?" { b"!" } else { b"?" };
    let mut labels = old.labels.clone();
    if is_of_project {
        labels.remove(UNLOADED_LABEL);
        labels.insert(REPLACED_LABEL.to_owned(), "true".to_owned());
    }
    FileSpec {
        labels,
        data: data.unwrap_or(other).to_vec(),
        ..old.clone()
    }
}

/// The stack whose files define a secret or config; absent: a command has created it.
fn declaring_stack<'a>(state: &State, file: &'a Object) -> Option<&'a str> {
    let name = file.stack()?;
    let is_manual = state
        .stack(name)
        .is_some_and(|stack| stack.manual_files.contains(&file.key()));
    (!is_manual).then_some(name)
}

/// Why a secret or config cannot get this content, and the way out.
fn obstacle(state: &State, file: &Object, data: Option<&[u8]>) -> Option<String> {
    if file.is_earlier() {
        return Some("this ID is that of an earlier version: give its name".into());
    }
    if data.is_some_and(<[u8]>::is_empty) {
        return Some("the new content has 0 bytes: give it a value".into());
    }
    if let Object::Secret(secret) = file
        && let Some(why) = obstacle_of_secret(state, &secret.spec)
    {
        return Some(why.into());
    }
    let follow = state.follow(false, declaring_stack(state, file)?)?;
    // No commit can renew the key with which it is fetched.
    (!state.is_secret_of_follow(file.name())).then(|| {
        format!(
            "the next commit would undo that: change it in {}",
            follow.source()
        )
    })
}

fn obstacle_of_secret(state: &State, secret: &SecretSpec) -> Option<&'static str> {
    let mut mounts = state.services().flat_map(|s| s.spec.task.mounts());
    let opens_backups = mounts.any(|m| {
        m.protection()
            .and_then(|p| p.backup)
            .is_some_and(|b| b.secret == secret.name)
    }) || state
        .volumes()
        .any(|v| v.backup().is_some_and(|b| b.secret == secret.name));
    if secret.generated.is_some() {
        Some("it was generated, and data may need its value: deploy its stack with --new-secrets=NAME")
    } else if secret.driver.is_some() {
        Some("a driver fetches its value: change the value at its source")
    } else if secret.name.contains(LOGIN_PREFIX) {
        Some(
            "it is the login for a registry: use `rswarm login --stack STACK`, or deploy with --with-registry-auth",
        )
    } else if opens_backups {
        Some(
            "it has the password of backups, which would be lost: create another secret, and name it as backup.secret of the volume",
        )
    } else {
        None
    }
}

/// Why a service keeps its version of a file of `stack`, and how it gets the new one.
fn reason_to_keep(state: &State, user: &Service, stack: Option<&str>) -> Option<&'static str> {
    if stack_of_service(user) != stack {
        Some(
            "they are not in the same stack: deploy its stack, or remove and add the file with `rswarm service update`",
        )
    } else if runs_once(state, user) {
        Some("an update would run this job again: its next deploy updates it")
    } else if user.rollout_waits() && !is_paused_by_failure(user) {
        Some("its rollout waits for you: end the rollout, and replace the content again")
    } else {
        None
    }
}

/// Gives the version `new` to the services that have another one. After a rollback, that need not be `old`.
fn update_users(
    state: &State,
    scratch: &mut Scratch,
    request: &FileReplacement<'_>,
    (old, new): (&Object, Key),
    now: Timestamp,
    warnings: &mut Vec<String>,
) -> Result<Vec<StackChange>, Refusal> {
    let versions = state
        .objects_of(request.kind)
        .filter(|o| o.name() == old.name() && o.stack() == old.stack());
    let outdated = Vec::from_iter(versions.map(|o| o.key()).filter(|key| *key != new));
    let is_seen = |user: &Service| request.rights.has(Role::Read, stack_of_service(user));
    let (file, mut updated, mut unchanged) = (old.name(), Vec::new(), Vec::new());
    for user in state.services() {
        let name = if is_seen(user) {
            user.spec.name.as_str()
        } else {
            "(hidden)"
        };
        if authorities::replaced(state, scratch, &user.spec).next().is_some() {
            return Err(Refusal::not_now(format!(
                "secret {file} cannot be replaced, because the routes of service {name} would distrust its running tasks at once: deploy that service first"
            )));
        }
        let kept = reason_to_keep(state, user, old.stack());
        if !references_of_service(&user.spec).any(|key| outdated.contains(&key)) {
            if kept.is_none() && references_of_service(&user.spec).any(|key| key == new) {
                unchanged.push(user.id);
            }
            continue;
        }
        if let Some(why) = kept {
            warnings.push(format!(
                "service {name} keeps the earlier content of {file}, because {why}"
            ));
            continue;
        }
        let mut spec = with_files_by_name(&user.spec, |key| outdated.contains(&key));
        (request.confine)(&mut spec)?;
        // As at a restart: a new user namespace could fail, and leave the service with a leaked value.
        spec.task.own_users = user.spec.task.own_users;
        service::change(scratch, user.id, spec, now, warnings)?;
        updated.push(user.id);
    }
    super::placement::check(state, scratch, &updated)?;
    route::check(state, scratch, &updated, warnings)?;
    let dependents = dependencies::restart_dependents(state, scratch, updated.clone(), &[], now, warnings)?;
    for id in &updated {
        super::switch::check_dependencies(state, scratch, *id)?;
    }
    updated.extend(dependents);
    unchanged.retain(|id| !updated.contains(id));
    let all = updated
        .iter()
        .chain(&unchanged)
        .filter_map(|id| state.service(*id));
    let changes = all.filter(|user| is_seen(user)).map(|user| StackChange {
        key: Key::Service(user.id),
        name: user.spec.name.clone(),
        verdict: StackVerdict::of_existing(unchanged.contains(&user.id)),
    });
    Ok(changes.collect())
}

#[cfg(test)]
mod tests {
    use model::spec::{
        Dependency, DependencyCondition, FileTarget, Labels, RestartCondition, STACK_LABEL, SecretRef,
        ServiceMode, StackSpec,
    };

    use super::*;
    use crate::admit::{create_file, create_service, deploy_stack, rollback_service};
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
    fn a_replacement_and_its_rollback_warn_of_a_migration_that_loses_its_database() {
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
        let replaced = replace(&mut sim, "st_key", None, Some("new")).unwrap();
        assert!(replaced.warnings.concat().contains("migrate has not finished"));
        sim.admit(Ok(replaced));
        sim.run(60);
        let back = rollback_service(&sim.state, "db", None, None, sim.now).unwrap();
        assert!(back.warnings.concat().contains("migrate has not finished"));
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
            let user = service::named(&sim.state, name, None).unwrap();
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
    fn the_status_of_an_automatic_rollback_names_the_replaced_content() {
        let mut sim = cluster();
        let made = replace(&mut sim, "st_key", None, Some("new"));
        sim.admit(made);
        let id = service::named(&sim.state, "web", None).unwrap().id;
        let mut scratch = Scratch::new(&sim.state);
        crate::orchestrate::revision::roll_back(
            &mut scratch,
            id,
            None,
            sim.now,
            "failed",
            "automatic rollback",
        );
        let status = scratch.service(id).unwrap().update.as_ref().unwrap();
        assert!(status.message.contains("st_key that was replaced"), "{status:?}");
    }

    #[test]
    fn a_deploy_or_rollback_warns_only_of_the_replaced_content() {
        let mut sim = cluster();
        let made = replace(&mut sim, "st_key", None, Some("new"));
        sim.admit(made);
        sim.run(30);
        let back = crate::admit::rollback_stack(&sim.state, "st", None, sim.now, &mut sim.ids);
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
}
