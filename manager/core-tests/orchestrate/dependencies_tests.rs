//! Services that depend on each other: at their start, in rollouts, and at their stop or removal.

use std::collections::BTreeSet;
use std::time::Duration;

use DependencyCondition::{Completed, Healthy, Started};
use manager_core::admit::{self, Switch};
use manager_core::network::routes::service_named as named;
use manager_core::nodes::node_health::UnregisteredNodes;
use manager_core::orchestrate::dependencies::{rollout_waits, task_waits};
use manager_core::orchestrate::shortfall;
use manager_core::plan::{Dirty, plan};
use manager_core::txn::{Action, Entry, Txn};
use model::object::{CheckStanding, Task, UpdateState};
use model::spec::{
    DEPENDENCIES_MAX, Dependency, DependencyCondition, RestartCondition, ServiceMode, ServiceSpec, StackSpec,
    UpdateOrder,
};
use model::task_state::{DesiredState, TaskState};

use crate::orchestrate::tests::{Sim, image, spec};

fn named_as(name: &str, spec: ServiceSpec) -> ServiceSpec {
    ServiceSpec {
        name: name.into(),
        ..spec
    }
}

fn job(image: &str) -> ServiceSpec {
    let mut spec = named_as("db", spec(image, 1));
    spec.mode = ServiceMode::ReplicatedJob {
        completions: 1,
        max_concurrent: 0,
    };
    spec.task.restart.condition = RestartCondition::None;
    spec
}

fn on(service: &str, condition: DependencyCondition) -> Dependency {
    Dependency {
        service: service.into(),
        condition,
        optional: false,
        restart: false,
    }
}

fn needs(dependencies: &[Dependency], mut spec: ServiceSpec) -> ServiceSpec {
    spec.task.depends_on = dependencies.to_vec();
    spec
}

fn add(sim: &mut Sim, spec: ServiceSpec) {
    let made = admit::create_service(&sim.state, spec, sim.now, &mut sim.ids);
    sim.admit(made);
}

fn deploy(sim: &mut Sim, services: Vec<ServiceSpec>) -> Result<(), String> {
    let stack = StackSpec {
        namespace: "st".into(),
        services,
        ..StackSpec::default()
    };
    let made = admit::deploy_stack(&sim.state, stack, false, sim.now, &mut sim.ids);
    let made = made.map_err(|refusal| refusal.to_string())?;
    sim.commit(made.txn);
    Ok(())
}

fn change(sim: &mut Sim, name: &str, change: impl FnOnce(&mut ServiceSpec)) -> Result<(), String> {
    let service = named(&sim.state, name).expect("there");
    let mut spec = (*service.spec).clone();
    change(&mut spec);
    let made = admit::update_service(&sim.state, name, None, spec, sim.now);
    let made = made.map_err(|refusal| refusal.to_string())?;
    sim.commit(made.txn);
    Ok(())
}

fn remove(sim: &mut Sim, names: &[&str]) {
    let names: Vec<String> = names.iter().map(|n| (*n).to_owned()).collect();
    let made = admit::remove_services(&sim.state, &names);
    sim.admit(made);
}

fn states(sim: &Sim, name: &str) -> Vec<TaskState> {
    sim.tasks(name).iter().map(|t| t.status.state).collect()
}

fn why(sim: &Sim, name: &str) -> Option<String> {
    let service = named(&sim.state, name).expect("there");
    let mut tasks = sim.tasks(name).into_iter();
    rollout_waits(&sim.state, service).or_else(|| tasks.find_map(|t| task_waits(&sim.state, t)))
}

