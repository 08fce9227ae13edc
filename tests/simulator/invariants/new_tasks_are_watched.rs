//! A rollout completes only when the watch of its last task has ended. The next slots wait for the watch of the first
//! group, and for that of every group if the service sets `monitor` (trap D2).

use std::collections::BTreeSet;
use std::time::Duration;

use model::object::{Object, Service, SlotKey, Task, UpdateState, UpdateStatus};
use model::spec::DependencyCondition;
use model::task_state::DesiredState;

use super::Seen;
use crate::sim::log::Source;
use crate::sim::operator::{DEFAULT_MONITOR, is_up_to_date};

pub(super) fn check(seen: &Seen<'_>) -> Result<(), String> {
    if seen.source != Source::Plan {
        return Ok(());
    }
    for service in seen.before.services() {
        let Some(status) = service.update.as_ref().filter(|u| u.state.is_active()) else {
            continue;
        };
        let after = (seen.after.service(service.id)).filter(|s| s.spec_version == service.spec_version);
        if let Some(next) = after.and_then(|s| s.update.as_ref()) {
            check_rollout(seen, service, status, next)?;
        }
    }
    Ok(())
}

fn check_rollout(
    seen: &Seen<'_>,
    service: &Service,
    status: &UpdateStatus,
    next: &UpdateStatus,
) -> Result<(), String> {
    let (name, spec) = (&service.spec.name, &service.spec);
    let is_rollback = status.state == UpdateState::RollbackStarted;
    let config = if is_rollback { &spec.rollback } else { &spec.update };
    let watch = config.monitor.unwrap_or(DEFAULT_MONITOR);
    let watched = watched_slots(seen, service, watch, config.progress_deadline);
    if next.completed_at.is_some() && watched > 0 {
        return Err(format!(
            "the rollout of service {name} is complete, although {watched} slots are still watched"
        ));
    }
    let has_passed =
        |t: &Task| is_new(service, t) && t.running_at.is_some_and(|at| at + watch <= seen.entry.now);
    let passed = seen.before.tasks_of_service(service.id).filter(|t| has_passed(t));
    let group = config.parallelism as usize;
    let may_follow = config.monitor.is_none() && status.failed_slots.is_empty() && passed.count() >= group;
    let begun = begun_slots(seen, service);
    if begun > 0 && group > 0 && !may_follow && begun + watched > group {
        return Err(format!(
            "service {name} changes {begun} more slots while {watched} are watched, with parallelism {group}"
        ));
    }
    Ok(())
}

fn is_new(service: &Service, task: &Task) -> bool {
    task.spec_version == service.spec_version
}

/// The number of slots whose only new task is ready, and has not run for the time `watch` yet.
fn watched_slots(seen: &Seen<'_>, service: &Service, watch: Duration, deadline: Duration) -> usize {
    // The rollout may give up on a slot that had another new task.
    let is_alone = |task: &Task| {
        let mut all = seen.before.tasks_of_service(service.id);
        !all.any(|t| t.slot == task.slot && t.id != task.id && is_up_to_date(service, t))
    };
    // It does not wait for a slot that has missed its progress deadline either.
    let is_late = |task: &Task| {
        let after = seen.after.service(service.id).and_then(|s| s.update.as_ref());
        !deadline.is_zero()
            && task.meta.created_at + deadline <= seen.entry.now
            && after.is_some_and(|u| u.failed_slots.contains(&task.slot))
    };
    // A slot that was scaled away may still serve, but is no part of the rollout.
    (seen.after.tasks_of_service(service.id))
        .filter(|t| !t.is_surplus)
        .filter(|t| is_new(service, t) && t.is_live() && t.is_ready())
        .filter(|t| t.running_at.is_some_and(|at| at + watch > seen.entry.now))
        .filter(|t| is_alone(t) && !is_late(t))
        .count()
}

/// Whether a task waits behind a migration, and no task of its spec has started. Its slot serves nobody, and is replaced at once.
fn awaits_release(seen: &Seen<'_>, task: &Task) -> bool {
    let mut all = seen.before.tasks_of_service(task.service);
    task.desired == DesiredState::Ready
        && (task.spec.depends_on.iter()).any(|on| on.condition == DependencyCondition::Completed)
        && !all.any(|t| t.spec == task.spec && t.running_at.is_some() && t.desired != DesiredState::Remove)
}

/// The number of slots in which the entry creates a new task beside an old one that has a node.
fn begun_slots(seen: &Seen<'_>, service: &Service) -> usize {
    let old: BTreeSet<SlotKey> = (seen.before.tasks_of_service(service.id))
        .filter(|t| !is_up_to_date(service, t) && t.node.is_some())
        // An ordered member that was never ready, or has not been ready since its crash, is replaced at once.
        .filter(|t| t.running_at.is_some() || !service.spec.slots.is_ordered())
        .filter(|t| !awaits_release(seen, t))
        .filter(|t| seen.after.task(t.id).is_some_and(|t| t.is_live()))
        .map(|t| t.slot)
        .collect();
    let created = seen
        .changes
        .items
        .iter()
        .filter_map(|c| match (&c.before, &c.after) {
            (None, Some(Object::Task(task))) if task.service == service.id => Some(task),
            _ => None,
        });
    created
        .filter(|t| is_new(service, t) && old.contains(&t.slot))
        .count()
}
