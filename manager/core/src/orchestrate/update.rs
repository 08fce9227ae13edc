//! Rollouts: chooses the slots whose tasks are replaced now and the time for the next ones, and reacts to failures.
//!
//! All information comes from the tasks and the service, so a new leader continues where the old one stopped.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use model::ids::IdSource;
use model::object::{CheckStanding, Key, QuotedText, Service, SlotKey, Task, UpdateState, UpdateStatus};
use model::spec::{FailureAction, UpdateConfig, UpdateOrder};
use model::task_state::{DesiredState, TaskState};
use model::units::format_duration;
use model::{ServiceId, Timestamp};

use super::begun::{begun, is_added, needs_retry, of_rollout, start_of_deadlines};
use super::deadlines::{deadline_failure, deadline_of, end_of_hold, is_given_up, is_late, is_overdue};
use super::kept_files::unreplaced;
use super::node::{self, waits_for_daemon};
use super::node_wait::NodeWait;
use super::pace::{SlotProgress, pace};
use super::restart::{PREPARE_PAUSE, Restart, ended_by_itself, restart_after, wait_after};
use super::revision::{needs_user, resumed, roll_back};
use super::rollout_config::config_of;
use super::rollout_failures::{
    canaries, counts_unhealthy, crashed_inside, ended_in_rollout, failed_in_rollout, failure_window,
    has_recovered, is_patient, last_error, monitor_now,
};
use super::route_handover::keeps_only_task;
use super::slot_order::{self, is_available};
use super::stop_budget::StopBudget;
use super::watch::watched_since;
use super::{
    SlotTasks, Wake, by_slot, dependencies, make_task, may_have_process, port_wait, recreate, watch,
};
use crate::state::{Scratch, State};

/// Drives a rollout by one step: counts failed slots, pauses or rolls back if too many failed, replaces the tasks of
/// the next slots, and detects the end of the rollout.
pub(super) fn drive(
    scratch: &mut Scratch,
    id: ServiceId,
    wanted: &[SlotKey],
    nodes: &mut NodeWait<'_>,
    now: Timestamp,
    ids: &mut dyn IdSource,
    wake: &mut Wake,
) {
    resume_if_recovered(scratch, id, now, wake);
    if let Some(service) = scratch.service(id).cloned() {
        port_wait::note_ports(scratch, &service);
        port_wait::warn_if_late(scratch, &service, now);
    }
    let Some(service) = scratch.service(id).cloned() else {
        return;
    };
    let watches = |u: &UpdateStatus| u.state.is_active() || u.state == UpdateState::Canary;
    let Some(status) = service.update.clone().filter(watches) else {
        return;
    };
    let mut config = config_of(scratch, &service, &status, wanted.len());
    config.monitor = monitor_now(scratch, &service, &config, now);
    let mut slots = slots_of(scratch, id, wanted);
    let deadlines_from = start_of_deadlines(scratch, &service, &status);
    let status = count_failures(scratch, &service, status, deadlines_from, &config, &slots, now);
    let deadlines = slots
        .values()
        .filter_map(|tasks| deadline_of(&service, deadlines_from, &config, tasks));
    let of_ports = slots
        .values()
        .flatten()
        .filter_map(|t| port_wait::deadline(&service, t));
    deadlines
        .chain(of_ports)
        .filter(|at| *at > now)
        .for_each(|at| wake.at(at));
    if service.update.as_ref() != Some(&status) {
        scratch.edit_service(id, |s| s.update = Some(status.clone()));
    }
    let service = scratch.service(id).cloned().unwrap_or(service);
    if too_many_failed(&status, &config) && act_on_failure(scratch, &service, &status, &config, now) {
        // A rollback begins when the service is reconciled again. Its own change triggers that.
        return;
    }
    if status.state == UpdateState::Canary {
        return;
    }
    if retire_superseded(scratch, &service, &slots, nodes, now) {
        slots = slots_of(scratch, id, wanted);
    }
    let progress: BTreeMap<SlotKey, SlotProgress> = slots
        .iter()
        .map(|(slot, tasks)| {
            if had_no_place(&service, tasks) {
                return (*slot, SlotProgress::NoPlace);
            }
            if is_given_up(&service, &status, deadlines_from, &config, *slot, tasks, now)
                || tasks.iter().any(|t| port_wait::is_overdue(&service, t, now))
            {
                return (*slot, SlotProgress::GivenUp);
            }
            let progress = progress_of(scratch, &service, tasks, &config, now);
            let has_crashed = || {
                tasks
                    .last()
                    .is_some_and(|t| ended_in_rollout(&service, deadlines_from, t))
            };
            if progress == SlotProgress::Empty && is_patient(&service, &status, &config) && has_crashed() {
                // The slot is about to get its next attempt.
                return (*slot, SlotProgress::Changing);
            }
            (*slot, progress)
        })
        .collect();
    for (slot, _) in progress.iter().filter(|(_, p)| **p == SlotProgress::GivenUp) {
        // A new task that becomes ready after the deadline would exceed the allowed parallelism.
        drop_prepared_of(scratch, &service, &slots[slot]);
    }
    let mut budget = StopBudget::for_rollout(&service, now);
    if !recreate::is_preparing(scratch, &service) {
        hand_over(
            scratch,
            &service,
            &slots,
            &config,
            (&mut budget, nodes),
            now,
            wake,
        );
    }
    make_room(scratch, &service, &slots, &config, &mut budget, nodes);
    let begun = begun(&service, &slots);
    if canaries_are_waiting(&status, &config, begun, &progress) {
        wait_for_promotion(scratch, id, &status, &config);
        return;
    }
    let begins = progress.values().any(|p| *p == SlotProgress::Old);
    let is_blocked = begins && dependencies::rollout_is_blocked(scratch, &service, &status, begun);
    let hold = held_task(scratch, &service, &slots, &config, &mut budget).filter(|_| !is_blocked);
    if let Some((why, end)) = hold.zip(end_of_hold(&service, deadlines_from, &config, &slots, &budget)) {
        if end <= now {
            return pause_at_hold(scratch, &service, &config, &why);
        }
        wake.at(end);
    }
    if begins && !is_blocked {
        begin(
            scratch,
            &service,
            &slots,
            (&progress, begun),
            &config,
            &mut budget,
            now,
            ids,
            wake,
        );
    }
    wake.at_some(budget.changes_at());
    for own in progress.values() {
        if let SlotProgress::Watched(until) = *own
            && until > now
        {
            wake.at(until);
        }
    }
    let is_over = |p: &SlotProgress| {
        matches!(
            p,
            SlotProgress::Done(_) | SlotProgress::Empty | SlotProgress::GivenUp | SlotProgress::NoPlace
        )
    };
    let over = progress.values().all(is_over);
    if over && let Some(warning) = nodes.lets_end(scratch, &service) {
        complete(scratch, &service, &status, &warning, now);
    }
}

