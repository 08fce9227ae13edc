//! Stores the manifests and indexes of images unchanged. So an image can be found by the digest of its manifest, and a
//! push sends the same manifest again.

use std::collections::BTreeSet;
use std::fs;
use std::path::PathBuf;

use super::{ImageStore, StoreError, at, hex};
use crate::digest::digest_of;
use crate::manifest::{ManifestDocument, path_to_image};
use crate::reference::Reference;

impl ImageStore {
    fn manifest_path(&self, digest: &str) -> PathBuf {
        self.inner.root.join("manifests").join(hex(digest))
    }

    /// Returns the manifest or index with this digest, exactly as the registry sent it.
    pub(crate) fn manifest(&self, digest: &str) -> Option<Vec<u8>> {
        fs::read(self.manifest_path(digest)).ok()
    }

    /// Stores manifests and indexes under their digests.
    pub(crate) fn keep_manifests<'a>(
        &self,
        documents: impl IntoIterator<Item = &'a [u8]>,
    ) -> Result<(), StoreError> {
        for document in documents {
            self.write(&self.manifest_path(&digest_of(document)), document)?;
        }
        Ok(())
    }

    /// Adds a pulled image to the store: with its name, if it has one, and with the digest that the registry uses for
    /// it.
    ///
    /// # Errors
    /// The errors of [`ImageStore::add_image`].
    pub(crate) fn add_pulled(
        &self,
        config: &[u8],
        name: Option<&Reference>,
        repository: &str,
        digest: &str,
    ) -> Result<String, StoreError> {
        let names = name.map(ToString::to_string);
        self.add_named(
            config,
            names.into_iter().chain([format!("{repository}@{digest}")]),
        )
    }

    /// Returns the names of all images in one repository that have a tag. `name` is any name in this repository.
    pub fn tags_of(&self, name: &Reference) -> Vec<Reference> {
        let references = self.shown_names();
        let all = references.keys().filter_map(|key| key.parse::<Reference>().ok());
        all.filter(|r| r.digest().is_none() && r.name() == name.name())
            .collect()
    }

    /// Gives an existing image another name. The name may also have a manifest digest.
    ///
    /// # Errors
    /// [`StoreError::Io`] if the names cannot be written to disk.
    pub fn add_name(&self, id: &str, name: &Reference) -> Result<(), StoreError> {
        self.change_names(|names| {
            names.insert(name.to_string(), id.to_owned());
        })
    }

    /// Records the digest of a manifest for an existing image. The digest is stored without an image name, because no
    /// registry is known to have the image.
    ///
    /// # Errors
    /// [`StoreError::Io`] if the names cannot be written to disk.
    pub fn add_manifest_digest(&self, id: &str, digest: &str) -> Result<(), StoreError> {
        self.change_names(|names| {
            names.insert(format!("@{digest}"), id.to_owned());
        })
    }

    /// Records the digest that a registry uses for a pushed image.
    pub(crate) fn add_digest(&self, id: &str, repository: &str, digest: &str) -> Result<(), StoreError> {
        self.change_names(|names| {
            names.insert(format!("{repository}@{digest}"), id.to_owned());
        })
    }

    /// Returns the manifest with which an image was pulled or pushed; `None` if the store does not have it.
    pub(crate) fn manifest_of(&self, id: &str) -> Option<Vec<u8>> {
        let digests: Vec<String> = (self.references().iter())
            .filter(|(_, i)| *i == id)
            .filter_map(|(name, _)| Some(name.split_once('@')?.1.to_owned()))
            .collect();
        digests
            .iter()
            .find_map(|digest| self.documents_of(digest, id)?.pop())
    }

    /// Returns the stored indexes and the manifest that lead from `digest` to the image `id`.
    pub(crate) fn documents_of(&self, digest: &str, id: &str) -> Option<Vec<Vec<u8>>> {
        path_to_image(&|digest| self.manifest(digest), digest, id)
    }

    /// Removes the manifests to which no image name refers. `names` are all names in the store.
    pub(crate) fn sweep_manifests<'a>(&self, names: impl Iterator<Item = &'a String>) {
        let mut wanted = BTreeSet::new();
        let mut open: Vec<String> = names
            .filter_map(|n| Some(n.split_once('@')?.1.to_owned()))
            .collect();
        while let Some(digest) = open.pop() {
            if !wanted.insert(hex(&digest).to_owned()) {
                continue;
            }
            let text = files::unless_missing(fs::read(self.manifest_path(&digest)));
            let inner = match text.map(|text| text.map(|text| ManifestDocument::read(&text))) {
                Ok(None) => continue,
                Ok(Some(Ok(inner))) => inner,
                // The file may be an index that refers to any of the others.
                Ok(Some(Err(_))) | Err(_) => {
                    tracing::warn!(
                        digest,
                        "unused manifests were not removed, because a manifest cannot be read: pull its image again, or remove the image"
                    );
                    return;
                }
            };
            if let ManifestDocument::Index(parts) = inner {
                open.extend(parts.into_iter().map(|part| part.digest));
            }
        }
        let folder = self.inner.root.join("manifests");
        let Ok(entries) = fs::read_dir(&folder).map_err(at(&folder)) else {
            return;
        };
        for entry in entries.flatten() {
            if !wanted.contains(&*entry.file_name().to_string_lossy()) {
                let _ = fs::remove_file(entry.path());
            }
        }
    }
}
