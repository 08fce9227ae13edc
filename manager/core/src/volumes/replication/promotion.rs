//! Replaces a lost home: by a copy, or by the same folder on a host that has joined again.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use model::object::{Moment, Origin, Task, Volume, VolumeRole, WorkKind, WorkOutcome};
use model::spec::{OnDisconnect, VolumeScope};
use model::task_state::TaskState;
use model::units::format_duration;
use model::volume_duty::FolderState;
use model::{NodeId, Timestamp};

use super::group::{Group, HomeLoss};
use super::handover::change_home;
use super::reports::VolumeReports;
use crate::state::volumes::{is_of_other_life, node_argument};
use crate::state::{State, has_replication};

/// Time that a server may need for a reboot.
const REBOOT_TIME: Duration = Duration::from_secs(5 * 60);

/// A consistent copy of all volumes of a group.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct BestCopy {
    /// The node with the copy.
    pub node: NodeId,
    /// The time of its contents.
    pub at: Timestamp,
    /// The time of writes that it lacks at most.
    pub loss: Duration,
    /// The part of `loss` that `max_loss` limits: without the writes that a task makes until `stop_after` has passed.
    pub lag: Duration,
}

/// A time for people, rounded up to seconds.
pub(crate) fn in_seconds(time: Duration) -> String {
    format_duration(Duration::from_secs(
        time.as_secs() + u64::from(time.subsec_nanos() > 0),
    ))
}

fn may_still_run(user: &str) -> String {
    format!("{user} has no on_disconnect.stop_after, so it may still run there")
}

/// Whether a folder that got its epoch at `start` is ahead of a volume. One of an earlier volume with the same name does not count.
pub fn may_have_missed(volume: &Volume, start: Moment) -> bool {
    (volume.scope, volume.role) == (VolumeScope::Cluster, VolumeRole::Home)
        && start.epoch > volume.epoch
        && start.at > volume.meta.created_at
        && !is_of_other_life(volume, start.epoch)
}

/// Whether a promotion of a volume should wait a moment, because a node is checking its copy.
pub fn is_being_proven(state: &State, reports: &VolumeReports, name: &str, now: Timestamp) -> bool {
    Group::of(state, reports, name, now).is_ok_and(|group| {
        group
            .usable_copies()
            .iter()
            .any(|copy| group.is_proving(copy.node))
    })
}

