//! Dependencies between services: a service waits until other services run, are healthy or have completed, before it
//! starts or changes.
//!
//! All information comes from the services and their tasks. The reason why a service waits is computed when a user asks
//! for it, and never stored.

use std::collections::BTreeSet;
use std::sync::Arc;

use model::ServiceId;
use model::job::RunState;
use model::object::{Activity, Key, Service, SlotKey, Task, UpdateState, UpdateStatus};
use model::spec::{
    Dependency, DependencyCondition, RUNS_AT_UPGRADE, RUNS_LABEL, RestartCondition, ServiceMode, TaskSpec,
};
use model::task_state::{DesiredState, TaskState};

use super::kept_files::{self, has_same_container, only_restarts};
use super::restart::{Restart, ended_by_itself, restart_after};
use super::{begun, by_slot, node};
use crate::state::deploy_records::goes_back;
use crate::state::migrations::{
    self, has_outdated_attempt, is_repeated_by_rollback, served_job, wait_for_attempt,
};
use crate::state::{Kind, Scratch, State};

/// Whether a task with this spec, which has the number `version`, must wait for a dependency: no other task of its service runs, and a
/// dependency is not satisfied. A dependency that fails later stops no task, and does not keep a spec that has run from starting again.
///
/// A run of a job also waits for the rollouts of its dependencies, because a job has no rollout of its own that would
/// wait.
pub(super) fn task_is_blocked(
    scratch: &mut Scratch,
    service: &Service,
    spec: &TaskSpec,
    version: u64,
) -> bool {
    let id = service.id;
    if next_attempt_waits(scratch, id, spec).is_some() {
        return true;
    }
    if spec.depends_on.is_empty() {
        return false;
    }
    if is_superseded(service, spec, version) {
        return true;
    }
    let why = match running(scratch, id) {
        Some(task) => Ok(vec![Key::Task(task.id)]),
        None => check_start(scratch, id, spec, version),
    };
    is_blocked(scratch, why)
}

/// Whether the spec with this number awaits a migration, and was replaced while it still waited. The next migration may not be its
/// own, so only the rollout may give its slots a running task. A job has no rollout.
pub(super) fn is_superseded(service: &Service, spec: &TaskSpec, version: u64) -> bool {
    service.job.is_none()
        && (spec.depends_on.iter()).any(|on| on.condition == DependencyCondition::Completed)
        && service.unstarted_versions.contains(&version)
        && !service.spec.task.runs_like(spec)
}

/// Why a job begins no attempt, even beside its other tasks: it is dropped, an outdated attempt or a former migration still runs, or
/// a dependency has an active rollout, which further attempts would hold for ever.
fn next_attempt_waits(state: &State, id: ServiceId, spec: &TaskSpec) -> Option<String> {
    let job = state.service(id)?;
    let name = &job.spec.name;
    if job.is_dropped {
        return Some(format!(
            "its stack no longer has this job: deploy it again, or run `rswarm service rm {name}`"
        ));
    }
    if has_outdated_attempt(state, job) {
        return Some(wait_for_attempt(state, job));
    }
    if migrations::is_awaited(state, name)
        && let Some(former) = migrations::former_migration_at_work(state, job)
    {
        return Some(wait_for_attempt(state, former));
    }
    if !migrations::holds_dependencies(state, job) {
        return None;
    }
    check_not_changing(state, spec, is_rolling).err()
}

/// Why the active rollout of a service changes no further slot: it waits for an attempt of its own, or of a job that needs it.
fn rollout_waits_for_attempt(state: &State, service: &Service) -> Option<String> {
    if !is_rolling(service) {
        return None;
    }
    if has_outdated_attempt(state, service) {
        return Some(wait_for_attempt(state, service));
    }
    let job = served_job(state, service).filter(|_| !service.ignores_budget())?;
    (state.tasks_of_service(service.id)).find(|t| t.is_live() && t.is_ready() && !service.is_current(t))?;
    Some(format!(
        "{}, and `rswarm service resume --ignore-budget {}` goes on without waiting",
        wait_for_attempt(state, job),
        service.spec.name
    ))
}

