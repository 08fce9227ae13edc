//! Tests of the homes of host paths, from the answers of the nodes to the nodes of tasks.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use manager_core::admit::{self, Admitted, Refusal};
use manager_core::schedule::path_homes::node_of;
use manager_core::volumes::admission::paths::{adoption, nodes_after, questions, search};
use manager_core::volumes::path_listing;
use model::object::{Availability, NodeState, Object, Service, StackPoint};
use model::spec::PathContent::{Empty, Files, Missing};
use model::spec::{
    FoundPath, FoundPaths, Mount, MountKind, OnDisconnect, PathContent, Reading, STACK_LABEL, ServiceMode,
    ServiceSpec, StackOrigin, StackSource, StackSpec, VOLUME_SCOPE_LABEL,
};
use model::{Level, NodeId};

use crate::orchestrate::tests::Sim;
use crate::volumes::tests::{on, service};

pub(super) const PATH: &str = "/srv/db";

pub(super) fn with_path(mut spec: ServiceSpec, path: &str, read_only: bool) -> ServiceSpec {
    spec.task.container.mounts.push(Mount {
        kind: MountKind::Bind {
            source: path.into(),
            propagation: String::new(),
            non_recursive: false,
            create_source: false,
        },
        target: path.into(),
        read_only,
    });
    spec
}

/// A service of the project `shop`.
fn of_shop(key: &str, replicas: u32, volumes: &[&str]) -> ServiceSpec {
    let mut spec = service(&format!("shop_{key}"), replicas, volumes);
    spec.labels.insert(STACK_LABEL.into(), "shop".into());
    spec.task.available_at_start = true;
    spec
}

fn db() -> ServiceSpec {
    with_path(of_shop("db", 1, &[]), PATH, false)
}

/// The answers of the first nodes about [`PATH`]. The others are silent.
fn found(contents: &[PathContent]) -> FoundPaths {
    let answer = |(node, content): (u128, &PathContent)| FoundPath {
        node: NodeId(node),
        path: PATH.into(),
        content: *content,
        target: String::new(),
    };
    let of_manager = (99, &Missing);
    (1..).zip(contents).chain([of_manager]).map(answer).collect()
}

/// An `up` on the node 1.
fn up(services: Vec<ServiceSpec>, contents: &[PathContent]) -> StackSpec {
    let source = StackSource {
        origin: StackOrigin::Node {
            id: NodeId(1),
            host: "n1".into(),
        },
        ..StackSource::default()
    };
    StackSpec {
        namespace: "shop".into(),
        reading: Reading::Compose,
        source: Some(source.into()),
        services,
        found_paths: found(contents),
        facts: Some(model::spec::ProjectFacts::default()),
        ..StackSpec::default()
    }
}

impl Sim {
    fn try_up(&mut self, stack: StackSpec) -> Result<Admitted, Refusal> {
        admit::deploy_stack(&self.state, stack, false, self.now, &mut self.ids)
    }

    fn run_up(&mut self, stack: StackSpec) -> String {
        let made = self.try_up(stack);
        let warnings = self.admit(made).warnings.concat();
        self.run(20);
        warnings
    }

    fn stored(&self, name: &str) -> &Service {
        self.state.services().find(|s| s.spec.name == name).unwrap()
    }

    fn hosts_of(&self, name: &str) -> BTreeSet<u128> {
        self.live(name).iter().map(|task| task.node.unwrap().0).collect()
    }

    fn loses(&mut self, node: u128) {
        self.dead.insert(NodeId(node));
        self.node_seen(node, NodeState::Down);
        self.run(60);
    }

    pub(super) fn adopts(&mut self, node: u128, contents: &[PathContent]) -> Result<String, String> {
        let made = adoption::adopt_path(&self.state, PATH, NodeId(node), &found(contents))
            .map_err(|why| why.to_string())?;
        let warnings = self.admit(Ok(made)).warnings.concat();
        self.run(20);
        Ok(warnings)
    }
}

