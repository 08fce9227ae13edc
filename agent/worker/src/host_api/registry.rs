//! Pulls images from registries, pushes them there, and finds out which image a name means for a service.

use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;
use std::time::Duration;

use image::{
    LayerProgress, OnProgress, Progress, PullRequest, PulledImage, PushRequest, PushedImage, Reference,
    Registries, RegistryError, RegistryLogin,
};
use model::spec::ImageRef;
use parking_lot::Mutex;
use proto::dispatch::FindImageRequest;
use proto::host as w;
use proto::types::{ImageChoice, ImageWish};
use tokio::sync::{Notify, mpsc};
use tokio_stream::wrappers::ReceiverStream;
use tonic::{Code, Response, Status};

use super::{Events, HostService, QUEUE};
use crate::blocking::blocking;
use crate::images::{FindError, ImageFinder, Images, credentials};
use causes::chain;

/// Longest wait for a registry while a service is created or updated.
const RESOLVE_LIMIT: Duration = Duration::from_secs(10);

/// The inputs of a pull, by which the leader tells it from a build (`manager_core::images::names::PULLED`).
const PULLED: &str = "pulled";

/// Longest wait for the result of a search.
const SEARCH_LIMIT: Duration = Duration::from_secs(30);
/// Number of results of a search, unless the user sets a limit; the same as in Docker.
const RESULTS: u32 = 25;
/// Maximum number of results of a search; the same as in Docker.
const RESULTS_MAX: u32 = 100;

/// The progress of a pull or push that the client has not received yet. It contains all messages, but only the newest
/// state of each layer, so a slow client does not delay the transfer.
#[derive(Default)]
struct ProgressBoard {
    unsent: Mutex<Unsent>,
    changed: Notify,
}

#[derive(Default)]
struct Unsent {
    lines: VecDeque<String>,
    layers: BTreeMap<String, w::LayerProgress>,
}

impl ProgressBoard {
    fn put(&self, progress: Progress) {
        {
            let mut unsent = self.unsent.lock();
            match progress {
                Progress::Status(line) => unsent.lines.push_back(line),
                Progress::Layer { digest, state } => {
                    let layer = layer(&digest, state);
                    unsent.layers.insert(digest, layer);
                }
            }
        }
        self.changed.notify_one();
    }

    fn take(&self) -> Vec<w::ImageEvent> {
        let Unsent { lines, layers } = std::mem::take(&mut *self.unsent.lock());
        let line = |status| w::ImageEvent {
            status,
            ..w::ImageEvent::default()
        };
        let layer = |layer| w::ImageEvent {
            layer: Some(layer),
            ..w::ImageEvent::default()
        };
        lines
            .into_iter()
            .map(line)
            .chain(layers.into_values().map(layer))
            .collect()
    }

    /// Sends new progress to the client, until the client disconnects.
    async fn send(&self, sender: &mpsc::Sender<Result<w::ImageEvent, Status>>) {
        loop {
            self.changed.notified().await;
            for event in self.take() {
                if sender.send(Ok(event)).await.is_err() {
                    return;
                }
            }
        }
    }
}

fn layer(digest: &str, state: LayerProgress) -> w::LayerProgress {
    use w::layer_progress::State;
    let (state, done, total, from) = match state {
        LayerProgress::Waiting => (State::Waiting, 0, 0, String::new()),
        LayerProgress::Exists => (State::Exists, 0, 0, String::new()),
        LayerProgress::Mounted(from) => (State::Mounted, 0, 0, from),
        LayerProgress::Moving(done, total) => (State::Moving, done, total, String::new()),
        LayerProgress::Done => (State::Done, 0, 0, String::new()),
    };
    w::LayerProgress {
        digest: digest.to_owned(),
        state: state.into(),
        done,
        total,
        from,
    }
}

