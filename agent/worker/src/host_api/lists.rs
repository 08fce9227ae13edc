//! The list of containers, and the mark on each reply whose filters were applied.

use std::cell::Cell;

use proto::host as w;
use runtime::{ContainerInfo, ContainerState};
use tonic::metadata::MetadataValue;
use tonic::{Response, Status};

use super::HostService;
use crate::container_labels::is_host_container;

/// Makes a reply that says that the filters of its request were applied.
pub(super) fn filtered<T>(message: T) -> Response<T> {
    let mut reply = Response::new(message);
    reply
        .metadata_mut()
        .insert(select::FILTERED, MetadataValue::from_static("1"));
    reply
}

pub(super) fn containers(
    host: &HostService,
    r: &w::ListContainersRequest,
) -> Result<w::ListContainersReply, Status> {
    let next_run = host.containers.next_runs();
    // Filters can name any container.
    let mut containers = containers_where(host, r.all || !r.filters.is_empty(), |info| {
        next_run(info).is_none()
    });
    let unreadable = Cell::new(None);
    let image_id = |name: &str| {
        host.images.store.find_if_present(name).unwrap_or_else(|error| {
            unreadable.set(Some(error));
            None
        })
    };
    let kept = select::containers::keep(&mut containers, r.all, &r.filters, &image_id);
    if let Some(error) = unreadable.take() {
        return Err(super::store_status(&error));
    }
    kept?;
    Ok(w::ListContainersReply { containers })
}

/// The containers of tasks and the single ones; without `with_stopped`, only those that run.
pub(super) fn all_containers(host: &HostService, with_stopped: bool) -> Vec<w::Container> {
    containers_where(host, with_stopped, |_| true)
}

fn containers_where(
    host: &HostService,
    with_stopped: bool,
    shows_task: impl Fn(&ContainerInfo) -> bool,
) -> Vec<w::Container> {
    let wanted = |c: &ContainerInfo| with_stopped || matches!(c.state, ContainerState::Running { .. });
    let of_tasks = host.runtime.list_where(|id| !is_host_container(id));
    let of_tasks = of_tasks.into_iter().filter(wanted).filter(shows_task);
    let of_tasks = of_tasks.map(|info| host.containers.summary_of_task(info));
    let others = host.containers.list().into_iter();
    let others = others.filter(|entry| with_stopped || entry.record().phase.is_listed());
    of_tasks
        .chain(others.map(|entry| host.containers.summary(&entry)))
        .collect()
}
