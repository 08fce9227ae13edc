//! Runs one schedule: sets the cluster up, plays each round, and checks it.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::path::Path;
use std::process::Command;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread;
use std::time::{Duration, Instant};

use hosts::Host;
use parking_lot::Mutex;

use crate::action::{Harm, Planned, Round, Turn};
use crate::alarms::AlarmRecord;
use crate::checks::{self, backups, floating, leftovers, rest};
use crate::cluster::{Cluster, install, text};
use crate::faults::network::LINK_DOWN;
use crate::patience::{Patience, RoundCount};
use crate::programs::{PREVIOUS, Programs};
use crate::schedule::{Event, Schedule};
use crate::steps::cluster::UPGRADE;
use crate::violation::{Check, Outcome, Violation};
use crate::workloads::{Service, Workload};
use crate::world::{World, deployed};
use crate::{catalogue, clients, known, repository, steps};

/// A violation, and where it was found.
#[derive(Debug, Clone)]
pub struct Failure {
    pub(crate) violation: Violation,
    /// The number of rounds that had begun.
    pub(crate) rounds: usize,
    /// The name of the known fault that it shows.
    pub known: Option<&'static str>,
}

impl fmt::Display for Failure {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.known {
            Some(name) => write!(f, "round {}, known: {name}", self.rounds),
            None => write!(f, "round {}: {}", self.rounds, self.violation),
        }
    }
}

/// What a run has done and found.
#[derive(Debug, Default)]
pub struct Report {
    /// The violations, in the order in which they were found.
    pub failures: Vec<Failure>,
    /// The commands and faults, each with its time and its host.
    pub transcript: Vec<String>,
    /// The name and the log of each host.
    pub logs: Vec<(String, String)>,
    /// Each step and each fault that were under way at the same time.
    pub(crate) overlaps: Vec<(&'static str, &'static str)>,
    /// The rounds with events, and how many of them were clean.
    pub rounds: RoundCount,
    /// A line for each event that was left out, because its earlier release is missing.
    pub skipped: Vec<String>,
}

impl Report {
    /// The first failure that is no known fault.
    pub fn new_failure(&self) -> Option<&Failure> {
        self.failures.iter().find(|failure| failure.known.is_none())
    }

    fn add(&mut self, outcomes: impl IntoIterator<Item = Outcome>, rounds: &[Vec<Event>]) {
        for violation in outcomes.into_iter().filter_map(Result::err) {
            let known = known::name_of(&violation, rounds);
            self.failures.push(Failure {
                violation,
                rounds: rounds.len(),
                known,
            });
        }
    }
}

/// Runs a schedule on new hosts, and removes them. `patience` is the time that the cluster may take for anything. This needs root.
pub fn run(programs: &Programs, schedule: &Schedule, patience: Duration) -> Report {
    let mut schedule = schedule.clone();
    let mut report = Report {
        skipped: skip_missing_releases(programs, &mut schedule),
        ..Report::default()
    };
    let schedule = &playable(programs, schedule);
    let outcome = Cluster::new(programs, schedule).and_then(|cluster| {
        let world = World::new(cluster, &schedule.workloads, Patience::new(patience));
        // The clients are on a machine of their own, which reaches only these hosts.
        let played = hosts::inside(&world.cluster.hosts.outside(), || {
            play(&world, schedule, &mut report)
        });
        report.transcript = world.cluster.transcript();
        report.logs = (world.cluster.hosts.all().iter())
            .map(|host| (host.name.clone(), host.whole_log()))
            .collect();
        played.map_err(hosts::HostsError::from)?
    });
    report.add([outcome], &[]);
    report
}

/// Removes the events whose earlier release is missing, and returns a line for each.
fn skip_missing_releases(programs: &Programs, schedule: &mut Schedule) -> Vec<String> {
    let mut skipped = Vec::new();
    for round in &mut schedule.rounds {
        round.retain(|event| {
            let is_missing = programs.previous.is_none() && (event.is(UPGRADE) || event.variant == PREVIOUS);
            if is_missing {
                skipped.push(format!(
                    "skipped `{event}`: the folder in RSWARM_RELEASES lacks its release, which .ci/releases builds"
                ));
            }
            !is_missing
        });
    }
    skipped
}

