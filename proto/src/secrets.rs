//! Hides the secrets in the replies that a viewer gets.
//!
//! The lists in this file name each field of each message that an rpc with the permission `VIEW` returns. So a new field does not
//! compile until it is classified: add its name if everybody may see it, or `name: function` if it may contain a secret. The fields of a
//! spec are classified where `model` declares them, with `#[spec(visible)]` or `#[spec(hide = function)]`.

use std::collections::BTreeMap;
use std::convert::identity;

use prost::DecodeError;
use serde_json::Value;

use crate::codec::WireMessage;
use crate::{control, host, types};

/// The text in place of a value that may be secret.
const HIDDEN: &str = "(hidden)";
/// The label in which release 0.6.0 keeps the digest of a generated secret's inputs.
pub(crate) const INPUTS_LABEL: &str = "rswarm.project.fits";

/// A message, or a part of one, in which each field is classified.
pub trait Classified {
    /// Returns what a viewer may see.
    #[must_use]
    fn for_viewer(self) -> Self;
}

/// Hides the secrets in an encoded message. Fields that only a newer release knows are dropped.
pub(crate) fn hide<M: WireMessage + Classified>(encoded: &[u8]) -> Result<Vec<u8>, DecodeError> {
    Ok(M::from_encoded(encoded.to_vec().into())?
        .for_viewer()
        .to_encoded())
}

pub(crate) fn nothing<T: Default>(_: T) -> T {
    T::default()
}

fn variable(entry: &str) -> String {
    format!("{}={HIDDEN}", entry.split('=').next().unwrap_or_default())
}

/// Keeps only the names of environment variables.
pub(crate) fn variables(entries: Vec<String>) -> Vec<String> {
    entries.into_iter().map(|entry| variable(&entry)).collect()
}

/// Keeps only the names of headers, which often carry a token for the tasks. An empty value stays, because it removes its header.
pub(crate) fn header_values(mut headers: BTreeMap<String, String>) -> BTreeMap<String, String> {
    for value in headers.values_mut().filter(|value| !value.is_empty()) {
        *value = HIDDEN.into();
    }
    headers
}

/// Keeps only the names of the headers of a probe, which may log in.
fn pair_values(mut headers: Vec<types::Pair>) -> Vec<types::Pair> {
    for header in &mut headers {
        header.value = HIDDEN.into();
    }
    headers
}

/// Hides the options of a volume or log driver. Passwords and tokens can be in any of them, also inside an address, so only the
/// type of the file system stays.
pub(crate) fn options(mut options: BTreeMap<String, String>) -> BTreeMap<String, String> {
    for (_, value) in options.iter_mut().filter(|(name, _)| *name != "type") {
        *value = HIDDEN.into();
    }
    options
}

/// Drops the digest of a chart's values. If the secret is a public certificate, it would confirm a guessed password.
fn secret_labels(mut labels: BTreeMap<String, String>) -> BTreeMap<String, String> {
    labels.remove(INPUTS_LABEL);
    labels
}

/// Drops the same digests in their typed form, and the places that show the lengths of passwords.
fn generated_state(mut state: Option<types::Generated>) -> Option<types::Generated> {
    if let Some(own) = &mut state {
        (own.inputs, own.hash_inputs, own.parts) = Default::default();
    }
    state
}

/// Hides the variables in the JSON of an image, or of its configuration.
#[expect(
    clippy::needless_pass_by_value,
    reason = "the functions of all fields take values"
)]
fn image(json: String) -> String {
    let mut image: Value = serde_json::from_str(&json).unwrap_or_default();
    for place in ["/Env", "/Config/Env"] {
        let entries = image.pointer_mut(place).and_then(Value::as_array_mut);
        for entry in entries.into_iter().flatten() {
            *entry = variable(entry.as_str().unwrap_or_default()).into();
        }
    }
    image.to_string()
}

macro_rules! plain {
    ($($kind:ty),*) => {$(
        impl Classified for $kind {
            fn for_viewer(self) -> Self {
                self
            }
        }
    )*};
}

// Bytes are missing, because they are often keys or files. Public ones are classified as `name: identity`.
plain!(bool, i32, i64, u32, u64, f64, String);

impl<T: Classified> Classified for Option<T> {
    fn for_viewer(self) -> Self {
        self.map(T::for_viewer)
    }
}

impl<T: Classified> Classified for Box<T> {
    fn for_viewer(self) -> Self {
        Box::new((*self).for_viewer())
    }
}

