//! Puts the standing of a change into sentences: what serves, what has failed, and what comes next.

use std::cmp::Reverse;
use std::collections::BTreeMap;

use model::Timestamp;
use model::job::{JobRun, RunState};
use model::object::{DeployRecord, DeployResult, Service, Stack, Task, UpdateStatus};
use model::spec::LoginAddress;
use model::standing::{ServiceFault, ServiceStanding, has_failed};
use model::task_state::DesiredState;
use model::units::format_duration;

use super::{Outcome, Part, ServiceReport};
use crate::deploys::nodes::{self, NodeHold};
use crate::deploys::{ServiceResult, UNGUARDED, unmet};
use crate::network::routes::service_named;
use crate::stacks::way_back::last_good;
use crate::state::deploy_records::goes_back;
use crate::state::migrations::{has_outdated_attempt, wait_for_attempt};
use crate::state::volumes::host_name;
use crate::state::{State, key_in_stack, stack_of_service};

/// Maximum number of services in the line about the versions that serve.
const SERVING_MAX: usize = 3;

/// The order of services in a report: causes, then those that wait for them, then the rest.
pub(super) fn rank(part: &Part<'_>) -> u8 {
    match part.outcome() {
        Outcome::Failed if part.result == ServiceResult::Blocked => 1,
        Outcome::RolledBack if !has_failed_itself(part) => 1,
        Outcome::Failed | Outcome::RolledBack | Outcome::Paused | Outcome::TimedOut => 0,
        Outcome::Running if part.result == ServiceResult::Works => 2,
        Outcome::Running => 3,
        Outcome::Succeeded => 4,
    }
}

/// Whether a service has gone back for its own failure, and not with its stack.
fn has_failed_itself(part: &Part<'_>) -> bool {
    let service = part.view.service;
    part.versions.has_caused_way_back
        || (goes_back(service) && !part.versions.own_tasks(&part.view).is_empty())
}

fn tasks(count: usize) -> String {
    format!("{count} task{}", if count == 1 { "" } else { "s" })
}

/// The report of one service. Without `may_quote`, it has no words of tasks and no values of the spec.
pub(super) fn of_part(state: &State, part: &Part<'_>, may_quote: bool, now: Timestamp) -> ServiceReport {
    let (view, outcome) = (&part.view, part.outcome());
    let name = &view.service.spec.name;
    let trouble = |result: ServiceResult| match result.trouble() {
        Some(why) if !may_quote => format!("service {name}: {why}"),
        Some(_) | None => of_trouble(state, part, result, now),
    };
    let text = match outcome {
        _ if part.is_replaced && view.service.is_stopped => format!("service {name} was stopped meanwhile"),
        _ if part.is_replaced => format!("service {name}: a later change has superseded this update"),
        Outcome::Succeeded if part.excused.is_some() && has_outdated_attempt(state, view.service) => {
            format!(
                "The new version of {name} {}",
                wait_for_attempt(state, view.service)
            )
        }
        Outcome::Succeeded if part.excused.is_some() => format!("Service {name} has started"),
        Outcome::Succeeded => of_success(part),
        Outcome::RolledBack if !has_failed_itself(part) => String::new(),
        Outcome::RolledBack => {
            let update = view.service.update.as_ref().filter(|_| may_quote);
            let why = update
                .map(|update| why_rolled_back(part, update))
                .unwrap_or_default();
            format!("service {name} was rolled back and runs its earlier spec{why}")
        }
        Outcome::Running if part.result == ServiceResult::Works => String::new(),
        Outcome::Running | Outcome::Failed | Outcome::Paused | Outcome::TimedOut => trouble(part.result),
    };
    let has_all_tasks = matches!(
        view.standing(),
        ServiceStanding::Running | ServiceStanding::Converged
    );
    let hold = has_all_tasks.then(|| nodes::hold(state, view, now)).flatten();
    let warning = if let Some(result) = part.excused.filter(|own| own.trouble().is_some()) {
        trouble(result)
    } else if outcome == Outcome::Running
        && let Some(text) = of_late_guard(view.service)
    {
        text
    } else if let Some(NodeHold::Awaited(node)) = hold {
        let host = host_name(state, node);
        format!(
            "node {host} does not answer, so service {name} may lack tasks or addresses there: start its daemon"
        )
    } else if outcome == Outcome::Succeeded
        && let Some((task, host)) = unconfirmed(state, part)
    {
        format!(
            "{} may not run, because its node {host} does not answer: start the daemon there",
            task.name()
        )
    } else {
        String::new()
    };
    let is_watched = part.result == ServiceResult::Works && hold.is_none();
    let blamed = || part.versions.task_to_blame(view).map(|task| task.id);
    let may_be_cause = outcome != Outcome::Succeeded && !matches!(rank(part), 1 | 3);
    ServiceReport {
        id: view.service.id,
        outcome,
        text,
        warning,
        task: may_be_cause.then(blamed).flatten(),
        stable_at: view.succeeds_at().filter(|at| is_watched && *at > now),
    }
}