/// The program with which the hosts begin.
fn first_program<'a>(programs: &'a Programs, schedule: &Schedule) -> &'a Path {
    match &programs.previous {
        Some(previous) if schedule.rounds.iter().flatten().any(|event| event.is(UPGRADE)) => previous,
        Some(_) | None => &programs.rswarm,
    }
}

/// The schedule without the workloads that the first program cannot set up, and without their events.
fn playable(programs: &Programs, mut schedule: Schedule) -> Schedule {
    let program = first_program(programs, &schedule);
    let lacks = |command: &str| {
        let help = Command::new(program)
            .args(command.split(' '))
            .arg("--help")
            .output();
        help.is_ok_and(|help| !help.status.success())
    };
    for unknown in Workload::ALL {
        if !unknown.needs().is_some_and(lacks) {
            continue;
        }
        schedule.workloads.retain(|workload| *workload != unknown);
        for round in &mut schedule.rounds {
            round.retain(|event| {
                let workload = catalogue::action_of(event).and_then(|action| action.workload);
                workload != Some(unknown) && unknown.services().all(|service| event.place != service.name)
            });
        }
    }
    schedule
}

/// Ends the clients, also after a panic.
struct Running<'a>(&'a AtomicBool);

impl Drop for Running<'_> {
    fn drop(&mut self) {
        self.0.store(false, Ordering::Relaxed);
    }
}

fn play(world: &World, schedule: &Schedule, report: &mut Report) -> Outcome {
    let is_running = &AtomicBool::new(true);
    thread::scope(|scope| {
        let running = Running(is_running);
        scope.spawn(|| {
            while is_running.load(Ordering::Relaxed) {
                world.patience.tick();
            }
        });
        if world.has(Workload::Follow) {
            let listener = repository::create(world)?;
            scope.spawn(move || repository::serve(world, &listener, is_running));
        }
        set_up(world, schedule)?;
        for service in world.services() {
            scope.spawn(move || visit(world, service, is_running));
        }
        scope.spawn(move || checks::routes::watch_logins(world, is_running));
        scope.spawn(move || floating::visit(world, is_running));
        scope.spawn(move || checks::problems::watch(world, is_running));
        let webhook = AlarmRecord::listen()?;
        scope.spawn(move || world.alarms.receive(&world.cluster, &webhook, is_running));
        let mut happened = Vec::new();
        for (index, events) in schedule.rounds.iter().enumerate() {
            world.cluster.note(&format!("round {}", index + 1));
            let (mut outcomes, mut done) = (Vec::new(), Vec::new());
            let rest = play_round(world, events, &mut outcomes, &mut done, report);
            happened.push(done);
            // After a loss, a known fault would hide each further one.
            let has_lost = |outcome: &Outcome| {
                outcome
                    .as_ref()
                    .is_err_and(|violation| violation.check == Check::NothingIsLost)
            };
            let is_spoiled = rest.is_err() || outcomes.iter().any(has_lost);
            report.add(outcomes.into_iter().chain([rest]), &happened);
            if is_spoiled {
                return Ok(());
            }
        }
        drop(running);
        world.cluster.note("the end");
        let end = backups::of_cluster(world, |_| Ok(())).and_then(|()| leftovers::after_removal(world));
        report.add([end], &happened);
        Ok(())
    })
}

/// Does the same for all items at the same time.
fn side_by_side<T: Sync>(items: &[T], work: impl Fn(&T) -> Outcome + Sync) -> Vec<Outcome> {
    thread::scope(|scope| {
        let threads: Vec<_> = items.iter().map(|item| scope.spawn(|| work(item))).collect();
        let panicked = |_| Err(Check::TheTestWorks.broken("panic", "the test", "a thread has panicked"));
        threads
            .into_iter()
            .map(|thread| thread.join().unwrap_or_else(panicked))
            .collect()
    })
}

