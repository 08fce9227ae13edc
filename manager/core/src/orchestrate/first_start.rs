//! Records which specs of a service still wait for their first start.
//!
//! A spec with dependencies enters [`Service::unstarted_versions`] when it is made. It leaves when they let it start, or when it has run.
//! Nothing else can tell this later: a scaling removes the tasks, and the next deploy replaces the migration.

use std::collections::BTreeMap;

use model::ServiceId;
use model::object::Service;
use model::spec::TaskSpec;

use super::dependencies::{check_rollout, has_run};
use crate::state::deploy_records::is_same_version;
use crate::state::{Scratch, State};

/// The record of a new service.
pub(crate) fn of_new(service: &Service) -> Vec<u64> {
    Vec::from_iter((!service.spec.task.depends_on.is_empty()).then_some(service.spec_version))
}

/// Makes the records of services that an earlier release has stored: a spec waits unless a task shows that it has run.
pub(crate) fn record_stored(scratch: &mut Scratch) {
    for service in Vec::from_iter(scratch.services().cloned()) {
        let mut specs = in_use(scratch, &service);
        specs.retain(|_, spec| !spec.depends_on.is_empty() && !has_run(scratch, &service, spec));
        let versions = Vec::from_iter(specs.into_keys());
        let present_waits = versions.contains(&service.spec_version);
        store(scratch, service.id, versions, present_waits);
    }
}

/// Records the spec that is about to get the next number, unless it repeats one that is not on the record.
pub(crate) fn note_next(scratch: &mut Scratch, id: ServiceId, next: &TaskSpec) {
    let Some(service) = scratch.service(id) else {
        return;
    };
    let mut versions = service.unstarted_versions.clone();
    let is_repeated = |(version, spec)| !versions.contains(&version) && is_same_version(spec, next);
    let waits = !next.depends_on.is_empty() && !in_use(scratch, service).into_iter().any(is_repeated);
    versions.extend(waits.then_some(service.spec_version + 1));
    store(scratch, id, versions, waits);
}

/// Takes the specs off the record that wait no longer, or from which no task can be made any more.
pub(super) fn note_started(scratch: &mut Scratch, id: ServiceId) {
    let Some(service) = scratch.service(id).filter(|s| !s.unstarted_versions.is_empty()) else {
        return;
    };
    // A service without tasks starts nothing now, and its own migration may be yet to come.
    let are_met =
        scratch.tasks_of_service(id).any(|t| t.is_live()) && check_rollout(scratch, service).is_ok();
    let waits = |spec: &&TaskSpec| {
        !(are_met && is_same_version(spec, &service.spec.task)) && !has_run(scratch, service, spec)
    };
    let (specs, mut versions) = (in_use(scratch, service), service.unstarted_versions.clone());
    versions.retain(|version| specs.get(version).is_some_and(waits));
    let present_waits = versions.contains(&service.spec_version);
    store(scratch, id, versions, present_waits);
}

/// The rollback of a migration holds only a present spec that waits.
fn store(scratch: &mut Scratch, id: ServiceId, versions: Vec<u64>, present_waits: bool) {
    let is_outdated =
        |s: &Service| s.unstarted_versions != versions || (!present_waits && !s.undone_jobs.is_empty());
    if scratch.service(id).is_some_and(|s| is_outdated(s)) {
        scratch.edit_service(id, |s| {
            s.unstarted_versions = versions;
            s.undone_jobs.retain(|_| present_waits);
        });
    }
}

/// The specs from which the service can make a task, by their numbers.
fn in_use<'a>(state: &'a State, service: &'a Service) -> BTreeMap<u64, &'a TaskSpec> {
    let of_tasks = (state.tasks_of_service(service.id)).map(|t| (t.spec_version, &*t.spec));
    let previous = (service.previous_spec.iter()).map(|spec| (service.previous_number(), &spec.task));
    let present = (service.spec_version, &service.spec.task);
    of_tasks.chain(previous).chain([present]).collect()
}
