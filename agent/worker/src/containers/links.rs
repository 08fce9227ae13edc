//! Links to other containers (`--link NAME:ALIAS`): a container finds them under these names, and by environment variables.

use std::collections::BTreeSet;
use std::net::IpAddr;
use std::sync::Arc;

use model::spec::Protocol;
use proto::host as w;

use super::networks::DEFAULT_NETWORK;
use super::place::{Place, place};
use super::{ContainerError, HostContainers};
use crate::exposed_ports::all_ports;
use crate::tasks::Described;
use crate::tasks::container_config::env;

/// Variables that every container has, so those of a linked one say nothing.
const OF_ALL: [&str; 2] = ["HOME", "PATH"];

fn of(config: &w::ContainerConfig) -> &[String] {
    config.options.as_ref().map_or(&[], |o| o.links.as_slice())
}

/// The name of the other container in a link, and its alias.
fn parts(link: &str) -> (&str, &str) {
    link.split_once(':').unwrap_or((link, link))
}

/// As in Docker, linked containers must exist and run only in the default network.
fn is_in_default_network(config: &w::ContainerConfig) -> bool {
    matches!(config.network_mode.as_str(), "" | "default" | DEFAULT_NETWORK)
}

/// Checks the links of a new container.
pub(super) fn check(host: &HostContainers, config: &w::ContainerConfig) -> Result<(), ContainerError> {
    if is_in_default_network(config) {
        for (name, _) in of(config).iter().map(|link| parts(link)) {
            // The docker command takes "not found" for a missing image, and would pull it.
            host.find(name).map_err(|error| {
                ContainerError::Invalid(format!("could not get container for {name}: {error}"))
            })?;
        }
    }
    Ok(())
}

/// Returns those links of a request to join a network that the container does not have yet.
pub(super) fn additional(config: &w::ContainerConfig, mut links: Vec<String>) -> Vec<String> {
    links.retain(|link| !of(config).contains(link));
    links
}

/// The linked names with their aliases. The name server knows only the short form of an ID.
pub(super) fn for_dns(host: &HostContainers, config: &w::ContainerConfig) -> Vec<(String, String)> {
    let links = of(config).iter().map(|link| parts(link));
    links
        .map(|(name, alias)| {
            let by_id = host.get(name).map(|other| other.config().name.clone());
            (by_id.unwrap_or_else(|| name.to_owned()), alias.to_owned())
        })
        .collect()
}

/// Adds the addresses of linked containers to a container that starts: to its hosts file and, as Docker does it only in the default network,
/// to its environment variables. In other networks the name server answers, and a line of the file would hide a new address.
pub(super) fn add(
    host: &HostContainers,
    config: &w::ContainerConfig,
    own: &mut Described,
) -> Result<(), ContainerError> {
    let links = of(config);
    if links.is_empty() || (!is_in_default_network(config) && matches!(place(config)?, Place::Own(_))) {
        return Ok(());
    }
    let image_of = |config: &w::ContainerConfig| {
        let image = host.tasks.images.store.without_layers(&config.image_id);
        image.map_err(|error| {
            ContainerError::Internal(format!(
                "cannot read the image of {} for a link: {}",
                config.name,
                causes::chain(error)
            ))
        })
    };
    let of_own_image: BTreeSet<String> = image_of(config)?
        .config
        .env
        .iter()
        .filter_map(|variable| Some(variable.split_once('=')?.0.to_owned()))
        .collect();
    let spec = Arc::make_mut(&mut own.spec);
    for link in links {
        let (name, alias) = parts(link);
        let other = host.find(name).ok();
        let address =
            (other.as_ref()).and_then(|other| Some(host.networks.addresses(&other.id).first()?.address));
        let (Some(other), Some(address)) = (other, address) else {
            if is_in_default_network(config) {
                return Err(ContainerError::Conflict(format!(
                    "Cannot link to a non running container: {name} AS {alias}"
                )));
            }
            if name != alias {
                tracing::warn!(
                    container = config.name,
                    link,
                    "the linked container does not run, so its alias stays unknown until a restart"
                );
            }
            continue;
        };
        spec.container.hosts.push((alias.to_owned(), address.to_string()));
        if is_in_default_network(config) {
            let linked = other.config();
            let image = image_of(&linked)?;
            let own = linked.task.as_ref().and_then(|t| t.container.as_ref());
            let environment = env(own.map_or(&[], |c| c.env.as_slice()), &image.config.env);
            let ports = all_ports(Some(&image), &linked);
            let mut variables = variables(&config.name, alias, address, &ports, &environment);
            let name = |variable: &str| variable.split('=').next().unwrap_or_default().to_owned();
            variables.retain(|variable| !of_own_image.contains(&name(variable)));
            // Those of the container itself come later, so they win.
            spec.container.env.splice(0..0, variables);
        }
    }
    Ok(())
}

/// The environment variables about a linked container, with the names that Docker gives them. `ports` are those that it exposes, in order.
fn variables(
    own: &str,
    alias: &str,
    address: IpAddr,
    ports: &[(Protocol, u16)],
    environment: &[String],
) -> Vec<String> {
    let prefix = alias.replace('-', "_").to_uppercase();
    let mut all = vec![format!("{prefix}_NAME=/{own}/{alias}")];
    for (at, (protocol, port)) in ports.iter().enumerate() {
        let word = protocol.as_str();
        let url = format!("{word}://{address}:{port}");
        if at == 0 {
            all.push(format!("{prefix}_PORT={url}"));
        }
        let name = format!("{prefix}_PORT_{port}_{}", word.to_uppercase());
        all.extend([
            format!("{name}={url}"),
            format!("{name}_ADDR={address}"),
            format!("{name}_PORT={port}"),
            format!("{name}_PROTO={word}"),
        ]);
    }
    let other = environment.iter().filter_map(|variable| variable.split_once('='));
    let other = other.filter(|(name, _)| !OF_ALL.contains(name));
    all.extend(other.map(|(name, value)| format!("{prefix}_ENV_{name}={value}")));
    all
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_linked_container_is_described_by_variables() {
        let ports = [(Protocol::Tcp, 80), (Protocol::Udp, 53)];
        let environment = ["PATH=/bin", "MODE=a=b", "ALONE"].map(str::to_owned);
        let found = variables("web", "my-db", [172, 17, 0, 2].into(), &ports, &environment);
        let wanted = [
            "MY_DB_NAME=/web/my-db",
            "MY_DB_PORT=tcp://172.17.0.2:80",
            "MY_DB_PORT_80_TCP=tcp://172.17.0.2:80",
            "MY_DB_PORT_80_TCP_ADDR=172.17.0.2",
            "MY_DB_PORT_80_TCP_PORT=80",
            "MY_DB_PORT_80_TCP_PROTO=tcp",
            "MY_DB_PORT_53_UDP=udp://172.17.0.2:53",
            "MY_DB_PORT_53_UDP_ADDR=172.17.0.2",
            "MY_DB_PORT_53_UDP_PORT=53",
            "MY_DB_PORT_53_UDP_PROTO=udp",
            "MY_DB_ENV_MODE=a=b",
        ];
        assert_eq!(found, wanted);
    }
}
