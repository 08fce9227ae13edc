//! Counts what stacks take of their quotas: the most that their services can use without another request of a user.
//!
//! So autoscaling, schedules, rollouts and automatic rollbacks need no check. Only global services grow by themselves, with the cluster.

mod demand;
mod space;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use model::object::{Service, SlotKey, Task};
use model::policy::{NO_STACK, Policy};
use model::quota::{OTHER_STACKS, QuotaResource};
use model::{NodeId, ServiceId, TaskId};

pub use demand::{QuotaAmount, QuotaPart};

use super::filter::suits;
use crate::state::{State, stack_of_service};

/// The policy whose quota holds for a stack.
pub fn policy_for<'a>(state: &'a State, stack: Option<&str>) -> Option<&'a Policy> {
    let with_quota = |name: &str| state.policy(name).filter(|policy| !policy.quota.is_empty());
    with_quota(stack.unwrap_or(NO_STACK)).or_else(|| with_quota(OTHER_STACKS))
}

/// The services or volumes that count for the policy with this name, those without a limit and the largest first.
pub fn parts<'a>(state: &'a State, policy: &str, resource: QuotaResource) -> Vec<QuotaPart<'a>> {
    let nodes = |service: &Service| {
        state
            .nodes()
            .filter(|node| super::filter::may_run(state, node, service))
            .count()
    };
    let mut all = parts_on(state, policy, resource, &nodes);
    all.retain(|part| part.amount != QuotaAmount::default());
    all.sort_by_key(|part| std::cmp::Reverse((part.amount.unbounded, part.amount.most)));
    all
}

/// The sum of [`parts`] without the nodes that global services have not reached yet.
pub(crate) fn total_without_waiting(state: &State, policy: &str, resource: QuotaResource) -> QuotaAmount {
    let nodes = |service: &Service| reached_nodes(state, service).len();
    QuotaAmount::total(&parts_on(state, policy, resource, &nodes))
}

/// `nodes` gives the number of nodes of a global service.
fn parts_on<'a>(
    state: &'a State,
    policy: &str,
    resource: QuotaResource,
    nodes: &dyn Fn(&Service) -> usize,
) -> Vec<QuotaPart<'a>> {
    let counts = |stack: Option<&str>| {
        stack.unwrap_or(NO_STACK) == policy
            || state.parent_of(stack) == Some(policy)
            || policy == OTHER_STACKS && policy_for(state, stack).is_none_or(|own| own.stack == policy)
    };
    let services = state.services().filter(|s| counts(stack_of_service(s)));
    let demands = Vec::from_iter(services.map(|service| demand::ServiceDemand::of(state, service, nodes)));
    if resource == QuotaResource::VolumeSpace {
        return space::parts(state, &demands, &counts);
    }
    demands.iter().map(|demand| demand.part(resource)).collect()
}

/// The service of a task and the policy with its quota, if the service is global.
pub(crate) fn of_global_task<'a>(state: &'a State, task: &Task) -> Option<(&'a Service, &'a Policy)> {
    if matches!(task.slot, SlotKey::Replica(_)) {
        return None;
    }
    let service: &Service = state.service(task.service)?;
    Some((service, policy_for(state, stack_of_service(service))?))
}

/// The suitable nodes on which a service has or had a task.
fn reached_nodes(state: &State, service: &Service) -> BTreeSet<NodeId> {
    let nodes = state.tasks_of_service(service.id).filter_map(|task| task.node);
    nodes
        .filter(|id| {
            state
                .node(*id)
                .is_some_and(|node| suits(node, &service.spec.task))
        })
        .collect()
}

/// The tasks with which global services would outgrow a quota, each with the reason. `pending` is ordered by service. A service keeps
/// the nodes that it has, whatever the quota is.
pub(super) fn held_back(state: &State, pending: &[Arc<Task>]) -> BTreeMap<TaskId, String> {
    let (mut held, mut granted) = (BTreeMap::new(), BTreeMap::<ServiceId, usize>::new());
    for tasks in pending.chunk_by(|a, b| a.service == b.service) {
        let Some((service, policy)) = of_global_task(state, &tasks[0]) else {
            continue;
        };
        let reached = reached_nodes(state, service);
        let is_new = |slot: &SlotKey| matches!(slot, SlotKey::Node(id) if !reached.contains(id));
        let new = BTreeSet::from_iter(tasks.iter().map(|task| task.slot).filter(is_new));
        let total = |resource: QuotaResource, more: usize| {
            let nodes = |other: &Service| {
                let own = if other.id == service.id { more } else { 0 };
                reached_nodes(state, other).len() + granted.get(&other.id).copied().unwrap_or(0) + own
            };
            QuotaAmount::total(&parts_on(state, &policy.stack, resource, &nodes))
        };
        let (mut room, mut lacking) = (new.len(), "");
        for (&resource, &bound) in policy.quota.iter().filter(|_| !new.is_empty()) {
            let before = total(resource, 0);
            let counts = Vec::from_iter(1..=room);
            let fit = counts.partition_point(|more| !total(resource, *more).outgrows(before, bound));
            if fit < room {
                (room, lacking) = (fit, resource.flag());
            }
        }
        *granted.entry(service.id).or_default() += room;
        let waiting = BTreeSet::from_iter(new.into_iter().skip(room));
        let why = format!(
            "the quota for {lacking} has no room for a task on a further node: see `{}`",
            command(stack_of_service(service).unwrap_or(NO_STACK))
        );
        held.extend(
            tasks
                .iter()
                .filter(|task| waiting.contains(&task.slot))
                .map(|task| (task.id, why.clone())),
        );
    }
    held
}

/// The command that shows and sets a quota, for a shell. A label can give a stack any name.
pub(crate) fn command(policy: &str) -> String {
    let name = match policy {
        OTHER_STACKS => "'*'",
        name if name == NO_STACK || model::spec::check_name("stack", name).is_ok() => name,
        _ => "STACK",
    };
    format!("rswarm policy quota {name}")
}
