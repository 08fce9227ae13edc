//! Converts specs of services, networks, secrets, configs, nodes and stacks.

use std::time::Duration;

use model::spec as m;
use model::{ConfigId, NetworkId, SecretId};

use super::table::Field;
use super::{WireError, id_or_empty, nanos, need, parse_or_nil};
use crate::types as w;
use crate::types::mount::Kind;
use crate::types::service_mode::Mode;

/// The value of `monitor_ns` if the user has set no time: the default and one nanosecond. Older managers and clients would
/// drop a separate field. They keep this value, watch tasks for the default time, and replace it if a user sets `5s`.
const MONITOR_NOT_SET: u64 = 5_000_000_001;

checked_specs! {
    s: m::ServiceSpec, w::ServiceSpec
    write {
        unsent: s.unsent.0,
        rebalance_on_join: s.rebalance == m::Rebalance::OnJoin,
        rebalance_never: s.rebalance == m::Rebalance::Never,
        discovery: (!s.discovery.is_empty()).then(|| (&s.discovery).into()),
        slots: (s.slots != m::SlotRules::default()).then(|| (&s.slots).into())
    }
    read {
        unsent: m::UnsentParts(s.unsent),
        rebalance: match (s.rebalance_on_join, s.rebalance_never) {
            (true, _) => m::Rebalance::OnJoin,
            (false, true) => m::Rebalance::Never,
            (false, false) => m::Rebalance::Auto,
        },
        discovery: s.discovery.unwrap_or_default().try_into()?,
        slots: s.slots.unwrap_or_default().try_into()?
    }
    classify { discovery, slots, unsent, rebalance_on_join, rebalance_never };

    d: m::Discovery, w::Discovery;
    n: m::DiscoveryName, w::DiscoveryName, in "names";
    p: m::DiscoveryPort, w::DiscoveryPort, in "names.ports";
    r: m::SlotRules, w::SlotRules;
    t: m::TaskSpec, w::TaskSpec;
    c: m::ContainerSpec, w::ContainerSpec;
    c: m::Companion, w::Companion, in "companions";
    x: m::Mount, w::Mount, in "mounts";

    u: m::UpdateConfig, w::UpdateConfig
    write {
        monitor_ns: u.monitor.map_or(MONITOR_NOT_SET, nanos),
        progress_deadline_ns: Some(nanos(u.progress_deadline))
    }
    read {
        monitor: (u.monitor_ns != MONITOR_NOT_SET).then(|| Duration::from_nanos(u.monitor_ns)),
        progress_deadline: u.progress_deadline_ns.map_or(m::PROGRESS_DEADLINE, Duration::from_nanos)
    }
    classify { monitor_ns, progress_deadline_ns };

    r: m::RestartPolicy, w::RestartPolicy
    write { reset_after_ns: if r.reset_after == m::RestartPolicy::RESET_AFTER { 0 } else { nanos(r.reset_after) } }
    read { reset_after: if r.reset_after_ns == 0 { Self::RESET_AFTER } else { Duration::from_nanos(r.reset_after_ns) } }
    classify { reset_after_ns };

    n: m::NetworkAttachment, w::NetworkAttachment, in "networks"
    write { network: id_or_empty(n.network, NetworkId::NIL), gw_priority: 0, driver_options: m::Labels::new() }
    read { network: parse_or_nil(&n.network, NetworkId::NIL, "networks.network")? }
    classify { network, gw_priority, driver_options };

    e: m::EndpointSpec, w::EndpointSpec;

    p: m::PortSpec, w::PortSpec, in "ports"
    write { published_end: 0 }
    classify { published_end };

    n: m::NetworkSpec, w::NetworkSpec;
}

checked_messages! {
    s: m::Starts, w::Starts { started, kept, stops_changed, skips_dependencies, unsent };

    s: m::StackSpec, w::StackSpec {
        namespace, reading, starts, services, networks, secrets, configs, external_networks, claim_sizes, external_secrets, external_configs, takes_routes,
        source, release, phase, changes_origin, starts_empty, opens_routes, real_paths, missing_folders, image_choices, renews_volumes, facts;
        stop_grace: stop_grace_ns
    }
    write { found_paths: s.found_paths.all().map(Into::into).collect() }
    read { found_paths: s.found_paths.into_iter().map(m::FoundPath::try_from).collect::<Result<_, _>>()? };
}

specs! {
    a: m::Autoscale, w::Autoscale;

    l: m::Limits, w::Limits
    write { generic: Vec::new() }
    classify { generic };

    r: m::Resources, w::Resources;
    l: m::LogDriver, w::LogDriver;
    d: m::DnsConfig, w::DnsConfig;
    u: m::Ulimit, w::Ulimit;

    t: m::TmpfsMount, w::TmpfsMount
    write { scratch: None }
    classify { scratch };

    p: m::Placement, w::Placement;
    p: m::Platform, w::Platform;
    d: m::SecretDriver, w::SecretDriver;
}

