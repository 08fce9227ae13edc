//! Finds the services that would lack tasks after the loss of any one host, or of any one group of hosts.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use model::ids::IdSource;
use model::object::{NodeState, Service, Task};
use model::spec::{ImageRef, OnDisconnect, Reservations};
use model::task_state::DesiredState;
use model::{NodeId, ServiceId, Timestamp};

use super::simulation::{Simulation, WORK_MAX};
use super::{HOSTS_MAX, effects, services_of};
use crate::admit::{self, Admitted, Refusal, RefusalKind, StackVerdict};
use crate::nodes::members;
use crate::orchestrate::{dependencies, holds_slot};
use crate::schedule::{explain, filter, managers, spread};
use crate::state::{NodeClass, State};
use crate::volumes::replication::VolumeReports;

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
    /// The managers would have no quorum. [`Survival`] lists such losses apart.
    Quorum,
}

/// The tasks that one service would lack after one loss.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Lack {
    /// Name of the service.
    pub service: String,
    /// The cause, as a value.
    pub kind: RiskKind,
    /// The cause, in words that each user of the service may read.
    pub reason: String,
    /// Why the automatic failover of its volume would not happen. This text may name tasks and services of other stacks.
    pub no_failover: Option<String>,
    /// The number of missing tasks.
    pub tasks: usize,
    /// The number of tasks that would still run.
    pub left: usize,
}

impl Lack {
    fn new(service: &Service, (kind, reason): (RiskKind, String), tasks: usize, left: usize) -> Self {
        Self {
            service: service.spec.name.clone(),
            kind,
            reason,
            no_failover: None,
            tasks,
            left,
        }
    }
}

/// Nodes that are lost together.
struct Loss {
    name: String,
    nodes: BTreeSet<NodeId>,
}

/// The losses with the same result, and the highest number of missing tasks, by service, kind and reason.
type Findings = BTreeMap<(String, RiskKind, String), (BTreeSet<String>, usize)>;

/// Simulates the loss of each host that matters to the stack `namespace`, after the change `admitted` has rolled out.
/// With a `label` such as `node.labels.zone`, the nodes with the same value are lost together.
///
/// # Errors
/// [`Refusal`] if the stack has no services, or if no node has the label.
pub fn survive(
    cluster: (&State, &VolumeReports),
    admitted: &Admitted,
    (namespace, label): (&str, &str),
    now: Timestamp,
    ids: &mut dyn IdSource,
) -> Result<Survival, Refusal> {
    survive_within(WORK_MAX, cluster, admitted, (namespace, label), now, ids)
}

/// Checks the losses of nodes with at most `budget` units of work.
pub fn survive_within(
    mut budget: usize,
    (state, reports): (&State, &VolumeReports),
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
    let trial = LossTrial::new(whole, &services, reports, &mut budget, ids);
    let mut findings = Findings::new();
    for lack in trial.unplaced(state) {
        findings.insert(
            (lack.service, lack.kind, lack.reason),
            (BTreeSet::new(), lack.tasks),
        );
    }
    let mut unchecked = 0;
    for equal in that_matter(trial.whole.state(), &services, &losses) {
        let Some(lacks) = trial.lose(&equal[0].nodes, &mut budget, ids) else {
            unchecked += equal.len();
            continue;
        };
        for lack in lacks {
            let (lost, most) = findings
                .entry((lack.service, lack.kind, lack.reason))
                .or_default();
            lost.extend(equal.iter().map(|loss| loss.name.clone()));
            *most = lack.tasks.max(*most);
        }
    }
    let (all, risks) = (findings.len(), risks(findings));
    let ends_quorum = losses.iter().filter(|loss| ends_quorum(state, &loss.nodes));
    Ok(Survival {
        more_risks: all - risks.len(),
        risks,
        quorum: ends_quorum
            .take(HOSTS_MAX)
            .map(|loss| loss.name.clone())
            .collect(),
        losses: losses.len(),
        unchecked: if trial.is_settled { unchecked } else { losses.len() },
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
            let name = &service.spec.name;
            let stays =
                (admitted.changes.iter()).all(|c| c.name != *name || c.verdict == StackVerdict::Unchanged);
            for (nodes, lack) in rare_images(state, service, &holders) {
                if stays
                    && let Some(loss) = losses.iter().find(|loss| nodes.is_subset(&loss.nodes))
                    && !self
                        .risks
                        .iter()
                        .any(|r| r.service == *name && r.lost.contains(&loss.name))
                {
                    self.risks.push(Risk {
                        service: lack.service,
                        kind: lack.kind,
                        reason: lack.reason,
                        lost: vec![loss.name.clone()],
                        more_lost: 0,
                        tasks: lack.tasks,
                    });
                }
            }
        }
        self.risks.sort_by(|a, b| a.service.cmp(&b.service));
        Ok(self)
    }
}

