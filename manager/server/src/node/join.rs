//! This host joins an existing cluster.

use std::fs;
use std::net::{SocketAddr, TcpListener};
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use futures::future::join_all;
use model::object::{Availability, NodeRole};
use model::{ClusterId, NodeId};
use proto::ca::ca_client::CaClient;
use proto::ca::{GetAuthorityRequest, IssueReply, IssueRequest};
use proto::channel::{self, Expect, RemoteError};
use proto::identity::{self, Credentials, Identity, IdentityError, Keychain, Subject};
use proto::own_address;
use proto::status::leader_of;
use tonic::{Code, Status};

use super::address::{PORT, bind, check_reachable, node_addresses, why_unreachable, with_port};
use super::{ClusterError, Manager, ManagerConfig};
use crate::ca::{ParsedToken, TokenError};
use crate::membership::Membership;
use crate::raft::Log;
use crate::random::RandomIds;

/// Maximum time to try to join while the cluster has no leader, for example during an election.
const LIMIT: Duration = Duration::from_secs(20);
/// Pause before the next attempt to join.
const PAUSE: Duration = Duration::from_millis(250);

/// Options for joining a cluster with `rswarm swarm join`.
#[derive(Debug, Clone)]
pub(crate) struct JoinOptions {
    /// Addresses of the managers to ask, in this order.
    pub(crate) managers: Vec<String>,
    pub(crate) token: String,
    /// Address at which this host accepts connections from other nodes.
    pub(crate) listen: String,
    /// Address at which other nodes reach this host. Empty means that the manager uses the source address of this
    /// host's connection.
    pub(crate) advertise: String,
    pub(crate) availability: Availability,
    pub(crate) labels: model::spec::Labels,
}

/// The place of this host in the cluster that it has joined.
#[derive(Debug, Clone)]
pub(crate) struct Joined {
    pub(crate) cluster: ClusterId,
    pub(crate) role: NodeRole,
    /// Whether this host is a manager that must lock its disk.
    pub(crate) autolock: bool,
    /// They name the services that the join affects.
    pub(crate) warnings: Vec<String>,
}

/// Reason why this host could not join a cluster.
#[derive(Debug, thiserror::Error)]
pub enum JoinError {
    /// The given text is not a join token.
    #[error(transparent)]
    Token(#[from] TokenError),
    /// The request contains no address of a manager.
    #[error("the address of a manager is missing: write it after the token, as HOST:2377")]
    Nowhere,
    /// The contacted manager belongs to another cluster than the join token. This host did not send the secret of the
    /// token to that manager.
    #[error(
        "E_CA_MISMATCH: {address} is not a manager of the cluster to which the join token belongs: the certificate authorities \
         differ, so the token was not sent. Compare the token with `rswarm swarm join-token` on a manager of your cluster"
    )]
    Foreign {
        /// Address of the contacted manager.
        address: String,
    },
    /// No manager could be reached, or the cluster has no leader.
    #[error("{0}")]
    Remote(String),
    /// The manager refused this host, or its answer is not usable.
    #[error("{0}")]
    Refused(String),
    /// This host cannot write the file that stores its node ID and private key until it has joined.
    #[error("cannot write the key of this host to {}", path.display())]
    PendingIdentity {
        /// Path of the file.
        path: PathBuf,
        /// Error that the operating system returned.
        #[source]
        source: std::io::Error,
    },
}

impl From<RemoteError> for JoinError {
    fn from(error: RemoteError) -> Self {
        Self::Remote(error.chain())
    }
}

impl Manager {
    /// Joins an existing cluster. A member of this cluster only takes new addresses: its own, or that of a manager.
    pub(crate) async fn join(&self, request: JoinOptions) -> Result<Joined, ClusterError> {
        let _change = self.shared.change.lock().await;
        if let Some(identity) = self.keychain().identity() {
            // Without a quorum, nobody can print a token.
            if self.is_duplicate() || !(request.token.is_empty() || is_own_token(&request.token, &identity)) {
                return Err(ClusterError::Active);
            }
            let mut warnings = Vec::new();
            let has_moved = take_own_address(self.keychain(), &request.advertise, &mut warnings)?;
            let (role, found) = match self.cluster() {
                Some(cluster) => (
                    NodeRole::Manager,
                    find_quorum(&cluster.log, &request.managers, &mut warnings).await,
                ),
                None => (
                    NodeRole::Worker,
                    find_moved_manager(self.keychain(), &request.managers).await,
                ),
            };
            match found {
                Err(error) if !has_moved => return Err(error),
                Ok(()) | Err(ClusterError::Active) => {}
                Err(error) => warnings.push(error.to_string()),
            }
            return Ok(Joined {
                cluster: identity.subject.cluster,
                role,
                autolock: false,
                warnings,
            });
        }
        let listener = bind(&request.listen)?;
        let joined = join(&self.shared.config, self.keychain(), &request, &listener).await?;
        self.set_listener(listener);
        self.shared.membership.send_replace(Membership::Worker);
        Ok(joined)
    }
}

