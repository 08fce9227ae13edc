//! Finds the images that must not be removed from this host.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use causes::chain;
use proto::dispatch::NeededImagesReply;
use runtime::{ContainerInfo, ContainerState, Runtime};
use tonic::Status;

use super::Images;
use crate::blocking::blocking;
use crate::container_labels::{IMAGE_ID_LABEL, MOUNTED_IMAGES_LABEL, task_of};

/// Longest wait for the answer of a manager which images the services need.
const NEEDED_LIMIT: Duration = Duration::from_secs(5);

/// IDs of the image of a container with these labels, and of the images that it mounts.
fn of_container(labels: &BTreeMap<String, String>) -> Vec<String> {
    let lists = [IMAGE_ID_LABEL, MOUNTED_IMAGES_LABEL]
        .into_iter()
        .filter_map(|label| labels.get(label));
    lists.flat_map(|ids| ids.split(',')).map(str::to_owned).collect()
}

/// Whether a container of this host uses the image with this ID. Also true if the containers cannot be listed.
pub(super) fn may_have_container(runtime: &Runtime, id: &str) -> bool {
    let Ok(all) = runtime.try_list() else {
        return true;
    };
    all.iter()
        .flat_map(|c| of_container(&c.labels))
        .any(|used| used == id)
}

impl Images {
    /// IDs of the images that the running containers of this host use.
    pub(crate) async fn of_running_containers(&self) -> Result<BTreeSet<String>, Status> {
        let all = self.containers().await?;
        let running = all
            .iter()
            .filter(|c| matches!(c.state, ContainerState::Running { .. }));
        Ok(running.flat_map(|c| of_container(&c.labels)).collect())
    }

    /// IDs of the images that the containers of this host use, including stopped containers. An ended task that has lost its
    /// files keeps only its log, which needs no image.
    pub(crate) async fn of_containers(&self) -> Result<BTreeSet<String>, Status> {
        let (mut all, runtime) = (self.containers().await?, self.runtime.clone());
        let is_only_log = move |c: &ContainerInfo| {
            task_of(&c.id).is_some()
                && matches!(c.state, ContainerState::Exited(_))
                && matches!(runtime.changes(&c.id).try_exists(), Ok(false))
        };
        let all = blocking(move || {
            all.retain(|c| !is_only_log(c));
            all
        })
        .await?;
        Ok(all.iter().flat_map(|c| of_container(&c.labels)).collect())
    }

    async fn containers(&self) -> Result<Vec<ContainerInfo>, Status> {
        let runtime = self.runtime.clone();
        let listed = blocking(move || runtime.try_list()).await?;
        listed
            .map_err(|error| Status::internal(format!("cannot list the containers that use images: {error}")))
    }

    /// IDs of the images that must not be removed: those of containers, and those that services need for their present
    /// version or for a rollback.
    ///
    /// # Errors
    /// UNAVAILABLE if this node is in a cluster, but no manager answers which images the services need. INTERNAL if the containers or
    /// the images cannot be read.
    pub(crate) async fn in_use(&self) -> Result<BTreeSet<String>, Status> {
        self.of_containers_and(self.needed_by_services().await?.references)
            .await
    }

    /// Like [`Self::in_use`], but only the containers count if no manager answers.
    pub(crate) async fn known_in_use(&self) -> Result<BTreeSet<String>, Status> {
        let needed = self.needed_by_services().await.unwrap_or_default();
        self.of_containers_and(needed.references).await
    }

    pub(super) async fn needed_by_services(&self) -> Result<NeededImagesReply, Status> {
        if self.keychain.node().is_none() {
            return Ok(NeededImagesReply::default());
        }
        let asked = tokio::time::timeout(NEEDED_LIMIT, self.manager.needed_images()).await;
        let unknown = |why: &str| {
            Status::unavailable(format!(
                "no image was removed, because no manager answered which images the services need: {why}"
            ))
        };
        asked
            .map_err(|_| unknown("no manager answers"))?
            .map_err(|status| unknown(status.message()))
    }

    pub(super) async fn of_containers_and(
        &self,
        references: Vec<String>,
    ) -> Result<BTreeSet<String>, Status> {
        let (mut ids, store) = (self.of_containers().await?, self.store.clone());
        blocking(move || {
            for reference in &references {
                let found = store.find_if_present(reference);
                ids.extend(found.map_err(|error| Status::internal(chain(error)))?);
            }
            Ok(ids)
        })
        .await?
    }
}
