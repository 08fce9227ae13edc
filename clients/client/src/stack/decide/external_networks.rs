//! Explains an external network that exists only for the single containers of one host.

use model::spec::HOST_NETWORK;

use super::view::{ClusterView, Halt, ViewQuestion, need};
use crate::stack::frontend::StackError;

/// Refuses a network that `docker network create` made without a driver. The managers do not know it, and would call it missing.
pub(super) fn check(view: &ClusterView, external: &[String]) -> Result<(), Halt> {
    for name in external {
        if ![HOST_NETWORK, "bridge", "none"].contains(&name.as_str())
            && need(view.host_networks.as_ref(), ViewQuestion::HostNetworks)?.contains(name)
            && !need(view.networks.as_ref(), ViewQuestion::Networks)?.contains(name)
        {
            return Err(StackError::Refused(format!(
                "the external network {name} is a bridge for the single containers of one host, and services need a network of the cluster: replace it with `rswarm network rm {name} && rswarm network create --attachable {name}`"
            ))
            .into());
        }
    }
    Ok(())
}
