//! Removes images that are not needed, and records when each image was last used. The module `prune_plan` decides which
//! images are removed.

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::io;
use std::os::unix::fs::MetadataExt;
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use super::index::{ImageNote, NoteKind, StepNote, is_use_due, now_ms};
use super::prune_plan::{Disk, PruneRequest, StoredImage, plan_prune, plan_room};
use super::{ImageStore, Removed, StoreError};

/// What the removal of unused images has done.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct Pruned {
    /// The names and images that were removed.
    pub removed: Vec<Removed>,
    /// Number of freed bytes.
    pub bytes: u64,
}

/// How much disk space one kind of objects needs, such as images.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct DiskShare {
    /// Number of all objects.
    pub total: u64,
    /// Number of objects that are in use.
    pub active: u64,
    /// Total size of all objects in bytes.
    pub bytes: u64,
    /// Number of bytes that become free if all unused objects are removed.
    pub reclaimable: u64,
}

impl ImageStore {
    /// Records that an image is used at this moment.
    pub fn mark_used(&self, id: &str) {
        if self.noted_use(id).is_none_or(is_use_due) {
            let note = ImageNote { used_ms: now_ms() };
            self.index().put(NoteKind::Image, id.as_bytes(), &note);
        }
    }

    fn noted_use(&self, id: &str) -> Option<u64> {
        let note: ImageNote = self.index().get(NoteKind::Image, id.as_bytes())?;
        Some(note.used_ms)
    }

    /// Returns when an image was last used, in milliseconds since 1970. If no use was recorded, returns the time when
    /// the image arrived.
    fn last_used_ms(&self, id: &str) -> u64 {
        let came = || {
            let at = fs::metadata(self.config_path(id)).ok()?.modified().ok()?;
            u64::try_from(at.duration_since(UNIX_EPOCH).ok()?.as_millis()).ok()
        };
        self.noted_use(id).or_else(came).unwrap_or(0)
    }

    /// Removes what failed transfers and old builds have left, if it is at least `age` old: layers that no image has
    /// and no build can reuse, incomplete layers, and files of build contexts.
    pub fn remove_leftovers(&self, age: Duration) {
        let old = |changed: Option<SystemTime>| {
            changed
                .and_then(|at| at.elapsed().ok())
                .is_some_and(|passed| passed >= age)
        };
        let entries = |folder: &str| {
            files::entries_in(self.root().join(folder))
                .inspect_err(
                    |error| tracing::warn!(%error, folder, "a prune cannot list a folder of the images"),
                )
                .unwrap_or_default()
                .into_iter()
        };
        for entry in entries("partial") {
            if old(entry.metadata().and_then(|m| m.modified()).ok()) {
                let _ = fs::remove_file(entry.path());
            }
        }
        self.remove_contexts(age);
        let steps = self.layers_of_steps();
        // The modification time of the folder comes from the image. The ctime shows when the layer arrived.
        let came = |entry: &fs::DirEntry| {
            let seconds = u64::try_from(entry.metadata().ok()?.ctime()).ok()?;
            Some(UNIX_EPOCH + Duration::from_secs(seconds))
        };
        // The lock is held so that no new image can use one of these layers meanwhile.
        let names = self.references();
        let left: Vec<String> = entries("layers")
            .filter(|entry| old(came(entry)))
            .map(|entry| format!("sha256:{}", entry.file_name().to_string_lossy()))
            .filter(|layer| !steps.contains(layer))
            .collect();
        let aside = self.remove_layers(left);
        drop(names);
        drop(aside);
    }

    /// Returns the used and free space of the disk that contains the image store.
    ///
    /// # Errors
    /// The error of statvfs(2), which reads these values.
    pub fn disk(&self) -> io::Result<Disk> {
        let stat = rustix::fs::statvfs(self.root())?;
        let blocks = Disk {
            used: stat.f_blocks.saturating_sub(stat.f_bfree) * stat.f_frsize,
            free: stat.f_bavail * stat.f_frsize,
        };
        Ok(blocks.limited_by_inodes(stat.f_ffree, stat.f_files))
    }

    /// Removes the unused images that a user selected with `request`. `in_use` has the IDs of the images that are in
    /// use; they stay. A request without filters also deletes the parts of broken transfers.
    ///
    /// # Errors
    /// [`StoreError`] if the store cannot be read or written.
    pub fn prune(&self, request: &PruneRequest, in_use: &BTreeSet<String>) -> Result<Pruned, StoreError> {
        let steps = self.layers_of_steps();
        let takes_parts =
            request.until_ms.is_none() && request.labels.is_empty() && request.without_labels.is_empty();
        // The parts go first, because the removal of an image needs some space.
        let parts = if takes_parts {
            self.remove_broken_transfers()
        } else {
            0
        };
        let mut pruned = self.remove_planned(in_use, &steps, |images, _| plan_prune(request, images))?;
        pruned.bytes += parts;
        Ok(pruned)
    }

    /// If the disk is almost full, removes the images that were not used for the longest time. Images with a name stay,
    /// and so do the images in use, whose IDs are in `in_use`.
    ///
    /// # Errors
    /// [`StoreError`] if the store cannot be read or written.
    pub fn make_room(&self, in_use: &BTreeSet<String>) -> Result<Pruned, StoreError> {
        let disk = self.disk().map_err(|source| StoreError::Io {
            path: self.root().display().to_string(),
            source,
        })?;
        self.remove_planned(in_use, &BTreeSet::new(), |images, layers| {
            plan_room(disk, images, layers)
        })
    }

