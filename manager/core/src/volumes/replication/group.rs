//! A group of volumes during one decision: its members, users and tasks, and what is known about its home.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use model::object::{
    Key, Leftover, NodeState, Object, Origin, Task, Volume, VolumeRole, WorkKind, WorkOutcome,
};
use model::spec::VolumeScope;
use model::task_state::DesiredState;
use model::volume_duty::{FolderState, VolumeReport};
use model::{Bytes, NodeId, TaskId, Timestamp};

use super::reports::VolumeReports;
use crate::stacks::generated;
use crate::state::volumes::{self, host_name};
use crate::state::{Scratch, State, has_replication, is_closed};
use crate::volumes::users::{Users, VolumeUser};

/// Time between two searches for a node while none has room.
const ROOM_WAIT: Duration = Duration::from_secs(15);

/// Why the home of a group cannot give its data any more.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum HomeLoss {
    /// The node is down.
    Down,
    /// The node is not in the cluster.
    Removed,
    /// The node is up, but a folder is missing.
    Emptied,
    /// The node is up, but the disk of a folder takes no writes.
    BrokenDisk,
}

/// What the home has last reported about the folder of a volume.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum HomeFolder {
    /// The home has not reported.
    Unknown,
    /// The home has the folder of the present epoch.
    Present,
    /// The home has not made, adopted or taken the folder yet.
    Unmade,
    /// The home cannot read the folder.
    Unreadable,
    /// The home should have the folder, but has none or another one.
    Gone,
}

/// The volumes of one home that have a common task or service, directly or through other volumes. Its functions change copies of the
/// volumes.
pub struct Group<'a> {
    pub(super) state: &'a State,
    pub(super) reports: &'a VolumeReports,
    pub(super) now: Timestamp,
    /// At least one volume, sorted by name.
    pub(super) volumes: Vec<Volume>,
    pub(super) users: Vec<VolumeUser>,
    /// A volume that would be a member if no handover were in progress.
    pub(super) outsider: Option<String>,
    /// When the group must be looked at again.
    pub(super) wake: Option<Timestamp>,
    /// What the changes mean beyond the volumes.
    pub effects: Effects,
}

/// The parts of a decision besides the new volumes.
#[derive(Default)]
pub struct Effects {
    has_edits: bool,
    /// The tasks that must stop.
    pub stops: Vec<TaskId>,
    /// Whether the managers forget the volumes.
    pub(super) deletes: bool,
}

/// A decision about a group, which does not borrow the state.
pub(super) struct Decision {
    volumes: Vec<Volume>,
    users: Vec<VolumeUser>,
    effects: Effects,
    now: Timestamp,
}

impl<'a> Group<'a> {
    /// The group of the volume with this name.
    ///
    /// # Errors
    /// One sentence if the managers do not know the volume, or if it has the scope `node`.
    #[doc(hidden)]
    pub fn of(
        state: &'a State,
        reports: &'a VolumeReports,
        name: &str,
        now: Timestamp,
    ) -> Result<Self, String> {
        let volume = state.volume(name).ok_or_else(|| {
            format!("volume {name:.80} has no node: a volume gets one with the first task of a service, or by `rswarm volume adopt {name:.80} NODE`")
        })?;
        if volume.scope == VolumeScope::Node {
            return Err(format!(
                "volume {name} has the scope node, so each node has a folder of its own: give it the scope cluster first"
            ));
        }
        Ok(Self::around(state, reports, &Users::of(state), volume, now))
    }

    /// A new volume that a restore will fill from the volume `source`. Until then it has no home, and its tasks wait.
    ///
    /// # Errors
    /// One sentence if the volume exists, unless a restore has failed to fill it.
    #[doc(hidden)]
    pub fn of_new(
        state: &'a State,
        reports: &'a VolumeReports,
        name: &str,
        source: &str,
        now: Timestamp,
    ) -> Result<Self, String> {
        let new = Volume {
            owner: Some(volumes::owner::of_copy(state, name, source)),
            role: VolumeRole::Take,
            size: state.volume(source).map(|volume| volume.size).unwrap_or_default(),
            ..volumes::blank(state, name.to_owned())
        };
        let volume = state.volume(name).map_or(&new, |known| known);
        if !volumes::is_unfilled(volume) {
            return Err(format!(
                "volume {name} exists: choose another name, or restore into that volume"
            ));
        }
        Ok(Self::around(state, reports, &Users::of(state), volume, now))
    }