/// Whether a join token names a certificate authority that this node trusts. Its secret does not matter: the node has a certificate.
fn is_own_token(token: &str, identity: &Identity) -> bool {
    let authorities = &identity.credentials.authorities;
    let mut each = authorities.split_inclusive("-----END CERTIFICATE-----");
    ParsedToken::parse(token).is_ok_and(|token| each.any(|authority| token.is_of(authority)))
}

/// Gives a member the address that the operator has named, if any. Returns whether that changes something.
fn take_own_address(
    keychain: &Keychain,
    advertise: &str,
    warnings: &mut Vec<String>,
) -> Result<bool, ClusterError> {
    if advertise.is_empty() {
        // The agent may not have looked yet.
        keychain.renew_address()?;
        return Ok(false);
    }
    let known = keychain.addresses().address;
    let port = known.parse().map_or(PORT, |at: SocketAddr| at.port());
    let address = with_port(&own_address::looked_up(advertise)?, port)?;
    check_reachable(&address)?;
    if address == known {
        return Ok(false);
    }
    if keychain.change_address(advertise, &address)? {
        warnings.push(format!(
            "restart the daemon of this node: until then it listens only at {known}"
        ));
    }
    Ok(true)
}

/// Tells a manager without a quorum where other managers are. It keeps its identity and its log.
async fn find_quorum(
    log: &Log,
    addresses: &[String],
    warnings: &mut Vec<String>,
) -> Result<(), ClusterError> {
    if log.members().len() < 2 || log.count_voters().await.is_none() {
        return Err(ClusterError::Active);
    }
    let mut last = JoinError::Nowhere;
    for address in addresses {
        // The other managers get this address too, and may not know the name.
        let address = with_port(&own_address::looked_up(address)?, PORT)?;
        if log.meet_member_at(&address).await {
            if log.count_voters().await.is_some() {
                warnings.push(
                    "too few managers answer for a quorum yet: run the same command on the other managers"
                        .into(),
                );
            }
            return Ok(());
        }
        last = JoinError::Remote(format!(
            "this node is a manager of the cluster already, and no other manager that it knows answers at {address}: check the \
             address and the port, and unlock that manager if it is locked"
        ));
    }
    Err(last.into())
}

/// Stores the first of `addresses` at which a known manager answers with its certificate, in place of its old address.
async fn find_moved_manager(keychain: &Keychain, addresses: &[String]) -> Result<(), ClusterError> {
    let known = keychain.addresses().managers;
    if first_reachable(keychain, known.clone()).await.is_some() {
        return Err(ClusterError::Active);
    }
    let mut last = JoinError::Nowhere;
    for address in addresses {
        let address = with_port(address, PORT)?;
        let guesses = known.iter().map(|(node, _)| (*node, address.clone())).collect();
        last = match first_reachable(keychain, guesses).await {
            Some(moved) if !lacks_address(keychain, moved, &address).await => {
                return Ok(keychain.set_manager(moved, &address)?);
            }
            Some(_) => JoinError::Refused(format!(
                "the manager at {address} still waits for its own address, so this node would stay down: follow the advice of \
                 `rswarm info` on that manager, and join again"
            )),
            None => JoinError::Remote(format!(
                "this node is a worker of the cluster already, and no manager that it knows answers at {address}: check the address and \
                 the port"
            )),
        };
    }
    Err(last.into())
}

/// Whether a manager says that it waits for its address. It would send its workers back there.
async fn lacks_address(keychain: &Keychain, manager: NodeId, address: &str) -> bool {
    let Ok(channel) = channel::connect_node(keychain, address, Expect::Node(manager)).await else {
        return false;
    };
    let mut client = CaClient::new(channel);
    let reply = tokio::time::timeout(LIMIT, client.get_authority(GetAuthorityRequest {})).await;
    matches!(reply, Ok(Ok(reply)) if reply.get_ref().lacks_address)
}

