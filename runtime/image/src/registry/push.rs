//! Pushes images from the image store to registries: first the layers and the config, and then the manifest with the
//! name of the image.

use std::collections::BTreeSet;
use std::fs;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use futures::stream::{StreamExt, TryStreamExt};
use reqwest::header::LOCATION;
use reqwest::{Body, Method, StatusCode};
use tokio_util::io::ReaderStream;

use super::http::{OnBusy, RegistryRequest, RegistrySession, SILENCE_LIMIT, Upload};
use super::settings::RegistryHost;
use super::{
    LAYERS_AT_ONCE, LayerProgress, OnProgress, Progress, Registries, RegistryError, RegistryLogin, busy_words,
};
use crate::digest::digest_of;
use crate::manifest::{DOCKER_MANIFEST, Descriptor, ManifestDocument, NewManifest, OCI_MANIFEST};
use crate::reference::Reference;
use crate::store::packed::{PackedLayer, Packing};
use crate::store::{ImageStore, StoreError};

/// Number of bytes that an upload reads from the disk at once.
const PIECE: usize = 256 << 10;
/// Maximum number of attempts to upload one layer or config.
const UPLOADS_MAX: u32 = 4;
/// Maximum time that a registry needs to answer after the last byte of a layer. Some registries copy the layer to
/// another store first.
const COMMIT_LIMIT: Duration = Duration::from_secs(600);

/// Which image a push uploads.
#[derive(Debug, Clone)]
pub struct PushRequest {
    /// Name of the image, on this host and at the registry.
    pub reference: Reference,
    /// Login of the user at the registry; `None` means anonymous access.
    pub credentials: Option<RegistryLogin>,
}

/// The result of a push.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct PushedImage {
    /// Digest of the image's manifest at the registry.
    pub digest: String,
    /// Size of the manifest in bytes.
    pub size: usize,
}

/// What all steps of a running push need.
struct RunningPush<'a> {
    session: &'a RegistrySession,
    endpoint: RegistryHost,
    store: &'a ImageStore,
    repository: &'a str,
    progress: &'a OnProgress,
    waits: OnBusy<'a>,
}

/// What an upload sends: a file, or a text in memory. Each attempt reads it again.
#[derive(Clone)]
enum BlobSource {
    File(PathBuf),
    Text(Arc<[u8]>),
}

impl Registries {
    /// Pushes an image to its registry. Returns the digest of its manifest.
    ///
    /// Layers that the registry already has are not sent. The name is set last, so a failed push does not change which
    /// image has this name at the registry.
    ///
    /// # Errors
    /// [`RegistryError`].
    pub async fn push(
        &self,
        store: &ImageStore,
        request: &PushRequest,
        progress: &OnProgress,
    ) -> Result<PushedImage, RegistryError> {
        let reference = &request.reference;
        let session = self.session(reference, request.credentials.as_ref());
        let words = progress.clone();
        let waits = move |host: &str, wait: Duration| words(Progress::Status(busy_words(host, wait)));
        let push = RunningPush {
            session: &session,
            endpoint: session.own_endpoint(),
            store,
            repository: reference.repository(),
            progress,
            waits: &waits,
        };
        let id = store.lookup(&reference.to_string())?;
        let config: Arc<[u8]> = fs::read(store.config_path(&id))
            .map_err(|source| StoreError::Io {
                path: store.config_path(&id).display().to_string(),
                source,
            })?
            .into();
        let diff_ids = store.document(&id)?.rootfs.diff_ids.clone();
        let unique: BTreeSet<String> = diff_ids.iter().cloned().collect();
        let sent: Vec<(String, PackedLayer)> = futures::stream::iter(unique)
            .map(|diff_id| push.layer(diff_id))
            .buffer_unordered(LAYERS_AT_ONCE)
            .try_collect()
            .await?;
        let config_blob = Descriptor::new("", config.len() as u64, &id);
        if !push.has(&id).await? {
            push.upload(&id, config_blob.size, BlobSource::Text(config), &mut |_| {})
                .await?;
        }
        let layers: Vec<&PackedLayer> = (diff_ids.iter())
            .filter_map(|d| sent.iter().find(|(known, _)| known == d))
            .map(|(_, packed)| packed)
            .collect();
        let (media_type, manifest) = match known_manifest(store, &id, &layers) {
            Some(known) => known,
            None => new_manifest(config_blob, &layers)?,
        };
        push.manifest(reference.tag().unwrap_or("latest"), media_type, &manifest)
            .await?;
        let digest = digest_of(&manifest);
        store.keep_manifests([manifest.as_slice()])?;
        store.add_digest(&id, &reference.name(), &digest)?;
        for (diff_id, _) in &sent {
            store.remember_repository(diff_id, &format!("{}/{}", session.registry, push.repository));
        }
        Ok(PushedImage {
            digest,
            size: manifest.len(),
        })
    }
}

