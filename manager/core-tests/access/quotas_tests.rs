//! What counts for a quota, and what a stack above its quota can still do.

use manager_core::access::{PolicyChanges, update_policy};
use manager_core::schedule::quota::{QuotaAmount, parts};
use manager_core::txn::{Action, Txn};
use model::Bytes;
use model::object::Object;
use model::policy::PolicySetting;
use model::quota::QuotaResource;
use model::spec::{Autoscale, Mount, MountKind, ServiceMode, ServiceSpec, StackSpec, UpdateOrder};

use super::check_write_tests::{pairs, says, stack, volume};
use crate::orchestrate::tests::{Sim, node};

const GIB: u64 = 1 << 30;
const TOKEN: &str = "deploy:shop";

fn bound(stack: &str, flag: &str, value: &str) -> PolicyChanges {
    PolicyChanges {
        stack: stack.into(),
        quota: pairs(&[(flag, value)]),
        ..PolicyChanges::default()
    }
}

/// A stack with two tasks of 1 GiB.
fn limited(name: &str, change: fn(&mut ServiceSpec)) -> StackSpec {
    let mut all = stack(name);
    let web = &mut all.services[0];
    web.mode = ServiceMode::Replicated { replicas: 2 };
    web.task.container.mounts.clear();
    web.task.resources.limits.memory = Bytes(GIB);
    change(web);
    all
}

fn sized(name: &str, target: &str, more: &[(&str, &str)]) -> Mount {
    let mut mount = Mount {
        target: target.into(),
        ..volume(name)
    };
    if let MountKind::Volume { labels, .. } = &mut mount.kind {
        *labels = pairs(more);
        labels.insert("rswarm.volume.size".into(), "1g".into());
    }
    mount
}

#[test]
fn a_service_counts_the_most_that_it_can_take() {
    use QuotaResource::{Cpu, Memory, Tasks, VolumeSpace};
    type Row = (&'static str, QuotaResource, &'static str, fn(&mut ServiceSpec));
    let rows: &[Row] = &[
        ("replicas", Memory, "2GiB", |_| {}),
        ("no limit", Cpu, "2 unlimited", |_| {}),
        ("start-first", Memory, "3GiB", |s| {
            s.update.order = UpdateOrder::StartFirst
        }),
        ("a rollback of all at once", Tasks, "4", |s| {
            (s.rollback.order, s.rollback.parallelism) = (UpdateOrder::StartFirst, 0)
        }),
        ("canaries", Tasks, "2", |s| s.update.canary = 1),
        ("global", Tasks, "3", |s| s.mode = ServiceMode::Global),
        ("autoscaling", Tasks, "7", |s| {
            s.autoscale = Some(Autoscale {
                min: 1,
                max: 7,
                cpu: Some(50),
                scale_down_after: std::time::Duration::from_secs(300),
                ..Autoscale::default()
            })
        }),
        ("a job", Tasks, "3", |s| {
            s.mode = ServiceMode::ReplicatedJob {
                completions: 9,
                max_concurrent: 3,
            };
            s.task.restart.condition = model::spec::RestartCondition::OnFailure;
        }),
        ("no size", VolumeSpace, "2 unlimited", |s| {
            s.task.container.mounts = vec![volume("shop_a")]
        }),
        ("a folder on each node", VolumeSpace, "2GiB", |s| {
            s.task.container.mounts = vec![sized("shop_a", "/a", &[])]
        }),
        ("the standbys of each slot's group", VolumeSpace, "8GiB", |s| {
            s.task.container.mounts = vec![
                sized(
                    "shop_a{{.Task.Slot}}",
                    "/a",
                    &[("rswarm.volume.standby.copies", "1")],
                ),
                sized("shop_b{{.Task.Slot}}", "/b", &[]),
            ];
        }),
    ];
    for &(name, resource, wanted, change) in rows {
        let mut sim = Sim::new(3);
        sim.change_policy(&bound("shop", resource.flag(), "0"));
        says(sim.deploy_as(TOKEN, &limited("shop", change)), "E_QUOTA");
        sim.change_policy(&bound("shop", resource.flag(), "none"));
        assert_eq!(sim.deploy_as(TOKEN, &limited("shop", change)), "", "{name}");
        for moment in ["without tasks", "with tasks"] {
            let used = QuotaAmount::total(&parts(&sim.state, "shop", resource));
            assert_eq!(
                resource.show_use(used.most, used.unbounded),
                wanted,
                "{name}, {moment}"
            );
            sim.settle();
        }
    }
}

