//! The problems of services, jobs, rollouts and routes.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use model::job::{JobStatus, RunState};
use model::node_facts::NodeFacts;
use model::object::{Listening, Service, Task, UpdateState};
use model::problem::ProblemKind as K;
use model::spec::{ATTACHMENT_LABEL, PublishMode};
use model::units::format_duration;
use model::{ServiceId, TaskId, Timestamp};

use super::findings::{Findings, LISTED_MIN, is_near, limited, object, service_object};
use super::jobs;
use super::nodes::silent_since;
use super::observed::Observed;
use super::slots::{CRASH_WINDOW, SlotLoop, SlotSurvey};
use crate::certificates::is_dns_job;
use crate::network::host_ports;
use crate::nodes::node_health::DAEMON_PATIENCE;
use crate::orchestrate::is_paused_by_failure;
use crate::state::{State, stack_of_service};
use crate::traffic::{ROUTE_WINDOW, RouteFigures};

/// Time for which an automatic rollback stays a problem.
const ROLLBACK_TIME: Duration = Duration::from_secs(15 * 60);
/// Time that a running program may need to open its ports.
const LISTEN_TIME: Duration = Duration::from_secs(90);
/// A slot whose last crashes fit into this time serves nobody between them.
const FAST_LOOP: Duration = Duration::from_secs(60);
/// Fewer errors in the figures of a route are no problem, whatever their share.
const ROUTE_ERRORS_MIN: u64 = 3;
/// Time by which the figures of a route can be older than their window.
const ROUTE_DELAY: Duration = Duration::from_secs(10);

pub(super) fn find(
    state: &State,
    observed: &Observed<'_>,
    surveys: &BTreeMap<ServiceId, SlotSurvey>,
    out: &mut Findings,
) {
    for (kind, is_known) in [
        (K::MemoryNearLimit, observed.memory.is_some()),
        (K::RouteFails, observed.routes.is_some()),
    ] {
        if !is_known {
            out.cannot_tell(kind, "");
        }
    }
    let routes = observed.routes.iter().flatten();
    let failing = BTreeMap::from_iter(routes.filter(|(_, f)| are_many(failures(f), f)));
    // Only a request that succeeds shows that a route works again.
    let open = state.problems().filter(|p| p.kind == K::RouteFails);
    let unproven = BTreeSet::from_iter(open.map(|p| &p.subject).filter(|name| {
        let figures = observed.routes.as_ref().and_then(|all| all.get(*name));
        figures.is_none_or(|f| failures(f) >= f.requests)
    }));
    let programs = state.nodes().flat_map(|node| &node.description.ports_in_use);
    let used_ports = BTreeSet::from_iter(programs.map(|used| used.port));
    let now = observed.now;
    let reported = |list: fn(&NodeFacts) -> &Vec<TaskId>| {
        let ids = observed.node_facts.values().flat_map(list);
        ids.filter_map(|id| state.task(*id)).filter(|task| task.is_live())
    };
    let killed = BTreeSet::from_iter(reported(|facts| &facts.memory_kills).map(|task| task.service));
    let is_overdue = |at: Timestamp| now.since(at) >= LISTEN_TIME;
    let deaf = reported(|facts| &facts.closed_ports).filter(|task| task.running_at.is_some_and(is_overdue));
    let closed = BTreeSet::from_iter(reported(|facts| &facts.closed_ports).map(|task| task.id));
    let concerned = BTreeSet::from_iter(reported(|facts| &facts.closed_ports).map(|task| task.service));
    let listeners = (concerned.into_iter().flat_map(|id| state.tasks_of_service(id))).filter(|task| {
        task.is_live()
            && !closed.contains(&task.id)
            && Listening::of(task).is_some_and(|own| !own.declared.is_empty())
    });
    let served = BTreeSet::from_iter(listeners.map(|task| (task.service, task.spec_version)));
    let is_standby =
        |task: &Task| task.host_ports.is_empty() && served.contains(&(task.service, task.spec_version));
    let deaf = BTreeSet::from_iter(deaf.filter(|task| !is_standby(task)).map(|task| task.service));
    for service in state.services() {
        let spec = &service.spec;
        let is_watched = !service.is_stopped
            && !spec.labels.contains_key(ATTACHMENT_LABEL)
            && spec.one_off_of().is_none()
            && !is_dns_job(service);
        let Some(survey) = surveys.get(&service.id).filter(|_| is_watched) else {
            continue;
        };
        super::outdated_folders::report(state, service, out);
        if let Some(job) = &service.job {
            of_job(state, service, job, survey, now, out);
            if survey.gap.as_ref().is_none_or(|gap| !gap.is_unplaced) {
                jobs::of_schedule(service, job, out);
            }
        } else if survey.wanted > 0 {
            let is_listed = of_tasks(state, service, survey, now, out);
            of_ports(state, service, &used_ports, out);
            super::split_paths::report(state, service, out);
            if let Some(crowd) = &survey.crowd {
                crowd.report(state, service, out);
            }
            if !is_listed && deaf.contains(&service.id) {
                let name = &spec.name;
                let summary = format!("Nothing listens behind the published ports of {name}");
                out.add(K::PortClosed, service_object(service), summary, format!("rswarm service inspect --pretty {name}"))
                    .because("a task listens on other ports, or only on 127.0.0.1: correct the target port, or let the program listen on 0.0.0.0");
            }
            if !failing.is_empty() || !unproven.is_empty() {
                of_routes(service, survey, is_listed, &failing, &unproven, now, out);
            }
        }
        let (name, limit) = (&spec.name, spec.task.limits().memory);
        if killed.contains(&service.id) {
            let summary = format!("A task of {name} loses processes for lack of memory");
            out.add(
                K::MemoryNearLimit,
                service_object(service),
                summary,
                memory_command(service),
            )
            .because("the kernel has killed at least one of its processes, and its main process runs on");
        } else if let Some(used) = observed.memory.as_ref().and_then(|all| all.get(&service.id))
            && is_near(*used, limit)
        {
            let summary = format!("A task of {name} is near its memory limit");
            out.add(
                K::MemoryNearLimit,
                service_object(service),
                summary,
                memory_command(service),
            )
            .because(&format!(
                "it uses more than 90 % of {limit}, and the kernel kills it at the limit"
            ));
        }
    }
}