/// Names the nodes that are late with a new guard of a service.
fn of_late_guard(service: &Service) -> Option<String> {
    let nodes = &service.unconfirmed_guard()?.late_nodes;
    (!nodes.is_empty()).then(|| {
        format!(
            "{nodes} did not confirm the new login or allow list of {}, so visitors may still get in there: start the daemon there, or read its log",
            service.spec.name
        )
    })
}

/// A wanted task whose state is only the last report of a silent node, and the name of that node.
fn unconfirmed<'a>(state: &State, part: &Part<'a>) -> Option<(&'a Task, String)> {
    part.view.tasks.iter().filter(|t| t.is_live()).find_map(|task| {
        let node = state.node(task.node?).filter(|node| node.status.is_silent())?;
        Some((*task, host_name(state, node.id)))
    })
}

fn of_success(part: &Part<'_>) -> String {
    let (view, service) = (&part.view, part.view.service);
    let name = &service.spec.name;
    match view.standing() {
        ServiceStanding::Stopped => {
            format!("Service {name} is stopped: `rswarm compose start` or `rswarm up` starts it")
        }
        ServiceStanding::Scheduled if service.spec.is_resting() => format!("job {name} is suspended"),
        ServiceStanding::Scheduled => {
            let next = service
                .next_run()
                .map(|at| format!(": it runs at {}", at.rfc3339()));
            format!("job {name} is scheduled{}", next.unwrap_or_default())
        }
        ServiceStanding::Skipped => "job skipped: it has 0 replicas".to_owned(),
        ServiceStanding::Completed(run) => of_run(service, run),
        ServiceStanding::AwaitsPromotion(update) => format!(
            "{}: `rswarm service promote {name}` or `rswarm service abort {name}`",
            update.message
        ),
        ServiceStanding::Busy
        | ServiceStanding::Failed(_)
        | ServiceStanding::Running
        | ServiceStanding::Converged
        | ServiceStanding::Paused(_) => {
            if view.rollout.is_some() && goes_back(service) {
                format!("rollback: Service {name} was rolled back")
            } else if service.is_asleep {
                format!("verify: Service {name} is asleep: the next request wakes it")
            } else if view.is_done() {
                format!("verify: Service {name} is done: it ended with exit code 0")
            } else {
                format!("verify: Service {name} converged")
            }
        }
    }
}

/// Says how a run has ended.
fn of_run(service: &Service, run: &JobRun) -> String {
    let took = run.ended_at.unwrap_or(run.started_at).since(run.started_at);
    let (limit, completed) = (service.spec.slots.run_timeout, tasks(run.completed as usize));
    let late = (!limit.is_zero() && took >= limit).then(|| {
        let [took, limit] = [took, limit].map(format_duration);
        format!("; it took {took}, and its time limit is {limit}")
    });
    match run.state {
        RunState::Completed => format!("job complete: {completed} in {}", format_duration(took)),
        RunState::Active | RunState::Failed => format!(
            "job failed: {completed} completed, {} failed for good{}",
            run.failed,
            late.unwrap_or_default()
        ),
        RunState::Replaced => {
            "the run was ended early: a newer run took its place, or the job was stopped or scaled to 0"
                .into()
        }
    }
}

