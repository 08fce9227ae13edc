//! Who gets a volume, and that its name gives no right.

use manager_core::access::Sight;
use manager_core::admit;
use manager_core::network::routes::service_named;
use manager_core::nodes::descriptions::DescriptionChanges;
use manager_core::state::volumes::owner::of_folder;
use manager_core::volumes::replication::VolumeReports;
use model::access::{Rights, Role};
use model::object::{Kind, ReportedVolume, VolumeContent, VolumeOwner};
use model::policy::{PolicySetting as S, VOLUME_OWNER_LABEL};
use model::spec::{Mount, MountKind, STACK_LABEL, StackSpec};
use model::{Level, NodeId};

use super::check_write_tests::{cluster, pairs, stack, volume};
use crate::orchestrate::tests::Sim;

/// The mount of a volume that the file of a stack declares.
pub(super) fn declared(name: &str, stack: &str) -> Mount {
    let mut mount = volume(name);
    if let MountKind::Volume { labels, .. } = &mut mount.kind {
        *labels = pairs(&[(STACK_LABEL, stack)]);
    }
    mount
}

fn with(name: &str, mount: Mount) -> StackSpec {
    let mut wanted = stack(name);
    wanted.services[0].task.container.mounts = vec![mount];
    wanted
}

fn may_change(sim: &Sim, stack: &str, name: &str) -> bool {
    let rights = Rights(vec![format!("deploy:{stack}").parse().unwrap()]);
    Sight::new(&sim.state, &rights)
        .target(Kind::Volume, name, Role::Deploy)
        .is_ok()
}

fn recorded(sim: &Sim, name: &str) -> Option<String> {
    sim.state
        .volume(name)
        .unwrap()
        .owner
        .as_ref()
        .map(ToString::to_string)
}

/// Gives the state the form of level 5, whose volumes have no owners.
fn store_without_owners(sim: &mut Sim) {
    sim.write_at(Level::new(5));
    sim.reopen(|mut object| {
        if let model::object::Object::Volume(volume) = &mut object {
            std::sync::Arc::make_mut(volume).owner = None;
        }
        Some(object)
    });
}

#[test]
fn a_volume_belongs_to_the_stack_that_made_it_after_the_conversion() {
    let mut sim = Sim::new(2);
    let rows = [
        (
            "stats",
            declared("shop_stats", "stats"),
            "shop_stats",
            "stack:stats",
        ),
        ("shop", declared("pgdata", "shop"), "pgdata", "stack:shop"),
        ("blog", volume("blog_{{.Task.Slot}}"), "blog_1", "stack:blog"),
        ("wiki", volume("shop_external"), "shop_external", "none"),
    ];
    for (stack, mount, ..) in &rows {
        assert_eq!(sim.deploy_as("admin", &with(stack, mount.clone())), "");
    }
    sim.run(10);
    store_without_owners(&mut sim);
    sim.convert_state();
    for (stack, _, name, owner) in &rows {
        assert_eq!(recorded(&sim, name).as_deref(), Some(*owner));
        assert_eq!(may_change(&sim, stack, name), *owner != "none", "{name}");
        assert_eq!(may_change(&sim, "shop", name), *stack == "shop", "{name}");
    }
}

#[test]
fn the_files_of_a_project_stay_with_it_until_an_administrator_gives_them_away() {
    let (mut sim, name) = (cluster(), "shop_hr_data");
    let folder = ReportedVolume {
        content: VolumeContent::Files,
        owner: Some(VolumeOwner::Project("shop_hr".into())),
    };
    sim.describes(1, |about| about.volumes.extend([(name.into(), folder)]));
    let wanted = with("shop", volume(name));
    for (mount, flag) in [
        (name, "--volume shop_hr_data"),
        ("blog_data", "--volume blog_data"),
    ] {
        assert!(
            sim.deploy_as("deploy:shop", &with("shop", volume(mount)))
                .ends_with(flag)
        );
    }
    sim.allow("shop", vec![S::Volume.with(name)]);
    assert_eq!(sim.deploy_as("deploy:shop", &wanted), "");
    sim.run(10);
    assert_eq!(recorded(&sim, name).as_deref(), Some("project:shop_hr"));
    assert!(!may_change(&sim, "shop", name));

    let mut give = |grants: &str, owner: &str| {
        sim.ask_as(grants, Role::Deploy, |state, _, _| {
            admit::reassign_volume(state, name, owner)
        })
    };
    assert!(give("deploy:*", "stack:wiki").contains("needs the role admin"));
    assert!(give("admin", "wiki").contains("write stack:NAME"));
    assert_eq!(give("admin", "stack:wiki"), "");
    assert!(may_change(&sim, "wiki", name));
    assert_eq!(sim.deploy_as("deploy:wiki", &with("wiki", volume(name))), "");
    let mounts = &service_named(&sim.state, "wiki_web")
        .unwrap()
        .spec
        .task
        .container
        .mounts;
    assert!(
        !format!("{mounts:?}").contains(VOLUME_OWNER_LABEL),
        "the node would compare this label with that of the project"
    );
}