/// A crash loop is over when all tasks run, and twice the usual time between its crashes has passed.
fn present_loop(state: &State, survey: &SlotSurvey, now: Timestamp) -> Option<SlotLoop> {
    let crashes = survey.crash_loop?;
    let usual = limited(state, crashes.two_periods()).max(LISTED_MIN);
    // A gap that begins after the loop, or lacks a node, has a cause of its own.
    let lasts = survey
        .gap
        .as_ref()
        .is_some_and(|gap| !gap.is_unplaced && now >= gap.normal_until && gap.since < crashes.last + usual);
    let calm = if lasts { CRASH_WINDOW } else { usual };
    (now.since(crashes.last) < calm).then_some(crashes)
}

/// The command that gives the tasks more memory, or shows the limits of their containers.
fn memory_command(service: &Service) -> String {
    let (name, task) = (&service.spec.name, &service.spec.task);
    match task.limits().memory.0.div_ceil(1 << 20) {
        0 => format!("rswarm service ps --no-trunc {name}"),
        mib if task.companions.is_empty() => {
            format!("rswarm service update --limit-memory {}M {name}", mib * 2)
        }
        _ => format!("rswarm service inspect --pretty {name}"),
    }
}

/// The command that shows why the last task has failed.
fn failure_command(survey: &SlotSurvey, service: &Service) -> String {
    let name = &service.spec.name;
    if survey.is_out_of_memory {
        memory_command(service)
    } else if let Some(container) = &survey.crashed_container {
        format!("rswarm service logs --tail 50 --container {container} {name}")
    } else if survey.is_failure_unlogged {
        format!("rswarm service ps --no-trunc {name}")
    } else {
        format!("rswarm service logs --tail 50 {name}")
    }
}

