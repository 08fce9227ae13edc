//! Connection drain of a task: what happens between the last new connection of the task and its stop signal.
//!
//! The agent first waits until no other host sends new connections to the task, which a manager reports. Then it waits
//! until the clients have closed their connections. Both waits have a limit, so a silent manager or a persistent client
//! cannot prevent the stop. The requests of routes may take the whole grace period, unless new requests wait for the stop.

use std::time::Duration;

use model::Timestamp;
use model::assignment::AssignmentSet;
use model::object::Task;
use model::task_state::TaskState;

/// Longest wait until the other hosts send no new connections to the task. A task with a shorter grace period waits no
/// longer than that period. If the host of the leader fails, the next leader informs the other hosts within this time.
pub const HOSTS_LIMIT: Duration = Duration::from_secs(5);
/// Longest wait until the clients have closed their connections to a task without routes.
pub const LIMIT: Duration = Duration::from_secs(2);
/// Shortest wait between the last new connection from another host and the stop. A connection that a host has just sent
/// may still be on its way, especially if that host is busy.
pub const SETTLE: Duration = Duration::from_millis(100);
/// Time between the removal of an unhealthy task from load balancing and its stop. The managers use it to tell the other
/// hosts. The agent does not wait for their confirmation.
pub const UNHEALTHY_WAIT: Duration = Duration::from_millis(500);
/// Interval at which the agent checks whether the task still has connections. Most connections last only milliseconds.
pub const LOOK_EVERY: Duration = Duration::from_millis(50);

/// Where the connections to a task can come from, in the order of a longer drain.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Default)]
pub enum Clients {
    /// No name, virtual address or port leads to the task.
    Nowhere,
    /// The cluster has only this host.
    #[default]
    ThisHost,
    /// Other hosts can send connections to the task.
    AllHosts,
}

impl Clients {
    /// Where the connections to a task can come from with these assignments of its node.
    pub fn of(task: &Task, set: &AssignmentSet) -> Self {
        let has_network = task.spec.host_network || !task.spec.networks.is_empty();
        // Every node knows the services that publish a port on all nodes.
        let has_port = !task.host_ports.is_empty() || set.services.contains_key(&task.service);
        match (has_network || has_port, set.peers.len() > 1) {
            (false, _) => Self::Nowhere,
            (true, false) => Self::ThisHost,
            (true, true) => Self::AllHosts,
        }
    }
}

/// The progress of the connection drain of one task.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct ConnectionDrain {
    /// Whether other hosts may still send new connections to the task.
    pub held: bool,
    /// The widest origin of connections that the task has ever had.
    pub clients: Clients,
    /// Whether ingress proxies have ever sent requests to the task. They close a connection as soon as its requests have ended.
    pub is_routed: bool,
    /// Whether new requests find no task until this one has ended.
    pub blocks_visitors: bool,
    /// When this host stopped sending connections to the task. If another host stopped later, the time of the last one.
    /// `None` if the task never received connections.
    pub since: Option<Timestamp>,
    /// Time and result of the last check: `true` if the task still had connections.
    pub looked: Option<(Timestamp, bool)>,
    /// The grace period of the task.
    pub grace: Duration,
}

/// Whether a task received connections until the managers asked for its stop. A restarted agent uses this, because it
/// knows only the stored status of the task.
pub fn served(task: &Task) -> bool {
    task.status.state == TaskState::Running && !task.desired.is_live()
}

/// Whether ingress proxies send requests to the service of a task.
pub fn is_routed(task: &Task, set: &AssignmentSet) -> bool {
    let service = set.services.get(&task.service);
    service.is_some_and(|service| service.access.is_behind_proxy())
}

/// Whether the routes of a stopping task have no other task, and its successor starts only after its end.
pub fn blocks_visitors(task: &Task, set: &AssignmentSet) -> bool {
    !task.desired.is_live()
        && set.services.get(&task.service).is_some_and(|service| {
            (service.is_single || service.access.has_waiting_successor)
                && service.backends.iter().all(|other| other.task == task.id)
        })
}

/// The grace period of a task. Almost zero if the managers have already replaced the task: then the old and the new task
/// must run together as briefly as possible.
pub fn grace(task: &Task) -> Duration {
    if task.status.state.is_terminal() {
        return SETTLE;
    }
    // A longer timeout is for the program, so it must not delay the stop signal.
    let own = task.spec.container.stop_grace_or_default();
    task.stop_grace.map_or(own, |asked| asked.min(own))
}

/// The next step of a connection drain.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum DrainStep {
    /// Wait until this time, unless the state of the task changes before.
    Wait(Timestamp),
    /// Check whether the task still has connections.
    Look,
    /// Both waits are over: send the stop signal to the task.
    Over,
}

impl ConnectionDrain {
    /// Stores whether other hosts may still send new connections to the task.
    pub fn hold(&mut self, held: bool, now: Timestamp) {
        let released = self.held && !held;
        self.held = held;
        if released {
            // The wait for clients begins when the other hosts send no new connections.
            self.since = self.since.map(|_| now);
            self.looked = None;
        }
    }

