//! Converts objects of the cluster and their keys.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;
use std::sync::Arc;

use model::object as m;
use model::spec::{Protocol, SocketPort, TaskPort};
use model::task_state::{DesiredState, TaskState};
use model::{NetworkId, ServiceId, Timestamp};

use super::socket_ports::{port_numbers, socket_ports};
use super::table::Field;
use super::{WireError, need, parse, small};
use crate::types as w;

/// Maximum number of characters that are kept of a program name. Names from the kernel have 15 bytes.
const PROGRAM_MAX: usize = 64;

checked_messages! {
    c: m::Cluster, w::Cluster {
        id, meta, task_history_limit, address_pools, subnet_prefix, data_path_port, security, level, later_lives, is_drill, kept_homes, reboots;
        heartbeat: heartbeat_ns, problem_wait: problem_wait_ns, converted_at: converted_at_ms
    }
    write { ingress: (c.ingress != Default::default()).then(|| (&c.ingress).into()) }
    read { ingress: c.ingress.unwrap_or_default().try_into()? };

    n: m::Node, w::Node { id, meta, spec, description, status, identity }
    write { manager: None };

    c: m::NamedCopies, w::NamedCopies { origin, task, earlier, unloaded, oversized, incomplete };
    c: m::OutdatedCopy, w::OutdatedCopy { path, revision, spares_origin };
    c: m::UnloadedCopies, w::UnloadedCopies { deployed, renewed };
    c: m::CopyOrigin, w::CopyOrigin { node, folder, owner, paths };
    c: m::CopiedPath, w::CopiedPath { companion, source, target, is_folder, keeps_access };
    c: m::RenewedCopy, w::RenewedCopy { service, revision, path, files, is_signalled, kept, is_oversized, spares_origin, is_incomplete };
    c: m::RenewedFile, w::RenewedFile { target, data, uid, gid, mode };
    c: m::CopyRenewal, w::CopyRenewal { origin, revisions, taken_back, has_unloaded, knows_kept, stored_first, outdated; stored_at: stored_at_ms };

    g: m::ManualGuard, w::ManualGuard { route, is_login, value, replaced, is_written, has_moved };
    s: m::Service, w::Service {
        id, meta, owner, spec, spec_version, previous_spec, previous_version, repeated_version, history, update, scaled, job, image_choices,
        is_asleep, is_stopped, restart_version, stop_timeout, is_health_rule_known, unbudgeted_version, has_added_replicas,
        opened_ports, oldest_revision, failed_versions, restored_version, is_dropped, undone_jobs, path_homes, named_copies, route_handovers, earlier_authorities, login_moves,
        guard_wait, unstarted_versions;
        origin: made, started_at: started_at_ms, stopped_at: stopped_at_ms
    }
    write {
        ports: s.endpoint.ports.to_wire(), vips: s.endpoint.vips.to_wire(), name_vips: s.endpoint.name_vips.to_wire(),
        shared_ports: port_numbers(&s.shared_ports, Protocol::Tcp), shared_udp_ports: port_numbers(&s.shared_ports, Protocol::Udp),
        status: None, tally: None
    }
    read {
        shared_ports: socket_ports(&s.shared_ports, &s.shared_udp_ports, "shared_ports")?,
        endpoint: m::Endpoint {
            ports: Field::from_wire(s.ports, "ports")?,
            vips: Field::from_wire(s.vips, "vips")?,
            name_vips: Field::from_wire(s.name_vips, "name_vips")?
        }
    };

    p: m::OpenedPort, w::OpenedPort, in "opened_ports" { revision, is_shared }
    write { port: p.port.number.into(), protocol: p.port.protocol.to_wire() }
    read { port: SocketPort { protocol: Field::from_wire(p.protocol, "opened_ports.protocol")?, number: small(p.port, "opened_ports.port")? } };

    v: m::NameVip, w::NameVip, in "name_vips" { name, network, ip };
    a: m::EarlierAuthority, w::EarlierAuthority, in "earlier_authorities" { version, successor };
    g: m::GuardWait, w::GuardWait { after_version, late_nodes };
    l: m::LoginMove, w::LoginMove, in "login_moves" { is_of_route, name, url, earlier_url, earlier_service, earlier_headers, has_failed };
    h: m::RouteHandover, w::RouteHandover, in "route_handovers" { route, is_whole, is_withheld, is_switched; from: earlier_service, until: until_ms };

    r: m::Revision, w::Revision, in "revision" { number, spec }
    write { made: r.origin.to_wire() }
    read { origin: need(r.made, "revision.made")?.into() };

    u: m::UpdateStatus, w::UpdateStatus {
        state, message, full_message, failed_slots, total_slots, promoted, timed_out, is_held, waiting, awaited_nodes, verdict, port_warning,
        rollback_cause;
        started_at: started_at_ms, completed_at: completed_at_ms, last_slot_at: last_slot_at_ms, node_wait_ended_at: node_wait_ended_at_ms
    };

    t: m::Task, w::Task {
        id, meta, service, service_name, service_labels, slot, spec, spec_version, node, desired, status, addresses,
        host_ports, fence, iteration, granted, volumes, new_folders, moving, loss, was_lost, is_surplus, must_pass_check, was_awaited, keeps_files, files_from, is_watched, watches_successor;
        run_at: run_at_ms, running_at: running_at_ms, unready_at: unready_at_ms, crashed_at: crashed_at_ms, ended_at: ended_at_ms,
        stop_grace: stop_grace_ns, missing_since: missing_since_ms, stop_ordered_at: stop_ordered_at_ms,
        watch_asked_at: watch_asked_at_ms
    }
    write { spec_of: String::new() };

    s: m::TaskStatus, w::TaskStatus, in "status" { state, message, error, container, unready, has_outlived_watch; at: at_ms }
    write {
        activity: w::Activity::from(s.activity).into(),
        message_output: s.quote.as_ref().map(|quote| quote.of_message.clone()).unwrap_or_default(),
        error_output: s.quote.as_ref().map(|quote| quote.of_error.clone()).unwrap_or_default(),
        preempted_by: s.preempted_by.map(|(id, slot)| w::ServiceSlot { service: id.to_string(), slot: slot.to_wire() })
    }
    read { activity: activity(&s), quote: quote(&s), preempted_by: preempted_by(&s)? };

    n: m::Network, w::Network { id, meta, owner, spec, subnets, vni };

    s: m::Secret, w::Secret { id, meta, owner, is_earlier }
    write { spec: s.spec.to_wire() }
    read { spec: Arc::new(need(s.spec, "spec")?.into()) };

    c: m::Config, w::Config { id, meta, owner, is_earlier }
    write { spec: c.spec.to_wire() }
    read { spec: Arc::new(need(c.spec, "spec")?.into()) };
}

