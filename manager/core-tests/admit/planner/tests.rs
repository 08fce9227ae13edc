//! Gives the planner two random edits at once. A model of the disks, which knows nothing of the guards, says what the command would do.

use std::collections::BTreeMap;
use std::sync::Arc;

use manager_core::admit::planner::{check_deploy, note_origin, reasons};
use manager_core::admit::{
    Admitted, ProjectRequest, Refusal, Switch, check_service, deploy_stack, remove_stacks, remove_volumes,
    rollback_service, rollback_stack, switch_with_copies, update_service,
};
use model::NodeId;
use model::object::VolumeContent;
use model::spec::{
    DeclaredService, DockerFolder, FoundPath, FoundPaths, Mount, MountKind, PathContent, ProjectFacts,
    Reading, STACK_LABEL, START_EMPTY_LABEL, ServiceSpec, StackOrigin, StackSource, StackSpec, Starts,
};

use crate::orchestrate::restart_tests::Rng;
use crate::orchestrate::tests::{Sim, spec};

/// Numbers of drawn projects, and of pairs of edits for each.
const PROJECTS: u64 = 200;
const PAIRS: usize = 500;

fn draw(rng: &mut Rng, choices: usize) -> usize {
    usize::try_from(rng.below(choices as u64)).unwrap()
}

/// A service in the files. Only the model knows that a renamed service has the same `role`.
#[derive(Debug, Clone)]
struct WrittenService {
    role: usize,
    key: String,
    args: Vec<String>,
    target: &'static str,
    is_active: bool,
    /// Volumes, and paths that begin with a dot, each with whether it is read-only. The first one is for its data.
    sources: Vec<(String, bool)>,
}

/// A folder with a project, and all disks.
#[derive(Debug, Clone)]
struct ProjectWorld {
    node: u128,
    folder: &'static str,
    is_copy: bool,
    services: Vec<WrittenService>,
    /// Where the data of each role is.
    data: Vec<String>,
}

impl ProjectWorld {
    fn drawn(rng: &mut Rng) -> Self {
        let mut world = Self {
            node: 1,
            folder: "/a/shop",
            is_copy: false,
            services: Vec::new(),
            data: Vec::new(),
        };
        for role in 0..1 + draw(rng, 4) {
            let own = format!("{}{role}", ["shop_v", "./d"][draw(rng, 2)]);
            world.data.push(world.locate(&own));
            let read = world
                .services
                .get(draw(rng, 4))
                .map(|other| (other.sources[0].0.clone(), true));
            world.services.push(WrittenService {
                role,
                key: format!("shop_s{role}"),
                args: Vec::new(),
                target: "/data",
                is_active: true,
                sources: [(own, false)].into_iter().chain(read).collect(),
            });
        }
        world
    }

    fn locate(&self, source: &str) -> String {
        source.strip_prefix('.').map_or(source.into(), |inside| {
            format!("{}:{}{inside}", self.node, self.folder)
        })
    }

    fn edit(&mut self, rng: &mut Rng, turn: usize) {
        let (at, count) = (draw(rng, self.services.len()), self.services.len());
        let (was, moved) = (
            self.locate(&self.services[at].sources[0].0),
            format!("./moved{turn}"),
        );
        let is = self.locate(&moved);
        let service = &mut self.services[at];
        match draw(rng, 14) {
            0 | 1 => service.key.push('x'),
            2 => service.sources[0].0 = format!("shop_new{turn}"),
            3 => service.sources[0].0 = format!("./new{turn}"),
            4 => service.args.push("--option".into()),
            5 => service.target = "/other",
            6 => service.sources.push((format!("./more{turn}"), false)),
            7 => service.is_active = false,
            // A missing file had a service, or the mount that replaces the volume of an image.
            8 if count > 1 => drop(self.services.remove(at)),
            8 | 9 => service.sources[0].0 = format!("{}-0123456789ab-{{{{.Task.Slot}}}}", service.key),
            // The user moves the data to its new path.
            10 if was.contains(':') && self.data[service.role] == was => {
                (service.sources[0].0, self.data[service.role]) = (moved, is);
            }
            10 | 11 => (self.folder, self.is_copy) = ("/b/shop", true),
            12 if !self.is_copy => {
                self.folder = "/moved/shop";
                self.data
                    .iter_mut()
                    .for_each(|place| *place = place.replace("/a/", "/moved/"));
            }
            _ => (self.node, self.is_copy) = (2, true),
        }
    }

