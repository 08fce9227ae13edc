//! Finds the services of a stack that would lack tasks after the loss of any one host, or of any one group of hosts.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use model::ids::IdSource;
use model::object::{NodeState, NodeStatus, Service, Task, Upkeep};
use model::spec::{ImageRef, Reservations};
use model::task_state::DesiredState;
use model::{NodeId, ServiceId, Timestamp};

use super::simulation::{Simulation, WORK_MAX};
use super::{HOSTS_MAX, effects, services_of};
use crate::admit::{self, Admitted, Refusal, RefusalKind, StackVerdict};
use crate::nodes::members;
use crate::orchestrate::{dependencies, holds_slot};
use crate::schedule::{explain, filter, spread};
use crate::state::{NodeClass, State};
use crate::txn::Action;

/// Maximum number of risks that are listed for one service. Each slot with a volume of its own has another one.
pub const RISKS_MAX: usize = 10;

/// What the loss of any one host or group would do to a stack.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct Survival {
    /// The services that would lack tasks, ordered by name.
    pub risks: Vec<Risk>,
    /// The number of further risks of the same services.
    pub more_risks: usize,
    /// The losses after which the managers would have no quorum.
    pub quorum: Vec<String>,
    /// The number of hosts or groups that could be lost.
    pub losses: usize,
    /// The number of losses that were not simulated, because the limit of work was reached.
    pub unchecked: usize,
}

/// A service that would lack tasks.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Risk {
    /// Name of the service.
    pub service: String,
    /// The cause, as a value.
    pub kind: RiskKind,
    /// The cause, in words.
    pub reason: String,
    /// The first [`HOSTS_MAX`] losses with this result: host names, or `LABEL=VALUE`.
    pub lost: Vec<String>,
    /// The number of further losses with this result.
    pub more_lost: usize,
    /// The highest number of tasks that the service would lack.
    pub tasks: usize,
}

/// Why a service would lack tasks.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum RiskKind {
    /// The tasks have no node even without a loss.
    Already,
    /// The lost host is the home of a volume.
    Data,
    /// No other host satisfies the constraints and platforms, or has the image.
    Bound,
    /// The other hosts have no room.
    Room,
    /// The tasks would wait for another service.
    Dependency,
}

/// Nodes that are lost together.
struct Loss {
    name: String,
    nodes: BTreeSet<NodeId>,
}

/// The services of the stack, each with its numbers of running tasks and of tasks without a node.
type Stack = Vec<(Arc<Service>, (usize, usize))>;

/// The losses with the same result, and the highest number of missing tasks, by service, kind and reason.
type Findings = BTreeMap<(String, RiskKind, String), (BTreeSet<String>, usize)>;

/// Simulates the loss of each host that matters to the stack `namespace`, after the change `admitted` has rolled out.
/// With a `label` such as `node.labels.zone`, the nodes with the same value are lost together.
///
/// # Errors
/// [`Refusal`] if the stack has no services, or if no node has the label.
pub fn survive(
    state: &State,
    admitted: &Admitted,
    (namespace, label): (&str, &str),
    now: Timestamp,
    ids: &mut dyn IdSource,
) -> Result<Survival, Refusal> {
    survive_within(WORK_MAX, state, admitted, (namespace, label), now, ids)
}

