//! The replicated state: tables of objects, and their indexes. Only the module `apply` changes the state.

mod access;
mod apply;
mod arrivals;
mod budget;
mod certificates;
pub(crate) mod crashes;
mod dependencies;
pub(crate) mod deploy_records;
mod find;
mod guard_waits;
mod image_choices;
pub(crate) mod login_moves;
pub(crate) mod members;
pub mod migrations;
pub(crate) mod moved_routes;
mod node_loads;
mod occasion;
mod reboots;
mod released_addresses;
mod remembered_vips;
pub mod replay;
pub(crate) mod returning_files;
mod scratch;
pub(crate) mod stack_history;
mod stack_names;
pub(crate) mod stored_steps;
mod tasks_by_node;
#[cfg(test)]
pub(crate) mod tests;
mod users;
pub mod volumes;

use std::collections::BTreeSet;
use std::net::IpAddr;
use std::sync::Arc;
use std::time::Duration;

use imbl::{OrdMap, OrdSet};
use model::object::{
    Certificate, Cluster, Config, Issuers, Key, Network, Node, NodeRole, NodeVolumes, Object, Secret,
    Service, SlotKey, Stack, Task, Volume, VolumeContent, VolumeRole,
};
use model::{
    Bytes, CertificateId, ConfigId, InvalidValue, Level, NetworkId, NodeId, SecretId, ServiceId, StackId,
    TaskId, Timestamp, VolumeId,
};
use sha2::{Digest, Sha256};

use crate::clocks::calendar::CalendarOffset;
use crate::txn::Answer;

pub use access::problem_id;
pub use access::transient_id;
pub use access::{AGE_SEED_ID, API_ID, follow_id, policy_id, provider_id, spent_id};
pub(crate) use access::{image_name_id, receiver_id, silence_id};
pub(crate) use budget::Budget;
pub use find::FindError;
pub use model::object::Kind;
pub use node_loads::NodeReservations;
pub(crate) use node_loads::{Fullness, NodeClass, NodeLoad};
pub use scratch::Scratch;
pub use stack_names::stack_by_name;
pub(crate) use stack_names::{key_in_stack, stack_of_service};
pub use users::references;
pub(crate) use users::{is_used_by_handover, references_of_service, refers_to, user_of, user_of_object};
pub use volumes::index::has_replication;
pub(crate) use volumes::index::{has_work, is_closed, is_stranded, says_stranded};

/// All objects that the cluster stores. A clone is cheap, and does not change with the original.
#[derive(Debug, Clone, Default)]
pub struct State {
    index: u64,
    time: Timestamp,
    /// Not replicated: only the copy for one decision has it.
    calendar_offset: CalendarOffset,
    nodes_changed: u64,
    services_changed: u64,
    view_inputs_changed: u64,
    certificates_changed: u64,
    tasks_changed: OrdMap<ServiceId, u64>,
    cluster: Option<Arc<Cluster>>,
    nodes: OrdMap<NodeId, Arc<Node>>,
    services: OrdMap<ServiceId, Arc<Service>>,
    tasks: OrdMap<TaskId, Arc<Task>>,
    networks: OrdMap<NetworkId, Arc<Network>>,
    secrets: OrdMap<SecretId, Arc<Secret>>,
    configs: OrdMap<ConfigId, Arc<Config>>,
    volumes: OrdMap<VolumeId, Arc<Volume>>,
    stacks: OrdMap<StackId, Arc<Stack>>,
    certificates: OrdMap<CertificateId, Arc<Certificate>>,
    issuers: Option<Arc<Issuers>>,
    access: access::AccessTables,
    // Indexes: functions of the tables above, updated by `put` and `delete` only.
    // Each write copies one leaf of every map that it touches. So keys in random order must not hold values that are
    // reference-counted.
    names: OrdMap<NameKey, u128>,
    managers: OrdSet<NodeId>,
    by_service: OrdSet<(ServiceId, SlotKey, TaskId)>,
    by_node: tasks_by_node::TasksByNode,
    unplaced: OrdSet<TaskId>,
    with_affinity: OrdSet<ServiceId>,
    with_login_moves: OrdSet<ServiceId>,
    with_guard_wait: OrdSet<ServiceId>,
    visitors: OrdSet<ServiceId>,
    with_routes: OrdSet<ServiceId>,
    by_port: OrdSet<(u16, ServiceId)>,
    remembered_vips: OrdSet<remembered_vips::RememberedVip>,
    /// The volumes that nodes report.
    files: OrdSet<(VolumeId, NodeId)>,
    /// The volumes that reserve space or that their homes must adopt, by their homes.
    by_home: OrdSet<(NodeId, VolumeId)>,
    replication: volumes::index::ReplicationIndex,
    dependencies: dependencies::DependencyIndex,
    loads: node_loads::NodeLoads,
    // The value is the holder: within one entry the next holder may be written before the last one releases the
    // address.
    addresses: OrdMap<(NetworkId, IpAddr), u128>,
    released: released_addresses::ReleasedAddresses,
    /// For each recent request: the index of the log entry that carried it out.
    answered: OrdMap<u128, u64>,
    /// The answers to recent requests, oldest first. The oldest ones are forgotten after [`ANSWERS_MAX`].
    answers: OrdMap<(u64, u128), Arc<Answer>>,
}

