//! Checks the parts of a service spec that do not depend on the state.

use std::net::IpAddr;
use std::time::Duration;

use model::object::Cluster;
use model::spec::{
    Autoscale, CPU_MIN, ContainerSpec, GenericResources, IMAGE_MAX, ImageRef, KINDS_MAX, Labels, MEMORY_MIN,
    Mount, MountKind, OnDisconnect, PRIORITY_MAX, PlacementStrategy, Protocol, REPLICAS_MAX, Rebalance,
    STOP_AFTER_MAX, STOP_AFTER_MIN, ServiceMode, ServiceSpec, UpdateConfig, check_name, check_volume_name,
    parse_amount,
};
use model::units::format_duration;
use model::{Bytes, Level, NanoCpus, template};

use super::duration::duration;
use super::{Refusal, dependencies, job};
use crate::schedule::affinity::{self, AFFINITIES_MAX};
use crate::schedule::constraint::{self, CONSTRAINTS_MAX};
use crate::schedule::spread;

/// Maximum number of labels of one object. With this limit and [`LABEL_MAX`], objects stay below the size limit of a
/// Raft entry.
const LABELS_MAX: usize = 1_000;
/// Maximum size of one label with its name, in bytes.
const LABEL_MAX: usize = 16 << 10;
/// Maximum length of the digest in an image reference, including its `@`.
const DIGEST_MAX: usize = 80;
/// Maximum length of the name of a volume driver. The name may contain a registry and a tag.
const DRIVER_MAX: usize = 255;
/// Maximum number of entries in one list of a container spec, such as its mounts.
const LIST_MAX: usize = 1_000;
/// Maximum number of published ports of a service. Telephone and game servers use thousands.
const PORTS_MAX: usize = 4_096;
/// Maximum size of command, arguments and environment together, in bytes. The kernel accepts 2 MiB (execve(2)).
const WORDS_MAX: usize = 1 << 20;
/// Maximum number of restarts that a restart policy may allow. The managers count restarts on the ended tasks of a
/// slot, and keep only a limited number of these tasks.
const RESTARTS_MAX: u64 = Cluster::HISTORY_MAX as u64 - 1;

pub(super) fn labels(kind: &str, name: &str, labels: &Labels) -> Result<(), Refusal> {
    if labels.len() > LABELS_MAX {
        return Err(Refusal::invalid(format!(
            "{kind} {name} has more than {LABELS_MAX} labels"
        )));
    }
    for (key, value) in labels {
        if key.is_empty() || key.len() + value.len() > LABEL_MAX {
            return Err(Refusal::invalid(format!(
                "{kind} {name}: a label needs a name, and its name and value can have at most {LABEL_MAX} bytes together"
            )));
        }
    }
    Ok(())
}

