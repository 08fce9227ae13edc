//! Handles the changes and manual runs of jobs.

use std::sync::Arc;

use model::Timestamp;
use model::job::{JobStatus, RunState};
use model::object::{Endpoint, Key, Service};
use model::spec::{Concurrency, RUNS_ACTIVE_MAX, RUNS_LABEL, Reading, ServiceMode, ServiceSpec, StackSpec};

use crate::decision::{Admitted, Refusal, RefusalKind};
use crate::network::routes::service_named;
use crate::orchestrate::shortfall::has_failed_for_good;
use crate::orchestrate::{first_start, is_paused_by_failure, job, revision};
use crate::state::migrations::is_job;
use crate::state::{Kind, Scratch, State};

fn at(spec: &ServiceSpec, problem: &str) -> Refusal {
    Refusal::invalid(format!("service {}: {problem}", spec.name))
}

/// Creates the run status of a new service; `None` if the service is not a job.
pub(crate) fn begins(
    state: &State,
    spec: &ServiceSpec,
    now: Timestamp,
) -> Result<Option<JobStatus>, Refusal> {
    job::begins(state, spec, now).map_err(|e| at(spec, &e))
}

/// Whether a service is a job without a schedule whose last run has failed, and that nobody has stopped.
pub(super) fn awaits_retry(state: &State, service: &Service) -> bool {
    is_job(state, service) && !service.is_stopped && has_failed_for_good(state, service)
}

/// The names of the failed jobs and rollouts that a deploy in Swarm's reading tries again. An edit and `compose run` ask for something else.
pub(crate) fn retried(state: &State, stack: &StackSpec) -> Vec<String> {
    let is_incidental = stack.source.as_ref().is_some_and(|source| source.is_edited)
        || stack.services.iter().any(|spec| spec.one_off_of().is_some());
    if stack.reading != Reading::Swarm || is_incidental {
        return Vec::new();
    }
    let failed = stack.services.iter().filter(|spec| {
        stack
            .starts
            .as_ref()
            .is_none_or(|starts| starts.started.contains(&spec.name))
            && service_named(state, &spec.name)
                .is_some_and(|old| awaits_retry(state, old) || (is_paused_by_failure(old) && !old.is_stopped))
    });
    failed.map(|spec| spec.name.clone()).collect()
}

/// Replaces the spec of a job.
///
/// Without a schedule, a change of the task spec starts a new run, which waits for the running attempts of the active one.
/// With a schedule, the next run uses the new spec. Other changes, such as scaling and labels, start no run (trap D15).
pub(crate) fn change(
    scratch: &mut Scratch,
    service: &Service,
    spec: ServiceSpec,
    endpoint: Endpoint,
    now: Timestamp,
) -> Result<(), Refusal> {
    let other = !spec.task.runs_like(&service.spec.task) || !endpoint.has_host_ports_of(&service.endpoint);
    let mut status = service.job.clone().unwrap_or_default();
    if spec.schedule != service.spec.schedule {
        status.next_at = job::next_of(scratch, &spec, now).map_err(|e| at(&spec, &e))?;
        // One of the two clocks may be ahead.
        status.reset_fired(scratch.calendar_offset().calendar(now).min(now));
    }
    // If the schedule is removed before it ever fired, the job starts like a new one without a schedule.
    let never = status.runs.is_empty();
    // A job that had a schedule may have an unfinished run of an older spec. Even a run that has ended would go on now.
    let open = status.open(&spec);
    let mut unfinished = status
        .runs
        .iter()
        .filter(|r| open.contains(&r.iteration) && r.state != RunState::Completed);
    let stale =
        service.spec.schedule.is_some() && unfinished.any(|r| job::is_older(scratch, service, r.iteration));
    let done = |run| job::completed(scratch, service.id, run);
    // A request for a stack skips hooks and labelled jobs by giving them 0 replicas. That is no scaling.
    let may_skip = scratch.occasion.cause.is_some()
        && (scratch.is_hook(service) || spec.labels.contains_key(RUNS_LABEL));
    let is_off = matches!(spec.mode, ServiceMode::ReplicatedJob { completions: 0, .. });
    if is_off && spec.mode != service.spec.mode && (spec.schedule.is_some() || !may_skip) {
        status.replace(now, |_| true, done);
    }
    if spec.schedule.is_none() && (other || never || stale) {
        status.replace(now, |run| !job::has_attempt(scratch, service.id, run), done);
        status.add_run(&spec, None, now);
    }
    status.forget(&spec);
    if other {
        first_start::note_next(scratch, service.id, &spec.task);
    }
    scratch.edit_service(service.id, |s| {
        s.spec_version += u64::from(other);
        if other && s.origin.is_some() {
            s.origin = Some(revision::made("update", now));
        }
        s.endpoint = endpoint;
        s.job = Some(status);
        s.spec = Arc::new(spec);
    });
    Ok(())
}

