//! `image`, and the short forms `tag` and `rmi`.

mod archive;
mod list;

use std::io::Read;

use proto::host::{Chunk, ImageRequest, RemoveImagesRequest, TagImageRequest};
use serde_json::Value;
use tokio::sync::mpsc;
use tokio_stream::wrappers::ReceiverStream;

pub(crate) use self::archive::{ImportArgs, LoadArgs, import, load};
pub(crate) use self::list::{HistoryArgs, ImagesArgs, history, images};
use crate::client::{Client, Fail};
use crate::command::build::{self, BuildArgs};
use crate::command::prune;
use crate::command::save::{SaveArgs, save};
use crate::render::{self, InspectArgs};

/// Maximum size of the data in one message, in bytes.
const CHUNK: usize = 512 << 10;
/// Maximum number of messages with pieces of an archive that wait until the daemon takes them.
const QUEUE: usize = 4;

/// Manage images of this node
#[derive(clap::Subcommand)]
#[command(defer = true)]
pub(crate) enum Command {
    /// Load images from an archive of `rswarm save` or `docker save`, or from an OCI layout
    Load(LoadArgs),
    /// Save one or more images to an archive that `rswarm load` and `docker load` can read
    Save(SaveArgs),
    /// Create an image from a tar archive of a root file system
    Import(ImportArgs),
    /// Build an image from a Dockerfile
    Build(Box<BuildArgs>),
    /// Download an image from a registry
    Pull(crate::command::registry::PullArgs),
    /// Upload an image to the registry in its name
    Push(crate::command::registry::PushArgs),
    /// List the images of this node
    #[command(alias = "list")]
    Ls(ImagesArgs),
    /// Display detailed information on one or more images
    Inspect {
        /// Images to inspect, by name or ID
        #[arg(required = true, value_name = "IMAGE")]
        images: Vec<String>,
        #[command(flatten)]
        how: InspectArgs,
    },
    /// Show the build steps of an image
    History(HistoryArgs),
    /// Give an image an additional name
    Tag(TagArgs),
    /// Remove one or more images
    #[command(alias = "remove")]
    Rm(RemoveArgs),
    /// Remove unused images
    Prune(prune::ImageArgs),
}

// Options of `tag`.
#[derive(clap::Args)]
pub(crate) struct TagArgs {
    /// Existing image, by name or ID
    source: String,
    /// Additional name, as [REGISTRY/]NAME[:TAG]
    target: String,
}

// Options of `rmi`.
#[derive(clap::Args)]
pub(crate) struct RemoveArgs {
    /// Force the removal: of an ID with several names, or of the last name of an image that is in use
    #[arg(long, short)]
    force: bool,
    /// Has no effect; accepted for scripts written for Docker
    #[arg(long, hide = true)]
    no_prune: bool,
    /// Images to remove, by name or ID
    #[arg(required = true, value_name = "IMAGE")]
    images: Vec<String>,
}

/// Sends the content of a reader as a stream of messages. The first message has the options.
fn send(mut reader: impl Read + Send + 'static, first: Chunk) -> ReceiverStream<Chunk> {
    let (sender, receiver) = mpsc::channel(QUEUE);
    tokio::task::spawn_blocking(move || {
        if sender.blocking_send(first).is_err() {
            return;
        }
        let mut buffer = vec![0u8; CHUNK];
        while let Ok(n @ 1..) = reader.read(&mut buffer) {
            if sender
                .blocking_send(Chunk {
                    data: buffer[..n].to_vec(),
                    ..Chunk::default()
                })
                .is_err()
            {
                return;
            }
        }
    });
    ReceiverStream::new(receiver)
}

pub(crate) async fn run(client: &Client, command: Command) -> Result<u8, Fail> {
    match command {
        Command::Load(args) => return load(client, args).await,
        Command::Save(args) => return save(client, args).await,
        Command::Import(args) => return import(client, args).await,
        Command::Build(args) => return build::run(client, *args).await,
        Command::Pull(args) => return crate::command::registry::pull(client, args).await,
        Command::Push(args) => return crate::command::registry::push(client, args).await,
        Command::Ls(args) => return self::images(client, args).await,
        Command::History(args) => return history(client, args).await,
        Command::Tag(args) => return tag(client, args).await,
        Command::Rm(args) => return remove(client, args).await,
        Command::Prune(args) => return prune::images(client, args).await,
        Command::Inspect { images, how } => {
            let mut results = Vec::new();
            for reference in &images {
                results.push(inspect_one(client, reference).await.map(Into::into));
            }
            render::inspect_found(results, &how)?;
        }
    }
    Ok(0)
}

/// Returns the JSON about an image of this node.
pub(crate) async fn inspect_one(client: &Client, reference: &str) -> Result<Value, Fail> {
    let request = ImageRequest {
        reference: reference.into(),
    };
    let reply = client.host().inspect_image(request).await?.into_inner();
    serde_json::from_str(&reply.json).map_err(|e| Fail::new(e.to_string()))
}

pub(crate) async fn tag(client: &Client, args: TagArgs) -> Result<u8, Fail> {
    let TagArgs { source, target } = args;
    let request = TagImageRequest { source, target };
    client.host().tag_image(request).await?;
    Ok(0)
}

/// Removes images. After an error it continues with the next image, and returns all errors at the end.
pub(crate) async fn remove(client: &Client, args: RemoveArgs) -> Result<u8, Fail> {
    let mut host = client.host();
    let mut problems = Vec::new();
    for image in args.images {
        let request = RemoveImagesRequest {
            references: vec![image],
            force: args.force,
        };
        match host.remove_images(request).await {
            Ok(reply) => {
                let reply = reply.into_inner();
                let untagged = reply.untagged.iter().map(|n| format!("Untagged: {n}"));
                let deleted = reply.deleted.iter().map(|n| format!("Deleted: {n}"));
                untagged.chain(deleted).for_each(render::line);
            }
            Err(status) => problems.push(Fail::from(status).message),
        }
    }
    if problems.is_empty() {
        Ok(0)
    } else {
        Err(Fail::new(problems.join("\n")))
    }
}
