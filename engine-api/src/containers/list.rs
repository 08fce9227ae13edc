//! `GET /containers/json`, the list behind `docker ps`.

use std::collections::BTreeMap;

use axum::{Extension, Json};
use model::Timestamp;
use proto::control::Filter;
use proto::host::{Container, DiskUseRequest, ImageRequest, ListImagesRequest, MountPoint};
use serde_json::{Value, json};

use super::filter::{Filters, References};
use super::state::{is_running, status};
use super::{find, network_settings};
use crate::daemon::Daemon;
use crate::docker::with;
use crate::error::ApiError;
use crate::request::{Params, Version};
use crate::time;

/// Disk usage in bytes: of the changed files of each container, and of each image, by their IDs.
#[derive(Debug, Default)]
pub(crate) struct Sizes {
    pub(crate) containers: BTreeMap<String, u64>,
    pub(crate) images: BTreeMap<String, u64>,
}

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
    let shown = wanted.map(|c| shown(c, sizes.as_ref(), now, version));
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

/// A container in Docker's form for lists.
pub(crate) fn shown(container: &Container, sizes: Option<&Sizes>, now: Timestamp, version: Version) -> Value {
    let shown = json!({
        "Id": container.id, "Names": [format!("/{}", container.name)],
        "Image": if container.image.is_empty() { &container.image_id } else { &container.image }, "ImageID": container.image_id,
        "Command": command(&container.command), "Created": container.created_at_ms / 1000,
        "State": container.state, "Status": status(container, now), "Labels": container.labels,
        "HostConfig": {"NetworkMode": network_settings::mode(container)},
        "NetworkSettings": {},
    });
    let networks = network_settings::networks(container, &[], version);
    let mounts = container.mounts.iter().map(mount).collect();
    let ports = network_settings::ports(&container.ports);
    let mut shown = with(shown, [("Mounts", mounts), ("Ports", ports)]);
    shown["NetworkSettings"]["Networks"] = networks;
    if let Some(sizes) = sizes {
        let changed = sizes.containers.get(&container.id).copied().unwrap_or(0);
        let image = sizes.images.get(&container.image_id).copied().unwrap_or(0);
        shown["SizeRw"] = json!(changed);
        shown["SizeRootFs"] = json!(image.saturating_add(changed));
    }
    shown
}

/// The program and its arguments in one line. Arguments with spaces are in quotation marks.
fn command(argv: &[String]) -> String {
    let quoted = |(n, word): (usize, &String)| {
        let has_quotes = n > 0 && word.contains(' ');
        if has_quotes {
            format!("'{word}'")
        } else {
            word.clone()
        }
    };
    argv.iter().enumerate().map(quoted).collect::<Vec<_>>().join(" ")
}

/// A mount of a container, as lists and inspections show it.
pub(super) fn mount(mount: &MountPoint) -> Value {
    let mode = match mount.mode.as_str() {
        "" if mount.read_only => "ro",
        mode => mode,
    };
    let propagation = match (mount.kind.as_str(), mount.propagation.as_str()) {
        ("bind" | "image", "") => "rprivate",
        (_, propagation) => propagation,
    };
    let mut shown = json!({
        "Type": mount.kind, "Source": mount.source, "Destination": mount.target, "Mode": mode,
        "RW": !mount.read_only, "Propagation": propagation,
    });
    if !mount.name.is_empty() {
        shown["Name"] = json!(mount.name);
        shown["Driver"] = json!(if mount.driver.is_empty() {
            "local"
        } else {
            &mount.driver
        });
    }
    shown
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_container_has_the_fields_that_clients_read() {
        let container = Container {
            id: "4f1e".into(),
            name: "web".into(),
            image_id: "sha256:aa".into(),
            command: ["sh", "-c", "sleep 9"].map(Into::into).into(),
            created_at_ms: 61_999,
            state: "running".into(),
            mounts: vec![MountPoint {
                kind: "volume".into(),
                name: "data".into(),
                target: "/data".into(),
                read_only: true,
                ..MountPoint::default()
            }],
            ..Container::default()
        };
        let sizes = Sizes {
            containers: [("4f1e".to_owned(), 5)].into(),
            images: [("sha256:aa".to_owned(), 70)].into(),
        };
        let shown = shown(&container, Some(&sizes), Timestamp(62_000), Version::MAX);
        for (field, expected) in [
            ("/Names/0", json!("/web")),
            ("/Image", json!("sha256:aa")),
            ("/Command", json!("sh -c 'sleep 9'")),
            ("/Created", json!(61)),
            ("/HostConfig/NetworkMode", json!("bridge")),
            ("/NetworkSettings/Networks", json!({})),
            ("/Mounts/0/Name", json!("data")),
            ("/Mounts/0/RW", json!(false)),
            ("/Ports", json!([])),
            ("/SizeRw", json!(5)),
            ("/SizeRootFs", json!(75)),
        ] {
            assert_eq!(shown.pointer(field), Some(&expected), "{field}");
        }
    }
}
