//! Runs the planner on a copy of the state until nothing changes any more. The simulated agents do at once whatever
//! they are asked, and no task fails.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use model::ids::IdSource;
use model::object::{Key, NodeState, NodeStatus, Object, Service, Task, TaskStatus};
use model::spec::ServiceMode;
use model::task_state::{DesiredState, TaskState};
use model::{NodeId, ServiceId, TaskId, Timestamp};

use crate::nodes::node_health::{UnregisteredNodes, down_after, heartbeat_for};
use crate::plan::{Dirty, plan};
use crate::state::State;
use crate::state::migrations::is_awaited;
use crate::txn::{Action, Entry, Txn};
use crate::volumes::replication::{self, VolumeReports};

/// Maximum work for one preview, counted in tasks that the planner looks at. This is a few seconds.
pub const WORK_MAX: usize = 1_000_000;
/// The work of a plan that looks at no task.
const PLAN_WORK: usize = 10;
/// The work for a service beside that for its tasks, mostly the search for a node.
const SERVICE_WORK: usize = 20;
/// Maximum product of the tasks and the groups of all rollouts. The planner looks at each task several times for each
/// group, so larger rollouts are simulated in fewer and larger groups.
const ROLLOUT_WORK: usize = 20_000;

/// A cluster that exists only in memory.
#[derive(Clone)]
pub struct Simulation {
    state: State,
    now: Timestamp,
    dirty: Dirty,
    timers: BTreeMap<ServiceId, Timestamp>,
    /// Services that have changed, or whose tasks have. All other services stand still.
    followed: BTreeSet<ServiceId>,
    /// Services that the next plan looks at.
    changed: BTreeSet<ServiceId>,
    /// Tasks whose agents may have something to do.
    busy: BTreeSet<TaskId>,
    /// Like `followed`, but only since [`Self::prepare_losses`].
    touched: BTreeSet<ServiceId>,
    /// The copies to which volumes can fail over; absent: no volume fails over.
    copies: Option<Arc<VolumeReports>>,
    /// The time for which the lost nodes have been silent.
    silent: Duration,
}

impl Simulation {
    /// Begins with a copy of this state.
    pub fn new(state: &State, now: Timestamp) -> Self {
        Self {
            state: state.clone(),
            now,
            dirty: Dirty::default(),
            timers: BTreeMap::new(),
            followed: BTreeSet::new(),
            changed: BTreeSet::new(),
            busy: BTreeSet::new(),
            touched: BTreeSet::new(),
            copies: None,
            silent: Duration::ZERO,
        }
    }

    pub(super) fn state(&self) -> &State {
        &self.state
    }

    pub(super) fn now(&self) -> Timestamp {
        self.now
    }

    /// The services that have changed in the simulation, or whose tasks have.
    pub(super) fn followed(&self) -> impl Iterator<Item = ServiceId> {
        self.followed.iter().copied()
    }

    /// The services that have changed since [`Self::prepare_losses`], or whose tasks have.
    pub(super) fn touched(&self) -> impl Iterator<Item = ServiceId> {
        self.touched.iter().copied()
    }

    /// Lets volumes fail over from now on, to the copies that the nodes had reported at the time `at`.
    pub(super) fn prepare_losses(&mut self, reports: &VolumeReports, at: Timestamp) {
        self.copies = Some(Arc::new(reports.frozen(&self.state, at)));
        self.touched.clear();
    }

    /// The times of silence after which the leader gives up tasks of these nodes. There is at least one.
    pub(super) fn silences(&self, lost: &BTreeSet<NodeId>) -> BTreeSet<Duration> {
        let period = self.state.cluster().map(|cluster| cluster.heartbeat);
        let down = down_after(heartbeat_for(period.unwrap_or_default(), self.state.node_count()));
        let tasks = lost.iter().flat_map(|node| self.state.tasks_of_node(*node));
        let unfinished = tasks.filter(|task| !task.status.state.is_terminal());
        let waits = unfinished.map(|task| task.spec.on_disconnect.replace_after().max(down));
        waits.chain([down]).collect()
    }

    /// Records that these nodes are down, and have been silent for this time.
    pub(super) fn silence(&mut self, lost: &BTreeSet<NodeId>, silent: Duration) {
        self.now = self.now + silent.saturating_sub(self.silent);
        self.silent = silent;
        let down = |node: &NodeId| Action::NodeSeen {
            node: *node,
            description: None,
            status: NodeStatus {
                state: NodeState::Down,
                silent,
                ..NodeStatus::default()
            },
        };
        self.act(lost.iter().map(down).collect());
    }

    /// Why a volume with an automatic failover stays on its lost home.
    pub(super) fn why_no_failover(&self, volume: &str) -> Option<String> {
        replication::why_no_failover(&self.state, self.copies.as_ref()?, volume, self.now)
    }

    /// Lets the planner and the agents continue what a service has begun.
    pub(super) fn follow(&mut self, id: ServiceId) {
        self.dirty.add_service(id);
        self.changed.insert(id);
        self.touched.insert(id);
        if self.followed.insert(id) {
            self.busy
                .extend(self.state.tasks_of_service(id).map(|task| task.id));
        }
    }

    /// Applies a transaction that was made for the present state.
    pub fn apply(&mut self, txn: Txn) {
        let entry = Entry {
            index: self.state.index() + 1,
            now: self.now,
            txn,
        };
        let changes = (self.state.apply(&entry)).expect("nothing else changes the state of a simulation");
        self.dirty.add(&changes);
        for change in &changes.items {
            if let Key::Service(id) = change.key {
                self.follow(id);
            } else if let Some(Object::Task(task)) = change.after.as_ref().or(change.before.as_ref()) {
                self.follow(task.service);
                self.busy.insert(task.id);
            } else if let Key::Node(_) = change.key {
                let global = self.state.services().filter(|s| s.spec.mode.is_global());
                self.changed.extend(global.map(|service| service.id));
            }
        }
    }

