//! The gateway that every gRPC call passes first: it checks the permissions of the caller, and forwards the call if
//! another host must answer it.

use std::convert::Infallible;
use std::future::Future;
use std::pin::Pin;
use std::task::{Context, Poll};
use std::time::{Duration, Instant};

use bytes::Bytes;
use http_body_util::{BodyExt, Collected, Full, Limited};
use model::NodeId;
use model::object::NodeRole;
use proto::authz::{self, Caller, Standing, User};
use proto::channel::HOST_REQUEST_MAX;
use proto::listener::Remote;
use proto::status::RETRY;
use tonic::body::Body;
use tonic::transport::server::UdsConnectInfo;
use tonic::{Code, Status};
use tower::{Layer, Service};

use super::REQUEST_MAX;
use crate::node::Manager;
use crate::random::RandomIds;
use crate::timings::{CALLS, Timer};

/// Maximum size of an answer of the leader that this node forwards, in bytes. A list of 20,000 tasks has about 30 MB.
const ANSWER_MAX: usize = 256 << 20;
/// Maximum time that a write request waits for a leader. Several elections fit into this time.
const WRITE_LIMIT: Duration = Duration::from_secs(15);
/// Key of the gRPC metadata with the ID of the node that must answer a call of the Host service.
pub const NODE: &str = "rswarm-node";
/// Key of the gRPC metadata with the user who makes a change, as `user@host`. The gateway sets this value for calls
/// from the Unix socket, and accepts it only from other managers.
pub(crate) const OPERATOR: &str = "rswarm-operator";
/// Key of the gRPC metadata with the ID of a request. All repetitions of a request have the same ID.
pub const REQUEST: &str = "rswarm-request";

type Request = http::Request<Body>;
type Response = http::Response<Body>;

/// Listener through which a call arrived.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ListenerKind {
    /// The Unix socket, for operators on this host.
    Socket,
    /// The TCP port, for other nodes.
    Port,
}

/// Wraps gRPC services in a [`GatewayService`].
#[derive(Clone)]
pub struct Gateway {
    manager: Manager,
    listener: ListenerKind,
}

/// gRPC service whose calls pass the gateway first.
#[derive(Clone)]
pub struct GatewayService<S> {
    inner: S,
    gateway: Gateway,
}

impl Manager {
    /// Creates the gateway for one listener of this node.
    pub fn gateway(&self, listener: ListenerKind) -> Gateway {
        Gateway {
            manager: self.clone(),
            listener,
        }
    }

    /// Returns the permissions of a caller for the gRPC method `path`. The permissions of a node depend on its role in
    /// the cluster state and not on its certificate, so a demoted or removed node loses them at once.
    ///
    /// # Errors
    /// PERMISSION_DENIED for a node that is no longer part of the cluster.
    pub fn standing(&self, caller: Caller, path: &str) -> Result<Standing, Status> {
        let node = match caller {
            Caller::Anyone => return Ok(Standing::Anyone),
            Caller::Operator => return Ok(Standing::Operator),
            Caller::Node(node) => node,
        };
        let is_named_by_session =
            || (self.keychain().addresses().managers.iter()).any(|(known, _)| *known == node);
        let Some(state) = self.known_state() else {
            // This node is a worker, or a new manager without the state. It knows the managers only from its session.
            return Ok(if is_named_by_session() {
                Standing::Manager
            } else {
                Standing::Worker
            });
        };
        // A member of the log takes part in Raft until it is removed from the members, even if it is already demoted. A
        // manager whose log is behind also accepts the managers that its session names: it must listen to the leader to
        // learn from the log who the managers are.
        let is_member_of_log = path.starts_with("/rswarm.raft.")
            && (is_named_by_session()
                || (self.cluster()).is_some_and(|c| c.log.members().iter().any(|m| m.1 == node)));
        match state.node(node) {
            _ if is_member_of_log => Ok(Standing::Manager),
            Some(known) if known.spec.role == NodeRole::Manager => Ok(Standing::Manager),
            Some(_) => Ok(Standing::Worker),
            None => Err(Status::permission_denied(format!(
                "E_NODE_REMOVED: node {node} is not part of this cluster any more: leave with rswarm swarm leave, and \
                 join again"
            ))),
        }
    }
}

impl<S> Layer<S> for Gateway {
    type Service = GatewayService<S>;
    fn layer(&self, inner: S) -> GatewayService<S> {
        GatewayService {
            inner,
            gateway: self.clone(),
        }
    }
}