/// The gRPC status for an error of a registry.
fn status(error: &RegistryError) -> Status {
    let code = match error {
        RegistryError::UnknownRepository { .. } | RegistryError::UnknownTag { .. } => Code::NotFound,
        RegistryError::LoginNeeded { .. }
        | RegistryError::ListNeedsLogin { .. }
        | RegistryError::WrongLogin { .. } => Code::Unauthenticated,
        RegistryError::Denied { .. } => Code::PermissionDenied,
        RegistryError::Store(image::StoreError::NotFound(_)) => Code::NotFound,
        RegistryError::Platform { .. }
        | RegistryError::Layer { .. }
        | RegistryError::CertificateFile { .. } => Code::FailedPrecondition,
        RegistryError::Unreachable { .. }
        | RegistryError::Certificate { .. }
        | RegistryError::PlainHttp { .. }
        | RegistryError::NotARegistry { .. }
        | RegistryError::Malformed { .. }
        | RegistryError::Digest { .. }
        | RegistryError::Redirects { .. }
        | RegistryError::Busy { .. }
        | RegistryError::Silent { .. }
        | RegistryError::Status { .. }
        | RegistryError::Broken { .. }
        | RegistryError::Store(_) => Code::Unavailable,
    };
    Status::new(code, chain(error))
}

fn reference(text: &str) -> Result<Reference, Status> {
    text.parse()
        .map_err(|e: image::ReferenceError| Status::invalid_argument(e.to_string()))
}

/// Runs a pull or push until it ends or the client disconnects.
fn transfer<F, W>(images: &Arc<Images>, work: W) -> Response<Events<w::ImageEvent>>
where
    W: FnOnce(Arc<Images>, OnProgress) -> F + Send + 'static,
    F: Future<Output = Result<Vec<w::ImageEvent>, Status>> + Send,
{
    let (sender, receiver) = mpsc::channel(QUEUE);
    let images = images.clone();
    tokio::spawn(async move {
        let board = Arc::new(ProgressBoard::default());
        let told = board.clone();
        let on_progress: OnProgress = Arc::new(move |progress| told.put(progress));
        let outcome = tokio::select! {
            outcome = work(images.clone(), on_progress) => outcome,
            () = board.send(&sender) => return,
        };
        for event in board.take() {
            if sender.send(Ok(event)).await.is_err() {
                return;
            }
        }
        match outcome {
            Ok(events) => {
                images.wait_until_reported().await;
                for event in events {
                    let _ = sender.send(Ok(event)).await;
                }
            }
            Err(status) => {
                let _ = sender.send(Err(status)).await;
            }
        }
    });
    Response::new(ReceiverStream::new(receiver))
}

fn line(status: String) -> w::ImageEvent {
    w::ImageEvent {
        status,
        ..w::ImageEvent::default()
    }
}

pub(super) fn pull(
    host: &HostService,
    request: w::PullImageRequest,
) -> Result<Response<Events<w::ImageEvent>>, Status> {
    let name = reference(&request.reference)?;
    let platform = (!request.platform.is_empty()).then(|| request.platform.parse());
    let platform = platform
        .transpose()
        .map_err(|e: image::PlatformError| Status::invalid_argument(e.to_string()))?;
    let credentials = credentials(request.auth);
    if request.all_tags && name.digest().is_some() {
        return Err(Status::invalid_argument(
            "--all-tags needs a repository without a digest",
        ));
    }
    let log = host.containers.events.clone();
    Ok(transfer(&host.images, move |images, progress| async move {
        let registries = &images.registries;
        let names = if request.all_tags {
            let tags = registries
                .tags(&name, credentials.as_ref())
                .await
                .map_err(|e| status(&e))?;
            let tagged = tags
                .iter()
                .map(|tag| reference(&format!("{}:{tag}", name.name())));
            tagged.collect::<Result<Vec<_>, _>>()?
        } else {
            vec![name]
        };
        let mut done = Vec::new();
        for name in names {
            progress(Progress::Status(format!(
                "{}: Pulling from {}",
                name.digest().or(name.tag()).unwrap_or_default(),
                name.repository()
            )));
            let wanted = PullRequest {
                reference: name.clone(),
                platform: platform.clone(),
                credentials: credentials.clone(),
            };
            let PulledImage { id, digest, is_new } = registries
                .pull(&images.store, &wanted, None, &progress)
                .await
                .map_err(|e| status(&e))?;
            if !request.is_for_container {
                let (store, id, names) = (images.store.clone(), id.clone(), [name.to_string()]);
                let project = request.project.clone();
                blocking(move || store.note_build(&id, &names, &project, PULLED)).await?;
            }
            let state = if is_new {
                "Downloaded newer image for"
            } else {
                "Image is up to date for"
            };
            log.image("pull", &name.to_string(), &name.name());
            done.push(line(format!("Digest: {digest}")));
            done.push(w::ImageEvent {
                image_id: id,
                references: vec![name.to_string()],
                ..line(format!("Status: {state} {name}"))
            });
        }
        Ok(done)
    }))
}

