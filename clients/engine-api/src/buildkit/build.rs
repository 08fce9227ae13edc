//! One build: fetches from the client what it needs, and passes the news of the daemon on.

use std::collections::{BTreeMap, BTreeSet, HashMap};

use axum::body::Body;
use bollard_buildkit_proto::moby::buildkit::v1::Vertex;
use bollard_buildkit_proto::moby::upload::v1::BytesMessage;
use futures::stream::FuturesUnordered;
use image_spec::{BuildNeeds, Repository};
use model::spec::ImageRef;
use proto::host::build_step::State;
use proto::host::{BuildOptions, BuildStep, Chunk, ImageEvent};
use tokio::sync::mpsc;
use tokio_stream::wrappers::ReceiverStream;
use tokio_stream::{Stream, StreamExt};
use tonic::{Request, Status, Streaming};

use super::attributes::{self, Attributes, ContextSource, NamedContext};
use super::context::Archive;
use super::folder::Selection;
use super::jobs::Job;
use super::progress::Progress;
use super::session::Session;
use super::{context, definition, output, ssh_agent};
use crate::daemon::Daemon;
use crate::images::{RepositoryContext, fetch_repository};
use client::build_requests;

/// Maximum number of messages that wait for the daemon.
const QUEUE: usize = 4;
/// Maximum size of all secrets of a build in bytes, because one message contains them all.
const SECRETS_MAX: usize = 2 << 20;

/// Builds an image. Returns its ID.
pub(super) async fn build(
    daemon: &Daemon,
    job: &Job,
    frontend: &str,
    all: &HashMap<String, String>,
) -> Result<String, Status> {
    let built = async { carry_out(daemon, job, attributes::read(frontend, all)?, None).await };
    // Clients print all other codes in front of the message.
    built.await.map_err(|status| Status::unknown(status.message()))
}

/// Builds an image. Returns its ID. `body` is the archive of [`ContextSource::Body`].
pub(super) async fn carry_out(
    daemon: &Daemon,
    job: &Job,
    attributes: Attributes,
    mut body: Option<Body>,
) -> Result<String, Status> {
    let Attributes {
        mut options,
        dockerfile,
        context,
        named,
    } = attributes;
    options.tags = output::names(&job.outputs);
    let images = named.iter().map(|(name, context)| match context {
        NamedContext::Image(image) => (name.clone(), image.clone()),
        // The files become an image below.
        NamedContext::Folder(_) => (name.clone(), name.clone()),
    });
    options.images = images.collect();
    let (mut excluded, mut text) = (Vec::new(), None);
    if let ContextSource::Repository(repository) = &context {
        let fetched = fetch(job, repository, &options.dockerfile).await?;
        body = Some(fetched.archive);
        text = fetched.dockerfile;
    }
    if let Some(source) = &dockerfile {
        let folder = match &context {
            ContextSource::Folder(name) => Some(name.as_str()),
            ContextSource::Archive(_) | ContextSource::Body | ContextSource::Repository(_) => None,
        };
        let definition = definition::read(&job.session, source, folder, &job.progress).await?;
        excluded = definition.excluded;
        options.dockerfile_text = Some(definition.dockerfile.clone());
        text = Some(definition.dockerfile);
    }
    if let Some(text) = text {
        let needs = answer_needs(&job.session, &mut options, &text).await?;
        for (name, context) in &named {
            if let NamedContext::Folder(folder) = context
                && needs.images.contains(name)
            {
                let image = image_of_folder(daemon, job, folder).await?;
                options.images.insert(name.clone(), image);
            }
        }
    }
    run(daemon, job, options, &context, &excluded, body).await
}

/// Downloads the files of a repository.
async fn fetch(job: &Job, repository: &Repository, dockerfile: &str) -> Result<RepositoryContext, Status> {
    let step = job.progress.start("[internal] load the Git repository").await;
    let fetched = fetch_repository(repository.clone(), dockerfile).await;
    let error = fetched.as_ref().err().map(Status::message).unwrap_or_default();
    job.progress.finish(step, error).await;
    fetched
}

/// Makes an image of the files in a client's folder. Returns its ID.
async fn image_of_folder(daemon: &Daemon, job: &Job, folder: &str) -> Result<String, Status> {
    let excluded = definition::excluded(&job.session, folder).await?;
    let context = ContextSource::Folder(folder.to_owned());
    let options = build_requests::image_of_files(folder);
    run(daemon, job, options, &context, &excluded, None).await
}

