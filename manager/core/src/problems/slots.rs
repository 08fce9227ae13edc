//! Sums up the tasks of one service, so that a review need not read tasks that have not changed.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use model::object::{Activity, Availability, Service, SlotKey, Task, TaskLoss};
use model::spec::ServiceMode;
use model::task_state::{DesiredState, TaskState};
use model::{NodeId, Timestamp};

use super::crowding::MemberCrowd;
use crate::orchestrate::{Restart, dependencies, ended_by_itself, even_out, restart_after};
use crate::state::State;
use crate::state::migrations::is_awaited;
use crate::state::volumes::{is_shut_out, of_task, waits_for_move};

/// Time for which a start without a failure is normal.
const START_TIME: Duration = Duration::from_secs(120);
/// A program that exits with 0 after this time has done so on purpose, as a worker with a limit for its age does.
const PLANNED_EXIT_AFTER: Duration = Duration::from_secs(10);
/// Time for which a service that has served may be without any ready task, as in a stop-first rollout.
const REPLACEMENT_TIME: Duration = Duration::from_secs(30);
/// Time for which a task may lack a node, as while other tasks make room.
const PLACEMENT_TIME: Duration = Duration::from_secs(3);
/// A slot is in a crash loop if this many of its tasks or their containers have ended within [`CRASH_WINDOW`].
const CRASHES: usize = 3;
/// So many suffice within that time after the start of a rollout, because its author still watches.
const CRASHES_OF_NEW_VERSION: usize = 2;
pub(super) const CRASH_WINDOW: Duration = Duration::from_secs(15 * 60);
/// Maximum number of awaited volumes of one service. More of them have a common cause.
const AWAITED_MAX: usize = 16;

/// The tasks of one service in short.
#[derive(Debug, Default)]
pub(super) struct SlotSurvey {
    /// The index of the state that was read; absent: the survey is outdated.
    pub(super) index: Option<u64>,
    /// Number of tasks that were read.
    pub(super) tasks: usize,
    pub(super) ready: usize,
    /// Number of slots that should have a ready task.
    pub(super) wanted: usize,
    /// The silent nodes that explain slots without a ready task.
    pub(super) lost_on: BTreeSet<NodeId>,
    /// The silent nodes with ready tasks, if no other node has one.
    pub(super) unwatched_on: BTreeSet<NodeId>,
    /// Of the other slots without a ready task, the one that is a problem first.
    pub(super) gap: Option<SlotGap>,
    /// A new task that has no node or no image, while an old one serves its slot.
    pub(super) stuck: Option<SlotGap>,
    /// A container that a ready task lacks, and the time of its report.
    pub(super) lost_sidecar: Option<(String, Timestamp)>,
    /// The volumes of slots without a ready task.
    pub(super) awaited: BTreeSet<String>,
    /// The node with most members of the service.
    pub(super) crowd: Option<MemberCrowd>,
    /// The node with all replicas of the service.
    pub(super) shared_node: Option<NodeId>,
    /// The crash loop with the latest crash.
    pub(super) crash_loop: Option<SlotLoop>,
    /// Number of slots in a crash loop.
    pub(super) looping: usize,
    /// Whether one of these slots has no ready task, so that the end of its loop is unknown.
    pub(super) has_gap_in_loop: bool,
    /// When requests last had a reason to fail that another rule judges.
    pub(super) unserved_at: Option<Timestamp>,
    /// How the last task has failed.
    pub(super) last_failure: String,
    /// Whether that task did not start, or its node stopped it. Then its log lacks the reason.
    pub(super) is_failure_unlogged: bool,
    /// Whether the restart policy gives a slot with a failed task no further one.
    pub(super) has_given_up: bool,
    /// Whether the kernel has killed that task for memory.
    pub(super) is_out_of_memory: bool,
    /// Whether the program of that task has ended with exit code 0.
    pub(super) is_clean_exit: bool,
    /// The container whose log explains the last failure, in a task with several.
    pub(super) crashed_container: Option<String>,
    /// The last crashes of each slot. The history of tasks may be too short for them.
    crashes: BTreeMap<SlotKey, BTreeSet<Timestamp>>,
    /// The spec and the user's start to which the crashes belong.
    life: (u64, Option<Timestamp>),
}