/// Checks the parts of a service spec that do not depend on the state.
pub(super) fn service(spec: &ServiceSpec) -> Result<(), Refusal> {
    check_name("service", &spec.name)?;
    let at = |problem: String| Refusal::invalid(format!("service {}: {problem}", spec.name));
    labels("service", &spec.name, &spec.labels)?;
    labels("container of service", &spec.name, &spec.task.container.labels)?;
    let replicas = match spec.mode {
        ServiceMode::Replicated { replicas } => replicas,
        ServiceMode::ReplicatedJob { completions, .. } => completions,
        ServiceMode::Global | ServiceMode::GlobalJob => 0,
    };
    if replicas > REPLICAS_MAX {
        return Err(at(format!(
            "{replicas} replicas are too many: at most {REPLICAS_MAX} are allowed"
        )));
    }
    if let Some(rule) = &spec.autoscale {
        autoscale(spec, rule).map_err(at)?;
    }
    rebalance(spec).map_err(at)?;
    job::check(spec).map_err(at)?;
    container(&spec.task.container).map_err(at)?;
    template::check(&spec.task.container, &spec.name, &spec.labels).map_err(at)?;
    resources(spec).map_err(at)?;
    update("update", &spec.update).map_err(at)?;
    update("rollback", &spec.rollback).map_err(at)?;
    if spec.rollback.failure_action == model::spec::FailureAction::Rollback {
        return Err(at(
            "a rollback cannot be rolled back: set the failure action of the rollback to pause or continue"
                .into(),
        ));
    }
    if let OnDisconnect::StopAfter(after) = spec.task.on_disconnect
        && !(STOP_AFTER_MIN..=STOP_AFTER_MAX).contains(&after)
    {
        return Err(at(format!(
            "on disconnect: stop-after {} is not between {} and {}: with a shorter time, a change of the leader would stop tasks",
            format_duration(after),
            format_duration(STOP_AFTER_MIN),
            format_duration(STOP_AFTER_MAX)
        )));
    }
    let restart = &spec.task.restart;
    if restart.max_attempts > RESTARTS_MAX {
        return Err(at(format!(
            "restart max attempts {} is too high: use at most {RESTARTS_MAX}, or 0 for no limit",
            restart.max_attempts
        )));
    }
    for (name, d) in [
        ("restart delay", restart.delay),
        ("restart window", restart.window),
        ("restart max delay", restart.max_delay),
        ("restart reset after", restart.reset_after),
    ] {
        duration(name, d).map_err(at)?;
    }
    if !restart.max_delay.is_zero() && restart.max_delay < restart.delay {
        return Err(at(format!(
            "restart max delay {} is less than the restart delay {}",
            format_duration(restart.max_delay),
            format_duration(restart.delay)
        )));
    }
    if restart.reset_after.is_zero() {
        return Err(at(
            "restart reset after 0s: give the time after which a running task counts as good, such as 60s"
                .into(),
        ));
    }
    let placement = &spec.task.placement;
    if placement.constraints.len() > CONSTRAINTS_MAX {
        return Err(at(format!(
            "the service has more than {CONSTRAINTS_MAX} placement constraints, which is the maximum"
        )));
    }
    for text in &placement.constraints {
        constraint::parse(text).map_err(|e| at(e.to_string()))?;
    }
    if placement.affinity.len() > AFFINITIES_MAX {
        return Err(at(format!(
            "the service has more than {AFFINITIES_MAX} affinities, which is the maximum"
        )));
    }
    for text in &placement.affinity {
        let affinity = affinity::parse(text).map_err(at)?;
        if affinity.together && affinity.service == spec.name {
            return Err(at(format!(
                "the affinity \"{text}\" refers to the service itself, so the first task would find no node: remove this affinity"
            )));
        }
    }
    dependencies::validate(spec).map_err(at)?;
    if spec.task.priority > PRIORITY_MAX {
        return Err(at(format!(
            "priority {} is not between 0 and {PRIORITY_MAX}",
            spec.task.priority
        )));
    }
    spread::check(placement).map_err(at)?;
    ports(spec).map_err(at)?;
    model::template::check_log_driver(&spec.task.log).map_err(at)
}

/// Files below /proc that a mount may replace, as in runc. Tools such as lxcfs use this to show a container its own CPU
/// and memory values. The runtime has the same list.
const PROC_FILES: [&str; 11] = [
    "/proc/cpuinfo",
    "/proc/diskstats",
    "/proc/loadavg",
    "/proc/meminfo",
    "/proc/net/dev",
    "/proc/slabinfo",
    "/proc/stat",
    "/proc/swaps",
    "/proc/sys/crypto/fips_enabled",
    "/proc/sys/kernel/ns_last_pid",
    "/proc/uptime",
];

