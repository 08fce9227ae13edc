//! Finds the deploys of stacks and of single services, and waits for their results.

use std::collections::BTreeMap;
use std::time::Duration;

use model::Timestamp;
use model::notify::{Notice, NoticeEvent, NoticeOutbox};
use model::object::{DeployRecord, DeployResult, DeployStage, Key, Service, StackPoint, UpdateState};

use super::outbox::{NAMED_MAX, NOTICES_MAX};
use crate::deploys::{ServiceResult, of_service};
use crate::state::deploy_records::goes_back;
use crate::state::{State, stack_of_service};

/// Age from which a change is noticed. By then its entry is applied, and its first tasks are planned.
const CHANGE_AGE: Duration = Duration::from_secs(1);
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
        let stack = stack_of_service(service);
        for scope in stack
            .into_iter()
            .chain(state.parent_of(stack))
            .map(Some)
            .chain([None])
        {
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

/// The stored result of the revision that has brought the present spec of a service.
fn stored<'a>(state: &'a State, service: &Service) -> Option<&'a DeployRecord> {
    let stack = state.stack(stack_of_service(service)?)?;
    let mut later = stack
        .history
        .iter()
        .filter(|r| Some(r.origin.at) >= changed_at(service));
    stack.result(
        later
            .find(|r| r.changed.contains(&Key::Service(service.id)))?
            .number,
    )
}

/// The result for one service; `None`: it has none yet. A failure has the name of the service to blame, and the cause.
fn outcome(state: &State, service: &Service, now: Timestamp) -> Option<Result<(), (String, String)>> {
    let name = &service.spec.name;
    let failure = |why: &str| Err((name.clone(), format!("service {name}: {why}")));
    if goes_back(service) && !service.is_between_specs() && author(service).is_none() {
        return Some(failure("the cluster has rolled it back"));
    }
    match stored(state, service) {
        Some(record) if record.result == DeployResult::Succeeded => Some(Ok(())),
        Some(record) if record.is_open() => {
            let blamed = state.service(record.blamed?)?;
            Some(Err((blamed.spec.name.clone(), record.cause.clone())))
        }
        // Its hooks may all have completed.
        Some(record) if record.stage == DeployStage::Dropped => {
            Some(Err((name.clone(), record.cause.clone())))
        }
        // No deploy awaits the service: it is outside of stacks, was only restarted, or its deploy was overtaken.
        Some(_) | None => {
            let result = of_service(state, service, changed_at(service)?, now);
            (result.trouble().map(failure)).or((result == ServiceResult::Succeeded).then_some(Ok(())))
        }
    }
}

/// The notice about a deploy. The first failure ends it, because other services may wait for the failed one for ever.
fn result(state: &State, deploy: &Notice, services: &[&Service], now: Timestamp) -> Option<Notice> {
    let outcomes: Vec<_> = services.iter().map(|s| outcome(state, s, now)).collect();
    let mut by = services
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
    let stack = services
        .first()
        .and_then(|first| state.stack(stack_of_service(first)?));
    let results = stack.map_or(&[][..], |stack| &stack.results);
    // The leader is about to decide what goes back.
    if results.iter().any(|r| r.may_go_back && r.is_failed_atomic()) {
        return None;
    }
    let is_cut_short = |r: &DeployRecord| {
        let mut later = results.iter().filter(|next| next.revision > r.revision);
        r.result == DeployResult::RolledBack
            && r.started_at >= deploy.since
            && later.any(|next| next.back_to.is_some())
    };
    // After a rollback of the stack, the services tell only of the way back.
    let undone = services.first().and_then(|first| {
        let record = results
            .iter()
            .rfind(|r| is_cut_short(r) || (r.is_failed_atomic() && r.ended_at >= Some(deploy.since)))?;
        let origin = &stack?.revision(StackPoint::Revision(record.revision))?.origin;
        if !origin.by.is_empty() {
            by = format!(" by {}", origin.by);
        }
        let blamed = record.blamed.and_then(|id| state.service(id));
        Some((
            blamed.map_or(&first.spec.name, |s| &s.spec.name).clone(),
            format!("{}: {}", record.result.as_str(), record.cause),
        ))
    });
    if let Some((name, cause)) = undone.or_else(|| outcomes.iter().find_map(|outcome| outcome.clone()?.err()))
    {
        notice.event = NoticeEvent::DeployFailed;
        notice.summary = format!("The deploy of {}{by} has failed", deploy.subject);
        notice.cause = cause;
        notice.command = format!("rswarm service ps --no-trunc {name}");
        return Some(notice);
    }
    let is_back = services.iter().any(|s| {
        s.update
            .as_ref()
            .is_some_and(|u| u.state == UpdateState::RollbackCompleted)
            || stored(state, s).is_some_and(|r| r.back_to.is_some())
    });
    let verb = if is_back { "rolled back" } else { "deployed" };
    notice.event = NoticeEvent::Deployed;
    notice.summary = format!("The {} was {verb}{by}", deploy.subject);
    outcomes.iter().all(Option::is_some).then_some(notice)
}
