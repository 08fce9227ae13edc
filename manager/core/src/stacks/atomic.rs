//! Decides whether a failed atomic deploy may go back, and to which revision. The whole stack goes back, or nothing does.

use std::collections::BTreeSet;
use std::sync::Arc;

use model::object::{
    DeployRecord, DeployResult, Object, ObjectKind, RevisionKind, Service, Stack, StackRevision, Task,
};
use model::spec::{FailureAction, Route, ServiceMode, ServiceSpec, TaskSpec, has_further_user};
use model::task_state::{DesiredState, TaskState};

use super::way_back::{common_place, describe, written_places};
use super::{changes_by_revision, differences, objects_at, services_at};
use crate::state::deploy_records::{is_same_version, keeps_version};
use crate::state::migrations::{is_awaited, running_attempts};
use crate::state::{Scratch, State, stack_of_service};

/// The last successful revision before the deploy `revision`; `None` if the stack had no services then. A revision without a result
/// counts as a success. The change of a single object does not count while the deploy before it does not work.
pub(crate) fn target<'a>(state: &State, stack: &'a Stack, revision: u64) -> Option<&'a StackRevision> {
    let is_success = |r: &DeployRecord| r.has_served() && !(r.leaves_faults && r.kind == RevisionKind::Other);
    let earlier = stack.history.iter().rev().skip_while(|r| r.number >= revision);
    let found = earlier
        .take_while(|r| !r.is_removed)
        .find(|r| stack.result(r.number).is_none_or(is_success))?;
    (!services_at(state, stack, found.number).is_empty()).then_some(&**found)
}

/// The revision to which the atomic deploy `revision` returns if it fails now.
///
/// # Errors
/// Why nothing goes back, and the command that does it. The text names only objects of the stack.
pub(crate) fn open_way<'a>(
    state: &State,
    stack: &'a Stack,
    revision: u64,
) -> Result<&'a StackRevision, String> {
    let Some(target) = target(state, stack, revision) else {
        return Err(format!(
            "it has no earlier version that worked: `rswarm stack history {}` lists the revisions",
            stack.name
        ));
    };
    let way = AtomicWay::new(state, stack, target.number);
    let obstacle = (way.other_command(revision))
        .or_else(|| way.recorded_obstacle())
        .or_else(|| way.started_writer())
        .or_else(|| way.changed_guard())
        .or_else(|| way.passed_migration())
        .or_else(|| way.new_job_at_work())
        .or_else(|| way.job_without_result());
    obstacle.map_or(Ok(target), |why| Err(by_hand(state, stack, target.number, &why)))
}

/// Adds the command that returns to the revision `number` to the reason `why` the leader does not.
pub(crate) fn by_hand(state: &State, stack: &Stack, number: u64, why: &str) -> String {
    format!(
        "{why}. To return to {}, run `rswarm stack rollback --to {number} {}`",
        describe(state, stack, number),
        stack.name
    )
}

/// Says what a failure of the stack's undecided atomic deploy would do now.
pub fn prospect(state: &State, stack: &Stack) -> Option<String> {
    let record = stack.results.iter().rfind(|r| r.may_go_back)?;
    Some(match open_way(state, stack, record.revision) {
        Ok(target) => format!(
            "If this deploy fails, stack {} returns to {}",
            stack.name,
            describe(state, stack, target.number)
        ),
        Err(why) => format!(
            "If this deploy fails, stack {} stays as it is, because {why}",
            stack.name
        ),
    })
}

/// Closes the way back of each deploy whose writer the plan lets start. The same log entry has both, so no report of a node is needed.
pub(crate) fn close_for_writers(scratch: &mut Scratch) {
    let is_released = |t: &&Arc<Task>| t.status.state <= TaskState::Ready && may_run(t);
    let services = BTreeSet::from_iter(scratch.touched_tasks().filter(is_released).map(|t| t.service));
    let writers = services.into_iter().filter_map(|id| scratch.service(id));
    let writers = writers.filter(|s| !written_places(&s.spec).is_empty());
    let names = BTreeSet::from_iter(writers.filter_map(|s| stack_of_service(s)).map(str::to_owned));
    for name in names {
        let Some(known) = scratch.stack(&name).cloned() else {
            continue;
        };
        let is_open = |r: &DeployRecord| r.may_go_back && r.obstacle.is_empty();
        if let Some(at) = known.results.iter().rposition(is_open)
            && let Some(target) = target(scratch, &known, known.results[at].revision)
            && let Some(why) = AtomicWay::new(scratch, &known, target.number).started_writer()
        {
            let mut stack = (*known).clone();
            stack.results[at].obstacle = why;
            scratch.put(Object::Stack(Arc::new(stack)));
        }
    }
}

