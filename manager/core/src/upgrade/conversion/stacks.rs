//! Completes the records of stacks.

use std::collections::BTreeSet;
use std::sync::Arc;

use model::job::RunState;
use model::object::{DeployRecord, DeployResult, Key, Object, ObjectKind, RevisionKind, Service, Stack};
use model::spec::PROJECT_FILE_LABEL;

use crate::stacks::objects_at;
use crate::stacks::way_back::{DEPLOY, present_version};
use crate::state::deploy_records::has_succeeded;
use crate::state::{Scratch, State, stack_history};

/// Replaces the record of each stack that has objects, if `edit` gives a new one.
fn edit_stacks(scratch: &mut Scratch, edit: impl Fn(&State, &Stack) -> Option<Stack>) {
    let state: &State = scratch;
    let present = state.stacks().filter(|stack| stack.removed_at().is_none());
    for stack in Vec::from_iter(present.filter_map(|stack| edit(state, stack))) {
        scratch.put(Object::Stack(Arc::new(stack)));
    }
}

/// Lets the old workloads wait for no hook that had completed before the unfinished upgrade of their stack.
pub(super) fn pass_hooks(scratch: &mut Scratch) {
    edit_stacks(scratch, |state, stack| {
        let release = state.release(&stack.name).filter(|own| own.is_unfinished)?;
        let is_finished = |number: u64| stack.release_at(number).is_none_or(|own| !own.is_unfinished);
        let finished = stack.history.iter().rfind(|r| is_finished(r.number))?;
        let objects = objects_at(state, stack, finished.number);
        let passed = objects.into_values().filter_map(Service::of).filter(|job| {
            let last_run = job.job.as_ref().and_then(|job| job.runs.last());
            release.deploy_hooks.contains(&job.spec.name)
                && last_run.is_some_and(|run| run.state == RunState::Completed)
        });
        Some(Stack {
            passed_hooks: passed.map(|job| job.spec.name.clone()).collect(),
            ..stack.clone()
        })
    });
}

/// Gives a record to each stack that has none. Its present objects are its first revision.
pub(super) fn begin_histories(scratch: &mut Scratch) {
    let names = scratch.objects().filter_map(|own| own.stack().map(str::to_owned));
    for name in BTreeSet::from_iter(names) {
        if scratch.stack(&name).is_none() && scratch.has_stack(&name) {
            let mut stack = scratch.stack_or_new(&name);
            stack.history.extend(stack_history::found(scratch, &name));
            scratch.put(Object::Stack(Arc::new(stack)));
        }
    }
}

/// Counts each secret and config as created separately, unless the state shows that a deploy has made it. So no prune removes the only
/// copy of a value. The next deploy takes over those that it declares.
pub(super) fn keep_undeclared_files(scratch: &mut Scratch) {
    edit_stacks(scratch, |state, stack| {
        let deploys = stack.history.iter().filter(|r| r.origin.cause == DEPLOY);
        let deployed = BTreeSet::from_iter(deploys.flat_map(|r| &r.changed));
        let parts = state.release(&stack.name).map_or(&[][..], |own| &own.parts);
        let is_declared = |file: &Object| {
            deployed.contains(&file.key())
                || parts.iter().any(|name| name == file.name())
                || (file.heading()).is_some_and(|own| own.labels.contains_key(PROJECT_FILE_LABEL))
        };
        let files = state.stack_objects(&stack.name).filter(|own| {
            matches!(own.key(), Key::Secret(_) | Key::Config(_)) && !own.is_earlier() && !is_declared(own)
        });
        let kept =
            Vec::from_iter((files.map(|file| file.key())).filter(|key| !stack.manual_files.contains(key)));
        let mut stack = stack.clone();
        stack.pruned.retain(|key| !kept.contains(key));
        stack.manual_files.extend(kept);
        Some(stack)
    });
}

/// Counts the last revision without a result as a good deploy, if the services still have its versions and all of them work. Nobody knows
/// how the earlier revisions have ended.
pub(super) fn record_successes(scratch: &mut Scratch) {
    edit_stacks(scratch, |state, stack| {
        let revision = stack.history.iter().rfind(|r| stack.result(r.number).is_none())?;
        let services =
            (state.stack_objects(&stack.name).filter(|own| !own.is_one_off())).filter_map(Service::of);
        let mut record = DeployRecord {
            revision: revision.number,
            kind: RevisionKind::Deploy,
            started_at: revision.origin.at,
            awaited: services.map(|service| service.id).collect(),
            ..DeployRecord::default()
        };
        let works = record.is_open()
            && !revision.is_removed
            && present_version(state, stack).is_none_or(|present| present <= revision.number)
            && has_succeeded(state, stack, &record, state.time());
        works.then(|| {
            record.close(DeployResult::Succeeded, String::new());
            let mut stack = stack.clone();
            stack.results.push(record);
            stack.results.sort_by_key(|record| record.revision);
            stack
        })
    });
}
