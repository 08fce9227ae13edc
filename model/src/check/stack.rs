//! Checks all objects of a stack, and the conflicts between them.

use std::collections::BTreeMap;

use super::endpoint::{fixed_addresses, published};
use super::{KnownNetwork, Problems, RouteClaims, SpecPart, SpecProblem};
use crate::spec::{HOST_NETWORK, NetworkSpec, PortSpec, ServiceSpec, StackSpec};

/// Maximum size of the secrets and configs of one deploy, in bytes. An entry of the Raft log holds no more.
const DATA_MAX: usize = 31 << 20;

/// The object of a stack that has a problem, with its name in the cluster.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum StackObject<'a> {
    /// A service.
    Service(&'a str),
    /// A network, also an external one.
    Network(&'a str),
    /// A secret.
    Secret(&'a str),
    /// A config.
    Config(&'a str),
}

/// The problems for which every cluster refuses a stack. The name of the stack, and the number and sizes of its services,
/// are not checked.
pub fn stack(stack: &StackSpec) -> Vec<(StackObject<'_>, SpecProblem)> {
    let mut all: Vec<(StackObject<'_>, SpecProblem)> = Vec::new();
    let mut add =
        |object, found: Vec<SpecProblem>| all.extend(found.into_iter().map(|problem| (object, problem)));
    let networks: BTreeMap<&str, &NetworkSpec> =
        stack.networks.iter().map(|n| (n.name.as_str(), n)).collect();
    let (mut holders, mut routes) = (Holders::default(), RouteClaims::default());
    for spec in &stack.services {
        let object = StackObject::Service(&spec.name);
        add(object, super::reserved_label(spec));
        // The limit of the size depends on the stored spec, which only the manager knows.
        add(object, super::service::service_within(spec, usize::MAX));
        let found = super::endpoint(spec, |attachment| {
            networks
                .get(attachment.name.as_str())
                .map(|network| KnownNetwork {
                    ipv6: network.ipv6,
                    subnets: &network.subnets,
                })
        });
        add(object, found);
        add(object, holders.claim(spec));
        add(object, routes.claim(Some(&stack.namespace), spec));
    }
    let with_subnets: Vec<_> = stack.networks.iter().filter(|n| !n.subnets.is_empty()).collect();
    for spec in &stack.networks {
        add(StackObject::Network(&spec.name), super::network(spec));
    }
    for (i, spec) in with_subnets.iter().enumerate() {
        add(
            StackObject::Network(&spec.name),
            overlaps(spec, &with_subnets[..i]),
        );
    }
    for name in stack
        .external_networks
        .iter()
        .filter(|name| *name != HOST_NETWORK)
    {
        add(
            StackObject::Network(name),
            Vec::from_iter(super::predefined_network(name)),
        );
    }
    for spec in &stack.secrets {
        add(StackObject::Secret(&spec.name), super::file(spec));
    }
    for spec in &stack.configs {
        add(StackObject::Config(&spec.name), super::file(spec));
    }
    all.extend(excess_data(stack));
    all
}

/// The problem of the first secret or config that does not fit into the deploy.
fn excess_data(stack: &StackSpec) -> Option<(StackObject<'_>, SpecProblem)> {
    let secrets = stack
        .secrets
        .iter()
        .map(|s| (StackObject::Secret(&s.name), s.data.len()));
    let configs = stack
        .configs
        .iter()
        .map(|c| (StackObject::Config(&c.name), c.data.len()));
    let mut sum = 0;
    let (object, _) = secrets.chain(configs).find(|(_, bytes)| {
        sum += bytes;
        sum > DATA_MAX
    })?;
    let mut out = Problems::of("stack", &stack.namespace);
    out.add(SpecPart::Data, format!(
        "the secrets and configs of the stack have more than {} MiB together: put large files into an image or a volume",
        DATA_MAX >> 20
    ));
    Some((object, out.all.pop()?))
}

/// The ports and fixed addresses that the services of a stack have claimed.
#[derive(Default)]
struct Holders<'a> {
    ports: BTreeMap<u16, Vec<(&'a ServiceSpec, &'a PortSpec)>>,
    addresses: BTreeMap<(&'a str, std::net::IpAddr), &'a str>,
}

impl<'a> Holders<'a> {
    fn claim(&mut self, spec: &'a ServiceSpec) -> Vec<SpecProblem> {
        let mut out = Problems::of("service", &spec.name);
        for port in published(spec).filter(|port| port.published != 0) {
            let holders = self.ports.entry(port.published).or_default();
            let clashes = |other: &&(&ServiceSpec, &PortSpec)| {
                other.0.name != spec.name && super::ports_clash(**other, (spec, port))
            };
            match holders.iter().find(clashes) {
                Some((holder, _)) => out.add_entry(
                    SpecPart::Ports,
                    port.published,
                    format!(
                        "port {}/{} is already published by service {}: choose another port",
                        port.published,
                        port.protocol.as_str(),
                        holder.name
                    ),
                ),
                None => holders.push((spec, port)),
            }
        }
        for attachment in &spec.task.networks {
            let network = attachment.name.as_str();
            for address in fixed_addresses(attachment) {
                let holder = *self.addresses.entry((network, address)).or_insert(&spec.name);
                if holder != spec.name {
                    out.add_entry(SpecPart::Networks, network, format!(
                        "address {address} of network {network} is held by service {holder}: choose another address"
                    ));
                }
            }
        }
        out.all
    }
}

fn overlaps(spec: &NetworkSpec, earlier: &[&NetworkSpec]) -> Vec<SpecProblem> {
    let mut out = Problems::of("network", &spec.name);
    for subnet in &spec.subnets {
        let has_it =
            |n: &&&NetworkSpec| n.name != spec.name && n.subnets.iter().any(|s| super::overlap(s, subnet));
        if let Some(other) = earlier.iter().find(has_it) {
            let message = format!(
                "{subnet} overlaps with network {}: choose another subnet",
                other.name
            );
            out.add_entry(SpecPart::Subnets, subnet, message);
        }
    }
    out.all
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::spec::{PublishMode, ServiceMode};

    fn service(name: &str, mode: ServiceMode, port: PublishMode) -> ServiceSpec {
        let mut spec = ServiceSpec {
            name: name.into(),
            mode,
            ..ServiceSpec::default()
        };
        spec.task.container.image = "x".into();
        spec.endpoint.ports.push(PortSpec {
            target: 80,
            published: 80,
            mode: port,
            name: String::new(),
            protocol: Default::default(),
            host_ip: String::new(),
            proxy: false,
        });
        spec
    }

    #[test]
    fn two_services_share_a_port_only_if_they_can_use_different_nodes() {
        use PublishMode::{Host, Ingress};
        let (one, global) = (ServiceMode::default, || ServiceMode::Global);
        for (first, second, clash) in [
            ((one(), Ingress), (one(), Ingress), true),
            ((one(), Host), (one(), Ingress), true),
            ((one(), Host), (global(), Host), false),
            ((global(), Host), (global(), Host), true),
        ] {
            let spec = StackSpec {
                services: vec![service("a", first.0, first.1), service("b", second.0, second.1)],
                ..StackSpec::default()
            };
            let found: Vec<_> = stack(&spec)
                .into_iter()
                .map(|(object, p)| (object, p.part))
                .collect();
            let wanted = clash.then_some((StackObject::Service("b"), SpecPart::Ports));
            assert_eq!(found, Vec::from_iter(wanted), "{:?}", (first.1, second.1));
        }
    }

    #[test]
    fn the_size_of_a_service_is_left_to_the_manager() {
        let mut large = service("a", ServiceMode::Global, PublishMode::Host);
        large.labels = (0..500).map(|i| (format!("l{i}"), "x".repeat(10_000))).collect();
        assert_eq!(super::super::service(&large).len(), 1);
        assert!(super::super::changed_service(&large, &large).is_empty());
        let spec = StackSpec {
            services: vec![large],
            ..StackSpec::default()
        };
        assert!(stack(&spec).is_empty());
    }

    #[test]
    fn the_problems_of_one_object_are_bounded() {
        let mut spec = service("a", ServiceMode::Global, PublishMode::Host);
        spec.task.container.env = vec!["=x".into(); 2 * super::super::PROBLEMS_MAX];
        assert_eq!(super::super::service(&spec).len(), super::super::PROBLEMS_MAX);
    }
}
