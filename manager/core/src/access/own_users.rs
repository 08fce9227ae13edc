//! A policy's demand for user namespaces. Like a quota, it also holds for administrators.

use model::object::{Object, Service};
use model::policy::NO_STACK;
use model::spec::{ATTACHMENT_LABEL, ServiceSpec};

use crate::admit::{Refusal, RefusalKind, atomic};
use crate::state::{State, stack_of_service};
use crate::txn::{Action, Txn};

pub(super) fn are_demanded(state: &State, stack: Option<&str>) -> bool {
    (state.policy(stack.unwrap_or(NO_STACK))).is_some_and(|policy| policy.demands_own_users)
}

/// The connection of a single container to a network is a service too, but starts no container.
fn has_host_users(spec: &ServiceSpec) -> bool {
    !spec.task.own_users
        && !spec
            .task
            .containers()
            .any(|own| own.labels.contains_key(ATTACHMENT_LABEL))
}

/// Whether a service had the users of its node before an atomic deploy that is still undecided.
fn may_be_taken_back(state: &State, service: &Service) -> bool {
    let Some(stack) = stack_of_service(service).and_then(|name| state.stack(name)) else {
        return false;
    };
    let open = stack
        .history
        .iter()
        .filter(|revision| stack.result(revision.number).and_then(atomic::due_at).is_some());
    open.flat_map(|revision| revision.before.iter()).any(|object| {
        matches!(object, Object::Service(was) if was.spec.name == service.spec.name && !was.spec.task.own_users)
    })
}

/// Refuses a request that leaves one more service without its demanded namespace, such as a rollback.
pub(super) fn check(before: &State, txn: &Txn) -> Result<(), Refusal> {
    for action in &txn.actions {
        let Action::Put(Object::Service(new)) = action else {
            continue;
        };
        let stack = stack_of_service(new);
        if !are_demanded(before, stack) || !has_host_users(&new.spec) {
            continue;
        }
        // An unfinished rollout can always go back.
        let had_host_users = before.service(new.id).is_some_and(|old| {
            let leaving = old.previous_spec.as_ref().filter(|_| old.is_between_specs());
            !old.spec.task.own_users || leaving.is_some_and(|spec| spec.task == new.spec.task)
        });
        if !had_host_users && !may_be_taken_back(before, new) {
            return Err(refusal(before, stack, &new.spec.name));
        }
    }
    Ok(())
}

pub(super) fn refusal(state: &State, stack: Option<&str>, service: &str) -> Refusal {
    let stack = state.family(stack).unwrap_or(NO_STACK);
    Refusal::new(
        RefusalKind::Policy,
        format!(
            "E_POLICY: service {service} would run without the user namespace that the policy of stack {stack} requires: deploy the wanted version from its files, or let an administrator run `rswarm policy require {stack} --userns host`"
        ),
    )
}

/// Names the services of a stack that have no namespace yet.
pub(super) fn warnings(state: &State, stack: &str) -> Vec<String> {
    let own = state
        .services()
        .filter(|service| state.family(stack_of_service(service)).unwrap_or(NO_STACK) == stack);
    own.filter(|service| has_host_users(&service.spec))
        .map(|service| {
            let mut next = (*service.spec).clone();
            next.task.own_users = true;
            match model::check::changed_service(&next, &service.spec).first() {
                Some(problem) => format!("the next deploy will be refused: {problem}"),
                None => format!(
                    "service {} keeps the users of its node until its next deploy or change",
                    next.name
                ),
            }
        })
        .collect()
}
