//! Tests of `assignments`.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use manager_core::assignments::{Affected, Audiences, Common, Views, affected};
use manager_core::state::State;
use manager_core::txn::{Action, Changes, Entry, Txn};
use model::object::{Key, Meta, Object, Service, Task, TaskStatus};
use model::spec::{PortSpec, PublishMode};
use model::task_state::{DesiredState, TaskState};
use model::{NodeId, ServiceId, TaskId, Timestamp};

#[test]
fn the_peers_follow_each_change_of_a_node() {
    let node = |id| Action::Put(Object::Node(crate::orchestrate::tests::node(id, "h").into()));
    let (mut state, mut views) = (State::default(), Views::default());
    for (name, action, count) in [
        ("a node joins", node(1), 1),
        ("a task", Action::Put(Object::Task(Arc::new(a_task()))), 1),
        ("another node joins", node(2), 2),
        ("a node leaves", Action::Delete(Key::Node(NodeId(1))), 1),
    ] {
        let txn = Txn {
            expect: Vec::new(),
            actions: vec![action],
        };
        let (index, now) = (state.index() + 1, Timestamp(1));
        state.apply(&Entry { index, now, txn }).expect("an entry");
        assert_eq!(
            views.common(&state, now, Duration::ZERO).peers.len(),
            count,
            "{name}"
        );
        assert_eq!(state.nodes_changed() == index, name != "a task", "{name}");
    }
}

#[test]
fn the_audiences_are_built_again_only_after_a_change_of_a_service() {
    let mut service = Service::new(ServiceId(1), Meta::default(), model::spec::ServiceSpec::default());
    service.endpoint.ports.push(PortSpec {
        target: 80,
        published: 80,
        mode: PublishMode::Ingress,
        name: String::new(),
        protocol: Default::default(),
        host_ip: String::new(),
        proxy: false,
    });
    let (mut state, mut views) = (State::default(), Views::default());
    for (action, is_built) in [
        (Action::Put(Object::Service(service.into())), true),
        (Action::Put(Object::Task(Arc::new(a_task()))), false),
        (Action::Delete(Key::Service(ServiceId(1))), true),
    ] {
        let txn = Txn {
            expect: Vec::new(),
            actions: vec![action],
        };
        let (index, now) = (state.index() + 1, Timestamp(1));
        state.apply(&Entry { index, now, txn }).expect("an entry");
        // Only a new index replaces this empty one.
        views.common.audiences = Audiences::default();
        let found = views.common(&state, now, Duration::ZERO).audiences;
        assert_eq!(found == Common::of(&state).audiences, is_built, "entry {index}");
        assert_eq!(state.services_changed() == index, is_built, "entry {index}");
    }
}

fn apply_one(state: &mut State, action: Action) -> Changes {
    let txn = Txn {
        expect: Vec::new(),
        actions: vec![action],
    };
    let (index, now) = (state.index() + 1, Timestamp(1));
    state.apply(&Entry { index, now, txn }).expect("an entry")
}

#[test]
fn a_new_config_wakes_nobody_and_keeps_the_views() {
    let service = Service::new(ServiceId(1), Meta::default(), model::spec::ServiceSpec::default());
    let mut state = State::from_objects(1, [Object::Service(service.clone().into())]);
    let mut views = Views::default();
    views.of(&state, &service, Timestamp(1), Duration::ZERO);
    let config = Object::Config(Arc::new(model::object::Config {
        id: model::ConfigId(1),
        meta: Meta::default(),
        owner: None,
        is_earlier: false,
        spec: Arc::default(),
    }));
    for (name, everyone) in [("new", false), ("changed", true)] {
        let changes = apply_one(&mut state, Action::Put(config.clone()));
        let nodes = BTreeSet::new();
        assert_eq!(affected(&state, &changes), Affected { nodes, everyone }, "{name}");
        views.of(&state, &service, Timestamp(2), Duration::ZERO);
        assert_eq!(views.known[&service.id].1, 1, "{name}: the index of the view");
    }
}