pub(super) fn push(
    host: &HostService,
    request: w::PushImageRequest,
) -> Result<Response<Events<w::ImageEvent>>, Status> {
    let name = reference(&request.reference)?;
    let credentials = credentials(request.auth);
    let log = host.containers.events.clone();
    Ok(transfer(&host.images, move |images, progress| async move {
        let names = if request.all_tags {
            let all = images.store.tags_of(&name);
            if all.is_empty() {
                return Err(Status::not_found(format!(
                    "this node has no image with the name {}",
                    name.name()
                )));
            }
            all
        } else {
            vec![name]
        };
        progress(Progress::Status(format!(
            "The push refers to repository [{}/{}]",
            names[0].registry(),
            names[0].repository()
        )));
        let mut done = Vec::new();
        for name in names {
            let request = PushRequest {
                reference: name.clone(),
                credentials: credentials.clone(),
            };
            let PushedImage { digest, size } = images
                .registries
                .push(&images.store, &request, &progress)
                .await
                .map_err(|e| status(&e))?;
            log.image("push", &name.to_string(), &name.name());
            done.push(w::ImageEvent {
                references: vec![format!("{}@{digest}", name.name())],
                tag: name.tag().unwrap_or_default().to_owned(),
                manifest_bytes: u64::try_from(size).unwrap_or(u64::MAX),
                ..line(format!(
                    "{}: digest: {digest} size: {size}",
                    name.tag().unwrap_or_default()
                ))
            });
        }
        Ok(done)
    }))
}

/// Finds the image that a name means for a service: the newest image with this name in the registry, or an image of the
/// cluster.
///
/// The registry is not asked if the leader has chosen a built or loaded image. Otherwise, an image of another owner with
/// the same name could replace it.
pub(super) async fn resolve(
    images: &Images,
    request: w::ResolveImageRequest,
) -> Result<w::ResolveImageReply, Status> {
    // The manager of a cluster that was just made may not know the images of this node yet.
    images.wait_until_reported().await;
    if request.volumes_for.is_some() {
        return volumes(images, request).await;
    }
    let name = reference(&request.reference)?;
    if request.wish.is_some() {
        images.wait_until_recorded(&name.to_string()).await?;
    }
    let choice = choice_of_leader(images, &request, &name).await?;
    if name.digest().is_some() || choice.is_built || request.cluster_only {
        return Ok(w::ResolveImageReply {
            is_known: choice.is_known,
            choice: Some(choice),
            ..w::ResolveImageReply::default()
        });
    }
    let (own, stored) = (credentials(request.auth), credentials(request.stored_auth));
    let has_login = own.is_some();
    let (registries, name, present) = (&images.registries, &name, request.present_digest.as_str());
    let cause = Mutex::new("did not answer");
    let on_busy = &|_: &str, _: Duration| *cause.lock() = "answered that it is busy, and did not recover";
    let ask = with_login(own, stored, |login| async move {
        let found = registries.resolve_watched(name, login.as_ref(), on_busy).await?;
        let unchanged = registries
            .unchanged_architectures(&images.store, name, (present, &found), login.as_ref())
            .await?;
        Ok::<_, RegistryError>((found, unchanged))
    });
    let answer = tokio::time::timeout(RESOLVE_LIMIT, ask).await;
    let lacks_tag = matches!(answer, Ok(Err(RegistryError::UnknownTag { .. })));
    let (failure, warning) = match answer {
        Ok(Ok((found, unchanged_architectures))) => {
            let platforms = Vec::from_iter(found.platforms.iter().map(ToString::to_string));
            images.manager.report_platforms(&found.digest, &platforms).await;
            if let Some(stack) = request.stack.filter(|stack| request.is_pull && !stack.is_empty()) {
                (images
                    .manager
                    .record_pull(&request.reference, &found.digest, &stack))
                .await?;
            }
            return Ok(w::ResolveImageReply {
                digest: found.digest,
                media_type: found.media_type,
                size_bytes: found.size,
                platforms,
                unchanged_architectures,
                choice: Some(ImageChoice {
                    warning: choice.warning,
                    ..ImageChoice::default()
                }),
                ..w::ResolveImageReply::default()
            });
        }
        Ok(Err(error)) => (failure_of(&error, has_login), error.to_string()),
        Err(_) => (
            w::RegistryFailure::Silent,
            format!(
                "the registry {} {} within {} s",
                name.registry(),
                cause.lock(),
                RESOLVE_LIMIT.as_secs()
            ),
        ),
    };
    // The leader's choice is the present image, unless a user has set the name since.
    let fallback =
        (ImageRef::parse(&choice.image).digest).or(Some(present).filter(|digest| !digest.is_empty()));
    Ok(w::ResolveImageReply {
        is_known: choice.is_known,
        warning,
        failure: failure.into(),
        lacks_tag,
        fallback_digest: fallback.unwrap_or_default().to_owned(),
        ..w::ResolveImageReply::default()
    })
}

