//! The part of the leader that communicates with agents: nodes register here, get their tasks, and report what happens
//! on their hosts.
//!
//! All data of this module is only in memory. After an election, the nodes register and report again.

mod assignments;
mod cluster_info;
mod data_plane;
mod descriptions;
mod duplicates;
mod farewell;
mod frames;
mod health;
mod host_probes;
mod images;
mod leader_change;
mod lists;
mod node_facts;
mod node_status;
mod node_stream;
mod node_use;
mod registration;
mod sessions;
mod task_reports;
mod task_usage;
mod traffic;
mod usage;
mod volumes;

use std::sync::Arc;

use tokio::sync::watch;
use tokio::task::JoinSet;
use tokio_stream::wrappers::ReceiverStream;
use tonic::Status;

use crate::raft::Log;

use data_plane::DataPlaneReports;
use descriptions::DescriptionReports;
use duplicates::Duplicates;
use images::ClusterImages;
use node_facts::HeartbeatFacts;
use node_use::NodeUseReports;
use task_reports::TaskReports;
use task_usage::TaskUsageReports;
use usage::UsageHistory;

pub(crate) use assignments::Assignments;
pub(crate) use cluster_info::managers;
pub(crate) use node_stream::NodeStream;
pub(crate) use sessions::Sessions;
pub(crate) use traffic::TrafficReports;
pub(crate) use volumes::ClusterVolumes;

/// Stream of messages that a gRPC service sends to a client.
pub(crate) type ResponseStream<T> = ReceiverStream<Result<T, Status>>;

/// Data about the nodes that only the leader has, in addition to the cluster state.
pub(crate) struct Dispatcher {
    log: Arc<Log>,
    pub(crate) sessions: Arc<Sessions>,
    pub(crate) assignments: Arc<Assignments>,
    pub(crate) task_reports: TaskReports,
    pub(crate) task_usage: Arc<TaskUsageReports>,
    pub(crate) traffic: Arc<TrafficReports>,
    pub(crate) node_use: Arc<NodeUseReports>,
    pub(crate) usage: Arc<UsageHistory>,
    pub(crate) data_plane: Arc<DataPlaneReports>,
    pub(crate) descriptions: Arc<DescriptionReports>,
    pub(crate) duplicates: Duplicates,
    pub(crate) facts: HeartbeatFacts,
    pub(crate) images: Arc<ClusterImages>,
    pub(crate) volumes: Arc<ClusterVolumes>,
}

impl Dispatcher {
    /// Creates the dispatcher without sessions, and starts its background loops in `tasks`. `agent_is_starting` tells whether the agent of
    /// this node cannot send heartbeats yet.
    pub(crate) fn new(
        log: Arc<Log>,
        agent_is_starting: watch::Receiver<bool>,
        tasks: &mut JoinSet<()>,
    ) -> Self {
        let sessions = Arc::new(Sessions::new(log.clone()));
        let traffic = Arc::new(TrafficReports::new(sessions.clone()));
        let dispatcher = Self {
            assignments: Arc::new(Assignments::new(log.clone(), sessions.clone())),
            task_reports: TaskReports::new(log.clone(), sessions.clone()),
            task_usage: Arc::new(TaskUsageReports::new(
                log.clone(),
                sessions.clone(),
                traffic.clone(),
            )),
            traffic,
            node_use: Arc::new(NodeUseReports::new(log.clone())),
            usage: Arc::new(UsageHistory::new(log.clone())),
            data_plane: Arc::new(DataPlaneReports::new(log.clone(), sessions.clone())),
            descriptions: Arc::new(DescriptionReports::new(log.clone())),
            duplicates: Duplicates::default(),
            facts: HeartbeatFacts::default(),
            images: Arc::new(ClusterImages::new(log.clone(), sessions.clone())),
            volumes: Arc::new(ClusterVolumes::new(sessions.clone())),
            sessions,
            log,
        };
        tasks.spawn(health::run(
            dispatcher.sessions.clone(),
            dispatcher.images.clone(),
            dispatcher.volumes.clone(),
            agent_is_starting,
        ));
        tasks.spawn(host_probes::run(
            dispatcher.sessions.clone(),
            dispatcher.data_plane.clone(),
        ));
        tasks.spawn(volumes::send_duties(dispatcher.sessions.clone()));
        tasks.spawn(leader_change::run(
            dispatcher.sessions.clone(),
            dispatcher.assignments.clone(),
        ));
        // The subscription begins before any node can register, so no node misses a change.
        let subscription = dispatcher.log.subscribe();
        tasks.spawn(dispatcher.assignments.clone().run(subscription));
        tasks.spawn(dispatcher.data_plane.clone().run());
        tasks.spawn(dispatcher.node_use.clone().run());
        tasks.spawn(dispatcher.usage.clone().run());
        tasks.spawn(dispatcher.descriptions.clone().run());
        let autoscaling = dispatcher.task_usage.clone().run();
        tasks.spawn(after_conversion(dispatcher.log.clone(), autoscaling));
        dispatcher
    }
}

/// Runs `work`, which decides about the cluster, but never on the state of an earlier release.
pub(crate) async fn after_conversion(log: Arc<Log>, work: impl Future<Output = ()>) {
    log.converted().await;
    work.await;
}

/// Each time this manager becomes the leader, calls `begin` with the term, and then runs `lead` until this manager is
/// no longer the leader. Returns when the Raft log has stopped.
pub(crate) async fn while_leading<F: Future<Output = ()>>(
    log: &Log,
    begin: impl Fn(u64),
    lead: impl Fn() -> F,
) {
    let mut role = log.role();
    while let Ok(now) = role.wait_for(|r| r.leader || r.stopped).await.map(|r| *r)
        && now.leader
    {
        begin(now.term);
        let mut same = log.role();
        tokio::select! {
            () = lead() => {}
            _ = same.wait_for(|r| !r.leader || r.term != now.term) => {}
        }
    }
}
