//! Writes, starts and prunes the services of a stack.

use std::collections::BTreeSet;
use std::sync::Arc;

use model::Timestamp;
use model::ids::IdSource;
use model::object::{Key, Object, Service};
use model::spec::{PortSpec, ServiceMode, ServiceSpec, Starts};
use model::task_state::TaskState;

use super::update::{StackUpdate, described};
use crate::admit::files::secrets_and_configs::with_files_by_name;
use crate::admit::service::switch;
use crate::admit::{owner, service};
use crate::decision::Refusal;
use crate::network::routes::authorities;
use crate::state::migrations::running_attempts;
use crate::state::{Kind, references_of_service};
use crate::txn::StackVerdict;

pub(super) fn deploy_service(
    change: &mut StackUpdate<'_>,
    mut spec: ServiceSpec,
    now: Timestamp,
    ids: &mut dyn IdSource,
) -> Result<(), Refusal> {
    let name = spec.name.clone();
    if let Some(Key::Service(id)) = change.scratch.named(Kind::Service, &name) {
        let before = change.scratch.service(id).cloned();
        // A stack file does not know how often `service update --force` replaced the tasks.
        let forced = before.as_ref().map_or(0, |s| s.spec.task.force_update);
        let mut is_replaced = change.again.get(&name) == Some(&true);
        if let Some(old) = &before {
            let earlier = authorities::updated_earlier(change.state, &change.scratch, old);
            if earlier != old.earlier_authorities {
                change
                    .scratch
                    .edit_service(id, |s| s.earlier_authorities = earlier);
                is_replaced = true;
            }
        }
        spec.task.force_update = forced.wrapping_add(u64::from(is_replaced));
        service::change(&mut change.scratch, id, spec, now, &mut change.warnings)?;
        let same = (change.scratch.service(id)).filter(|is| {
            before
                .as_ref()
                .is_some_and(|was| was.spec_version == is.spec_version)
        });
        if let Some(same) = same.filter(|_| change.again.contains_key(&name)).cloned() {
            run_again(change, &same, now)?;
            change
                .warnings
                .push(format!("service {name} has failed earlier, so it runs again"));
        }
        let verdict = StackVerdict::of_existing(before == change.scratch.service(id).cloned());
        change.note(Key::Service(id), name, verdict);
    } else {
        let id = service::add(&mut change.scratch, spec, now, ids, &mut change.warnings)?;
        change.note(Key::Service(id), name, StackVerdict::Created);
    }
    Ok(())
}

/// Runs an unchanged service again that has failed for good. Its tasks that still run with that spec stay.
fn run_again(change: &mut StackUpdate<'_>, failed: &Service, now: Timestamp) -> Result<(), Refusal> {
    let (state, id) = (change.state, failed.id);
    let live = Vec::from_iter(state.tasks_of_service(id).filter(|t| t.is_live()));
    if !failed.is_stopped && live.iter().any(|t| failed.is_current(t)) {
        service::resume_after_failure(&mut change.scratch, failed, now, &mut change.warnings);
        return switch::start(&mut change.scratch, id, now);
    }
    switch::force_update(&mut change.scratch, failed, now)?;
    if live.is_empty() {
        change
            .scratch
            .edit_service(id, |s| s.restart_version = Some(s.spec_version));
    }
    Ok(())
}

/// Starts or stops the services of the stack as the request says, after they have got their specs.
pub(super) fn start_services(
    change: &mut StackUpdate<'_>,
    namespace: &str,
    starts: &Starts,
    now: Timestamp,
) -> Result<(), Refusal> {
    let state = change.state;
    for id in change.services().into_iter().filter(|_| starts.stops_changed) {
        let is_changed = |is: &Arc<Service>| {
            state.service(id).is_none_or(|was| {
                let gets_first_replicas = was.spec.mode == (ServiceMode::Replicated { replicas: 0 })
                    && was.spec.mode != is.spec.mode;
                gets_first_replicas
                    || (was.spec_version != is.spec_version && !was.spec.task.runs_like(&is.spec.task))
            })
        };
        if change.scratch.service(id).is_some_and(is_changed) {
            switch::stop(&mut change.scratch, id, now);
        }
    }
    let names = BTreeSet::from_iter(&starts.started);
    let is_started = |s: &&Arc<Service>| {
        names.contains(&s.spec.name) && owner::belongs(&change.scratch, Key::Service(s.id), namespace)
    };
    let started = Vec::from_iter(change.scratch.services().filter(is_started).cloned());
    for found in &started {
        let (id, name) = (found.id, &found.spec.name);
        service::resume_after_failure(&mut change.scratch, found, now, &mut change.warnings);
        let ended = switch::start_companion(&mut change.scratch, found, &starts.started, now)?;
        change.warnings.extend(ended);
        switch::start(&mut change.scratch, id, now)?;
        let verdict = StackVerdict::of_existing(state.service(id) == change.scratch.service(id));
        match change.changes.iter_mut().find(|c| c.key == Key::Service(id)) {
            Some(own) if own.verdict == StackVerdict::Created => {}
            Some(own) => own.verdict = verdict,
            None => change.note(Key::Service(id), name.clone(), verdict),
        }
    }
    started
        .iter()
        .try_for_each(|s| switch::check_dependencies(state, &change.scratch, s.id))
}

