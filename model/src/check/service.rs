//! Checks the parts of a service spec that do not depend on the state.

use std::net::IpAddr;
use std::time::Duration;

use super::{
    PROBLEMS_MAX, Problems, SpecPart, SpecProblem, companion, container, duration, endpoint, health, job,
    placement, route,
};
use crate::fields::{EncodedSize, SPEC_BYTES_MAX};
use crate::object::Cluster;
use crate::spec::{
    ATTACHMENT_LABEL, Autoscale, CPU_MIN, ContainerSpec, FailureAction, GenericResources, Hook, KINDS_MAX,
    Labels, MEMORY_MIN, OnDisconnect, PlacementStrategy, Protocol, REPLICAS_MAX, Rebalance, Reservations,
    Resources, RestartPolicy, STOP_AFTER_MAX, STOP_AFTER_MIN, ServiceMode, ServiceSpec, UpdateConfig,
    parse_amount,
};
use crate::units::format_duration;
use crate::{Bytes, NanoCpus, template};

/// Maximum number of published ports of a service. Telephone and game servers use thousands.
const PORTS_MAX: usize = 4_096;
/// Maximum number of restarts that a restart policy may allow. The managers count restarts on the ended tasks of a
/// slot, and keep only a limited number of these tasks.
const RESTARTS_MAX: u64 = Cluster::HISTORY_MAX as u64 - 1;

/// Highest target for the requests in flight of one task. No proxy has more connections.
const REQUESTS_MAX: u32 = 1_000_000;
/// Shortest idle time before a service falls asleep. The leader needs several reports of all nodes to see that it is idle.
const IDLE_AFTER_MIN: Duration = Duration::from_secs(5);
/// Maximum growth in one change of a stored spec that is above a limit already, in bytes. It is room for a new image or variable.
const GROWTH_BYTES_MAX: usize = 64 << 10;

/// Refuses the label by which nodes recognize the connection of a single container to a network. A task with this label
/// would start no container.
pub fn reserved_label(spec: &ServiceSpec) -> Vec<SpecProblem> {
    let mut out = Problems::of("service", &spec.name);
    let check = |part, labels: &Labels, out: &mut Problems<'_>| {
        if labels.contains_key(ATTACHMENT_LABEL) {
            out.add_entry(part, ATTACHMENT_LABEL, format!(
                "the label {ATTACHMENT_LABEL} is reserved for the connections of single containers to networks: remove it, or choose another name"
            ));
        }
    };
    check(SpecPart::Labels, &spec.labels, &mut out);
    out.of_containers(&spec.task, &mut |c, _, out| {
        check(SpecPart::ContainerLabels, &c.labels, out)
    });
    out.all
}

/// Checks the parts of a service spec that do not depend on the state.
pub fn service(spec: &ServiceSpec) -> Vec<SpecProblem> {
    service_within(spec, SPEC_BYTES_MAX)
}

/// The same as [`service()`] for a spec that replaces `stored`. An earlier release may have admitted a larger spec, which must stay
/// changeable.
pub fn changed_service(spec: &ServiceSpec, stored: &ServiceSpec) -> Vec<SpecProblem> {
    match stored.encoded_size() {
        bytes if bytes > SPEC_BYTES_MAX => service_within(spec, bytes + GROWTH_BYTES_MAX),
        _ => service(spec),
    }
}