#[test]
fn each_condition_says_why_it_does_not_hold() {
    let db = |image: &str, replicas| named_as("db", spec(image, replicas));
    let once = |image: &str| {
        let mut once = db(image, 2);
        once.task.restart.condition = RestartCondition::OnFailure;
        once
    };
    let global = || ServiceSpec {
        mode: ServiceMode::Global,
        ..db("a", 0)
    };
    type Row = (
        &'static str,
        ServiceSpec,
        DependencyCondition,
        Option<&'static str>,
    );
    let rows: Vec<Row> = vec![
        ("runs", db("a", 2), Started, None),
        (
            "is not ready yet",
            db("unready", 2),
            Started,
            Some("no task runs"),
        ),
        (
            "has none",
            db("a", 0),
            Started,
            Some("the service has no replicas"),
        ),
        (
            "has none to be ready",
            db("a", 0),
            Healthy,
            Some("the service has no replicas"),
        ),
        ("all are ready", db("a", 2), Healthy, None),
        ("none is ready", db("unready", 2), Healthy, Some("0 of 2 ready")),
        ("one on each node", global(), Healthy, None),
        ("ended well", once("exit"), Completed, None),
        ("ended well, so it was started", once("exit"), Started, None),
        ("goes on", once("a"), Completed, Some("0 of 2 completed")),
        ("a job is done", job("exit"), Completed, None),
        ("a job was started", job("exit"), Started, None),
        ("a job goes on", job("a"), Completed, Some("0 of 1 completed")),
        (
            "a job failed",
            job("crash"),
            Completed,
            Some("the last run failed in 1 slots"),
        ),
    ];
    for (name, db, condition, want) in rows {
        let mut sim = Sim::new(2);
        add(&mut sim, db);
        add(&mut sim, needs(&[on("db", condition)], spec("a", 2)));
        sim.run(10);
        let want = want.map(|w| format!("waits for db: {}, {w}", condition.as_str()));
        assert_eq!(why(&sim, "web"), want, "{name}");
        let state = if want.is_some() {
            TaskState::Ready
        } else {
            TaskState::Running
        };
        assert_eq!(
            states(&sim, "web"),
            [state; 2],
            "{name}: prepared, and let run when it holds"
        );
    }
}

#[test]
fn dependencies_that_can_never_be_satisfied_are_refused() {
    let optional = |service: &str| Dependency {
        optional: true,
        ..on(service, Started)
    };
    let many = |n: usize| -> Vec<Dependency> { (0..n).map(|n| optional(&format!("s{n}"))).collect() };
    for (name, dependencies, problem) in [
        (
            "is not there",
            vec![on("nobody", Started)],
            Some("there is no such service"),
        ),
        ("need not be there", vec![optional("nobody")], None),
        ("itself", vec![on("web", Started)], Some("depends on itself")),
        (
            "twice",
            vec![on("db", Started), on("db", Healthy)],
            Some("on db twice"),
        ),
        ("as many as may", many(DEPENDENCIES_MAX), None),
        (
            "more than may",
            many(DEPENDENCIES_MAX + 1),
            Some("more than 500 services"),
        ),
        (
            "restarts for ever",
            vec![on("db", Completed)],
            Some("it never completes"),
        ),
        ("is a job", vec![on("task", Healthy)], Some("is a job")),
        ("waits for it", vec![on("db", Started), on("late", Started)], None),
    ] {
        let mut sim = Sim::new(2);
        add(&mut sim, named_as("db", spec("a", 1)));
        add(&mut sim, named_as("task", job("exit")));
        add(
            &mut sim,
            needs(&[on("db", Started)], named_as("late", spec("a", 1))),
        );
        let web = needs(&dependencies, spec("a", 1));
        let got = admit::create_service(&sim.state, web, sim.now, &mut sim.ids);
        let got = got.map(|_| ()).map_err(|r| r.to_string());
        match problem {
            None => assert_eq!(got, Ok(()), "{name}"),
            Some(part) => assert!(got.as_ref().is_err_and(|e| e.contains(part)), "{name}: {got:?}"),
        }
    }
}

#[test]
fn circles_are_refused_with_the_names_of_the_services() {
    let mut sim = Sim::new(2);
    let one = |name: &str, on_it: &str| needs(&[on(on_it, Started)], named_as(name, spec("a", 1)));
    let circle = vec![one("a", "b"), one("b", "c"), one("c", "a")];
    let refused = deploy(&mut sim, circle).unwrap_err();
    assert!(refused.contains("a -> b -> c -> a"), "{refused}");
    assert_eq!(sim.state.service_count(), 0);
    // The order does not matter, as long as there is no circle.
    let line = vec![one("a", "b"), one("b", "c"), named_as("c", spec("a", 1))];
    assert_eq!(deploy(&mut sim, line), Ok(()));
    let refused = change(&mut sim, "c", |s| s.task.depends_on = vec![on("a", Started)]).unwrap_err();
    assert!(refused.contains("c -> a -> b -> c"), "{refused}");
    // A rollback would create the circle as well.
    change(&mut sim, "a", |s| s.task.depends_on.clear()).unwrap();
    change(&mut sim, "c", |s| s.task.depends_on = vec![on("a", Started)]).unwrap();
    let back = admit::rollback_service(&sim.state, "a", None, None, sim.now);
    assert!(back.is_err_and(|r| r.to_string().contains("a -> b -> c -> a")));
}