    fn spec(&self, service: &WrittenService) -> ServiceSpec {
        let mut made = spec(&format!("image{}", service.role), 1);
        (made.name, made.task.container.args) = (service.key.clone(), service.args.clone());
        made.task.container.env = vec![format!("DATA={}0", service.target)];
        for (number, (source, read_only)) in service.sources.iter().enumerate() {
            let kind = if let Some(inside) = source.strip_prefix('.') {
                made.task.placement.constraints = vec![format!("node.id=={}", NodeId(self.node))];
                MountKind::Bind {
                    source: format!("{}{inside}", self.folder),
                    propagation: String::new(),
                    non_recursive: false,
                    create_source: true,
                }
            } else {
                MountKind::Volume {
                    name: source.clone(),
                    no_copy: false,
                    subpath: String::new(),
                    driver: String::new(),
                    options: [].into(),
                    labels: [(STACK_LABEL.into(), "shop".into())].into(),
                }
            };
            let target = format!("{}{number}", service.target);
            made.task.container.mounts.push(Mount {
                kind,
                target,
                read_only: *read_only,
            });
        }
        made
    }

    /// The request of `up` with the facts that a client sees, after the project was deployed as `first`.
    fn request(&self, first: &Self, is_selected: impl Fn(&WrittenService) -> bool) -> StackSpec {
        let mut stack = StackSpec {
            namespace: "shop".into(),
            reading: Reading::Compose,
            ..StackSpec::default()
        };
        let (mut facts, mut starts) = (ProjectFacts::default(), Starts::default());
        let mut answers = Vec::new();
        for service in &self.services {
            let spec = self.spec(service);
            facts.services.push(DeclaredService {
                name: spec.name.clone(),
                image: spec.task.container.image.clone(),
                is_active: service.is_active,
                volumes: service
                    .sources
                    .iter()
                    .map(|(name, _)| name.clone())
                    .filter(|name| !name.starts_with('.'))
                    .collect(),
                constraints: spec.task.placement.constraints.clone(),
            });
            answers.extend(spec.task.host_paths().into_iter().map(|path| FoundPath {
                node: NodeId(self.node),
                content: match self.data.contains(&format!("{}:{path}", self.node)) {
                    true => PathContent::Files,
                    false => PathContent::Missing,
                },
                path,
                target: String::new(),
            }));
            if is_selected(service) {
                starts.started.push(spec.name.clone());
                stack.services.push(spec);
            } else {
                starts.kept.push(spec.name);
            }
        }
        for old in first.services.iter().filter(|_| !self.is_copy) {
            let Some(inside) = old.sources[0].0.strip_prefix('.') else {
                continue;
            };
            let path = format!("{}{inside}", first.folder);
            stack.real_paths.insert(path, format!("{}{inside}", self.folder));
        }
        stack.source = Some(Arc::new(StackSource {
            origin: StackOrigin::Node {
                id: NodeId(self.node),
                host: String::new(),
            },
            folder: self.folder.into(),
            folder_id: self.is_copy.to_string(),
            ..StackSource::default()
        }));
        (stack.facts, stack.starts) = (Some(facts), Some(starts));
        stack.found_paths = answers.into_iter().collect();
        stack
    }
}

