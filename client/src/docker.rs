//! Objects of the cluster in the JSON form of the Docker Engine API.

use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};
use std::sync::Arc;
use std::time::Duration;

use base64::prelude::{BASE64_STANDARD, Engine as _};
use ipnet::IpNet;
use model::job::JobStatus;
use model::object::{
    Availability, Config, Drain, Network, Node, NodeRole, NodeState, PortInUse, Secret, Service, SlotKey,
    Task,
};
use model::spec::{
    Amounts, EndpointMode, EndpointSpec, FailureAction, FileTarget, GenericResources, HOST_NETWORK,
    Healthcheck, Hook, Mount, MountKind, Names, NetProbe, OnDisconnect, PortSpec, PublishMode, Reservations,
    RestartCondition, ServiceMode, ServiceSpec, TaskSpec, TmpfsMount, UpdateConfig, UpdateOrder,
};
use model::{NetworkId, Timestamp};
use proto::types::ManagerStatus;
use serde_json::{Value, json};

mod empty_fields;
mod host_subnets;

pub use host_subnets::host_subnets;

/// Adds fields with long values to an object. `json!` would copy these values.
pub fn with<'a>(mut object: Value, fields: impl IntoIterator<Item = (&'a str, Value)>) -> Value {
    for (name, value) in fields {
        object[name] = value;
    }
    object
}

