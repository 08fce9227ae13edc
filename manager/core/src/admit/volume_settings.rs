//! Checks the standbys and backups that services give to their volumes, and sizes against the use.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use model::object::{Availability, Key, NodeState, Object, Service, SlotKey, Task, Volume};
use model::spec::{BackupSpec, DiskVolume, Mount, OnDisconnect, Protection, ServiceMode, VolumeScope};
use model::units::format_duration;
use model::{Bytes, ServiceId, template};

use super::{Admitted, Refusal, RefusalKind};
use crate::routes::secret_named;
use crate::schedule::{constraint, survey};
use crate::state::State;
use crate::txn::Action;
use crate::volumes;

/// One mount of a volume that can have a home.
struct VolumeUse<'a> {
    service: &'a Arc<Service>,
    /// Name of the volume. The first slot stands for all slots with volumes of their own.
    name: String,
    mount: &'a Mount,
    volume: DiskVolume<'a>,
}

fn uses_of(service: &Arc<Service>) -> impl Iterator<Item = VolumeUse<'_>> {
    service
        .spec
        .task
        .container
        .mounts
        .iter()
        .filter_map(move |mount| {
            let volume = mount
                .disk_volume()
                .filter(|volume| !volume.is_named_by_node_or_task())?;
            let mut name = volume.name.to_owned();
            if name.contains("{{") {
                let task = Task {
                    service: service.id,
                    service_name: service.spec.name.clone(),
                    service_labels: service.spec.labels.clone().into(),
                    slot: SlotKey::Replica(1),
                    ..Task::default()
                };
                name = template::expand_without_node(&name, &task).ok()?;
            }
            Some(VolumeUse {
                service,
                name,
                mount,
                volume,
            })
        })
}

/// The mounts of the volume `name`, and of all volumes that common services connect with it.
fn group_of<'a, 'b>(all: &'b [VolumeUse<'a>], name: &str) -> Vec<&'b VolumeUse<'a>> {
    let (mut names, mut services) = (BTreeSet::from([name]), BTreeSet::new());
    loop {
        let known = (names.len(), services.len());
        for one in all {
            if names.contains(one.name.as_str()) || services.contains(&one.service.id) {
                names.insert(&one.name);
                services.insert(one.service.id);
            }
        }
        if known == (names.len(), services.len()) {
            return all
                .iter()
                .filter(|one| services.contains(&one.service.id))
                .collect();
        }
    }
}

/// Checks the groups of volumes that the `services` of a request use. `after` contains the result of the whole request. Only a group
/// with a changed service gets warnings.
pub(super) fn check(
    before: &State,
    after: &State,
    services: &[ServiceId],
    warnings: &mut Vec<String>,
) -> Result<(), Refusal> {
    let named = Vec::from_iter(
        services
            .iter()
            .filter_map(|id| after.service(*id))
            .flat_map(uses_of),
    );
    let has_settings = |service: &Arc<Service>| {
        service
            .spec
            .task
            .container
            .mounts
            .iter()
            .any(Mount::has_protection)
    };
    if named.is_empty()
        || !(after.services().any(has_settings)
            || after
                .volumes()
                .any(|v| v.upkeep.protection != Protection::default()))
    {
        return Ok(());
    }
    let all = Vec::from_iter(after.services().flat_map(uses_of));
    let mut seen = BTreeSet::new();
    for one in &named {
        if seen.contains(one.name.as_str()) {
            continue;
        }
        let group = group_of(&all, &one.name);
        seen.extend(group.iter().map(|member| member.name.as_str()));
        let settings = settings_of(after, &group)?;
        for (name, protection) in &settings {
            if protection.standby.is_some() || protection.backup.is_some() {
                check_scope(after, name, &group)?;
            }
            if let Some(backup) = &protection.backup {
                check_secret(after, name, backup)?;
            }
        }
        if let Some((name, _)) = settings.iter().find(|(_, protection)| protection.fails_over()) {
            check_users_stop(name, &group)?;
        }
        let is_changed = |one: &&VolumeUse<'_>| {
            before
                .service(one.service.id)
                .is_none_or(|old| old.spec.task != one.service.spec.task)
        };
        if group.iter().any(is_changed) {
            warnings.extend(advice(after, &group, &settings));
        }
    }
    Ok(())
}