/// Why the budget lets the rollout stop no further task.
fn held_task(
    state: &State,
    service: &Service,
    slots: &BTreeMap<SlotKey, SlotTasks>,
    config: &UpdateConfig,
    budget: &mut StopBudget<'_>,
) -> Option<String> {
    slots
        .values()
        .filter(|tasks| order_of(service, config, tasks) == UpdateOrder::StopFirst)
        .flatten()
        .filter(|t| t.is_live() && !service.is_current(t))
        .find_map(|task| budget.refusal(state, task))
}

/// Pauses a rollout that the budget has held until its deadline. The new spec has not failed, so `failure_action` does not apply.
fn pause_at_hold(scratch: &mut Scratch, service: &Service, config: &UpdateConfig, why: &str) {
    let time = format_duration(config.progress_deadline);
    scratch.edit_service(service.id, |s| {
        if let Some(u) = &mut s.update {
            let (state, what) = pause_of(u);
            (u.state, u.timed_out, u.is_held) = (state, true, true);
            u.set_message(format!("{what} paused after {time}, because {why}"));
        }
    });
    drop_prepared(scratch, service);
}

/// The state of a rollout after a pause, and the word for the rollout.
fn pause_of(status: &UpdateStatus) -> (UpdateState, &'static str) {
    if status.state == UpdateState::RollbackStarted {
        (UpdateState::RollbackPaused, "rollback")
    } else {
        (UpdateState::Paused, "update")
    }
}

/// The order in one slot. A prepared task starts only after the old one, even if the settings have changed since.
fn order_of(service: &Service, config: &UpdateConfig, tasks: &SlotTasks) -> UpdateOrder {
    let waits = |t: &Arc<Task>| t.desired == DesiredState::Ready && t.is_live() && service.is_current(t);
    if tasks.iter().any(waits) {
        UpdateOrder::StopFirst
    } else {
        config.order
    }
}

fn resume_if_recovered(scratch: &mut Scratch, id: ServiceId, now: Timestamp, wake: &mut Wake) {
    let Some(service) = scratch.service(id).cloned() else {
        return;
    };
    let Some(status) = &service.update else { return };
    let may_go_on = if service.is_paused_by_budget() {
        let mut budget = StopBudget::for_rollout(&service, now);
        let has_room = budget.has_room(scratch);
        wake.at_some(budget.changes_at());
        has_room
    } else {
        is_paused_by_failure(&service) && has_recovered(scratch, &service, status)
    };
    if may_go_on {
        scratch.edit_service(id, |s| s.update = Some(resumed(status, now)));
    }
}

/// The task whose spec an empty slot keeps. While a start-first update is paused, that is the task that has served.
pub(super) fn task_to_continue<'t>(
    state: &State,
    service: &Service,
    tasks: &'t [Arc<Task>],
) -> Option<&'t Task> {
    let has_run_beside = || {
        is_paused_by_failure(service)
            && (service.spec.update.order == UpdateOrder::StartFirst || keeps_only_task(state, service))
    };
    unreplaced(tasks)
        .filter(|_| has_run_beside())
        .or(tasks.last())
        .map(|t| &**t)
}

