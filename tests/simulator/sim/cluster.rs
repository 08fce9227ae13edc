//! The simulated cluster: managers and hosts. Random events change it, and time passes between the events.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::time::Duration;

use manager_core::network::confirmations::Confirmations;
use manager_core::network::connection_drains::ConnectionDrains;
use manager_core::nodes::node_health::UnregisteredNodes;
use manager_core::{Action, Dirty, PlanLimits, State, Txn, admit};
use model::assignment::AssignmentSet;
use model::object::{Availability, Key, Node, NodeDescription, NodeSpec, NodeStatus, Object, SlotKey};
use model::spec::{GenericResources, Platform};
use model::{Bytes, Level, NanoCpus, NodeId, ServiceId, TaskId, Timestamp};

use super::host::Host;
use super::log::Source;
use super::manager::Managers;
use super::operator::Commands;
use super::reboots::RebootLedger;
use super::results::{ResultFlaw, ResultLedger};
use super::rng::Rng;
use super::session::Flight;
use super::volumes::VolumeFlaw;
use super::volumes::leader::UpkeepLead;
use super::volumes::ledger::VolumeLedger;
use super::{Plant, Report};
use crate::invariants;

/// Number of events whose description is stored, to explain a failure.
const LAST_MAX: usize = 80;
/// CPUs of each node, in nano-CPUs.
pub const NODE_CPUS: u64 = 4_000_000_000;
/// The simulated time advances at most this much at once. Then all managers and hosts do the work that is due.
const TICK: Duration = Duration::from_millis(450);

/// The state of the whole simulation.
#[derive(Debug)]
pub struct Cluster {
    /// The cluster state after the newest entry of the Raft log.
    pub state: State,
    /// The simulated time, which never goes back.
    pub now: Timestamp,
    /// Whether random faults happen.
    pub faults: bool,
    /// Whether this is a quiet run, in which only faults happen that must not affect any task.
    pub quiet: bool,
    /// The planted bug, if there is one.
    pub plant: Option<Plant>,
    /// The planted bug in the upkeep of volumes, if there is one.
    pub flaw: Option<VolumeFlaw>,
    /// Whether the steps of that upkeep may fail or crash, and its messages be late.
    pub has_volume_faults: bool,
    /// Whether other tasks may take the room on the node of a standby. The leader notices that only with the next sync.
    pub is_crowded: bool,
    /// What really happened to the contents of volumes.
    pub ledger: VolumeLedger,
    /// What the leader has in memory about volumes.
    pub upkeep: UpkeepLead,
    /// The planted bug in the results of deploys, if there is one.
    pub result_flaw: Option<ResultFlaw>,
    /// The facts against which these results are checked.
    pub results: ResultLedger,
    /// What the hosts have done for rounds of reboots.
    pub reboots: RebootLedger,
    /// Configured time between two heartbeats. Zero means the default of a cluster.
    pub heartbeat: Duration,
    /// The managers of the cluster, and their common log.
    pub managers: Managers,
    /// The hosts of the cluster, each with its agent and containers.
    pub hosts: BTreeMap<NodeId, Host>,
    /// The assignments that the leader has sent to each node with a session, and the number of the last message.
    pub views: BTreeMap<NodeId, (u64, AssignmentSet)>,
    /// Stopping tasks that must wait until other nodes send them no more connections.
    pub drains: ConnectionDrains,
    /// The addresses of services in a rollout that each node has confirmed to the present leader.
    pub confirmations: Confirmations,
    /// Node → number of the message that the node must acknowledge when its assignments are in effect.
    pub asked: BTreeMap<NodeId, u64>,
    pub(super) streams: BTreeMap<NodeId, u64>,
    /// When the present leader last received a message of each node, in simulated time.
    pub heard: BTreeMap<NodeId, Timestamp>,
    /// Objects that a user has changed → index of the log entry with the last acknowledged change.
    pub acked: BTreeMap<Key, u64>,
    /// The requests that have an audit record, by the name of their user.
    pub audited: BTreeSet<String>,
    /// A request whose answer was lost with the leader. Its client sends it to the next leader.
    pub(super) unanswered: Option<Txn>,
    /// IDs of all tasks that ever existed.
    pub ids: BTreeSet<TaskId>,
    /// The last entry of the Raft log: its term, its own time, and the simulated time at which it was written.
    pub last_entry: Option<(u64, Timestamp, Timestamp)>,
    /// The node and session whose report the leader is writing to the Raft log at this moment.
    pub reporting: Option<(NodeId, String)>,
    /// The grants of the token whose request the leader is writing to the Raft log at this moment.
    pub token: Option<Vec<model::access::Grant>>,
    /// The commands of the operator that no spec shows.
    pub commands: Commands,
    /// Services that were healthy when their rollout began, and that no fault or user has disturbed since then → the
    /// `force_update` that the user wrote.
    pub healthy_updates: BTreeMap<ServiceId, u64>,
    /// Services that were healthy when their tasks began to move to other nodes, and that no fault or user has
    /// disturbed since then.
    pub healthy_moves: BTreeSet<ServiceId>,
    /// Services that have ever had the update order start-first.
    pub start_first: BTreeSet<ServiceId>,
    /// Slots that have ever had two tasks because of a move: the old task stops only when the new one is running.
    pub moved: BTreeSet<(ServiceId, SlotKey)>,
    /// Services whose routes get requests on all nodes → time of the first of these requests.
    pub busy_since: BTreeMap<ServiceId, Timestamp>,
    /// Kind of event → number of these events.
    pub counts: BTreeMap<&'static str, u64>,
    /// A hash of all events.
    pub trace: u64,
    /// Descriptions of the last events.
    pub last: VecDeque<String>,
    pub(super) rng: Rng,
    // State in the memory of the leader.
    pub(super) dirty: Dirty,
    pub(super) plan_limits: PlanLimits,
    pub(super) unregistered: UnregisteredNodes,
    pub(super) wake: BTreeMap<ServiceId, Timestamp>,
    pub(super) probation_ends_at: Option<Timestamp>,
    pub(super) counters: BTreeMap<ServiceId, (Timestamp, Vec<SlotKey>)>,
    // Messages in transit.
    pub(super) flights: Vec<Flight>,
    pub(super) serial: u64,
    pub(super) told: u64,
    pub(super) back_on_at: Option<Timestamp>,
    /// In a quiet run, the tasks that must still be running at its end.
    pub(super) untouched: BTreeSet<TaskId>,
}

