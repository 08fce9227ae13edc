//! The planner: the leader calls [`plan`] in a loop. It turns the latest changes of the state into the next
//! transaction, and returns the time of the next call.

use std::borrow::Cow;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use model::ids::IdSource;
use model::object::{Key, NodeState, Object, Service, Task};
use model::spec::{RestartCondition, TaskSpec};
use model::{NodeId, ServiceId, TaskId, Timestamp};

use crate::allocate;
use crate::assignments;
use crate::network::confirmations::Confirmations;
use crate::network::routes::service_named;
use crate::nodes::node_health::UnregisteredNodes;
use crate::orchestrate::{self, NodeWait};
use crate::schedule;
use crate::stacks;
use crate::state::volumes;
use crate::state::{Budget, Scratch, State, is_closed, is_stranded};
use crate::txn::{Changes, Txn};

/// The objects that the next call of [`plan`] must check, because they or related objects changed.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct Dirty {
    services: BTreeSet<ServiceId>,
    nodes: BTreeSet<NodeId>,
    /// Names of changed services. Other services that depend on them may be waiting for the change.
    waited_for: BTreeSet<String>,
    /// Names of services that an ended attempt or a dropped dependency has needed. Their rollouts and drains may have waited for that.
    released: BTreeSet<String>,
    /// Whether a task or service has changed for which stopped or removed services may have waited.
    freed: bool,
    /// Whether an attempt of a migration may have ended, for which other migrations waited.
    has_migration_ended: bool,
    /// Whether resources or addresses may have become free. Then tasks without a node or an address are tried again.
    room: bool,
    /// Whether a node started to take tasks, or a move ended. Then another service may begin to move tasks to new
    /// nodes.
    joined: bool,
    /// Whether the probation of a node may have begun or ended.
    arrivals: bool,
    /// Whether a revision of a stack, a pruned object or an earlier version may have become unneeded.
    stacks: bool,
    all: bool,
    /// The first service that got no turn in the last plan. The next plan begins with it.
    first: Option<ServiceId>,
}

impl Dirty {
    /// All objects must be checked, for example after an election.
    pub fn everything() -> Self {
        Self {
            all: true,
            ..Self::default()
        }
    }

    /// Whether nothing must be checked.
    pub fn is_empty(&self) -> bool {
        *self == Self::default()
    }

    /// Marks all objects, so that the next plan checks them.
    pub fn add_everything(&mut self) {
        self.all = true;
    }

    /// Adds a service that must be checked because the time in [`Plan::wake`] has come.
    pub fn add_service(&mut self, id: ServiceId) {
        self.services.insert(id);
    }

    /// Records that the time in [`Plan::stacks_expire_at`] has come.
    pub fn add_stacks(&mut self) {
        self.stacks = true;
    }

    /// Records that the time in [`Plan::probation_ends_at`] has come.
    pub fn add_arrivals(&mut self) {
        self.arrivals = true;
    }