/// Adds the way out to the refusal of a service if one of its `ports` belongs to a service of the stack that is not `given`.
pub(super) fn with_port_holder(
    change: &StackUpdate<'_>,
    refusal: Refusal,
    namespace: &str,
    (given, kept): (&BTreeSet<String>, &[String]),
    ports: &[PortSpec],
) -> Refusal {
    let is_wanted = |held: &PortSpec| {
        (ports.iter())
            .any(|p| p.published != 0 && (p.published, p.protocol) == (held.published, held.protocol))
    };
    let holder = change.scratch.services().find(|s| {
        !given.contains(&s.spec.name)
            && owner::belongs(change.state, Key::Service(s.id), namespace)
            && s.holds_ports()
            && s.endpoint.ports.iter().any(is_wanted)
    });
    let Some(holder) = holder else { return refusal };
    let name = &holder.spec.name;
    let text = if kept.contains(name) {
        format!("{refusal}. `rswarm compose down SERVICE` frees the ports of {name}, and keeps its volumes")
    } else {
        format!(
            "{refusal}. Service {name} is not in the files any more: with all files of the stack, --remove-orphans (or --prune) removes it, and frees its ports"
        )
    };
    Refusal::new(refusal.kind(), text)
}

/// Handles the services that are neither `given` nor `kept`. Those of the stack are removed if `goes` says so, and otherwise get
/// the new content of its secrets and configs: returns their new specs. Services outside the stack keep their versions.
/// With `spares_jobs`, a job at work is only marked as dropped.
pub(super) fn other_services(
    change: &mut StackUpdate<'_>,
    namespace: &str,
    given: &[ServiceSpec],
    kept: &[String],
    (goes, spares_jobs): (&dyn Fn(&str) -> bool, bool),
) -> Vec<ServiceSpec> {
    let state = change.state;
    let replaced: BTreeSet<Key> = (change.changes.iter())
        .filter_map(|c| state.named(c.key.parts()?.0, &c.name).filter(|old| *old != c.key))
        .collect();
    let given: BTreeSet<&str> = given
        .iter()
        .map(|s| &s.name)
        .chain(kept)
        .map(String::as_str)
        .collect();
    let mut specs = Vec::new();
    for service in state.services().filter(|s| !given.contains(s.spec.name.as_str())) {
        let prune = goes(&service.spec.name);
        let mut used = references_of_service(&service.spec).filter(|key| replaced.contains(key));
        change.warnings.extend(authorities::replaced(state, &change.scratch, &service.spec).map(|(secret, _)| {
            format!(
                "the new content of secret {secret} applies at once to the routes of service {}, so requests to its tasks of a removed authority fail: deploy that service too",
                service.spec.name
            )
        }));
        if !owner::belongs(state, Key::Service(service.id), namespace) {
            change.warnings.extend(used.filter_map(|key| state.object(key)).map(|file| {
                format!(
                    "service {} is outside stack {namespace}, and keeps the earlier content of {}: deploy its stack, or remove and add the file or its route with `rswarm service update`",
                    service.spec.name,
                    described(file.key(), file.name())
                )
            }));
        } else if service.spec.one_off_of().is_some() {
            let mut tasks = state.tasks_of_service(service.id);
            if prune && tasks.all(|task| task.status.state > TaskState::Running) {
                change.remove(&Object::Service(service.clone()));
            }
        } else if prune
            && spares_jobs
            && !state.is_hook(service)
            && running_attempts(state, service).next().is_some()
        {
            change.scratch.edit_service(service.id, |s| s.is_dropped = true);
            change.warnings.push(format!(
                "job {0} is no longer part of stack {namespace}, but stays until its attempt has ended, and begins no other: then run `rswarm service rm {0}`",
                service.spec.name
            ));
        } else if prune {
            change.remove(&Object::Service(service.clone()));
        } else if used.next().is_some() {
            specs.push(with_files_by_name(&service.spec, |key| replaced.contains(&key)));
        }
    }
    specs
}
