//! The list of problems agrees with the clients: no outage lacks a problem, and no problem outlasts its cause.

use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use hosts::Host;
use serde_json::Value;

use super::messages;
use crate::action::{Harm, Round};
use crate::alarms::{StatusCall, key_of, listed_by};
use crate::clients::Request;
use crate::routes::FAILING_HOST;
use crate::violation::{Check, Outcome};
use crate::workloads::VOLUME;
use crate::world::World;

/// Shortest pause between two calls of `rswarm status`.
const CALL_PAUSE: Duration = Duration::from_secs(2);
/// The list may miss an outage for so long. An election and the loss of a host together take less than half of it.
const UNAWARE_MAX: Duration = Duration::from_secs(30);
/// Fewer answers prove nothing, however far apart they are.
const CALLS_MIN: usize = 4;
/// A task may take so long to start before that is a problem.
const START_TIME: Duration = Duration::from_secs(120);

/// These kinds explain the outage of any service, although they name none.
const GENERAL: &[&str] = &["no_leader", "node_cut_off", "disk_short"];
/// These kinds come from figures about the recent past, or from rare measurements.
const FADING: &[&str] = &[
    "route_fails",
    "crash_loop",
    "node_cut_off",
    "disk_short",
    "memory_short",
    "standby_late",
];
/// These kinds wait for a person, or tell of an event, so a cluster at rest can have them.
#[rustfmt::skip]
const LASTING: &[&str] = &[
    "job_failed", "rollout_failed", "follow_failed", "backup_failed", "backup_not_proven", "standby_damaged", "copy_diverged",
    "protection_ineffective", "writes_lost", "pause_near_limit", "replicas_share_node",
];

/// Calls `rswarm status` while a client fails or the quorum is lost. A calm cluster gets no further load.
pub(crate) fn watch(world: &World, is_running: &AtomicBool) {
    let mut next = Instant::now();
    while is_running.load(Ordering::Relaxed) {
        world.patience.tick();
        let is_failing = |all: &Vec<Request>| all.last().is_some_and(|last| last.server().is_none());
        let has_outage = world.requests.lock().values().any(is_failing);
        let manager = world.manager();
        let (was_alone, began) = (lacks_quorum(world, manager), Instant::now());
        if began >= next && (has_outage || was_alone) {
            let call = StatusCall {
                began,
                problems: listed_by(&world.cluster, manager).ok(),
                ended: Instant::now(),
                lacks_quorum: was_alone && lacks_quorum(world, manager),
            };
            next = call.ended + CALL_PAUSE;
            world.alarms.calls.lock().push(call);
        }
    }
}

fn lacks_quorum(world: &World, manager: &Host) -> bool {
    let all = world.cluster.managers();
    let is_well = !world.troubled.lock().contains(&manager.number);
    is_well && 2 * all.iter().filter(|host| host.is_up()).count() <= all.len()
}

/// Checks a round after the cluster has come to rest.
pub(crate) fn after(round: &Round) -> Vec<Outcome> {
    let world = round.world;
    let calls = std::mem::take(&mut *world.alarms.calls.lock());
    let stretch = world.patience.stretch_since(round.began);
    let mut outcomes = vec![show_a_lost_quorum(&calls, UNAWARE_MAX * stretch)];
    for service in world.services() {
        // The operator may have stopped the service, which is no problem.
        if round.names(service, &[Harm::Outage, Harm::Daemon]) {
            continue;
        }
        let is_drained = round
            .events
            .iter()
            .any(|planned| planned.action.harm == Harm::Drain);
        let may_start = is_drained || !round.leaves_alone(service);
        let limit = UNAWARE_MAX * stretch + START_TIME * u32::from(may_start);
        if let Some(requests) = world.requests.lock().get(service.name) {
            outcomes.push(show_each_outage(service.name, requests, &calls, limit));
        }
    }
    outcomes.push(end(world));
    outcomes
}

/// The first and the last call of a series that is longer than `limit`, and in which no call is right.
fn wrong_series<'a>(
    calls: &[&'a StatusCall],
    is_right: impl Fn(&StatusCall) -> bool,
    limit: Duration,
) -> Option<(&'a StatusCall, &'a StatusCall)> {
    let series = calls
        .split(|call| is_right(call))
        .filter(|series| series.len() >= CALLS_MIN);
    let mut ends = series.map(|series| (series[0], series[series.len() - 1]));
    ends.find(|(first, last)| last.began > first.ended + limit)
}

