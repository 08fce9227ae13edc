//! Keeps the stored steps of a deploy in line with the other changes of its stack.

use std::sync::Arc;

use model::object::{DeployResult, DeployStage, Object, Service, Stack};

use super::deploy_records::replacement;
use super::{Scratch, State, stack_of_service};
use crate::txn::Change;

impl State {
    /// Whether a service is a hook, which only deploys and rollbacks run.
    pub(crate) fn is_hook(&self, service: &Service) -> bool {
        let name = &service.spec.name;
        service.spec.mode.is_job()
            && stack_of_service(service)
                .and_then(|stack| self.release(stack))
                .is_some_and(|own| own.deploy_hooks.contains(name) || own.rollback_hooks.contains(name))
    }

    /// Whether a service is a hook that has completed for the present workloads, whatever its last run does.
    pub(crate) fn is_passed_hook(&self, service: &Service) -> bool {
        service.spec.mode.is_job()
            && stack_of_service(service)
                .and_then(|stack| self.stack(stack))
                .is_some_and(|stack| stack.passed_hooks.contains(&service.spec.name))
    }
}

/// Whether a stack has the steps of a deploy that has not failed.
pub(super) fn are_running(stack: &Stack) -> bool {
    stack.steps.is_some()
        && stack
            .results
            .last()
            .is_some_and(|r| r.result != DeployResult::Failed)
}

/// Whether a stack has steps that outlast `changes`, because these replace no service. Then the steps take over each scaling.
pub(super) fn absorb(stack: &mut Stack, changes: &[Change]) -> bool {
    let Some(steps) = &mut stack.steps else {
        return false;
    };
    // A hook that is scaled to 0 completes without its work.
    let cuts_hook = |change: &Change| {
        matches!((&change.before, &change.after), (Some(Object::Service(was)), Some(Object::Service(is)))
            if was.spec.mode != is.spec.mode && steps.begun.contains(&is.spec.name))
    };
    if changes
        .iter()
        .any(|change| replacement(change).is_some() || cuts_hook(change))
    {
        return false;
    }
    for change in changes {
        if let (Some(Object::Service(was)), Some(Object::Service(is))) = (&change.before, &change.after)
            && was.spec.mode != is.spec.mode
            && !is.spec.mode.is_job()
        {
            let wanted = &mut Arc::make_mut(steps).request.services;
            if let Some(spec) = wanted.iter_mut().find(|spec| spec.name == is.spec.name) {
                spec.mode = is.spec.mode.clone();
            }
        }
    }
    true
}

/// Forgets the steps of a deploy that has ended, and marks each deploy that has lost its steps.
pub(super) fn settle(stack: &mut Stack) {
    let last = stack.results.last();
    let owner = last
        .filter(|r| stack.steps.is_some() && r.is_open() && r.stage.has_steps())
        .map(|r| r.revision);
    if owner.is_none() {
        stack.steps = None;
    }
    for record in &mut stack.results {
        if record.stage.has_steps() && Some(record.revision) != owner {
            record.stage = DeployStage::Dropped;
        }
    }
}

/// Ends the deploy of a stack, if it has steps left.
pub(crate) fn end(scratch: &mut Scratch, name: &str, result: DeployResult, why: &str) {
    let Some(known) = scratch.stack(name).filter(|stack| stack.steps.is_some()) else {
        return;
    };
    let mut stack = (**known).clone();
    stack.steps = None;
    if let Some(record) = stack.results.last_mut() {
        record.close(result, format!("its workloads were not changed, because {why}"));
    }
    scratch.put(Object::Stack(Arc::new(stack)));
}
