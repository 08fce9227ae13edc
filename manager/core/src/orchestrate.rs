//! Creates, replaces and ends the tasks of each service until they match its spec, and drives rollouts.

mod begun;
pub mod copied_mounts;
mod deadlines;
pub mod dependencies;
pub mod even_out;
mod exited_ports;
pub(crate) mod first_start;
pub mod job;
mod kept_files;
mod late_hooks;
mod leave;
mod lost;
mod moves;
mod new_networks;
mod new_placement;
mod next_spec;
mod node;
mod node_wait;
mod pace;
mod port_wait;
pub mod reap;
mod recreate;
pub(crate) mod restart;
mod restored_result;
pub mod revision;
mod rollout_config;
mod rollout_failures;
mod route_handover;
pub(crate) mod route_ports;
mod scale_down;
pub mod shortfall;
pub(crate) mod sleep;
mod slot_order;
mod slots;
mod start_rules;
pub(crate) mod stop_budget;
pub(crate) mod stop_order;
pub(crate) mod stop_timeout;
mod unstarted;
mod update;
pub mod waits;
mod watch;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use model::ids::IdSource;
use model::object::{Meta, Object, Service, SlotKey, Task, TaskStatus};
use model::spec::{ServiceMode, ServiceSpec, TaskSpec};
use model::task_state::{DesiredState, TaskState};
use model::{ServiceId, TaskId, Timestamp, template};

pub(crate) use begun::has_reached_all_slots;
pub(crate) use exited_ports::stop_exited_rivals;
pub(crate) use kept_files::only_restarts;
pub(crate) use leave::serves;
pub(crate) use lost::{give_up, has_run, holds_slot};
pub(crate) use node::{enforce_node, last_to_leave};
pub(crate) use node_wait::{NodeWait, PATIENCE as NODE_PATIENCE};
pub use restart::{Restart, ended_by_itself, restart_after};
pub(crate) use route_handover::{RouteTakers, may_run_twice};
pub(crate) use start_rules::{lost_restart, names_other_restart};
pub(crate) use update::{drop_prepared, is_paused_by_failure};

use self::next_spec::NextSpec;
use crate::state::{Scratch, State, references};
use crate::state::{migrations, volumes};

/// The tasks of one slot of a service, oldest first.
pub(crate) type SlotTasks = Vec<Arc<Task>>;

/// Brings the tasks of one service closer to its spec. Returns the time at which the service must be checked again;
/// `None` if only a change can make this necessary.
pub(crate) fn reconcile(
    scratch: &mut Scratch,
    id: ServiceId,
    nodes: &mut NodeWait<'_>,
    now: Timestamp,
    ids: &mut dyn IdSource,
) -> Option<Timestamp> {
    let mut wake = Wake::default();
    wake.at_some(drive(scratch, id, nodes, now, ids));
    nodes.show(scratch, id, &mut wake);
    nodes.confirm_guard(scratch, id, &mut wake);
    if nodes.has_answers() {
        watch::ask(scratch, id, now, &mut wake);
    }
    stop_timeout::hand_down(scratch, id);
    first_start::note_started(scratch, id);
    wake.at
}

