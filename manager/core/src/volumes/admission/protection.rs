//! Checks the standbys and backups that services give to their volumes, and sizes against the use.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use model::object::{Key, Object, Service, Volume};
use model::spec::{BackupSpec, DiskVolume, OnDisconnect, Protection, VolumeScope};
use model::units::format_duration;
use model::{Bytes, ServiceId};

use crate::decision::{Admitted, Refusal, RefusalKind};
use crate::network::routes::secret_named;
use crate::schedule::survey;
use crate::state::State;
use crate::state::volumes;
use crate::txn::Action;
use crate::volumes::replication::{few_nodes, unfenced};
use crate::volumes::users::{Users, VolumeUser};

/// One mount of a volume that can have a home.
struct VolumeUse<'a> {
    service: &'a Arc<Service>,
    name: String,
    volume: DiskVolume<'a>,
    protection: Option<&'a Protection>,
}

fn uses_of<'a>(state: &'a State, users: &'a [VolumeUser]) -> Vec<VolumeUse<'a>> {
    let mut all = Vec::new();
    for user in users {
        for (name, mount) in user.volumes(state) {
            all.extend(mount.disk_volume().map(|volume| VolumeUse {
                service: &user.service,
                name,
                volume,
                protection: state.protection_by(user.service.id, mount),
            }));
        }
    }
    all
}

/// The first slot of a service, which may have no task yet, and then all slots that it has.
fn slots_of(service: &Arc<Service>) -> [VolumeUser; 2] {
    [Some(1), None].map(|slot| VolumeUser {
        service: service.clone(),
        slot,
    })
}

/// Checks the groups of volumes that the `services` of a request use. `after` contains the result of the whole request. Only a group
/// with a changed service gets warnings, and its first slot stands for the others.
pub(crate) fn check(
    before: &State,
    after: &State,
    services: &[ServiceId],
    warnings: &mut Vec<String>,
) -> Result<(), Refusal> {
    if after.protecting_services().next().is_none() && !after.has_replication() {
        return Ok(());
    }
    let (all, mut seen) = (Users::of_specs(after), BTreeSet::new());
    for slot in services
        .iter()
        .filter_map(|id| after.service(*id))
        .flat_map(slots_of)
    {
        for (seed, _) in slot.volumes(after) {
            if seen.contains(&seed) {
                continue;
            }
            let (names, users) = all.group(after, &seed, |_| Vec::new(), |_| true);
            seen.extend(names);
            let group = uses_of(after, &users);
            let settings = settings_of(after, &group)?;
            for (name, protection) in &settings {
                if protection.standby.is_some() || protection.backup.is_some() {
                    check_scope(after, name, &group)?;
                }
                if let Some(backup) = &protection.backup {
                    check_place(before, name, backup)?;
                    check_secret(after, name, backup)?;
                }
                check_fenced(after, name, protection, &users)?;
            }
            let is_changed = |user: &VolumeUser| {
                (before.service(user.service.id)).is_none_or(|old| old.spec.task != user.service.spec.task)
            };
            if slot.slot.is_some() && users.iter().any(is_changed) {
                let mut new = advice(after, &users, &group, &settings);
                new.retain(|text| !warnings.contains(text));
                warnings.extend(new);
            }
        }
    }
    Ok(())
}