/// Checks whether a task with this spec, which has the number `version`, may start. Returns the objects that prove it.
///
/// # Errors
/// The reason why the task must wait, as a text for the user.
fn check_start(state: &State, id: ServiceId, spec: &TaskSpec, version: u64) -> Result<Vec<Key>, String> {
    state.service(id).map_or(Ok(()), |s| check_not_undone(s, spec))?;
    if state.service(id).is_some_and(|s| s.spec.mode.is_job()) {
        check_not_changing(state, spec, is_rolling)?;
        return check_all(state, &spec.depends_on);
    }
    // A migration that runs again must not lose its database to the rollout of the same deploy.
    let is_started_again = |s: &Arc<Service>| {
        let mut ended = state
            .tasks_of_service(id)
            .filter(|t| t.status.state.is_terminal());
        s.started_at.is_some() && ended.all(|t| s.is_of_earlier_start(t))
    };
    let started_at = state
        .service(id)
        .filter(|s| is_started_again(s))
        .and_then(|s| s.started_at);
    if started_at.is_some() {
        check_not_changing(state, spec, is_rolling)?;
    }
    // As in Compose, a start waits for each dependency that the same command has started, and for an unhealthy one.
    let binds_command = |other: &Arc<Service>| {
        spec.rules().starts_by_command
            && started_at.is_some()
            && (other.started_at >= started_at || is_unhealthy(state, other))
    };
    let has_run = state.service(id).is_some_and(|s| has_run(state, s, spec));
    // Had its last task not crashed, or made way for a spec whose migration has completed, the service would run beside the job anyway.
    // A migration that follows another one serves nobody, and keeps its turn. A rollback has its own migration.
    let last = kept_files::holder(state.tasks_of_service(id)).filter(|_| started_at.is_none());
    let passes_jobs = state.service(id).is_some_and(|s| {
        if has_run {
            last.is_some_and(|t| t.spec.runs_like(spec)) || serves_upgrade_job(state, s)
        } else {
            last.is_some()
                && !goes_back(s)
                && !s.unstarted_versions.contains(&version)
                && !migrations::is_job(state, s)
        }
    });
    let is_awaited = |dependency: &&Dependency| {
        let is_passed = passes_jobs && dependency.condition == DependencyCondition::Completed;
        let is_binding = || named(state, &dependency.service).is_some_and(binds_command);
        !is_passed && (!has_run || is_on_its_way(state, dependency) || is_binding())
    };
    check_all(state, spec.depends_on.iter().filter(is_awaited))
}

/// Whether a service has run the containers of this spec, so that their next start is a restart.
pub(crate) fn has_run(state: &State, service: &Service, spec: &TaskSpec) -> bool {
    let mut tasks = state
        .tasks_of_service(service.id)
        .filter(|t| t.desired != DesiredState::Remove);
    tasks.any(|t| {
        if !spec.rules().keeps_files {
            t.running_at.is_some() && t.spec.runs_like(spec)
        } else {
            t.has_started()
                && (t.spec.runs_like(spec) || (only_restarts(service) && has_same_container(&t.spec, spec)))
        }
    })
}

/// Whether a task of a service is unhealthy, and no rollout is about to replace it.
pub(crate) fn is_unhealthy(state: &State, service: &Service) -> bool {
    state
        .tasks_of_service(service.id)
        .any(|t| t.is_unhealthy() && service.is_current(t))
}

/// Whether a task of the present spec has failed since the last start of its service.
fn has_failed(state: &State, service: &Service) -> bool {
    state.tasks_of_service(service.id).any(|t| {
        ended_by_itself(t)
            && t.status.state != TaskState::Complete
            && service.is_current(t)
            && !service.is_of_earlier_start(t)
    })
}

