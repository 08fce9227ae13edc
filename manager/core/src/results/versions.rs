//! Tells the specs and tasks that a change has brought from those that were there before.

use model::Timestamp;
use model::object::{Service, Task};
use model::spec::ServiceSpec;
use model::standing::{ServiceView, has_failed};
use model::task_state::TaskState;

use crate::state::deploy_records::{goes_back, is_same_version};

/// The specs of a service around a change.
pub(super) struct Versions<'a> {
    service: &'a Service,
    since: Timestamp,
    /// The number and the spec before the change; absent: the service is new, or has had no new spec since.
    before: Option<(u64, &'a ServiceSpec)>,
    /// Whether the stored result says that the stack has gone back.
    pub(super) is_stack_undone: bool,
    /// Whether it has gone back because of this service. A job has no earlier specs to show that.
    pub(super) has_caused_way_back: bool,
}

impl<'a> Versions<'a> {
    /// The specs for a change of the time `since`.
    pub(super) fn of(service: &'a Service, since: Timestamp) -> Self {
        let is_changed = service.origin.as_ref().is_some_and(|origin| origin.at >= since);
        let before = service
            .history
            .iter()
            .rfind(|r| is_changed && r.origin.at < since);
        Self {
            service,
            since,
            is_stack_undone: false,
            has_caused_way_back: false,
            before: before.map(|revision| (revision.number, &*revision.spec)),
        }
    }

    /// Whether the present spec is of a later time than the change.
    fn is_later(&self) -> bool {
        self.service
            .origin
            .as_ref()
            .is_some_and(|origin| origin.at > self.since)
    }

    /// Whether the service has gone back from the spec of the change.
    pub(super) fn is_undone(&self) -> bool {
        let has_returned = |(number, spec): (u64, &ServiceSpec)| {
            self.service.spec_version > number + 1 && spec.task.runs_like(&self.service.spec.task)
        };
        let has_gone_back =
            self.is_stack_undone || goes_back(self.service) || self.before.is_some_and(has_returned);
        self.has_caused_way_back || (self.is_later() && has_gone_back)
    }

    /// Whether a later update has replaced the spec that the change has made. A restart replaces nothing.
    pub(super) fn is_replaced(&self) -> bool {
        let own = self.service.history.iter().rfind(|r| r.origin.at == self.since);
        let present = &self.service.spec.task;
        self.is_later()
            && !goes_back(self.service)
            && own.is_some_and(|own| !is_same_version(&own.spec.task, present))
    }

    /// Whether the service has tasks of two versions, or may get them.
    pub(super) fn has_two(&self) -> bool {
        self.before.is_some() || self.service.is_between_specs()
    }

    /// Whether a task has the version that the change asks for.
    pub(super) fn is_new(&self, task: &Task) -> bool {
        self.service.is_current(task) != self.is_undone()
    }

    /// The tasks whose fate belongs to the change.
    pub(super) fn own_tasks(&self, view: &ServiceView<'a>) -> Vec<&'a Task> {
        if self.has_caused_way_back && self.before.is_none() {
            let has_failed_since = |task: &&Task| task.meta.created_at >= self.since && has_failed(task);
            return view.tasks.iter().copied().filter(has_failed_since).collect();
        }
        let run = view.run().map(|run| run.iteration);
        let is_own = |task: &&Task| {
            let has_own_spec = (self.before).map_or_else(
                || self.service.is_current(task),
                |(number, _)| task.spec_version > number,
            );
            has_own_spec
                && !self.service.is_of_earlier_start(task)
                && (self.is_undone() || run.is_none_or(|run| run == task.iteration))
        };
        let (running, wanted) = view.count();
        // After a rollback that has brought all tasks back, only the rejected version explains the failure.
        let is_restored = self.is_undone() && running == wanted;
        let own = view.tasks.iter().copied().filter(is_own);
        own.filter(|task| !is_restored || self.is_new(task)).collect()
    }

    /// The task whose log explains a failure: the newest one that ran and failed, else the newest one that did not get ready.
    pub(super) fn task_to_blame(&self, view: &ServiceView<'a>) -> Option<&'a Task> {
        let own = self.own_tasks(view);
        // The log of a ready task does not say why another one is not.
        let is_behind = |t: &&Task| (t.is_live() && !t.is_ready()) || t.status.state == TaskState::Rejected;
        let is_any_behind = own.iter().any(is_behind);
        let ran = own.into_iter().filter(|t| t.status.container.is_some());
        ran.filter(|t| !is_any_behind || !t.is_ready()).max_by_key(|t| {
            (
                t.spec_version,
                has_failed(t),
                t.running_at.is_none(),
                t.meta.created_at,
            )
        })
    }
}