#[test]
fn a_removed_service_is_known_until_its_last_task_is_gone() {
    let service = Service::new(ServiceId(1), Meta::default(), model::spec::ServiceSpec::default());
    let task = Object::Task(Arc::new(Task {
        node: Some(NodeId(1)),
        ..a_task()
    }));
    let sim = crate::orchestrate::tests::Sim::new(1);
    let rest = || sim.state.objects().chain([task.clone()]);
    for is_restored in [false, true] {
        let mut views = Views::default();
        let mut counts = |state: &State| {
            let common = views.common(state, Timestamp(1), Duration::ZERO);
            (views.removed.len(), common.leaving.len())
        };
        let mut state = State::from_objects(10, rest().chain([Object::Service(service.clone().into())]));
        assert_eq!(counts(&state), (0, 0));
        if is_restored {
            state = State::from_snapshot(20, Timestamp(1), rest());
        } else {
            apply_one(&mut state, Action::Delete(Key::Service(service.id)));
        }
        assert_eq!(counts(&state), (1, 1), "restored: {is_restored}");
        apply_one(&mut state, Action::Delete(Key::Task(a_task().id)));
        assert_eq!(counts(&state), (0, 0), "restored: {is_restored}");
    }
}

/// Creates a running task.
fn a_task() -> Task {
    Task {
        id: TaskId(7),
        service: ServiceId(1),
        service_name: "web".into(),
        status: TaskStatus {
            state: TaskState::Running,
            ..TaskStatus::new(Timestamp(0))
        },
        ..Task::default()
    }
}

#[test]
fn a_removed_service_is_sent_at_once_and_forgotten_later() {
    let mut state = State::default();
    let put = |state: &mut State, desired, status| {
        let gone = Task {
            node: Some(NodeId(3)),
            desired,
            status: TaskStatus {
                state: status,
                ..TaskStatus::new(Timestamp(0))
            },
            ..a_task()
        };
        let txn = Txn {
            expect: Vec::new(),
            actions: vec![Action::Put(Object::Task(Arc::new(gone)))],
        };
        let index = state.index() + 1;
        let now = Timestamp(1);
        state.apply(&Entry { index, now, txn }).expect("an entry");
    };
    let (mut views, age) = (Views::default(), Duration::from_millis(100));
    let mut at = |state: &State, ms| views.common(state, Timestamp(ms), age).leaving;
    assert!(at(&state, 1_000).is_empty());
    // The task was not asked to stop yet, and no other service needs it.
    put(&mut state, DesiredState::Running, TaskState::Running);
    let first = at(&state, 1_001);
    assert_eq!(
        (first[0].backends.len(), first[0].others.len()),
        (0, 1),
        "at once"
    );
    put(&mut state, DesiredState::Remove, TaskState::Complete);
    assert!(Arc::ptr_eq(&at(&state, 1_050), &first), "young enough");
    assert!(at(&state, 1_101).is_empty(), "although nothing has changed since");
}

#[test]
fn a_view_of_a_service_is_shared_and_has_a_highest_age() {
    let plain = Service::new(ServiceId(1), Meta::default(), model::spec::ServiceSpec::default());
    let task = a_task();
    let mut state = State::default();
    let add = |state: &mut State, object: Object| {
        let txn = Txn {
            expect: Vec::new(),
            actions: vec![Action::Put(object)],
        };
        let entry = Entry {
            index: state.index() + 1,
            now: Timestamp(1),
            txn,
        };
        state.apply(&entry).expect("an entry");
    };
    add(&mut state, Object::Service(Arc::new(plain.clone())));
    let (mut views, age) = (Views::default(), Duration::from_millis(100));
    let mut at = |state: &State, ms| views.of(state, &plain, Timestamp(ms), age);
    let first = at(&state, 0);
    assert!(first.backends.is_empty());
    let older = state.clone();
    add(&mut state, Object::Task(Arc::new(task)));
    assert!(Arc::ptr_eq(&at(&state, 99), &first), "young enough");
    let second = at(&state, 100);
    assert_eq!(second.backends.len(), 1, "too old");
    add(&mut state, Object::Service(Arc::new(plain.clone())));
    assert!(
        Arc::ptr_eq(&at(&state, 500), &second),
        "computed again with the same result"
    );
    assert!(
        Arc::ptr_eq(&at(&older, 900), &second),
        "a caller with an older state gets the newer view"
    );
    let foreign = Task {
        id: TaskId(8),
        service: ServiceId(2),
        ..a_task()
    };
    add(&mut state, Object::Task(Arc::new(foreign)));
    at(&state, 1_000);
    assert_eq!(
        views.known[&plain.id].0,
        Timestamp(500),
        "not computed again for a task of another service"
    );
}
