//! Divides the objects of a Swarm into stacks, and finds the objects that belong to none.

use std::collections::{BTreeMap, BTreeSet};

use model::NetworkId;
use model::spec::{
    ConfigSpec, ContainerSpec, Labels, MountKind, NetworkAttachment, NetworkSpec, STACK_LABEL, SecretSpec,
    ServiceSpec, StackSpec, check_name,
};

use super::equivalence::comparable;

/// Name of the stack for services that have none. A number follows if the Swarm has a stack with this name.
const STANDALONE: &str = "standalone";

/// Objects of a Swarm. Services refer to the others by name.
#[derive(Debug, Clone, Default)]
pub struct SwarmSpecs {
    /// Services.
    pub services: Vec<ServiceSpec>,
    /// Networks, without the ingress network and the predefined ones.
    pub networks: Vec<NetworkSpec>,
    /// Secrets, without their data.
    pub secrets: Vec<SecretSpec>,
    /// Configs.
    pub configs: Vec<ConfigSpec>,
}

/// The stacks that replace a Swarm.
#[derive(Debug, Default)]
pub struct Division {
    /// The stacks by name. They have no objects in common, so they can be deployed in any order.
    pub stacks: Vec<StackSpec>,
    /// Networks, secrets and configs that must be created before the stacks. Several stacks use them, or they were made outside
    /// the stack that uses them. Unused networks are here too, because single containers may need them.
    pub external: SwarmSpecs,
    /// Secrets and configs that no service uses.
    pub unused: SwarmSpecs,
    /// Old name → new name of the services whose name lacks the prefix of a stack. The old name is an alias in each network.
    pub renamed: BTreeMap<String, String>,
}

/// The key of a service in the file of its stack.
pub(super) fn service_key<'a>(stack: &str, name: &'a str) -> &'a str {
    let key = name.strip_prefix(stack).and_then(|rest| rest.strip_prefix('_'));
    key.filter(|key| !key.is_empty()).unwrap_or(name)
}

fn stack_of(labels: &Labels) -> Option<&str> {
    let name = labels.get(STACK_LABEL)?;
    check_name("stack", name).is_ok().then_some(name)
}

/// Gives every service a stack, and every other object its stack or none.
pub fn divide(swarm: &SwarmSpecs) -> Division {
    let mut division = Division::default();
    let taken: BTreeSet<&str> = swarm
        .services
        .iter()
        .filter_map(|s| stack_of(&s.labels))
        .collect();
    let standalone = free_name(STANDALONE, |name| taken.contains(name));
    let mut names: BTreeSet<String> = swarm.services.iter().map(|s| s.name.clone()).collect();
    let mut stacks: BTreeMap<&str, StackSpec> = BTreeMap::new();
    for given in &swarm.services {
        let namespace = stack_of(&given.labels).unwrap_or(&standalone);
        let stack = stacks.entry(namespace).or_default();
        namespace.clone_into(&mut stack.namespace);
        let mut service = exported(given);
        if service.task.networks.is_empty() && !service.task.host_network {
            let name = format!("{namespace}_{}", service_key(namespace, &given.name));
            let name = free_name(&name, |name| swarm.networks.iter().any(|n| n.name == name));
            isolate(&mut service, name, stack);
        }
        if service_key(namespace, &given.name) == given.name {
            let name = free_name(&format!("{namespace}_{}", given.name), |name| {
                names.contains(name)
            });
            names.insert(name.clone());
            division.renamed.insert(given.name.clone(), name.clone());
            rename(&mut service, name, namespace);
        }
        stack.services.push(service);
    }
    division.stacks = stacks.into_values().collect();
    assign_objects(swarm, &mut division);
    division
}

/// The first of `wanted`, `wanted-2`, `wanted-3` … that is free.
fn free_name(wanted: &str, is_taken: impl Fn(&str) -> bool) -> String {
    let (mut name, mut number) = (wanted.to_owned(), 1);
    while is_taken(&name) {
        number += 1;
        name = format!("{wanted}-{number}");
    }
    name
}

