//! `POST /images/{name}/tag`: gives an image an additional name.

use axum::http::StatusCode;
use proto::host::TagImageRequest;

use super::{image_error, names};
use crate::daemon::Daemon;
use crate::error::ApiError;
use crate::http::request::Params;

pub(super) async fn tag(daemon: &Daemon, name: &str, params: &Params) -> Result<StatusCode, ApiError> {
    if params.text("repo").is_empty() {
        return Err(ApiError::bad_request(
            "the parameter repo is missing: it is the new name",
        ));
    }
    let request = TagImageRequest {
        source: name.to_owned(),
        target: names::join(params.text("repo"), params.text("tag")),
    };
    let tagged = daemon.host().tag_image(request).await;
    tagged.map_err(image_error(name))?;
    Ok(StatusCode::CREATED)
}