/// The end of a sentence about a rollback. A task that has missed its deadline has no error, so only the rollout knows that cause.
fn why_rolled_back(part: &Part<'_>, update: &UpdateStatus) -> String {
    match (&*update.verdict, evidence(part), &*update.rollback_cause) {
        ("", error, cause) if error.is_empty() && !cause.is_empty() => format!(", {cause}"),
        ("", error, _) => error,
        (verdict, ..) => format!(" ({verdict})"),
    }
}

/// The newest error of the change's own tasks, or else why one is not ready, in brackets and after a space; empty if none is known.
fn evidence(part: &Part<'_>) -> String {
    let own = part.versions.own_tasks(&part.view);
    let failed = own
        .iter()
        .filter(|t| !t.status.error.is_empty() && !t.is_running());
    let failed = failed
        .max_by_key(|t| t.status.at)
        .map(|t| (t, t.status.quoted_error()));
    let unready = own
        .iter()
        .find(|t| t.is_live() && !t.is_fully_ready() && !t.status.message.is_empty());
    let found = failed.or_else(|| unready.map(|t| (t, t.status.quoted_message())));
    found.map_or_else(String::new, |(task, why)| {
        format!(" ({}: {})", task.name(), why.whole())
    })
}

fn of_trouble(state: &State, part: &Part<'_>, result: ServiceResult, now: Timestamp) -> String {
    let (view, service) = (&part.view, part.view.service);
    let name = &service.spec.name;
    if matches!(result, ServiceResult::Waits | ServiceResult::Blocked) {
        let login = (service.login_moves.first()).and_then(|moving| LoginAddress::parse(&moving.url));
        return match (unmet(state, service).next(), login) {
            (Some(on), _) => format!(
                "service {name} waits in the background, because {} {} {}",
                on.service,
                if result == ServiceResult::Blocked {
                    "does not reach"
                } else {
                    "has yet to reach"
                },
                on.condition.as_str()
            ),
            (None, Some(login)) => format!(
                "service {name} keeps its earlier login until {} answers",
                login.service
            ),
            (None, None) => format!("service {name} waits in the background"),
        };
    }
    if let Some(text) = of_late_guard(service).filter(|_| result == UNGUARDED) {
        return text;
    }
    if result == ServiceResult::Crashes {
        let site = (service.open_handovers().find(|h| !h.is_of_ports() && !h.is_withheld)).map(|handover| format!(
            ". The site {} is down if its earlier service has stopped. If the route came from another stack, deploy that stack with --take-routes",
            handover.route.name()
        ));
        let fails = view.current().any(|t| has_failed(t) || t.crashed_at.is_some());
        return format!(
            "service {name} {} again and again{}; it is still restarted{}",
            if fails { "fails" } else { "ends with exit code 0" },
            evidence(part),
            site.unwrap_or_default()
        );
    }
    let standing = view.standing();
    if let ServiceStanding::Paused(UpdateStatus {
        message,
        full_message,
        ..
    }) = standing
    {
        let message = if full_message.is_empty() {
            message
        } else {
            full_message
        };
        return format!("service {name}: {message}");
    }
    if let ServiceStanding::Failed(fault) = standing {
        return of_fault(part, fault);
    }
    if let Some(NodeHold::Unheard(node)) = nodes::hold(state, view, now) {
        return format!(
            "service {name} may not run, because its node {} does not answer",
            host_name(state, node)
        );
    }
    if let Some(moving) = service.login_moves.first() {
        let url = &moving.url;
        return format!(
            "service {name} did not converge in time (the earlier login decides until a task answers at {url})"
        );
    }
    let what = if view.has_passed_failures() {
        "has failed tasks after its rollout"
    } else {
        "did not converge in time"
    };
    format!("service {name} {what}{}", evidence(part))
}

