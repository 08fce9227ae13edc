//! Parses the manifests and indexes of images, and selects an image for a platform. A manifest lists the layers of one
//! image, and an index lists the images of one name for several platforms.

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};

use crate::digest::{digest_of, is_digest};
use crate::platform::Platform;

/// Media type of an image manifest in the format of Docker, which every registry and client supports.
pub(crate) const DOCKER_MANIFEST: &str = "application/vnd.docker.distribution.manifest.v2+json";
const DOCKER_INDEX: &str = "application/vnd.docker.distribution.manifest.list.v2+json";
/// Media type of an image manifest in the format of the OCI. Images with zstd layers need this format.
pub(crate) const OCI_MANIFEST: &str = "application/vnd.oci.image.manifest.v1+json";
const OCI_INDEX: &str = "application/vnd.oci.image.index.v1+json";
/// Media types that a request for a manifest accepts.
pub(super) const ACCEPTED: &str = "application/vnd.oci.image.index.v1+json, \
    application/vnd.docker.distribution.manifest.list.v2+json, application/vnd.oci.image.manifest.v1+json, \
    application/vnd.docker.distribution.manifest.v2+json";
/// Maximum number of layers in a manifest, or of images in an index.
const PARTS_MAX: usize = 10_000;
/// Maximum number of indexes above a stored manifest. A pull reads no more documents than this.
const DEPTH_MAX: usize = 32;

/// Refers to a config, a layer or a manifest by its digest.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct Descriptor {
    #[serde(default)]
    pub(crate) media_type: String,
    pub(crate) size: u64,
    pub(crate) digest: String,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) platform: Option<Platform>,
    #[serde(default, skip_serializing)]
    pub(super) artifact_type: Option<String>,
    #[serde(default, skip_serializing)]
    pub(super) annotations: Option<BTreeMap<String, String>>,
}

impl Descriptor {
    pub(crate) fn new(media_type: &str, size: u64, digest: &str) -> Self {
        Self {
            media_type: media_type.into(),
            size,
            digest: digest.into(),
            platform: None,
            artifact_type: None,
            annotations: None,
        }
    }
}

/// An image manifest that this program writes.
#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct NewManifest<'a> {
    pub(crate) schema_version: u32,
    pub(crate) media_type: &'a str,
    pub(crate) config: Descriptor,
    pub(crate) layers: Vec<Descriptor>,
}

/// The document that a registry returned for an image name: a manifest or an index.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum ManifestDocument {
    /// A manifest, which lists the layers of one image.
    Manifest {
        media_type: &'static str,
        config: Descriptor,
        layers: Vec<Descriptor>,
    },
    /// An index, which lists one image per platform.
    Index(Vec<Descriptor>),
}

#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct RawManifest {
    #[serde(default)]
    schema_version: Option<u32>,
    #[serde(default)]
    media_type: Option<String>,
    #[serde(default)]
    config: Option<Descriptor>,
    #[serde(default)]
    layers: Option<Vec<Descriptor>>,
    #[serde(default)]
    manifests: Option<Vec<Descriptor>>,
}

impl ManifestDocument {
    /// Parses a manifest or an index. Its fields tell which of them it is, and the media type in the document must
    /// agree.
    pub(crate) fn read(text: &[u8]) -> Result<Self, String> {
        let raw: RawManifest = serde_json::from_slice(text).map_err(|e| e.to_string())?;
        let claimed = raw.media_type.as_deref().unwrap_or_default();
        let is = |allowed: [&str; 2]| claimed.is_empty() || allowed.contains(&claimed);
        let document = match (raw.manifests, raw.config, raw.layers) {
            (Some(manifests), None, None) if is([OCI_INDEX, DOCKER_INDEX]) => Self::Index(manifests),
            (None, Some(config), Some(layers)) if is([OCI_MANIFEST, DOCKER_MANIFEST]) => Self::Manifest {
                media_type: if claimed == DOCKER_MANIFEST {
                    DOCKER_MANIFEST
                } else {
                    OCI_MANIFEST
                },
                config,
                layers,
            },
            _ if raw.schema_version == Some(1) => {
                return Err(
                    "the image has the old manifest format of 2015 (schema 1), which is not supported: push the image again with a current tool"
                        .into(),
                );
            }
            _ => return Err("the document is neither a manifest nor an index".into()),
        };
        let parts: Vec<&Descriptor> = match &document {
            Self::Index(manifests) => manifests.iter().collect(),
            Self::Manifest { config, layers, .. } => layers.iter().chain([config]).collect(),
        };
        if parts.len() > PARTS_MAX {
            return Err(format!(
                "the document lists {} layers or images, but the limit is {PARTS_MAX}",
                parts.len()
            ));
        }
        match parts.iter().find(|p| !is_digest(&p.digest)) {
            Some(bad) => Err(format!(
                "the document has \"{}\" where a digest is expected",
                bad.digest.chars().take(80).collect::<String>()
            )),
            None => Ok(document),
        }
    }