/// Returns the first of the nodes that proves its identity at the given address.
async fn first_reachable(keychain: &Keychain, nodes: Vec<(NodeId, String)>) -> Option<NodeId> {
    let mut attempts = Vec::new();
    for (node, address) in nodes {
        attempts.push(async move {
            let connected = channel::connect_node(keychain, &address, Expect::Node(node)).await;
            connected.is_ok().then_some(node)
        });
    }
    join_all(attempts).await.into_iter().flatten().next()
}

/// Asks the managers one after another, until one of them accepts or refuses this host.
async fn join(
    config: &ManagerConfig,
    keychain: &Keychain,
    request: &JoinOptions,
    listener: &TcpListener,
) -> Result<Joined, ClusterError> {
    let token = ParsedToken::parse(&request.token).map_err(JoinError::from)?;
    let mut managers = Vec::new();
    for manager in &request.managers {
        managers.push(with_port(manager, PORT)?);
    }
    let mut here = node_addresses(&request.listen, &request.advertise, listener)?;
    if request.advertise.is_empty() {
        let port = here.address.rsplit_once(':').map_or("", |(_, port)| port);
        here.address = format!(":{port}");
    }
    let pending = PendingIdentity::open(&config.data_dir).map_err(ClusterError::Join)?;
    crash::point("join.before_ask");
    let asked = IssueRequest {
        token: token.secret.clone(),
        node_id: pending.node.to_string(),
        csr: identity::request(&pending.key)?,
        hostname: config.hostname.clone(),
        address: here.address.clone(),
        labels: request.labels.clone(),
        availability: proto::types::Availability::from(request.availability).into(),
        level: proto::release::level().number(),
        host_addresses: own_address::all(&managers)
            .iter()
            .map(ToString::to_string)
            .collect(),
    };
    let (reply, authority) = ask_all(&managers, &token, &asked).await?;
    let credentials = Credentials {
        key: pending.key.clone(),
        certificates: reply.certificates.clone(),
        authorities: reply.authorities.clone(),
    };
    check(&reply, &authority, pending.node)?;
    let subject = Subject::read(&identity::certificates(&credentials.certificates, "certificate")?[0])?;
    here.address.clone_from(&reply.address);
    for peer in &reply.managers {
        if let Ok(node) = peer.node_id.parse() {
            here.managers.push((node, peer.address.clone()));
        }
    }
    // The manager may have seen the address of a router, for which this node must not wait.
    if request.advertise.is_empty() && !own_address::is_own_address(&here.address) {
        let others = Vec::from_iter(here.managers.iter().map(|(_, at)| at.clone()));
        here.address = own_address::routed(&here.address, &others).unwrap_or(here.address);
    }
    crash::point("join.before_papers");
    keychain.install(credentials, &pending.key, here)?;
    keychain.set_advertised(&request.advertise)?;
    crash::point("join.after_papers");
    pending.forget();
    Ok(Joined {
        cluster: subject.cluster,
        role: subject.role,
        autolock: reply.autolock,
        warnings: reply.warnings,
    })
}

/// Checks that the certificate in `reply` is for this host, and that `reply` contains the certificate authority that
/// the join token names.
fn check(reply: &IssueReply, authority: &str, node: NodeId) -> Result<(), ClusterError> {
    let wrong = |why: &str| {
        ClusterError::Join(JoinError::Refused(format!(
            "the answer of the manager is not usable: {why}"
        )))
    };
    if !reply.authorities.contains(authority.trim()) {
        return Err(wrong(
            "its certificate authority is not the one that the join token names",
        ));
    }
    let chain = identity::certificates(&reply.certificates, "certificate")?;
    if Subject::read(&chain[0])?.node != node {
        return Err(wrong("its certificate is for another node"));
    }
    Ok(())
}

