//! Looks for the original of a host before a possible copy of it registers, and remembers the refused copies.

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use manager_core::admit::duplicate::{
    self, AddressAnswer, Claim, DaemonRun, HEARTBEAT_LIMIT, PROOF_HEARTBEATS,
};
use model::NodeId;
use model::object::Node;
use parking_lot::Mutex;
use proto::channel::{self, Expect};
use proto::dispatch::IdentifyRequest;
use proto::dispatch::announcements_client::AnnouncementsClient;
use tonic::Status;

use super::host_probes::{self, HostAnswer};
use super::sessions::Sessions;

/// Time limit for the kernel at the recorded address to accept a connection. A host with a new address waits this long.
const ACCEPT_LIMIT: Duration = Duration::from_millis(500);
/// Time limit for the daemon there to say who it is.
const ANSWER_LIMIT: Duration = Duration::from_secs(3);
/// Interval between two looks at the heartbeats.
const LOOK_EVERY: Duration = Duration::from_millis(50);
/// Time for which `rswarm info` and `rswarm status` name a refused copy.
const NAMED_FOR: Duration = Duration::from_secs(3600);
/// Maximum number of refused copies that `rswarm info` names.
const NAMED_MAX: usize = 8;
/// Time after a refusal in which the copy may still call.
const ACTIVE_FOR: Duration = Duration::from_secs(60);

/// The daemons that this manager has kept out.
#[derive(Default)]
pub(crate) struct Duplicates {
    /// The last refused copy of each node, with the time and the text of the refusal, and its address.
    refused: Mutex<BTreeMap<NodeId, (Instant, String, String)>>,
    /// The last daemon of each node that had to try again and has not registered since, with the time.
    doubted: Mutex<BTreeMap<NodeId, (Instant, DaemonRun)>>,
    /// The run of the last daemon that might register, for each node.
    granted: Mutex<BTreeMap<NodeId, u64>>,
}

impl Duplicates {
    /// Checks that no other host runs as `node`. `hostname` is the name of the host that registers.
    ///
    /// # Errors
    /// ALREADY_EXISTS if another host does, and UNAVAILABLE if that is not known yet.
    pub(super) async fn check(
        &self,
        sessions: &Sessions,
        node: &Node,
        newcomer: &DaemonRun,
        hostname: &str,
    ) -> Result<(), Status> {
        let open_run = || sessions.connected(node.id).map(|(run, _)| run);
        if !duplicate::is_suspect(node, newcomer, open_run()) {
            self.grant(node.id, newcomer);
            return Ok(());
        }
        let period = sessions.heartbeat_period()?;
        let answer = ask(sessions, node, newcomer).await;
        let heartbeats = match duplicate::needs_heartbeats(newcomer, open_run(), &answer) {
            true => count_heartbeats(sessions, node.id, period).await,
            false => Some(0),
        };
        let original = &node.description.address;
        let keychain = sessions.log.connections().keychain();
        let state = sessions.log.read();
        // The leader's own daemon is the node: it has the votes of the managers.
        let last_run = if keychain.node() == Some(node.id) {
            Some(keychain.run())
        } else {
            let mut granted = self.granted.lock();
            if granted.len() > state.node_count() {
                granted.retain(|node, _| state.node(*node).is_some());
            }
            granted.get(&node.id).copied()
        };
        let left = duplicate::left_behind(&state, node, newcomer, last_run);
        match duplicate::judge(node, newcomer, &answer, heartbeats, left) {
            Claim::Granted => {
                self.grant(node.id, newcomer);
                Ok(())
            }
            Claim::Doubtful => {
                let doubt = (Instant::now(), newcomer.clone());
                self.doubted.lock().insert(node.id, doubt);
                Err(Status::unavailable(format!(
                    "another host at {original} may still run as node {}: this host registers when that host is gone or counts as down, \
                     and the leases of its tasks with stop-after have ended",
                    node.id
                )))
            }
            Claim::Refused => {
                let copy = format!("the host {hostname:.80} at {:.80}", newcomer.address);
                let refusal = duplicate::refusal(node.id, original, &copy);
                if !self.was_refused(node.id) {
                    tracing::warn!("{refusal}");
                }
                let mut refused = self.refused.lock();
                refused.retain(|_, (at, ..)| at.elapsed() < NAMED_FOR);
                let address = format!("{:.80}", newcomer.address);
                refused.insert(node.id, (Instant::now(), refusal.clone(), address));
                Err(Status::already_exists(refusal))
            }
        }
    }

