//! Tests of rollouts with nodes that confirm their assignments late, or never.

use std::collections::BTreeSet;
use std::time::Duration;

use manager_core::admit::{self, Steer};
use manager_core::assignments;
use manager_core::network::confirmations::Confirmations;
use manager_core::orchestrate::shortfall;
use manager_core::state::State;
use manager_core::txn::{Action, Txn};
use model::NodeId;
use model::object::{Availability, NodeState, NodeStatus, UpdateState};
use model::spec::{NetworkSpec, PublishMode, Route, ServiceSpec, UpdateOrder};

use crate::orchestrate::tests::{Sim, image, joined, port, spec};

const OTHER: NodeId = NodeId(2);

/// A cluster in which the tasks of `web` run on n1, and n2 only sends them clients.
struct Case {
    sim: Sim,
    /// The nodes that get their messages, but do not answer.
    mute: BTreeSet<NodeId>,
    number: u64,
}

fn published(replicas: u32, order: UpdateOrder) -> ServiceSpec {
    let mut web = spec("a", replicas);
    web.endpoint.ports = vec![port(8080, PublishMode::Ingress)];
    (web.update.order, web.update.monitor) = (order, Some(Duration::ZERO));
    web.update.is_stop_first_explicit = order == UpdateOrder::StopFirst;
    web.update.progress_deadline = Duration::from_secs(20);
    web.rollback = web.update.clone();
    web
}

impl Case {
    fn new(web: ServiceSpec) -> Self {
        Self::of(Sim::new(2), web)
    }

    fn of(mut sim: Sim, web: ServiceSpec) -> Self {
        sim.node_spec(2, |n| n.availability = Availability::Pause);
        sim.create(web);
        sim.confirmations = Some(Confirmations::default());
        Self {
            sim,
            mute: BTreeSet::new(),
            number: 0,
        }
    }

    fn exchange_messages(&mut self) {
        let (state, confirmations) = (&self.sim.state, self.sim.confirmations.as_mut().expect("set"));
        for node in state.nodes().filter(|n| !n.status.is_silent()).map(|n| n.id) {
            if confirmations.prepare(node, state, &assignments::for_node(state, node)) {
                self.number += 1;
                confirmations.sent(node, self.number);
                if !self.mute.contains(&node) {
                    confirmations.acknowledged(node, self.number);
                }
            }
        }
    }

    fn step(&mut self) {
        for _ in 0..3 {
            self.sim.settle();
            self.exchange_messages();
        }
        self.sim.step_agents();
    }

    fn run(&mut self, seconds: u64) {
        (0..seconds * 4).for_each(|_| self.step());
    }

    fn set_status(&mut self, state: NodeState, silent: u64, host_answers: bool) {
        let status = NodeStatus {
            state,
            silent: Duration::from_secs(silent),
            host_answers,
            ..NodeStatus::default()
        };
        self.sim.commit(Txn {
            expect: Vec::new(),
            actions: vec![Action::NodeSeen {
                node: OTHER,
                description: None,
                status,
            }],
        });
    }

    fn disconnect(&mut self) {
        self.set_status(NodeState::Disconnected, 0, true);
    }

    fn old_tasks(&self) -> usize {
        self.sim.images().iter().filter(|image| **image == "a").count()
    }

    fn message(&self) -> &str {
        &self.sim.web().update.as_ref().expect("a rollout").message
    }

    fn is_complete(&self) -> bool {
        !self.sim.web().is_between_specs()
    }
}

#[test]
fn a_rollout_ends_only_when_each_node_has_dropped_the_old_tasks() {
    for order in [UpdateOrder::StartFirst, UpdateOrder::StopFirst] {
        let mut case = Case::new(published(1, order));
        case.sim.update(image("b"));
        for _ in 0..20 {
            case.sim.settle();
            if case.old_tasks() == 0 {
                break;
            }
            case.exchange_messages();
            case.sim.step_agents();
        }
        case.mute.insert(OTHER);
        case.run(10);
        assert_eq!(
            (case.sim.images(), case.is_complete()),
            (vec!["b"], false),
            "{order:?}"
        );
        case.mute.clear();
        case.step();
        assert_eq!(case.message(), "update completed", "{order:?}");
    }
}

