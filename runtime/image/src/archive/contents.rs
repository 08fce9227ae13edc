//! Selects the images of an archive that are loaded, and their names.
//!
//! `index.json` (OCI layout, image-layout.md) has priority over `manifest.json` of `docker save`, because
//! `manifest.json` lists only the platform of the host that saved the archive. The names in `manifest.json` are used if
//! `index.json` has none.

use std::collections::BTreeMap;

use serde::Deserialize;
use serde::de::DeserializeOwned;

use super::error::LoadError;
use crate::digest::{Sha256, is_digest};
use crate::manifest::is_artifact;
use crate::platform::Platform;
use crate::reference::Reference;
use crate::store::StoreError;

/// Maximum depth of nested image indexes in an archive. Builders use one index below `index.json`.
const DEPTH_MAX: usize = 3;

/// Annotation in `index.json` with the names `NAME@DIGEST` of an image, separated by commas. The archive has other
/// manifests than the registry, so it also contains the documents of the registry, which prove these names.
pub(super) const PINNED_NAMES: &str = "rswarm.image.pinned-names";

/// An image of the archive that was selected for loading.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct ChosenImage {
    /// Name of the archive file with the config of the image.
    pub(super) config: String,
    /// Names of the archive files with the layers, the lowest layer first.
    pub(super) layers: Vec<String>,
    /// Names that the image gets in the store.
    pub(super) names: Vec<Reference>,
    /// The tag, if the archive gives the image a tag but no name, as many builders do. The user must then name the
    /// image.
    pub(super) bare_tag: Option<String>,
    /// Digests of the image manifest and of the indexes that contain it. A name such as `name@sha256:…` contains one of
    /// these digests.
    pub(super) digests: Vec<String>,
    /// Names with the digest of a registry that the archive claims for the image.
    pub(super) pinned: Vec<Reference>,
}

/// Returns the content of a JSON file in the archive by its name; `None` if the archive has no such file.
pub(super) type Documents<'a> = &'a dyn Fn(&str) -> Result<Option<Vec<u8>>, LoadError>;

#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
struct SavedImage {
    config: String,
    #[serde(default)]
    repo_tags: Option<Vec<String>>,
    #[serde(default)]
    layers: Option<Vec<String>>,
}

/// A JSON file of the archive that is either an image index or an image manifest. Only its fields tell which of them it
/// is.
#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct ArchiveDocument {
    #[serde(default)]
    media_type: Option<String>,
    #[serde(default)]
    artifact_type: Option<String>,
    #[serde(default)]
    manifests: Option<Vec<ArchiveDescriptor>>,
    #[serde(default)]
    layers: Option<Vec<ArchiveDescriptor>>,
    #[serde(default)]
    config: Option<ArchiveDescriptor>,
}

#[derive(Deserialize, Clone)]
#[serde(rename_all = "camelCase")]
struct ArchiveDescriptor {
    digest: String,
    #[serde(default)]
    media_type: Option<String>,
    #[serde(default)]
    artifact_type: Option<String>,
    #[serde(default)]
    annotations: Option<BTreeMap<String, String>>,
    #[serde(default)]
    platform: Option<Platform>,
}

/// An image that the archive lists, for any platform.
struct Candidate {
    platform: Platform,
    /// The image and its files. `None` if the archive lists the image but does not contain its files.
    choice: Option<ChosenImage>,
}

/// Selects the images to load. If the archive has several images with the same name, the one whose platform fits
/// `wanted` best is selected.
pub(super) fn choose(documents: Documents<'_>, wanted: &Platform) -> Result<Vec<ChosenImage>, LoadError> {
    let saved: Option<Vec<SavedImage>> = read(documents, "manifest.json")?;
    let index: Option<ArchiveDocument> = read(documents, "index.json")?;
    let groups = match (index, saved) {
        (Some(index), saved) => from_index(documents, index, &saved.unwrap_or_default())?,
        (None, Some(saved)) => from_saved(documents, saved)?,
        (None, None) => {
            return Err(LoadError::Format(
                "this is not an image archive: it has neither index.json (OCI layout) nor manifest.json (docker save). \
                 For the files of a root file system use `rswarm import`"
                    .into(),
            ));
        }
    };
    let mut chosen: Vec<ChosenImage> = Vec::new();
    for (name, candidates) in groups {
        if candidates.is_empty() {
            // The entry has only signatures or other documents about images.
            continue;
        }
        let best = candidates.iter().filter_map(|c| wanted.rank(&c.platform)).min();
        let fits = |c: &&Candidate| best.is_some() && wanted.rank(&c.platform) == best;
        if best.is_none() || candidates.iter().filter(fits).any(|c| c.choice.is_none()) {
            return Err(no_platform(&name, &candidates, wanted));
        }
        for choice in candidates.iter().filter(fits).filter_map(|c| c.choice.clone()) {
            match chosen.iter_mut().find(|c| c.config == choice.config) {
                Some(same) => {
                    same.names.extend(choice.names);
                    same.digests.extend(choice.digests);
                    same.pinned.extend(choice.pinned);
                    same.bare_tag = same.bare_tag.take().or(choice.bare_tag);
                }
                None => chosen.push(choice),
            }
        }
    }
    for choice in &mut chosen {
        choice.names.sort();
        choice.names.dedup();
        choice.digests.sort();
        choice.digests.dedup();
        choice.pinned.sort();
        choice.pinned.dedup();
        if !choice.names.is_empty() {
            choice.bare_tag = None;
        }
    }
    if chosen.is_empty() {
        return Err(LoadError::Format("the archive contains no image".into()));
    }
    Ok(chosen)
}

