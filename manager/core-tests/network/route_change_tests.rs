//! A route that changes its port or its service leads to the old side until the new one is ready.

use std::collections::BTreeMap;
use std::time::Duration;

use manager_core::txn::{Action, Change, Changes, Txn};
use manager_core::{admit, assignments};
use model::access::{Rights, Role};
use model::assignment::{NeededPorts, ServiceAccess};
use model::object::{Availability, ContainerStatus, Object, Task};
use model::spec::{
    Maintenance, RestartCondition, Route, RouteAuth, RouteProtocol, RouteTls, SecretSpec, ServiceSpec,
    StackSpec, TaskPort, TaskTls,
};
use model::task_state::{DesiredState, TaskState};
use model::{NodeId, TaskId};

use crate::orchestrate::tests::{Sim, image, spec};

/// A service with two replicas, and a route for each port.
fn routed(name: &str, image: &str, ports: &[u16]) -> ServiceSpec {
    let route = |(n, port): (usize, &u16)| Route {
        host: format!("h{n}.test"),
        port: *port,
        ..Route::default()
    };
    let mut spec = spec(image, 2);
    (spec.name, spec.routes) = (name.into(), ports.iter().enumerate().map(route).collect());
    spec.update.progress_deadline = Duration::from_secs(20);
    spec
}

fn deploy(sim: &mut Sim, services: Vec<ServiceSpec>) {
    let stack = StackSpec {
        namespace: "s".into(),
        services,
        ..StackSpec::default()
    };
    let decision = admit::deploy_stack(&sim.state, stack, true, sim.now, &mut sim.ids);
    sim.admit(decision);
    sim.run(5);
}

/// The service to which a node without tasks sends the requests of the only route, and the number of its ready tasks.
fn answering(sim: &Sim) -> String {
    let services = assignments::for_node(&sim.state, NodeId(99)).services;
    let owner = services.values().find(|s| !s.access.routes.is_empty()).unwrap();
    let earlier = owner.access.handovers.first().and_then(|h| services.get(&h.from));
    let service = earlier.unwrap_or(owner);
    assert!(service.access.is_behind_proxy());
    format!("{} {}", service.name, service.backends.len())
}

fn access(sim: &Sim) -> ServiceAccess {
    assignments::endpoints(&sim.state, sim.web()).access
}

/// The tasks that get the requests of a route at another port than it has now, each with both ports.
fn moved_tasks(sim: &Sim) -> Vec<(TaskId, TaskPort, TaskPort)> {
    let (access, mut all) = (access(sim), Vec::new());
    for (task, moved) in &access.moved_ports {
        for (written, told) in sim.web().spec.routes.iter().zip(&access.routes) {
            let own = moved
                .get(&told.task_port())
                .filter(|own| **own != written.task_port());
            all.extend(own.map(|own| (*task, written.task_port(), own.clone())));
        }
    }
    all
}

fn moved(sim: &Sim) -> Vec<(u16, u16)> {
    Vec::from_iter(
        moved_tasks(sim)
            .iter()
            .map(|(_, now, own)| (now.number, own.number)),
    )
}

/// Lets all running tasks report these ports.
fn report(sim: &mut Sim, found: &[(u16, bool)]) {
    let found = BTreeMap::from_iter(
        found
            .iter()
            .map(|(port, is_open)| (TaskPort::plain(*port), *is_open)),
    );
    let mut txn = Txn::default();
    for task in sim.state.tasks().filter(|task| task.is_ready()) {
        let mut status = task.status.clone();
        status.container = Some(ContainerStatus {
            route_ports: Some(found.clone()),
            exposed_port: Some(8080),
            ..ContainerStatus::default()
        });
        txn.actions.push(Action::TaskStatus {
            node: task.node.unwrap(),
            task: task.id,
            status,
        });
    }
    sim.commit(txn);
}

#[test]
fn a_route_stays_with_its_old_tasks_until_the_new_service_is_ready() {
    for is_pruned in [true, false] {
        let mut sim = Sim::new(2);
        sim.follows_changes = true;
        deploy(&mut sim, vec![routed("s_a", "a", &[80])]);
        for (name, image, wanted) in [
            ("s_b", "unready", "s_a 2"),
            ("s_c", "unready", "s_a 2"),
            ("s_d", "a", "s_d 2"),
        ] {
            let mut services = vec![routed(name, image, &[81])];
            services.extend((!is_pruned).then(|| routed("s_a", "a", &[])));
            deploy(&mut sim, services);
            assert_eq!(answering(&sim), wanted, "{name}");
        }
        assert!(sim.state.removed_services().is_empty());
        sim.follows_changes = false;
        sim.run(60);
        assert!(sim.state.services().all(|s| s.route_handovers.is_empty()));
    }
}

#[test]
fn a_handover_outlasts_the_deadline_and_keeps_no_task_that_is_private_or_in_the_way() {
    type Row = (&'static str, fn(&mut ServiceSpec), &'static str);
    let rows: [Row; 4] = [
        (
            "maintenance",
            |s| {
                s.routes[0].rules.maintenance = Some(Maintenance {
                    page: String::new(),
                    except: Vec::new(),
                });
            },
            "s_b 0",
        ),
        ("a usual task", |_| {}, "s_a 2"),
        (
            "a private route",
            |s| s.routes[0].allow = vec!["10.0.0.0/8".parse().unwrap()],
            "s_b 0",
        ),
        ("ports of the host", |s| s.task.host_network = true, "s_b 0"),
    ];
    for (name, edit, wanted) in rows {
        let (mut sim, mut old) = (Sim::new(2), routed("s_a", "a", &[8080]));
        edit(&mut old);
        deploy(&mut sim, vec![old]);
        deploy(&mut sim, vec![routed("s_b", "unready", &[80])]);
        assert_eq!(answering(&sim), wanted, "{name}");
        sim.run(20);
        assert_eq!(answering(&sim), wanted, "{name}");
        deploy(&mut sim, vec![routed("s_b", "unready", &[])]);
        assert!(sim.state.removed_services().is_empty(), "{name}");
    }
}

