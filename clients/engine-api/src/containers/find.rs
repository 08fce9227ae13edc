//! Finds the container that a client names.

use proto::host::{Container, ContainerDetails, ContainerRequest, ListContainersRequest};

use crate::daemon::Daemon;
use crate::error::ApiError;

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

/// Returns everything about the container that [`find`] finds.
pub(super) async fn find_details(daemon: &Daemon, reference: &str) -> Result<ContainerDetails, ApiError> {
    let name = reference.trim_start_matches('/');
    let is_wanted =
        |details: &ContainerDetails| details.container.as_ref().is_some_and(|c| is_exact(c, name));
    match daemon.container(name).await {
        Ok(details) if is_wanted(&details) => Ok(details),
        Ok(_) | Err(_) => daemon.container(&find(daemon, name).await?.id).await,
    }
}

/// Whether a text is the whole name or ID of a container.
fn is_exact(container: &Container, name: &str) -> bool {
    container.id == name || container.name == name
}