/// The slots that a rollout must change: all wanted ones, and those of nodes that still have a task, for example without
/// contact.
fn slots_of(scratch: &Scratch, id: ServiceId, wanted: &[SlotKey]) -> BTreeMap<SlotKey, SlotTasks> {
    let wanted: BTreeSet<SlotKey> = wanted.iter().copied().collect();
    let mut slots = by_slot(scratch, id);
    slots.retain(|slot, tasks| {
        wanted.contains(slot) || (matches!(slot, SlotKey::Node(_)) && tasks.iter().any(|t| t.is_live()))
    });
    slots
}

/// Whether all canaries run, and other slots wait for the decision of an operator.
fn canaries_are_waiting(
    status: &UpdateStatus,
    config: &UpdateConfig,
    begun: usize,
    progress: &BTreeMap<SlotKey, SlotProgress>,
) -> bool {
    let all = || progress.values();
    let settled = |p: &SlotProgress| !matches!(p, SlotProgress::Changing | SlotProgress::Watched(_));
    canaries(status, config).is_some_and(|most| begun >= most)
        && all().all(settled)
        && all().any(|p| matches!(p, SlotProgress::Old | SlotProgress::Vacant))
}

fn wait_for_promotion(scratch: &mut Scratch, id: ServiceId, status: &UpdateStatus, config: &UpdateConfig) {
    let next = if config.judges_canaries {
        "their requests decide about the rest"
    } else {
        "promote or abort the rest"
    };
    let message = format!(
        "{} of {} slots have the new spec as canaries: {next}",
        config.canary, status.total_slots
    );
    scratch.edit_service(id, |s| {
        if let Some(u) = &mut s.update {
            u.state = UpdateState::Canary;
            u.set_message(message);
        }
    });
}

/// Whether an update replaces a task of this slot whose health check has passed. Failed attempts hand this on, because the history
/// is short. A rollback may return to a check without its program.
pub(super) fn replaces_healthy(state: &State, service: &Service, slot: SlotKey) -> bool {
    let phase = service.update.as_ref().map(|u| u.state);
    matches!(
        phase,
        Some(UpdateState::Updating | UpdateState::Paused | UpdateState::Canary)
    ) && state
        .tasks_of_service(service.id)
        .filter(|t| t.slot == slot && (t.running_at.is_some() || t.must_pass_check))
        .max_by_key(|t| t.meta.created_at)
        .is_some_and(|t| t.running_at.is_none() || t.check_standing() == CheckStanding::Passed)
}

/// Adds the slots that failed since the last check to the status of the rollout, each slot once. Also sets the number
/// of slots to change.
fn count_failures(
    state: &State,
    service: &Service,
    mut status: UpdateStatus,
    deadlines_from: Timestamp,
    config: &UpdateConfig,
    slots: &BTreeMap<SlotKey, SlotTasks>,
    now: Timestamp,
) -> UpdateStatus {
    let has_earlier_task = slots
        .values()
        .flatten()
        .any(|t| t.is_live() && !service.is_current(t));
    let health_counts = counts_unhealthy(&status, config, has_earlier_task);
    for (slot, tasks) in slots {
        let crashes_count =
            !is_patient(service, &status, config) || is_late(service, deadlines_from, config, tasks, now);
        let failed = (crashes_count
            && tasks.iter().any(|t| {
                failed_in_rollout(service, &status, deadlines_from, config, t)
                    || (ended_in_rollout(service, deadlines_from, t)
                        && port_wait::has_ended_in_wait(state, service, t))
            }))
            || tasks
                .iter()
                .any(|t| crashed_inside(service, &status, deadlines_from, config, t))
            || tasks.iter().any(|t| port_wait::is_overdue(service, t, now))
            || (health_counts && tasks.iter().any(|t| of_rollout(service, t) && t.is_unhealthy()))
            || (is_overdue(service, deadlines_from, config, tasks, now) && !had_no_place(service, tasks));
        if failed && !status.failed_slots.contains(slot) {
            status.failed_slots.push(*slot);
        }
    }
    if status.total_slots == 0 {
        status.total_slots = u32::try_from(slots.len()).unwrap_or(u32::MAX);
    }
    status
}

/// Whether the scheduler found no node for any live task of a slot.
fn has_no_place(tasks: &SlotTasks) -> bool {
    let mut live = tasks.iter().filter(|t| t.is_live()).peekable();
    live.peek().is_some() && live.all(|t| t.lacks_node())
}

