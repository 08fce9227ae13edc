//! The name of every field of the specs. The tables take each struct and enum apart without `..`, so a new field does
//! not compile until it is listed here.

use std::ops::RangeInclusive;

use crate::spec::{
    Autoscale, Companion, CompanionRole, Concurrency, ConfigRef, ContainerOptions, ContainerSpec, Cors,
    Dependency, DependencyCondition, Device, DiskLimits, DnsConfig, EndpointMode, EndpointSpec, ErrorPage,
    FailureAction, FileSpec, FileTarget, Healthcheck, Hook, Hsts, ImageMount, Limits, LogDriver, Maintenance,
    Mount, MountKind, NetProbe, NetworkAttachment, NetworkSpec, OnDisconnect, PageSource, Placement,
    PlacementStrategy, Platform, PortSpec, Protocol, PublishMode, RateLimit, Rebalance, Reservations,
    Resources, RestartCondition, RestartPolicy, Route, RouteAuth, RouteProtocol, RouteRules, RouteTls,
    Schedule, Seccomp, SecretDriver, SecretRef, ServiceMode, ServiceSpec, SharedNamespace, TaskSpec, TaskTls,
    TmpfsMount, Ulimit, UpdateConfig, UpdateOrder, format_statuses,
};
use crate::spec::{Discovery, DiscoveryName, DiscoveryPort, NameMode, SlotOrder, SlotRules};
use crate::{ConfigId, NetworkId, SecretId};

use super::flatten::{Fields, Flatten, below, one_line};
use super::size::{EncodedSize, with_length};

/// Adds one field of a table. `field: "name"` gives it another name, `""` that of its struct, and `with function` its
/// own form.
macro_rules! field {
    ($field:ident, $path:ident, $into:ident; $($name:literal)?; $($with:ident)?) => {{
        let path = below($path, [$($name,)? stringify!($field)][0]);
        field!(@add $field, &path, $into; $($with)?);
    }};
    (@both $before:expr, $after:expr, $path:expr, $old:ident, $new:ident;) => { $before.flatten_both($after, $path, $old, $new) };
    (@both $before:expr, $after:expr, $path:expr, $old:ident, $new:ident; $with:ident) => {{
        $with($before, $path, $old);
        $with($after, $path, $new);
    }};
    (@add $field:ident, $path:expr, $into:ident;) => { $field.flatten($path, $into) };
    (@add $field:ident, $path:expr, $into:ident; $with:ident) => { $with($field, $path, $into) };
}

macro_rules! structs {
    ($($kind:ty { $($field:ident $(: $name:literal)? $(with $with:ident)?),* })*) => {$(
        impl Flatten for $kind {
            fn flatten(&self, path: &str, into: &mut Fields) {
                let Self { $($field),* } = self;
                $(field!($field, path, into; $($name)?; $($with)?);)*
            }

            fn flatten_both(&self, after: &Self, path: &str, old: &mut Fields, new: &mut Fields) {
                $(if self.$field != after.$field {
                    let path = below(path, [$($name,)? stringify!($field)][0]);
                    field!(@both &self.$field, &after.$field, &path, old, new; $($with)?);
                })*
            }
        }

        impl EncodedSize for $kind {
            fn encoded_size(&self) -> usize {
                with_length([$(self.$field.encoded_size()),*].iter().sum())
            }
        }
    )*};
}

/// Each variant has a word, and is followed by its fields.
macro_rules! enums {
    ($($kind:ty { $($word:literal = $variant:ident $(($one:ident))? $({ $($field:ident),* })?),* })*) => {$(
        impl Flatten for $kind {
            fn flatten(&self, path: &str, into: &mut Fields) {
                match self {$(
                    Self::$variant $(($one))? $({ $($field),* })? => {
                        into.set(path, $word);
                        $(field!($one, path, into;;);)?
                        $($(field!($field, path, into;;);)*)?
                    }
                )*}
            }
        }

        impl EncodedSize for $kind {
            fn encoded_size(&self) -> usize {
                match self {$(
                    Self::$variant $(($one))? $({ $($field),* })? => {
                        with_length([$word.len() $(, $one.encoded_size())? $($(, $field.encoded_size())*)?].iter().sum())
                    }
                )*}
            }
        }
    )*};
}