#[test]
fn the_files_choose_the_home_and_then_the_node_of_the_project() {
    for (contents, home) in [
        ([Empty, Empty, Files], 3),
        ([Missing, Empty, Missing], 2),
        ([Empty, Empty, Empty], 1),
        ([Files, Files, Empty], 1),
    ] {
        let mut sim = Sim::new(3);
        let stack = up(vec![with_path(of_shop("db", 2, &[]), PATH, false)], &contents);
        assert_eq!(
            nodes_after(&sim.state, &stack, &stack.services[0])(PATH),
            [NodeId(home)].into()
        );
        sim.run_up(stack.clone());
        assert_eq!(sim.hosts_of("shop_db"), [home].into(), "{contents:?}");
        assert_eq!(node_of(sim.stored("shop_db"), PATH), Some(NodeId(home)));
        assert!(questions::about_paths(&sim.state, &stack.services, &[]).is_empty());
        let stored = sim.stored("shop_db").clone();
        sim.run_up(up(stack.services, &[]));
        assert_eq!(*sim.stored("shop_db"), stored);
    }
}

#[test]
fn a_task_waits_for_the_node_with_its_files() {
    let mut sim = Sim::new(3);
    sim.node_spec(2, |spec| spec.availability = Availability::Drain);
    sim.run_up(up(vec![db()], &[Empty, Files, Empty]));
    assert!(sim.waits("shop_db").contains("--availability active n2"));
    sim.node_spec(2, |spec| spec.availability = Availability::Active);
    sim.run(20);
    assert_eq!(sim.host_of("shop_db"), 2);
    sim.loses(2);
    assert!(sim.waits("shop_db").contains("volume adopt /srv/db NODE"));
    assert!(sim.waits("shop_db").contains("rswarm.volume.scope=node"));
    for without_files in [&[Empty, Empty][..], &[Empty, Missing], &[Empty]] {
        assert!(sim.adopts(2, without_files).is_err(), "also on the home");
    }
    let rows = path_listing::list(&sim.state, |_| true);
    assert_eq!(
        (rows.len(), rows[0].state, rows[0].is_blocked),
        (1, "home down", true)
    );

    assert!(
        sim.adopts(3, &[Empty, Empty, Empty])
            .unwrap_err()
            .contains("has no files")
    );
    assert!(sim.adopts(3, &[Empty]).unwrap_err().contains("did not say"));
    sim.adopts(3, &[Empty, Empty, Files]).unwrap();
    assert_eq!(sim.host_of("shop_db"), 3);
    assert!(sim.adopts(1, &[Files]).unwrap_err().contains("is in use by task"));
}

#[test]
fn services_with_the_same_files_meet_on_one_of_several_empty_folders() {
    let mut sim = Sim::new(3);
    let backup = with_path(of_shop("backup", 1, &[]), PATH, true);
    let mut stack = up(
        vec![backup, with_path(of_shop("db", 3, &[]), PATH, false)],
        &[Missing, Empty, Empty],
    );
    sim.run_up(stack.clone());
    let home = sim.host_of("shop_backup");
    assert_eq!(sim.hosts_of("shop_db"), [home].into());

    // Neither `down` nor another name loses the home, and a stale copy does not draw the service away.
    let gone = admit::remove_stacks(&sim.state, &["shop".into()]);
    sim.admit(gone);
    sim.run(20);
    stack.services[1].name = "shop_renamed".into();
    stack.found_paths = found(&[Files, Files, Files]);
    sim.run_up(stack);
    assert_eq!(sim.hosts_of("shop_renamed"), [home].into());
    assert_eq!(sim.host_of("shop_backup"), home);
}

#[test]
fn an_empty_folder_is_refused_while_a_silent_node_may_have_the_files() {
    let mut sim = Sim::new(3);
    let mut stack = up(vec![db()], &[Missing, Empty]);
    let refusal = sim.try_up(stack.clone()).unwrap_err().to_string();
    assert!(
        refusal.contains("may be on n3") && refusal.contains("--start-empty"),
        "{refusal}"
    );
    assert!(sim.try_up(up(vec![on(db(), "n2")], &[Missing, Empty])).is_ok());
    let mut alone = with_path(service("web", 1, &[]), PATH, false);
    for is_admitted in [false, true] {
        let made = admit::create_service_with(
            &sim.state,
            alone.clone(),
            &stack.found_paths,
            sim.now,
            &mut sim.ids,
        )
        .and_then(|made| admit::check_service(&sim.state, made, &stack.found_paths, false));
        assert_eq!(made.is_ok(), is_admitted);
        alone
            .labels
            .insert(model::spec::START_EMPTY_LABEL.into(), PATH.into());
    }
    stack.starts_empty = true;
    sim.run_up(stack);
    assert_eq!(sim.host_of("shop_db"), 2);
}

