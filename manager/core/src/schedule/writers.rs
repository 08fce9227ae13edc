//! Gives a service no more writers on a volume than one of its revisions asks for, although tasks of two revisions run together.

use std::collections::BTreeMap;
use std::sync::Arc;

use model::object::{Service, SlotKey, Task, TaskLoss};
use model::spec::{Mount, ServiceSpec, TaskSpec};
use model::task_state::DesiredState;
use model::{ServiceId, TaskId, template};

use crate::state::State;

/// For each volume: the tasks that write to it, by slot. Each comes with the text by which its spec names the volume.
type Writers<'a> = BTreeMap<String, BTreeMap<SlotKey, Vec<(&'a Task, &'a str)>>>;

fn written(spec: &TaskSpec) -> impl Iterator<Item = &str> {
    spec.mounts().filter_map(Mount::written_source)
}

/// The volumes and folders to which all slots of a spec write.
fn shared(service: ServiceId, spec: &ServiceSpec) -> impl Iterator<Item = String> {
    written(&spec.task)
        .filter(|source| !template::names_slot(source))
        .filter_map(move |source| template::volume_name_in(source, service, spec, 1))
}

/// The number of slots that a revision lets write to a volume, at least 1.
fn asked(service: ServiceId, spec: &ServiceSpec, volume: &str) -> usize {
    let most = spec
        .mode
        .replicas()
        .max(spec.autoscale.as_ref().map(|rule| rule.max));
    most.filter(|_| shared(service, spec).any(|name| name == volume))
        .map_or(1, |most| most.max(1) as usize)
}

/// A volume on which `mixed` has more writers than the present spec of a service and than its `earlier` one.
pub(crate) fn overused(service: &Service, earlier: &ServiceSpec, mixed: &ServiceSpec) -> Option<String> {
    shared(service.id, mixed).find(|volume| {
        let of = |spec| asked(service.id, spec, volume);
        of(mixed) > of(earlier).max(of(&service.spec))
    })
}

/// The tasks that would be one writer too many, each with the reason. `pending` is ordered by service.
pub(super) fn held_back(state: &State, pending: &[Arc<Task>]) -> BTreeMap<TaskId, String> {
    let mut held = BTreeMap::new();
    for tasks in pending.chunk_by(|a, b| a.service == b.service) {
        let may_mix = |s: &&Arc<Service>| s.spec_version > 1 && s.spec.mode.replicas().is_some();
        let Some(service) = state.service(tasks[0].service).filter(may_mix) else {
            continue;
        };
        if tasks.iter().all(|t| written(&t.spec).next().is_none()) {
            continue;
        }
        let mut writers = Writers::new();
        state
            .tasks_of_service(service.id)
            .filter(|t| t.node.is_some() && !t.status.state.is_terminal() && t.loss == TaskLoss::None)
            .for_each(|task| add(&mut writers, task));
        for task in tasks {
            match written(&task.spec).find_map(|source| refusal(service, &writers, task, source)) {
                Some(why) => held.extend([(task.id, why)]),
                None => add(&mut writers, task),
            }
        }
    }
    held
}

fn add<'a>(writers: &mut Writers<'a>, task: &'a Task) {
    let named = written(&task.spec).filter_map(|source| Some((template::volume_name(source, task)?, source)));
    for (volume, source) in BTreeMap::from_iter(named) {
        writers
            .entry(volume)
            .or_default()
            .entry(task.slot)
            .or_default()
            .push((task, source));
    }
}

fn refusal(service: &Service, writers: &Writers<'_>, task: &Task, source: &str) -> Option<String> {
    let volume = template::volume_name(source, task)?;
    let slots = writers.get(&volume)?;
    // The history may have lost the revision. Then nothing says that the task is too much.
    let asked_with = |task: &Task| {
        let revision = service.specs().find(|spec| spec.task.runs_like(&task.spec))?;
        Some(asked(service.id, revision, &volume))
    };
    let most = asked_with(task)?.max(asked(service.id, &service.spec, &volume));
    if most > 1 && slots.len() - usize::from(slots.contains_key(&task.slot)) < most {
        return None;
    }
    let revisions = BTreeMap::from_iter(
        slots
            .values()
            .flatten()
            .map(|(other, _)| (other.spec_version, *other)),
    );
    let most = revisions
        .into_values()
        .filter_map(asked_with)
        .fold(most, usize::max);
    // A slot that is being scaled away has shared this mount at the user's request.
    let counts = |(other, own): &&(&Task, &str)| {
        (other.desired != DesiredState::Remove && !other.is_surplus) || *own != source
    };
    let others = slots.iter().filter(|(slot, _)| **slot != task.slot);
    if let Some((other, _)) = others
        .filter_map(|(_, tasks)| tasks.iter().find(counts))
        .nth(most - 1)
    {
        return Some(format!(
            "{} writes to {volume}, and no revision of the service asks for a further writer there: let the rollout finish, or scale the service down",
            other.name()
        ));
    }
    // Start-first asks for two writers in a slot, but not for three.
    let is_third = most == 1 && task.desired == DesiredState::Running && slots.get(&task.slot)?.len() > 1;
    is_third
        .then(|| format!("two earlier tasks write to {volume}: this task starts when one of them has ended"))
}
