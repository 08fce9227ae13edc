//! Opens the files of a container for a copy. A container that does not run gets its volumes and folders for that time.

use std::path::PathBuf;
use std::sync::Arc;

use model::TaskId;
use runtime::copy::{CopyError, RootFolder};
use runtime::{ContainerConfig, ContainerState, MountConfig};

use super::create::random;
use super::options::Moment;
use super::{HostContainers, image_mounts};
use crate::file_servers::{self, LONG_PATIENCE};
use crate::mount_table::{contains, mounts_of};
use crate::tasks::{Described, TaskContext, container_config};
use crate::volume_gates::WriterGate;
use causes::chain;

/// The volumes that are mounted for a copy. Dropping this value unmounts those that no container uses.
pub(crate) struct LentVolumes {
    context: Arc<TaskContext>,
    /// The copy is a user of its own, so that its end takes no volume from the container if that starts meanwhile.
    user: TaskId,
    names: Vec<String>,
}

impl Drop for LentVolumes {
    fn drop(&mut self) {
        let (context, user, names) = (self.context.clone(), self.user, std::mem::take(&mut self.names));
        tokio::task::spawn_blocking(move || {
            for name in names {
                context
                    .volumes
                    .release(&name, user, &|at| context.is_mounted_elsewhere("", at));
            }
        });
    }
}

impl HostContainers {
    /// Counts a copy into a container as a writer of its volumes, until the result is dropped. May block.
    ///
    /// # Errors
    /// A volume of the container is sealed, or its mounts cannot be read.
    pub(crate) fn announce_copy(&self, id: &str) -> Result<WriterGate, CopyError> {
        let context = &self.tasks;
        let mounted = || -> std::io::Result<Vec<String>> {
            let mounts = context
                .runtime
                .inspect(id)
                .map_or(Ok(Vec::new()), |info| mounts_of(&info))?;
            let mut names = Vec::new();
            for volume in context.volumes.list()? {
                if contains(&mounts, context.volumes.location(&volume.name)?.as_ref()) {
                    names.push(volume.name);
                }
            }
            Ok(names)
        };
        let names = match self.described(id) {
            Ok(of) => Ok(container_config::names_of_volumes(&of, &context.facts())),
            Err(_) => mounted().map_err(chain),
        };
        (names.and_then(|names| context.arrive_at(&names))).map_err(|problem| CopyError::Container {
            id: id.into(),
            problem,
        })
    }

    /// Opens the files of a container as its program sees them, also of one that belongs to a task. May block.
    ///
    /// # Errors
    /// The files are gone, or a mount is unknown or fails. A copy without this mount would read or write the wrong files.
    pub(crate) fn open_files(
        &self,
        id: &str,
        write: bool,
    ) -> Result<(RootFolder, Option<LentVolumes>), CopyError> {
        let runtime = &self.tasks.runtime;
        if let Some(tree) = runtime.running_tree(id)? {
            return Ok((tree, None));
        }
        let failed = |problem: String| CopyError::Container {
            id: id.into(),
            problem,
        };
        let of = self.described(id).map_err(failed)?;
        file_servers::check(&self.tasks.host_paths(&of), LONG_PATIENCE).map_err(|e| failed(chain(e)))?;
        let (mounts, lent) = self.lend_mounts(id, &of, write).map_err(failed)?;
        let mut config = ContainerConfig {
            mounts,
            ..ContainerConfig::default()
        };
        if let Some(entry) = self.get(id) {
            image_mounts::apply(self, &entry, &mut config, Moment::Start)
                .map_err(|e| failed(e.to_string()))?;
        }
        let tree = runtime.mounted_tree(id, write, &config.mounts, of.spec.container.read_only)?;
        Ok((tree, Some(lent)))
    }

    /// The paths of this host behind the mounts of a container, each with its path in the container. Empty if the mounts are unknown.
    pub(crate) fn mounted_paths(&self, id: &str) -> Vec<(PathBuf, PathBuf)> {
        (self.described(id)).map_or_else(|_| Vec::new(), |of| self.tasks.mounted_paths(&of))
    }

    fn described(&self, id: &str) -> Result<Described, String> {
        let Some(entry) = self.get(id) else {
            let unknown =
                "its mounts are unknown, because no manager has sent its task to this node: try again later";
            return self
                .last_known_task(id)
                .map(|task| Described::of_task(&task))
                .ok_or_else(|| unknown.into());
        };
        match entry.damage() {
            Some(damage) => Err(format!(
                "its mounts are unknown, because {damage}: `rswarm export` writes its files without the mounts"
            )),
            None => entry.described(&[]).map_err(|e| e.to_string()),
        }
    }

    fn lend_mounts(
        &self,
        id: &str,
        of: &Described,
        write: bool,
    ) -> Result<(Vec<MountConfig>, LentVolumes), String> {
        let context = &self.tasks;
        let image = context.image_of(id, &of.spec.container).map_err(chain)?;
        let facts = context.facts();
        let is_new = context
            .runtime
            .inspect(id)
            .is_some_and(|info| info.state == ContainerState::Created);
        let mut lent = LentVolumes {
            context: context.clone(),
            user: TaskId(random().map_err(|e| e.to_string())?),
            names: Vec::new(),
        };
        for wanted in container_config::volumes_of(of, &image, &facts)? {
            let name = &wanted.record.name;
            let failed = |why: String| format!("volume {name}: {why}");
            let stored = context
                .volumes
                .get(name)
                .ok_or_else(|| failed("it was removed".into()))?;
            // An ended task must not bring back the options that its service had earlier.
            let record = if of.task().is_some() {
                &stored
            } else {
                &wanted.record
            };
            let mounted = context
                .volumes
                .mount(record, lent.user, &|at| context.is_mounted_elsewhere("", at));
            mounted.map_err(|e| failed(chain(e)))?;
            lent.names.push(name.clone());
            // The start fills only an empty volume, so the files of the image must arrive before those of the copy.
            if wanted.is_filled && (write || is_new) && context.runtime.changes(id).exists() {
                let fill = |folder: &std::path::Path| {
                    context
                        .runtime
                        .copy_folder(id, &wanted.target, folder)
                        .map_err(chain)
                };
                context.volumes.fill(name, fill).map_err(failed)?;
            }
        }
        let mut mounts =
            container_config::mount_configs(of, &image, &context.volumes, &facts).map_err(chain)?;
        // Scratch folders end with their task, whose other files stay.
        mounts.retain(|mount| match &mount.source {
            runtime::MountSource::Beneath { folder, .. } => {
                !folder.starts_with(facts.scratch) || folder.exists()
            }
            _ => true,
        });
        Ok((mounts, lent))
    }
}
