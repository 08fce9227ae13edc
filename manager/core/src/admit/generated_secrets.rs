//! Keeps the values of generated secrets across deploys and rollbacks.

use std::sync::Arc;

use model::object::Stack;
use model::spec::{
    CERTIFIED_LABEL, GENERATED_LABEL, Generated, Mount, MountKind, RANDOM_PARTS_LABEL, RandomParts,
    STACK_LABEL, SecretSpec, ServiceSpec, StackSpec,
};

use super::Refusal;
use crate::stacks;
use crate::stacks::generated::{self, OUTSIDE_DATA_LABEL};
use crate::state::State;

/// Whether a mount has data that `down -v` leaves.
fn outlives_stack(mount: &Mount) -> bool {
    let is_external = matches!(&mount.kind, MountKind::Volume { name, labels, .. } if !name.is_empty() && !labels.contains_key(STACK_LABEL));
    !mount.read_only && (is_external || mount.node_path().is_some())
}

/// The name of a generated secret with another value, which a service with data drops while it gets `secret`.
fn replaced_secret(
    state: &State,
    stack: &str,
    secret: &SecretSpec,
    old: &[Arc<ServiceSpec>],
    new: &[ServiceSpec],
) -> Option<String> {
    let uses = |spec: &ServiceSpec, name: &str| spec.task.secrets().any(|used| used.name == name);
    let has_data = |mount: &Mount| mount.disk_volume().is_some() || outlives_stack(mount);
    let mut dropped = Vec::new();
    for new in new
        .iter()
        .filter(|new| uses(new, &secret.name) && new.task.mounts().any(has_data))
    {
        let had = old
            .iter()
            .filter(|old| old.name == new.name)
            .flat_map(|old| old.task.secrets());
        dropped.extend(
            had.filter(|was| !uses(new, &was.name))
                .filter_map(|was| generated::last_version(state, stack, &was.name))
                .filter(|was| was.spec.labels.contains_key(GENERATED_LABEL)),
        );
    }
    let first = dropped.first()?;
    dropped
        .iter()
        .all(|was| was.spec.data != secret.data)
        .then(|| first.spec.name.clone())
}

/// Whether the stored value lacks a change that the user has made beside the random parts.
fn is_outdated(last: &SecretSpec, new: &SecretSpec) -> bool {
    let names = last
        .labels
        .get(CERTIFIED_LABEL)
        .zip(new.labels.get(CERTIFIED_LABEL));
    let differs = |parts: RandomParts| parts.split(&last.data).0 != parts.split(&new.data).0;
    names.is_some_and(|(was, is)| was != is)
        || (!last.data.is_empty() && RandomParts::of(&new.labels).is_some_and(differs))
}

/// Refuses to drop a change of the user. Returns what [`Generated::Renew`] means in this deploy.
fn check_outdated(state: &State, stack: &StackSpec, has_past: bool) -> Result<Generated, Refusal> {
    let name = &stack.namespace;
    let outdated = |wish: Generated| {
        let found = stack.secrets.iter().filter(|spec| {
            Generated::of(&spec.labels) == Some(wish)
                && generated::last_version(state, name, &spec.name).is_some_and(|last| {
                    (has_past || last.spec.labels.contains_key(OUTSIDE_DATA_LABEL))
                        && is_outdated(&last.spec, spec)
                })
        });
        Vec::from_iter(found.map(|spec| spec.name.as_str()))
    };
    let kept = outdated(Generated::Keep);
    if !kept.is_empty() {
        return Err(Refusal::invalid(format!(
            "stack {name} was not changed: the secrets {:.1000} have changed, but they also have generated parts, and a database would refuse a new password. Set those parts in the values of the chart, or replace them with --new-secrets=NAME (for a certificate, name its whole Secret), or drop the change with --keep-secrets",
            kept.join(", ")
        )));
    }
    Ok(if outdated(Generated::Renew).is_empty() {
        Generated::Keep
    } else {
        Generated::Replace
    })
}