fn of_job(
    state: &State,
    service: &Service,
    job: &JobStatus,
    survey: &SlotSurvey,
    now: Timestamp,
    out: &mut Findings,
) {
    let name = &service.spec.name;
    let last = job
        .runs
        .iter()
        .rfind(|run| matches!(run.state, RunState::Completed | RunState::Failed));
    if let Some(run) = last.filter(|run| run.state == RunState::Failed) {
        out.add(
            K::JobFailed,
            service_object(service),
            format!("Job {name} has failed"),
            failure_command(survey, service),
        )
        .because(&survey.last_failure)
        .since(run.ended_at.unwrap_or(run.started_at));
    } else if let Some(crashes) = present_loop(state, survey, now) {
        let summary = format!("Job {name} fails again and again");
        out.add(
            K::CrashLoop,
            service_object(service),
            summary,
            failure_command(survey, service),
        )
        .because(&survey.last_failure)
        .since(crashes.first);
    }
    let gap = survey
        .gap
        .as_ref()
        .filter(|gap| gap.is_unplaced && now >= gap.normal_until);
    if gap.is_some() || !survey.lost_on.is_empty() {
        out.hidden.insert((K::CrashLoop, name.clone()));
        let summary = format!("Job {name} waits for a node");
        let raw = out.add(
            K::TasksUnplaced,
            service_object(service),
            summary,
            format!("rswarm service why {name}"),
        );
        match gap {
            Some(gap) => raw.because(&gap.cause).since(gap.since),
            None => raw.needs(&Vec::from_iter(survey.lost_on.iter().copied())),
        };
    }
}

/// Returns whether it has found a problem. A failed rollout and the shortage that it leaves are one problem.
fn of_tasks(
    state: &State,
    service: &Service,
    survey: &SlotSurvey,
    now: Timestamp,
    out: &mut Findings,
) -> bool {
    let (name, ready, wanted) = (&service.spec.name, survey.ready, survey.wanted);
    let gap = survey
        .gap
        .as_ref()
        .filter(|gap| ready < wanted && now >= gap.normal_until);
    let shortage = |is_unplaced: bool| match ready {
        0 => (K::ServiceDown, format!("Service {name} is down")),
        _ => (
            if is_unplaced {
                K::TasksUnplaced
            } else {
                K::ServiceLacksTasks
            },
            format!("Service {name} has {ready} of {wanted} tasks"),
        ),
    };
    let command = || match gap.or(survey.stuck.as_ref()) {
        Some(gap) if gap.is_unplaced => format!("rswarm service why {name}"),
        Some(_) | None => format!("rswarm service ps --no-trunc {name}"),
    };
    let rollout = failed_rollout(state, service, survey, now);
    let addition = rollout.map_or_else(String::new, |(what, ..)| format!(", and its rollout {what}"));
    let no_restart = match survey.has_given_up {
        true => format!(
            "; its restart policy starts no further task, but `rswarm service update --force {name}` does"
        ),
        false => String::new(),
    };
    let has_lost = ready < wanted && !survey.lost_on.is_empty();
    if has_lost {
        let (kind, summary) = shortage(false);
        out.add(kind, service_object(service), summary, command())
            .critical_if(ready == 0)
            .remedy(if ready == 0 {
                format!("rswarm service why {name}")
            } else {
                String::new()
            })
            .needs(&Vec::from_iter(survey.lost_on.iter().copied()));
    }
    // The tasks of a locked manager count as ready for an hour, although nobody would notice their end.
    let mut unwatched = survey.unwatched_on.iter().filter_map(|id| state.node(*id));
    if unwatched.any(|node| now.since(silent_since(node)) > DAEMON_PATIENCE) {
        out.add(
            K::ServiceDown,
            service_object(service),
            format!("Service {name} may be down"),
            command(),
        )
        .critical_if(true)
        .needs(&Vec::from_iter(survey.unwatched_on.iter().copied()));
    }
    let crash_loop = present_loop(state, survey, now);
    if let Some(crashes) = crash_loop {
        let span = crashes.last.since(crashes.first);
        let time = format_duration(Duration::from_secs(span.as_secs() + 1));
        let (word, advice) = if survey.is_clean_exit {
            (
                "exits",
                ": keep its program in the foreground, or use the restart condition on-failure",
            )
        } else {
            ("crashes", "")
        };
        let summary = format!("Service {name} {word} again and again{addition}");
        out.add(
            K::CrashLoop,
            service_object(service),
            summary,
            failure_command(survey, service),
        )
        .critical_if(ready == 0 || (survey.looping >= wanted && crashes.two_periods() < FAST_LOOP))
        .because(&format!(
            "{} {word} within {time}; {}{advice}{no_restart}",
            crashes.count, survey.last_failure
        ))
        .since(crashes.first);
    } else if let Some((what, cause, since)) = rollout.filter(|_| ready > 0 || gap.is_none()) {
        let rest = gap.map_or_else(String::new, |_| format!(", with {ready} of {wanted} tasks"));
        let summary = format!("The rollout of {name} {what}{rest}");
        out.add(K::RolloutFailed, service_object(service), summary, command())
            .because(cause)
            .since(since);
    } else if let Some(gap) = gap {
        let (kind, summary) = shortage(gap.is_unplaced);
        let raw = out.add(kind, service_object(service), summary + &addition, command());
        raw.critical_if(ready == 0)
            .because(&format!("{}{no_restart}", gap.cause))
            .since(gap.since);
        (raw.causes).extend(
            survey
                .awaited
                .iter()
                .map(|volume| (K::VolumeUnavailable, volume.clone())),
        );
    } else if let Some((container, since)) = survey.lost_sidecar.as_ref().filter(|_| !has_lost) {
        let summary = format!("Service {name} runs only in part");
        let logs = format!("rswarm service logs --tail 50 --container {container} {name}");
        out.add(K::ServiceLacksTasks, service_object(service), summary, logs)
            .because(&format!(
                "its container {container} has failed or is unhealthy, and is not restarted"
            ))
            .since(*since);
    }
    // A shortage that gets worse, or gets another name, has not ended.
    let is_worst = ready == 0 || crash_loop.is_some();
    let is_short = is_worst || ((gap.is_some() || survey.lost_sidecar.is_some()) && rollout.is_some());
    for (kind, lasts) in [
        (K::ServiceDown, is_worst),
        (K::CrashLoop, ready == 0 || survey.has_gap_in_loop),
        (K::ServiceLacksTasks, is_short),
        (K::TasksUnplaced, is_short),
        (K::RolloutFailed, rollout.is_some()),
    ] {
        out.hidden.extend(lasts.then(|| (kind, name.clone())));
    }
    has_lost || gap.is_some() || crash_loop.is_some() || rollout.is_some()
}