impl Group<'_> {
    /// The point in time of a consistent copy from which a volume descends, or which has come after a removed home.
    /// A copy of an earlier volume with the same name does not count.
    fn point_in_time_on(&self, node: NodeId, volume: &Volume) -> Option<Moment> {
        let moment = self.report(node, volume)?.copy.as_ref()?.moment;
        let is_later = moment.epoch > volume.epoch
            && !is_of_other_life(volume, moment.epoch)
            && self.loss_of_home() == Some(HomeLoss::Removed);
        ((is_later || volume.descends_from(moment)) && moment.at >= volume.meta.created_at).then_some(moment)
    }

    /// The copy on a node, if it has all volumes at one time.
    pub(super) fn copy_on(&self, node: NodeId) -> Option<BestCopy> {
        let at = self.point_in_time_on(node, self.first())?.at;
        let has = |v: &Volume| {
            self.point_in_time_on(node, v)
                .is_some_and(|moment| moment.at == at)
        };
        self.volumes.iter().all(has).then(|| BestCopy {
            node,
            at,
            loss: self.written_until().since(at),
            lag: self.trusted_until().since(at),
        })
    }

    /// The last time at which a task may have written on the home. A task without a lease may still write.
    pub(super) fn written_until(&self) -> Timestamp {
        match self.loss_of_home() {
            Some(HomeLoss::Down | HomeLoss::Removed) => {}
            // A deleted file stays open, and some of the files may lie on another disk.
            Some(HomeLoss::BrokenDisk | HomeLoss::Emptied) => {
                let started = self.tasks_on(self.home()).filter(|t| t.has_started());
                let ends = started.map(|t| {
                    if t.status.state.is_terminal() {
                        t.status.at.min(self.now)
                    } else {
                        self.now
                    }
                });
                return ends.fold(self.trusted_until(), Ord::max);
            }
            None => return self.trusted_until(),
        }
        let left = |t: &&Arc<Task>| !t.status.state.is_terminal() || t.status.state == TaskState::Orphaned;
        let of_tasks = self
            .tasks_on(self.home())
            .filter(left)
            .map(|t| t.spec.on_disconnect);
        let rules = of_tasks.chain(self.users.iter().map(|u| u.service.spec.task.on_disconnect));
        let end = |rule: OnDisconnect| {
            let home = self
                .state
                .node(self.home()?)
                .filter(|_| rule != OnDisconnect::Keep)?;
            let end_of_lease =
                || Some(self.reports.last_contact(self.state, home.id)? + home.status.replace_after(rule));
            home.status.shut_down_at.or_else(end_of_lease)
        };
        let latest = rules.map(|rule| end(rule).unwrap_or(self.now)).max();
        latest.map_or(self.now, |at| at.min(self.now))
    }

    /// For a home that has shut down in order: the time from which a copy has all writes.
    fn shut_down_at(&self) -> Option<Timestamp> {
        self.state.node(self.home()?)?.status.shut_down_at
    }

    /// The last contact with a lost home, plus the time by which the managers have extended its leases.
    pub(super) fn trusted_until(&self) -> Timestamp {
        let until = self.home().and_then(|home| match self.loss_of_home()? {
            HomeLoss::Down | HomeLoss::Removed => {
                let extension = self.state.node(home).map(|n| n.status.lease_extension);
                let contact = self.reports.last_heartbeat(self.state, home)?;
                Some((contact + extension.unwrap_or_default()).min(self.now))
            }
            HomeLoss::Emptied => self.reports.unchanged_since(home, &self.emptied()?.name),
            HomeLoss::BrokenDisk => self.reports.unchanged_since(home, &self.on_broken_disk()?.name),
        });
        self.shut_down_at().or(until).unwrap_or(self.now)
    }

    /// The copies that could become the home, the best first. A node that may be deleting or patching its copy has none.
    pub(super) fn usable_copies(&self) -> Vec<BestCopy> {
        let upkeep = &self.first().upkeep;
        let may_be_changed = |node| {
            let is_stale = !self.has_reported(node);
            let is_target = self.handover().is_some_and(|handover| handover.target == node);
            is_target && !upkeep.standbys.contains(&node)
                || (upkeep.leftovers.iter()).any(|left| left.node == node && (left.is_expired || is_stale))
        };
        let nodes = self.reports.nodes_with(self.name()).map(|(node, _)| node);
        let nodes =
            nodes.filter(|node| self.is_ready(*node) && Some(*node) != self.home() && !may_be_changed(*node));
        let mut copies: Vec<BestCopy> = nodes.filter_map(|node| self.copy_on(node)).collect();
        let flaws = |node: NodeId| (self.can_serve(node).is_err(), self.lacks_image(node));
        copies.sort_by_cached_key(|copy| (Reverse(copy.at), flaws(copy.node), copy.node));
        copies
    }

    /// Whether a node is still to compare its copy with the manifest. Its assignment asks for that while the home is away.
    fn is_proving(&self, node: NodeId) -> bool {
        let is_unproven = |v: &Volume| self.report(node, v).is_some_and(|report| report.is_unproven);
        self.home().is_some_and(|home| self.is_away(home)) && self.volumes.iter().any(is_unproven)
    }

    /// Checks that a copy may become the home. A damaged copy is not consistent after its proof, so the next one gets its turn.
    ///
    /// # Errors
    /// One sentence while the proof is in progress.
    pub(crate) fn check_proven(&self, copy: &BestCopy) -> Result<(), String> {
        if self.is_proving(copy.node) {
            return Err(format!(
                "{} is still checking the files of its copy",
                self.host(copy.node)
            ));
        }
        Ok(())
    }

    /// Whether the home cannot read a folder, and runs no task. Only an operator replaces it: its disk may come back at any time.
    pub(super) fn is_unreadable_and_idle(&self, volume: &Volume) -> bool {
        let mut states = self.tasks_on(self.home()).map(|t| t.status.state);
        let report = self
            .home()
            .filter(|home| self.is_ready(*home))
            .and_then(|home| self.current_report(home, volume));
        report.is_some_and(|report| report.folder == FolderState::Unreadable)
            && states.all(|state| state.is_terminal() || state < TaskState::Starting)
    }

    /// The newest copy, or that of `node`.
    ///
    /// # Errors
    /// One sentence with the way out if the home is not lost, or if no node that is up has a consistent copy.
    #[doc(hidden)]
    pub fn best_copy(&self, node: Option<NodeId>) -> Result<BestCopy, String> {
        let name = self.name();
        if self.loss_of_home().is_none() && !self.volumes.iter().any(|v| self.is_unreadable_and_idle(v)) {
            return Err(match self.home() {
                Some(home) if self.silent_home().is_some() => format!(
                    "volume {name} is on {}, which is disconnected, and its tasks probably still serve: start the daemon there, or wait until the node is down",
                    self.host(home)
                ),
                Some(home) => format!(
                    "volume {name} is on {}, which is up: `rswarm volume move {name} NODE` moves it without a loss",
                    self.host(home)
                ),
                None => format!("volume {name} has no data yet, so no copy can replace it"),
            });
        }
        if self
            .handover()
            .is_some_and(|handover| handover.kind == WorkKind::Restore)
        {
            self.check_no_handover()?;
        }
        let mut copies = self.usable_copies().into_iter();
        if let Some(copy) = copies.find(|copy| node.is_none_or(|node| node == copy.node)) {
            return Ok(copy);
        }
        let place = node.map_or("no node that is up has a".into(), |node| {
            format!("{} is down, or has no", self.host(node))
        });
        Err(format!(
            "{place} consistent copy of volume {}: {}. After a reset or a restore, a damaged copy stays as a diverged copy, which `rswarm volume restore --to` can read",
            self.names().join(" and "),
            self.last_resort()
        ))
    }

    /// The choice that an operator has, if the home is down or removed, and a node has files that may be newer than each backup.
    pub(super) fn doubt_about_files(&self) -> Option<String> {
        let with_choice = |found: String| {
            format!("{found}. To use a backup instead, give `rswarm volume restore` a node with --node")
        };
        if self.loss_of_home() != Some(HomeLoss::Removed) {
            return self.returned_folder().map(with_choice);
        }
        let of_other_life = self.volumes.iter().find_map(|volume| {
            let name = &volume.name;
            let (node, _) = self.reports.nodes_with(name).find(|(_, r)| is_of_other_life(volume, r.folder_epoch))?;
            let host = self.host(node);
            Some(format!(
                "{host} has a folder of volume {name} from an earlier restore of the cluster: if that was a drill, run `rswarm volume rm {name}` on {host}; if it was the successor, run `rswarm volume adopt {name} {host}`"
            ))
        });
        of_other_life.or_else(|| {
            self.returned_folder()
                .or_else(|| self.returned_copy())
                .map(with_choice)
        })
    }

    /// How to use the result of [`Self::returned_home`].
    pub(super) fn returned_folder(&self) -> Option<String> {
        let (name, node) = self.returned_home()?;
        let (host, argument) = (self.host(node), node_argument(self.state, node));
        Some(format!(
            "{host} still has the files of volume {name}: use them with `rswarm volume adopt {name} {argument}`"
        ))
    }

    /// A volume, and the host that has joined again with its newest folder, unless a copy shows that the volume has left it.
    /// Such a host is a new node, so its former node is down or removed.
    pub(super) fn returned_home(&self) -> Option<(&str, NodeId)> {
        self.loss_of_home()
            .filter(|loss| matches!(loss, HomeLoss::Down | HomeLoss::Removed))?;
        self.volumes.iter().find_map(|volume| {
            let name = &volume.name;
            let copies =
                (self.reports.nodes_with(name)).filter_map(|(node, _)| self.point_in_time_on(node, volume));
            let epoch = copies.map(|moment| moment.epoch).fold(volume.epoch, u64::max);
            let (node, _) = (self.reports.nodes_with(name))
                .filter(|(node, r)| {
                    let is_other = Some(*node) != volume.home && !self.is_away(*node);
                    is_other && r.folder == FolderState::Claimed && r.folder_epoch >= epoch
                })
                .max_by_key(|(_, r)| r.folder_epoch)?;
            Some((name.as_str(), node))
        })
    }

    /// How to use the newest copy on a host that has joined again. The host is a new node, so no list shows it as a standby.
    fn returned_copy(&self) -> Option<String> {
        let is_unlisted = |copy: &BestCopy| self.first().upkeep.other_nodes().all(|node| node != copy.node);
        let copy = self
            .usable_copies()
            .into_iter()
            .find(is_unlisted)
            .filter(|copy| Some(copy.at) >= self.whole_backup_at())?;
        let (name, host) = (self.name(), self.host(copy.node));
        Some(format!(
            "{host} has a copy of volume {name} that lacks up to {} of writes{}: use it with `rswarm volume promote {name} {host} --accept-loss`",
            in_seconds(copy.loss),
            self.newer_backup_clause(&copy)
        ))
    }

    /// The time up to which backups have the writes to all volumes that get backups; `None` if one of them has none yet.
    pub(super) fn backed_up_at(&self) -> Option<Timestamp> {
        self.volumes
            .iter()
            .filter(|v| v.backup().is_some())
            .map(|v| v.upkeep.last_backup)
            .min()?
    }

    /// What an operator can do about a lost home without a copy.
    pub(super) fn last_resort(&self) -> String {
        let name = self.name();
        if let Some(doubt) = self.doubt_about_files() {
            return doubt;
        }
        let repair = match self
            .emptied()
            .zip(self.home().filter(|home| self.is_ready(*home)))
        {
            Some((lost, home)) => format!(
                "put its files back and run `rswarm volume adopt {} {}`",
                lost.name,
                self.host(home)
            ),
            None => "bring its node back".into(),
        };
        let Some(saved) = self.volumes.iter().find(|v| v.backup().is_some()) else {
            return format!("{repair}, or start empty with `rswarm volume reset {name}`");
        };
        let backup = saved.upkeep.last_backup.map_or("the newest backup".into(), |at| {
            format!(
                "the last backup, which lacks up to {} of writes",
                in_seconds(self.written_until().since(at))
            )
        });
        format!(
            "{repair}, or run `rswarm volume restore {} latest{}` for {backup}",
            saved.name,
            if self.volumes.len() > 1 { " --group" } else { "" }
        )
    }

    /// Makes a result of [`Self::best_copy`] the home, as a promotion or a failover. Returns the number of the work.
    pub fn promote(&mut self, copy: &BestCopy, kind: WorkKind, is_unverified: bool) -> u64 {
        self.abort("the volume's node was lost");
        self.fail_orders_of_home("the volume's node was lost");
        let (number, now, state, reports) = (self.take_number(), self.now, self.state, self.reports);
        let outcome = WorkOutcome {
            time: copy.loss,
            is_unverified,
            ..self.outcome(number, kind, Some(copy.node))
        };
        self.edit(|v| {
            let seen = reports.get(copy.node, &v.name);
            if let Some(moment) = seen.and_then(|report| Some(report.copy.as_ref()?.moment)) {
                change_home(
                    state,
                    v,
                    (copy.node, seen),
                    (Origin::Copy(moment), Some(moment)),
                    now,
                );
                v.upkeep.record(outcome.clone());
            }
        });
        self.stop_stale_tasks();
        number
    }

    /// Stops the tasks that have a claim for an earlier epoch.
    pub(super) fn stop_stale_tasks(&mut self) {
        let Some(home) = self.home().filter(|_| self.volumes.iter().any(|v| v.epoch > 1)) else {
            return;
        };
        let is_stale = |task: &&Arc<Task>| {
            let is_old = |v: &Volume| {
                task.volumes
                    .iter()
                    .any(|claim| claim.name == v.name && claim.epoch < v.epoch)
            };
            task.is_live() && self.volumes.iter().any(is_old)
        };
        let nodes: BTreeSet<NodeId> = self
            .first()
            .upkeep
            .other_nodes()
            .filter(|node| *node != home)
            .collect();
        let tasks = nodes.into_iter().flat_map(|node| self.state.tasks_of_node(node));
        let stale: Vec<_> = tasks.filter(is_stale).map(|task| task.id).collect();
        self.effects.stops.extend(stale);
    }

    /// Promotes a copy if the settings ask for it, and nothing speaks against it.
    pub(super) fn fail_over(&mut self) {
        match self.failover() {
            Some(Ok(copy)) => drop(self.promote(&copy, WorkKind::Failover, false)),
            Some(Err(_)) => {
                self.stop_tasks_on_broken_disk();
                self.wait_for_room();
            }
            None => {}
        }
    }

    /// Whether only tasks or a handover are in the way of a failover from a broken disk.
    pub(super) fn can_fail_over_from_broken_disk(&self) -> bool {
        let protection = &self.first().upkeep.protection;
        protection.fails_over()
            && self.loss_of_home() == Some(HomeLoss::BrokenDisk)
            && self.check_users().is_ok()
            && protection
                .standby
                .is_some_and(|own| self.copy_within(own.max_loss).is_ok())
    }

    /// Stops the tasks that run on a broken disk, if only they are in the way of a failover. No lease ends on a node that answers.
    fn stop_tasks_on_broken_disk(&mut self) {
        if self.handover().is_none() && self.can_fail_over_from_broken_disk() {
            let running =
                (self.tasks_on(self.home())).filter(|t| t.is_live() && t.status.state >= TaskState::Starting);
            let running = Vec::from_iter(running.map(|t| t.id));
            self.effects.stops.extend(running);
        }
    }

    /// The copy to which the managers fail over now, or why they do not; `None` if the home is not lost, or the failover is manual.
    pub(super) fn failover(&self) -> Option<Result<BestCopy, String>> {
        let upkeep = &self.first().upkeep;
        let standby = upkeep
            .protection
            .standby
            .filter(|_| upkeep.protection.fails_over())?;
        let loss = self.loss_of_home()?;
        Some(
            self.check_fence(loss)
                .and_then(|()| self.copy_within(standby.max_loss))
                .and_then(|copy| self.check_no_reboot(&copy).map(|()| copy)),
        )
    }

    /// Most hosts that shut down in order come back. That is better than a copy without their last writes.
    fn check_no_reboot(&self, copy: &BestCopy) -> Result<(), String> {
        if self
            .home()
            .is_some_and(|home| self.state.reboot_order(home).is_some())
        {
            return Err(
                "its node has its turn in a round of reboots, which `rswarm node reboot --cancel` ends"
                    .into(),
            );
        }
        match self.shut_down_at() {
            Some(at) if !copy.loss.is_zero() && self.now.since(at) < REBOOT_TIME => Err(format!(
                "its node has shut down without a last sync, and gets {} to come back",
                format_duration(REBOOT_TIME)
            )),
            Some(_) | None => Ok(()),
        }
    }

    /// Checks that the services of the group let it fail over, and that no other folder speaks against that.
    fn check_users(&self) -> Result<(), String> {
        if let Some((_, node)) = self.later_home() {
            return Err(format!("{} has a newer folder", self.host(node)));
        }
        if self.users.is_empty() {
            return Err("no service uses the volume".into());
        }
        let mut specs = self.users.iter().map(|user| &user.service.spec);
        let kept = specs.find(|spec| spec.task.on_disconnect == OnDisconnect::Keep);
        kept.map_or(Ok(()), |spec| {
            Err(may_still_run(&format!("service {}", spec.name)))
        })
    }

    /// Checks that no task can write on the lost home any more. A task with `stop_after` becomes Orphaned only when the log says that
    /// its node has been silent for longer, or has shut down.
    fn check_fence(&self, loss: HomeLoss) -> Result<(), String> {
        if loss == HomeLoss::Removed {
            return Err("the managers cannot tell whether the removed node still runs tasks".into());
        }
        if self.refilled().is_some() {
            return Err("the files on the volume's node may be newer than all copies".into());
        }
        if self.handover().is_some() {
            return Err("a move or a restore is in progress".into());
        }
        self.check_users()?;
        let last_start = self.tasks_on(self.home()).filter_map(|t| t.running_at).max();
        for task in self.tasks_on(self.home()) {
            let state = task.status.state;
            // A node that has started another task since then has stopped this one first.
            let was_left =
                state == TaskState::Orphaned && last_start.is_none_or(|at| at <= task.meta.updated_at);
            let was_left = was_left || (task.is_live() && !task.fills_slot());
            if loss == HomeLoss::Down && was_left && task.spec.on_disconnect == OnDisconnect::Keep {
                return Err(may_still_run(&format!("task {}", task.name())));
            }
            // A node without a usable folder starts no task.
            if !state.is_terminal() && (loss == HomeLoss::Down || state >= TaskState::Starting) {
                return Err(format!("task {} may still run there", task.name()));
            }
        }
        Ok(())
    }

    /// Checks that the copy of each standby that is up is known.
    pub(super) fn check_standbys_reported(&self) -> Result<(), String> {
        let upkeep = &self.first().upkeep;
        if let Some(silent) = upkeep
            .standbys
            .iter()
            .find(|node| !self.is_away(**node) && !self.has_reported(**node))
        {
            return Err(format!(
                "the standby on {} has not reported yet",
                self.host(*silent)
            ));
        }
        Ok(())
    }

    fn copy_within(&self, max_loss: Duration) -> Result<BestCopy, String> {
        self.check_standbys_reported()?;
        let mut first_reason = None;
        for copy in self
            .usable_copies()
            .into_iter()
            .filter(|copy| self.has_reported(copy.node))
        {
            let host = self.host(copy.node);
            let why = if copy.lag > max_loss {
                format!(
                    "the copy on {host} lacks more than the max_loss of {}",
                    format_duration(max_loss)
                )
            } else if let Err(why) = self.can_serve(copy.node) {
                format!("{host}: {why}")
            } else {
                return self.check_proven(&copy).map(|()| copy);
            };
            first_reason.get_or_insert(why);
        }
        Err(first_reason.unwrap_or_else(|| "no standby that is up has a consistent copy".into()))
    }

    /// Takes over an epoch that the managers have missed, as after `--force-new-cluster`. A home with an older folder then counts as
    /// emptied: it starts no task, and serves no standby. A node that is only ahead of this state reports another version.
    pub fn accept_missed_epoch(&mut self) {
        if self.loss_of_home() == Some(HomeLoss::Removed) || self.handover().is_some() {
            return;
        }
        let missed = |volume: &Volume| {
            let epochs = volume.nodes().filter_map(|node| {
                let report = self.current_report(node, volume)?;
                let copied = report
                    .copy
                    .as_ref()
                    .filter(|copy| copy.moment.at >= volume.meta.created_at);
                let folder = (report.folder == FolderState::Claimed).then_some(report.folder_epoch);
                folder.max(copied.map(|copy| copy.moment.epoch))
            });
            let epoch = epochs.filter(|epoch| !is_of_other_life(volume, *epoch)).max()?;
            (epoch > volume.epoch && volume.role == VolumeRole::Home).then_some((volume.id, epoch))
        };
        let found: BTreeMap<_, _> = self.volumes.iter().filter_map(missed).collect();
        if found.is_empty() {
            return;
        }
        self.edit(|v| {
            if let Some(epoch) = found.get(&v.id) {
                v.epoch = *epoch;
                v.upkeep.ancestry.clear();
            }
        });
        let stale = Vec::from_iter(self.tasks_on(self.home()).filter(|t| t.is_live()).map(|t| t.id));
        self.effects.stops.extend(stale);
    }

    /// Gives an assignment to a node that has none, but a folder of a later epoch. This stops no task: [`Self::accept_missed_epoch`] waits for
    /// the report about that assignment.
    pub(super) fn ask_about_later_folder(&mut self) {
        if self.loss_of_home() == Some(HomeLoss::Removed) || self.handover().is_some() {
            return;
        }
        // Otherwise any worker could stop the tasks of any volume with a report.
        let was_revived = self
            .state
            .cluster()
            .is_some_and(|cluster| cluster.security.epoch > 0);
        let must_ask = |volume: &Volume, node: NodeId, start: Moment| {
            let has_assignment = has_replication(volume) && volume.nodes().any(|other| other == node);
            // A host may have brought the folder from another cluster.
            let was_member = self
                .state
                .node(node)
                .is_some_and(|n| n.meta.created_at < start.at);
            let has_folder = self
                .report(node, volume)
                .is_some_and(|r| r.folder == FolderState::Claimed && r.folder_epoch == start.epoch);
            (was_revived || volume.home == Some(node))
                && !has_assignment
                && was_member
                && has_folder
                && may_have_missed(volume, start)
        };
        let found = self.volumes.iter().find_map(|volume| {
            let mut starts = self.reports.epoch_starts_of(&volume.name);
            starts.find(|(node, start)| must_ask(volume, *node, *start))
        });
        let now = self.now;
        match found {
            Some((node, _)) if Some(node) == self.home() => _ = self.take_number(),
            Some((node, _)) => self.edit(|v| v.upkeep.leave_copy(node, now)),
            None => {}
        }
    }

    /// The name of a volume, and a node other than its home that has the folder of its epoch: see [`Self::accept_missed_epoch`].
    pub fn later_home(&self) -> Option<(&str, NodeId)> {
        self.state.node(self.home()?)?;
        self.volumes.iter().find_map(|volume| {
            let node = volume.upkeep.other_nodes().find(|node| {
                let report = self.report(*node, volume).filter(|_| Some(*node) != volume.home);
                report.is_some_and(|r| r.folder == FolderState::Claimed && r.folder_epoch == volume.epoch)
            })?;
            Some((volume.name.as_str(), node))
        })
    }

    /// Whether another host may have newer data than a folder of this epoch. Each standby that has left the cluster may have been
    /// promoted, until a host has joined in its place: with a copy of this epoch, or with an older folder.
    fn may_have_rival(&self, volume: &Volume, epoch: u64) -> bool {
        let standbys = &volume.upkeep.standbys;
        let mut missing = standbys
            .iter()
            .filter(|node| self.state.node(**node).is_none())
            .count();
        for (node, report) in self.reports.nodes_with(&volume.name) {
            let copied = report.copy.as_ref().map(|copy| copy.moment.epoch);
            let is_behind = match report.folder {
                _ if copied > Some(epoch) => return true,
                FolderState::Unreadable => return true,
                FolderState::Claimed => report.folder_epoch < epoch,
                FolderState::Missing | FolderState::Stray => {
                    report.has_copy && copied.is_none_or(|own| own == epoch)
                }
            };
            missing = missing.saturating_sub(usize::from(is_behind && !standbys.contains(&node)));
        }
        let mut with_files = self.state.nodes_with_files(&volume.name);
        missing > 0 || with_files.any(|node| self.report(node, volume).is_none())
    }

    /// Gives the volumes of a home that is not in the cluster to the node that has their folders: the same host with a new id. The
    /// highest epoch wins. If two nodes have it, or its folder is sealed for a move that may have succeeded, an operator decides. So
    /// does one while another node [may have newer data](Self::may_have_rival), and if the folder is of another life.
    pub(super) fn find_home(&mut self) {
        if self.loss_of_home() != Some(HomeLoss::Removed) || self.handover().is_some() {
            return;
        }
        let holder = |volume: &Volume| {
            let all = self.reports.nodes_with(&volume.name);
            let folders =
                all.filter(|(_, r)| r.folder == FolderState::Claimed && r.folder_epoch >= volume.epoch);
            let mut folders: Vec<_> = folders.collect();
            let epoch = folders.iter().map(|(_, report)| report.folder_epoch).max()?;
            folders.retain(|(_, report)| report.folder_epoch == epoch);
            let [(node, report)] = folders[..] else {
                return None;
            };
            let is_sure = report.sealed_for == 0
                && !is_of_other_life(volume, epoch)
                && !self.may_have_rival(volume, epoch);
            (is_sure && self.is_ready(node)).then_some((volume.id, node, epoch))
        };
        let found: Vec<_> = self.volumes.iter().filter_map(holder).collect();
        for (id, node, epoch) in found {
            self.edit(|v| {
                if v.id == id {
                    v.upkeep.ancestry.retain(|_| epoch == v.epoch);
                    (v.home, v.epoch, v.role, v.upkeep.origin) = (Some(node), epoch, VolumeRole::Home, None);
                    v.may_have_data = true;
                }
            });
        }
    }
}
