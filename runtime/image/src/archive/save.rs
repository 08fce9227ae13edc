//! Writes images as an archive for Docker 20 and newer, skopeo, podman and rswarm.
//!
//! The archive is an OCI layout, and also contains the `manifest.json` of `docker save`. Layers are uncompressed,
//! because older versions of Docker do not support zstd, which the store uses.

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::io::{self, Read, Write};

use serde_json::{Value, json};

use super::contents::PINNED_NAMES;
use crate::config::ConfigDocument;
use crate::digest::digest_of;
use crate::layer::compress;
use crate::platform::Platform;
use crate::reference::Reference;
use crate::store::{ImageStore, StoreError, parse};

/// Why images could not be saved as an archive.
#[derive(Debug, thiserror::Error)]
pub enum SaveError {
    /// An image is missing or cannot be read.
    #[error(transparent)]
    Store(#[from] StoreError),
    /// An image is for another platform than the requested one.
    #[error("image {image} is for the platform {found}, not for {wanted}")]
    Platform {
        /// Name of the image, as the user wrote it.
        image: String,
        /// The platform of the image.
        found: Box<Platform>,
        /// The requested platform.
        wanted: Box<Platform>,
    },
    /// A packed layer of the store is damaged.
    #[error("cannot read the layer {layer} of the image store")]
    Layer {
        /// Digest of the damaged layer.
        layer: String,
        /// The I/O error that caused the failure.
        #[source]
        source: io::Error,
    },
    /// The archive cannot be written.
    #[error("cannot write the image archive")]
    Write(#[source] io::Error),
}

/// An image that is written to the archive.
struct SavedImage {
    config: Vec<u8>,
    document: ConfigDocument,
    names: BTreeSet<Reference>,
    /// Names of the form `NAME@DIGEST`, each with the documents that lead from its digest to the image.
    pinned: BTreeMap<String, Vec<Vec<u8>>>,
}

impl ImageStore {
    /// Writes images as one archive, which contains each layer only once. A name without a tag selects all tags of its
    /// repository.
    ///
    /// # Errors
    /// [`SaveError`]. With [`SaveError::Store`] and [`SaveError::Platform`] nothing was written.
    pub fn save(
        &self,
        references: &[String],
        platform: Option<&Platform>,
        out: impl Write,
    ) -> Result<(), SaveError> {
        let images = self.images_to_save(references, platform)?;
        let mut sizes = BTreeMap::new();
        for layer in images.values().flat_map(|i| &i.document.rootfs.diff_ids) {
            if !sizes.contains_key(layer) {
                // A tar archive has the size of a file before its content.
                let size = io::copy(&mut self.layer_tar(layer)?, &mut io::sink());
                sizes.insert(layer.clone(), size.map_err(|e| broken(layer, e))?);
            }
        }
        let mut archive = tar::Builder::new(out);
        for folder in ["blobs/", "blobs/sha256/"] {
            add(&mut archive, folder, 0, io::empty())?;
        }
        let (index, manifests) = documents(&images, &sizes);
        let list = docker_list(&images);
        for (name, text) in [
            ("oci-layout", json!({"imageLayoutVersion": "1.0.0"}).to_string()),
            ("index.json", index.to_string()),
            ("manifest.json", list.to_string()),
        ] {
            add(&mut archive, name, text.len() as u64, text.as_bytes())?;
        }
        let proofs = images.values().flat_map(|image| image.pinned.values().flatten());
        let manifests: BTreeSet<&Vec<u8>> = manifests.iter().chain(proofs).collect();
        for text in manifests.into_iter().chain(images.values().map(|i| &i.config)) {
            add(
                &mut archive,
                &blob(&digest_of(text)),
                text.len() as u64,
                text.as_slice(),
            )?;
        }
        for (layer, size) in &sizes {
            // Without this wrapper, a read error of the store would look like a write error.
            let mut content = ErrorKeepingReader {
                inner: self.layer_tar(layer)?,
                failed: None,
            };
            let added = add(&mut archive, &blob(layer), *size, &mut content);
            if let Some(error) = content.failed {
                return Err(broken(layer, error));
            }
            added?;
        }
        archive
            .into_inner()
            .and_then(|mut out| out.flush())
            .map_err(SaveError::Write)
    }

    fn images_to_save(
        &self,
        references: &[String],
        platform: Option<&Platform>,
    ) -> Result<BTreeMap<String, SavedImage>, SaveError> {
        let mut images: BTreeMap<String, SavedImage> = BTreeMap::new();
        for text in references {
            for (id, name) in self.named(text)? {
                if !images.contains_key(&id) {
                    let path = self.config_path(&id);
                    let config = fs::read(&path).map_err(|source| StoreError::Io {
                        path: path.display().to_string(),
                        source,
                    })?;
                    let document = parse(&config)?;
                    let found = Platform {
                        os: document.os.clone(),
                        architecture: document.architecture.clone(),
                        variant: document.variant.clone().unwrap_or_default(),
                    };
                    if let Some(wanted) = platform.filter(|w| w.rank(&found).is_none()) {
                        return Err(SaveError::Platform {
                            image: text.clone(),
                            found: Box::new(found),
                            wanted: Box::new(wanted.clone()),
                        });
                    }
                    let saved = SavedImage {
                        config,
                        document,
                        names: BTreeSet::new(),
                        pinned: BTreeMap::new(),
                    };
                    images.insert(id.clone(), saved);
                }
                if let Some(saved) = images.get_mut(&id) {
                    saved.names.extend(name);
                    saved.pinned.extend(self.pinned(text, &id));
                }
            }
        }
        Ok(images)
    }

    /// Returns the IDs of the images that `text` selects, each with its name for the archive. `text` is an image name
    /// or ID.
    fn named(&self, text: &str) -> Result<Vec<(String, Option<Reference>)>, StoreError> {
        let last = text.rsplit('/').next().unwrap_or_default();
        let wanted = text.parse::<Reference>().ok();
        if let Some(wanted) = &wanted
            && !last.contains([':', '@'])
        {
            let known = self.shown_names();
            let same: Vec<_> = known
                .into_iter()
                .filter_map(|(name, id)| Some((id, Some(name.parse::<Reference>().ok()?))))
                .filter(|(_, name)| {
                    let tagged = name.as_ref().filter(|n| n.digest().is_none());
                    tagged.is_some_and(|n| n.name() == wanted.name())
                })
                .collect();
            if !same.is_empty() {
                return Ok(same);
            }
        }
        let id = self.lookup(text)?;
        let known = self.shown_names();
        let name = wanted.filter(|w| w.digest().is_none() && known.get(&w.to_string()) == Some(&id));
        Ok(vec![(id, name)])
    }

    /// Returns `NAME@DIGEST` and the documents of the registry if `text` names the image `id` by such a digest.
    fn pinned(&self, text: &str, id: &str) -> Option<(String, Vec<Vec<u8>>)> {
        let name: Reference = text.parse().ok()?;
        let digest = name.digest()?;
        Some((
            format!("{}@{digest}", name.name()),
            self.documents_of(digest, id)?,
        ))
    }

    /// Returns a reader for the uncompressed tar archive of a layer.
    fn layer_tar(&self, layer: &str) -> Result<Box<dyn Read>, SaveError> {
        // A layer that was built here is packed at its first use.
        let path = match self.packed_files(layer).into_iter().next() {
            Some((path, _)) => path,
            None => self.packed_layer(layer)?,
        };
        fs::File::open(path)
            .and_then(|file| compress::open_stored(io::BufReader::new(file)))
            .map_err(|e| broken(layer, e))
    }
}

fn broken(layer: &str, source: io::Error) -> SaveError {
    SaveError::Layer {
        layer: layer.to_owned(),
        source,
    }
}

fn blob(digest: &str) -> String {
    format!("blobs/sha256/{}", digest.trim_start_matches("sha256:"))
}

/// Creates the OCI index of the archive, with one entry per image name, and the manifests of the images.
fn documents(images: &BTreeMap<String, SavedImage>, sizes: &BTreeMap<String, u64>) -> (Value, Vec<Vec<u8>>) {
    let (mut entries, mut manifests) = (Vec::new(), Vec::new());
    for (id, image) in images {
        let layer = |diff_id: &String| {
            json!({
                "mediaType": "application/vnd.oci.image.layer.v1.tar",
                "digest": diff_id,
                "size": sizes.get(diff_id),
            })
        };
        let manifest = json!({
            "schemaVersion": 2,
            "mediaType": "application/vnd.oci.image.manifest.v1+json",
            "config": {"mediaType": "application/vnd.oci.image.config.v1+json", "digest": id, "size": image.config.len()},
            "layers": image.document.rootfs.diff_ids.iter().map(layer).collect::<Vec<_>>(),
        });
        let manifest = manifest.to_string().into_bytes();
        let mut entry = json!({
            "mediaType": "application/vnd.oci.image.manifest.v1+json",
            "digest": digest_of(&manifest),
            "size": manifest.len(),
            "platform": {"os": image.document.os, "architecture": image.document.architecture},
        });
        if let Some(variant) = &image.document.variant {
            entry["platform"]["variant"] = json!(variant);
        }
        if !image.pinned.is_empty() {
            let names: Vec<&str> = image.pinned.keys().map(String::as_str).collect();
            entry["annotations"][PINNED_NAMES] = json!(names.join(","));
        }
        if image.names.is_empty() {
            entries.push(entry.clone());
        }
        for name in &image.names {
            let tag = name.tag().unwrap_or_default();
            let notes = &mut entry["annotations"];
            notes["io.containerd.image.name"] =
                json!(format!("{}/{}:{tag}", name.registry(), name.repository()));
            notes["org.opencontainers.image.ref.name"] = json!(tag);
            entries.push(entry.clone());
        }
        manifests.push(manifest);
    }
    let index = json!({
        "schemaVersion": 2,
        "mediaType": "application/vnd.oci.image.index.v1+json",
        "manifests": entries,
    });
    (index, manifests)
}

/// Creates the content of `manifest.json`: the list of images for Docker before version 25.
fn docker_list(images: &BTreeMap<String, SavedImage>) -> Value {
    let image = |(id, image): (&String, &SavedImage)| {
        let layers = image.document.rootfs.diff_ids.iter();
        json!({
            "Config": blob(id),
            "RepoTags": image.names.iter().map(ToString::to_string).collect::<Vec<_>>(),
            "Layers": layers.map(|l| blob(l)).collect::<Vec<_>>(),
        })
    };
    images.iter().map(image).collect()
}

/// Adds a file to the archive, or a folder if `name` ends with a slash.
fn add(
    archive: &mut tar::Builder<impl Write>,
    name: &str,
    size: u64,
    content: impl Read,
) -> Result<(), SaveError> {
    let mut header = tar::Header::new_gnu();
    let folder = name.ends_with('/');
    header.set_entry_type(if folder {
        tar::EntryType::Directory
    } else {
        tar::EntryType::Regular
    });
    header.set_mode(if folder { 0o755 } else { 0o644 });
    header.set_size(size);
    // Owner and time are zero, so that the same images always give the same archive.
    header.set_uid(0);
    header.set_gid(0);
    header.set_mtime(0);
    archive
        .append_data(&mut header, name, content)
        .map_err(SaveError::Write)
}

/// Reads from `inner` and remembers its error. Otherwise a read error of the store would look like a write error of the
/// archive.
struct ErrorKeepingReader<R> {
    inner: R,
    failed: Option<io::Error>,
}

impl<R: Read> Read for ErrorKeepingReader<R> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        self.inner.read(buffer).inspect_err(|e| {
            if e.kind() != io::ErrorKind::Interrupted {
                self.failed = Some(io::Error::new(e.kind(), e.to_string()));
            }
        })
    }
}
