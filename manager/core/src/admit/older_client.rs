//! Keeps the settings of a service that the client of a write does not know.
//!
//! A client changes a service by sending a whole spec, so an older one leaves out the newer fields. Clients say their level, but those of the
//! levels 4 and 5 do not, and a missing route may mean either "unknown" or "removed". So the spec that such a client reads gets a **mark**
//! in a field of level 5 that has no effect. A client of level 5 sends the mark back, and a client of level 4 drops it.

mod pods;
mod restart;
mod route_keys;
mod service_keys;

use std::collections::BTreeSet;
use std::sync::Arc;

use model::Level;
use model::fields::differences;
use model::object::{Key, Service};
use model::spec::{Reading, ServiceSpec, StackSpec, UpdateOrder};

use super::{Refusal, owner};
use crate::state::{Kind, State};

/// The highest level that has added fields to the spec of a service, apart from those that the modules above keep.
const LAST_FIELDS: Level = Level::ROUTES;
/// Maximum number of fields that one message names.
const NAMED_MAX: usize = 5;

/// Returns `spec` with the fields of level 5 as `from` has them, as far as they fit its other fields.
fn with_newer_fields(spec: &ServiceSpec, from: &ServiceSpec) -> ServiceSpec {
    let mut spec = spec.clone();
    spec.routes.clone_from(&from.routes);
    spec.allow_from.clone_from(&from.allow_from);
    if let Some(rule) = &mut spec.autoscale {
        rule.requests = from.autoscale.as_ref().and_then(|from| from.requests);
        rule.idle_after = from.autoscale.as_ref().and_then(|from| from.idle_after);
    }
    keep_order(&mut spec, from);
    let has_canaries = spec.update.canary > 0;
    spec.update.canary_weight = from.update.canary_weight.filter(|_| has_canaries);
    spec.update.judges_canaries = from.update.judges_canaries && has_canaries;
    let (task, from) = (&mut spec.task, &from.task);
    task.no_network = from.no_network;
    task.available_at_start = from.available_at_start;
    for dependency in &mut task.depends_on {
        dependency.restart = (from.depends_on.iter()).any(|d| d.restart && d.service == dependency.service);
    }
    task.container.options.clone_from(&from.container.options);
    task.container.no_entrypoint = from.container.no_entrypoint && task.container.command.is_empty();
    let reserved = &mut task.resources.reservations;
    reserved.named.clone_from(&from.resources.reservations.named);
    reserved
        .named
        .retain(|kind, _| reserved.generic.contains_key(kind));
    spec
}

fn keep_order(spec: &mut ServiceSpec, from: &ServiceSpec) {
    spec.update.is_stop_first_explicit =
        from.update.is_stop_first_explicit && spec.update.order == UpdateOrder::StopFirst;
}

fn has_newer_fields(spec: &ServiceSpec) -> bool {
    with_newer_fields(spec, &ServiceSpec::default()) != *spec
}

/// The names of the fields in which two specs differ.
fn names(sent: &ServiceSpec, whole: &ServiceSpec) -> String {
    let paths = BTreeSet::from_iter(differences(sent, whole).into_iter().map(|field| field.path));
    Vec::from_iter(paths.into_iter().take(NAMED_MAX)).join(", ")
}

fn refusal(sent: &ServiceSpec, whole: &ServiceSpec) -> Refusal {
    // The middle number of a version is its level.
    let level = Level::OURS;
    Refusal::invalid(format!(
        "E_LEVEL: service {} would lose settings that this command may not know ({}): repeat the change with rswarm 0.{level} or newer",
        sent.name,
        names(sent, whole)
    ))
}

/// Whether every manager marks the specs that it shows.
fn all_managers_mark(state: &State) -> bool {
    (state.managers()).all(|node| node.description.level >= Level::TELLS_CLIENTS)
}