    /// Stores where the connections to the task can come from. Clients of a port that was removed may still be connected,
    /// so an earlier, wider origin stays.
    pub fn note_clients(&mut self, task: &Task, set: &AssignmentSet) {
        self.clients = self.clients.max(Clients::of(task, set));
        self.is_routed |= is_routed(task, set);
        self.blocks_visitors = blocks_visitors(task, set);
    }

    /// Decides the next step of the drain.
    pub fn next(&self, now: Timestamp) -> DrainStep {
        let Some(since) = self.since else {
            // The task never received connections.
            return DrainStep::Over;
        };
        let limit = match (self.is_routed && !self.blocks_visitors, self.held) {
            (true, _) => self.grace,
            (false, true) => HOSTS_LIMIT,
            (false, false) => LIMIT,
        };
        let end = since + limit.min(self.grace);
        if now >= end {
            return DrainStep::Over;
        }
        if self.held && now < since + HOSTS_LIMIT {
            return DrainStep::Wait(end.min(since + HOSTS_LIMIT));
        }
        if self.clients == Clients::Nowhere {
            return DrainStep::Over;
        }
        let has_peers = self.clients == Clients::AllHosts;
        match self.looked {
            Some((_, false)) => DrainStep::Over,
            Some((at, true)) if now < at + LOOK_EVERY => DrainStep::Wait(end.min(at + LOOK_EVERY)),
            None if has_peers && now < since + SETTLE => DrainStep::Wait(end.min(since + SETTLE)),
            Some((_, true)) | None => DrainStep::Look,
        }
    }

