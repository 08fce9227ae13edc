//! The session with a manager. The agent finds the leader, registers this node, receives assignments and sends reports.

mod address;
mod announcements;
mod assignments;
mod certificate;
mod detour;
mod farewell;
mod heartbeat;
mod problem;
mod reports;
mod traffic;
mod usage;

use std::io::ErrorKind;
use std::sync::Arc;
use std::time::Duration;

use agent_core::manager_search::{Approach, Manager, ManagerSearch};
use futures::StreamExt;
use model::assignment::AssignmentSet;
use model::object::{NodeDescription, NodeRole};
use model::{NodeId, Timestamp};
use net::Dataplane;
use proto::channel::RemoteError;
use proto::dispatch as w;
use proto::dispatch::dispatcher_client::DispatcherClient;
use proto::identity::Keychain;
use proto::parts::HeldParts;
use proto::status::{leader_of, may_be_retried};
use tokio::sync::watch;
use tonic::transport::Channel;
use tonic::{Code, Status};

use crate::clock::boottime;
use crate::hardware;
use crate::images::Images;
use crate::ingress::Ingress;
use crate::leases::Leases;
use crate::manager_contact::ManagerContact;
use crate::manager_session::ManagerSession;
use crate::network::HostNetwork;
use crate::random::random_share;
use crate::tasks::{StatusQueue, TaskContext, Tasks};
use certificate::WantedCertificate;

pub(crate) use announcements::AnnouncedLeader;
pub(crate) use farewell::say_farewell;
pub(crate) use usage::UsageMeter;

/// Maximum number of frames of assignments that are applied together.
const FRAMES_AT_ONCE: usize = 32;
/// Maximum size of one message with assignments from a manager, in bytes.
const FRAME_MAX: usize = 8 << 20;
/// Maximum size of a message of the session, in bytes. It has all duties of the node for volumes.
const SESSION_MESSAGE_MAX: usize = 64 << 20;

/// The parts of the agent whose state a session reports to the managers, or that the managers change.
pub(crate) struct SessionContext {
    pub(crate) keychain: Keychain,
    /// Raft ID of this node if it is a manager. Zero while it has no Raft log.
    pub(crate) raft_id: watch::Receiver<u64>,
    /// The properties of this node that come from the settings of the daemon.
    pub(crate) settings: NodeDescription,
    pub(crate) contact: Arc<ManagerContact>,
    pub(crate) leases: Arc<Leases>,
    /// Set when the daemon stops. The agent must not register any more.
    pub(crate) is_stopping: watch::Sender<bool>,
    pub(crate) statuses: Arc<StatusQueue>,
    pub(crate) images: Arc<Images>,
    pub(crate) network: Arc<HostNetwork>,
    pub(crate) ingress: crate::ingress::Ingress,
    pub(crate) usage: UsageMeter,
    pub(crate) facts: crate::node_facts::FactFinder,
    /// The named volumes of this node. `None` until the agent has looked.
    pub(crate) volumes: watch::Receiver<Option<model::object::NodeVolumes>>,
    pub(crate) volume_store: Arc<crate::volumes::Volumes>,
    pub(crate) keeper: Arc<crate::volume_keeper::VolumeKeeper>,
    pub(crate) reboot: Arc<crate::host_reboot::HostReboot>,
    /// The role that the managers give to this node. `None` until a manager has sent it.
    pub(crate) role: watch::Sender<Option<NodeRole>>,
    pub(crate) announced: AnnouncedLeader,
    /// Why this node has had no session for some time.
    pub(crate) problem: watch::Sender<Option<Status>>,
}

impl SessionContext {
    /// Whether the disk with the images and containers cannot take a new task.
    fn lacks_disk(&self) -> bool {
        self.images.disk_is_short() || self.volume_store.is_data_folder_broken()
    }
}

