//! Begins a deploy that takes steps.

use manager_core::access::{self, follow};
use manager_core::admit::steps;
use manager_core::{Admitted, Refusal, State};
use model::Timestamp;
use model::access::Role;
use model::spec::StackSpec;
use prost::Message;

use super::RequestOrigin;
use crate::random::RandomIds;
use crate::rpc::route_secrets;

/// Maximum size of a stored request, in bytes. With the history of its stack, it is one record of a snapshot.
const REQUEST_BYTES: usize = 5 << 20;

/// Decides the first step of a request. No hook runs for a deploy whose `whole` would be refused.
pub(super) fn begin(
    state: &State,
    origin: &RequestOrigin,
    (request, prune): (StackSpec, bool),
    whole: Admitted,
    now: Timestamp,
    ids: &mut RandomIds,
) -> Result<Admitted, Refusal> {
    let name = &request.namespace;
    if proto::types::StackSpec::from(&request).encoded_len() > REQUEST_BYTES {
        return Err(Refusal::invalid(format!(
            "stack {name} was not changed: a deploy with hooks can have at most {} MiB. Move large files into an image",
            REQUEST_BYTES >> 20
        )));
    }
    let whole = route_secrets::checked(state, whole)?;
    access::check_write(
        state,
        &whole.txn,
        &origin.narrowed(state, &origin.rights),
        Role::Deploy,
    )?;
    follow::add_consequences(state, whole.clone(), &origin.actor, false)?;
    let commit = request.source.as_ref().and_then(|source| source.commit());
    if let Some(record) = state.follow(false, name).filter(|_| commit.is_some()) {
        follow::check_services_remain(state, record, &whole.txn.actions)?;
    }
    Ok(steps::begin(state, (request, prune), whole, now, ids)?.authored(&origin.actor))
}