fn deploy(sim: &mut Sim, stack: StackSpec) {
    let admitted = deploy_stack(&sim.state, stack, false, sim.now, &mut sim.ids);
    sim.admit(admitted);
    sim.run(5);
}

/// The harm of an `up` that nothing refuses. A container keeps its data wherever that is moved.
fn harm_of_up(
    running: &[WrittenService],
    world: &ProjectWorld,
    sent: &[ServiceSpec],
    prune: bool,
) -> Option<&'static str> {
    let is_sent = |service: &&WrittenService| sent.iter().any(|spec| spec.name == service.key);
    let mut staying = Vec::from_iter(running.iter().filter(|old| !is_sent(old)));
    staying.retain(|old| !prune || world.services.iter().any(|new| new.key == old.key));
    world.services.iter().filter(is_sent).find_map(|new| {
        let has_data = new
            .sources
            .first()
            .is_some_and(|(own, _)| world.locate(own) == world.data[new.role]);
        let mut read = new.sources.iter().filter(|(_, read_only)| *read_only);
        if world.is_copy
            && read.any(|(path, _)| {
                path.starts_with('.') && world.data.iter().any(|place| place.ends_with(&path[1..]))
            })
        {
            return Some("an empty start");
        }
        match (has_data, staying.iter().any(|old| old.role == new.role)) {
            (false, _) => Some("an empty start"),
            (true, true) => Some("a second writer"),
            _ => None,
        }
    })
}

/// Counts the outcomes, or describes the first command that does harm or is refused without need. One guard may be `off`.
fn try_edits(off: Option<usize>) -> Result<BTreeMap<&'static str, usize>, String> {
    let mut counts = BTreeMap::new();
    for seed in 1..=PROJECTS {
        let rng = &mut Rng(seed);
        let (first, mut sim) = (ProjectWorld::drawn(rng), Sim::new(2));
        deploy(&mut sim, first.request(&first, |_| true));
        let mut running = &first.services[..];
        if seed % 3 == 0 {
            sim.admit(remove_stacks(&sim.state, &["shop".into()]));
            sim.run(15);
            running = &[];
        } else if seed % 3 == 1 {
            // A later `restart` runs them again, so the harm is the same.
            let (names, none) = (
                Vec::from_iter(running.iter().map(|own| own.key.clone())),
                StackSpec::default(),
            );
            let stopped = switch_with_copies(
                &sim.state,
                &names,
                Switch::Stop,
                None,
                &none,
                sim.now,
                &mut sim.ids,
            );
            sim.admit(stopped);
            sim.run(15);
        }
        for _ in 0..PAIRS {
            let mut world = first.clone();
            (0..2).for_each(|turn| world.edit(rng, turn));
            // A clone lacks the override file with the mounts of a service.
            if world.is_copy && world.services[0].key == first.services[0].key && draw(rng, 8) == 0 {
                world.services[0].sources.clear();
            }
            // Data is moved while its service is stopped, so an orphan of that time is removed.
            let has_moved_data = world.data.iter().any(|place| place.contains("shop/moved"));
            let (named, prune) = (draw(rng, 12), draw(rng, 2) == 0 || has_moved_data);
            let stack = world.request(&first, |service| {
                service.role == named || (service.is_active && named > 3)
            });
            let has_volumes = first.data.iter().any(|place| !place.contains(':'));
            for (deploy, harm) in [
                (Some(&stack), harm_of_up(running, &world, &stack.services, prune)),
                (
                    None,
                    (world.is_copy && has_volumes).then_some("the deletion of foreign data"),
                ),
            ] {
                let request = ProjectRequest {
                    name: "shop",
                    source: stack.source.as_deref(),
                    facts: stack.facts.as_ref(),
                    deploy,
                    removes_orphans: prune || deploy.is_none(),
                    removes_volumes: deploy.is_none(),
                };
                let mut all = reasons(&sim.state, request);
                off.into_iter().for_each(|off| all[off].clear());
                let verdict = all.into_iter().flatten().next().map_or(Ok(()), Err);
                // A clone that only changes options is a second laptop. Nothing tells which of two new folders has the moved data.
                let keeps_names = first
                    .services
                    .iter()
                    .all(|old| world.services.iter().any(|new| new.key == old.key));
                let wrong = match (harm, &verdict) {
                    (Some(harm), Ok(())) => harm,
                    (None, Err(_)) if (!world.is_copy || keeps_names) && !has_moved_data => {
                        "a needless refusal"
                    }
                    _ => {
                        let other = if verdict.is_ok() {
                            "admitted"
                        } else {
                            "refused in doubt"
                        };
                        *counts.entry(harm.unwrap_or(other)).or_default() += 1;
                        continue;
                    }
                };
                return Err(format!(
                    "{wrong}: seed {seed}, service {named}, prune {prune}, {verdict:?}\n{first:?}\n{world:?}"
                ));
            }
        }
    }
    Ok(counts)
}

