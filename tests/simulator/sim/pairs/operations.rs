//! The services and operations of the pairs, and the user who remembers what was asked.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use manager_core::admit::{self, Steer};
use model::object::{Availability, Service};
use model::spec::{Mount, MountKind, ServiceMode, ServiceSpec, TaskSpec, UpdateOrder};
use model::{NodeId, Timestamp};

use crate::sim::cluster::Cluster;
use crate::sim::workload::base;

const NAME: &str = "app";
const FOR_EACH_SLOT: &str = "db-{{.Task.Slot}}";
/// The progress deadline of all services.
pub(super) const DEADLINE: Duration = Duration::from_secs(25);

/// A kind of service.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Shape {
    /// One task on the volume `db-1`. A file with more replicas gives each its own volume.
    Single,
    /// Four tasks that listen on a port, without a health check.
    Several,
    /// The same with the order start-first.
    StartFirst,
    /// Three tasks, each on its own volume.
    Members,
    /// One task on each node.
    Global,
}

impl Shape {
    pub(super) fn has_data(self) -> bool {
        matches!(self, Self::Single | Self::Members)
    }

    /// The operations that the cluster accepts for such a service.
    pub fn operations(self) -> Vec<Operation> {
        use Operation::*;
        let mut all = vec![Update, Rollback, Canary, Drain, LoseHost];
        if self != Self::Global {
            all.extend([UpdateToMore, UpdateToFewer, ScaleUp, ScaleDown, Rebalance]);
        }
        all.extend(self.has_data().then_some(MoveVolume));
        all
    }
}

/// How fast the program is.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Speed {
    /// It starts for longer than a rollout watches it.
    SlowStart,
    /// It stops for longer than the progress deadline, but within its grace period.
    SlowStop,
}

/// Something that a user does, or suffers.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Operation {
    /// Deploys a new image.
    Update,
    /// Deploys a new image with two more replicas.
    UpdateToMore,
    /// Deploys a new image with one replica fewer.
    UpdateToFewer,
    /// Adds two replicas.
    ScaleUp,
    /// Removes a replica.
    ScaleDown,
    /// Rolls the service back.
    Rollback,
    /// Deploys a new image with one canary. The promotion comes after both operations.
    Canary,
    /// Drains the node with most tasks.
    Drain,
    /// Moves the next volume.
    MoveVolume,
    /// Activates the drained nodes, and spreads the tasks again.
    Rebalance,
    /// Switches off the host with most tasks.
    LoseHost,
}

/// What the user has asked for.
pub(super) struct User {
    pub(super) shape: Shape,
    /// For each volume: the most writers that one file or command has asked for.
    pub(super) writers: BTreeMap<String, usize>,
    /// The image that the last rollback has taken back.
    pub(super) taken_back: Option<String>,
    pub(super) drained: BTreeSet<NodeId>,
    pub(super) lost: BTreeMap<NodeId, Timestamp>,
    moves: usize,
}

pub(super) fn service(cluster: &Cluster) -> &Service {
    cluster
        .state
        .services()
        .next()
        .expect("no operation removes the service")
}

pub(super) fn replicas(spec: &ServiceSpec) -> u32 {
    match spec.mode {
        ServiceMode::Replicated { replicas } => replicas,
        _ => 0,
    }
}

pub(super) fn volume_of(spec: &TaskSpec, slot: u32) -> Option<String> {
    let name = spec.mounts().find_map(Mount::disk_volume)?.name;
    Some(name.replace("{{.Task.Slot}}", &slot.to_string()))
}

pub(super) fn steer(cluster: &mut Cluster, steer: Steer) -> Result<(), String> {
    let now = cluster.managers.log_now(cluster.now);
    cluster.ask(
        steer.as_str(),
        admit::steer_rollout(&cluster.state, NAME, None, steer, now),
    )
}

fn mount(spec: &mut ServiceSpec, volume: &str) {
    spec.task.container.mounts = vec![Mount {
        kind: MountKind::Volume {
            name: volume.into(),
            no_copy: false,
            subpath: String::new(),
            driver: String::new(),
            options: BTreeMap::new(),
            labels: BTreeMap::new(),
        },
        target: "/data".into(),
        read_only: false,
    }];
}

fn set_availability(cluster: &mut Cluster, node: NodeId, availability: Availability) -> Result<(), String> {
    let (state, now) = (&cluster.state, cluster.managers.log_now(cluster.now));
    let mut spec = state.node(node).ok_or("the node is gone")?.spec.clone();
    (spec.availability, spec.drain) = (availability, None);
    let answer = admit::update_node(state, &node.to_string(), None, spec, &Default::default(), now);
    cluster.ask("nodes changed", answer)
}

impl User {
    pub(super) fn new(shape: Shape) -> Self {
        Self {
            shape,
            writers: BTreeMap::new(),
            taken_back: None,
            drained: BTreeSet::new(),
            lost: BTreeMap::new(),
            moves: 0,
        }
    }