#[test]
fn an_unchanged_deploy_passes_a_silent_node_and_keeps_it_as_the_first_choice() {
    let mut sim = Sim::new(3);
    let idle = || vec![with_path(of_shop("db", 0, &[]), PATH, false)];
    sim.run_up(up(idle(), &[Missing, Empty, Files]));
    sim.run_up(up(idle(), &[Missing, Empty]));
    sim.run_up(up(vec![db()], &[Missing, Empty]));
    assert_eq!(sim.host_of("shop_db"), 3);
}

#[test]
fn an_unchanged_deploy_chooses_no_empty_folder_while_a_node_is_silent() {
    let mut sim = Sim::new(3);
    let idle = || vec![with_path(of_shop("db", 0, &[]), PATH, false)];
    sim.run_up(up(idle(), &[Missing, Empty, Files]));
    sim.edit_stored_services(|stored| stored.path_homes.clear());
    assert!(sim.run_up(up(idle(), &[Missing, Empty])).contains("may be on n3"));
    assert!(sim.stored("shop_db").path_homes.is_empty());
}

#[test]
fn only_the_first_task_creates_a_folder_that_each_node_lacks() {
    let mut sim = Sim::new(2);
    sim.describes(1, |about| about.level = Level::OURS);
    let missing = |spec: ServiceSpec, contents: &[PathContent]| StackSpec {
        missing_folders: vec![PATH.into()],
        ..up(vec![spec], contents)
    };
    let warnings = sim.try_up(missing(db(), &[Missing])).unwrap().warnings.concat();
    assert!(
        warnings.contains("a missing disk may have its data"),
        "{warnings}"
    );
    let made = sim.try_up(missing(db(), &[Missing, Missing]));
    sim.admit(made);
    sim.settle();
    assert_eq!(sim.live("shop_db")[0].new_folders, [PATH]);
    sim.run(20);
    assert_eq!(sim.host_of("shop_db"), 1);
    assert_eq!(sim.live("shop_db")[0].new_folders, [""; 0]);

    let mut changed = db();
    changed.task.container.args.push("again".into());
    sim.run_up(missing(changed, &[Missing, Missing]));
    assert_eq!(sim.live("shop_db")[0].new_folders, [""; 0]);
    let mut both = missing(db(), &[Missing, Missing]);
    both.services
        .push(with_path(of_shop("other", 1, &[]), PATH, false));
    sim.run_up(both);
    assert_eq!(sim.live("shop_other")[0].new_folders, [""; 0]);
}

#[test]
fn a_constraint_cannot_leave_the_home_before_an_adoption() {
    let mut sim = Sim::new(2);
    sim.create(on(with_path(service("web", 1, &[]), PATH, false), "n1"));
    sim.run(20);
    let moved = |sim: &Sim| {
        let spec = on((*sim.web().spec).clone(), "n2");
        admit::update_service_with(&sim.state, ("web", None), spec, &found(&[Files, Files]), sim.now)
    };
    assert!(
        moved(&sim)
            .unwrap_err()
            .to_string()
            .contains("volume adopt /srv/db n2")
    );
    let mut pinned = (*sim.web().spec).clone();
    pinned.task.placement.constraints = vec![format!("node.id=={}", NodeId(2))];
    let refusal = admit::update_service(&sim.state, "web", None, pinned, sim.now).unwrap_err();
    assert!(
        refusal.to_string().contains("volume adopt /srv/db n2"),
        "{refusal}"
    );
    sim.scale(0);
    sim.run(20);
    assert!(
        sim.adopts(2, &[Files, Files])
            .unwrap()
            .contains("does not satisfy its constraints")
    );
    sim.admit(moved(&sim));
    sim.scale(1);
    sim.run(20);
    assert_eq!(sim.host_of("web"), 2);
}

