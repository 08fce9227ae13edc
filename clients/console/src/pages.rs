//! The pages that show the cluster. Each reads from the daemon, and leaves the HTML to `view`.

mod belongings;
mod capacity;
mod crashes;
mod drain;
mod lists;
mod objects;
mod overview;
mod reads;
mod resources;
mod service;
mod volume;

use std::convert::Infallible;

use axum::Router;
use axum::extract::FromRequestParts;
use axum::http::request::Parts;
use axum::routing::get;

pub(crate) use reads::{followed, optional, services, stack_of_task, task};
pub(crate) use volume::find_volume;

use crate::view::paging::PageQuery;

/// Returns the routes of these pages. None of them changes anything.
pub(crate) fn routes() -> Router {
    Router::new()
        .route("/", get(overview::page))
        .route("/stacks", get(lists::stacks))
        .route("/stacks/{name}", get(objects::stack))
        .route("/stacks/{name}/revisions/{number}", get(objects::stack_revision))
        .route("/services", get(lists::services))
        .route("/services/{name}", get(service::overview))
        .route("/services/{name}/tasks", get(service::tasks))
        .route("/services/{name}/history", get(service::history))
        .route("/services/{name}/spec", get(service::spec))
        .route("/tasks", get(lists::tasks))
        .route("/tasks/{id}", get(objects::task))
        .route("/nodes", get(lists::nodes))
        .route("/nodes/{id}", get(objects::node))
        .route("/capacity", get(capacity::page))
        .route("/routes", get(lists::routes))
        .route("/volumes", get(lists::volumes))
        .route("/volumes/{name}", get(volume::overview))
        .route("/volumes/{name}/history", get(volume::history))
        .route("/stacks/{name}/source", get(belongings::source))
        .merge(resources::routes())
}

impl<S: Sync> FromRequestParts<S> for PageQuery {
    type Rejection = Infallible;

    async fn from_request_parts(request: &mut Parts, _: &S) -> Result<Self, Infallible> {
        Ok(Self::parse(request.uri.query().unwrap_or_default()))
    }
}