messages! {
    x: m::Meta, w::Meta { version; created_at: created_at_ms, updated_at: updated_at_ms };

    s: m::Security, w::Security {
        authority, token_key, tokens, last_token, unlock_key, former_unlock_keys, epoch;
        certificate_expiry: certificate_expiry_ns
    }
    write {
        next: s.next.as_ref().map(|next| (&next.authority).into()),
        next_cross_signed: s.next.as_ref().map(|next| next.cross_signed.clone()).unwrap_or_default(),
        next_since_ms: s.next.as_ref().map_or(0, |next| next.since.0),
        autolock: !s.unlock_key.is_empty()
    }
    read {
        next: s.next.map(|next| m::NextAuthority {
            authority: next.into(),
            cross_signed: s.next_cross_signed,
            since: Timestamp(s.next_since_ms),
        })
    };
    a: m::Authority, w::Authority { certificate, key };
    t: m::JoinToken, w::JoinToken { serial, standing, uses_left, labels; role: manager, expires_at: expires_at_ms };

    i: m::NodeIdentity, w::NodeIdentity { key, issuer, raft_id; expires_at: expires_at_ms };
    s: m::NodeSpec, w::NodeSpec { labels, availability, drain; role: manager };
    d: m::Drain, w::NodeDrain { order; deadline: deadline_ns, deadline_at: deadline_at_ms };

    d: m::NodeDescription, w::NodeDescription {
        hostname, platform, engine_version, engine_labels, address, level, tunnel_key, answers, generic, disk_is_short, cannot_map_users,
        can_reboot, boot_id;
        cpus: nano_cpus, memory: memory_bytes, volume_disk: volume_disk_bytes
    }
    write {
        ingress_addresses: d.ingress_addresses.iter().map(ToString::to_string).collect(),
        routes: (!d.routes.is_empty()).then(|| d.routes.iter().collect()),
        shares: d.shares.clone(),
        ports_in_use: Some(d.ports_in_use.iter().cloned().collect()),
        volumes: (!d.volumes.is_empty()).then(|| (&d.volumes).into())
    }
    read {
        ingress_addresses: (d.ingress_addresses.iter().filter_map(|at| at.parse().ok()))
            .take(m::NodeDescription::INGRESS_ADDRESSES_MAX)
            .collect(),
        routes: d.routes.as_ref().map(w::HostRoutes::to_set).unwrap_or_default(),
        shares: w::HostShares { shares: d.shares }.into_map(),
        ports_in_use: d.ports_in_use.map(w::PortsInUse::into_set).unwrap_or_default(),
        volumes: d.volumes.unwrap_or_default().into()
    };

    s: m::NodeStatus, w::NodeStatus {
        state, message, host_answers; silent: silent_ns, lease_extension: lease_extension_ns, shut_down_at: shut_down_at_ms, arrived_at: arrived_at_ms
    }
    write { unreached: s.unreached.to_wire(), used: (s.used != m::NodeUse::default()).then(|| s.used.into()) }
    read {
        // Invalid ids are skipped.
        unreached: s.unreached.iter().filter_map(|id| id.parse().ok()).collect(),
        used: s.used.map(Into::into).unwrap_or_default()
    };

    o: m::RevisionOrigin, w::Made { by, cause; at: at_ms };
    t: m::StopTimeout, w::StopTimeout { spec_version; grace: grace_ns };
    s: m::Scaled, w::Scaled { from, to, why; at: at_ms };
    c: m::ContainerStatus, w::ContainerStatus { id, pid, exit_code, oom_killed, check, has_earlier_files, crashes, crashed_container, failed_companion, broken_companion, ended_companions, unstarted_companions, has_broken_disk, has_unmounted_volume }
    write {
        exposed_port: c.exposed_port.map_or(0, u32::from),
        route_ports: c.route_ports.as_ref().map(write_route_ports),
        listening: c.listening.as_deref().map(write_listening)
    }
    read {
        exposed_port: u16::try_from(c.exposed_port).ok().filter(|port| *port != 0),
        route_ports: c.route_ports.map(read_route_ports),
        listening: c.listening.map(read_listening).map(Box::new)
    };
}