#[test]
fn a_later_failure_of_a_dependency_stops_nothing_but_a_new_start_waits() {
    let mut sim = Sim::new(2);
    add(&mut sim, named_as("db", spec("a", 1)));
    add(&mut sim, needs(&[on("db", Healthy)], spec("a", 2)));
    sim.run(10);
    let before: Vec<_> = sim.running().iter().map(|t| t.id).collect();
    assert_eq!(before.len(), 2);
    let none = admit::scale_services(&sim.state, &[("db".into(), 0)]);
    sim.admit(none);
    sim.run(5);
    assert_eq!(sim.running().iter().map(|t| t.id).collect::<Vec<_>>(), before);
    sim.scale(3);
    sim.run(5);
    assert_eq!(sim.running().len(), 3, "beside others it needs nobody");
    remove(&mut sim, &["db"]);
    sim.scale(0);
    sim.run(5);
    sim.scale(1);
    sim.run(5);
    assert_eq!(states(&sim, "web"), [TaskState::Ready]);
    let text = "waits for db: service_healthy, there is no such service";
    assert_eq!(why(&sim, "web").as_deref(), Some(text));
    let reasons = shortfall::reasons(&sim.state, sim.web());
    assert!(reasons.iter().any(|(_, why)| why.ends_with(text)), "{reasons:?}");
    // Dependencies use names, so a new service with the same name satisfies them.
    add(&mut sim, named_as("db", spec("a", 1)));
    sim.run(5);
    assert_eq!(sim.running().len(), 1);
}

/// Reports that the programs of all running tasks have vanished, as the agents do after a reboot.
fn reboot(sim: &mut Sim) {
    let running = sim.state.tasks().filter(|t| t.is_running());
    let actions = running.map(|t| Action::TaskStatus {
        node: t.node.expect("placed"),
        task: t.id,
        status: model::object::TaskStatus {
            state: TaskState::Failed,
            container: Some(model::object::ContainerStatus::default()),
            ..model::object::TaskStatus::new(sim.now)
        },
    });
    let txn = Txn {
        expect: Vec::new(),
        actions: actions.collect(),
    };
    sim.commit(txn);
}

#[test]
fn a_spec_that_has_run_waits_only_for_dependencies_that_are_on_their_way() {
    use RestartCondition::{Any, None as No, OnFailure};
    for (name, first, restart, condition, next, waits) in [
        ("it has crashed", "brief", No, Started, None, false),
        ("it has ended well", "exit", No, Healthy, None, false),
        ("it now fails", "exit", No, Completed, Some("crash"), false),
        ("it loops", "exit", OnFailure, Completed, Some("crash"), false),
        ("it starts too", "a", Any, Healthy, None, true),
        ("it starts once more", "a", No, Started, None, true),
    ] {
        let mut sim = Sim::new(2);
        let mut db = named_as("db", spec(first, 1));
        db.task.restart.condition = restart;
        db.task.restart.delay = Duration::from_secs(20);
        add(&mut sim, db);
        add(&mut sim, needs(&[on("db", condition)], spec("a", 1)));
        sim.run(10);
        if let Some(next) = next {
            change(&mut sim, "db", image(next)).expect("valid");
            sim.run(10);
        }
        assert_eq!(sim.running().len(), 1, "{name}: before");
        reboot(&mut sim);
        sim.run(10);
        assert_eq!(why(&sim, "web").is_some(), waits, "{name}");
        assert_eq!(sim.running().is_empty(), waits, "{name}");
        sim.run(20);
        assert_eq!(sim.running().len(), 1, "{name}: later");
    }
}