messages! {
    c: m::ConfigSpec, w::ConfigSpec { name, labels, data; is_template: template }
    read { driver: None, generated: None };

    r: m::Reservations, w::Limits { ; cpu: nano_cpus, memory: memory_bytes }
    write { generic: wire_reserved(r), pids: 0, disk_bytes: 0, swap_bytes: None }
    read { named: names(r.generic.clone()), generic: amounts(r.generic) };
}

enums! {
    m::CompanionRole, w::CompanionRole { Sidecar: Sidecar, Init: Init, Early: Early, Late: Late }
    m::FailureAction, w::FailureAction { Pause: Pause, Continue: Continue, Rollback: Rollback }
    m::DeployPhase, w::DeployPhase { Whole: Whole, Hooks: Hooks, Rest: Rest }
    m::Reading, w::Reading { Swarm: Swarm, Compose: Compose }
    m::UpdateOrder, w::UpdateOrder { StopFirst: StopFirst, StartFirst: StartFirst }
    m::RestartCondition, w::RestartCondition { Any: Any, OnFailure: OnFailure, None: None }
    m::NameMode, w::NameMode { Virtual: Virtual, Ready: Ready, All: All }
    m::SlotOrder, w::SlotOrder { None: None, Updates: Updates, All: All }
    m::PlacementStrategy, w::Strategy { Spread: Spread, Binpack: Binpack }
    m::Protocol, w::Protocol { Tcp: Tcp, Udp: Udp, Sctp: Sctp }
}

flags! {
    m::EndpointMode { false: Vip, true: DnsRr }
    m::PublishMode { false: Ingress, true: Host }
}

values! {
    (String, String), w::Pair: |(name, value)| w::Pair { name: name.clone(), value: value.clone() }, |p| (p.name, p.value);
    m::Names, Vec<w::GenericResource>: wire_names, names;
    m::GenericResources, Vec<w::GenericResource>: wire_generic, generic;
    m::OnDisconnect, Option<u64>:
        |rule| match rule { Self::Keep => None, Self::StopAfter(after) => Some(nanos(*after)) },
        |after| after.map_or(Self::Keep, |ns| Self::StopAfter(Duration::from_nanos(ns)));
}

checked_values! {
    m::SecretRef, w::FileRef:
        |s| w::FileRef { variable: s.variable.clone(), ..file(id_or_empty(s.id, SecretId::NIL), &s.name, &s.target) },
        |f, _| Ok(Self { id: parse_or_nil(&f.id, SecretId::NIL, "secrets.id")?, target: target(&f), name: f.name, variable: f.variable });
    m::ConfigRef, w::FileRef:
        |c| file(id_or_empty(c.id, ConfigId::NIL), &c.name, &c.target),
        |f, _| Ok(Self { id: parse_or_nil(&f.id, ConfigId::NIL, "configs.id")?, target: target(&f), name: f.name });
}

fn file(id: String, name: &str, target: &m::FileTarget) -> w::FileRef {
    w::FileRef {
        id,
        name: name.to_owned(),
        target: target.name.clone(),
        uid: target.uid,
        gid: target.gid,
        mode: target.mode,
        variable: String::new(),
    }
}

fn target(file: &w::FileRef) -> m::FileTarget {
    m::FileTarget {
        name: file.target.clone(),
        uid: file.uid,
        gid: file.gid,
        mode: file.mode,
    }
}

impl Field<Option<w::ServiceMode>> for m::ServiceMode {
    type Error = WireError;
    fn to_wire(&self) -> Option<w::ServiceMode> {
        let mode = match *self {
            Self::Replicated { replicas } => Mode::Replicated(replicas),
            Self::Global => Mode::Global(true),
            Self::ReplicatedJob {
                completions,
                max_concurrent,
            } => Mode::ReplicatedJob(w::ReplicatedJob {
                completions,
                max_concurrent,
            }),
            Self::GlobalJob => Mode::GlobalJob(true),
        };
        Some(w::ServiceMode { mode: Some(mode) })
    }
    fn from_wire(wire: Option<w::ServiceMode>, name: &'static str) -> Result<Self, WireError> {
        Ok(match need(wire.and_then(|wire| wire.mode), name)? {
            Mode::Replicated(replicas) => Self::Replicated { replicas },
            Mode::Global(_) => Self::Global,
            Mode::ReplicatedJob(job) => Self::ReplicatedJob {
                completions: job.completions,
                max_concurrent: job.max_concurrent,
            },
            Mode::GlobalJob(_) => Self::GlobalJob,
        })
    }
}

