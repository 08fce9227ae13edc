//! Finds the image from which a container was made. The name in its spec may mean another image by now.

use image::{Image, StoreError};
use model::spec::ContainerSpec;

use super::context::TaskContext;
use crate::container_labels::IMAGE_ID_LABEL;

impl TaskContext {
    /// A label of a container; `None` if this host has no record of the container.
    pub(crate) fn label_of(&self, container: &str, label: &str) -> Option<String> {
        self.runtime.inspect(container)?.labels.remove(label)
    }

    /// The image of a container. Only a container without a record has that of its `spec`.
    pub(crate) fn image_of(&self, container: &str, spec: &ContainerSpec) -> Result<Image, StoreError> {
        let id = self.label_of(container, IMAGE_ID_LABEL);
        self.images.store.resolve(id.as_ref().unwrap_or(&spec.image))
    }

    /// [`Self::image_of`] for work that must go on without the image. `effect` tells the log what happens then.
    pub(super) fn image_or_warning(
        &self,
        container: &str,
        spec: &ContainerSpec,
        effect: &str,
    ) -> Option<Image> {
        self.image_of(container, spec)
            .map_err(|error| {
                tracing::warn!(
                    container,
                    error = causes::chain(error),
                    "cannot read the image of a container: {effect}"
                )
            })
            .ok()
    }
}