/// The outcome of a failed rollout in words, its cause, and its beginning.
fn failed_rollout<'a>(
    state: &State,
    service: &'a Service,
    survey: &'a SlotSurvey,
    now: Timestamp,
) -> Option<(&'static str, &'a str, Timestamp)> {
    let update = service.update.as_ref()?;
    let is_judged = !update.verdict.is_empty() && !update.promoted;
    let (has_failed, what, since) = match update.state {
        UpdateState::Completed => return None,
        UpdateState::Updating | UpdateState::Canary => {
            let stuck = survey.stuck.as_ref().filter(|gap| now >= gap.normal_until)?;
            return Some(("cannot go on", &stuck.cause, stuck.since));
        }
        UpdateState::Paused => (
            is_paused_by_failure(service) || update.timed_out || is_judged,
            "is paused",
            service.meta.updated_at,
        ),
        UpdateState::RollbackPaused => (
            update.timed_out || !update.failed_slots.is_empty(),
            "could not be rolled back",
            service.meta.updated_at,
        ),
        UpdateState::RollbackStarted | UpdateState::RollbackCompleted => {
            let listed = limited(state, ROLLBACK_TIME) + LISTED_MIN;
            let is_recent = update.completed_at.is_none_or(|at| now.since(at) < listed);
            // Only a rollback that the cluster has begun forgets the failed spec.
            (
                service.previous_spec.is_none() && is_recent,
                "was rolled back",
                update.started_at,
            )
        }
    };
    // The message of the rollout quotes the error of a task.
    let cause = if is_judged {
        update.verdict.as_str()
    } else if service.is_paused_by_budget() {
        "no further task may stop while another one is missing"
    } else if update.timed_out || survey.last_failure.is_empty() {
        "a new task did not become ready"
    } else {
        survey.last_failure.as_str()
    };
    has_failed.then_some((what, cause, since))
}

