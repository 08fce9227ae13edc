//! Computes the endpoint of a service: its published ports with their numbers, and its virtual addresses.

use std::net::IpAddr;
use std::sync::Arc;

use model::ServiceId;
use model::check::{self, KnownNetwork, SpecProblem};
use model::object::{Endpoint, NameVip, Node, Service};
use model::spec::{Family, PortSpec, Protocol, PublishMode, STACK_LABEL, ServiceSpec};

use super::address::{Search, free_address};
use super::port::free_port;
use super::{VipError, no_free_address, vips};
use crate::network::host_ports;
use crate::state::{Scratch, State};

/// The reason why a service cannot get the ports and addresses that its spec requests.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub(crate) enum EndpointError {
    #[error(transparent)]
    Invalid(SpecProblem),
    #[error(
        "service {service}: the cluster has no free port from 30000 to 32767: choose the published port yourself"
    )]
    NoPort { service: String },
    #[error(
        "E_PORT_IN_USE: service {service}: port {port}/{} is already published by service {holder}: {way_out}",
        protocol.as_str()
    )]
    Taken {
        service: String,
        port: u16,
        protocol: Protocol,
        holder: String,
        way_out: &'static str,
    },
    #[error(
        "E_PORT_IN_USE: service {service}: port {port}/tcp is used by the rswarm daemon of node {node}: choose another port"
    )]
    Listens {
        service: String,
        port: u16,
        node: String,
    },
    #[error(
        "E_PORT_IN_USE: service {service}: port {port}/udp is the data path port of the cluster: choose another port"
    )]
    DataPath { service: String, port: u16 },
    #[error(
        "E_PORT_IN_USE: service {service}: port {port}/{} is in use on node {node} by {program}: choose another port, or stop that program",
        protocol.as_str()
    )]
    InUse {
        service: String,
        port: u16,
        protocol: Protocol,
        node: String,
        program: String,
    },
    #[error(
        "service {service}: network {network} has {}: remove tasks, or add a subnet (rswarm network update --subnet-add)",
        no_free_address(*family)
    )]
    NoAddress {
        service: String,
        network: String,
        family: Family,
    },
    #[error(
        "service {service}: address {address} of network {network} is held by {holder}: choose another address"
    )]
    AddressTaken {
        service: String,
        network: String,
        address: IpAddr,
        holder: String,
    },
}

/// The other service that already publishes a port on the same nodes: on all nodes, or on each node if both services
/// are global.
fn holder<'a>(
    state: &'a State,
    spec: &ServiceSpec,
    id: ServiceId,
    port: &PortSpec,
) -> Option<&'a Arc<Service>> {
    if port.published == 0 {
        return None;
    }
    let clash = |other: &Service, p: &PortSpec| check::ports_clash((&other.spec, p), (spec, port));
    // During a rollout, tasks with the old spec still hold their host ports.
    let by_tasks = |s: &Service| {
        let mut tasks = state
            .tasks_of_service(s.id)
            .filter(|t| !t.status.state.is_terminal());
        // The spec does not show the numbers if each task gets its own port.
        let each = || s.endpoint.ports.iter().any(|p| p.published == 0);
        (s.is_between_specs() || each()) && tasks.any(|t| t.host_ports.iter().any(|p| clash(s, p)))
    };
    let keeps = |s: &Service| s.id != id && s.holds_ports() && !s.is_ended_one_off();
    port_rivals(state, spec, port)
        .into_iter()
        .find(|s| keeps(s))
        .or_else(|| state.services().find(|s| by_tasks(s) && keeps(s)))
}

/// Whether two specs are those of a service and of its job of `compose run`, or of two such jobs.
fn are_related(one: &ServiceSpec, other: &ServiceSpec) -> bool {
    let [one, other] = [one, other].map(|spec| {
        (
            spec.labels.get(STACK_LABEL),
            spec.one_off_of().unwrap_or(&spec.name),
        )
    });
    one == other
}

/// Whether nodes publish a port of a service. The tasks of a stopped one can finish their requests, unless the port is taken.
pub(crate) fn is_published(state: &State, service: &Service, port: &PortSpec) -> bool {
    let is_ending = || {
        state
            .tasks_of_service(service.id)
            .any(|t| t.has_started() && !t.status.state.is_terminal())
    };
    !service.is_ended_one_off()
        && (service.holds_ports()
            || (is_ending() && holder(state, &service.spec, service.id, port).is_none()))
}