    /// Returns the media type of this document, whose text is `text`.
    pub(crate) fn media_type(&self, text: &[u8]) -> String {
        let raw = serde_json::from_slice::<RawManifest>(text).ok();
        let claimed = raw.and_then(|raw| raw.media_type).filter(|kind| !kind.is_empty());
        claimed.unwrap_or_else(|| match self {
            Self::Manifest { media_type, .. } => (*media_type).to_owned(),
            Self::Index(_) => OCI_INDEX.to_owned(),
        })
    }
}

/// Returns the entries of an index that may lead to the image for a platform. Signatures, attestations and other
/// artifacts are ignored.
///
/// The entry with the best [`Platform::rank_for_pull`] is the first, and entries that name no platform are the last.
pub(crate) fn candidates<'a>(manifests: &'a [Descriptor], wanted: &Platform) -> Vec<&'a Descriptor> {
    let mut ranked: Vec<_> = images(manifests)
        .filter_map(|entry| Some((wanted.rank_for_pull(entry.platform.as_ref()?)?, entry)))
        .collect();
    // Equal candidates keep their order, so the first one is taken, as in Docker.
    ranked.sort_by_key(|(rank, _)| *rank);
    let unnamed = images(manifests).filter(|entry| entry.platform.is_none());
    ranked
        .into_iter()
        .map(|(_, entry)| entry)
        .chain(unnamed)
        .collect()
}

fn images(manifests: &[Descriptor]) -> impl Iterator<Item = &Descriptor> {
    let unknown = |p: &Platform| p.os == "unknown" || p.architecture == "unknown";
    manifests
        .iter()
        .filter(|d| !d.artifact_type.as_deref().is_some_and(is_artifact))
        .filter(|d| {
            let annotations = d.annotations.as_ref();
            !annotations.is_some_and(|a| a.contains_key("vnd.docker.reference.type"))
        })
        .filter(move |d| !d.platform.as_ref().is_some_and(unknown))
}

/// Whether a media type belongs to an artifact and not to an image. Some builders give each image the type of its config.
pub(crate) fn is_artifact(media_type: &str) -> bool {
    !matches!(
        media_type,
        "" | "application/vnd.oci.image.config.v1+json" | "application/vnd.docker.container.image.v1+json"
    )
}

/// Returns the platforms that the entries of an index name.
pub(crate) fn platforms(manifests: &[Descriptor]) -> Vec<Platform> {
    images(manifests)
        .filter_map(|entry| entry.platform.clone())
        .collect()
}

/// Returns all platforms for which an index has an image. The list is empty if an entry does not name its platform.
pub(crate) fn platforms_of(manifests: &[Descriptor]) -> Vec<Platform> {
    let all: Option<_> = images(manifests).map(|entry| entry.platform.clone()).collect();
    all.unwrap_or_default()
}

/// Returns the digests of the images for Linux in an index, by their architecture.
pub(crate) fn by_architecture(manifests: &[Descriptor]) -> BTreeMap<String, BTreeSet<String>> {
    let mut all = BTreeMap::<String, BTreeSet<String>>::new();
    for entry in images(manifests) {
        if let Some(platform) = entry.platform.as_ref().filter(|platform| platform.os == "linux") {
            all.entry(platform.architecture.clone())
                .or_default()
                .insert(entry.digest.clone());
        }
    }
    all
}

