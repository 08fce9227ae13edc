//! `POST /containers/prune`.

use axum::{Extension, Json};
use proto::host::{Container, RemoveContainerRequest};
use serde_json::{Value, json};
use tonic::Code;

use super::find;
use super::list::sizes;
use crate::daemon::Daemon;
use crate::error::ApiError;
use crate::http::request::Params;
use crate::http::uninterrupted::uninterrupted;
use crate::prune_filters::PruneFilters;
use client::container_json::is_running;
use client::time;

/// Whether a prune removes a container. The cluster removes the containers of its tasks itself: one that is only created is about to
/// start.
fn is_unused(container: &Container, filters: &PruneFilters) -> bool {
    !is_running(container)
        && container.state != "removing"
        && container.task.is_empty()
        && filters.matches(&container.labels, container.created_at_ms)
}

/// `POST /containers/prune`: removes the containers that are not running.
pub(super) async fn prune(
    Extension(daemon): Extension<Daemon>,
    params: Params,
) -> Result<Json<Value>, ApiError> {
    let filters = PruneFilters::read(params.filters()?, &["until", "label", "label!"], time::now())?;
    uninterrupted(async move {
        let sizes = sizes(&daemon).await?.containers;
        let (mut removed, mut bytes) = (Vec::new(), 0_u64);
        for container in find::all(&daemon)
            .await?
            .iter()
            .filter(|c| is_unused(c, &filters))
        {
            let request = RemoveContainerRequest {
                container: container.id.clone(),
                force: false,
                volumes: false,
            };
            match daemon.host().remove_container(request).await {
                Ok(_) => {
                    bytes = bytes.saturating_add(sizes.get(&container.id).copied().unwrap_or(0));
                    removed.push(container.id.clone());
                }
                // Someone removed or started it in the meantime.
                Err(status) if [Code::NotFound, Code::FailedPrecondition].contains(&status.code()) => {}
                Err(status) => return Err(status.into()),
            }
        }
        Ok(Json(
            json!({"ContainersDeleted": removed, "SpaceReclaimed": bytes}),
        ))
    })
    .await
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn running_containers_and_those_of_tasks_stay() {
        for (state, task, expected) in [
            ("exited", "", true),
            ("created", "", true),
            ("dead", "", true),
            ("running", "", false),
            ("paused", "", false),
            ("restarting", "", false),
            ("removing", "", false),
            ("exited", "t1", false),
        ] {
            let container = Container {
                state: state.into(),
                task: task.into(),
                ..Container::default()
            };
            assert_eq!(
                is_unused(&container, &PruneFilters::default()),
                expected,
                "{state} {task}"
            );
        }
    }
}
