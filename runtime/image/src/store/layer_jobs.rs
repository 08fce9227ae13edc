//! Protects the layers that running loads, imports, pulls and builds use from removal. The layers of a failed operation
//! are removed.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::fs;
use std::io::Read;

use parking_lot::{Mutex, MutexGuard};

use super::index::NoteKind;
use super::{ImageStore, ScratchFolder, StoreError, parse};
use crate::layer::UnpackError;

/// The layers that running operations use, by digest.
#[derive(Default)]
pub(crate) struct LayerJobs(Mutex<BTreeMap<String, LayerUse>>);

/// How running operations use one layer.
#[derive(Default)]
struct LayerUse {
    jobs: usize,
    /// Whether the layer is removed when the last operation that uses it ends. The layer stays if an image uses it by
    /// then.
    temporary: bool,
}

impl fmt::Debug for LayerJobs {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(out, "LayerJobs({})", self.uses().len())
    }
}

impl LayerJobs {
    fn uses(&self) -> MutexGuard<'_, BTreeMap<String, LayerUse>> {
        self.0.lock()
    }
}

/// A running load, import, pull or build. When it ends, the layers that it added and that no image uses are removed.
#[derive(Debug)]
pub struct LayerJob {
    store: ImageStore,
    layers: BTreeSet<String>,
}

impl ImageStore {
    pub(crate) fn layer_job(&self) -> LayerJob {
        LayerJob {
            store: self.clone(),
            layers: BTreeSet::new(),
        }
    }

    /// Protects the layers of an image config from removal until the returned value is dropped. This includes layers
    /// that arrive later.
    ///
    /// # Errors
    /// [`StoreError::Config`] if the config or its list of layers is invalid.
    pub fn hold_layers_of(&self, config: &[u8]) -> Result<LayerJob, StoreError> {
        let mut job = self.layer_job();
        for layer in &parse(config)?.rootfs.diff_ids {
            job.hold(layer);
        }
        Ok(job)
    }

    /// Deletes the parts of broken transfers, and returns their size in bytes. They all stay while an operation holds
    /// layers, because a running pull may continue any of them.
    pub(crate) fn remove_broken_transfers(&self) -> u64 {
        // The lock is held so that no pull begins meanwhile.
        let uses = self.layer_jobs().uses();
        if !uses.is_empty() {
            return 0;
        }
        let remove = |part: &fs::DirEntry| {
            let bytes = part.metadata().ok()?.len();
            fs::remove_file(part.path()).ok().map(|()| bytes)
        };
        let parts = files::entries_in(self.root().join("partial"))
            .inspect_err(|error| tracing::warn!(%error, "a prune cannot list the parts of transfers"));
        parts.unwrap_or_default().iter().filter_map(remove).sum()
    }

    /// Removes the given layers, except those that an image or a running operation uses. The caller must hold the lock
    /// of the image names, so that no new image uses one of the layers meanwhile. The caller must drop the returned
    /// folder after it has released the lock, because deleting the files takes time.
    pub(crate) fn remove_layers(&self, layers: impl IntoIterator<Item = String>) -> Option<ScratchFolder> {
        let kept = match self.needed_layers() {
            Ok(kept) => kept,
            Err(error) => {
                tracing::warn!(error = causes::chain(error), "unused layers were not removed");
                return None;
            }
        };
        let mut uses = self.layer_jobs().uses();
        // On a full disk the temporary folder may be impossible. In that case the files are deleted in place.
        let aside = self.scratch().ok();
        for (number, layer) in layers.into_iter().filter(|l| !kept.contains(l)).enumerate() {
            if let Some(used) = uses.get_mut(&layer) {
                used.temporary = true;
                continue;
            }
            // The packed form goes first, so that the layer is not offered to other hosts any more.
            self.remove_packed(&layer);
            self.index().remove(NoteKind::Layer, layer.as_bytes());
            let _ = fs::remove_dir_all(self.folder_layers_of(&layer));
            let folder = self.layer_folder(&layer);
            let moved = aside
                .as_ref()
                .is_some_and(|a| fs::rename(&folder, a.path.join(number.to_string())).is_ok());
            if !moved {
                let _ = fs::remove_dir_all(folder);
            }
        }
        aside
    }
}

impl LayerJob {
    /// Protects a layer from removal while this operation runs. Returns whether the store has the layer.
    pub(crate) fn hold(&mut self, layer: &str) -> bool {
        if self.layers.insert(layer.to_owned()) {
            self.store
                .layer_jobs()
                .uses()
                .entry(layer.to_owned())
                .or_default()
                .jobs += 1;
        }
        self.store.layer_folder(layer).exists()
    }

    /// Unpacks a layer into the store and checks its digest, if the store does not have the layer yet.
    pub(crate) fn add(&mut self, source: impl Read, wanted: &str) -> Result<(), UnpackError> {
        let jobs = self.store.layer_jobs();
        if self.layers.insert(wanted.to_owned()) {
            jobs.uses().entry(wanted.to_owned()).or_default().jobs += 1;
        }
        let new = !self.store.layer_folder(wanted).exists();
        self.store.add_layer(source, Some(wanted))?;
        if new && let Some(used) = jobs.uses().get_mut(wanted) {
            used.temporary = true;
        }
        Ok(())
    }

    /// Unpacks a layer whose digest is not known into the store. Returns its digest.
    pub(crate) fn add_unknown(&mut self, source: impl Read) -> Result<String, UnpackError> {
        let layer = self.store.add_layer(source, None)?;
        if self.layers.insert(layer.clone()) {
            let mut uses = self.store.layer_jobs().uses();
            let used = uses.entry(layer.clone()).or_default();
            used.jobs += 1;
            used.temporary = true;
        }
        Ok(layer)
    }
}

impl Drop for LayerJob {
    fn drop(&mut self) {
        let mut left = Vec::new();
        let mut uses = self.store.layer_jobs().uses();
        for layer in &self.layers {
            if let Some(used) = uses.get_mut(layer) {
                used.jobs -= 1;
                if used.jobs == 0 && uses.remove(layer).is_some_and(|used| used.temporary) {
                    left.push(layer.clone());
                }
            }
        }
        drop(uses);
        if !left.is_empty() {
            let names = self.store.references();
            let gone = self.store.remove_layers(left);
            drop(names);
            drop(gone);
        }
    }
}
