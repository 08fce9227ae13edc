//! Gives a secret or config new content without a deploy, together with the services of its stack that use it.

use std::sync::Arc;

use model::access::{Rights, Role};
use model::ids::IdSource;
use model::object::{Key, Object, Service};
use model::spec::{FileSpec, LOGIN_PREFIX, Reading, SecretSpec, ServiceSpec, TaskSpec, UNLOADED_LABEL};
use model::{ConfigId, SecretId, Timestamp};

use crate::admit::files::secrets_and_configs::deploy;
use crate::admit::files::secrets_and_configs::with_files_by_name;
use crate::admit::files::{generated_secrets, manual_files};
use crate::admit::service::{dependencies, placement, switch};
use crate::admit::validate::check_version;
use crate::admit::{route, service};
use crate::decision::{Admitted, Refusal};
use crate::network::routes::authorities;
use crate::orchestrate::copied_mounts::REPLACED_LABEL;
use crate::orchestrate::is_paused_by_failure;
use crate::state::migrations::runs_once;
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
        generated_secrets::check_no_restore(state, stack)?;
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
            "change {what} in the files of stack {stack} too, and deploy them: until then no edit of its file reaches a container, and a deploy or a rollback can bring the earlier content back"
        ));
    } else if new != old.key() {
        manual_files::record(&mut scratch, new);
    }
    let changes = update_users(state, &mut scratch, request, (&old, new), now, &mut warnings)?;
    if new == old.key() && changes.iter().all(|own| own.verdict == StackVerdict::Unchanged) {
        warnings.insert(0, format!("{what} had this content already, so no task restarts"));
    }
    // Only now, because hooks restart with their dependencies in a change that has a cause.
    scratch.occasion.cause = Some(crate::state::returning_files::replacement_cause(kind));
    if request.data.is_none() {
        scratch = Scratch::new(state);
    }
    Ok(Admitted {
        warnings,
        changes,
        ..Admitted::new(scratch, vec![old.key()])
    })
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

fn use_version(task: &mut TaskSpec, name: &str, version: Key) {
    if let Key::Secret(id) = version {
        (task.secrets_mut().filter(|own| own.name == name)).for_each(|own| own.id = id);
    } else if let Key::Config(id) = version {
        (task.configs_mut().filter(|own| own.name == name)).for_each(|own| own.id = id);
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
            let has_login =
                request.kind == Kind::Secret && user.spec.secrets_with_users().any(|own| own == file);
            if kept.is_none() && (has_login || references_of_service(&user.spec).any(|key| key == new)) {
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
        // The user corrects the project's file too, so a rollback of the replacement must hold against this version.
        scratch.edit_service(user.id, |s| {
            if let Some(named) = &mut s.named_copies {
                use_version(&mut Arc::make_mut(named).task, file, new);
            }
        });
        updated.push(user.id);
    }
    placement::check(state, scratch, &updated)?;
    route::check(state, scratch, &updated, warnings)?;
    let dependents = dependencies::restart_dependents(state, scratch, updated.clone(), &[], now, warnings)?;
    for id in &updated {
        switch::check_dependencies(state, scratch, *id)?;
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