/// Why a session with a manager ended, and how the agent continues.
struct SessionEnd {
    reason: String,
    /// The leader, if the manager answered that another manager is the leader.
    leader: Option<Manager>,
    /// Whether the manager answered that there is no leader at the moment. An election takes only a short time.
    is_electing: bool,
    /// Whether this node ended the session itself, to register again with the same manager.
    registers_again: bool,
    /// Whether the manager does not accept this node as a member of its cluster.
    is_refusal: bool,
}

impl From<String> for SessionEnd {
    fn from(reason: String) -> Self {
        Self {
            reason,
            leader: None,
            is_electing: false,
            registers_again: false,
            is_refusal: false,
        }
    }
}

impl From<&str> for SessionEnd {
    fn from(reason: &str) -> Self {
        reason.to_owned().into()
    }
}

impl From<Status> for SessionEnd {
    fn from(status: Status) -> Self {
        Self {
            leader: leader_of(&status),
            is_electing: status.code() == Code::Unavailable && may_be_retried(&status),
            is_refusal: status.code() == Code::PermissionDenied,
            ..status.message().into()
        }
    }
}

/// Holds sessions with managers, one after the other, until `stop` is set. Until `unlocked` returns, this only supervises the tasks
/// of an earlier agent.
pub(crate) async fn run(
    context: &SessionContext,
    tasks: Arc<TaskContext>,
    unlocked: impl Future<Output = ()>,
    mut stop: watch::Receiver<bool>,
) {
    let ingress = tasks.ingress.clone();
    let mut tasks = Tasks::resume(tasks).await;
    tokio::select! {
        () = unlocked => {}
        _ = stop.wait_for(|s| *s) => return,
    }
    let mut parts = HeldParts::default();
    let mut search = ManagerSearch::default();
    // When the first session or attempt failed since the last registration.
    let mut failing_since: Option<Timestamp> = None;
    let mut next: Option<Manager> = None;
    let mut announced = context.announced.subscribe();
    loop {
        let duplicate = context.keychain.duplicate().borrow().clone();
        if let Some(refusal) = duplicate {
            tracing::error!("{refusal}");
            // The tasks in the files of this host belong to its original.
            tasks.assign(&AssignmentSet::default()).await;
            let _ = stop.wait_for(|s| *s).await;
            return;
        }
        address::renew(&context.keychain, &context.network).await;
        let own = context.keychain.addresses().address;
        let manager = next
            .take()
            .or_else(|| search.choose(&context.keychain.addresses().managers, context.keychain.node()?));
        let Some(manager) = manager else {
            tracing::error!(
                "this node has no address of a manager: let the node leave the cluster and join again"
            );
            return;
        };
        // The manager on this node learns of a new leader from Raft, and ends the session. An announcement may come from the leader of an
        // earlier epoch, which would learn the Raft ID of this manager from the registration, and send it the old log.
        let is_own_manager = Some(manager.0) == context.keychain.node();
        let ended = tokio::select! {
            result = serve(context, &ingress, &mut tasks, &mut parts, &mut search, &mut failing_since, &manager) => result,
            leader = next_leader(&context.keychain, &mut announced, Some(manager.0)), if !is_own_manager => {
                next = Some(leader);
                "another manager has become the leader".into()
            }
            () = address::changed(&context.keychain, &context.network, &own) => SessionEnd {
                registers_again: true,
                .."the address of this node has come or changed".into()
            },
            _ = stop.wait_for(|s| *s) => return,
        };
        context.contact.lost();
        context.network.keys.set_registered(false);
        search.ended(manager.0, *context.leases.shortest().borrow());
        if next.is_some() {
            // The leader calls few nodes at a time, so this node needs no pause.
            tracing::info!(manager = %manager.1, reason = %ended.reason, "the session with the manager ended");
            continue;
        }
        if ended.registers_again {
            tracing::info!(manager = %manager.1, reason = %ended.reason, "registering this node again with the same manager");
            next = Some(manager);
            continue;
        }
        let lasted = boottime().since(*failing_since.get_or_insert_with(boottime));
        (context.problem)
            .send_modify(|known| problem::update(known, &ended.reason, ended.is_refusal, lasted));
        let pause = if ended.leader.as_ref().is_some_and(|l| *l != manager) {
            // This is not a failure. All nodes notice a new leader at the same time.
            next = ended.leader;
            tracing::debug!(reason = %ended.reason, "connecting to another manager, because it is the leader");
            search.pause_after_hint()
        } else {
            tracing::info!(manager = %manager.1, reason = %ended.reason, "the session with the manager ended");
            search.pause_after_failure(ended.is_electing)
        };
        tokio::select! {
            () = tokio::time::sleep(pause.mul_f64(random_share())) => {}
            () = address::changed(&context.keychain, &context.network, &own) => search.hurry(),
            leader = next_leader(&context.keychain, &mut announced, None) => next = Some(leader),
            _ = stop.wait_for(|s| *s) => return,
        }
    }
}

