//! Tests of `nodes::node_health`.

use std::collections::BTreeSet;
use std::time::Duration;

use manager_core::nodes::node_health::{
    DOWN_BATCH_MAX, HeartbeatMonitor, Review, SETTLE_MAX, STALE_LEADER_MAX, UnregisteredNodes, all_hear,
    grace, heartbeat_for, return_time, waits_for_crowd,
};
use manager_core::state::State;
use manager_core::txn::{Action, Entry, Txn};
use model::object::{NodeState, NodeStatus, Object};
use model::{NodeId, Timestamp};

use crate::orchestrate::tests::node;

const BEAT: Duration = Duration::from_secs(5);
const NONE: BTreeSet<NodeId> = BTreeSet::new();

fn at(seconds: f64) -> Timestamp {
    Timestamp(1_000) + Duration::from_secs_f64(seconds)
}

fn state(nodes: u128) -> State {
    let nodes = (1..=nodes).map(|id| Object::Node(node(id, &format!("n{id}")).into()));
    State::from_objects(1, nodes)
}

/// The review of a leader whose probes no host answers.
fn unanswered(
    watch: &mut HeartbeatMonitor,
    state: &State,
    mute: &BTreeSet<NodeId>,
    now: Timestamp,
) -> Review {
    for node in state.nodes() {
        (0..10).for_each(|_| watch.probed(node.id, false, now));
    }
    watch.review(state, BEAT, mute, now)
}

fn told(state: &mut State, review: &Review) {
    let seen = |(node, status): &(NodeId, NodeStatus)| Action::NodeSeen {
        node: *node,
        description: None,
        status: status.clone(),
    };
    let entry = Entry {
        index: state.index() + 1,
        now: Timestamp(0),
        txn: Txn {
            expect: Vec::new(),
            actions: review.declare.iter().map(seen).collect(),
        },
    };
    state.apply(&entry).expect("nothing is expected");
}

#[test]
fn a_late_quorum_ends_only_the_sessions_that_it_may_have_affected() {
    for (name, period, late_until, is_kept) in [
        ("the next heartbeat is far away", 50.0, 10.0, true),
        ("a heartbeat may have been refused", 50.0, 45.0, false),
        (
            "the node would be down sooner than one that registers",
            1.5,
            0.5,
            false,
        ),
    ] {
        let mut earlier = HeartbeatMonitor::new(at(0.0));
        earlier.register(NodeId(1), "a".into(), Duration::from_secs_f64(period), at(0.0));
        let mut monitor = HeartbeatMonitor::again(at(late_until));
        monitor.keep_unaffected(&earlier);
        assert_eq!(monitor.is_current(NodeId(1), "a"), is_kept, "{name}");
        let waiting = monitor.unregistered(&state(1), at(late_until));
        assert_eq!(waiting.nodes.is_empty(), is_kept, "{name}");
    }
}

#[test]
fn heartbeats_of_all_nodes_are_a_hundred_a_second_at_most() {
    for (configured, nodes, want) in [
        (5, 0, 5),
        (5, 1, 5),
        (5, 500, 5),
        (5, 501, 6),
        (5, 10_000, 100),
        (1, 200, 2),
    ] {
        let period = heartbeat_for(Duration::from_secs(configured), nodes);
        assert_eq!(
            period.as_secs_f64().ceil(),
            f64::from(want),
            "{configured} s, {nodes} nodes"
        );
        assert!(nodes as f64 / period.as_secs_f64() <= 100.0, "{nodes} nodes");
    }
}

#[test]
fn all_nodes_learn_a_new_key_at_once_if_no_encrypting_node_is_down() {
    let cluster = |state: NodeState, encrypts: bool| {
        let mut away = node(1, "n1");
        away.status.state = state;
        away.description.tunnel_key = encrypts.then_some(model::object::TunnelKey([7; 32]));
        State::from_objects(1, [away, node(2, "n2")].map(|n| Object::Node(n.into())))
    };
    assert!(all_hear(&cluster(NodeState::Ready, true)));
    assert!(!all_hear(&cluster(NodeState::Down, true)));
    assert!(all_hear(&cluster(NodeState::Down, false)));
}