fn write_listening(listening: &m::Listening) -> w::Listening {
    w::Listening {
        declared: port_numbers(&listening.declared, Protocol::Tcp),
        declared_udp: port_numbers(&listening.declared, Protocol::Udp),
        has_any_port: listening.has_any_port,
        has_check: listening.has_check,
        has_all_declared: listening.has_all_declared,
        has_udp_list: listening.has_udp_list,
    }
}

fn read_listening(listening: w::Listening) -> m::Listening {
    let valid: Vec<_> =
        socket_ports(&listening.declared, &listening.declared_udp, "declared").unwrap_or_default();
    m::Listening {
        declared: valid.into_iter().take(m::Listening::PORTS_MAX).collect(),
        has_any_port: listening.has_any_port,
        has_check: listening.has_check,
        has_all_declared: listening.has_all_declared,
        has_udp_list: listening.has_udp_list,
    }
}

fn write_route_ports(found: &BTreeMap<TaskPort, bool>) -> w::RoutePorts {
    let mut ports = w::RoutePorts::default();
    for (port, is_open) in found {
        let list = if *is_open {
            &mut ports.open
        } else {
            &mut ports.closed
        };
        list.push(port.into());
    }
    ports
}

/// Room for a host name and the name of a secret, in bytes. The report of a node goes into the log.
const TLS_NAMES_MAX: usize = 512;

fn read_route_ports(ports: w::RoutePorts) -> BTreeMap<TaskPort, bool> {
    let open = ports.open.into_iter().map(|port| (port, true));
    let all = open.chain(ports.closed.into_iter().map(|port| (port, false)));
    let valid = all.filter_map(|(port, is_open)| Some((TaskPort::try_from(port).ok()?, is_open)));
    let valid = valid.filter(|(port, _)| {
        port.tls
            .iter()
            .all(|tls| tls.server_name.len() + tls.ca_secret.len() <= TLS_NAMES_MAX)
    });
    // A node probes the present and earlier ports of the routes, those of logins, and both ends of as many moved ports.
    valid.take(5 * model::route_ports::CHECKED_PORTS_MAX).collect()
}

