//! The further names under which Compose lets services reach each other: `container_name`, `hostname` and `links`.

use std::collections::BTreeMap;

use model::compose_names::{CONTAINER_NAME_LABEL, joined_name_label};
use model::spec::{NetworkAttachment, ServiceSpec};

use super::context::StackContext;
use crate::compose::{ComposeService, Keyed};
use crate::node::Positioned;

/// Adds the names as aliases, and labels the joined services. The specs have the order of the services.
pub(super) fn add(specs: &mut [ServiceSpec], stack: &mut StackContext<'_>) {
    let services = &stack.file.services;
    let mut containers = BTreeMap::new();
    for (service, spec) in services.iter().zip(&mut *specs) {
        let name = service.container_name.as_ref();
        if let Some(name) = name
            && let Some(other) = containers.insert(&name.value, &service.key)
        {
            let path = format!("services.{}.container_name", service.key);
            let message = format!("the service {other} has this name too: change one of them");
            stack.report.problem(name.at, &path, message);
        }
        spec.labels
            .extend(name.map(|name| (CONTAINER_NAME_LABEL.to_owned(), name.value.clone())));
        for sidecar in service.former_services() {
            let called = sidecar
                .container_name
                .as_ref()
                .map_or(&sidecar.key, |name| &name.value);
            if let Some(own) = spec
                .task
                .companions
                .iter_mut()
                .find(|own| own.name == sidecar.key)
            {
                own.join_as(called);
                if sidecar.container_name.is_some() && *called == sidecar.key {
                    spec.labels.insert(joined_name_label(called), called.clone());
                }
            }
        }
        let hostname = Some(&service.hostname).filter(|name| !name.is_empty() && !name.contains("{{"));
        let is_member =
            |joined: &&mut NetworkAttachment| service.discovery.reached_through(&joined.name).is_none();
        for joined in spec.task.networks.iter_mut().filter(is_member) {
            (name.map(|name| &name.value).into_iter().chain(hostname)).for_each(|name| alias(joined, name));
            for sidecar in service.former_services() {
                alias(joined, &sidecar.key);
                sidecar
                    .container_name
                    .iter()
                    .for_each(|name| alias(joined, &name.value));
            }
        }
    }
    if services.iter().all(|service| service.links.is_empty()) {
        return;
    }
    let mut owners = Owners::new();
    for (place, spec) in specs.iter().enumerate() {
        for joined in &spec.task.networks {
            owners.extend(
                joined
                    .aliases
                    .iter()
                    .map(|name| ((joined.name.clone(), name.clone()), place)),
            );
        }
    }
    for (place, service) in services.iter().enumerate() {
        for (i, entry) in service.links.iter().enumerate() {
            if let Err(why) = link(entry, place, services, specs, &mut owners) {
                let path = format!("services.{}.links[{i}]", service.key);
                stack.report.problem(entry.at, &path, why);
            }
        }
    }
}

/// The place of the service that has a name in a network, by network and name.
type Owners = BTreeMap<(String, String), usize>;

fn alias(joined: &mut NetworkAttachment, name: &str) {
    if !joined.aliases.iter().any(|known| known == name) {
        joined.aliases.push(name.to_owned());
    }
}

/// Gives the service of `SERVICE[:ALIAS]` its alias in the networks that it shares with the service at `from`.
fn link(
    entry: &Positioned<String>,
    from: usize,
    services: &Keyed<ComposeService>,
    specs: &mut [ServiceSpec],
    owners: &mut Owners,
) -> Result<(), String> {
    let (key, name) = entry
        .value
        .split_once(':')
        .unwrap_or((&entry.value, &entry.value));
    let to = services
        .place(key)
        .ok_or_else(|| format!("undefined service \"{key}\""))?;
    let own: Vec<String> = specs[from].task.networks.iter().map(|n| n.name.clone()).collect();
    if own.is_empty() {
        return Err(format!(
            "a service with network_mode cannot reach {key} by name: remove network_mode"
        ));
    }
    let task = &mut specs[to].task;
    let mut sidecar = task
        .companions
        .iter_mut()
        .find(|other| other.is_joined() && other.name == key);
    for joined in task.networks.iter_mut().filter(|n| own.contains(&n.name)) {
        if joined.aliases.iter().any(|known| known == name) {
            continue;
        }
        let owner = *owners.entry((joined.name.clone(), name.to_owned())).or_insert(to);
        if owner != to {
            let other = &services[owner].key;
            return Err(format!(
                "{name} is a name of the service {other} too, and a name holds for the whole network: choose another alias"
            ));
        }
        alias(joined, name);
        if let Some(sidecar) = &mut sidecar {
            sidecar.join_as(name);
        }
    }
    Ok(())
}