impl Field<Option<Kind>> for m::MountKind {
    type Error = WireError;
    fn to_wire(&self) -> Option<Kind> {
        Some(match self {
            Self::Volume {
                name,
                no_copy,
                subpath,
                driver,
                options,
                labels,
            } => Kind::Volume(w::VolumeMount {
                name: name.clone(),
                no_copy: *no_copy,
                subpath: subpath.clone(),
                driver: driver.clone(),
                options: options.clone(),
                labels: labels.clone(),
            }),
            Self::Bind {
                source,
                propagation,
                non_recursive,
                create_source,
            } => Kind::Bind(w::BindMount {
                source: source.clone(),
                propagation: propagation.clone(),
                non_recursive: *non_recursive,
                create_source: *create_source,
            }),
            Self::Tmpfs(tmpfs) => Kind::Tmpfs(tmpfs.into()),
            Self::Scratch {
                name,
                in_memory,
                size,
                subpath,
            } => Kind::Tmpfs(w::TmpfsMount {
                scratch: Some(w::ScratchMount {
                    name: name.clone(),
                    in_memory: *in_memory,
                    size_bytes: size.0,
                    subpath: subpath.clone(),
                }),
                ..w::TmpfsMount::default()
            }),
        })
    }
    fn from_wire(kind: Option<Kind>, name: &'static str) -> Result<Self, WireError> {
        Ok(match need(kind, name)? {
            Kind::Volume(v) => Self::Volume {
                name: v.name,
                no_copy: v.no_copy,
                subpath: v.subpath,
                driver: v.driver,
                options: v.options,
                labels: v.labels,
            },
            Kind::Bind(b) => Self::Bind {
                source: b.source,
                propagation: b.propagation,
                non_recursive: b.non_recursive,
                create_source: b.create_source,
            },
            Kind::Tmpfs(w::TmpfsMount { scratch: Some(s), .. }) => Self::Scratch {
                name: s.name,
                in_memory: s.in_memory,
                size: model::Bytes(s.size_bytes),
                subpath: s.subpath,
            },
            Kind::Tmpfs(tmpfs) => Self::Tmpfs(tmpfs.into()),
        })
    }
}

fn wire_amounts(amounts: &m::Amounts) -> Vec<w::GenericResource> {
    let of = |(kind, count): (&String, &u64)| w::GenericResource {
        kind: kind.clone(),
        count: *count,
        names: Vec::new(),
    };
    amounts.iter().map(of).collect()
}

fn wire_reserved(reserved: &m::Reservations) -> Vec<w::GenericResource> {
    let mut wire = wire_amounts(&reserved.generic);
    for resource in &mut wire {
        let names = reserved.named.get(&resource.kind);
        resource.names.extend(names.into_iter().flatten().cloned());
    }
    wire
}

fn amounts(wire: Vec<w::GenericResource>) -> m::Amounts {
    wire.into_iter().map(|r| (r.kind, r.count)).collect()
}

/// Converts the names of generic resources, grouped by kind.
fn wire_names(names: &m::Names) -> Vec<w::GenericResource> {
    let of = |(kind, names): (&String, &std::collections::BTreeSet<String>)| w::GenericResource {
        kind: kind.clone(),
        count: 0,
        names: names.iter().cloned().collect(),
    };
    names.iter().map(of).collect()
}

fn names(wire: Vec<w::GenericResource>) -> m::Names {
    let named = wire.into_iter().filter(|r| !r.names.is_empty());
    named.map(|r| (r.kind, r.names.into_iter().collect())).collect()
}

fn wire_generic(all: &m::GenericResources) -> Vec<w::GenericResource> {
    let mut wire = wire_amounts(&all.counted);
    wire.extend(wire_names(&all.named));
    wire
}

fn generic(wire: Vec<w::GenericResource>) -> m::GenericResources {
    let (named, counted) = wire.into_iter().partition(|r| !r.names.is_empty());
    m::GenericResources {
        counted: amounts(counted),
        named: names(named),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn companions_and_scratch_folders_survive_the_conversion() {
        let kind = m::MountKind::Scratch {
            name: "a".into(),
            in_memory: true,
            size: model::Bytes(5),
            subpath: "b".into(),
        };
        let mut task = m::TaskSpec::default();
        task.container.mounts.push(m::Mount {
            kind,
            target: "/a".into(),
            read_only: false,
        });
        task.companions
            .extend(m::CompanionRole::ALL.map(|role| m::Companion {
                role,
                ..m::Companion::default()
            }));
        assert_eq!(w::TaskSpec::from(&task).try_into(), Ok(task));
    }

    #[test]
    fn a_monitor_time_that_is_not_set_differs_from_the_default_in_a_field_that_older_builds_keep() {
        let with = |monitor| m::UpdateConfig {
            monitor,
            ..m::UpdateConfig::default()
        };
        for (monitor, monitor_ns) in [
            (None, 5_000_000_001),
            (Some(m::MONITOR), 5_000_000_000),
            (Some(Duration::ZERO), 0),
        ] {
            let wire = w::UpdateConfig {
                monitor_ns,
                ..with(None).to_wire()
            };
            assert_eq!(wire, with(monitor).to_wire());
            assert_eq!(
                m::UpdateConfig::from_wire(wire, "update").ok(),
                Some(with(monitor))
            );
        }
    }
}