    /// The group of `seed`. During a handover, a group keeps its members.
    pub(super) fn around(
        state: &'a State,
        reports: &'a VolumeReports,
        all_users: &Users,
        seed: &Volume,
        now: Timestamp,
    ) -> Self {
        let home = seed.home.filter(|_| seed.scope == VolumeScope::Cluster);
        let is_beside = |v: &Volume| home.is_some() && v.home == home && v.scope == VolumeScope::Cluster;
        let stored = |v: &Volume| state.volumes_of_group(v.group()).filter(|other| is_beside(other));
        let mut fixed: BTreeMap<String, bool> = BTreeMap::new();
        let mut is_fixed = |v: &Volume| {
            let has_handover = || stored(v).any(|other| other.upkeep.handover.is_some());
            has_replication(v) && *fixed.entry(v.group().to_owned()).or_insert_with(has_handover)
        };
        let is_seed_fixed = is_fixed(seed);
        let member = |name: &str| {
            let known = state.volume(name).filter(|_| name != seed.name);
            known.map_or(seed, Arc::as_ref)
        };
        let is_idle = |name: &str| all_users.of_volume(state, name).is_empty();
        let mates = |name: &str| {
            // Volumes without users stay together, so that their copies keep the same points in time.
            let kept =
                stored(member(name)).filter(|other| is_seed_fixed || is_idle(name) && is_idle(&other.name));
            let mut linked = Vec::from_iter(kept.map(|other| other.name.clone()));
            if let Some(home) = home {
                linked.extend(all_users.linked_by_old_tasks(state, home, name));
            }
            linked
        };
        let mut outsider = None;
        let (names, users) = all_users.group(state, &seed.name, mates, |name| {
            let Some(other) = state.volume(name).filter(|v| is_beside(v)) else {
                return false;
            };
            let joins = is_seed_fixed && other.group() == seed.group() || !is_seed_fixed && !is_fixed(other);
            if !joins {
                outsider = Some(other.name.clone());
            }
            joins
        });
        Self {
            state,
            reports,
            now,
            volumes: names.iter().map(|name| member(name).clone()).collect(),
            users,
            outsider,
            wake: None,
            effects: Effects::default(),
        }
    }

    /// The volumes, sorted by name.
    pub(crate) fn volumes(&self) -> &[Volume] {
        &self.volumes
    }

    /// The names of the volumes, sorted.
    pub(crate) fn names(&self) -> Vec<String> {
        self.volumes.iter().map(|v| v.name.clone()).collect()
    }

    pub(super) fn first(&self) -> &Volume {
        &self.volumes[0]
    }

    pub(super) fn name(&self) -> &str {
        &self.first().name
    }

    /// The node with the data.
    pub(crate) fn home(&self) -> Option<NodeId> {
        self.first().home
    }

    pub(super) fn host(&self, node: NodeId) -> String {
        host_name(self.state, node)
    }

    pub(super) fn home_name(&self) -> String {
        self.home().map(|home| self.host(home)).unwrap_or_default()
    }

    /// Whether the daemon of a node runs, or has only just stopped.
    pub(super) fn is_ready(&self, node: NodeId) -> bool {
        (self.state.node(node)).is_some_and(|n| n.status.state != NodeState::Unknown && !n.status.is_away())
    }

    /// Whether the daemon of a node is away, or the node is not in the cluster.
    pub(super) fn is_away(&self, node: NodeId) -> bool {
        (self.state.node(node)).is_none_or(|n| n.status.is_away())
    }

    /// The home, if it is not lost but its daemon does not answer. Its tasks probably still serve.
    pub(super) fn silent_home(&self) -> Option<NodeId> {
        let home = self.state.node(self.home()?)?;
        (home.status.state != NodeState::Ready && self.loss_of_home().is_none()).then_some(home.id)
    }