#[test]
fn a_node_is_down_after_missing_three_of_its_heartbeat_periods() {
    let mut state = state(2);
    let mut watch = HeartbeatMonitor::new(at(0.0));
    watch.register(NodeId(1), "a".into(), BEAT, at(0.0));
    watch.register(NodeId(2), "b".into(), 2 * BEAT, at(0.0));
    assert!(watch.beat(&state, NodeId(1), "a", BEAT, at(5.0)));
    let early = unanswered(&mut watch, &state, &NONE, at(21.4));
    assert_eq!((early.declare, early.look_at), (vec![], Some(at(21.5))));
    let review = unanswered(&mut watch, &state, &NONE, at(21.5));
    assert_eq!(review.declare.len(), 1);
    assert_eq!(review.declare[0].1.silent, Duration::from_millis(16_500));
    assert_eq!(review.look_at, Some(at(33.0)));
    told(&mut state, &review);
    assert!(watch.end_silent(NodeId(1), at(21.5)));
    assert_eq!(
        unanswered(&mut watch, &state, &NONE, at(21.5)).declare,
        [],
        "again"
    );
    // The node must register again before its heartbeats count.
    assert!(!watch.beat(&state, NodeId(1), "a", BEAT, at(22.0)));
}

#[test]
fn a_new_leader_places_tasks_when_most_nodes_registered_or_after_a_pause() {
    let mut state = state(6);
    let mut watch = HeartbeatMonitor::new(at(10.0));
    let settles = Some(at(10.0) + SETTLE_MAX);
    let ids = |ids: &[u128]| ids.iter().map(|id| NodeId(*id)).collect::<BTreeSet<_>>();
    let unregistered = |nodes: &[u128], settles_at| UnregisteredNodes {
        nodes: ids(nodes),
        settles_at,
    };
    assert_eq!(
        watch.unregistered(&state, at(10.0)),
        unregistered(&[1, 2, 3, 4, 5, 6], settles)
    );
    for id in 1..=3 {
        watch.register(NodeId(id), "a".into(), BEAT, at(10.1));
    }
    assert_eq!(
        watch.unregistered(&state, at(10.1)),
        unregistered(&[4, 5, 6], settles)
    );
    assert_eq!(
        watch.unregistered(&state, at(13.0)),
        unregistered(&[4, 5, 6], None),
        "after the pause"
    );
    watch.register(NodeId(4), "a".into(), BEAT, at(10.2));
    assert_eq!(
        watch.unregistered(&state, at(10.2)),
        unregistered(&[5, 6], None),
        "most nodes"
    );
    watch.register(NodeId(5), "a".into(), BEAT, at(10.3));
    // The last node is gone forever. It is declared down by an entry in the log.
    let review = unanswered(&mut watch, &state, &NONE, at(43.0));
    let lost = review.declare.iter().map(|(id, _)| *id);
    assert!(lost.collect::<Vec<_>>().contains(&NodeId(6)));
    told(&mut state, &review);
    assert_eq!(watch.unregistered(&state, at(43.0)), UnregisteredNodes::default());
    assert!(watch.complete, "the nodes are not counted again");
}

#[test]
fn an_old_session_can_neither_send_heartbeats_nor_report() {
    let state = state(1);
    let mut watch = HeartbeatMonitor::new(at(0.0));
    watch.register(NodeId(1), "a".into(), BEAT, at(0.0));
    watch.register(NodeId(1), "b".into(), BEAT, at(1.0));
    assert!(!watch.beat(&state, NodeId(1), "a", BEAT, at(2.0)) && !watch.is_current(NodeId(1), "a"));
    assert!(watch.beat(&state, NodeId(1), "b", BEAT, at(2.0)) && watch.is_current(NodeId(1), "b"));
    assert!(!watch.is_current(NodeId(2), "b"));
    watch.end(NodeId(1));
    assert!(!watch.is_current(NodeId(1), "b"));
}

