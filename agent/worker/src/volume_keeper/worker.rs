//! The worker of one group of volumes: looks, does one step, and looks again. A backup runs beside the steps.

use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use agent_core::volume_upkeep::{self as upkeep, LocalVolume, PullSource, VolumeStep};
use model::object::{HandoverPhase, VolumeRole};
use model::volume_duty::VolumeDuty;
use model::{Bytes, NodeId, Timestamp};
use tokio::sync::watch;
use tokio::time::MissedTickBehavior;

use super::VolumeKeeper;
use super::backup::RunningBackup;
use super::group::{GroupView, KeptGroup};
use super::room::DiskRoom;
use super::running::{RunningStep, StepResult, lasting};
use super::steps::{blame, subject};
use crate::blocking::blocking;

/// Longest time between two looks. An operator may have changed the folders.
const LOOK_EVERY: Duration = Duration::from_secs(10);
/// Interval at which a step is asked for its progress, and the disk for its free space.
const PROGRESS_EVERY: Duration = Duration::from_millis(500);

struct GroupWorker {
    keeper: Arc<VolumeKeeper>,
    group: Arc<KeptGroup>,
    duties: watch::Receiver<Arc<[VolumeDuty]>>,
    backup: RunningBackup,
    /// The last failure in the log. A step that keeps failing is logged once.
    logged: String,
}

/// Does the duties of a group until it has none.
pub(super) async fn run(keeper: Arc<VolumeKeeper>, group: Arc<KeptGroup>) {
    let duties = group.duties.subscribe();
    let (mut changes, mut released) = (keeper.store().changes(), group.released.subscribe());
    let mut worker = GroupWorker {
        keeper,
        group,
        duties,
        backup: RunningBackup::default(),
        logged: String::new(),
    };
    let (store, names) = (worker.keeper.store().clone(), worker.group.names());
    if let Ok(Err(why)) = blocking(move || names.iter().try_for_each(|name| store.saved(name).sweep())).await
    {
        tracing::warn!("{why}");
    }
    while !worker.duties.borrow().is_empty() {
        changes.mark_unchanged();
        released.mark_unchanged();
        let duties = worker.duties.borrow_and_update().clone();
        let (keeper, own) = (worker.keeper.clone(), duties.clone());
        let Ok(locals) = blocking(move || own.iter().map(|duty| look(&keeper, duty)).collect()).await else {
            break;
        };
        let now = worker.now();
        let Some((step, view)) = worker.choose(duties, locals, now) else {
            break;
        };
        if worker.end_unwanted_backup(&view, now).await {
            continue;
        }
        worker.begin_backup(&view);
        worker.publish(&view, now, None);
        if let VolumeStep::Wait(until) = step {
            let longest = worker.backup.step().map_or(LOOK_EVERY, |_| PROGRESS_EVERY);
            let rest = until.map_or(longest, |until| until.since(now).min(longest));
            tokio::select! {
                _ = worker.duties.changed() => {}
                _ = changes.changed() => {}
                _ = released.changed() => {}
                (backup, result) = worker.backup.ended() => worker.record(&backup, result),
                () = tokio::time::sleep(rest) => {}
            }
        } else if let Some(result) = worker.supervise(&step, view, now).await {
            tracing::debug!(step = step.name(), took = ?worker.now().since(now), "a step for volumes has ended");
            worker.record(&step, result);
        }
    }
    worker.backup.cancel().await;
}

impl Drop for GroupWorker {
    fn drop(&mut self) {
        self.group.duties.send_replace(Arc::default());
        self.group.looked.send_replace(());
        self.group
            .volumes
            .keys()
            .for_each(|name| self.keeper.store().set_needed(name, None));
        self.keeper
            .groups
            .send_modify(|all| all.retain(|_, group| !Arc::ptr_eq(group, &self.group)));
    }
}

