//! Begins, pauses and ends followings in the log entry of the change that causes it, whatever command has made the change.

use model::audit::Actor;
use model::object::{FOLLOW_IMAGE_LABEL, Follow, Key, Object, RevisionKind, Service};
use model::spec::{ImageId, ImageRef, SOPS_MARK, StackOrigin};

use super::{check_interval, pause_notice, put, write};
use crate::admit::{Admitted, Refusal};
use crate::state::{Kind, State, follow_id, stack_of_service};
use crate::txn::Action;

/// Completes the permitted change of the user `by`. `is_rollback` says that each new spec in it is an earlier one.
///
/// # Errors
/// [`Refusal`] if a service cannot follow its image, or a change by hand has encrypted values.
pub fn add_consequences(
    state: &State,
    mut admitted: Admitted,
    by: &Actor,
    is_rollback: bool,
) -> Result<Admitted, Refusal> {
    let mut more = Admitted::default();
    let actions = &admitted.txn.actions;
    // Only the deploy of a new version writes its record itself.
    let is_by_hand = |is_service: bool, name: &str| {
        let key = Key::Access(follow_id(is_service, name));
        admitted.txn.expect.iter().all(|(written, _)| *written != key)
    };
    // The plan for a commit writes no record, so only its source shows that the files were decrypted.
    let is_decrypted = actions.iter().any(|action| {
        let Action::Put(Object::Stack(stack)) = action else {
            return false;
        };
        let source = stack.history.last().and_then(|revision| revision.source.as_ref());
        source.is_some_and(|source| source.commit().is_some() && !source.is_edited)
    });
    // The next poll of a tag would find the failed image again. A repository goes on with its next commit.
    let is_way_back = actions.iter().any(|action| {
        matches!(action, Action::Put(Object::Stack(stack))
            if stack.results.last().is_some_and(|r| r.kind == RevisionKind::WayBack) && !stack.history.is_empty())
    });
    for action in actions {
        if let Action::Put(object) = action
            && let Some(stack) = object.stack()
            && !is_rollback
            && !is_decrypted
            && is_from_commit(state, stack)
            && is_by_hand(false, stack)
        {
            check_decrypted(state, stack, object)?;
        }
        if let Action::Put(Object::Service(service)) = action {
            if service.spec.labels.contains_key(FOLLOW_IMAGE_LABEL) && is_by_hand(true, &service.spec.name) {
                of_service(state, &mut more, service, by, is_rollback || is_way_back)?;
            }
        } else if let Action::Put(Object::Stack(stack)) = action
            && let Some(follow) = state.follow(false, &stack.name)
            && !follow.has_branches()
            && let Some(revision) = stack.history.last()
            && is_by_hand(false, &stack.name)
        {
            if revision.is_removed && follow.parent.is_some() {
                pause_removed(state, &mut more, follow.clone(), by);
            } else if revision.is_removed {
                end(state, &mut more, follow);
            } else if is_rollback {
                pause(state, &mut more, follow.clone(), by);
            } else if follow.paused.is_empty() {
                let (name, source) = (&stack.name, follow.source());
                more.warnings.push(format!(
                    "stack {name} follows {source}, so the next commit may undo this change"
                ));
            }
        } else if let Action::Delete(key) = action
            && let Some((kind @ (Kind::Service | Kind::Stack), _)) = key.parts()
            && let Some(object) = state.object(*key)
            && let Some(follow) = state.follow(kind == Kind::Service, object.name())
            && !follow.has_branches()
        {
            // A rollback can replace a service by a namesake.
            let is_namesake =
                |a: &Action| matches!(a, Action::Put(Object::Service(s)) if s.spec.name == follow.name);
            if !actions.iter().any(is_namesake) {
                end(state, &mut more, follow);
            }
        }
    }
    admitted.txn.expect.extend(more.txn.expect);
    admitted.txn.actions.extend(more.txn.actions);
    admitted.warnings.extend(more.warnings);
    Ok(admitted)
}

