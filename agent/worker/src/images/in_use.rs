//! Finds the images that must not be removed from this host.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use runtime::{ContainerState, Runtime};
use tonic::Status;

use super::Images;
use crate::blocking::blocking;
use crate::container_labels::{IMAGE_ID_LABEL, MOUNTED_IMAGES_LABEL};

/// Longest wait for the answer of a manager which images the services need.
const NEEDED_LIMIT: Duration = Duration::from_secs(5);

/// IDs of the images that the containers of this host use, including stopped containers.
fn of_containers(runtime: &Runtime) -> BTreeSet<String> {
    let containers = runtime.list();
    containers.iter().flat_map(|c| of_container(&c.labels)).collect()
}

/// IDs of the image of a container with these labels, and of the images that it mounts.
fn of_container(labels: &BTreeMap<String, String>) -> Vec<String> {
    let lists = [IMAGE_ID_LABEL, MOUNTED_IMAGES_LABEL]
        .into_iter()
        .filter_map(|label| labels.get(label));
    lists.flat_map(|ids| ids.split(',')).map(str::to_owned).collect()
}

impl Images {
    /// IDs of the images that the running containers of this host use.
    pub(crate) fn of_running_containers(&self) -> BTreeSet<String> {
        let running = self.runtime.list().into_iter();
        let running = running.filter(|c| matches!(c.state, ContainerState::Running { .. }));
        running.flat_map(|c| of_container(&c.labels)).collect()
    }

    /// IDs of the images that the containers of this host use, including stopped containers.
    pub(crate) fn of_containers(&self) -> BTreeSet<String> {
        of_containers(&self.runtime)
    }

    /// IDs of the images that must not be removed: those of containers, and those that services need for their present
    /// version or for a rollback.
    ///
    /// # Errors
    /// UNAVAILABLE if this node is in a cluster, but no manager answers which images the services need.
    pub(crate) async fn in_use(&self) -> Result<BTreeSet<String>, Status> {
        let needed = if self.keychain.node().is_some() {
            let asked = tokio::time::timeout(NEEDED_LIMIT, self.manager.needed_images()).await;
            let unknown = |why: &str| {
                Status::unavailable(format!(
                    "no image was removed, because no manager answered which images the services need: {why}"
                ))
            };
            asked
                .map_err(|_| unknown("no manager answers"))?
                .map_err(|status| unknown(status.message()))?
        } else {
            Vec::new()
        };
        let (runtime, store) = (self.runtime.clone(), self.store.clone());
        let found = move || {
            let mut ids = of_containers(&runtime);
            ids.extend(needed.iter().filter_map(|text| store.find(text).ok()));
            ids
        };
        Ok(blocking(found).await?)
    }
}