/// For each image of a service that no registry has: the nodes with it, and the result of losing all of them.
pub(super) fn rare_images(
    state: &State,
    service: &Service,
    holders: &dyn Fn(&str) -> Option<BTreeSet<NodeId>>,
) -> Vec<(BTreeSet<NodeId>, Lack)> {
    let (tasks, _) = count(state, service.id);
    let mut rare = Vec::new();
    for image in service.spec.task.images() {
        if (tasks > 0 || service.spec.schedule.is_some())
            && let Some(nodes) = holders(image)
        {
            let image = ImageRef::shown(image);
            let reason = format!("no other host and no registry has the image {image}");
            rare.push((
                nodes,
                Lack::new(service, (RiskKind::Bound, reason), tasks.max(1), 0),
            ));
        }
    }
    rare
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

/// A simulated cluster that has come to rest, and whose copies lose nodes.
pub(super) struct LossTrial {
    whole: Simulation,
    /// Whether the cluster came to rest within the limit of work.
    is_settled: bool,
    /// The services in question, each with its numbers of running tasks and of tasks without a node.
    services: BTreeMap<ServiceId, (Arc<Service>, (usize, usize))>,
    /// The names of those with a schedule.
    scheduled: Vec<String>,
}

impl LossTrial {
    /// Lets the rollouts of `services` end, and subtracts the work from `budget`.
    pub(super) fn new(
        mut whole: Simulation,
        services: &[Arc<Service>],
        reports: &VolumeReports,
        budget: &mut usize,
        ids: &mut dyn IdSource,
    ) -> Self {
        let began = whole.now();
        services.iter().for_each(|service| whole.follow(service.id));
        whole.widen_rollouts();
        let jobs = services.iter().filter(|service| service.spec.schedule.is_some());
        let scheduled = Vec::from_iter(jobs.map(|job| job.spec.name.clone()));
        let is_settled = settle(&mut whole, &scheduled, budget, ids, &|_| false);
        whole.prepare_losses(reports, began);
        let counted =
            |service: &Arc<Service>| (service.id, (service.clone(), count(whole.state(), service.id)));
        Self {
            services: services.iter().map(counted).collect(),
            whole,
            is_settled,
            scheduled,
        }
    }

    /// The tasks that have no node even without a loss. `before` is the state with which the simulation began.
    pub(super) fn unplaced(&self, before: &State) -> Vec<Lack> {
        let of_service = |(service, (run, _)): &(Arc<Service>, (usize, usize))| {
            let reasons = effects::unplaced(before, self.whole.state(), service.id).into_iter();
            Vec::from_iter(
                reasons.map(|(why, tasks)| Lack::new(service, (RiskKind::Already, why), tasks, *run)),
            )
        };
        self.services.values().flat_map(of_service).collect()
    }

    /// The services that would lack tasks without the nodes `lost`; `None` if the rest of `budget` is too small to tell.
    pub(super) fn lose(
        &self,
        lost: &BTreeSet<NodeId>,
        budget: &mut usize,
        ids: &mut dyn IdSource,
    ) -> Option<Vec<Lack>> {
        if *budget == 0 {
            return None;
        }
        let mut after = self.whole.clone();
        // The tasks that are given up first get the room.
        let mut silences = after.silences(lost).into_iter().peekable();
        let waited = after.state().unplaced().count();
        // If each task has a successor with a node, the rest of the simulation would only start them, which is most of its work.
        let is_whole = |cluster: &Simulation| {
            let mut changed = cluster.touched().filter_map(|id| self.services.get(&id));
            cluster.state().unplaced().count() <= waited
                && changed.all(|(service, was)| missing(cluster.state(), service, *was).0 == 0)
        };
        while let Some(silent) = silences.next() {
            after.silence(lost, silent);
            let has_ended = match silences.peek() {
                Some(_) => after.run(budget, ids),
                None => settle(&mut after, &self.scheduled, budget, ids, &is_whole),
            };
            if !has_ended {
                return None;
            }
        }
        let changed = after.touched().filter_map(|id| self.services.get(&id));
        Some(
            changed
                .filter_map(|(service, was)| risk(&after, service, *was, lost))
                .collect(),
        )
    }
}

/// Runs a simulation to its end, and then each job with a schedule once, because it needs a node only when it is due.
fn settle(
    cluster: &mut Simulation,
    scheduled: &[String],
    budget: &mut usize,
    ids: &mut dyn IdSource,
    is_enough: &dyn Fn(&Simulation) -> bool,
) -> bool {
    let is_settled = cluster.run_until(budget, ids, is_enough);
    for job in scheduled {
        // A refusal means that a run is active, which serves as well, or that the job has no replicas.
        if let Ok(run) = admit::run_job(cluster.state(), job, cluster.now()) {
            cluster.apply(run.txn);
        }
    }
    is_settled && (scheduled.is_empty() || cluster.run_until(budget, ids, is_enough))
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
    let (mut run, mut wait) = (0, 0);
    for task in state.tasks_of_service(id).filter(|task| task.fills_slot()) {
        run += usize::from(runs(task));
        wait += usize::from(task.node.is_none());
    }
    (run, wait)
}

fn runs(task: &Task) -> bool {
    task.fills_slot() && task.node.is_some() && task.desired == DesiredState::Running
}

/// The number of tasks that a service has lost, and of those that still run.
fn missing(after: &State, service: &Service, (ran, waited): (usize, usize)) -> (usize, usize) {
    let (run, wait) = count(after, service.id);
    // A global service is meant to have no task on a lost host, as long as it has one elsewhere.
    let is_covered = service.spec.mode.is_global() && run > 0;
    let stopped = if is_covered { 0 } else { ran.saturating_sub(run) };
    (stopped.max(wait.saturating_sub(waited)), run)
}

/// Why a service lacks tasks after a loss, and how many; `None` if it has as many as before.
fn risk(
    cluster: &Simulation,
    service: &Service,
    was: (usize, usize),
    lost: &BTreeSet<NodeId>,
) -> Option<Lack> {
    let after = cluster.state();
    let (missing, left) = missing(after, service, was);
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
    let mut no_failover = None;
    let cause = if let Some((_, volume)) = home.filter(|(home, _)| lost.contains(home)) {
        no_failover = cluster.why_no_failover(&volume);
        let standbys = after
            .volume(&volume)
            .map_or(&[][..], |known| &known.upkeep.standbys);
        let way_out = match (standbys.iter().any(|node| !lost.contains(node)), &no_failover) {
            (_, Some(_)) => ", and no standby could take over",
            (true, None) => ", and its standby needs `rswarm volume promote`",
            (false, None) => "",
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
    Some(Lack {
        no_failover,
        ..Lack::new(service, cause, missing, left)
    })
}

/// The services that would lack tasks if the managers lost their quorum with the nodes `lost`. Nothing is planned then, so this
/// needs no simulation.
pub(super) fn without_quorum(state: &State, lost: &BTreeSet<NodeId>) -> Vec<Lack> {
    let of_service = |service: &Arc<Service>| {
        let (mut there, mut leased, mut left) = (0, 0, 0);
        for task in state.tasks_of_service(service.id).filter(|task| runs(task)) {
            if task.node.is_some_and(|node| lost.contains(&node)) {
                there += 1;
            } else if task.spec.on_disconnect == OnDisconnect::Keep {
                left += 1;
            } else {
                leased += 1;
            }
        }
        let reason = match leased {
            0 if there == 0 || (service.spec.mode.is_global() && left > 0) => return None,
            0 => "no manager would replace the tasks of that host",
            _ => "on_disconnect.stop_after stops its tasks on all hosts",
        };
        Some(Lack::new(
            service,
            (RiskKind::Quorum, reason.into()),
            there + leased,
            left,
        ))
    };
    state.services().filter_map(of_service).collect()
}

/// Why only the lost hosts suit a service.
fn bond(state: &State, service: &Service) -> String {
    let demands = explain::demands(state, &service.spec.task);
    if state
        .nodes()
        .any(|node| managers::is_kept_off(state, node, service) && filter::suits(node, &service.spec.task))
    {
        return "no other worker suits it, and the services of tokens stay off managers".into();
    }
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

/// Whether the nodes `lost` have a manager that the quorum needs. A manager whose daemon is silent has no vote.
pub(super) fn ends_quorum(state: &State, lost: &BTreeSet<NodeId>) -> bool {
    let voters = || state.managers().filter(|manager| !manager.status.is_silent());
    let left = voters().filter(|manager| !lost.contains(&manager.id)).count();
    left < voters().count() && left < members::quorum(state.managers().count())
}