#[test]
fn an_adoption_spares_the_services_that_run_on_other_files() {
    let mut sim = Sim::new(3);
    for (name, contents) in [("web", [Files, Missing]), ("other", [Missing, Files])] {
        let spec = with_path(service(name, 1, &[]), PATH, false);
        let made = admit::create_service_with(&sim.state, spec, &found(&contents), sim.now, &mut sim.ids);
        sim.admit(made);
    }
    sim.run(20);
    assert!(sim.adopts(3, &[Files; 3]).unwrap_err().contains("several homes"));
    sim.loses(1);
    sim.adopts(3, &[Files; 3]).unwrap();
    assert_eq!([sim.host_of("web"), sim.host_of("other")], [3, 2]);
}

#[test]
fn the_first_use_fixes_the_default_scope() {
    for (first, label, read_only, nodes) in [
        (1, None, false, 1),
        (3, None, false, 3),
        (1, Some("node"), false, 3),
        (3, Some("cluster"), false, 1),
        (1, None, true, 3),
    ] {
        let mut sim = Sim::new(3);
        let mut spec = with_path(service("web", first, &[]), PATH, read_only);
        spec.labels
            .extend(label.map(|word| (VOLUME_SCOPE_LABEL.to_owned(), word.to_owned())));
        sim.create(spec);
        for replicas in [first, 1, 3] {
            sim.scale(replicas);
            sim.run(20);
        }
        assert_eq!(sim.hosts_of("web").len(), nodes, "{first} {label:?} {read_only}");
    }
}

#[test]
fn only_a_node_with_the_same_share_takes_over() {
    let mut sim = Sim::new(3);
    let mount = |sim: &mut Sim, node, share: &str| {
        sim.describes(node, |about| {
            about.shares = [("/srv".into(), share.into())].into()
        })
    };
    mount(&mut sim, 1, "nfs:nas:/a");
    mount(&mut sim, 2, "nfs:nas:/b");
    sim.run_up(up(vec![db()], &[Files; 3]));
    // A host that shuts down may unmount its shares first.
    sim.describes(1, |about| about.shares.clear());
    sim.loses(1);
    assert!(sim.waits("shop_db").contains("waits for /srv/db on n1"));
    mount(&mut sim, 3, "nfs:nas:/a");
    sim.run(20);
    assert_eq!(sim.host_of("shop_db"), 3);
}

#[test]
fn a_deploy_replaces_a_removed_home_only_on_request_and_by_a_node_with_files() {
    let mut sim = Sim::new(3);
    sim.run_up(up(vec![db()], &[Empty, Empty, Files]));
    sim.loses(3);
    let removed = admit::remove_nodes(&sim.state, &["n3".into()], true);
    sim.admit(removed);
    let mut stack = up(vec![db()], &[Empty, Empty]);
    stack.changes_origin = true;
    assert!(!questions::about_paths(&sim.state, &stack.services, &[]).is_empty());
    assert!(sim.run_up(stack.clone()).contains("waits for /srv/db"));
    assert!(sim.waits("shop_db").contains("the removed node"));
    (stack.found_paths, stack.changes_origin) = (found(&[Empty, Files]), false);
    assert!(sim.run_up(stack.clone()).contains("waits for /srv/db"));
    stack.changes_origin = true;
    sim.run_up(stack);
    assert_eq!(sim.host_of("shop_db"), 2);
}

#[test]
fn a_path_and_a_volume_of_one_service_stay_together() {
    let mut sim = Sim::new(2);
    sim.run_up(up(vec![on(of_shop("db", 1, &["rows"]), "n2")], &[]));
    let both = || vec![with_path(of_shop("db", 1, &["rows"]), PATH, false)];
    let refusal = sim.try_up(up(both(), &[Files, Missing])).unwrap_err().to_string();
    assert!(refusal.contains("volume move rows n1"), "{refusal}");
    sim.run_up(up(both(), &[Empty, Empty]));
    assert_eq!(sim.host_of("shop_db"), 2);

    // The service without a path gets its node first.
    let reader = with_path(of_shop("z", 1, &["new"]), PATH, true);
    sim.run_up(up(vec![of_shop("a", 1, &["new"]), reader], &[Empty, Files]));
    assert_eq!([sim.host_of("shop_a"), sim.host_of("shop_z")], [2, 2]);
}

