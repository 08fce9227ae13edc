//! The gateway that every gRPC call passes first: it checks the permissions of the caller, and forwards the call if
//! another host must answer it.

mod forward;
mod identity;
mod permission;

use std::convert::Infallible;
use std::future::Future;
use std::pin::Pin;
use std::task::{Context, Poll};

use proto::authz::{Standing, UserRole};
use proto::channel::HOST_REQUEST_MAX;
use tonic::body::Body;
use tonic::{Code, Status};
use tower::{Layer, Service};

use super::REQUEST_MAX;
use crate::node::Manager;
use crate::timings::{CALLS, Timer};

/// Maximum size of an answer that the gateway keeps in memory, in bytes. A list of 20,000 tasks has about 30 MB.
const ANSWER_MAX: usize = 256 << 20;
/// Key of the gRPC metadata with the user who makes a call, as `user@host`. The gateway sets this value for the calls
/// that it forwards, and accepts it only from managers.
pub(crate) const OPERATOR: &str = "rswarm-operator";
/// Key of the gRPC metadata with the ID of a request. All repetitions of a request have the same ID.
pub const REQUEST: &str = "rswarm-request";

type Request = http::Request<Body>;
type Response = http::Response<Body>;

/// Listener through which a call arrived.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ListenerKind {
    /// A socket whose users are administrators.
    Socket,
    /// A socket whose users are viewers.
    ReadSocket,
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
        let caller = self.caller(&request);
        let standing = self.standing(caller, request.uri().path())?;
        let rpc = permission::check(request.uri().path(), standing)?;
        request.extensions_mut().insert(caller);
        identity::drop_claimed_user(&mut request, standing);
        let Standing::Operator(role) = standing else {
            // A call is forwarded only once.
            let Ok(response) = inner.call(request).await;
            return Ok(response);
        };
        let response = self.forward(rpc, request, inner).await?;
        match (role, rpc.hide_secrets) {
            (UserRole::Admin, _) => Ok(response),
            (UserRole::Viewer, Some(hide)) => {
                Ok(response.map(|body| permission::without_secrets(body, hide)))
            }
            (UserRole::Viewer, None) => Err(Status::internal(format!(
                "the reply of {} is not classified",
                rpc.path
            ))),
        }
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
