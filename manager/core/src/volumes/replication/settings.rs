//! The settings of a group for standbys and backups, from the mounts of its services or from `volume update`.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use model::Timestamp;
use model::object::{Availability, Node, NodeState, Volume, WorkKind};
use model::spec::{BackupSpec, Failover, Mount, OnDisconnect, Protection, StandbySpec, VolumeScope};

use super::group::Group;
use super::saved_secrets;
use crate::network::routes::secret_named;
use crate::schedule::constraint;
use crate::schedule::managers::is_kept_off;
use crate::schedule::path_homes::homed_paths;
use crate::state::State;
use crate::volumes::users::VolumeUser;

/// The settings that all volumes of a group have in common: `standby` and `max_pause`.
type SharedSettings = (Option<StandbySpec>, Option<Duration>);

/// The most copies and the shortest times. The managers fail over only if all settings allow it.
fn strictest<'a>(all: impl Iterator<Item = &'a Protection> + Clone) -> SharedSettings {
    let stricter = |a: StandbySpec, b: StandbySpec| StandbySpec {
        copies: a.copies.max(b.copies),
        interval: a.interval.min(b.interval),
        max_loss: a.max_loss.min(b.max_loss),
        verify: if b.verify_period() < a.verify_period() {
            b.verify
        } else {
            a.verify
        },
        failover: if a.failover == b.failover {
            a.failover
        } else {
            Failover::Manual
        },
    };
    let standby = all.clone().filter_map(|p| p.standby).reduce(stricter);
    (standby, all.filter_map(|p| p.max_pause).min())
}

fn set_backup(volume: &mut Volume, backup: Option<BackupSpec>, calendar: Timestamp) {
    let has_backups = volume.upkeep.had_backup && volume.upkeep.has_repository();
    let old = std::mem::replace(&mut volume.upkeep.protection.backup, backup);
    let new = volume.upkeep.protection.backup.as_ref();
    if new.map(|b| (&b.schedule, &b.timezone)) != old.as_ref().map(|b| (&b.schedule, &b.timezone)) {
        volume.upkeep.next_backup = new.and_then(|backup| backup.next_backup(calendar));
    }
    if new.map(|b| (&b.verify, &b.timezone)) != old.as_ref().map(|b| (&b.verify, &b.timezone)) {
        volume.upkeep.next_read_back = new.and_then(|backup| backup.next_read_back(calendar));
    }
    if new.map(|b| &b.to) != old.as_ref().map(|b| &b.to) {
        if has_backups && old.is_some() {
            volume.upkeep.former_backup = old;
        }
        volume.upkeep.last_read_back = None;
        volume.upkeep.read_back_error.clear();
        let restored_from = std::mem::take(&mut volume.upkeep.restored_from);
        if new.is_none_or(|new| new.repository(&volume.name) != restored_from) {
            volume.upkeep.last_backup = None;
        }
    }
}

/// Why the managers cannot fail over a volume with these users: a task would run on without them.
pub(crate) fn unfenced(state: &State, name: &str, users: &[VolumeUser]) -> Option<String> {
    let keeps = |user: &&VolumeUser| user.service.spec.task.on_disconnect == OnDisconnect::Keep;
    let user = users.iter().find(keeps)?;
    let (own, _) = user.volumes(state).into_iter().next()?;
    Some(format!(
        "volume {name} has failover auto, but service {} would write on to {own} on a node that is cut off: give the service --on-disconnect stop-after=10s (deploy.on_disconnect.stop_after in a file), or use failover manual",
        user.service.spec.name
    ))
}

/// Why a node cannot run the users of a volume, as the end of a sentence about that node.
fn why_unfit(state: &State, node: &Node, users: &[VolumeUser]) -> Option<String> {
    let of_user = |user: &VolumeUser| {
        let spec = &user.service.spec;
        let constraints = &spec.task.placement.constraints;
        if constraint::all_hold(node, constraints) {
            is_kept_off(state, node, &user.service)
                .then(|| format!("is a manager, and a token has deployed service {}", spec.name))
        } else {
            Some(format!(
                "does not satisfy the constraints of service {} ({:.200})",
                spec.name,
                constraints.join(", ")
            ))
        }
    };
    let is_open = node.status.state != NodeState::Down && node.spec.availability == Availability::Active;
    let closed = || (!is_open).then(|| "is down, drained or paused".to_owned());
    users.iter().find_map(of_user).or_else(closed)
}

/// A warning if fewer nodes can run the users of a volume than its home and its standbys need, or if a host path keeps one of
/// them from the standbys.
pub(crate) fn few_nodes(
    state: &State,
    name: &str,
    protection: &Protection,
    users: &[VolumeUser],
) -> Option<String> {
    let needed = protection.standby?.copies as usize + 1;
    let fit = state
        .nodes()
        .filter(|node| why_unfit(state, node, users).is_none());
    let fit = fit.take(needed).count();
    let few = (fit < needed).then(|| {
        // The text names no node, because each new text is a new warning.
        let causes = BTreeSet::from_iter(state.nodes().filter_map(|node| why_unfit(state, node, users)));
        let why = if causes.is_empty() {
            "the cluster has no other node".to_owned()
        } else {
            format!("each other node {:.500}", Vec::from_iter(causes).join(", or "))
        };
        format!("volume {name} needs {needed} nodes for itself and its standbys, but its tasks can run on {fit}, because {why}: copies are missing until more nodes fit")
    });
    let is_shared = |path: &String| {
        let mut sharing = state.nodes().filter_map(|node| node.description.share_at(path));
        sharing.nth(1).is_some()
    };
    let tied = users.iter().find_map(|user| {
        let paths = homed_paths(&user.service, &user.service.spec.task);
        let path = paths.iter().find(|path| !is_shared(path))?;
        Some(format!(
            "service {} cannot fail over to a standby of volume {name}, because it stays with its path {path}: if it can do without those files, give the path the scope node",
            user.service.spec.name
        ))
    });
    few.into_iter()
        .chain(tied)
        .reduce(|few, tied| format!("{few}; {tied}"))
}

