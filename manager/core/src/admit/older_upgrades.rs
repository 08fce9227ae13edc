//! Only for upgrades that were left unfinished below feature level 8, which stores no passed hooks.

use std::sync::Arc;

use model::job::RunState;
use model::object::{Object, ObjectKind, Service, Stack};

use super::hook_jobs::last_run;
use crate::stacks;
use crate::state::{Scratch, State};

/// Lets the old workloads wait for no hook that had completed before the unfinished upgrade of their stack.
pub(super) fn pass_hooks(scratch: &mut Scratch) {
    let state: &State = scratch;
    let changed = Vec::from_iter(state.stacks().filter_map(|stack| with_passed_hooks(state, stack)));
    for stack in changed {
        scratch.put(Object::Stack(Arc::new(stack)));
    }
}

fn with_passed_hooks(state: &State, stack: &Stack) -> Option<Stack> {
    let release = state.release(&stack.name).filter(|own| own.is_unfinished)?;
    let is_finished = |number: u64| stack.release_at(number).is_none_or(|own| !own.is_unfinished);
    let finished = stack.history.iter().rfind(|r| is_finished(r.number))?;
    let objects = stacks::objects_at(state, stack, finished.number);
    let passed = objects.into_values().filter_map(Service::of).filter(|job| {
        release.deploy_hooks.contains(&job.spec.name) && last_run(job) == Some(RunState::Completed)
    });
    Some(Stack {
        passed_hooks: passed.map(|job| job.spec.name.clone()).collect(),
        ..stack.clone()
    })
}
