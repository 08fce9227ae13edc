//! `GET /containers/{id}/json`.

use axum::{Extension, Json};
use serde_json::{Value, json};

use super::find::find_details;
use super::list::sizes;
use crate::daemon::Daemon;
use crate::error::ApiError;
use crate::http::request::{Params, Path, Version};
use client::container_json::inspection;
use client::zero_value::is_zero;

/// The fields that Docker shows as null if they are empty. The `rswarm` command keeps the empty lists, because its templates have no
/// types by which they could print a null as one.
const NULL_IF_EMPTY: [&str; 13] = [
    "/ExecIDs",
    "/Config/Env",
    "/Config/Volumes",
    "/HostConfig/Binds",
    "/HostConfig/CapAdd",
    "/HostConfig/CapDrop",
    "/HostConfig/DeviceCgroupRules",
    "/HostConfig/DeviceRequests",
    "/HostConfig/ExtraHosts",
    "/HostConfig/GroupAdd",
    "/HostConfig/Links",
    "/HostConfig/SecurityOpt",
    "/HostConfig/VolumesFrom",
];

fn use_nulls(container: &mut Value) {
    let clear = |value: Option<&mut Value>| {
        if let Some(value) = value.filter(|value| is_zero(value)) {
            *value = Value::Null;
        }
    };
    for field in NULL_IF_EMPTY {
        clear(container.pointer_mut(field));
    }
    let networks = container["NetworkSettings"]["Networks"].as_object_mut();
    for (_, endpoint) in networks.into_iter().flatten() {
        clear(endpoint.get_mut("Aliases"));
        clear(endpoint.get_mut("IPAMConfig"));
    }
}

/// `GET /containers/{id}/json`.
pub(super) async fn inspect(
    Extension(daemon): Extension<Daemon>,
    Path(id): Path,
    Extension(version): Extension<Version>,
    params: Params,
) -> Result<Json<Value>, ApiError> {
    let details = find_details(&daemon, &id).await?;
    let mut shown = inspection(&details, version)?;
    use_nulls(&mut shown);
    if params.is_set("size") {
        let sizes = sizes(&daemon).await?;
        let id = details.container.map(|c| c.id).unwrap_or_default();
        let changed = sizes.containers.get(&id).copied().unwrap_or(0);
        let image = sizes.images.get(&details.image_id).copied().unwrap_or(0);
        shown["SizeRw"] = json!(changed);
        shown["SizeRootFs"] = json!(image.saturating_add(changed));
    }
    Ok(Json(shown))
}