impl<T: Classified> Classified for Vec<T> {
    fn for_viewer(self) -> Self {
        self.into_iter().map(T::for_viewer).collect()
    }
}

impl<T: Classified> Classified for BTreeMap<String, T> {
    fn for_viewer(self) -> Self {
        self.into_iter().map(|(k, v)| (k, v.for_viewer())).collect()
    }
}

macro_rules! field {
    ($value:expr) => {
        $crate::secrets::Classified::for_viewer($value)
    };
    ($value:expr, $hide:path) => {
        $hide($value)
    };
}

macro_rules! classify {
    ($($message:ty { $($name:ident $(: $hide:path)?),* })*) => {$(
        impl $crate::secrets::Classified for $message {
            fn for_viewer(self) -> Self {
                Self { $($name: $crate::secrets::field!(self.$name $(, $hide)?)),* }
            }
        }
    )*};
}

pub(crate) use {classify, field};

macro_rules! classify_oneof {
    ($($oneof:ty { $($variant:ident),* })*) => {$(
        impl Classified for $oneof {
            fn for_viewer(self) -> Self {
                match self { $(Self::$variant(value) => Self::$variant(value.for_viewer())),* }
            }
        }
    )*};
}

classify! {
    types::ServiceMode { mode }
    types::ReplicatedJob { completions, max_concurrent }
    types::Pair { name, value }
    types::VolumeMount { name, no_copy, subpath, driver, options: options, labels }
    types::BindMount { source, propagation, non_recursive, create_source }
    types::ScratchMount { name, in_memory, size_bytes, subpath }
    types::FileRef { id, name, target, uid, gid, mode, variable }
    types::HttpProbe { port, path, status_first, status_last, headers: pair_values, https }
    types::GrpcProbe { port, service }
    types::GenericResource { kind, count, names }
    types::SecretSpec { name, labels: secret_labels, data: nothing, template, driver, generated: generated_state }
    types::ConfigSpec { name, labels, data: nothing, template }
    types::NodeSpec { labels, availability, manager, drain }
    types::NodeDrain { order, deadline_ns, deadline_at_ms }
    types::Meta { version, created_at_ms, updated_at_ms }
    types::Cluster {
        id, meta, task_history_limit, heartbeat_ns, address_pools, subnet_prefix, security, level, data_path_port, ingress, later_lives,
        problem_wait_ns, is_drill, converted_at_ms, kept_homes: nothing, reboots
    }
    types::RebootRound { started_at_ms, ended_at_ms, outcome, reason: nothing, turns, notes: nothing }
    types::RebootTurn { node, hostname, phase, since_ms }
    types::Security {
        authority, next, next_cross_signed, next_since_ms, certificate_expiry_ns, token_key: nothing, tokens, last_token,
        unlock_key: nothing, epoch, autolock, former_unlock_keys: nothing
    }
    types::Authority { certificate, key: nothing }
    types::JoinToken { serial, manager, standing, expires_at_ms, uses_left, labels }
    types::Node { id, meta, spec, description, status, identity, manager }
    types::Peer { node_id, address, tunnel_key: identity, answers, data_path_port, answers_narrow }
    types::NodeIdentity { key, issuer, expires_at_ms, raft_id }
    types::ManagerStatus { leader, reachable, voter, address }
    types::NodeDescription {
        hostname, platform, nano_cpus, memory_bytes, engine_version, engine_labels, address, level, tunnel_key: identity, answers,
        generic, ports_in_use, disk_is_short, volumes, volume_disk_bytes, ingress_addresses, routes, shares, cannot_map_users,
        can_reboot, boot_id
    }
    types::HostRoutes { subnets }
    types::PortsInUse { ports }
    types::PortInUse { protocol, port, address, program }
    types::NodeStatus { state, message, silent_ns, unreached, used, host_answers, lease_extension_ns, shut_down_at_ms, arrived_at_ms }
    types::NodeUse { cpu, memory }
    types::Service {
        id, meta, spec, spec_version, previous_spec, update, ports, vips, name_vips, status, previous_version, made, history, scaled, failed_versions, restored_version, is_dropped, undone_jobs, stopped_at_ms,
        image_choices, unstarted_versions,
        repeated_version, owner, job, tally, is_asleep, is_stopped, started_at_ms, oldest_revision, route_handovers, earlier_authorities, login_moves, guard_wait,
        restart_version, stop_timeout, is_health_rule_known, unbudgeted_version, has_added_replicas, shared_ports, shared_udp_ports, opened_ports, path_homes, named_copies: nothing
    }
    types::PathHome { path, stage, nodes, share }
    types::ManualGuard { route, is_login, value, replaced, is_written, has_moved }
    types::StopTimeout { grace_ns, spec_version }
    types::NameVip { name, network, ip }
    types::GuardWait { after_version, late_nodes }
    types::LoginMove { is_of_route, name, url, earlier_url, earlier_service, earlier_headers, has_failed }
    types::RouteHandover { earlier_service, route, is_switched, until_ms, is_whole, is_withheld }
    types::EarlierAuthority { version, successor }
    types::Scaled { at_ms, from, to, why }
    types::Revision { number, spec, made }
    types::Made { at_ms, by, cause }
    types::JobStatus { iteration, runs, next_at_ms, missed, fired }
    types::FiredSpan { first_ms, last_ms }
    types::JobRun { iteration, due_at_ms, started_at_ms, ended_at_ms, state, completed, failed }
    types::JobTally { completed, total }
    types::ServiceStatus { running, desired }
    types::Address { network, ip }
    types::UpdateStatus {
        state, started_at_ms, completed_at_ms, message, failed_slots, total_slots, last_slot_at_ms, promoted, timed_out, waiting,
        is_held, awaited_nodes, node_wait_ended_at_ms, verdict, rollback_cause, port_warning, full_message: nothing
    }
    types::Slot { slot }
    types::Task {
        id, meta, service, service_name, slot, spec, spec_version, node, desired, run_at_ms, status, addresses, host_ports,
        running_at_ms, ended_at_ms, fence, iteration, granted, moving, unready_at_ms, crashed_at_ms, service_labels, volumes, new_folders, loss, spec_of,
        was_lost, is_surplus, must_pass_check, was_awaited, keeps_files, files_from, stop_grace_ns, missing_since_ms, stop_ordered_at_ms, is_watched,
        watch_asked_at_ms, watches_successor
    }
    types::TaskStatus { state, at_ms, message, error, container, unready, activity, preempted_by, has_outlived_watch, message_output: nothing, error_output: nothing }
    types::ServiceSlot { service, slot }
    types::ContainerStatus { id, pid, exit_code, oom_killed, exposed_port, route_ports, check, has_earlier_files, crashes, crashed_container, failed_companion, broken_companion, ended_companions, unstarted_companions, listening, has_broken_disk, has_unmounted_volume }
    types::OpenedPort { revision, port, is_shared, protocol }
    types::Listening { declared, has_any_port, has_check, has_all_declared, declared_udp, has_udp_list }
    types::RoutePorts { open, closed }
    types::TaskPort { number, http2, tcp, tls }
    types::Network { id, meta, spec, subnets, vni, owner }
    types::Secret { id, meta, spec, owner, is_earlier }
    types::Config { id, meta, spec, owner, is_earlier }
    types::DeployRecord { revision, index, kind, result, stage, started_at_ms, ended_at_ms, cause, author: nothing, awaited, blamed, back_to, leaves_faults, has_recovered, is_atomic, may_go_back, time_limit_ns, way_back, obstacle, scaled, has_crashed, awaits_only_jobs }
    types::Stack { id, meta, name, oldest, results, history: nothing, pruned, steps: nothing, passed_hooks, home, manual_files, manual_guards, is_unfollowed }
    types::Certificate {
        id, meta, name, issued: nothing, order: nothing, dns_value: nothing, method, failure: nothing, is_renewal_requested,
        unused_since_ms, spares: nothing, made_by
    }
    types::Issuers {
        id, meta, authority: nothing, acme: nothing, generation, account: nothing, spare_accounts: nothing, failure: nothing, paused_until_ms
    }
    types::Volume { id, meta, name, owner, is_reassigned, made_by, scope, home, epoch, role, may_have_data, size_bytes, upkeep: nothing }
    types::VolumeClaim { name, epoch, role }
    types::NodeVolumes { files, mounts, owners, unwritten, epochs }
    types::Object { object }
    types::Key { kind, id }
    control::Info {
        active, node_id, cluster_id, leader, nodes, managers, services, tasks, engine_version, index, hostname, data_dir,
        raft_term, node_address, address_problem, manager, locked, known_managers, error, warnings, level, level_known, ingress,
        mirrors, no_new_privileges
    }
    control::RegistryMirror { registry, url }
    control::ListReply { objects, index, total }
    control::ServiceHistoryReply { revisions, previous }
    control::StackHistoryReply { revisions, target, good, target_words, atomic_prospect }
    control::StackRevisionSummary { namespace, number, made, reading, changes, more_changes, kept_until_ms, origin, commit, deploy, phrases }
    control::StackChange { kind, name, id, change }
    control::CompareStackReply { revision, objects }
    control::ObjectVersions { before, after }
    control::ListClusterVolumesReply { volumes, paths }
    control::ClusterVolume {
        name, owner, is_reassigned, scope, home, home_id, state, services, copies, size_bytes, is_blocked, details, removals
    }
    control::PendingRemoval { node, is_away, problem }
    control::VolumeDetails {
        now_ms, has_reports, epoch, used_bytes, settings, group, copies, copies_wanted, is_late, pause_ns, has_backups, last_backup_ms,
        next_backup_ms, backup_error, handover, orders, outcomes, progress, problems, diverged, is_taken, is_lost,
        last_read_back_ms, next_read_back_ms, read_back_error, are_backups_off, newer_than_backup, move_warning
    }
    control::VolumeCopy { node, node_id, is_standby, lag_ms, until_ms, proven_at_ms, damaged_at_ms }
    control::VolumeHistoryReply { saved, repository, problems }
    types::SavedContents { id, kind, at_ms, bytes, node, restic_id, note, life, lineage }
    types::Handover { number, kind, target, phase, restore, began_at_ms, stopped_at_ms }
    types::RestoreSource { volume, id, backup, listed_id }
    types::BackupSpec { to, secret, schedule, verify, timezone, keep }
    types::KeepRules { last, hourly, daily, weekly, monthly, yearly }
    types::VolumeOrder { number, kind, id, node, keeps_all }
    types::WorkOutcome { number, kind, at_ms, error, id, node, bytes, time_ns, removed, is_unverified }
    types::WorkProgress { activity, done, total }
    control::WatchEvent { index, snapshot, changed, removed }
    control::ListRoutesReply { routes, nodes, authority }
    control::ServingNode { id, hostname, address, is_down }
    control::RouteStatus { route, service, stack, ready_tasks, wanted_tasks, is_asleep, ports, load, certificate, is_in_handover }
    control::RouteLoad { requests_per_second, error_share, p95_micros }
    control::RouteCertificate { issuer, is_stand_in, expires_at_ms, error, failures, retry_at_ms, flaw, is_untrusted, note }
    control::ProxyStatus { is_serving, problems, has_route, requests, unnamed, floating }
    control::FloatingStatus { address, holder, is_holder, problem, driver, is_settled, trial_problem }
    control::AwaitResultReply { outcome, services, serving, causes, next, decided_at_ms, digest, index }
    control::ServiceOutcome { id, outcome, text, warning, task, stable_in_ms }
    control::ServiceWhyReply { tasks, waiting }
    control::TaskWhy { task, name, message, nodes }
    control::NodeWhy { node, hostname, reason }
    host::ListImagesReply { images }
    host::Image { id, references, created_at_ms, size_bytes, labels, digests }
    host::InspectImageReply { json: image }
    host::DiskUseReply { images, containers, volumes, builds, container_bytes, volume_bytes }
    host::DiskShare { total, active, bytes, reclaimable_bytes }
    host::Volume { name, driver, options: options, labels, mountpoint, created_at_ms, anonymous, users, is_home, is_reported, is_unwritten, is_unmanaged }
    host::ListVolumesReply { volumes, warnings }
    host::ListContainersReply { containers }
    host::Container {
        id, name, image, command, created_at_ms, state, pid, exit_code, task, service, labels, started_at_ms, finished_at_ms,
        health, image_id, ports, mounts, endpoints, network_mode, compose_name, has_given_name
    }
    host::StatsReply { containers, read_at_ns, host_cpu_ns, cpus }
    host::ContainerStats {
        id, name, cpu_ns, memory_bytes, memory_limit_bytes, pids, received_bytes, sent_bytes, disk_read_bytes, disk_written_bytes,
        cache_bytes, pids_limit, user_cpu_ns, interfaces, throttled_ns, throttled_periods, cpu_periods, compose_name, cpu_limit,
        memory_kills
    }
    host::InterfaceStats {
        name, received_bytes, received_packets, received_errors, received_dropped, sent_bytes, sent_packets, sent_errors,
        sent_dropped
    }
    host::TopReply { processes, host_memory_bytes }
    host::Process {
        pid, inner_pid, parent, uid, user, state, terminal_major, terminal_minor, cpu_ms, started_at_ms, threads, nice,
        virtual_bytes, resident_bytes, name, command
    }
    host::ContainerConfig {
        name, task, network_mode, networks, ports, publish_all, exposed_ports, restart, auto_remove, stdin_once, options,
        image_id, attached, image_defaults, docker_form, networks_complete, starts_empty, is_for_debug
    }
    host::DockerForm {
        binds, tmpfs, volumes, security, ipc_shareable, cpu_period_us, cpu_quota_us, annotations, network_mode, volume_driver,
        isolation
    }
    host::WaitContainerReply { ended, exit_code, error }
    host::RestartPolicy { when, max_retries }
    host::ContainerDetails {
        container, config, is_task, restarts, error, oom_killed, image_id, endpoints, ports, mounts, health_log, failing_streak,
        log_path, argv, env: variables, hostname, dir, user, execs, image_config: image, apparmor_profile
    }
    host::Endpoint {
        network, name, address, prefix, gateway, address6, prefix6, gateway6, aliases, mac, gw_priority, driver_options
    }
    host::MountPoint { kind, name, source, target, driver, read_only, propagation, mode }
    host::HealthResult { started_at_ms, ended_at_ms, exit_code, output: nothing }
    host::HostNetwork { id, spec, subnets, gateways, created_at_ms, members, number }
    host::HostNetworkMember { container, name, address, address6, mac }
    host::ListHostNetworksReply { networks, of_cluster }
    host::Event { kind, action, id, attributes, time_ns, cluster, entry, summary }
}