/// A slot without a ready task.
#[derive(Debug)]
pub(super) struct SlotGap {
    pub(super) since: Timestamp,
    pub(super) normal_until: Timestamp,
    pub(super) is_unplaced: bool,
    pub(super) cause: String,
}

impl SlotGap {
    fn new(since: Timestamp, normal_for: Duration, cause: String) -> Self {
        Self {
            since,
            normal_until: since + normal_for,
            is_unplaced: false,
            cause,
        }
    }
}

/// The first and the last of the recent crashes in one slot, and their number.
#[derive(Debug, Clone, Copy)]
pub(super) struct SlotLoop {
    pub(super) first: Timestamp,
    pub(super) last: Timestamp,
    pub(super) count: u32,
}

impl SlotLoop {
    /// Twice the usual time between two crashes.
    pub(super) fn two_periods(self) -> Duration {
        self.last.since(self.first) * 2 / (self.count - 1)
    }
}

impl SlotSurvey {
    pub(super) fn renew(
        &mut self,
        state: &State,
        service: &Service,
        silent: &BTreeSet<NodeId>,
        now: Timestamp,
    ) {
        let mut tasks: Vec<&Task> = state.tasks_of_service(service.id).map(|task| &**task).collect();
        let life = (service.spec_version, service.started_at);
        let mut crashes = std::mem::take(&mut self.crashes);
        if life != self.life {
            crashes.clear();
        }
        *self = Self {
            index: Some(state.index()),
            tasks: tasks.len(),
            unserved_at: self.unserved_at,
            life,
            ..Self::default()
        };
        (self.ready, self.wanted) = service.count(tasks.iter().copied());
        tasks.retain(|t| t.desired != DesiredState::Remove && !service.is_of_earlier_start(t));
        let failed = tasks.iter().filter(|t| has_failed(t)).max_by_key(|t| t.over_at());
        self.last_failure = failed.map(|task| ending(task)).unwrap_or_default();
        self.is_failure_unlogged =
            failed.is_some_and(|t| !t.has_started() || t.status.activity == Activity::NotReady);
        self.is_clean_exit = failed.is_some_and(|t| t.status.state == TaskState::Complete);
        self.is_out_of_memory = failed.is_some_and(|t| is_out_of_memory(t));
        self.crashed_container = failed
            .and_then(|t| failed_companion(t))
            .filter(|_| !self.is_failure_unlogged)
            .map(str::to_owned);
        let outlived = tasks
            .iter()
            .filter(|t| t.is_live() && t.crashed_at > failed.map(|other| other.over_at()));
        if let Some(task) = outlived.max_by_key(|t| t.crashed_at)
            && let Some((_, name)) = task.crashes()
        {
            self.last_failure = format!("the container {name} of {} has ended", task.name());
            self.crashed_container = Some(name.to_owned());
            (self.is_clean_exit, self.is_out_of_memory) = (false, false);
        }
        let serves = |t: &Task| t.desired == DesiredState::Running && t.is_ready();
        self.lost_sidecar = tasks
            .iter()
            .filter(|t| serves(t))
            .find_map(|t| Some((t.lost_sidecar()?.to_owned(), t.meta.updated_at)));
        let serving = tasks.iter().filter(|t| serves(t)).filter_map(|t| t.node);
        if serving.clone().all(|node| silent.contains(&node)) {
            self.unwatched_on = serving.collect();
        }
        self.shared_node = even_out::shared_node(service, tasks.iter().copied());
        self.crowd = MemberCrowd::of(service, &tasks);
        let (mut lacking, mut done) = (0, 0);
        for slot in tasks.chunk_by_mut(|a, b| a.slot == b.slot) {
            slot.sort_by_key(|t| (t.meta.created_at, t.is_live(), t.id));
            let newest = slot[slot.len() - 1];
            if newest.is_done() {
                done += 1;
            } else if is_wanted(state, service, newest) || slot.iter().any(|t| t.is_live()) {
                let mut times = crashes.remove(&newest.slot).unwrap_or_default();
                let crashed = slot.iter().filter(|t| {
                    has_failed(t)
                        && t.has_started()
                        && (t.spec_version, t.iteration) == (newest.spec_version, newest.iteration)
                });
                times.extend(crashed.map(|t| t.over_at()));
                times.extend(newest.crashed_at);
                let is_looping = self.note_crashes(service, newest.slot, times, now);
                if !slot.iter().any(|t| serves(t)) {
                    lacking += 1;
                    self.has_given_up |= has_failed(newest) && is_last_attempt(state, service, newest);
                    self.has_gap_in_loop |= is_looping;
                    self.note_gap(state, slot, silent);
                } else if self.stuck.is_none() && service.is_current(newest) {
                    self.stuck = hindrance(state, newest);
                }
            }
        }
        let is_global = service.spec.mode == ServiceMode::Global;
        let is_site = !(service.endpoint.ports.is_empty() && service.spec.effective_routes().is_empty());
        // A task runs only once its check has passed. A one-time service may have inherited a check that it never passes.
        let was_healthy = (service.spec.task.container.healthcheck.as_ref())
            .is_some_and(|check| !check.is_none())
            && tasks.iter().any(|t| t.is_done() && t.running_at.is_some());
        let must_last = (is_global || self.wanted > 0)
            && !service.spec.mode.is_job()
            && (is_site || (was_healthy && !is_awaited(state, &service.spec.name)));
        // The count of a global service leaves out the slots whose tasks are lost or have failed for good.
        self.wanted = if service.spec.mode.is_global() {
            self.ready + lacking
        } else {
            self.wanted.saturating_sub(done)
        };
        if lacking == 0 && self.ready < self.wanted {
            let cause = "the managers have not created its tasks".to_owned();
            self.gap = Some(SlotGap::new(service.meta.updated_at, START_TIME, cause));
        }
        // A global service that has lost its last node has no task that waits. A route, a port or a health check needs a task in any case.
        if self.wanted == 0 && (must_last || (is_global && done == 0 && self.tasks > 0)) {
            let cause = match done {
                0 => "no active node fits it",
                _ => {
                    "its program has ended with exit code 0, and only the restart condition any starts it again"
                }
            };
            let changes = tasks.iter().map(|t| t.meta.updated_at);
            let since = changes.fold(service.meta.updated_at, Timestamp::max);
            self.wanted = 1;
            self.gap = Some(SlotGap {
                is_unplaced: done == 0,
                ..SlotGap::new(since, PLACEMENT_TIME, cause.into())
            });
        }
    }

