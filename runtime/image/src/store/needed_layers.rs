//! Finds the layers that must stay, also if the config of an image is damaged.

use std::collections::BTreeSet;
use std::fmt;
use std::sync::Arc;

use parking_lot::Mutex;

use super::{ImageStore, StoreError};

type IsUsed = Arc<dyn Fn(&str) -> bool + Send + Sync>;

/// Tells whether a container may use an image. The store itself knows no containers.
#[derive(Default)]
pub(super) struct ContainerCheck(Mutex<Option<IsUsed>>);

impl fmt::Debug for ContainerCheck {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        out.write_str("ContainerCheck")
    }
}

impl ImageStore {
    /// Sets the function that tells whether a container may use the image with an ID. The store asks only about images whose config
    /// is damaged. The function must not call the store. Without a function, the store assumes that no container exists.
    pub fn set_container_check(&self, is_used: impl Fn(&str) -> bool + Send + Sync + 'static) {
        *self.inner.container_check.0.lock() = Some(Arc::new(is_used));
    }

    /// Returns the digests of the layers of all images whose config can be read. It serves reports, never deletions.
    pub(crate) fn layers_of_images(&self) -> Result<BTreeSet<String>, StoreError> {
        let documents = self.ids()?.into_iter().filter_map(|id| self.document(&id).ok());
        Ok(documents
            .flat_map(|document| document.rootfs.diff_ids.clone())
            .collect())
    }

    /// Returns the digests of the layers that must not be deleted. A damaged image without a container needs none.
    ///
    /// # Errors
    /// [`StoreError::UnknownLayersInUse`] if a container uses a damaged image. Every I/O error is returned too, because it may pass.
    pub(crate) fn needed_layers(&self) -> Result<BTreeSet<String>, StoreError> {
        let check = self.inner.container_check.0.lock().clone();
        let mut layers = BTreeSet::new();
        for id in self.ids()? {
            match self.listed_document(&id) {
                Ok(Some(document)) => layers.extend(document.rootfs.diff_ids.iter().cloned()),
                Ok(None) => {}
                Err(error) if error.is_damaged_image() => {
                    if check.as_ref().is_some_and(|is_used| is_used(&id)) {
                        return Err(StoreError::UnknownLayersInUse(id));
                    }
                }
                Err(error) => return Err(error),
            }
        }
        Ok(layers)
    }
}