/// The spec for the file. Its mounts keep their labels, which tell the volumes of the stack from external ones.
fn exported(given: &ServiceSpec) -> ServiceSpec {
    let mut service = comparable(given);
    for (own, given) in service.task.containers_mut().zip(given.task.containers()) {
        own.mounts.clone_from(&given.mounts);
    }
    service
}

/// Gives a service without networks one of its own. In the default network of its stack, other services could reach it.
fn isolate(service: &mut ServiceSpec, name: String, stack: &mut StackSpec) {
    service.task.networks.push(NetworkAttachment {
        network: NetworkId::NIL,
        name: name.clone(),
        encrypted: false,
        aliases: vec![service_key(&stack.namespace, &service.name).to_owned()],
        address: None,
        address6: None,
    });
    stack.networks.push(NetworkSpec {
        name,
        ..NetworkSpec::default()
    });
}

/// Gives a service a new name. Clients still find it by the old one, and templates still give the old one: names of volumes may
/// depend on it.
fn rename(service: &mut ServiceSpec, name: String, namespace: &str) {
    let old = std::mem::replace(&mut service.name, name);
    for joined in &mut service.task.networks {
        joined
            .aliases
            .extend([old.clone(), service_key(namespace, &service.name).to_owned()]);
        joined.aliases.sort();
        joined.aliases.dedup();
    }
    service
        .task
        .containers_mut()
        .for_each(|container| keep_name(container, &old));
}

/// Replaces the template for the name of the service by its old name.
fn keep_name(container: &mut ContainerSpec, old: &str) {
    let mut texts: Vec<&mut String> = container
        .env
        .iter_mut()
        .chain([&mut container.hostname])
        .collect();
    for mount in &mut container.mounts {
        match &mut mount.kind {
            MountKind::Volume { name, options, .. } => texts.extend(options.values_mut().chain([name])),
            MountKind::Bind { source, .. } => texts.push(source),
            MountKind::Tmpfs(_) | MountKind::Scratch { .. } => {}
        }
    }
    for text in texts {
        for template in ["{{.Service.Name}}", "{{ .Service.Name }}"] {
            *text = text.replace(template, old);
        }
    }
}

/// Where a network, secret or config goes.
enum Destination<'a> {
    Stack(&'a mut StackSpec),
    External,
    Unused,
}

/// An object stays in its stack only if no other stack uses it.
fn destination<'a>(
    stacks: &'a mut [StackSpec],
    labels: &Labels,
    uses: impl Fn(&ServiceSpec) -> bool,
) -> Destination<'a> {
    let mut users = stacks.iter_mut().filter(|stack| stack.services.iter().any(&uses));
    match (users.next(), users.next()) {
        (None, _) => Destination::Unused,
        (Some(only), None) if stack_of(labels) == Some(&only.namespace) => Destination::Stack(only),
        (Some(_), _) => Destination::External,
    }
}

fn assign_objects(swarm: &SwarmSpecs, division: &mut Division) {
    for network in &swarm.networks {
        let uses = |s: &ServiceSpec| s.task.networks.iter().any(|n| n.name == network.name);
        match destination(&mut division.stacks, &network.labels, uses) {
            Destination::Stack(stack) => &mut stack.networks,
            Destination::External | Destination::Unused => &mut division.external.networks,
        }
        .push(network.clone());
    }
    for secret in &swarm.secrets {
        let uses = |s: &ServiceSpec| {
            s.task
                .containers()
                .flat_map(|c| &c.secrets)
                .any(|r| r.name == secret.name)
        };
        match destination(&mut division.stacks, &secret.labels, uses) {
            Destination::Stack(stack) => &mut stack.secrets,
            Destination::External => &mut division.external.secrets,
            Destination::Unused => &mut division.unused.secrets,
        }
        .push(secret.clone());
    }
    for config in &swarm.configs {
        let uses = |s: &ServiceSpec| {
            s.task
                .containers()
                .flat_map(|c| &c.configs)
                .any(|r| r.name == config.name)
        };
        match destination(&mut division.stacks, &config.labels, uses) {
            Destination::Stack(stack) => &mut stack.configs,
            Destination::External => &mut division.external.configs,
            Destination::Unused => &mut division.unused.configs,
        }
        .push(config.clone());
    }
}