#[test]
fn after_two_edits_data_stays_mounted_with_one_writer_or_the_command_is_refused() {
    let counts = try_edits(None).unwrap_or_else(|failure| panic!("{failure}"));
    println!("{counts:?}");
    assert!(
        counts["admitted"] > counts.values().sum::<usize>() / 2,
        "{counts:?}"
    );
}

#[test]
fn the_edits_find_the_harm_of_each_guard_that_is_turned_off() {
    for (off, harm) in [
        "the deletion of foreign data",
        "an empty start",
        "a second writer",
    ]
    .into_iter()
    .enumerate()
    {
        let failure = try_edits(Some(off)).unwrap_err();
        assert!(failure.starts_with(harm), "{failure}");
    }
}

/// A database with a volume, and a service that saves this volume to a folder on `node`.
fn with_backup(node: u128) -> ProjectWorld {
    let sources = [
        vec![("shop_v".into(), false)],
        vec![("./saved".into(), false), ("shop_v".into(), true)],
    ];
    let services = sources
        .into_iter()
        .enumerate()
        .map(|(role, sources)| WrittenService {
            role,
            key: format!("shop_s{role}"),
            args: Vec::new(),
            target: "/data",
            is_active: true,
            sources,
        });
    ProjectWorld {
        node,
        folder: "/a/shop",
        is_copy: false,
        services: services.collect(),
        data: vec![format!("{node}:/a/shop/saved")],
    }
}

#[test]
fn a_new_volume_begins_where_the_rest_of_the_project_can_use_it() {
    for node in [1, 2] {
        let (world, mut sim) = (with_backup(node), Sim::new(2));
        deploy(&mut sim, world.request(&world, |service| service.role == 0));
        deploy(&mut sim, world.request(&world, |_| true));
        assert!(sim.tasks("shop_s1")[0].is_running(), "{node}");
    }
}

#[test]
fn one_refusal_has_all_reasons_and_each_option_takes_its_own_away() {
    let (first, mut sim) = (with_backup(1), Sim::new(2));
    deploy(&mut sim, first.request(&first, |_| true));
    let mut world = first.clone();
    world.services[0].key.push('x');
    world.services[1].sources[0].0.push('x');
    for (starts_empty, prune) in [(false, false), (true, false), (false, true), (true, true)] {
        let mut stack = world.request(&first, |_| true);
        stack.starts_empty = starts_empty;
        stack
            .facts
            .as_mut()
            .unwrap()
            .elsewhere
            .push("Docker has data".into());
        let refusal = deploy_stack(&sim.state, stack, prune, sim.now, &mut sim.ids).err();
        let said = refusal.map(|why| why.to_string()).unwrap_or_default();
        let found = ["Docker has", "/a/shop/saved on n1", "--remove-orphans"].map(|part| said.contains(part));
        assert_eq!(found, [!starts_empty, !starts_empty, !prune], "{said}");
    }
}