enums! {
    m::Availability, w::Availability { Active: Active, Pause: Paused, Drain: Drain }
    m::NodeState, w::NodeState { Unknown: Unknown, Ready: Ready, Disconnected: Disconnected, Down: Down }
    m::CheckStanding, w::CheckStanding { Unknown: Unknown, Missing: Missing, StillMissing: StillMissing, Passed: Passed }
    m::TaskLoss, w::TaskLoss { None: None, Unsupervised: Unsupervised, Unreachable: Unreachable }
    m::UpdateState, w::UpdateState {
        Updating: Updating, Paused: UpdatePaused, Completed: UpdateCompleted, Canary: UpdateCanary,
        RollbackStarted: RollbackStarted, RollbackPaused: RollbackPaused, RollbackCompleted: RollbackCompleted
    }
    DesiredState, w::DesiredState {
        Ready: DesiredReady, Running: DesiredRunning, Shutdown: DesiredShutdown, Remove: DesiredRemove
    }
}

flags! {
    m::NodeRole { false: Worker, true: Manager }
}

checked_values! {
    TaskState, i32: |state| state.number(), task_state;
    m::SlotKey, w::Slot: |slot| (*slot).into(), |slot, _| slot.try_into();
    m::SlotKey, Option<w::Slot>: |slot| Some((*slot).into()), |slot, name| need(slot, name)?.try_into();
    (NetworkId, IpAddr), w::Address:
        |(network, ip)| w::Address { network: network.to_string(), ip: ip.to_string() },
        |a, _| Ok((parse(&a.network, "address.network")?, parse(&a.ip, "address.ip")?));
}

fn task_state(number: i32, field: &'static str) -> Result<TaskState, WireError> {
    TaskState::from_number(number).ok_or_else(|| WireError {
        field,
        problem: format!("is not a known task state: {number}"),
    })
}

impl FromIterator<m::PortInUse> for w::PortsInUse {
    fn from_iter<I: IntoIterator<Item = m::PortInUse>>(ports: I) -> Self {
        let wire = |p: m::PortInUse| w::PortInUse {
            protocol: w::Protocol::from(p.protocol).into(),
            port: p.port.into(),
            address: p.address.map(|a| a.to_string()).unwrap_or_default(),
            program: p.program,
        };
        Self {
            ports: ports.into_iter().take(m::PORTS_IN_USE_MAX).map(wire).collect(),
        }
    }
}

impl<'a> FromIterator<&'a ipnet::IpNet> for w::HostRoutes {
    fn from_iter<I: IntoIterator<Item = &'a ipnet::IpNet>>(routes: I) -> Self {
        Self {
            subnets: routes.into_iter().map(ToString::to_string).collect(),
        }
    }
}

impl w::HostRoutes {
    /// The valid routes, up to their maximum number.
    pub fn to_set(&self) -> BTreeSet<ipnet::IpNet> {
        let first = self.subnets.iter().take(m::NodeDescription::ROUTES_MAX);
        first
            .filter_map(|text| text.parse().ok())
            .map(ipnet::IpNet::V4)
            .collect()
    }
}

impl w::HostShares {
    /// The shares, or none if there are too many.
    pub fn into_map(self) -> BTreeMap<String, String> {
        Some(self.shares)
            .filter(|all| all.len() <= m::NodeDescription::SHARES_MAX)
            .unwrap_or_default()
    }
}

impl w::PortsInUse {
    /// Converts the valid ports, up to the maximum number of ports.
    pub fn into_set(self) -> BTreeSet<m::PortInUse> {
        let ports = self.ports.into_iter().take(m::PORTS_IN_USE_MAX);
        let port = |p: w::PortInUse| {
            let address = Some(&p.address).filter(|a| !a.is_empty());
            Some(m::PortInUse {
                protocol: p.protocol().into(),
                port: u16::try_from(p.port).ok()?,
                address: address.map(|a| a.parse()).transpose().ok()?,
                program: p.program.chars().take(PROGRAM_MAX).collect(),
            })
        };
        ports.filter_map(port).collect()
    }
}

impl From<m::NodeUse> for w::NodeUse {
    fn from(used: m::NodeUse) -> Self {
        Self {
            cpu: used.cpu.into(),
            memory: used.memory.into(),
        }
    }
}

impl From<w::NodeUse> for m::NodeUse {
    fn from(used: w::NodeUse) -> Self {
        let bounded = |n: u32| u16::try_from(n).unwrap_or(u16::MAX);
        Self {
            cpu: bounded(used.cpu),
            memory: bounded(used.memory),
        }
        .within_bounds()
    }
}

impl From<m::SlotKey> for w::Slot {
    fn from(s: m::SlotKey) -> Self {
        let slot = match s {
            m::SlotKey::Replica(n) => w::slot::Slot::Replica(n),
            m::SlotKey::Node(id) => w::slot::Slot::Node(id.to_string()),
        };
        Self { slot: Some(slot) }
    }
}

