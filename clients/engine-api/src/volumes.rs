//! Endpoints about the volumes of this host.

use std::collections::BTreeMap;

use axum::http::StatusCode;
use axum::routing::{get, post};
use axum::{Extension, Json, Router};
use futures::StreamExt;
use proto::host::{ListVolumesRequest, RemoveVolumesRequest, Volume};
use serde::Deserialize;
use serde::de::IgnoredAny;
use serde_json::{Value, json};
use tonic::Code;

use crate::access::Entrance;
use crate::daemon::Daemon;
use crate::error::ApiError;
use crate::http::request::{JsonBody, Params, Path};
use crate::http::uninterrupted::uninterrupted;
use crate::other_hosts;
use client::spec::decode;
use client::time;

/// The endpoints of this module.
pub(crate) fn routes() -> Router {
    Router::new()
        .route("/volumes", get(list))
        .route("/volumes/create", post(create))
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

/// Returns all volumes of this host.
pub(crate) async fn all(daemon: &Daemon) -> Result<Vec<Volume>, ApiError> {
    let reply = daemon.host().list_volumes(ListVolumesRequest::default()).await?;
    Ok(reply.into_inner().volumes)
}

/// `GET /volumes`.
async fn list(
    Extension(daemon): Extension<Daemon>,
    Extension(entrance): Extension<Entrance>,
    params: Params,
) -> Result<Json<Value>, ApiError> {
    let request = ListVolumesRequest {
        names: Vec::new(),
        filters: params.filters()?,
    };
    let mut reply = daemon.host().list_volumes(request.clone()).await?.into_inner();
    if entrance.is_confined(&daemon).await? {
        let mut answers = other_hosts::ask(&daemon, false, |there| {
            let request = request.clone();
            Box::pin(async move { there.host().list_volumes(request).await })
        })
        .await?;
        while let Some((node, answer)) = answers.next().await {
            match answer {
                Ok(more) => reply.volumes.extend(more.into_inner().volumes),
                Err(status) => reply
                    .warnings
                    .push(other_hosts::unanswered(&node, &status).message().into()),
            }
        }
        reply.volumes.sort_by(|a, b| a.name.cmp(&b.name));
        reply.volumes.dedup_by(|a, b| a.name == b.name);
    }
    let shown: Vec<_> = reply.volumes.iter().map(shown).collect();
    Ok(Json(json!({"Volumes": shown, "Warnings": reply.warnings})))
}

/// `GET /volumes/{name}`.
async fn inspect(Extension(daemon): Extension<Daemon>, Path(name): Path) -> Result<Json<Value>, ApiError> {
    let request = ListVolumesRequest {
        names: vec![name.clone()],
        filters: Vec::new(),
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
        local_only: false,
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