/// Checks the losses of nodes with at most `budget` units of work.
pub fn survive_within(
    mut budget: usize,
    state: &State,
    admitted: &Admitted,
    (namespace, label): (&str, &str),
    now: Timestamp,
    ids: &mut dyn IdSource,
) -> Result<Survival, Refusal> {
    let losses = losses(state, label)?;
    let mut whole = Simulation::new(state, now);
    whole.apply(admitted.txn.clone());
    let services: Vec<_> = services_of(whole.state(), namespace).cloned().collect();
    if services.is_empty() {
        let message = format!("stack {namespace} has no services: `rswarm stack ls` shows the stacks");
        return Err(Refusal::new(RefusalKind::NotFound, message));
    }
    services.iter().for_each(|service| whole.follow(service.id));
    whole.widen_rollouts();
    let is_settled = settle(&mut whole, &services, &mut budget, ids);
    let mut findings = Findings::new();
    for service in &services {
        for (reason, tasks) in effects::unplaced(state, whole.state(), service.id) {
            let key = (service.spec.name.clone(), RiskKind::Already, reason);
            findings.insert(key, (BTreeSet::new(), tasks));
        }
    }
    let stack: Stack = (services.iter())
        .map(|service| (service.clone(), count(whole.state(), service.id)))
        .collect();
    let mut unchecked = 0;
    for equal in that_matter(whole.state(), &services, &losses) {
        let mut after = whole.clone();
        if budget > 0 {
            after.act(equal[0].nodes.iter().map(|node| down(*node)).collect());
        }
        if budget == 0 || !settle(&mut after, &services, &mut budget, ids) {
            unchecked += equal.len();
            continue;
        }
        for (service, was) in &stack {
            if let Some((kind, reason, tasks)) = risk(after.state(), service, *was, &equal[0].nodes) {
                let (lost, most) = findings
                    .entry((service.spec.name.clone(), kind, reason))
                    .or_default();
                lost.extend(equal.iter().map(|loss| loss.name.clone()));
                *most = tasks.max(*most);
            }
        }
    }
    let (all, risks) = (findings.len(), risks(findings));
    let ends_quorum = losses.iter().filter(|loss| ends_quorum(state, loss));
    Ok(Survival {
        more_risks: all - risks.len(),
        risks,
        quorum: ends_quorum
            .take(HOSTS_MAX)
            .map(|loss| loss.name.clone())
            .collect(),
        losses: losses.len(),
        unchecked: if is_settled { unchecked } else { losses.len() },
    })
}

impl Survival {
    /// Adds the services whose image would be gone after one loss. `holders` gives the nodes with an image that no registry has.
    /// A service that `admitted` changes is left out, because its image gets a second copy only after the deploy.
    ///
    /// # Errors
    /// [`Refusal`] if no node has the label.
    pub fn with_images(
        mut self,
        state: &State,
        admitted: &Admitted,
        (namespace, label): (&str, &str),
        holders: impl Fn(&str) -> Option<BTreeSet<NodeId>>,
    ) -> Result<Self, Refusal> {
        let losses = losses(state, label)?;
        for service in services_of(state, namespace) {
            let (name, (tasks, _)) = (&service.spec.name, count(state, service.id));
            let stays =
                (admitted.changes.iter()).all(|c| c.name != *name || c.verdict == StackVerdict::Unchanged);
            for image in service.spec.task.images() {
                if stays
                    && (tasks > 0 || service.spec.schedule.is_some())
                    && let Some(nodes) = holders(image)
                    && let Some(loss) = losses.iter().find(|loss| nodes.is_subset(&loss.nodes))
                    && !self
                        .risks
                        .iter()
                        .any(|r| r.service == *name && r.lost.contains(&loss.name))
                {
                    let image = ImageRef::shown(image);
                    self.risks.push(Risk {
                        service: name.clone(),
                        kind: RiskKind::Bound,
                        reason: format!("no other host and no registry has the image {image}"),
                        lost: vec![loss.name.clone()],
                        more_lost: 0,
                        tasks: tasks.max(1),
                    });
                }
            }
        }
        self.risks.sort_by(|a, b| a.service.cmp(&b.service));
        Ok(self)
    }
}

/// All possible losses, ordered by name. A node without the label is lost alone.
fn losses(state: &State, label: &str) -> Result<Vec<Loss>, Refusal> {
    let mut groups: BTreeMap<(String, Option<NodeId>), BTreeSet<NodeId>> = BTreeMap::new();
    for node in state.nodes().filter(|node| node.status.state != NodeState::Down) {
        let key = match &*spread::value(node, label) {
            "" => (node.description.hostname.clone(), Some(node.id)),
            value => (format!("{label}={value}"), None),
        };
        groups.entry(key).or_default().insert(node.id);
    }
    if !label.is_empty() && groups.keys().all(|(_, alone)| alone.is_some()) {
        let message = format!("no node has {label:.80}: set it with `rswarm node update --label-add`");
        return Err(Refusal::new(RefusalKind::NotFound, message));
    }
    Ok(groups
        .into_iter()
        .map(|((name, _), nodes)| Loss { name, nodes })
        .collect())
}