#[test]
fn the_conversion_takes_the_homes_from_the_tasks_and_the_next_up_restarts_nothing() {
    let mut sim = Sim::new(2);
    let mut tied = db();
    tied.task.placement.constraints = vec![format!("node.id=={}", NodeId(2))];
    let mut split = with_path(of_shop("split", 2, &[]), "/srv/uploads", false);
    split.labels.insert(VOLUME_SCOPE_LABEL.into(), "node".into());
    sim.run_up(up(vec![tied, split], &[]));
    sim.create(with_path(service("web", 1, &[]), "/srv/web", false));
    sim.run(20);
    sim.edit_stored_services(|stored| {
        stored.path_homes.clear();
        std::sync::Arc::make_mut(&mut stored.spec)
            .labels
            .remove(VOLUME_SCOPE_LABEL);
    });
    sim.write_at(Level::PREVIOUS);
    sim.convert_state();
    let (task, home) = (sim.live("shop_db")[0].id, sim.host_of("web"));
    assert_eq!(node_of(sim.web(), "/srv/web"), Some(NodeId(home)));
    let states = Vec::from_iter(
        path_listing::list(&sim.state, |_| true)
            .iter()
            .map(|row| row.state),
    );
    assert_eq!(states, ["in use", "needs adopt", "in use"]);

    assert!(questions::about_paths(&sim.state, &[db()], &[]).is_empty());
    sim.run_up(up(vec![db()], &[]));
    assert_eq!(sim.live("shop_db")[0].id, task);
    let mut changed = db();
    changed.mode = ServiceMode::Replicated { replicas: 2 };
    changed.task.container.args.push("new".into());
    sim.run_up(up(vec![changed], &[]));
    assert_eq!(sim.stored("shop_db").spec.task.placement.constraints, [""; 0]);
    assert_eq!(sim.hosts_of("shop_db"), [2].into());
}

#[test]
fn the_conversion_gives_a_home_to_the_paths_of_a_service_with_standbys_and_of_its_previous_spec() {
    let mut sim = Sim::new(2);
    let mut spec = with_path(service("web", 1, &["rows"]), "/srv/old", false);
    if let MountKind::Volume { labels, .. } = &mut spec.task.container.mounts[0].kind {
        labels.insert("rswarm.volume.standby.copies".into(), "1".into());
    }
    sim.create(spec);
    sim.run(20);
    sim.update(|spec| {
        spec.task.container.mounts.pop();
        *spec = with_path(spec.clone(), PATH, false);
    });
    sim.run(20);
    let home = Some(NodeId(sim.host_of("web")));
    sim.edit_stored_services(|stored| stored.path_homes.clear());
    sim.write_at(Level::PREVIOUS);
    sim.convert_state();
    assert_eq!([PATH, "/srv/old"].map(|path| node_of(sim.web(), path)), [home; 2]);
}

#[test]
fn a_service_without_a_task_at_the_conversion_starts_only_after_a_search_for_its_files() {
    // The answers; the node of the task, unless it waits on.
    for (contents, home) in [
        (&[Empty, Files][..], None),
        (&[Empty, Files, Files], None),
        (&[Empty, Empty, Files], Some(3)),
        (&[Missing, Empty, Missing], Some(2)),
        (&[Empty, Empty], None),
        (&[Missing], None),
    ] {
        let mut sim = Sim::new(3);
        sim.create(with_path(service("web", 0, &[]), PATH, false));
        sim.edit_stored_services(|stored| stored.path_homes.clear());
        sim.write_at(Level::PREVIOUS);
        sim.convert_state();
        assert_eq!(search::open_questions(&sim.state), None);
        sim.scale(1);
        sim.run(20);
        assert!(sim.waits("web").contains("known to have the files in /srv/db"));
        assert!(search::open_questions(&sim.state).unwrap()[&NodeId(3)].contains(PATH));
        sim.admit(Ok(search::record_answers(&sim.state, &found(contents))));
        sim.run(20);
        assert_eq!(sim.live("web")[0].node, home.map(NodeId), "{contents:?}");
        assert_eq!(search::open_questions(&sim.state).is_some(), home.is_none());
        assert!(
            search::record_answers(&sim.state, &found(contents))
                .txn
                .is_empty()
        );
    }
}