    pub(super) fn create(&mut self, cluster: &mut Cluster, speed: Speed) -> Result<(), String> {
        let mut spec = base(NAME, "v1");
        let (replicas, volume, readiness) = match self.shape {
            Shape::Single => (Some(1), Some("db-1"), "HEALTHY"),
            Shape::Several | Shape::StartFirst => (Some(4), None, "LISTENS"),
            Shape::Members => (Some(3), Some(FOR_EACH_SLOT), "HEALTHY"),
            Shape::Global => (None, None, "HEALTHY"),
        };
        spec.mode = replicas.map_or(ServiceMode::Global, |replicas| ServiceMode::Replicated {
            replicas,
        });
        volume.into_iter().for_each(|name| mount(&mut spec, name));
        let (start, stop) = match speed {
            Speed::SlowStart => (8, 0),
            Speed::SlowStop => (1, DEADLINE.as_secs() + 1),
        };
        spec.task.container.env = vec![format!("{readiness}_AFTER={start}"), format!("ENDS_AFTER={stop}")];
        spec.task.container.stop_grace = Some(DEADLINE * 2);
        for config in [&mut spec.update, &mut spec.rollback] {
            config.progress_deadline = DEADLINE;
            if self.shape == Shape::StartFirst {
                config.order = UpdateOrder::StartFirst;
            }
        }
        self.note_writers(&spec);
        let now = cluster.managers.log_now(cluster.now);
        let made = admit::create_service(&cluster.state, spec, now, &mut cluster.rng);
        cluster.ask("services created", made)
    }

    /// Deploys a second version. It names volumes by slot, so that a rollback can return to a shared one.
    pub(super) fn prepare_rollback(&self, cluster: &mut Cluster) -> Result<(), String> {
        let mut spec = self.changed_spec(service(cluster), Operation::Update);
        if self.shape.has_data() {
            mount(&mut spec, FOR_EACH_SLOT);
        }
        let now = cluster.managers.log_now(cluster.now);
        cluster.ask(
            "requests",
            admit::update_service(&cluster.state, NAME, None, spec, now),
        )
    }

    pub(super) fn begin(&mut self, cluster: &mut Cluster, operation: Operation) -> Result<(), String> {
        cluster.note("operations", format!("the user begins {operation:?}"));
        let now = cluster.managers.log_now(cluster.now);
        let spec = self.changed_spec(service(cluster), operation);
        let state = &cluster.state;
        let answer = match operation {
            Operation::Update | Operation::UpdateToMore | Operation::UpdateToFewer | Operation::Canary => {
                self.note_writers(&spec);
                admit::update_service(state, NAME, None, spec, now)
            }
            Operation::ScaleUp | Operation::ScaleDown => {
                self.note_writers(&spec);
                admit::scale_services(state, &[(NAME.into(), replicas(&spec))])
            }
            Operation::Rollback => {
                self.taken_back = Some(spec.task.container.image);
                admit::rollback_service(state, NAME, None, None, now)
            }
            Operation::MoveVolume => {
                let name = format!("db-{}", 1 + self.moves % state.volumes().count().max(1));
                self.moves += 1;
                admit::move_volume(state, &cluster.upkeep.reports, &name, "", now)
                    .map(|(admitted, _)| admitted)
            }
            Operation::Rebalance => {
                for node in std::mem::take(&mut self.drained) {
                    set_availability(cluster, node, Availability::Active)?;
                }
                cluster.commands.rebalanced.insert(service(cluster).id);
                admit::rebalance_service(&cluster.state, NAME, 2, false)
            }
            Operation::Drain => {
                let node = self.busiest(cluster)?;
                self.drained.insert(node);
                return set_availability(cluster, node, Availability::Drain);
            }
            Operation::LoseHost => {
                let node = self.busiest(cluster)?;
                self.lost.insert(node, cluster.now);
                let host = cluster.hosts.get_mut(&node).ok_or("the host is gone")?;
                host.reboot(cluster.now);
                host.up = false;
                return Ok(());
            }
        };
        cluster.ask("requests", answer)
    }

    pub(super) fn repair_hosts(&mut self, cluster: &mut Cluster) {
        self.lost.clear();
        cluster.hosts.values_mut().for_each(|host| host.up = true);
    }

    /// The nodes that are neither drained nor lost.
    pub(super) fn open_nodes(&self, cluster: &Cluster) -> impl Iterator<Item = NodeId> {
        let all = cluster.hosts.keys().copied();
        all.filter(|node| !self.drained.contains(node) && !self.lost.contains_key(node))
    }

    fn busiest(&self, cluster: &Cluster) -> Result<NodeId, &'static str> {
        let load = |node: &NodeId| cluster.state.tasks_of_node(*node).filter(|t| t.is_live()).count();
        self.open_nodes(cluster).max_by_key(load).ok_or("no node is left")
    }

    fn changed_spec(&self, service: &Service, operation: Operation) -> ServiceSpec {
        use Operation::*;
        let mut spec = (*service.spec).clone();
        if let ServiceMode::Replicated { replicas } = &mut spec.mode {
            match operation {
                UpdateToMore | ScaleUp => *replicas += 2,
                UpdateToFewer | ScaleDown => *replicas = replicas.saturating_sub(1),
                _ => {}
            }
        }
        if matches!(operation, Update | UpdateToMore | UpdateToFewer | Canary) {
            spec.task.container.image = format!("v{}", service.spec_version + 1);
            spec.update.canary |= u32::from(operation == Canary);
        }
        if operation == UpdateToMore && self.shape.has_data() {
            mount(&mut spec, FOR_EACH_SLOT);
        }
        spec
    }

    fn note_writers(&mut self, spec: &ServiceSpec) {
        let names = Vec::from_iter((1..=replicas(spec)).filter_map(|slot| volume_of(&spec.task, slot)));
        for name in &names {
            let most = self.writers.entry(name.clone()).or_default();
            *most = names.iter().filter(|other| *other == name).count().max(*most);
        }
    }
}