/// Reads the folders of a volume, and checks that this node could do its part after the tasks have stopped. Blocks.
fn look(keeper: &VolumeKeeper, duty: &VolumeDuty) -> LocalVolume {
    let (volume, tasks) = (&duty.volume, &keeper.tasks);
    let is_home = volume.home == tasks.host.keychain.node();
    let mut local = if is_home {
        keeper.store().look_as_home(&volume.claim())
    } else {
        keeper.store().look(&volume.name)
    };
    let is_copying = (volume.upkeep.handover.as_ref()).is_some_and(|h| h.phase == HandoverPhase::Copying);
    let can_move = volume.upkeep.handover.is_some() && local.disk.is_none() && !local.has_broken_disk;
    local.has_room_for_snapshot = is_home && can_move && keeper.store().has_room_for_snapshot(&volume.name);
    if !is_home {
        let room = DiskRoom::of(&keeper.store().folder_of(&volume.name));
        local.is_disk_full = room.is_some_and(|room| room.is_full());
        local.hindrance = duty.tasks.iter().find_map(|task| tasks.check_start(task).err());
    } else if is_copying && local.home().is_some() && local.hindrance.is_none() {
        let refused = tasks.check_only_tasks_use(&volume.name).err();
        local.hindrance = refused.map(|why| format!("cannot block writes to volume {}: {why}", volume.name));
    }
    local
}

/// Why `volume rm` must leave the folders of this node alone.
fn need(duty: &VolumeDuty, me: NodeId) -> Option<&'static str> {
    let (upkeep, is_home) = (&duty.volume.upkeep, duty.volume.home == Some(me));
    if upkeep
        .handover
        .as_ref()
        .is_some_and(|handover| is_home || handover.target == me)
        || is_home && duty.volume.role == VolumeRole::Take
    {
        Some("a move or a restore is in progress")
    } else if upkeep
        .orders
        .iter()
        .any(|order| order.node.map_or(is_home, |node| node == me))
    {
        Some("a snapshot or a backup is in progress")
    } else if upkeep.standbys.contains(&me) {
        Some("this node keeps a standby of it")
    } else {
        (is_home && !upkeep.standbys.is_empty()).then_some("other nodes keep standbys of it")
    }
}

/// Whether a step leaves the mirrors of a home as they are, so that other nodes may begin to read them.
fn spares_mirrors(step: &VolumeStep) -> bool {
    use VolumeStep::*;
    matches!(
        step,
        Wait(_)
            | Conclude(_)
            | ForgoMirrors(_)
            | FetchImages { .. }
            | Restore { .. }
            | SaveSnapshot { .. }
            | DropLentMirror(..)
            | RemoveSaved { .. }
    )
}

impl GroupWorker {
    fn now(&self) -> Timestamp {
        self.keeper.store().clock.now()
    }

    /// Chooses the next step; `None`: the group has ended. No reader of the mirrors can begin between the look at them and the step.
    fn choose(
        &self,
        duties: Arc<[VolumeDuty]>,
        mut locals: Vec<LocalVolume>,
        now: Timestamp,
    ) -> Option<(VolumeStep, GroupView)> {
        if duties.is_empty() {
            return None;
        }
        for ((duty, local), kept) in duties.iter().zip(&locals).zip(self.group.volumes.values()) {
            if duty.volume.upkeep.handover.is_none() && local.seal().is_none() {
                kept.forget_scans();
            }
        }
        let mut state = self.group.state.lock();
        locals
            .iter_mut()
            .for_each(|local| local.is_read = state.readers > 0);
        (state.view.duties, state.view.locals) = (duties, locals);
        let step = upkeep::next(&state.view.group(), now);
        state.is_changing = !spares_mirrors(&step);
        Some((step, state.view.clone()))
    }

    /// Cancels a backup that the duties do not want any more, and returns whether there was one.
    async fn end_unwanted_backup(&mut self, view: &GroupView, now: Timestamp) -> bool {
        let is_wanted = |step| upkeep::is_still_wanted(step, &view.group(), now);
        let is_unwanted = self.backup.step().is_some_and(|step| !is_wanted(step));
        if is_unwanted {
            self.backup.cancel().await;
        }
        is_unwanted
    }

    /// Begins the backup that should run, unless one is running.
    fn begin_backup(&mut self, view: &GroupView) {
        if let Some(step) = upkeep::next_backup(&view.group()).filter(|_| self.backup.step().is_none()) {
            let running = RunningStep::new(self.keeper.clone(), self.group.clone(), view.clone());
            self.backup.begin(step, running);
        }
    }