    /// When an unhealthy task may stop. `None`: now.
    pub fn unhealthy_stop(&self, now: Timestamp) -> Option<Timestamp> {
        let stop = self.since? + UNHEALTHY_WAIT.min(self.grace);
        (now < stop).then_some(stop)
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use model::assignment::ServiceEndpoints;
    use model::spec::{NetworkAttachment, PortSpec, PublishMode};
    use model::{NetworkId, NodeId, ServiceId};

    use super::*;

    fn port() -> PortSpec {
        PortSpec {
            name: String::new(),
            protocol: Default::default(),
            target: 80,
            published: 80,
            mode: PublishMode::Host,
            host_ip: String::new(),
            proxy: false,
        }
    }

    fn network() -> NetworkAttachment {
        NetworkAttachment {
            network: NetworkId(1),
            name: "back".into(),
            encrypted: false,
            aliases: Vec::new(),
            address: None,
            address6: None,
        }
    }

    fn service(id: ServiceId) -> Arc<ServiceEndpoints> {
        Arc::new(ServiceEndpoints {
            id,
            name: "web".into(),
            stack: String::new(),
            is_single: false,
            mode: Default::default(),
            networks: Vec::new(),
            ports: Vec::new(),
            backends: Vec::new(),
            others: Vec::new(),
            encrypted: Vec::new(),
            gone: false,
            access: Default::default(),
        })
    }

    #[test]
    fn only_a_task_that_never_had_a_network_or_a_port_has_no_clients() {
        type Row = (&'static str, fn(&mut Task, &mut AssignmentSet), Clients);
        let rows: [Row; 6] = [
            ("no network and no port", |_, _| {}, Clients::Nowhere),
            (
                "a network",
                |t, _| Arc::make_mut(&mut t.spec).networks.push(network()),
                Clients::AllHosts,
            ),
            (
                "the network of the host",
                |t, _| Arc::make_mut(&mut t.spec).host_network = true,
                Clients::AllHosts,
            ),
            (
                "a port of the host",
                |t, _| t.host_ports.push(port()),
                Clients::AllHosts,
            ),
            (
                "a port on all nodes",
                |t, set| drop(set.services.insert(t.service, service(t.service))),
                Clients::AllHosts,
            ),
            (
                "a port in a cluster of one host",
                |t, set| (t.host_ports, set.peers) = (vec![port()], Arc::default()),
                Clients::ThisHost,
            ),
        ];
        for (name, change, want) in rows {
            let mut task = Task::default();
            let mut set = AssignmentSet {
                peers: Arc::new([1, 2].map(|id| (NodeId(id), Default::default())).into()),
                ..AssignmentSet::default()
            };
            change(&mut task, &mut set);
            let mut drain = ConnectionDrain {
                clients: Clients::of(&task, &set),
                ..ConnectionDrain::default()
            };
            drain.note_clients(&Task::default(), &AssignmentSet::default());
            assert_eq!(drain.clients, want, "{name}");
        }
    }

    #[test]
    fn an_open_stream_delays_the_stop_only_if_no_visitor_waits_for_it() {
        let other = model::assignment::Backend {
            task: model::TaskId(7),
            node: None,
            name: String::new(),
            hostname: String::new(),
            addresses: Vec::new(),
            earlier: Vec::new(),
            is_early: false,
        };
        for (name, is_single, has_successor, backends, want) in [
            ("the only replica", true, false, vec![], DrainStep::Over),
            ("all replicas at once", false, true, vec![], DrainStep::Over),
            ("another task serves", true, true, vec![other], DrainStep::Look),
            ("scaled to zero", false, false, vec![], DrainStep::Look),
        ] {
            let task = Task {
                desired: model::task_state::DesiredState::Shutdown,
                ..Task::default()
            };
            let mut web = (*service(task.service)).clone();
            (web.is_single, web.access.has_waiting_successor, web.backends) =
                (is_single, has_successor, backends);
            let set = AssignmentSet {
                services: [(web.id, Arc::new(web))].into(),
                ..AssignmentSet::default()
            };
            let mut drain = ConnectionDrain {
                is_routed: true,
                since: Some(Timestamp(0)),
                grace: Duration::from_secs(40),
                ..ConnectionDrain::default()
            };
            drain.note_clients(&task, &set);
            assert_eq!(drain.next(Timestamp(0) + LIMIT), want, "{name}");
        }
    }

    #[test]
    fn a_task_is_stopped_when_its_clients_are_gone_or_its_time_is_over() {
        let at = |ms: u64| Timestamp(1_000 + ms);
        let drain = |held, looked: Option<(u64, bool)>| ConnectionDrain {
            held,
            clients: Clients::AllHosts,
            is_routed: false,
            blocks_visitors: false,
            since: Some(at(0)),
            looked: looked.map(|(ms, any)| (at(ms), any)),
            grace: Duration::from_secs(10),
        };
        let routed = |held, looked| ConnectionDrain {
            is_routed: true,
            ..drain(held, looked)
        };
        for (name, drain, now, want) in [
            (
                "a request is slow",
                routed(false, Some((5_000, true))),
                5_050,
                DrainStep::Look,
            ),
            (
                "the requests have ended",
                routed(false, Some((200, false))),
                200,
                DrainStep::Over,
            ),
            (
                "a WebSocket stays",
                routed(false, Some((9_990, true))),
                10_000,
                DrainStep::Over,
            ),
            (
                "a proxy has not confirmed",
                routed(true, None),
                10,
                DrainStep::Wait(at(5_000)),
            ),
            (
                "a proxy never confirms",
                routed(true, None),
                5_000,
                DrainStep::Look,
            ),
            (
                "the task never received connections",
                ConnectionDrain::default(),
                0,
                DrainStep::Over,
            ),
            (
                "other hosts may send connections",
                drain(true, None),
                10,
                DrainStep::Wait(at(5_000)),
            ),
            (
                "connections may be on their way",
                drain(false, None),
                10,
                DrainStep::Wait(at(100)),
            ),
            (
                "no host sends connections",
                drain(false, None),
                100,
                DrainStep::Look,
            ),
            (
                "there is no other host",
                ConnectionDrain {
                    clients: Clients::ThisHost,
                    ..drain(false, None)
                },
                10,
                DrainStep::Look,
            ),
            (
                "nothing leads to the task",
                ConnectionDrain {
                    clients: Clients::Nowhere,
                    ..drain(false, None)
                },
                0,
                DrainStep::Over,
            ),
            (
                "the task has clients",
                drain(false, Some((10, true))),
                10,
                DrainStep::Wait(at(60)),
            ),
            (
                "the next look is due",
                drain(false, Some((10, true))),
                60,
                DrainStep::Look,
            ),
            (
                "the next look would be after the limit",
                drain(false, Some((1_990, true))),
                1_990,
                DrainStep::Wait(at(2_000)),
            ),
            (
                "the task has no clients",
                drain(false, Some((10, false))),
                10,
                DrainStep::Over,
            ),
            (
                "the clients stay",
                drain(false, Some((1_990, true))),
                2_000,
                DrainStep::Over,
            ),
            (
                "the manager says nothing more",
                drain(true, None),
                5_000,
                DrainStep::Over,
            ),
            (
                "the grace period is zero",
                ConnectionDrain {
                    grace: Duration::ZERO,
                    ..drain(true, None)
                },
                0,
                DrainStep::Over,
            ),
        ] {
            assert_eq!(drain.next(at(now)), want, "{name}");
        }
        let mut late = drain(true, None);
        late.looked = Some((at(10), true));
        late.hold(false, at(4_000));
        assert_eq!(
            late.next(at(4_000)),
            DrainStep::Wait(at(4_100)),
            "connections may be on their way"
        );
        late.looked = Some((at(5_990), true));
        assert_eq!(
            late.next(at(5_990)),
            DrainStep::Wait(at(6_000)),
            "the time for clients begins now"
        );
        late.hold(false, at(5_995));
        assert_eq!(late.next(at(6_000)), DrainStep::Over, "once");
    }
}