#[test]
fn a_rollback_keeps_the_constraints_that_reach_an_adopted_home() {
    let rules = [format!("node.id=={}", NodeId(1)), "node.hostname==n1".to_owned()];
    for (rule, way) in rules
        .iter()
        .flat_map(|rule| ["service", "stack", "removed"].map(|way| (rule, way)))
    {
        let mut sim = Sim::new(2);
        let mut first = db();
        first.task.placement.constraints = vec![rule.clone()];
        sim.run_up(up(vec![first], &[Files, Missing]));
        sim.loses(1);
        let warning = sim.adopts(2, &[Files, Files]).unwrap();
        assert!(warning.contains("deploy it again"), "{warning}");
        sim.dead.clear();
        sim.node_seen(1, NodeState::Ready);
        let mut second = db();
        second.task.container.args.push("new".into());
        sim.run_up(up(vec![second], &[Files, Files]));
        assert_eq!(sim.host_of("shop_db"), 2);
        if way == "removed" {
            sim.admit(admit::remove_stacks(&sim.state, &["shop".into()]));
            sim.run(20);
        }
        let back = if way == "service" {
            admit::rollback_service(&sim.state, "shop_db", None, None, sim.now)
        } else {
            let to = Some(StackPoint::Revision(1));
            admit::rollback_stack(&sim.state, "shop", to, sim.now, &mut sim.ids)
        };
        let warnings = sim.admit(back).warnings.concat();
        assert!(
            warnings.contains("keeps its present constraints"),
            "{rule} {way}: {warnings}"
        );
        sim.run(20);
        assert_eq!(sim.host_of("shop_db"), 2, "{rule} {way}");
        assert_eq!(
            sim.live("shop_db")[0].spec.container.args,
            db().task.container.args
        );
    }
}

#[test]
fn a_path_without_a_home_is_adopted_only_for_a_task_that_waits_on_that_node() {
    let mut sim = Sim::new(1);
    assert!(sim.adopts(1, &[Files]).unwrap_err().contains("no service mounts"));
    let spec = with_path(service("web", 2, &[]), PATH, false);
    let made = admit::create_service(&sim.state, spec, sim.now, &mut sim.ids);
    sim.admit(made);
    sim.settle();
    assert!(sim.adopts(1, &[Files]).unwrap().contains("wait no longer"));
    assert!(
        sim.adopts(1, &[Files])
            .unwrap_err()
            .contains("has no home to move")
    );
}

fn pinned(mut spec: ServiceSpec, node: u128) -> ServiceSpec {
    spec.task.placement.constraints = vec![format!("node.id=={}", NodeId(node))];
    spec
}

#[test]
fn a_home_gives_way_to_no_constraint_also_after_a_removal() {
    for is_removed in [false, true] {
        let mut sim = Sim::new(2);
        sim.run_up(up(vec![db()], &[Empty, Files]));
        if is_removed {
            sim.admit(admit::remove_stacks(&sim.state, &["shop".into()]));
            sim.run(20);
        }
        // A new relative path brings the first constraint.
        for spec in [pinned(db(), 1), on(db(), "n1")] {
            for here in [Files, Empty] {
                let mut stack = up(vec![spec.clone()], &[here, Files]);
                let refusal = sim.try_up(stack.clone()).unwrap_err().to_string();
                assert!(
                    refusal.contains("/srv/db") && refusal.contains("on n2"),
                    "{refusal}"
                );
                stack.starts_empty = true;
                assert!(sim.try_up(stack).is_ok());
            }
            let vanished = sim.try_up(up(vec![spec.clone()], &[Empty, Missing]));
            assert!(vanished.is_err(), "the files may be on a disk that is gone");
            assert!(
                sim.try_up(up(vec![spec], &[Files, Empty])).is_ok(),
                "the files have moved"
            );
        }
    }
}

#[test]
fn a_project_runs_only_on_the_node_to_which_its_path_was_moved() {
    let mut sim = Sim::new(2);
    let first = up(vec![pinned(db(), 1)], &[Files, Missing]);
    sim.run_up(first.clone());
    sim.loses(1);
    sim.adopts(2, &[Files, Files]).unwrap();
    let refusal = sim.try_up(first).unwrap_err().to_string();
    assert!(refusal.contains("--change-origin"), "{refusal}");
    let mut moved = up(vec![pinned(db(), 2)], &[Files, Files]);
    moved.changes_origin = true;
    sim.run_up(moved);
    assert_eq!(sim.host_of("shop_db"), 2);
}