classify_oneof! {
    types::service_mode::Mode { Replicated, Global, ReplicatedJob, GlobalJob }
    types::mount::Kind { Volume, Bind, Tmpfs }
    types::healthcheck::Net { Http, Tcp, Grpc }
    types::slot::Slot { Replica, Node }
    types::object::Object { Cluster, Node, Service, Task, Network, Secret, Config, Volume, Stack, Certificate, Issuers, Access }
}

/// Only the calls about access return such a record.
impl Classified for types::Access {
    fn for_viewer(self) -> Self {
        Self::default()
    }
}

classify! {
    control::ListProblemsReply { problems, restarts }
    types::ClusterProblem { kind, subject, is_critical, summary, cause, since_ms, affected, omitted, command, silenced_for, silenced_until_ms }
    types::AffectedObject { kind, name, stack, is_critical, remedy }
    control::RecentRestarts { service, count, first_ms, last_ms }
    control::UsageHistoryReply { step_ms, first_ms, points, deploys, canaries }
    control::CapacityReply { nodes, unplaced, is_partial }
    control::NodeCapacity { id, hostname, takes_tasks, nano_cpus, memory_bytes, disk_bytes, ends_quorum, loss, lacks }
    control::Supply { present, reserved, used, free }
    control::Lacks { listed, more }
    control::Lack { service, kind, tasks, left, reason }
    control::DeployMark { at_ms, service, revision }
    control::CanaryFigures { canary, old }
    control::SideFigures { requests, errors, unanswered, median_micros, p95_micros }
    control::RebootProgress { state, summary, started_at_ms, ended_at_ms, turns }
    control::RebootTurnProgress { node_id, hostname, phase, phase_name, since_ms, detail }
    control::UsagePoint { is_known, cpus, memory_bytes, requests_per_second, errors_per_second, cpu_limit, throttled, memory_kills }
}