/// Fields that only rswarm has, and that show null if they have no value. An update with null removes the value, and an update without
/// the field keeps it.
const NULL_IF_EMPTY: [&str; 7] = [
    "Address",
    "Address6",
    "Autoscale",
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

fn ns(d: Duration) -> u64 {
    u64::try_from(d.as_nanos()).unwrap_or(u64::MAX)
}

fn meta(m: model::object::Meta) -> (Value, String, String) {
    (
        json!({"Index": m.version}),
        m.created_at.rfc3339(),
        m.updated_at.rfc3339(),
    )
}

fn update(u: &UpdateConfig) -> Value {
    json!({
        "Parallelism": u.parallelism,
        "Delay": ns(u.delay),
        "FailureAction": failure_action(u.failure_action),
        "Monitor": ns(u.monitor),
        "MaxFailureRatio": u.max_failure_ratio,
        "Order": order(u.order),
        "StopFirstIsExplicit": u.is_stop_first_explicit,
        "Canary": u.canary,
        "ProgressDeadline": ns(u.progress_deadline),
    })
}

fn port(p: &PortSpec) -> Value {
    json!({
        "Name": p.name,
        "Protocol": p.protocol.as_str(),
        "TargetPort": p.target,
        "PublishedPort": (p.published > 0).then_some(p.published),
        "PublishMode": if p.mode == PublishMode::Host { "host" } else { "ingress" },
        "HostIP": p.host_ip,
        "ProxyProtocol": if p.proxy { "v2" } else { "" },
    })
}

fn endpoint(e: &EndpointSpec) -> Value {
    json!({
        "Mode": if e.mode == EndpointMode::Vip { "vip" } else { "dnsrr" },
        "Ports": e.ports.iter().map(port).collect::<Vec<_>>(),
    })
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

/// A mount of a service in Docker's form.
pub fn mount(m: &Mount) -> Value {
    let mut value = match &m.kind {
        MountKind::Volume {
            name,
            no_copy,
            subpath,
            driver,
            options,
            labels,
        } => json!({"Type": "volume", "Source": name, "VolumeOptions": {
            "NoCopy": no_copy, "Subpath": subpath, "Labels": labels, "DriverConfig": {"Name": driver, "Options": options},
        }}),
        MountKind::Bind {
            source,
            propagation,
            non_recursive,
            create_source,
        } => json!({"Type": "bind", "Source": source, "BindOptions": {
            "Propagation": propagation, "NonRecursive": non_recursive, "CreateMountpoint": create_source,
        }}),
        MountKind::Tmpfs(tmpfs) => {
            let mut options = json!({"SizeBytes": tmpfs.size.map(|s| s.0), "Mode": tmpfs.mode});
            if tmpfs.has_owner_or_exec() {
                options["Options"] = tmpfs_options(tmpfs).into();
            }
            json!({"Type": "tmpfs", "TmpfsOptions": options})
        }
    };
    value["Target"] = m.target.as_str().into();
    value["ReadOnly"] = m.read_only.into();
    value
}

/// The options of a file system in memory that have no field of their own in Docker's form of a mount.
fn tmpfs_options(tmpfs: &TmpfsMount) -> Vec<Vec<String>> {
    let mut options = Vec::new();
    if tmpfs.exec {
        options.push(vec!["exec".to_owned()]);
    }
    for (name, id) in [("uid", tmpfs.uid), ("gid", tmpfs.gid)] {
        if id != 0 {
            options.push(vec![name.to_owned(), id.to_string()]);
        }
    }
    options
}

/// A health check. Settings without a value are null.
pub fn check(h: &Healthcheck) -> Value {
    let net = h.net.as_ref().map(|net| match net {
        NetProbe::Http { port, path, status } => {
            json!({"HTTP": {"Port": port, "Path": path, "Status": format!("{}-{}", status.start(), status.end())}})
        }
        NetProbe::Tcp { port } => json!({"TCP": {"Port": port}}),
    });
    let time = |time: Duration| (!time.is_zero()).then(|| ns(time));
    json!({
        "Test": h.test, "Probe": net, "Interval": time(h.interval), "Timeout": time(h.timeout),
        "Retries": (h.retries > 0).then_some(h.retries), "StartPeriod": time(h.start_period), "StartInterval": time(h.start_interval),
    })
}

/// Docker writes user and group as texts.
fn file(f: &FileTarget) -> Value {
    json!({"Name": f.name, "UID": f.uid.to_string(), "GID": f.gid.to_string(), "Mode": f.mode})
}

fn hook(h: &Hook) -> Value {
    json!({"Command": h.command, "User": h.user, "Dir": h.dir, "Env": h.env})
}

fn task_spec(t: &TaskSpec) -> Value {
    let c = &t.container;
    json!({
        "ContainerSpec": {
            "Image": c.image,
            "Command": c.command,
            "Args": c.args,
            "Env": c.env,
            "Hostname": c.hostname,
            "Dir": c.dir,
            "User": c.user,
            "Labels": c.labels,
            "ReadOnly": c.read_only,
            "TTY": c.tty,
            "StopSignal": c.stop_signal,
            "StopGracePeriod": ns(c.stop_grace_or_default()),
            "Mounts": c.mounts.iter().map(mount).collect::<Vec<_>>(),
            "Groups": c.groups,
            "OpenStdin": c.open_stdin,
            "Init": c.init,
            "Hosts": c.hosts.iter().map(|(name, address)| format!("{address} {name}")).collect::<Vec<_>>(),
            "DNSConfig": {"Nameservers": c.dns.servers, "Search": c.dns.search, "Options": c.dns.options},
            "CapabilityAdd": c.cap_add,
            "CapabilityDrop": c.cap_drop,
            "Privileges": {"NoNewPrivileges": c.no_new_privileges},
            "Ulimits": c.ulimits.iter().map(|u| json!({"Name": u.name, "Soft": u.soft, "Hard": u.hard})).collect::<Vec<_>>(),
            "Sysctls": c.sysctls,
            "OomScoreAdj": c.oom_score_adj, "Isolation": "default",
            "Secrets": c.secrets.iter().map(|s| json!({"SecretID": s.id.to_string(), "SecretName": s.name, "File": file(&s.target)})).collect::<Vec<_>>(),
            "Configs": c.configs.iter().map(|s| json!({"ConfigID": s.id.to_string(), "ConfigName": s.name, "File": file(&s.target)})).collect::<Vec<_>>(),
            "Healthcheck": c.healthcheck.as_ref().map(check),
            "Readiness": c.readiness.as_ref().map(check),
            "PreStart": c.pre_start.iter().map(hook).collect::<Vec<_>>(),
            "PostStart": c.post_start.iter().map(hook).collect::<Vec<_>>(),
            "PreStop": c.pre_stop.iter().map(hook).collect::<Vec<_>>(),
        },
        "Resources": {
            "Limits": {"NanoCPUs": t.resources.limits.cpu.0, "MemoryBytes": t.resources.limits.memory.0, "Pids": t.resources.limits.pids, "DiskBytes": t.resources.limits.disk.0},
            // As in Docker, -1 means no limit and null means the default.
            "SwapBytes": t.resources.limits.swap.map(|s| i64::try_from(s.0).unwrap_or(-1)),
            "Reservations": {"NanoCPUs": t.resources.reservations.cpu.0, "MemoryBytes": t.resources.reservations.memory.0, "GenericResources": reserved(&t.resources.reservations)},
        },
        "RestartPolicy": {
            "Condition": match t.restart.condition { RestartCondition::Any => "any", RestartCondition::OnFailure => "on-failure", RestartCondition::None => "none" },
            "Delay": ns(t.restart.delay),
            "MaxAttempts": t.restart.max_attempts,
            "Window": ns(t.restart.window),
            "MaxDelay": ns(t.restart.max_delay),
            "ResetAfter": ns(t.restart.reset_after),
        },
        "Placement": {
            "Constraints": t.placement.constraints,
            "Preferences": t.placement.spread.iter().map(|s| json!({"Spread": {"SpreadDescriptor": s}})).collect::<Vec<_>>(),
            "MaxReplicas": t.placement.max_replicas_per_node,
            "Strategy": t.placement.strategy.as_str(),
            "Affinity": t.placement.affinity,
            "Platforms": t.placement.platforms.iter().map(|p| json!({"OS": p.os, "Architecture": p.arch})).collect::<Vec<_>>(),
        },
        "LogDriver": (!t.log.name.is_empty() || !t.log.options.is_empty()).then(|| json!({"Name": t.log.name, "Options": t.log.options})),
        "Priority": t.priority,
        "DependsOn": t.depends_on.iter().map(|d| json!({"Service": d.service, "Condition": d.condition.as_str(), "Required": !d.optional})).collect::<Vec<_>>(),
        "Networks": networks_of(t),
        "ForceUpdate": t.force_update,
        "OnDisconnect": match t.on_disconnect {
            OnDisconnect::Keep => json!("keep"),
            OnDisconnect::StopAfter(after) => json!({"StopAfter": ns(after)}),
        },
    })
}

/// Returns the networks of a task. The host network has a name but no id.
fn networks_of(task: &TaskSpec) -> Vec<Value> {
    let joined = task.networks.iter().map(|n| {
        json!({
            "Target": n.network.to_string(), "Aliases": n.aliases,
            "Address": n.address.map(|a| a.to_string()), "Address6": n.address6.map(|a| a.to_string()),
        })
    });
    let host = task.host_network.then(|| json!({"Target": HOST_NETWORK}));
    host.into_iter().chain(joined).collect()
}

/// Formats counted generic resources as Docker does.
fn generic(amounts: &Amounts) -> Vec<Value> {
    let of = |(kind, n)| json!({"DiscreteResourceSpec": {"Kind": kind, "Value": n}});
    amounts.iter().map(of).collect()
}

/// Formats the generic resources that a task reserves as Docker does: the numbers leave out the resources with names.
fn reserved(all: &Reservations) -> Vec<Value> {
    let mut counted = all.generic.clone();
    counted.retain(|kind, count| {
        *count = count.saturating_sub(all.named.get(kind).map_or(0, |names| names.len() as u64));
        *count > 0
    });
    [generic(&counted), names(&all.named)].concat()
}

/// Formats all generic resources of a node as Docker does.
fn generic_of(all: &GenericResources) -> Vec<Value> {
    [generic(&all.counted), names(&all.named)].concat()
}

/// Formats named generic resources as Docker does.
fn names(names: &Names) -> Vec<Value> {
    let all = names
        .iter()
        .flat_map(|(kind, names)| names.iter().map(move |name| (kind, name)));
    all.map(|(kind, name)| json!({"NamedResourceSpec": {"Kind": kind, "Value": name}}))
        .collect()
}

/// The spec of a service.
pub fn spec(s: &ServiceSpec) -> Value {
    let shown = json!({
        "Name": s.name,
        "Labels": s.labels,
        "Mode": match s.mode {
            ServiceMode::Replicated { replicas } => json!({"Replicated": {"Replicas": replicas}}),
            ServiceMode::Global => json!({"Global": {}}),
            ServiceMode::ReplicatedJob { completions, .. } => json!({"ReplicatedJob": {
                "MaxConcurrent": s.mode.concurrent(), "TotalCompletions": completions,
            }}),
            ServiceMode::GlobalJob => json!({"GlobalJob": {}}),
        },
        "Autoscale": s.autoscale.as_ref().map(|a| json!({
            "Min": a.min, "Max": a.max, "CPU": a.cpu, "Memory": a.memory, "ScaleDownAfter": ns(a.scale_down_after),
        })),
        "Rebalance": s.rebalance.as_str(),
        "Schedule": s.schedule.as_ref().map(|s| json!({
            "Cron": s.cron, "Timezone": if s.timezone.is_empty() { "UTC" } else { &s.timezone }, "Concurrency": s.concurrency.as_str(),
            "History": s.history, "StartingDeadline": ns(s.starting_deadline),
        })),
        "UpdateConfig": update(&s.update),
        "RollbackConfig": update(&s.rollback),
        "EndpointSpec": endpoint(&s.endpoint),
    });
    without_nulls(with(shown, [("TaskTemplate", task_spec(&s.task))]))
}

/// The spec of a service as a part of the service, where Docker shows no empty fields.
fn shown_spec(s: &ServiceSpec) -> Value {
    let mut shown = spec(s);
    empty_fields::leave_out(&mut shown["TaskTemplate"]);
    shown
}

/// A service. Its virtual addresses have the prefix lengths of these networks.
pub fn service(s: &Service, networks: &[Arc<Network>]) -> Value {
    let (version, created, updated) = meta(s.meta);
    // As in Docker, both specs are equal after an update that changed nothing. Updaters such as Shepherd compare them.
    let is_repeated = s.repeated_version == s.spec_version;
    let previous = if is_repeated {
        Some(&s.spec)
    } else {
        s.previous_spec.as_ref()
    };
    let previous = previous.map(|previous| shown_spec(previous));
    let shown = json!({
        "ID": s.id.to_string(), "Version": version, "CreatedAt": created, "UpdatedAt": updated,
        "UpdateStatus": s.update.as_ref().map(|u| json!({
            "State": u.state.as_str(), "StartedAt": u.started_at.rfc3339(),
            "CompletedAt": u.completed_at.map(Timestamp::rfc3339), "Message": u.message,
        })),
        "Scaled": s.scaled.as_ref().map(|s| json!({
            "At": s.at.rfc3339(), "From": s.from, "To": s.to, "Why": s.why,
        })),
        "JobStatus": s.job.as_ref().map(job),
        "Endpoint": {
            "Spec": endpoint(&s.spec.endpoint),
            "Ports": s.endpoint.ports.iter().map(port).collect::<Vec<_>>(),
            "VirtualIPs": s.endpoint.vips.iter().map(|(n, a)| json!({"NetworkID": n.to_string(), "Addr": in_subnet(networks, *n, *a)})).collect::<Vec<_>>(),
        },
    });
    with(
        without_nulls(shown),
        [("Spec", shown_spec(&s.spec))]
            .into_iter()
            .chain(previous.map(|previous| ("PreviousSpec", previous))),
    )
}

/// Returns the status of a job as the field `JobStatus` of the Docker API, with the recent runs of the job.
fn job(job: &JobStatus) -> Value {
    let when = |at: Option<Timestamp>| at.map(Timestamp::rfc3339);
    json!({
        "JobIteration": {"Index": job.iteration},
        "LastExecution": when(job.runs.last().map(|r| r.started_at)),
        "NextExecution": when(job.next_at),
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
    let (version, created, updated) = meta(t.meta);
    let shown = json!({
        "ID": t.id.to_string(), "Version": version, "CreatedAt": created, "UpdatedAt": updated,
        "Name": t.name(), "ServiceID": t.service.to_string(), "NodeID": t.node.map(|n| n.to_string()),
        // Docker counts the tasks of a job from 0, and its command waits for ever if the first one is missing.
        "Slot": match t.slot { SlotKey::Replica(n) => n.saturating_sub(u32::from(t.iteration > 0)), SlotKey::Node(_) => 0 },
        "DesiredState": t.desired_word(),
        "JobIteration": (t.iteration > 0).then(|| json!({"Index": t.iteration})),
        "Status": {
            "State": t.status.state.as_str(), "Ready": t.is_ready(), "Timestamp": t.status.at.rfc3339(), "Message": t.status.message, "Err": t.status.error,
            "ContainerStatus": t.status.container.as_ref().map(|c| json!({"ContainerID": t.id.container_id(), "PID": c.pid, "ExitCode": c.exit_code})),
            "PortStatus": {"Ports": t.host_ports.iter().map(port).collect::<Vec<_>>()},
        },
        "NetworksAttachments": attachments(t, networks),
        "AssignedGenericResources": names(&t.granted),
    });
    let mut spec = task_spec(&t.spec);
    empty_fields::leave_out(&mut spec);
    without_nulls(with(shown, [("Spec", spec)]))
}

/// A node, with what is known of it as a manager.
pub fn node(n: &Node, manager: Option<&ManagerStatus>) -> Value {
    let (version, created, updated) = meta(n.meta);
    json!({
        "ID": n.id.to_string(), "Version": version, "CreatedAt": created, "UpdatedAt": updated,
        "Spec": {"Labels": n.spec.labels, "Availability": availability(n).to_lowercase(), "Role": if n.spec.role == NodeRole::Manager { "manager" } else { "worker" }, "Drain": n.spec.drain.as_ref().map(drain)},
        "Description": {
            "Hostname": n.description.hostname,
            "Platform": {"OS": n.description.platform.os, "Architecture": n.description.platform.arch},
            "Resources": {
                "NanoCPUs": n.description.cpus.0, "MemoryBytes": n.description.memory.0,
                "GenericResources": generic_of(&n.description.generic),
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
    })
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

fn drain(d: &Drain) -> Value {
    json!({
        "Order": order(d.order), "Deadline": d.deadline.map(ns), "DeadlineAt": d.deadline_at.map(|at| at.rfc3339()),
    })
}

/// What a failed update leads to.
pub fn failure_action(action: FailureAction) -> &'static str {
    match action {
        FailureAction::Pause => "pause",
        FailureAction::Continue => "continue",
        FailureAction::Rollback => "rollback",
    }
}

/// The order in which an update replaces tasks.
pub fn order(order: UpdateOrder) -> &'static str {
    match order {
        UpdateOrder::StopFirst => "stop-first",
        UpdateOrder::StartFirst => "start-first",
    }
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
        "nearly full"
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
        NodeState::Down => "Down",
    }
}

/// The address that is kept as the gateway of a subnet: the first behind its own.
pub fn gateway(subnet: &IpNet) -> IpAddr {
    match subnet.network() {
        IpAddr::V4(own) => Ipv4Addr::from(u32::from(own).saturating_add(1)).into(),
        IpAddr::V6(own) => Ipv6Addr::from(u128::from(own).saturating_add(1)).into(),
    }
}

/// A subnet with its gateway.
fn subnet(s: &IpNet) -> Value {
    json!({"Subnet": s.to_string(), "Gateway": gateway(s)})
}

/// A network of the cluster.
pub fn network(n: &Network) -> Value {
    let (version, created, _) = meta(n.meta);
    json!({
        "Name": n.spec.name, "ID": n.id.to_string(), "Id": n.id.to_string(), "Version": version, "Created": created,
        "Scope": "swarm", "Driver": n.spec.driver, "EnableIPv4": true, "EnableIPv6": n.spec.ipv6, "Internal": n.spec.internal, "Attachable": n.spec.attachable,
        "Ingress": n.spec.ingress, "Labels": n.spec.labels, "Options": n.spec.options,
        "IPAM": {"Driver": "default", "Config": n.subnets.iter().map(subnet).collect::<Vec<_>>()},
        "VNI": n.vni,
    })
}

/// A secret, without its data.
pub fn secret(s: &Secret) -> Value {
    let (version, created, updated) = meta(s.meta);
    let spec = json!({"Name": s.spec.name, "Labels": s.spec.labels});
    let spec = with_templating(spec, s.spec.is_template);
    json!({"ID": s.id.to_string(), "Version": version, "CreatedAt": created, "UpdatedAt": updated, "Spec": spec})
}

/// A config.
pub fn config(c: &Config) -> Value {
    let (version, created, updated) = meta(c.meta);
    let spec =
        json!({"Name": c.spec.name, "Labels": c.spec.labels, "Data": BASE64_STANDARD.encode(&c.spec.data)});
    let spec = with_templating(spec, c.spec.is_template);
    json!({"ID": c.id.to_string(), "Version": version, "CreatedAt": created, "UpdatedAt": updated, "Spec": spec})
}

fn with_templating(mut spec: Value, is_template: bool) -> Value {
    if is_template {
        spec["Templating"] = json!({"Name": "golang"});
    }
    spec
}