#[test]
fn the_home_of_a_path_outlives_its_service() {
    // The name of the next service, the answers, and the node that was adopted after the removal; the node of the task.
    for (name, contents, adopted, home) in [
        ("web", &[Files, Files][..], None, 2),
        ("web", &[Files], None, 2),
        ("other", &[Files, Files], None, 2),
        ("other", &[Files], None, 2),
        ("web", &[Files, Empty], Some(1), 1),
        ("other", &[Files, Empty], None, 1),
        ("web", &[Files, Files], Some(1), 1),
        ("other", &[Files, Files], Some(1), 1),
    ] {
        let mut sim = Sim::new(2);
        let create = |sim: &mut Sim, name: &str, contents: &[PathContent]| {
            let spec = with_path(service(name, 1, &[]), PATH, false);
            let made = admit::create_service_with(&sim.state, spec, &found(contents), sim.now, &mut sim.ids);
            sim.admit(made);
            sim.run(20);
        };
        create(&mut sim, "web", &[Empty, Files]);
        sim.admit(admit::remove_services(&sim.state, &["web".into()]));
        sim.run(20);
        if let Some(node) = adopted {
            sim.adopts(node, &[Files, Files]).unwrap();
        }
        create(&mut sim, name, contents);
        assert_eq!(sim.host_of(name), home, "{name} {contents:?} {adopted:?}");
    }
}

/// A cluster in which n2 has got the first task of `shop_db`, and has failed before it reported on that task.
fn with_unreported_first_task(stack: StackSpec) -> Sim {
    let mut sim = Sim::new(2);
    sim.node_spec(1, |spec| spec.availability = Availability::Pause);
    sim.describes(2, |about| about.level = Level::OURS);
    sim.dead.insert(NodeId(2));
    sim.run_up(stack);
    assert_eq!(sim.hosts_of("shop_db"), [2].into());
    sim.node_spec(1, |spec| spec.availability = Availability::Active);
    sim
}

#[test]
fn a_first_task_on_a_silent_node_holds_its_path_there() {
    // The files choose n2, or nothing does.
    for contents in [[Empty, Files], [Empty, Empty]] {
        let mut spec = db();
        spec.task.on_disconnect = OnDisconnect::StopAfter(Duration::from_secs(15));
        let mut stack = up(vec![spec], &contents);
        stack.source = None;
        let mut sim = with_unreported_first_task(stack);
        sim.node_seen(2, NodeState::Down);
        // The lease has ended, so the next plan gives the task up.
        sim.reopen(|mut object| {
            if let Object::Node(node) = &mut object
                && node.id == NodeId(2)
            {
                Arc::make_mut(node).status.silent = Duration::from_secs(600);
            }
            Some(object)
        });
        sim.run(20);
        assert!(sim.waits("shop_db").contains("n2"), "{contents:?}");
        sim.dead.clear();
        sim.node_seen(2, NodeState::Ready);
        sim.run(20);
        assert_eq!(node_of(sim.stored("shop_db"), PATH), Some(NodeId(2)));
    }
}

#[test]
fn the_removal_of_a_node_that_was_lost_with_the_first_task_starts_nothing_elsewhere() {
    for (state, content) in [
        (NodeState::Down, Empty),
        (NodeState::Disconnected, Empty),
        (NodeState::Down, Missing),
    ] {
        let mut stack = up(vec![db()], &[content, content]);
        stack.source = None;
        stack
            .missing_folders
            .extend((content == Missing).then(|| PATH.into()));
        let mut sim = with_unreported_first_task(stack.clone());
        sim.node_seen(2, state);
        sim.run(5);
        sim.admit(admit::remove_nodes(&sim.state, &["n2".into()], true));
        stack.found_paths = found(&[content]);
        assert!(sim.run_up(stack).contains("waits for /srv/db"));
        assert!(sim.waits("shop_db").contains("volume adopt /srv/db"));
    }
}