/// Returns the manifest with which the image was pulled or pushed before, if it lists exactly the layers that were
/// sent. So the image keeps its digest.
fn known_manifest(store: &ImageStore, id: &str, sent: &[&PackedLayer]) -> Option<(&'static str, Vec<u8>)> {
    let text = store.manifest_of(id)?;
    let Ok(ManifestDocument::Manifest {
        media_type, layers, ..
    }) = ManifestDocument::read(&text)
    else {
        return None;
    };
    let same = layers
        .iter()
        .map(|l| &l.digest)
        .eq(sent.iter().map(|l| &l.digest));
    same.then_some((media_type, text))
}

/// Creates the manifest of an image. It has the format of Docker, which every registry supports, or the format of the
/// OCI if the layers need it.
fn new_manifest(
    config: Descriptor,
    layers: &[&PackedLayer],
) -> Result<(&'static str, Vec<u8>), RegistryError> {
    let is_docker = layers.iter().all(|l| l.packing == Packing::Gzip);
    let (media_type, config_type) = if is_docker {
        (DOCKER_MANIFEST, "application/vnd.docker.container.image.v1+json")
    } else {
        (OCI_MANIFEST, "application/vnd.oci.image.config.v1+json")
    };
    let layer_type = |packing| match (is_docker, packing) {
        (true, _) => "application/vnd.docker.image.rootfs.diff.tar.gzip",
        (false, Packing::Gzip) => "application/vnd.oci.image.layer.v1.tar+gzip",
        (false, Packing::Zstd) => "application/vnd.oci.image.layer.v1.tar+zstd",
        (false, Packing::Plain) => "application/vnd.oci.image.layer.v1.tar",
    };
    let manifest = NewManifest {
        schema_version: 2,
        media_type,
        config: Descriptor {
            media_type: config_type.into(),
            ..config
        },
        layers: (layers.iter())
            .map(|l| Descriptor::new(layer_type(l.packing), l.size, &l.digest))
            .collect(),
    };
    let text = serde_json::to_vec_pretty(&manifest).map_err(|e| StoreError::Config(e.to_string()))?;
    Ok((media_type, text))
}

