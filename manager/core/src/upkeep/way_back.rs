//! Ends a move when its services run on the new home, and takes the volumes back if they do not start there.

use std::sync::Arc;
use std::time::Duration;

use model::object::{Activity, Handover, Task, Volume, VolumeRole, WayBack, WorkKind};
use model::task_state::TaskState;
use model::{Level, ServiceId, Timestamp};

use super::group::{Group, HomeLoss};
use crate::volumes::is_failed_move;

/// Time for which a task must have run on the new home. Without a health check, a program that ends at once counts as running first.
const STEADY: Duration = Duration::from_secs(1);
/// Time in which the program of a task must have begun on the new home. From then on, its health check sets the limit. A
/// readiness check ends no task, so it must succeed within this time too.
pub(super) const START_MAX: Duration = Duration::from_secs(600);
/// Time between a failed return to the old home and the next attempt.
pub(super) const RETURN_AGAIN: Duration = Duration::from_secs(30);

impl Group<'_> {
    fn way_back(&self) -> Option<&WayBack> {
        self.volumes.iter().find_map(|v| v.upkeep.way_back.as_ref())
    }

    /// Whether a handover takes the group back to the node on which its services ran.
    pub(super) fn goes_back(&self, handover: &Handover) -> bool {
        self.way_back().is_some_and(|back| back.node == handover.target)
    }

    /// Notes the services that a move is about to stop. A job may fail anywhere, and so may the tasks of a rollout.
    pub(super) fn keep_way_back(&mut self, number: u64) {
        let is_settled = |task: &&Arc<Task>| {
            let service = self.state.service(task.service);
            let service = service.filter(|s| !s.spec.mode.is_job() && s.spec.task.runs_like(&task.spec));
            service.is_some_and(|s| s.update.as_ref().is_none_or(|update| !update.state.is_active()))
        };
        let running = self
            .tasks_on(self.home())
            .filter(|t| t.is_live() && t.is_running());
        let mut services: Vec<ServiceId> = running.filter(is_settled).map(|t| t.service).collect();
        services.sort_unstable();
        services.dedup();
        let is_needed = !services.is_empty() && self.state.level() >= Level::WAY_BACK;
        let back = self.home().filter(|_| is_needed).map(|node| WayBack {
            number,
            node,
            services,
        });
        self.edit(|v| v.upkeep.way_back.clone_from(&back));
    }

    /// Whether a service runs on the new home, or needs no task any more.
    ///
    /// # Errors
    /// One sentence if its start has failed, or has not begun by `limit`.
    fn has_started(&mut self, service: ServiceId, limit: Timestamp) -> Result<bool, String> {
        let state = self.state;
        let is_new = |t: &&Arc<Task>| {
            let claims = |v: &Volume| t.volumes.iter().any(|c| c.name == v.name && c.epoch == v.epoch);
            self.volumes.iter().any(claims) || t.node.is_none() && t.is_live() && self.is_used_by(t)
        };
        let tasks: Vec<&Arc<Task>> = state.tasks_of_service(service).filter(is_new).collect();
        let running = tasks.iter().filter(|t| t.is_running());
        if let Some(since) = running.map(|t| t.running_at.unwrap_or_default()).min() {
            return Ok(self.has_come(since + STEADY));
        }
        if let Some(task) = tasks
            .iter()
            .find(|t| matches!(t.status.state, TaskState::Rejected | TaskState::Failed))
        {
            return Err(format!(
                "task {} has failed: {:.600}",
                task.name(),
                task.status.error
            ));
        }
        let awaits_health = tasks
            .iter()
            .any(|t| t.status.state == TaskState::Starting && t.status.activity != Activity::NotReady);
        match tasks.iter().find(|t| t.is_live()) {
            Some(task) if !awaits_health && self.has_come(limit) => {
                Err(format!("task {} has not started in time", task.name()))
            }
            waiting => Ok(waiting.is_none()),
        }
    }

    /// Ends the wait for the services. An `error` becomes that of the move, unless it has one.
    fn end_move(&mut self, number: u64, error: &str) {
        self.edit(|v| {
            v.upkeep.way_back = None;
            let own = v.upkeep.outcomes.iter_mut().filter(|o| o.number == number);
            own.filter(|o| o.error.is_empty())
                .for_each(|o| o.error = format!("{error:.1000}"));
        });
    }

    /// Judges a move after its handover. The way back is a move too, so it keeps what the tasks have written on the new home.
    pub(super) fn judge_start(&mut self) {
        let Some(back) = self.way_back().filter(|_| self.handover().is_none()).cloned() else {
            return;
        };
        if self.repeat_return(&back) {
            return;
        }
        let mut outcomes = self.volumes.iter().flat_map(|v| &v.upkeep.outcomes);
        let moved = outcomes.find(|o| o.number == back.number && o.error.is_empty() && o.node == self.home());
        let Some((limit, home)) = moved.map(|o| o.at + START_MAX).zip(self.home()) else {
            return self.end_move(
                back.number,
                "the volume has left the target before its services ran there",
            );
        };
        let (host, old) = (self.host(home), self.host(back.node));
        let is_untaken = |v: &Volume| v.role == VolumeRole::Take;
        if let Some(loss) = self.loss_of_home() {
            let lost = self.lost_words(loss);
            // No task has written to folders that were never taken, so the copy on the old home lacks nothing.
            let is_unwritten = loss == HomeLoss::Emptied && self.volumes.iter().all(is_untaken);
            if is_unwritten && let Ok(copy) = self.best_copy(Some(back.node)) {
                self.end_move(back.number, &format!("{lost}, so the volume goes back to {old}"));
                self.promote(&copy);
            } else if !is_unwritten || self.has_come(limit) {
                self.end_move(back.number, &lost);
            }
            return;
        }
        let verdicts = back.services.iter().map(|id| self.has_started(*id, limit));
        let why = match verdicts.collect::<Result<Vec<bool>, String>>() {
            Ok(started) if started.contains(&false) => return,
            Ok(_) => return self.end_move(back.number, ""),
            Err(why) => why,
        };
        // A task may fail before the folders have arrived, and only a folder can move.
        if self.volumes.iter().any(is_untaken) {
            if self.has_come(limit) {
                self.end_move(back.number, &format!("{host}: {why}"));
            }
            return;
        }
        self.end_move(
            back.number,
            &format!("{host}: {why}; the volume goes back to {old}"),
        );
        self.go_back(&back);
    }

    /// Repeats a failed return while a service does not run. Returns whether the group still needs its way back.
    fn repeat_return(&mut self, back: &WayBack) -> bool {
        let outcomes = self.volumes.iter().flat_map(|v| &v.upkeep.outcomes);
        let mut returns = outcomes.filter(|o| o.number > back.number && o.node == Some(back.node));
        let Some((number, at)) = returns.find(|o| is_failed_move(o)).map(|o| (o.number, o.at)) else {
            return false;
        };
        if self.home() == Some(back.node)
            || self.state.node(back.node).is_none()
            || self.loss_of_home().is_some()
        {
            return false;
        }
        let verdicts = back.services.iter().map(|id| self.has_started(*id, at));
        if let Ok(started) = verdicts.collect::<Result<Vec<bool>, String>>() {
            return started.contains(&false);
        }
        if self.is_ready(back.node) && self.has_come(at + RETURN_AGAIN) {
            // Many attempts must not push the first error out of the outcomes.
            self.edit(|v| v.upkeep.outcomes.retain(|o| o.number != number));
            self.go_back(back);
        }
        true
    }

    fn go_back(&mut self, back: &WayBack) {
        self.begin(WorkKind::Move, back.node, None);
        self.edit(|v| v.upkeep.way_back = Some(back.clone()));
    }
}