/// Asks the leader which image of the cluster a service gets for a name.
async fn choice_of_leader(
    images: &Images,
    request: &w::ResolveImageRequest,
    name: &Reference,
) -> Result<ImageChoice, Status> {
    let wish = request.wish.clone().unwrap_or(ImageWish {
        wants_newest: true,
        ..ImageWish::default()
    });
    let wants_newest = wish.wants_newest;
    let question = FindImageRequest {
        reference: request.reference.clone(),
        stack: request.stack.clone().unwrap_or_default(),
        present_digest: request.present_digest.clone(),
        wish: Some(wish),
        ..FindImageRequest::default()
    };
    let known = match images.manager.ask(question).await {
        Ok(reply) if !reply.refusal.is_empty() => return Err(Status::failed_precondition(reply.refusal)),
        // The registry could replace an image that should stay.
        Err(FindError::Manager(why)) if !wants_newest => {
            return Err(Status::unavailable(format!(
                "no manager has told which image {name} means ({why}): try again"
            )));
        }
        answer => answer.ok(),
    };
    if let Some(choice) = known.as_ref().and_then(|reply| reply.choice.clone()) {
        return Ok(choice);
    }
    // The reference is an exact image, or the leader has the previous release.
    let prefix = format!("{}@", name.name());
    let mut digests = known.iter().flat_map(|reply| &reply.digests);
    let pulled = digests.find_map(|digest| digest.strip_prefix(&prefix));
    let present = Some(request.present_digest.as_str()).filter(|digest| !digest.is_empty());
    let digest = present
        .or(pulled)
        .or(known.as_ref().map(|reply| reply.id.as_str()));
    let pinned = |digest: &str| Some(ImageRef::parse(&request.reference).pinned(digest.parse().ok()?));
    Ok(ImageChoice {
        image: digest.and_then(pinned).unwrap_or_default(),
        is_known: known.is_some(),
        is_built: known.is_some() && pulled.is_none(),
        ..ImageChoice::default()
    })
}

/// Asks a registry with the user's `own` login, or else with the `stored` one. If that has expired, a public image is still found.
async fn with_login<T, F: Future<Output = Result<T, RegistryError>>>(
    own: Option<RegistryLogin>,
    stored: Option<RegistryLogin>,
    ask: impl Fn(Option<RegistryLogin>) -> F,
) -> Result<T, RegistryError> {
    let is_stored = own.is_none() && stored.is_some();
    let refusal = match ask(own.or(stored)).await {
        Err(error) if is_stored && !error.is_outage() => error,
        answer => return answer,
    };
    ask(None).await.or(Err(refusal))
}

fn failure_of(error: &RegistryError, has_login: bool) -> w::RegistryFailure {
    match error {
        RegistryError::WrongLogin { .. } | RegistryError::Denied { .. } if has_login => {
            w::RegistryFailure::LoginRefused
        }
        _ if error.is_outage() => w::RegistryFailure::Silent,
        _ => w::RegistryFailure::Refused,
    }
}

/// The answer of a registry to the question whether it gives an image to a login.
type RegistryConsent = futures::future::BoxFuture<'static, Result<(), Status>>;

