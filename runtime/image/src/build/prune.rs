//! Empties the build cache, and measures how much disk space it uses.

use std::collections::BTreeSet;
use std::time::Duration;

use super::cache::BuildCache;
use crate::store::{DiskShare, ImageStore, StoreError, bytes_below};

impl ImageStore {
    /// Empties the build cache: removes the results of all steps, unused cache folders, and layers that no image has.
    /// Returns the number of freed bytes.
    ///
    /// # Errors
    /// [`StoreError::Io`] when a file cannot be removed; [`StoreError::UnknownLayersInUse`] if the layers had to stay.
    pub fn prune_builds(&self) -> Result<u64, StoreError> {
        Ok(self.prune_build_scopes(|_| true)? + self.remove_contexts(Duration::ZERO))
    }

    /// Returns the cache scopes of which the build cache has something, without the common scope 0.
    pub fn build_scopes(&self) -> BTreeSet<u64> {
        BuildCache::of(self).scopes().split_off(&1)
    }

    /// Like [`Self::prune_builds`], but only for some cache scopes. Build contexts stay.
    ///
    /// # Errors
    /// Those of [`Self::prune_builds`].
    pub fn prune_build_scopes(&self, scopes: impl Fn(u64) -> bool) -> Result<u64, StoreError> {
        let at = |source| StoreError::Io {
            path: self.root().display().to_string(),
            source,
        };
        // A prune that cannot delete layers changes nothing.
        self.needed_layers()?;
        let cache = BuildCache::of(self);
        let (layers, folders) = cache.clear(scopes).map_err(at)?;
        Ok(folders + self.remove_unused(layers)?)
    }

    /// Like [`Self::prune_builds`], but only for what no build has used for the duration `unused`. Folders of cache mounts stay.
    ///
    /// # Errors
    /// [`StoreError`] if the layers had to stay.
    pub fn prune_old_builds(&self, unused: Duration) -> Result<u64, StoreError> {
        self.needed_layers()?;
        Ok(self.remove_contexts(unused) + self.remove_unused(BuildCache::of(self).expire(unused))?)
    }

    /// Removes the results of build steps that no build has used for the duration `unused`, and their layers if no
    /// image has them. Returns the number of freed bytes. The store records the last use of a step only once per hour.
    pub fn expire_builds(&self, unused: Duration) -> u64 {
        self.remove_unused(BuildCache::of(self).expire(unused))
            .inspect_err(|error| {
                tracing::warn!(
                    error = causes::chain(error),
                    "the layers of old builds were not removed"
                )
            })
            .unwrap_or(0)
    }

    /// Returns the disk usage of the build cache: layers that no image has, folders of cache mounts, and build
    /// contexts.
    ///
    /// # Errors
    /// [`StoreError`] if the folder of the images cannot be read.
    pub fn disk_use_of_builds(&self) -> Result<DiskShare, StoreError> {
        let images = self.layers_of_images()?;
        let is_here = |layer: &String| !images.contains(layer) && self.layer_folder(layer).exists();
        let layers: Vec<String> = self.layers_of_steps().into_iter().filter(is_here).collect();
        let folders = BuildCache::of(self).mounted_folders();
        let (contexts, context_bytes) = self.kept_contexts();
        let folder_bytes: u64 = folders.iter().map(|f| bytes_below(f)).sum();
        let bytes = self.size_of_layers(&layers) + folder_bytes + context_bytes;
        Ok(DiskShare {
            total: (layers.len() + folders.len()) as u64 + contexts,
            active: 0,
            bytes,
            reclaimable: bytes,
        })
    }

    /// Removes those of the given layers that no image and no running build uses. Returns their total size in bytes.
    pub(crate) fn remove_unused(&self, layers: Vec<String>) -> Result<u64, StoreError> {
        if layers.is_empty() {
            return Ok(0);
        }
        let layers: BTreeSet<String> = layers.into_iter().collect();
        // The lock prevents that a new image uses these layers. The files are deleted after it is released.
        let names = self.references();
        let kept = self.needed_layers()?;
        let sized = layers.iter().filter(|l| !kept.contains(*l));
        let sizes: Vec<_> = sized
            .map(|l| (l.clone(), bytes_below(&self.layer_folder(l))))
            .collect();
        let aside = self.remove_layers(layers);
        drop(names);
        drop(aside);
        let gone = sizes
            .iter()
            .filter(|(layer, _)| !self.layer_folder(layer).exists());
        Ok(gone.map(|(_, bytes)| bytes).sum())
    }
}
