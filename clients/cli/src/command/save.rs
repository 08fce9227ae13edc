//! `save`, which also writes the result of a build to a file.

use std::path::PathBuf;

use proto::host as w;

use crate::archive_output::ArchiveOutput;
use crate::client::{Client, Fail};
use crate::render;

/// Exit code after Ctrl-C.
const INTERRUPTED: u8 = 130;

// Options of `save`.
#[derive(clap::Args)]
pub(crate) struct SaveArgs {
    /// Images to save, by name or ID; a name without a tag saves all its tags
    #[arg(required = true, value_name = "IMAGE")]
    images: Vec<String>,
    /// File to write the archive to [default: standard output]
    #[arg(long, short, value_name = "FILE")]
    output: Option<PathBuf>,
    /// Fail unless the images are for this platform, such as linux/arm64
    #[arg(long, value_name = "PLATFORM", default_value = "", hide_default_value = true)]
    platform: String,
}

impl SaveArgs {
    /// `file` may be `-` for standard output.
    pub(crate) fn new(images: Vec<String>, file: PathBuf) -> Self {
        Self {
            images,
            output: Some(file).filter(|file| file.as_os_str() != "-"),
            platform: String::new(),
        }
    }
}

pub(crate) async fn save(client: &Client, args: SaveArgs) -> Result<u8, Fail> {
    if args.output.is_none() {
        render::refuse_terminal()?;
    }
    let request = w::SaveImagesRequest {
        references: args.images,
        platform: args.platform,
    };
    let mut parts = client.host().save_images(request).await?.into_inner();
    // Wait for the first message before creating the file, so that an error such as an unknown image leaves no file.
    let mut part = parts.message().await?;
    let mut output = ArchiveOutput::open(args.output)?;
    let write = async {
        while let Some(w::SavedPart { data }) = part {
            output.write(&data)?;
            part = parts.message().await?;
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