/// Whether a service may never meet a condition unless a user steps in.
fn is_stalled(state: &State, service: &Service, condition: DependencyCondition) -> bool {
    service.is_stopped
        || match condition {
            // A migration that has failed may be repeated for ever.
            DependencyCondition::Completed => has_failed(state, service),
            DependencyCondition::Started | DependencyCondition::Healthy => is_unhealthy(state, service),
        }
}

/// The old migration of a rollback, if a dependency awaits it and it is stalled. Like a restart, a rollback does not wait for it.
fn stalled_migration<'a>(state: &'a State, dependency: &Dependency) -> Option<&'a Arc<Service>> {
    named(state, &dependency.service).filter(|job| {
        dependency.condition == DependencyCondition::Completed
            && is_stalled(state, job, dependency.condition)
            && is_repeated_by_rollback(state, job)
    })
}

/// Whether this is a job for upgrades that the last deploy has not skipped.
pub(crate) fn runs_for_upgrade(job: &Service) -> bool {
    job.spec
        .labels
        .get(RUNS_LABEL)
        .is_some_and(|runs| runs == RUNS_AT_UPGRADE)
        && matches!(job.spec.mode, ServiceMode::ReplicatedJob { completions: 1.., .. })
}

/// Whether a service waits for a job for upgrades. Such a job may need the service as it was, so only a new spec waits.
pub(crate) fn serves_upgrade_job(state: &State, service: &Service) -> bool {
    let mut awaited = service
        .spec
        .task
        .depends_on
        .iter()
        .filter_map(|on| named(state, &on.service));
    awaited.any(|job| runs_for_upgrade(job))
}

fn is_rolling(service: &Service) -> bool {
    !service.is_stopped && service.update.as_ref().is_some_and(|u| u.state.is_active())
}

/// Whether a dependency is still starting, or still working towards its completion, so that it is worth waiting for.
fn is_on_its_way(state: &State, dependency: &Dependency) -> bool {
    let Some(service) = named(state, &dependency.service) else {
        return false;
    };
    let must_complete = dependency.condition == DependencyCondition::Completed;
    if is_stalled(state, service, dependency.condition) || dependency.condition.never(&service.spec).is_some()
    {
        return false;
    }
    let slots = by_slot(state, service.id);
    match service.spec.mode {
        ServiceMode::ReplicatedJob { .. } | ServiceMode::GlobalJob => {
            let run = service.job.as_ref().and_then(|job| job.runs.last());
            run.is_some_and(|run| run.state == RunState::Active)
        }
        ServiceMode::Replicated { replicas: 0 } => false,
        // The service is new or asleep.
        ServiceMode::Replicated { .. } if slots.is_empty() => true,
        ServiceMode::Replicated { .. } | ServiceMode::Global => slots.iter().any(|(slot, tasks)| {
            if let Some(live) = tasks.iter().rfind(|t| t.is_live()) {
                return must_complete || !live.is_ready();
            }
            // A global service keeps the history of nodes on which it runs no more.
            let is_wanted = match slot {
                SlotKey::Replica(_) => true,
                SlotKey::Node(id) => state
                    .node(*id)
                    .is_some_and(|n| node::is_eligible(state, n, service)),
            };
            is_wanted && restart_after(service, tasks) != Restart::Never
        }),
    }
}

/// Whether a rollout must not change slots yet, because a dependency of the new spec is being changed or is not
/// satisfied. A rollout that has begun continues, and a rollback does not wait as long as a task of the service runs. Both
/// wait for the attempts of jobs.
pub(super) fn rollout_is_blocked(
    scratch: &mut Scratch,
    service: &Service,
    status: &UpdateStatus,
    begun: usize,
) -> bool {
    if rollout_waits_for_attempt(scratch, service).is_some() {
        return true;
    }
    let spec = &service.spec.task;
    if status.state == UpdateState::Updating && begun == 0 {
        let why = check_rollout(scratch, service);
        return is_blocked(scratch, why);
    }
    task_is_blocked(scratch, service, spec, service.spec_version)
}

