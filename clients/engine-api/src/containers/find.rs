//! Finds the container that a client names.

use axum::http::StatusCode;
use client::project_containers::NamedService;
use proto::host::{Container, ContainerDetails, ContainerRequest, ListContainersRequest};

use crate::daemon::Daemon;
use crate::error::ApiError;

/// Number of digits of an ID that lists show.
const SHORT_ID: usize = 12;

async fn all(daemon: &Daemon) -> Result<Vec<Container>, ApiError> {
    let request = ListContainersRequest {
        all: true,
        filters: Vec::new(),
    };
    Ok(daemon
        .host()
        .list_containers(request)
        .await?
        .into_inner()
        .containers)
}

/// Finds a container by its name, its ID, or a unique prefix of its ID. Other commands of rswarm also accept the beginning of a name,
/// but `docker inspect` would then find a container where it looks for a service, and `docker rm -f web` would remove `web.1`.
///
/// # Errors
/// Status 404 if there is no such container, and 400 if several IDs begin like this.
pub(crate) async fn find(daemon: &Daemon, reference: &str) -> Result<Container, ApiError> {
    let name = reference.trim_start_matches('/');
    let request = ContainerRequest {
        container: name.into(),
    };
    match daemon.host().find_container(request).await {
        Ok(found) if is_exact(found.get_ref(), name) => Ok(found.into_inner()),
        Ok(_) | Err(_) => Ok(select::containers::find(&all(daemon).await?, name)
            .map_err(tonic::Status::from)?
            .clone()),
    }
}

/// The service of a container that [`find`] has `found`. If this host has none, the name may be that of a stopped or distant Compose service.
pub(super) async fn service_of(
    daemon: &Daemon,
    reference: &str,
    found: &Result<Container, ApiError>,
) -> Result<Option<NamedService>, ApiError> {
    if found
        .as_ref()
        .is_err_and(|error| error.status != StatusCode::NOT_FOUND)
    {
        return Ok(None);
    }
    let named = NamedService::of(
        &daemon.with_errors(),
        reference.trim_start_matches('/'),
        found.as_ref().ok(),
    )
    .await?;
    Ok(named.filter(|named| found.is_ok() || named.has_compose_name))
}

/// Returns everything about the container that [`find`] finds.
pub(super) async fn find_details(daemon: &Daemon, reference: &str) -> Result<ContainerDetails, ApiError> {
    let name = reference.trim_start_matches('/');
    let is_wanted =
        |details: &ContainerDetails| details.container.as_ref().is_some_and(|c| is_exact(c, name));
    if let Ok(details) = daemon.container(name).await
        && is_wanted(&details)
    {
        return Ok(details);
    }
    let found = find(daemon, name).await;
    if found.is_err()
        && let Some(named) = service_of(daemon, name, &found).await?
    {
        let Some(task) = named.task() else {
            return Ok(named.as_created(name));
        };
        let text = format!(
            "No such container: {name} is the task {}, which has no container on this host: use the same command of `rswarm`",
            task.name()
        );
        return Err(ApiError::new(StatusCode::NOT_FOUND, text));
    }
    daemon.container(&found?.id).await
}

/// Whether a text is the whole name or ID of the container that the host has found by it. That of a task also has those of its earlier runs.
fn is_exact(container: &Container, name: &str) -> bool {
    let is_id = name.len() >= SHORT_ID && name.bytes().all(|byte| byte.is_ascii_hexdigit());
    let slots = name.rsplit_once('.').zip(container.name.rsplit_once('.'));
    let is_of_run = is_id || slots.is_some_and(|((asked, _), (own, _))| asked == own);
    (is_of_run && !container.task.is_empty())
        || container.id == name
        || select::containers::names(container).any(|own| own == name)
}
