//! The networks of the cluster that a worker shows: those of the containers that the caller sees there. No manager is asked.

use proto::host::{HostNetwork, HostNetworkMember, ListContainersRequest, ListHostNetworksRequest};

use crate::daemon::Daemon;
use crate::error::ApiError;

/// Returns these networks; none on a host that is no worker.
pub(super) async fn list(daemon: &Daemon) -> Result<Vec<HostNetwork>, ApiError> {
    if !daemon.info().await.is_ok_and(|info| info.active && !info.manager) {
        return Ok(Vec::new());
    }
    let request = ListHostNetworksRequest::default();
    let known = daemon.host().list_host_networks(request).await?.into_inner();
    let request = ListContainersRequest::default();
    let reply = daemon.host().list_containers(request).await?.into_inner();
    let endpoints = reply.containers.iter().flat_map(|container| &container.endpoints);
    let joined: Vec<&str> = endpoints.map(|endpoint| endpoint.network.as_str()).collect();
    Ok(in_use(known.of_cluster, &joined))
}

/// Keeps the networks with these IDs.
fn in_use(mut networks: Vec<HostNetwork>, joined: &[&str]) -> Vec<HostNetwork> {
    networks.retain(|network| joined.contains(&network.id.as_str()));
    for network in &mut networks {
        // The filter `dangling` looks for a member.
        network.members.push(HostNetworkMember::default());
        network.spec.get_or_insert_default().driver = "overlay".into();
    }
    networks
}

/// Finds one of them by its name, or by the beginning of its ID if no other begins like this.
pub(super) async fn find(daemon: &Daemon, reference: &str) -> Result<Option<HostNetwork>, ApiError> {
    let mut all = list(daemon).await?;
    if let Some(named) = all.iter().position(|n| select::networks::name(n) == reference) {
        return Ok(Some(all.swap_remove(named)));
    }
    all.retain(|n| n.id.starts_with(reference));
    Ok(all.pop().filter(|_| all.is_empty()))
}

#[cfg(test)]
mod tests {
    use proto::types::NetworkSpec;

    use super::*;
    use crate::networks::local;

    #[test]
    fn a_worker_shows_the_settings_of_the_networks_of_its_containers() {
        let network = |id: &str| HostNetwork {
            id: id.into(),
            spec: Some(NetworkSpec {
                labels: [("owner".to_owned(), "ann".to_owned())].into(),
                attachable: true,
                internal: true,
                ingress: true,
                ..NetworkSpec::default()
            }),
            ..HostNetwork::default()
        };
        let found = in_use(vec![network("a"), network("b")], &["b"]);
        assert_eq!(found.len(), 1);
        let shown = local::shown(&found[0]);
        assert_eq!(shown["Id"], "b");
        assert_eq!(shown["Scope"], "swarm");
        assert_eq!(shown["Labels"]["owner"], "ann");
        for flag in ["Attachable", "Internal", "Ingress"] {
            assert_eq!(shown[flag].as_bool(), Some(true), "{flag}");
        }
    }
}
