//! The gateway that every gRPC call passes first: it checks the permissions of the caller, and forwards the call if
//! another host must answer it.

mod forward;
mod host_calls;
mod host_replies;
mod identity;
mod messages;
mod permission;
mod token_watch;
mod tokens;
mod visitor_limit;

use std::convert::Infallible;
use std::future::Future;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};

use model::access::{Rights, Role};
use proto::authz::{Rpc, Standing, User};
use proto::channel::HOST_REQUEST_MAX;
use proto::roles::{AnsweredBy, Audited};
use token_watch::Bearer;
use tonic::body::Body;
use tonic::{Code, Status};
use tower::{Layer, Service};

use super::REQUEST_MAX;
use super::writes::{REQUEST, RequestOrigin};
use crate::node::Manager;
use crate::raft::EPOCH;
use crate::timings::{CALLS, Timer};

use token_watch::TokenWatch;
use visitor_limit::VisitorLimit;

/// Maximum size of an answer that the gateway keeps in memory, in bytes. A list of 20,000 tasks has about 30 MB.
const ANSWER_MAX: usize = 256 << 20;
/// The call by which a manager asks for the status of another manager.
const RAFT_STATUS: &str = "/rswarm.raft.Raft/Status";

type Request = http::Request<Body>;
type Response = http::Response<Body>;

/// The gRPC services of this node.
trait Handlers:
    Service<Request, Response = Response, Error = Infallible, Future: Send> + Clone + Send + 'static
{
}

impl<S> Handlers for S where
    S: Service<Request, Response = Response, Error = Infallible, Future: Send> + Clone + Send + 'static
{
}

/// Listener through which a call arrived.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ListenerKind {
    /// A socket whose users are administrators.
    Socket,
    /// A socket whose users are viewers.
    ReadSocket,
    /// The TCP port, for other nodes.
    Port,
    /// The port for users. Each call carries a [`User::Visitor`].
    Api,
}

/// Wraps gRPC services in a [`GatewayService`].
#[derive(Clone)]
pub struct Gateway {
    manager: Manager,
    listener: ListenerKind,
    tokens: Arc<TokenWatch>,
    visitors: Arc<VisitorLimit>,
}

/// gRPC service whose calls pass the gateway first.
#[derive(Clone)]
pub struct GatewayService<S> {
    inner: S,
    gateway: Gateway,
}

impl Manager {
    /// Creates the gateway for one listener of this node. Its clones share the limits for visitors.
    pub fn gateway(&self, listener: ListenerKind) -> Gateway {
        Gateway {
            manager: self.clone(),
            listener,
            tokens: Arc::default(),
            visitors: Arc::default(),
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
    /// Each call allocates and copies this future, which is as large as its largest branch. So the large branches are boxed.
    async fn pass(&self, mut request: Request, inner: impl Handlers) -> Result<Response, Status> {
        let _timer = Timer::start(&CALLS);
        let caller = self.caller(&request);
        request.extensions_mut().insert(caller);
        if self.listener == ListenerKind::Port {
            let is_node = matches!(caller, proto::authz::Caller::Node(_));
            if !is_node || request.uri().path() != RAFT_STATUS {
                return self.pass_node(caller, request, inner).await;
            }
            // A refusal has the epoch too: the managers of an earlier epoch are workers here, or were removed.
            let answer = self.pass_node(caller, request, inner).await;
            let mut response: Response = answer.unwrap_or_else(Status::into_http);
            if let Some(epoch) = self.manager.cluster().and_then(|c| c.log.epoch()) {
                response.headers_mut().insert(EPOCH, epoch.into());
            }
            return Ok(response);
        }
        identity::drop_claimed_user(&mut request);
        match request.extensions().get() {
            Some(&User::Visitor { token, address }) => {
                return Box::pin(self.pass_visitor((token.map(Bearer::Secret), address), request, inner))
                    .await;
            }
            Some(&User::Author { token, address }) => {
                return Box::pin(self.pass_visitor((Some(Bearer::Author(token)), address), request, inner))
                    .await;
            }
            Some(User::Local(_) | User::Remote { .. }) | None => {}
        }
        let standing = self.standing(caller, request.uri().path())?;
        let rpc = permission::check(request.uri().path(), standing)?;
        let is_admin = standing == Standing::Operator(Role::Admin);
        let rights = Rights::everywhere(if is_admin { Role::Admin } else { Role::Read });
        let origin = RequestOrigin::new(self.socket_user(&request), rights, rpc);
        let response = self.pass_user(rpc, origin, request, inner).await?;
        if is_admin {
            return Ok(response);
        }
        // This node hides the secrets in the replies of other nodes too, because they may run a release without viewers.
        let hide = (rpc.hide_secrets)
            .ok_or_else(|| Status::internal(format!("the reply of {} is not classified", rpc.path)))?;
        Ok(response.map(|body| messages::rewritten(body, Box::new(move |message| hide(message).map(Some)))))
    }

    /// Answers the call of another node. A call is forwarded only once.
    async fn pass_node(
        &self,
        caller: proto::authz::Caller,
        mut request: Request,
        mut inner: impl Handlers,
    ) -> Result<Response, Status> {
        let standing = self.standing(caller, request.uri().path())?;
        let rpc = permission::check(request.uri().path(), standing)?;
        if standing == Standing::Manager && rpc.least_role().is_some() {
            let origin = self.forwarded_user(rpc, request.headers()).await?;
            request.extensions_mut().insert(origin);
        } else {
            identity::drop_claimed_user(&mut request);
        }
        let Ok(response) = inner.call(request).await;
        Ok(response)
    }

    /// Answers the call of a user who has the role for it in some stack.
    async fn pass_user(
        &self,
        rpc: &'static Rpc,
        origin: RequestOrigin,
        mut request: Request,
        inner: impl Handlers,
    ) -> Result<Response, Status> {
        if rpc.answered_by != AnsweredBy::Leader {
            request.headers_mut().remove(REQUEST);
        }
        if rpc.answered_by == AnsweredBy::NamedHost {
            request.extensions_mut().insert(origin.clone());
            return Box::pin(self.pass_host_call(rpc, &origin, request, inner)).await;
        }
        if rpc.audited == Audited::Always {
            self.manager
                .audit_start(&origin.actor, rpc.path, Vec::new())
                .await?;
        }
        request.extensions_mut().insert(origin);
        self.forward(rpc, request, inner).await
    }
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