    /// Adds the objects that a log entry changed, and those that depend on them.
    pub fn add(&mut self, changes: &Changes) {
        for change in &changes.items {
            match change.key {
                Key::Service(id) => {
                    self.services.insert(id);
                    self.stacks = true;
                    for object in change.before.iter().chain(change.after.iter()) {
                        if let Object::Service(service) = object {
                            self.waited_for.insert(service.spec.name.clone());
                            self.services.extend(service.earlier_services());
                            self.freed |= !service.spec.task.depends_on.is_empty();
                        }
                    }
                    if let Some(Object::Service(was)) = &change.before
                        && !matches!(&change.after, Some(Object::Service(is)) if is.spec.task.depends_on == was.spec.task.depends_on)
                    {
                        self.release(&was.spec.task);
                    }
                    self.room |= released_address(change.before.as_ref(), change.after.as_ref())
                        || affinity_changed(change.before.as_ref(), change.after.as_ref());
                }
                Key::Node(id) => {
                    self.nodes.insert(id);
                    self.room = true;
                    self.arrivals |=
                        matches!(&change.after, Some(Object::Node(n)) if n.status.arrived_at.is_some());
                    self.joined |= joins(change.before.as_ref(), change.after.as_ref());
                }
                Key::Network(_) | Key::Cluster => self.room = true,
                Key::Volume(_) => {
                    self.room = true;
                    if let Some(Object::Volume(volume)) = &change.after {
                        if is_closed(volume) || is_stranded(volume) {
                            self.nodes.extend(volume.home);
                        }
                        // Tasks that have failed on the target get successors when the volume is back.
                        let failed = volume
                            .upkeep
                            .outcomes
                            .iter()
                            .filter(|o| volumes::is_failed_handover(o));
                        self.nodes.extend(failed.filter_map(|o| o.node));
                    }
                }
                Key::Task(_) => {
                    for object in change.before.iter().chain(change.after.iter()) {
                        if let Object::Task(task) = object {
                            self.services.insert(task.service);
                        }
                    }
                    self.add_task(change.before.as_ref(), change.after.as_ref());
                    let is_freed = freed(change.before.as_ref(), change.after.as_ref());
                    self.room |= is_freed;
                    self.stacks |= is_freed || change.after.is_none();
                    self.joined |= moved(change.before.as_ref(), change.after.as_ref());
                }
                Key::Stack(_) => self.stacks = true,
                Key::Secret(_) | Key::Config(_) | Key::Certificate(_) | Key::Issuers(_) => {}
                Key::Access(_) => self.room |= change.before.iter().chain(&change.after).any(has_quota),
            }
        }
    }

    /// Adds the services that may have waited for the progress or the end of a task.
    fn add_task(&mut self, before: Option<&Object>, after: Option<&Object>) {
        let task = |o: Option<&Object>| match o {
            Some(Object::Task(task)) => Some(task.clone()),
            _ => None,
        };
        let (before, after) = (task(before), task(after));
        let far = |t: &Arc<Task>| {
            let stop = (t.desired, t.stop_ordered_at, t.stop_grace);
            (t.status.state, t.status.unready, stop, t.check_standing(), t.loss)
        };
        let Some(either) = after.as_ref().or(before.as_ref()) else {
            return;
        };
        if before.as_ref().map(far) == after.as_ref().map(far) {
            return;
        }
        if !self.waited_for.contains(&either.service_name) {
            self.waited_for.insert(either.service_name.clone());
        }
        let goes = !either.is_live() || after.is_none();
        self.freed |= goes && !either.spec.depends_on.is_empty();
        self.has_migration_ended |= either.was_awaited && (after.is_none() || !either.is_at_work());
        if !either.fills_slot() && either.spec.restart.condition != RestartCondition::Any {
            self.release(&either.spec);
        }
    }

    fn release(&mut self, spec: &TaskSpec) {
        self.released
            .extend(spec.depends_on.iter().map(|on| on.service.clone()));
    }

    /// Records that resources may have become free, for example because a node registered (see [`UnregisteredNodes`]).
    pub fn add_room(&mut self) {
        self.room = true;
    }

    /// Records that a node may have joined without a recorded change, for example before an election.
    pub fn add_joined(&mut self) {
        self.joined = true;
    }

    /// Returns the objects to check, and leaves an empty set.
    pub fn take(&mut self) -> Self {
        std::mem::take(self)
    }
}

/// Whether an object is a policy with a quota, for which tasks of global services may wait.
fn has_quota(object: &Object) -> bool {
    matches!(object, Object::Access(access)
        if matches!(&access.entry, model::object::AccessEntry::Policy(policy) if !policy.quota.is_empty()))
}