/// Whether the log tells a node to run this task.
fn may_run(task: &Task) -> bool {
    task.node.is_some() && task.desired == DesiredState::Running
}

/// Whether the user has said that the earlier version of a service can always use the data.
fn accepts_rollback(spec: &ServiceSpec) -> bool {
    spec.update.failure_action == FailureAction::Rollback
}

/// Whether a change from `new` back to `old` would drop or change a rule about who may reach the service.
fn has_new_guard(old: Option<&ServiceSpec>, new: &ServiceSpec) -> bool {
    let earlier = old.map(ServiceSpec::effective_routes).unwrap_or_default();
    let is_known = |route: &Route| {
        earlier.iter().any(|was| {
            (&was.host, &was.path, was.exact, &was.auth, &was.allow)
                == (&route.host, &route.path, route.exact, &route.auth, &route.allow)
        })
    };
    (new.effective_routes().iter())
        .any(|route| (route.auth.is_some() || !route.allow.is_empty()) && !is_known(route))
        || (!new.logins.is_empty() && old.is_none_or(|old| old.logins != new.logins))
        || old.is_some_and(|old| new.allow_from.is_some() && old.allow_from != new.allow_from)
}

/// Whether a route or a login reads this secret. Its earlier content may let someone in.
fn guards_with(spec: &ServiceSpec, secret: &str) -> bool {
    (spec.routes.iter().flat_map(Route::secrets)).any(|name| name == secret)
        || spec.secrets_of_logins().any(|name| name == secret)
}

/// The way from the present stack to one of its revisions. Each method names one kind of obstacle.
struct AtomicWay<'a> {
    state: &'a State,
    stack: &'a Stack,
    target: u64,
    earlier: Vec<Arc<Service>>,
    present: Vec<Arc<Service>>,
}

impl<'a> AtomicWay<'a> {
    fn new(state: &'a State, stack: &'a Stack, target: u64) -> Self {
        Self {
            state,
            stack,
            target,
            earlier: services_at(state, stack, target),
            present: services_at(state, stack, u64::MAX),
        }
    }

    fn earlier_spec(&self, name: &str) -> Option<&ServiceSpec> {
        self.earlier
            .iter()
            .map(|s| &*s.spec)
            .find(|spec| spec.name == name)
    }

    /// Whether the target has another version of the service `name`, or none.
    fn differs(&self, name: &str, task: &TaskSpec) -> bool {
        (self.earlier_spec(name)).is_none_or(|old| !is_same_version(&old.task, task))
    }

    /// The leader undoes only the deploy `revision`, and earlier atomic ones that are replaced or undone. Any other change may be a hotfix.
    fn other_command(&self, revision: u64) -> Option<String> {
        let has_agreed = |r: &DeployRecord| {
            r.is_atomic && matches!(r.result, DeployResult::Superseded | DeployResult::RolledBack)
        };
        let may_be_undone = |number: u64| {
            number == revision || (number < revision && self.stack.result(number).is_some_and(has_agreed))
        };
        let mut all = self
            .stack
            .history
            .iter()
            .zip(changes_by_revision(self.state, self.stack));
        let (other, _) = all.rfind(|(r, changes)| {
            r.number > self.target
                && !r.is_automatic
                && !may_be_undone(r.number)
                && !changes.iter().all(keeps_version)
        })?;
        Some(format!(
            "that would undo revision {} ({}) too",
            other.number, other.origin.cause
        ))
    }

    fn recorded_obstacle(&self) -> Option<String> {
        let mut since = self.stack.results.iter().filter(|r| r.revision > self.target);
        since.find(|r| !r.obstacle.is_empty()).map(|r| r.obstacle.clone())
    }

    /// A new version that may have started on data which the target writes too.
    fn started_writer(&self) -> Option<String> {
        let mut careful = self.present.iter().filter(|s| !accepts_rollback(&s.spec));
        careful.find_map(|service| {
            let name = &service.spec.name;
            let place = self
                .earlier
                .iter()
                .find_map(|old| common_place(&service.spec, &old.spec))?;
            let may_have_run =
                |t: &Task| may_run(t) || (t.has_started() && t.spec_version == service.spec_version);
            (self.state.tasks_of_service(service.id))
                .any(|t| may_have_run(t) && self.differs(name, &t.spec))
                .then(|| {
                    format!("the new version of service {name} may have changed the data in {place:.200}")
                })
        })
    }