fn no_platform(name: &str, candidates: &[Candidate], wanted: &Platform) -> LoadError {
    let list = |held: bool| -> Vec<String> {
        let some = candidates.iter().filter(|c| c.choice.is_some() == held);
        some.map(|c| c.platform.to_string()).collect()
    };
    let image = if name.is_empty() { "the image" } else { name };
    let held = list(true);
    LoadError::Platform(match held.first() {
        Some(first) => format!(
            "the archive has {image} for {}, but not for {wanted}: save the image again for {wanted}, or load it for another platform with --platform {first}",
            held.join(", ")
        ),
        None => format!(
            "the archive lists {image} for {} but does not contain its files: on the host where you saved the archive, pull the image for this platform, and save it again",
            list(false).join(", ")
        ),
    })
}

/// Returns the images that `manifest.json` lists, grouped by name. This is for archives without `index.json`.
fn from_saved(
    documents: Documents<'_>,
    saved: Vec<SavedImage>,
) -> Result<Vec<(String, Vec<Candidate>)>, LoadError> {
    let candidate = |image: SavedImage| {
        let names = names(image.repo_tags.as_deref().unwrap_or_default())?;
        let config = documents(&image.config)?.ok_or_else(|| missing(&image.config))?;
        if let Some(hex) = image.config.strip_prefix("blobs/sha256/") {
            verify(&config, hex)?;
        }
        let title = names.first().map(ToString::to_string).unwrap_or_default();
        let candidate = Candidate {
            platform: platform_of(&config, &image.config)?,
            choice: Some(ChosenImage {
                config: image.config,
                layers: image.layers.unwrap_or_default(),
                names,
                bare_tag: None,
                digests: Vec::new(),
                pinned: Vec::new(),
            }),
        };
        Ok((title, vec![candidate]))
    };
    saved.into_iter().map(candidate).collect()
}

/// Returns the images that `index.json` lists, grouped by name.
fn from_index(
    documents: Documents<'_>,
    index: ArchiveDocument,
    saved: &[SavedImage],
) -> Result<Vec<(String, Vec<Candidate>)>, LoadError> {
    let mut groups: BTreeMap<String, Vec<Candidate>> = BTreeMap::new();
    for descriptor in index.manifests.unwrap_or_default() {
        let note = |key: &str| descriptor.annotations.as_ref()?.get(key).cloned();
        let short = note("org.opencontainers.image.ref.name");
        let full = note("io.containerd.image.name");
        // Some tools write a full name into this annotation, but most tools write only a tag.
        let full = full.or_else(|| short.clone().filter(|s| s.contains(['/', ':'])));
        let name = full.and_then(|n| Reference::new_name(&n).ok());
        let mut found = Vec::new();
        images(documents, &descriptor, &[], &mut found)?;
        for choice in found.iter_mut().filter_map(|c| c.choice.as_mut()) {
            choice.names.extend(name.clone());
            choice.bare_tag.clone_from(&short);
            let pinned = note(PINNED_NAMES).unwrap_or_default();
            choice.pinned.extend(
                pinned
                    .split(',')
                    .filter_map(|name| name.parse::<Reference>().ok()),
            );
            if name.is_none() {
                let hex = choice.config.trim_start_matches("blobs/sha256/");
                let same = saved.iter().filter(|s| s.config.contains(hex));
                for tags in same.filter_map(|s| s.repo_tags.as_deref()) {
                    choice.names.extend(names(tags)?);
                }
            }
        }
        let title = name.map_or_else(|| short.unwrap_or_default(), |n| n.to_string());
        groups.entry(title).or_default().extend(found);
    }
    Ok(groups.into_iter().collect())
}