#[test]
fn a_rollout_begins_after_the_rollouts_of_its_dependencies() {
    for order in [UpdateOrder::StopFirst, UpdateOrder::StartFirst] {
        let mut sim = Sim::new(2);
        let mut web = needs(&[on("db", Healthy)], spec("a", 2));
        web.update.order = order;
        web.update.progress_deadline = Duration::from_secs(20);
        let both = |image: &str, web: &ServiceSpec| {
            let mut all = vec![web.clone(), named_as("db", spec(image, 2))];
            all.iter_mut().for_each(|s| s.task.container.image = image.into());
            all
        };
        deploy(&mut sim, both("a", &web)).unwrap();
        sim.run(20);
        assert_eq!(sim.running().len(), 2);
        // The new task is never ready, so its rollout finally pauses. The rollout of the dependent service has not
        // begun, and its deadline does not run.
        deploy(&mut sim, both("unready", &web)).unwrap();
        change(&mut sim, "db", |s| {
            s.update.progress_deadline = Duration::from_secs(40)
        })
        .unwrap();
        sim.run(30);
        assert_eq!(sim.images(), ["a", "a"], "{order:?}");
        assert_eq!(
            why(&sim, "web").as_deref(),
            Some("waits for db: updating, update in progress")
        );
        sim.run(30);
        let text = why(&sim, "web").expect("it waits");
        assert!(
            text.starts_with("waits for db: paused, update paused because db."),
            "{text}"
        );
        assert_eq!(sim.rollout(), Some(UpdateState::Updating), "{order:?}");
        assert_eq!(sim.images(), ["a", "a"], "{order:?}");
        deploy(&mut sim, both("b", &web)).unwrap();
        sim.run(60);
        assert_eq!(
            (sim.images(), sim.rollout()),
            (vec!["b", "b"], Some(UpdateState::Completed))
        );
        let done = |name| named(&sim.state, name).and_then(|s| s.update.as_ref()?.completed_at);
        let begun = sim.running().iter().map(|t| t.meta.created_at).min();
        assert!(begun >= done("db"), "{order:?}: {begun:?} {:?}", done("db"));
        assert_eq!(why(&sim, "web"), None);
    }
}

#[test]
fn a_rollout_that_removes_the_dependency_does_not_wait() {
    let mut sim = Sim::new(2);
    add(&mut sim, named_as("db", spec("unready", 1)));
    add(&mut sim, needs(&[on("db", Healthy)], spec("a", 2)));
    sim.run(5);
    assert_eq!(states(&sim, "web"), [TaskState::Ready; 2]);
    change(&mut sim, "web", |s| s.task.depends_on.clear()).unwrap();
    sim.run(20);
    assert_eq!(sim.running().len(), 2);
}

#[test]
fn a_job_that_failed_keeps_others_waiting_until_the_next_run_completes() {
    let mut sim = Sim::new(2);
    add(&mut sim, job("crash"));
    add(&mut sim, needs(&[on("db", Completed)], spec("a", 1)));
    sim.run(10);
    assert_eq!(states(&sim, "web"), [TaskState::Ready]);
    change(&mut sim, "db", image("exit")).unwrap();
    sim.run(10);
    assert_eq!(sim.running().len(), 1);
}

#[test]
fn the_next_run_of_a_job_waits_for_the_rollout_of_its_dependency() {
    let mut sim = Sim::new(2);
    let both = |image: &str| {
        let mut job = needs(&[on("web", Healthy)], job("exit"));
        job.task.container.env = vec![format!("V={image}")];
        let mut web = spec(image, 2);
        web.update.order = UpdateOrder::StartFirst;
        vec![web, job]
    };
    deploy(&mut sim, both("a")).unwrap();
    sim.run(10);
    deploy(&mut sim, both("unready")).unwrap();
    change(&mut sim, "web", |s| {
        s.update.progress_deadline = Duration::from_secs(10)
    })
    .unwrap();
    sim.run(8);
    let ran = |sim: &Sim| {
        states(sim, "db")
            .iter()
            .filter(|s| **s == TaskState::Complete)
            .count()
    };
    assert_eq!(ran(&sim), 1);
    assert_eq!(
        why(&sim, "db").as_deref(),
        Some("waits for web: updating, update in progress")
    );
    // A paused rollout may last long, and the running tasks are ready.
    sim.run(20);
    assert_eq!((sim.rollout(), ran(&sim)), (Some(UpdateState::Paused), 2));
}

#[test]
fn services_stop_in_reverse_order_and_circles_stop_at_once() {
    let mut sim = Sim::new(2);
    let names = ["web", "api", "db"];
    let services = vec![
        needs(&[on("api", Started)], spec("a", 2)),
        needs(&[on("db", Healthy)], named_as("api", spec("a", 2))),
        named_as("db", spec("a", 2)),
    ];
    deploy(&mut sim, services).unwrap();
    sim.run(10);
    // A service that stays is no reason to wait.
    add(
        &mut sim,
        needs(&[on("db", Started)], named_as("stays", spec("a", 1))),
    );
    sim.run(5);
    remove(&mut sim, &["db", "api", "web"]);
    for gone in names {
        sim.settle();
        for name in names {
            let tasks = sim.tasks(name);
            let asked = tasks.iter().any(|t| !t.desired.is_live());
            assert_eq!(asked, name == gone, "{name} while {gone} goes");
        }
        // Tasks that other services still need can be found by name.
        for told in manager_core::assignments::Common::of(&sim.state).leaving.iter() {
            assert_eq!(
                told.backends.is_empty(),
                told.name == gone,
                "{} while {gone} goes",
                told.name
            );
        }
        sim.agents();
        sim.settle();
        assert!(sim.tasks(gone).is_empty(), "{gone}");
    }
    assert_eq!(states(&sim, "stays"), [TaskState::Running]);
}