/// Whether the scheduler found no node for the new task of a slot, and the slot had none before, or has run the new
/// spec. Then that spec need not be the cause, and the rollout does not wait for this slot.
fn had_no_place(service: &Service, tasks: &SlotTasks) -> bool {
    let old = tasks.iter().rev().find(|t| !service.is_current(t));
    let has_run = |t: &Arc<Task>| service.is_current(t) && t.running_at.is_some();
    let is_replaced = tasks.iter().all(|t| service.is_current(t) || !t.is_live());
    // A canary must run, or the promotion would spread an untried spec.
    is_replaced
        && service.canary_split().is_none_or(|split| split.is_aborted)
        && has_no_place(tasks)
        && (old.or(tasks.first()).is_some_and(|t| t.node.is_none()) || tasks.iter().any(has_run))
}

fn too_many_failed(status: &UpdateStatus, config: &UpdateConfig) -> bool {
    let failed = status.failed_slots.len();
    if failed == 0 {
        return false;
    }
    let total = f64::from(status.total_slots.max(1));
    let failed = f64::from(u32::try_from(failed).unwrap_or(u32::MAX));
    failed / total > config.max_failure_ratio
}

/// Whether failed tasks have paused the update, rather than an operator or the judge of canaries.
pub(crate) fn is_paused_by_failure(service: &Service) -> bool {
    let config = &service.spec.update;
    config.failure_action != FailureAction::Continue
        && service
            .update
            .as_ref()
            .is_some_and(|u| u.state == UpdateState::Paused && too_many_failed(u, config))
}

/// Pauses the rollout or starts a rollback after too many slots failed. Returns whether the rollout has stopped.
fn act_on_failure(
    scratch: &mut Scratch,
    service: &Service,
    status: &UpdateStatus,
    config: &UpdateConfig,
    now: Timestamp,
) -> bool {
    let back = status.state == UpdateState::RollbackStarted;
    let late = deadline_failure(scratch, service, status, config, now);
    let why = match &late {
        Some(late) => late.clone(),
        None => last_error(scratch, service).about("due to failure or early termination of a task"),
    };
    let refusal = needs_user(scratch, service).filter(|_| config.failure_action == FailureAction::Rollback);
    match config.failure_action {
        FailureAction::Continue => false,
        FailureAction::Rollback if !back && service.previous_spec.is_some() && refusal.is_none() => {
            let message = format!("update rolled back {}", why.text);
            roll_back(scratch, service.id, None, now, &message, "automatic rollback");
            keep_output(scratch, service.id, message.len(), &why.output);
            scratch.edit_service(service.id, |s| {
                // A later rollback must not return to the spec that has just failed.
                s.previous_spec = None;
                if let Some(u) = &mut s.update {
                    u.rollback_cause = why.text;
                }
            });
            true
        }
        FailureAction::Pause | FailureAction::Rollback => {
            let (state, what) = pause_of(status);
            let message = format!("{what} paused {}", why.text);
            let outage = outage(scratch, service, back).unwrap_or_default()
                + &refusal.map(|why| format!("; {why}")).unwrap_or_default();
            scratch.edit_service(service.id, |s| {
                if let Some(u) = &mut s.update {
                    u.state = state;
                    u.set_message(format!("{message}{outage}"));
                    u.timed_out = late.is_some();
                }
            });
            keep_output(scratch, service.id, message.len(), &why.output);
            drop_prepared(scratch, service);
            true
        }
    }
}

/// Keeps the output of a probe or hook, which belongs after the first `at` bytes of the rollout's message.
fn keep_output(scratch: &mut Scratch, service: ServiceId, at: usize, output: &str) {
    if output.is_empty() {
        return;
    }
    scratch.edit_service(service, |s| {
        if let Some(u) = &mut s.update
            && let Some((cause, advice)) = u.message.split_at_checked(at)
        {
            u.full_message = QuotedText::new(cause, output).whole() + advice;
        }
    });
}

/// The end of the message of a pause that leaves a route without a task. Only the user knows whether the earlier version can still
/// read the data, so the rollout does not go back by itself.
fn outage(state: &State, service: &Service, is_rollback: bool) -> Option<String> {
    if state
        .tasks_of_service(service.id)
        .any(|t| t.is_live() && t.is_ready())
    {
        return None;
    }
    let routes = service.spec.effective_routes();
    let route = routes.iter().find(|route| {
        route.redirect_to.is_empty()
            && service
                .open_handovers()
                .all(|h| h.from == service.id || h.route.name() != route.name())
    })?;
    let name = &service.spec.name;
    let way_out = if is_rollback || service.previous_spec.is_none() {
        format!("correct the service with `rswarm service update {name}`")
    } else {
        format!("if the earlier version can still use the data, run `rswarm service rollback {name}`")
    };
    Some(format!(
        "; the site {} went down, because no task was ready: {way_out}",
        route.name()
    ))
}

/// Ends the new tasks of a rollout in all slots where the old task still runs. The old tasks continue, and so does a
/// task that [awaits its first health](Task::awaits_first_health).
pub(crate) fn drop_prepared(scratch: &mut Scratch, service: &Service) {
    for tasks in by_slot(scratch, service.id).into_values() {
        drop_prepared_of(scratch, service, &tasks);
    }
}

