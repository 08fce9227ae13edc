//! Pulls images from registries and pushes images to them, with the OCI distribution protocol.

mod auth;
mod error;
mod file;
mod http;
mod pull;
mod push;
mod recent;
mod search;
mod settings;
mod tls;

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;

pub use auth::RegistryLogin;
pub use error::RegistryError;
pub use file::DownloadError;
pub use pull::{LayerPeers, LayerStream, PullRequest, PulledImage};
pub use push::{PushRequest, PushedImage};
pub use search::{FoundRepository, split_search};
pub use settings::RegistrySettings;
pub use tls::{KeyPairError, own_certificate};

use crate::digest::{digest_of, is_digest};
use crate::manifest::{self, ManifestDocument};
use crate::platform::Platform;
use crate::reference::Reference;
use crate::store::{ImageStore, parse};
use http::{Http, RegistryRequest, RegistrySession, document};
use pull::fetch_config;
use recent::RecentManifests;

/// Number of layers that one pull or push transfers at the same time.
const LAYERS_AT_ONCE: usize = 3;
/// Maximum number of documents from the name of an image to its manifest, in a search for its volumes.
const NESTING_MAX: usize = 4;

/// A progress message of a pull or push.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Progress {
    /// A text for the user, for example that the registry is busy.
    Status(String),
    /// The progress of one layer.
    Layer {
        /// Digest of the layer: of its packed form in a pull, and of its unpacked form in a push.
        digest: String,
        /// How far the transfer of the layer is.
        state: LayerProgress,
    },
}

/// How far the transfer of one layer is.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum LayerProgress {
    /// The transfer of the layer has not started yet.
    Waiting,
    /// No transfer is necessary, because the receiver already has the layer.
    Exists,
    /// The registry copied the layer from its other repository with this name, so no transfer is necessary.
    Mounted(String),
    /// The layer is being transferred: number of transferred bytes, and total number of bytes.
    Moving(u64, u64),
    /// The transfer of the layer is complete.
    Done,
}

/// A function that is called with each progress message of a pull or push.
pub type OnProgress = Arc<dyn Fn(Progress) + Send + Sync>;

/// Pulls images from and pushes images to registries. Clones share their connections.
#[derive(Clone)]
pub struct Registries {
    http: Arc<Http>,
    turns: Arc<BlobLocks>,
    resolved: Arc<RecentManifests>,
}

impl fmt::Debug for Registries {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        out.debug_tuple("Registries").field(self.http.settings()).finish()
    }
}

/// Locks for the layers that are being pulled, so that two pulls do not transfer the same layer at the same time.
#[derive(Default)]
struct BlobLocks(Mutex<BTreeMap<String, Arc<tokio::sync::Mutex<()>>>>);

impl BlobLocks {
    /// Waits until no other pull transfers the blob with this digest. The other pull may have failed; its received
    /// bytes are then on disk.
    async fn take(&self, digest: &str) -> tokio::sync::OwnedMutexGuard<()> {
        let turn = {
            let mut all = self.0.lock();
            all.retain(|_, turn| Arc::strong_count(turn) > 1);
            all.entry(digest.to_owned()).or_default().clone()
        };
        turn.lock_owned().await
    }
}

/// The image that a registry has for a name now.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct RegistryImage {
    /// Digest of its manifest, or of its index if the registry has one.
    pub digest: String,
    /// Media type of the document with this digest.
    pub media_type: String,
    /// Size of this document, in bytes.
    pub size: u64,
    /// The platforms for which the registry has the image. Empty if they could not be read.
    pub platforms: Vec<Platform>,
    /// The digests of the manifests in its index, by their architecture.
    manifests: BTreeMap<String, BTreeSet<String>>,
}

/// The manifest or index that a registry returned for an image name.
struct FoundManifest {
    text: Vec<u8>,
    digest: String,
    document: ManifestDocument,
}

impl FoundManifest {
    /// Returns the document with this digest if the store has it.
    fn stored(store: &ImageStore, digest: &str) -> Option<Self> {
        Self::checked(is_digest(digest).then(|| store.manifest(digest))??, digest)
    }