#[test]
fn a_service_gets_another_folder_of_its_volume_only_on_request() {
    let world = with_backup(1);
    let request = |folder: &str, namespace: &str| {
        let mut stack = world.request(&world, |service| service.role == 0);
        let workload = &mut stack.services[0];
        workload.discovery.namespace = namespace.into();
        if let MountKind::Volume { subpath, .. } = &mut workload.task.container.mounts[0].kind {
            *subpath = folder.into();
        }
        stack
    };
    for (old, new, starts_empty, is_refused) in [
        ("a", "b", false, true),
        ("", "a", false, true),
        ("a", "", false, true),
        ("a", "a", false, false),
        ("a", "b", true, false),
    ] {
        for (namespace, is_refused) in [
            ("default", is_refused),
            ("", is_refused && (old, new) != ("a", "b")),
        ] {
            let mut sim = Sim::new(2);
            deploy(&mut sim, request(old, namespace));
            let mut stack = request(new, namespace);
            stack.starts_empty = starts_empty;
            let refusal = deploy_stack(&sim.state, stack, false, sim.now, &mut sim.ids).err();
            let found = refusal.map(|why| why.to_string().contains("the earlier subpath"));
            assert_eq!(found, is_refused.then_some(true), "{namespace}: {old} to {new}");
        }
    }
}

#[test]
fn an_empty_volume_is_refused_only_where_the_program_looks_for_its_data() {
    let mut first = with_backup(1);
    first.services.truncate(1);
    for (key, image, target, is_refused) in [
        ("shop_s0", "image0", "/data0/below", true),
        ("shop_s0", "image0:2", "/import", false),
        ("shop_s0", "fork", "/import", true),
        ("shop_other", "fork", "/data0/below", true),
        ("shop_other", "fork", "/data01", false),
    ] {
        let (mut world, mut sim) = (first.clone(), Sim::new(2));
        deploy(&mut sim, first.request(&first, |_| true));
        world.services[0].key = key.into();
        world.services[0].sources[0].0 = "shop_new".into();
        let mut stack = world.request(&first, |_| true);
        let container = &mut stack.services[0].task.container;
        (container.image, container.mounts[0].target) = (image.into(), target.into());
        let verdict = check_deploy(&sim.state, &stack, true);
        assert_eq!(verdict.is_err(), is_refused, "{key} {image} {target}");
        let said = verdict.map_or_else(|why| why.to_string(), |warnings| warnings.concat());
        assert!(said.contains("volume shop_v"), "{said}");
    }
}

#[test]
fn a_deployed_copy_may_drop_the_mounts_that_it_has_had() {
    // The copy first deploys only the service 1, which has the folder. The service 0 has the volume.
    for (text, edited, target, is_refused) in [
        ("whole", 0, "/import", false),
        ("whole", 0, "/data", true),
        ("partial", 0, "/import", true),
        ("partial", 1, "/import", false),
        ("partial", 1, "/data", true),
    ] {
        let (first, mut sim) = (with_backup(1), Sim::new(2));
        let request = |world: &ProjectWorld, text: &str, lowest_role: usize| {
            let mut stack = world.request(&first, |service| service.role >= lowest_role);
            for service in &mut stack.services {
                service.task.container.env.clear();
            }
            Arc::make_mut(stack.source.as_mut().unwrap()).files =
                [("compose.yaml".into(), text.into())].into();
            stack
        };
        deploy(&mut sim, request(&first, "whole", 0));
        let mut copy = first.clone();
        (copy.folder, copy.is_copy) = ("/b/shop", true);
        copy.data.push("1:/b/shop/saved".into());
        let mut stack = request(&copy, text, 1);
        stack.starts_empty = true;
        deploy(&mut sim, stack);
        copy.services[edited].sources[0].0 = "shop_new".into();
        copy.services[edited].target = target;
        let mut stack = request(&copy, "edited", 0);
        let verdict = check_deploy(&sim.state, &stack, false);
        note_origin(&sim.state, &mut stack);
        assert_eq!(verdict.is_err(), is_refused, "{text} {edited} {target}");
        assert!(is_refused || stack.source.unwrap().data_origin.is_some());
    }
}