/// Returns the function by which a manager asks that question. The images of the cluster play no part in the answer.
pub fn registry_check(
    settings: image::RegistrySettings,
) -> impl Fn(String, Option<w::RegistryAuth>) -> RegistryConsent + Send + Sync {
    let registries = Registries::new(settings);
    move |image: String, auth: Option<w::RegistryAuth>| -> RegistryConsent {
        let registries = registries.clone();
        Box::pin(async move {
            let (name, login) = (reference(&image)?, credentials(auth));
            let found = registries.resolve(&name, login.as_ref()).await;
            found.map(drop).map_err(|error| status(&error))
        })
    }
}

/// Finds the volumes that an image declares: in the store of this node, else in the registry.
async fn volumes(images: &Images, request: w::ResolveImageRequest) -> Result<w::ResolveImageReply, Status> {
    let mut reply = w::ResolveImageReply::default();
    let mut wanted = request.reference.clone();
    if let Ok(known) = images.manager.find(&request.reference).await {
        reply.holders = known.nodes.iter().map(|(node, _)| node.to_string()).collect();
        wanted.clone_from(&known.id);
        reply.id = known.id;
    }
    let store = images.store.clone();
    let paths = match blocking(move || store.resolve(&wanted)).await? {
        Ok(image) => Ok(image.config.volumes.unwrap_or_default().into_keys().collect()),
        Err(error) if request.cluster_only => Err(chain(&error)),
        Err(_) => {
            let name = &reference(&request.reference)?;
            let (own, stored) = (credentials(request.auth), credentials(request.stored_auth));
            let platform = request.volumes_for.and_then(|text| text.parse().ok());
            let platform = &platform.unwrap_or_else(image::Platform::host);
            let asked = with_login(own, stored, |login| async move {
                images.registries.volumes(name, platform, login.as_ref()).await
            });
            match tokio::time::timeout(RESOLVE_LIMIT, asked).await {
                Ok(answer) => answer.map_err(|error| error.to_string()),
                Err(_) => Err(format!("the registry {} did not answer", name.registry())),
            }
        }
    };
    match paths {
        Ok(paths) => reply.volumes = Some(w::ImageVolumes { paths }),
        Err(why) => reply.warning = why,
    }
    Ok(reply)
}

pub(super) async fn check_login(
    registries: &Registries,
    request: w::CheckLoginRequest,
) -> Result<w::CheckLoginReply, Status> {
    let credentials = credentials(request.auth)
        .ok_or_else(|| Status::invalid_argument("a login needs a user name and a password"))?;
    let checked = registries.check_login(&request.registry, &credentials).await;
    checked.map_err(|e| status(&e))?;
    Ok(w::CheckLoginReply {})
}

pub(super) async fn search(
    registries: &Registries,
    request: w::SearchImagesRequest,
) -> Result<w::SearchImagesReply, Status> {
    let limit = match request.limit {
        0 => RESULTS,
        limit => limit,
    };
    if limit > RESULTS_MAX {
        return Err(Status::invalid_argument(format!(
            "limit {limit} is outside the range of [1, {RESULTS_MAX}]"
        )));
    }
    let (registry, term) = image::split_search(&request.term).ok_or_else(|| {
        Status::invalid_argument(format!(
            "\"{:.80}\" is not a valid search term: write a part of the name of an image, or HOST[:PORT]/TEXT for another registry than docker.io",
            request.term
        ))
    })?;
    let credentials = credentials(request.auth);
    let found = registries.search(&registry, term, limit, credentials.as_ref());
    let found = tokio::time::timeout(SEARCH_LIMIT, found).await.map_err(|_| {
        Status::deadline_exceeded(format!(
            "the registry {registry} did not answer the search within {} s: try again later",
            SEARCH_LIMIT.as_secs()
        ))
    })?;
    let shown = |found: image::FoundRepository| w::FoundImage {
        name: match registry.as_str() {
            "docker.io" => found.name,
            _ => format!("{registry}/{}", found.name),
        },
        description: found.description,
        stars: found.stars,
        is_official: found.is_official,
    };
    Ok(w::SearchImagesReply {
        images: found.map_err(|e| status(&e))?.into_iter().map(shown).collect(),
    })
}