/// The key of a name: the kind of object, and the first half of the SHA-256 of the name. Two names with the same half
/// cannot be found in practice.
type NameKey = (Kind, [u8; 16]);

fn name_key(kind: Kind, name: &str) -> NameKey {
    let digest: [u8; 32] = Sha256::digest(name).into();
    let mut half = [0; 16];
    half.copy_from_slice(&digest[..16]);
    (kind, half)
}

/// The id of the volume with this name. Two transactions that create the same volume thus write the same object, and
/// one of them is refused.
///
/// The id is a hash of the name without its last digits, followed by these digits. So the volumes of the slots of a
/// service are neighbours in the state, and an entry that creates them copies few leaves of the map.
pub fn volume_id(name: &str) -> VolumeId {
    /// Most digits that fit into 32 bits behind a leading 1, which tells `07` from `7`.
    const DIGITS_MAX: usize = 9;
    let digits = name.bytes().rev().take(DIGITS_MAX).take_while(u8::is_ascii_digit);
    let (stem, digits) = name.split_at(name.len() - digits.count());
    let number = digits
        .bytes()
        .fold(1, |number, digit| number * 10 + u128::from(digit - b'0'));
    VolumeId(u128::from_be_bytes(name_key(Kind::Volume, stem).1) << 32 | number)
}

/// The entry of a volume in the index of homes. Most volumes have none, so that placing a task does not write the index.
fn home_entry(volume: &Volume) -> Option<(NodeId, VolumeId)> {
    Some((
        volume
            .home
            .filter(|_| volume.size.0 > 0 || volume.role == VolumeRole::Adopt)?,
        volume.id,
    ))
}

/// Maximum number of requests whose answers are stored: far more than can be in progress during an election.
pub const ANSWERS_MAX: usize = 4096;

impl State {
    /// Creates an empty state.
    pub fn new() -> Self {
        Self::default()
    }

    /// Creates a state from a snapshot. `index` is the last log entry in the snapshot, and `time` is the newest time in
    /// the log up to this entry.
    pub fn from_snapshot(index: u64, time: Timestamp, objects: impl IntoIterator<Item = Object>) -> Self {
        Self {
            time,
            ..Self::from_objects(index, objects)
        }
    }

    /// Creates a state that contains these objects. `index` is the last log entry that it includes.
    pub fn from_objects(index: u64, objects: impl IntoIterator<Item = Object>) -> Self {
        let mut state = Self {
            index,
            ..Self::default()
        };
        for object in objects {
            state.put(object);
        }
        state
    }

    /// A copy of the state for a decision of a manager whose calendar differs from the time of the log.
    pub fn with_calendar(&self, calendar_offset: CalendarOffset) -> Self {
        Self {
            calendar_offset,
            ..self.clone()
        }
    }

    /// How far the calendar, which schedules follow, is from the time of the log.
    pub(crate) fn calendar_offset(&self) -> CalendarOffset {
        self.calendar_offset
    }

    /// Adds the stored answers to recent requests, which come from a snapshot.
    pub fn with_answers(mut self, answers: impl IntoIterator<Item = (u64, Arc<Answer>)>) -> Self {
        for (index, answer) in answers {
            self.remember(index, answer);
        }
        self
    }