fn is_from_commit(state: &State, stack: &str) -> bool {
    let source = state.stack(stack).and_then(|stack| stack.source());
    state.follow(false, stack).is_some()
        || source.is_some_and(|source| matches!(source.origin, StackOrigin::Commit { .. }))
}

fn has_encrypted_value(object: &Object) -> bool {
    if let Object::Secret(secret) = object {
        String::from_utf8_lossy(&secret.spec.data).contains(SOPS_MARK)
    } else if let Object::Config(config) = object {
        String::from_utf8_lossy(&config.spec.data).contains(SOPS_MARK)
    } else {
        // A variable can stand in any field.
        matches!(object, Object::Service(service) if format!("{:?}", service.spec).contains(SOPS_MARK))
    }
}

/// An `up` in a clone of the repository would replace each password by its encrypted text.
fn check_decrypted(state: &State, stack: &str, object: &Object) -> Result<(), Refusal> {
    if !has_encrypted_value(object)
        || state
            .object(object.key())
            .is_some_and(|old| has_encrypted_value(&old))
    {
        return Ok(());
    }
    Err(Refusal::invalid(format!(
        "stack {stack} was not changed: {} would get a value that SOPS has encrypted, and only the deploy of a commit decrypts it: push the change, or run `sops decrypt` on the files first",
        object.name()
    )))
}

fn end(state: &State, more: &mut Admitted, follow: &Follow) {
    if !follow.is_service() {
        more.warnings.push(format!(
            "{} no longer follows {}",
            follow.subject(),
            follow.source()
        ));
    }
    write(state, more, follow_id(follow.is_service(), &follow.name), None);
}

fn pause(state: &State, more: &mut Admitted, mut follow: Follow, by: &Actor) {
    follow.paused = format!("after a rollback by {:.128}", by.name);
    // A version without a time was rolled back. It stays in the record, so that no poll deploys it again.
    follow.deployed_at = None;
    more.warnings.push(pause_notice(&follow));
    put(state, more, follow);
}

/// The stack of a branch keeps its name and its volumes, and returns at the end of the pause.
fn pause_removed(state: &State, more: &mut Admitted, mut follow: Follow, by: &Actor) {
    follow.paused = format!("after its removal by {:.128}", by.name);
    (follow.deployed, follow.specs, follow.deployed_at) = (String::new(), String::new(), None);
    more.warnings.push(pause_notice(&follow));
    put(state, more, follow);
}

/// The user who chooses the image or the interval of a service lends their rights.
fn of_service(
    state: &State,
    more: &mut Admitted,
    service: &Service,
    by: &Actor,
    is_rollback: bool,
) -> Result<(), Refusal> {
    let (name, image) = (&service.spec.name, &service.spec.task.container.image);
    let label = service.spec.labels.get(FOLLOW_IMAGE_LABEL);
    let old = state.service(service.id).map(|old| &old.spec);
    if old
        .is_some_and(|old| old.labels.get(FOLLOW_IMAGE_LABEL) == label && old.task.container.image == *image)
    {
        return Ok(());
    }
    let no = |why: &str| Refusal::invalid(format!("service {name} cannot follow its image: {why}"));
    let interval = label
        .and_then(|text| model::units::parse_duration(text).ok())
        .unwrap_or_default();
    check_interval(interval).map_err(no)?;
    let parts = ImageRef::parse(image);
    if image.parse::<ImageId>().is_ok() || parts.tag.is_none() && parts.digest.is_some() {
        return Err(no("the image has no tag: write it as NAME:TAG"));
    }
    let had_label = old.is_some_and(|old| old.labels.contains_key(FOLLOW_IMAGE_LABEL));
    let known = state.follow(true, name).filter(|_| had_label);
    let follow = Follow {
        name: name.clone(),
        stack: stack_of_service(service).map(str::to_owned),
        image: image.clone(),
        interval,
        owner: known
            .filter(|_| is_rollback)
            .map_or(by, |known| &known.owner)
            .clone(),
        ..known.cloned().unwrap_or_default()
    };
    if is_rollback {
        pause(state, more, follow, by);
    } else {
        put(state, more, follow);
    }
    Ok(())
}