impl<S> Service<Request> for GatewayService<S>
where
    S: Service<Request, Response = Response, Error = Infallible> + Clone + Send + 'static,
    S::Future: Send,
{
    type Response = Response;
    type Error = Infallible;
    type Future = Pin<Box<dyn Future<Output = Result<Response, Infallible>> + Send>>;

    fn poll_ready(&mut self, cx: &mut Context<'_>) -> Poll<Result<(), Infallible>> {
        self.inner.poll_ready(cx)
    }

    fn call(&mut self, request: Request) -> Self::Future {
        let clone = self.inner.clone();
        // `poll_ready` made the present service ready, so this call uses it. The clone is for the next call.
        let inner = std::mem::replace(&mut self.inner, clone);
        let gateway = self.gateway.clone();
        Box::pin(async move {
            let limit = request_limit(request.uri().path());
            match gateway.pass(request, inner).await {
                Ok(response) => match limit.filter(|_| has_code(&response, Code::OutOfRange)) {
                    Some(limit) => Ok(too_large(limit).into_http()),
                    None => Ok(response),
                },
                Err(status) => Ok(status.into_http()),
            }
        })
    }
}

impl Gateway {
    async fn pass<S>(&self, mut request: Request, mut inner: S) -> Result<Response, Status>
    where
        S: Service<Request, Response = Response, Error = Infallible> + Clone + Send + 'static,
        S::Future: Send,
    {
        let _timer = Timer::start(&CALLS);
        let path = request.uri().path().to_owned();
        let caller = match self.listener {
            ListenerKind::Socket => Caller::Operator,
            ListenerKind::Port => (request.extensions().get::<Remote>()).map_or(Caller::Anyone, |r| r.caller),
        };
        let standing = self.manager.standing(caller, &path)?;
        if !authz::allows(&path, standing) {
            return Err(refusal(&path, standing));
        }
        request.extensions_mut().insert(caller);
        if needs_leader(&path) {
            self.add_operator(&mut request, standing);
        }
        if self.listener == ListenerKind::Socket {
            if let Some(node) = node_in_metadata(&request)?.filter(|node| *node != self.manager.node_id()) {
                return self.pass_to_host(request, node).await;
            }
            if needs_leader(&path) {
                return self.pass_to_leader(request, inner).await;
            }
        }
        let Ok(response) = inner.call(request).await;
        Ok(response)
    }

    /// Adds the name of the calling user to the metadata of a request. The history of changes shows this name.
    fn add_operator(&self, request: &mut Request, standing: Standing) {
        if self.listener == ListenerKind::Port && standing == Standing::Manager {
            return;
        }
        request.headers_mut().remove(OPERATOR);
        if self.listener == ListenerKind::Port {
            return;
        }
        let by = match user(request.extensions()) {
            Some(User::Local(id)) => format!("{}@{}", user_name(id), self.manager.shared.config.hostname),
            Some(User::Remote { name, address }) => format!("{name}@{address}"),
            None => return,
        };
        // Headers have no other characters.
        let by = by.replace(|c: char| !c.is_ascii_graphic(), "?");
        if let Ok(by) = http::HeaderValue::from_str(&by) {
            request.headers_mut().insert(OPERATOR, by);
        }
    }

    /// Forwards a call to another host, with streams in both directions.
    async fn pass_to_host(&self, mut request: Request, node: NodeId) -> Result<Response, Status> {
        let state = self.manager.known_state().ok_or_else(|| self.manager.refusal())?;
        let known = state
            .node(node)
            .ok_or_else(|| Status::not_found(format!("node {node} is not part of this cluster")))?;
        request.headers_mut().remove(NODE);
        let hostname = &known.description.hostname;
        let connections = &self.manager.shared.connections;
        let (mut channel, cut) =
            connections.separate(node, &connections.address(node, &known.description.address));
        let away = |e: &dyn std::fmt::Display| {
            Status::unavailable(format!(
                "node {hostname} ({}) cannot be reached: {e}",
                known.description.address
            ))
        };
        let ready = std::future::poll_fn(|cx| Service::<Request>::poll_ready(&mut channel, cx));
        tokio::time::timeout(CONNECT_LIMIT, ready)
            .await
            .map_err(|_| away(&"no answer in time"))?
            .map_err(|e| away(&e))?;
        let response = channel.call(request).await.map_err(|e| away(&innermost(&e)))?;
        // The connection is closed together with the answer. So the other host notices when the caller has gone, and
        // ends what the call started.
        Ok(response.map(|body| {
            Body::new(body.map_frame(move |frame| {
                let _held = &cut;
                frame
            }))
        }))
    }