fn container(c: &ContainerSpec) -> Result<(), String> {
    if c.image.trim().is_empty() {
        return Err("the service has no image: write the name of an image".into());
    }
    let bare = ImageRef {
        digest: None,
        ..ImageRef::parse(&c.image)
    };
    if bare.key().len() > IMAGE_MAX
        || c.image.len() > IMAGE_MAX + DIGEST_MAX
        || c.image.chars().any(|ch| ch.is_whitespace() || ch.is_control())
    {
        return Err("the image reference has white space or more than 512 characters".into());
    }
    let lists = [
        c.command.len(),
        c.args.len(),
        c.env.len(),
        c.mounts.len(),
        c.secrets.len(),
        c.configs.len(),
        c.hosts.len(),
    ];
    if lists.iter().any(|n| *n > LIST_MAX) {
        return Err(format!(
            "the container has more than {LIST_MAX} arguments, environment variables, mounts, secrets, configs or hosts, which is the maximum"
        ));
    }
    let words = c.command.iter().chain(&c.args).chain(&c.env);
    if words.clone().map(|w| w.len() + 1).sum::<usize>() > WORDS_MAX {
        return Err(format!(
            "command, arguments and environment have more than {WORDS_MAX} bytes"
        ));
    }
    if words.clone().any(|w| w.contains('\0')) {
        return Err("command, arguments and environment must not contain a NUL byte".into());
    }
    for env in &c.env {
        if env.split('=').next().is_none_or(str::is_empty) {
            return Err(format!(
                "the environment variable \"{env}\" has no name: write NAME=VALUE"
            ));
        }
    }
    if !c.dir.is_empty() && !c.dir.starts_with('/') {
        return Err(format!(
            "the working directory {} must be an absolute path",
            c.dir
        ));
    }
    if !(-1000..=1000).contains(&c.oom_score_adj) {
        return Err("the OOM score adjustment must be between -1000 and 1000".into());
    }
    if !c.stop_signal.is_empty() && model::signal::parse(&c.stop_signal).is_none() {
        return Err(format!(
            "there is no stop signal {}: write a name such as SIGTERM or SIGRTMIN+3, or a number from 1 to 64",
            c.stop_signal
        ));
    }
    if let Some(grace) = c.stop_grace {
        duration("stop grace period", grace)?;
    }
    for server in &c.dns.servers {
        if server.parse::<IpAddr>().is_err() {
            return Err(format!(
                "the name server \"{server}\" is not an address: write one such as 10.0.0.53"
            ));
        }
    }
    for word in c.dns.search.iter().chain(&c.dns.options) {
        if word.is_empty() || word.contains(char::is_whitespace) {
            return Err(format!(
                "\"{word}\" is not a search domain or resolver option: write each one without spaces"
            ));
        }
    }
    c.options.check()?;
    if let Some(flag) = c.options.not_for_services().first() {
        return Err(format!(
            "{flag} is only for containers without a service, because the tasks of a service change and move between nodes: leave it out, or use `rswarm run`"
        ));
    }
    super::health::check(c)?;
    targets(c)
}

/// Checks the paths in the container at which mounts, secrets and configs appear: each is an absolute path without
/// `..`, and none is used twice.
fn targets(c: &ContainerSpec) -> Result<(), String> {
    let mut seen: Vec<String> = Vec::new();
    let mut claim = |path: String| {
        let bad = path.split('/').any(|part| part == "..") || path.contains('\0') || !path.starts_with('/');
        // `//proc` and `/./proc` are equal paths.
        let parts: Vec<&str> = path.split('/').filter(|p| !matches!(*p, "" | ".")).collect();
        let clean = format!("/{}", parts.join("/"));
        let hides =
            parts.first().is_none_or(|first| *first == "proc") && !PROC_FILES.contains(&clean.as_str());
        if bad || hides {
            return Err(format!(
                "nothing can be mounted at {path}: write an absolute path without \"..\", outside /proc (only single files such as {} can be \
                 replaced there)",
                PROC_FILES[0]
            ));
        }
        let path = clean;
        if seen.contains(&path) {
            return Err(format!("two mounts, secrets or configs have the target {path}"));
        }
        seen.push(path);
        Ok(())
    };
    for mount in &c.mounts {
        claim(mount.target.clone())?;
        source(mount)?;
    }
    for secret in &c.secrets {
        let name = &secret.target.name;
        claim(if name.starts_with('/') {
            name.clone()
        } else {
            format!("/run/secrets/{name}")
        })?;
        mode(secret.target.mode)?;
    }
    for config in &c.configs {
        let name = &config.target.name;
        claim(if name.starts_with('/') {
            name.clone()
        } else {
            format!("/{name}")
        })?;
        mode(config.target.mode)?;
    }
    Ok(())
}

fn mode(mode: u32) -> Result<(), String> {
    if mode > 0o7777 {
        Err(format!("{mode:o} is not a file mode: use 0000 to 7777"))
    } else {
        Ok(())
    }
}

fn source(mount: &Mount) -> Result<(), String> {
    match &mount.kind {
        MountKind::Bind { source, .. } => {
            if !source.starts_with('/') || source.split('/').any(|p| p == "..") {
                return Err(format!(
                    "the source \"{source}\" of a bind mount must be an absolute path without \"..\""
                ));
            }
            Ok(())
        }
        MountKind::Volume {
            name,
            driver,
            subpath,
            ..
        } => {
            if !name.is_empty() {
                check_volume_name(name).map_err(|e| e.to_string())?;
            }
            if driver.len() > DRIVER_MAX || driver.contains(|c: char| c.is_whitespace() || c.is_control()) {
                return Err(format!(
                    "volume {name}: {driver:?} is not the name of a volume driver"
                ));
            }
            if subpath.starts_with('/') || subpath.split('/').any(|p| p == "..") {
                return Err(format!(
                    "volume {name}: the subpath {subpath} must stay inside the volume"
                ));
            }
            Ok(())
        }
        MountKind::Tmpfs(tmpfs) => tmpfs.mode.map_or(Ok(()), mode),
    }
}

