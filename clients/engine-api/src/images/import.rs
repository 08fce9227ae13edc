//! `POST /images/create` with `fromSrc`: creates an image from an archive of files.

use axum::body::Body;
use axum::response::Response;
use proto::host::{Chunk, ImageEvent, ImportOptions};
use serde_json::{Value, json};

use super::repeated::Repeated;
use super::{answer, names, platform, upload};
use crate::daemon::Daemon;
use crate::error::ApiError;
use crate::http::request::Params;

fn options(params: &Params, repeated: &Repeated) -> Result<ImportOptions, ApiError> {
    match params.text("fromSrc") {
        "-" => {}
        "" => return Err(ApiError::bad_request("one of fromImage and fromSrc is necessary")),
        source => {
            return Err(ApiError::bad_request(format!(
                "fromSrc={source:.200} is not supported: download the archive, and send it as the body of a request with fromSrc=-"
            )));
        }
    }
    let message = match params.text("message") {
        "" => "Imported from -",
        message => message,
    };
    Ok(ImportOptions {
        reference: names::join(params.text("repo"), params.text("tag")),
        changes: repeated.all("changes"),
        message: message.to_owned(),
        platform: platform::parse(params.text("platform"))?,
    })
}

fn lines(event: &ImageEvent) -> Vec<Value> {
    let id = Some(&event.image_id).filter(|id| !id.is_empty());
    id.map(|id| json!({"status": id})).into_iter().collect()
}

pub(super) async fn import(
    daemon: &Daemon,
    params: &Params,
    repeated: &Repeated,
    body: Body,
) -> Result<Response, ApiError> {
    let first = Chunk {
        import: Some(options(params, repeated)?),
        ..Chunk::default()
    };
    let request = upload::request(first, body);
    let events = daemon.host().import_image(request).await?.into_inner();
    Ok(answer::follow(events, usize::MAX, |event| lines(&event)).await?)
}