/// The other services that cannot run while `spec` publishes `port`.
pub(crate) fn port_rivals<'a>(
    state: &'a State,
    spec: &ServiceSpec,
    port: &PortSpec,
) -> Vec<&'a Arc<Service>> {
    let is_rival = |other: &&Arc<Service>| {
        let clashes = |p: &PortSpec| check::ports_clash((&other.spec, p), (spec, port));
        port.published != 0 && other.spec.name != spec.name && other.endpoint.ports.iter().any(clashes)
    };
    state.services_at_port(port.published).filter(is_rival).collect()
}

/// Checks that a service which starts can have its ports again. Programs count only where it ran, so that no other host keeps it stopped.
pub(crate) fn check_ports_free(state: &State, service: &Service) -> Result<(), EndpointError> {
    for port in &service.endpoint.ports {
        if let Some(user) = holder(state, &service.spec, service.id, port) {
            return Err(taken(state, &service.spec, port, user, true));
        }
        if port.mode == PublishMode::Ingress
            && !service.holds_ports()
            && let Some(last) = state
                .tasks_of_service(service.id)
                .max_by_key(|t| t.meta.created_at)
            && let Some(node) = last.node.and_then(|id| state.node(id))
            && !node.status.is_silent()
            && let Some(used) = host_ports::in_use(node, port)
        {
            return Err(EndpointError::InUse {
                service: service.spec.name.clone(),
                port: port.published,
                protocol: port.protocol,
                node: node.description.hostname.clone(),
                program: host_ports::name(used),
            });
        }
    }
    Ok(())
}

/// The error for a port that `holder` has. Only a service that `takes_turns` with it gets the advice to stop it while it runs.
fn taken(
    state: &State,
    spec: &ServiceSpec,
    port: &PortSpec,
    holder: &Service,
    takes_turns: bool,
) -> EndpointError {
    let mut tasks = state.tasks_of_service(holder.id).peekable();
    let has_exited = tasks.peek().is_some() && tasks.all(|t| t.status.state.is_terminal());
    let stop_frees = holder.spec.labels.contains_key(STACK_LABEL);
    EndpointError::Taken {
        service: spec.name.clone(),
        port: port.published,
        protocol: port.protocol,
        holder: holder.spec.name.clone(),
        way_out: if has_exited && stop_frees {
            "it has exited, but keeps its ports until `rswarm compose stop SERVICE` in its project. Run that, or choose another port"
        } else if takes_turns {
            "stop it first, or choose another port"
        } else {
            "choose another port"
        },
    }
}

/// Checks that the nodes do not need a port themselves: for the rswarm daemon, or for the networks between them.
fn check_not_of_cluster(state: &State, spec: &ServiceSpec, wanted: &PortSpec) -> Result<(), EndpointError> {
    let port = wanted.published;
    if wanted.protocol == Protocol::Udp && state.data_path_port() == Some(port) {
        return Err(EndpointError::DataPath {
            service: spec.name.clone(),
            port,
        });
    }
    let is_for_users = state.api().is_some_and(|api| api.port == port);
    let listens = |n: &&Arc<Node>| {
        n.description.at().is_some_and(|at| at.port() == port)
            || (is_for_users && n.spec.role == model::object::NodeRole::Manager)
    };
    match state
        .nodes()
        .find(listens)
        .filter(|_| wanted.protocol == Protocol::Tcp)
    {
        Some(node) => Err(EndpointError::Listens {
            service: spec.name.clone(),
            port,
            node: node.description.hostname.clone(),
        }),
        None => Ok(()),
    }
}

/// Checks that no program of any node uses a port that is to be published on all nodes. Ports that the service already
/// publishes are not checked again. Host ports are not checked here, because the scheduler avoids nodes where they are
/// in use.
pub(crate) fn check_unused(state: &State, spec: &ServiceSpec, have: &Endpoint) -> Result<(), EndpointError> {
    let all = spec
        .endpoint
        .ports
        .iter()
        .filter(|p| p.mode == PublishMode::Ingress);
    for port in all {
        let covers = |p: &PortSpec| p.mode == port.mode && p.collides(port);
        if have.ports.iter().any(covers) {
            continue;
        }
        if let Some((node, used)) = host_ports::holder(state, port) {
            return Err(EndpointError::InUse {
                service: spec.name.clone(),
                port: port.published,
                protocol: port.protocol,
                node: node.description.hostname.clone(),
                program: host_ports::name(used),
            });
        }
    }
    Ok(())
}

