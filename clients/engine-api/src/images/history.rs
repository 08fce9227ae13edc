//! `GET /images/{name}/history`: the build steps of an image.

use axum::Json;
use proto::host::{ImageHistoryReply, ImageRequest};
use serde_json::{Value, json};

use super::{image_error, inspect};
use crate::daemon::Daemon;
use crate::error::ApiError;
use crate::http::request::Params;

/// The steps in Docker's form, newest first. Only the newest one has an ID and names, as steps are no images of their own.
fn shown(history: &ImageHistoryReply, tags: &Value) -> Vec<Value> {
    let step = |(number, entry): (usize, &proto::host::HistoryEntry)| {
        let is_image = number == 0;
        json!({
            "Id": if is_image { history.id.as_str() } else { "<missing>" },
            "Created": entry.created_at_ms / 1000,
            "CreatedBy": entry.created_by,
            "Tags": if is_image { tags.clone() } else { json!([]) },
            "Size": entry.size_bytes,
            "Comment": entry.comment,
        })
    };
    history.entries.iter().enumerate().map(step).collect()
}

pub(super) async fn history(daemon: &Daemon, name: &str, params: &Params) -> Result<Json<Value>, ApiError> {
    inspect::check_platform(daemon, name, params.text("platform")).await?;
    let request = ImageRequest {
        reference: name.into(),
    };
    let found = daemon.host().image_history(request).await;
    let found = found.map_err(image_error(name))?.into_inner();
    let image = inspect::describe(daemon, &found.id).await?;
    Ok(Json(shown(&found, &image["RepoTags"]).into()))
}