/// Each entry of these lists is one line, under the name that the closure returns.
macro_rules! lists {
    ($($kind:ty: $name:expr;)*) => {$(
        impl Flatten for Vec<$kind> {
            fn flatten(&self, path: &str, into: &mut Fields) {
                let name: fn(usize, &$kind) -> String = $name;
                let entry = |(at, entry)| (name(at + 1, entry), one_line(entry));
                into.entries(path, self.iter().enumerate().map(entry));
            }
        }
    )*};
}

/// This is no setting, so no list of changes names it.
impl Flatten for crate::spec::UnsentParts {
    fn flatten(&self, _: &str, _: &mut Fields) {}
}

impl EncodedSize for crate::spec::UnsentParts {
    fn encoded_size(&self) -> usize {
        self.0.encoded_size()
    }
}

structs! {
    ServiceSpec {
        name, labels: "deploy.labels", task: "", mode with replicas, update: "update_config", rollback: "rollback_config", endpoint: "",
        schedule, autoscale, rebalance, routes, logins, allow_from with allowed, discovery: "", slots: "",
        is_confined: "under_policy", renews_image: "renews_image", unsent, exposed_ports: "expose"
    }
    TaskSpec {
        container: "", resources, restart: "restart_policy", placement, networks, host_network, no_network, available_at_start,
        log: "logging", force_update: "forced_rollouts", on_disconnect, depends_on, priority, container_name: "main_container", companions, share_processes,
        own_users: "user_namespace"
    }
    ContainerSpec {
        image, command: "entrypoint", no_entrypoint, args: "command", env: "environment" with variables, hostname, dir: "working_dir",
        user, groups: "group_add", tty, open_stdin: "stdin_open", read_only, init, labels, mounts: "volumes", secrets, configs,
        healthcheck, readiness, startup, pre_start, post_start, pre_stop, hosts: "extra_hosts", dns, stop_signal,
        stop_grace: "stop_grace_period", cap_add, cap_drop, no_new_privileges, ulimits, sysctls, oom_score_adj, options: ""
    }
    ContainerOptions {
        privileged, devices, device_rules: "device_cgroup_rules", pid, ipc, uts_of_host, cgroups_of_host, cgroup_parent, seccomp,
        apparmor, unmasked, domainname, shm_size, cpu_shares, cpuset_cpus, cpuset_mems, memory_reservation, memory_swappiness,
        oom_kill_disable, disk_weight, disks, mac_address, volumes_from, links, image_mounts, expand_variables, fs_group, non_root,
        create_subpaths, open_new_volumes, primary_group
    }
    Autoscale { min, max, cpu, memory, requests, idle_after, scale_down_after }
    Companion { name with in_path, role, own_restart, container: "", resources }
    ConfigRef { id: "version", name with in_path, target: "" }
    Dependency { service with in_path, condition: "", optional, restart }
    Device { host, container with in_path, access }
    Discovery { namespace, names, reach, allow_stacks }
    DiscoveryName { name with in_path, mode: "", task_names, slot, own_address, ports }
    DiscoveryPort { port with in_path, protocol with in_path, target, name }
    DiskLimits { path with in_path, weight, read_bytes, write_bytes, read_operations, write_operations }
    DnsConfig { servers, search, options }
    EndpointSpec { mode: "endpoint_mode", ports }
    FileTarget { name: "target", uid, gid, mode with octal }
    Healthcheck { test, net: "probe", interval, timeout, retries, start_period, start_interval, delay, assume_healthy, successes }
    Hook { command, user, dir: "working_dir", env: "environment" }
    ImageMount { image, subpath, target with in_path, image_id }
    Limits { cpu: "cpus", memory, pids, disk, swap }
    LogDriver { name: "driver", options }
    Mount { kind: "", target with in_path, read_only }
    NetworkAttachment { network: "id", name with in_path, encrypted, aliases, address, address6 }
    NetworkSpec { name, labels, driver, options, internal, attachable, ingress, ipv6, subnets, gateways, ranges, reserved }
    Placement { constraints, spread, max_replicas_per_node, platforms, strategy, affinity, image_architecture with derived }
    Platform { os, arch }
    PortSpec { published, target with in_path, protocol with in_path, mode, host_ip, proxy, name }
    Reservations { cpu: "cpus", memory, generic, named }
    Resources { limits, reservations }
    RestartPolicy { condition, delay, max_attempts, window, max_delay, reset_after }
    Route {
        host with in_path, path with in_path, exact, port, protocol, strip_path, sticky, redirect_to, timeout, allow, auth, tls, task_tls,
        rules: ""
    }
    RouteRules {
        request_headers: "headers.request", response_headers: "headers.response", hsts, cors, compress, error_pages, maintenance,
        rate_limit, max_body, raw_path, add_prefix
    }
    Cors { origins, methods, headers, expose, credentials, max_age }
    ErrorPage { statuses: "status" with status_list, source: "" }
    Hsts { max_age, include_subdomains, preload }
    Maintenance { page: "" with page_summary, except }
    RateLimit { average, period, burst }
    TaskTls { server_name, ca_secret: "ca", ca_version, insecure_skip_verify }
    Schedule { cron, timezone, concurrency, history, starting_deadline }
    SecretDriver { name: "", options }
    SecretRef { id: "version", name with in_path, target: "", variable }
    TmpfsMount { size, mode with optional_octal, uid, gid, exec }
    SlotRules { ordered, patient, max_surge, max_unavailable, run_timeout }
    Ulimit { name with in_path, soft, hard }
    UpdateConfig {
        parallelism, delay, monitor, failure_action, max_failure_ratio, order, is_stop_first_explicit, canary, progress_deadline,
        canary_weight, judges_canaries
    }
}

