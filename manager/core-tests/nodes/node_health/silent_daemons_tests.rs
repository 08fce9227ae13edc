//! Tests of the states through which a node goes when its daemon or its host is silent.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use manager_core::nodes::node_health::{DAEMON_PATIENCE, HeartbeatMonitor, after_farewell};
use manager_core::txn::{Action, Txn};
use model::object::{NodeRole, NodeState, NodeStatus, Object};
use model::{NodeId, Timestamp};

use crate::orchestrate::tests::Sim;

const PERIOD: Duration = Duration::from_millis(1_500);
const NODE: NodeId = NodeId(1);

/// A state of the node, whether its host answers, and the second at which the leader wrote this.
type Written = (NodeState, bool, u64);

fn cluster() -> (Sim, HeartbeatMonitor) {
    let sim = Sim::new(1);
    let mut monitor = HeartbeatMonitor::new(Timestamp(0));
    monitor.register(NODE, "a".into(), PERIOD, Timestamp(0));
    (sim, monitor)
}

fn commit(sim: &mut Sim, action: Action) {
    sim.commit(Txn {
        expect: Vec::new(),
        actions: vec![action],
    });
}

fn write(sim: &mut Sim, status: NodeStatus) {
    let seen = Action::NodeSeen {
        node: NODE,
        description: None,
        status,
    };
    commit(sim, seen);
}

/// Lets the leader probe and review during these seconds. `answers` tells whether the host answers in a second.
fn watch(
    sim: &mut Sim,
    monitor: &mut HeartbeatMonitor,
    seconds: (u64, u64),
    answers: fn(u64) -> bool,
) -> Vec<Written> {
    let mut written = Vec::new();
    for ms in (seconds.0 * 1_000..seconds.1 * 1_000).step_by(500) {
        let now = Timestamp(ms);
        let review = monitor.review(&sim.state, PERIOD, &BTreeSet::new(), now);
        for (_, status) in review.declare.into_iter().filter(|(node, _)| *node == NODE) {
            let known = &sim.state.node(NODE).expect("the node exists").status;
            if !known.is_away() || status.state != NodeState::Disconnected {
                written.push((status.state, status.host_answers, ms / 1_000));
            }
            write(sim, status);
        }
        for (node, _) in monitor.hosts_to_probe(&sim.state, PERIOD, now) {
            monitor.probed(node, answers(ms / 1_000), now);
        }
    }
    written
}

#[test]
fn a_silent_host_is_down_at_once_and_a_silent_daemon_after_two_minutes() {
    use NodeState::{Disconnected, Down};
    type Row = (&'static str, fn(u64) -> bool, &'static [Written]);
    let rows: [Row; 5] = [
        ("a power cut", |_| false, &[(Down, false, 5)]),
        ("a reboot", |s| s > 20, &[(Down, false, 5)]),
        (
            "a silent daemon",
            |_| true,
            &[(Disconnected, true, 5), (Down, true, 120)],
        ),
        (
            "and then a reboot",
            |s| !(30..50).contains(&s),
            &[(Disconnected, true, 5), (Down, false, 34)],
        ),
        (
            "lost probes, and a late power cut",
            |s| s.is_multiple_of(3) && s < 150,
            &[(Disconnected, true, 5), (Down, true, 120), (Down, false, 152)],
        ),
    ];
    for (name, answers, wanted) in rows {
        let (mut sim, mut monitor) = cluster();
        assert_eq!(watch(&mut sim, &mut monitor, (0, 200), answers), wanted, "{name}");
        assert!(
            !monitor.beat(&sim.state, NODE, "a", PERIOD, Timestamp(200_000)),
            "{name}"
        );
    }
}

#[test]
fn a_leader_that_stood_still_probes_before_it_declares_a_node_down() {
    let (mut sim, mut monitor) = cluster();
    let written = watch(&mut sim, &mut monitor, (60, 62), |_| true);
    assert_eq!(written, [(NodeState::Disconnected, true, 60)]);
}

#[test]
fn a_late_change_of_the_leader_does_not_begin_the_wait_again() {
    let (mut sim, mut monitor) = cluster();
    watch(&mut sim, &mut monitor, (0, 100), |_| true);
    let mut next = HeartbeatMonitor::new(Timestamp(100_000));
    let written = watch(&mut sim, &mut next, (100, 300), |_| true);
    assert_eq!(written, [(NodeState::Down, true, 125)]);
}

#[test]
fn the_next_leader_goes_on_waiting() {
    let (mut sim, mut monitor) = cluster();
    watch(&mut sim, &mut monitor, (0, 10), |_| true);
    let mut next = HeartbeatMonitor::new(Timestamp(10_000));
    assert_eq!(
        watch(&mut sim, &mut next, (10, 200), |_| true),
        [(NodeState::Down, true, 125)]
    );
}

#[test]
fn a_host_that_shuts_down_is_not_waited_for() {
    use NodeState::{Disconnected, Down};
    for (shuts_down, extension, wanted) in [
        (true, Duration::ZERO, &[(Down, false, 5)][..]),
        (
            false,
            DAEMON_PATIENCE,
            &[(Disconnected, true, 5), (Down, true, 120)],
        ),
    ] {
        let (mut sim, mut monitor) = cluster();
        let node = sim.state.node(NODE).expect("there").clone();
        let status = after_farewell(&sim.state, &node, shuts_down);
        assert!(status.is_silent() && !status.is_away());
        write(&mut sim, status);
        assert_eq!(watch(&mut sim, &mut monitor, (0, 200), |_| true), wanted);
        assert_eq!(
            sim.state.node(NODE).expect("there").status.lease_extension,
            extension
        );
    }
}

#[test]
fn a_manager_that_may_be_locked_has_an_hour_unless_its_host_may_have_restarted() {
    for (name, was_heard, has_stopped, down_at) in [
        ("this leader has heard it", true, false, 3_600),
        ("it told an earlier leader that it stops", false, true, 3_600),
        ("all managers lost their power", false, false, 123),
    ] {
        let (mut sim, mut monitor) = cluster();
        let mut settings = (**sim.state.cluster().expect("there")).clone();
        settings.security.unlock_key = vec![7; 32];
        commit(&mut sim, Action::Put(Object::Cluster(Arc::new(settings))));
        let mut node = (**sim.state.node(NODE).expect("there")).clone();
        node.spec.role = NodeRole::Manager;
        if has_stopped {
            node.status = after_farewell(&sim.state, &node, false);
        }
        commit(&mut sim, Action::Put(Object::Node(Arc::new(node))));
        if !was_heard {
            monitor = HeartbeatMonitor::new(Timestamp(0));
        }
        let written = watch(&mut sim, &mut monitor, (0, down_at + 1), |_| true);
        assert_eq!(written.last(), Some(&(NodeState::Down, true, down_at)), "{name}");
    }
}

#[test]
fn a_host_that_has_joined_again_does_not_answer_for_its_former_node() {
    let (mut sim, mut monitor) = cluster();
    for id in [NODE, NodeId(99)] {
        let mut node = (**sim.state.node(id).expect("there")).clone();
        node.description.address = "192.0.2.1:2377".into();
        commit(&mut sim, Action::Put(Object::Node(Arc::new(node))));
    }
    monitor.register(NodeId(99), "b".into(), Duration::from_secs(60), Timestamp(0));
    assert_eq!(
        watch(&mut sim, &mut monitor, (0, 10), |_| true),
        [(NodeState::Down, false, 5)]
    );
}