/// Whether a node takes tasks and can be reached now, and did not or could not before the change.
fn joins(before: Option<&Object>, after: Option<&Object>) -> bool {
    let takes = |o: Option<&Object>| matches!(o, Some(Object::Node(n)) if schedule::filter::takes(n) && n.status.unreached.is_empty());
    // A node whose daemon has restarted still has its tasks.
    let was_kept = matches!(before, Some(Object::Node(n)) if n.status.state == NodeState::Disconnected);
    !takes(before) && !was_kept && takes(after)
}

/// Whether a task that should move to another node has left its old node.
fn moved(before: Option<&Object>, after: Option<&Object>) -> bool {
    let live = |o: Option<&Object>| matches!(o, Some(Object::Task(t)) if t.is_moving());
    let stays = |o: Option<&Object>| matches!(o, Some(Object::Task(t)) if t.moving == 0);
    live(before) && !live(after) && !stays(after)
}

/// Whether a task released its resources on a node or its addresses in a network.
fn freed(before: Option<&Object>, after: Option<&Object>) -> bool {
    let holds = |o: Option<&Object>| matches!(o, Some(Object::Task(t)) if !t.status.state.is_terminal());
    holds(before) && !holds(after)
}

/// Whether a service released a virtual address. A task may be waiting for a free address.
fn released_address(before: Option<&Object>, after: Option<&Object>) -> bool {
    let vips = |o: Option<&Object>| {
        if let Some(Object::Service(s)) = o {
            Vec::from_iter(s.endpoint.addresses())
        } else {
            Vec::new()
        }
    };
    let kept = vips(after);
    vips(before).iter().any(|v| !kept.contains(v))
}

/// Whether the affinities of a service changed. Tasks of other services may have avoided a node because of them.
fn affinity_changed(before: Option<&Object>, after: Option<&Object>) -> bool {
    let Some(Object::Service(was)) = before else {
        return false;
    };
    let was = &was.spec.task.placement.affinity;
    let same = matches!(after, Some(Object::Service(is)) if is.spec.task.placement.affinity == *was);
    !was.is_empty() && !same
}

/// The result of one call of [`plan`].
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct Plan {
    /// The next transaction; empty if nothing must change.
    pub txn: Txn,
    /// Services that must be checked again even without a change, each with the time.
    pub wake: BTreeMap<ServiceId, Timestamp>,
    /// The nodes whose confirmation each rollout awaits, for [`Confirmations::note_waits`].
    pub awaited: BTreeMap<ServiceId, BTreeSet<NodeId>>,
    /// For each task without a node or an address: the reason, as a text for the user.
    pub report: BTreeMap<TaskId, String>,
    /// The time when a revision of a stack or a removed stack becomes too old; absent: the plan found or sought none.
    pub stacks_expire_at: Option<Timestamp>,
    /// The next time at which replicas may move to a node that has arrived; absent: the plan found or sought none.
    pub probation_ends_at: Option<Timestamp>,
    /// The work for which the transaction had no room. It replaces the checked objects when the transaction is applied.
    pub rest: Dirty,
    /// Services that stay as they are, because one step of them is larger than a log entry, each with the bytes of this step.
    pub too_large: BTreeMap<ServiceId, usize>,
}

/// The sizes at which a plan is cut, in bytes.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct PlanLimits {
    /// A service gets no further step when its changes have this size, or those of all services twice this size. Addresses and nodes
    /// for tasks get as much room again. At least 1.
    pub service: usize,
    /// Maximum size of the transaction.
    pub entry: usize,
}

impl Default for PlanLimits {
    fn default() -> Self {
        Self {
            service: 4 << 20,
            // The log takes 31 MiB.
            entry: 30 << 20,
        }
    }
}

/// Plans the next transaction for the objects in `dirty`. After the transaction is applied, the next plan is empty,
/// unless [`Plan::rest`] has more work. Nodes in `unregistered` get no new tasks. No rollout waits for the confirmation of a node.
pub fn plan(
    state: &State,
    dirty: &Dirty,
    unregistered: &UnregisteredNodes,
    now: Timestamp,
    ids: &mut dyn IdSource,
) -> Plan {
    plan_within(PlanLimits::default(), state, dirty, unregistered, None, now, ids)
}

