//! Objects of the cluster in the JSON form of the Docker Engine API: their specs from [`crate::spec`], and their state, which no request
//! contains. The commands of rswarm show them with all defaults; the API leaves out what was not set.

use std::net::IpAddr;
use std::sync::Arc;

use base64::prelude::{BASE64_STANDARD, Engine as _};
use model::job::JobStatus;
use model::object::{
    Availability, Cluster, Config, Meta, Network, Node, NodeRole, NodeState, PortInUse, Secret, Service,
    SlotKey, Task,
};
use model::spec::{Amounts, PortSpec, ServiceSpec};
use model::{NetworkId, Timestamp};
use proto::types::ManagerStatus;
use serde_json::{Value, json};

use crate::spec::endpoint::{self, shown_ports};
use crate::spec::form::to_json;
use crate::spec::resources::shown_generic;
use crate::spec::{self, file};

pub use crate::spec::network::{gateway, host_subnets};
pub use crate::spec::rollout::{failure_action, leave_out_defaults, order};

/// Adds fields with long values to an object. `json!` would copy these values.
pub fn with<'a>(mut object: Value, fields: impl IntoIterator<Item = (&'a str, Value)>) -> Value {
    for (name, value) in fields {
        object[name] = value;
    }
    object
}

/// Fields that only rswarm has, and that show null if they have no value. An update with null removes the value, and an update without
/// the field keeps it.
const NULL_IF_EMPTY: [&str; 9] = [
    "Address",
    "Address6",
    "AllowFrom",
    "Autoscale",
    "CanaryWeight",
    "Probe",
    "Readiness",
    "Schedule",
    "SwapBytes",
];

/// Leaves out the fields of Docker that have no value, as Docker does. Some clients fail at a null.
fn without_nulls(mut json: Value) -> Value {
    fn clean(json: &mut Value) {
        match json {
            Value::Object(fields) => {
                fields.retain(|name, value| !value.is_null() || NULL_IF_EMPTY.contains(&name.as_str()));
                fields.values_mut().for_each(clean);
            }
            Value::Array(items) => items.iter_mut().for_each(clean),
            Value::Null | Value::Bool(_) | Value::Number(_) | Value::String(_) => {}
        }
    }
    clean(&mut json);
    json
}

/// Adds the fields that all objects of the cluster have.
pub(crate) fn object(id: String, meta: Meta, own: Value) -> Value {
    let common = [
        ("ID", id.into()),
        ("Version", json!({"Index": meta.version})),
        ("CreatedAt", meta.created_at.rfc3339().into()),
        ("UpdatedAt", meta.updated_at.rfc3339().into()),
    ];
    with(own, common)
}

/// Formats an address with its prefix length, as Docker does; without the length if the network was removed.
fn in_subnet(networks: &[Arc<Network>], id: NetworkId, address: IpAddr) -> String {
    let network = networks.iter().find(|n| n.id == id);
    let subnet = network.and_then(|n| n.subnets.iter().find(|s| s.contains(&address)));
    subnet.map_or_else(
        || address.to_string(),
        |s| format!("{address}/{}", s.prefix_len()),
    )
}

/// The spec of a service.
pub fn spec(s: &ServiceSpec) -> Value {
    without_nulls(to_json(&spec::service::shown(s)))
}

/// As in Docker, both specs are equal after an update that changed nothing. Updaters such as Shepherd compare them.
pub(crate) fn previous_spec(s: &Service) -> Option<&ServiceSpec> {
    if s.repeated_version == s.spec_version {
        Some(&*s.spec)
    } else {
        s.previous_spec.as_deref()
    }
}

/// A service. Its virtual addresses have the prefix lengths of these networks.
pub fn service(s: &Service, networks: &[Arc<Network>]) -> Value {
    let previous = previous_spec(s).map(spec);
    let shown = json!({
        "UpdateStatus": s.update.as_ref().map(|u| json!({
            "State": u.state.as_str(), "StartedAt": u.started_at.rfc3339(),
            "CompletedAt": u.completed_at.map(Timestamp::rfc3339), "Message": u.message,
        })),
        "Scaled": s.scaled.as_ref().map(|s| json!({
            "At": s.at.rfc3339(), "From": s.from, "To": s.to, "Why": s.why,
        })),
        "Stopped": s.is_stopped.then_some(true),
        "Asleep": s.is_asleep.then_some(true),
        "JobStatus": s.job.as_ref().map(|status| job(status, s.next_run())),
        "Endpoint": {
            "Spec": endpoint::shown(&s.spec.endpoint),
            "Ports": shown_ports(&s.endpoint.ports),
            "VirtualIPs": s.endpoint.vips.iter().map(|(n, a)| json!({"NetworkID": n.to_string(), "Addr": in_subnet(networks, *n, *a)})).collect::<Vec<_>>(),
        },
    });
    with(
        object(s.id.to_string(), s.meta, without_nulls(shown)),
        [("Spec", spec(&s.spec))]
            .into_iter()
            .chain(previous.map(|previous| ("PreviousSpec", previous))),
    )
}

