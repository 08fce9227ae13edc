//! Returns information about images for users: the list of images, the details of one image in the format of Docker,
//! and the history of an image.

use std::collections::BTreeMap;

use serde_json::{Map, Value, json};

use super::{ImageStore, StoreError};
use crate::config::{ConfigDocument, HistoryEntry, milliseconds};

/// An image in the list of images.
#[derive(Debug, Clone)]
pub struct ImageSummary {
    /// The image ID: `sha256:…`.
    pub id: String,
    /// Names of the image, with their tags.
    pub references: Vec<String>,
    /// Digests that registries use for the image, each with the name of the repository: `name@sha256:…`.
    pub digests: Vec<String>,
    /// Time when the image was created, in milliseconds since 1970; 0 if unknown.
    pub created_ms: u64,
    /// Total size of the image's layers in bytes.
    pub size: u64,
    /// Labels in the image config.
    pub labels: BTreeMap<String, String>,
}

/// A step in the history of an image, with the size of its layer.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct HistoryLine {
    /// The step, as the image config describes it.
    pub entry: HistoryEntry,
    /// Time when the step ran, in milliseconds since 1970; 0 if unknown.
    pub created_ms: u64,
    /// Size of the layer that the step created, in bytes.
    pub size: u64,
}

/// The names of an image: first the list of names with a tag, then the list of names in the form `name@sha256:…`.
type TagsAndDigests = (Vec<String>, Vec<String>);

impl ImageStore {
    fn names_by_id(&self) -> BTreeMap<String, TagsAndDigests> {
        let mut by_id: BTreeMap<String, TagsAndDigests> = BTreeMap::new();
        for (name, id) in self.shown_names() {
            let (tags, digests) = by_id.entry(id).or_default();
            match name.find('@') {
                None => tags.push(name),
                // The digest comes from an archive. No registry is known to have it.
                Some(0) => {}
                Some(_) => digests.push(name),
            }
        }
        by_id
    }

    /// Returns all images in the store, sorted by ID. An image whose config cannot be read has no size and no labels, and the time of
    /// its arrival. So a user can still find and remove it.
    ///
    /// # Errors
    /// [`StoreError::Io`] if the folder of the images cannot be read.
    pub fn list(&self) -> Result<Vec<ImageSummary>, StoreError> {
        let mut names = self.names_by_id();
        let mut images = Vec::new();
        for id in self.ids()? {
            let (created_ms, size, labels) = match self.listed_document(&id) {
                Ok(Some(document)) => (
                    milliseconds(document.created.as_deref()),
                    self.size_of_layers(&document.rootfs.diff_ids),
                    document.labels(),
                ),
                Ok(None) => continue,
                Err(error) => {
                    tracing::warn!("{}", causes::chain(error));
                    (self.created(&id), 0, BTreeMap::new())
                }
            };
            let (references, digests) = names.remove(&id).unwrap_or_default();
            images.push(ImageSummary {
                id,
                references,
                digests,
                created_ms,
                size,
                labels,
            });
        }
        Ok(images)
    }

    /// Returns the details of one image in the format of `docker image inspect`.
    ///
    /// # Errors
    /// [`StoreError::NotFound`] when the image is not on this host.
    pub fn inspect(&self, reference: &str) -> Result<Value, StoreError> {
        let id = self.lookup(reference)?;
        let document = self.document(&id)?;
        let (references, digests) = self.names_by_id().remove(&id).unwrap_or_default();
        let size = self.size_of_layers(&document.rootfs.diff_ids);
        let folder = |layer: &String| self.layer_folder(layer).display().to_string();
        let mut folders = document.rootfs.diff_ids.iter().rev().map(folder);
        let data = json!({
            "UpperDir": folders.next(),
            "LowerDir": folders.collect::<Vec<_>>().join(":"),
        });
        let text = |key: &str| {
            document
                .other
                .get(key)
                .and_then(Value::as_str)
                .unwrap_or_default()
        };
        // Images that are built from a committed one inherit the key, and a pulled image may name any text there.
        let is_parent = |other: &String| {
            other == text("parent")
                && self
                    .document(other)
                    .is_ok_and(|base| base.history.len() + 1 == document.history.len())
        };
        let parent = self.ids()?.into_iter().find(is_parent);
        let last = document.history.last().and_then(|h| h.comment.as_deref());
        let mut value = json!({
            "Id": id,
            "RepoTags": references,
            "RepoDigests": digests,
            "Parent": parent.unwrap_or_default(),
            "Comment": Some(text("comment")).filter(|c| !c.is_empty()).or(last).unwrap_or_default(),
            "Created": document.created.as_deref().unwrap_or_default(),
            "DockerVersion": text("docker_version"),
            "Author": document.author.as_deref().unwrap_or_default(),
            "Config": config(&document),
            "Architecture": document.architecture,
            "Os": document.os,
            "Size": size,
            "GraphDriver": {"Name": "overlayfs", "Data": data},
            "RootFS": {"Type": "layers", "Layers": document.rootfs.diff_ids},
        });
        for (field, found) in [
            ("Variant", document.variant.as_deref().unwrap_or_default()),
            ("OsVersion", text("os.version")),
        ] {
            if !found.is_empty() {
                value[field] = json!(found);
            }
        }
        Ok(value)
    }

    /// Returns the config of the image with an ID, as the field `Config` of `docker image inspect`. Null if the image was removed.
    pub fn inspect_config(&self, id: &str) -> Value {
        self.document(id)
            .map_or(Value::Null, |document| config(&document))
    }

    /// Returns the ID of an image and the steps of its history, the newest step first. For an image without a history,
    /// returns one entry per layer.
    ///
    /// # Errors
    /// [`StoreError::NotFound`] when the image is not on this host.
    pub fn history(&self, reference: &str) -> Result<(String, Vec<HistoryLine>), StoreError> {
        let id = self.lookup(reference)?;
        let document = self.document(&id)?;
        let mut layers = document.rootfs.diff_ids.iter();
        let mut lines = Vec::new();
        for entry in document.history.iter().cloned() {
            let layer = if entry.empty_layer { None } else { layers.next() };
            lines.push((entry, layer));
        }
        lines.extend(layers.map(|layer| (HistoryEntry::default(), Some(layer))));
        let line = |(entry, layer): (HistoryEntry, Option<&String>)| HistoryLine {
            created_ms: milliseconds(entry.created.as_deref()),
            size: self.size_of_layers(layer),
            entry,
        };
        Ok((id, lines.into_iter().rev().map(line).collect()))
    }
}

/// Returns the image config for `docker image inspect`: all fields of the original config, and the fields that scripts
/// expect.
fn config(document: &ConfigDocument) -> Value {
    let mut fields = Map::new();
    for (field, usual) in [
        ("User", json!("")),
        ("Env", Value::Null),
        ("Cmd", Value::Null),
        ("Volumes", Value::Null),
        ("WorkingDir", json!("")),
        ("Entrypoint", Value::Null),
        ("OnBuild", Value::Null),
        ("Labels", Value::Null),
    ] {
        fields.insert(field.into(), usual);
    }
    if let Ok(Value::Object(own)) = serde_json::to_value(document.config.clone().unwrap_or_default()) {
        fields.extend(own);
    }
    Value::Object(fields)
}