fn drop_prepared_of(scratch: &mut Scratch, service: &Service, tasks: &SlotTasks) {
    let old_lives = tasks.iter().any(|t| t.is_live() && !service.is_current(t));
    // If an old task ends before this is applied, the decision must be made again.
    for old in tasks.iter().filter(|t| t.is_live() && !service.is_current(t)) {
        scratch.require_unchanged(Key::Task(old.id));
    }
    for task in tasks
        .iter()
        .filter(|t| old_lives && t.is_live() && service.is_current(t) && !t.awaits_first_health())
    {
        scratch.edit_task(task.id, |t| t.desired = DesiredState::Shutdown);
    }
}

/// Ends tasks of earlier rollouts that this rollout replaces. If a slot has several old tasks, the one that serves
/// clients stays, but a move goes on while the rollout waits for its start. A task that a rollback takes back does not start any more. Returns whether any task was ended.
fn retire_superseded(
    scratch: &mut Scratch,
    service: &Service,
    slots: &BTreeMap<SlotKey, SlotTasks>,
    nodes: &mut NodeWait<'_>,
    now: Timestamp,
) -> bool {
    let mut any = false;
    for tasks in slots.values() {
        let old = || tasks.iter().filter(|t| t.is_live() && !service.is_current(t));
        let has_choice = old().nth(1).is_some();
        let is_move =
            || has_choice && old().map(|t| t.spec_version).min() == old().map(|t| t.spec_version).max();
        if is_move() && !super::moves::replaces_tasks(scratch, service) {
            continue;
        }
        let serves = |t: &&Arc<Task>| {
            let running = port_wait::is_up(scratch, service, t, now) && t.desired == DesiredState::Running;
            let is_needed = has_choice && nodes.has_disconnected_user(scratch, service, t);
            (
                running,
                is_needed,
                t.desired == DesiredState::Running,
                t.status.state,
            )
        };
        let may_stay = |t: &&Arc<Task>| t.status.state > TaskState::Ready || !service.takes_back(t);
        let kept = old().filter(may_stay).max_by_key(serves).map(|t| t.id);
        for task in old().filter(|t| Some(t.id) != kept) {
            scratch.edit_task(task.id, |t| t.desired = DesiredState::Shutdown);
            any = true;
        }
    }
    any
}

fn progress_of(
    state: &State,
    service: &Service,
    tasks: &SlotTasks,
    config: &UpdateConfig,
    now: Timestamp,
) -> SlotProgress {
    let live: Vec<&Arc<Task>> = tasks.iter().filter(|t| t.is_live()).collect();
    let old = live.iter().any(|t| !service.is_current(t));
    let Some(fresh) = live.iter().rev().find(|t| service.is_current(t)) else {
        // If the last task of the slot ended with another spec, the slot is changed like any other.
        return match tasks.last() {
            Some(last) if old && of_rollout(service, last) && last.is_done() => SlotProgress::Changing,
            _ if old || needs_retry(service, tasks) => SlotProgress::Old,
            // A drain has taken the new task away, and its successor needs the watch.
            Some(last) if of_rollout(service, last) && !ended_by_itself(last) => SlotProgress::Changing,
            // So does the next try of a task that could not start.
            Some(last)
                if of_rollout(service, last)
                    && !last.has_started()
                    && restart_after(service, tasks) != Restart::Never =>
            {
                SlotProgress::Changing
            }
            Some(last) if service.is_current(last) => SlotProgress::Empty,
            Some(last) if ended_by_itself(last) => SlotProgress::Old,
            Some(_) => SlotProgress::Vacant,
            None => SlotProgress::Empty,
        };
    };
    let lacks_port = of_rollout(service, fresh) && port_wait::must_listen(service, fresh);
    if old || lacks_port || fresh.status.state != TaskState::Running {
        return SlotProgress::Changing;
    }
    let good_at = watched_since(service, config, fresh) + config.monitor_or_default();
    let is_watched = good_at > now || (of_rollout(service, fresh) && watch::is_open(service, fresh, now));
    // A task from before the rollout needs no check. Rollbacks leave such tasks running. A pause does not end a watch.
    let began = service.update.as_ref().map_or(Timestamp(0), |u| u.started_at);
    if fresh.meta.created_at < began {
        if of_rollout(service, fresh) && is_watched {
            return SlotProgress::Watched(good_at);
        }
        return SlotProgress::Done(Timestamp(0));
    }
    // A task that is not ready serves no clients. The next slots wait until it is ready again.
    if !port_wait::is_up(state, service, fresh, now) {
        return SlotProgress::Changing;
    }
    if is_watched {
        SlotProgress::Watched(good_at)
    } else if of_rollout(service, fresh) {
        SlotProgress::Done(good_at)
    } else {
        // The slot had this spec already, and only restarted. It belongs to no group of the rollout.
        SlotProgress::Done(Timestamp(0))
    }
}