/// Sends the files of a build to the daemon, and follows the build to its end.
async fn run(
    daemon: &Daemon,
    job: &Job,
    options: BuildOptions,
    context: &ContextSource,
    excluded: &[String],
    body: Option<Body>,
) -> Result<String, Status> {
    // If sending fails, this must outlive the call: the daemon would take the end of the messages for the end of the context.
    let (chunks, receiver) = mpsc::channel(QUEUE);
    let send = async {
        match context {
            ContextSource::Folder(folder) => {
                let selection = Selection {
                    folder,
                    excluded,
                    ..Selection::default()
                };
                context::send(&job.session, &selection, daemon, options, &chunks, &job.progress).await
            }
            ContextSource::Archive(path) => {
                let pieces = upload(&job.session, path).await?;
                send_archive(pieces, options, &chunks, &job.progress).await
            }
            // The files of a repository have become a body as well.
            ContextSource::Body | ContextSource::Repository(_) => {
                let pieces = body.unwrap_or_default().into_data_stream();
                let broken = |e| Status::cancelled(format!("the body of the request broke off: {e}"));
                let pieces = pieces.map(|piece| piece.map(Vec::from).map_err(broken));
                send_archive(pieces, options, &chunks, &job.progress).await
            }
        }
    };
    let follow = async {
        let events = daemon.host().build_image(ReceiverStream::new(receiver)).await?;
        follow(events.into_inner(), daemon, job).await
    };
    tokio::pin!(follow);
    tokio::select! {
        image = &mut follow => return image,
        sent = send => sent?,
    }
    drop(chunks);
    follow.await
}

/// Asks the client for the secrets, SSH agents and logins that a build needs. Returns these needs.
async fn answer_needs(
    session: &Session,
    options: &mut BuildOptions,
    dockerfile: &str,
) -> Result<BuildNeeds, Status> {
    let needs = build_requests::needs(options, dockerfile);
    let needs = needs.map_err(|error| Status::invalid_argument(error.to_string()))?;
    let mut bytes = 0;
    for id in &needs.secrets {
        let Some(secret) = session.secret(id).await? else {
            continue;
        };
        bytes += secret.len();
        if bytes > SECRETS_MAX {
            return Err(Status::invalid_argument(format!(
                "all secrets of the build together have more than {SECRETS_MAX} bytes"
            )));
        }
        options.secrets.insert(id.clone(), secret);
    }
    for id in &needs.ssh_agents {
        if session.has_ssh_agent(id).await {
            options.ssh_agents.push(id.clone());
        }
    }
    let registries = needs
        .images
        .iter()
        .map(|image| client::images::registry(ImageRef::parse(image).registry()));
    for registry in registries.collect::<BTreeSet<_>>() {
        if let Some(login) = session.login(&registry).await? {
            options.logins.insert(registry, login);
        }
    }
    Ok(needs)
}

/// Fetches an archive that the client offers under a path.
async fn upload(
    session: &Session,
    path: &str,
) -> Result<impl Stream<Item = Result<Vec<u8>, Status>> + Unpin + use<>, Status> {
    let mut request = Request::new(tokio_stream::pending::<BytesMessage>());
    let path = path
        .parse()
        .map_err(|_| Status::invalid_argument("the address of the build context is not valid"))?;
    request.metadata_mut().insert("urlpath", path);
    let pieces = session.uploads().pull(request).await?.into_inner();
    Ok(pieces.map(|piece| Ok(piece?.data)))
}

/// Sends an archive with the build context to the daemon, after the options of the build.
async fn send_archive(
    mut pieces: impl Stream<Item = Result<Vec<u8>, Status>> + Unpin,
    options: BuildOptions,
    chunks: &mpsc::Sender<Chunk>,
    progress: &Progress,
) -> Result<(), Status> {
    let step = progress.start("[internal] load remote build context").await;
    let mut archive = Archive::start(chunks, options).await;
    let mut bytes = 0;
    while let Some(piece) = pieces.next().await {
        let piece = piece?;
        bytes += piece.len() as u64;
        archive.write(&piece).await;
    }
    archive.flush().await;
    progress
        .transferred(&step, "transferring context:", bytes, true)
        .await;
    progress.finish(step, "").await;
    Ok(())
}

/// Passes the news of a build on until its end. Returns the ID of the image.
async fn follow(mut events: Streaming<ImageEvent>, daemon: &Daemon, job: &Job) -> Result<String, Status> {
    let mut steps = BTreeMap::new();
    let mut ssh_connections = FuturesUnordered::new();
    let mut image = String::new();
    loop {
        let event = tokio::select! {
            event = events.message() => event?,
            Some(()) = ssh_connections.next() => continue,
        };
        let Some(event) = event else {
            break;
        };
        if !event.image_id.is_empty() {
            image = event.image_id;
        }
        if let Some(step) = event.step {
            show(step, &mut steps, &job.progress).await;
        }
        if let Some(ssh) = event.ssh {
            ssh_connections.push(ssh_agent::forward(daemon, job, ssh));
        }
    }
    if image.is_empty() {
        return Err(Status::internal(
            "the daemon ended the build without an image: look at its log",
        ));
    }
    Ok(image)
}

async fn show(event: BuildStep, steps: &mut BTreeMap<u32, Vertex>, progress: &Progress) {
    let state = event.state();
    match state {
        State::Started => drop(steps.insert(event.number, progress.start(event.text).await)),
        State::Output => {
            if let Some(step) = steps.get(&event.number) {
                progress.print(step, &event.text).await;
            }
        }
        // Only a failed step has a text.
        State::Cached | State::Done | State::Failed => {
            if let Some(mut step) = steps.remove(&event.number) {
                step.cached = state == State::Cached;
                progress.finish(step, &event.text).await;
            }
        }
        State::Unknown => {}
    }
}