/// Returns the status of a job as the field `JobStatus` of the Docker API, with the recent runs of the job.
fn job(job: &JobStatus, next_run: Option<Timestamp>) -> Value {
    let when = |at: Option<Timestamp>| at.map(Timestamp::rfc3339);
    json!({
        "JobIteration": {"Index": job.iteration},
        "LastExecution": when(job.runs.last().map(|r| r.started_at)),
        "NextExecution": when(next_run),
        "Missed": job.missed,
        "Runs": job.runs.iter().map(|r| json!({
            "Run": r.iteration, "State": r.state.as_str(), "DueAt": when(r.due_at), "StartedAt": when(Some(r.started_at)),
            "EndedAt": when(r.ended_at), "Completed": r.completed, "Failed": r.failed,
        })).collect::<Vec<_>>(),
    })
}

/// The published ports of a service or task in one line, as the lists of Docker show them.
pub fn ports<'a>(list: impl IntoIterator<Item = &'a PortSpec>) -> String {
    let one = |p: &PortSpec| {
        let ip = if p.host_ip.is_empty() { "*" } else { &p.host_ip };
        let target = format!("{}/{}", p.target, p.protocol.as_str());
        // The published port is 0 if each task gets its own. The list of tasks shows those ports.
        if p.published == 0 {
            return target;
        }
        format!("{ip}:{}->{target}", p.published)
    };
    list.into_iter().map(one).collect::<Vec<_>>().join(", ")
}

/// Returns the networks of a task, each with the addresses of the task in it.
fn attachments(t: &Task, networks: &[Arc<Network>]) -> Vec<Value> {
    let one = |of_one: &[(NetworkId, IpAddr)]| {
        let id = of_one[0].0;
        let addresses: Vec<_> = of_one.iter().map(|(_, a)| in_subnet(networks, id, *a)).collect();
        let name = networks.iter().find(|n| n.id == id).map(|n| &n.spec.name);
        json!({"Network": {"ID": id.to_string(), "Spec": {"Name": name}}, "Addresses": addresses})
    };
    t.addresses.chunk_by(|(a, _), (b, _)| a == b).map(one).collect()
}

/// A task. Its addresses have the prefix lengths of these networks.
pub fn task(t: &Task, networks: &[Arc<Network>]) -> Value {
    let shown = json!({
        "Name": t.name(), "ServiceID": t.service.to_string(), "NodeID": t.node.map(|n| n.to_string()),
        // Docker counts the tasks of a job from 0, and its command waits for ever if the first one is missing.
        "Slot": match t.slot { SlotKey::Replica(n) => n.saturating_sub(u32::from(t.iteration > 0)), SlotKey::Node(_) => 0 },
        "DesiredState": t.desired_word(),
        "JobIteration": (t.iteration > 0).then(|| json!({"Index": t.iteration})),
        "Status": {
            "State": t.status.state.as_str(), "Ready": t.is_ready(), "Timestamp": t.status.at.rfc3339(), "Message": t.status.message, "Err": t.status.error,
            "ContainerStatus": t.status.container.as_ref().map(|c| json!({"ContainerID": t.id.container_id(), "PID": c.pid, "ExitCode": c.exit_code})),
            "PortStatus": {"Ports": shown_ports(&t.host_ports)},
        },
        "NetworksAttachments": attachments(t, networks),
        "AssignedGenericResources": shown_generic(&Amounts::new(), &t.granted),
    });
    let spec = to_json(&spec::task::shown(&t.spec));
    without_nulls(object(t.id.to_string(), t.meta, with(shown, [("Spec", spec)])))
}

