//! Converts the parts of assignments that the proxy and the network policy of a node need.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use model::assignment as m;
use model::spec::{Protocol, SocketPort, TaskPort};

use super::socket_ports::{port_numbers, socket_ports};
use super::table::{self, Field};
use super::{WireError, need, parse, small};
use crate::dispatch as w;

checked_messages! {
    a: m::ServiceAccess, w::ServiceAccess, in "services.access" {
        routes, is_asleep, canary_weight, serves_other_routes, port_check, handovers, has_waiting_successor, is_guest,
        awaits_login_port, is_stopped, prepared, name_vips, container_stems, copy_renewal, metadata_addresses, lacks_precedence
    }
    write {
        moved_ports: a.moved_ports.keys().flat_map(|task| w::MovedPort::of(a, *task)).collect(),
        login_ports: a.login_ports.iter().map(Into::into).collect(),
        discovery: (!a.discovery.is_empty()).then(|| (&a.discovery).into()),
        authorities: a.authorities.clone(),
        new_authorities: a.new_authorities.clone(),
        unfit_ports: a.unfit_ports.keys().filter_map(|task| w::UnfitPorts::of(a, *task)).collect(),
        declared_ports: port_numbers(&a.declared_ports, Protocol::Tcp),
        declared_udp_ports: port_numbers(&a.declared_ports, Protocol::Udp),
        open_ports: a.open_ports.iter().map(|(task, ports)| w::EarlyPorts { task: task.to_string(), ports: ports.iter().map(Into::into).collect() }).collect(),
        closed_ports: a.closed_ports.keys().filter_map(|task| w::ClosedPorts::of(a, *task)).collect(),
        allow_from: a.allow_from.as_ref().map(|ids| crate::types::AllowFrom { services: ids.to_wire() }),
        canaries: a.canaries.iter().map(ToString::to_string).collect(),
        exposed_ports: a.exposed_ports.iter().map(|(task, port)| (task.to_string(), (*port).into())).collect()
    }
    read {
        moved_ports: moved_ports(a.moved_ports)?,
        login_ports: a.login_ports.into_iter().map(TaskPort::try_from).collect::<Result<_, _>>()?,
        discovery: a.discovery.unwrap_or_default().try_into()?,
        authorities: a.authorities,
        new_authorities: a.new_authorities,
        unfit_ports: a.unfit_ports.into_iter().map(unfit_ports).collect::<Result<_, _>>()?,
        declared_ports: socket_ports(&a.declared_ports, &a.declared_udp_ports, "services.access.declared_ports")?,
        open_ports: a.open_ports.into_iter().map(open_ports).collect::<Result<_, _>>()?,
        closed_ports: a.closed_ports.iter().map(closed_ports).collect::<Result<_, _>>()?,
        allow_from: a.allow_from.map(|ids| Field::from_wire(ids.services, "services.access.allow_from")).transpose()?,
        canaries: a.canaries.iter().map(|task| parse(task, "services.access.canaries")).collect::<Result<_, _>>()?,
        exposed_ports: a.exposed_ports.into_iter().map(exposed_port).collect::<Result<_, _>>()?
    };

    b: m::BalancerAssignment, w::BalancerAssignment, in "ingress.balancer" { settings, lacks_keys }
    write { drained: b.drained.iter().map(ToString::to_string).collect() }
    read { drained: b.drained.iter().map(|node| parse(node, "ingress.balancer.drained")).collect::<Result<_, _>>()? };
}

messages! {
    c: m::Challenge, w::Challenge { token, key_authorization; kind: is_tls_alpn };
    c: m::PortCheck, w::PortCheck { needed, first_revision };
}

enums! {
    m::NeededPorts, w::NeededPorts { Nothing: Nothing, One: One, All: All }
}

checked_messages! {
    f: m::FloatingAssignment, w::FloatingAssignment, in "ingress.floating" { address, driver, version, key, candidates, trial };
    c: m::FloatingCandidate, w::FloatingCandidate, in "ingress.floating.candidates" { node, hostname, address, is_away };
}

flags! {
    m::ChallengeKind { false: Http, true: TlsAlpn }
}

impl w::MovedPort {
    /// The moved ports of one task.
    pub(crate) fn of(access: &m::ServiceAccess, task: model::TaskId) -> Vec<Self> {
        let moved = access.moved_ports.get(&task).into_iter().flatten();
        let entries = moved.map(|(of_routes, of_task)| Self {
            task: task.to_string(),
            of_routes: Some(of_routes.into()),
            of_task: Some(of_task.into()),
        });
        entries.collect()
    }
}

impl w::UnfitPorts {
    /// The entry of one task, if it has one.
    pub(crate) fn of(access: &m::ServiceAccess, task: model::TaskId) -> Option<Self> {
        access.unfit_ports.get(&task).map(|ports| Self {
            task: task.to_string(),
            ports: ports.iter().map(Into::into).collect(),
        })
    }
}

