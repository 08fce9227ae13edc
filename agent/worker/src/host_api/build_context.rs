//! Compares the files of a build context with the copy on this host, so that the client sends only the changed files.

use std::ffi::OsString;
use std::io;
use std::os::unix::ffi::OsStringExt;

use image::{ContextFile, ImageStore};
use proto::host as w;
use tonic::{Status, Streaming};

use crate::blocking::blocking;

/// Maximum number of files in a build context.
const FILES_MAX: usize = 2_000_000;

/// Receives the list of files in a build context, and answers which of them the client must send.
pub(super) async fn compare(
    images: &ImageStore,
    mut stream: Streaming<w::ContextFiles>,
) -> Result<w::CompareContextReply, Status> {
    let (mut name, mut files) = (String::new(), Vec::new());
    while let Some(part) = stream.message().await? {
        if !part.name.is_empty() {
            name = part.name;
        }
        files.extend(part.files.into_iter().map(|file| ContextFile {
            path: OsString::from_vec(file.path).into(),
            is_folder: file.is_folder,
            stamp: file.stamp,
        }));
        if files.len() > FILES_MAX {
            return Err(Status::invalid_argument(format!(
                "the build context has more than {FILES_MAX} files: leave some out with .dockerignore"
            )));
        }
    }
    let images = images.clone();
    let compared = blocking(move || images.compare_context(&name, files)).await;
    let (context, wanted) = compared?.map_err(|error| match error.kind() {
        io::ErrorKind::InvalidInput => Status::invalid_argument(error.to_string()),
        _ => Status::internal(format!("cannot compare the build context: {error}")),
    })?;
    let byte = |bits: &[bool]| bits.iter().rev().fold(0, |byte, bit| byte << 1 | u8::from(*bit));
    Ok(w::CompareContextReply {
        context,
        wanted: wanted.chunks(8).map(byte).collect(),
    })
}