#[test]
fn a_new_leader_gives_all_nodes_time_and_declares_many_down_at_once() {
    let mut state = state(300);
    let mut watch = HeartbeatMonitor::new(at(0.0));
    let early = unanswered(&mut watch, &state, &NONE, at(32.9));
    assert_eq!((early.declare.len(), early.look_at), (0, Some(at(33.0))));
    let now = at(33.0);
    let first = unanswered(&mut watch, &state, &NONE, now);
    assert_eq!((first.declare.len(), first.look_at), (DOWN_BATCH_MAX, Some(now)));
    told(&mut state, &first);
    let second = unanswered(&mut watch, &state, &NONE, now);
    assert_eq!(
        (second.declare.len(), second.look_at),
        (300 - DOWN_BATCH_MAX, None)
    );
    told(&mut state, &second);
    assert_eq!(
        unanswered(&mut watch, &state, &NONE, at(9_999.0)),
        Review::default()
    );
}

#[test]
fn a_node_that_joins_late_in_a_leadership_has_the_full_time_to_register() {
    let mut joined = node(1, "n1");
    joined.status = NodeStatus::default();
    let state = State::from_objects(1, [Object::Node(joined.into())]);
    for (mute, due) in [(NONE, at(1_033.0)), (BTreeSet::from([NodeId(1)]), at(1_015.0))] {
        let mut watch = HeartbeatMonitor::new(at(0.0));
        assert_eq!(unanswered(&mut watch, &state, &mute, at(1_000.0)).declare, []);
        let early = unanswered(&mut watch, &state, &mute, at(1_010.0));
        assert_eq!((early.declare, early.look_at), (vec![], Some(due)));
        assert_eq!(unanswered(&mut watch, &state, &mute, due).declare.len(), 1);
    }
}

#[test]
fn nodes_that_wait_in_line_are_back_long_before_they_count_as_down() {
    for (nodes, seconds) in [(1_000, 5), (5_000, 25), (10_000, 50)] {
        assert_eq!(return_time(nodes).as_secs(), seconds);
        assert!(
            return_time(nodes) * 10 < grace(heartbeat_for(BEAT, nodes)),
            "{nodes}"
        );
    }
}

#[test]
fn a_new_leader_delays_its_calls_only_while_a_crowd_registers() {
    for (name, nodes, arrived, waits) in [
        ("a small cluster", 1_000, &[][..], false),
        ("a large cluster, before the first count", 1_001, &[], true),
        ("a crowd registers", 1_001, &[400], true),
        ("too few for a crowd", 1_001, &[399], false),
        ("the leader was busy", 1_001, &[400, 0], true),
        ("the crowd has passed", 1_001, &[400, 399, 399], false),
        ("no node has noticed the change", 10_000, &[0], false),
    ] {
        assert_eq!(waits_for_crowd(nodes, arrived), waits, "{name}");
    }
}

#[test]
fn an_answer_at_the_start_of_a_leadership_does_not_show_that_a_manager_runs() {
    let watch = HeartbeatMonitor::new(at(100.0));
    for (name, age, is_mute) in [
        ("it has never answered", Duration::MAX, true),
        ("it handed over and stopped", Duration::from_millis(14_900), true),
        (
            "it answered after the first period",
            Duration::from_secs(9),
            false,
        ),
        ("it answers", Duration::ZERO, false),
    ] {
        let mute = watch.mute(&[(NodeId(1), age)], BEAT, at(115.0));
        assert_eq!(mute.contains(&NodeId(1)), is_mute, "{name}");
    }
}

#[test]
fn a_manager_node_without_any_answer_is_declared_down_early() {
    let mut state = state(3);
    let mut watch = HeartbeatMonitor::new(at(0.0));
    let mute = BTreeSet::from([NodeId(1), NodeId(2)]);
    // The agent of node 2 has registered, so node 2 is alive.
    watch.register(NodeId(2), "a".into(), BEAT, at(0.1));
    let early = unanswered(&mut watch, &state, &mute, at(14.9));
    assert_eq!((early.declare, early.look_at), (vec![], Some(at(15.0))));
    let review = unanswered(&mut watch, &state, &mute, at(15.0));
    assert_eq!(review.declare.len(), 1);
    let (node, status) = &review.declare[0];
    // Only the silence counts that no other leader can have interrupted.
    let silent = Duration::from_secs(15) - STALE_LEADER_MAX;
    assert_eq!((*node, status.silent), (NodeId(1), silent));
    told(&mut state, &review);
    assert_eq!(unanswered(&mut watch, &state, &mute, at(15.0)).declare, []);
    // A monitor that started again does not know how long a node was silent before.
    let fresh = self::state(3);
    let mut again = HeartbeatMonitor::again(at(0.0));
    assert_eq!(unanswered(&mut again, &fresh, &mute, at(20.0)).declare, []);
    // Node 3 is not a manager, so it has the full time.
    let last = unanswered(&mut watch, &state, &mute, at(33.0));
    assert_eq!(last.declare.last().map(|(id, _)| *id), Some(NodeId(3)));
}