/// Stops the old task of each slot when the new one is prepared (stop-first) or ready (start-first) (trap D1). Only a rollout that
/// keeps its versions apart may stop one earlier.
fn hand_over(
    scratch: &mut Scratch,
    service: &Service,
    slots: &BTreeMap<SlotKey, SlotTasks>,
    config: &UpdateConfig,
    (budget, nodes): (&mut StopBudget<'_>, &mut NodeWait<'_>),
    now: Timestamp,
    wake: &mut Wake,
) {
    let needs_no_node = recreate::stops_without_successor(scratch, service);
    for tasks in slots.values() {
        let fresh = tasks.iter().rev().find(|t| t.is_live() && service.is_current(t));
        // A short task may be done before the managers see it ready.
        let done = || tasks.last().filter(|t| of_rollout(service, t) && t.is_done());
        let Some(fresh) = fresh.or_else(done) else {
            continue;
        };
        let order = order_of(service, config, tasks);
        if order == UpdateOrder::StartFirst
            && fresh.is_ready()
            && let Some(end) = watch::end_of_overlap(service, config, fresh)
            && (end > now || (fresh.watch_asked_at.is_some() && watch::is_open(service, fresh, now)))
        {
            wake.at_some(Some(end).filter(|end| *end > now));
            continue;
        }
        let enough = match order {
            UpdateOrder::StopFirst => {
                fresh.status.state >= TaskState::Ready || (needs_no_node && fresh.lacks_node())
            }
            UpdateOrder::StartFirst => port_wait::is_up(scratch, service, fresh, now) || fresh.is_done(),
        };
        if !enough || !scratch.has_room(service.id) {
            continue;
        }
        for old in tasks.iter().filter(|t| t.is_live() && !service.is_current(t)) {
            if nodes.holds(scratch, service, old, Some(fresh)) {
                continue;
            }
            if order == UpdateOrder::StopFirst
                && (waits_for_daemon(scratch, old) || !budget.spend(scratch, old))
            {
                continue;
            }
            scratch.edit_task(old.id, |t| t.desired = DesiredState::Shutdown);
        }
    }
}

/// Stops old tasks whose successors find no node beside them, as far as `max_unavailable` allows it. Unlike the budget, this also
/// counts the slots without a node, because the new spec may fit nowhere.
fn make_room(
    scratch: &mut Scratch,
    service: &Service,
    slots: &BTreeMap<SlotKey, SlotTasks>,
    config: &UpdateConfig,
    budget: &mut StopBudget<'_>,
    nodes: &mut NodeWait<'_>,
) {
    let allowed = service.spec.slots.unavailable(slots.len() as u64);
    if allowed == 0 || config.order == UpdateOrder::StopFirst {
        return;
    }
    let mut missing = slots.values().filter(|tasks| !is_available(tasks)).count() as u64;
    for tasks in slots.values() {
        let live = || tasks.iter().filter(|t| t.is_live());
        // The rollout may just have given up on the new task.
        let is_wanted = |t: &Task| scratch.task(t.id).is_some_and(|t| t.is_live());
        let is_stuck = live().any(|t| service.is_current(t) && t.lacks_node() && is_wanted(t));
        let costs = is_available(tasks);
        if !is_stuck || (costs && missing >= allowed) || !scratch.has_room(service.id) {
            continue;
        }
        missing += u64::from(costs);
        for old in live().filter(|t| !service.is_current(t)) {
            if !nodes.holds(scratch, service, old, None) && budget.spend(scratch, old) {
                scratch.edit_task(old.id, |t| t.desired = DesiredState::Shutdown);
            }
        }
    }
}

/// Whether a task waits, and its version may not start any more.
fn is_held_back(service: &Service, task: &Task) -> bool {
    task.desired == DesiredState::Ready && dependencies::is_superseded(service, &task.spec, task.spec_version)
}

