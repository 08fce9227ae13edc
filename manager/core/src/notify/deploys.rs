//! Finds the deploys of stacks and of single services, and waits for their results.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use model::Timestamp;
use model::notify::{Notice, NoticeEvent, NoticeOutbox};
use model::object::{Service, UpdateState};
use model::task_state::DesiredState;

use super::outbox::{NAMED_MAX, NOTICES_MAX};
use crate::orchestrate::shortfall::has_failed_for_good;
use crate::orchestrate::wanted_slots;
use crate::state::{State, stack_of_service};

/// Age from which a change is noticed. By then its entry is applied, and its first tasks are planned.
const CHANGE_AGE: Duration = Duration::from_secs(1);
/// Time in which the tasks of a new service must be ready. It has no rollout that could fail.
const START_TIME_MAX: Duration = Duration::from_secs(10 * 60);
/// Maximum number of deploys whose results a receiver waits for. Further ones are not told.
const DEPLOYS_MAX: usize = 200;

/// The time of the last new spec, or of the last resumed rollout.
fn changed_at(service: &Service) -> Option<Timestamp> {
    (service.origin.as_ref().map(|origin| origin.at))
        .max(service.update.as_ref().map(|update| update.started_at))
}

fn author(service: &Service) -> Option<&str> {
    Some(service.origin.as_ref()?.by.as_str()).filter(|by| !by.is_empty())
}

/// The services of each stack whose deploys a receiver wants; without a stack, those of the cluster.
pub(super) fn services_by_scope(state: &State) -> BTreeMap<Option<&str>, Vec<&Service>> {
    let receivers = state.receivers().filter(|r| r.wants_deploys);
    let mut scopes = BTreeMap::from_iter(receivers.map(|r| (r.stack.as_deref(), Vec::<&Service>::new())));
    if scopes.is_empty() {
        return scopes;
    }
    for service in state.services() {
        for scope in stack_of_service(service).map(Some).into_iter().chain([None]) {
            if let Some(services) = scopes.get_mut(&scope) {
                services.push(service);
            }
        }
    }
    scopes
}

/// Notes the deploys that have begun or ended among the services in `scope`.
pub(super) fn note(state: &State, scope: &[&Service], outbox: &mut NoticeOutbox, now: Timestamp) {
    let (from, until) = (outbox.deploys_from, now - CHANGE_AGE);
    let oldest = outbox
        .deploys
        .iter()
        .map(|deploy| deploy.since)
        .fold(from, Timestamp::min);
    let mut changed: BTreeMap<String, Vec<&Service>> = BTreeMap::new();
    for &service in scope {
        if changed_at(service) >= Some(oldest) && service.spec.one_off_of().is_none() {
            let subject = stack_of_service(service).map_or_else(
                || format!("service {}", service.spec.name),
                |own| format!("stack {own}"),
            );
            changed.entry(subject).or_default().push(service);
        }
    }
    for (subject, services) in &changed {
        let times = services.iter().filter_map(|s| changed_at(s));
        let Some(since) = times.filter(|at| (from..until).contains(at)).min() else {
            continue;
        };
        outbox.deploys_from = until;
        if outbox.deploys.len() < DEPLOYS_MAX
            && outbox.deploys.iter().all(|deploy| deploy.subject != *subject)
        {
            outbox.deploys.push(Notice {
                kind: "deploy".into(),
                subject: subject.clone(),
                since,
                ..Notice::default()
            });
        }
    }
    for deploy in std::mem::take(&mut outbox.deploys) {
        let mut services = changed.remove(&deploy.subject).unwrap_or_default();
        services.retain(|s| changed_at(s) >= Some(deploy.since));
        // The services were removed.
        if services.is_empty() {
            continue;
        }
        let may_end =
            outbox.waiting.len() < NOTICES_MAX && services.iter().all(|s| changed_at(s) < Some(until));
        match result(state, &deploy, &services, now).filter(|_| may_end) {
            Some(notice) => outbox.waiting.push(notice),
            None => outbox.deploys.push(deploy),
        }
    }
}