/// Whether `why` contains a reason to wait. If not, the objects that prove it must be unchanged when the transaction is
/// applied.
fn is_blocked(scratch: &mut Scratch, why: Result<Vec<Key>, String>) -> bool {
    let Ok(shown_by) = why else { return true };
    shown_by
        .into_iter()
        .for_each(|key| scratch.require_unchanged(key));
    false
}

/// The reason why a prepared task does not run yet, or why a rollout leaves a ready one alone; `None` if neither waits for a
/// dependency or an attempt.
pub fn task_waits(state: &State, task: &Task) -> Option<String> {
    if task.is_live() && task.is_ready() {
        let service = state.service(task.service).filter(|s| !s.is_current(task))?;
        let is_outdated = service.job.is_none() && migrations::is_running_attempt(state, task);
        let own = is_outdated.then(|| wait_for_attempt(state, service));
        let why = own.or_else(|| rollout_waits_for_attempt(state, service))?;
        return Some(format!("its successor {why}"));
    }
    if task.desired != DesiredState::Ready || !task.is_live() {
        return None;
    }
    if let Some(why) = next_attempt_waits(state, task.service, &task.spec) {
        return Some(why);
    }
    if let Some(service) = state.service(task.service)
        && is_superseded(service, &task.spec, task.spec_version)
    {
        let why = "its version needs a migration and was replaced while it still waited, so it waits for the rollout";
        return rollout_waits(state, service).or_else(|| Some(why.into()));
    }
    if task.spec.depends_on.is_empty() || running(state, task.service).is_some() {
        return None;
    }
    check_start(state, task.service, &task.spec, task.spec_version).err()
}

/// The reason why a rollout waits for an attempt, or has not begun yet; `None` if it goes on, or if the service has no rollout.
pub fn rollout_waits(state: &State, service: &Service) -> Option<String> {
    if let Some(why) = rollout_waits_for_attempt(state, service) {
        return Some(why);
    }
    let status = service.update.as_ref()?;
    let begun = || begun::begun(service, &by_slot(state, service.id)) > 0;
    let may_wait = status.state == UpdateState::Updating && !service.spec.task.depends_on.is_empty();
    if !may_wait || begun() {
        return None;
    }
    check_rollout(state, service).err()
}

fn running(state: &State, id: ServiceId) -> Option<&Arc<Task>> {
    let runs = |t: &&Arc<Task>| t.is_running();
    state.tasks_of_service(id).find(runs)
}

/// Checks dependencies. Returns the objects that prove that they are satisfied.
///
/// # Errors
/// The reason why one of the dependencies is not satisfied, as a text for the user.
fn check_all<'a>(
    state: &State,
    dependencies: impl IntoIterator<Item = &'a Dependency>,
) -> Result<Vec<Key>, String> {
    let each = dependencies.into_iter().map(|dependency| {
        if let Some(job) = stalled_migration(state, dependency) {
            return Ok(vec![Key::Service(job.id)]);
        }
        check(state, dependency).map_err(|why| waits_for(dependency, dependency.condition.as_str(), &why))
    });
    Ok(each.collect::<Result<Vec<_>, _>>()?.concat())
}

/// Checks that all dependencies of a spec are satisfied and none of them is being changed. Returns the objects that
/// prove it.
pub(super) fn check_rollout(state: &State, service: &Service) -> Result<Vec<Key>, String> {
    let spec = &service.spec.task;
    if spec.rules().starts_by_command && only_restarts(service) {
        check_not_changing(state, spec, is_rolling)?;
        return check_start(state, service.id, spec, service.spec_version);
    }
    check_not_changing(state, spec, Service::is_between_specs)?;
    check_not_undone(service, spec)?;
    check_all(state, &spec.depends_on)
}

/// Checks that a spec which has yet to run does not await a migration that was rolled back without it.
fn check_not_undone(service: &Service, spec: &TaskSpec) -> Result<(), String> {
    let undone = spec
        .depends_on
        .iter()
        .find(|on| service.undone_jobs.contains(&on.service));
    undone
        .filter(|_| service.spec.task.runs_like(spec))
        .map_or(Ok(()), |on| {
            Err(waits_for(
                on,
                "rolled back",
                "so deploy it again, or go back with the whole stack",
            ))
        })
}

