//! The settings of a group for standbys and backups, from the mounts of its services or from `volume update`.

use std::collections::BTreeMap;
use std::time::Duration;

use model::Timestamp;
use model::cron;
use model::object::Volume;
use model::spec::{BackupSpec, Failover, Protection, StandbySpec, VolumeScope};

use super::group::Group;

/// The settings that all volumes of a group have in common: `standby` and `max_pause`.
type SharedSettings = (Option<StandbySpec>, Option<Duration>);

/// The most copies and the shortest times. The managers fail over only if all settings allow it.
fn strictest<'a>(all: impl Iterator<Item = &'a Protection> + Clone) -> SharedSettings {
    let stricter = |a: StandbySpec, b: StandbySpec| StandbySpec {
        copies: a.copies.max(b.copies),
        interval: a.interval.min(b.interval),
        max_loss: a.max_loss.min(b.max_loss),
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
    let old = std::mem::replace(&mut volume.upkeep.protection.backup, backup);
    let new = volume.upkeep.protection.backup.as_ref();
    let times = new.and_then(BackupSpec::times);
    if times != old.as_ref().and_then(BackupSpec::times) {
        volume.upkeep.next_backup =
            times.and_then(|times| cron::next_run(&times.cron, &times.timezone, calendar).ok());
    }
    if new.map(|b| &b.to) != old.as_ref().map(|b| &b.to) {
        let restored_from = std::mem::take(&mut volume.upkeep.restored_from);
        if new.is_none_or(|new| new.repository(&volume.name) != restored_from) {
            volume.upkeep.last_backup = None;
        }
    }
}

impl Group<'_> {
    /// For each volume that a service uses: the settings of its mounts, if they have any.
    fn settings_of_services(&self) -> BTreeMap<String, Option<Protection>> {
        let mut all: BTreeMap<String, Option<Protection>> = BTreeMap::new();
        for (name, mount) in self.users.iter().flat_map(|user| user.volumes(self.state)) {
            let known = all.entry(name).or_default();
            if known.is_none() {
                *known = mount.protection();
            }
        }
        all.retain(|name, _| self.volumes.binary_search_by(|v| v.name.cmp(name)).is_ok());
        all
    }

    /// Changes the settings of each volume. Their end counts as work, so that the home keeps its duty until it has removed the mirror.
    fn edit_settings(&mut self, change: impl FnMut(&mut Volume)) {
        let has_any = |group: &Self| {
            group
                .volumes
                .iter()
                .any(|v| v.upkeep.protection != Protection::default())
        };
        let places = |group: &Self| {
            let place = |v: &Volume| Some(v.upkeep.protection.backup.as_ref()?.to.clone());
            Vec::from_iter(group.volumes.iter().map(place))
        };
        let (had_any, old_places) = (has_any(self), places(self));
        self.edit(change);
        if places(self) != old_places {
            self.fail_backups("the place for backups was changed or removed meanwhile");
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
            strictest(used.values().flatten())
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
                set_backup(v, own.as_ref().and_then(|p| p.backup.clone()), calendar);
            }
            (v.upkeep.protection.standby, v.upkeep.protection.max_pause) = shared;
        });
    }

    /// Gives a volume other settings. All volumes of the group get its `standby` and `max_pause`.
    ///
    /// # Errors
    /// One sentence if a service sets them.
    pub(crate) fn set_protection(&mut self, name: &str, protection: Protection) -> Result<(), String> {
        let shared = (protection.standby, protection.max_pause);
        let changes_shared = shared != strictest(self.volumes.iter().map(|v| &v.upkeep.protection));
        for user in &self.users {
            let decides = |own: &String| own == name || changes_shared && self.names().contains(own);
            let mut mounts = user.volumes(self.state).into_iter();
            if let Some((own, _)) = mounts.find(|(own, mount)| mount.protection().is_some() && decides(own)) {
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