    /// Returns whether the slot is in a crash loop.
    fn note_crashes(
        &mut self,
        service: &Service,
        slot: SlotKey,
        mut times: BTreeSet<Timestamp>,
        now: Timestamp,
    ) -> bool {
        while times.len() > CRASHES || times.first().is_some_and(|at| now.since(*at) > CRASH_WINDOW) {
            times.pop_first();
        }
        let (Some(&first), Some(&last)) = (times.first(), times.last()) else {
            return false;
        };
        let is_new = service
            .update
            .as_ref()
            .is_some_and(|update| update.started_at <= first && last.since(update.started_at) < CRASH_WINDOW);
        let is_looping = times.len() >= if is_new { CRASHES_OF_NEW_VERSION } else { CRASHES };
        if is_looping {
            self.looping += 1;
            if self.crash_loop.is_none_or(|known| known.last < last) {
                let count = u32::try_from(times.len()).unwrap_or(u32::MAX);
                self.crash_loop = Some(SlotLoop { first, last, count });
            }
        }
        self.crashes.insert(slot, times);
        is_looping
    }

    /// `slot` has at least one task, oldest first.
    fn note_gap(&mut self, state: &State, slot: &[&Task], silent: &BTreeSet<NodeId>) {
        let at = slot.iter().rposition(|t| t.is_live()).unwrap_or(slot.len() - 1);
        let (task, previous) = (slot[at], slot[..at].last().copied());
        let was_cut_off =
            |t: &Task| !matches!(t.status.state, TaskState::Shutdown | TaskState::Complete) && !has_failed(t);
        let replaced = previous.filter(|t| task.is_live() && task.running_at.is_none() && was_cut_off(t));
        let mut suspects = vec![
            task.node.filter(|_| !has_failed(task)),
            replaced.and_then(|t| t.node),
        ];
        for (name, _) in of_task(task) {
            suspects.push(state.volume(&name).and_then(|volume| volume.home));
            if self.awaited.len() < AWAITED_MAX {
                self.awaited.insert(name);
            }
        }
        if let Some(node) = suspects.into_iter().flatten().find(|node| silent.contains(node)) {
            self.lost_on.insert(node);
            return;
        }
        let mut gap = gap_of(state, task, previous);
        let served = slot.iter().rfind(|t| t.running_at.is_some());
        if let Some(end) = served.and_then(|t| t.ended_at).filter(|_| self.ready == 0) {
            gap.normal_until = gap.normal_until.min(end.max(gap.since) + REPLACEMENT_TIME);
        }
        if self
            .gap
            .as_ref()
            .is_none_or(|known| gap.normal_until < known.normal_until)
        {
            self.gap = Some(gap);
        }
    }
}