/// The same as [`plan`], with other limits. With `confirmations`, rollouts wait until the nodes have the new addresses.
pub fn plan_within(
    limits: PlanLimits,
    state: &State,
    dirty: &Dirty,
    unregistered: &UnregisteredNodes,
    confirmations: Option<&Confirmations>,
    now: Timestamp,
    ids: &mut dyn IdSource,
) -> Plan {
    let mut left_out: BTreeMap<ServiceId, usize> = BTreeMap::new();
    let mut dirty = Cow::Borrowed(dirty);
    // Each round leaves out one more service. Nearly always the first round fits.
    loop {
        let without: BTreeSet<ServiceId> = left_out.keys().copied().collect();
        let (mut plan, budget) = attempt(
            (limits.service, &without),
            state,
            &dirty,
            unregistered,
            confirmations,
            now,
            ids,
        );
        match budget.largest().filter(|_| budget.total() > limits.entry) {
            // Tasks can do without moves to new nodes.
            Some(_) if dirty.joined => dirty.to_mut().joined = false,
            Some((id, bytes)) => left_out.extend([(id, bytes)]),
            None => {
                plan.too_large = left_out
                    .extract_if(.., |_, bytes| *bytes > limits.entry)
                    .collect();
                plan.rest.services.extend(left_out.keys());
                return plan;
            }
        }
    }
}

/// The reason why the planner can do nothing for a service; `None` if its next step fits into a log entry.
pub fn why_too_large(
    limits: PlanLimits,
    state: &State,
    id: ServiceId,
    now: Timestamp,
    ids: &mut dyn IdSource,
) -> Option<String> {
    let mut dirty = Dirty::default();
    dirty.add_service(id);
    let plan = plan_within(
        limits,
        state,
        &dirty,
        &UnregisteredNodes::default(),
        None,
        now,
        ids,
    );
    Some(format!(
        "the service cannot be planned, because its next step has {} bytes and a log entry holds {}: give it fewer replicas, ports or volumes",
        plan.too_large.get(&id)?,
        limits.entry
    ))
}