fn drive(
    scratch: &mut Scratch,
    id: ServiceId,
    nodes: &mut NodeWait<'_>,
    now: Timestamp,
    ids: &mut dyn IdSource,
) -> Option<Timestamp> {
    sleep::enforce(scratch, id, now);
    lost::review_service(scratch, id);
    let Some(service) = scratch.service(id).cloned() else {
        return remove_all(scratch, id, now, ids);
    };
    let mut wake = Wake::default();
    match job::removal_time(scratch, &service) {
        Some(at) if at <= now => {
            scratch.delete(model::object::Key::Service(id));
            return remove_all(scratch, id, now, ids);
        }
        Some(at) => wake.at(at),
        None => {}
    }
    start_rules::hand_down(scratch, &service);
    new_networks::hand_down(scratch, &service);
    new_placement::hand_down(scratch, &service);
    // These have no tasks for routes, but may define logins.
    if (service.is_stopped || service.spec.mode.is_job())
        && let Some(at) = route_handover::drive(scratch, id, now)
    {
        wake.at(at);
    }
    if service.is_stopped {
        stop_all(scratch, id, now, &mut wake);
        return wake.at;
    }
    if service.restored_version == Some(service.spec_version)
        && !restored_result::record(scratch, &service, now, ids)
    {
        return wake.at;
    }
    let is_shut_out = leave::for_handover(scratch, &service, now, ids);
    // A drain must know which tasks remain.
    let are_closed = scale_down::drive(scratch, &service, now, &mut wake);
    let handing_over = leave::enforce(scratch, &service, now, &mut wake);
    if service.spec.mode.is_job() {
        job::drive(scratch, id, now, ids, &mut wake);
        sleep::wake_dependencies(scratch, &service, now);
        lost::review_service(scratch, id);
        finish_unplaced(scratch, id, now);
        reap::history(scratch, id);
        return wake.at;
    }
    job::drop_outdated(scratch, &service);
    let mut wanted = wanted_slots(scratch, &service);
    close_node_slots(scratch, &service, &wanted);
    // The end of the handover changes the waiting tasks, so the service is reconciled again.
    if are_closed && !is_shut_out && scratch.has_room(id) {
        open_slots_for_rollout(scratch, &service, &wanted, now, ids, &mut wake);
        if scratch.has_room(id) {
            update::drive(scratch, id, &wanted, nodes, now, ids, &mut wake);
        }
    }
    // The rollout may have changed the spec back to the earlier one, and the replicas with it.
    let replicas = service.spec.mode.replicas();
    let service = scratch.service(id).cloned().unwrap_or(service);
    if service.spec.mode.replicas() != replicas {
        scale_down::drive(scratch, &service, now, &mut wake);
        wanted = wanted_slots(scratch, &service);
    }
    let leaving = leaving(scratch, id);
    fill_slots(scratch, &service, (&wanted, &leaving), now, ids, &mut wake);
    if scratch.has_room(id) {
        moves::drive(scratch, &service, &handing_over, now, ids, &mut wake);
    }
    let slots = by_slot(scratch, id);
    for task in slots.values().flatten() {
        wake.at_some(port_wait::ends_at(scratch, &service, task, now));
    }
    start_prepared(scratch, &service, slots, &leaving, now, &mut wake);
    if let Some(at) = route_handover::drive(scratch, id, now) {
        wake.at(at);
    }
    // Tasks of removed services may have waited for this one.
    for earlier in BTreeSet::from_iter(service.earlier_services()) {
        if scratch.service(earlier).is_none()
            && let Some(at) = remove_all(scratch, earlier, now, ids)
        {
            wake.at(at);
        }
    }
    sleep::wake_dependencies(scratch, &service, now);
    lost::review_service(scratch, id);
    finish_unplaced(scratch, id, now);
    reap::history(scratch, id);
    wake.at
}

/// Collects the times at which a service must be checked again, and keeps the earliest one.
#[derive(Debug, Default)]
pub(crate) struct Wake {
    at: Option<Timestamp>,
}

impl Wake {
    pub(crate) fn at(&mut self, time: Timestamp) {
        self.at = Some(self.at.map_or(time, |t| t.min(time)));
    }

    fn at_some(&mut self, time: Option<Timestamp>) {
        self.at = self.at.into_iter().chain(time).min();
    }
}

/// The tasks of a service, grouped by slot. The tasks of each slot are ordered from oldest to newest.
pub(crate) fn by_slot(state: &State, id: ServiceId) -> BTreeMap<SlotKey, SlotTasks> {
    let mut slots: BTreeMap<SlotKey, SlotTasks> = BTreeMap::new();
    for task in state
        .tasks_of_service(id)
        .filter(|t| t.desired != DesiredState::Remove)
    {
        slots.entry(task.slot).or_default().push(task.clone());
    }
    for tasks in slots.values_mut() {
        // If two tasks of a slot were created in the same millisecond, the one that is still wanted is the younger.
        tasks.sort_by_key(|t| (t.meta.created_at, t.desired.is_live(), t.id));
    }
    slots
}

/// The present canaries of a service that have not ended, also those that are not ready.
pub fn canaries(state: &State, service: &Service) -> BTreeSet<TaskId> {
    if service.canary_split().is_none() {
        return BTreeSet::new();
    }
    let tasks = state.tasks_of_service(service.id);
    let canaries = tasks.filter(|t| !t.status.state.is_terminal() && service.is_canary(t));
    canaries.map(|t| t.id).collect()
}

pub(crate) fn wanted_slots(state: &State, service: &Service) -> Vec<SlotKey> {
    match service.spec.mode {
        // Jobs fill their slots run by run.
        ServiceMode::ReplicatedJob { .. } | ServiceMode::GlobalJob => Vec::new(),
        ServiceMode::Replicated { .. } => slots::wanted(service, &by_slot(state, service.id)),
        ServiceMode::Global => node::eligible(state, service)
            .into_iter()
            .map(SlotKey::Node)
            .collect(),
    }
}

