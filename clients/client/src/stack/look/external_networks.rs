//! Explains an external network that exists only for the single containers of one host.

use model::spec::HOST_NETWORK;
use proto::host::ListHostNetworksRequest;

use crate::calls::{CallError, Client};
use crate::stack::frontend::StackError;

/// Refuses a network that `docker network create` made without a driver. The managers do not know it, and would call it missing.
pub(crate) async fn check<E>(client: &Client<E>, external: &[String]) -> Result<(), E>
where
    E: CallError + From<StackError>,
{
    if external.is_empty() {
        return Ok(());
    }
    // A user who may not see these networks gets the refusal of the manager.
    let listed = client
        .host()
        .list_host_networks(ListHostNetworksRequest::default())
        .await;
    let of_host = listed
        .map(|reply| reply.into_inner().networks)
        .unwrap_or_default();
    for name in external {
        let is_of_host = ![HOST_NETWORK, "bridge", "none"].contains(&name.as_str())
            && of_host
                .iter()
                .any(|network| select::networks::name(network) == name);
        if is_of_host && client.networks(&[]).await?.iter().all(|n| n.spec.name != *name) {
            return Err(StackError::Refused(format!(
                "the external network {name} is a bridge for the single containers of one host, and services need a network of the cluster: replace it with `rswarm network rm {name} && rswarm network create --attachable {name}`"
            ))
            .into());
        }
    }
    Ok(())
}
