//! Endpoints about the containers of this host.

use axum::Router;
use axum::routing::{delete, get, post};

pub(crate) mod archive;
pub(crate) mod attach;
mod change;
mod create;
pub(crate) mod exec;
mod find;
mod inspect;
mod list;
pub(crate) mod logs;
mod remove;
pub(crate) mod stats;
pub(crate) mod top;
mod update;
pub(crate) mod wait;

pub(crate) use find::{find, service_of};

/// The endpoints of this module.
pub(crate) fn routes() -> Router {
    Router::new()
        .route("/containers/json", get(list::list))
        .route("/containers/create", post(create::create))
        .route("/containers/{id}", delete(remove::remove))
        .route("/containers/{id}/json", get(inspect::inspect))
        .route("/containers/{id}/start", post(change::start))
        .route("/containers/{id}/stop", post(change::stop))
        .route("/containers/{id}/restart", post(change::restart))
        .route("/containers/{id}/kill", post(change::kill))
        .route("/containers/{id}/pause", post(change::pause))
        .route("/containers/{id}/unpause", post(change::unpause))
        .route("/containers/{id}/rename", post(change::rename))
        .route("/containers/{id}/update", post(update::update))
}