/// The settings of each volume of a group that has some: those of its mounts, or else those from `volume update`.
fn settings_of<'a>(
    state: &State,
    group: &'a [VolumeUse<'_>],
) -> Result<BTreeMap<&'a str, Protection>, Refusal> {
    let mut given: BTreeMap<&str, (&str, Protection)> = BTreeMap::new();
    for one in group {
        let Some(own) = one.protection else {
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
fn check_scope(state: &State, name: &str, group: &[VolumeUse<'_>]) -> Result<(), Refusal> {
    let mounts = || group.iter().filter(|one| one.name == name);
    let mut sharers = Vec::from_iter(
        mounts()
            .filter(|one| !one.volume.is_named_by_slot())
            .map(|one| one.service),
    );
    sharers.dedup_by_key(|service| service.id);
    let (why, way_out) = match (mounts().find_map(|one| one.volume.scope), state.volume(name)) {
        _ if mounts().any(|one| one.volume.is_named_by_slot() && one.service.spec.mode.is_global()) => (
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
        (None, None) if !survey::can_share_a_node(state, name, &sharers) => (
            "it would get the scope node, because not all of its tasks can run on one node",
            "Set the scope cluster",
        ),
        (None, _) => return Ok(()),
    };
    Err(Refusal::invalid(format!(
        "volume {name} can have no standby or backup: {why}. {way_out}, or remove these settings"
    )))
}

/// Refuses a place that seems to lack its host, unless a volume has it already.
pub(super) fn check_place(state: &State, volume: &str, backup: &BackupSpec) -> Result<(), Refusal> {
    let mut known = state
        .volumes()
        .filter_map(|v| v.upkeep.protection.backup.as_ref());
    let why = backup
        .check_host()
        .err()
        .filter(|_| known.all(|own| own.to != backup.to));
    why.map_or(Ok(()), |why| {
        Err(Refusal::invalid(format!("volume {volume}: {why}")))
    })
}

/// Refuses backups whose secret is missing, or has no value that the managers can send to a node.
pub(super) fn check_secret(state: &State, volume: &str, backup: &BackupSpec) -> Result<(), Refusal> {
    let name = &backup.secret;
    match secret_named(state, name) {
        None => Err(Refusal::new(
            RefusalKind::NotFound,
            format!(
                "volume {volume}: the secret {name} for its backups does not exist. If a project declares it, `rswarm up --no-start` brings it back. Otherwise create it with `rswarm secret create {name} FILE`, from a file with the line RESTIC_PASSWORD=…"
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
pub(crate) fn check_secret_removal(state: &State, key: Key) -> Result<(), Refusal> {
    let Some(Object::Secret(secret)) = state.object(key) else {
        return Ok(());
    };
    let secret = &secret.spec.name;
    let needs = |v: &&Arc<Volume>| {
        !v.upkeep.is_set_by_services && v.backup().is_some_and(|backup| backup.secret == *secret)
    };
    let Some(Volume { name, .. }) = state.volumes().find(needs).map(Arc::as_ref) else {
        return Ok(());
    };
    let why = format!(
        "secret {secret} is in use by the backups of volume {name}: first name another one with `rswarm volume update {name} backup.secret=NAME`, or end them with `backup=`"
    );
    Err(Refusal::not_now(why))
}

/// Refuses `failover: auto` while a task of the group would run on without the managers.
fn check_fenced(
    state: &State,
    name: &str,
    protection: &Protection,
    users: &[VolumeUser],
) -> Result<(), Refusal> {
    let why = protection.fails_over().then(|| unfenced(state, name, users));
    why.flatten().map_or(Ok(()), |why| Err(Refusal::invalid(why)))
}

/// Checks the settings of `volume update` against the services of the group. Returns a warning if nodes are missing for them.
pub(super) fn check_update(
    state: &State,
    name: &str,
    protection: &Protection,
) -> Result<Option<String>, Refusal> {
    let (_, users) = Users::of_specs(state).group(state, name, |_| Vec::new(), |_| true);
    check_fenced(state, name, protection, &users)?;
    Ok(few_nodes(state, name, protection, &users))
}

/// The effects of the settings of a group that a user may not expect.
fn advice(
    state: &State,
    users: &[VolumeUser],
    group: &[VolumeUse<'_>],
    settings: &BTreeMap<&str, Protection>,
) -> Vec<String> {
    let has_home = |one: &&VolumeUse<'_>| {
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
    let mut all =
        Vec::from_iter(most.and_then(|(name, protection)| few_nodes(state, name, protection, users)));
    all.extend(without(|protection| protection.standby.is_some()).map(|(first, others)| {
        format!("volume {first} shares a service with {others}, so these get the same standbys, and the disk space for them")
    }));
    all.extend(without(|protection| protection.backup.is_some()).map(|(first, others)| {
        format!("volume {first} has backups, but they do not contain {others} of the same service: if the service needs that data too, give it a backup as well")
    }));
    if let Some((name, _)) = settings.iter().find(|(_, protection)| protection.fails_over()) {
        let stop = |one: &VolumeUse<'_>| match one.service.spec.task.on_disconnect {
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
        let slots = slots_of(service);
        for one in uses_of(before, &slots) {
            let is_new = |size: &Bytes| {
                old.is_none_or(|old| {
                    !volumes::on_disk(old).any(|v| (v.name, v.size) == (one.volume.name, Some(*size)))
                })
            };
            let Some(size) = one.volume.size.filter(is_new) else {
                continue;
            };
            let known = before.volume(&one.name);
            if let Some(volume) = known.filter(|volume| volume.size != size && used(volume) > size) {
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