pub(super) fn service_within(spec: &ServiceSpec, bytes_max: usize) -> Vec<SpecProblem> {
    let mut problems = Problems::of("service", &spec.name);
    let out = &mut problems;
    out.check_name_and_labels(&spec.labels);
    let replicas = match spec.mode {
        ServiceMode::Replicated { replicas } => replicas,
        ServiceMode::ReplicatedJob { completions, .. } => completions,
        ServiceMode::Global | ServiceMode::GlobalJob => 0,
    };
    if replicas > REPLICAS_MAX {
        out.add(
            SpecPart::Replicas,
            format!("{replicas} replicas are too many: at most {REPLICAS_MAX} are allowed"),
        );
    }
    if let Some(rule) = &spec.autoscale {
        out.note(SpecPart::Autoscale, autoscale(spec, rule));
    }
    out.note(SpecPart::Rebalance, rebalance(spec));
    job::check(spec, out);
    out.of_containers(&spec.task, &mut |c, own, out| {
        out.check_labels(SpecPart::ContainerLabels, "container of service", &c.labels);
        container::check(c, out);
        templates(spec, c, out);
        resources(own, out);
    });
    companion::check(&spec.task, out);
    super::own_users::check(spec, out);
    out.note(SpecPart::Update, update("update", &spec.update));
    out.note(SpecPart::Rollback, update("rollback", &spec.rollback));
    if spec.rollback.failure_action == FailureAction::Rollback {
        out.add_entry(
            SpecPart::Rollback,
            "failure_action",
            "a rollback cannot be rolled back: set the failure action of the rollback to pause or continue",
        );
    }
    if let OnDisconnect::StopAfter(after) = spec.task.on_disconnect
        && !(STOP_AFTER_MIN..=STOP_AFTER_MAX).contains(&after)
    {
        out.add(SpecPart::OnDisconnect, format!(
            "on disconnect: stop-after {} is not between {} and {}: with a shorter time, a change of the leader would stop tasks",
            format_duration(after),
            format_duration(STOP_AFTER_MIN),
            format_duration(STOP_AFTER_MAX)
        ));
    }
    restart(&spec.task.restart, out);
    placement::check(spec, out);
    ports(spec, out);
    endpoint::network_mode(spec, out);
    route::check(spec, out);
    route::allow_from(spec, out);
    super::names_and_slots::check(spec, out);
    super::route_logins::check(spec, out);
    out.note(SpecPart::Log, template::check_log_driver(&spec.task.log));
    out.check_size_within(spec, bytes_max);
    problems.all
}

fn restart(restart: &RestartPolicy, out: &mut Problems<'_>) {
    if restart.max_attempts > RESTARTS_MAX {
        out.add_entry(
            SpecPart::Restart,
            "max_attempts",
            format!(
                "restart max attempts {} is too high: use at most {RESTARTS_MAX}, or 0 for no limit",
                restart.max_attempts
            ),
        );
    }
    for (name, d) in [
        ("restart delay", restart.delay),
        ("restart window", restart.window),
        ("restart max delay", restart.max_delay),
        ("restart reset after", restart.reset_after),
    ] {
        out.note(SpecPart::Restart, duration(name, d));
    }
    if !restart.max_delay.is_zero() && restart.max_delay < restart.delay {
        out.add_entry(
            SpecPart::Restart,
            "max_delay",
            format!(
                "restart max delay {} is less than the restart delay {}",
                format_duration(restart.max_delay),
                format_duration(restart.delay)
            ),
        );
    }
    if restart.reset_after.is_zero() {
        out.add_entry(
            SpecPart::Restart,
            "reset_after",
            "restart reset after 0s: give the time after which a running task counts as good, such as 60s",
        );
    }
}

fn templates(spec: &ServiceSpec, c: &ContainerSpec, out: &mut Problems<'_>) {
    let is_in = |hooks: &[Hook], text: &str| hooks.iter().any(|hook| hook.env.iter().any(|e| e == text));
    for (text, why) in template::problems(c, &spec.name, &spec.labels).take(PROBLEMS_MAX) {
        let hooks = health::kinds(c)
            .into_iter()
            .find(|(_, _, hooks)| is_in(hooks, text));
        if c.env.iter().any(|e| e == text) {
            out.add_entry(
                SpecPart::Environment,
                text.split('=').next().unwrap_or_default(),
                why,
            );
        } else if c.hostname == text {
            out.add(SpecPart::Hostname, why);
        } else {
            out.add_entry(hooks.map_or(SpecPart::Mounts, |(part, ..)| part), text, why);
        }
    }
}

fn resources(own: &Resources, out: &mut Problems<'_>) {
    let (limits, reserved) = (&own.limits, &own.reservations);
    for (part, what, cpu) in [
        (SpecPart::Limits, "CPU limit", limits.cpu),
        (SpecPart::Reservations, "CPU reservation", reserved.cpu),
    ] {
        if cpu != NanoCpus(0) && cpu < CPU_MIN {
            out.add_entry(
                part,
                "cpus",
                format!("the {what} {cpu} is below the minimum of {CPU_MIN}"),
            );
        }
    }
    for (part, what, memory) in [
        (SpecPart::Limits, "memory limit", limits.memory),
        (SpecPart::Reservations, "memory reservation", reserved.memory),
    ] {
        if memory != Bytes(0) && memory < MEMORY_MIN {
            out.add_entry(
                part,
                "memory",
                format!("the {what} {memory} is below the minimum of {MEMORY_MIN}"),
            );
        }
    }
    if limits.cpu.0 > 0 && reserved.cpu > limits.cpu {
        out.add_entry(
            SpecPart::Reservations,
            "cpus",
            format!(
                "the service reserves {} CPUs for each task, which is more than the CPU limit of {}",
                reserved.cpu, limits.cpu
            ),
        );
    }
    if limits.memory.0 > 0 && reserved.memory > limits.memory {
        out.add_entry(
            SpecPart::Reservations,
            "memory",
            format!(
                "the service reserves {} of memory for each task, which is more than the memory limit of {}",
                reserved.memory, limits.memory
            ),
        );
    }
    if limits.swap.is_some() && limits.memory.0 == 0 {
        out.add(
            SpecPart::Limits,
            "the service limits swap but not memory: set a memory limit as well",
        );
    }
    out.note_entry(SpecPart::Reservations, "generic_resources", generic(reserved));
}