/// A node, with what is known of it as a manager.
pub fn node(n: &Node, manager: Option<&ManagerStatus>) -> Value {
    let shown = json!({
        "Spec": spec::node::shown(&n.spec),
        "Description": {
            "Hostname": n.description.hostname,
            "Platform": {"OS": n.description.platform.os, "Architecture": n.description.platform.arch},
            "Resources": {
                "NanoCPUs": n.description.cpus.0, "MemoryBytes": n.description.memory.0,
                "GenericResources": shown_generic(&n.description.generic.counted, &n.description.generic.named),
            },
            // Ports of other programs on the host, without those of the cluster.
            "PortsInUse": n.description.ports_in_use.iter().map(port_in_use).collect::<Vec<_>>(),
            "Engine": {
                "EngineVersion": n.description.engine_version, "Labels": n.description.engine_labels,
                // Portainer cannot show a node without this list.
                "Plugins": [
                    {"Type": "Log", "Name": "json-file"}, {"Type": "Network", "Name": "bridge"}, {"Type": "Network", "Name": "overlay"},
                    {"Type": "Volume", "Name": "local"},
                ],
            },
            // The same encoding as in the output of `wg`.
            "WireGuardKey": n.description.tunnel_key.map(|key| BASE64_STANDARD.encode(key.0)),
        },
        "Status": {
            "State": state(n).to_lowercase(), "Message": n.status.message, "Addr": address_without_port(&n.description.address),
            "Used": {"CPU": n.status.used.cpu, "Memory": n.status.used.memory},
            "DataPlane": data_plane(n), "Disk": disk(n), "Unreached": n.status.unreached.iter().map(ToString::to_string).collect::<Vec<_>>(),
        },
        "TLSInfo": {"CertIssuer": n.identity.issuer, "CertExpiresAt": n.identity.expires_at.0},
        "ManagerStatus": (n.spec.role == NodeRole::Manager).then(|| manager_status(manager)),
    });
    object(n.id.to_string(), n.meta, shown)
}

/// The host part of an address such as `10.0.0.1:2377`.
pub fn address_without_port(address: &str) -> &str {
    address.rsplit_once(':').map_or(address, |(host, _)| host)
}

fn manager_status(manager: Option<&ManagerStatus>) -> Value {
    let reachability = match manager {
        Some(manager) if manager.reachable => "reachable",
        Some(_) => "unreachable",
        None => "unknown",
    };
    json!({
        "Leader": manager.is_some_and(|m| m.leader), "Reachability": reachability, "Addr": manager.map(|m| &m.address),
    })
}

fn port_in_use(p: &PortInUse) -> Value {
    json!({"Protocol": p.protocol.as_str(), "Port": p.port, "Address": p.address, "Program": p.program})
}

/// The availability of a node, as lists show it.
pub fn availability(n: &Node) -> &'static str {
    match n.spec.availability {
        Availability::Active => "Active",
        Availability::Pause => "Pause",
        Availability::Drain => "Drain",
    }
}

/// Whether a node's disk has room for more containers.
pub fn disk(n: &Node) -> &'static str {
    if n.description.disk_is_short {
        "nearly full or read-only"
    } else {
        "ok"
    }
}

/// Whether packets of networks are exchanged with all other nodes.
pub fn data_plane(n: &Node) -> &'static str {
    if n.status.unreached.is_empty() {
        "ok"
    } else {
        "degraded"
    }
}

/// The state of a node, as lists show it.
pub fn state(n: &Node) -> &'static str {
    match n.status.state {
        NodeState::Unknown => "Unknown",
        NodeState::Ready => "Ready",
        NodeState::Disconnected => "Disconnected",
        NodeState::Down => "Down",
    }
}

/// A network of the cluster.
pub fn network(n: &Network) -> Value {
    let state = [
        ("ID", n.id.to_string().into()),
        ("Id", n.id.to_string().into()),
        ("Version", json!({"Index": n.meta.version})),
        ("Created", n.meta.created_at.rfc3339().into()),
        ("VNI", n.vni.into()),
    ];
    with(to_json(&spec::network::shown(&n.spec, &n.subnets)), state)
}

/// A secret, without its data.
pub fn secret(s: &Secret) -> Value {
    let spec = file::shown(&s.spec);
    object(s.id.to_string(), s.meta, without_nulls(json!({"Spec": spec})))
}

/// A config.
pub fn config(c: &Config) -> Value {
    let spec = file::shown(&c.spec);
    object(c.id.to_string(), c.meta, without_nulls(json!({"Spec": spec})))
}

/// The certificate authority of the cluster, as clients compare it with that of a node.
pub fn tls_info(c: &Cluster) -> Value {
    json!({"TrustRoot": c.security.signing().certificate})
}

/// The cluster, without its join tokens.
pub fn cluster(c: &Cluster, autolock: bool) -> Value {
    let fixed = [
        ("Name", "default".into()),
        ("Labels", json!({})),
        ("Raft", spec::swarm::fixed_settings::raft()),
        ("TaskDefaults", json!({})),
    ];
    let shown = json!({
        "Spec": with(to_json(&spec::swarm::shown(c, autolock)), fixed),
        "TLSInfo": tls_info(c),
        "RootRotationInProgress": c.security.next.is_some(),
        "DefaultAddrPool": c.address_pools.iter().map(ToString::to_string).collect::<Vec<_>>(),
        "SubnetSize": c.subnet_prefix, "DataPathPort": c.data_path_port.unwrap_or(Cluster::VXLAN_PORT),
    });
    object(c.id.to_string(), c.meta, shown)
}
