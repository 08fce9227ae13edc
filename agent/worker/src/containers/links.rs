//! Links to other containers (`--link NAME:ALIAS`): a container finds them under these names, and by environment variables.

use std::collections::BTreeSet;
use std::net::IpAddr;
use std::sync::Arc;

use model::spec::Protocol;
use proto::host as w;

use super::networks::DEFAULT_NETWORK;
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

/// Checks the links of a new container, and returns warnings for its creator.
pub(super) fn check(
    host: &HostContainers,
    config: &w::ContainerConfig,
) -> Result<Vec<String>, ContainerError> {
    let mut warnings = Vec::new();
    for (name, alias) in of(config).iter().map(|link| parts(link)) {
        match host.find(name) {
            // The docker command takes "not found" for a missing image, and would pull it.
            Err(error) if is_in_default_network(config) => {
                return Err(ContainerError::Invalid(format!("could not get container for {name}: {error}")));
            }
            Err(_) if name != alias => warnings.push(format!(
                "The linked container {name} does not exist. Start it before this one, or the name {alias} is unknown."
            )),
            Ok(_) | Err(_) => {}
        }
    }
    Ok(warnings)
}

/// Returns those links of a request to join a network that the container does not have yet.
///
/// # Errors
/// The container runs, and a new link has an alias: aliases are in the hosts file, which is written at the start.
pub(super) fn additional(
    config: &w::ContainerConfig,
    mut links: Vec<String>,
    is_running: bool,
) -> Result<Vec<String>, ContainerError> {
    links.retain(|link| !of(config).contains(link));
    match links
        .iter()
        .map(|link| parts(link))
        .find(|(name, alias)| name != alias)
    {
        Some((name, alias)) if is_running => Err(ContainerError::Invalid(format!(
            "the link {name}:{alias} cannot be added to the running container {}: stop it first, or give {name} the network alias {alias}",
            config.name
        ))),
        Some(_) | None => Ok(links),
    }
}

/// Adds the addresses of linked containers to a container that starts: to its hosts file and, as Docker does it only in the default network,
/// to its environment variables.
pub(super) fn add(
    host: &HostContainers,
    config: &w::ContainerConfig,
    own: &mut Described,
) -> Result<(), ContainerError> {
    let links = of(config);
    if links.is_empty() {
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
            // The network answers for the name of the other container as soon as that one runs.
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
