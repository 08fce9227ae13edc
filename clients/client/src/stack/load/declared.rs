//! The services and volumes that a project declares.

use std::collections::BTreeSet;

use deploy::{ProjectVolumes, ServiceOutline};
use model::NodeId;
use model::spec::{DeclaredService, MountKind, STACK_LABEL, ServiceSpec};

/// The services of all profiles. Those without one of the `specs` would follow their written paths to the node `here`.
pub(crate) fn services(
    stack: &str,
    outline: &[ServiceOutline],
    specs: &[ServiceSpec],
    here: Option<NodeId>,
) -> Vec<DeclaredService> {
    // Each host has files such as docker.sock.
    let is_folder = |path: &String| !path.starts_with('/') || std::path::Path::new(path).is_dir();
    let describe = |service: &ServiceOutline| {
        let name = deploy::service_name(stack, &service.key);
        let constraints = match (specs.iter().find(|spec| spec.name == name), here) {
            (Some(spec), _) => spec.task.placement.constraints.clone(),
            (None, Some(node))
                if service.constraints.is_empty() && service.written_paths.iter().any(is_folder) =>
            {
                vec![format!("node.id=={node}")]
            }
            (None, _) => service.constraints.clone(),
        };
        let containers = outline
            .iter()
            .filter(|own| *own.host.as_ref().unwrap_or(&own.key) == service.key);
        DeclaredService {
            name,
            image: service.image.clone(),
            is_active: service.is_active,
            volumes: containers.flat_map(|own| own.volumes.clone()).collect(),
            constraints,
        }
    };
    outline
        .iter()
        .filter(|service| service.host.is_none())
        .map(describe)
        .collect()
}

/// The volumes that the specs of a stack declare as its own.
pub fn declared_volumes<'a>(
    stack: &str,
    services: impl Iterator<Item = &'a ServiceSpec>,
) -> BTreeSet<String> {
    let mounts = services.flat_map(|service| service.task.mounts());
    let own = mounts.filter_map(|mount| match &mount.kind {
        MountKind::Volume { name, labels, .. } if labels.get(STACK_LABEL).is_some_and(|s| s == stack) => {
            Some(name.clone())
        }
        _ => None,
    });
    own.collect()
}

/// The volumes that a command may delete.
#[derive(Debug, Default)]
pub struct StackVolumes {
    /// The volumes of its services.
    pub named: ProjectVolumes,
    /// Whether it also means all others that the stack has made.
    pub takes_all: bool,
    /// External volumes, and those of the services that stay. They stay, even if they are named.
    pub kept: ProjectVolumes,
}
