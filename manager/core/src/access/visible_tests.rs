//! Tests of what users see.

use std::sync::Arc;

use model::access::{Rights, Role};
use model::object::{Key, Meta, Object, Service, SlotKey, Task};
use model::spec::{STACK_LABEL, ServiceSpec, TaskSpec};
use model::task_state::TaskState;
use model::{NodeId, ServiceId, TaskId};

use super::stack_by_name;
use super::visible::Sight;
use crate::{FindError, Kind, RefusalKind, State};

const NODE: NodeId = NodeId(1);

fn service(id: u128, name: &str, owner: Option<&str>) -> Object {
    let spec = ServiceSpec {
        name: name.into(),
        ..ServiceSpec::default()
    };
    let mut service = Service::new(ServiceId(id), Meta::default(), spec);
    service.owner = owner.map(str::to_owned);
    Object::Service(Arc::new(service))
}

/// A task whose container says that it belongs to the stack `shop`.
fn task(id: u128, (service, name): (u128, &str), slot: u32, state: TaskState) -> Object {
    let mut spec = TaskSpec::default();
    spec.container.labels.insert(STACK_LABEL.into(), "shop".into());
    let mut task = Task {
        id: TaskId(id),
        service: ServiceId(service),
        service_name: name.into(),
        slot: SlotKey::Replica(slot),
        spec: Arc::new(spec),
        node: Some(NODE),
        ..Task::default()
    };
    task.status.state = state;
    Object::Task(Arc::new(task))
}

fn state() -> State {
    let objects = [
        service(1, "shop_web", Some("shop")),
        service(2, "blog_web", Some("blog")),
        service(3, "shop_lone", None),
        task(11, (1, "shop_web"), 1, TaskState::Running),
        task(12, (1, "shop_web"), 1, TaskState::Failed),
        task(21, (2, "blog_web"), 1, TaskState::Running),
        task(31, (3, "shop_lone"), 1, TaskState::Running),
        // The services of these are removed.
        task(41, (4, "shop_old"), 1, TaskState::Running),
        task(51, (5, "blog_old"), 1, TaskState::Running),
    ];
    State::from_objects(1, objects)
}

fn rights(grants: &str) -> Rights {
    Rights(
        grants
            .split_whitespace()
            .map(|grant| grant.parse().unwrap())
            .collect(),
    )
}

#[test]
fn the_owner_decides_what_a_user_sees_and_no_label_or_name_does() {
    let state = state();
    for (grants, seen, with_values) in [
        ("", "", ""),
        ("operate:shop", "1 11 12 41", ""),
        ("deploy:blog", "2 21", "2 21"),
        ("deploy:shop read:*", "1 2 3 11 12 21 31 41 51", "1 11 12 41"),
    ] {
        let rights = rights(grants);
        let sight = Sight::new(&state, &rights);
        let ids = |has: &dyn Fn(&Object) -> bool| {
            let ids = state
                .objects()
                .filter(has)
                .filter_map(|object| object.key().parts());
            Vec::from_iter(ids.map(|(_, id)| id.to_string())).join(" ")
        };
        assert_eq!(ids(&|object| sight.sees(object)), seen, "{grants}");
        assert_eq!(ids(&|object| sight.sees_values(object)), with_values, "{grants}");
    }
}

#[test]
fn foreign_objects_neither_match_nor_make_a_text_ambiguous() {
    let (state, rights) = (state(), rights("operate:shop"));
    let (sight, prefix) = (Sight::new(&state, &rights), &ServiceId(1).to_string()[..4]);
    assert!(matches!(
        state.find(Kind::Service, prefix),
        Err(FindError::Ambiguous { .. })
    ));
    assert_eq!(sight.find(Kind::Service, prefix), Ok(Key::Service(ServiceId(1))));
    assert_eq!(
        sight.target(Kind::Service, prefix, Role::Operate),
        Ok(ServiceId(1).to_string())
    );
    for (reference, wanted) in [
        ("blog_web", RefusalKind::NotFound),
        (&ServiceId(2).to_string(), RefusalKind::NotFound),
        ("shop_web", RefusalKind::Forbidden),
    ] {
        let refusal = sight.target(Kind::Service, reference, Role::Deploy).unwrap_err();
        assert_eq!(refusal.kind(), wanted, "{reference}");
    }
}

#[test]
fn a_container_is_found_among_the_own_tasks_of_one_node() {
    let (state, rights) = (state(), rights("read:shop"));
    let found = |node, reference: &str| {
        let tasks = Sight::new(&state, &rights).containers(node, reference);
        Vec::from_iter(tasks.iter().map(|task| task.id.0))
    };
    for (reference, wanted) in [
        ("shop_web", vec![11]),
        ("/shop_web.1", vec![11]),
        (&format!("shop_web.1.{}", TaskId(12)), vec![12]),
        (&TaskId(12).to_string(), vec![12]),
        (&TaskId(12).container_id(), vec![12]),
        (&TaskId(11).to_string()[..4], vec![11, 41]),
        (&TaskId(21).to_string(), vec![]),
        ("blog_web.1", vec![]),
        ("", vec![]),
    ] {
        assert_eq!(found(NODE, reference), wanted, "{reference}");
        assert_eq!(found(NodeId(2), reference), [], "{reference}");
    }
}

#[test]
fn a_name_belongs_to_the_stack_before_its_first_underscore() {
    for (name, wanted) in [
        ("shop_db_data", Some("shop")),
        ("shop", None),
        ("shopping_x", Some("shopping")),
    ] {
        assert_eq!(stack_by_name(&State::new(), name), wanted);
    }
}