#[test]
fn only_start_empty_declines_data_in_docker_and_later_deploys_keep_that() {
    let (world, mut sim) = (with_backup(1), Sim::new(2));
    for (volume, starts_empty, wanted) in [("h/a", false, ""), ("h/b", true, "h/b"), ("h/c", false, "h/b")] {
        let mut stack = world.request(&world, |_| true);
        stack.starts_empty = starts_empty;
        Arc::make_mut(stack.source.as_mut().unwrap()).declined_data = [(volume.into(), "1".into())].into();
        deploy(&mut sim, stack);
        let source = sim.state.stack("shop").unwrap().source().unwrap();
        assert_eq!(source.declined_data.keys().cloned().collect::<String>(), wanted);
    }
}

#[test]
fn the_newest_answer_stays_in_a_full_list_of_declined_data() {
    let (world, mut sim) = (with_backup(1), Sim::new(2));
    for numbers in [100..300, 900..901] {
        let mut stack = world.request(&world, |_| true);
        stack.starts_empty = true;
        Arc::make_mut(stack.source.as_mut().unwrap()).declined_data =
            numbers.map(|n| (format!("h/{n}"), "1".into())).collect();
        deploy(&mut sim, stack);
    }
    let declined = &sim.state.stack("shop").unwrap().source().unwrap().declined_data;
    assert_eq!((declined.len(), declined.contains_key("h/900")), (200, true));
}

#[test]
fn a_refusal_sends_nobody_to_a_node_that_is_gone() {
    for (node, way_on) in [(1, "Run the command in the folder"), (9, "is a new node")] {
        let (first, mut sim) = (with_backup(node), Sim::new(2));
        deploy(&mut sim, first.request(&first, |service| service.role == 1));
        let stack = with_backup(2).request(&first, |_| true);
        let refusal = deploy_stack(&sim.state, stack, false, sim.now, &mut sim.ids).err();
        let said = refusal.unwrap().to_string();
        assert!(said.contains(way_on), "{said}");
    }
}

/// The stack `shop` with the service `shop_s0`, which has the volume `name` at `/data0`.
fn with_volume(reading: Reading, name: &str) -> StackSpec {
    let mut world = with_backup(1);
    world.services.truncate(1);
    world.services[0].sources[0].0 = name.into();
    StackSpec {
        reading,
        starts: None,
        ..world.request(&world, |_| true)
    }
}

fn update(sim: &Sim, spec: ServiceSpec) -> Result<Admitted, Refusal> {
    update_service(&sim.state, "shop_s0", None, spec, sim.now)
        .and_then(|made| check_service(&sim.state, made, &FoundPaths::default(), false))
}

#[test]
fn a_deploy_and_an_update_get_the_same_verdict_in_both_dialects() {
    for reading in [Reading::Compose, Reading::Swarm] {
        let mut sim = Sim::new(2);
        deploy(&mut sim, with_volume(reading, "shop_v"));
        sim.reports(1, "shop_copy", VolumeContent::Files);
        for (volume, label, is_refused) in [
            ("shop_v", "", false),
            ("shop_new", "", true),
            ("shop_copy", "", false),
            ("shop_new", "shop_other, shop_new", false),
            ("shop_newer", "shop_new", true),
        ] {
            let mut stack = with_volume(reading, volume);
            stack.services[0]
                .labels
                .insert(START_EMPTY_LABEL.into(), label.into());
            let updated = update(&sim, stack.services[0].clone());
            let deployed = deploy_stack(&sim.state, stack, false, sim.now, &mut sim.ids);
            for (verdict, has_option) in [(updated, false), (deployed, true)] {
                let found = verdict.err().map(|why| why.to_string()).map(|why| {
                    why.contains(&format!("{START_EMPTY_LABEL}={volume} "))
                        && why.contains(&format!("-v 'shop_v:/from' -v '{volume}:/to'"))
                        && why.contains("--start-empty") == has_option
                });
                assert_eq!(found, is_refused.then_some(true), "{reading:?} {volume} {label}");
            }
        }
    }
}

