//! Asks the budgets of services whether a move may stop the tasks of a group. These tasks stop together, so they count as one stop.
//! On a node that is drained or about to reboot, the move also waits for the running attempts of jobs that use these tasks.

use std::collections::BTreeMap;
use std::sync::Arc;

use model::Timestamp;
use model::object::{Task, WorkKind};

use super::group::Group;
use crate::orchestrate::stop_budget::StopBudget;
use crate::state::migrations::stays_for_attempt;
use crate::state::volumes::node_argument;

impl Group<'_> {
    /// Why the tasks on the home that are `concerned` must not stop now, and when that may change by itself.
    pub(super) fn refusal_to_stop(
        &self,
        concerned: impl Fn(&Task) -> bool,
    ) -> Option<(String, Option<Timestamp>)> {
        let (state, mut budgets) = (self.state, BTreeMap::new());
        let stops = |t: &&Arc<Task>| t.is_live() && concerned(t);
        let home = self.home()?;
        let is_rebooting = state.is_closed_for_reboot(home);
        state.tasks_of_node(home).filter(stops).find_map(|task| {
            if (is_rebooting || super::is_drained(state, home))
                && let Some(why) = stays_for_attempt(state, task)
            {
                let way_out = if is_rebooting {
                    "reboot --cancel".into()
                } else {
                    format!("drain --deadline 1s {}", node_argument(state, home))
                };
                return Some((
                    format!("{why}: wait for that, or run `rswarm node {way_out}`"),
                    None,
                ));
            }
            let service = state.service(task.service)?;
            let budget = budgets.entry(service.id).or_insert_with(|| {
                let together = state.tasks_of_service(service.id).filter(stops).map(|t| t.slot);
                StopBudget::for_move(service, self.now).apart_from(together.collect())
            });
            Some((budget.refusal(state, task)?, budget.changes_at()))
        })
    }

    /// A restore, the way back and a move off a broken disk are repairs, so they do not wait.
    fn own_refusal(&self) -> Option<(String, Option<Timestamp>)> {
        if self.on_broken_disk().is_some()
            || self
                .handover()
                .is_some_and(|h| h.kind == WorkKind::Restore || self.goes_back(h))
        {
            return None;
        }
        self.refusal_to_stop(|task| self.is_used_by(task))
    }

    /// Why a move must not stop the tasks now, with the ways out.
    pub(super) fn awaited_member(&self) -> Option<String> {
        Some(self.own_refusal()?.0)
    }

    /// Whether a move must not stop the tasks now. The group is planned again when the wait ends.
    pub fn waits_for_budget(&mut self) -> bool {
        self.own_refusal()
            .is_some_and(|(_, until)| until.is_none_or(|at| !self.has_come(at)))
    }
}
