//! `GET /containers/json`, the list behind `docker ps`.

use std::collections::BTreeMap;

use axum::{Extension, Json};
use proto::control::Filter;
use proto::host::{DiskUseRequest, ImageRequest, ListImagesRequest};
use serde_json::Value;

use super::filter::{Filters, References};
use super::find;
use crate::daemon::Daemon;
use crate::error::ApiError;
use crate::http::request::{Params, Version};
use client::container_json::{Sizes, is_running, summary};
use client::time;

/// Measures the files of all containers. This takes long on a host with many files.
pub(crate) async fn sizes(daemon: &Daemon) -> Result<Sizes, ApiError> {
    let mut host = daemon.host();
    let images = host.list_images(ListImagesRequest {}).await?.into_inner().images;
    Ok(Sizes {
        containers: host
            .disk_use(DiskUseRequest {})
            .await?
            .into_inner()
            .container_bytes,
        images: images
            .into_iter()
            .map(|image| (image.id, image.size_bytes))
            .collect(),
    })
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
    Extension(version): Extension<Version>,
    params: Params,
) -> Result<Json<Value>, ApiError> {
    let limit = limit(&params)?;
    let containers = find::all(&daemon).await?;
    let filters = params.filters()?;
    let images = images(&daemon, &filters).await?;
    let filters = {
        let references = References {
            created: &|name| find::among(&containers, name).map(|c| c.created_at_ms),
            images: &images,
        };
        Filters::read(filters, &references)?
    };
    let all = params.is_set("all") || limit.is_some() || filters.wants_all();
    let sizes = if params.is_set("size") {
        Some(sizes(&daemon).await?)
    } else {
        None
    };
    let now = time::now();
    let wanted = containers
        .iter()
        .filter(|c| (all || is_running(c)) && filters.matches(c));
    let shown = wanted.map(|c| summary(c, sizes.as_ref(), now, version));
    Ok(Json(shown.take(limit.unwrap_or(usize::MAX)).collect()))
}

/// Finds the images that the filters name, and returns their IDs by these names.
async fn images(daemon: &Daemon, filters: &[Filter]) -> Result<BTreeMap<String, String>, ApiError> {
    let mut found = BTreeMap::new();
    for filter in filters.iter().filter(|filter| filter.key == "ancestor") {
        let request = ImageRequest {
            reference: filter.value.clone(),
        };
        let image = match daemon.host().inspect_image(request).await {
            Ok(reply) => serde_json::from_str(&reply.into_inner().json).unwrap_or(Value::Null),
            Err(status) if [tonic::Code::NotFound, tonic::Code::InvalidArgument].contains(&status.code()) => {
                continue;
            }
            Err(status) => return Err(status.into()),
        };
        if let Some(id) = image["Id"].as_str() {
            found.insert(filter.value.clone(), id.to_owned());
        }
    }
    Ok(found)
}