/// The result for one service; `None`: it has none yet. The message of a rollout is left out, because it can quote a health check.
fn outcome(state: &State, service: &Service, now: Timestamp) -> Option<Result<(), &'static str>> {
    let has_failures = service.update.iter().any(|u| !u.failed_slots.is_empty());
    match service.update.as_ref().map(|update| update.state) {
        Some(UpdateState::Updating | UpdateState::Canary | UpdateState::RollbackStarted) => None,
        Some(UpdateState::Paused) => Some(Err("its rollout is paused")),
        Some(UpdateState::RollbackPaused) => Some(Err("its rollback is paused")),
        Some(UpdateState::RollbackCompleted) if author(service).is_none() => {
            Some(Err("the cluster has rolled it back"))
        }
        Some(UpdateState::Completed) if has_failures && !has_started(state, service, now) => {
            Some(Err("its rollout has ended with failures"))
        }
        Some(UpdateState::Completed | UpdateState::RollbackCompleted) => Some(Ok(())),
        None if has_failed_for_good(state, service) => Some(Err("a task has failed, and none follows")),
        None if service.spec.mode.is_job() => {
            let runs = service
                .job
                .as_ref()
                .is_some_and(|job| job.active().next().is_some());
            (!runs || service.spec.schedule.is_some()).then_some(Ok(()))
        }
        None if has_started(state, service, now) => Some(Ok(())),
        None => (now.since(changed_at(service)?) >= START_TIME_MAX)
            .then_some(Err("its tasks are not ready after 10 minutes")),
    }
}

/// Whether each slot has a task that is done, or has been ready for some seconds. A program that crashes is ready for a moment.
/// The old tasks that a rollout has left do not count.
fn has_started(state: &State, service: &Service, now: Timestamp) -> bool {
    const STEADY: Duration = Duration::from_secs(5);
    let tasks = state.tasks_of_service(service.id).filter(|task| {
        task.desired != DesiredState::Remove
            && (service.update.is_none() || service.is_current(task))
            && (task.is_done() || task.is_ready() && now.since(task.meta.updated_at) >= STEADY)
    });
    let started = BTreeSet::from_iter(tasks.map(|task| task.slot));
    service.is_stopped
        || wanted_slots(state, service)
            .iter()
            .all(|slot| started.contains(slot))
}

/// The notice about a deploy. The first failure ends it, because other services may wait for the failed one for ever.
fn result(state: &State, deploy: &Notice, services: &[&Service], now: Timestamp) -> Option<Notice> {
    let outcomes: Vec<_> = services
        .iter()
        .map(|s| (&s.spec.name, outcome(state, s, now)))
        .collect();
    let by = services
        .iter()
        .find_map(|s| author(s))
        .map(|by| format!(" by {by}"))
        .unwrap_or_default();
    let image = |s: &&Service| {
        let name = s.spec.task.container.image.split('@').next().unwrap_or_default();
        format!("service {} ({name:.128})", s.spec.name)
    };
    let mut notice = Notice {
        affected: services.iter().take(NAMED_MAX).map(image).collect(),
        ended_at: Some(now),
        ..deploy.clone()
    };
    if let Some((name, why)) = outcomes
        .iter()
        .find_map(|&(name, outcome)| Some((name, outcome?.err()?)))
    {
        notice.event = NoticeEvent::DeployFailed;
        notice.summary = format!("The deploy of {}{by} has failed", deploy.subject);
        notice.cause = format!("service {name}: {why}");
        notice.command = format!("rswarm service ps --no-trunc {name}");
        return Some(notice);
    }
    let is_back = services.iter().any(|s| {
        s.update
            .as_ref()
            .is_some_and(|u| u.state == UpdateState::RollbackCompleted)
    });
    let verb = if is_back { "rolled back" } else { "deployed" };
    notice.event = NoticeEvent::Deployed;
    notice.summary = format!("The {} was {verb}{by}", deploy.subject);
    outcomes
        .iter()
        .all(|(_, outcome)| outcome.is_some())
        .then_some(notice)
}