#[test]
fn a_refusal_shows_the_use_beside_the_bound() {
    let mut sim = Sim::new(2);
    sim.change_policy(&bound("shop", "memory", "2g"));
    says(sim.deploy_as(TOKEN, &stack("shop")), "--limit-memory");
    assert_eq!(sim.deploy_as(TOKEN, &limited("shop", |_| {})), "");
    says(
        sim.scale_as("operate:shop", "shop_web", 3),
        "the request exceeds the quota of stack shop for memory:
  RESOURCE   NOW    REQUESTED   QUOTA
  memory     2GiB   3GiB        2GiB
memory: shop_web counts 3 tasks of 1GiB
request less, shrink the stack first, or ask an administrator for more: rswarm policy quota shop --memory 3GiB",
    );
    says(sim.scale_as("admin", "shop_web", 3), "raise the quota");
}

#[test]
fn a_stack_above_its_quota_can_change_but_not_grow() {
    let mut sim = Sim::new(2);
    assert_eq!(
        sim.deploy_as(
            TOKEN,
            &limited("shop", |s| s.update.order = UpdateOrder::StartFirst)
        ),
        ""
    );
    sim.run(5);
    says(
        sim.change_policy(&bound("shop", "memory", "1g")).concat(),
        "the use is 3GiB",
    );
    sim.change_policy(&bound("shop", "cpu", "1"));
    assert_eq!(
        sim.update_as(TOKEN, "shop_web", |s| s.task.container.image = "b".into()),
        ""
    );
    sim.run(30);
    assert_eq!(sim.roll_back_as(TOKEN, 1), "");
    sim.run(30);
    says(
        sim.update_as(TOKEN, "shop_web", |s| {
            s.task.resources.reservations.memory = Bytes(GIB)
        }),
        "the reservations grow",
    );
    assert_eq!(sim.scale_as(TOKEN, "shop_web", 1), "");
    says(sim.scale_as(TOKEN, "shop_web", 2), "E_QUOTA");
}

#[test]
fn a_lower_limit_makes_room_after_its_rollout_and_no_rollback_takes_that_room_twice() {
    let mut sim = Sim::new(2);
    sim.change_policy(&bound("shop", "memory", "2g"));
    assert_eq!(sim.deploy_as(TOKEN, &limited("shop", |_| {})), "");
    sim.run(5);
    assert_eq!(
        sim.update_as(TOKEN, "shop_web", |s| s.task.resources.limits.memory =
            Bytes(GIB / 2)),
        ""
    );
    says(sim.scale_as(TOKEN, "shop_web", 4), "until its rollout ends");
    sim.run(60);
    assert_eq!(sim.scale_as(TOKEN, "shop_web", 4), "");
    says(sim.roll_back_as(TOKEN, 1), "E_QUOTA");
}

#[test]
fn a_global_service_reaches_new_nodes_only_within_the_quota() {
    let mut sim = Sim::new(2);
    let placed = |sim: &mut Sim| {
        sim.run(60);
        sim.tasks("shop_web")
            .iter()
            .filter(|t| t.is_live() && t.node.is_some())
            .count()
    };
    sim.change_policy(&bound("shop", "memory", "3g"));
    assert_eq!(
        sim.deploy_as(TOKEN, &limited("shop", |s| s.mode = ServiceMode::Global)),
        ""
    );
    assert_eq!(placed(&mut sim), 2);
    let joins = [node(3, "n3"), node(4, "n4")].map(|node| Action::Put(Object::Node(node.into())));
    sim.commit(Txn {
        expect: Vec::new(),
        actions: joins.into(),
    });
    assert_eq!(placed(&mut sim), 3);
    says(format!("{:?}", sim.tasks("shop_web")), "rswarm policy quota shop");
    let traded = limited("shop", |s| {
        s.name = "shop_api".into();
        s.mode = ServiceMode::Replicated { replicas: 4 };
    });
    says(sim.deploy_as(TOKEN, &traded), "leave no room for others");
    sim.change_policy(&bound("shop", "memory", "1g"));
    assert_eq!(
        sim.update_as(TOKEN, "shop_web", |s| s.task.container.image = "b".into()),
        ""
    );
    assert_eq!(placed(&mut sim), 3);
    sim.follows_changes = true;
    sim.change_policy(&bound("shop", "memory", "4g"));
    assert_eq!(placed(&mut sim), 4);
}