/// Adds the images that `descriptor` refers to, directly or through other indexes, to `found`. Signatures, attestations
/// and other artifacts are ignored.
fn images(
    documents: Documents<'_>,
    descriptor: &ArchiveDescriptor,
    above: &[String],
    found: &mut Vec<Candidate>,
) -> Result<(), LoadError> {
    let unknown = |p: &Platform| p.os == "unknown" || p.architecture == "unknown";
    if descriptor.platform.as_ref().is_some_and(unknown)
        || descriptor.artifact_type.as_deref().is_some_and(is_artifact)
    {
        return Ok(());
    }
    if above.len() > DEPTH_MAX {
        return Err(ambiguous("the indexes of the archive are nested too deeply"));
    }
    let path = blob(&descriptor.digest)?;
    let Some(text) = documents(&path)? else {
        let platform = descriptor.platform.clone();
        return match platform {
            // `docker save` writes the whole index, but only the platforms that exist on the host.
            Some(platform) if !above.is_empty() => {
                found.push(Candidate {
                    platform,
                    choice: None,
                });
                Ok(())
            }
            Some(_) | None => Err(missing(&path)),
        };
    };
    verify(&text, &descriptor.digest[7..])?;
    let node: ArchiveDocument = parse(&text, &path)?;
    if let (Some(declared), Some(own)) = (&descriptor.media_type, &node.media_type)
        && declared != own
    {
        return Err(ambiguous(&format!(
            "{path} in the archive has the type {own}, but its index says {declared}"
        )));
    }
    let mut digests = above.to_vec();
    digests.push(descriptor.digest.clone());
    match (node.manifests, node.layers) {
        (Some(_), Some(_)) => Err(ambiguous(&format!(
            "{path} in the archive is an index and a manifest at the same time"
        ))),
        (Some(inner), None) => inner
            .iter()
            .try_for_each(|d| images(documents, d, &digests, found)),
        (None, Some(layers)) => {
            let config = node.config.ok_or_else(|| {
                LoadError::Format(format!("the manifest {path} in the archive has no config"))
            })?;
            let files = |d: &ArchiveDescriptor| d.media_type.as_deref().is_none_or(|t| t.contains(".tar"));
            if node.artifact_type.as_deref().is_some_and(is_artifact)
                || config.media_type.as_deref().is_some_and(is_artifact)
                || !layers.iter().all(files)
            {
                return Ok(());
            }
            let file = blob(&config.digest)?;
            let text = documents(&file)?.ok_or_else(|| missing(&file))?;
            verify(&text, &config.digest[7..])?;
            found.push(Candidate {
                platform: platform_of(&text, &file)?,
                choice: Some(ChosenImage {
                    config: file,
                    layers: layers.iter().map(|l| blob(&l.digest)).collect::<Result<_, _>>()?,
                    names: Vec::new(),
                    bare_tag: None,
                    digests,
                    pinned: Vec::new(),
                }),
            });
            Ok(())
        }
        (None, None) => Err(LoadError::Format(format!(
            "{path} in the archive is neither an index nor a manifest"
        ))),
    }
}

/// Returns the platform that an image config names. Missing values are taken from the platform of this host.
fn platform_of(config: &[u8], name: &str) -> Result<Platform, LoadError> {
    let mut platform: Platform = parse(config, name)?;
    let host = Platform::host();
    if platform.os.is_empty() {
        platform.os = host.os;
    }
    if platform.architecture.is_empty() {
        platform.architecture = host.architecture;
    }
    Ok(platform)
}

fn names(tags: &[String]) -> Result<Vec<Reference>, LoadError> {
    let names = tags
        .iter()
        .map(|t| Reference::new_name(t))
        .collect::<Result<_, _>>();
    Ok(names.map_err(StoreError::from)?)
}

fn read<T: DeserializeOwned>(documents: Documents<'_>, name: &str) -> Result<Option<T>, LoadError> {
    documents(name)?.map(|text| parse(&text, name)).transpose()
}

fn parse<T: DeserializeOwned>(text: &[u8], name: &str) -> Result<T, LoadError> {
    serde_json::from_slice(text)
        .map_err(|e| LoadError::Format(format!("{name} of the archive cannot be read: {e}")))
}

pub(super) fn blob(digest: &str) -> Result<String, LoadError> {
    if !is_digest(digest) {
        let short: String = digest.chars().take(80).collect();
        return Err(LoadError::Format(format!(
            "the archive has \"{short}\" where a digest is expected"
        )));
    }
    Ok(format!("blobs/sha256/{}", &digest[7..]))
}

fn verify(content: &[u8], hex: &str) -> Result<(), LoadError> {
    let found = Sha256::of(content).hex();
    if found == hex {
        return Ok(());
    }
    Err(LoadError::Format(format!(
        "E_DIGEST: a file in the archive has the digest sha256:{found}, not sha256:{hex}: the archive is damaged or was changed"
    )))
}

fn ambiguous(problem: &str) -> LoadError {
    LoadError::Format(format!("E_MANIFEST_AMBIGUOUS: {problem}"))
}

pub(super) fn missing(name: &str) -> LoadError {
    LoadError::Format(format!(
        "the archive is incomplete: its manifest names the file {name}, which is missing"
    ))
}