/// Starts a run of a job now, in addition to its scheduled runs.
///
/// # Errors
/// [`Refusal`] if the service does not exist or is not a job, if it has a schedule but no replicas, or if its concurrency rule
/// forbids another run.
pub fn run_job(state: &State, reference: &str, now: Timestamp) -> Result<Admitted, Refusal> {
    let key = state.find(Kind::Service, reference)?;
    let Key::Service(id) = key else {
        return Err(Refusal::gone(Kind::Service, reference));
    };
    let service = state
        .service(id)
        .ok_or_else(|| Refusal::gone(Kind::Service, reference))?;
    let name = &service.spec.name;
    let Some(mut status) = service.job.clone() else {
        return Err(Refusal::invalid(format!(
            "service {name} has mode {}, but only jobs can be run: to replace its tasks, use rswarm service update --force {name}",
            service.spec.mode.as_str()
        )));
    };
    if service.is_stopped {
        let text = format!("job {name} is stopped: start it with `rswarm compose start`");
        return Err(Refusal::new(RefusalKind::InUse, text));
    }
    if service.is_dropped {
        let text = format!("job {name} cannot run, because its stack no longer has it: deploy it again");
        return Err(Refusal::new(RefusalKind::InUse, text));
    }
    if let Some(file) = crate::orchestrate::copied_mounts::lacked_replacement(state, &service.spec.task) {
        let text = format!(
            "job {name} would run with the earlier content of {file}, which was replaced: correct its file, and run `rswarm up`"
        );
        return Err(Refusal::not_now(text));
    }
    if let Some(copy) = crate::orchestrate::copied_mounts::outgrown_copy(state, service, false) {
        return Err(Refusal::not_now(format!(
            "nothing was started, because {}",
            copy.describe(&service.spec.name)
        )));
    }
    if service.spec.is_scheduled_without_replicas() {
        let effect = match service.spec.is_suspended() {
            true => "",
            false => ", which also resumes its schedule",
        };
        return Err(Refusal::invalid(format!(
            "job {name} has 0 replicas, so a run would do nothing: run `rswarm service scale {name}=1`{effect}"
        )));
    }
    if service.is_ended_one_off() {
        crate::allocate::check_ports_free(state, service)?;
    }
    if !job::begin(state, service, &mut status, None, now) {
        let active: Vec<String> = status.active().map(|r| r.iteration.to_string()).collect();
        let why = match job::concurrency(&service.spec) {
            Concurrency::Allow => format!("at most {RUNS_ACTIVE_MAX} runs can be active at the same time"),
            Concurrency::Forbid | Concurrency::Replace => "the concurrency rule of the job is forbid".into(),
        };
        return Err(Refusal::new(
            RefusalKind::InUse,
            format!(
                "service {name} cannot start another run: run {} is active, and {why}: wait until it has ended (rswarm service runs {name})",
                active.join(", ")
            ),
        ));
    }
    let mut scratch = Scratch::new(state);
    scratch.edit_service(id, |s| s.job = Some(status));
    Ok(Admitted::new(scratch, vec![key]))
}
