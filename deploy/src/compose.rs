//! The merged files as plain structs. They are read once from the checked long form, and the conversion reads only them.
//!
//! Fields have the names of their keys. An absent value is `None`, empty or the default of its type. `at` is the position
//! for messages.

mod build;
mod check;
mod deploy;
mod discovery;
mod keyed;
mod lookup;
mod mount;
mod objects;
mod options;
mod resources;
mod route;
mod route_rules;
mod service;

pub(crate) use build::ComposeBuild;
pub(crate) use check::{ComposeCheck, ComposeProbe};
pub(crate) use deploy::{ComposeAutoscale, ComposeDeploy, ComposeMode, ComposeSchedule, ComposeUpdate};
pub(crate) use keyed::Keyed;
pub(crate) use mount::{ComposeMount, ComposeMountKind, ComposeVolumeOptions};
pub(crate) use objects::{ComposeData, ComposeNetwork, ComposeObject, ComposeVolume, DataSource};
pub(crate) use resources::{ComposeDeviceRequest, DeviceCount};
pub(crate) use route::read_route;
pub(crate) use route_rules::PageFiles;
pub(crate) use service::{
    ComposeDependency, ComposeFileRef, ComposeHook, ComposeService, ComposeVariable, NetworkMode,
    WAS_SERVICE, companion_key,
};

use crate::node::{Position, YamlNode};
use crate::schema::FILE;

/// The merged files.
#[derive(Debug)]
pub(crate) struct ComposeFile {
    /// The position of `rules: kubernetes`.
    pub kubernetes: Option<Position>,
    /// The key of a service that has become a sidecar finds the service that it has joined.
    pub services: Keyed<ComposeService>,
    pub networks: Keyed<ComposeNetwork>,
    pub volumes: Keyed<ComposeVolume>,
    pub secrets: Keyed<ComposeData>,
    pub configs: Keyed<ComposeData>,
}

impl ComposeFile {
    /// The containers of all services.
    pub(crate) fn containers(&self) -> impl Iterator<Item = &ComposeService> {
        self.services.iter().flat_map(ComposeService::containers)
    }

    /// The container that the file describes as the service with this key.
    pub(crate) fn container_of(&self, key: &str) -> Option<&ComposeService> {
        self.services.by_key(key)?.containers().find(|own| own.key == key)
    }

    /// Reads the long form of the merged files. It must have passed the schema.
    pub(crate) fn read(tree: &YamlNode) -> Self {
        let mut services = Keyed::read(tree, FILE.services, ComposeService::read);
        services.add_keys(|service| service.former_services().map(|own| own.key.clone()).collect());
        Self {
            kubernetes: tree.get(FILE.rules).map(|rules| rules.at),
            services,
            networks: Keyed::read(tree, FILE.networks, ComposeNetwork::read),
            volumes: Keyed::read(tree, FILE.volumes, ComposeVolume::read),
            secrets: Keyed::read(tree, FILE.secrets, ComposeData::read),
            configs: Keyed::read(tree, FILE.configs, ComposeData::read),
        }
    }
}
