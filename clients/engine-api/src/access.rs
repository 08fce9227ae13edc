//! The refusals that viewers and users with tokens get. The gateway of the daemon checks each call and hides the secrets; this module
//! only refuses early where an endpoint works or answers before its first call.

use axum::extract::Request;
use axum::http::{Method, StatusCode};
use axum::middleware::{Next, from_fn};
use axum::response::{IntoResponse, Response};
use axum::routing::MethodRouter;
use axum::{Extension, Router};
use model::access::Role;
use proto::host::{Chunk, LogsRequest, PullImageRequest};
use tower::ServiceExt;

use crate::daemon::Daemon;
use crate::error::ApiError;
use crate::other_hosts;

/// The way on which clients reach the API.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Entrance {
    /// A socket or port whose clients are administrators.
    Full,
    /// A socket whose clients are viewers.
    ReadOnly,
    /// The port for users. Each client has the rights of its token.
    Tokens,
}

impl Entrance {
    /// Whether the client has a token, and is no administrator.
    pub(crate) async fn is_confined(self, daemon: &Daemon) -> Result<bool, ApiError> {
        Ok(self == Self::Tokens && !self.is_admin(daemon).await?)
    }

    /// Whether the client is an administrator.
    pub(crate) async fn is_admin(self, daemon: &Daemon) -> Result<bool, ApiError> {
        Ok(self == Self::Full || self == Self::Tokens && daemon.rights().await?.is_admin())
    }
}

/// Lets the endpoints answer a request, if the role of the client permits that.
pub(crate) async fn answer_as(entrance: Entrance, endpoints: Router, mut request: Request) -> Response {
    request.extensions_mut().insert(entrance);
    let (method, uri) = (request.method().clone(), request.uri().clone());
    if entrance == Entrance::Tokens
        && let Some(daemon) = request.extensions().get::<Daemon>().cloned()
    {
        if let Err(refusal) = check_token(&daemon, &method, uri.path()).await {
            return refusal.into_response();
        }
        match other_hosts::holder(&daemon, &method, uri.path()).await {
            Ok(there) => drop(request.extensions_mut().insert(there.unwrap_or(daemon))),
            Err(error) => return error.into_response(),
        }
    }
    let is_viewer = entrance == Entrance::ReadOnly;
    // Builds and imports fetch repositories and write files before they call the daemon.
    if !is_viewer || matches!(method, Method::GET | Method::HEAD) {
        let Ok(response) = endpoints.oneshot(request).await;
        if !is_viewer || response.status() != StatusCode::FORBIDDEN {
            return response;
        }
    }
    let message = format!(
        "this socket only reads, and not what may be secret: {method} {:.200} needs the full socket of rswarm",
        uri.path()
    );
    ApiError::new(StatusCode::FORBIDDEN, message).into_response()
}

/// Refuses all but administrators, unless the endpoint is known to do nothing before the daemon has permitted it.
async fn check_token(daemon: &Daemon, method: &Method, path: &str) -> Result<(), ApiError> {
    let parts: Vec<&str> = path.split('/').skip(1).collect();
    if matches!(parts[..], ["services" | "tasks", _, "logs"])
        && daemon.rights().await?.strongest() < Some(Role::Operate)
    {
        daemon.host().logs(LogsRequest::default()).await?;
    }
    let is_left_to_daemon = match parts[..] {
        ["containers", _, "attach" | "wait", ..] => false,
        [
            "swarm" | "nodes" | "services" | "secrets" | "configs" | "networks" | "volumes",
            ..,
        ] => true,
        ["containers" | "exec" | "auth", ..] => true,
        _ => matches!(*method, Method::GET | Method::HEAD),
    };
    if is_left_to_daemon || Entrance::Tokens.is_admin(daemon).await? {
        return Ok(());
    }
    // The daemon refuses these calls, and so its audit log shows the attempt.
    match parts[..] {
        ["build" | "grpc" | "session"] => {
            drop(daemon.host().build_image(tokio_stream::empty::<Chunk>()).await?)
        }
        ["images", "create"] => drop(daemon.host().pull_image(PullImageRequest::default()).await?),
        _ => {}
    }
    let message = format!("E_ROLE: {method} {path:.200} needs the role admin: ask an administrator");
    Err(ApiError::new(StatusCode::FORBIDDEN, message))
}

/// Keeps viewers from an endpoint that sends its status before the gateway can refuse its calls.
pub(crate) fn not_for_viewers(endpoint: MethodRouter) -> MethodRouter {
    let check = |Extension(entrance): Extension<Entrance>, request: Request, endpoint: Next| async move {
        if entrance == Entrance::ReadOnly {
            return StatusCode::FORBIDDEN.into_response();
        }
        endpoint.run(request).await
    };
    endpoint.route_layer(from_fn(check))
}