/// Marks the copy of a service that a client reads, if the client does not say its level and could lose a field.
pub fn mark(state: &State, client: Option<Level>, service: &mut Arc<Service>) {
    // A leader of level 5 would refuse the mark of a job as a setting for a rollout.
    let may_mark = || !service.spec.mode.is_job() || all_managers_mark(state);
    if client.is_none() && has_newer_fields(&service.spec) && may_mark() {
        let spec = Arc::make_mut(&mut Arc::make_mut(service).spec);
        spec.rollback.is_stop_first_explicit = true;
    }
}

/// Adds to the new spec of the service `reference` the stored fields that its client does not know, and takes the mark away. Returns a
/// warning that names these fields.
///
/// # Errors
/// [`Refusal`] if a field is missing, and the client may have read the service without a mark.
pub fn complete_update(
    state: &State,
    client: Option<Level>,
    reference: &str,
    spec: &mut ServiceSpec,
) -> Result<Option<String>, Refusal> {
    let at_risk = pods::at_risk(state, client, state.find(Kind::Service, reference).ok(), spec);
    let of_service = keep_newer_fields(state, client, reference, spec)?;
    let whole = at_risk.and_then(|old| pods::completed(spec, old));
    let of_service = of_service.or(whole.map(|whole| replace(spec, whole)));
    let of_routes = route_keys::keep(state, client, reference, spec)?;
    let whole = service_keys::completed(state, client, state.find(Kind::Service, reference).ok(), spec);
    let of_keys = whole.map(|whole| replace(spec, whole));
    Ok(of_service.or(of_routes).or(of_keys))
}

fn keep_newer_fields(
    state: &State,
    client: Option<Level>,
    reference: &str,
    spec: &mut ServiceSpec,
) -> Result<Option<String>, Refusal> {
    let has_mark = std::mem::take(&mut spec.rollback.is_stop_first_explicit);
    if client.map_or_else(
        || has_mark || has_newer_fields(spec),
        |level| level >= LAST_FIELDS,
    ) {
        return Ok(None);
    }
    let Ok(Key::Service(id)) = state.find(Kind::Service, reference) else {
        return Ok(None);
    };
    let whole = state.service(id).map(|old| with_newer_fields(spec, &old.spec));
    let Some(whole) = whole.filter(|whole| whole != spec) else {
        return Ok(None);
    };
    if client.is_none() && !all_managers_mark(state) {
        return Err(refusal(spec, &whole));
    }
    Ok(Some(replace(spec, whole)))
}

/// Replaces the spec of a client by the `whole` one. Returns the warning.
fn replace(spec: &mut ServiceSpec, whole: ServiceSpec) -> String {
    let warning = format!(
        "service {} keeps the settings that this command does not know ({}): a newer rswarm can change them",
        spec.name,
        names(spec, &whole)
    );
    *spec = whole;
    warning
}

/// Checks that the deploy of a client loses no field that the client does not know. Its specs come from files, so they have no mark; but
/// only a client of level 5 leaves out the monitor time. That the user wrote stop-first is kept. Returns warnings.
///
/// # Errors
/// [`Refusal`] with the fields. They are not kept, because the files may have changed or removed them.
pub fn complete_deploy(
    state: &State,
    client: Option<Level>,
    stack: &mut StackSpec,
) -> Result<Vec<String>, Refusal> {
    route_keys::check_deploy(state, client, stack)?;
    let warnings = restart::complete(state, client, stack);
    let is_newer = |spec: &ServiceSpec| {
        spec.update.monitor.is_none() || spec.rollback.monitor.is_none() || has_newer_fields(spec)
    };
    let seems_newer = || stack.reading == Reading::Compose || stack.services.iter().any(is_newer);
    if client.map_or_else(seems_newer, |level| level >= LAST_FIELDS) {
        return Ok(warnings);
    }
    for spec in &mut stack.services {
        let key = state.named(Kind::Service, &spec.name);
        let Some(Key::Service(id)) = key.filter(|key| owner::belongs(state, *key, &stack.namespace)) else {
            continue;
        };
        let Some(old) = state.service(id) else { continue };
        keep_order(spec, &old.spec);
        let whole = with_newer_fields(spec, &old.spec);
        if whole != *spec {
            return Err(refusal(spec, &whole));
        }
    }
    Ok(warnings)
}

#[cfg(test)]
mod tests;