impl Cluster {
    /// Creates an empty cluster. `seed` determines all random events.
    pub fn new(seed: u64) -> Self {
        Self {
            state: State::new(),
            now: Timestamp(1_700_000_000_000),
            faults: false,
            quiet: false,
            plant: None,
            flaw: None,
            has_volume_faults: false,
            is_crowded: false,
            ledger: VolumeLedger::default(),
            upkeep: UpkeepLead::new(Timestamp(0)),
            result_flaw: None,
            results: ResultLedger::default(),
            reboots: RebootLedger::default(),
            heartbeat: Duration::ZERO,
            managers: Managers::default(),
            hosts: BTreeMap::new(),
            views: BTreeMap::new(),
            drains: ConnectionDrains::default(),
            confirmations: Confirmations::default(),
            asked: BTreeMap::new(),
            streams: BTreeMap::new(),
            heard: BTreeMap::new(),
            acked: BTreeMap::new(),
            audited: BTreeSet::new(),
            unanswered: None,
            ids: BTreeSet::new(),
            last_entry: None,
            reporting: None,
            token: None,
            commands: Commands::default(),
            healthy_updates: BTreeMap::new(),
            healthy_moves: BTreeSet::new(),
            start_first: BTreeSet::new(),
            moved: BTreeSet::new(),
            busy_since: BTreeMap::new(),
            counts: BTreeMap::new(),
            trace: 0xcbf2_9ce4_8422_2325,
            last: VecDeque::new(),
            rng: Rng::new(seed),
            dirty: Dirty::everything(),
            plan_limits: PlanLimits::default(),
            unregistered: UnregisteredNodes::default(),
            wake: BTreeMap::new(),
            probation_ends_at: None,
            counters: BTreeMap::new(),
            flights: Vec::new(),
            serial: 0,
            told: 0,
            back_on_at: None,
            untouched: BTreeSet::new(),
        }
    }

    /// The result of a run that has ended with `outcome`.
    pub(super) fn into_report(self, outcome: Result<(), String>) -> Report {
        Report {
            problem: outcome.err(),
            trace: self.trace,
            last: self.last.into(),
            counts: self.counts,
        }
    }

    /// Stores that an event may reduce the number of running tasks of any service.
    pub fn disturbed(&mut self) {
        self.healthy_updates.clear();
        self.healthy_moves.clear();
    }

    /// Stores that an event may reduce the number of running tasks of this service.
    pub fn disturbed_by(&mut self, id: ServiceId) {
        self.healthy_updates.remove(&id);
        self.healthy_moves.remove(&id);
    }