fn has(call: &StatusCall, is_wanted: impl Fn(&Value) -> bool) -> bool {
    call.problems.iter().flatten().any(is_wanted)
}

fn describe((first, last): (&StatusCall, &StatusCall)) -> String {
    let (time, list) = (last.began - first.ended, Value::from(last.problems.clone()));
    format!("status has missed it for {time:.0?}; its last list is {list}")
}

/// An outage is a series of requests without a success, so it shows through all hosts.
fn show_each_outage(service: &str, requests: &[Request], calls: &[StatusCall], limit: Duration) -> Outcome {
    let explains = |problem: &Value| {
        let mut affected = problem["Affected"].as_array().into_iter().flatten();
        GENERAL.contains(&key_of(problem).0)
            || (problem["Severity"] == "critical" && affected.any(|object| object["Name"] == service))
    };
    // A command that cannot tell alarms its monitor, too.
    let is_right = |call: &StatusCall| call.problems.is_none() || has(call, explains);
    for outage in requests.split(|request| request.server().is_some()) {
        let [first, .., last] = outage else { continue };
        let is_within = |call: &&StatusCall| first.ended <= call.began && call.ended <= last.began;
        if let Some(series) = wrong_series(&Vec::from_iter(calls.iter().filter(is_within)), is_right, limit) {
            return Err(Check::ItTellsTheTruth.broken("outage-is-no-problem", service, describe(series)));
        }
    }
    Ok(())
}

fn show_a_lost_quorum(calls: &[StatusCall], limit: Duration) -> Outcome {
    let is_right =
        |call: &StatusCall| !call.lacks_quorum || has(call, |problem| problem["Kind"] == "no_leader");
    wrong_series(&Vec::from_iter(calls), is_right, limit).map_or(Ok(()), |series| {
        Err(Check::ItTellsTheTruth.broken("lost-quorum-is-no-problem", "cluster", describe(series)))
    })
}

/// Waits until the list and the receiver have no problem that the cluster at rest disproves.
fn end(world: &World) -> Outcome {
    let (has_receiver, had_clone, unrepaired) = {
        let expected = world.expected.lock();
        let stacks = Vec::from_iter(expected.unrepaired.iter().map(|workload| workload.stack()));
        (expected.has_receiver, expected.had_clone, stacks)
    };
    let mut excused = LASTING.to_vec();
    // Their ends take more than a minute, which only the schedules with a receiver spend.
    excused.extend(FADING.iter().filter(|_| !has_receiver));
    excused.extend(had_clone.then_some("node_duplicate"));
    let well = Vec::from_iter(world.services().map(|service| service.name).chain([VOLUME]));
    world.patience.until_later(messages::DELAY_MAX, || {
        let problems = listed_by(&world.cluster, world.manager())?;
        have_a_cause(&problems, &well, &excused, &unrepaired)?;
        messages::are_complete(&world.alarms.messages.lock(), &problems)
    })
}

/// All nodes and routes work, and so do the services and volumes in `well`. Steps leave other ones broken on purpose.
/// Only the stacks in `unrepaired` may have a failed deploy.
fn have_a_cause(problems: &[Value], well: &[&str], excused: &[&str], unrepaired: &[&str]) -> Outcome {
    for problem in problems {
        let ((kind, subject), object) = (key_of(problem), &problem["Affected"][0]["Kind"]);
        let is_unchecked = (object == "service" || object == "volume") && !well.contains(&subject);
        let is_excused =
            excused.contains(&kind) || (kind == "deploy_failed" && unrepaired.contains(&subject));
        if !is_unchecked && subject != FAILING_HOST && !is_excused {
            return Err(Check::ItTellsTheTruth.broken(
                "problem-outlasts-its-cause",
                subject,
                problem.to_string(),
            ));
        }
    }
    Ok(())
}

/// Waits until the list shows that the packets of containers do not reach a host. Either end of the cut may be its subject.
pub(crate) fn show_a_cut(world: &World, host: &Host) -> Outcome {
    world.patience.until(|| {
        let problems = listed_by(&world.cluster, world.manager())?;
        if problems.iter().any(|problem| key_of(problem).0 == "node_cut_off") {
            return Ok(());
        }
        Err(Check::ItTellsTheTruth.broken("cut-is-no-problem", &host.name, Value::from(problems).to_string()))
    })
}