    fn checked(text: Vec<u8>, digest: &str) -> Option<Self> {
        let document = ManifestDocument::read(&text).ok()?;
        (digest_of(&text) == digest).then(|| Self {
            text,
            digest: digest.to_owned(),
            document,
        })
    }
}

impl Registries {
    /// Creates the client for registries with the given settings.
    pub fn new(settings: RegistrySettings) -> Self {
        Self {
            http: Arc::new(Http::new(settings)),
            turns: Arc::default(),
            resolved: Arc::default(),
        }
    }

    fn session(&self, reference: &Reference, credentials: Option<&RegistryLogin>) -> RegistrySession {
        RegistrySession::new(self.http.clone(), reference.registry(), credentials.cloned())
    }

    /// Checks whether a registry accepts a user's login.
    ///
    /// # Errors
    /// [`RegistryError::WrongLogin`] when the registry refuses the login. Other errors when the request fails.
    pub async fn check_login(
        &self,
        registry: &str,
        credentials: &RegistryLogin,
    ) -> Result<(), RegistryError> {
        let session = RegistrySession::new(self.http.clone(), registry, Some(credentials.clone()));
        let endpoint = session.own_endpoint();
        session
            .ask(&endpoint, &RegistryRequest::get("", ""), &|_, _| {})
            .await
            .map(drop)
    }

    /// Returns the manifest or index for a tag or digest. If this process or `store` has it, the registry only confirms its digest.
    /// So each login is checked, and no tag is stale.
    async fn manifest(
        &self,
        session: &RegistrySession,
        reference: &Reference,
        wanted: &str,
        store: Option<&ImageStore>,
        waits: http::OnBusy<'_>,
    ) -> Result<FoundManifest, RegistryError> {
        let name = |version: &str| format!("{}@{version}", reference.name());
        let digest_or_any = if is_digest(wanted) { wanted } else { "" };
        let may_have = store.is_some() || self.resolved.has_prefix(&name(digest_or_any));
        let known = |digest: &str| {
            let recent = self.resolved.get(&name(digest));
            let recent = recent.and_then(|text| FoundManifest::checked(text, digest));
            recent.or_else(|| FoundManifest::stored(store?, digest))
        };
        let known: KnownManifests<'_> = may_have.then_some(&known);
        let found = fetch_manifest(session, reference.repository(), wanted, known, waits).await?;
        self.resolved.put(name(&found.digest), found.text.clone());
        Ok(found)
    }

    /// Finds out which image a name means at its registry now.
    ///
    /// # Errors
    /// [`RegistryError`] when the request fails.
    pub async fn resolve(
        &self,
        reference: &Reference,
        credentials: Option<&RegistryLogin>,
    ) -> Result<RegistryImage, RegistryError> {
        self.resolve_watched(reference, credentials, &|_, _| {}).await
    }

    /// Like [`Self::resolve`], and calls `on_busy` with the host and the pause whenever a busy registry makes it wait.
    ///
    /// # Errors
    /// [`RegistryError`] when the request fails.
    pub async fn resolve_watched(
        &self,
        reference: &Reference,
        credentials: Option<&RegistryLogin>,
        on_busy: &(dyn Fn(&str, Duration) + Send + Sync),
    ) -> Result<RegistryImage, RegistryError> {
        let (session, repository) = (self.session(reference, credentials), reference.repository());
        let found = self
            .manifest(&session, reference, wanted(reference), None, on_busy)
            .await?;
        let platforms = match &found.document {
            ManifestDocument::Index(manifests) => manifest::platforms_of(manifests),
            ManifestDocument::Manifest { config, .. } => {
                // A service needs only the digest, so it can be created without the config.
                let config = fetch_config(&session, repository, config, on_busy).await;
                let config = config.ok().and_then(|text| parse(&text).ok());
                let platform = config.map(|config| Platform {
                    os: config.os,
                    architecture: config.architecture,
                    variant: config.variant.unwrap_or_default(),
                });
                platform.into_iter().collect()
            }
        };
        Ok(RegistryImage {
            media_type: found.document.media_type(&found.text),
            size: u64::try_from(found.text.len()).unwrap_or(u64::MAX),
            manifests: match &found.document {
                ManifestDocument::Index(entries) => manifest::by_architecture(entries),
                ManifestDocument::Manifest { .. } => BTreeMap::new(),
            },
            digest: found.digest,
            platforms,
        })
    }