impl TryFrom<w::Slot> for m::SlotKey {
    type Error = WireError;
    fn try_from(s: w::Slot) -> Result<Self, WireError> {
        Ok(match need(s.slot, "slot")? {
            w::slot::Slot::Replica(n) => Self::Replica(n),
            w::slot::Slot::Node(id) => Self::Node(parse(&id, "slot.node")?),
        })
    }
}

impl From<m::Activity> for w::Activity {
    fn from(activity: m::Activity) -> Self {
        match activity {
            m::Activity::Other => Self::Other,
            m::Activity::Fetching => Self::Fetching,
            m::Activity::Hook => Self::Hook,
            m::Activity::NotReady => Self::NotReady,
            m::Activity::Waiting => Self::Waiting,
            m::Activity::Blocked => Self::Blocked,
        }
    }
}

/// Returns what a task is doing at the moment. Builds up to format level 3 send only a message, whose text never
/// changes in those builds.
fn activity(status: &w::TaskStatus) -> m::Activity {
    let begins = |words: &[&str]| words.iter().any(|w| status.message.starts_with(w));
    match status.activity() {
        w::Activity::Unknown if begins(&["fetching"]) => m::Activity::Fetching,
        w::Activity::Unknown if begins(&["pre_start", "post_start"]) => m::Activity::Hook,
        w::Activity::Unknown if begins(&["not ready"]) => m::Activity::NotReady,
        w::Activity::Unknown if begins(&["waits for "]) => m::Activity::Waiting,
        w::Activity::Unknown | w::Activity::Other => m::Activity::Other,
        w::Activity::Fetching => m::Activity::Fetching,
        w::Activity::Hook => m::Activity::Hook,
        w::Activity::NotReady => m::Activity::NotReady,
        w::Activity::Waiting => m::Activity::Waiting,
        w::Activity::Blocked => m::Activity::Blocked,
    }
}

fn quote(status: &w::TaskStatus) -> Option<Box<m::StatusOutput>> {
    m::StatusOutput::boxed(status.message_output.clone(), status.error_output.clone())
}

/// Returns the slot of a service for which a task was stopped (preempted). Builds up to format level 3 send only an
/// error text, whose wording never changes in those builds. The result is then replica 0, which no service has.
fn preempted_by(status: &w::TaskStatus) -> Result<Option<(ServiceId, m::SlotKey)>, WireError> {
    match &status.preempted_by {
        Some(w::ServiceSlot { service, slot }) => Ok(Some((
            parse(service, "status.preempted_by")?,
            need(slot.clone(), "status.preempted_by.slot")?.try_into()?,
        ))),
        None => {
            let in_words = status.error.starts_with("preempted by ");
            Ok(in_words.then_some((ServiceId(0), m::SlotKey::Replica(0))))
        }
    }
}

impl From<&m::Object> for w::Object {
    fn from(o: &m::Object) -> Self {
        use w::object::Object;
        Self {
            object: Some(match o {
                m::Object::Cluster(x) => Object::Cluster((&**x).into()),
                m::Object::Node(x) => Object::Node((&**x).into()),
                m::Object::Service(x) => Object::Service((&**x).into()),
                m::Object::Task(x) => Object::Task((&**x).into()),
                m::Object::Network(x) => Object::Network((&**x).into()),
                m::Object::Secret(x) => Object::Secret((&**x).into()),
                m::Object::Config(x) => Object::Config((&**x).into()),
                m::Object::Volume(x) => Object::Volume((&**x).into()),
                m::Object::Stack(x) => Object::Stack((&**x).into()),
                m::Object::Certificate(x) => Object::Certificate((&**x).into()),
                m::Object::Issuers(x) => Object::Issuers((&**x).into()),
                m::Object::Access(x) => Object::Access((&**x).into()),
            }),
        }
    }
}

impl TryFrom<w::Object> for m::Object {
    type Error = WireError;
    fn try_from(o: w::Object) -> Result<Self, WireError> {
        use w::object::Object;
        Ok(match need(o.object, "object")? {
            Object::Cluster(x) => Self::Cluster(Arc::new(x.try_into()?)),
            Object::Node(x) => Self::Node(Arc::new(x.try_into()?)),
            Object::Service(x) => Self::Service(Arc::new(x.try_into()?)),
            Object::Task(x) => Self::Task(Arc::new(x.try_into()?)),
            Object::Network(x) => Self::Network(Arc::new(x.try_into()?)),
            Object::Secret(x) => Self::Secret(Arc::new(x.try_into()?)),
            Object::Config(x) => Self::Config(Arc::new(x.try_into()?)),
            Object::Volume(x) => Self::Volume(Arc::new(x.try_into()?)),
            Object::Stack(x) => Self::Stack(Arc::new(x.try_into()?)),
            Object::Certificate(x) => Self::Certificate(Arc::new(x.try_into()?)),
            Object::Issuers(x) => Self::Issuers(Arc::new(x.try_into()?)),
            Object::Access(x) => Self::Access(Arc::new(x.try_into()?)),
        })
    }
}