/// Makes a plan in which each service has about `share` bytes, and those in `left_out` have none. Also returns the used bytes.
fn attempt(
    (share, left_out): (usize, &BTreeSet<ServiceId>),
    state: &State,
    dirty: &Dirty,
    unregistered: &UnregisteredNodes,
    confirmations: Option<&Confirmations>,
    now: Timestamp,
    ids: &mut dyn IdSource,
) -> (Plan, Budget) {
    let mut scratch = Scratch::new(state);
    scratch.occasion.is_automatic = true;
    scratch.budget = Some(Budget::new(share, left_out.clone()));
    let mut plan = Plan::default();
    let mut services = check_nodes(&mut scratch, dirty);
    if dirty.all || services.iter().any(|id| state.service(*id).is_none()) {
        volumes::forget_unused(&mut scratch);
    }
    let all_nodes = dirty.all.then(|| state.nodes().map(|node| node.id));
    for node in all_nodes.into_iter().flatten().chain(dirty.nodes.iter().copied()) {
        volumes::owner::record_pending(&mut scratch, node);
    }
    reconcile(
        &mut scratch,
        (&services, dirty.first),
        confirmations,
        now,
        ids,
        &mut plan,
    );
    scratch.budget.iter_mut().for_each(Budget::double);
    let room = dirty.room || dirty.all;
    // Each change of a service may make room in a quota.
    let may_fit_quota = |task: &Task| dirty.stacks && schedule::quota::of_global_task(state, task).is_some();
    // Only once: a move that is cancelled immediately, because its last successor failed, must not start again in this
    // plan.
    let mut joined = dirty.joined;
    let checks_arrivals = dirty.arrivals || dirty.joined || dirty.all;
    let mut arrivals = checks_arrivals;
    if checks_arrivals {
        let ends = orchestrate::even_out::arrivals(state).map(|(_, at)| at);
        plan.probation_ends_at = ends.filter(|at| *at > now).min();
    }
    loop {
        let mut open: Vec<Arc<Task>> = (scratch.unplaced())
            .filter(|t| room || services.contains(&t.service) || looks_again(t) || may_fit_quota(t))
            .filter(|t| t.desired.is_live() && !left_out.contains(&t.service))
            .cloned()
            .collect();
        allocate::allocate(&mut scratch, &mut open, now, &mut plan.report);
        if unregistered.settles_at.is_some() {
            break;
        }
        // Preempted tasks get successors. Those should record in the same entry why they have no node.
        services = schedule::schedule(&mut scratch, open, &unregistered.nodes, now, &mut plan.report);
        // Only when all nodes have registered. Otherwise a task might move although its successor finds no place.
        if !scratch.is_cut()
            && std::mem::take(&mut joined)
            && unregistered.nodes.is_empty()
            && !scratch.unplaced().any(|t| t.spec.priority > 0)
        {
            services.extend(orchestrate::even_out::mark_moves(&mut scratch));
        }
        if services.is_empty()
            && !scratch.is_cut()
            && unregistered.nodes.is_empty()
            && std::mem::take(&mut arrivals)
        {
            services = orchestrate::even_out::after_arrivals(&mut scratch, now);
        }
        if services.is_empty() {
            break;
        }
        reconcile(
            &mut scratch,
            (&services, None),
            confirmations,
            now,
            ids,
            &mut plan,
        );
    }
    stacks::atomic::close_for_writers(&mut scratch);
    let has_stacks = dirty.stacks || dirty.all;
    plan.stacks_expire_at = (has_stacks.then(|| stacks::forget_unneeded(&mut scratch, now))).flatten();
    let is_cut = scratch.is_cut();
    let mut budget = scratch.budget.take().unwrap_or_default();
    if is_cut {
        (plan.rest.room, plan.rest.joined) = (true, joined);
        plan.rest.arrivals = checks_arrivals;
        plan.rest.services.append(&mut budget.unfinished);
    }
    plan.txn = scratch.into_txn();
    (plan, budget)
}

/// Looks after the tasks of changed nodes. Returns the services that the plan must check.
fn check_nodes(scratch: &mut Scratch, dirty: &Dirty) -> BTreeSet<ServiceId> {
    let state: &State = scratch;
    let mut services = dirty.services.clone();
    let nodes: Vec<NodeId> = if dirty.all {
        services.extend(state.services().map(|s| s.id));
        services.extend(state.tasks().map(|t| t.service));
        state.nodes().map(|n| n.id).collect()
    } else {
        dirty.nodes.iter().copied().collect()
    };
    if state.has_dependents() {
        services.extend(dirty.waited_for.iter().flat_map(|name| state.dependents(name)));
    }
    if dirty.has_migration_ended {
        let waits = |s: &&Arc<Service>| crate::state::migrations::is_awaited(state, &s.spec.name);
        services.extend(state.services().filter(waits).map(|s| s.id));
    }
    // A job that is awaited no more holds its own dependencies no more.
    for service in dirty
        .released
        .iter()
        .filter_map(|name| service_named(state, name))
    {
        let needed = service
            .spec
            .task
            .depends_on
            .iter()
            .filter_map(|on| service_named(state, &on.service));
        services.extend(needed.chain([service]).map(|s| s.id));
    }
    // A lost node may also end tasks on which stopped or removed services waited.
    if dirty.freed || (!nodes.is_empty() && state.has_dependents()) {
        services.extend(state.removed_services());
        let waits = |s: &&Arc<Service>| s.is_stopped && state.tasks_of_service(s.id).any(|t| t.is_live());
        services.extend(state.services().filter(waits).map(|s| s.id));
    }
    if dirty.room {
        services.extend(orchestrate::last_to_leave(state));
    }
    // Global services may need a task on a changed node, or must remove one. A rollout or a guard may have waited for the node.
    if !nodes.is_empty() {
        let depends_on_nodes = |s: &&Arc<Service>| {
            s.spec.mode.is_global()
                || s.guard_wait.is_some()
                || s.update.as_ref().is_some_and(|u| u.state.is_active())
        };
        services.extend(state.services().filter(depends_on_nodes).map(|s| s.id));
    }
    for node in nodes {
        let touched = scratch.touched();
        orchestrate::enforce_node(scratch, node, &mut services);
        require_unchanged_if_touched(scratch, touched, Key::Node(node));
    }
    services
}

