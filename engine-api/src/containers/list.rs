//! `GET /containers/json`, the list behind `docker ps`.

use axum::Extension;
use axum::response::Response;
use futures::StreamExt;
use proto::host::{DiskUseRequest, ListContainersRequest, ListImagesRequest};

use crate::access::Entrance;
use crate::daemon::Daemon;
use crate::error::ApiError;
use crate::http::body::json_text;
use crate::http::request::{Params, Version};
use crate::other_hosts;
use client::container_json::{Sizes, summary};
use client::spec::to_text;
use client::time;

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
            let reply = answer.map_err(|status| other_hosts::unanswered(&node, &status))?;
            containers.extend(reply.into_inner().containers);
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