#[test]
fn the_silence_that_a_task_waits_for_is_logged_once_and_continued_by_the_next_leader() {
    use model::object::{Task, TaskStatus};
    use model::spec::{OnDisconnect, TaskSpec};
    use model::task_state::TaskState;
    let mut state = state(1);
    let mut status = TaskStatus::new(Timestamp(0));
    status.state = TaskState::Running;
    let task = Task {
        id: model::TaskId(7),
        service: model::ServiceId(8),
        service_name: "web".into(),
        spec: std::sync::Arc::new(TaskSpec {
            on_disconnect: OnDisconnect::StopAfter(Duration::from_secs(50)),
            ..TaskSpec::default()
        }),
        node: Some(NodeId(1)),
        status,
        ..Task::default()
    };
    let objects: Vec<Object> = state.objects().chain([Object::Task(task.into())]).collect();
    state = State::from_objects(1, objects);
    let mut watch = HeartbeatMonitor::new(at(0.0));
    watch.register(NodeId(1), "a".into(), BEAT, at(0.0));
    let down = unanswered(&mut watch, &state, &NONE, at(16.5));
    told(&mut state, &down);
    // 1.1 * 50 s + 2 s.
    assert_eq!(
        unanswered(&mut watch, &state, &NONE, at(17.0)).look_at,
        Some(at(57.0))
    );
    assert_eq!(unanswered(&mut watch, &state, &NONE, at(57.0)).declare.len(), 1);
    // The next leader begins at 20 s and knows of 16.5 s of silence.
    let mut next = HeartbeatMonitor::new(at(20.0));
    assert_eq!(
        unanswered(&mut next, &state, &NONE, at(20.0)).look_at,
        Some(at(60.5))
    );
    let review = unanswered(&mut next, &state, &NONE, at(60.5));
    assert_eq!(review.declare[0].1.silent, Duration::from_secs(57));
    told(&mut state, &review);
    assert_eq!(
        unanswered(&mut next, &state, &NONE, at(60.5)),
        Review::default(),
        "again"
    );
    // A task that waits longer: the leader continues from the silence that it found, not from the one that it
    // wrote.
    let mut objects: Vec<Object> = state.objects().collect();
    for object in &mut objects {
        if let Object::Task(task) = object {
            let spec = &mut std::sync::Arc::make_mut(task).spec;
            std::sync::Arc::make_mut(spec).on_disconnect = OnDisconnect::StopAfter(Duration::from_secs(80));
        }
    }
    let longer = State::from_objects(state.index(), objects);
    let look = unanswered(&mut next, &longer, &NONE, at(61.0));
    // 1.1 * 80 s + 2 s, of which 16.5 s were over at 20 s.
    assert_eq!((look.declare, look.look_at), (vec![], Some(at(93.5))));
    let review = unanswered(&mut next, &longer, &NONE, at(93.5));
    assert_eq!(review.declare[0].1.silent, Duration::from_secs(90));
    // A leader that never heard of the node counts from the start of its own leadership, and only once.
    let mut objects: Vec<Object> = state.objects().collect();
    for object in &mut objects {
        if let Object::Node(node) = object {
            std::sync::Arc::make_mut(node).status = NodeStatus::ready();
        }
    }
    let mut state = State::from_objects(state.index(), objects);
    let mut deaf = HeartbeatMonitor::new(at(0.0));
    let down = unanswered(&mut deaf, &state, &NONE, at(33.0));
    assert_eq!(down.declare[0].1.silent, Duration::from_secs(30));
    told(&mut state, &down);
    let look = unanswered(&mut deaf, &state, &NONE, at(33.0));
    assert_eq!(
        (look.declare, look.look_at),
        (vec![], Some(at(60.0))),
        "57 s after 3 s"
    );
    let review = unanswered(&mut deaf, &state, &NONE, at(60.0));
    assert_eq!(review.declare[0].1.silent, Duration::from_secs(57));
}
