//! Endpoints about secrets and configs. Both are files of containers, and have the same calls.

use axum::http::StatusCode;
use axum::{Extension, Json};
use model::object::Object;
use proto::control::spec;
use proto::types::{self, Kind};
use serde_json::{Value, json};

use crate::daemon::Daemon;
use crate::error::ApiError;
use crate::http::request::{JsonBody, Params, Path};
use client::docker;

/// A secret or config in Docker's form.
fn shown(object: types::Object) -> Result<Value, ApiError> {
    match object.try_into()? {
        Object::Secret(secret) => Ok(docker::secret(&secret)),
        Object::Config(config) => Ok(docker::config(&config)),
        _ => Err(ApiError::new(
            StatusCode::INTERNAL_SERVER_ERROR,
            "the daemon returned an object that is neither a secret nor a config",
        )),
    }
}

async fn list(daemon: &Daemon, kind: Kind, params: &Params) -> Result<Json<Value>, ApiError> {
    let mut filters = params.filters()?;
    for filter in filters.iter_mut().filter(|f| f.key == "names") {
        filter.key = "name".into();
    }
    let objects = daemon.list_wire(kind, filters).await?;
    let all: Vec<Value> = objects.into_iter().map(shown).collect::<Result<_, _>>()?;
    Ok(Json(all.into()))
}

fn to_spec(kind: Kind, body: &Value) -> Result<spec::Spec, ApiError> {
    Ok(match kind {
        Kind::Secret => spec::Spec::Secret((&client::spec::secret(body)?).into()),
        _ => spec::Spec::Config((&client::spec::config(body)?).into()),
    })
}

async fn create(daemon: &Daemon, kind: Kind, body: &Value) -> Result<(StatusCode, Json<Value>), ApiError> {
    let reply = daemon.create(to_spec(kind, body)?).await?;
    Ok((StatusCode::CREATED, Json(json!({ "ID": reply.id }))))
}

async fn update(
    daemon: &Daemon,
    kind: Kind,
    id: String,
    params: &Params,
    body: &Value,
) -> Result<StatusCode, ApiError> {
    let stored = daemon.get_wire(kind, &id).await?;
    let mut wanted = to_spec(kind, body)?;
    // Only labels can change, so clients may leave out the data.
    match (&mut wanted, stored.object) {
        (spec::Spec::Secret(new), Some(types::object::Object::Secret(old))) if new.data.is_empty() => {
            new.data = old.spec.unwrap_or_default().data;
        }
        (spec::Spec::Config(new), Some(types::object::Object::Config(old))) if new.data.is_empty() => {
            new.data = old.spec.unwrap_or_default().data;
        }
        _ => {}
    }
    daemon.update(id, params.version()?, wanted).await?;
    Ok(StatusCode::OK)
}

/// Removes a secret or config. One that a service uses has Docker's status 400.
async fn remove(daemon: &Daemon, kind: Kind, id: String) -> Result<StatusCode, ApiError> {
    match daemon.remove(kind, id, false).await {
        Ok(()) => Ok(StatusCode::NO_CONTENT),
        Err(error) if error.status == StatusCode::CONFLICT => Err(ApiError::bad_request(error.message)),
        Err(error) => Err(error),
    }
}

/// `GET /secrets`.
pub(crate) async fn secrets(
    Extension(daemon): Extension<Daemon>,
    params: Params,
) -> Result<Json<Value>, ApiError> {
    list(&daemon, Kind::Secret, &params).await
}

/// `GET /secrets/{id}`.
pub(crate) async fn secret(
    Extension(daemon): Extension<Daemon>,
    Path(id): Path,
) -> Result<Json<Value>, ApiError> {
    Ok(Json(shown(daemon.get_wire(Kind::Secret, &id).await?)?))
}

/// `POST /secrets/create`.
pub(crate) async fn create_secret(
    Extension(daemon): Extension<Daemon>,
    JsonBody(body): JsonBody,
) -> Result<(StatusCode, Json<Value>), ApiError> {
    create(&daemon, Kind::Secret, &body).await
}

/// `POST /secrets/{id}/update`.
pub(crate) async fn update_secret(
    Extension(daemon): Extension<Daemon>,
    Path(id): Path,
    params: Params,
    JsonBody(body): JsonBody,
) -> Result<StatusCode, ApiError> {
    update(&daemon, Kind::Secret, id, &params, &body).await
}

/// `DELETE /secrets/{id}`.
pub(crate) async fn remove_secret(
    Extension(daemon): Extension<Daemon>,
    Path(id): Path,
) -> Result<StatusCode, ApiError> {
    remove(&daemon, Kind::Secret, id).await
}

/// `GET /configs`.
pub(crate) async fn configs(
    Extension(daemon): Extension<Daemon>,
    params: Params,
) -> Result<Json<Value>, ApiError> {
    list(&daemon, Kind::Config, &params).await
}

/// `GET /configs/{id}`.
pub(crate) async fn config(
    Extension(daemon): Extension<Daemon>,
    Path(id): Path,
) -> Result<Json<Value>, ApiError> {
    Ok(Json(shown(daemon.get_wire(Kind::Config, &id).await?)?))
}

/// `POST /configs/create`.
pub(crate) async fn create_config(
    Extension(daemon): Extension<Daemon>,
    JsonBody(body): JsonBody,
) -> Result<(StatusCode, Json<Value>), ApiError> {
    create(&daemon, Kind::Config, &body).await
}

/// `POST /configs/{id}/update`.
pub(crate) async fn update_config(
    Extension(daemon): Extension<Daemon>,
    Path(id): Path,
    params: Params,
    JsonBody(body): JsonBody,
) -> Result<StatusCode, ApiError> {
    update(&daemon, Kind::Config, id, &params, &body).await
}

/// `DELETE /configs/{id}`.
pub(crate) async fn remove_config(
    Extension(daemon): Extension<Daemon>,
    Path(id): Path,
) -> Result<StatusCode, ApiError> {
    remove(&daemon, Kind::Config, id).await
}