/// Creates new tasks in as many slots as the settings `parallelism`, `delay` and `monitor` allow.
#[expect(clippy::too_many_arguments, reason = "the rollout's whole view")]
fn begin(
    scratch: &mut Scratch,
    service: &Service,
    slots: &BTreeMap<SlotKey, SlotTasks>,
    (progress, begun): (&BTreeMap<SlotKey, SlotProgress>, usize),
    config: &UpdateConfig,
    budget: &mut StopBudget<'_>,
    now: Timestamp,
    ids: &mut dyn IdSource,
    wake: &mut Wake,
) {
    let canaries = (service.update.as_ref()).and_then(|u| canaries(u, config));
    let old = progress.iter().filter(|(_, p)| **p == SlotProgress::Old);
    // A task without a node serves no clients, so its slot changes at once. Otherwise the old spec could take free room
    // from the new one. So does a slot whose version may not start any more.
    let is_ordered = service.spec.slots.is_ordered();
    let skips_turn = |tasks: &SlotTasks| {
        if is_ordered {
            slot_order::needs_repair(service, tasks)
        } else {
            has_no_place(tasks)
                || tasks
                    .iter()
                    .rfind(|t| t.is_live())
                    .is_some_and(|t| is_held_back(service, t))
        }
    };
    let (at_once, waiting): (Vec<SlotKey>, Vec<SlotKey>) =
        (old.map(|(slot, _)| *slot)).partition(|slot| canaries.is_none() && skips_turn(&slots[slot]));
    for slot in &at_once {
        if !scratch.has_room(service.id) {
            return;
        }
        change_slot(scratch, service, (*slot, &slots[slot]), config, now, ids);
    }
    // Slots that do not serve come first, because their change costs nothing, and the budget may be waiting for them.
    let (mut serving, mut idle): (Vec<SlotKey>, Vec<SlotKey>) = waiting
        .into_iter()
        .partition(|slot| slots[slot].iter().any(|t| budget.serves(scratch, t)));
    if is_ordered {
        serving.reverse();
    }
    // A silent daemon would let the new task miss its deadline.
    serving.sort_by_cached_key(|slot| {
        slots[slot]
            .iter()
            .any(|t| budget.unheard_since(scratch, t).is_some())
    });
    // A canary needs a node.
    serving.extend(idle.extract_if(.., |slot| canaries.is_some() && has_no_place(&slots[slot])));
    let mut waiting = [idle, serving].concat();
    // The slot of a global service cannot change while its node is away, and would hold up the others. A paused node comes last too.
    waiting.sort_by_cached_key(|slot| slots[slot].iter().any(|t| node::keeps(scratch, t)));
    let mut is_held = |state: &State, tasks: &SlotTasks| {
        order_of(service, config, tasks) == UpdateOrder::StopFirst
            && tasks
                .iter()
                .any(|t| !service.is_current(t) && budget.awaited(state, t).is_some())
    };
    let (mut progress, awaited) = (progress.clone(), slot_order::awaited(slots));
    for (slot, own) in &mut progress {
        let is_passed = service.ignores_budget() && is_added(service, &slots[slot]);
        if *own == SlotProgress::Changing && (is_passed || is_held(scratch, &slots[slot])) {
            // The slot for which this one waits may need its turn.
            *own = SlotProgress::Old;
        } else if is_ordered && at_once.contains(slot) {
            *own = SlotProgress::Changing;
        } else if is_ordered {
            let is_above = awaited.is_some_and(|lower| lower < *slot);
            *own = slot_order::for_pace(service, (&slots[slot], is_above), *own);
        }
    }
    let failed = service
        .update
        .as_ref()
        .map(|u| u.failed_slots.clone())
        .unwrap_or_default();
    let pace = pace(&progress, config, !failed.is_empty());
    // Tasks from before a pause belong to no group, but their delay goes on.
    let began = service.update.as_ref().map_or(Timestamp(0), |u| u.started_at);
    let not_before = (slots.values().flatten())
        .filter(|t| {
            !config.delay.is_zero() && of_rollout(service, t) && t.is_running() && t.meta.created_at < began
        })
        .map(|t| watched_since(service, config, t) + failure_window(config))
        .fold(pace.not_before, Timestamp::max);
    if not_before > now {
        wake.at(not_before);
        return;
    }
    let most = canaries.map_or(usize::MAX, |most| most.saturating_sub(begun));
    let retries = service
        .update
        .as_ref()
        .is_some_and(|u| is_patient(service, u, config));
    let mut pause = config.monitor_or_default();
    if retries {
        // A crash is no failure yet, so its slot keeps its turn.
        waiting.truncate(pace.slots);
        pause = pause.max(PREPARE_PAUSE);
    }
    // A slot whose new task failed is tried again after its restart delay. Other slots do not wait for it.
    let may_begin = |slot: &SlotKey| {
        let last = (slots[slot].iter().rev()).find(|t| ended_by_itself(t) && service.is_current(t));
        let retry_at = last
            .filter(|_| retries || failed.contains(slot))
            .map(|t| t.over_at() + wait_after(&slots[slot], t).max(pause));
        match retry_at {
            Some(at) if at > now => {
                wake.at(at);
                false
            }
            Some(_) | None => true,
        }
    };
    let next: Vec<SlotKey> = waiting.into_iter().filter(may_begin).collect();
    for slot in next.into_iter().take(pace.slots.min(most)) {
        if !scratch.has_room(service.id) {
            return;
        }
        if !is_held(scratch, &slots[&slot]) {
            change_slot(scratch, service, (slot, &slots[&slot]), config, now, ids);
        }
    }
}

