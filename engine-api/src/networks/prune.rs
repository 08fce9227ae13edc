//! `POST /networks/prune`.

use std::sync::Arc;

use axum::http::StatusCode;
use axum::{Extension, Json};
use model::object::{Network, Object};
use proto::control::Filter;
use proto::host::{HostNetwork, ListContainersRequest};
use proto::types::Kind;
use serde_json::{Value, json};

use super::{local, remove_from_host};
use crate::daemon::Daemon;
use crate::error::ApiError;
use crate::http::request::Params;
use crate::http::uninterrupted::uninterrupted;
use crate::prune_filters::PruneFilters;
use client::time;

/// Whether a prune removes a network of this host.
fn is_unused(network: &HostNetwork, filters: &PruneFilters) -> bool {
    let labels = network.spec.as_ref().map(|spec| &spec.labels);
    !local::is_predefined(network)
        && network.members.is_empty()
        && labels.is_some_and(|labels| filters.matches(labels, network.created_at_ms))
}

/// Whether a network was removed. It stays if someone has begun to use it in the meantime.
fn was_removed(result: Result<(), ApiError>) -> Result<bool, ApiError> {
    let kept = [StatusCode::NOT_FOUND, StatusCode::CONFLICT, StatusCode::FORBIDDEN];
    match result {
        Ok(()) => Ok(true),
        Err(error) if kept.contains(&error.status) => Ok(false),
        Err(error) => Err(error),
    }
}

/// `POST /networks/prune`: removes the networks of this host and of the cluster that nothing uses.
pub(super) async fn prune(
    Extension(daemon): Extension<Daemon>,
    params: Params,
) -> Result<Json<Value>, ApiError> {
    let filters = PruneFilters::read(params.filters()?, &["until", "label", "label!"], time::now())?;
    uninterrupted(async move {
        let mut removed = Vec::new();
        for network in local::all(&daemon)
            .await?
            .iter()
            .filter(|n| is_unused(n, &filters))
        {
            if was_removed(remove_from_host(daemon.clone(), network.id.clone()).await)? {
                removed.push(local::name(network).to_owned());
            }
        }
        for network in unused_in_cluster(&daemon).await? {
            if !network.spec.ingress
                && filters.matches(&network.spec.labels, network.meta.created_at.0)
                && was_removed(daemon.remove(Kind::Network, network.id.to_string(), false).await)?
            {
                removed.push(network.spec.name.clone());
            }
        }
        Ok(Json(json!({"NetworksDeleted": removed})))
    })
    .await
}

/// Returns the networks of the cluster that neither a service nor a container of this host uses; none if this host is no manager.
async fn unused_in_cluster(daemon: &Daemon) -> Result<Vec<Arc<Network>>, ApiError> {
    let filter = Filter {
        key: "dangling".into(),
        value: "true".into(),
    };
    let objects = match daemon.list(Kind::Network, vec![filter]).await {
        Ok(objects) => objects,
        Err(error) if error.status == StatusCode::SERVICE_UNAVAILABLE => return Ok(Vec::new()),
        Err(error) => return Err(error),
    };
    let request = ListContainersRequest { all: true };
    let containers = daemon
        .host()
        .list_containers(request)
        .await?
        .into_inner()
        .containers;
    let endpoints = containers.iter().flat_map(|container| &container.endpoints);
    let mut unused = Vec::new();
    for object in objects {
        if let Object::Network(network) = object.try_into()? {
            unused.push(network);
        }
    }
    unused.retain(|network| {
        let id = network.id.to_string();
        endpoints.clone().all(|endpoint| endpoint.network != id)
    });
    Ok(unused)
}

#[cfg(test)]
mod tests {
    use super::*;
    use proto::host::HostNetworkMember;
    use proto::types::NetworkSpec;

    #[test]
    fn used_and_predefined_networks_stay() {
        for (name, members, expected) in [("shop", 0, true), ("shop", 1, false), ("bridge", 0, false)] {
            let network = HostNetwork {
                spec: Some(NetworkSpec {
                    name: name.into(),
                    ..NetworkSpec::default()
                }),
                members: vec![HostNetworkMember::default(); members],
                ..HostNetwork::default()
            };
            assert_eq!(
                is_unused(&network, &PruneFilters::default()),
                expected,
                "{name} {members}"
            );
        }
    }
}