    /// Shows the duties and folders to the calls of other nodes, to `volume rm` and to the managers.
    fn publish(&self, view: &GroupView, chosen_at: Timestamp, running: Option<(&VolumeStep, &RunningStep)>) {
        for duty in view.duties.iter() {
            self.keeper
                .store()
                .set_needed(&duty.volume.name, need(duty, view.me));
        }
        self.group.looked.send_replace(());
        let mut reports = upkeep::reports(&view.group(), chosen_at);
        if let Some((step, running)) = running {
            for report in reports.values_mut() {
                report.progress = running.shown_progress();
                if let VolumeStep::Pull(request) = step
                    && !matches!(request.source, PullSource::Mirror(_))
                {
                    report.received = Bytes(report.received.0 + running.progress.received());
                    // A live pass patches the copy in place.
                    report
                        .copy
                        .take_if(|_| matches!(request.source, PullSource::Live(_)));
                }
            }
        }
        for report in reports.values_mut().filter(|report| report.progress.is_none()) {
            report.progress = self.backup.progress();
        }
        // The count is that of the whole group, and the managers add up those of its volumes.
        let counted = reports.values_mut().filter(|report| report.received.0 > 0);
        counted.skip(1).for_each(|report| report.received = Bytes(0));
        self.keeper.post_reports(reports);
    }

    /// Runs a step to its end; `None`: it was cancelled, because the duties do not want it any more.
    async fn supervise(
        &mut self,
        step: &VolumeStep,
        mut view: GroupView,
        chosen_at: Timestamp,
    ) -> Option<StepResult> {
        let running = RunningStep::new(self.keeper.clone(), self.group.clone(), view.clone());
        let mut work = pin!(running.clone().run(step.clone()));
        let mut ticks = tokio::time::interval(PROGRESS_EVERY);
        ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
        let (ended, lack_of_room) = loop {
            tokio::select! {
                biased;
                result = &mut work => break (Some(result), running.lack_of_room()),
                _ = self.duties.changed() => {
                    view.duties = self.duties.borrow_and_update().clone();
                }
                (backup, result) = self.backup.ended() => {
                    // After damage, the view still shows the lent mirror as whole. The second attempt needs a new look.
                    let is_stale = result.as_ref().is_err_and(|failure| failure.is_transient);
                    self.record(&backup, result);
                    view.memory = self.group.state.lock().view.memory.clone();
                    if !is_stale {
                        self.begin_backup(&view);
                    }
                }
                _ = ticks.tick() => if let Some(why) = running.lack_of_room() {
                    break (None, Some(why));
                },
            }
            if view.duties.is_empty() || !upkeep::is_still_wanted(step, &view.group(), chosen_at) {
                break (None, None);
            }
            self.group.state.lock().view.duties = view.duties.clone();
            self.end_unwanted_backup(&view, chosen_at).await;
            self.publish(&view, chosen_at, Some((step, &running)));
        };
        running.cancel();
        let is_cancelled = ended.is_none();
        let result = if let Some(result) = ended {
            result
        } else {
            work.await
        };
        match (result, lack_of_room) {
            (Ok(success), _) => Some(Ok(success)),
            (Err(failure), None) => (!is_cancelled).then_some(Err(failure)),
            (Err(_), Some(why)) => {
                self.give_room_back(step).await;
                let why = match step {
                    VolumeStep::Restore { .. } => format!(
                        "{why} with --node. The present files stay as a snapshot, so a restore needs room beside them"
                    ),
                    _ => why,
                };
                Some(Err(blame(step, lasting(why))))
            }
        }
    }

    /// Deletes the unfinished copies of a step that was about to fill the disk.
    async fn give_room_back(&self, step: &VolumeStep) {
        let (store, (names, _)) = (self.keeper.store().clone(), subject(step));
        let is_copy = matches!(step, VolumeStep::Round { .. } | VolumeStep::Pull(_));
        let delete = move |name: &String| {
            let copy = store.look(name).copy;
            if is_copy && copy.has_files && copy.whole.is_none() && copy.staged.is_none() {
                store.drop_copy(name)?;
            }
            Ok::<_, String>(())
        };
        if let Ok(Err(why)) = blocking(move || names.iter().try_for_each(delete)).await {
            tracing::warn!("cannot delete the unfinished copy of a volume: {why}");
        }
    }

    fn record(&mut self, step: &VolumeStep, result: StepResult) {
        match &result {
            Err(failure) if failure.why != self.logged => {
                tracing::warn!("{}", failure.why);
                self.logged.clone_from(&failure.why);
            }
            Ok(_)
                if matches!(
                    step,
                    VolumeStep::Pull(_) | VolumeStep::Round { .. } | VolumeStep::Conclude(_)
                ) =>
            {
                self.logged.clear()
            }
            Ok(_) | Err(_) => {}
        }
        let now = self.now();
        self.group.state.lock().view.memory.record(step, result, now);
    }
}