#[test]
fn a_label_consents_only_to_the_change_that_adds_it() {
    let labelled = |volume: &str| {
        let mut stack = with_volume(Reading::Swarm, volume);
        let labels = &mut stack.services[0].labels;
        labels.insert(START_EMPTY_LABEL.into(), "shop_new".into());
        stack
    };
    for (first, is_refused) in [
        (with_volume(Reading::Swarm, "shop_v"), false),
        (labelled("shop_v"), true),
    ] {
        let mut sim = Sim::new(2);
        deploy(&mut sim, first);
        let stack = labelled("shop_new");
        assert_eq!(check_deploy(&sim.state, &stack, false).is_err(), is_refused);
        assert_eq!(update(&sim, stack.services[0].clone()).is_err(), is_refused);
    }
}

#[test]
fn a_new_service_must_get_the_folder_that_it_had_in_docker_on_the_same_host() {
    let (sim, stack) = (Sim::new(2), with_volume(Reading::Compose, "./saved"));
    for (host, path, real_path, target, is_refused) in [
        ("n1", "/a/shop/saved", "/a/shop/saved", "/data0", false),
        ("n2", "/a/shop/saved", "/a/shop/saved", "/data0", true),
        ("n1", "/first/saved", "/first/saved", "/data0", true),
        ("n1", "/first/saved", "/first/saved", "/other", false),
        ("n1", "/link", "/a/shop/saved", "/data0", false),
    ] {
        let mut stack = stack.clone();
        stack.facts.as_mut().unwrap().docker_folders.push(DockerFolder {
            service: "shop_s0".into(),
            host: host.into(),
            path: path.into(),
            real_path: real_path.into(),
            target: target.into(),
        });
        let refusal = check_deploy(&sim.state, &stack, false).err();
        let found = refusal.map(|why| why.to_string().contains("Docker has data"));
        assert_eq!(found, is_refused.then_some(true), "{host} {path} {target}");
    }
}

#[test]
fn each_way_in_names_the_data_that_loses_its_mount_or_its_target() {
    for reading in [Reading::Compose, Reading::Swarm] {
        for target in [None, Some("/other")] {
            let (mut sim, last) = (Sim::new(2), with_volume(reading, "shop_v"));
            let mut first = last.clone();
            let mounts = &mut first.services[0].task.container.mounts;
            match target {
                Some(target) => mounts[0].target = target.into(),
                None => mounts.clear(),
            }
            for version in [first.clone(), last] {
                deploy(&mut sim, version);
                sim.run(30);
            }
            let back = rollback_service(&sim.state, "shop_s0", None, None, sim.now).unwrap();
            for made in [
                check_service(&sim.state, back, &FoundPaths::default(), true),
                rollback_stack(&sim.state, "shop", None, sim.now, &mut sim.ids),
                update(&sim, first.services[0].clone()),
                deploy_stack(&sim.state, first, false, sim.now, &mut sim.ids),
            ] {
                let said = made.unwrap().warnings.concat();
                assert!(
                    said.contains("volume shop_v at /data0"),
                    "{reading:?} {target:?}: {said}"
                );
            }
        }
    }
}

#[test]
fn swarm_may_begin_again_after_a_removal() {
    let mut sim = Sim::new(2);
    deploy(&mut sim, with_volume(Reading::Swarm, "shop_v"));
    sim.admit(remove_stacks(&sim.state, &["shop".into()]));
    sim.run(15);
    deploy(&mut sim, with_volume(Reading::Swarm, "shop_new"));
}