fn generic(reserved: &Reservations) -> Result<(), String> {
    if reserved.generic.len() > KINDS_MAX {
        return Err(format!(
            "the service reserves more than {KINDS_MAX} kinds of generic resources, which is the maximum"
        ));
    }
    for (kind, count) in &reserved.generic {
        parse_amount(&format!("{kind}={count}"))?;
    }
    for (kind, names) in &reserved.named {
        let texts: Vec<String> = names.iter().map(|name| format!("{kind}={name}")).collect();
        let read = GenericResources::parse(texts.iter().map(String::as_str))?;
        if !read.counted.is_empty() {
            return Err(format!(
                "the name of a generic resource of the kind {kind} cannot be a number: reserve a number of them instead"
            ));
        }
        if reserved
            .generic
            .get(kind)
            .is_none_or(|count| *count < read.total(kind))
        {
            return Err(format!(
                "the service names more generic resources of the kind {kind} than it reserves: raise their number"
            ));
        }
    }
    Ok(())
}

fn rebalance(spec: &ServiceSpec) -> Result<(), String> {
    if spec.rebalance != Rebalance::OnJoin {
        return Ok(());
    }
    if !matches!(spec.mode, ServiceMode::Replicated { .. }) {
        return Err("rebalance needs mode replicated: in other modes tasks cannot move".into());
    }
    if spec.task.placement.strategy == PlacementStrategy::Binpack {
        return Err(
            "rebalance does not work with the strategy binpack, which keeps the tasks on few nodes".into(),
        );
    }
    if spec.is_exclusive(&spec.task) {
        return Err(
            "rebalance does not work with on disconnect: stop-after, because a moving task starts on the new node first: remove one of them, or allow two tasks in a slot with update order start-first"
                .into(),
        );
    }
    Ok(())
}

fn autoscale(spec: &ServiceSpec, rule: &Autoscale) -> Result<(), String> {
    if !matches!(spec.mode, ServiceMode::Replicated { .. }) {
        return Err("autoscale needs mode replicated: other modes have no number of replicas".into());
    }
    if rule.max == 0 || rule.min > rule.max || rule.max > REPLICAS_MAX {
        return Err(format!(
            "autoscale from {} to {}: max must be at least 1, and between min and {REPLICAS_MAX}",
            rule.min, rule.max
        ));
    }
    // Between no task and one task, only the first request and the idle time decide.
    let only_sleeps = (rule.min, rule.max) == (0, 1);
    if rule.cpu.is_none() && rule.memory.is_none() && rule.requests.is_none() && !only_sleeps {
        return Err(
            "autoscale needs a target: cpu or memory, in per cent of the resources of a task, or requests"
                .into(),
        );
    }
    if rule.requests.is_some_and(|n| !(1..=REQUESTS_MAX).contains(&n)) {
        return Err(format!(
            "the autoscale target of requests is not between 1 and {REQUESTS_MAX}"
        ));
    }
    if let Some(idle) = rule.idle_after {
        duration("autoscale idle_after", idle)?;
        if rule.min > 0 {
            return Err("autoscale idle_after has an effect only with min 0: set that, or remove it".into());
        }
        if idle < IDLE_AFTER_MIN {
            return Err(format!(
                "autoscale idle_after is too short: give at least {}",
                format_duration(IDLE_AFTER_MIN)
            ));
        }
    }
    for (name, target) in [("cpu", rule.cpu), ("memory", rule.memory)] {
        if target.is_some_and(|t| !(1..=1000).contains(&t)) {
            return Err(format!(
                "the autoscale target of {name} is not between 1 and 1000 per cent"
            ));
        }
    }
    if rule.memory.is_some() && spec.task.reservations().memory.0 == 0 && spec.task.limits().memory.0 == 0 {
        return Err("autoscale by memory needs a memory reservation or limit, because the target is a percentage of it".into());
    }
    duration("autoscale scale_down_after", rule.scale_down_after)
}