#[test]
fn lost_tasks_and_old_specs_in_a_circle_do_not_delay_a_removal() {
    let mut sim = Sim::new(2);
    add(&mut sim, named_as("db", spec("a", 1)));
    add(&mut sim, needs(&[on("db", Started)], spec("a", 1)));
    sim.run(5);
    let node = sim.running().first().and_then(|t| t.node).expect("placed");
    remove(&mut sim, &["db", "web"]);
    sim.settle();
    assert!(sim.tasks("db").iter().all(|t| t.desired == DesiredState::Running));
    sim.node_seen(node.0, model::object::NodeState::Down);
    sim.settle();
    assert!(
        sim.tasks("db").iter().all(|t| !t.desired.is_live()),
        "nobody is left"
    );

    let mut sim = self::Sim::new(2);
    add(&mut sim, named_as("db", spec("a", 1)));
    add(&mut sim, needs(&[on("db", Started)], spec("a", 1)));
    sim.run(5);
    // Its rollout stops before the task has changed. So each service has a task that depends on the other.
    change(&mut sim, "web", |s| s.task = spec("missing", 1).task).unwrap();
    sim.run(5);
    change(&mut sim, "db", |s| s.task.depends_on = vec![on("web", Started)]).unwrap();
    sim.run(20);
    remove(&mut sim, &["db", "web"]);
    sim.run(5);
    assert_eq!(sim.state.task_count(), 0);
}

/// `web` depends on `db` through `api`. The leader looks only at changes, as it does in life.
fn chain() -> Sim {
    let mut sim = Sim::new(2);
    add(&mut sim, named_as("db", spec("a", 1)));
    add(
        &mut sim,
        needs(&[on("db", Healthy)], named_as("api", spec("a", 1))),
    );
    add(&mut sim, needs(&[on("api", Started)], spec("a", 1)));
    sim.run(10);
    sim.follows_changes = true;
    sim
}

fn switch(sim: &mut Sim, names: &[&str], how: Switch, timeout: Option<u64>) {
    let names = Vec::from_iter(names.iter().map(|name| (*name).to_owned()));
    let (timeout, files) = (timeout.map(Duration::from_secs), StackSpec::default());
    let made = admit::switch_with_copies(&sim.state, &names, how, timeout, &files, sim.now, &mut sim.ids);
    sim.admit(made);
    sim.settle();
}

const CHAIN: [&str; 3] = ["db", "api", "web"];

/// The services of [`chain`] with a task that was not told to end.
fn live(sim: &Sim) -> Vec<&'static str> {
    Vec::from_iter(CHAIN.into_iter().filter(|name| !sim.live(name).is_empty()))
}

#[test]
fn one_request_stops_each_service_before_its_dependencies_with_any_leader() {
    for is_new_leader in [false, true] {
        let mut sim = chain();
        switch(&mut sim, &CHAIN, Switch::Stop, Some(30));
        let why = shortfall::reasons(&sim.state, named(&sim.state, "api").unwrap());
        assert!(why[0].1.contains("stops after web.1"), "{why:?}");
        for left in [2, 1, 0] {
            if is_new_leader {
                sim.reopen(Some);
                sim.follows_changes = false;
            }
            sim.settle();
            assert_eq!(live(&sim), CHAIN[..left]);
            let task = sim.tasks(CHAIN[left])[0];
            assert!(task.keeps_files && task.stop_grace == Some(Duration::from_secs(30)));
            sim.agents();
        }
    }
}

