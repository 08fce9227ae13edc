//! What the compose files alone say about the services of all profiles. No other file is read, so a missing secret hides no service.

use std::collections::BTreeSet;

use super::context::object_name;
use super::mount::{OWN_SLOT, project_device, slot_volume};
use super::project_volumes::ProjectVolumes;
use crate::compose::{ComposeFile, ComposeMountKind, ComposeService};

/// One entry of the key `services`.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct ServiceOutline {
    /// Its key.
    pub key: String,
    /// The key of the service whose sidecar it becomes.
    pub host: Option<String>,
    /// Whether it has no profile, or an active one.
    pub is_active: bool,
    /// Its image, or the name of the image that it builds.
    pub image: String,
    /// Whether it has the key `build`.
    pub has_build: bool,
    /// The names of its named volumes in the cluster, also of the external ones.
    pub volumes: BTreeSet<String>,
    /// Its anonymous volumes, also those of its images.
    pub anonymous: ProjectVolumes,
    /// The paths to which it can write, as the files have them.
    pub written_paths: Vec<String>,
    /// Its placement constraints.
    pub constraints: Vec<String>,
}

impl ServiceOutline {
    pub(crate) fn of(file: &ComposeFile, service: &ComposeService, namespace: &str) -> Self {
        let mut outline = Self {
            key: service.key.clone(),
            image: super::build::name(service, namespace),
            has_build: service.source.build.is_some(),
            constraints: service.deploy.placement.constraints.clone(),
            ..Self::default()
        };
        for container in service.containers() {
            outline.anonymous.services.insert(container.key.clone());
            for mount in &container.volumes {
                let path = match (&mount.kind, file.volumes.by_key(&mount.source)) {
                    (ComposeMountKind::Bind { .. }, _) => Some(mount.source.as_str()),
                    (ComposeMountKind::Volume(_), Some(volume)) => {
                        outline.volumes.insert(object_name(namespace, &volume.object));
                        project_device(volume)
                    }
                    (ComposeMountKind::Volume(_), None) if mount.source.is_empty() => {
                        let name = slot_volume(namespace, &container.key, &mount.target, OWN_SLOT);
                        outline.anonymous.names.insert(name);
                        None
                    }
                    _ => None,
                };
                outline
                    .written_paths
                    .extend(path.filter(|_| !mount.read_only).map(str::to_owned));
            }
        }
        outline
    }
}