    /// Returns the architectures for which a new index has the same images as the digest `earlier`. There are none if the registry
    /// no longer gives that digest, because nodes could not pull it.
    ///
    /// # Errors
    /// [`RegistryError`] when the registry is down or busy.
    pub async fn unchanged_architectures(
        &self,
        store: &ImageStore,
        reference: &Reference,
        (earlier, new): (&str, &RegistryImage),
        credentials: Option<&RegistryLogin>,
    ) -> Result<Vec<String>, RegistryError> {
        if !is_digest(earlier) || earlier == new.digest || new.manifests.is_empty() {
            return Ok(Vec::new());
        }
        let session = self.session(reference, credentials);
        let found = self
            .manifest(&session, reference, earlier, Some(store), &|_, _| {})
            .await;
        let mut same = new.manifests.clone();
        match found.map(|found| found.document) {
            Ok(ManifestDocument::Index(entries)) => {
                let old = manifest::by_architecture(&entries);
                same.retain(|architecture, digests| old.get(architecture) == Some(&*digests));
            }
            Ok(ManifestDocument::Manifest { .. }) => {
                same.retain(|_, digests| digests.iter().all(|own| own == earlier))
            }
            Err(error) if error.is_outage() => return Err(error),
            Err(_) => same.clear(),
        }
        Ok(same.into_keys().collect())
    }

    /// Returns the paths that an image of a registry declares as volumes. Fetches no layer.
    ///
    /// # Errors
    /// [`RegistryError`] when a request fails, or the image is not there for the platform.
    pub async fn volumes(
        &self,
        reference: &Reference,
        platform: &Platform,
        credentials: Option<&RegistryLogin>,
    ) -> Result<Vec<String>, RegistryError> {
        let (session, repository) = (self.session(reference, credentials), reference.repository());
        let mut next = wanted(reference).to_owned();
        let mut there = "none".to_owned();
        for _ in 0..NESTING_MAX {
            match self
                .manifest(&session, reference, &next, None, &|_, _| {})
                .await?
                .document
            {
                ManifestDocument::Manifest { config, .. } => {
                    let config = parse(&fetch_config(&session, repository, &config, &|_, _| {}).await?)?;
                    let volumes = config.config.and_then(|config| config.volumes);
                    return Ok(volumes.unwrap_or_default().into_keys().collect());
                }
                ManifestDocument::Index(entries) => {
                    // The nodes that run the image may have another platform than this one.
                    let all = manifest::platforms_of(&entries);
                    there = Vec::from_iter(all.iter().map(ToString::to_string)).join(", ");
                    let mut fitting = [platform]
                        .into_iter()
                        .chain(&all)
                        .flat_map(|p| manifest::candidates(&entries, p));
                    let Some(best) = fitting.next() else { break };
                    next.clone_from(&best.digest);
                }
            }
        }
        Err(RegistryError::Platform {
            reference: reference.to_string(),
            wanted: platform.to_string(),
            there,
        })
    }

    /// Returns all tags of a repository in its registry.
    ///
    /// # Errors
    /// [`RegistryError`] when the request fails.
    pub async fn tags(
        &self,
        reference: &Reference,
        credentials: Option<&RegistryLogin>,
    ) -> Result<Vec<String>, RegistryError> {
        let session = self.session(reference, credentials);
        let repository = reference.repository();
        let path = format!("{repository}/tags/list?n=1000");
        search::names(
            &session,
            &session.own_endpoint(),
            &path,
            &format!("repository:{repository}:pull"),
            "a list of tags",
        )
        .await
    }
}

/// Returns the tag or digest that identifies the image at the registry. If the name has both, this is the digest.
fn wanted(reference: &Reference) -> &str {
    reference.digest().or(reference.tag()).unwrap_or("latest")
}