async fn ask_all(
    managers: &[String],
    token: &ParsedToken,
    asked: &IssueRequest,
) -> Result<(IssueReply, String), ClusterError> {
    let mut next: Vec<String> = managers.to_vec();
    let began = Instant::now();
    let mut last = JoinError::Nowhere;
    while let Some(address) = next.first().cloned() {
        match ask(&address, token, asked).await {
            Ok(done) => return Ok(done),
            // The leader is asked next. Without a leader, the same manager is asked again after a pause.
            Err(AskError::OtherLeader(to)) if to != address => {
                next.insert(0, to);
                next.truncate(64);
            }
            Err(AskError::OtherLeader(_) | AskError::NoLeader) => tokio::time::sleep(PAUSE).await,
            Err(AskError::Failed(error @ (JoinError::Foreign { .. } | JoinError::Refused(_)))) => {
                return Err(error.into());
            }
            Err(AskError::Failed(error)) => {
                last = error;
                next.remove(0);
                if next.is_empty() && began.elapsed() < LIMIT / 10 {
                    // No manager is left to ask, but one of them may just be starting.
                    tokio::time::sleep(PAUSE).await;
                    next = managers.to_vec();
                }
            }
        }
        if began.elapsed() > LIMIT {
            let why = "the cluster has no leader at the moment: try again, or see `rswarm info` on a manager";
            return Err(JoinError::Remote(why.into()).into());
        }
    }
    Err(last.into())
}

/// Reason why one manager did not let this host join.
enum AskError {
    /// Another manager is the leader. Contains the address of the leader.
    OtherLeader(String),
    /// The cluster has no leader at the moment.
    NoLeader,
    /// This host cannot join through this manager. Contains the reason.
    Failed(JoinError),
}

async fn ask(
    address: &str,
    token: &ParsedToken,
    asked: &IssueRequest,
) -> Result<(IssueReply, String), AskError> {
    let remote = |e: RemoteError| AskError::Failed(e.into());
    let said = |e: Status| AskError::Failed(JoinError::Remote(format!("{address}: {}", e.message())));
    let unverified = channel::connect_unverified(address).await.map_err(|error| {
        let why = why_unreachable(address, own_address::has_only_ipv6(&[address.to_owned()]));
        match why.filter(|_| matches!(error, RemoteError::Unreachable { .. })) {
            Some(why) => AskError::Failed(JoinError::Remote(format!("{}. {why}", error.chain()))),
            None => remote(error),
        }
    })?;
    let authority = CaClient::new(unverified)
        .get_authority(GetAuthorityRequest {})
        .await
        .map_err(said)?
        .into_inner()
        .certificate;
    if !token.is_of(&authority) {
        return Err(AskError::Failed(JoinError::Foreign {
            address: address.into(),
        }));
    }
    let wrong = |e: IdentityError| AskError::Failed(JoinError::Refused(e.to_string()));
    let roots = identity::roots(&authority).map_err(wrong)?;
    let channel = channel::connect_without_certificate(address, roots)
        .await
        .map_err(remote)?;
    match CaClient::new(channel).issue(asked.clone()).await {
        Ok(reply) => Ok((reply.into_inner(), authority)),
        Err(status) if status.code() == Code::Unavailable => Err(match leader_of(&status) {
            Some((_, leader)) => AskError::OtherLeader(leader),
            None => AskError::NoLeader,
        }),
        Err(status) => Err(AskError::Failed(JoinError::Refused(status.message().into()))),
    }
}

/// Node ID and private key of a host that joins a cluster. They are stored on the disk, so that the host joins as the
/// same node when it repeats an interrupted attempt.
struct PendingIdentity {
    path: PathBuf,
    node: NodeId,
    key: String,
}

impl PendingIdentity {
    fn open(data: &Path) -> Result<Self, JoinError> {
        let path = data.join("joining");
        if let Ok(text) = fs::read_to_string(&path)
            && let Some((node, key)) = text.split_once('\n')
            && let Ok(node) = node.parse()
            && identity::request(key).is_ok()
        {
            return Ok(Self {
                path,
                node,
                key: key.into(),
            });
        }
        let node = NodeId::new(&mut RandomIds);
        let key = identity::new_key().map_err(|e| JoinError::Refused(e.to_string()))?;
        let text = format!("{node}\n{key}");
        identity::replace(&path, text.as_bytes()).map_err(|source| JoinError::PendingIdentity {
            path: path.clone(),
            source,
        })?;
        Ok(Self { path, node, key })
    }

    fn forget(self) {
        // If the file stays, the next attempt of this host uses the same id, and a manager refuses it because the id
        // exists already.
        let _ = fs::remove_file(self.path);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_repeated_join_uses_the_same_id_and_key() {
        let dir = tempfile::tempdir().unwrap();
        let first = PendingIdentity::open(dir.path()).unwrap();
        let second = PendingIdentity::open(dir.path()).unwrap();
        assert_eq!((first.node, &first.key), (second.node, &second.key));
        second.forget();
        assert_ne!(PendingIdentity::open(dir.path()).unwrap().node, first.node);
    }
}