/// Returns the documents that lead from `digest` to the image `id`: the indexes, and last its manifest. They prove that
/// the digest means this image. `read` returns the document with a digest.
pub(crate) fn path_to_image(
    read: &dyn Fn(&str) -> Option<Vec<u8>>,
    digest: &str,
    id: &str,
) -> Option<Vec<Vec<u8>>> {
    let (mut path, mut seen) = (Vec::new(), BTreeSet::new());
    let mut open = vec![(digest.to_owned(), 0)];
    while let Some((digest, depth)) = open.pop() {
        if depth > DEPTH_MAX || !seen.insert(digest.clone()) {
            continue;
        }
        let Some(text) = read(&digest).filter(|text| digest_of(text) == digest) else {
            continue;
        };
        let document = ManifestDocument::read(&text);
        path.truncate(depth);
        path.push(text);
        match document {
            Ok(ManifestDocument::Manifest { config, .. }) if config.digest == id => return Some(path),
            Ok(ManifestDocument::Index(parts)) => {
                open.extend(parts.into_iter().rev().map(|part| (part.digest, depth + 1)))
            }
            Ok(ManifestDocument::Manifest { .. }) | Err(_) => {}
        }
    }
    None
}

#[cfg(test)]
mod tests {
    use super::*;

    fn descriptor(n: u8, platform: &str) -> String {
        let hex = format!("{n:02x}").repeat(32);
        let platform: Vec<&str> = platform.split('/').collect();
        format!(
            r#"{{"mediaType":"x","size":1,"digest":"sha256:{hex}","platform":{{"os":"{}","architecture":"{}","variant":"{}"}}}}"#,
            platform[0],
            platform[1],
            platform.get(2).unwrap_or(&"")
        )
    }

    #[test]
    fn the_image_for_a_platform_is_chosen() {
        let all = [
            "linux/amd64/v3",
            "linux/amd64",
            "linux/arm/v7",
            "linux/arm/v6",
            "linux/arm64/v8",
            "unknown/unknown",
            "windows/amd64",
        ];
        let list: Vec<String> = all
            .iter()
            .enumerate()
            .map(|(n, p)| descriptor(u8::try_from(n).unwrap(), p))
            .collect();
        let text = format!(r#"{{"schemaVersion":2,"manifests":[{}]}}"#, list.join(","));
        let Ok(ManifestDocument::Index(manifests)) = ManifestDocument::read(text.as_bytes()) else {
            panic!("it is an index");
        };
        for (wanted, place) in [
            ("linux/amd64", Some(1)),
            ("linux/amd64/v3", Some(0)),
            ("linux/arm", Some(3)),
            ("linux/arm/v7", Some(2)),
            ("linux/arm64", Some(4)),
            ("linux/arm64/v8", Some(4)),
            ("aarch64", Some(4)),
            ("linux/riscv64", None),
            ("unknown/unknown", None),
        ] {
            let chosen = candidates(&manifests, &wanted.parse().unwrap()).first().copied();
            assert_eq!(chosen, place.map(|p| &manifests[p]), "{wanted}");
        }
        assert_eq!(
            platforms(&manifests).len(),
            all.len() - 1,
            "unknown is no platform"
        );
        assert!("a/b/c/d".parse::<Platform>().is_err() && "li nux/x".parse::<Platform>().is_err());
    }

    #[test]
    fn documents_are_recognised_by_their_fields() {
        let d = descriptor(1, "linux/amd64");
        for (name, text, good) in [
            ("a manifest", format!(r#"{{"config":{d},"layers":[{d}]}}"#), true),
            (
                "a manifest that claims to be an index",
                format!(r#"{{"mediaType":"{OCI_INDEX}","config":{d},"layers":[]}}"#),
                false,
            ),
            (
                "both",
                format!(r#"{{"config":{d},"layers":[],"manifests":[{d}]}}"#),
                false,
            ),
            (
                "the first format",
                r#"{"schemaVersion":1,"fsLayers":[]}"#.into(),
                false,
            ),
            (
                "a digest that would be a path",
                r#"{"manifests":[{"size":1,"digest":"sha256:../../x"}]}"#.into(),
                false,
            ),
            (
                "a negative size",
                format!(
                    r#"{{"config":{},"layers":[]}}"#,
                    d.replace("\"size\":1", "\"size\":-1")
                ),
                false,
            ),
            ("a page", "<html>".into(), false),
        ] {
            assert_eq!(ManifestDocument::read(text.as_bytes()).is_ok(), good, "{name}");
        }
        let many = vec![d.clone(); PARTS_MAX + 1].join(",");
        assert!(ManifestDocument::read(format!(r#"{{"config":{d},"layers":[{many}]}}"#).as_bytes()).is_err());
    }
}