fn of_fault(part: &Part<'_>, fault: ServiceFault<'_>) -> String {
    let service = part.view.service;
    let name = &service.spec.name;
    match fault {
        ServiceFault::Run(run) => format!("service {name}: {}{}", of_run(service, run), evidence(part)),
        ServiceFault::ForgottenRun => {
            format!(
                "service {name}: the result of this run is not known, because later runs have replaced it in the history"
            )
        }
        ServiceFault::Ended(task) => {
            let is_retried = service.spec.task.rules().has_docker_restarts && !task.has_started();
            let why = format!("{}: {}", task.name(), task.status.quoted_error().whole());
            if is_retried {
                format!("service {name} cannot start ({why}): it is tried again in the background")
            } else {
                format!("service {name} has failed and is not restarted ({why})")
            }
        }
        ServiceFault::Partial(task) => {
            format!(
                "service {name} runs only in part ({})",
                task.status.quoted_message().whole()
            )
        }
        ServiceFault::Unhealthy(task) => format!(
            "service {name} keeps running, but is not healthy ({}: {})",
            task.name(),
            task.status.quoted_message().whole()
        ),
        ServiceFault::Route(fault, "") => format!("service {name}: {fault}"),
        ServiceFault::Route(_, error) => format!("service {name}: {error}"),
        ServiceFault::Login(moving) => {
            let kind = if moving.is_of_route {
                "the login of route"
            } else {
                "the login"
            };
            let (login, url) = (&moving.name, &moving.url);
            format!(
                "service {name}: cannot change {kind} {login}: no task accepts connections at {url}: listen at that port, or correct the login"
            )
        }
    }
}

/// The stored result of a revision, if it has ended without a success.
pub(super) fn of_record(stack: &Stack, record: &DeployRecord) -> Option<String> {
    let has_ended = !matches!(record.result, DeployResult::Running | DeployResult::Succeeded);
    let (revision, name, cause) = (record.revision, &stack.name, &record.cause);
    // An atomic deploy counts as rolled back from the start of its way back, which may still fail.
    let end = if record.result == DeployResult::Failed || !record.way_back.is_empty() {
        "has failed".to_owned()
    } else {
        format!("has ended as {}", record.result.as_str())
    };
    has_ended.then(|| format!("revision {revision} of stack {name} {end} ({cause})"))
}

