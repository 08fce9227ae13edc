//! `GET /system/df`: the disk usage of this host.

use std::collections::BTreeMap;

use axum::extract::Query;
use axum::{Extension, Json};
use proto::host::{
    Container, DiskShare, DiskUseReply, DiskUseRequest, Image, ListContainersRequest, ListImagesRequest,
    Volume,
};
use serde_json::{Value, json};

use crate::daemon::Daemon;
use crate::error::ApiError;
use crate::http::request::Version;
use crate::volumes;
use client::container_json::{Sizes, summary};
use client::time;

/// `GET /system/df`. Each `type` in the query asks for one kind of object; without any, the reply has all kinds.
pub(crate) async fn disk_use(
    Extension(daemon): Extension<Daemon>,
    Extension(version): Extension<Version>,
    Query(query): Query<Vec<(String, String)>>,
) -> Result<Json<Value>, ApiError> {
    let kinds: Vec<&str> = query
        .iter()
        .filter(|(key, _)| key == "type")
        .map(|(_, kind)| kind.as_str())
        .collect();
    if let Some(other) = kinds
        .iter()
        .find(|kind| !["container", "image", "volume", "build-cache"].contains(kind))
    {
        return Err(ApiError::bad_request(format!("unknown object type: {other:.80}")));
    }
    let has = |kind: &str| kinds.is_empty() || kinds.contains(&kind);
    let mut host = daemon.host();
    let used = host.disk_use(DiskUseRequest {}).await?.into_inner();
    let request = ListContainersRequest {
        all: true,
        filters: Vec::new(),
    };
    let containers = host.list_containers(request).await?.into_inner().containers;
    let images = host
        .list_images(ListImagesRequest::default())
        .await?
        .into_inner()
        .images;
    let mut shown = json!({});
    if has("image") {
        let share = used.images.unwrap_or_default();
        shown["LayersSize"] = json!(share.bytes);
        shown["Images"] = self::images(&images, &containers, &share);
    }
    if has("container") {
        let sizes = Sizes {
            containers: used.container_bytes.clone(),
            images: images
                .iter()
                .map(|image| (image.id.clone(), image.size_bytes))
                .collect(),
        };
        let now = time::now();
        let each = containers.iter().map(|c| summary(c, Some(&sizes), now, version));
        shown["Containers"] = json!(each.collect::<Vec<_>>());
    }
    if has("volume") {
        shown["Volumes"] = volumes::all(&daemon)
            .await?
            .iter()
            .map(|v| volume(v, &used))
            .collect();
    }
    if has("build-cache") {
        let share = used.builds.unwrap_or_default();
        shown["BuilderSize"] = json!(share.bytes);
        shown["BuildCache"] = build_cache(&share);
    }
    Ok(Json(shown))
}

/// The images with the number of their containers.
///
/// Clients add up the sizes of all images with containers, without their shared parts, to know what a prune would not free. The daemon
/// knows this sum, but not the shared part of each image. So the first images with containers count for as much as the sum allows.
fn images(images: &[Image], containers: &[Container], share: &DiskShare) -> Value {
    let mut users: BTreeMap<&str, u64> = BTreeMap::new();
    for container in containers {
        *users.entry(&container.image_id).or_default() += 1;
    }
    let mut in_use = share.bytes.saturating_sub(share.reclaimable_bytes);
    let image = |image: &Image| {
        let users = users.get(image.id.as_str()).copied().unwrap_or(0);
        let own = if users > 0 {
            image.size_bytes.min(in_use)
        } else {
            image.size_bytes
        };
        if users > 0 {
            in_use -= own;
        }
        let counts = [
            ("SharedSize", (image.size_bytes - own).into()),
            ("Containers", users.into()),
        ];
        client::docker::with(crate::images::shown(image, Version::MAX), counts)
    };
    images.iter().map(image).collect()
}

fn volume(volume: &Volume, used: &DiskUseReply) -> Value {
    let mut shown = volumes::shown(volume);
    let size = used.volume_bytes.get(&volume.name);
    // -1 means that the size is unknown.
    shown["UsageData"] =
        json!({"RefCount": volume.users.len(), "Size": size.map_or(json!(-1), |size| json!(size))});
    shown
}

/// The build cache. The daemon knows only sums, so there is one record for the part in use, and one for the rest.
fn build_cache(share: &DiskShare) -> Value {
    let unused = share.reclaimable_bytes.min(share.bytes);
    let records = [("in-use", true, share.bytes - unused), ("unused", false, unused)];
    let records = records.iter().filter(|(_, _, size)| *size > 0);
    let record = |(id, in_use, size): &(&str, bool, u64)| {
        json!({
            "ID": id, "Parents": [], "Type": "regular", "Description": "", "InUse": in_use, "Shared": false, "Size": size,
            "CreatedAt": time::shown(0), "LastUsedAt": null, "UsageCount": 0,
        })
    };
    records.map(record).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn clients_compute_the_space_that_a_prune_of_images_frees() {
        let image = |id: &str, size_bytes| Image {
            id: id.into(),
            size_bytes,
            ..Image::default()
        };
        let container = |image: &str| Container {
            image_id: image.into(),
            ..Container::default()
        };
        let all = [image("a", 50), image("b", 60), image("c", 30)];
        for (name, users, reclaimable) in [
            ("no container", &[][..], 100),
            (
                "two images that share 40 bytes",
                &[container("a"), container("b")],
                30,
            ),
            (
                "two containers of one image",
                &[container("c"), container("c")],
                70,
            ),
        ] {
            let share = DiskShare {
                bytes: 100,
                reclaimable_bytes: reclaimable,
                ..DiskShare::default()
            };
            let shown = images(&all, users, &share);
            let shown = shown.as_array().expect("a list of images");
            // This is the formula of the docker command.
            let number = |image: &Value, field: &str| image[field].as_u64().expect(field);
            let in_use = shown.iter().filter(|image| number(image, "Containers") > 0);
            let in_use: u64 = in_use
                .map(|image| number(image, "Size") - number(image, "SharedSize"))
                .sum();
            assert_eq!(100 - in_use, reclaimable, "{name}");
        }
    }
}