/// Creates the new task of a slot. Old tasks without a node end at once, unless the new one is a canary.
fn change_slot(
    scratch: &mut Scratch,
    service: &Service,
    (slot, tasks): (SlotKey, &SlotTasks),
    config: &UpdateConfig,
    now: Timestamp,
    ids: &mut dyn IdSource,
) {
    let mut waits = config.order == UpdateOrder::StopFirst;
    if has_no_place(tasks)
        && service
            .update
            .as_ref()
            .and_then(|u| canaries(u, config))
            .is_none()
    {
        for task in tasks.iter().filter(|t| t.is_live()) {
            scratch.edit_task(task.id, |t| t.desired = DesiredState::Shutdown);
        }
        // An earlier task of the slot may still be stopping on a drained node.
        let is_busy = scratch
            .tasks_of_slot(service.id, slot)
            .any(|t| may_have_process(scratch, t));
        waits &= is_busy || slot_order::takes_turns(service, tasks) || recreate::has_phases(scratch, service);
    }
    let desired = if waits {
        DesiredState::Ready
    } else {
        DesiredState::Running
    };
    let spec = (scratch.parts_of(&service.spec).0, service.spec_version);
    make_task(scratch, service, (slot, 0), spec, desired, now, now, ids);
}

/// Ends the rollout. `warning` names the nodes that may still use its old tasks, or is empty.
fn complete(scratch: &mut Scratch, service: &Service, status: &UpdateStatus, warning: &str, now: Timestamp) {
    let (state, mut message) = if status.state == UpdateState::RollbackStarted {
        (UpdateState::RollbackCompleted, "rollback completed".to_owned())
    } else {
        (UpdateState::Completed, "update completed".to_owned())
    };
    let failed = status.failed_slots.len();
    if failed > 0 {
        message = format!("{message}; {failed} of {} slots failed", status.total_slots);
    }
    if !status.verdict.is_empty() {
        message = format!("{message}; {}", status.verdict);
    }
    if !warning.is_empty() {
        message = format!("{message}; {warning}");
    }
    // If the rollout gave up on a new task, the old task continues, unless it may never start.
    let held = (scratch.tasks_of_service(service.id)).filter(|t| is_held_back(service, t));
    for id in Vec::from_iter(held.map(|t| t.id)) {
        scratch.edit_task(id, |t| t.desired = DesiredState::Shutdown);
    }
    drop_prepared(scratch, service);
    scratch.edit_service(service.id, |s| {
        s.shared_ports.clear();
        if let Some(u) = &mut s.update {
            u.state = state;
            u.set_message(message);
            u.completed_at = Some(now);
            if !warning.is_empty() {
                warning.clone_into(&mut u.port_warning);
            }
        }
    });
}

#[cfg(test)]
mod tests {
    use model::object::Meta;

    use super::*;
    use crate::state::tests::spec;

    #[test]
    fn a_slot_is_left_without_a_place_only_if_its_new_task_has_none() {
        let service = Service {
            spec_version: 3,
            ..Service::new(ServiceId(1), Meta::default(), spec("new", 1))
        };
        // A task that never got a node, with its spec version and whether it still waits for one.
        let task = |(spec_version, is_live): (u64, bool)| {
            let mut task = Task {
                spec_version,
                desired: if is_live {
                    DesiredState::Running
                } else {
                    DesiredState::Shutdown
                },
                ..Task::default()
            };
            task.status.state = if is_live {
                TaskState::Pending
            } else {
                TaskState::Shutdown
            };
            task.status.error = "no suitable node".into();
            task.spec = Arc::new(spec(if spec_version == 3 { "new" } else { "old" }, 1).task);
            Arc::new(task)
        };
        for (name, tasks, want) in [
            ("neither task fits", vec![(2, false), (3, true)], true),
            ("an added replica does not fit", vec![(3, true)], true),
            (
                "an old task waits, and a later one has given up",
                vec![(1, true), (2, false)],
                false,
            ),
        ] {
            let tasks: SlotTasks = tasks.into_iter().map(task).collect();
            assert_eq!(had_no_place(&service, &tasks), want, "{name}");
        }
    }

    #[test]
    fn the_watch_of_a_task_from_before_a_pause_ends_at_its_time_even_if_the_task_is_not_ready() {
        let service = Service {
            update: Some(UpdateStatus::begun(UpdateState::Updating, Timestamp(2_000), "")),
            ..Service::new(ServiceId(1), Meta::default(), spec("new", 1))
        };
        let mut task = Task {
            spec_version: service.spec_version,
            desired: DesiredState::Running,
            running_at: Some(Timestamp(1_000)),
            ..Task::default()
        };
        (task.status.state, task.status.unready) = (TaskState::Running, true);
        let tasks = vec![Arc::new(task)];
        for (now, want) in [
            (3_000, SlotProgress::Watched(Timestamp(6_000))),
            (6_000, SlotProgress::Done(Timestamp(0))),
        ] {
            let got = progress_of(
                &State::new(),
                &service,
                &tasks,
                &service.spec.update,
                Timestamp(now),
            );
            assert_eq!(got, want, "at {now}");
        }
    }
}
