//! Decides when a node reads the sockets of a task, what it reports about them, and which ports count as closed.

use std::collections::BTreeSet;
use std::net::IpAddr;
use std::time::Duration;

use model::assignment::AssignmentSet;
use model::object::{Listening, Task};
use model::spec::{Protocol, SocketPort};
use model::task_state::TaskState;
use model::{NetworkId, TaskId, Timestamp};

/// Most programs listen within this time after their start.
const START: Duration = Duration::from_secs(60);
/// Shortest pause while a declared port is closed. A rollout may be waiting for it.
const PAUSE_MIN: Duration = Duration::from_millis(3);
/// Longest such pause during [`START`].
const PAUSE_MAX: Duration = Duration::from_secs(1);
/// The pause after [`START`]. Many images expose a port that their program never opens.
const LATE_PAUSE: Duration = Duration::from_secs(5);
/// Longest pause for a standby, whose clients fail until the nodes know that it has taken over.
const STANDBY_PAUSE: Duration = Duration::from_millis(250);
/// Most standbys take over within this time after the end of the listener.
const TAKEOVER: Duration = Duration::from_secs(60);
/// Shortest and longest pause for a task without any port, if no client waits for one.
const IDLE_PAUSES: (Duration, Duration) = (Duration::from_millis(20), Duration::from_secs(30));

/// The ports that the managers declare for all tasks of the service of `task`.
pub fn ports_of_service<'a>(task: &Task, set: &'a AssignmentSet) -> Option<&'a BTreeSet<SocketPort>> {
    let declared = &set.services.get(&task.service)?.access.declared_ports;
    (!declared.is_empty()).then_some(declared)
}

/// Whether another task of the service listens on a declared port on which `task` does not.
pub fn is_standby(task: &Task, set: &AssignmentSet) -> bool {
    set.services.get(&task.service).is_some_and(|service| {
        let closed = &service.access.closed_ports;
        let is_closed =
            |task: TaskId, port: &SocketPort| closed.get(&task).is_some_and(|ports| ports.contains(port));
        (service.access.declared_ports.iter()).any(|port| {
            is_closed(task.id, port) && service.backends.iter().any(|other| !is_closed(other.task, port))
        })
    })
}

/// The addresses of the tasks that receive connections, with the declared ports on which they have not listened. `serving` contains
/// those of this host.
pub(crate) fn closed_ports(
    set: &AssignmentSet,
    serving: &BTreeSet<TaskId>,
) -> BTreeSet<(IpAddr, Protocol, u16)> {
    let mut closed = BTreeSet::new();
    let mut add = |addresses: &[(NetworkId, IpAddr)], ports: &BTreeSet<SocketPort>| {
        for (_, address) in addresses {
            closed.extend(ports.iter().map(|port| (*address, port.protocol, port.number)));
        }
    };
    for service in set
        .services
        .values()
        .filter(|s| !s.access.closed_ports.is_empty())
    {
        for task in service
            .backends
            .iter()
            .filter(|b| !set.tasks.contains_key(&b.task))
        {
            if let Some(ports) = service.access.closed_ports.get(&task.task) {
                add(&task.addresses, ports);
            }
        }
    }
    for task in serving.iter().filter_map(|id| set.tasks.get(id)) {
        let Some(declared) = ports_of_service(task, set) else {
            continue;
        };
        match Listening::of(task) {
            Some(listening) => add(&task.addresses, &listening.closed_among(declared)),
            // This host balances to its own task before the managers have the first report.
            None if task.status.state < TaskState::Running && !names_check(task) => {
                add(&task.addresses, declared)
            }
            None => {}
        }
    }
    closed
}

/// The addresses of the tasks of services with a declared UDP port.
pub(crate) fn udp_servers(set: &AssignmentSet) -> BTreeSet<IpAddr> {
    let services = set
        .services
        .values()
        .filter(|own| has_udp(&own.access.declared_ports));
    let addresses = services
        .flat_map(|own| own.tasks())
        .flat_map(|task| &task.addresses);
    addresses.map(|(_, address)| *address).collect()
}

fn has_udp(ports: &BTreeSet<SocketPort>) -> bool {
    ports.iter().any(|port| port.protocol == Protocol::Udp)
}

