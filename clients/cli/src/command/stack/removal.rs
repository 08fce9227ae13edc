//! Removes stacks, for `stack rm` and `down`.

use proto::control::RemoveStacksRequest;

use super::outcome::print_change;
use crate::client::{Client, Fail};
use crate::render;

// The option that `stack rm` and `down` share.
#[derive(clap::Args, Default)]
pub(crate) struct PurgeArgs {
    /// Forget the stack and its secrets at once, so that `rswarm stack rollback` cannot bring it back; the stack of a branch, or one that expires, also loses its volumes
    #[arg(long)]
    pub(crate) purge: bool,
}

/// Removes the objects of stacks. Their tasks stop in the background.
pub(super) async fn remove(client: &Client, stacks: &[String], args: &PurgeArgs) -> Result<(), Fail> {
    let request = RemoveStacksRequest {
        namespaces: stacks.to_vec(),
        purge: args.purge,
        ..RemoveStacksRequest::default()
    };
    send(client, request).await
}

/// Sends the request, and prints its changes and warnings.
pub(crate) async fn send(client: &Client, request: RemoveStacksRequest) -> Result<(), Fail> {
    let reply = client.control().remove_stacks(request).await?.into_inner();
    reply.changes.iter().for_each(print_change);
    for warning in &reply.warnings {
        render::warn(warning);
    }
    Ok(())
}