/// Computes the published ports and virtual addresses of a service. The service keeps the ports and addresses that it
/// has in `have`. Port numbers that the user requests are assigned before those that the cluster chooses.
pub(crate) fn endpoint(
    state: &Scratch,
    spec: &ServiceSpec,
    id: ServiceId,
    have: &Endpoint,
) -> Result<Endpoint, EndpointError> {
    let service = || spec.name.clone();
    let mut ports = spec.endpoint.ports.clone();
    let problems = check::endpoint(spec, |attachment| {
        state.network(attachment.network).map(|network| KnownNetwork {
            ipv6: network.spec.ipv6,
            subnets: &network.subnets,
        })
    });
    if let Some(problem) = problems.into_iter().next() {
        return Err(EndpointError::Invalid(problem));
    }
    // A stopped service is checked at its start.
    let holds_ports = state.service(id).is_none_or(|own| own.holds_ports());
    for port in &ports {
        check_not_of_cluster(state, spec, port)?;
        if holds_ports && let Some(holder) = holder(state, spec, id, port) {
            return Err(taken(state, spec, port, holder, are_related(spec, &holder.spec)));
        }
    }
    for at in 0..ports.len() {
        // Each task gets its own host port when it gets a node.
        if ports[at].published != 0 || ports[at].mode == PublishMode::Host {
            continue;
        }
        let moved = state
            .service(id)
            .and_then(|old| spec.moved_target(&old.spec, &ports[at]));
        let (target, protocol) = (ports[at].target, ports[at].protocol);
        let used = |p: &PortSpec| p.protocol == protocol && p.published != 0;
        let taken: Vec<u16> = ports.iter().filter(|p| used(p)).map(|p| p.published).collect();
        let kept = have.ports.iter().find(|p| {
            let same = (p.target == target || Some(p.target) == moved)
                && p.protocol == protocol
                && p.mode == PublishMode::Ingress;
            same && !taken.contains(&p.published)
        });
        ports[at].published = match kept {
            Some(p) => p.published,
            None => free_port(state, protocol, &taken)
                .ok_or_else(|| EndpointError::NoPort { service: service() })?,
        };
    }
    let vips = vips(state, spec, &have.vips, id.0).map_err(|e| match e {
        VipError::Full { network, family } => EndpointError::NoAddress {
            service: service(),
            network,
            family,
        },
        VipError::Taken {
            network,
            address,
            holder,
        } => EndpointError::AddressTaken {
            service: service(),
            network,
            address,
            holder,
        },
    })?;
    let mut endpoint = Endpoint {
        ports,
        vips,
        name_vips: Vec::new(),
    };
    for name in spec.discovery.names.iter().filter(|name| name.own_address) {
        add_name_vips(state, spec, &name.name, have, &mut endpoint)?;
    }
    Ok(endpoint)
}

/// Gives a name its virtual addresses. It keeps those that it has in `have`.
fn add_name_vips(
    state: &Scratch,
    spec: &ServiceSpec,
    name: &str,
    have: &Endpoint,
    endpoint: &mut Endpoint,
) -> Result<(), EndpointError> {
    // Programs write these addresses to their volumes. So a name that returns looks first at the same place of the subnet.
    let seed = name.bytes().fold(0_u128, |sum, byte| {
        sum.wrapping_add(byte.into()).wrapping_mul(131)
    });
    for network in spec.task.networks.iter().filter_map(|n| state.network(n.network)) {
        for &family in network.spec.families() {
            let mut promised = state.fixed_addresses.clone();
            promised.extend(endpoint.addresses().map(|(_, address)| address));
            let ip = have
                .name_vips
                .iter()
                .find(|vip| vip.name == name && vip.network == network.id && Family::of(vip.ip) == family)
                .map(|vip| vip.ip)
                .or_else(|| free_address(state, network, family, Search::Anywhere(seed), &promised))
                .ok_or_else(|| EndpointError::NoAddress {
                    service: spec.name.clone(),
                    network: network.spec.name.clone(),
                    family,
                })?;
            endpoint.name_vips.push(NameVip {
                name: name.to_owned(),
                network: network.id,
                ip,
            });
        }
    }
    Ok(())
}