    fn changed_guard(&self) -> Option<String> {
        let is_new = |s: &&Arc<Service>| has_new_guard(self.earlier_spec(&s.spec.name), &s.spec);
        if let Some(service) = self.present.iter().find(is_new) {
            return Some(format!(
                "service {} has a new login or allow list",
                service.spec.name
            ));
        }
        let at = |number| objects_at(self.state, self.stack, number).into_values();
        let changes = differences(at(self.target), at(u64::MAX));
        for change in &changes {
            if let (Some(Object::Secret(was)), Some(Object::Secret(is))) = (&change.before, &change.after)
                && has_further_user(&was.spec.data, &is.spec.data)
            {
                return Some(format!("a user was removed from secret {}", is.spec.name));
            }
        }
        let replaced = changes
            .iter()
            .filter_map(|c| c.after.as_ref().and(c.before.as_ref()));
        let mut secrets = replaced
            .filter(|o| matches!(o, Object::Secret(_)))
            .map(Object::name);
        let secret = secrets.find(|name| self.earlier.iter().any(|s| guards_with(&s.spec, name)))?;
        Some(format!("secret {secret} of a route or login has new content"))
    }

    /// A changed migration, and a service that awaits it and has no old task left. While one is left, the old code is on the new data anyway.
    fn passed_migration(&self) -> Option<String> {
        let since = || self.stack.history.iter().filter(|r| r.number > self.target);
        // A later deploy may have removed the migration again.
        let replaced = since().flat_map(|r| &r.before).cloned().filter_map(Service::of);
        let versions = Vec::from_iter(replaced.chain(self.present.iter().cloned()));
        let releases = since().filter_map(|r| r.release.as_ref());
        let hooks = BTreeSet::from_iter(releases.flat_map(|r| &r.before_upgrade));
        let changed = versions
            .iter()
            .filter(|s| self.differs(&s.spec.name, &s.spec.task));
        let changed = BTreeSet::from_iter(changed.map(|s| &s.spec.name));
        let mut left = self
            .earlier
            .iter()
            .map(|s| &*s.spec)
            .filter(|old| self.would_restart_earlier(old));
        left.find_map(|old| {
            let own = Vec::from_iter(versions.iter().filter(|s| s.spec.name == old.name));
            let is_awaited = |job: &&&String| hooks.contains(**job) || own.iter().any(|s| s.spec.awaits(job));
            let job = changed.iter().find(is_awaited)?;
            Some(format!(
                "job {job} may have migrated the data, and service {} has no task of its earlier version left",
                old.name
            ))
        })
    }

    /// Whether a server would start again in the version `old`, of which no task is left.
    fn would_restart_earlier(&self, old: &ServiceSpec) -> bool {
        let others = self.earlier.iter().map(|s| &*s.spec);
        if old.mode.is_job() || old.runs_once(false, others) || old.mode.replicas() == Some(0) {
            return false;
        }
        let Some(new) = self.present.iter().find(|s| s.spec.name == old.name) else {
            return true;
        };
        let mut live = self.state.tasks_of_service(new.id).filter(|t| t.is_live());
        !accepts_rollback(&new.spec)
            && self.differs(&old.name, &new.spec.task)
            && !live.any(|t| is_same_version(&old.task, &t.spec))
    }

    /// The services that the way back may change. It leaves hooks alone.
    fn workloads(&self) -> impl Iterator<Item = &Arc<Service>> {
        self.present.iter().filter(|s| !self.state.is_hook(s))
    }

    /// A job with a running attempt, which the target lacks or has scaled to 0.
    fn new_job_at_work(&self) -> Option<String> {
        let is_off = |old: &ServiceSpec| {
            matches!(
                old.mode,
                ServiceMode::Replicated { replicas: 0 } | ServiceMode::ReplicatedJob { completions: 0, .. }
            )
        };
        let job = self.workloads().find(|s| {
            self.earlier_spec(&s.spec.name).is_none_or(is_off)
                && running_attempts(self.state, s).next().is_some()
        })?;
        Some(format!(
            "that would end the new job {}, which still runs",
            job.spec.name
        ))
    }

    /// A changed job that would count as completed, although the target had a service that did not work, or a job that still ran.
    fn job_without_result(&self) -> Option<String> {
        let target = self
            .stack
            .result(self.target)
            .filter(|r| r.leaves_faults || r.awaits_only_jobs)?;
        let others = || self.earlier.iter().map(|s| &*s.spec);
        let job = self.workloads().find(|s| {
            self.earlier_spec(&s.spec.name)
                .is_some_and(|old| old.runs_once(false, others()))
                && (target.leaves_faults || !is_awaited(self.state, &s.spec.name))
                && self.differs(&s.spec.name, &s.spec.task)
        })?;
        Some(format!(
            "job {} may not have completed in revision {}",
            job.spec.name, self.target
        ))
    }
}
