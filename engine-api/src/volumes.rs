//! Endpoints about the volumes of this host.

use std::collections::BTreeMap;

use axum::http::StatusCode;
use axum::routing::{get, post};
use axum::{Extension, Json, Router};
use proto::control::Filter;
use proto::host::{ListVolumesRequest, RemoveVolumesRequest, Volume};
use serde::Deserialize;
use serde::de::IgnoredAny;
use serde_json::{Value, json};
use tonic::Code;

use crate::daemon::Daemon;
use crate::error::ApiError;
use crate::filters::{boolean, match_all, unknown};
use crate::http::request::{JsonBody, Params, Path, has_label};
use crate::http::uninterrupted::uninterrupted;
use client::spec::decode;
use client::time;

mod prune;

/// The endpoints of this module.
pub(crate) fn routes() -> Router {
    Router::new()
        .route("/volumes", get(list))
        .route("/volumes/create", post(create))
        .route("/volumes/prune", post(prune::prune))
        .route("/volumes/{name}", get(inspect).delete(remove))
}

/// A volume in Docker's form.
pub(crate) fn shown(volume: &Volume) -> Value {
    json!({
        "Name": volume.name, "Driver": volume.driver, "Mountpoint": volume.mountpoint,
        "CreatedAt": time::shown(volume.created_at_ms),
        "Labels": volume.labels, "Options": volume.options, "Scope": "local",
    })
}

/// Whether a volume has the properties that the filters ask for.
fn matches(volume: &Volume, filters: &[Filter]) -> Result<bool, ApiError> {
    match_all(filters, |filter| has(volume, filter))
}

fn has(volume: &Volume, filter: &Filter) -> Result<bool, ApiError> {
    let value = filter.value.as_str();
    Ok(match filter.key.as_str() {
        "name" => volume.name.contains(value),
        "driver" => volume.driver == value,
        "label" => has_label(&volume.labels, value),
        "dangling" => volume.users.is_empty() == boolean("dangling", value)?,
        other => return Err(unknown(other)),
    })
}

/// Returns all volumes of this host.
pub(crate) async fn all(daemon: &Daemon) -> Result<Vec<Volume>, ApiError> {
    let reply = daemon.host().list_volumes(ListVolumesRequest::default()).await?;
    Ok(reply.into_inner().volumes)
}

/// `GET /volumes`.
async fn list(Extension(daemon): Extension<Daemon>, params: Params) -> Result<Json<Value>, ApiError> {
    let filters = params.filters()?;
    // A host without volumes refuses unknown filters too.
    matches(&Volume::default(), &filters)?;
    let mut shown = Vec::new();
    let reply = daemon
        .host()
        .list_volumes(ListVolumesRequest::default())
        .await?
        .into_inner();
    for volume in &reply.volumes {
        if matches(volume, &filters)? {
            shown.push(self::shown(volume));
        }
    }
    Ok(Json(json!({"Volumes": shown, "Warnings": reply.warnings})))
}

/// `GET /volumes/{name}`.
async fn inspect(Extension(daemon): Extension<Daemon>, Path(name): Path) -> Result<Json<Value>, ApiError> {
    let request = ListVolumesRequest {
        names: vec![name.clone()],
    };
    let reply = daemon.host().list_volumes(request).await?.into_inner();
    let volume = reply.volumes.first();
    let volume =
        volume.ok_or_else(|| ApiError::new(StatusCode::NOT_FOUND, format!("get {name}: no such volume")))?;
    Ok(Json(shown(volume)))
}

/// Docker's request for a volume.
#[derive(Deserialize, Default)]
#[serde(rename_all = "PascalCase", default)]
struct VolumeSpec {
    name: String,
    driver: String,
    driver_opts: BTreeMap<String, String>,
    labels: BTreeMap<String, String>,
    cluster_volume_spec: Option<IgnoredAny>,
}

/// `POST /volumes/create`.
async fn create(
    Extension(daemon): Extension<Daemon>,
    JsonBody(body): JsonBody,
) -> Result<(StatusCode, Json<Value>), ApiError> {
    let wanted: VolumeSpec = decode(&body)?;
    if wanted.cluster_volume_spec.is_some() {
        return Err(ApiError::bad_request(
            "ClusterVolumeSpec is not supported: each host has its own volumes",
        ));
    }
    let request = Volume {
        name: wanted.name,
        driver: wanted.driver,
        options: wanted.driver_opts,
        labels: wanted.labels,
        ..Volume::default()
    };
    let create = async move { Ok(daemon.host().create_volume(request).await?.into_inner()) };
    Ok((StatusCode::CREATED, Json(shown(&uninterrupted(create).await?))))
}

/// `DELETE /volumes/{name}`.
async fn remove(
    Extension(daemon): Extension<Daemon>,
    Path(name): Path,
    params: Params,
) -> Result<StatusCode, ApiError> {
    let force = params.is_set("force");
    let request = RemoveVolumesRequest {
        names: vec![name],
        force,
    };
    uninterrupted(async move {
        match daemon.host().remove_volumes(request).await {
            // As in Docker, `force` accepts that there is no such volume.
            Err(status) if !force || status.code() != Code::NotFound => Err(status.into()),
            Ok(_) | Err(_) => Ok(StatusCode::NO_CONTENT),
        }
    })
    .await
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn filters_choose_volumes_as_in_docker() {
        let volume = Volume {
            name: "data".into(),
            driver: "local".into(),
            labels: [("tier".to_owned(), "db".to_owned())].into(),
            users: vec!["4f1e".into()],
            ..Volume::default()
        };
        let filter = |text: &str| {
            let (key, value) = text.split_once('=').expect("KEY=VALUE");
            Filter {
                key: key.into(),
                value: value.into(),
            }
        };
        for (text, expected) in [
            ("", true),
            ("name=at", true),
            ("name=x name=data", true),
            ("name=data driver=nfs", false),
            ("label=tier=db", true),
            ("label=tier label=x", false),
            ("dangling=true", false),
            ("dangling=false", true),
        ] {
            let filters: Vec<Filter> = text.split_whitespace().map(filter).collect();
            assert_eq!(matches(&volume, &filters), Ok(expected), "{text}");
        }
        for text in ["colour=red", "dangling=perhaps"] {
            assert!(matches(&volume, &[filter(text)]).is_err(), "{text}");
        }
    }
}