#[cfg(test)]
mod tests {
    use prost::Message;

    use types::object::Object;

    use super::*;
    use crate::authz;

    fn object(object: Object) -> Vec<u8> {
        let objects = vec![types::Object { object: Some(object) }];
        let (index, total) = (1, 1);
        control::ListReply {
            objects,
            index,
            total,
        }
        .encode_to_vec()
    }

    fn driver_options() -> BTreeMap<String, String> {
        BTreeMap::from([("type", "cifs"), ("o", "password=s3cret")].map(|(k, v)| (k.into(), v.into())))
    }

    fn task() -> Option<types::TaskSpec> {
        let hooks = vec![types::Hook {
            env: vec!["HOOK=s3cret".into()],
            ..types::Hook::default()
        }];
        let volume = types::VolumeMount {
            options: driver_options(),
            ..types::VolumeMount::default()
        };
        let container = types::ContainerSpec {
            env: vec!["A=s3cret=s3cret".into(), "B".into()],
            mounts: vec![types::Mount {
                kind: Some(types::mount::Kind::Volume(volume)),
                ..types::Mount::default()
            }],
            pre_stop: hooks,
            startup: Some(types::Healthcheck {
                net: Some(types::healthcheck::Net::Http(types::HttpProbe {
                    headers: vec![types::Pair {
                        name: "Authorization".into(),
                        value: "s3cret".into(),
                    }],
                    ..types::HttpProbe::default()
                })),
                ..types::Healthcheck::default()
            }),
            ..types::ContainerSpec::default()
        };
        let (name, options) = ("gelf".into(), driver_options());
        Some(types::TaskSpec {
            companions: vec![types::Companion {
                container: Some(container.clone()),
                ..types::Companion::default()
            }],
            container: Some(container),
            log: Some(types::LogDriver { name, options }),
            ..types::TaskSpec::default()
        })
    }