/// `used_ports`: the numbers that a program of any node uses. The text names no program, because users of a stack read it.
fn of_ports(state: &State, service: &Service, used_ports: &BTreeSet<u16>, out: &mut Findings) {
    let taken = (service.endpoint.ports.iter())
        .filter(|_| service.holds_ports())
        .filter(|port| port.mode == PublishMode::Ingress && used_ports.contains(&port.published))
        .find_map(|port| Some((port.published, host_ports::holder(state, port)?.0)));
    let of_task = |task: &Arc<Task>| {
        let node = state.node(task.node?).filter(|_| task.is_live())?;
        let port = task
            .host_ports
            .iter()
            .find(|port| host_ports::in_use(node, port).is_some())?;
        Some((port.published, &**node))
    };
    let mut own = service.endpoint.host_ports();
    let is_contested = own.any(|port| used_ports.contains(&port.published));
    let of_tasks = || is_contested.then(|| state.tasks_of_service(service.id).find_map(of_task))?;
    if let Some((port, node)) = taken.or_else(of_tasks) {
        let (name, host) = (&service.spec.name, &node.description.hostname);
        let summary = format!("Port {port} of service {name} is taken on node {host}");
        out.add(
            K::PortTaken,
            service_object(service),
            summary,
            format!("rswarm node inspect {host}"),
        )
        .critical_if(true)
        .because("another program listens there: stop it, or publish another port");
    }
}

fn are_many(failed: u64, figures: &RouteFigures) -> bool {
    failed >= ROUTE_ERRORS_MIN && failed > figures.requests / 20
}

/// Clients also leave long polls that work, so unanswered requests count only if they are the majority.
fn failures(figures: &RouteFigures) -> u64 {
    if figures.unanswered > figures.requests / 2 {
        figures.errors.saturating_add(figures.unanswered)
    } else {
        figures.errors
    }
}

/// `is_listed`: the tasks of the service have a problem.
fn of_routes(
    service: &Service,
    survey: &SlotSurvey,
    is_listed: bool,
    failing: &BTreeMap<&String, &RouteFigures>,
    unproven: &BTreeSet<&String>,
    now: Timestamp,
    out: &mut Findings,
) {
    let routes = service.spec.effective_routes();
    let open = routes.iter().filter(|route| route.rules.maintenance.is_none());
    for name in BTreeSet::from_iter(open.map(|route| route.name())) {
        let Some(figures) = failing.get(&name) else {
            if unproven.contains(&name) {
                out.cannot_tell(K::RouteFails, &name);
            }
            continue;
        };
        // The figures still have the errors of an outage that has ended. A start is not normal while requests fail.
        if (survey.ready > 0 || is_listed)
            && survey
                .unserved_at
                .is_some_and(|at| now.since(at) < ROUTE_WINDOW + ROUTE_DELAY)
        {
            out.hidden.insert((K::RouteFails, name));
            continue;
        }
        let summary = format!("More than 5 % of the requests of {name} fail");
        let command = format!("rswarm route logs '{}'", name.replace('\'', r"'\''"));
        let raw = out.add(
            K::RouteFails,
            object("route", &name, stack_of_service(service)),
            summary,
            command,
        );
        raw.problem.affected.push(service_object(service));
        raw.causes.push((K::CrashLoop, service.spec.name.clone()));
        let addition = match failures(figures) - figures.errors {
            0 => String::new(),
            count => format!("; the clients of {count} gave up before an answer came"),
        };
        // While other requests succeed, the unanswered ones may be long polls.
        let is_sure = are_many(figures.errors, figures) || failures(figures) >= figures.requests;
        raw.critical_if(is_sure).because(&format!(
            "{} of {} requests have failed within a minute{addition}",
            failures(figures),
            figures.requests
        ));
    }
}
