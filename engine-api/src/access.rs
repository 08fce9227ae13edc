//! The refusals that a viewer gets. The gateway of the daemon checks each call and hides the secrets; this module only refuses
//! early where an endpoint works or answers before its first call.

use axum::extract::Request;
use axum::http::{Method, StatusCode};
use axum::middleware::{Next, from_fn};
use axum::response::{IntoResponse, Response};
use axum::routing::MethodRouter;
use axum::{Extension, Router};
use proto::authz::UserRole;
use proto::roles::Permission;
use tower::ServiceExt;

use crate::error::ApiError;

/// Lets the endpoints answer a request, if the role of the client permits that.
pub(crate) async fn answer_as(role: UserRole, endpoints: Router, mut request: Request) -> Response {
    request.extensions_mut().insert(role);
    let (method, uri) = (request.method().clone(), request.uri().clone());
    let is_admin = role == UserRole::Admin;
    // Builds and imports fetch repositories and write files before they call the daemon.
    if is_admin || matches!(method, Method::GET | Method::HEAD) {
        let Ok(response) = endpoints.oneshot(request).await;
        if is_admin || response.status() != StatusCode::FORBIDDEN {
            return response;
        }
    }
    let message = format!(
        "this socket only reads, and not what may be secret: {method} {:.200} needs the full socket of rswarm",
        uri.path()
    );
    ApiError::new(StatusCode::FORBIDDEN, message).into_response()
}

/// Names the permission of an endpoint that sends its status before the gateway can refuse its calls.
pub(crate) fn needs(permission: Permission, endpoint: MethodRouter) -> MethodRouter {
    let check = move |Extension(role): Extension<UserRole>, request: Request, endpoint: Next| async move {
        if !role.has(permission) {
            return StatusCode::FORBIDDEN.into_response();
        }
        endpoint.run(request).await
    };
    endpoint.route_layer(from_fn(check))
}