    /// Counts an event, adds it to the hash of all events (FNV-1a), and stores its description.
    pub fn note(&mut self, kind: &'static str, text: String) {
        *self.counts.entry(kind).or_default() += 1;
        for byte in text.bytes() {
            self.trace = (self.trace ^ u64::from(byte)).wrapping_mul(0x0100_0000_01b3);
        }
        if self.last.len() == LAST_MAX {
            self.last.pop_front();
        }
        self.last.push_back(format!("{:?} {text}", self.now));
    }

    /// Creates the cluster and its nodes. In a quiet run, also creates services and waits until they are running.
    ///
    /// # Errors
    /// A property that does not hold.
    pub fn begin(&mut self) -> Result<(), String> {
        let nodes = 1 + self.rng.below(6);
        let managers = self.rng.pick(&[1, 2, 3, 3, 3, 5]).unwrap_or(1);
        self.heartbeat = Duration::from_millis(self.rng.pick(&[0, 0, 5_000]).unwrap_or(0));
        self.begin_with(nodes, managers)?;
        if self.quiet {
            self.begin_quietly()?;
        }
        self.faults = true;
        Ok(())
    }

    /// Creates a cluster with this number of managers and with the nodes `n1`, `n2`, …, without random faults.
    ///
    /// # Errors
    /// A property that does not hold.
    pub fn begin_with(&mut self, nodes: u64, managers: usize) -> Result<(), String> {
        self.managers = Managers::new(managers, self.now);
        self.elect()?;
        let request = admit::ClusterRequest {
            availability: Availability::Drain,
            heartbeat: self.heartbeat,
            description: NodeDescription {
                level: Level::OURS,
                ..NodeDescription::default()
            },
            ..Default::default()
        };
        let manager = NodeId(100);
        let first = admit::init_cluster(&self.state, &request, manager, self.now, &mut self.rng);
        self.commit(Source::Admit, first.map_err(|r| r.to_string())?.txn)?;
        for id in 1..=nodes {
            let mut spec = NodeSpec::default();
            if id % 2 == 0 {
                spec.labels.insert("disk".into(), "ssd".into());
            }
            let node = Node {
                id: NodeId(id.into()),
                meta: Default::default(),
                spec,
                description: NodeDescription {
                    hostname: format!("n{id}"),
                    address: format!("192.0.2.{id}:2377"),
                    platform: Platform {
                        os: "linux".into(),
                        arch: "amd64".into(),
                    },
                    cpus: NanoCpus(NODE_CPUS),
                    memory: Bytes(8 << 30),
                    level: Level::OURS,
                    generic: generic(id),
                    ..NodeDescription::default()
                },
                identity: Default::default(),
                status: NodeStatus::ready(),
            };
            self.hosts.insert(node.id, Host::new());
            let put = Action::Put(Object::Node(node.into()));
            self.commit(
                Source::Admit,
                Txn {
                    expect: Vec::new(),
                    actions: vec![put],
                },
            )?;
        }
        // The nodes register with the leader.
        self.agents()
    }

    /// Lets simulated time pass without random events.
    ///
    /// # Errors
    /// A property that does not hold.
    pub fn advance(&mut self, time: Duration) -> Result<(), String> {
        let end = self.now + time;
        while self.now < end {
            self.tick(Duration::from_millis(200))?;
        }
        Ok(())
    }

    /// Creates one random event, and lets a random time pass after it.
    ///
    /// # Errors
    /// A property that does not hold.
    pub fn step(&mut self) -> Result<(), String> {
        match self.rng.below(100) {
            0..=19 if !self.quiet => self.work()?,
            20..=31 => self.fault(),
            _ => {}
        }
        let slow = self.rng.percent(10);
        let mut left = Duration::from_millis(50 + self.rng.below(if slow { 8_000 } else { 900 }));
        while !left.is_zero() {
            let time = left.min(TICK);
            left -= time;
            self.tick(time)?;
        }
        Ok(())
    }

    /// Advances the simulated time. Then all managers and hosts do the work that is due.
    pub(super) fn tick(&mut self, time: Duration) -> Result<(), String> {
        self.now = self.now + time;
        self.power_on();
        self.manage()?;
        self.agents()?;
        self.volumes(time)?;
        self.health()?;
        self.drive_reboots()?;
        self.lead()?;
        self.decide_results()?;
        let problem = invariants::check_moment(self);
        self.ledger.events.clear();
        problem.map_or(Ok(()), Err)
    }
}

/// The generic resources of a node. Nodes with an even number have three GPUs without names, and the others have two
/// GPUs with names.
fn generic(node: u64) -> GenericResources {
    let (mut own, gpu) = (GenericResources::default(), "gpu".to_owned());
    if node.is_multiple_of(2) {
        own.counted.insert(gpu, 3);
    } else {
        own.named.insert(gpu, ["A", "B"].map(str::to_owned).into());
    }
    own
}