/// The report of a node that has been silent for longer than any task waits for it.
fn down(node: NodeId) -> Action {
    Action::NodeSeen {
        node,
        description: None,
        status: NodeStatus {
            state: NodeState::Down,
            silent: Duration::MAX,
            ..NodeStatus::default()
        },
    }
}

/// Runs a simulation to its end, and then each job with a schedule once, because it needs a node only when it is due.
fn settle(
    cluster: &mut Simulation,
    services: &[Arc<Service>],
    budget: &mut usize,
    ids: &mut dyn IdSource,
) -> bool {
    let is_settled = cluster.run(budget, ids);
    for job in services.iter().filter(|service| service.spec.schedule.is_some()) {
        // A refusal means that a run is active, which serves as well, or that the job has no replicas.
        if let Ok(run) = admit::run_job(cluster.state(), &job.spec.name, cluster.now()) {
            cluster.apply(run.txn);
        }
    }
    is_settled && cluster.run(budget, ids)
}

/// What decides the result of a loss.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
enum Profile {
    /// A group, or a host with data.
    Unique(Reverse<usize>, BTreeSet<NodeId>),
    /// The properties of a host, and the service and spec of each of its tasks that need room.
    Host(Reverse<usize>, Option<NodeClass>, Vec<(ServiceId, u64)>),
}

/// The losses that can harm the stack, in groups with the same result: those of hosts with its tasks, or with tasks that
/// could preempt them. The most dangerous ones come first, in case the limit of work is reached.
fn that_matter<'a>(state: &State, services: &[Arc<Service>], losses: &'a [Loss]) -> Vec<Vec<&'a Loss>> {
    let own: BTreeMap<ServiceId, bool> = services
        .iter()
        .map(|s| (s.id, s.spec.schedule.is_some()))
        .collect();
    let lowest = services.iter().map(|s| s.spec.task.priority).min().unwrap_or(0);
    let competes = |task: &Task| {
        task.spec.reservations() != Reservations::default()
            || !task.host_ports.is_empty()
            || !task.spec.placement.affinity.is_empty()
    };
    let counts = |task: &&Arc<Task>| match own.get(&task.service) {
        Some(has_schedule) => task.is_live() || *has_schedule,
        None => task.is_live() && (competes(task) || task.spec.priority > lowest),
    };
    let mut groups: BTreeMap<Profile, Vec<&Loss>> = BTreeMap::new();
    for loss in losses {
        let tasks = loss.nodes.iter().flat_map(|node| state.tasks_of_node(*node));
        let tasks: Vec<&Arc<Task>> = tasks.filter(counts).collect();
        if !tasks
            .iter()
            .any(|t| own.contains_key(&t.service) || t.spec.priority > lowest)
        {
            continue;
        }
        let has_data = tasks.iter().any(|task| !task.volumes.is_empty());
        let profile = match loss.nodes.first() {
            Some(node) if loss.nodes.len() == 1 && !has_data => {
                let mut specs: Vec<_> = tasks
                    .iter()
                    .map(|task| (task.service, task.spec_version))
                    .collect();
                specs.sort_unstable();
                Profile::Host(Reverse(tasks.len()), state.node_load(*node).class, specs)
            }
            Some(_) | None => Profile::Unique(Reverse(tasks.len()), loss.nodes.clone()),
        };
        groups.entry(profile).or_default().push(loss);
    }
    groups.into_values().collect()
}

