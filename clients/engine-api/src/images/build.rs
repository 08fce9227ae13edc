//! `POST /build`: builds an image from the context in the body.

mod log;
mod options;
mod repository;

use axum::Extension;
use axum::body::Body;
use axum::http::HeaderMap;
use axum::response::Response;
use image_spec::Repository;
use proto::host::{BuildOptions, Chunk};

use self::log::BuildLog;
pub(crate) use self::options::{host, read as options};
pub(crate) use self::repository::{RepositoryContext, fetch as fetch_repository};
use super::repeated::Repeated;
use super::{answer, credentials, upload};
use crate::daemon::Daemon;
use crate::error::ApiError;
use crate::http::request::Params;

pub(crate) async fn build(
    Extension(daemon): Extension<Daemon>,
    params: Params,
    repeated: Repeated,
    headers: HeaderMap,
    body: Body,
) -> Result<Response, ApiError> {
    let options = BuildOptions {
        logins: credentials::logins(&headers),
        ..options::read(&params, &repeated)?
    };
    let first = Chunk {
        build: Some(options),
        ..Chunk::default()
    };
    let is_quiet = params.is_set("q");
    // A quiet build has only one line, at its end.
    let early = if is_quiet { usize::MAX } else { 1 };
    let body = match Repository::read_context(params.text("remote")) {
        Some(repository) => fetch_repository(repository, "").await?.archive,
        None => body,
    };
    let request = upload::request(first, body);
    let events = daemon.host().build_image(request).await?.into_inner();
    let mut log = BuildLog::new(is_quiet);
    Ok(answer::follow(events, early, move |event| log.lines(&event)).await?)
}
