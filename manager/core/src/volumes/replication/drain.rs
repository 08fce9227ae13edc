//! Moves the volumes of services away from drained nodes, and those with a standby from nodes that are about to reboot.

use std::sync::Arc;
use std::time::Duration;

use model::object::{HandoverPhase, Volume, WorkKind, WorkOutcome};

use super::group::Group;
use super::way_back::START_MAX;
use crate::state::volumes::uses;
use crate::state::{is_stranded, says_stranded};

/// Maximum number of volumes that leave one node at the same time. A group counts once.
pub const PARALLEL_MAX: usize = 4;
/// Time between a failed move and the next attempt. It doubles with each failure in a row.
pub const RETRY_FIRST: Duration = Duration::from_secs(10);
/// The time between two attempts doubles at most this often, to about ten minutes.
const DOUBLINGS_MAX: usize = 6;

impl Group<'_> {
    /// Whether the home is drained, and has data that a service needs. With automatic failover, so does a home that can start no container.
    pub(super) fn must_leave(&self) -> bool {
        let first = self.first();
        let is_broken = first.upkeep.protection.fails_over()
            && self
                .home_report(first)
                .is_some_and(|report| report.is_on_broken_node);
        (is_broken
            || self
                .volumes
                .iter()
                .any(|v| self.state.volume_leaves_for_reboot(v))
            || self
                .home()
                .is_some_and(|home| super::is_given_up(self.state, home)))
            && self.may_have_data()
            && (!self.users.is_empty() || self.unfinished_task().is_some())
    }

    /// Begins the move, or records that no node can take the group. Only then do its tasks stop as on any drained node.
    pub(super) fn leave_drained_home(&mut self) {
        let must_leave = self.must_leave();
        if let Some(handover) = self.handover() {
            if !must_leave && (handover.kind, handover.phase) == (WorkKind::Drain, HandoverPhase::Copying) {
                self.abort("the drain has ended, or no service needs the volume any more");
            }
            return self.forget_stranding();
        }
        let Some(home) = self.home().filter(|_| must_leave) else {
            return self.forget_stranding();
        };
        if !self.is_ready(home) || self.outsider.is_some() || self.is_arriving() {
            return;
        }
        let leaves =
            |v: &&Arc<Volume>| v.home == Some(home) && v.upkeep.handover.is_some() && v.group() == v.name;
        // A move that waits for another member must not take the turn of that member.
        let goes_on = |v: &&Arc<Volume>| self.refusal_to_stop(|task| uses(task, &v.name)).is_none();
        let has_turn = self
            .state
            .volumes_kept_by(home)
            .filter(leaves)
            .filter(goes_on)
            .count()
            < PARALLEL_MAX;
        if !has_turn || !self.is_retry_due() {
            return;
        }
        match self.check_source().and_then(|()| self.choose_node()) {
            Ok(_) if self.waits_for_budget() => self.forget_stranding(),
            Ok(target) => drop(self.begin(WorkKind::Drain, target, None)),
            Err(_) if self.volumes.iter().all(is_stranded) => self.wait_for_room(),
            Err(error) => {
                self.forget_stranding();
                let number = self.take_number();
                let outcome = WorkOutcome {
                    error,
                    ..self.outcome(number, WorkKind::Drain, None)
                };
                self.edit(|v| v.upkeep.record(outcome.clone()));
            }
        }
    }

    fn forget_stranding(&mut self) {
        if self.volumes.iter().any(is_stranded) {
            self.edit(|v| v.upkeep.outcomes.retain(|outcome| !says_stranded(outcome)));
        }
    }

    fn is_retry_due(&mut self) -> bool {
        let moves = self.first().upkeep.outcomes.iter().rev();
        let moves = moves.filter(|o| matches!(o.kind, WorkKind::Drain | WorkKind::Move) && !says_stranded(o));
        // The way back from a failed move does not end a row of failures.
        let back = moves.clone().next().filter(|o| o.node == self.home());
        let moves = moves.filter(|o| o.node != self.home());
        let mut failures = moves.take_while(|o| o.kind == WorkKind::Drain && !o.error.is_empty());
        let Some(last) = failures.next() else { return true };
        let delay = RETRY_FIRST * (1 << failures.count().min(DOUBLINGS_MAX));
        // Only a service that runs again gets a way back from the next attempt.
        let is_starting = self.tasks_on(self.home()).any(|t| t.is_live() && !t.is_running());
        let at = match back {
            Some(back) if is_starting => back.at + delay.max(START_MAX),
            Some(back) => back.at + delay,
            None => last.at + delay,
        };
        self.has_come(at)
    }
}