/// The numbers of a service's tasks that run, and of those without a node.
fn count(state: &State, id: ServiceId) -> (usize, usize) {
    let live = || state.tasks_of_service(id).filter(|task| task.fills_slot());
    let runs = |task: &&Arc<Task>| task.node.is_some() && task.desired == DesiredState::Running;
    (
        live().filter(runs).count(),
        live().filter(|task| task.node.is_none()).count(),
    )
}

/// Why a service lacks tasks after a loss, and how many; `None` if it has as many as before.
fn risk(
    after: &State,
    service: &Service,
    (ran, waited): (usize, usize),
    lost: &BTreeSet<NodeId>,
) -> Option<(RiskKind, String, usize)> {
    let (run, wait) = count(after, service.id);
    // A global service is meant to have no task on a lost host, as long as it has one elsewhere.
    let is_covered = service.spec.mode.is_global() && run > 0;
    let stopped = if is_covered { 0 } else { ran.saturating_sub(run) };
    let missing = stopped.max(wait.saturating_sub(waited));
    if missing == 0 {
        return None;
    }
    let live = || {
        after
            .tasks_of_service(service.id)
            .filter(|task| task.fills_slot())
    };
    let newest = live()
        .filter(|task| task.node.is_none())
        .max_by_key(|task| (task.meta.created_at, task.slot));
    let home = newest.and_then(|task| explain::home_of(after, task));
    let is_bound =
        !(after.nodes()).any(|node| !lost.contains(&node.id) && filter::may_run(after, node, service));
    let is_held = after
        .tasks_of_service(service.id)
        .any(|task| task.node.is_some_and(|node| lost.contains(&node)) && holds_slot(after, task));
    let (kind, reason) = if let Some((_, volume)) = home.filter(|(home, _)| lost.contains(home)) {
        let upkeep = after.volume(&volume).map(|known| &known.upkeep);
        let has_standby = |upkeep: &&Upkeep| upkeep.standbys.iter().any(|node| !lost.contains(node));
        let way_out = match upkeep.filter(has_standby) {
            // The simulation has no reports about copies, so it makes no failover.
            Some(upkeep) if upkeep.protection.fails_over() && !upkeep.is_late => return None,
            Some(_) => ", and its standby needs `rswarm volume promote`",
            None => "",
        };
        (RiskKind::Data, format!("volume {volume} is there{way_out}"))
    } else if is_bound {
        (RiskKind::Bound, bond(after, service))
    } else if is_held {
        (
            RiskKind::Bound,
            "an ordered slot without on_disconnect.stop_after waits for its host".into(),
        )
    } else if let Some(task) = newest {
        (RiskKind::Room, task.status.error.clone())
    } else if let Some(why) = live().find_map(|task| dependencies::task_waits(after, task)) {
        (RiskKind::Dependency, why)
    } else {
        (RiskKind::Room, "no other host takes its tasks".into())
    };
    Some((kind, reason, missing))
}

/// Why only the lost hosts suit a service.
fn bond(state: &State, service: &Service) -> String {
    let demands = explain::demands(state, &service.spec.task);
    if demands.is_empty() {
        return "the cluster has no other host".into();
    }
    format!("no other host has {demands}")
}

fn risks(findings: Findings) -> Vec<Risk> {
    let mut listed: BTreeMap<String, usize> = BTreeMap::new();
    let risks = findings
        .into_iter()
        .filter_map(|((service, kind, reason), (lost, tasks))| {
            let count = listed.entry(service.clone()).or_default();
            *count += 1;
            (*count <= RISKS_MAX).then(|| Risk {
                service,
                kind,
                reason,
                more_lost: lost.len().saturating_sub(HOSTS_MAX),
                lost: lost.into_iter().take(HOSTS_MAX).collect(),
                tasks,
            })
        });
    risks.collect()
}

fn ends_quorum(state: &State, loss: &Loss) -> bool {
    let left =
        (state.managers()).filter(|m| m.status.state != NodeState::Down && !loss.nodes.contains(&m.id));
    left.count() < members::quorum(state.managers().count())
}
