//! Keeps what an earlier deploy has settled: the values of generated secrets, and jobs that have done their work.

use model::object::{ObjectKind, Service};
use model::spec::{
    GENERATED_LABEL, Generated, Mount, MountKind, RUNS_AT_INSTALL, RUNS_LABEL, STACK_LABEL, StackSpec,
};

use super::Refusal;
use crate::orchestrate::shortfall::{has_ended, has_failed_for_good};
use crate::stacks::{self, generated};
use crate::state::{Kind, State};

/// Whether a mount has data that `down -v` leaves.
fn outlives_stack(mount: &Mount) -> bool {
    let is_external = matches!(&mount.kind, MountKind::Volume { name, labels, .. } if !name.is_empty() && !labels.contains_key(STACK_LABEL));
    !mount.read_only && (is_external || mount.node_path().is_some())
}

/// Gives the generated secrets of a request the values that the stack has. Returns warnings.
pub(super) fn keep_secrets(state: &State, stack: &mut StackSpec) -> Result<Vec<String>, Refusal> {
    if stack
        .secrets
        .iter()
        .all(|spec| Generated::of(&spec.labels).is_none())
    {
        return Ok(Vec::new());
    }
    let name = &stack.namespace;
    let services = stacks::remembered_services(state, name);
    let has_past = state.has_stack(name)
        || generated::has_volumes(state, name)
        || services
            .iter()
            .flat_map(|spec| spec.task.containers())
            .flat_map(|own| &own.mounts)
            .any(outlives_stack);
    let (mut kept, mut new, mut doubtful) = (Vec::new(), Vec::new(), Vec::new());
    for spec in &mut stack.secrets {
        let Some(wish) = Generated::of(&spec.labels) else {
            continue;
        };
        spec.labels
            .insert(GENERATED_LABEL.into(), Generated::Keep.as_str().into());
        if !has_past {
            continue;
        }
        match (wish, generated::last_version(state, name, &spec.name)) {
            (_, Some(last)) if last.spec.data == spec.data => {}
            (Generated::Keep, Some(last)) if !last.spec.data.is_empty() => {
                spec.data.clone_from(&last.spec.data);
                kept.push(spec.name.clone());
            }
            (Generated::Keep, _) => new.push(spec.name.clone()),
            (Generated::Ask, Some(_)) => doubtful.push(spec.name.clone()),
            (Generated::Ask, None) | (Generated::Replace, _) => {}
        }
    }
    if !doubtful.is_empty() {
        return Err(Refusal::invalid(format!(
            "stack {name} was not changed: Helm may have made up the new values of the secrets {:.1000}, and a database would refuse a new password. Add --keep-secrets or --new-secrets, or deploy the folder of the chart",
            doubtful.join(", ")
        )));
    }
    let told = [
        (kept, "keep their values (--new-secrets=NAME replaces one)"),
        (
            new,
            "are new, and may not fit the data and the other secrets that the stack has",
        ),
    ];
    let told = told.iter().filter(|(names, _)| !names.is_empty());
    Ok(told
        .map(|(names, what)| format!("these generated secrets {what}: {:.1000}", names.join(", ")))
        .collect())
}

/// Keeps a request from repeating the completed jobs with [`RUNS_LABEL`], unless it forces them.
pub(super) fn keep_completed_jobs(state: &State, stack: &mut StackSpec) {
    for spec in stack
        .services
        .iter_mut()
        .filter(|spec| spec.mode.is_job() && spec.task.force_update == 0)
    {
        let Some(runs) = spec.labels.get(RUNS_LABEL) else {
            continue;
        };
        let old = state
            .named(Kind::Service, &spec.name)
            .and_then(|key| state.object(key));
        let old = old
            .filter(|old| old.stack() == Some(stack.namespace.as_str()))
            .and_then(Service::of);
        let Some(old) =
            old.filter(|old| !old.is_stopped && has_ended(state, old) && !has_failed_for_good(state, old))
        else {
            continue;
        };
        if runs == RUNS_AT_INSTALL {
            *spec = (*old.spec).clone();
            spec.task.force_update = 0;
        }
        if let Some(starts) = &mut stack.starts {
            starts.started.retain(|name| *name != spec.name);
        }
    }
}