fn resources(spec: &ServiceSpec) -> Result<(), String> {
    let (limits, reserved) = (&spec.task.resources.limits, &spec.task.resources.reservations);
    for (what, cpu) in [("CPU limit", limits.cpu), ("CPU reservation", reserved.cpu)] {
        if cpu != NanoCpus(0) && cpu < CPU_MIN {
            return Err(format!("the {what} {cpu} is below the minimum of {CPU_MIN}"));
        }
    }
    for (what, memory) in [
        ("memory limit", limits.memory),
        ("memory reservation", reserved.memory),
    ] {
        if memory != Bytes(0) && memory < MEMORY_MIN {
            return Err(format!(
                "the {what} {memory} is below the minimum of {MEMORY_MIN}"
            ));
        }
    }
    if limits.cpu.0 > 0 && reserved.cpu > limits.cpu {
        return Err(format!(
            "the service reserves {} CPUs for each task, which is more than the CPU limit of {}",
            reserved.cpu, limits.cpu
        ));
    }
    if limits.memory.0 > 0 && reserved.memory > limits.memory {
        return Err(format!(
            "the service reserves {} of memory for each task, which is more than the memory limit of {}",
            reserved.memory, limits.memory
        ));
    }
    if limits.swap.is_some() && limits.memory.0 == 0 {
        return Err("the service limits swap but not memory: set a memory limit as well".into());
    }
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
    if spec.rebalance == Rebalance::Never {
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
    if rule.min == 0 || rule.min > rule.max || rule.max > REPLICAS_MAX {
        return Err(format!(
            "autoscale from {} to {}: min must be at least 1, and max must be between min and {REPLICAS_MAX}",
            rule.min, rule.max
        ));
    }
    if rule.cpu.is_none() && rule.memory.is_none() {
        return Err(
            "autoscale needs a target: cpu, memory or both, in per cent of the resources of a task".into(),
        );
    }
    for (name, target) in [("cpu", rule.cpu), ("memory", rule.memory)] {
        if target.is_some_and(|t| !(1..=1000).contains(&t)) {
            return Err(format!(
                "the autoscale target of {name} is not between 1 and 1000 per cent"
            ));
        }
    }
    let resources = &spec.task.resources;
    if rule.memory.is_some() && resources.reservations.memory.0 == 0 && resources.limits.memory.0 == 0 {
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
    if config.canary > 0 && what == "rollback" {
        return Err("a rollback has no canaries: set them for the update".into());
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

fn ports(spec: &ServiceSpec) -> Result<(), String> {
    let ports = &spec.endpoint.ports;
    if ports.len() > PORTS_MAX {
        return Err(format!(
            "the service publishes more than {PORTS_MAX} ports, which is the maximum"
        ));
    }
    for (i, port) in ports.iter().enumerate() {
        if port.target == 0 {
            return Err(
                "a published port has no target: write the port of the container, from 1 to 65535".into(),
            );
        }
        if !port.host_ip.is_empty() && !is_of_hosts(&port.host_ip) {
            return Err(format!(
                "port {}: the port cannot be published on the address \"{}\": write an address of the nodes, such as 127.0.0.1 (but not ::1 or a link-local one), or leave it out",
                port.target, port.host_ip
            ));
        }
        if port.protocol == Protocol::Sctp {
            return Err(format!(
                "port {}/sctp: sctp cannot be published yet: use tcp or udp",
                port.target
            ));
        }
        if port.proxy && port.protocol != Protocol::Tcp {
            return Err(format!(
                "port {}/{}: the PROXY protocol works only with tcp",
                port.target,
                port.protocol.as_str()
            ));
        }
        if port.protocol == Protocol::Udp && OVERLAY_PORTS.contains(&port.published) {
            return Err(format!(
                "port {}/udp is used for the networks between the hosts: publish another port",
                port.published
            ));
        }
        let twice = ports[..i]
            .iter()
            .any(|p| port.published != 0 && p.collides(port, Level::OURS));
        if twice {
            return Err(format!(
                "port {}/{} is published twice",
                port.published,
                port.protocol.as_str()
            ));
        }
    }
    Ok(())
}