#[test]
fn a_silent_node_keeps_the_old_tasks_for_two_minutes_and_is_named() {
    type Silence = fn(&mut Case);
    let silences: [(&str, Silence); 2] = [
        ("disconnected", Case::disconnect),
        ("ready, but without answers", |case| case.mute.extend([OTHER])),
    ];
    for (name, silence) in silences {
        for (replicas, order) in [
            (1, UpdateOrder::StopFirst),
            (1, UpdateOrder::StartFirst),
            (3, UpdateOrder::StopFirst),
            (3, UpdateOrder::StartFirst),
        ] {
            let row = format!("{name}, {replicas}, {order:?}");
            let mut case = Case::new(published(replicas, order));
            silence(&mut case);
            case.sim.update(image("b"));
            case.run(118);
            assert_eq!(case.old_tasks(), replicas as usize, "{row}");
            assert_eq!(
                case.sim.rollout(),
                Some(UpdateState::Updating),
                "{row}: no deadline"
            );
            let reasons = shortfall::reasons(&case.sim.state, case.sim.web());
            assert!(
                reasons[0].1.contains("for node n2 to confirm"),
                "{row}: {reasons:?}"
            );
            case.run(12);
            assert_eq!((case.old_tasks(), case.is_complete()), (0, true), "{row}");
            let status = case.sim.web().update.as_ref().expect("a rollout");
            assert!(
                status.port_warning.starts_with("node n2 did not confirm"),
                "{row}"
            );
            assert!(
                status.awaited_nodes.is_empty() && status.failed_slots.is_empty(),
                "{row}"
            );
            case.sim.update(image("c"));
            case.run(10);
            assert!(case.is_complete(), "{row}: the node is not awaited again");
        }
    }
}

#[test]
fn the_wait_for_a_disconnected_node_has_several_ends() {
    type Event = fn(&mut Case);
    let rows: [(&str, Event, bool); 6] = [
        (
            "it returns",
            |case| case.set_status(NodeState::Ready, 0, false),
            false,
        ),
        (
            "its host is lost",
            |case| case.set_status(NodeState::Down, 9, false),
            false,
        ),
        (
            "it is down",
            |case| case.set_status(NodeState::Down, 120, true),
            true,
        ),
        (
            "it is removed",
            |case| {
                let made = admit::remove_nodes(&case.sim.state, &["n2".into()], true);
                case.sim.admit(made);
            },
            false,
        ),
        (
            "a new leader reads its silence in the log",
            |case| {
                case.sim.confirmations = Some(Confirmations::default());
                case.set_status(NodeState::Disconnected, 120, true);
            },
            true,
        ),
        (
            "an operator ends the wait",
            |case| {
                let made =
                    admit::steer_rollout(&case.sim.state, "web", None, Steer::IgnoreBudget, case.sim.now);
                case.sim.admit(made);
            },
            true,
        ),
    ];
    for (name, event, is_named) in rows {
        let mut case = Case::new(published(2, UpdateOrder::StartFirst));
        case.disconnect();
        case.sim.update(image("b"));
        case.run(10);
        assert_eq!(case.old_tasks(), 2, "{name}");
        case.sim.follows_changes = true;
        event(&mut case);
        case.exchange_messages();
        assert!(
            !case.sim.plan().txn.is_empty(),
            "{name}: the event wakes the rollout"
        );
        case.sim.follows_changes = false;
        case.run(10);
        assert_eq!(
            (case.sim.images(), case.is_complete()),
            (vec!["b"; 2], true),
            "{name}"
        );
        assert_eq!(case.message().contains("node n2"), is_named, "{name}");
    }
}