impl RunningPush<'_> {
    fn scope(&self) -> String {
        format!("repository:{}:pull,push", self.repository)
    }

    fn tell(&self, digest: &str, state: LayerProgress) {
        (self.progress)(Progress::Layer {
            digest: digest.to_owned(),
            state,
        });
    }

    /// Whether the repository already has the layer or config with this digest.
    async fn has(&self, digest: &str) -> Result<bool, RegistryError> {
        let (path, scope) = (format!("{}/blobs/{digest}", self.repository), self.scope());
        let ask = RegistryRequest {
            method: Method::HEAD,
            expected: &[StatusCode::NOT_FOUND],
            ..RegistryRequest::get(&path, &scope)
        };
        let answer = self.session.ask(&self.endpoint, &ask, self.waits).await?;
        Ok(answer.status().is_success())
    }

    /// Uploads a layer if the registry does not have it. Returns the packed form of the layer that the registry has.
    async fn layer(&self, diff_id: String) -> Result<(String, PackedLayer), RegistryError> {
        self.tell(&diff_id, LayerProgress::Waiting);
        let (store, wanted) = (self.store.clone(), diff_id.clone());
        let packed = tokio::task::spawn_blocking(move || store.pack_for_registry(&wanted)).await;
        let packed =
            packed.map_err(|e| StoreError::Config(format!("a thread of the image store failed: {e}")))??;
        let state = if self.has(&packed.digest).await? {
            LayerProgress::Exists
        } else if let Some(from) = self.mount(&packed).await? {
            LayerProgress::Mounted(from)
        } else {
            let file = BlobSource::File(self.store.packed_path(&diff_id, packed.packing));
            let mut tell = |sent| self.tell(&diff_id, LayerProgress::Moving(sent, packed.size));
            self.upload(&packed.digest, packed.size, file, &mut tell).await?;
            LayerProgress::Done
        };
        self.tell(&diff_id, state);
        Ok((diff_id, packed))
    }

    /// Asks the registry to copy a layer from another of its repositories. Returns the name of this repository; `None`
    /// if the registry refuses.
    async fn mount(&self, packed: &PackedLayer) -> Result<Option<String>, RegistryError> {
        let own = format!("{}/", self.session.registry);
        let others = packed
            .repositories
            .iter()
            .filter_map(|r| r.strip_prefix(own.as_str()));
        for from in others.filter(|r| *r != self.repository) {
            let path = format!(
                "{}/blobs/uploads/?mount={}&from={from}",
                self.repository, packed.digest
            );
            // This also needs the permission to read the other repository. Without it, the blob is uploaded.
            let scope = format!("{} repository:{from}:pull", self.scope());
            let ask = RegistryRequest {
                method: Method::POST,
                ..RegistryRequest::get(&path, &scope)
            };
            match self.session.ask(&self.endpoint, &ask, self.waits).await {
                Ok(answer) if answer.status() == StatusCode::CREATED => return Ok(Some(from.to_owned())),
                Ok(_) | Err(RegistryError::Denied { .. } | RegistryError::LoginNeeded { .. }) => {}
                Err(error) => return Err(error),
            }
        }
        Ok(None)
    }

    /// Uploads a layer or a config. After a failure, the upload is repeated from the start.
    async fn upload(
        &self,
        digest: &str,
        size: u64,
        content: BlobSource,
        tell: &mut (dyn FnMut(u64) + Send),
    ) -> Result<(), RegistryError> {
        let mut tries = 1;
        loop {
            let error = match self.upload_once(digest, size, &content, tell).await {
                Ok(()) => return Ok(()),
                Err(error) => error,
            };
            let again = matches!(
                error,
                RegistryError::Unreachable { .. }
                    | RegistryError::Broken { .. }
                    | RegistryError::Silent { .. }
                    | RegistryError::Status { .. }
            );
            if !again || tries >= UPLOADS_MAX {
                return Err(error);
            }
            tracing::warn!(%digest, %error, "the upload of a layer or image config failed: trying again");
            tries += 1;
        }
    }

    async fn upload_once(
        &self,
        digest: &str,
        size: u64,
        content: &BlobSource,
        tell: &mut (dyn FnMut(u64) + Send),
    ) -> Result<(), RegistryError> {
        let host = &self.endpoint.host;
        let begin = format!("{}/blobs/uploads/", self.repository);
        let scope = self.scope();
        let ask = RegistryRequest {
            method: Method::POST,
            ..RegistryRequest::get(&begin, &scope)
        };
        let answer = self.session.ask(&self.endpoint, &ask, self.waits).await?;
        let place = (answer.headers().get(LOCATION))
            .and_then(|l| l.to_str().ok())
            .and_then(|l| answer.url().join(l).ok());
        let Some(mut place) = place else {
            return Err(RegistryError::Malformed {
                host: host.clone(),
                what: "the address for an upload".into(),
                problem: "the response contains no address".into(),
            });
        };
        place.query_pairs_mut().append_pair("digest", digest);
        let sent = Arc::new(AtomicU64::new(0));
        let body = || content.body(&sent);
        let ask = RegistryRequest {
            method: Method::PUT,
            upload: Some(Upload {
                length: size,
                media_type: "application/octet-stream",
                body: &body,
            }),
            ..RegistryRequest::get(place.as_str(), &scope)
        };
        let mut asking = std::pin::pin!(self.session.ask(&self.endpoint, &ask, self.waits));
        let (mut before, mut silent) = (0, Duration::ZERO);
        let tick = Duration::from_millis(200);
        loop {
            tokio::select! {
                answer = &mut asking => return answer.map(drop),
                () = tokio::time::sleep(tick) => {}
            }
            let now = sent.load(Ordering::Relaxed);
            silent = if now == before {
                silent + tick
            } else {
                Duration::ZERO
            };
            if now != before {
                tell(now.min(size));
            }
            before = now;
            let limit = if now >= size { COMMIT_LIMIT } else { SILENCE_LIMIT };
            if silent > limit {
                return Err(RegistryError::Broken {
                    host: host.clone(),
                    what: digest.to_owned(),
                    failures: 1,
                    source: io::Error::other(format!(
                        "the registry accepted no data for {} s",
                        limit.as_secs()
                    )),
                });
            }
        }
    }

    async fn manifest(&self, tag: &str, media_type: &str, text: &[u8]) -> Result<(), RegistryError> {
        let path = format!("{}/manifests/{tag}", self.repository);
        let scope = self.scope();
        let body = || Ok(Body::from(text.to_vec()));
        let ask = RegistryRequest {
            method: Method::PUT,
            upload: Some(Upload {
                length: text.len() as u64,
                media_type,
                body: &body,
            }),
            ..RegistryRequest::get(&path, &scope)
        };
        self.session.ask(&self.endpoint, &ask, self.waits).await.map(drop)
    }
}

impl BlobSource {
    fn body(&self, sent: &Arc<AtomicU64>) -> io::Result<Body> {
        sent.store(0, Ordering::Relaxed);
        match self {
            Self::Text(text) => Ok(Body::from(text.to_vec())),
            Self::File(path) => Ok(file_body(path, sent)?),
        }
    }
}

fn file_body(path: &Path, sent: &Arc<AtomicU64>) -> io::Result<Body> {
    let file = tokio::fs::File::from_std(fs::File::open(path)?);
    let count = sent.clone();
    let pieces = ReaderStream::with_capacity(file, PIECE).inspect_ok(move |piece| {
        count.fetch_add(piece.len() as u64, Ordering::Relaxed);
    });
    Ok(Body::wrap_stream(pieces))
}