fn set_up(world: &World, schedule: &Schedule) -> Outcome {
    let (cluster, first) = (&world.cluster, world.cluster.first());
    let prepare = |host: &Host| {
        install(host, first_program(&cluster.programs, schedule))?;
        world.start(host)?;
        world.build_images(host)
    };
    side_by_side(cluster.nodes(), prepare)
        .into_iter()
        .collect::<Outcome>()?;
    world.insist(
        first,
        &format!("rswarm swarm init --advertise-addr {}", first.address()),
    )?;
    for host in &cluster.nodes()[1..] {
        world.join(host, first)?;
    }
    if world.has(Workload::Web) {
        steps::floating::set_up(world)?;
    }
    let deploy = |workload: &Workload| {
        for line in workload.preparation() {
            world.insist(first, line)?;
        }
        world.insist(first, &workload.deploy("0"))?;
        world.expected.lock().learn(&deployed(*workload, "0"), true);
        Ok(())
    };
    side_by_side(&world.workloads, deploy)
        .into_iter()
        .collect::<Outcome>()?;
    rest::comes(world)?;
    floating::settles(world, None)
}

/// The client of one service. It asks each host in turn.
fn visit(world: &World, service: &'static Service, is_running: &AtomicBool) {
    let hosts = world.cluster.nodes().iter().cycle().enumerate();
    for (number, host) in hosts.take_while(|_| is_running.load(Ordering::Relaxed)) {
        let request = clients::visit(service, world.cluster.public_address(host), number);
        world
            .requests
            .lock()
            .entry(service.name)
            .or_default()
            .push(request);
        world.patience.tick();
    }
}

/// Adds the results of the events and the checks to `outcomes`, and the events as they really happened to `done`. Fails if the cluster
/// does not come to rest: no round can follow then.
fn play_round(
    world: &World,
    events: &[Event],
    outcomes: &mut Vec<Outcome>,
    done: &mut Vec<Event>,
    report: &mut Report,
) -> Outcome {
    let events = events
        .iter()
        .map(|event| plan(world, event))
        .collect::<Outcome<_>>()?;
    world.expected.lock().begin_round();
    let round = Round {
        world,
        events,
        servers: world.cluster.servers(),
        began: Instant::now(),
        noticed: Mutex::default(),
    };

    // The steps of a workload wait for each other, and so do the troubles of a host.
    let queues: BTreeMap<_, _> = round
        .events
        .iter()
        .map(|planned| (queue_of(planned), Mutex::new(())))
        .collect();
    let spans = Mutex::new(Vec::new());
    *outcomes = side_by_side(&round.events, |planned| {
        thread::sleep(Duration::from_secs(planned.event.at.into()));
        let queue = queue_of(planned);
        let _held = queue.is_some().then(|| queues[&queue].lock());
        let began = Instant::now();
        let (outcome, event) = take_turn(&round, planned);
        let span = event.map(|event| (event, began, Instant::now()));
        spans.lock().extend(span);
        outcome
    });
    outcomes.extend(round.noticed.lock().drain(..).map(Err));
    let spans = spans.into_inner();
    report.overlaps.extend(overlaps(&spans));
    done.extend(spans.into_iter().map(|(event, ..)| event));

    let rest = rest::comes(world).and_then(|()| floating::settles(world, None));
    outcomes.push(leftovers::no_panic(world));
    if rest.is_ok() {
        outcomes.extend(checks::after(&round));
    }
    // A stall during the checks weakens them too. A round without events proves nothing.
    if !round.events.is_empty() {
        if world.patience.has_stalled_since(round.began) {
            report.rounds.stalled += 1;
        } else {
            report.rounds.clean += 1;
        }
    }
    rest?;
    let afterwards = std::mem::take(&mut world.expected.lock().afterwards);
    for line in afterwards {
        world.attempt(world.manager(), &line)?;
    }
    Ok(())
}

/// The names of each step and each fault that were under way at the same time.
fn overlaps(spans: &[(Event, Instant, Instant)]) -> Vec<(&'static str, &'static str)> {
    let (faults, steps): (Vec<_>, Vec<_>) = spans
        .iter()
        .filter_map(|(event, from, to)| Some((catalogue::action_of(event)?, *from, *to)))
        .partition(|(action, ..)| action.is_fault());
    let mut pairs = Vec::new();
    for (step, begin, end) in steps {
        let met = faults.iter().filter(|(_, from, to)| *from < end && begin < *to);
        pairs.extend(met.map(|(fault, ..)| (step.name, fault.name)));
    }
    pairs
}