/// Waits until a known manager other than `present` announces that it has become the leader.
async fn next_leader(
    keychain: &Keychain,
    announced: &mut watch::Receiver<Option<NodeId>>,
    present: Option<NodeId>,
) -> Manager {
    while announced.changed().await.is_ok() {
        let leader = announced.borrow_and_update().filter(|id| Some(*id) != present);
        let mut managers = keychain.addresses().managers.into_iter();
        if let Some(manager) = managers.find(|(id, _)| Some(*id) == leader) {
            return manager;
        }
    }
    std::future::pending().await
}

/// Returns a connection to a manager.
async fn connect(
    context: &SessionContext,
    approach: Approach<Channel>,
    manager: &Manager,
    may_take_detour: bool,
) -> Result<Channel, SessionEnd> {
    let (keychain, address) = (&context.keychain, &manager.1);
    let connected = match approach {
        Approach::Kept(channel) => Ok(channel),
        Approach::InLine => Box::pin(detour::connect(keychain, manager, true, may_take_detour)).await,
        Approach::Within(limit) => {
            let connecting = Box::pin(detour::connect(keychain, manager, false, may_take_detour));
            let connecting = tokio::time::timeout(limit, connecting);
            let late = |_| format!("the manager {address} cannot be reached: no answer within {limit:?}");
            connecting.await.map_err(late)?
        }
    };
    connected.map_err(|error| SessionEnd {
        // A manager is not told to leave because of another host: it may have the only copy of the cluster state.
        is_refusal: *context.raft_id.borrow() == 0
            && matches!(&error, RemoteError::Tls { source, .. } if source.kind() == ErrorKind::InvalidData),
        ..error.chain().into()
    })
}

impl SessionContext {
    /// The description of this host that the agent sends to the managers.
    fn description(&self) -> NodeDescription {
        NodeDescription {
            cpus: hardware::cpus(),
            memory: hardware::memory(),
            address: self.keychain.addresses().address,
            tunnel_key: *self.network.keys.key().borrow(),
            answers: Dataplane::has_ipv6(),
            ports_in_use: self.network.host_ports.subscribe().borrow().clone(),
            routes: self.network.routes.borrow().clone(),
            shares: self.facts.shares.borrow().clone(),
            disk_is_short: self.lacks_disk(),
            ..self.settings.clone()
        }
    }