impl From<m::Kind> for w::Kind {
    fn from(kind: m::Kind) -> Self {
        match kind {
            m::Kind::Node => Self::Node,
            m::Kind::Service => Self::Service,
            m::Kind::Task => Self::Task,
            m::Kind::Network => Self::Network,
            m::Kind::Secret => Self::Secret,
            m::Kind::Config => Self::Config,
            m::Kind::Volume => Self::Volume,
            m::Kind::Stack => Self::Stack,
            m::Kind::Certificate => Self::Certificate,
            m::Kind::Issuers => Self::Issuers,
            m::Kind::Access => Self::Access,
        }
    }
}

impl w::Kind {
    /// The kind in the model. `None` for the cluster, which has neither a name nor an ID.
    pub fn in_model(self) -> Option<m::Kind> {
        m::Kind::ALL.iter().copied().find(|kind| self == (*kind).into())
    }

    /// Lower-case name of the kind.
    pub fn word(self) -> &'static str {
        self.in_model().map_or("cluster", m::Kind::as_str)
    }
}

impl From<m::Key> for w::Key {
    fn from(k: m::Key) -> Self {
        let kind = k.parts().map_or(w::Kind::Cluster, |(kind, _)| kind.into());
        Self {
            kind: kind.into(),
            id: k.id_text(),
        }
    }
}

impl TryFrom<w::Key> for m::Key {
    type Error = WireError;
    fn try_from(k: w::Key) -> Result<Self, WireError> {
        Ok(match k.kind().in_model() {
            None => Self::Cluster,
            // The ids of all kinds have one form.
            Some(kind) => kind.key(parse::<model::TaskId>(&k.id, "key.id")?.0),
        })
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use model::spec::UpdateOrder;

    use super::*;

    #[test]
    fn the_activity_of_a_task_is_derived_from_messages_of_older_builds() {
        let number = TaskState::Running.number();
        let of = |message: &str, error: &str| {
            let status = w::TaskStatus {
                state: number,
                message: message.into(),
                error: error.into(),
                ..w::TaskStatus::default()
            };
            m::TaskStatus::try_from(status).unwrap()
        };
        for (message, activity) in [
            ("started", m::Activity::Other),
            ("fetching image", m::Activity::Fetching),
            ("pre_start 1 of 2", m::Activity::Hook),
            ("not ready: exit code 1", m::Activity::NotReady),
            ("waits for db: healthy, it has no tasks", m::Activity::Waiting),
        ] {
            assert_eq!(of(message, "").activity, activity, "{message}");
        }
        assert!(of("", "preempted by web.1 (priority 7)").preempted_by.is_some());
        assert_eq!(of("", "exit code 1").preempted_by, None);
        let today = m::TaskStatus {
            activity: m::Activity::Hook,
            quote: m::StatusOutput::boxed("busy".into(), "gone".into()),
            preempted_by: Some((ServiceId(7), m::SlotKey::Replica(2))),
            ..m::TaskStatus::new(Timestamp(1))
        };
        assert_eq!(m::TaskStatus::try_from(w::TaskStatus::from(&today)), Ok(today));
    }

    #[test]
    fn drain_settings_survive_the_conversion() {
        let of = |order, deadline, at| m::Drain {
            order,
            deadline,
            deadline_at: at,
        };
        let minute = Some(Duration::from_secs(60));
        for drain in [
            None,
            Some(m::Drain::default()),
            Some(of(UpdateOrder::StartFirst, None, None)),
            Some(of(UpdateOrder::StartFirst, minute, None)),
            Some(of(
                UpdateOrder::StartFirst,
                minute,
                Some(Timestamp(1_700_000_000_000)),
            )),
        ] {
            let spec = m::NodeSpec {
                availability: m::Availability::Drain,
                drain,
                ..m::NodeSpec::default()
            };
            assert_eq!(m::NodeSpec::from(w::NodeSpec::from(&spec)), spec);
        }
    }
}