#[test]
fn only_its_owner_removes_a_volume_and_sees_the_removal() {
    let (mut sim, name) = (Sim::new(2), "shop_stats");
    let folder = ReportedVolume {
        content: VolumeContent::Files,
        owner: Some(VolumeOwner::Stack("stats".into())),
    };
    sim.describes(1, |about| about.volumes.extend([(name.into(), folder)]));
    sim.admit(admit::rehome_volume(&sim.state, name, Some("n1")));
    let mut remove = |grants: &str| {
        sim.ask_as(grants, Role::Deploy, |state, now, _| {
            admit::remove_volumes(state, &VolumeReports::new(now), &[name.to_owned()])
        })
    };
    assert!(remove("deploy:shop").contains("not found"));
    assert_eq!(remove("deploy:stats"), "");
    assert!(may_change(&sim, "stats", name) && !may_change(&sim, "shop", name));
}

#[test]
fn the_conversion_gives_no_stack_an_unused_volume_that_another_one_may_have_made() {
    let mut sim = Sim::new(1);
    for name in ["shop_db_data", "shop_log_{{.Task.Slot}}"] {
        assert_eq!(sim.deploy_as("admin", &with("shop", volume(name))), "");
    }
    let rows = [
        ("shop_hr_data", false),
        ("shop_db_data", true),
        ("shop_log_7", true),
        ("shop_stats", false),
    ];
    for (name, _) in rows {
        sim.reports(1, name, VolumeContent::Files);
        sim.admit(admit::rehome_volume(&sim.state, name, Some("n1")));
    }
    store_without_owners(&mut sim);
    sim.convert_state();
    for (name, is_own) in rows {
        assert_eq!(may_change(&sim, "shop", name), is_own, "{name}");
    }
    let folder = ReportedVolume {
        content: VolumeContent::Files,
        owner: Some(VolumeOwner::Stack("stats".into())),
    };
    let mut told = DescriptionChanges::default();
    told.volumes(NodeId(1), [("shop_stats".into(), folder)].into());
    let (_, described) = told.review(&sim.state).remove(0);
    sim.settle();
    sim.follows_changes = true;
    sim.describes(1, |about| about.volumes = described.volumes);
    sim.run(10);
    assert_eq!(recorded(&sim, "shop_stats").as_deref(), Some("stack:stats"));
}

#[test]
fn a_folder_without_labels_belongs_to_nobody_until_an_administrator_gives_it_away() {
    let (mut sim, name, template) = (cluster(), "shop_t-1", "shop_t-{{.Task.Slot}}");
    sim.reports(1, name, VolumeContent::Files);
    assert!(!may_change(&sim, "shop", name));
    for mount in [name, template] {
        let said = sim.deploy_as("deploy:shop", &with("shop", volume(mount)));
        assert!(said.contains("--volume"), "{mount}: {said}");
    }
    sim.admit(admit::rehome_volume(&sim.state, name, Some("n1")));
    sim.admit(admit::reassign_volume(&sim.state, name, "stack:shop"));
    assert_eq!(sim.deploy_as("deploy:shop", &with("shop", volume(template))), "");
    let task = &service_named(&sim.state, "shop_web").unwrap().spec.task;
    assert!(!format!("{:?}", task.container.mounts).contains(VOLUME_OWNER_LABEL));
}

#[test]
fn a_folder_without_labels_that_is_reported_after_the_deploy_needs_an_administrator() {
    let (mut sim, name) = (Sim::new(2), "shop_late");
    assert_eq!(sim.deploy_as("deploy:shop", &with("shop", volume(name))), "");
    sim.reports(1, name, VolumeContent::Files);
    sim.run(10);
    assert!(sim.waits("shop_web").contains("belong to no stack"));
    assert_eq!(of_folder(&sim.state, name, &pairs(&[]), true).stack(), None);
    sim.rehome(name, Some("n1"));
    assert_eq!(sim.host_of("shop_web"), 1);
}