/// Whether the spec of a task has a check, whatever its images have.
fn names_check(task: &Task) -> bool {
    let mut checks = task
        .spec
        .containers()
        .flat_map(|own| own.healthcheck.iter().chain(&own.startup));
    checks.any(|check| check.asks()) || task.spec.containers().any(|own| own.readiness.is_some())
}

/// What a node knows about the sockets of one task.
#[derive(Debug, Clone, Default)]
pub struct SocketWatch {
    found: Option<Listening>,
    declared: BTreeSet<SocketPort>,
    /// Whether `declared` has the ports of the service. A node may get a task before them.
    pub knows_service: bool,
    /// When [`is_standby`] last held. It holds no more when the listener has ended, and the task is about to take over.
    pub standby_at: Option<Timestamp>,
    /// Whether the task ran before this agent started.
    is_adopted: bool,
    first_look: Option<Timestamp>,
    /// The time of the last look for the present `declared` ports.
    last_look: Option<Timestamp>,
}

impl SocketWatch {
    /// Begins with the report of an earlier agent.
    pub fn of(task: &Task) -> Self {
        Self {
            found: Listening::of(task).cloned(),
            is_adopted: task.status.state == TaskState::Running,
            ..Self::default()
        }
    }

    /// The value for the status of the task.
    pub fn found(&self) -> Option<&Listening> {
        self.found.as_ref()
    }

    /// Sets the declared ports. A new one is looked for at once.
    pub fn declare(&mut self, ports: BTreeSet<SocketPort>) {
        if !ports.is_subset(&self.declared) {
            self.last_look = None;
        }
        self.declared = ports;
    }

    /// The time of the next look, with pauses of at least `rest`. `None`: nothing is left to learn.
    pub fn next_look(&self, rest: Duration) -> Option<Timestamp> {
        let found = self.found.as_ref();
        let lacks_port = found.is_some_and(|found| !found.closed_among(&self.declared).is_empty());
        let has_seen_udp =
            |found: &Listening| found.has_udp_list || self.last_look.is_some() || !has_udp(&self.declared);
        if !lacks_port && found.is_some_and(|found| found.has_any_port && has_seen_udp(found)) {
            return None;
        }
        let Some((first, last)) = self.first_look.zip(self.last_look) else {
            return Some(Timestamp(0));
        };
        let age = last.since(first);
        let pause = match (lacks_port, age < START) {
            (true, true) => (age / 8).clamp(PAUSE_MIN, PAUSE_MAX),
            (true, false) => LATE_PAUSE,
            (false, _) => age.clamp(IDLE_PAUSES.0, IDLE_PAUSES.1),
        };
        if lacks_port && self.standby_at.is_some_and(|at| last.since(at) < TAKEOVER) {
            return Some(last + pause.min(STANDBY_PAUSE).max(rest));
        }
        // A new agent takes over all tasks at once, and few of them have just started.
        let rest = if self.is_adopted { PAUSE_MAX } else { rest };
        Some(last + pause.max(rest))
    }

    /// Records the time of a look, also of one that has failed.
    pub fn looked(&mut self, now: Timestamp) {
        self.first_look.get_or_insert(now);
        self.last_look = Some(now);
    }