    /// Applies the information that a manager sends to every node: the time, the managers, the role and the certificate
    /// that this node should have.
    fn take(&self, certificate: &watch::Sender<WantedCertificate>, message: w::SessionMessage) {
        // The manager on this node may have learned of a later epoch during the session.
        if message.epoch < self.keychain.addresses().epoch {
            return;
        }
        self.keychain.clock().set(Timestamp(message.now_ms));
        let managers = (message.managers.into_iter())
            .filter_map(|peer| Some((peer.node_id.parse().ok()?, peer.address)))
            .collect();
        if let Err(error) = self.keychain.set_managers(managers, message.epoch) {
            tracing::warn!(%error, "cannot store the addresses of the managers");
        }
        self.leases.set_wanted(message.wants_leases);
        self.volume_store.clock.set(Timestamp(message.now_ms));
        if let Some(w::VolumeDuties { duties }) = message.volume_duties {
            match duties.into_iter().map(TryInto::try_into).collect() {
                Ok(duties) => self.keeper.set_duties(message.epoch, duties),
                Err(error) => tracing::warn!("cannot read the volume assignments of this node: {error}"),
            }
        }
        if let Some(order) = message.reboot {
            self.reboot.take(order.into());
        }
        if !message.adopted.is_empty() {
            let volumes = self.volume_store.clone();
            let claims = message.adopted.into_iter().map(Into::into);
            tokio::task::spawn_blocking(move || claims.for_each(|claim| volumes.claim_late(&claim)));
        }
        let role = if message.manager {
            NodeRole::Manager
        } else {
            NodeRole::Worker
        };
        certificate.send_replace(WantedCertificate {
            role: Some(role),
            renew: message.renew,
            authorities: message.authorities,
        });
        // A manager that has stepped down may already be promoted in the later epoch.
        let lacks_log = message.manager && *self.raft_id.borrow() == 0;
        self.role
            .send_if_modified(|known| known.replace(role) != Some(role) || lacks_log);
    }
}

/// Connects to a manager, registers this node, and holds the session until it ends.
async fn serve(
    context: &SessionContext,
    ingress: &Ingress,
    tasks: &mut Tasks,
    parts: &mut HeldParts,
    search: &mut ManagerSearch<Channel>,
    failing_since: &mut Option<Timestamp>,
    manager: &Manager,
) -> SessionEnd {
    let (keychain, network) = (&context.keychain, &context.network);
    // The other managers may not know the new address of a manager on this host yet.
    let here = (Some(manager.0) == keychain.node()).then(|| (manager.0, keychain.local_address()));
    let manager = here.as_ref().unwrap_or(manager);
    if let Err(status) = certificate::replace_expired(keychain, &manager.1).await {
        return status.into();
    }
    let approach = search.approach(manager, *context.raft_id.borrow() != 0);
    let register_limit = approach.register_limit();
    let channel = match connect(context, approach, manager, search.may_take_detour()).await {
        Ok(channel) => channel,
        Err(ended) => {
            search.unreached();
            return ended;
        }
    };
    // Changes after the description of this node lead to a new registration, or go into heartbeats.
    let mut raft_id = context.raft_id.clone();
    let mut tunnel_key = network.keys.key();
    network.host_ports.look().await;
    let ports_in_use = network.host_ports.subscribe();
    let client = DispatcherClient::new(channel.clone()).max_decoding_message_size(FRAME_MAX);
    let description = context.description();
    let request = w::SessionRequest {
        description: Some((&description).into()),
        raft_id: *raft_id.borrow_and_update(),
        run: keychain.run(),
    };
    // The leader forgets the extension when it gets the request, so the leases must be short before that.
    context.contact.end_extension();
    context.leases.renew().await;
    let sent = boottime();
    let registering = async {
        let mut client = client.clone().max_decoding_message_size(SESSION_MESSAGE_MAX);
        let mut messages = client.session(request).await?.into_inner();
        let first = messages.message().await?;
        Ok::<_, Status>((messages, first))
    };
    let (mut messages, mut first) = match tokio::time::timeout(register_limit, registering).await {
        Ok(Ok((messages, Some(first)))) => (messages, first),
        Ok(Ok((_, None))) => return "the manager closed the session".into(),
        Ok(Err(status)) => {
            // If the address has changed meanwhile, the leader has taken this daemon for two.
            if status.code() == Code::AlreadyExists && description.address == keychain.addresses().address {
                keychain.mark_duplicate(status.message().into());
            }
            if may_be_retried(&status) {
                search.put_off(manager, channel);
            }
            return status.into();
        }
        Err(_) => return "the manager did not answer the registration of this node in time".into(),
    };
    let known = keychain.addresses().epoch;
    if first.epoch < known {
        return format!(
            "this manager has an old state of the cluster (epoch {}), which was restored without this manager (epoch {known}): let the manager leave the cluster and join again",
            first.epoch
        )
        .into();
    }
    search.registered(Duration::from_nanos(first.heartbeat_ns));
    *failing_since = None;
    context.problem.send_replace(None);
    network.keys.set_registered(true);
    context.contact.heard(sent);
    tracing::info!(manager = %manager.1, "registered with the manager");
    let session = ManagerSession {
        client,
        session: first.session.clone(),
    };
    let _current = context.images.manager.begin(session.clone());
    let period_ns = first.heartbeat_ns;
    let certificate = watch::Sender::new(WantedCertificate::default());
    first.volume_duties.get_or_insert_default();
    context.take(&certificate, first);
    let (applied, canaries) = (watch::Sender::new(0), watch::Sender::default());
    tokio::select! {
        status = heartbeat::run(context, search, manager, session.clone(), period_ns, ports_in_use) => status.into(),
        status = reports::run(&context.statuses, session.clone()) => status.into(),
        ended = take_assignments(session.clone(), tasks, parts, &applied, &canaries) => ended,
        () = traffic::report(ingress, session.clone(), canaries.subscribe()) => "the reports about the traffic ended".into(),
        () = traffic::wake_services(ingress, session.clone()) => "the calls that wake services ended".into(),
        () = ingress.floating().serve_session(session.clone()) => "the trials of floating addresses ended".into(),
        () = context.usage.report_tasks(session.clone()) => "the reports about the resource use of tasks ended".into(),
        () = context.keeper.report(session.clone()) => "the reports about volumes ended".into(),
        () = context.usage.measure_node() => "the measurement of this node's resource use ended".into(),
        () = acknowledge(session.clone(), network, applied.subscribe()) => "the acknowledgements of assignments ended".into(),
        () = certificate::keep_valid(context, channel, certificate.subscribe()) => {
            "this node has no certificate any more".into()
        }
        _ = raft_id.changed() => SessionEnd {
            registers_again: true,
            .."this node has a new Raft ID".into()
        },
        _ = tunnel_key.changed() => SessionEnd {
            registers_again: true,
            .."this node has a new key for encrypted networks".into()
        },
        ended = async { loop { match messages.message().await {
            Ok(Some(message)) => context.take(&certificate, message),
            Ok(None) => break "the manager closed the session".into(),
            Err(status) => break status.into(),
        } } } => ended,
    }
}