#[test]
fn a_stop_waits_only_for_the_stopped_dependents_in_its_stack_and_a_kill_for_none() {
    let rows: [(&str, &[&str], _, &[&str]); 4] = [
        ("dependents that run on", &["db"], None, &["api", "web"]),
        ("through one that runs on", &["db", "web"], None, &["db", "api"]),
        ("a kill", &CHAIN, Some(0), &[]),
        ("another stack", &CHAIN, None, &["api"]),
    ];
    for (name, stopped, timeout, wanted) in rows {
        let mut sim = chain();
        if name == "another stack" {
            sim.edit_stored_services(|s| s.owner = (s.spec.name == "db").then(|| "data".into()));
        }
        switch(&mut sim, stopped, Switch::Stop, timeout);
        assert_eq!(live(&sim), wanted, "{name}");
    }
}

#[test]
fn a_kill_shortens_a_stop_that_waits() {
    let mut sim = chain();
    switch(&mut sim, &CHAIN, Switch::Stop, None);
    switch(&mut sim, &["db"], Switch::Stop, Some(0));
    assert_eq!(live(&sim), ["api"]);
}

#[test]
fn a_task_that_does_not_end_holds_its_dependencies_only_for_its_limit() {
    for (is_removal, is_silent) in [(false, false), (false, true), (true, false)] {
        let mut sim = chain();
        sim.follows_changes = false;
        if is_silent {
            let node = sim.tasks("web")[0].node.unwrap();
            sim.node_seen(node.0, model::object::NodeState::Disconnected);
        }
        match is_removal {
            true => remove(&mut sim, &["api", "web"]),
            false => switch(&mut sim, &["api", "web"], Switch::Stop, None),
        }
        sim.settle();
        let (api, end) = (sim.tasks("api")[0].service, sim.now + Duration::from_secs(80));
        assert_eq!(sim.plan().wake.get(&api), Some(&end));
        for (at, wanted) in [(end - Duration::from_secs(1), 2), (end, 1)] {
            sim.now = at;
            sim.settle();
            assert_eq!(live(&sim), CHAIN[..wanted], "{is_removal} {is_silent}");
        }
    }
}

#[test]
fn stopped_services_in_a_circle_end_at_once() {
    let mut sim = chain();
    sim.edit_stored_services(|s| {
        if s.spec.name == "db" {
            std::sync::Arc::make_mut(&mut s.spec).task.depends_on = vec![on("web", Started)];
        }
    });
    switch(&mut sim, &CHAIN, Switch::Stop, None);
    assert!(live(&sim).is_empty());
}

#[test]
fn a_start_during_a_stop_keeps_the_tasks_that_still_run_and_a_restart_replaces_them() {
    for (how, is_kept) in [(Switch::Start, true), (Switch::Restart, false)] {
        let mut sim = chain();
        let db = sim.live("db")[0].id;
        switch(&mut sim, &CHAIN, Switch::Stop, None);
        switch(&mut sim, &CHAIN, how, None);
        sim.follows_changes = false;
        sim.run(60);
        assert!(CHAIN.iter().all(|name| sim.live(name)[0].is_running()), "{how:?}");
        assert_eq!(sim.live("db")[0].id == db, is_kept, "{how:?}");
    }
}

#[test]
fn a_dependent_that_starts_again_holds_no_stop() {
    let mut sim = chain();
    switch(&mut sim, &["db", "web"], Switch::Stop, None);
    switch(&mut sim, &["web"], Switch::Start, None);
    assert_eq!(live(&sim), ["api", "web"]);
}

/// A leader that checks only the changed objects gets the same result as one that checks all of them.
#[test]
fn changes_of_a_service_wake_those_that_wait_for_it() {
    let mut sim = Sim::new(2);
    add(&mut sim, named_as("db", spec("unready", 1)));
    add(&mut sim, needs(&[on("db", Healthy)], spec("a", 1)));
    sim.run(5);
    let commit = |sim: &mut Sim, txn: Txn| {
        let mut dirty = Dirty::default();
        let entry = Entry {
            index: sim.state.index() + 1,
            now: sim.now,
            txn,
        };
        dirty.add(&sim.state.apply(&entry).expect("of this state"));
        plan(
            &sim.state,
            &dirty,
            &UnregisteredNodes::default(),
            sim.now,
            &mut sim.ids,
        )
    };
    let db = sim.tasks("db").first().map(|t| (*t).clone()).expect("there");
    let ready = Action::TaskStatus {
        node: db.node.expect("placed"),
        task: db.id,
        status: model::object::TaskStatus {
            state: TaskState::Running,
            ..db.status
        },
    };
    let actions = vec![ready];
    let next = commit(
        &mut sim,
        Txn {
            expect: Vec::new(),
            actions,
        },
    );
    let run = |a: &Action| matches!(a, Action::Put(model::object::Object::Task(t)) if t.service_name == "web" && t.desired == DesiredState::Running);
    assert!(next.txn.actions.iter().any(run), "{next:?}");
    commit(&mut sim, next.txn);
    sim.run(2);
    // Both services are removed. Each end of a task of one service wakes the other one.
    remove(&mut sim, &["db", "web"]);
    sim.settle();
    let web = sim.tasks("web").first().map(|t| (*t).clone()).expect("there");
    let ended = Action::TaskStatus {
        node: web.node.expect("placed"),
        task: web.id,
        status: model::object::TaskStatus {
            state: TaskState::Shutdown,
            ..web.status
        },
    };
    let mut next = commit(
        &mut sim,
        Txn {
            expect: Vec::new(),
            actions: vec![ended],
        },
    );
    while !next.txn.is_empty() {
        next = commit(&mut sim, next.txn);
    }
    assert!(sim.tasks("db").iter().all(|t| !t.desired.is_live()));
    assert!(sim.tasks("web").is_empty());
}