fn update(what: &str, config: &UpdateConfig) -> Result<(), String> {
    duration(&format!("{what} delay"), config.delay)?;
    duration(&format!("{what} monitor"), config.monitor_or_default())?;
    duration(&format!("{what} progress deadline"), config.progress_deadline)?;
    let deadline = config.progress_deadline;
    if !deadline.is_zero() && deadline < Duration::from_secs(1) {
        return Err(format!(
            "the {what} progress deadline {} is shorter than a second: give a longer time, or 0 for none",
            format_duration(deadline)
        ));
    }
    let steers_canaries = config.canary_weight.is_some() || config.judges_canaries;
    if (config.canary > 0 || steers_canaries) && what == "rollback" {
        return Err("a rollback has no canaries: set them for the update".into());
    }
    if steers_canaries && config.canary == 0 {
        return Err("canary_weight and canary_judge need canaries: set canary to at least 1".into());
    }
    if let Some(weight) = config.canary_weight.filter(|weight| !(1..=99).contains(weight)) {
        return Err(format!(
            "the canary weight {weight} is not between 1 and 99 per cent"
        ));
    }
    if !(0.0..=1.0).contains(&config.max_failure_ratio) {
        return Err(format!(
            "the {what} failure ratio {} is not between 0 and 1",
            config.max_failure_ratio
        ));
    }
    Ok(())
}

/// UDP ports that all hosts use for the networks between them: VXLAN (IANA) and encrypted networks.
const OVERLAY_PORTS: [u16; 2] = [Cluster::VXLAN_PORT, Cluster::WIREGUARD_PORT];

/// Whether ports can be published on this address of a node. The kernel forwards nothing from `::1`, and a link-local
/// address is valid only together with its interface.
fn is_of_hosts(address: &str) -> bool {
    match address.parse() {
        Ok(IpAddr::V4(_)) => true,
        Ok(IpAddr::V6(a)) => !a.is_loopback() && !a.is_unicast_link_local() && a.to_ipv4_mapped().is_none(),
        Err(_) => false,
    }
}

fn ports(spec: &ServiceSpec, out: &mut Problems<'_>) {
    let ports = &spec.endpoint.ports;
    if ports.len() > PORTS_MAX {
        return out.add(
            SpecPart::Ports,
            format!("the service publishes more than {PORTS_MAX} ports, which is the maximum: for more, use the network of the host (`network_mode: host`, or --network host)"),
        );
    }
    for (i, port) in ports.iter().enumerate() {
        let number = endpoint::number(port);
        if port.target == 0 {
            out.add_entry(
                SpecPart::Ports,
                number,
                "a published port has no target: write the port of the container, from 1 to 65535",
            );
        }
        if !port.host_ip.is_empty() && !is_of_hosts(&port.host_ip) {
            out.add_entry(SpecPart::Ports, number, format!(
                "port {}: the port cannot be published on the address \"{}\": write an address of the nodes, such as 127.0.0.1 (but not ::1 or a link-local one), or leave it out",
                port.target, port.host_ip
            ));
        }
        if port.protocol == Protocol::Sctp {
            out.add_entry(
                SpecPart::Ports,
                number,
                format!(
                    "port {}/sctp: sctp cannot be published yet: use tcp or udp",
                    port.target
                ),
            );
        }
        if port.proxy && port.protocol != Protocol::Tcp {
            out.add_entry(
                SpecPart::Ports,
                number,
                format!(
                    "port {}/{}: the PROXY protocol works only with tcp",
                    port.target,
                    port.protocol.as_str()
                ),
            );
        }
        if port.protocol == Protocol::Udp && OVERLAY_PORTS.contains(&port.published) {
            out.add_entry(
                SpecPart::Ports,
                number,
                format!(
                    "port {}/udp is used for the networks between the hosts: publish another port",
                    port.published
                ),
            );
        }
        let twice = ports[..i].iter().any(|p| port.published != 0 && p.collides(port));
        if twice {
            out.add_entry(
                SpecPart::Ports,
                number,
                format!(
                    "port {}/{} is published twice",
                    port.published,
                    port.protocol.as_str()
                ),
            );
        }
    }
}
