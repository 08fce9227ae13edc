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
use client::{docker, docker_answer};

/// Values of the parameter `IS_SECRET` of the endpoints.
pub(crate) const SECRETS: bool = true;
pub(crate) const CONFIGS: bool = false;

const fn kind(is_secret: bool) -> Kind {
    if is_secret { Kind::Secret } else { Kind::Config }
}

/// A secret or config in Docker's form.
fn shown(object: types::Object) -> Result<Value, ApiError> {
    match object.try_into()? {
        Object::Secret(secret) => Ok(docker_answer::object(docker::secret(&secret))),
        Object::Config(config) => Ok(docker_answer::object(docker::config(&config))),
        _ => Err(ApiError::new(
            StatusCode::INTERNAL_SERVER_ERROR,
            "the daemon returned an object that is neither a secret nor a config",
        )),
    }
}

/// `GET /secrets` and `GET /configs`.
pub(crate) async fn list<const IS_SECRET: bool>(
    Extension(daemon): Extension<Daemon>,
    params: Params,
) -> Result<Json<Value>, ApiError> {
    let mut filters = params.filters()?;
    for filter in filters.iter_mut().filter(|f| f.key == "names") {
        filter.key = "name".into();
    }
    let objects = daemon.list_wire(kind(IS_SECRET), filters).await?;
    let all: Vec<Value> = objects.into_iter().map(shown).collect::<Result<_, _>>()?;
    Ok(Json(all.into()))
}

/// `GET /secrets/{id}` and `GET /configs/{id}`.
pub(crate) async fn inspect<const IS_SECRET: bool>(
    Extension(daemon): Extension<Daemon>,
    Path(id): Path,
) -> Result<Json<Value>, ApiError> {
    let found = daemon.get_wire(kind(IS_SECRET), &id).await?;
    if let Object::Config(config) = Object::try_from(found.clone())?
        && config.is_earlier
        && !is_named(&daemon, config.id).await?
    {
        return Err(ApiError::new(
            StatusCode::NOT_FOUND,
            format!("config {id} not found"),
        ));
    }
    Ok(Json(shown(found)?))
}

/// Whether the present spec of a service has a config. Otherwise an earlier version counts as removed.
async fn is_named(daemon: &Daemon, config: model::ConfigId) -> Result<bool, ApiError> {
    for object in daemon.list_wire(Kind::Service, Vec::new()).await? {
        if let Object::Service(service) = Object::try_from(object)?
            && service.spec.task.configs().any(|used| used.id == config)
        {
            return Ok(true);
        }
    }
    Ok(false)
}

fn to_spec(kind: Kind, body: &Value) -> Result<spec::Spec, ApiError> {
    Ok(match kind {
        Kind::Secret => spec::Spec::Secret((&client::spec::secret(body)?).into()),
        _ => spec::Spec::Config((&client::spec::config(body)?).into()),
    })
}

/// `POST /secrets/create` and `POST /configs/create`.
pub(crate) async fn create<const IS_SECRET: bool>(
    Extension(daemon): Extension<Daemon>,
    JsonBody(body): JsonBody,
) -> Result<(StatusCode, Json<Value>), ApiError> {
    let reply = daemon.create(to_spec(kind(IS_SECRET), &body)?).await?;
    Ok((StatusCode::CREATED, Json(json!({ "ID": reply.id }))))
}

/// `POST /secrets/{id}/update` and `POST /configs/{id}/update`.
pub(crate) async fn update<const IS_SECRET: bool>(
    Extension(daemon): Extension<Daemon>,
    Path(id): Path,
    params: Params,
    JsonBody(body): JsonBody,
) -> Result<StatusCode, ApiError> {
    let stored = daemon.get_wire(kind(IS_SECRET), &id).await?;
    let mut wanted = to_spec(kind(IS_SECRET), &body)?;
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

/// `DELETE /secrets/{id}` and `DELETE /configs/{id}`. An object that a service uses has Docker's status 400.
pub(crate) async fn remove<const IS_SECRET: bool>(
    Extension(daemon): Extension<Daemon>,
    Path(id): Path,
) -> Result<StatusCode, ApiError> {
    match daemon.remove(kind(IS_SECRET), id, false).await {
        Ok(()) => Ok(StatusCode::NO_CONTENT),
        Err(error) if error.status == StatusCode::CONFLICT => Err(ApiError::bad_request(error.message)),
        Err(error) => Err(error),
    }
}