enums! {
    CompanionRole { "init" = Init, "early" = Early, "sidecar" = Sidecar, "late" = Late }
    Concurrency { "forbid" = Forbid, "allow" = Allow, "replace" = Replace }
    DependencyCondition { "started" = Started, "healthy" = Healthy, "completed" = Completed }
    EndpointMode { "vip" = Vip, "dnsrr" = DnsRr }
    FailureAction { "pause" = Pause, "continue" = Continue, "rollback" = Rollback }
    MountKind {
        "volume" = Volume { name, no_copy, subpath, driver, options, labels },
        "bind" = Bind { source, propagation, non_recursive, create_source },
        "tmpfs" = Tmpfs(tmpfs),
        "scratch" = Scratch { name, in_memory, size, subpath }
    }
    NetProbe { "http" = Http { port, path, status, headers, https }, "tcp" = Tcp { port }, "grpc" = Grpc { port, service } }
    OnDisconnect { "keep" = Keep, "stop" = StopAfter(after) }
    NameMode { "virtual" = Virtual, "ready" = Ready, "all" = All }
    PlacementStrategy { "spread" = Spread, "binpack" = Binpack }
    PublishMode { "ingress" = Ingress, "host" = Host }
    Rebalance { "never" = Never, "on-join" = OnJoin }
    RestartCondition { "none" = None, "on-failure" = OnFailure, "any" = Any }
    RouteAuth { "basic" = Basic { secret }, "forward" = Forward { url, headers }, "use" = Named { name } }
    RouteProtocol { "http1" = Http1, "http2" = Http2, "tcp" = Tcp }
    RouteTls { "auto" = Auto, "off" = Off, "secret" = Secret(name), "passthrough" = Passthrough }
    Seccomp { "default" = Default, "unconfined" = Unconfined, "profile" = Profile(profile) }
    SharedNamespace { "private" = Own, "host" = Host, "container" = Container(container) }
    SlotOrder { "none" = None, "updates" = Updates, "all" = All }
    UpdateOrder { "stop-first" = StopFirst, "start-first" = StartFirst }
}

lists! {
    ConfigRef: |_, config| config.name.clone();
    Dependency: |_, dependency| dependency.service.clone();
    Device: |_, device| device.container.clone();
    DiscoveryName: |_, one| one.name.clone();
    DiscoveryPort: |_, port| format!("{}/{}", port.port, Protocol::as_str(port.protocol));
    DiskLimits: |_, disk| disk.path.clone();
    ErrorPage: |number, _| number.to_string();
    Hook: |number, _| number.to_string();
    ImageMount: |_, mount| mount.target.clone();
    Mount: |_, mount| mount.target.clone();
    NetworkAttachment: |_, attachment| attachment.name.clone();
    Platform: |number, _| number.to_string();
    PortSpec: |_, port| format!("{}/{}", port.target, Protocol::as_str(port.protocol));
    Route: |_, route| route.name();
    SecretRef: |_, secret| secret.name.clone();
    Ulimit: |_, limit| limit.name.clone();
}

