//! Endpoints about tasks.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use axum::{Extension, Json};
use model::ServiceId;
use model::object::{Network, Object, Task};
use model::spec::UnsentParts;
use proto::types::{self, Kind};
use serde_json::Value;

use crate::daemon::Daemon;
use crate::error::ApiError;
use crate::http::request::{Params, Path};
use client::docker_answer::{self, ServiceFacts};

/// The facts of one service, or of all, by their IDs. The tasks of a removed service are shown without them.
async fn service_facts(daemon: &Daemon, only: Option<&str>) -> BTreeMap<String, ServiceFacts> {
    let objects = match only {
        Some(service) => Vec::from_iter(daemon.get_wire(Kind::Service, service).await.ok()),
        None => daemon
            .list_wire(Kind::Service, Vec::new())
            .await
            .unwrap_or_default(),
    };
    let of_service = |object: types::Object| {
        let types::object::Object::Service(service) = object.object? else {
            return None;
        };
        let facts = ServiceFacts {
            unsent: UnsentParts(service.spec?.unsent),
            has_mesh_port: service.ports.iter().any(|port| !port.host_mode),
        };
        Some((service.id, facts))
    };
    objects.into_iter().filter_map(of_service).collect()
}

fn shown(task: &Task, networks: &[Arc<Network>], facts: &BTreeMap<String, ServiceFacts>) -> Value {
    let facts = facts.get(&task.service.to_string()).copied();
    docker_answer::task(task, networks, facts.unwrap_or_default())
}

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
    let mut named = Vec::from_iter(
        filters
            .iter()
            .filter(|f| f.key == "service")
            .map(|f| f.value.clone()),
    );
    let only = named.pop().filter(|_| named.is_empty());
    let objects = daemon.list_wire(Kind::Task, filters).await?;
    let daemon = daemon.after_read();
    let networks = daemon.networks(&[]).await?;
    let facts = service_facts(&daemon, only.as_deref()).await;
    // As in Docker, a wrong name is an error. The tasks of a removed service are listed while they stop.
    if objects.is_empty()
        && let Some(service) = &only
        && let Err(error) = daemon.get_wire(Kind::Service, service).await
        && error.status == axum::http::StatusCode::NOT_FOUND
    {
        return Err(error);
    }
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
    let all: Vec<Value> = tasks.iter().map(|task| shown(task, &networks, &facts)).collect();
    Ok(Json(all.into()))
}

/// `GET /tasks/{id}`.
pub(crate) async fn inspect(
    Extension(daemon): Extension<Daemon>,
    Path(id): Path,
) -> Result<Json<Value>, ApiError> {
    match daemon.get(Kind::Task, &id).await? {
        Object::Task(task) => {
            let daemon = daemon.after_read();
            let networks = daemon
                .networks_among(task.addresses.iter().map(|(id, _)| *id))
                .await?;
            let facts = service_facts(&daemon, Some(&task.service.to_string())).await;
            Ok(Json(shown(&task, &networks, &facts)))
        }
        _ => Err(ApiError::new(
            axum::http::StatusCode::NOT_FOUND,
            format!("task {id} not found"),
        )),
    }
}
