//! Calls about the changed files of a container: which ones there are, and an image that contains them.

use image::{CommitRequest, Empty, ImageConfig, ImageHealthcheck, LoadError};
use model::spec::ContainerSpec;
use proto::host as w;
use runtime::{ChangeKind, ContainerState, StopError};
use tonic::Status;

use super::HostService;
use crate::blocking::blocking;
use crate::container_labels::IMAGE_ID_LABEL;
use crate::exposed_ports::all_ports;
use crate::tasks::container_config::env;
use causes::chain;

/// The files that a container has changed, compared with its image.
pub(super) async fn changes(host: &HostService, reference: &str) -> Result<w::ContainerChangesReply, Status> {
    use w::container_change::Kind;
    let (runtime, info) = (host.runtime.clone(), host.find_with_files(reference)?);
    let id = info.id.clone();
    let found = blocking(move || runtime.changed_files(&info.id)).await?;
    let found = found.map_err(|e| {
        // Another client may have removed the container in the meantime.
        let failed = || Status::internal(format!("cannot read the files of the container: {e}"));
        host.find(&id).err().unwrap_or_else(failed)
    })?;
    let change = |change: runtime::FileChange| w::ContainerChange {
        kind: match change.kind {
            ChangeKind::Modified => Kind::Modified,
            ChangeKind::Added => Kind::Added,
            ChangeKind::Deleted => Kind::Deleted,
        }
        .into(),
        path: change.path,
    };
    Ok(w::ContainerChangesReply {
        changes: found.into_iter().map(change).collect(),
    })
}

/// Creates an image from the files of a container.
pub(super) async fn commit(
    host: &HostService,
    r: w::CommitContainerRequest,
) -> Result<w::CommitContainerReply, Status> {
    let info = host.find_with_files(&r.container)?;
    let image = info.labels.get(IMAGE_ID_LABEL).cloned().unwrap_or_default();
    let (runtime, images, id) = (host.runtime.clone(), host.images.clone(), info.id.clone());
    let mut spec = host.containers.spec(&id);
    spec.env.extend(r.env);
    spec.labels.extend(r.labels);
    let name = r.reference.clone();
    let own = host.containers.get(&id).map(|entry| entry.config());
    let is_running = matches!(info.state, ContainerState::Running { .. }) && !host.runtime.is_frozen(&id);
    let work = move || {
        let base = images
            .store
            .resolve(&image)
            .map_err(|e| super::store_status(&e))?;
        let request = CommitRequest {
            image,
            reference: Some(r.reference).filter(|name| !name.is_empty()),
            config: config(base.config, spec, own.as_deref()),
            changes: r.changes,
            message: r.message,
            author: r.author,
            command: info.argv.join(" "),
        };
        // A program that writes meanwhile could leave half of a file in the image.
        let pauses = r.pause && is_running && runtime.freeze(&id, true).is_ok();
        let made = images.store.commit(&runtime.changes(&id), &request);
        if pauses {
            match runtime.freeze(&id, false) {
                // A container that ended meanwhile has no paused processes.
                Ok(()) | Err(StopError::NotRunning { .. } | StopError::Unknown { .. }) => {}
                Err(error) => {
                    tracing::error!(%error, container = id, "cannot let a container continue after its files were read: `rswarm unpause` does that");
                }
            }
        }
        made.map_err(|error| match &error {
            LoadError::Read(_) => Status::internal(chain(error)),
            _ => Status::invalid_argument(chain(error)),
        })
    };
    let image_id = blocking(work).await??;
    let (store, id, names) = (host.images.store.clone(), image_id.clone(), [name.clone()]);
    blocking(move || store.note_naming(&id, &names)).await?;
    host.images.wait_until_reported().await;
    let events = &host.containers.events;
    if !name.is_empty() {
        events.image("tag", &image_id, &name);
    }
    host.containers
        .report(&info.id, "commit", &[("imageID", image_id.clone())]);
    Ok(w::CommitContainerReply { image_id })
}

/// The config of an image that starts as the container does. `own` is the configuration of a container without a service.
fn config(image: ImageConfig, spec: ContainerSpec, own: Option<&w::ContainerConfig>) -> ImageConfig {
    let mut config = ImageConfig {
        env: env(&spec.env, &image.env),
        ..image
    };
    if spec.no_entrypoint {
        config.entrypoint.clear();
    }
    if !spec.command.is_empty() {
        (config.entrypoint, config.cmd) = (spec.command, Vec::new());
    }
    for (own, given) in [
        (&mut config.user, spec.user),
        (&mut config.working_dir, spec.dir),
        (&mut config.stop_signal, spec.stop_signal),
    ] {
        if !given.is_empty() {
            *own = given;
        }
    }
    if !spec.args.is_empty() {
        config.cmd = spec.args;
    }
    config.labels.get_or_insert_default().extend(spec.labels);
    let Some(own) = own else { return config };
    let check = own
        .task
        .as_ref()
        .and_then(|t| t.container.as_ref()?.healthcheck.clone());
    if let Some(check) = check.filter(|check| !check.test.is_empty()) {
        config.healthcheck = Some(ImageHealthcheck {
            test: check.test,
            interval: check.interval_ns,
            timeout: check.timeout_ns,
            retries: check.retries,
            start_period: check.start_period_ns,
            start_interval: check.start_interval_ns,
        });
    }
    for (protocol, port) in all_ports(None, own) {
        let all = config.exposed_ports.get_or_insert_default();
        all.insert(format!("{port}/{}", protocol.as_str()), Empty {});
    }
    let volumes = own.docker_form.iter().flat_map(|form| &form.volumes);
    for path in volumes {
        let all = config.volumes.get_or_insert_default();
        all.insert(path.clone(), Empty {});
    }
    config
}