/// The list has this problem now, or lacks it.
pub(crate) fn include(world: &World, key: (&str, &str), is_wanted: bool) -> Outcome {
    let problems = listed_by(&world.cluster, world.manager())?;
    let symptom = match problems.iter().any(|problem| key_of(problem) == key) {
        false if is_wanted => "problem-is-not-listed",
        true if !is_wanted => "problem-outlasts-its-cause",
        _ => return Ok(()),
    };
    let detail = format!("{}; the list is {}", key.1, Value::from(problems));
    Err(Check::ItTellsTheTruth.broken(symptom, key.0, detail))
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;
    use crate::clients::Answer;

    /// The time of one character in the rows below.
    const STEP: Duration = Duration::from_secs(10);

    fn problem(kind: &str, severity: &str, object: &str, name: &str) -> Value {
        json!({"Kind": kind, "Subject": name, "Severity": severity, "Affected": [{"Kind": object, "Name": name}]})
    }

    /// A space is no call, `?` no answer, and `.` an empty list.
    fn calls(start: Instant, answers: &str, lacks_quorum: bool) -> Vec<StatusCall> {
        let call = |(step, answer): (u32, char)| StatusCall {
            began: start + STEP * step,
            ended: start + STEP * step,
            lacks_quorum,
            problems: match answer {
                '?' => None,
                'D' => Some(vec![problem("service_down", "critical", "service", "web")]),
                'O' => Some(vec![problem("service_down", "critical", "service", "other")]),
                'W' => Some(vec![problem("rollout_failed", "warning", "service", "web")]),
                'L' => Some(vec![json!({"Kind": "no_leader"})]),
                _ => Some(Vec::new()),
            },
        };
        (0..)
            .zip(answers.chars())
            .filter(|(_, answer)| *answer != ' ')
            .map(call)
            .collect()
    }

    #[test]
    fn a_long_outage_needs_a_problem_that_explains_it() {
        let start = Instant::now();
        for (name, client, answers, holds) in [
            ("no problem", "+xxxxxx+", "........", false),
            ("a problem in time", "+xxxxxx+", "....DDD.", true),
            ("a late problem", "+xxxxxx+", "......D.", false),
            ("a problem that ends too early", "+xxxxxx+", ".D......", false),
            ("another service", "+xxxxxx+", "OOOOOOOO", false),
            ("only a warning", "+xxxxxx+", "WWWWWWWW", false),
            ("no leader", "+xxxxxx+", ".LLLLLL.", true),
            ("no daemon", "+xxxxxx+", ".??????.", true),
            ("two short outages", "xxxx+xxx", "........", true),
            ("too few calls", "+xxxxxx+", "..    ..", true),
        ] {
            let request = |(step, sign): (u32, char)| Request {
                number: 0,
                began: start + STEP * step,
                ended: start + STEP * step,
                answer: if sign == '+' {
                    Answer::Body(String::new())
                } else {
                    Answer::Silence
                },
            };
            let requests = Vec::from_iter((0..).zip(client.chars()).map(request));
            let outcome = show_each_outage("web", &requests, &calls(start, answers, false), UNAWARE_MAX);
            assert_eq!(outcome.is_ok(), holds, "{name}");
        }
    }

    #[test]
    fn a_manager_without_its_quorum_must_say_so() {
        for (answers, lacks_quorum, holds) in [
            (".?LLLL", true, true),
            ("......", true, false),
            ("??????", true, false),
            ("......", false, true),
        ] {
            let outcome = show_a_lost_quorum(&calls(Instant::now(), answers, lacks_quorum), UNAWARE_MAX);
            assert_eq!(outcome.is_ok(), holds, "{answers} {lacks_quorum}");
        }
    }

    #[test]
    fn an_object_that_works_has_only_problems_that_wait_for_a_person() {
        for (kind, object, name, holds) in [
            ("service_down", "service", "web", false),
            ("node_down", "manager", "h1", false),
            ("a_new_kind", "service", "web", false),
            ("rollout_failed", "service", "web", true),
            ("service_down", "service", "large1", true),
            ("deploy_failed", "stack", "site", false),
            ("deploy_failed", "stack", "bank", true),
        ] {
            let outcome = have_a_cause(
                &[problem(kind, "warning", object, name)],
                &["web"],
                LASTING,
                &["bank"],
            );
            assert_eq!(outcome.is_ok(), holds, "{kind} {name}");
        }
    }
}