/// Whether a slot should have a task although its last one has ended.
fn is_wanted(state: &State, service: &Service, last: &Task) -> bool {
    match last.slot {
        _ if service.spec.mode.is_job() => false,
        SlotKey::Replica(_) => true,
        SlotKey::Node(id) => state.node(id).is_some_and(|node| {
            node.spec.availability == Availability::Active
                && (has_failed(last) || node.status.is_silent())
                && service.is_current(last)
        }),
    }
}

fn has_failed(task: &Task) -> bool {
    let has_worked = task
        .running_at
        .is_some_and(|from| task.over_at().since(from) >= PLANNED_EXIT_AFTER);
    ended_by_itself(task) && !task.is_done() && !(task.status.state == TaskState::Complete && has_worked)
}

fn is_last_attempt(state: &State, service: &Service, task: &Task) -> bool {
    let mut slot = Vec::from_iter(state.tasks_of_slot(service.id, task.slot).cloned());
    slot.sort_by_key(|t| t.meta.created_at);
    slot.iter().all(|t| !t.is_live()) && matches!(restart_after(service, &slot), Restart::Never)
}

fn is_out_of_memory(task: &Task) -> bool {
    (task.status.container.as_ref()).is_some_and(|own| own.oom_killed && own.exit_code > Some(0))
}

/// The gap of a task that cannot start, although it needs nothing from the task that it replaces.
fn hindrance(state: &State, task: &Task) -> Option<SlotGap> {
    let (name, error) = (task.name(), &task.status.error);
    let is_unplaced = task.node.is_none();
    let cause = match task.status.activity {
        Activity::Blocked if task.is_live() => format!("{name} {}", task.status.message),
        _ if error.is_empty() || task.has_started() => return None,
        _ if is_unplaced && (is_shut_out(state, task) || waits_for_move(state, task)) => return None,
        _ if is_unplaced => format!("{name} has no node: {error}"),
        Activity::Fetching | Activity::Blocked => format!("{name}: {error}"),
        Activity::Hook | Activity::Other | Activity::NotReady | Activity::Waiting => return None,
    };
    Some(SlotGap {
        is_unplaced,
        ..SlotGap::new(task.meta.created_at, REPLACEMENT_TIME, cause)
    })
}

