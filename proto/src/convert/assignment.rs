//! Converts assignments of nodes: a complete set or a difference becomes one message, and each received frame becomes a
//! difference.

use std::sync::Arc;

use model::assignment as m;
use model::object::Key;
use model::spec::Protocol;

use super::table::{Field, read};
use super::{WireError, all, parse, wire};
use crate::dispatch as w;

checked_messages! {
    s: m::ServiceEndpoints, w::ServiceEndpoints, in "services" {
        id, name, stack, networks, ports, backends, others, encrypted, gone;
        is_single: single, mode: dnsrr
    }
    write { access: (s.access != m::ServiceAccess::default()).then(|| (&s.access).into()) }
    read { access: s.access.unwrap_or_default().try_into()? };
    n: m::ServiceNetwork, w::ServiceNetwork, in "services.networks" { network, aliases }
    write {
        vip: n.vips.first().copied().to_wire(),
        more_vips: n.vips.iter().skip(1).map(ToString::to_string).collect()
    }
    read {
        vips: (Some(&n.vip).filter(|vip| !vip.is_empty()).into_iter())
            .chain(&n.more_vips)
            .map(|vip| parse(vip, "services.networks.vip"))
            .collect::<Result<_, _>>()?
    };
    b: m::Backend, w::Backend, in "services.backends" { task, node, name, hostname, addresses, earlier, is_early };
    p: m::EarlierPort, w::EarlierPort, in "services.backends.earlier" { published, target, is_virtual }
    write { udp: p.protocol == Protocol::Udp, address: p.address.to_wire() }
    read { protocol: if p.udp { Protocol::Udp } else { Protocol::Tcp }, address: p.address.parse().ok() };
}

/// Converts a difference to one message. The sender splits a large message into frames.
impl From<&m::AssignmentDiff> for w::AssignmentsMessage {
    fn from(d: &m::AssignmentDiff) -> Self {
        let keys = (d.remove_tasks.iter().map(|id| Key::Task(*id)))
            .chain(d.remove_networks.iter().map(|id| Key::Network(*id)))
            .chain(d.remove_secrets.iter().map(|id| Key::Secret(*id)))
            .chain(d.remove_configs.iter().map(|id| Key::Config(*id)))
            .chain(d.remove_services.iter().map(|id| Key::Service(*id)));
        Self {
            tasks: wire(d.update.tasks.values().map(|x| &**x)),
            networks: wire(d.update.networks.values().map(|x| &**x)),
            secrets: wire(d.update.secrets.values().map(|x| &**x)),
            configs: wire(d.update.configs.values().map(|x| &**x)),
            services: wire(d.update.services.values().map(|x| &**x)),
            removed: wire(keys),
            peers: (d.update.peers.iter())
                .map(|(node, peer)| crate::types::Peer {
                    node_id: node.to_string(),
                    address: peer.address.clone(),
                    tunnel_key: peer.key.to_wire(),
                    answers: peer.answers,
                    // A node of 0.8 probes a narrow path only with this.
                    answers_narrow: true,
                    data_path_port: peer.data_path_port.to_wire(),
                })
                .collect(),
            removed_peers: d.remove_peers.iter().map(ToString::to_string).collect(),
            held: d.update.held.iter().map(ToString::to_string).collect(),
            released: d.release.iter().map(ToString::to_string).collect(),
            ingress: super::ingress::write(d),
            ..Self::default()
        }
    }
}

/// Converts one frame. The fields `full` and `more` tell the receiver whether the frame is part of a complete set.
impl TryFrom<w::AssignmentsMessage> for m::AssignmentDiff {
    type Error = WireError;
    fn try_from(f: w::AssignmentsMessage) -> Result<Self, WireError> {
        let mut diff = Self::default();
        for t in all::<_, model::object::Task>(f.tasks)? {
            diff.update.tasks.insert(t.id, Arc::new(t));
        }
        for n in all::<_, model::object::Network>(f.networks)? {
            diff.update.networks.insert(n.id, Arc::new(n));
        }
        for s in all::<_, model::object::Secret>(f.secrets)? {
            diff.update.secrets.insert(s.id, Arc::new(s));
        }
        for c in all::<_, model::object::Config>(f.configs)? {
            diff.update.configs.insert(c.id, Arc::new(c));
        }
        for s in all::<_, m::ServiceEndpoints>(f.services)? {
            diff.update.services.insert(s.id, Arc::new(s));
        }
        for peer in f.peers {
            let node = parse(&peer.node_id, "peers.node_id")?;
            let peer = m::Peer {
                key: read(peer.tunnel_key),
                address: peer.address,
                answers: peer.answers,
                data_path_port: Field::from_wire(peer.data_path_port, "peers.data_path_port")?,
            };
            Arc::make_mut(&mut diff.update.peers).insert(node, peer);
        }
        for node in f.removed_peers {
            diff.remove_peers.push(parse(&node, "removed_peers")?);
        }
        if let Some(change) = f.ingress {
            super::ingress::read(change, &mut diff)?;
        }
        for task in f.held {
            diff.update.held.insert(parse(&task, "held")?);
        }
        for task in f.released {
            diff.release.push(parse(&task, "released")?);
        }
        for key in f.removed {
            match Key::try_from(key)? {
                Key::Task(id) => diff.remove_tasks.push(id),
                Key::Network(id) => diff.remove_networks.push(id),
                Key::Secret(id) => diff.remove_secrets.push(id),
                Key::Config(id) => diff.remove_configs.push(id),
                Key::Service(id) => diff.remove_services.push(id),
                Key::Cluster
                | Key::Node(_)
                | Key::Volume(_)
                | Key::Stack(_)
                | Key::Certificate(_)
                | Key::Issuers(_)
                | Key::Access(_) => {
                    return Err(WireError {
                        field: "removed",
                        problem: "names a node, a volume, a stack or the cluster".into(),
                    });
                }
            }
        }
        Ok(diff)
    }
}