    /// Checks that the reply of an rpc loses its secrets, and keeps the given texts.
    fn check(path: &str, reply: &[u8], kept: &[&str]) {
        let hide = authz::rpc(path).unwrap().hide_secrets.unwrap();
        let shown = String::from_utf8_lossy(&hide(reply).unwrap()).into_owned();
        assert!(String::from_utf8_lossy(reply).contains("s3cret"), "{path}");
        assert!(!shown.contains("s3cret"), "{path}: {shown}");
        assert!(kept.iter().all(|text| shown.contains(text)), "{path}: {shown}");
    }

    const OF_TASK: [&str; 5] = ["A=(hidden)", "B=(hidden)", "HOOK=(hidden)", "cifs", "gelf"];

    #[test]
    fn a_viewer_sees_no_secrets_of_the_cluster() {
        let list = "/rswarm.control.Control/List";
        let spec = Some(types::ServiceSpec {
            task: task(),
            ..types::ServiceSpec::default()
        });
        let service = types::Service {
            spec: spec.clone(),
            previous_spec: spec.clone(),
            history: vec![types::Revision {
                spec,
                ..types::Revision::default()
            }],
            ..types::Service::default()
        };
        check(list, &object(Object::Service(service)), &OF_TASK);
        let task = types::Task {
            spec: task(),
            ..types::Task::default()
        };
        check(list, &object(Object::Task(task)), &OF_TASK);
        let config = types::Config {
            spec: Some(types::ConfigSpec {
                name: "A=1".into(),
                data: b"s3cret".into(),
                ..types::ConfigSpec::default()
            }),
            ..types::Config::default()
        };
        check(list, &object(Object::Config(config)), &["A=1"]);
    }

