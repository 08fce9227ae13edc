//! `GET /images/json`: the images of this host.

use axum::{Extension, Json};
use proto::control::Filter;
use proto::host::{Image, ListContainersRequest, ListImagesRequest};
use serde_json::{Value, json};

use crate::daemon::Daemon;
use crate::error::ApiError;
use crate::http::request::{Params, Version};
use client::filters::with_fixed_times;

/// From this version on, the list has the number of containers of each image.
const COUNTS_CONTAINERS: Version = Version(1, 51);

/// An image in Docker's form.
pub(crate) fn shown(image: &Image, version: Version) -> Value {
    let (mut tags, mut digests) = (image.references.clone(), image.digests.clone());
    if tags.is_empty() && digests.is_empty() && version < Version(1, 43) {
        (tags, digests) = (vec!["<none>:<none>".into()], vec!["<none>@<none>".into()]);
    }
    // -1 means that a number was not calculated.
    json!({
        "Id": image.id, "ParentId": "", "RepoTags": tags, "RepoDigests": digests,
        "Created": image.created_at_ms / 1000, "Size": image.size_bytes, "VirtualSize": image.size_bytes,
        "SharedSize": -1, "Labels": image.labels, "Containers": -1,
    })
}

pub(super) async fn list(
    Extension(daemon): Extension<Daemon>,
    Extension(version): Extension<Version>,
    params: Params,
) -> Result<Json<Value>, ApiError> {
    let mut filters = params.filters()?;
    // Clients of old versions have a parameter of its own for this filter.
    if !params.text("filter").is_empty() && filters.iter().all(|f| f.key != "reference") {
        filters.push(Filter {
            key: "reference".into(),
            value: params.text("filter").into(),
        });
    }
    let filters = with_fixed_times(filters)?;
    let reply = daemon.host().list_images(ListImagesRequest { filters }).await?;
    let mut images = reply.into_inner().images;
    images.sort_by_key(|image| std::cmp::Reverse(image.created_at_ms));
    let shown = images.iter().map(|image| shown(image, version));
    let mut shown: Vec<Value> = shown.collect();
    if version >= COUNTS_CONTAINERS {
        let request = ListContainersRequest {
            all: true,
            filters: Vec::new(),
        };
        let containers = daemon
            .host()
            .list_containers(request)
            .await?
            .into_inner()
            .containers;
        for image in &mut shown {
            let users = containers.iter().filter(|c| image["Id"] == c.image_id).count();
            image["Containers"] = json!(users);
        }
    }
    Ok(Json(shown.into()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn old_clients_get_a_name_for_each_image() {
        let shown = |version| shown(&Image::default(), version);
        assert_eq!(shown(Version(1, 42))["RepoTags"], json!(["<none>:<none>"]));
        assert_eq!(shown(Version(1, 43))["RepoTags"], json!([]));
        assert_eq!(shown(Version(1, 43))["SharedSize"], -1);
    }
}
