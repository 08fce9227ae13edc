//! The volumes of a Compose project: those that its files declare, and those that the images of its services do.

use std::collections::{BTreeMap, BTreeSet};

use model::spec::{
    ContainerSpec, IMAGE_VOLUME_LABEL, Labels, Mount, MountKind, STACK_LABEL, ServiceSpec, template_prefix,
};

use super::literal::quote;
use super::mount::{OWN_SLOT, slot_volume};
use crate::compose::ComposeService;

/// Makes the mounts that keep the volumes of a service's image, like anonymous volumes of the file.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ImageMounts {
    namespace: String,
    key: String,
    /// The paths that the file mounts, also those whose files travel as configs.
    taken: BTreeSet<String>,
    /// The same for each companion, in the order of the spec.
    pub companions: Vec<ImageMounts>,
}

/// A path of a container from its root. Published images also declare relative paths.
fn from_root(path: &str) -> String {
    let parts = path.split('/').filter(|part| !matches!(*part, "" | "."));
    format!("/{}", Vec::from_iter(parts).join("/"))
}

impl ImageMounts {
    pub(super) fn of_service(namespace: &str, service: &ComposeService, spec: &ServiceSpec) -> Self {
        let pairs = service.containers().zip(spec.task.containers());
        let mut companions =
            Vec::from_iter(pairs.map(|(own, container)| Self::new(namespace, &own.key, container)));
        let first = companions.remove(0);
        Self { companions, ..first }
    }

    fn new(namespace: &str, key: &str, container: &ContainerSpec) -> Self {
        let secrets = container.secrets.iter().map(|secret| &secret.target.name);
        let files = secrets.chain(container.configs.iter().map(|config| &config.target.name));
        let mounts = container.mounts.iter().map(|mount| &mount.target);
        let taken = mounts.chain(files.filter(|name| name.starts_with('/')));
        Self {
            namespace: namespace.to_owned(),
            key: key.to_owned(),
            taken: taken.map(|path| from_root(path)).collect(),
            companions: Vec::new(),
        }
    }

    /// A mount for each of the image's `paths` that the file leaves free.
    pub fn of<'a>(&self, paths: impl IntoIterator<Item = &'a String>) -> Vec<Mount> {
        let paths: BTreeSet<String> = paths.into_iter().map(|path| from_root(path)).collect();
        let labels = [(STACK_LABEL, &self.namespace), (IMAGE_VOLUME_LABEL, &self.key)];
        let mount = |path: &String| {
            let mut target = path.clone();
            quote(&mut target);
            let kind = MountKind::Volume {
                name: slot_volume(&self.namespace, &self.key, path, OWN_SLOT),
                no_copy: false,
                subpath: String::new(),
                driver: String::new(),
                options: BTreeMap::new(),
                labels: labels
                    .map(|(name, value)| (name.to_owned(), value.clone()))
                    .into(),
            };
            Mount {
                kind,
                target,
                read_only: false,
            }
        };
        paths.difference(&self.taken).map(mount).collect()
    }
}

/// The volumes that the files of a project call their own.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct ProjectVolumes {
    /// Names, which may have templates.
    pub names: BTreeSet<String>,
    /// The keys of the services, which own the volumes of their images.
    pub services: BTreeSet<String>,
}

impl ProjectVolumes {
    /// Whether a volume of the stack is one of these.
    pub fn has(&self, name: &str, labels: &Labels) -> bool {
        (labels.get(IMAGE_VOLUME_LABEL)).is_some_and(|key| self.services.contains(key))
            || self.names.iter().any(|own| fits(own, name))
    }
}

/// Whether the name of a volume begins and ends as a name with templates does.
fn fits(own: &str, name: &str) -> bool {
    match (template_prefix(own), own.rsplit_once("}}")) {
        (Some(start), Some((_, end))) => name.strip_prefix(start).is_some_and(|rest| rest.ends_with(end)),
        _ => own == name,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_image_gets_a_volume_for_each_path_that_the_file_leaves_free() {
        let mut service = ServiceSpec::default();
        service.task.container.mounts.push(Mount {
            kind: MountKind::Tmpfs(model::spec::TmpfsMount::default()),
            target: "/tmp/".into(),
            read_only: false,
        });
        let paths = ["/tmp", "db/", "/db", "/{{x}}"].map(String::from);
        let mounts = ImageMounts::new("shop", "pg", &service.task.container).of(&paths);
        let targets = Vec::from_iter(mounts.iter().map(|mount| mount.target.as_str()));
        assert_eq!(targets, ["/db", "/{{\"{{\"}}x}}"]);
        let name = mounts[0].disk_volume().unwrap().name;
        assert_eq!(name, slot_volume("shop", "pg", "/db/", OWN_SLOT));
    }

    #[test]
    fn a_project_has_its_named_volumes_and_those_of_its_services() {
        let own = ProjectVolumes {
            names: ["shop_data".into(), "shop_log-{{.Task.Slot}}".into()].into(),
            services: ["db".into()].into(),
        };
        for (name, service, wanted) in [
            ("shop_data", "", true),
            ("shop_data2", "", false),
            ("shop_log-2", "", true),
            ("shop_db-x-1", "db", true),
            ("shop_db-x-1", "db-x", false),
        ] {
            let labels = [(IMAGE_VOLUME_LABEL.to_owned(), service.to_owned())].into();
            assert_eq!(own.has(name, &labels), wanted, "{name}");
        }
    }
}