/// The service of a dependency, if a change of it is worth waiting for. `changes` tells whether a service is being changed.
fn changing<'a>(
    state: &'a State,
    dependency: &Dependency,
    changes: impl Fn(&Service) -> bool,
) -> Option<&'a Arc<Service>> {
    named(state, &dependency.service).filter(|s| changes(s) && !begun::has_reached_all_slots(state, s))
}

/// Checks that no dependency of a spec is [`changing`].
///
/// # Errors
/// A text for the user with the name of the dependency that is being changed.
fn check_not_changing(
    state: &State,
    spec: &TaskSpec,
    changes: impl Fn(&Service) -> bool,
) -> Result<(), String> {
    for dependency in &spec.depends_on {
        let is_awaited = |_: &_| stalled_migration(state, dependency).is_none();
        let Some(service) = changing(state, dependency, &changes).filter(is_awaited) else {
            continue;
        };
        if let Some(update) = &service.update {
            let why = if service.is_stopped {
                "it is stopped"
            } else {
                update.message.as_str()
            };
            return Err(waits_for(dependency, update.state.as_str(), why));
        }
    }
    Ok(())
}

/// Whether a dependency is deployed, and would hold back neither a task nor a rollout of the next deploy.
/// Unlike a rollback, that deploy waits for a [`stalled_migration`].
pub fn holds(state: &State, dependency: &Dependency) -> bool {
    named(state, &dependency.service).is_some_and(|s| !s.is_stopped)
        && changing(state, dependency, Service::is_between_specs).is_none()
        && check(state, dependency).is_ok()
}

fn waits_for(dependency: &Dependency, what: &str, why: &str) -> String {
    format!("waits for {}: {what}, {why}", dependency.service)
}

fn named<'a>(state: &'a State, name: &str) -> Option<&'a Arc<Service>> {
    match state.named(Kind::Service, name) {
        Some(Key::Service(id)) => state.service(id),
        _ => None,
    }
}

/// Checks one dependency. Returns the objects that prove that it is satisfied.
///
/// # Errors
/// The reason why the dependency is not satisfied, as a text for the user.
fn check(state: &State, dependency: &Dependency) -> Result<Vec<Key>, String> {
    let Some(service) = named(state, &dependency.service) else {
        return if dependency.optional {
            Ok(Vec::new())
        } else {
            Err("there is no such service".into())
        };
    };
    if state.is_passed_hook(service) {
        return Ok(vec![Key::Service(service.id)]);
    }
    if let Some(why) = dependency.condition.never(&service.spec) {
        return Err(format!("it {why}"));
    }
    let may_fail = dependency.optional && service.spec.task.rules().starts_by_command;
    if may_fail && (service.is_stopped || is_unhealthy(state, service) || has_failed(state, service)) {
        return Ok(vec![Key::Service(service.id)]);
    }
    let by = match dependency.condition {
        DependencyCondition::Started => started(state, service),
        DependencyCondition::Healthy => in_each_slot(state, service, "ready", |t| {
            t.is_fully_ready() && t.desired == DesiredState::Running && !t.check_standing().is_missing()
        })
        .map_err(|why| {
            let mut tasks = state.tasks_of_service(service.id);
            if tasks.any(|t| t.is_live() && t.check_standing().is_missing()) {
                model::object::CheckStanding::ADVICE.into()
            } else {
                why
            }
        }),
        DependencyCondition::Completed if service.spec.mode.is_job() => run_completed(state, service),
        DependencyCondition::Completed => {
            let newest = service.newest_tasks(state.tasks_of_service(service.id).map(|t| &**t));
            let done: BTreeSet<_> = newest.iter().filter(|t| t.is_done()).map(|t| t.id).collect();
            in_each_slot(state, service, "completed", |t| done.contains(&t.id)).and_then(|keys| {
                match migrations::running_attempts(state, service).next() {
                    Some(surplus) => Err(format!("{} still runs", surplus.name())),
                    None => Ok(keys),
                }
            })
        }
    };
    let by = by.map_err(|why| {
        if service.is_stopped {
            "it is stopped".into()
        } else {
            why
        }
    });
    by.map(|mut keys| {
        keys.push(Key::Service(service.id));
        keys
    })
}