#[test]
fn new_stacks_share_one_quota() {
    let mut sim = Sim::new(2);
    sim.change_policy(&bound("*", "tasks", "3"));
    assert_eq!(sim.deploy_as("deploy:*", &limited("blog", |_| {})), "");
    for grants in ["deploy:*", TOKEN] {
        let said = sim.deploy_as(grants, &limited("shop", |_| {}));
        says(&said, "rswarm policy quota '*' --tasks 4");
        assert!(!said.contains("blog"), "{said}");
    }
    sim.change_policy(&bound("blog", "tasks", "2"));
    assert_eq!(sim.deploy_as(TOKEN, &limited("shop", |_| {})), "");
}

#[test]
fn only_a_valid_request_for_the_quota_changes_it() {
    let mut sim = Sim::new(0);
    sim.change_policy(&bound("shop", "tasks", "3"));
    sim.allow("shop", vec![PolicySetting::Everything.with("")]);
    let deny = sim.state.policy("shop").unwrap().allowed.clone();
    sim.change_policy(&PolicyChanges {
        stack: "shop".into(),
        deny,
        ..PolicyChanges::default()
    });
    assert_eq!(sim.state.policy("shop").unwrap().quota[&QuotaResource::Tasks], 3);
    sim.change_policy(&bound("shop", "tasks", "none"));
    assert_eq!(sim.state.policy("shop"), None);
    let refusal = |sim: &Sim, flag: &str, value: &str| {
        update_policy(&sim.state, &bound("shop", flag, value))
            .unwrap_err()
            .to_string()
    };
    says(refusal(&sim, "memory", "-1"), "such as 8g");
    says(refusal(&sim, "gpu", "1"), "no resource");
}

#[test]
fn a_stopped_service_keeps_its_room() {
    let mut sim = Sim::new(2);
    assert_eq!(sim.deploy_as("admin", &limited("shop", |_| {})), "");
    let mut web = model::object::Service::clone(sim.state.services().next().unwrap());
    web.is_stopped = true;
    sim.commit(Txn {
        expect: Vec::new(),
        actions: vec![Action::Put(Object::Service(web.into()))],
    });
    let used = parts(&sim.state, "shop", QuotaResource::Memory);
    assert_eq!(QuotaAmount::total(&used).most, 2 * GIB);
    assert!(used[0].reason.ends_with("stopped service"), "{used:?}");
}

#[test]
fn a_claim_gets_its_size_only_under_a_quota_and_never_shrinks() {
    let claiming = |gib: u64| {
        let mut all = stack("shop");
        all.claim_sizes.insert("shop_data".into(), gib * GIB);
        all
    };
    let size = |sim: &Sim| {
        let web = manager_core::network::routes::service_named(&sim.state, "shop_web").unwrap();
        web.spec.task.container.mounts[0].disk_volume().unwrap().size
    };
    let quota = bound("shop", "volume-space", "2g");
    let mut sim = Sim::new(1);
    sim.change_policy(&quota);
    says(sim.deploy_as(TOKEN, &claiming(3)), "E_QUOTA");
    for (gib, wanted) in [(1, 1), (2, 2), (1, 2)] {
        assert_eq!(sim.deploy_as(TOKEN, &claiming(gib)), "");
        sim.settle();
        assert_eq!(size(&sim), Some(Bytes(wanted * GIB)));
    }

    let mut sim = Sim::new(1);
    for wanted in [None, Some(Bytes(GIB))] {
        assert_eq!(sim.deploy_as(TOKEN, &claiming(1)), "");
        sim.settle();
        assert_eq!(size(&sim), wanted);
        sim.change_policy(&quota);
    }
}