/// Ends the tasks of a global service on the nodes that do not need one any more.
fn close_node_slots(scratch: &mut Scratch, service: &Service, wanted: &[SlotKey]) {
    if !service.spec.mode.is_global() {
        return;
    }
    let wanted = BTreeSet::from_iter(wanted);
    for (slot, tasks) in by_slot(scratch, service.id) {
        // A global service keeps its task on a paused node. Tasks that ended on a removed node are history.
        // While a slot keeps a live task, a rollout would create the waiting successor again.
        let is_open = tasks.iter().any(|t| t.is_live() && node::keeps(scratch, t));
        if wanted.contains(&slot) || is_open || !scratch.has_room(service.id) {
            continue;
        }
        for task in &tasks {
            if task.desired.is_live()
                && !node::keeps(scratch, task)
                && !migrations::is_running_attempt(scratch, task)
            {
                scratch.edit_task(task.id, |t| t.desired = DesiredState::Shutdown);
            }
        }
    }
}

/// Fills the new slots before an active rollout takes its step. So they are its first group.
fn open_slots_for_rollout(
    scratch: &mut Scratch,
    service: &Service,
    wanted: &[SlotKey],
    now: Timestamp,
    ids: &mut dyn IdSource,
    wake: &mut Wake,
) {
    if !service.update.as_ref().is_some_and(|u| u.state.is_active()) {
        return;
    }
    let open = by_slot(scratch, service.id);
    let new = Vec::from_iter(wanted.iter().copied().filter(|slot| !open.contains_key(slot)));
    if !new.is_empty() {
        fill_slots(
            scratch,
            service,
            (&new, &leaving(scratch, service.id)),
            now,
            ids,
            wake,
        );
    }
}

fn fill_slots(
    scratch: &mut Scratch,
    service: &Service,
    (wanted, leaving): (&[SlotKey], &BTreeSet<SlotKey>),
    now: Timestamp,
    ids: &mut dyn IdSource,
    wake: &mut Wake,
) {
    let mut slots = by_slot(scratch, service.id);
    let mut specs = NextSpec::of(scratch, service);
    for slot in wanted {
        if !scratch.has_room(service.id) {
            break;
        }
        let tasks = slots.remove(slot).unwrap_or_default();
        fill_slot(
            scratch,
            (service, &mut specs),
            *slot,
            (&tasks, leaving.contains(slot)),
            now,
            ids,
            wake,
        );
    }
}