    /// Adds the result of a look, in which `declared` has all open ports.
    pub fn add(&mut self, look: &Listening) {
        let found = self.found.get_or_insert_default();
        found.has_any_port |= look.has_any_port;
        found.has_check |= look.has_check;
        found.has_udp_list = look.has_udp_list;
        for port in look.declared.intersection(&self.declared) {
            if found.declared.len() < Listening::PORTS_MAX {
                found.declared.insert(*port);
            }
        }
        found.has_all_declared = self.knows_service && found.missing_among(&self.declared).is_empty();
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn tcp(numbers: impl IntoIterator<Item = u16>) -> BTreeSet<SocketPort> {
        numbers.into_iter().map(SocketPort::tcp).collect()
    }

    fn look(open: BTreeSet<SocketPort>, has_check: bool) -> Listening {
        Listening {
            has_any_port: !open.is_empty(),
            declared: open,
            has_check,
            ..Listening::default()
        }
    }

    #[test]
    fn a_udp_port_is_closed_only_if_the_node_can_list_its_sockets() {
        let declared = BTreeSet::from([SocketPort::tcp(53), SocketPort::udp(53)]);
        for has_udp_list in [false, true] {
            let mut task = Task::default();
            task.status.container.get_or_insert_default().listening = Some(Box::new(look(tcp([53]), false)));
            let mut watch = SocketWatch::of(&task);
            watch.declare(declared.clone());
            assert_eq!(
                watch.next_look(Duration::ZERO),
                Some(Timestamp(0)),
                "the report has no list"
            );
            watch.add(&Listening {
                has_udp_list,
                ..look(tcp([53]), false)
            });
            watch.looked(Timestamp(0));
            let closed = BTreeSet::from_iter(has_udp_list.then_some(SocketPort::udp(53)));
            assert_eq!(watch.found().unwrap().closed_among(&declared), closed);
            assert_eq!(watch.next_look(Duration::ZERO).is_some(), has_udp_list);
        }
    }

    #[test]
    fn sockets_are_read_less_and_less_often_until_nothing_is_left_to_learn() {
        for (name, declared, open, has_check, age, pause) in [
            ("it has just started", 80..81, 0..0, false, 0, Some(3)),
            ("a slow start", 80..81, 0..0, false, 3_200, Some(400)),
            ("one of two ports", 80..82, 80..81, false, 50_000, Some(1_000)),
            ("an unused port", 80..81, 0..0, false, 900_000, Some(5_000)),
            ("a worker", 0..0, 0..0, false, 900_000, Some(30_000)),
            ("it listens", 80..81, 80..82, false, 0, None),
            ("an undeclared port", 0..0, 80..81, false, 0, None),
            ("a check decides", 80..82, 80..81, true, 0, None),
            ("too many ports", 1..200, 1..100, false, 0, None),
        ] {
            let mut watch = SocketWatch::default();
            watch.declare(tcp(declared));
            assert_eq!(watch.next_look(Duration::ZERO), Some(Timestamp(0)), "{name}");
            watch.looked(Timestamp(0));
            watch.looked(Timestamp(age));
            watch.add(&look(tcp(open), has_check));
            let wanted = pause.map(|pause| Timestamp(age + pause));
            assert_eq!(watch.next_look(Duration::ZERO), wanted, "{name}");
            assert!(
                watch.found().unwrap().declared.len() <= Listening::PORTS_MAX,
                "{name}"
            );
        }
    }

    #[test]
    fn a_standby_is_looked_at_often_until_it_listens() {
        let mut watch = SocketWatch {
            standby_at: Some(Timestamp(899_000)),
            is_adopted: true,
            ..SocketWatch::default()
        };
        watch.declare(tcp([80]));
        watch.looked(Timestamp(0));
        watch.looked(Timestamp(900_000));
        for (open, wanted) in [(BTreeSet::new(), Some(Timestamp(900_250))), (tcp([80]), None)] {
            watch.add(&look(open, false));
            assert_eq!(watch.next_look(Duration::ZERO), wanted);
        }
        watch.declare(tcp([81]));
        watch.looked(Timestamp(990_000));
        assert_eq!(
            watch.next_look(Duration::ZERO),
            Some(Timestamp(995_000)),
            "no task listens there"
        );
    }

    #[test]
    fn a_new_agent_reports_a_running_task_that_has_no_report() {
        let mut task = Task::default();
        task.status.state = TaskState::Running;
        task.status.container = Some(Default::default());
        let mut watch = SocketWatch::of(&task);
        assert_eq!(watch.next_look(Duration::ZERO), Some(Timestamp(0)));
        watch.add(&Listening::default());
        let mut status = task.status.clone();
        status.container.get_or_insert_default().listening = watch.found().cloned().map(Box::new);
        assert!(status.is_news_to(&task.status));
    }

    #[test]
    fn a_port_stays_in_the_report_of_the_next_agent() {
        let mut task = Task::default();
        task.status.container.get_or_insert_default().listening = Some(Box::new(Listening {
            declared: tcp([80]),
            ..Listening::default()
        }));
        let mut watch = SocketWatch::of(&task);
        watch.declare(tcp([81]));
        watch.add(&look(tcp([81, 82]), false));
        assert_eq!(watch.found().unwrap().declared, tcp([80, 81]));
    }
}
