//! The routes of all endpoints whose answers are streams, and of those that belong to them.

use axum::Router;
use axum::routing::{get, post};

use crate::access::not_for_viewers;
use crate::cluster::service_logs;
use crate::containers::archive;
use crate::containers::attach;
use crate::containers::exec;
use crate::containers::logs;
use crate::containers::stats;
use crate::containers::top;
use crate::containers::wait;
use crate::system::events;

pub(crate) fn routes() -> Router {
    Router::new()
        .route("/containers/{id}/exec", post(exec::create))
        .route("/containers/{id}/attach", post(attach::attach))
        .route(
            "/containers/{id}/attach/ws",
            not_for_viewers(get(attach::websocket)),
        )
        .route("/containers/{id}/resize", post(exec::resize_container))
        .route("/containers/{id}/wait", post(wait::wait))
        .route("/containers/{id}/logs", get(logs::container))
        .route("/containers/{id}/stats", get(stats::stats))
        .route("/containers/{id}/top", get(top::top))
        .route("/containers/{id}/changes", get(archive::changes))
        .route("/containers/{id}/export", get(archive::export))
        .route(
            "/containers/{id}/archive",
            get(archive::get).head(archive::head).put(archive::put),
        )
        .route("/exec/{id}/start", post(exec::start))
        .route("/exec/{id}/resize", post(exec::resize))
        .route("/exec/{id}/json", get(exec::inspect))
        .route("/services/{id}/logs", not_for_viewers(get(service_logs::service)))
        .route("/tasks/{id}/logs", not_for_viewers(get(service_logs::task)))
        .route("/events", get(events::events))
}