    /// Forwards a call to the leader. If the leader changes before it has answered, forwards the call to the new
    /// leader.
    async fn pass_to_leader<S>(&self, request: Request, inner: S) -> Result<Response, Status>
    where
        S: Service<Request, Response = Response, Error = Infallible> + Clone + Send + 'static,
        S::Future: Send,
    {
        let (mut parts, body) = request.into_parts();
        let body = Limited::new(body, REQUEST_MAX + 1024).collect().await;
        let body = body.map_err(|_| too_large(REQUEST_MAX))?;
        let body = body.to_bytes();
        let id = identify(parts.headers.get(REQUEST), parts.uri.path(), &body)?;
        parts.headers.insert(REQUEST, id);
        let began = Instant::now();
        loop {
            let cluster = self.manager.require_cluster()?;
            let log = &cluster.log;
            let role = *log.role().borrow();
            let answer = if role.leader {
                let mut inner = inner.clone();
                let ready = std::future::poll_fn(|cx| inner.poll_ready(cx)).await;
                let Ok(()) = ready;
                let Ok(response) = inner.call(rebuild(&parts, &body)).await;
                Some(response)
            } else if let Some((node, address)) = log.leader() {
                let channel = self.manager.shared.connections.shared(node, &address);
                let mut role_now = log.role();
                // If the connection breaks or another manager becomes the leader, it is unknown whether the request was
                // carried out. The next attempt finds that out, because it has the same request id.
                tokio::select! {
                    answer = complete_answer(channel, rebuild(&parts, &body)) => answer.ok(),
                    _ = role_now.wait_for(|now| now.leader || now.leader_id != role.leader_id) => None,
                }
            } else {
                None
            };
            if let Some(answer) = answer.filter(|a| !may_be_tried_again(a)) {
                return Ok(answer);
            }
            // The role has already changed, so the next attempt starts at once.
            if *log.role().borrow() != role && began.elapsed() < WRITE_LIMIT {
                continue;
            }
            if let Err(error) = log.wait_before_retry(began, WRITE_LIMIT).await {
                return Err(Status::unavailable(error.to_string()));
            }
        }
    }
}

/// Time limit for opening a connection to another host.
const CONNECT_LIMIT: Duration = Duration::from_secs(6);

/// Whether only the leader can answer a call of the gRPC method `path`. Every manager can answer calls that only read.
fn needs_leader(path: &str) -> bool {
    const HERE: [&str; 13] = [
        "GetInfo",
        "InitCluster",
        "JoinCluster",
        "LeaveCluster",
        "Unlock",
        "RestoreCluster",
        "List",
        "Get",
        "Watch",
        "ServiceWhy",
        "ListClusterVolumes",
        "ServiceHistory",
        "Backup",
    ];
    path.strip_prefix("/rswarm.control.Control/")
        .is_some_and(|method| !HERE.contains(&method))
}

/// Returns the user who makes a call. The Docker Engine API names its client; other calls come from a command on this host.
fn user(call: &http::Extensions) -> Option<User> {
    let of_socket = || Some(User::Local(call.get::<UdsConnectInfo>()?.peer_cred?.uid()));
    call.get::<User>().cloned().or_else(of_socket)
}

/// Returns the name of a user of this host from `/etc/passwd`, or the user ID if the file does not contain the user.
fn user_name(uid: u32) -> String {
    let users = std::fs::read_to_string("/etc/passwd").unwrap_or_default();
    let named = users.lines().find_map(|line| {
        let mut fields = line.split(':');
        let name = fields.next()?;
        (fields.nth(1)?.parse() == Ok(uid)).then(|| name.to_owned())
    });
    named.unwrap_or_else(|| uid.to_string())
}

/// Returns the node that must answer a call, if the metadata of the call contains its ID.
fn node_in_metadata(request: &Request) -> Result<Option<NodeId>, Status> {
    let Some(value) = request.headers().get(NODE) else {
        return Ok(None);
    };
    let node = value.to_str().ok().and_then(|text| text.parse().ok());
    node.map(Some).ok_or_else(|| {
        Status::invalid_argument("the metadata of the call contains a node ID that is not valid")
    })
}

fn refusal(path: &str, standing: Standing) -> Status {
    let who = match standing {
        Standing::Anyone => return Status::unauthenticated("this call needs the certificate of a node"),
        Standing::Worker => "a worker",
        Standing::Manager => "a manager",
        Standing::Operator => "an operator",
    };
    Status::permission_denied(format!("{path} may not be called by {who}"))
}