    pub(super) fn report(&self, node: NodeId, volume: &Volume) -> Option<&'a VolumeReport> {
        (self.reports.get(node, &volume.name)).filter(|_| !self.state.is_deleting(node, &volume.name))
    }

    /// The report of a node that has acted on the present version of a volume.
    pub(super) fn current_report(&self, node: NodeId, volume: &Volume) -> Option<&'a VolumeReport> {
        self.report(node, volume)
            .filter(|report| report.version == volume.meta.version)
    }

    /// Whether a node has acted on the present version of all volumes.
    pub(super) fn has_reported(&self, node: NodeId) -> bool {
        (self.volumes.iter()).all(|v| self.current_report(node, v).is_some())
    }

    pub(super) fn home_report(&self, volume: &Volume) -> Option<&'a VolumeReport> {
        self.report(volume.home?, volume)
    }

    /// Whether the home must still make a folder from a copy or a restore.
    pub(super) fn is_arriving(&self) -> bool {
        self.volumes.iter().any(|v| v.role == VolumeRole::Take)
    }

    pub(super) fn may_have_data(&self) -> bool {
        self.volumes.iter().any(|v| v.may_have_data)
    }

    pub(super) fn are_home_folders(&self, folder: HomeFolder) -> bool {
        self.volumes.iter().all(|v| self.home_folder(v) == folder)
    }

    pub(super) fn home_folder(&self, volume: &Volume) -> HomeFolder {
        let Some(report) = self.home_report(volume) else {
            return HomeFolder::Unknown;
        };
        let is_missing = report.folder == FolderState::Missing;
        match (report.folder, volume.role) {
            (FolderState::Claimed, _) if report.folder_epoch == volume.epoch => HomeFolder::Present,
            (FolderState::Unreadable, _) => HomeFolder::Unreadable,
            (_, VolumeRole::Home) => HomeFolder::Gone,
            (_, VolumeRole::Adopt) if is_missing => HomeFolder::Gone,
            (_, VolumeRole::Take)
                if is_missing
                    && (!report.has_copy || !report.hindrance.is_empty())
                    && matches!(volume.upkeep.origin, Some(Origin::Copy(_))) =>
            {
                HomeFolder::Gone
            }
            (_, VolumeRole::Create | VolumeRole::Reset | VolumeRole::Adopt | VolumeRole::Take) => {
                HomeFolder::Unmade
            }
        }
    }

    /// Whether the home is up, and has reported all folders.
    pub(super) fn is_home_sound(&self) -> bool {
        self.home().is_some_and(|home| self.is_ready(home)) && self.are_home_folders(HomeFolder::Present)
    }

    /// The first volume whose folder is gone, as the home says about its present version.
    pub(super) fn emptied(&self) -> Option<&Volume> {
        let home = self.home()?;
        (self.volumes.iter())
            .find(|v| self.home_folder(v) == HomeFolder::Gone && self.current_report(home, v).is_some())
    }

    /// The first volume whose home has files in the place of its lost folder. Only an operator knows whether they are complete.
    pub(super) fn refilled(&self) -> Option<&Volume> {
        let has_files = |v: &Volume| {
            self.home_report(v)
                .is_some_and(|r| r.folder == FolderState::Stray)
        };
        self.home().filter(|home| self.is_ready(*home))?;
        (self.volumes.iter()).find(|v| self.home_folder(v) == HomeFolder::Gone && has_files(v))
    }

    /// The first volume whose disk takes no writes, as its home says.
    pub(super) fn on_broken_disk(&self) -> Option<&Volume> {
        self.home().filter(|home| self.is_ready(*home))?;
        (self.volumes.iter()).find(|v| self.home_report(v).is_some_and(|report| report.has_broken_disk))
    }

    /// Whether a disk of the home takes no writes, but the home can read all folders, and may give them away.
    pub(super) fn is_read_only(&self) -> bool {
        let is_readable = |v: &Volume| self.home_report(v).is_some_and(|r| r.folder_epoch == v.epoch);
        self.on_broken_disk().is_some() && self.volumes.iter().all(is_readable)
    }

    /// Whether the home can also seal these folders.
    pub(super) fn can_leave_broken_disk(&self) -> bool {
        let mut reports = self.volumes.iter().filter_map(|v| self.home_report(v));
        self.is_read_only() && reports.all(|report| report.hindrance.is_empty())
    }

    /// The place at which the home misses the disk of a folder.
    pub(super) fn missing_disk(&self) -> Option<&'a str> {
        self.home().filter(|home| self.is_ready(*home))?;
        let reports = self.volumes.iter().filter_map(|v| self.home_report(v));
        reports
            .map(|report| report.missing_disk.as_str())
            .find(|path| !path.is_empty())
    }

    /// A sentence about that disk.
    pub(super) fn unmounted_words(&self) -> Option<String> {
        let path = self.missing_disk()?;
        Some(format!(
            "the disk of volume {} is not mounted at {path} on {}",
            self.name(),
            self.home_name()
        ))
    }

    /// Why the home cannot give the data any more; `None` if it can, or if there is no home.
    pub(crate) fn loss_of_home(&self) -> Option<HomeLoss> {
        let Some(home) = self.state.node(self.home()?) else {
            return Some(HomeLoss::Removed);
        };
        // A disconnected home serves nobody any more when the leases of all users have ended.
        let mut rules = self.users.iter().map(|u| u.service.spec.task.on_disconnect);
        let has_stopped = !self.users.is_empty() && rules.all(|rule| home.status.has_lost(rule));
        if home.status.state == NodeState::Down || has_stopped {
            return Some(HomeLoss::Down);
        }
        let broken = self.on_broken_disk().map(|_| HomeLoss::BrokenDisk);
        broken.or(self.emptied().map(|_| HomeLoss::Emptied))
    }

    /// A sentence about a lost home, such as `volume data is on h3, which is down`.
    pub(super) fn lost_words(&self, loss: HomeLoss) -> String {
        if let Some(words) = self.unmounted_words() {
            return words;
        }
        let host = self.home_name();
        let name = &(self.on_broken_disk().or(self.emptied()))
            .unwrap_or(self.first())
            .name;
        match loss {
            HomeLoss::Down => format!("volume {name} is on {host}, which is down"),
            HomeLoss::Removed => format!("volume {name} is on {host}"),
            HomeLoss::Emptied => match self.refilled() {
                Some(Volume { name, .. }) => format!(
                    "the folder of volume {name} was missing on {host}, and is there again. If its files are complete, scale its services to 0, run `rswarm volume adopt {name} {host}`, and scale them up again"
                ),
                None => format!("the folder of volume {name} is missing on {host}"),
            },
            HomeLoss::BrokenDisk => format!("the disk of volume {name} on {host} takes no writes"),
        }
    }

    pub(super) fn is_used_by(&self, task: &Task) -> bool {
        self.volumes.iter().any(|v| volumes::uses(task, &v.name))
    }

    /// The tasks on a node that use the volumes, also those that have ended.
    pub(super) fn tasks_on(&self, node: Option<NodeId>) -> impl Iterator<Item = &'a Arc<Task>> {
        let all = node.into_iter().flat_map(|node| self.state.tasks_of_node(node));
        all.filter(|task| self.is_used_by(task))
    }

    /// A task on the home that has not ended.
    pub(super) fn unfinished_task(&self) -> Option<&'a Arc<Task>> {
        self.tasks_on(self.home()).find(|t| !t.status.state.is_terminal())
    }

    /// Whether a time has come. If not, the group is looked at again then.
    pub(super) fn has_come(&mut self, at: Timestamp) -> bool {
        if at > self.now {
            self.wake = self.wake.into_iter().chain([at]).min();
        }
        at <= self.now
    }

    /// Looks at the group again soon, because no node has room for it. Room and disk space can become free without a change that concerns it.
    pub(super) fn wait_for_room(&mut self) {
        self.has_come(self.now + ROOM_WAIT);
    }

    /// Changes each volume.
    pub fn edit(&mut self, mut change: impl FnMut(&mut Volume)) {
        for volume in &mut self.volumes {
            let before = volume.clone();
            change(volume);
            self.effects.has_edits |= *volume != before;
        }
    }

    pub(super) fn is_changed(&self) -> bool {
        self.effects.has_edits || self.effects.deletes || !self.effects.stops.is_empty()
    }

    /// Takes the number for new work.
    pub(super) fn take_number(&mut self) -> u64 {
        let numbers = self.volumes.iter().map(|v| v.upkeep.next_work(self.now));
        let number = numbers.max().unwrap_or_default();
        self.edit(|v| v.upkeep.last_work = number);
        number
    }

    /// The outcome of work that has succeeded now, without further facts.
    pub(super) fn outcome(&self, number: u64, kind: WorkKind, node: Option<NodeId>) -> WorkOutcome {
        WorkOutcome {
            number,
            kind,
            at: self.now,
            error: String::new(),
            id: String::new(),
            node,
            bytes: Bytes(0),
            time: Duration::ZERO,
            removed: Vec::new(),
            is_unverified: false,
        }
    }

    /// Gives all volumes the same group name, standbys and leftovers. Volumes without any replication get no group name.
    pub(super) fn align(&mut self) {
        let (home, now) = (self.home(), self.now);
        let is_other = |node: NodeId| Some(node) != home && self.state.node(node).is_some();
        let (mut standbys, mut leftovers) = (Vec::new(), Vec::<Leftover>::new());
        // A standby that has left the cluster with its home may have replaced it since: see `find_home`.
        let is_removed = home.is_some_and(|home| self.state.node(home).is_none());
        for node in self.volumes.iter().flat_map(|v| &v.upkeep.standbys) {
            let stays = (is_other(*node) || is_removed) && !standbys.contains(node);
            standbys.extend(stays.then_some(*node));
        }
        for left in self.volumes.iter().flat_map(|v| &v.upkeep.leftovers) {
            match leftovers.iter_mut().find(|known| known.node == left.node) {
                Some(known) if known.until < left.until => *known = *left,
                None if is_other(left.node) && !standbys.contains(&left.node) => leftovers.push(*left),
                Some(_) | None => {}
            }
        }
        let mut members = self.volumes.clone();
        for volume in &mut members {
            (volume.upkeep.standbys, volume.upkeep.leftovers) = (standbys.clone(), leftovers.clone());
            volume.upkeep.group.clear();
        }
        let is_named = members.len() > 1 && members.iter().any(has_replication);
        let name = if is_named {
            self.name().to_owned()
        } else {
            String::new()
        };
        self.edit(|v| {
            v.upkeep.standbys.clone_from(&standbys);
            v.upkeep.leftovers.clone_from(&leftovers);
            v.upkeep.group.clone_from(&name);
            if v.scope == VolumeScope::Node {
                standbys.iter().for_each(|node| v.upkeep.leave_copy(*node, now));
            }
        });
    }

    pub(super) fn into_decision(self) -> Decision {
        Decision {
            volumes: self.volumes,
            users: self.users,
            effects: self.effects,
            now: self.now,
        }
    }

    /// The state after the changes of a command.
    pub fn into_scratch(mut self) -> Scratch {
        self.align();
        let mut scratch = Scratch::new(self.state);
        self.into_decision().store(&mut scratch);
        scratch
    }
}