impl<const IS_SECRET: bool> Flatten for FileSpec<IS_SECRET> {
    fn flatten(&self, path: &str, into: &mut Fields) {
        // The data may be secret, so the caller compares it.
        let Self {
            name,
            labels,
            data: _,
            is_template,
            driver,
            generated: _,
        } = self;
        field!(name, path, into;;);
        field!(labels, path, into;;);
        field!(is_template, path, into; "template";);
        field!(driver, path, into;;);
    }
}

/// The fields of a companion have the paths of the first container, below `companions.NAME`.
impl Flatten for Vec<Companion> {
    fn flatten(&self, path: &str, into: &mut Fields) {
        for companion in self {
            companion.flatten(&below(path, &companion.name), into);
        }
        into.order(
            path,
            self.iter().map(|companion| companion.name.clone()).collect(),
        );
    }
}

impl Flatten for Vec<(String, String)> {
    fn flatten(&self, path: &str, into: &mut Fields) {
        into.entries(path, self.iter().cloned());
    }
}

impl Flatten for PageSource {
    fn flatten(&self, path: &str, into: &mut Fields) {
        match self {
            Self::Html(html) => page_summary(html, &below(path, "html"), into),
            Self::Url(url) => into.set(&below(path, "url"), url),
        }
    }
}

impl EncodedSize for PageSource {
    fn encoded_size(&self) -> usize {
        let (Self::Html(text) | Self::Url(text)) = self;
        text.encoded_size()
    }
}

macro_rules! ids {
    ($($kind:ty),*) => {$(
        impl Flatten for $kind {
            fn flatten(&self, path: &str, into: &mut Fields) {
                // An object that a plan would create has no id yet.
                into.set(path, if *self == Self::NIL { "new".into() } else { self.short() });
            }
        }
    )*};
}
ids!(ConfigId, NetworkId, SecretId);

/// For a field that names its entry in a list, so that the path contains it already.
fn in_path<T>(_: &T, _: &str, _: &mut Fields) {}

/// For a field that follows from another one. A preview does not know it yet.
fn derived<T>(_: &T, _: &str, _: &mut Fields) {}

fn replicas(mode: &ServiceMode, path: &str, into: &mut Fields) {
    into.set(path, mode.as_str());
    match mode {
        ServiceMode::Replicated { replicas } => replicas.flatten("replicas", into),
        ServiceMode::ReplicatedJob {
            completions,
            max_concurrent,
        } => {
            completions.flatten("replicas", into);
            max_concurrent.flatten("max_concurrent", into);
        }
        ServiceMode::Global | ServiceMode::GlobalJob => {}
    }
}

fn variables(entries: &[String], path: &str, into: &mut Fields) {
    let variable = |entry: &String| {
        let (name, value) = entry.split_once('=').unwrap_or((entry, "(unset)"));
        (name.to_owned(), value.to_owned())
    };
    into.entries(path, entries.iter().map(variable));
}

fn allowed(services: &Option<Vec<String>>, path: &str, into: &mut Fields) {
    if let Some(services) = services {
        into.set(path, format!("[{}]", services.join(", ")));
    }
}

fn status_list(statuses: &[RangeInclusive<u16>], path: &str, into: &mut Fields) {
    into.set(path, format_statuses(statuses));
}

/// A page is too long for a line, so its size and its hash (FNV-1a) stand for it.
fn page_summary(html: &str, path: &str, into: &mut Fields) {
    let hash = (html.bytes()).fold(0x811c_9dc5_u32, |hash, byte| {
        (hash ^ u32::from(byte)).wrapping_mul(0x0100_0193)
    });
    let text = match html.len() {
        0 => "true".to_owned(),
        size => format!("{size}B#{hash:08x}"),
    };
    into.set(path, text);
}

fn octal(mode: &u32, path: &str, into: &mut Fields) {
    into.set(path, format!("{mode:04o}"));
}

fn optional_octal(mode: &Option<u32>, path: &str, into: &mut Fields) {
    mode.iter().for_each(|mode| octal(mode, path, into));
}
