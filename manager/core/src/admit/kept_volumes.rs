//! Refuses a deploy that would put an empty volume in place of data.

use std::sync::Arc;

use model::object::WorkKind;
use model::spec::{ServiceSpec, StackSpec};
use model::{ServiceId, template};

use super::Refusal;
use super::anonymous_volumes::is_anonymous;
use crate::stacks::remembered_services;
use crate::state::{Kind, State};

/// Checks the services with ordered slots or a namespace, whose volumes have names that a chart may change unnoticed.
pub(super) fn check(state: &State, stack: &StackSpec) -> Result<(), Refusal> {
    let is_checked = |spec: &&ServiceSpec| spec.slots.is_ordered() || !spec.discovery.namespace.is_empty();
    let checked = Vec::from_iter(stack.services.iter().filter(is_checked));
    if stack.starts_empty || checked.is_empty() {
        return Ok(());
    }
    let remembered = remembered_services(state, &stack.namespace);
    let is_dropped = |old: &&Arc<ServiceSpec>| {
        stack.services.iter().all(|new| new.name != old.name)
            && stack.starts.iter().all(|starts| !starts.kept.contains(&old.name))
    };
    let dropped = Vec::from_iter(remembered.iter().filter(is_dropped));
    for new in checked {
        let left = match remembered.iter().find(|old| old.name == new.name) {
            Some(old) => left_behind(state, old, new),
            // The service may have got another name.
            None => dropped.iter().find_map(|old| left_behind(state, old, new)),
        };
        if let Some(left) = left {
            return Err(Refusal::invalid(format!(
                "stack {} was not changed: service {} would start without the data of {left}. Keep the earlier names of the workload and its claims, or repeat `up`, `stack deploy` or `stack follow` with --start-empty, which leaves the data in that volume",
                stack.namespace, new.name
            )));
        }
        if remembered.iter().all(|old| old.name != new.name) {
            check_restored(state, &stack.namespace, new)?;
        }
    }
    Ok(())
}

/// A volume that the files name.
struct NamedVolume<'a> {
    /// The name for the first slot.
    name: String,
    target: &'a str,
    is_of_slot: bool,
}

fn named_volumes(spec: &ServiceSpec) -> Vec<NamedVolume<'_>> {
    let named = spec.task.mounts().filter_map(|mount| {
        let volume = mount.disk_volume().filter(|v| !is_anonymous(v.name))?;
        Some(NamedVolume {
            name: template::volume_name_in(volume.name, ServiceId::NIL, spec, 1)?,
            target: &mount.target,
            is_of_slot: volume.is_named_by_slot(),
        })
    });
    named.collect()
}

fn exists(state: &State, name: &str) -> bool {
    match state.volume(name) {
        Some(volume) => !volume.is_removed(),
        None => state
            .nodes()
            .flat_map(|node| node.description.volumes.iter())
            .any(|(other, _)| other == name),
    }
}

/// Refuses to start a new service with a restored volume beside a missing one. A new cluster does not know the groups of the backups.
fn check_restored(state: &State, stack: &str, new: &ServiceSpec) -> Result<(), Refusal> {
    let volumes = named_volumes(new);
    let names = || volumes.iter().map(|volume| volume.name.as_str());
    let restored = names().find(|name| {
        state.volume(name).is_some_and(|v| {
            let ended = v.upkeep.outcomes.iter().map(|outcome| outcome.kind);
            !v.is_removed()
                && ended
                    .chain(v.upkeep.handover.iter().map(|h| h.kind))
                    .any(|kind| kind == WorkKind::Restore)
        })
    });
    let Some((restored, missing)) = restored.zip(names().find(|name| !exists(state, name))) else {
        return Ok(());
    };
    Err(Refusal::invalid(format!(
        "stack {stack} was not changed: service {} would start with the restored volume {restored} and the empty volume {missing}. Run `rswarm volume restore {missing} ID` with the same ID, --from and --secret, also for its other volumes and slots, or deploy with --start-empty",
        new.name
    )))
}

/// Describes a volume of `old` that `new` replaces with an empty one, or that the slots lose. A change to an existing volume is a choice.
fn left_behind(state: &State, old: &ServiceSpec, new: &ServiceSpec) -> Option<String> {
    let wanted = named_volumes(new);
    let was = named_volumes(old).into_iter().find(|was| {
        let starts_empty = || match wanted.iter().find(|is| is.target == was.target) {
            Some(is) => !exists(state, &is.name),
            None => was.is_of_slot && old.name == new.name,
        };
        // A node may not have reported the volume of a present service yet.
        wanted.iter().all(|is| is.name != was.name)
            && starts_empty()
            && (state.named(Kind::Service, &old.name).is_some() || exists(state, &was.name))
    })?;
    Some(format!(
        "volume {}, which {} had at {}",
        was.name, old.name, was.target
    ))
}
