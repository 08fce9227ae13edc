//! Mounts and fills the volumes of a container before it starts, and unmounts them after its end.

use std::collections::BTreeMap;
use std::sync::Arc;

use model::spec::LOCAL_DRIVER;

use super::container_config;
use super::context::TaskContext;
use super::described::Described;
use crate::blocking::blocking;
use crate::container_labels::shown_id;
use crate::mount_table::{MountLocation, contains, mounts_of};
use crate::volume_gates::WriterGate;
use causes::chain;

impl TaskContext {
    /// Whether a running container other than `container` has a volume mounted.
    pub(crate) fn is_mounted_elsewhere(&self, container: &str, volume: &MountLocation) -> bool {
        let others = self.runtime.list().into_iter().filter(|c| c.id != container);
        others
            .map(|c| mounts_of(&c))
            .any(|all| contains(&all, Some(volume)))
    }

    /// Mounts the volumes of a container, and fills empty ones with the files of the image. The container must exist, and
    /// must not have started. No snapshot and no seal of the volumes begins until the result is dropped, after the start.
    ///
    /// # Errors
    /// One sentence that names the volume. The container must not start after an error, because it would write its
    /// files to the wrong place.
    pub(crate) async fn prepare_volumes(
        self: &Arc<Self>,
        of: &Described,
        container: &str,
    ) -> Result<WriterGate, String> {
        let (context, of, container) = (self.clone(), of.clone(), container.to_owned());
        blocking(move || {
            let image = context
                .images
                .store
                .resolve(&of.spec.container.image)
                .map_err(chain)?;
            let all = container_config::volumes_of(&of, &image, &context.facts())?;
            let arrival = context.arrive_at(&Vec::from_iter(all.iter().map(|v| v.record.name.clone())))?;
            for wanted in all {
                let name = &wanted.record.name;
                let failed = |why: String| format!("volume {name}: {why}");
                let is_used = |volume: &MountLocation| context.is_mounted_elsewhere(&container, volume);
                context
                    .volumes
                    .mount(&wanted.record, of.number(), &is_used).map_err(|e| failed(chain(e)))?;
                if wanted.is_filled {
                    let fill = |folder: &std::path::Path| {
                        let copied = context.runtime.copy_folder(&container, &wanted.target, folder);
                        copied.map_err(|e| {
                            format!(
                                "cannot copy the files of the image at {} into the volume (volume-nocopy skips this): {}",
                                wanted.target,
                                chain(e)
                            )
                        })
                    };
                    context.volumes.fill(name, fill).map_err(failed)?;
                }
                let folder = context.volumes.path(name).join(&wanted.subpath);
                if !folder.exists() {
                    return Err(failed(format!("the volume does not contain the folder {}", wanted.subpath)));
                }
            }
            Ok(arrival)
        })
        .await?
    }

    /// Adds an event for each volume of a container: `mount` before its program starts, `unmount` after its end.
    pub(crate) fn report_volumes(&self, of: &Described, container: &str, action: &str) {
        let Ok(image) = self.images.store.resolve(&of.spec.container.image) else {
            return;
        };
        for used in container_config::volumes_of(of, &image, &self.facts()).unwrap_or_default() {
            let driver = Some(used.record.driver).filter(|driver| !driver.is_empty());
            let mut attributes = BTreeMap::from([
                ("container".to_owned(), shown_id(container)),
                ("driver".to_owned(), driver.unwrap_or_else(|| LOCAL_DRIVER.into())),
            ]);
            if action == "mount" {
                attributes.insert("destination".into(), used.target);
                attributes.insert("propagation".into(), String::new());
                attributes.insert("read/write".into(), (!used.read_only).to_string());
            }
            self.events.add("volume", action, &used.record.name, attributes);
        }
    }

    /// Removes the anonymous volumes that belong to a task.
    pub(crate) async fn remove_own_volumes(self: &Arc<Self>, task: &str) {
        let (context, id) = (self.clone(), task.to_owned());
        let removed = blocking(move || context.volumes.remove_anonymous_of(&id));
        if let Err(error) = removed.await {
            tracing::warn!(%error, task, "cannot remove the anonymous volumes of a task");
        }
    }

    /// Unmounts the volumes of an ended container, except for those that another container uses.
    pub(crate) async fn release_volumes(self: &Arc<Self>, of: &Described, container: &str) {
        self.report_volumes(of, container, "unmount");
        let names = container_config::names_of_volumes(of, &self.facts());
        if names.is_empty() {
            return;
        }
        let (context, id, container) = (self.clone(), of.number(), container.to_owned());
        let claims = of.task().map(|task| task.volumes.clone()).unwrap_or_default();
        let done = blocking(move || {
            claims.iter().for_each(|claim| context.volumes.claim_late(claim));
            for name in names {
                let is_used = |volume: &MountLocation| context.is_mounted_elsewhere(&container, volume);
                context.volumes.release(&name, id, &is_used);
            }
        });
        if let Err(error) = done.await {
            tracing::warn!(%error, task = %of.number(), "cannot unmount the volumes of a task");
        }
    }
}