/// Brings the tasks of services closer to their specs. The service `first` has the first turn.
fn reconcile(
    scratch: &mut Scratch,
    (services, first): (&BTreeSet<ServiceId>, Option<ServiceId>),
    confirmations: Option<&Confirmations>,
    now: Timestamp,
    ids: &mut dyn IdSource,
    plan: &mut Plan,
) {
    let first = first.unwrap_or(ServiceId(0));
    for id in services.range(first..).chain(services.range(..first)) {
        if !scratch.has_room(*id) {
            if scratch.is_cut() {
                plan.rest.first.get_or_insert(*id);
            }
            continue;
        }
        let touched = scratch.touched();
        // First, because the decisions about the tasks depend on where the data is.
        volumes::record_use(scratch, *id);
        schedule::path_homes::record_use(scratch, *id);
        let mut nodes = NodeWait::new(confirmations, assignments::senders, now);
        if let Some(at) = orchestrate::reconcile(scratch, *id, &mut nodes, now, ids) {
            plan.wake.insert(*id, at);
        }
        let awaited = nodes.into_awaited();
        if !awaited.is_empty() {
            plan.awaited.insert(*id, awaited);
        }
        require_unchanged_if_touched(scratch, touched, Key::Service(*id));
    }
}

/// Whether a waiting task is checked in every plan. A task of another service may satisfy its affinity, and room that
/// was made for it must not go to another task.
fn looks_again(task: &Task) -> bool {
    task.spec.priority > 0 || schedule::affinity::wants_company(task)
}

/// Makes the transaction invalid if the service or node `on` changes before the transaction is applied, provided that
/// the decision for it changed anything. For example, a closed slot may be wanted again.
fn require_unchanged_if_touched(scratch: &mut Scratch, touched: usize, on: Key) {
    if scratch.touched() > touched {
        scratch.require_unchanged(on);
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use model::NetworkId;
    use model::object::{Endpoint, Meta, Service};

    use model::spec::ServiceSpec;

    use super::*;
    use crate::txn::Change;

    #[test]
    fn a_released_virtual_address_wakes_tasks_that_wait_for_an_address() {
        let service = |addresses: &[&str]| {
            let vip = |a: &&str| (NetworkId(1), a.parse().expect("an address"));
            Object::Service(Arc::new(Service {
                endpoint: Endpoint {
                    ports: Vec::new(),
                    vips: addresses.iter().map(vip).collect(),
                    name_vips: Vec::new(),
                },
                ..Service::new(ServiceId(1), Meta::default(), ServiceSpec::default())
            }))
        };
        let one = || Some(service(&["10.0.0.2"]));
        for (name, before, after, room) in [
            ("removed", one(), None, true),
            ("left the network", one(), Some(service(&[])), true),
            ("kept it", one(), one(), false),
            ("got one", Some(service(&[])), one(), false),
            ("never had one", Some(service(&[])), None, false),
        ] {
            let mut dirty = Dirty::default();
            let change = Change {
                key: Key::Service(ServiceId(1)),
                before,
                after,
            };
            dirty.add(&Changes {
                index: 1,
                items: vec![change],
            });
            assert_eq!(dirty.room, room, "{name}");
        }
    }
}