fn failed_companion(task: &Task) -> Option<&str> {
    let name = task.status.container.as_ref()?.failed_companion.as_str();
    (!name.is_empty()).then_some(name)
}

fn gap_of(state: &State, task: &Task, previous: Option<&Task>) -> SlotGap {
    let name = task.name();
    if task.is_live() && task.node.is_none() && !task.status.error.is_empty() {
        let has_turn = !previous.is_some_and(|t| t.is_running())
            && !is_shut_out(state, task)
            && !waits_for_move(state, task);
        let normal_for = if has_turn { PLACEMENT_TIME } else { START_TIME };
        let cause = format!("{name} has no node: {}", task.status.error);
        return SlotGap {
            is_unplaced: true,
            ..SlotGap::new(task.meta.created_at, normal_for, cause)
        };
    }
    if task.is_live() && task.status.unready {
        let since = task.unready_at.unwrap_or(task.meta.updated_at);
        let cause = if task.is_unhealthy() {
            "fails its health check, which restarts no container of a Compose project"
        } else {
            "is not ready"
        };
        return SlotGap::new(since, Duration::ZERO, format!("{name} runs, but {cause}"));
    }
    let is_broken = |t: &&Task| {
        has_failed(t)
            || t.loss != TaskLoss::None
            || matches!(t.status.state, TaskState::Failed | TaskState::Orphaned)
    };
    if let Some(broken) = Some(task).filter(is_broken).or(previous.filter(is_broken)) {
        let since = broken.ended_at.unwrap_or(broken.meta.updated_at);
        let cause = match task.is_live() && task.status.activity == Activity::Blocked {
            true => format!("{name} {}", task.status.message),
            false => ending(broken),
        };
        return SlotGap::new(since, Duration::ZERO, cause);
    }
    if !task.is_live() {
        return SlotGap::new(
            task.meta.updated_at,
            START_TIME,
            format!("{name} was stopped, and has no successor"),
        );
    }
    if let Some(gap) = hindrance(state, task) {
        return gap;
    }
    let step = match task.status.activity {
        _ if dependencies::task_waits(state, task).is_some() => "waits for the services on which it depends",
        Activity::Fetching => "still downloads its image",
        Activity::Hook => "still runs a hook or an init container",
        Activity::NotReady => "fails its readiness check, or accepts no connections",
        Activity::Blocked => task.status.message.as_str(),
        Activity::Waiting | Activity::Other => "has not become ready",
    };
    let checks = task
        .spec
        .containers()
        .flat_map(|own| [&own.healthcheck, &own.readiness, &own.startup])
        .flatten();
    let normal_for = checks
        .map(|check| check.start_period.max(check.delay))
        .fold(START_TIME, Duration::max);
    SlotGap::new(task.meta.created_at, normal_for, format!("{name} {step}"))
}

/// How a task has ended. Only an error about its image is quoted: others can contain a command, a variable, or the output of a hook.
fn ending(task: &Task) -> String {
    let (name, container) = (task.name(), task.status.container.as_ref());
    let name = match failed_companion(task) {
        Some(companion) => format!("the container {companion} of {name}"),
        None => name,
    };
    match container.and_then(|c| c.exit_code) {
        Some(code) if is_out_of_memory(task) => {
            format!("{name} ran out of memory, and ended with exit code {code}")
        }
        Some(_) if task.status.activity == Activity::NotReady => format!("{name} was stopped as unhealthy"),
        Some(code) => format!("{name} ended with exit code {code}"),
        None if task.status.state == TaskState::Rejected => match task.status.activity {
            Activity::Fetching | Activity::Blocked => format!("{name}: {}", task.status.error),
            Activity::Hook => format!("a pre_start hook of {name} has failed"),
            Activity::Other | Activity::NotReady | Activity::Waiting => {
                format!("the node of {name} could not create its container")
            }
        },
        None if task.has_started() => format!("{name} has lost its container"),
        None => format!("{name} could not start"),
    }
}
