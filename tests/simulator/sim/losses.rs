//! Draws a full cluster, asks `capacity` what the loss of a node would do, and then cuts the power of that node.

use std::collections::BTreeMap;
use std::time::Duration;

use manager_core::access::Sight;
use manager_core::admit;
use manager_core::preview::RiskKind;
use manager_core::preview::capacity::{LOSSES_WORK_MAX, LossResult, Measurements, capacity};
use manager_core::preview::survival::Lack;
use model::access::{Rights, Role};
use model::object::Task;
use model::spec::{
    Dependency, DependencyCondition, OnDisconnect, PlacementStrategy, PortSpec, PublishMode, ServiceMode,
    ServiceSpec,
};
use model::{Bytes, NanoCpus, NodeId, ServiceId};

use super::Report;
use super::cluster::Cluster;
use super::rng::Rng;
use super::volumes::workload::{STANDBY, service};
use super::workload::base;

/// Time in which all tasks start, and all standbys get their first copy.
const START: Duration = Duration::from_secs(30);
/// Time in which the longest lease ends, and all successors start.
const RECOVERY: Duration = Duration::from_secs(70);
/// One of this many clusters begins with [`bound_pair`], which chance alone draws too rarely.
const PAIR_EVERY: u64 = 10;

/// Runs the simulation with one seed.
pub fn run(seed: u64) -> Report {
    let mut cluster = Cluster::new(seed);
    cluster.is_crowded = true;
    let outcome = cluster
        .fill(seed.is_multiple_of(PAIR_EVERY))
        .and_then(|()| cluster.lose_node());
    cluster.into_report(outcome)
}

fn dependency(service: String) -> Dependency {
    Dependency {
        service,
        condition: DependencyCondition::Started,
        optional: false,
        restart: false,
    }
}

/// A service that can run only on n1, and one that depends on it and begins beside it.
fn bound_pair() -> [ServiceSpec; 2] {
    let [mut db, mut web] = ["db", "web"].map(|name| base(name, "a"));
    db.task.placement.constraints = vec!["node.hostname==n1".into()];
    web.task.placement.strategy = PlacementStrategy::Binpack;
    web.task.depends_on.push(dependency("db".into()));
    [db, web]
}

/// A service that may depend on one of the `earlier` ones. A node has 4 CPUs and 8 GiB.
fn draw_service(rng: &mut Rng, name: &str, earlier: &[String]) -> ServiceSpec {
    let (data, automatic) = (format!("{name}-data"), format!("{STANDBY},standby.failover=auto"));
    let mut spec = match rng.below(10) {
        0 => service(name, &[&data], "", false),
        1 => service(name, &[&data], STANDBY, false),
        2 | 3 => service(name, &[&data], &automatic, false),
        4 => ServiceSpec {
            mode: ServiceMode::Global,
            ..base(name, "a")
        },
        _ => {
            let mut spec = base(name, "a");
            let replicas = rng.pick(&[1, 1, 2, 3, 4]).unwrap_or(1);
            spec.mode = ServiceMode::Replicated { replicas };
            spec.task.placement.max_replicas_per_node = rng.pick(&[0, 0, 0, 1, 2]).unwrap_or(0);
            if rng.percent(20) {
                spec.task.on_disconnect =
                    OnDisconnect::StopAfter(Duration::from_secs(10 + 10 * rng.below(3)));
            }
            spec
        }
    };
    let task = &mut spec.task;
    task.resources.reservations.cpu = NanoCpus(rng.pick(&[0, 0, 1, 2, 4]).unwrap_or(0) * 500_000_000);
    task.resources.reservations.memory = Bytes(rng.pick(&[0, 1, 1, 2, 3, 4]).unwrap_or(0) << 30);
    task.priority = rng.pick(&[0, 0, 0, 5, 9]).unwrap_or(0);
    if rng.percent(25) {
        let rules = ["node.labels.disk==ssd", "node.hostname==n1", "node.hostname!=n2"];
        task.placement
            .constraints
            .extend(rng.pick(&rules).map(str::to_owned));
    }
    if let Some(service) = rng.pick(earlier).filter(|_| rng.percent(30)) {
        task.depends_on.push(dependency(service));
        // A task waits for a dependency only if no other task of its service runs.
        if let ServiceMode::Replicated { replicas } = &mut spec.mode {
            *replicas = 1;
        }
    }
    if rng.percent(20) {
        spec.endpoint.ports.push(PortSpec {
            name: String::new(),
            protocol: Default::default(),
            target: 80,
            published: rng.pick(&[8080, 8081]).unwrap_or(8080),
            mode: PublishMode::Host,
            host_ip: String::new(),
            proxy: false,
        });
    }
    spec
}

impl Cluster {
    fn fill(&mut self, has_pair: bool) -> Result<(), String> {
        let nodes = 2 + self.rng.below(4);
        self.begin_with(nodes, 1)?;
        for spec in bound_pair().into_iter().filter(|_| has_pair) {
            self.create_and_wait(spec)?;
        }
        let mut names = Vec::new();
        for number in 0..nodes + self.rng.below(4) {
            // The scheduler goes by names, which must not always agree with the order of dependencies.
            let name = format!("s{}{number}", self.rng.below(10));
            let spec = draw_service(&mut self.rng, &name, &names);
            names.extend(self.create_and_wait(spec)?.then_some(name));
        }
        self.advance(START)
    }