fn once(name: &str, image: &str) -> ServiceSpec {
    let mut spec = named_as(name, spec(image, 1));
    spec.task.restart.condition = RestartCondition::OnFailure;
    spec
}

fn ids(sim: &Sim, name: &str) -> BTreeSet<model::TaskId> {
    sim.tasks(name).iter().map(|t| t.id).collect()
}

#[test]
fn a_service_that_runs_once_runs_again_only_for_another_spec() {
    for order in [UpdateOrder::StopFirst, UpdateOrder::StartFirst] {
        let mut sim = Sim::new(2);
        let stack = |version: &str| {
            let mut migrate = once("db", "exit");
            (migrate.task.container.args, migrate.update.order) = (vec![version.into()], order);
            let mut web = needs(&[on("db", Completed)], spec("a", 1));
            web.task.container.args = vec![version.into()];
            vec![migrate, web]
        };
        // The return to an earlier spec must not count the task that completed with it. The history is cut meanwhile.
        for version in ["1", "2", "1", "2", "1", "2", "1"] {
            let (before, old_web) = (ids(&sim, "db"), ids(&sim, "web"));
            deploy(&mut sim, stack(version)).expect("valid");
            sim.run(2);
            let is_new = |t: &&&Task| !old_web.contains(&t.id) && t.desired == DesiredState::Running;
            assert_eq!(sim.tasks("web").iter().filter(is_new).count(), 0, "web waits");
            sim.run(15);
            deploy(&mut sim, stack(version)).expect("valid");
            sim.run(15);
            assert_eq!(
                ids(&sim, "db").difference(&before).count(),
                1,
                "{order:?} {version}"
            );
            let db = named(&sim.state, "db").expect("there");
            assert_eq!(db.completion(sim.tasks("db")), Some((1, 1)));
            let rollout = db.update.as_ref().map(|u| u.message.as_str());
            assert!(
                rollout.is_none_or(|text| text == "update completed"),
                "{rollout:?}"
            );
            assert_eq!(sim.running()[0].spec.container.args, [version]);
        }
    }
}

#[test]
fn a_task_that_is_available_at_its_start_counts_once_it_has_a_process() {
    for (name, is_available, pid, condition, holds) in [
        ("its process runs", true, 7, Started, true),
        ("it could not start", true, 0, Started, false),
        ("Swarm's reading", false, 7, Started, false),
        ("it is not healthy", true, 7, Healthy, false),
    ] {
        let mut sim = Sim::new(2);
        let mut db = named_as("db", spec("unready", 1));
        db.task.available_at_start = is_available;
        deploy(&mut sim, vec![db, needs(&[on("db", condition)], spec("a", 1))]).expect("valid");
        sim.run(3);
        let task = sim.tasks("db")[0].clone();
        let mut status = task.status.clone();
        status.container.get_or_insert_default().pid = pid;
        let report = Action::TaskStatus {
            node: task.node.expect("placed"),
            task: task.id,
            status,
        };
        sim.commit(Txn {
            expect: Vec::new(),
            actions: vec![report],
        });
        sim.run(3);
        assert_eq!(sim.running().len(), usize::from(holds), "{name}");
        let view = manager_core::assignments::endpoints(&sim.state, named(&sim.state, "db").expect("there"));
        assert_eq!(
            (view.backends.len(), view.others[0].is_early),
            (0, is_available),
            "{name}"
        );
    }
}

