//! Carries the difference between two specs over to a third one.

use std::collections::{BTreeMap, BTreeSet};

use model::spec::{
    Companion, ConfigRef, ContainerOptions, ContainerSpec, Dependency, EndpointSpec, Healthcheck, Labels,
    Limits, Mount, NetworkAttachment, NetworkSpec, Placement, PortSpec, Reservations, Resources,
    RestartPolicy, Route, SecretRef, ServiceSpec, TaskSpec, UpdateConfig,
};

/// The rule of all fields: the live value stays, unless the edit has changed the field.
fn whole<T: Clone + PartialEq>(opened: &T, edited: &T, live: &T) -> T {
    if opened == edited { live } else { edited }.clone()
}

/// Defines a function that merges a struct field by field. A new field does not compile until it is listed.
macro_rules! structs {
    (@rule) => { whole };
    (@rule $rule:expr) => { $rule };
    ($($visible:vis fn $name:ident: $kind:ident { $($field:ident $(: $rule:expr)?),* })*) => {$(
        $visible fn $name(opened: &$kind, edited: &$kind, live: &$kind) -> $kind {
            $kind { $($field: structs!(@rule $($rule)?)(&opened.$field, &edited.$field, &live.$field)),* }
        }
    )*};
}

/// Defines a function that merges a list, from the key of its items and their rule.
macro_rules! lists {
    ($(fn $name:ident: $kind:ty, $key:expr, $rule:expr;)*) => {$(
        fn $name(opened: &[$kind], edited: &[$kind], live: &[$kind]) -> Vec<$kind> {
            list([opened, edited, live], $key, $rule)
        }
    )*};
}

structs! {
    pub(crate) fn service: ServiceSpec {
        name, labels: map, task: task, mode, update: update, rollback: update, endpoint: endpoint, schedule, autoscale, rebalance,
        routes: routes, logins, allow_from, discovery, slots, is_confined, renews_image, unsent, exposed_ports
    }
    pub(crate) fn network: NetworkSpec {
        name, labels: map, driver, options: map, internal, attachable, ingress, ipv6, subnets, gateways, ranges, reserved
    }
    fn task: TaskSpec {
        container: container, resources: resources, restart: restart, placement: placement, networks: attachments, host_network,
        no_network, available_at_start, log, force_update, on_disconnect, depends_on: dependencies, priority, container_name,
        companions: companions, share_processes, own_users
    }
    fn container: ContainerSpec {
        image, command, no_entrypoint, args, env: variables, hostname, dir, user, groups: words, tty, open_stdin, read_only, init,
        labels: map, mounts: mounts, secrets: secrets, configs: configs, healthcheck: optional_check, readiness: optional_check,
        pre_start, post_start, pre_stop, hosts, dns, stop_signal, stop_grace, cap_add: words, cap_drop: words, no_new_privileges,
        ulimits, sysctls: map, oom_score_adj, options: options, startup: optional_check
    }
    fn options: ContainerOptions {
        privileged, devices, device_rules, pid, ipc, uts_of_host, cgroups_of_host, cgroup_parent, seccomp, apparmor, unmasked,
        domainname, shm_size, cpu_shares, cpuset_cpus, cpuset_mems, memory_reservation, memory_swappiness, oom_kill_disable,
        disk_weight, disks, mac_address, volumes_from, links, image_mounts, expand_variables, fs_group, non_root, create_subpaths,
        open_new_volumes, primary_group
    }
    fn companion: Companion { name, role, own_restart, container: container, resources: resources }
    fn check: Healthcheck { test, net, interval, timeout, retries, start_period, start_interval, delay, assume_healthy, successes }
    fn mount: Mount { kind, target, read_only }
    fn resources: Resources { limits: limits, reservations: reservations }
    fn limits: Limits { cpu, memory, pids, disk, swap }
    fn reservations: Reservations { cpu, memory, generic, named }
    fn restart: RestartPolicy { condition, delay, max_attempts, window, max_delay, reset_after }
    fn placement: Placement { constraints: words, spread, max_replicas_per_node, platforms, strategy, affinity: words, image_architecture }
    fn same_network: NetworkAttachment { network, name, encrypted, aliases: words, address, address6 }
    fn update: UpdateConfig {
        parallelism, delay, monitor, failure_action, max_failure_ratio, order, is_stop_first_explicit, canary, canary_weight,
        judges_canaries, progress_deadline
    }
    fn endpoint: EndpointSpec { mode, ports: ports }
    fn port: PortSpec { name, protocol, target, published, mode, host_ip, proxy }
    fn route: Route { host, path, exact, port, protocol, strip_path, sticky, redirect_to, timeout, allow, auth, tls, task_tls, rules }
}

