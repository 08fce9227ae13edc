//! Keeps a stack that others reach in existence: it is deployed before them, and removed after them.

use std::collections::BTreeSet;

use model::object::Object;
use model::spec::{StackSpec, reached_network};

use super::{Refusal, RefusalKind};
use crate::state::{Kind, State, stack_of_service};

/// Refuses a stack that reaches one that is not deployed.
pub(super) fn check_deploy(state: &State, stack: &StackSpec) -> Result<(), Refusal> {
    for other in stack.services.iter().flat_map(|spec| &spec.discovery.reach) {
        let (own, network) = (&stack.namespace, reached_network(other));
        if state.named(Kind::Network, &network).is_none() {
            return Err(Refusal::new(
                RefusalKind::NotFound,
                format!(
                    "stack {own} cannot reach stack {other:.80}, because there is no network {network:.90}: deploy that stack first, or correct --reach. `rswarm stack ls` lists the stacks"
                ),
            ));
        }
    }
    Ok(())
}

/// Refuses the removal of a network through which services that stay in `after` reach its stack.
pub(super) fn check_removal(after: &State, object: &Object) -> Result<(), Refusal> {
    let Object::Network(network) = object else {
        return Ok(());
    };
    let (mut users, mut reached) = (BTreeSet::new(), None);
    for service in after.services() {
        if let Some(stack) = service.spec.discovery.reached_through(&network.spec.name) {
            users.insert(stack_of_service(service).unwrap_or(&service.spec.name));
            reached = Some(stack);
        }
    }
    let Some(stack) = reached else { return Ok(()) };
    let users = Vec::from_iter(users).join(", ");
    Err(Refusal::new(
        RefusalKind::InUse,
        format!(
            "stack {stack} was not removed, because these stacks reach it: {users:.1000}. Remove them first, or deploy them with another --reach; --reach= means none"
        ),
    ))
}
