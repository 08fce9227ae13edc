//! `DELETE /images/{name}`: removes a name, and the image with its last name.

use axum::Json;
use axum::response::{IntoResponse, Response};
use proto::host::RemoveImagesRequest;
use serde_json::{Value, json};

use super::repeated::Repeated;
use super::{image_error, inspect};
use crate::daemon::Daemon;
use crate::error::ApiError;
use crate::http::request::Params;

/// Removed names and images, in Docker's form.
pub(crate) fn removed(untagged: &[String], deleted: &[String]) -> Vec<Value> {
    let untagged = untagged.iter().map(|name| json!({"Untagged": name}));
    let deleted = deleted.iter().map(|id| json!({"Deleted": id}));
    untagged.chain(deleted).collect()
}

/// The parameter `noprune` has no effect: an image has no parents that would remain.
pub(super) async fn remove(
    daemon: &Daemon,
    name: &str,
    params: &Params,
    repeated: &Repeated,
) -> Result<Response, ApiError> {
    // An image has one platform here.
    for platform in repeated.all("platforms") {
        inspect::check_platform(daemon, name, &platform).await?;
    }
    let request = RemoveImagesRequest {
        references: vec![name.to_owned()],
        force: params.is_set("force"),
    };
    let reply = daemon.host().remove_images(request).await;
    let reply = reply.map_err(image_error(name))?.into_inner();
    Ok(Json(removed(&reply.untagged, &reply.deleted)).into_response())
}
