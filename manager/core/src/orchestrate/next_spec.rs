//! Chooses the spec for the next task of an empty slot, while a service is between two specs.

use std::sync::Arc;

use model::object::{Service, Task, UpdateState};
use model::spec::TaskSpec;

use super::begun::begun;
use super::rollout_failures::canaries;
use super::{by_slot, dependencies, ended_by_itself, recreate};
use crate::stacks::way_back::written_places;
use crate::state::migrations::is_job_in_rollout;
use crate::state::{Scratch, State};

/// The specs for the empty slots of one service.
pub(super) struct NextSpec<'a> {
    service: &'a Service,
    /// Number of new slots that may still get the present spec.
    open: usize,
    /// Number of new slots that have not come with the incomplete update.
    earlier: usize,
    /// Whether new slots wait for the end of the old tasks.
    is_recreating: bool,
}

impl<'a> NextSpec<'a> {
    pub(super) fn of(state: &State, service: &'a Service) -> Self {
        let open = service
            .update
            .as_ref()
            .map_or(usize::MAX, |status| match status.state {
                UpdateState::Completed
                | UpdateState::RollbackStarted
                | UpdateState::RollbackPaused
                | UpdateState::RollbackCompleted => usize::MAX,
                UpdateState::Paused | UpdateState::Canary => 0,
                UpdateState::Updating if dependencies::rollout_waits(state, service).is_some() => 0,
                UpdateState::Updating => match canaries(status, &service.spec.update) {
                    Some(most) if service.is_growing() => {
                        most.saturating_sub(begun(service, &by_slot(state, service.id)))
                    }
                    Some(_) => 0,
                    None => usize::MAX,
                },
            });
        let before = service.previous_spec.as_ref().filter(|_| service.is_growing());
        let earlier = before
            .and_then(|spec| spec.mode.replicas())
            .map_or(usize::MAX, |before| {
                (before as usize).saturating_sub(by_slot(state, service.id).len())
            });
        Self {
            service,
            open,
            earlier,
            is_recreating: open == usize::MAX && recreate::holds_new_slots(state, service),
        }
    }

    /// The spec and its number; `None` if the slot waits for the rollout.
    ///
    /// A slot keeps the spec of its `last` task, unless a rollback is taking that back. A new slot gets the present spec. While the
    /// rollout stands, the slots that came with it wait, and those of a separate scaling get the spec that still serves (trap D4). A writer
    /// gets the newest earlier spec that has started.
    pub(super) fn take(
        &mut self,
        scratch: &mut Scratch,
        last: Option<&Task>,
    ) -> Option<(Arc<TaskSpec>, u64)> {
        let service = self.service;
        let present = |scratch: &mut Scratch| Some((scratch.parts_of(&service.spec).0, service.spec_version));
        let follows_attempt = service.is_between_specs() && last.is_some_and(|t| t.was_awaited);
        if follows_attempt || is_job_in_rollout(scratch, service) {
            // An earlier spec gets no further attempt. After its last one, the rollout makes the next task.
            return present(scratch)
                .filter(|_| last.is_none_or(|t| service.is_current(t) || !ended_by_itself(t)));
        }
        if let Some(task) = last {
            if service.is_between_specs() && !service.takes_back(task) {
                return Some((task.spec.clone(), task.spec_version));
            }
            return present(scratch);
        }
        if self.is_recreating {
            return None;
        }
        let is_added = self.earlier == 0;
        self.earlier = self.earlier.saturating_sub(1);
        let previous = service.previous_spec.as_ref().filter(|_| self.open == 0);
        let Some(previous) = previous else {
            self.open = self.open.saturating_sub(1);
            return present(scratch);
        };
        if is_added {
            return None;
        }
        if !written_places(&service.spec).is_empty() {
            // A newer version may have upgraded the data. After a scaling to 0, no task tells whether it has.
            let older = || {
                scratch
                    .tasks_of_service(service.id)
                    .filter(|t| !service.is_current(t))
            };
            if !older().any(|t| t.is_live()) {
                return present(scratch).filter(|_| dependencies::rollout_waits(scratch, service).is_none());
            }
            let started = older().filter(|t| t.spec_version > service.previous_number() && t.has_started());
            if let Some(task) = started.max_by_key(|t| t.spec_version) {
                return Some((task.spec.clone(), task.spec_version));
            }
        }
        Some((scratch.parts_of(previous).0, service.previous_number()))
    }
}