impl w::ClosedPorts {
    /// The entry of one task, if it has one.
    pub(crate) fn of(access: &m::ServiceAccess, task: model::TaskId) -> Option<Self> {
        access.closed_ports.get(&task).map(|ports| Self {
            task: task.to_string(),
            ports: port_numbers(ports, Protocol::Tcp),
            udp_ports: port_numbers(ports, Protocol::Udp),
        })
    }
}

fn closed_ports(closed: &w::ClosedPorts) -> Result<(model::TaskId, BTreeSet<SocketPort>), WireError> {
    let field = "services.access.closed_ports";
    Ok((
        parse(&closed.task, field)?,
        socket_ports(&closed.ports, &closed.udp_ports, field)?,
    ))
}

fn open_ports(open: w::EarlyPorts) -> Result<(model::TaskId, BTreeSet<TaskPort>), WireError> {
    let ports = open.ports.into_iter().map(TaskPort::try_from);
    Ok((
        parse(&open.task, "services.access.open_ports")?,
        ports.collect::<Result<_, _>>()?,
    ))
}

fn unfit_ports(unfit: w::UnfitPorts) -> Result<(model::TaskId, BTreeSet<TaskPort>), WireError> {
    let ports = unfit.ports.into_iter().map(TaskPort::try_from);
    Ok((
        parse(&unfit.task, "services.access.unfit_ports")?,
        ports.collect::<Result<_, _>>()?,
    ))
}

fn moved_ports(
    all: Vec<w::MovedPort>,
) -> Result<BTreeMap<model::TaskId, BTreeMap<TaskPort, TaskPort>>, WireError> {
    let field = "services.access.moved_ports";
    let mut tasks: BTreeMap<model::TaskId, BTreeMap<TaskPort, TaskPort>> = BTreeMap::new();
    for moved in all {
        let ports = tasks.entry(parse(&moved.task, field)?).or_default();
        ports.insert(
            need(moved.of_routes, field)?.try_into()?,
            need(moved.of_task, field)?.try_into()?,
        );
    }
    Ok(tasks)
}

fn exposed_port((task, port): (String, u32)) -> Result<(model::TaskId, u16), WireError> {
    let field = "services.access.exposed_ports";
    Ok((parse(&task, field)?, small(port, field)?))
}

/// The change of what a node needs to serve routes; `None` if there is none.
pub(super) fn write(diff: &m::AssignmentDiff) -> Option<w::IngressChange> {
    let mut change = w::IngressChange {
        is_removed: diff.remove_ingress.all,
        removed_secrets: diff.remove_ingress.secrets.clone(),
        removed_certificates: diff.remove_ingress.certificates.clone(),
        ..w::IngressChange::default()
    };
    if let Some(ingress) = &diff.update.ingress {
        let trusted_proxies = ingress.trusted_proxies.to_wire();
        let balancer =
            (ingress.balancer != m::BalancerAssignment::default()).then(|| (&ingress.balancer).into());
        change.serves = Some(w::IngressSubnets {
            trusted_proxies,
            balancer,
            api_host: ingress.api_host.clone(),
        });
        let secrets = ingress.secrets.iter().map(|(name, secret)| w::NamedSecret {
            name: name.clone(),
            secret: Some((&**secret).into()),
        });
        change.floating = ingress.floating.as_deref().map(Into::into);
        change.secrets = secrets.collect();
        let certificates = (ingress.certificates.iter()).map(|(host, served)| w::ServedCertificate {
            host: host.clone(),
            chain: served.chain.clone(),
            key: served.key.clone(),
            challenge: served.challenge.as_ref().map(Into::into),
        });
        change.certificates = certificates.collect();
    }
    (change != w::IngressChange::default()).then_some(change)
}

/// Adds the change in one frame to `diff`.
pub(super) fn read(change: w::IngressChange, diff: &mut m::AssignmentDiff) -> Result<(), WireError> {
    diff.remove_ingress = m::IngressRemoval {
        all: change.is_removed,
        secrets: change.removed_secrets,
        certificates: change.removed_certificates,
    };
    let Some(serves) = change.serves else {
        return Ok(());
    };
    let mut ingress = m::IngressAssignment {
        trusted_proxies: Field::from_wire(serves.trusted_proxies, "ingress.trusted_proxies")?,
        api_host: serves.api_host,
        balancer: serves
            .balancer
            .map(m::BalancerAssignment::try_from)
            .transpose()?
            .unwrap_or_default(),
        ..m::IngressAssignment::default()
    };
    if let Some(floating) = change.floating {
        ingress.floating = Some(Arc::new(floating.try_into()?));
    }
    for named in change.secrets {
        let secret = need(named.secret, "ingress.secrets.secret")?.try_into()?;
        ingress.secrets.insert(named.name, Arc::new(secret));
    }
    for wire in change.certificates {
        let served = m::ServedCertificate {
            chain: wire.chain,
            key: wire.key,
            challenge: wire.challenge.map(table::read),
        };
        ingress.certificates.insert(wire.host, Arc::new(served));
    }
    diff.update.ingress = Some(Arc::new(ingress));
    Ok(())
}
