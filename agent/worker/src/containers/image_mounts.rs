//! Mounts the files of other images into a container that belongs to no service (`--mount type=image`).

use std::path::Path;

use proto::host as w;
use proto::types::ImageMount;
use runtime::{ContainerConfig, MountConfig, MountSource};

use super::options::Moment;
use super::{ContainerError, Entry, HostContainers};
use crate::container_labels::MOUNTED_IMAGES_LABEL;
use causes::chain;

/// Subfolder of a container's folder. It has the empty upper folders that the overlays of the mounts need.
const SCRATCH: &str = "image-mounts";

fn of(config: &w::ContainerConfig) -> &[ImageMount] {
    config
        .options
        .as_ref()
        .map_or(&[], |options| &options.image_mounts)
}

fn refused(mount: &ImageMount, why: &str) -> ContainerError {
    // The docker command takes "not found" for the image of the container, and would pull that one.
    ContainerError::Invalid(format!(
        "cannot mount the image {:.200} at {:.200}: {why}",
        mount.image, mount.target
    ))
}

/// Checks the image mounts of a new container, and stores the IDs of their images. A tag that moves later does not change the container.
pub(super) fn pin(host: &HostContainers, config: &mut w::ContainerConfig) -> Result<(), ContainerError> {
    for mount in config
        .options
        .iter_mut()
        .flat_map(|options| &mut options.image_mounts)
    {
        let found = host.tasks.images.store.find(&mount.image);
        mount.image_id = found.map_err(|error| refused(mount, &chain(error)))?;
    }
    Ok(())
}

/// Adds the image mounts of a container to its configuration for the runtime.
pub(super) fn apply(
    host: &HostContainers,
    entry: &Entry,
    made: &mut ContainerConfig,
    moment: Moment,
) -> Result<(), ContainerError> {
    let (config, store) = (entry.config(), &host.tasks.images.store);
    for (number, mount) in of(&config).iter().enumerate() {
        let image = store
            .resolve(&mount.image_id)
            .map_err(|error| refused(mount, &chain(error)))?;
        let path = store.path_in(&image, &mount.subpath).map_err(|error| {
            refused(
                mount,
                &format!(
                    "cannot find the subpath \"{:.200}\" in it: {error}",
                    mount.subpath
                ),
            )
        })?;
        let scratch = host.folder.join(&entry.id).join(SCRATCH).join(number.to_string());
        if moment == Moment::Start {
            let created = std::fs::create_dir_all(&scratch);
            created
                .map_err(|e| ContainerError::Internal(format!("cannot create {}: {e}", scratch.display())))?;
        }
        // The mount replaces a volume that the container's own image declares.
        made.mounts
            .retain(|other| Path::new(&other.target) != Path::new(&mount.target));
        made.mounts.push(MountConfig {
            target: mount.target.clone(),
            source: MountSource::Layers {
                layers: image.layers,
                path,
                scratch,
            },
            read_only: true,
        });
    }
    let ids: Vec<&str> = of(&config).iter().map(|mount| mount.image_id.as_str()).collect();
    if !ids.is_empty() {
        made.labels.insert(MOUNTED_IMAGES_LABEL.to_owned(), ids.join(","));
    }
    Ok(())
}

/// Describes the image mounts of a container for clients.
pub(super) fn shown(config: &w::ContainerConfig) -> Vec<w::MountPoint> {
    let shown = |mount: &ImageMount| w::MountPoint {
        kind: "image".into(),
        source: mount.image.clone(),
        target: mount.target.clone(),
        read_only: true,
        ..w::MountPoint::default()
    };
    of(config).iter().map(shown).collect()
}