/// Checks that at least one task of a service runs. For services whose tasks end, a completed task counts, too,
/// and in Compose a failed one.
fn started(state: &State, service: &Service) -> Result<Vec<Key>, String> {
    let ends = service.spec.mode.is_job() || service.spec.task.restart.condition != RestartCondition::Any;
    let runs = |t: &Task| {
        let is_enough = t.is_running() || (is_started_early(t) && t.fills_slot());
        is_enough && t.desired == DesiredState::Running
    };
    let ran = |t: &&Arc<Task>| {
        let has_crashed = t.spec.rules().counts_from_start
            && t.status.state == TaskState::Failed
            && t.has_started()
            && !t.lacks_post_start();
        runs(t)
            || (ends
                && (t.status.state == TaskState::Complete || has_crashed)
                && !service.is_of_earlier_start(t))
    };
    match state.tasks_of_service(service.id).find(ran) {
        Some(task) => Ok(vec![Key::Task(task.id)]),
        None if service.spec.mode == (ServiceMode::Replicated { replicas: 0 }) => {
            Err("the service has no replicas".into())
        }
        None => Err("no task runs".into()),
    }
}

/// Whether the process of a task runs and has had its hooks, and other services do not wait for its health check.
fn is_started_early(task: &Task) -> bool {
    // A task that could not start is also Starting, until its node has cleaned up.
    let has_process = task.status.container.as_ref().is_some_and(|c| c.pid != 0);
    task.spec.rules().counts_from_start
        && task.status.state == TaskState::Starting
        && has_process
        && task.status.activity != Activity::Hook
}

/// Checks that every wanted slot of a service has a task for which `is_so` returns true.
fn in_each_slot(
    state: &State,
    service: &Service,
    what: &str,
    is_so: impl Fn(&Task) -> bool,
) -> Result<Vec<Key>, String> {
    let tasks = || state.tasks_of_service(service.id);
    let wanted = match service.spec.mode {
        ServiceMode::Replicated { replicas: 0 } => return Err("the service has no replicas".into()),
        ServiceMode::Replicated { replicas } => replicas as usize,
        // These services have one slot for each node with a current task.
        ServiceMode::Global | ServiceMode::ReplicatedJob { .. } | ServiceMode::GlobalJob => {
            let counts = |t: &&Arc<Task>| t.is_live() || is_so(t);
            let slots: BTreeSet<SlotKey> = tasks().filter(counts).map(|t| t.slot).collect();
            slots.len().max(1)
        }
    };
    let mut slots: BTreeSet<SlotKey> = BTreeSet::new();
    let first = tasks().filter(|t| is_so(t) && slots.insert(t.slot));
    let keys: Vec<Key> = first.map(|t| Key::Task(t.id)).collect();
    if keys.len() >= wanted {
        Ok(keys)
    } else {
        Err(format!("{} of {wanted} {what}", keys.len()))
    }
}

/// Checks that the newest run of a job has completed.
fn run_completed(state: &State, service: &Service) -> Result<Vec<Key>, String> {
    let run = service.job.as_ref().and_then(|job| job.runs.last());
    match run.map(|r| (r.state, r.failed)) {
        Some((RunState::Completed, _)) => Ok(Vec::new()),
        Some((RunState::Failed, failed)) => Err(format!("the last run failed in {failed} slots")),
        Some((RunState::Active | RunState::Replaced, _)) => {
            let tasks = state.tasks_of_service(service.id).map(|t| &**t);
            let (done, all) = service.tally(tasks).unwrap_or_default();
            Err(format!("{done} of {all} completed"))
        }
        None => Err("the job has not run yet".into()),
    }
}