#[test]
fn only_a_node_that_can_reach_the_service_holds_its_rollout() {
    let rows = [
        ("no port", false, false, false, false),
        ("a route", true, false, false, true),
        ("a network that the node does not use", false, true, false, false),
        ("a network of a task on the node", false, true, true, true),
    ];
    for (name, has_route, has_network, has_client, waits) in rows {
        let (mut sim, mut web) = (Sim::new(2), published(1, UpdateOrder::StartFirst));
        web.endpoint.ports.clear();
        if has_route {
            web.routes = vec![Route {
                host: "shop.test".into(),
                port: 80,
                ..Route::default()
            }];
        }
        if has_network {
            let back = NetworkSpec {
                name: "back".into(),
                ..NetworkSpec::default()
            };
            let made = admit::create_network(&sim.state, back, sim.now, &mut sim.ids);
            sim.admit(made);
            web.task.networks = vec![joined("back")];
        }
        if has_client {
            let mut client = spec("a", 2);
            (client.name, client.task.networks) = ("client".into(), web.task.networks.clone());
            sim.create(client);
        }
        let mut case = Case::of(sim, web);
        case.disconnect();
        case.sim.update(image("b"));
        case.run(10);
        let state = &case.sim.state;
        assert_eq!(case.sim.rollout() == Some(UpdateState::Updating), waits, "{name}");
        for node in assignments::senders(state, case.sim.web()) {
            let told = assignments::for_node(state, node.id).services;
            assert!(
                told.contains_key(&case.sim.web().id),
                "{name}: the node can confirm"
            );
        }
    }
}

#[test]
fn a_later_change_keeps_the_task_that_a_disconnected_node_uses_and_stops_the_other() {
    type Change = fn(&mut Sim);
    let rows: [(&str, Change, &[&str]); 2] = [
        ("another update", |sim| sim.update(image("c")), &["a", "c"]),
        (
            "a rollback",
            |sim| {
                let made = admit::rollback_service(&sim.state, "web", None, None, sim.now);
                sim.admit(made);
            },
            &["a"],
        ),
    ];
    for (name, change, wanted) in rows {
        let mut case = Case::new(published(1, UpdateOrder::StartFirst));
        case.disconnect();
        case.sim.update(image("b"));
        case.run(10);
        assert_eq!(case.sim.images(), ["a", "b"], "{name}");
        change(&mut case.sim);
        case.run(10);
        assert_eq!(case.sim.images(), wanted, "{name}");
    }
}

#[test]
fn a_silent_node_holds_no_drain_and_no_repair() {
    let mut sim = Sim::new(3);
    sim.node_spec(3, |n| n.availability = Availability::Pause);
    let mut case = Case::of(sim, published(1, UpdateOrder::StopFirst));
    case.disconnect();
    case.sim.node_spec(3, |n| n.availability = Availability::Active);
    case.sim.node_spec(1, |n| n.availability = Availability::Drain);
    case.run(10);
    assert_eq!(case.sim.nodes(), [3]);

    let mut web = published(1, UpdateOrder::StopFirst);
    image("unready")(&mut web);
    let mut case = Case::new(web);
    case.disconnect();
    case.sim.update(image("b"));
    case.run(10);
    assert_eq!(case.sim.images(), ["b"]);
}

#[test]
fn nodes_that_answer_cost_no_time_and_a_new_leader_asks_them_again() {
    for order in [UpdateOrder::StartFirst, UpdateOrder::StopFirst] {
        let steps = |waits: bool, changes_leader: bool| {
            let mut case = Case::new(published(3, order));
            case.sim.update(image("b"));
            (0..200).position(|_| {
                if changes_leader {
                    case.sim.confirmations = Some(Confirmations::default());
                }
                if waits {
                    case.step();
                } else {
                    case.sim.confirmations = None;
                    case.sim.settle();
                    case.sim.step_agents();
                }
                case.is_complete()
            })
        };
        let plain = steps(false, false).expect("it ends");
        assert_eq!(
            [steps(true, false), steps(true, true)],
            [Some(plain); 2],
            "{order:?}"
        );
    }
}

