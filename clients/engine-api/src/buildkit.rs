//! The protocol of BuildKit, by which the docker command and Docker Compose build images.
//!
//! A client opens two connections that change to gRPC. On the first one (`POST /grpc`) it starts a build and follows its progress. On the
//! second one (`POST /session`) it is the server itself, and answers for its files, secrets, logins and SSH agents. Older clients start a
//! build with `POST /build` instead. In all cases, the daemon builds a Dockerfile as for [`crate::images`].

mod arrivals;
mod attributes;
mod build;
mod connection;
mod context;
mod control;
mod definition;
mod export;
mod files_output;
mod folder;
mod gateway;
mod jobs;
mod output;
mod progress;
mod request;
mod results;
mod session;
mod ssh_agent;
#[cfg(test)]
mod tests;

use std::sync::Arc;

use axum::http::HeaderMap;
use axum::response::Response;
use axum::routing::post;
use axum::{Extension, Router};
use bollard_buildkit_proto::moby::buildkit::v1::control_server::ControlServer;
use bollard_buildkit_proto::moby::buildkit::v1::frontend::llb_bridge_server::LlbBridgeServer;
use tonic::service::Routes;

use self::connection::Connection;
use self::control::Control;
use self::gateway::Gateway;
use self::jobs::Jobs;
use self::session::{SessionName, Sessions};
use crate::daemon::Daemon;
use crate::error::ApiError;

/// What the connections of all clients share.
#[derive(Default)]
struct Shared {
    sessions: Sessions,
    jobs: Jobs,
}

/// The routes of this module.
pub(crate) fn routes() -> Router {
    Router::new()
        .route("/grpc", post(grpc))
        .route("/session", post(session))
        .route("/build", post(request::build))
        .layer(Extension(Arc::new(Shared::default())))
}

/// `POST /grpc`: the client calls a BuildKit daemon.
async fn grpc(
    Extension(daemon): Extension<Daemon>,
    Extension(shared): Extension<Arc<Shared>>,
    connection: Connection,
) -> Response {
    let control = Control::new(daemon.clone(), shared.clone());
    let services = Routes::new(ControlServer::new(control))
        .add_service(LlbBridgeServer::new(Gateway::new(daemon, shared)));
    connection.answer(|connection| connection::serve(connection, services))
}

/// `POST /session`: the client waits for calls about its files, secrets and logins.
async fn session(
    Extension(shared): Extension<Arc<Shared>>,
    headers: HeaderMap,
    connection: Connection,
) -> Result<Response, ApiError> {
    let name = SessionName::read(&headers)?;
    Ok(connection.answer(|connection| async move { shared.sessions.hold(name, connection).await }))
}