#[test]
fn neither_a_handover_nor_a_moved_port_lets_new_clients_reach_the_old_side() {
    fn login(path: &str) -> RouteAuth {
        RouteAuth::Forward {
            url: format!("http://s_sso/{path}"),
            headers: Vec::new(),
        }
    }
    type Row = (&'static str, fn(&mut Vec<Route>), bool, bool);
    let rows: [Row; 5] = [
        ("the same guards", |_| {}, true, true),
        (
            "another login",
            |all| all[0].auth = Some(login("guests")),
            false,
            false,
        ),
        (
            "more clients",
            |all| all[0].allow = vec!["8.0.0.0/5".parse().unwrap()],
            false,
            false,
        ),
        (
            "no route for the closed path",
            |all| all.truncate(1),
            false,
            false,
        ),
        (
            "a new public route",
            |all| all.extend(routed("", "a", &[81, 81]).routes.pop()),
            true,
            false,
        ),
    ];
    for (name, edit, hands_over, moves_port) in rows {
        let stack = |service: &str, image: &str, port: u16| {
            let mut web = routed(service, image, &[port]);
            web.routes[0].auth = Some(login("staff"));
            web.routes[0].allow = vec!["10.0.0.0/8".parse().unwrap()];
            let mut closed = web.routes[0].clone();
            (closed.path, closed.auth) = ("/admin".into(), Some(login("admins")));
            web.routes.push(closed);
            if port != 80 {
                edit(&mut web.routes);
            }
            vec![web, routed("s_sso", "a", &[])]
        };
        for (next, wanted) in [("s_b", hands_over), ("s_a", moves_port)] {
            let mut sim = Sim::new(2);
            deploy(&mut sim, stack("s_a", "a", 80));
            deploy(&mut sim, stack(next, "unready", 81));
            let service = sim.state.services().find(|s| s.spec.name == next).unwrap();
            let access = assignments::endpoints(&sim.state, service).access;
            let port = access
                .routes
                .iter()
                .rfind(|route| route.path.is_empty())
                .unwrap()
                .task_port();
            let leads_back = access
                .moved_ports
                .values()
                .any(|moved| moved.get(&port) == Some(&TaskPort::plain(80)))
                || access.handovers.iter().any(|h| h.route.path.is_empty());
            assert_eq!(leads_back, wanted, "{name}, {next}");
            for handover in access.handovers.iter().filter(|h| h.route.path.is_empty()) {
                assert_eq!(
                    handover.applied_to(&access.routes[0]).auth,
                    Some(login("staff")),
                    "{name}"
                );
            }
        }
    }
}

#[test]
fn old_tasks_keep_all_their_ports_during_a_rollout() {
    let mut sim = Sim::new(2);
    sim.create(routed("web", "a", &[80, 81]));
    sim.update(|s| {
        image("b")(s);
        (s.update.canary, s.routes[0].port, s.routes[1].port) = (1, 90, 91);
    });
    sim.run(15);
    assert_eq!(moved(&sim), [(90, 80), (91, 81)]);
    let access = access(&sim);
    assert!(
        moved_tasks(&sim)
            .iter()
            .all(|(task, ..)| !access.canaries.contains(task))
    );
    assert_eq!(access.port_check.unwrap().needed, NeededPorts::All);
}

/// A route for each word such as `a/api:80+`: host, path and port, then `+` if it is private, or `-` if it strips its path.
fn routes(words: &str) -> Vec<Route> {
    let route = |word: &str| {
        let (name, port) = word.trim_end_matches(['+', '-']).split_once(':').unwrap();
        let (host, path) = name.split_at(1);
        Route {
            host: format!("{host}.test"),
            path: path.into(),
            port: port.parse().unwrap(),
            allow: Vec::from_iter(word.ends_with('+').then(|| "10.0.0.0/8".parse().unwrap())),
            strip_path: word.ends_with('-'),
            ..Route::default()
        }
    };
    words.split(' ').map(route).collect()
}

#[test]
fn each_route_reaches_old_tasks_only_where_they_have_got_its_requests() {
    // For each new route, the port of an old task; 0: the task gets none of its requests.
    for (name, before, after, wanted, warns) in [
        ("a merge at a new port", "a:80 b:81", "a:90 b:90", "80 81", false),
        ("a merge at an old port", "a:80 b:81", "a:80 b:80", "80 81", false),
        ("a split", "a:80 b:80", "a:80 b:81", "80 80", false),
        (
            "a merge with a private route",
            "a:80 b:81+ c:82",
            "a:81 b:81+ c:80",
            "80 81 82",
            false,
        ),
        (
            "a new host at a private port",
            "a:80+",
            "a:81+ b:80",
            "80 0",
            false,
        ),
        (
            "a new host beside an old one",
            "a:80",
            "b:80 a:80",
            "80 80",
            false,
        ),
        ("a renamed host", "a:80", "b:80", "80", false),
        ("a renamed host at a new port", "a:80", "b:81", "0", true),
        (
            "a path that joins its wider route",
            "a:80 a/api:81",
            "a:80",
            "80",
            true,
        ),
        ("a wider path", "a/api:80", "a:80", "80", false),
        (
            "a closed path goes with the port",
            "a:80 a/admin:80+",
            "a:81",
            "0",
            true,
        ),
        (
            "a new path beside a route that closes",
            "a:80",
            "a:80+ a/api:81",
            "80 0",
            true,
        ),
        (
            "a new path with a new port",
            "a:80",
            "a:80 a/api:81",
            "80 80",
            false,
        ),
        (
            "a new path with the same port",
            "a:80",
            "a:80 a/api:80-",
            "80 80",
            false,
        ),
        (
            "a new path that is stripped",
            "a:80",
            "a:80 a/api:81-",
            "80 0",
            true,
        ),
        (
            "a public path of a private site",
            "a:80+",
            "a:80+ a/api:80",
            "80 0",
            true,
        ),
        ("more clients at the same port", "a:80+", "a:80", "80", false),
        (
            "more clients at a new port",
            "a:80+ b:80",
            "a:81 b:81",
            "0 0",
            true,
        ),
    ] {
        let (mut sim, mut web) = (Sim::new(2), routed("web", "a", &[]));
        (web.update.canary, web.routes) = (1, routes(before));
        sim.create(web.clone());
        image("b")(&mut web);
        web.routes = routes(after);
        let decision = admit::update_service(&sim.state, "web", None, web, sim.now);
        let warnings = sim.admit(decision).warnings.concat();
        assert_eq!(warnings.contains("use two deploys"), warns, "{name}");
        sim.run(15);
        let (access, tasks) = (access(&sim), sim.live("web"));
        let ports_of = |is_canary: bool| {
            let task = tasks
                .iter()
                .find(|t| access.canaries.contains(&t.id) == is_canary)
                .unwrap()
                .id;
            let (moved, unfit) = (access.moved_ports.get(&task), access.unfit_ports.get(&task));
            let own = |port: TaskPort| match unfit {
                Some(unfit) if unfit.contains(&port) => 0,
                _ => moved.and_then(|moved| moved.get(&port)).unwrap_or(&port).number,
            };
            Vec::from_iter(
                access
                    .routes
                    .iter()
                    .map(|route| own(route.task_port()).to_string()),
            )
            .join(" ")
        };
        let written = Vec::from_iter(routes(after).iter().map(|route| route.port.to_string()));
        assert_eq!(
            (ports_of(false), ports_of(true)),
            (wanted.to_owned(), written.join(" ")),
            "{name}"
        );
    }
}

#[test]
fn a_host_that_becomes_a_redirect_hands_its_public_tasks_to_the_target() {
    for (before, wanted) in [("a:80", "s_a 2"), ("a:80 a/admin:80+", "s_b 0")] {
        let (mut sim, mut old, mut new) = (
            Sim::new(2),
            routed("s_a", "a", &[]),
            routed("s_b", "unready", &[]),
        );
        (old.routes, new.routes) = (routes(before), routes("a:0 b:81"));
        new.routes[0].redirect_to = "b.test".into();
        deploy(&mut sim, vec![old]);
        deploy(&mut sim, vec![new]);
        assert_eq!(answering(&sim), wanted, "{before}");
        let mut handovers = sim.state.services().flat_map(|s| s.open_handovers());
        assert!(handovers.all(|h| (h.route.host.as_str(), h.route.port) == ("b.test", 80)));
    }
}

#[test]
fn a_pool_keeps_its_port_unless_another_route_or_a_login_needs_it() {
    for (has_login, after, wanted) in [
        (false, "a:81 b:81", [true, true]),
        (false, "b:80 a:80", [false, true]),
        (true, "a:81 b:90", [false, true]),
    ] {
        let (mut sim, mut web) = (Sim::new(2), routed("web", "a", &[]));
        let before = if after == "a:81 b:81" {
            "a:80 b:80"
        } else {
            "a:80 b:90"
        };
        (web.update.canary, web.routes) = (1, routes(before));
        sim.create(web);
        let mut site = routed("site", "a", &[80]);
        site.routes[0].auth = has_login.then(|| RouteAuth::Forward {
            url: "http://web:81".into(),
            headers: Vec::new(),
        });
        sim.create(site);
        sim.update(|s| s.routes = routes(after));
        sim.run(15);
        let told = access(&sim).routes.into_iter().zip(routes(after));
        assert_eq!(
            Vec::from_iter(told.map(|(told, written)| told.port == written.port)),
            wanted,
            "{after}"
        );
    }
}

#[test]
fn only_a_new_way_to_the_tasks_is_a_rollout() {
    type Row = (&'static str, fn(&mut Vec<Route>), bool);
    let rows: [Row; 6] = [
        ("a port", |all| all[0].port = 81, true),
        ("a protocol", |all| all[0].protocol = RouteProtocol::Http2, true),
        ("TLS", |all| all[0].task_tls = Some(TaskTls::default()), true),
        (
            "allow",
            |all| all[0].allow = vec!["10.0.0.0/8".parse().unwrap()],
            false,
        ),
        (
            "a new route",
            |all| all.extend(routed("", "a", &[0, 81]).routes.pop()),
            false,
        ),
        (
            "a redirect",
            |all| (all[0].port, all[0].redirect_to) = (0, "b.test".into()),
            false,
        ),
    ];
    for (name, edit, rolls) in rows {
        let mut sim = Sim::new(2);
        sim.create(routed("web", "a", &[80]));
        let first = sim.live("web")[0].id;
        sim.update(|s| edit(&mut s.routes));
        sim.run(60);
        assert_eq!(
            sim.live("web").iter().all(|task| task.id != first),
            rolls,
            "{name}"
        );
        assert!(moved(&sim).is_empty() && !sim.web().is_between_specs(), "{name}");
    }
}

#[test]
fn old_tasks_keep_their_port_through_corrections_and_an_abort() {
    let (mut sim, mut web) = (Sim::new(2), routed("web", "a", &[80]));
    web.update.canary = 1;
    sim.create(web);
    // The last step returns to the image of the old tasks, but not to their port.
    for (tag, port) in [("a", 81), ("a", 82), ("b", 83), ("a", 83)] {
        sim.update(|s| {
            image(tag)(s);
            (s.task.force_update, s.routes[0].port) = (0, port);
        });
        sim.run(15);
        assert_eq!(moved(&sim), [(port, 80)], "{tag} {port}");
    }
    let old = moved_tasks(&sim)[0].0;
    let abort = admit::steer_rollout(&sim.state, "web", None, admit::Steer::Abort, sim.now);
    sim.admit(abort);
    assert_eq!(moved(&sim), [(80, 83)]);
    sim.run(60);
    assert!(moved(&sim).is_empty() && sim.live("web").iter().any(|task| task.id == old));
}

#[test]
fn the_earlier_port_or_a_default_that_is_written_out_replaces_no_task() {
    let (mut sim, mut web) = (Sim::new(2), routed("web", "a", &[0]));
    web.update.canary = 1;
    sim.create(web);
    report(&mut sim, &[(8080, true)]);
    sim.update(|s| s.routes[0].port = 8080);
    assert_eq!(sim.rollout(), None);
    sim.update(|s| s.routes[0].port = 81);
    sim.run(15);
    let old = moved_tasks(&sim)[0].0;
    sim.update(|s| (s.routes[0].port, s.update.canary) = (0, 0));
    sim.run(60);
    assert!(!sim.web().is_between_specs() && sim.live("web").iter().any(|task| task.id == old));
}

#[test]
fn a_port_that_no_live_task_has_does_not_make_an_abort_replace_them() {
    let (mut sim, mut web) = (Sim::new(2), routed("web", "a", &[81]));
    web.update.canary = 1;
    sim.create(web);
    sim.update(|s| s.routes.clear());
    sim.update(|s| s.routes = routed("web", "a", &[80]).routes);
    sim.update(image("b"));
    sim.run(15);
    let abort = admit::steer_rollout(&sim.state, "web", None, admit::Steer::Abort, sim.now);
    sim.admit(abort);
    assert_eq!(sim.web().spec.task.force_update, 0);
}

#[test]
fn an_abort_that_keeps_the_present_routes_restores_their_ports() {
    let mut sim = Sim::new(2);
    sim.create(routed("web", "a", &[80, 80]));
    sim.update(|s| {
        s.routes.truncate(1);
        (s.update.canary, s.routes[0].port) = (1, 81);
    });
    let mut other = routed("other", "a", &[80, 80]);
    other.routes.remove(0);
    sim.create(other);
    let abort = admit::steer_rollout(&sim.state, "web", None, admit::Steer::Abort, sim.now);
    sim.admit(abort);
    assert_eq!(
        Vec::from_iter(sim.web().spec.routes.iter().map(|route| route.port)),
        [80]
    );
}

#[test]
fn a_new_path_does_not_pass_the_login_that_its_wider_route_gets() {
    let (mut sim, mut web, mut sso) = (
        Sim::new(2),
        routed("s_web", "a", &[80]),
        routed("s_sso", "unready", &[81]),
    );
    deploy(&mut sim, vec![web.clone()]);
    web.routes[0].auth = Some(RouteAuth::Forward {
        url: "http://s_sso:81".into(),
        headers: Vec::new(),
    });
    sso.routes[0].path = "/oauth2".into();
    deploy(&mut sim, vec![web, sso]);
    assert!(sim.state.services().all(|s| s.route_handovers.is_empty()));
}

#[test]
fn a_broken_route_blocks_no_restart() {
    let needed = |sim: &Sim| access(sim).port_check.unwrap().needed;
    let mut sim = Sim::new(2);
    sim.create(routed("web", "a", &[80]));
    sim.update(|s| s.routes = routed("web", "a", &[80, 81]).routes);
    for (is_open, wanted) in [(false, NeededPorts::Nothing), (true, NeededPorts::All)] {
        report(&mut sim, &[(80, true), (81, is_open)]);
        assert_eq!(needed(&sim), wanted);
    }
}

#[test]
fn a_rollback_names_the_login_that_it_removes() {
    let mut sim = Sim::new(2);
    sim.create(routed("sso", "a", &[]));
    let mut web = routed("web", "a", &[80]);
    deploy(&mut sim, vec![web.clone()]);
    web.routes[0].auth = Some(RouteAuth::Forward {
        url: "http://sso".into(),
        headers: Vec::new(),
    });
    deploy(&mut sim, vec![web]);
    let back = admit::rollback_service(&sim.state, "web", None, None, sim.now);
    let wanted = "route h0.test asks for no login any more";
    assert_eq!(sim.admit(back).warnings, [wanted]);
    assert!(sim.web().update.as_ref().unwrap().message.contains(wanted));
}

#[test]
fn a_new_path_stays_with_the_wider_route_until_its_service_is_ready() {
    type Row = (&'static str, fn(&mut Route), &'static str, bool);
    let rows: [Row; 4] = [
        ("a service that starts", |_| {}, "unready", true),
        ("a ready service", |_| {}, "a", false),
        (
            "a private site",
            |r| r.allow = vec!["10.0.0.0/8".parse().unwrap()],
            "unready",
            false,
        ),
        ("another path", |r| r.path = "/ap".into(), "unready", false),
    ];
    for (name, edit, tag, stays) in rows {
        let (mut sim, mut web, mut api) = (
            Sim::new(2),
            routed("s_web", "a", &[80]),
            routed("s_api", tag, &[81]),
        );
        edit(&mut web.routes[0]);
        (api.routes[0].path, api.routes[0].strip_path) = ("/api".into(), true);
        deploy(&mut sim, vec![web.clone()]);
        deploy(&mut sim, vec![web, api]);
        let open = sim.state.services().find_map(|s| s.open_handovers().next());
        let way = open.map(|handover| {
            (
                handover.route.name(),
                handover.route.port,
                handover.route.strip_path,
            )
        });
        assert_eq!(
            way,
            stays.then(|| ("h0.test/api".to_owned(), 80, false)),
            "{name}"
        );
    }
}

#[test]
fn old_tasks_keep_their_protocol_during_a_rollout() {
    let mut sim = Sim::new(2);
    sim.create(routed("web", "a", &[80]));
    sim.update(|s| {
        image("b")(s);
        (s.update.canary, s.routes[0].protocol) = (1, RouteProtocol::Http2);
    });
    sim.run(15);
    let own = moved_tasks(&sim).into_iter().map(|(.., own)| own);
    assert_eq!(Vec::from_iter(own), [TaskPort::plain(80)]);
}

#[test]
fn a_login_server_needs_its_port_but_a_wrong_url_blocks_no_restart() {
    for own_ports in [&[][..], &[80]] {
        let mut sim = Sim::new(2);
        sim.create(routed("web", "a", own_ports));
        let mut site = routed("site", "a", &[80]);
        site.routes[0].host = "site.test".into();
        site.routes[0].auth = Some(RouteAuth::Forward {
            url: "http://web:90".into(),
            headers: Vec::new(),
        });
        sim.create(site);
        assert_eq!(Vec::from_iter(access(&sim).login_ports), [TaskPort::plain(90)]);
        for is_open in [true, false] {
            report(&mut sim, &[(90, is_open)]);
            assert_eq!(access(&sim).awaits_login_port, is_open);
        }
        sim.update(image("b"));
        assert!(access(&sim).awaits_login_port && access(&sim).port_check.is_some());
    }
}

#[test]
fn the_whole_earlier_login_stays_until_the_new_port_is_open() {
    let login = |port: u16, headers: &[String]| RouteAuth::Forward {
        url: format!("http://sso:{port}/{port}"),
        headers: headers.to_vec(),
    };
    for is_named in [true, false] {
        let set = |spec: &mut ServiceSpec, mut auth: RouteAuth| {
            if is_named {
                spec.logins.insert("staff".into(), auth);
                auth = RouteAuth::Named { name: "staff".into() };
            }
            spec.routes[0].auth = Some(auth);
        };
        let (mut sim, mut web) = (Sim::new(2), routed("web", "a", &[80]));
        set(&mut web, login(90, &[]));
        sim.create(routed("sso", "a", &[]));
        sim.create(web);
        report(&mut sim, &[(90, true)]);
        let header = ["x-role".to_owned()];
        for (port, headers, is_open, served, has_failed) in [
            (91, &[][..], false, 90, true),
            (92, &header[..], false, 90, true),
            (93, &[][..], false, 90, true),
            (93, &[][..], true, 93, false),
            (93, &[][..], false, 93, false),
        ] {
            sim.update(|s| set(s, login(port, headers)));
            report(&mut sim, &[(90, true), (port, is_open)]);
            sim.run(1);
            assert_eq!(access(&sim).routes[0].auth, Some(login(served, headers)));
            assert_eq!(sim.web().login_moves.iter().any(|m| m.has_failed), has_failed);
        }
    }
}

#[test]
fn a_login_stays_with_its_service_until_the_next_one_is_ready() {
    let mut sim = Sim::new(2);
    for (login, next, wanted) in [
        ("s_old", "unready", "s_old"),
        ("s_new", "unready", "s_old"),
        ("s_new", "a", "s_new"),
    ] {
        let mut web = routed("s_web", "a", &[80]);
        web.routes[0].auth = Some(RouteAuth::Forward {
            url: format!("http://{login}:90"),
            headers: Vec::new(),
        });
        deploy(
            &mut sim,
            vec![web, routed("s_old", "a", &[]), routed("s_new", next, &[])],
        );
        sim.run(30);
        report(&mut sim, &[(90, true)]);
        sim.run(1);
        let web = sim.state.services().find(|s| s.spec.has_routes()).unwrap();
        let routes = assignments::endpoints(&sim.state, web).access.routes;
        assert_eq!(routes[0].login().unwrap().service, wanted, "{login} {next}");
    }
}

#[test]
fn a_removed_login_service_answers_until_its_successor_is_ready_if_both_may_run() {
    for (has_host_network, next, wanted) in [
        (false, "unready", "s_old 2"),
        (false, "a", "s_new 2"),
        (true, "unready", "s_new 0"),
    ] {
        let mut sim = Sim::new(2);
        for (name, image) in [("s_old", "a"), ("s_new", next)] {
            let (mut web, mut login) = (routed("s_web", "a", &[80]), routed(name, image, &[]));
            login.task.host_network = has_host_network;
            web.routes[0].auth = Some(RouteAuth::Forward {
                url: format!("http://{name}:90"),
                headers: Vec::new(),
            });
            deploy(&mut sim, vec![web, login]);
            report(&mut sim, &[(90, true)]);
            sim.run(5);
        }
        let services = assignments::for_node(&sim.state, NodeId(99)).services;
        let route = services.values().find_map(|s| s.access.routes.first()).unwrap();
        let asked = services
            .values()
            .find(|s| s.name == route.login().unwrap().service)
            .unwrap();
        assert!(asked.access.serves_other_routes, "{wanted}");
        assert_eq!(format!("{} {}", asked.name, asked.backends.len()), wanted);
        assert_eq!(
            sim.state.removed_services().is_empty(),
            wanted != "s_old 2",
            "{wanted}"
        );
    }
}

#[test]
fn the_proxies_reach_an_earlier_login_server_for_a_minute_after_the_switch() {
    let is_reached = |sim: &Sim| {
        let services = assignments::for_node(&sim.state, NodeId(99)).services;
        services
            .values()
            .any(|s| s.name == "s_old" && s.access.serves_other_routes)
    };
    // The second time, the new port is open already.
    for asked in [&["s_old", "s_new"][..], &["s_new", "s_old", "s_new"]] {
        let mut sim = Sim::new(2);
        for name in asked {
            let mut web = routed("s_web", "a", &[80]);
            web.routes[0].auth = Some(RouteAuth::Forward {
                url: format!("http://{name}:90"),
                headers: Vec::new(),
            });
            deploy(
                &mut sim,
                vec![web, routed("s_old", "a", &[]), routed("s_new", "a", &[])],
            );
            report(&mut sim, &[(90, true)]);
            sim.run(5);
        }
        assert!(
            sim.state.with_login_moves().next().is_none() && is_reached(&sim),
            "{asked:?}"
        );
        sim.run(65);
        assert!(!is_reached(&sim), "{asked:?}");
    }
}

#[test]
fn a_login_that_a_job_defines_moves_too() {
    let mut sim = Sim::new(2);
    for name in ["s_new", "s_old", "s_new"] {
        let (mut web, mut job) = (routed("s_web", "a", &[80]), routed("s_job", "a", &[]));
        (job.mode, job.task.restart.condition) =
            (model::spec::ServiceMode::GlobalJob, RestartCondition::None);
        (job.update, job.rollback) = Default::default();
        let (url, headers) = (format!("http://{name}:90"), Vec::new());
        job.logins
            .insert("staff".into(), RouteAuth::Forward { url, headers });
        web.routes[0].auth = Some(RouteAuth::Named { name: "staff".into() });
        deploy(
            &mut sim,
            vec![web, job, routed("s_old", "a", &[]), routed("s_new", "a", &[])],
        );
        report(&mut sim, &[(90, true)]);
        sim.run(5);
        assert!(sim.state.with_login_moves().next().is_none(), "{name}");
    }
    sim.run(65);
    assert!(
        sim.state
            .services()
            .all(|service| service.route_handovers.is_empty())
    );
}

#[test]
fn a_renamed_service_keeps_its_named_login_until_it_is_ready() {
    let mut sim = Sim::new(2);
    for (name, image, wanted) in [
        ("s_a", "a", "s_a"),
        ("s_b", "unready", "s_a"),
        ("s_c", "unready", "s_a"),
        ("s_d", "a", "s_d"),
    ] {
        let (mut web, mut login) = (routed("s_web", "a", &[80]), routed(name, image, &[]));
        let (url, headers) = (format!("http://{name}:90"), Vec::new());
        login
            .logins
            .insert("staff".into(), RouteAuth::Forward { url, headers });
        web.routes[0].auth = Some(RouteAuth::Named { name: "staff".into() });
        deploy(&mut sim, vec![web, login]);
        report(&mut sim, &[(90, true)]);
        sim.run(5);
        let services = assignments::for_node(&sim.state, NodeId(99)).services;
        let route = services.values().find_map(|s| s.access.routes.first()).unwrap();
        assert_eq!(route.login().unwrap().service, wanted, "{name}");
        assert!(
            services
                .values()
                .any(|s| s.name == wanted && s.backends.len() == 2),
            "{name}"
        );
    }
    assert!(sim.state.removed_services().is_empty());
}

#[test]
fn the_removal_of_a_service_names_the_routes_that_ask_it() {
    let (mut sim, mut web) = (Sim::new(1), routed("web", "a", &[80]));
    sim.create(routed("pages", "a", &[]));
    web.routes[0].rules.error_pages = vec![model::spec::ErrorPage {
        statuses: std::iter::once(401..=401).collect(),
        source: model::spec::PageSource::Url("http://pages/sign_in".into()),
    }];
    sim.create(web);
    let removal = admit::remove_services(&sim.state, &["pages".into()]);
    assert!(
        sim.admit(removal)
            .warnings
            .concat()
            .contains("ask service pages for an error page")
    );
}

#[test]
fn a_handover_finds_the_port_from_before_a_failed_change() {
    let mut sim = Sim::new(2);
    for (name, tag, port) in [("s_a", "a", 80), ("s_a", "unready", 81), ("s_b", "unready", 81)] {
        deploy(&mut sim, vec![routed(name, tag, &[port])]);
    }
    assert_eq!(
        sim.state.services().next().unwrap().route_handovers[0].route.port,
        80
    );
}

#[test]
fn nodes_learn_the_name_that_a_route_for_any_host_must_not_get() {
    let (mut sim, mut web) = (Sim::new(1), routed("web", "a", &[80]));
    (web.routes[0].host, web.routes[0].tls) = ("*".into(), model::spec::RouteTls::Off);
    sim.create(web);
    let opened = manager_core::access::update_api(&sim.state, Some("api.test"), None);
    sim.admit(opened);
    let ingress = assignments::for_node(&sim.state, NodeId(1)).ingress.unwrap();
    assert_eq!(ingress.api_host, "api.test");
}

#[test]
fn the_only_task_of_a_route_outlives_a_bad_successor_if_two_may_run() {
    type Row = (&'static str, fn(&mut ServiceSpec), usize);
    let rows: [Row; 4] = [
        ("no order", |_| {}, 1),
        ("stop-first", |s| s.update.is_stop_first_explicit = true, 0),
        ("ports of the host", |s| s.task.host_network = true, 0),
        ("no route", |s| s.routes.clear(), 0),
    ];
    for (name, edit, wanted) in rows {
        let (mut sim, mut web) = (Sim::new(1), routed("web", "a", &[8080]));
        web.mode = model::spec::ServiceMode::Replicated { replicas: 1 };
        edit(&mut web);
        sim.create(web);
        sim.update(image("unready"));
        sim.run(30);
        assert_eq!(sim.running().len(), wanted, "{name}");
        let message = &sim.web().update.as_ref().unwrap().message;
        let is_down = wanted == 0 && sim.web().spec.has_routes();
        assert_eq!(
            message.contains("rswarm service rollback web"),
            is_down,
            "{name}: {message}"
        );
    }
}

#[test]
fn only_a_change_that_proxies_see_wakes_all_nodes() {
    for ports in [&[80][..], &[]] {
        let mut sim = Sim::new(1);
        sim.create(routed("web", "a", ports));
        let wakes_all = |after: Object| {
            let key = after.key();
            let items = vec![Change {
                key,
                before: sim.state.object(key),
                after: Some(after),
            }];
            assignments::affected(&sim.state, &Changes { index: 1, items }).everyone
        };
        let waiting = Task {
            service: sim.web().id,
            desired: DesiredState::Ready,
            ..Task::default()
        };
        assert_eq!(wakes_all(Object::Task(waiting.into())), !ports.is_empty());
        let mut node = (**sim.state.node(NodeId(1)).unwrap()).clone();
        node.spec.labels.insert("rack".into(), "1".into());
        assert!(!wakes_all(Object::Node(node.into())));
    }
}

#[test]
fn a_handover_needs_the_same_users_under_any_name() {
    let mut sim = Sim::new(2);
    for (name, image, user, wanted) in [
        ("s_a", "a", "ann", "s_a 2"),
        ("s_b", "unready", "ann", "s_a 2"),
        ("s_c", "unready", "bob", "s_c 0"),
    ] {
        let mut web = routed(name, image, &[80]);
        web.routes[0].auth = Some(RouteAuth::Basic { secret: name.into() });
        let users = SecretSpec {
            name: name.into(),
            data: format!("{user}:$2y$05${}", ".".repeat(53)).into_bytes(),
            ..SecretSpec::default()
        };
        let stack = StackSpec {
            namespace: "s".into(),
            services: vec![web],
            secrets: vec![users],
            ..StackSpec::default()
        };
        let decision = admit::deploy_stack(&sim.state, stack, true, sim.now, &mut sim.ids);
        sim.admit(decision);
        sim.run(5);
        assert_eq!(answering(&sim), wanted);
    }
}

#[test]
fn a_pruned_service_replaces_its_tasks_while_it_answers_a_route() {
    for (condition, wanted) in [
        (RestartCondition::Any, "s_a 2"),
        (RestartCondition::None, "s_a 1"),
    ] {
        let (mut sim, mut old) = (Sim::new(2), routed("s_a", "a", &[80]));
        old.task.restart.condition = condition;
        deploy(&mut sim, vec![old]);
        deploy(&mut sim, vec![routed("s_b", "unready", &[80])]);
        sim.node_spec(1, |spec| spec.availability = Availability::Drain);
        sim.run(5);
        assert_eq!(answering(&sim), "s_a 2");
        let task = sim.state.tasks().find(|task| task.is_ready()).unwrap();
        let (node, task, mut status) = (task.node.unwrap(), task.id, task.status.clone());
        (status.state, status.at) = (TaskState::Failed, sim.now);
        sim.commit(Txn {
            expect: Vec::new(),
            actions: vec![Action::TaskStatus { node, task, status }],
        });
        sim.run(10);
        assert_eq!(answering(&sim), wanted);
        deploy(&mut sim, vec![routed("s_c", "a", &[80])]);
        assert!(sim.state.removed_services().is_empty());
    }
}

fn pass_through(spec: &mut ServiceSpec) {
    (spec.routes[0].protocol, spec.routes[0].tls) = (RouteProtocol::Tcp, RouteTls::Passthrough);
}

#[test]
fn a_host_keeps_its_kind_until_half_of_the_tasks_serve_the_new_one() {
    let (mut sim, old) = (Sim::new(2), routed("web", "a", &[80]));
    sim.create(old.clone());
    sim.update(|s| {
        image("b")(s);
        pass_through(s);
        s.update.canary = 1;
    });
    sim.run(15);
    let during = access(&sim);
    let kept = &during.handovers[0].route;
    assert_eq!(
        Route {
            port: 80,
            ..kept.clone()
        },
        old.routes[0]
    );
    assert_eq!(during.unfit_ports.len(), 2);
    for (task, ports) in &during.unfit_ports {
        assert_eq!(ports.contains(&kept.task_port()), during.canaries.contains(task));
    }
    let promote = admit::steer_rollout(&sim.state, "web", None, admit::Steer::Promote, sim.now);
    sim.admit(promote);
    sim.run(1);
    assert!(access(&sim).handovers.is_empty());
}

#[test]
fn a_route_of_an_earlier_kind_is_never_more_open_than_the_new_one() {
    type Row = (&'static str, fn(&mut Route), bool);
    let rows: [Row; 4] = [
        ("no guard", |_| {}, true),
        (
            "fewer clients",
            |r| r.allow = vec!["10.0.0.0/8".parse().unwrap()],
            false,
        ),
        ("one path", |r| r.path = "/api".into(), false),
        (
            "a login",
            |r| {
                r.auth = Some(RouteAuth::Forward {
                    url: "http://s_sso".into(),
                    headers: Vec::new(),
                })
            },
            false,
        ),
    ];
    for (name, edit, is_kept) in rows {
        for next in ["s_a", "s_b"] {
            let (mut sim, mut old, mut new) = (
                Sim::new(2),
                routed("s_a", "a", &[443]),
                routed(next, "unready", &[80]),
            );
            pass_through(&mut old);
            edit(&mut new.routes[0]);
            let wanted = (is_kept && next == "s_a").then_some(443);
            deploy(&mut sim, vec![old]);
            deploy(&mut sim, vec![new, routed("s_sso", "a", &[])]);
            let kept = sim.state.services().find_map(|s| s.kept_routes().next());
            assert_eq!(kept.map(|r| r.port), wanted, "{name}, {next}");
        }
    }
}

fn stack_of(name: &str, service: ServiceSpec) -> StackSpec {
    StackSpec {
        namespace: name.into(),
        services: vec![service],
        ..StackSpec::default()
    }
}

#[test]
fn files_drop_only_their_own_guards() {
    let close = |s: &mut ServiceSpec| s.routes[0].allow = vec!["10.0.0.0/8".parse().unwrap()];
    for is_manual in [true, false] {
        let (mut sim, open) = (Sim::new(2), routed("web", "a", &[80]));
        let mut closed = open.clone();
        close(&mut closed);
        deploy(&mut sim, vec![open.clone()]);
        if is_manual {
            sim.update(close);
        } else {
            deploy(&mut sim, vec![closed.clone()]);
        }
        let (mut narrow, mut elsewhere) = (open.clone(), open.clone());
        narrow.routes[0].path = "/api".into();
        elsewhere.routes[0].host = "new.test".into();
        let mut taker = stack_of("t", routed("t_web", "a", &[80]));
        taker.takes_routes = true;
        let taken = admit::deploy_stack(&sim.state, taker, true, sim.now, &mut sim.ids);
        assert_eq!(taken.is_err(), is_manual);
        for (next, is_refused) in [
            (open, is_manual),
            (narrow, is_manual),
            (elsewhere, is_manual),
            (routed("s_renamed", "a", &[80]), is_manual),
            (routed("web", "a", &[]), false),
            (closed, false),
        ] {
            let answer = admit::deploy_stack(&sim.state, stack_of("s", next), true, sim.now, &mut sim.ids);
            assert_eq!(answer.is_err(), is_refused);
        }
        for (named, is_kept) in [("h0.test", false), ("other.test", is_manual)] {
            let options = admit::RollbackOptions {
                opens_routes: vec![named.into()],
                ..admit::RollbackOptions::default()
            };
            let first = Some(model::object::StackPoint::Revision(1));
            let back = admit::rollback_with(&sim.state, "s", first, &options, sim.now, &mut sim.ids);
            let opens = back.unwrap().txn.actions.iter().any(
                |action| matches!(action, Action::Put(Object::Service(s)) if s.spec.routes[0].allow.is_empty()),
            );
            assert_eq!(opens, !is_kept, "{named}");
        }
    }
}

#[test]
fn only_files_that_are_out_of_date_are_refused() {
    // `a1` is the host a with the list 1, and `a0` has no list. `=` marks a command, and `!` files that are refused.
    let route = |word: &str| {
        let (host, list) = word.split_at(1);
        let mut route = routes(&format!("{host}:80")).remove(0);
        route.allow = Vec::from_iter((list != "0").then(|| format!("10.{list}.0.0/16").parse().unwrap()));
        route
    };
    for steps in [
        "a1 =a2 !a1 !b1 a3 !a0",
        "a1 =a2 =a3 !a1 a3 a1",
        "a1 =a0 =a2 !a1",
        "a1 =a2 =a1 a1",
        "a1 =a2 a2,b0 back !a1",
        "a0 =a1 a1 b1 b1,c0 !b0 !a0,b1",
    ] {
        let mut sim = Sim::new(2);
        for step in steps.split(' ') {
            if step == "back" {
                let back = admit::rollback_stack(&sim.state, "s", None, sim.now, &mut sim.ids);
                sim.admit(back);
                continue;
            }
            let mut web = routed("web", "a", &[]);
            web.routes = step
                .trim_start_matches(['=', '!'])
                .split(',')
                .map(route)
                .collect();
            if step.starts_with('=') {
                sim.update(|s| s.routes.clone_from(&web.routes));
            } else if step.starts_with('!') {
                let answer = admit::deploy_stack(&sim.state, stack_of("s", web), true, sim.now, &mut sim.ids);
                assert!(answer.is_err(), "{step} of {steps}");
            } else {
                deploy(&mut sim, vec![web]);
            }
        }
    }
}

#[test]
fn a_login_of_a_command_outlasts_a_bad_release_and_the_removal_of_its_stack() {
    let login = |name: &str| Some(RouteAuth::Basic { secret: name.into() });
    let files = |tag: &str, secret: &str| {
        let mut web = routed("web", tag, &[80]);
        web.routes[0].auth = login(secret);
        stack_of("s", web)
    };
    let mut sim = Sim::new(2);
    for tag in ["a", "b"] {
        let mut stack = files(tag, "s_old");
        stack.secrets = Vec::from(["s_old", "s_new"].map(|name| SecretSpec {
            name: name.into(),
            data: format!("{name}:$2y$05${}", ".".repeat(53)).into_bytes(),
            ..SecretSpec::default()
        }));
        let decision = admit::deploy_stack(&sim.state, stack, true, sim.now, &mut sim.ids);
        sim.admit(decision);
        sim.run(60);
    }
    sim.update(|s| s.routes[0].auth = login("s_new"));
    assert!(admit::rollback_service(&sim.state, "web", None, None, sim.now).is_err());
    let back = admit::rollback_stack(&sim.state, "s", None, sim.now, &mut sim.ids);
    sim.admit(back);
    sim.run(60);
    let mut written = files("a", "s_new");
    assert!(sim.web().spec.task.images().eq(written.services[0].task.images()));
    assert_eq!(sim.web().spec.routes[0].auth, login("s_new"));
    let down = admit::remove_stacks(&sim.state, &["s".into()]);
    sim.admit(down);
    for (secret, returns) in [("s_old", false), ("s_new", true)] {
        written.external_secrets = vec!["s_new".into(), secret.into()];
        let answer = admit::deploy_stack(&sim.state, written.clone(), true, sim.now, &mut sim.ids);
        assert_eq!(answer.is_ok(), returns, "{secret}");
    }
}

#[test]
fn a_guard_is_recorded_until_somebody_removes_it_by_name() {
    let with = |words: &str| ServiceSpec {
        routes: routes(words),
        ..routed("web", "a", &[])
    };
    for (steps, is_refused) in [
        ("other", true),
        ("unrouted", true),
        ("written", true),
        ("written back", true),
        ("down", true),
        ("down back", true),
        ("down week", true),
        ("command down", false),
        ("flag written", false),
    ] {
        let (mut sim, open) = (Sim::new(2), stack_of("s", with("a:80")));
        deploy(&mut sim, open.services.clone());
        sim.update(|s| s.routes = routes("a:80+"));
        for step in steps.split(' ') {
            let mut files = open.clone();
            match step {
                "other" => files.services = vec![routed("s_other", "a", &[])],
                "unrouted" => files.services[0].routes.clear(),
                "written" => files.services = vec![with("a:80+ b:80")],
                "flag" => files.opens_routes = vec!["a.test".into()],
                "command" => {
                    sim.update(|s| s.routes = routes("a:80"));
                    continue;
                }
                "week" => {
                    let mut scratch = manager_core::state::Scratch::new(&sim.state);
                    let later = sim.now + model::object::REMOVED_STACK_AGE;
                    assert_eq!(manager_core::stacks::forget_unneeded(&mut scratch, later), None);
                    sim.commit(scratch.into_txn());
                    continue;
                }
                _ => {}
            }
            let decision = match step {
                "down" => admit::remove_stacks(&sim.state, &["s".into()]),
                "back" => admit::rollback_stack(&sim.state, "s", None, sim.now, &mut sim.ids),
                _ => admit::deploy_stack(&sim.state, files, false, sim.now, &mut sim.ids),
            };
            sim.admit(decision);
            sim.run(5);
        }
        let answer = admit::deploy_stack(&sim.state, open, false, sim.now, &mut sim.ids);
        assert_eq!(answer.is_err(), is_refused, "{steps}");
    }
}

#[test]
fn the_labels_of_a_service_that_is_created_anew_open_no_guarded_route() {
    for (guarded, host, is_refused) in [
        ("a:80+", "a.test", true),
        ("a:80 a/admin:80+", "a.test", true),
        ("a:80+", "b.test", false),
    ] {
        let (mut sim, mut web) = (Sim::new(2), routed("web", "a", &[]));
        web.routes = routes("a:80");
        deploy(&mut sim, vec![web.clone()]);
        sim.update(|s| s.routes = routes(guarded));
        sim.admit(admit::remove_services(&sim.state, &["web".into()]));
        sim.run(5);
        web.routes.clear();
        for (key, value) in [
            (model::spec::STACK_LABEL, "s"),
            (model::spec::ROUTE_HOST_LABEL, host),
            (model::spec::ROUTE_PORT_LABEL, "80"),
        ] {
            web.labels.insert(key.into(), value.into());
        }
        let refusal = admit::create_service(&sim.state, web, sim.now, &mut sim.ids).err();
        let said = refusal.map(|why| why.to_string()).unwrap_or_default();
        assert_eq!(said.contains("a command has given"), is_refused, "{said}");
    }
}

#[test]
fn the_rollback_of_a_service_keeps_recorded_guards() {
    for (closed, wanted) in [("a:80+ b:80+", "a:80+"), ("a:80 a/admin:80+", "a:80 a/admin:80+")] {
        for is_automatic in [true, false] {
            let (mut sim, mut web) = (Sim::new(2), routed("web", "a", &[]));
            web.routes = routes("a:80");
            web.update.failure_action = model::spec::FailureAction::Rollback;
            deploy(&mut sim, vec![web]);
            let task = sim.web().spec.task.clone();
            sim.update(image("unready"));
            sim.update(|s| s.routes = routes(closed));
            if !is_automatic {
                let back = admit::rollback_service(&sim.state, "web", None, None, sim.now);
                let (txn, operator) = (&back.as_ref().unwrap().txn, Rights::everywhere(Role::Operate));
                manager_core::access::check_write(&sim.state, txn, &operator, Role::Operate).unwrap();
                assert!(
                    sim.admit(back)
                        .warnings
                        .concat()
                        .contains("`allow` of route a.test")
                );
            }
            sim.run(60);
            assert!(sim.web().spec.task.images().eq(task.images()), "{closed}");
            assert_eq!(sim.web().spec.routes, routes(wanted));
        }
    }
}

#[test]
fn a_rollback_outside_of_stacks_restores_no_replaced_guard() {
    let (mut sim, mut web) = (Sim::new(2), routed("web", "a", &[]));
    web.routes = routes("a:80+");
    sim.create(web);
    let narrow = vec!["10.1.0.0/16".parse().unwrap()];
    sim.update(|s| s.routes[0].allow.clone_from(&narrow));
    sim.update(image("b"));
    let back = admit::rollback_service(&sim.state, "web", None, Some(1), sim.now);
    assert!(
        sim.admit(back)
            .warnings
            .concat()
            .contains("`allow` of route a.test")
    );
    assert_eq!(
        (
            sim.web().spec.task.container.image.as_str(),
            &sim.web().spec.routes[0].allow
        ),
        ("a", &narrow)
    );
}

#[test]
fn a_path_below_another_stack_waits_for_a_task_and_keeps_none_of_that_stack() {
    for (tag, waits) in [("unready", true), ("a", false)] {
        let (mut sim, mut api) = (Sim::new(2), routed("t_api", tag, &[81]));
        deploy(&mut sim, vec![routed("s_web", "a", &[80])]);
        api.routes[0].path = "/api".into();
        let decision = admit::deploy_stack(&sim.state, stack_of("t", api), true, sim.now, &mut sim.ids);
        sim.admit(decision);
        sim.run(5);
        let open = sim.state.services().find_map(|s| s.open_handovers().next());
        assert_eq!(open.map(|handover| handover.is_withheld), waits.then_some(true));
        assert!(
            sim.state
                .services()
                .all(|s| s.earlier_services().next().is_none())
        );
    }
}