/// Gives the generated secrets of a request the values that the stack has. Returns warnings.
pub(super) fn keep_secrets(state: &State, stack: &mut StackSpec) -> Result<Vec<String>, Refusal> {
    if stack
        .secrets
        .iter()
        .all(|spec| Generated::of(&spec.labels).is_none())
    {
        return Ok(Vec::new());
    }
    let name = &stack.namespace;
    let services = stacks::remembered_services(state, name);
    let mut mounts = services
        .iter()
        .map(|spec| &**spec)
        .chain(&stack.services)
        .flat_map(|spec| spec.task.mounts());
    let has_outside_data = mounts.any(outlives_stack);
    let has_past = state.has_stack(name) || generated::has_volumes(state, name);
    let renewal = check_outdated(state, stack, has_past || has_outside_data)?;
    let (mut kept, mut new, mut doubtful) = (Vec::new(), Vec::new(), Vec::new());
    for spec in &mut stack.secrets {
        let Some(wish) = Generated::of(&spec.labels) else {
            continue;
        };
        let wish = if wish == Generated::Renew { renewal } else { wish };
        spec.labels.remove(RANDOM_PARTS_LABEL);
        spec.labels
            .insert(GENERATED_LABEL.into(), Generated::Keep.as_str().into());
        let last = generated::last_version(state, name, &spec.name);
        let was_outside = last
            .as_ref()
            .is_some_and(|last| last.spec.labels.contains_key(OUTSIDE_DATA_LABEL));
        let is_outside = has_outside_data || was_outside;
        if is_outside {
            spec.labels.insert(OUTSIDE_DATA_LABEL.into(), "true".into());
        }
        if !(has_past || (is_outside && last.is_some())) {
            continue;
        }
        if last.is_none()
            && wish != Generated::Replace
            && let Some(was) = replaced_secret(state, name, spec, &services, &stack.services)
        {
            return Err(Refusal::invalid(format!(
                "stack {name} was not changed: the generated secret {0} would replace {was}, and a database would refuse a new password. Set the old name or the old password in the values of the chart, or add --new-secrets={0}",
                spec.name
            )));
        }
        match (wish, last) {
            (_, Some(last)) if last.spec.data == spec.data => {}
            (Generated::Keep, Some(last)) if !last.spec.data.is_empty() => {
                spec.data.clone_from(&last.spec.data);
                if let Some(names) = last.spec.labels.get(CERTIFIED_LABEL) {
                    spec.labels.insert(CERTIFIED_LABEL.into(), names.clone());
                }
                kept.push(spec.name.clone());
            }
            (Generated::Keep, _) => new.push(spec.name.clone()),
            (Generated::Ask, Some(_)) => doubtful.push(spec.name.clone()),
            (Generated::Ask, None) | (Generated::Replace | Generated::Renew, _) => {}
        }
    }
    if !doubtful.is_empty() {
        return Err(Refusal::invalid(format!(
            "stack {name} was not changed: Helm may have made up the new values of the secrets {:.1000}, and a database would refuse a new password. Add --keep-secrets or --new-secrets, or deploy the folder of the chart with fixed values for them",
            doubtful.join(", ")
        )));
    }
    let told = [
        (kept, "keep their values (--new-secrets=NAME replaces one)"),
        (
            new,
            "are new, and may not fit the data and the other secrets that the stack has",
        ),
    ];
    let told = told.iter().filter(|(names, _)| !names.is_empty());
    Ok(told
        .map(|(names, what)| format!("these generated secrets {what}: {:.1000}", names.join(", ")))
        .collect())
}

/// Keeps a rollback from replacing generated secrets, because the data does not go back. Returns a warning.
///
/// A value that the user has set since does go back, and so does one that the last change has replaced, if only that change is undone.
/// Neither does after a removal of the stack, whose data may have been set up again, or after a restore of generated secrets.
pub(super) fn keep_secrets_in_rollback(
    state: &State,
    stack: &mut StackSpec,
    record: &Stack,
    number: u64,
) -> Option<String> {
    let was_removed = record.history.iter().any(|r| r.number > number && r.is_removed);
    let was_restored = generated::of_stack(state, &stack.namespace)
        .iter()
        .any(|s| s.spec.labels.contains_key(stacks::restore_marks::RESTORED));
    let is_undo = !was_removed && !was_restored && record.previous().is_some_and(|r| r.number == number);
    let mut differing = Vec::new();
    for spec in &mut stack.secrets {
        let Some(last) = generated::last_version(state, &stack.namespace, &spec.name) else {
            continue;
        };
        if last.spec.labels.contains_key(GENERATED_LABEL)
            || (was_removed && spec.labels.contains_key(GENERATED_LABEL))
        {
            let differs = last.spec.data != spec.data;
            differing.extend(differs.then(|| spec.name.clone()));
            if !(is_undo && differs) {
                *spec = (*last.spec).clone();
            }
        }
    }
    let fate = if is_undo {
        "get their earlier values back (if a database already has the new ones, roll back once more)"
    } else {
        "keep their present values, because a rollback does not change data"
    };
    (!differing.is_empty()).then(|| format!("these generated secrets {fate}: {:.1000}", differing.join(", ")))
}

/// Refuses to give services the values that a restore is about to replace.
pub(super) fn check_no_restore(state: &State, stack: &str) -> Result<(), Refusal> {
    match stacks::restore_marks::awaited(state, stack).first() {
        None => Ok(()),
        Some(secret) => Err(Refusal::not_now(format!(
            "stack {stack} was not changed: the restore of a volume is bringing back its secret {}. Try again when `rswarm volume ls --cluster` shows that it has ended",
            secret.spec.name
        ))),
    }
}
