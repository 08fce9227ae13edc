//! A job never runs more tasks at the same time than it allows, each slot of a run completes only once, and no
//! scheduled time starts two runs (D15, row 18). A task with the restart condition `none` that has run gets no successor.

use std::collections::{BTreeMap, BTreeSet};

use model::job::JobRun;
use model::object::{Object, Service, Task};
use model::spec::{RestartCondition, ServiceMode};
use model::task_state::{DesiredState, TaskState};

use super::Seen;

pub(super) fn check(seen: &Seen<'_>) -> Result<(), String> {
    for change in &seen.changes.items {
        if let (Some(Object::Service(before)), Some(Object::Service(after))) = (&change.before, &change.after)
        {
            fires_grow(before, after)?;
        }
        if let (None, Some(Object::Task(new))) = (&change.before, &change.after) {
            repeats_nothing(seen, new)?;
        }
    }
    let touched: BTreeSet<_> = (seen.changes.items.iter())
        .filter_map(|c| match c.after.as_ref().or(c.before.as_ref()) {
            Some(Object::Task(t)) => Some(t.service),
            _ => None,
        })
        .collect();
    for service in touched.iter().filter_map(|id| seen.after.service(*id)) {
        if service.spec.mode.is_job() {
            bounds(seen, service)?;
        }
    }
    Ok(())
}

/// Checks that a new task of a job does not follow a task that has run and must not repeat.
fn repeats_nothing(seen: &Seen<'_>, new: &Task) -> Result<(), String> {
    let is_repeated = seen.after.tasks_of_service(new.service).any(|old| {
        (old.slot, old.iteration) == (new.slot, new.iteration)
            && old.running_at.is_some()
            && old.desired != DesiredState::Remove
            && old.spec.restart.condition == RestartCondition::None
    });
    if new.iteration > 0 && is_repeated {
        return Err(format!("task {} repeats a task that must not repeat", new.name()));
    }
    Ok(())
}

/// Checks that a new scheduled run has a later start time than all earlier runs, and the next run number.
fn fires_grow(before: &Service, after: &Service) -> Result<(), String> {
    let (Some(was), Some(is)) = (&before.job, &after.job) else {
        return Ok(());
    };
    let name = &after.spec.name;
    let known = was.runs.iter().filter_map(|r| r.due_at).max();
    let fresh: Vec<&JobRun> = is.runs.iter().filter(|r| r.iteration > was.iteration).collect();
    if fresh.len() > 1 || is.iteration != was.iteration + fresh.len() as u64 {
        return Err(format!(
            "job {name}: run {} was followed by run {}",
            was.iteration, is.iteration
        ));
    }
    let again = fresh
        .iter()
        .filter_map(|r| r.due_at)
        .find(|due| known.is_some_and(|k| *due <= k));
    match again {
        Some(due) => Err(format!(
            "job {name}: the scheduled time {due:?} started a second run"
        )),
        None => Ok(()),
    }
}

/// Checks how many slots of a job run at the same time, and that each slot completes only once.
fn bounds(seen: &Seen<'_>, service: &Service) -> Result<(), String> {
    let name = &service.spec.name;
    let (mut live, mut done) = (BTreeSet::new(), BTreeMap::new());
    for task in seen.after.tasks_of_service(service.id) {
        // A slot that was closed and opened again starts from the beginning.
        if task.status.state == TaskState::Complete && task.desired != DesiredState::Remove {
            *done.entry((task.iteration, task.slot)).or_insert(0) += 1;
        }
        if task.desired == DesiredState::Running && !task.status.state.is_terminal() {
            live.insert((task.iteration, task.slot));
        }
    }
    if let Some((slot, count)) = done.into_iter().find(|(_, count)| *count > 1) {
        return Err(format!(
            "job {name}: {slot:?} (run, slot) completed {count} times, but each slot may complete only once a run"
        ));
    }
    // The completions are no limit, because the attempts of slots that are scaled away run to their end.
    let most = match service.spec.mode {
        ServiceMode::ReplicatedJob { max_concurrent, .. } if max_concurrent > 0 => max_concurrent as usize,
        ServiceMode::ReplicatedJob { .. }
        | ServiceMode::GlobalJob
        | ServiceMode::Replicated { .. }
        | ServiceMode::Global => usize::MAX,
    };
    // Users may have reduced the limit. The running tasks continue, or the next plan ends them.
    let asked = (seen.before.service(service.id)).is_some_and(|s| s.spec.mode == service.spec.mode);
    let began = (seen.before.tasks_of_service(service.id))
        .filter(|t| t.desired == DesiredState::Running && !t.status.state.is_terminal())
        .count();
    if asked && live.len() > most.max(began) {
        return Err(format!(
            "job {name}: {} slots run at the same time, but only {most} are allowed",
            live.len()
        ));
    }
    Ok(())
}