#[test]
fn a_project_that_returns_is_refused_while_the_node_of_its_first_task_is_silent() {
    let mut sim = with_unreported_first_task(up(vec![db()], &[Empty, Files]));
    sim.admit(admit::remove_stacks(&sim.state, &["shop".into()]));
    sim.loses(2);
    let mut again = up(vec![db()], &[Empty]);
    let refusal = sim.try_up(again.clone()).unwrap_err().to_string();
    assert!(
        refusal.contains("may be on n2") && refusal.contains("--start-empty"),
        "{refusal}"
    );
    again.starts_empty = true;
    sim.run_up(again);
    assert_eq!(sim.host_of("shop_db"), 1);
}

#[test]
fn a_deploy_names_the_nodes_with_other_files() {
    let warnings = Sim::new(2).run_up(up(vec![db()], &[Files, Files]));
    assert!(warnings.contains("(n1, n2), and it stays on n1"), "{warnings}");
}

#[test]
fn the_only_task_of_a_reader_follows_the_writer() {
    // The path and the replicas of the reader, and whether it is in the stack of the writer; whether it follows.
    for (path, replicas, is_peer, follows) in [
        (PATH, 1, true, true),
        (PATH, 1, false, true),
        ("/srv", 1, true, true),
        ("/srv/db/dumps", 1, true, true),
        ("/srv", 1, false, false),
        ("/", 1, true, false),
        (PATH, 2, true, false),
    ] {
        let mut sim = Sim::new(2);
        sim.run_up(up(vec![db()], &[Empty, Files]));
        let mut reader = with_path(service("shop_backup", replicas, &[]), path, true);
        reader.task.container.mounts[0].target = "/source".into();
        reader
            .labels
            .extend(is_peer.then(|| (STACK_LABEL.to_owned(), "shop".to_owned())));
        sim.create(reader);
        assert_eq!(
            sim.hosts_of("shop_backup") == [2].into(),
            follows,
            "{path} {replicas} {is_peer}"
        );
    }
}

#[test]
fn a_service_that_returns_leaves_its_home_only_on_request() {
    let mut sim = Sim::new(2);
    let web = || with_path(service("web", 1, &[]), PATH, false);
    let create = |sim: &mut Sim, spec: ServiceSpec, contents: &[PathContent]| {
        let found = found(contents);
        let made = admit::create_service_with(&sim.state, spec, &found, sim.now, &mut sim.ids)?;
        admit::check_service(&sim.state, made, &found, false)
    };
    let made = create(&mut sim, web(), &[Empty, Files]);
    sim.admit(made);
    sim.run(20);
    sim.admit(admit::remove_services(&sim.state, &["web".into()]));
    sim.run(20);
    let mut willing = on(web(), "n1");
    (willing.labels).insert(model::spec::START_EMPTY_LABEL.into(), PATH.into());
    let other = with_path(service("other", 1, &[]), PATH, false);
    for (spec, contents, wanted) in [
        (
            web(),
            &[Files, Missing][..],
            "refused: service web was not changed",
        ),
        (web(), &[Files, Empty], "volume adopt /srv/db n1"),
        (on(web(), "n1"), &[Empty, Missing], "rswarm.start-empty=/srv/db"),
        (on(web(), "n1"), &[Files, Missing], "admitted"),
        (willing, &[Empty, Files], "admitted"),
        (other, &[Files], "admitted: service other goes to n2"),
    ] {
        let said = create(&mut sim, spec, contents).map_or_else(
            |why| format!("refused: {why}"),
            |made| format!("admitted: {}", made.warnings.concat()),
        );
        assert!(said.contains(wanted), "{contents:?}: {said}");
    }
}

#[test]
fn an_adoption_blocks_no_deploy_once_a_task_has_started_there() {
    let mut sim = Sim::new(2);
    let mut spec = db();
    spec.task.placement.constraints = vec!["node.labels.off!=yes".into()];
    sim.run_up(up(vec![spec.clone()], &[Files, Missing]));
    sim.loses(1);
    sim.adopts(2, &[Files, Files]).unwrap();
    sim.node_spec(2, |node| {
        node.labels.extend([("off".to_owned(), "yes".to_owned())])
    });
    assert!(sim.try_up(up(vec![spec], &[])).is_ok());
}