#[test]
fn no_rollback_returns_to_a_removed_volume_on_an_earlier_consent() {
    let mut sim = Sim::new(2);
    for volume in ["shop_v", "shop_new"] {
        let mut stack = with_volume(Reading::Swarm, volume);
        stack.services[0]
            .labels
            .insert(START_EMPTY_LABEL.into(), volume.into());
        deploy(&mut sim, stack);
        sim.run(20);
    }
    let refusals = |sim: &mut Sim| {
        let of_service = rollback_service(&sim.state, "shop_s0", None, None, sim.now);
        let of_service = check_service(&sim.state, of_service.unwrap(), &FoundPaths::default(), true);
        [
            of_service,
            rollback_stack(&sim.state, "shop", None, sim.now, &mut sim.ids),
        ]
        .map(|verdict| verdict.is_err())
    };
    assert_eq!(refusals(&mut sim), [false; 2]);
    sim.admit(remove_volumes(&sim.state, &sim.reports, &["shop_v".into()]));
    assert_eq!(refusals(&mut sim), [true; 2]);
}

#[test]
fn the_way_back_from_an_incomplete_rollout_needs_no_look_into_a_folder() {
    for (image, is_refused) in [("missing", false), ("image0", true)] {
        let mut sim = Sim::new(2);
        deploy(&mut sim, with_volume(Reading::Compose, "./old"));
        let mut stack = with_volume(Reading::Compose, "./new");
        (stack.starts_empty, stack.services[0].task.container.image) = (true, image.into());
        deploy(&mut sim, stack);
        sim.run(20);
        let back = rollback_service(&sim.state, "shop_s0", None, None, sim.now).unwrap();
        assert_eq!(
            check_service(&sim.state, back, &FoundPaths::default(), true).is_err(),
            is_refused,
            "{image}"
        );
    }
}

#[test]
fn only_a_fresh_look_shows_that_a_used_volume_has_no_data() {
    let mut sim = Sim::new(1);
    deploy(&mut sim, with_volume(Reading::Compose, "shop_v"));
    sim.reports(1, "shop_v", VolumeContent::Unwritten { epoch: 1 });
    let mut stack = with_volume(Reading::Compose, "shop_new");
    check_deploy(&sim.state, &stack, false).unwrap_err();
    stack.facts.as_mut().unwrap().empty.push("shop_v".into());
    check_deploy(&sim.state, &stack, false).unwrap();
}

#[test]
fn another_subpath_of_a_claim_counts_also_with_another_target_or_name() {
    let request = |name: &str, target: &str, folder: &str| {
        let mut stack = with_volume(Reading::Compose, "shop_v");
        stack.facts = None;
        let workload = &mut stack.services[0];
        (workload.name, workload.discovery.namespace) = (name.into(), "default".into());
        let mount = &mut workload.task.container.mounts[0];
        mount.target = target.into();
        if let MountKind::Volume { subpath, .. } = &mut mount.kind {
            *subpath = folder.into();
        }
        stack
    };
    let mut sim = Sim::new(2);
    deploy(&mut sim, request("shop_db", "/pg/a", "a"));
    for (name, target, folder, is_refused) in [
        ("shop_db", "/other", "b", true),
        ("shop_pg", "/pg/a", "b", true),
        ("shop_pg", "/other", "b", true),
        ("shop_db", "/other", "a", false),
        ("shop_pg", "/pg/a", "a", false),
        // The files keep their path in the container.
        ("shop_db", "/pg", "", false),
    ] {
        let refusal = check_deploy(&sim.state, &request(name, target, folder), true).err();
        let found = refusal.map(|why| why.to_string().contains("the earlier subpath"));
        assert_eq!(found, is_refused.then_some(true), "{name} {target} {folder}");
    }
}