#[test]
fn an_answer_confirms_only_the_addresses_of_its_message_and_stream() {
    let mut case = Case::new(published(1, UpdateOrder::StartFirst));
    case.sim.update(image("b"));
    let (mut all, id) = (Confirmations::default(), case.sim.web().id);
    let ask = |all: &mut Confirmations, state: &State, number| {
        let asks = all.prepare(OTHER, state, &assignments::for_node(state, OTHER));
        all.sent(OTHER, number);
        asks
    };
    assert!(ask(&mut all, &case.sim.state, 1));
    case.sim.settle();
    assert!(ask(&mut all, &case.sim.state, 2) && ask(&mut all, &case.sim.state, 3));
    all.acknowledged(OTHER, 1);
    assert!(all.is_asked(OTHER), "the new task came later");
    all.acknowledged(OTHER, 2);
    assert!(
        all.view(OTHER, id).is_some(),
        "a repeated question devalues no answer"
    );
    assert!(!ask(&mut all, &case.sim.state, 4));
    all.open(OTHER);
    assert!(all.view(OTHER, id).is_none() && ask(&mut all, &case.sim.state, 5));
    case.run(10);
    assert!(!ask(&mut all, &case.sim.state, 6), "the rollout is over");
}

#[test]
fn a_node_may_know_the_tasks_that_started_just_after_its_last_heartbeat() {
    let mut case = Case::new(published(2, UpdateOrder::StartFirst));
    let started = case.sim.running().iter().filter_map(|task| task.running_at).min();
    let silent = case.sim.now.since(started.expect("a running task")).as_secs() + 1;
    case.set_status(NodeState::Disconnected, silent, true);
    case.sim.update(image("b"));
    case.run(10);
    assert_eq!(case.old_tasks(), 2);
}

#[test]
fn the_wait_for_a_node_is_no_part_of_the_deadline_of_a_task_that_needs_room() {
    let mut web = published(2, UpdateOrder::StartFirst);
    (web.slots.max_surge, web.slots.max_unavailable) = ("2".into(), "1".into());
    web.task.resources.reservations.memory = model::Bytes(3 << 30);
    let mut case = Case::new(web);
    case.disconnect();
    case.sim.update(image("b"));
    case.run(40);
    assert_eq!(
        (case.old_tasks(), case.sim.rollout()),
        (2, Some(UpdateState::Updating))
    );
    case.set_status(NodeState::Ready, 0, false);
    case.run(15);
    assert_eq!(
        (case.sim.images(), case.message()),
        (vec!["b"; 2], "update completed")
    );
}

#[test]
fn a_rollback_that_changes_no_task_waits_only_for_a_node_that_may_use_a_stopped_one() {
    for (name, has_seen_new_task) in [
        ("it has left before the update", false),
        ("it knows the new task", true),
    ] {
        let mut web = published(1, UpdateOrder::StartFirst);
        (web.update.monitor, web.slots.patient) = (Some(Duration::from_secs(15)), true);
        let mut case = Case::new(web);
        if !has_seen_new_task {
            case.disconnect();
        }
        case.sim.update(image("brief"));
        case.run(3);
        if has_seen_new_task {
            case.disconnect();
        }
        case.run(4);
        let made = admit::rollback_service(&case.sim.state, "web", None, None, case.sim.now);
        case.sim.admit(made);
        // Only the log tells a new leader what the node may know.
        case.sim.confirmations = Some(Confirmations::default());
        case.run(5);
        assert_eq!(
            (case.sim.images(), case.is_complete()),
            (vec!["a"], !has_seen_new_task),
            "{name}"
        );
    }
}