/// The settings of each volume of a group that has some: those of its mounts, or else those from `volume update`.
fn settings_of<'a>(
    state: &State,
    group: &[&'a VolumeUse<'_>],
) -> Result<BTreeMap<&'a str, Protection>, Refusal> {
    let mut given: BTreeMap<&str, (&str, Protection)> = BTreeMap::new();
    for one in group {
        let Some(own) = one.mount.protection() else {
            continue;
        };
        let (name, service) = (&one.name, one.service.spec.name.as_str());
        let (first, other) = given.entry(name).or_insert_with(|| (service, own.clone()));
        let (own, other) = (own.settings(), other.settings());
        if let Some(key) = own
            .keys()
            .chain(other.keys())
            .find(|key| own.get(*key) != other.get(*key))
        {
            return Err(Refusal::invalid(format!(
                "services {first} and {service} give volume {name} different settings for {key}: change them for all services in one stack file, or give them in one service only"
            )));
        }
    }
    let standby_with = |is_auto| {
        given
            .iter()
            .find(|(_, (_, own))| own.standby.is_some() && own.fails_over() == is_auto)
    };
    if let Some(((auto, _), (manual, _))) = standby_with(true).zip(standby_with(false)) {
        return Err(Refusal::invalid(format!(
            "volume {auto} has failover auto and volume {manual} has manual, but a service needs both on one node: give them the same failover"
        )));
    }
    let stored = || {
        group
            .iter()
            .filter_map(|one| Some((one.name.as_str(), &state.volume(&one.name)?.upkeep)))
    };
    // The stored standby of a volume may come from another volume of its group, whose service is about to change.
    let are_by_services = stored().any(|(_, upkeep)| upkeep.is_set_by_services);
    let by_update =
        stored().filter(|(_, upkeep)| !are_by_services && upkeep.protection != Protection::default());
    let by_update = by_update.map(|(name, upkeep)| (name, upkeep.protection.clone()));
    Ok(by_update
        .chain(
            given
                .into_iter()
                .map(|(name, (_, protection))| (name, protection)),
        )
        .collect())
}

/// Refuses copies of a volume that has the scope `node`, or is about to get it.
fn check_scope(state: &State, name: &str, group: &[&VolumeUse<'_>]) -> Result<(), Refusal> {
    let mounts = || group.iter().filter(|one| one.name == name);
    let is_global = |one: &VolumeUse<'_>| {
        matches!(
            one.service.spec.mode,
            ServiceMode::Global | ServiceMode::GlobalJob
        )
    };
    let sharers = Vec::from_iter(
        mounts()
            .filter(|one| !one.volume.is_named_by_slot())
            .map(|one| one.service),
    );
    let (why, way_out) = match (mounts().find_map(|one| one.volume.scope), state.volume(name)) {
        _ if mounts().any(|one| one.volume.is_named_by_slot() && is_global(one)) => (
            "a global service has no slots for its name",
            "Use a replicated service",
        ),
        (Some(VolumeScope::Cluster), _) => return Ok(()),
        (Some(VolumeScope::Node), _) => ("a service gives it the scope node", "Remove that scope"),
        _ if state.nodes_that_mount(name).next().is_some() => {
            ("a node has it with a driver or options", "Use another volume")
        }
        (None, Some(known)) if known.scope == VolumeScope::Node => {
            ("it has the scope node", "Set the scope cluster")
        }
        (None, None) if !survey::can_share_a_node(state, &sharers) => (
            "it would get the scope node, because not all of its tasks can run on one node",
            "Set the scope cluster",
        ),
        (None, _) => return Ok(()),
    };
    Err(Refusal::invalid(format!(
        "volume {name} can have no standby or backup: {why}. {way_out}, or remove these settings"
    )))
}

/// Refuses backups whose secret is missing, or has no value that the managers can send to a node.
pub(super) fn check_secret(state: &State, volume: &str, backup: &BackupSpec) -> Result<(), Refusal> {
    let name = &backup.secret;
    match secret_named(state, name) {
        None => Err(Refusal::new(
            RefusalKind::NotFound,
            format!(
                "volume {volume}: the secret {name} for its backups does not exist: create it with `rswarm secret create {name} FILE`, from a file with the line RESTIC_PASSWORD=…"
            ),
        )),
        Some(secret) if secret.spec.driver.is_some() || secret.spec.is_template => {
            Err(Refusal::invalid(format!(
                "volume {volume}: the secret {name} for its backups has a driver or is a template: use a secret with fixed content"
            )))
        }
        Some(_) => Ok(()),
    }
}

/// Refuses the removal of a secret that `volume update` has given to the backups of a volume.
pub(super) fn check_secret_removal(state: &State, key: Key) -> Result<(), Refusal> {
    let Some(Object::Secret(secret)) = state.object(key) else {
        return Ok(());
    };
    let secret = &secret.spec.name;
    let needs = |v: &&Arc<Volume>| {
        !v.upkeep.is_set_by_services
            && v.upkeep
                .protection
                .backup
                .as_ref()
                .is_some_and(|backup| backup.secret == *secret)
    };
    let Some(Volume { name, .. }) = state.volumes().find(needs).map(Arc::as_ref) else {
        return Ok(());
    };
    let why = format!(
        "secret {secret} is in use by the backups of volume {name}: first name another one with `rswarm volume update {name} backup.secret=NAME`, or end them with `backup=`"
    );
    Err(Refusal::new(RefusalKind::InUse, why))
}

/// Refuses `failover: auto` for these volumes while a task of their groups would run on without the managers.
pub(super) fn check_fenced(state: &State, names: &[impl AsRef<str>]) -> Result<(), Refusal> {
    let all = Vec::from_iter(state.services().flat_map(uses_of));
    let mut names = names.iter().map(AsRef::as_ref);
    names.try_for_each(|name| check_users_stop(name, &group_of(&all, name)))
}