/// Returns the value that identifies a request: its ID, and a digest of its content. If the client sent no ID, the ID
/// is new.
fn identify(
    given: Option<&http::HeaderValue>,
    path: &str,
    body: &Bytes,
) -> Result<http::HeaderValue, Status> {
    use model::ids::IdSource;
    let id = match given {
        None => RandomIds.next_id(),
        Some(text) => (text.to_str().ok())
            .and_then(|text| u128::from_str_radix(text, 16).ok())
            .filter(|id| *id != 0)
            .ok_or_else(|| {
                Status::invalid_argument("the ID of a request must have 1 to 32 hexadecimal digits")
            })?,
    };
    let mut context = ring::digest::Context::new(&ring::digest::SHA256);
    context.update(path.as_bytes());
    context.update(body);
    let digest = context.finish();
    let digest = digest
        .as_ref()
        .iter()
        .take(8)
        .fold(0u64, |all, byte| (all << 8) | u64::from(*byte));
    http::HeaderValue::from_str(&format!("{id:032x}-{digest:016x}"))
        .map_err(|e| Status::internal(e.to_string()))
}

fn rebuild(parts: &http::request::Parts, body: &Bytes) -> Request {
    let mut request = http::Request::new(Body::new(Full::new(body.clone())));
    *request.method_mut() = parts.method.clone();
    *request.uri_mut() = parts.uri.clone();
    *request.version_mut() = parts.version;
    *request.headers_mut() = parts.headers.clone();
    *request.extensions_mut() = parts.extensions.clone();
    request
}

/// Makes a call and waits for the complete answer. An incomplete answer is an error.
async fn complete_answer(mut channel: tonic::transport::Channel, request: Request) -> Result<Response, ()> {
    let ready = std::future::poll_fn(|cx| Service::<Request>::poll_ready(&mut channel, cx));
    tokio::time::timeout(CONNECT_LIMIT, ready)
        .await
        .map_err(drop)?
        .map_err(drop)?;
    let call = async {
        let (parts, body) = channel.call(request).await.map_err(drop)?.into_parts();
        let body: Collected<Bytes> = Limited::new(body, ANSWER_MAX).collect().await.map_err(drop)?;
        Ok(http::Response::from_parts(parts, sendable(body)))
    };
    tokio::time::timeout(WRITE_LIMIT, call).await.map_err(drop)?
}

/// Converts a completely received answer to a body that can be sent to the client. The trailers stay in the body,
/// because they contain the gRPC status.
fn sendable(body: Collected<Bytes>) -> Body {
    let trailers = body.trailers().cloned().map(Ok);
    Body::new(Full::new(body.to_bytes()).with_trailers(std::future::ready(trailers)))
}

fn may_be_tried_again(response: &Response) -> bool {
    has_code(response, Code::Unavailable) && response.headers().contains_key(RETRY)
}

/// Whether a call failed with this code before its answer began.
fn has_code(response: &Response, code: Code) -> bool {
    let status = response.headers().get("grpc-status");
    status.is_some_and(|status| Code::from_bytes(status.as_bytes()) == code)
}

/// The maximum size of an operator's request for the gRPC method `path`, in bytes. These methods fail with OUT_OF_RANGE before their answer
/// only if the decoder has refused the request.
fn request_limit(path: &str) -> Option<usize> {
    let limits = [
        ("/rswarm.control.", REQUEST_MAX),
        ("/rswarm.host.", HOST_REQUEST_MAX),
    ];
    let found = limits.into_iter().find(|(package, _)| path.starts_with(package));
    found.map(|(_, limit)| limit)
}

fn too_large(limit: usize) -> Status {
    Status::out_of_range(format!(
        "the request has more than {limit} bytes, which is the maximum: use fewer or shorter labels, variables, secrets and configs"
    ))
}

fn innermost(error: &(dyn std::error::Error + 'static)) -> String {
    let mut inner = error;
    while let Some(source) = inner.source() {
        inner = source;
    }
    inner.to_string()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn writes_need_the_leader_and_reads_do_not() {
        for (path, wanted) in [
            ("/rswarm.control.Control/Create", true),
            ("/rswarm.control.Control/DeployStack", true),
            ("/rswarm.control.Control/JoinToken", true),
            ("/rswarm.control.Control/List", false),
            ("/rswarm.control.Control/Watch", false),
            ("/rswarm.control.Control/InitCluster", false),
            ("/rswarm.host.Host/Exec", false),
        ] {
            assert_eq!(needs_leader(path), wanted, "{path}");
        }
    }
}