    /// Applies actions that depend on no version.
    pub(super) fn act(&mut self, actions: Vec<Action>) {
        self.apply(Txn {
            expect: Vec::new(),
            actions,
        });
    }

    /// Lets large rollouts and jobs change more slots at a time, so that they end within the limit of work. Returns
    /// whether there are any.
    pub(super) fn widen_rollouts(&mut self) -> bool {
        let slots = |service: &Service| match service.spec.mode {
            ServiceMode::ReplicatedJob { completions, .. } => completions as usize,
            ServiceMode::Replicated { replicas } if service.is_between_specs() => replicas as usize,
            ServiceMode::Global if service.is_between_specs() => self.state.node_count(),
            ServiceMode::Replicated { .. } | ServiceMode::Global | ServiceMode::GlobalJob => 0,
        };
        let services = || self.followed().filter_map(|id| self.state.service(id));
        let all: usize = services().map(|service| slots(service)).sum();
        // With two groups, the first one still shows whether a rollout would pause.
        let groups = (ROLLOUT_WORK / all.max(1)).max(2);
        let widened = services().filter_map(|service| {
            let least = u32::try_from(slots(service).div_ceil(groups)).unwrap_or(u32::MAX);
            let mut spec = (*service.spec).clone();
            let widen = |size: &mut u32| *size = if *size == 0 { 0 } else { least.max(*size) };
            if let ServiceMode::ReplicatedJob { max_concurrent, .. } = &mut spec.mode {
                widen(max_concurrent);
            } else {
                widen(&mut spec.update.parallelism);
                widen(&mut spec.rollback.parallelism);
            }
            (spec != *service.spec).then(|| {
                let mut service = service.clone();
                Arc::make_mut(&mut service).spec = Arc::new(spec);
                Action::Put(Object::Service(service))
            })
        });
        let actions: Vec<Action> = widened.collect();
        let any = !actions.is_empty();
        self.act(actions);
        any
    }

    /// Plans until nothing changes any more, and subtracts the work from `budget`. Returns false if that was too small.
    pub fn run(&mut self, budget: &mut usize, ids: &mut dyn IdSource) -> bool {
        self.run_until(budget, ids, &|_| false)
    }

    /// As [`Self::run`], but also ends after a complete plan whose result `is_enough`.
    pub(super) fn run_until(
        &mut self,
        budget: &mut usize,
        ids: &mut dyn IdSource,
        is_enough: &dyn Fn(&Self) -> bool,
    ) -> bool {
        while !self.dirty.is_empty() || self.skip_to_next_timer() {
            let Some(left) = budget.checked_sub(self.work_of_next_plan()) else {
                *budget = 0;
                return false;
            };
            *budget = left;
            let dirty = self.dirty.take();
            let next = plan(&self.state, &dirty, &UnregisteredNodes::default(), self.now, ids);
            // A schedule never ends.
            let ends = |id: &ServiceId| self.state.service(*id).is_some_and(|s| s.spec.schedule.is_none());
            self.timers
                .extend(next.wake.into_iter().filter(|(id, _)| ends(id)));
            let is_complete = next.rest.is_empty();
            self.dirty = next.rest;
            self.apply(next.txn);
            if let Some(copies) = &self.copies {
                self.apply(replication::plan_failovers(&self.state, copies, self.now));
            }
            // The planner orders the tasks of a slot by the times of their creation.
            self.now = Timestamp(self.now.0 + 1);
            if is_complete && is_enough(self) {
                break;
            }
            let busy = std::mem::take(&mut self.busy);
            let reports = busy
                .into_iter()
                .filter_map(|id| self.report(self.state.task(id)?));
            self.act(reports.collect());
        }
        true
    }

    fn work_of_next_plan(&mut self) -> usize {
        let services = std::mem::take(&mut self.changed).into_iter();
        let tasks: usize = services
            .map(|id| SERVICE_WORK + self.state.tasks_of_service(id).count())
            .sum();
        // The planner explains for all nodes why tasks have none.
        let nodes = self
            .state
            .unplaced()
            .next()
            .map_or(0, |_| self.state.node_count());
        PLAN_WORK + tasks + self.state.unplaced().count() + nodes
    }

    /// Moves the clock to the next time at which the planner wants to look again. Returns false if there is none.
    fn skip_to_next_timer(&mut self) -> bool {
        let Some(next) = self.timers.values().min() else {
            return false;
        };
        self.now = self.now.max(*next);
        let due: Vec<_> = self.timers.extract_if(.., |_, at| *at <= self.now).collect();
        due.into_iter().for_each(|(id, _)| self.follow(id));
        true
    }

    /// The next report of the agent of a task; `None` if it has nothing to do.
    fn report(&self, task: &Task) -> Option<Action> {
        let node = (self.state.node(task.node?)).filter(|node| node.status.state != NodeState::Down)?;
        let state = match task.desired {
            DesiredState::Ready => TaskState::Ready,
            DesiredState::Running if task.status.state < TaskState::Running => TaskState::Running,
            DesiredState::Running if task.iteration > 0 || is_awaited(&self.state, &task.service_name) => {
                TaskState::Complete
            }
            DesiredState::Running => return None,
            DesiredState::Shutdown | DesiredState::Remove => TaskState::Shutdown,
        };
        (state > task.status.state).then(|| Action::TaskStatus {
            node: node.id,
            task: task.id,
            status: TaskStatus {
                state,
                ..TaskStatus::new(self.now)
            },
        })
    }
}