fn check_users_stop(name: &str, group: &[&VolumeUse<'_>]) -> Result<(), Refusal> {
    let Some(one) = group
        .iter()
        .find(|one| one.service.spec.task.on_disconnect == OnDisconnect::Keep)
    else {
        return Ok(());
    };
    Err(Refusal::invalid(format!(
        "volume {name} has failover auto, but service {} would write on to {} on a node that is cut off: give the service --on-disconnect stop-after=10s (deploy.on_disconnect.stop_after in a file), or use failover manual",
        one.service.spec.name, one.name
    )))
}

/// A warning if fewer nodes can run the services of a volume than its home and its standbys need.
pub(super) fn few_nodes(state: &State, name: &str, protection: &Protection) -> Option<String> {
    let copies = protection.standby?.copies as usize;
    let all = Vec::from_iter(state.services().flat_map(uses_of));
    let group = group_of(&all, name);
    let fit = state.nodes().filter(|node| {
        node.status.state != NodeState::Down
            && node.spec.availability == Availability::Active
            && group
                .iter()
                .all(|one| constraint::all_hold(node, &one.service.spec.task.placement.constraints))
    });
    let (fit, needed) = (fit.count(), copies + 1);
    (fit < needed).then(|| format!(
        "volume {name} needs {needed} nodes for its home and its standbys, but its tasks can run on {fit}: copies are missing until more nodes are active and satisfy the constraints"
    ))
}

/// The effects of the settings of a group that a user may not expect.
fn advice(state: &State, group: &[&VolumeUse<'_>], settings: &BTreeMap<&str, Protection>) -> Vec<String> {
    let has_home = |one: &&&VolumeUse<'_>| {
        one.volume.scope.or(state.volume(&one.name).map(|v| v.scope)) != Some(VolumeScope::Node)
    };
    let names = BTreeSet::from_iter(group.iter().filter(has_home).map(|one| one.name.as_str()));
    let without = |has: fn(&Protection) -> bool| {
        let (first, _) = settings.iter().find(|(_, protection)| has(protection))?;
        let others = Vec::from_iter(
            names
                .iter()
                .copied()
                .filter(|name| !settings.get(name).is_some_and(has)),
        );
        (!others.is_empty()).then(|| (first, others.join(", ")))
    };
    let most = settings
        .iter()
        .max_by_key(|(_, protection)| protection.standby.map(|standby| standby.copies));
    let mut all = Vec::from_iter(most.and_then(|(name, protection)| few_nodes(state, name, protection)));
    all.extend(without(|protection| protection.standby.is_some()).map(|(first, others)| {
        format!("volume {first} shares a service with {others}, so these get the same standbys, and the disk space for them")
    }));
    all.extend(without(|protection| protection.backup.is_some()).map(|(first, others)| {
        format!("volume {first} has backups, but they do not contain {others} of the same service: if the service needs that data too, give it a backup as well")
    }));
    if let Some((name, _)) = settings.iter().find(|(_, protection)| protection.fails_over()) {
        let stop = |one: &&VolumeUse<'_>| match one.service.spec.task.on_disconnect {
            OnDisconnect::StopAfter(after) => Some(format!(
                "{} after {}",
                one.service.spec.name,
                format_duration(after)
            )),
            OnDisconnect::Keep => None,
        };
        let stops = Vec::from_iter(BTreeSet::from_iter(group.iter().filter_map(stop))).join(", ");
        all.push(format!("volume {name} has failover auto, so its tasks stop when their node reaches no leader, also if the managers lose their quorum: {stops}"));
    }
    all
}

/// Refuses a request that gives a volume a new size below the space that its files take. `used` is zero if that is not known.
///
/// # Errors
/// [`Refusal`] with the volume and both sizes.
pub fn check_sizes(
    before: &State,
    admitted: &Admitted,
    used: impl Fn(&Volume) -> Bytes,
) -> Result<(), Refusal> {
    for action in &admitted.txn.actions {
        let Action::Put(Object::Service(service)) = action else {
            continue;
        };
        let old = before.service(service.id).map(|old| &old.spec.task);
        for one in uses_of(service) {
            let is_new = |size: &Bytes| {
                old.is_none_or(|old| {
                    !volumes::on_disk(old).any(|v| (v.name, v.size) == (one.volume.name, Some(*size)))
                })
            };
            let Some(size) = one.volume.size.filter(is_new) else {
                continue;
            };
            let of_slots = before
                .tasks_of_service(service.id)
                .flat_map(|task| volumes::of_task(task));
            let of_slots = of_slots
                .filter(|(_, v)| v.name == one.volume.name)
                .map(|(name, _)| name);
            let mut known = of_slots
                .chain([one.name.clone()])
                .filter_map(|name| before.volume(&name));
            if let Some(volume) = known.find(|volume| volume.size != size && used(volume) > size) {
                return Err(Refusal::invalid(format!(
                    "service {} gives volume {} the size {size}, but its files take {}, so its tasks would stop: use a larger size, or delete files first",
                    service.spec.name,
                    volume.name,
                    used(volume)
                )));
            }
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests;