    /// The stored answers to recent requests, oldest first, each with the index of the log entry that carried out the
    /// request.
    pub fn answers(&self) -> impl Iterator<Item = (u64, Arc<Answer>)> + '_ {
        (self.answers.iter()).map(|((index, _), answer)| (*index, answer.clone()))
    }

    /// The stored answer to a request that was already carried out, with the index of the log entry that did it.
    pub fn answer(&self, id: u128) -> Option<(u64, &Arc<Answer>)> {
        let index = *self.answered.get(&id)?;
        Some((index, self.answers.get(&(index, id))?))
    }

    fn remember(&mut self, index: u64, answer: Arc<Answer>) {
        let id = answer.request.id;
        self.answered.insert(id, index);
        self.answers.insert((index, id), answer);
        if self.answers.len() > ANSWERS_MAX
            && let Some(oldest) = self.answers.get_min().map(|(at, _)| *at)
        {
            self.answers.remove(&oldest);
            self.answered.remove(&oldest.1);
        }
    }

    /// Index of the last log entry that was applied.
    pub fn index(&self) -> u64 {
        self.index
    }

    /// The newest time of an applied log entry. The time of the next entry must not be earlier.
    pub fn time(&self) -> Timestamp {
        self.time
    }

    /// All objects of the state, for a snapshot.
    pub fn objects(&self) -> impl Iterator<Item = Object> + '_ {
        // Services and tasks refer to the other kinds, so they come last.
        const LAST: [Kind; 2] = [Kind::Service, Kind::Task];
        let kinds = Kind::ALL.iter().filter(|kind| !LAST.contains(kind)).chain(&LAST);
        (self.object(Key::Cluster).into_iter()).chain(kinds.flat_map(|kind| self.objects_of(*kind)))
    }

    /// All objects of one kind.
    pub fn objects_of(&self, kind: Kind) -> Box<dyn Iterator<Item = Object> + '_> {
        match kind {
            Kind::Node => Box::new(self.nodes.values().cloned().map(Object::Node)),
            Kind::Service => Box::new(self.services.values().cloned().map(Object::Service)),
            Kind::Task => Box::new(self.tasks.values().cloned().map(Object::Task)),
            Kind::Network => Box::new(self.networks.values().cloned().map(Object::Network)),
            Kind::Secret => Box::new(self.secrets.values().cloned().map(Object::Secret)),
            Kind::Config => Box::new(self.configs.values().cloned().map(Object::Config)),
            Kind::Volume => Box::new(self.volumes.values().cloned().map(Object::Volume)),
            Kind::Stack => Box::new(self.stacks.values().cloned().map(Object::Stack)),
            Kind::Certificate => Box::new(self.certificates().cloned().map(Object::Certificate)),
            Kind::Issuers => Box::new(self.issuers.iter().cloned().map(Object::Issuers)),
            Kind::Access => Box::new(self.access.all().cloned().map(Object::Access)),
        }
    }

    /// The settings and keys of the cluster; `None` before the cluster was created.
    pub fn cluster(&self) -> Option<&Arc<Cluster>> {
        self.cluster.as_ref()
    }
    /// Whether the cluster was restored and is not the successor yet. Then it makes no backup and orders no certificate.
    pub fn is_drill(&self) -> bool {
        self.cluster.as_ref().is_some_and(|cluster| cluster.is_drill)
    }
    /// The lives of the cluster, from the first to the present one.
    pub fn lives(&self) -> Vec<String> {
        self.cluster.as_ref().map(|c| c.lives()).unwrap_or_default()
    }
    /// The UDP port that the cluster chose for its plain networks; `None`: the default one.
    pub fn data_path_port(&self) -> Option<u16> {
        self.cluster.as_ref()?.data_path_port
    }
    /// The level (format version) with which the cluster writes its log.
    pub fn level(&self) -> Level {
        self.cluster.as_ref().map(|c| c.level).unwrap_or_default()
    }
    /// The node with this id.
    pub fn node(&self, id: NodeId) -> Option<&Arc<Node>> {
        self.nodes.get(&id)
    }
    /// All nodes.
    pub fn nodes(&self) -> impl Iterator<Item = &Arc<Node>> {
        self.nodes.values()
    }
    /// All nodes that are managers.
    pub fn managers(&self) -> impl Iterator<Item = &Arc<Node>> {
        self.managers.iter().filter_map(|id| self.nodes.get(id))
    }
    /// Index of a log entry after which no node and no setting of the cluster has changed. It grows with each such change.
    pub fn nodes_changed(&self) -> u64 {
        self.nodes_changed
    }
    /// The same as [`Self::nodes_changed`] for the services and the settings of the cluster.
    pub fn services_changed(&self) -> u64 {
        self.services_changed
    }
    /// The same as [`Self::nodes_changed`] for all objects but tasks and configs.
    pub(crate) fn view_inputs_changed(&self) -> u64 {
        self.view_inputs_changed
    }
    /// The same as [`Self::nodes_changed`] for the tasks of a service.
    pub(crate) fn tasks_changed(&self, id: ServiceId) -> u64 {
        self.tasks_changed.get(&id).copied().unwrap_or(0)
    }
    /// The number of nodes.
    pub fn node_count(&self) -> usize {
        self.nodes.len()
    }
    /// The service with this id.
    pub fn service(&self, id: ServiceId) -> Option<&Arc<Service>> {
        self.services.get(&id)
    }
    /// All services.
    pub fn services(&self) -> impl Iterator<Item = &Arc<Service>> {
        self.services.values()
    }
    /// The number of services.
    pub fn service_count(&self) -> usize {
        self.services.len()
    }
    /// The task with this id.
    pub fn task(&self, id: TaskId) -> Option<&Arc<Task>> {
        self.tasks.get(&id)
    }
    /// All tasks.
    pub fn tasks(&self) -> impl Iterator<Item = &Arc<Task>> {
        self.tasks.values()
    }
    /// The number of tasks.
    pub fn task_count(&self) -> usize {
        self.tasks.len()
    }
    /// The network with this id.
    pub fn network(&self, id: NetworkId) -> Option<&Arc<Network>> {
        self.networks.get(&id)
    }
    /// All networks.
    pub fn networks(&self) -> impl Iterator<Item = &Arc<Network>> {
        self.networks.values()
    }
    /// The network for published ports; `None` before the cluster was created.
    pub fn ingress(&self) -> Option<&Arc<Network>> {
        self.networks.values().find(|n| n.spec.ingress)
    }
    /// The settings for a load balancer; `None` without a cluster.
    fn balancer(&self) -> Option<&model::spec::BalancerSettings> {
        Some(&self.cluster()?.ingress.balancer)
    }
    /// Whether the nodes must answer health checks, also if no service has a route.
    pub(crate) fn has_health_path(&self) -> bool {
        self.balancer()
            .is_some_and(|settings| settings.health_path.is_some())
    }
    /// Whether an object is the present version of the secret with the default certificate.
    pub(crate) fn is_default_certificate(&self, object: &Object) -> bool {
        matches!(object, Object::Secret(secret) if !secret.is_earlier && self.default_certificate() == Some(&*secret.spec.name))
    }
    /// The name of the secret with the default certificate.
    pub fn default_certificate(&self) -> Option<&str> {
        self.balancer()?.default_certificate.as_deref()
    }
    /// The secret with this id.
    pub fn secret(&self, id: SecretId) -> Option<&Arc<Secret>> {
        self.secrets.get(&id)
    }
    /// All secrets.
    pub fn secrets(&self) -> impl Iterator<Item = &Arc<Secret>> {
        self.secrets.values()
    }
    /// The config with this id.
    pub fn config(&self, id: ConfigId) -> Option<&Arc<Config>> {
        self.configs.get(&id)
    }
    /// All configs.
    pub fn configs(&self) -> impl Iterator<Item = &Arc<Config>> {
        self.configs.values()
    }
    /// The volume with this name.
    pub fn volume(&self, name: &str) -> Option<&Arc<Volume>> {
        self.volume_by_id(volume_id(name))
    }
    /// The volume with this id.
    pub(crate) fn volume_by_id(&self, id: VolumeId) -> Option<&Arc<Volume>> {
        self.volumes.get(&id)
    }
    /// The space that volumes reserve on a node.
    pub fn reserved_disk(&self, node: NodeId) -> Bytes {
        Bytes(
            self.indexed_volumes(node)
                .fold(0, |sum, volume| sum.saturating_add(volume.size.0)),
        )
    }
    /// The volumes whose files a node has to adopt: it is their home, but no task has told it so.
    pub fn adopted_volumes(&self, node: NodeId) -> impl Iterator<Item = &Arc<Volume>> {
        self.indexed_volumes(node)
            .filter(|volume| volume.role == VolumeRole::Adopt)
    }
    fn indexed_volumes(&self, node: NodeId) -> impl Iterator<Item = &Arc<Volume>> {
        let ids = self
            .by_home
            .range((node, VolumeId(0))..=(node, VolumeId(u128::MAX)));
        ids.filter_map(|(_, id)| self.volumes.get(id))
    }
    /// All volumes, without the records of removed ones.
    pub fn volumes(&self) -> impl Iterator<Item = &Arc<Volume>> {
        self.volumes.values().filter(|volume| !volume.is_removed())
    }
    /// The nodes that report files under the name of a volume. The home of the volume does not report them.
    pub fn nodes_with_files<'a>(&'a self, name: &'a str) -> impl Iterator<Item = NodeId> + 'a {
        self.nodes_with(name, VolumeContent::Files)
    }
    /// The nodes on which the volume with this name has a driver or options.
    pub fn nodes_that_mount<'a>(&'a self, name: &'a str) -> impl Iterator<Item = NodeId> + 'a {
        self.nodes_with(name, VolumeContent::Mount)
    }
    fn nodes_with<'a>(&'a self, name: &'a str, content: VolumeContent) -> impl Iterator<Item = NodeId> + 'a {
        let id = (!self.files.is_empty()).then(|| volume_id(name));
        let nodes = id.map(|id| self.files.range((id, NodeId(0))..=(id, NodeId(u128::MAX))));
        let has = move |id: &NodeId| {
            self.node(*id).is_some_and(|n| {
                n.description
                    .volumes
                    .get(name)
                    .is_some_and(|v| v.content == content)
            }) && !self.is_deleting(*id, name)
        };
        nodes.into_iter().flatten().map(|(_, node)| *node).filter(has)
    }

    /// The tasks of a service, ordered by slot.
    pub fn tasks_of_service(&self, id: ServiceId) -> impl Iterator<Item = &Arc<Task>> {
        let first = (id, SlotKey::Replica(0), TaskId(0));
        let last = (id, SlotKey::Node(NodeId(u128::MAX)), TaskId(u128::MAX));
        self.by_service
            .range(first..=last)
            .filter_map(|(_, _, task)| self.tasks.get(task))
    }

    /// The tasks of one slot of a service.
    pub fn tasks_of_slot(&self, id: ServiceId, slot: SlotKey) -> impl Iterator<Item = &Arc<Task>> {
        let all = (id, slot, TaskId(0))..=(id, slot, TaskId(u128::MAX));
        self.by_service
            .range(all)
            .filter_map(|(_, _, task)| self.tasks.get(task))
    }

    /// Services that were removed, but still have tasks.
    pub fn removed_services(&self) -> Vec<ServiceId> {
        let (mut gone, mut from) = (Vec::new(), (ServiceId(0), SlotKey::Replica(0), TaskId(0)));
        // Jump from one service to the next instead of reading every task.
        while let Some((id, ..)) = self.by_service.range(from..).next().copied() {
            if !self.services.contains_key(&id) {
                gone.push(id);
            }
            let Some(next) = id.0.checked_add(1) else { break };
            from = (ServiceId(next), SlotKey::Replica(0), TaskId(0));
        }
        gone
    }

    /// The tasks of a node, including ended ones.
    pub fn tasks_of_node(&self, id: NodeId) -> impl Iterator<Item = &Arc<Task>> {
        self.by_node.of(id).filter_map(|task| self.tasks.get(&task))
    }

    /// Unfinished tasks without a node.
    pub fn unplaced(&self) -> impl Iterator<Item = &Arc<Task>> {
        self.unplaced.iter().filter_map(|id| self.tasks.get(id))
    }

    /// Ids of the services that depend on the service with this name. The dependency may be in the spec of the service,
    /// or in the spec of a task that has not ended. So removed services count, too.
    pub(crate) fn dependents(&self, name: &str) -> Vec<ServiceId> {
        self.dependencies.of(name)
    }

    /// Whether any service depends on another one.
    pub(crate) fn has_dependents(&self) -> bool {
        !self.dependencies.is_empty()
    }

    /// Services with a login that waits for its new port.
    pub fn with_login_moves(&self) -> impl Iterator<Item = &Arc<Service>> {
        self.with_login_moves
            .iter()
            .filter_map(|id| self.services.get(id))
    }

    /// Services with a new login or `allow` that a proxy may still lack.
    pub(crate) fn with_guard_wait(&self) -> impl Iterator<Item = &Arc<Service>> {
        self.with_guard_wait.iter().filter_map(|id| self.services.get(id))
    }

    /// Services that an `allow_from` may let in without their name: one-off jobs, and services that reach other stacks.
    pub(crate) fn visitors(&self) -> impl Iterator<Item = &Arc<Service>> {
        self.visitors.iter().filter_map(|id| self.services.get(id))
    }

    /// Whether any service has a route.
    pub(crate) fn has_routes(&self) -> bool {
        !self.with_routes.is_empty()
    }

    /// Services that ask for a published port with this number, or that got one.
    pub(crate) fn services_at_port(&self, port: u16) -> impl Iterator<Item = &Arc<Service>> {
        let all = (port, ServiceId(0))..=(port, ServiceId(u128::MAX));
        self.by_port
            .range(all)
            .filter_map(|(_, id)| self.services.get(id))
    }

    /// Services that have affinities.
    pub(crate) fn with_affinity(&self) -> impl Iterator<Item = &Arc<Service>> {
        self.with_affinity.iter().filter_map(|id| self.services.get(id))
    }

    /// The CPU and memory that the unfinished tasks of a node reserve, and the number of these tasks.
    pub fn usage(&self, id: NodeId) -> NodeReservations {
        self.loads.node_load(id).usage
    }

    /// The load of a node, and its class. The nodes of a class are equal for the scheduler, except for their load.
    pub(crate) fn node_load(&self, id: NodeId) -> NodeLoad {
        self.loads.node_load(id)
    }

    /// Every class of nodes, with one of its nodes. The nodes of a class are equal for the scheduler, except for their
    /// load.
    pub(crate) fn classes(&self) -> Vec<(NodeClass, NodeId)> {
        self.loads.classes()
    }

    /// The next fuller node of a class after the node `after`. If `after` is `None`: the emptiest node of the class.
    pub(crate) fn next_of_class(
        &self,
        class: NodeClass,
        after: Option<(Fullness, NodeId)>,
    ) -> Option<(Fullness, NodeId)> {
        self.loads.next_of(class, after)
    }

    /// The next emptier node of a class before the node `before`. If `before` is `None`: the fullest node of the class.
    pub(crate) fn before_of_class(
        &self,
        class: NodeClass,
        before: Option<(Fullness, NodeId)>,
    ) -> Option<(Fullness, NodeId)> {
        self.loads.before(class, before)
    }

    /// A copy of the state for one decision. Changing this copy many times is cheap.
    fn scratch_copy(&self) -> Self {
        Self {
            by_node: self.by_node.scratch_copy(),
            ..self.clone()
        }
    }

    /// A copy of the state without the tasks in `gone`, and with the tasks in `there`.
    pub(crate) fn as_if(&self, gone: &[TaskId], there: impl IntoIterator<Item = Arc<Task>>) -> Self {
        let mut state = self.clone();
        gone.iter().for_each(|id| state.delete(Key::Task(*id)));
        there.into_iter().for_each(|task| state.put(Object::Task(task)));
        state
    }

    /// Whether an address belongs to a service, or to a task that may still use it.
    pub fn address_in_use(&self, network: NetworkId, address: IpAddr) -> bool {
        self.addresses.contains_key(&(network, address))
    }

    /// Whether a task or a service released the address less than the time `rest` ago.
    pub fn address_was_released_within(&self, network: NetworkId, address: IpAddr, rest: Duration) -> bool {
        self.released
            .was_released_within((network, address), self.time, rest)
    }

    /// The name of the service or task to which an address belongs; `None` if the address is free.
    pub fn address_holder(&self, network: NetworkId, address: IpAddr) -> Option<String> {
        let holder = *self.addresses.get(&(network, address))?;
        let service = self.services.get(&ServiceId(holder));
        let task = || {
            self.tasks
                .get(&TaskId(holder))
                .map(|t| format!("task {}", t.name()))
        };
        let named = service.map(|s| format!("service {}", s.spec.name)).or_else(task);
        Some(named.unwrap_or_else(|| "an object that is being removed".into()))
    }

    /// The version of an object; 0 if the object does not exist.
    pub fn version(&self, key: Key) -> u64 {
        let version = match key {
            Key::Cluster => self.cluster.as_ref().map(|o| o.meta.version),
            Key::Node(id) => self.nodes.get(&id).map(|o| o.meta.version),
            Key::Service(id) => self.services.get(&id).map(|o| o.meta.version),
            Key::Task(id) => self.tasks.get(&id).map(|o| o.meta.version),
            Key::Network(id) => self.networks.get(&id).map(|o| o.meta.version),
            Key::Secret(id) => self.secrets.get(&id).map(|o| o.meta.version),
            Key::Config(id) => self.configs.get(&id).map(|o| o.meta.version),
            Key::Volume(id) => self.volumes.get(&id).map(|o| o.meta.version),
            Key::Stack(id) => self.stacks.get(&id).map(|o| o.meta.version),
            Key::Certificate(id) => self.certificates.get(&id).map(|o| o.meta.version),
            Key::Issuers(_) => self.issuers.as_ref().map(|o| o.meta.version),
            Key::Access(id) => self.access.get(id).map(|o| o.meta.version),
        };
        version.unwrap_or(0)
    }

    /// The object with this key.
    pub fn object(&self, key: Key) -> Option<Object> {
        match key {
            Key::Cluster => self.cluster.clone().map(Object::Cluster),
            Key::Node(id) => self.nodes.get(&id).cloned().map(Object::Node),
            Key::Service(id) => self.services.get(&id).cloned().map(Object::Service),
            Key::Task(id) => self.tasks.get(&id).cloned().map(Object::Task),
            Key::Network(id) => self.networks.get(&id).cloned().map(Object::Network),
            Key::Secret(id) => self.secrets.get(&id).cloned().map(Object::Secret),
            Key::Config(id) => self.configs.get(&id).cloned().map(Object::Config),
            Key::Volume(id) => self.volumes.get(&id).cloned().map(Object::Volume),
            Key::Stack(id) => self.stacks.get(&id).cloned().map(Object::Stack),
            Key::Certificate(id) => self.certificates.get(&id).cloned().map(Object::Certificate),
            Key::Issuers(_) => self.issuers.clone().map(Object::Issuers),
            Key::Access(id) => self.access.get(id).cloned().map(Object::Access),
        }
    }

    fn put(&mut self, object: Object) {
        self.unindex(object.key());
        self.note_change(object.key());
        if let Some((heading, (kind, id))) = object.heading().zip(object.key().parts())
            && !object.is_earlier()
        {
            self.names.insert(name_key(kind, heading.name), id);
        }
        match object {
            Object::Cluster(o) => self.cluster = Some(o),
            Object::Node(o) => {
                self.loads.put_node(&o);
                if o.spec.role == NodeRole::Manager {
                    self.managers.insert(o.id);
                } else {
                    self.managers.remove(&o.id);
                }
                self.index_files(o.id, &o.description.volumes);
                self.nodes.insert(o.id, o);
            }
            Object::Service(o) => {
                for vip in o.endpoint.addresses() {
                    self.addresses.insert(vip, o.id.0);
                }
                self.dependencies.put_service(&o);
                if !o.spec.task.placement.affinity.is_empty() {
                    self.with_affinity.insert(o.id);
                }
                if !o.login_moves.is_empty() {
                    self.with_login_moves.insert(o.id);
                }
                if o.guard_wait.is_some() {
                    self.with_guard_wait.insert(o.id);
                }
                if o.spec.one_off_of().is_some() || !o.spec.discovery.reach.is_empty() {
                    self.visitors.insert(o.id);
                }
                if self
                    .service(o.id)
                    .is_none_or(|old| !Arc::ptr_eq(&old.spec, &o.spec))
                {
                    self.replication.translate(o.id, Some(&o));
                }
                self.index_ports(o.id, Some(&o));
                self.services.insert(o.id, o);
            }
            Object::Task(o) => {
                let old = self.tasks.get(&o.id).cloned();
                self.put_task(old.as_deref(), o);
            }
            Object::Network(o) => drop(self.networks.insert(o.id, o)),
            Object::Secret(o) => drop(self.secrets.insert(o.id, o)),
            Object::Config(o) => drop(self.configs.insert(o.id, o)),
            Object::Stack(o) => {
                self.index_vips(o.id, Some(&o));
                self.stacks.insert(o.id, o);
            }
            Object::Certificate(o) => self.put_certificate(&o),
            Object::Issuers(o) => self.issuers = Some(o),
            Object::Access(o) => self.access.put(o),
            Object::Volume(o) => {
                let entry = home_entry(&o);
                let old = self.volumes.insert(o.id, o.clone());
                self.replication.replace(old.as_deref(), Some(&o));
                self.unindex_home(old);
                self.by_home.extend(entry);
            }
        }
    }

    fn note_change(&mut self, key: Key) {
        if !matches!(key, Key::Task(_) | Key::Config(_)) {
            self.view_inputs_changed = self.index;
        }
        if matches!(key, Key::Node(_) | Key::Cluster) {
            self.nodes_changed = self.index;
        }
        if matches!(key, Key::Service(_) | Key::Cluster) {
            self.services_changed = self.index;
        }
    }

    fn unindex_home(&mut self, old: Option<Arc<Volume>>) {
        if let Some(key) = old.and_then(|old| home_entry(&old)) {
            self.by_home.remove(&key);
        }
    }

    /// Updates the indexes of ports and routes. Call this before the service is replaced or removed.
    fn index_ports(&mut self, id: ServiceId, new: Option<&Service>) {
        let both = [self.services.get(&id).map(|old| &**old), new];
        let [was, is] = both.map(|service| {
            let ports = service
                .into_iter()
                .flat_map(|s| s.spec.endpoint.ports.iter().chain(&s.endpoint.ports));
            BTreeSet::from_iter(ports.map(|port| (port.published, id)))
        });
        replace_keys(&was, &is, &mut self.by_port);
        let [was, is] = both.map(|service| service.is_some_and(|s| s.spec.has_routes()).then_some(id));
        replace_key(was, is, &mut self.with_routes);
    }

    /// Updates the index of reported volumes. Call this before the node is replaced or removed.
    fn index_files(&mut self, node: NodeId, names: &NodeVolumes) {
        let none = NodeVolumes::new();
        let old = self.nodes.get(&node).map_or(&none, |n| &n.description.volumes);
        for name in old.keys().filter(|name| !names.contains_key(*name)) {
            self.files.remove(&(volume_id(name), node));
        }
        (self.files).extend(
            names
                .keys()
                .filter(|name| !old.contains_key(*name))
                .map(|name| (volume_id(name), node)),
        );
    }

    /// Stores a new version of a task. `old` is the present version.
    fn put_task(&mut self, old: Option<&Task>, task: Arc<Task>) {
        self.index_task(old, Some(&task));
        self.tasks.insert(task.id, task);
    }

    /// Updates the indexes after a change of a task. Unchanged index entries are not written again, because most
    /// changes of a task are only progress reports.
    fn index_task(&mut self, old: Option<&Task>, new: Option<&Task>) {
        if let Some(id) = old.or(new).map(|t| t.service)
            && self.tasks_changed(id) != self.index
            && self.services.contains_key(&id)
        {
            self.tasks_changed.insert(id, self.index);
        }
        let slot = |t: &Task| (t.service, t.slot, t.id);
        replace_key(old.map(slot), new.map(slot), &mut self.by_service);
        let place = |t: &Task| t.node.map(|node| (node, t.id));
        let (was, is) = (old.and_then(place), new.and_then(place));
        if was != is {
            was.iter().for_each(|was| self.by_node.remove(was));
            is.into_iter().for_each(|is| self.by_node.insert(is));
        }
        let waits = |t: &Task| (t.node.is_none() && !t.status.state.is_terminal()).then_some(t.id);
        replace_key(old.and_then(waits), new.and_then(waits), &mut self.unplaced);
        let (was, is) = (old.map_or(&[][..], held), new.map_or(&[][..], held));
        if was != is
            && let Some(TaskId(id)) = old.or(new).map(|t| t.id)
        {
            for address in was {
                release(&mut self.addresses, address, &id);
                self.released.release(*address, self.time);
            }
            self.addresses.extend(is.iter().map(|a| (*a, id)));
        }
        // The task comes from a snapshot.
        if let (None, Some(ended)) = (old, new.filter(|t| t.status.state.is_terminal())) {
            for address in &ended.addresses {
                self.released.release(*address, ended.over_at());
            }
        }
        self.dependencies.change_task(old, new);
        let takes = |t: &Task| t.node.filter(|_| !t.status.state.is_terminal());
        let (was, is) = (old.and_then(takes), new.and_then(takes));
        let same = was == is
            && old
                .zip(new)
                .is_some_and(|(old, new)| Arc::ptr_eq(&old.spec, &new.spec));
        if same {
            return;
        }
        if let Some((node, task)) = was.zip(old) {
            self.loads.remove_task(node, task);
        }
        if let Some((node, task)) = is.zip(new) {
            self.loads.add_task(node, task);
        }
    }

    fn delete(&mut self, key: Key) {
        self.unindex(key);
        self.note_change(key);
        match key {
            Key::Cluster => self.cluster = None,
            Key::Node(id) => {
                self.loads.remove_node(id);
                self.managers.remove(&id);
                self.index_files(id, &NodeVolumes::new());
                self.nodes.remove(&id);
            }
            Key::Service(id) => {
                self.replication.translate(id, None);
                self.index_ports(id, None);
                self.services.remove(&id);
                self.tasks_changed.remove(&id);
            }
            Key::Task(id) => {
                let old = self.tasks.remove(&id);
                self.index_task(old.as_deref(), None);
            }
            Key::Network(id) => drop(self.networks.remove(&id)),
            Key::Secret(id) => drop(self.secrets.remove(&id)),
            Key::Config(id) => drop(self.configs.remove(&id)),
            Key::Stack(id) => {
                self.index_vips(id, None);
                self.stacks.remove(&id);
            }
            Key::Certificate(id) => self.delete_certificate(id),
            Key::Issuers(_) => self.issuers = None,
            Key::Access(id) => self.access.delete(id),
            Key::Volume(id) => {
                let old = self.volumes.remove(&id);
                self.replication.replace(old.as_deref(), None);
                self.unindex_home(old);
            }
        }
    }

    fn unindex(&mut self, key: Key) {
        // Objects of the other kinds are written over their old version.
        let Some((kind, id)) = key.parts().filter(|(kind, _)| kind.is_named()) else {
            return;
        };
        let Some(old) = self.object(key) else { return };
        release(&mut self.names, &name_key(kind, old.name()), &id);
        if let Object::Service(old) = old {
            self.dependencies.remove_service(&old);
            self.with_affinity.remove(&old.id);
            self.with_login_moves.remove(&old.id);
            self.with_guard_wait.remove(&old.id);
            self.visitors.remove(&old.id);
            for vip in old.endpoint.addresses() {
                release(&mut self.addresses, &vip, &id);
                self.released.release(vip, self.time);
            }
        }
    }

    /// Checks the rules that hold in every state.
    ///
    /// # Errors
    /// One line for each problem: an address or network number that is used twice, an index that differs from its
    /// table, or a history that does not fit its stack.
    pub fn check(&self) -> Result<(), InvalidValue> {
        let mut problems = Vec::new();
        let mut held = std::collections::BTreeMap::new();
        let mut hold = |what: (NetworkId, IpAddr), who: String| {
            if let Some(other) = held.insert(what, who.clone()) {
                problems.push(format!(
                    "address {} of network {} is held by {other} and {who}",
                    what.1, what.0
                ));
            }
        };
        for service in self.services.values() {
            service
                .endpoint
                .addresses()
                .for_each(|v| hold(v, format!("service {}", service.spec.name)));
        }
        for task in self.tasks.values().filter(|t| !t.status.state.is_terminal()) {
            task.addresses
                .iter()
                .for_each(|a| hold(*a, format!("task {}", task.container_name())));
        }
        let vnis: BTreeSet<u32> = self.networks.values().map(|n| n.vni).collect();
        if vnis.len() != self.networks.len() {
            problems.push("two networks have the same VXLAN network identifier".into());
        }
        problems.extend(stack_history::problems(self));
        let rebuilt = Self::from_objects(self.index, self.objects());
        if rebuilt.by_service != self.by_service
            || rebuilt.managers != self.managers
            || rebuilt.by_node != self.by_node
            || rebuilt.unplaced != self.unplaced
            || rebuilt.with_affinity != self.with_affinity
            || rebuilt.with_login_moves != self.with_login_moves
            || rebuilt.with_guard_wait != self.with_guard_wait
            || rebuilt.visitors != self.visitors
            || rebuilt.with_routes != self.with_routes
            || rebuilt.by_port != self.by_port
            || rebuilt.remembered_vips != self.remembered_vips
            || rebuilt.files != self.files
            || rebuilt.replication != self.replication
            || rebuilt.dependencies != self.dependencies
            || !rebuilt.loads.agrees(&self.loads)
            || rebuilt.addresses != self.addresses
            || rebuilt.names != self.names
        {
            problems.push("an index of the state differs from the objects of the state".into());
        }
        if problems.is_empty() {
            Ok(())
        } else {
            Err(InvalidValue(problems.join("; ")))
        }
    }
}

/// The addresses that a task may still use: all until it has ended, and then none.
fn held(task: &Task) -> &[(NetworkId, IpAddr)] {
    if task.status.state.is_terminal() {
        &[]
    } else {
        &task.addresses
    }
}

/// Replaces a key in an index if the key changed.
fn replace_key<K: Ord + Clone>(was: Option<K>, is: Option<K>, index: &mut OrdSet<K>) {
    if was == is {
        return;
    }
    if let Some(was) = was {
        index.remove(&was);
    }
    if let Some(is) = is {
        index.insert(is);
    }
}

/// Replaces those keys of an object in an index that changed.
fn replace_keys<K: Ord + Clone>(was: &BTreeSet<K>, is: &BTreeSet<K>, index: &mut OrdSet<K>) {
    for key in was.difference(is) {
        index.remove(key);
    }
    for key in is.difference(was) {
        index.insert(key.clone());
    }
}

/// Removes a key from an index, unless the key has another holder by now.
fn release<K: Ord + Clone, V: PartialEq + Clone>(index: &mut OrdMap<K, V>, key: &K, holder: &V) {
    if index.get(key) == Some(holder) {
        index.remove(key);
    }
}
