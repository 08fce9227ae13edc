//! Endpoints about tasks.

use std::collections::{BTreeMap, BTreeSet};

use axum::{Extension, Json};
use model::ServiceId;
use model::object::Object;
use proto::types::Kind;
use serde_json::Value;

use crate::daemon::Daemon;
use crate::error::ApiError;
use crate::http::request::{Params, Path};
use client::docker;

/// `GET /tasks`.
pub(crate) async fn list(
    Extension(daemon): Extension<Daemon>,
    params: Params,
) -> Result<Json<Value>, ApiError> {
    let mut filters = params.filters()?;
    // While the docker command waits for a service, it asks only for tasks with the newest spec.
    let only_current = filters
        .iter()
        .any(|f| f.key == "_up-to-date" && f.value != "false");
    // All tasks are containers.
    filters
        .retain(|f| f.key != "_up-to-date" && (f.key.as_str(), f.value.as_str()) != ("runtime", "container"));
    let (networks, objects) = tokio::try_join!(daemon.networks(&[]), daemon.list_wire(Kind::Task, filters))?;
    let mut tasks = Vec::new();
    for object in objects {
        if let Object::Task(task) = object.try_into()? {
            tasks.push(task);
        }
    }
    if only_current {
        let ids: BTreeSet<ServiceId> = tasks.iter().map(|task| task.service).collect();
        let mut services = BTreeMap::new();
        for id in ids {
            // A missing service was removed, and its tasks are still stopping.
            services.insert(id, daemon.service(&id.to_string()).await.ok());
        }
        tasks.retain(|task| {
            let service = services.get(&task.service).and_then(Option::as_ref);
            service.is_some_and(|service| service.is_current(task))
        });
    }
    let shown: Vec<Value> = tasks.iter().map(|task| docker::task(task, &networks)).collect();
    Ok(Json(shown.into()))
}

/// `GET /tasks/{id}`.
pub(crate) async fn inspect(
    Extension(daemon): Extension<Daemon>,
    Path(id): Path,
) -> Result<Json<Value>, ApiError> {
    let (networks, task) = tokio::try_join!(daemon.networks(&[]), daemon.get_wire(Kind::Task, &id))?;
    match task.try_into()? {
        Object::Task(task) => Ok(Json(docker::task(&task, &networks))),
        _ => Err(ApiError::new(
            axum::http::StatusCode::NOT_FOUND,
            format!("task {id} not found"),
        )),
    }
}