impl Decision {
    pub(super) fn store(self, scratch: &mut Scratch) {
        let mut has_reopened = false;
        for mut volume in self.volumes {
            let old = scratch.volume_by_id(volume.id).cloned();
            volume.upkeep.had_backup |= volume.upkeep.last_backup.is_some();
            scratch.require_unchanged(Key::Volume(volume.id));
            for known in old.as_deref().into_iter().chain([&volume]) {
                known
                    .nodes()
                    .for_each(|node| scratch.require_unchanged(Key::Node(node)));
            }
            let has_new_tasks =
                |old: &Volume| old.epoch != volume.epoch || is_closed(old) && !is_closed(&volume);
            has_reopened |= old.as_deref().is_some_and(has_new_tasks);
            let handover = old.as_ref().and_then(|old| old.upkeep.handover.as_ref());
            if handover.is_some_and(|h| volume.upkeep.origin == Some(Origin::Restored(h.number))) {
                // The snapshot with the former contents has the time of their seal, by the clock of their node.
                let sealed_at = volume.upkeep.ancestry.last().map(|moment| moment.at);
                generated::complete_restore(scratch, &volume.name, sealed_at.unwrap_or(self.now));
            }
            if self.effects.deletes {
                scratch.delete(Key::Volume(volume.id));
            } else if old.as_deref() != Some(&volume) {
                // No report is about the version that the entry will give.
                (volume.meta.version, volume.meta.updated_at) = (u64::MAX, self.now);
                scratch.put(Object::Volume(Arc::new(volume)));
            }
        }
        for id in self.effects.stops {
            scratch.edit_task(id, |t| {
                t.desired = DesiredState::Shutdown;
                t.status
                    .set_message("its volume is on another node or has other contents");
            });
        }
        for user in &self.users {
            scratch.require_unchanged(Key::Service(user.service.id));
            if has_reopened {
                clear_placement_errors(scratch, user);
            }
        }
    }
}

/// Clears the errors of the tasks that have waited for their volume. A rollout would take them as a sign that no node suits the tasks.
fn clear_placement_errors(scratch: &mut Scratch, user: &VolumeUser) {
    if !(user.service.update.as_ref()).is_some_and(|update| update.state.is_active()) {
        return;
    }
    let waiting = user.tasks(scratch).filter(|t| t.node.is_none() && t.is_live());
    for task in Vec::from_iter(waiting.map(|t| t.id)) {
        scratch.edit_task(task, |t| t.status.error.clear());
    }
}
