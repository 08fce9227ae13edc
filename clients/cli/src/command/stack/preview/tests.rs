//! Tests: the words of plans.

use std::sync::Arc;

use model::ServiceId;
use model::object::{Meta, Object, Service};
use model::spec::ServiceSpec;
use proto::control::{
    PlannedEffect, PlannedObject, PlannedTasks, RiskKind, Survival, SurvivalRisk, TasksByHost,
};

use super::*;

fn service(name: &str, image: &str) -> Option<proto::types::Object> {
    let mut spec = ServiceSpec {
        name: name.into(),
        ..ServiceSpec::default()
    };
    spec.task.container.image = image.into();
    spec.task.container.env = vec!["PASSWORD=hunter2".into()];
    let service = Service::new(ServiceId(1), Meta::default(), spec);
    Some((&Object::Service(Arc::new(service))).into())
}

fn on(hosts: &[(&str, u32)], more_hosts: u32) -> Option<TasksByHost> {
    Some(TasksByHost {
        tasks: hosts.iter().map(|(_, tasks)| tasks).sum::<u32>() + more_hosts,
        hosts: hosts
            .iter()
            .map(|(host, tasks)| ((*host).into(), *tasks))
            .collect(),
        more_hosts,
    })
}

#[test]
fn a_plan_names_each_object_with_its_fields_and_tasks() {
    let object = |effect: PlannedEffect, before, after| PlannedObject {
        effect: effect.into(),
        before,
        after,
    };
    let plan = StackPlan {
        namespace: "shop".into(),
        check_index: 7,
        objects: vec![
            object(PlannedEffect::Remove, service("shop_old", "old:1"), None),
            object(PlannedEffect::Create, None, service("shop_api", "api:1")),
            object(
                PlannedEffect::Replace,
                service("shop_web", "web:1"),
                service("shop_web", "web:2"),
            ),
        ],
        tasks: vec![
            PlannedTasks {
                service: "batch".into(),
                preempted: on(&[("h2", 1)], 0),
                ..PlannedTasks::default()
            },
            PlannedTasks {
                service: "shop_web".into(),
                starts: on(&[("h1", 2), ("h2", 1)], 4),
                stops: on(&[("h1", 1)], 0),
                unplaced: [("no suitable node".into(), 2)].into(),
                ..PlannedTasks::default()
            },
            PlannedTasks {
                service: "shop_unchanged".into(),
                ..PlannedTasks::default()
            },
        ],
        kept: vec!["shop_cache".into()],
        ..StackPlan::default()
    };
    let shown = ShownPlan::new::<Fail>(plan, vec!["shop_api".into()]).unwrap();
    let want = "\
- remove service shop_old
+ create service shop_api
    + image: api:1
~ replace the tasks of service shop_web
    image: web:1 → web:2
    starts 7 tasks on h1 (2), h2 and 4 more
    stops 1 task on h1
    ! cannot place 2 tasks: no suitable node
! service batch is affected, too
    ! stops 1 task on h2, to make room for tasks of higher priority
~ build the image of service shop_api; a new image replaces its tasks

Not in the files, but kept without --prune or --remove-orphans: shop_cache
Stack shop: 1 to create, 1 to replace, 1 to remove, 1 to build; 2 tasks would get no node.
To apply exactly this change, add --check-index 7";
    assert_eq!(shown.lines().join("\n"), want);
    let field = serde_json::json!({"Path": "image", "Old": "web:1", "New": "web:2"});
    assert_eq!(shown.json()["Objects"][2]["Fields"][0], field);
}

#[test]
fn a_build_is_a_change_and_a_kept_service_is_none() {
    let plan = StackPlan {
        kept: vec!["shop_cache".into()],
        ..StackPlan::default()
    };
    let has_changes = |built| ShownPlan::new::<Fail>(plan.clone(), built).unwrap().has_changes();
    assert!(!has_changes(Vec::new()));
    assert!(has_changes(vec!["shop_api".into()]));
}

#[test]
fn a_risk_names_the_service_the_hosts_and_the_reason() {
    let survival = Survival {
        risks: vec![SurvivalRisk {
            service: "shop_db".into(),
            kind: RiskKind::Data.into(),
            lost: vec!["h2".into()],
            more_lost: 0,
            tasks: 1,
            reason: "volume shop_data is there".into(),
        }],
        quorum: vec!["h1".into(), "h2".into()],
        ..Survival::default()
    };
    let want = "\
! service shop_db would wait for its data without h2
    1 task: volume shop_data is there
! the managers would have no quorum without any one of h1, h2
    running tasks would go on, but none would be replaced

Stack shop does not survive the loss of any one host.";
    assert_eq!(survival::lines("shop", "", &survival).join("\n"), want);
}

#[test]
fn a_check_that_did_not_finish_is_no_success() {
    let plan = StackPlan {
        survival: Some(Survival {
            unchecked: 1,
            ..Survival::default()
        }),
        ..StackPlan::default()
    };
    assert!(survival::show(&plan, "", Output { format: None }).is_err());
}

#[test]
fn a_loss_is_one_node_or_a_label() {
    for (text, label) in [
        ("1-node", Some("")),
        ("node.labels.zone", Some("node.labels.zone")),
        ("node.labels.", None),
        ("2-node", None),
        ("", None),
    ] {
        assert_eq!(label_of_loss(text).ok().as_deref(), label, "{text}");
    }
}
