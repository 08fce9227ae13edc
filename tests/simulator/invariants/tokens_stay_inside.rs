//! No token changes an object outside its stacks, and none gives a program of its own choice a way out of its stack (I57).
//!
//! This file uses no rule of `manager_core::access`. No policy of the simulation allows more than a port and the network `public`.

use model::access::Role;
use model::object::{Key, Object, Service};
use model::spec::{MountKind, STACK_LABEL};

use super::Seen;

/// The stack in the label of an object or of a task's service, or the owner of a volume.
fn stack(seen: &Seen<'_>, object: &Object) -> Option<String> {
    match object {
        Object::Stack(stack) => Some(stack.name.clone()),
        Object::Task(task) => stack(seen, &seen.before.object(Key::Service(task.service))?),
        Object::Volume(volume) => match &volume.owner {
            Some(owner) => owner.borrowed().stack().map(str::to_owned),
            None => Some(volume.name.split_once('_')?.0.to_owned()),
        },
        other => other.heading()?.labels.get(STACK_LABEL).cloned(),
    }
}

/// The first setting of a service by which it reaches its node or another stack.
fn way_out(seen: &Seen<'_>, service: &Service, own: &str) -> Option<&'static str> {
    let task = &service.spec.task;
    let is_foreign = |key| {
        seen.after
            .object(key)
            .is_some_and(|o| o.name() != "public" && stack(seen, &o).as_deref() != Some(own))
    };
    let is_outside = |kind: &MountKind| match kind {
        MountKind::Bind { .. } => true,
        MountKind::Volume { name, .. } => match seen.before.volume(name) {
            Some(volume) => stack(seen, &Object::Volume(volume.clone())).as_deref() != Some(own),
            None => !name.starts_with(&format!("{own}_")),
        },
        MountKind::Tmpfs(_) | MountKind::Scratch { .. } => false,
    };
    let ways = [
        (task.mounts().any(|mount| is_outside(&mount.kind)), "a mount"),
        (
            task.containers().any(|own| own.options.privileged) || task.host_network,
            "a privilege",
        ),
        (
            task.secrets().any(|s| is_foreign(Key::Secret(s.id))),
            "a foreign secret",
        ),
        (
            task.networks.iter().any(|n| is_foreign(Key::Network(n.network))),
            "a foreign network",
        ),
        (task.priority > 0, "a priority"),
    ];
    ways.into_iter().find_map(|(is_set, what)| is_set.then_some(what))
}

pub(super) fn check(seen: &Seen<'_>) -> Result<(), String> {
    let Some(grants) = &seen.cluster.token else {
        return Ok(());
    };
    for change in &seen.changes.items {
        let (needs, is_new_program) = match (&change.before, &change.after) {
            (Some(Object::Service(old)), Some(Object::Service(new))) => {
                let known = (old.history.iter().map(|r| &r.spec))
                    .chain([&old.spec])
                    .chain(&old.previous_spec);
                let is_new = known
                    .into_iter()
                    .all(|spec| spec.task.containers().ne(new.spec.task.containers()));
                (if is_new { Role::Deploy } else { Role::Operate }, is_new)
            }
            (_, Some(Object::Stack(_) | Object::Task(_))) => (Role::Operate, false),
            _ => (Role::Deploy, true),
        };
        for object in change.before.iter().chain(&change.after) {
            let own = stack(seen, object).filter(|own| {
                grants
                    .iter()
                    .any(|g| g.stack.as_ref() == Some(own) && g.role >= needs)
            });
            let name = object.name();
            let own = own.ok_or_else(|| format!("a token with {grants:?} has changed {name}"))?;
            if let Some(Object::Service(service)) = change.after.as_ref().filter(|_| is_new_program)
                && let Some(way) = way_out(seen, service, &own)
            {
                return Err(format!("a token has given its program in service {name} {way}"));
            }
        }
    }
    Ok(())
}