#[test]
fn a_service_is_restarted_once_after_its_dependency_was_rolled() {
    let restarts = |service: &str| Dependency {
        restart: true,
        ..on(service, Started)
    };
    let stack = |db: &str, cache: &str| {
        vec![
            needs(&[restarts("cache")], spec("a", 1)),
            needs(&[restarts("db")], named_as("cache", spec(cache, 1))),
            needs(&[on("db", Started)], named_as("other", spec("a", 1))),
            named_as("db", spec(db, 1)),
        ]
    };
    let numbers = |sim: &Sim| {
        ["db", "cache", "web", "other"].map(|name| named(&sim.state, name).expect("there").spec_version)
    };
    let mut sim = Sim::new(2);
    for (name, db, cache, want) in [
        ("the first deploy", "a", "a", [1, 1, 1, 1]),
        ("db changes", "b", "a", [2, 2, 2, 1]),
        ("the same again", "b", "a", [2, 2, 2, 1]),
        ("db and cache change", "c", "c", [3, 3, 3, 1]),
        ("cache changes", "c", "d", [3, 4, 4, 1]),
    ] {
        deploy(&mut sim, stack(db, cache)).expect("valid");
        sim.run(30);
        assert_eq!(numbers(&sim), want, "{name}");
    }
    change(&mut sim, "db", image("e")).expect("valid");
    sim.run(30);
    let update = |name| {
        named(&sim.state, name)
            .and_then(|s| s.update.clone())
            .expect("a rollout")
    };
    assert!(Some(sim.running()[0].meta.created_at) >= update("cache").completed_at);
    assert!(update("cache").completed_at > update("db").completed_at);
    assert_eq!(numbers(&sim), [4, 5, 5, 1]);
    // A spec that has failed is not rolled out again.
    change(&mut sim, "web", image("missing")).expect("valid");
    sim.run(10);
    change(&mut sim, "db", image("f")).expect("valid");
    assert_eq!(
        (numbers(&sim), sim.rollout()),
        ([5, 6, 6, 1], Some(UpdateState::Paused))
    );
}

fn report_check(sim: &mut Sim, check: CheckStanding) {
    let task = sim.tasks("db")[0];
    let mut status = task.status.clone();
    status.container.get_or_insert_default().check = check;
    status.at = sim.now;
    let actions = vec![Action::TaskStatus {
        node: task.node.expect("placed"),
        task: task.id,
        status,
    }];
    sim.commit(Txn {
        expect: Vec::new(),
        actions,
    });
}

#[test]
fn a_check_without_its_program_is_not_healthy() {
    let mut sim = Sim::new(2);
    sim.create(named_as("db", spec("a", 1)));
    report_check(&mut sim, CheckStanding::Missing);
    sim.create(needs(&[on("db", Healthy)], spec("a", 1)));
    let why = task_waits(&sim.state, sim.tasks("web")[0]);
    assert!(why.is_some_and(|why| why.contains("lacks the program")));
    report_check(&mut sim, CheckStanding::Passed);
    sim.run(5);
    assert_eq!(sim.running().len(), 1);
}

#[test]
fn only_the_successor_of_a_healthy_task_must_pass_its_check() {
    for check in [
        CheckStanding::Unknown,
        CheckStanding::Missing,
        CheckStanding::Passed,
    ] {
        let (mut sim, mut db) = (Sim::new(2), named_as("db", spec("a", 1)));
        db.task.available_at_start = true;
        sim.create(db);
        report_check(&mut sim, check);
        change(&mut sim, "db", |s| s.task.container.image = "b".into()).expect("valid");
        sim.run(1);
        let must_pass = sim.tasks("db").iter().any(|t| t.must_pass_check);
        assert_eq!(must_pass, check == CheckStanding::Passed);
    }
}

#[test]
fn a_removed_service_is_found_by_name_until_its_tasks_are_told_to_stop() {
    let mut sim = chain();
    sim.follows_changes = false;
    remove(&mut sim, &["api", "web"]);
    sim.settle();
    let backends = |sim: &Sim| {
        let told = manager_core::assignments::Common::of(&sim.state).leaving;
        told.iter().find(|s| s.name == "api").map(|s| s.backends.len())
    };
    assert_eq!(backends(&sim), Some(1));
    // The limit of `web` passes with an entry that wakes no node.
    sim.now = sim.now + Duration::from_secs(80);
    sim.commit(Txn::default());
    assert_eq!(backends(&sim), Some(1));
    sim.settle();
    assert_eq!(backends(&sim), Some(0));
}