/// Receives assignments and passes them to the tasks. `applied` gets the number of the last message whose assignments
/// are in effect in the kernel, and `canaries` the canaries in them.
async fn take_assignments(
    mut manager: ManagerSession,
    tasks: &mut Tasks,
    parts: &mut HeldParts,
    applied: &watch::Sender<u64>,
    canaries: &watch::Sender<traffic::KnownCanaries>,
) -> SessionEnd {
    let request = parts.request(manager.session);
    let mut stream = match manager.client.assignments(request).await {
        Ok(reply) => reply.into_inner().ready_chunks(FRAMES_AT_ONCE),
        Err(status) => return status.into(),
    };
    let mut received = assignments::ReceivedAssignments::default();
    while let Some(messages) = stream.next().await {
        let end = received.add(parts, messages);
        if let Some((set, number)) = received.take_news() {
            crash::point("agent.before_assign");
            let is_applied = tasks.assign(set).await;
            canaries.send_replace(traffic::canaries_in(set));
            if is_applied && number != 0 {
                applied.send_replace(number);
            }
        }
        if let Some(end) = end {
            return end;
        }
    }
    "the manager closed the stream of assignments".into()
}

/// Reports to the manager which assignments are in effect in the kernel. If a report fails, the manager continues
/// without it after a time limit.
async fn acknowledge(mut manager: ManagerSession, network: &HostNetwork, mut applied: watch::Receiver<u64>) {
    while applied.changed().await.is_ok() {
        let number = *applied.borrow_and_update();
        network.tasks.wait_for_old_flows().await;
        let request = w::AcknowledgeRequest {
            session: manager.session.clone(),
            number,
        };
        if let Err(error) = manager.client.acknowledge(request).await {
            tracing::debug!(%error, number, "cannot tell the manager that the assignments are in effect");
        }
    }
}