    /// Returns whether the managers have accepted the service.
    fn create_and_wait(&mut self, spec: ServiceSpec) -> Result<bool, String> {
        let now = self.managers.log_now(self.now);
        let made = admit::create_service(&self.state, spec, now, &mut self.rng);
        let is_accepted = made.is_ok();
        self.ask("services created", made)?;
        self.advance(Duration::from_secs(1))?;
        Ok(is_accepted)
    }

    /// The number of running containers of a service, as the hosts know it.
    fn containers(&self, service: ServiceId) -> usize {
        let all = self
            .hosts
            .values()
            .filter(|host| host.up)
            .flat_map(|host| host.tasks.values());
        all.filter(|local| local.runs() && local.slot.0 == service)
            .count()
    }

    /// The nodes on which a task runs beside its dependency.
    fn nodes_with_dependencies(&self) -> Vec<NodeId> {
        let live = || self.state.tasks().filter(|task| task.is_live());
        let is_beside = |task: &Task| {
            let mut others = live().filter(|other| other.node == task.node);
            others.any(|other| {
                task.spec
                    .depends_on
                    .iter()
                    .any(|on| on.service == other.service_name)
            })
        };
        live()
            .filter(|task| is_beside(task))
            .filter_map(|task| task.node)
            .collect()
    }

    fn predict(&mut self, node: NodeId) -> Result<Vec<Lack>, String> {
        let measured = Measurements {
            tasks: BTreeMap::new(),
            disks: BTreeMap::new(),
            volumes: &self.upkeep.reports,
            image_holders: &|_| None,
        };
        let (rights, now) = (Rights::everywhere(Role::Read), self.managers.log_now(self.now));
        let sight = Sight::new(&self.state, &rights);
        let all = capacity(sight, &measured, LOSSES_WORK_MAX, now, &mut Rng::new(self.trace));
        match all
            .nodes
            .into_iter()
            .find(|own| own.node == node)
            .map(|own| own.loss)
        {
            Some(LossResult::Checked(lacks)) => Ok(lacks.listed),
            other => Err(format!("the loss was not checked: {other:?}")),
        }
    }

    fn lose_node(&mut self) -> Result<(), String> {
        // A node with more tasks is drawn more often.
        let busy = self
            .state
            .tasks()
            .filter(|task| task.is_live())
            .filter_map(|task| task.node);
        let node = self.rng.pick(&Vec::from_iter(busy)).unwrap_or(NodeId(1));
        let shared = self.rng.pick(&self.nodes_with_dependencies());
        let node = shared.filter(|_| self.rng.percent(60)).unwrap_or(node);
        let lacks = self.predict(node)?;
        let was = self.state.clone();
        let before = Vec::from_iter(
            was.services()
                .map(|service| (service, self.containers(service.id))),
        );
        let now = self.now;
        let host = self.hosts.get_mut(&node).ok_or("the node has no host")?;
        host.up = false;
        host.reboot(now);
        self.disturbed();
        self.note(
            "nodes lost",
            format!("n{} is lost; predicted: {lacks:#?}", node.0),
        );
        self.advance(RECOVERY)?;
        for (service, before) in before {
            let (name, after) = (&service.spec.name, self.containers(service.id));
            let lack = lacks.iter().find(|lack| lack.service == *name);
            let is_global = service.spec.mode.is_global();
            let is_right = match lack {
                Some(lack) => after == lack.left,
                None => after >= before || (is_global && after > 0),
            };
            if !is_right {
                let tasks = self.state.tasks().map(|task| {
                    let (node, status) = (task.node.map(|id| id.0), &task.status);
                    format!(
                        "\n  {} {node:?} {:?} {:?} {}",
                        task.name(),
                        task.desired,
                        status.state,
                        status.error
                    )
                });
                return Err(format!(
                    "without n{}, {name} went from {before} to {after} containers, but the prediction was {lack:?}{}",
                    node.0,
                    String::from_iter(tasks)
                ));
            }
            let was_there = was
                .tasks_of_service(service.id)
                .any(|t| t.is_live() && t.node == Some(node));
            let case = match lack {
                Some(lack) => case_of(lack, was_there),
                None if !was_there => continue,
                None if is_global => "a global service goes on",
                None if !service.spec.task.container.mounts.is_empty() => "a standby takes over",
                None => "all tasks move",
            };
            self.note(case, format!("{name}: {case}"));
        }
        if lacks.is_empty() {
            self.note("no harm", "the loss did no harm".into());
        }
        Ok(())
    }
}

/// What a right prediction has shown.
fn case_of(lack: &Lack, was_there: bool) -> &'static str {
    let says = |part: &str| lack.reason.contains(part);
    match lack.kind {
        RiskKind::Data if lack.no_failover.is_some() => "a standby cannot take over",
        RiskKind::Data if says("promote") => "a standby needs an operator",
        RiskKind::Data => "a volume has no standby",
        RiskKind::Bound => "a constraint leaves no node",
        RiskKind::Dependency => "a dependency is missing",
        RiskKind::Room if !was_there => "a task of another node is preempted",
        RiskKind::Room if says("host-mode port") => "a host port is taken",
        RiskKind::Room if says("max replicas") => "each node has its most replicas",
        RiskKind::Room if says("insufficient resources") => "reservations leave no room",
        RiskKind::Room | RiskKind::Already | RiskKind::Quorum => "another reason",
    }
}
