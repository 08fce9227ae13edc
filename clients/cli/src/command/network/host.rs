//! The networks of one host (driver `bridge`), and the networks of single containers.

use std::net::{Ipv4Addr, Ipv6Addr};

use client::docker::host_subnets;
use client::project_containers::NamedService;
use model::Timestamp;
use model::spec::{NetworkAttachment, NetworkSpec};
use proto::host::{
    ConnectContainerRequest, ContainerRequest, DisconnectContainerRequest, HostNetwork, HostNetworkRequest,
    ListHostNetworksRequest,
};
use serde_json::{Value, json};
use tonic::Code;

use crate::client::{Client, Fail, RemoteHost};
use crate::{filters, render};

#[derive(clap::Args)]
pub(crate) struct ConnectArgs {
    /// Add a DNS name of the container in this network (repeatable)
    #[arg(long, value_name = "NAME")]
    alias: Vec<String>,
    /// IPv4 address of the container in this network [default: a free one]
    #[arg(long, value_name = "IP")]
    ip: Option<Ipv4Addr>,
    /// IPv6 address of the container in this network [default: a free one]
    #[arg(long, value_name = "IP")]
    ip6: Option<Ipv6Addr>,
    /// Set the priority of this network; the highest one has the default route and the published ports
    #[arg(
        long,
        value_name = "NUMBER",
        default_value_t = 0,
        allow_negative_numbers = true
    )]
    gw_priority: i64,
    /// Set an option of the container in this network, such as com.docker.network.endpoint.ifname=lan0 (repeatable)
    #[arg(long, value_name = "NAME=VALUE", value_parser = deploy::grammar::parse_driver_option)]
    driver_opt: Vec<(String, String)>,
    /// Network to join, by name or ID
    network: String,
    /// Container, by name or ID
    container: String,
}

#[derive(clap::Args)]
pub(crate) struct DisconnectArgs {
    /// Disconnect the container even if it is not running
    #[arg(long, short)]
    force: bool,
    /// Network to leave, by name or ID
    network: String,
    /// Container, by name or ID
    container: String,
}

/// Whether the cluster does not have an object, or this host cannot ask it.
pub(super) fn is_elsewhere(error: &Fail) -> bool {
    matches!(error.code, Some(Code::NotFound | Code::FailedPrecondition))
}

/// The networks of a host that match the filters.
pub(crate) async fn list(host: &mut RemoteHost, filters: &[String]) -> Result<Vec<HostNetwork>, Fail> {
    let filters = filters::read(filters)?;
    let reply = host
        .list_host_networks(ListHostNetworksRequest { filters })
        .await?;
    Ok(reply.into_inner().networks)
}

/// A row of `network ls`.
pub(super) fn row(network: &HostNetwork, no_trunc: bool) -> Value {
    let spec = network.spec.clone().unwrap_or_default();
    json!({
        "ID": network.id, "Shown": render::short(&network.id, no_trunc), "Name": spec.name, "Driver": spec.driver, "Scope": "local",
        "IPv4": true, "IPv6": spec.ipv6, "Internal": spec.internal, "Labels": spec.labels, "CreatedAt": Timestamp(network.created_at_ms).rfc3339(),
    })
}

/// A network of this host as `inspect` shows it. `None` if there is no such network.
pub(crate) async fn inspect(client: &Client, reference: &str) -> Result<Option<Value>, Fail> {
    let all = list(&mut client.host(), &[]).await?;
    let is_wanted = |n: &&HostNetwork| {
        let name = n.spec.as_ref().map(|s| s.name.as_str());
        name == Some(reference) || n.id == reference
    };
    let beginning = |n: &&HostNetwork| !reference.is_empty() && n.id.starts_with(reference);
    let Some(network) = all.iter().find(is_wanted).or_else(|| all.iter().find(beginning)) else {
        return Ok(None);
    };
    let spec = network.spec.clone().unwrap_or_default();
    let members = network.members.iter().map(|m| {
        let member = json!({"Name": m.name, "IPv4Address": m.address, "IPv6Address": m.address6});
        (m.container.clone(), member)
    });
    Ok(Some(json!({
        "Name": spec.name, "Id": network.id, "Created": Timestamp(network.created_at_ms).rfc3339(), "Scope": "local", "Driver": spec.driver,
        "EnableIPv6": spec.ipv6, "IPAM": {"Driver": "default", "Config": host_subnets(network)}, "Internal": spec.internal, "Options": spec.options,
        "Labels": spec.labels, "Containers": members.collect::<serde_json::Map<_, _>>(),
    })))
}

pub(super) async fn create(client: &Client, spec: &NetworkSpec) -> Result<String, Fail> {
    let spec = proto::types::NetworkSpec::from(spec);
    let created = client.host().create_host_network(spec).await?;
    Ok(created.into_inner().id)
}

pub(super) async fn remove(client: &Client, reference: &str) -> Result<(), Fail> {
    let request = HostNetworkRequest {
        network: reference.to_owned(),
    };
    client.host().remove_host_network(request).await?;
    Ok(())
}

/// The service for which the name of a container stands. A single container of this host comes first.
async fn service_of(client: &Client, name: &str) -> Result<Option<NamedService>, Fail> {
    let request = ContainerRequest {
        container: name.into(),
    };
    let own = match client.host().find_container(request).await {
        Ok(found) => Some(found.into_inner()),
        Err(status) if status.code() == Code::NotFound => None,
        Err(_) => return Ok(None),
    };
    Ok(NamedService::of(&client.with_errors(), name, own.as_ref()).await?)
}

pub(super) async fn connect(client: &Client, args: ConnectArgs) -> Result<(), Fail> {
    let network = NetworkAttachment {
        network: model::NetworkId::NIL,
        name: args.network,
        encrypted: false,
        aliases: args.alias,
        address: args.ip,
        address6: args.ip6,
    };
    let request = ConnectContainerRequest {
        container: args.container,
        network: Some(proto::types::NetworkAttachment {
            gw_priority: args.gw_priority,
            driver_options: args.driver_opt.into_iter().collect(),
            ..(&network).into()
        }),
        ..ConnectContainerRequest::default()
    };
    if let Some(named) = service_of(client, &request.container).await?
        && let Some(warnings) = named.connect(&client.with_errors(), &request).await?
    {
        warnings.iter().for_each(|text| render::warn(text));
        return Ok(());
    }
    client.host().connect_container(request).await?;
    Ok(())
}

pub(super) async fn disconnect(client: &Client, args: DisconnectArgs) -> Result<(), Fail> {
    let request = DisconnectContainerRequest {
        container: args.container,
        network: args.network,
        force: args.force,
    };
    if let Some(named) = service_of(client, &request.container).await?
        && let Some(warnings) = named.disconnect(&client.with_errors(), &request.network).await?
    {
        warnings.iter().for_each(|text| render::warn(text));
        return Ok(());
    }
    client.host().disconnect_container(request).await?;
    Ok(())
}