    #[test]
    fn a_viewer_sees_no_secrets_of_a_host() {
        let details = host::ContainerDetails {
            config: Some(host::ContainerConfig {
                task: task(),
                ..host::ContainerConfig::default()
            }),
            env: vec!["A=s3cret".into()],
            image_config: r#"{"Env":["C=s3cret"]}"#.into(),
            ..host::ContainerDetails::default()
        };
        let inspect = "/rswarm.host.Host/InspectContainer";
        check(inspect, &details.encode_to_vec(), &OF_TASK);
        for (json, kept) in [
            (r#"{"Config":{"Env":["C=s3cret"]}}"#, "C=(hidden)"),
            ("{s3cret", "null"),
        ] {
            let image = host::InspectImageReply { json: json.into() };
            check("/rswarm.host.Host/InspectImage", &image.encode_to_vec(), &[kept]);
        }
        let volumes = host::ListVolumesReply {
            volumes: vec![host::Volume {
                options: driver_options(),
                ..host::Volume::default()
            }],
            ..host::ListVolumesReply::default()
        };
        check(
            "/rswarm.host.Host/ListVolumes",
            &volumes.encode_to_vec(),
            &["cifs"],
        );
    }

    #[test]
    fn a_viewer_sees_no_field_of_a_newer_release() {
        // Field 1000 with six bytes.
        check("/rswarm.control.Control/GetInfo", b"\xc2\x3e\x06s3cret", &[]);
    }

    #[test]
    fn a_viewer_gets_no_digest_of_the_values_of_a_chart() {
        let mut spec = model::spec::SecretSpec::default();
        let own = spec.generated.get_or_insert_default();
        (own.inputs, own.hash_inputs) = ("c0ffee".into(), "c0ffee".into());
        assert!(!format!("{:?}", types::SecretSpec::from(&spec).for_viewer()).contains("c0ffee"));
    }
}
