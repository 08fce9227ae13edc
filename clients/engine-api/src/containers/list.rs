//! `GET /containers/json`, the list behind `docker ps`.

use axum::Extension;
use axum::response::Response;
use futures::StreamExt;
use model::NodeId;
use model::object::Task;
use proto::host::{Container, DiskUseRequest, ListContainersRequest, ListImagesRequest};

use crate::access::Entrance;
use crate::daemon::Daemon;
use crate::error::ApiError;
use crate::http::body::json_text;
use crate::http::request::{Params, Version};
use crate::other_hosts;
use client::container_json::{Sizes, summary};
use client::spec::to_text;
use client::time;

/// The filters that the tasks of the managers can answer. Others would hide the containers of a silent node.
const TASK_FILTERS: [&str; 5] = ["id", "name", "label", "status", "is-task"];

/// The container of a task on a silent node, as the managers last knew it; absent: the task has none.
fn last_known(task: &Task, node: NodeId) -> Option<Container> {
    let (reported, spec) = (task.status.container.as_ref()?, &task.spec.container);
    let own = [
        ("task.id", task.id.to_string()),
        ("task.name", task.container_name()),
        ("service.id", task.service.to_string()),
        ("service.name", task.service_name.clone()),
        ("node.id", node.to_string()),
    ];
    let own = own.map(|(key, value)| (format!("com.docker.swarm.{key}"), value));
    let state = if task.status.state.is_terminal() {
        "exited"
    } else {
        "running"
    };
    let mut labels = spec.labels.clone().into_iter().chain(own).collect();
    let of_project = model::compose_names::ProjectContainer::of_view(task).filter(|_| task.is_live());
    if let Some(own) = of_project {
        own.add_labels(task.slot, &mut labels);
    }
    Some(Container {
        compose_name: of_project.and_then(|own| own.name(task.slot)).unwrap_or_default(),
        has_given_name: of_project.is_some_and(|own| own.given_name.is_some()),
        id: task.id.container_id(),
        name: task.container_name(),
        image: spec.image.clone(),
        command: spec.command.iter().chain(&spec.args).cloned().collect(),
        created_at_ms: task.meta.created_at.0,
        started_at_ms: task.running_at.unwrap_or(task.status.at).0,
        finished_at_ms: task.ended_at.unwrap_or(task.status.at).0,
        state: state.into(),
        exit_code: reported.exit_code,
        health: "node does not answer".into(),
        task: task.id.to_string(),
        labels,
        ..Container::default()
    })
}

/// Measures the files of all containers, if the request asks for sizes. This takes long on a host with many files.
pub(super) async fn sizes(daemon: &Daemon, params: &Params) -> Result<Option<Sizes>, ApiError> {
    if !params.is_set("size") {
        return Ok(None);
    }
    let mut host = daemon.host();
    let images = host
        .list_images(ListImagesRequest::default())
        .await?
        .into_inner()
        .images;
    Ok(Some(Sizes {
        containers: host
            .disk_use(DiskUseRequest {})
            .await?
            .into_inner()
            .container_bytes,
        images: images
            .into_iter()
            .map(|image| (image.id, image.size_bytes))
            .collect(),
    }))
}

/// The maximum number of containers in the list. Python's client sends -1 for no limit.
fn limit(params: &Params) -> Result<Option<usize>, ApiError> {
    let text = params.text("limit");
    if text.is_empty() {
        return Ok(None);
    }
    let limit: i64 = text.parse().map_err(|_| {
        ApiError::bad_request(format!(
            "invalid value '{text:.80}' of limit: write a number of containers"
        ))
    })?;
    Ok(usize::try_from(limit).ok().filter(|limit| *limit > 0))
}

/// `GET /containers/json`.
pub(super) async fn list(
    Extension(daemon): Extension<Daemon>,
    Extension(entrance): Extension<Entrance>,
    Extension(version): Extension<Version>,
    params: Params,
) -> Result<Response, ApiError> {
    let limit = limit(&params)?;
    let request = ListContainersRequest {
        all: params.is_set("all") || limit.is_some(),
        filters: params.filters()?,
    };
    let mut containers = daemon
        .host()
        .list_containers(request.clone())
        .await?
        .into_inner()
        .containers;
    if entrance.is_confined(&daemon).await? {
        let mut answers = other_hosts::ask(&daemon, true, |there| {
            let request = request.clone();
            Box::pin(async move { there.host().list_containers(request).await })
        })
        .await?;
        while let Some((node, answer)) = answers.next().await {
            match answer {
                Ok(reply) => containers.extend(reply.into_inner().containers),
                Err(_)
                    if request
                        .filters
                        .iter()
                        .all(|f| TASK_FILTERS.contains(&f.key.as_str())) =>
                {
                    let tasks = daemon.tasks(&[format!("node={}", node.id)]).await?;
                    let mut known = Vec::from_iter(tasks.iter().filter_map(|task| last_known(task, node.id)));
                    select::containers::keep(&mut known, request.all, &request.filters, &|_| None)
                        .map_err(tonic::Status::from)?;
                    containers.extend(known);
                }
                Err(status) => return Err(other_hosts::unanswered(&node, &status).into()),
            }
        }
    }
    containers.sort_by_key(|c| std::cmp::Reverse(c.created_at_ms));
    containers.truncate(limit.unwrap_or(usize::MAX));
    let sizes = sizes(&daemon, &params).await?;
    let now = time::now();
    let shown = containers
        .iter()
        .map(|c| summary(c, sizes.as_ref(), now, version));
    Ok(json_text(to_text(&shown.collect::<Vec<_>>())))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_silent_node_shows_the_containers_that_it_has_reported() {
        let mut task = Task::default();
        assert!(last_known(&task, NodeId(1)).is_none());
        task.status.container = Some(model::object::ContainerStatus::default());
        let shown = last_known(&task, NodeId(1)).unwrap();
        assert_eq!(
            (&*shown.state, &*shown.health),
            ("running", "node does not answer")
        );
    }
}