/// Creates a task for a slot without a live task, if the restart policy allows it.
fn fill_slot(
    scratch: &mut Scratch,
    (service, specs): (&Service, &mut NextSpec<'_>),
    slot: SlotKey,
    (tasks, leaving): (&SlotTasks, bool),
    now: Timestamp,
    ids: &mut dyn IdSource,
    wake: &mut Wake,
) {
    retire_ended(scratch, tasks);
    let (own, successors) = unstarted::split(service, tasks);
    if own.iter().any(|t| t.fills_slot()) {
        return;
    }
    let is_excused =
        |last: &Arc<Task>| service.is_current(last) && volumes::has_failed_by_handover(scratch, last);
    let run_at = match restart_after(service, own) {
        Restart::Never if tasks.last().is_some_and(is_excused) => now,
        Restart::Never => return,
        Restart::Now => now,
        Restart::At(at) => at.max(now),
        Restart::NotBefore(at) if at > now => {
            wake.at(at);
            return;
        }
        Restart::NotBefore(_) => now,
    };
    let last = update::task_to_continue(scratch, service, own);
    let Some((spec, version)) = specs.take(scratch, last) else {
        return;
    };
    // The rollout makes the next successor, so the newest task of a slot never has an older spec than a live one.
    for task in successors.iter().filter(|t| t.is_live()) {
        scratch.edit_task(task.id, |t| t.desired = DesiredState::Shutdown);
    }
    let busy = leaving || tasks.iter().any(|t| may_have_process(scratch, t));
    if run_at > now {
        wake.at(run_at);
    }
    let held = dependencies::task_is_blocked(scratch, service, &spec, version);
    let desired = if run_at > now || busy || held || slot_order::takes_turns(service, tasks) {
        DesiredState::Ready
    } else {
        DesiredState::Running
    };
    let id = make_task(
        scratch,
        service,
        (slot, 0),
        (spec, version),
        desired,
        run_at,
        now,
        ids,
    );
    if last.is_some_and(ended_by_itself) {
        scratch.edit_task(id, |t| t.missing_since = stop_budget::missing_since(own));
    }
}

/// Changes the desired state of ended tasks to Shutdown. `service ps` uses this to tell them from the tasks that
/// replaced them.
fn retire_ended(scratch: &mut Scratch, tasks: &[Arc<Task>]) {
    for task in tasks
        .iter()
        .filter(|t| t.status.state.is_terminal() && t.desired.is_live())
    {
        scratch.edit_task(task.id, |t| t.desired = DesiredState::Shutdown);
    }
}

/// Slots that were closed, but whose old task may still have a process. If such a slot is opened again, its new task
/// waits for the old one.
fn leaving(scratch: &Scratch, id: ServiceId) -> BTreeSet<SlotKey> {
    scratch
        .tasks_of_service(id)
        .filter(|t| is_leaving(scratch, t))
        .map(|t| t.slot)
        .collect()
}

fn is_leaving(state: &State, task: &Task) -> bool {
    task.desired == DesiredState::Remove && may_have_process(state, task)
}

/// Whether a task may still have a process. If so, the task that replaces it must wait.
fn may_have_process(state: &State, task: &Task) -> bool {
    !task.status.state.is_terminal()
        && task
            .node
            .is_some_and(|n| !lost::is_lost(state, n, task) || holds_slot(state, task))
}

#[expect(clippy::too_many_arguments, reason = "a task is made of this many things")]
pub(crate) fn make_task(
    scratch: &mut Scratch,
    service: &Service,
    (slot, iteration): (SlotKey, u64),
    (spec, spec_version): (Arc<TaskSpec>, u64),
    desired: DesiredState,
    run_at: Timestamp,
    now: Timestamp,
    ids: &mut dyn IdSource,
) -> TaskId {
    let id = TaskId::new(ids);
    let uses_labels = spec.containers().any(template::uses_labels)
        || model::compose_names::needs_labels(&service.spec)
        || slots::has_template_files(scratch, &spec);
    let service_labels = uses_labels.then(|| scratch.parts_of(&service.spec).1);
    let must_pass_check = !spec.rules().stops_when_unhealthy
        && spec_version == service.spec_version
        && update::replaces_healthy(scratch, service, slot);
    let was_awaited = migrations::is_awaited(scratch, &service.spec.name);
    // Two containers that run side by side cannot share files.
    let source = kept_files::source(scratch, service, slot, &spec, spec_version)
        .filter(|old| desired == DesiredState::Ready || !may_have_process(scratch, old));
    if let Some(source) = &source {
        kept_files::keep(scratch, source);
    }
    scratch.put(Object::Task(Arc::new(Task {
        id,
        meta: Meta {
            version: 0,
            created_at: now,
            updated_at: now,
        },
        service: service.id,
        service_name: service.spec.name.clone(),
        service_labels: service_labels.unwrap_or_default(),
        slot,
        spec,
        spec_version,
        desired,
        run_at,
        status: TaskStatus::new(now),
        iteration,
        must_pass_check,
        was_awaited,
        files_from: source.map(|old| old.id),
        ..Task::default()
    })));
    id
}

/// Starts prepared tasks when their start time has come and the tasks that they replace have ended.
fn start_prepared(
    scratch: &mut Scratch,
    service: &Service,
    slots: BTreeMap<SlotKey, SlotTasks>,
    leaving: &BTreeSet<SlotKey>,
    now: Timestamp,
    wake: &mut Wake,
) {
    let awaits_old_tasks = recreate::awaited(scratch, service).is_some();
    let awaited = slot_order::awaited(&slots);
    for (slot, tasks) in slots {
        let Some(waiting) = tasks
            .iter()
            .find(|t| t.desired == DesiredState::Ready && t.is_live())
        else {
            continue;
        };
        let is_taken = (tasks.iter())
            .filter(|t| t.id != waiting.id && !unstarted::is_fetching_successor(service, t, waiting))
            .any(|t| t.fills_slot() || may_have_process(scratch, t));
        if is_taken || leaving.contains(&slot) {
            continue;
        }
        let restarts = |t: &Arc<Task>| t.spec_version == waiting.spec_version && t.has_started();
        if awaits_old_tasks && service.is_current(waiting) && !tasks.iter().any(restarts) {
            continue;
        }
        if awaited.is_some_and(|lower| lower < slot) && slot_order::takes_turns(service, &tasks) {
            continue;
        }
        if waiting.run_at > now {
            wake.at(waiting.run_at);
            continue;
        }
        if late_hooks::is_blocked(scratch, service, waiting, now, wake) || !scratch.has_room(service.id) {
            continue;
        }
        // Another task may have started with the files while this one waited.
        let holder = kept_files::holder(&tasks).filter(|t| t.has_earlier_files());
        let files_from = waiting.files_from.map(|named| holder.map_or(named, |t| t.id));
        // The time limit of a run counts from the end of this wait.
        let run_at = if service.spec.slots.run_timeout.is_zero() {
            waiting.run_at
        } else {
            now
        };
        scratch.edit_task(waiting.id, |t| {
            t.missing_since = t.missing_since.or(Some(now));
            (t.desired, t.files_from, t.run_at) = (DesiredState::Running, files_from, run_at)
        });
    }
}

/// Ends tasks that are not wanted any more and have no node, because no agent can end them.
fn finish_unplaced(scratch: &mut Scratch, id: ServiceId, now: Timestamp) {
    let ended: Vec<TaskId> = scratch
        .tasks_of_service(id)
        .filter(|t| !t.desired.is_live() && t.node.is_none() && !t.status.state.is_terminal())
        .map(|t| t.id)
        .collect();
    for task in ended {
        scratch.edit_task(task, |t| {
            t.status.state = TaskState::Shutdown;
            t.status.at = now;
            t.status.message = "shutdown before it was assigned".into();
        });
    }
}

/// Ends the tasks of a stopped service. They stay in the history, with their logs and files.
fn stop_all(scratch: &mut Scratch, id: ServiceId, now: Timestamp, wake: &mut Wake) {
    let tasks = scratch.tasks_of_service(id).cloned().collect();
    stop_order::end_tasks(scratch, id, (tasks, DesiredState::Shutdown), now, wake);
    lost::review_service(scratch, id);
    finish_unplaced(scratch, id, now);
    reap::history(scratch, id);
    wake.at_some(route_handover::drive(scratch, id, now));
}

/// Ends the tasks of a removed service, unless routes or other services still need them. Returns the time of the next restart.
fn remove_all(
    scratch: &mut Scratch,
    id: ServiceId,
    now: Timestamp,
    ids: &mut dyn IdSource,
) -> Option<Timestamp> {
    let takers = RouteTakers::of(scratch, id);
    let (mut ending, mut wake) = (
        Vec::from_iter(scratch.tasks_of_service(id).cloned()),
        Wake::default(),
    );
    let slots = by_slot(scratch, id).into_values();
    let kept = Vec::from_iter(slots.filter_map(|tasks| Some(takers.as_ref()?.kept(&tasks))));
    let kept_ids = BTreeSet::from_iter(kept.iter().flatten().map(|t| t.id));
    ending.retain(|t| !kept_ids.contains(&t.id));
    stop_order::end_tasks(scratch, id, (ending, DesiredState::Remove), now, &mut wake);
    for tasks in kept {
        if !tasks.is_empty() && scratch.has_room(id) {
            refill_for_routes(scratch, &tasks, now, ids, &mut wake);
        }
    }
    finish_unplaced(scratch, id, now);
    reap::history(scratch, id);
    wake.at
}

/// Replaces the task in a slot of a removed service that still answers routes, as its restart policy says.
fn refill_for_routes(
    scratch: &mut Scratch,
    tasks: &[Arc<Task>],
    now: Timestamp,
    ids: &mut dyn IdSource,
    wake: &mut Wake,
) {
    retire_ended(scratch, tasks);
    for task in tasks.iter().filter(|t| t.is_live()) {
        if task.node.is_some() && leave::must_leave(scratch, task) {
            scratch.edit_task(task.id, |t| t.desired = DesiredState::Shutdown);
        }
    }
    let is_filled = tasks
        .iter()
        .any(|t| scratch.task(t.id).is_some_and(|t| t.is_live()));
    let Some(last) = tasks.last().filter(|_| !is_filled) else {
        return;
    };
    let has_lost_its_node = matches!(last.slot, SlotKey::Node(_)) && leave::must_leave(scratch, last);
    // The removal of a whole stack takes the networks and files with it.
    if has_lost_its_node || references(&last.spec).any(|key| scratch.object(key).is_none()) {
        return;
    }
    let spec = ServiceSpec {
        name: last.service_name.clone(),
        labels: (*last.service_labels).clone(),
        ..ServiceSpec::default()
    };
    let service = Service::new(last.service, Meta::default(), spec);
    match restart_after(&service, tasks) {
        Restart::Never => {}
        Restart::At(at) | Restart::NotBefore(at) if at > now => wake.at(at),
        Restart::Now | Restart::At(_) | Restart::NotBefore(_) => {
            let (place, spec) = ((last.slot, 0), (last.spec.clone(), last.spec_version));
            make_task(
                scratch,
                &service,
                place,
                spec,
                DesiredState::Running,
                now,
                now,
                ids,
            );
        }
    }
}