    /// Returns the disk usage of all images, with the unpacked and packed forms of their layers. `in_use` has the IDs
    /// of the images that are in use.
    ///
    /// # Errors
    /// [`StoreError`] if the folder of the images cannot be read.
    pub fn disk_use(&self, in_use: &BTreeSet<String>) -> Result<DiskShare, StoreError> {
        let names = self.references().clone();
        let images = self.stored_images(&names, in_use)?;
        let layers = self.layer_bytes(&images);
        // Layers of build steps stay when their images are removed. `builder prune` removes them.
        let steps = self.layers_of_steps();
        let needed: BTreeSet<&String> = images
            .iter()
            .filter(|i| i.in_use)
            .flat_map(|i| &i.layers)
            .chain(&steps)
            .collect();
        let free = layers.iter().filter(|(layer, _)| !needed.contains(layer));
        Ok(DiskShare {
            total: images.len() as u64,
            active: images.iter().filter(|i| i.in_use).count() as u64,
            bytes: layers.values().sum(),
            reclaimable: free.map(|(_, bytes)| bytes).sum(),
        })
    }

    /// Returns the layers that earlier build steps created. The next builds can use them again.
    pub(crate) fn layers_of_steps(&self) -> BTreeSet<String> {
        let all = self.index().all::<StepNote>(NoteKind::Step);
        all.into_iter().filter_map(|(_, note)| note.layer).collect()
    }

    fn stored_images(
        &self,
        names: &BTreeMap<String, String>,
        in_use: &BTreeSet<String>,
    ) -> Result<Vec<StoredImage>, StoreError> {
        // An image without a tag can be pulled again by its digest.
        let tags = names.iter().filter(|(name, _)| !name.contains('@'));
        let named: BTreeSet<&String> = tags.map(|(_, id)| id).collect();
        let mut images = Vec::new();
        for id in self.ids()? {
            let (labels, layers) = match self.listed_document(&id) {
                Ok(Some(document)) => (document.labels(), document.rootfs.diff_ids.clone()),
                Ok(None) => continue,
                // `remove_leftovers` finds the layers of a damaged image.
                Err(_) => (BTreeMap::new(), Vec::new()),
            };
            images.push(StoredImage {
                named: named.contains(&id),
                in_use: in_use.contains(&id),
                last_used_ms: self.last_used_ms(&id),
                created_ms: self.created(&id),
                labels,
                layers,
                id,
            });
        }
        Ok(images)
    }

    /// Returns the disk usage of each layer of the given images in bytes, with its unpacked and packed forms.
    fn layer_bytes(&self, images: &[StoredImage]) -> BTreeMap<String, u64> {
        let layers: BTreeSet<&String> = images.iter().flat_map(|i| &i.layers).collect();
        let bytes = |layer: &String| {
            let packed: u64 = self.packed_files(layer).into_iter().map(|(_, bytes)| bytes).sum();
            (layer.clone(), packed + self.size_of_layers([layer]))
        };
        layers.into_iter().map(bytes).collect()
    }

    /// Removes the images that the function `plan` selects. The layers in `kept` stay.
    fn remove_planned(
        &self,
        in_use: &BTreeSet<String>,
        kept: &BTreeSet<String>,
        plan: impl FnOnce(&[StoredImage], &BTreeMap<String, u64>) -> Vec<String>,
    ) -> Result<Pruned, StoreError> {
        let mut known = self.references();
        // This is asked first, so that no plan uses an image whose labels an I/O error has hidden.
        let needed = self.needed_layers();
        let images = self.stored_images(&known, in_use)?;
        let layers = self.layer_bytes(&images);
        let plan: BTreeSet<String> = plan(&images, &layers).into_iter().collect();
        if plan.is_empty() {
            return Ok(Pruned::default());
        }
        // No image is given up if that can free no space.
        needed?;
        let mut next = known.clone();
        next.retain(|_, id| !plan.contains(id));
        self.save_names(&next)?;
        let before = std::mem::replace(&mut *known, next);
        let mut pruned = Pruned::default();
        for id in &plan {
            let names = before.iter().filter(|(name, i)| *i == id && !name.contains('@'));
            pruned
                .removed
                .extend(names.map(|(name, _)| Removed::Untagged(name.clone())));
            self.remove_document(id)?;
            self.index().remove(NoteKind::Image, id.as_bytes());
            pruned.removed.push(Removed::Deleted(id.clone()));
        }
        let (gone, left): (Vec<_>, Vec<_>) = images.iter().partition(|i| plan.contains(&i.id));
        let kept: BTreeSet<&String> = left.into_iter().flat_map(|i| &i.layers).chain(kept).collect();
        let free: BTreeSet<&String> = gone
            .into_iter()
            .flat_map(|i| &i.layers)
            .filter(|l| !kept.contains(l))
            .collect();
        pruned.bytes = free.iter().filter_map(|l| layers.get(*l)).sum();
        let aside = self.remove_layers(free.into_iter().cloned());
        self.sweep_manifests(known.keys());
        drop(known);
        drop(aside);
        self.changes().notify();
        Ok(pruned)
    }
}