/// Returns the address of the next page of a list from the `Link` header of an HTTP response.
fn next_page(link: &str) -> Option<String> {
    let (address, relation) = link.split_once('>')?;
    relation
        .contains("next")
        .then(|| address.trim_start().trim_start_matches('<').to_owned())
}

/// Finds a document by its digest, without a request.
type KnownManifests<'a> = Option<&'a (dyn Fn(&str) -> Option<FoundManifest> + Sync)>;

/// Fetches the manifest or index for a tag or digest from the first host of the registry that has it.
///
/// With `known`, the host is first asked only for the digest, and a known document with this digest is used. Docker
/// Hub does not count this request against its limit.
async fn fetch_manifest(
    session: &RegistrySession,
    repository: &str,
    wanted: &str,
    known: KnownManifests<'_>,
    waits: http::OnBusy<'_>,
) -> Result<FoundManifest, RegistryError> {
    let scope = format!("repository:{repository}:pull");
    let path = format!("{repository}/manifests/{wanted}");
    let mut outcome = None;
    for endpoint in session.endpoints() {
        let ask = RegistryRequest {
            accept: manifest::ACCEPTED,
            ..RegistryRequest::get(&path, &scope)
        };
        let found = async {
            if let Some(known) = known {
                let head = RegistryRequest {
                    method: reqwest::Method::HEAD,
                    accept: manifest::ACCEPTED,
                    ..RegistryRequest::get(&path, &scope)
                };
                match session.ask(&endpoint, &head, waits).await {
                    Ok(answer) => {
                        let digest = answer
                            .headers()
                            .get("docker-content-digest")
                            .and_then(|d| d.to_str().ok());
                        let digest = digest.filter(|digest| !is_digest(wanted) || *digest == wanted);
                        if let Some(found) = digest.and_then(known) {
                            return Ok(found);
                        }
                    }
                    Err(error) if error.is_outage() => return Err(error),
                    // Only the response to a GET says what is wrong.
                    Err(_) => {}
                }
            }
            let answer = session.ask(&endpoint, &ask, waits).await?;
            let (host, is_page) = (endpoint.host.clone(), http::is_web_page(answer.headers()));
            if is_page {
                return Err(RegistryError::NotARegistry {
                    address: format!("{host}{}{path}", endpoint.root),
                });
            }
            let text = document(&host, "a manifest", answer).await?;
            let digest = digest_of(&text);
            if is_digest(wanted) && digest != wanted {
                return Err(RegistryError::Digest {
                    host,
                    wanted: wanted.to_owned(),
                    found: digest,
                });
            }
            let document = ManifestDocument::read(&text).map_err(|problem| RegistryError::Malformed {
                host,
                what: "a manifest".into(),
                problem,
            })?;
            Ok(FoundManifest {
                text,
                digest,
                document,
            })
        };
        match found.await {
            Ok(top) => return Ok(top),
            Err(error) if error.other_host_may_help() => {
                if endpoint.is_mirror && !error.is_outage() {
                    tracing::warn!(mirror = %endpoint.host, %error, "a mirror did not send an image: the next host is asked");
                }
                outcome = Some(error);
            }
            Err(error) => return Err(error),
        }
    }
    // The last host is the registry itself, so its error counts.
    Err(outcome.unwrap_or_else(|| RegistryError::NotARegistry {
        address: session.registry.clone(),
    }))
}

/// Returns the message for users while a busy registry makes a pull or push wait.
fn busy_words(host: &str, wait: Duration) -> String {
    format!(
        "the registry {host} is busy: trying again in {} s",
        wait.as_secs().max(1)
    )
}

#[cfg(test)]
mod tests {
    use super::next_page;

    #[test]
    fn the_next_page_is_found_in_a_link() {
        assert_eq!(
            next_page("</v2/a/tags/list?last=x&n=1000>; rel=\"next\"").as_deref(),
            Some("/v2/a/tags/list?last=x&n=1000")
        );
        assert_eq!(next_page("</v2/a>; rel=\"prev\""), None);
    }
}