lists! {
    fn words: String, String::clone, whole;
    fn variables: String, |line| line.split('=').next().unwrap_or_default().to_owned(), whole;
    fn mounts: Mount, |m| m.target.clone(), mount;
    fn secrets: SecretRef, |s| if s.variable.is_empty() { s.target.name.clone() } else { format!("{}=", s.variable) }, whole;
    fn companions: Companion, |c| c.name.clone(), companion;
    fn configs: ConfigRef, |c| c.target.name.trim_start_matches('/').to_owned(), whole;
    fn attachments: NetworkAttachment, |n| n.name.clone(), attachment;
    fn dependencies: Dependency, |d| d.service.clone(), whole;
    fn ports: PortSpec, port_key, port;
    fn routes: Route, route_key, route;
}

fn port_key(port: &PortSpec) -> String {
    format!("{}:{}/{}", port.published, port.target, port.protocol.as_str())
}

fn route_key(route: &Route) -> String {
    format!(
        "{}{}{}",
        route.host,
        route.path,
        if route.exact { " (exact)" } else { "" }
    )
}

/// Finds an item that the edit changes or deletes although a command has replaced it, and its replacement. A merge would keep the replacement.
pub(crate) fn conflict(specs: [&ServiceSpec; 3]) -> Option<(String, String)> {
    let lists = [
        specs.map(|s| Vec::from_iter(s.endpoint.ports.iter().map(port_key))),
        specs.map(|s| Vec::from_iter(s.routes.iter().map(route_key))),
        specs.map(|s| Vec::from_iter(s.task.networks.iter().map(|n| n.name.clone()))),
        specs.map(|s| s.task.placement.constraints.clone()),
    ];
    lists.iter().find_map(|[opened, edited, live]| {
        let only_in = |own: &[String], other: &[String]| {
            own.iter()
                .find(|&key| !edited.contains(key) && !other.contains(key))
                .cloned()
        };
        only_in(opened, live).zip(only_in(live, opened))
    })
}

fn attachment(
    opened: &NetworkAttachment,
    edited: &NetworkAttachment,
    live: &NetworkAttachment,
) -> NetworkAttachment {
    same_network(
        opened,
        edited,
        if opened.name == edited.name { live } else { opened },
    )
}

fn optional_check(
    opened: &Option<Healthcheck>,
    edited: &Option<Healthcheck>,
    live: &Option<Healthcheck>,
) -> Option<Healthcheck> {
    match (opened, edited, live) {
        (Some(opened), Some(edited), Some(live)) => Some(check(opened, edited, live)),
        _ => whole(opened, edited, live),
    }
}

fn map(opened: &Labels, edited: &Labels, live: &Labels) -> Labels {
    let entry = |key: &String| {
        Some((
            key.clone(),
            whole(&opened.get(key), &edited.get(key), &live.get(key))?.clone(),
        ))
    };
    edited.keys().chain(live.keys()).filter_map(entry).collect()
}

/// The keys of a list. Each has a number that tells equal ones apart.
fn keys<T>(items: &[T], key: fn(&T) -> String) -> Vec<(String, usize)> {
    let mut counts = BTreeMap::<String, usize>::new();
    let numbered = |key: String| {
        (
            key.clone(),
            *counts.entry(key).and_modify(|count| *count += 1).or_default(),
        )
    };
    items.iter().map(key).map(numbered).collect()
}

/// The items have the order of the edit. Those that only the live list has come last.
fn list<T: Clone + PartialEq>(
    [opened, edited, live]: [&[T]; 3],
    key: fn(&T) -> String,
    rule: fn(&T, &T, &T) -> T,
) -> Vec<T> {
    if opened == edited {
        return live.to_vec();
    }
    let [opened_keys, edited_keys, live_keys] = [opened, edited, live].map(|items| keys(items, key));
    let was = BTreeMap::from_iter(opened_keys.iter().zip(opened));
    let is = BTreeMap::from_iter(live_keys.iter().zip(live));
    let wanted = BTreeSet::from_iter(&edited_keys);
    // In a list that keeps its length, new keys stand for edited items: a port with another number stays on its address.
    let mut replaced = opened_keys
        .iter()
        .filter(|key| opened.len() == edited.len() && !wanted.contains(key));
    let mut all = Vec::new();
    for (key, item) in edited_keys.iter().zip(edited) {
        let key = if was.contains_key(key) {
            key
        } else {
            replaced.next().unwrap_or(key)
        };
        match (was.get(key), is.get(key)) {
            (Some(&was), Some(&is)) => all.push(rule(was, item, is)),
            (Some(&was), None) if was == item => {}
            _ => all.push(item.clone()),
        }
    }
    let added = live_keys
        .iter()
        .zip(live)
        .filter(|(key, _)| !was.contains_key(key) && !wanted.contains(key));
    all.extend(added.map(|(_, item)| item.clone()));
    all
}