/// The versions of the ready tasks of the first services.
pub(super) fn serving(parts: &[Part<'_>]) -> String {
    let serves = |part: &&Part<'_>| !part.is_job && !part.view.is_done();
    let mut all = Vec::from_iter(parts.iter().filter(serves));
    all.sort_by_key(|part| {
        (
            rank(part),
            Reverse(part.versions.has_two()),
            &part.view.service.spec.name,
        )
    });
    let mut phrases = Vec::from_iter(all.iter().take(SERVING_MAX).map(|part| of_versions(part)));
    let rest = all.get(SERVING_MAX..).unwrap_or_default();
    if !rest.is_empty() {
        let good = rest.iter().filter(|part| rank(part) == 4).count();
        phrases.push(format!(
            "of the other services, {good} of {} are as you asked",
            rest.len()
        ));
    }
    phrases.join("; ")
}

fn of_versions(part: &Part<'_>) -> String {
    let mut counts = BTreeMap::new();
    let ready = (part.view.tasks.iter()).filter(|t| t.desired == DesiredState::Running && t.is_ready());
    for task in ready {
        let image = task.spec.containers().next().map_or("", |first| &first.image);
        let image = image.split('@').next().unwrap_or_default();
        *counts.entry((part.versions.is_new(task), image)).or_insert(0) += 1;
    }
    let phrases = Vec::from_iter(counts.into_iter().map(|((is_new, image), count)| {
        let version = match (part.versions.has_two(), is_new) {
            (false, _) => "",
            (true, false) => " of the earlier version",
            (true, true) => " of the new version",
        };
        format!("{}{version} ({image})", tasks(count))
    }));
    let name = &part.view.service.spec.name;
    if phrases.is_empty() {
        format!("{name} has no ready task")
    } else {
        format!("{name} has {}", phrases.join(" and "))
    }
}

/// The command that starts only this service, from any folder.
fn start_command(service: &Service) -> String {
    let name = &service.spec.name;
    match stack_of_service(service).and_then(|stack| Some((stack, key_in_stack(stack, name)?))) {
        Some((stack, key)) => format!("compose -p {stack} start {key}"),
        None => format!("service restart {name}"),
    }
}

/// The command that comes next. `first` is the first service of the report, and `deploy` the result of a whole deploy.
pub(super) fn next(
    state: &State,
    first: Option<&Part<'_>>,
    deploy: Option<(&Stack, &DeployRecord)>,
) -> String {
    let history = |stack: &Stack| {
        format!(
            "`rswarm stack history {}` shows the revisions and their results",
            stack.name
        )
    };
    let part = match (first.filter(|part| part.outcome() != Outcome::Succeeded), deploy) {
        (_, Some((stack, record))) if record.result == DeployResult::Superseded => return history(stack),
        (None, Some((stack, _))) => return history(stack),
        (None, None) => return "`rswarm service ls` shows the services".to_owned(),
        (Some(part), _) => part,
    };
    let service = part.view.service;
    let (name, standing) = (&service.spec.name, part.view.standing());
    let back = match deploy {
        _ if part.versions.is_undone() => None,
        Some((stack, _)) => {
            last_good(state, stack).map(|_| format!("stack rollback --to good {}", stack.name))
        }
        None => {
            (service.is_between_specs() && !goes_back(service)).then(|| format!("service rollback {name}"))
        }
    };
    let or_back = back.map(|command| format!(", or go back with `rswarm {command}`"));
    let or_back = or_back.unwrap_or_default();
    let stopped = unmet(state, service)
        .filter_map(|on| service_named(state, &on.service))
        .find(|other| other.is_stopped);
    if let Some(other) = stopped.or(state.service(service.id).filter(|own| own.is_stopped)) {
        return format!(
            "start service {} with `rswarm {}`",
            other.spec.name,
            start_command(other)
        );
    }
    let again = if deploy.is_some() {
        "repeat the command".to_owned()
    } else if service.spec.mode.is_job() {
        format!("run `rswarm service run {name}`")
    } else if !part.is_job
        && !matches!(
            standing,
            ServiceStanding::Failed(ServiceFault::Ended(_) | ServiceFault::Partial(_))
        )
    {
        "repeat the command".to_owned()
    } else if service.spec.task.rules().starts_by_command {
        format!("run `rswarm {}`", start_command(service))
    } else {
        format!("run `rswarm service update --force {name}`")
    };
    match part.outcome() {
        _ if part.is_replaced => format!("`rswarm service history {name}` shows the later change"),
        Outcome::Running | Outcome::Succeeded => {
            format!("the cluster goes on: `rswarm service ps {name}` shows how far it is")
        }
        Outcome::Paused if part.result == ServiceResult::Paused => {
            format!("go on with `rswarm service resume {name}`{or_back}")
        }
        Outcome::RolledBack => {
            format!("correct the cause and {again}; `rswarm service ps {name}` shows the failed tasks")
        }
        Outcome::Paused | Outcome::TimedOut if matches!(standing, ServiceStanding::Paused(_)) => {
            format!("deploy a corrected version, or try again with `rswarm service resume {name}`{or_back}")
        }
        Outcome::TimedOut if (state.tasks_of_service(service.id)).any(|t| t.is_live() && !t.is_ready()) => {
            format!("`rswarm service why {name}` tells what it waits for: correct that and {again}{or_back}")
        }
        Outcome::Failed | Outcome::Paused | Outcome::TimedOut => {
            format!("correct the cause and {again}{or_back}")
        }
    }
}