    /// Notes that a daemon may register as `node`. Forgets the doubt about it, and all old doubts.
    fn grant(&self, node: NodeId, granted: &DaemonRun) {
        self.granted.lock().insert(node, granted.run);
        let mut doubted = self.doubted.lock();
        doubted.retain(|_, (at, daemon)| *daemon != *granted && at.elapsed() < ACTIVE_FOR);
    }

    /// Whether a possible copy of `node` was kept out a moment ago, so that a call in the name of the node may come from the copy.
    pub(crate) fn is_active(&self, node: NodeId) -> bool {
        let doubted_at = self.doubted.lock().get(&node).map(|(at, _)| *at);
        doubted_at.is_some_and(|at| at.elapsed() < ACTIVE_FOR) || self.was_refused(node)
    }

    fn was_refused(&self, node: NodeId) -> bool {
        let refused = self.refused.lock();
        refused
            .get(&node)
            .is_some_and(|(at, ..)| at.elapsed() < ACTIVE_FOR)
    }

    /// The address of each copy that this manager has refused lately.
    pub(crate) fn addresses(&self) -> BTreeMap<NodeId, String> {
        let refused = self.refused.lock();
        let recent = refused.iter().filter(|(_, (at, ..))| at.elapsed() < NAMED_FOR);
        recent
            .map(|(node, (.., address))| (*node, address.clone()))
            .collect()
    }

    /// Warnings about the copies that this manager has refused lately.
    pub(crate) fn warnings(&self) -> Vec<String> {
        let refused = self.refused.lock();
        let recent = refused.values().filter(|(at, ..)| at.elapsed() < NAMED_FOR);
        let warning = |(at, refusal, _): &(Instant, String, String)| {
            format!("{} min ago: {refusal}", at.elapsed().as_secs() / 60)
        };
        recent.take(NAMED_MAX).map(warning).collect()
    }
}

/// Asks which daemon runs at the recorded address of `node`.
async fn ask(sessions: &Sessions, node: &Node, newcomer: &DaemonRun) -> AddressAnswer {
    let (connections, address) = (sessions.log.connections(), &node.description.address);
    match host_probes::probe(sessions, address, ACCEPT_LIMIT).await {
        HostAnswer::Accepted => {}
        // A daemon that has changed only its port finds its own host there.
        HostAnswer::Refused if host_of(address) != host_of(&newcomer.address) => return AddressAnswer::Mute,
        HostAnswer::Refused | HostAnswer::Silence => return AddressAnswer::Nobody,
    }
    let asked = async {
        let connected = channel::connect_node(connections.keychain(), address, Expect::Node(node.id)).await;
        let Ok(channel) = connected else {
            return AddressAnswer::Nobody;
        };
        let reply = AnnouncementsClient::new(channel)
            .identify(IdentifyRequest {})
            .await;
        reply.map_or(AddressAnswer::Mute, |reply| {
            let reply = reply.into_inner();
            AddressAnswer::Daemon(DaemonRun {
                run: reply.run,
                address: reply.address,
            })
        })
    };
    let answer = tokio::time::timeout(ANSWER_LIMIT, asked).await;
    answer.unwrap_or(AddressAnswer::Mute)
}

/// The address without its port.
fn host_of(address: &str) -> &str {
    address.rsplit_once(':').map_or(address, |(host, _)| host)
}

/// Counts the next heartbeats in the connected session of `node`, until they are a proof or one is late. Returns 0 if the session
/// ends meanwhile, and `None` if no heartbeat arrives but their `period` is too long to miss one.
async fn count_heartbeats(sessions: &Sessions, node: NodeId, period: Duration) -> Option<u64> {
    let Some((run, before)) = sessions.connected(node) else {
        return Some(0);
    };
    let (mut count, mut last) = (0, Instant::now());
    while count < PROOF_HEARTBEATS && last.elapsed() < HEARTBEAT_LIMIT {
        tokio::time::sleep(LOOK_EVERY).await;
        let Some((_, now)) = sessions.connected(node).filter(|(same, _)| *same == run) else {
            return Some(0);
        };
        if now > before + count {
            (count, last) = (now - before, Instant::now());
        }
    }
    (count > 0 || duplicate::silence_is_proof(period)).then_some(count)
}