fn is_trouble(planned: &Planned) -> bool {
    matches!(planned.action.harm, Harm::Drain | Harm::Daemon | Harm::Host)
}

fn queue_of(planned: &Planned) -> Option<String> {
    match planned.action.workload {
        _ if is_trouble(planned) => Some(planned.host.name.clone()),
        Some(workload) if !planned.action.is_fault() => Some(workload.name().to_owned()),
        Some(_) | None => None,
    }
}

/// Runs an event, and also returns it as it really happened.
fn take_turn(round: &Round, planned: &Planned) -> (Outcome, Option<Event>) {
    let Planned { event, action, host } = *planned;
    if !action.needs.is_empty() {
        match round.world.knows(action.needs) {
            Ok(true) => {}
            other => return (other.map(drop), None),
        }
    }
    let time = Duration::from_secs(event.seconds.into());
    let turn = Turn {
        world: round.world,
        round,
        host,
        variant: &event.variant,
        time,
        workload: action.workload,
        happened: Mutex::new(Some(event.clone())),
    };
    if is_trouble(planned) {
        round.world.troubled.lock().insert(host.number);
    }
    let outcome = (action.run)(&turn);
    if is_trouble(planned) {
        round.world.troubled.lock().remove(&host.number);
    }
    (outcome, turn.happened.into_inner())
}

/// Finds the action and the host of an event.
fn plan<'a>(world: &'a World, event: &'a Event) -> Outcome<Planned<'a>> {
    let invalid =
        |problem: &str| Check::TheTestWorks.broken("schedule", "the test", format!("{event}: {problem}"));
    let action = catalogue::action_of(event).ok_or_else(|| invalid("there is no such action or variant"))?;
    if action.workload.is_some_and(|workload| !world.has(workload)) {
        return Err(invalid("the schedule lacks its workload"));
    }
    if event.is(LINK_DOWN) && !world.cluster.hosts.has_public_network() {
        return Err(invalid("the schedule lacks the line `networks 2`"));
    }
    let names: BTreeSet<String> = match event.place.as_str() {
        "" => [world.cluster.first().name.clone()].into(),
        "leader" => {
            let nodes = world
                .patience
                .until(|| world.cluster.read(world.manager(), "node ls --format json"))?;
            let leaders = nodes.iter().filter(|node| node["ManagerStatus"] == "Leader");
            let leader = leaders.map(|node| text(node, "Hostname")).next();
            // During an election, any manager may become the leader.
            [leader.unwrap_or(&world.cluster.first().name).to_owned()].into()
        }
        "holder" => {
            let address = world.expected.lock().floating;
            let holders = address.map_or(Ok(Vec::new()), |address| floating::holders(world, address))?;
            [holders
                .first()
                .copied()
                .unwrap_or(world.cluster.first())
                .name
                .clone()]
            .into()
        }
        "standby" => rest::standbys(&world.patience.until(|| world.volume())?)
            .map(str::to_owned)
            .collect(),
        place => {
            let servers = world
                .cluster
                .servers()
                .into_iter()
                .filter(|server| server.service == place);
            servers
                .map(|server| format!("h{}", server.host))
                .chain([place.to_owned()])
                .collect()
        }
    };
    // The last host is a worker, if any of them is.
    let host = names.iter().rev().find_map(|name| world.cluster.node(name));
    Ok(Planned {
        event,
        action,
        host: host.ok_or_else(|| invalid("no host is at this place"))?,
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_event_without_its_release_is_left_out_and_reported() {
        let text = "managers 1\nworkers 1\nworkloads web\nround\n0s upgrade as=straight\nround\n\
                    1s web-update as=rswarm-previous\n2s web-update as=docker\n";
        for (has_previous, starts) in [(true, vec![0, 1, 2]), (false, vec![2])] {
            let programs = Programs {
                rswarm: "new".into(),
                workload: "workload".into(),
                previous: has_previous.then(|| "previous".into()),
            };
            let mut schedule: Schedule = text.parse().unwrap();
            let skipped = skip_missing_releases(&programs, &mut schedule);
            let left = Vec::from_iter(schedule.rounds.iter().flatten().map(|event| event.at));
            assert_eq!(left, starts);
            assert_eq!(skipped.len(), 3 - left.len());
        }
    }
}