impl<'a> Group<'a> {
    /// The settings of a volume that cannot work, each with the way out. Rollbacks and removals can lead to them.
    pub(super) fn ineffective_settings(&self, volume: &Volume) -> Vec<String> {
        let (name, protection) = (&volume.name, &volume.upkeep.protection);
        let mut all = Vec::new();
        if let Some(BackupSpec { secret, .. }) = &protection.backup
            && secret_named(self.state, secret).is_none()
        {
            let or_end = if self.users.is_empty() {
                format!(", or end the backups with `rswarm volume update {name} backup=`")
            } else {
                String::new()
            };
            all.push(format!(
                "volume {name} gets no backups, because their secret {secret} is missing: create it, or deploy its stack{or_end}"
            ));
        }
        if protection.fails_over() {
            all.extend(unfenced(self.state, name, &self.users));
        }
        all.extend(saved_secrets::choose(self.state, volume).1);
        all
    }

    /// For each volume that a service uses: the settings of its mounts, if they have any.
    fn settings_of_services(&self) -> BTreeMap<String, Option<&'a Protection>> {
        let (state, mut all) = (self.state, BTreeMap::<String, Option<&Protection>>::new());
        for user in &self.users {
            for (name, mount) in user.volumes(state) {
                let known = all.entry(name).or_default();
                *known = known.or(state.protection_by(user.service.id, mount));
            }
        }
        all.retain(|name, _| self.volumes.binary_search_by(|v| v.name.cmp(name)).is_ok());
        all
    }

    /// Changes the settings of each volume. Their end counts as work, so that the home keeps its assignment until it has removed the mirror.
    fn edit_settings(&mut self, change: impl FnMut(&mut Volume)) {
        let has_any = |group: &Self| {
            group
                .volumes
                .iter()
                .any(|v| v.upkeep.protection != Protection::default())
        };
        let places = |group: &Self| {
            let place = |v: &Volume| Some(v.backup()?.to.clone());
            Vec::from_iter(group.volumes.iter().map(place))
        };
        let (had_any, old_places) = (has_any(self), places(self));
        self.edit(change);
        if places(self) != old_places {
            self.fail_orders(
                &[WorkKind::Backup, WorkKind::ReadBack],
                "the place for backups was changed or removed meanwhile",
            );
        }
        if had_any && !has_any(self) {
            self.take_number();
        }
    }

    /// Copies the settings from the mounts. They stay while no service uses a volume, and end when its users have none.
    pub(super) fn follow_services(&mut self) {
        let mut used = self.settings_of_services();
        if self.first().scope == VolumeScope::Node {
            used = BTreeMap::from([(self.name().to_owned(), None)]);
        }
        let has_ended = |v: &Volume| v.upkeep.is_set_by_services && used.get(&v.name) == Some(&None);
        let shared = if used.values().any(Option::is_some) || self.volumes.iter().any(has_ended) {
            strictest(used.values().flatten().copied())
        } else {
            strictest(self.volumes.iter().map(|v| &v.upkeep.protection))
        };
        let calendar = self.state.calendar_offset().calendar(self.now);
        self.edit_settings(|v| {
            if let Some(own) = used
                .get(&v.name)
                .filter(|own| own.is_some() || v.upkeep.is_set_by_services)
            {
                v.upkeep.is_set_by_services = own.is_some();
                set_backup(v, own.and_then(|p| p.backup.clone()), calendar);
            }
            (v.upkeep.protection.standby, v.upkeep.protection.max_pause) = shared;
        });
    }

    /// Gives a volume other settings. All volumes of the group get its `standby` and `max_pause`.
    ///
    /// # Errors
    /// One sentence if a service sets them.
    #[doc(hidden)]
    pub fn set_protection(&mut self, name: &str, protection: Protection) -> Result<(), String> {
        let shared = (protection.standby, protection.max_pause);
        let changes_shared = shared != strictest(self.volumes.iter().map(|v| &v.upkeep.protection));
        for user in &self.users {
            let decides = |own: &String| own == name || changes_shared && self.names().contains(own);
            let is_given = |mount: &Mount| self.state.protection_by(user.service.id, mount).is_some();
            let mut mounts = user.volumes(self.state).into_iter();
            if let Some((own, _)) = mounts.find(|(own, mount)| is_given(mount) && decides(own)) {
                return Err(format!(
                    "volume {name} is not updated: service {} sets the standbys and backups of volume {own}: change them in its stack file or its --mount",
                    user.service.spec.name
                ));
            }
        }
        let calendar = self.state.calendar_offset().calendar(self.now);
        self.edit_settings(|v| {
            (v.upkeep.protection.standby, v.upkeep.protection.max_pause) = shared;
            if v.name == name {
                v.upkeep.is_set_by_services = false;
                set_backup(v, protection.backup.clone(), calendar);
            }
        });
        Ok(())
    }
}
