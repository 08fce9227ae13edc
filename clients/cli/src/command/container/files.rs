//! `diff`, `commit` and `export`: the files that a container has of its own.

use std::path::PathBuf;

use proto::host::container_change::Kind;
use proto::host::{CommitContainerRequest, ContainerRequest, CopyFromRequest};

use crate::archive_output::ArchiveOutput;
use crate::client::{Client, Fail};
use crate::locate::locate;
use crate::progress::INTERRUPTED;
use crate::render;

#[derive(clap::Args)]
#[command(after_help = "On a manager, the container can be on any node.")]
pub(crate) struct DiffArgs {
    /// Search for the container only on this node, by hostname or ID
    #[arg(long, value_name = "NODE")]
    node: Option<String>,
    /// Select a container or task, such as web.1, by name or ID
    container: String,
}

#[derive(clap::Args)]
#[command(
    after_help = "The image is created on the node of the container. Files in volumes are not part of it."
)]
pub(crate) struct CommitArgs {
    /// Set the author of the image, such as 'Ann <ann@example.com>' [default: none]
    #[arg(
        long,
        short,
        default_value = "",
        hide_default_value = true,
        value_name = "NAME"
    )]
    author: String,
    /// Apply an instruction of a Dockerfile to the image, such as 'CMD ["sh"]' (repeatable)
    #[arg(long, short, value_name = "INSTRUCTION")]
    change: Vec<String>,
    /// Add a message, which `rswarm history` shows [default: none]
    #[arg(
        long,
        short,
        default_value = "",
        hide_default_value = true,
        value_name = "TEXT"
    )]
    message: String,
    /// Pause the container while its files are read
    #[arg(long, short, value_name = "BOOL", default_value_t = true, default_missing_value = "true", num_args = 0..=1, require_equals = true, action = clap::ArgAction::Set)]
    pause: bool,
    /// Do not pause the container while its files are read
    #[arg(long)]
    no_pause: bool,
    /// Search for the container only on this node, by hostname or ID
    #[arg(long, value_name = "NODE")]
    node: Option<String>,
    /// Select a container or task, such as web.1, by name or ID
    container: String,
    /// Give the image this name [default: none]
    #[arg(
        default_value = "",
        hide_default_value = true,
        value_name = "REPOSITORY[:TAG]"
    )]
    reference: String,
}

#[derive(clap::Args)]
#[command(after_help = "`rswarm import` makes an image of the archive. Files in volumes are not part of it.")]
pub(crate) struct ExportArgs {
    /// Write the archive to this file [default: standard output]
    #[arg(long, short, value_name = "FILE")]
    output: Option<PathBuf>,
    /// Search for the container only on this node, by hostname or ID
    #[arg(long, value_name = "NODE")]
    node: Option<String>,
    /// Select a container or task, such as web.1, by name or ID
    container: String,
}

impl ExportArgs {
    /// `file` may be `-` for standard output.
    pub(crate) fn new(container: String, file: PathBuf) -> Self {
        Self {
            output: Some(file).filter(|file| file.as_os_str() != "-"),
            node: None,
            container,
        }
    }
}

pub(crate) async fn diff(client: &Client, args: DiffArgs) -> Result<u8, Fail> {
    let mut located = locate(client, &args.container, args.node.as_deref()).await?;
    let request = ContainerRequest {
        container: located.container,
    };
    let reply = located.host.container_changes(request).await?.into_inner();
    for change in reply.changes {
        let letter = match change.kind() {
            Kind::Modified => 'C',
            Kind::Added => 'A',
            Kind::Deleted => 'D',
        };
        render::line(format!("{letter} {}", change.path));
    }
    Ok(0)
}

pub(crate) async fn commit(client: &Client, args: CommitArgs) -> Result<u8, Fail> {
    let mut located = locate(client, &args.container, args.node.as_deref()).await?;
    let request = CommitContainerRequest {
        container: located.container,
        reference: args.reference,
        message: args.message,
        author: args.author,
        changes: args.change,
        pause: args.pause && !args.no_pause,
        ..CommitContainerRequest::default()
    };
    let reply = located.host.commit_container(request).await?.into_inner();
    render::line(reply.image_id);
    Ok(0)
}

pub(crate) async fn export(client: &Client, args: ExportArgs) -> Result<u8, Fail> {
    if args.output.is_none() {
        render::refuse_terminal()?;
    }
    let mut located = locate(client, &args.container, args.node.as_deref()).await?;
    let request = CopyFromRequest {
        container: located.container,
        export: true,
        ..CopyFromRequest::default()
    };
    let mut parts = located.host.copy_from(request).await?.into_inner();
    // The first message describes the source. The file is created only after it, so that an error leaves no file.
    parts.message().await?;
    let mut output = ArchiveOutput::open(args.output)?;
    let write = async {
        while let Some(part) = parts.message().await? {
            output.write(&part.data)?;
        }
        Ok::<_, Fail>(())
    };
    tokio::select! {
        written = write => written?,
        // Dropping the output removes the incomplete file.
        _ = tokio::signal::ctrl_c() => return Ok(INTERRUPTED),
    }
    output.finish()?;
    Ok(0)
}
