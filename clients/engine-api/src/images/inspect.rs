//! `GET /images/{name}/json`: the details of an image.

use axum::Json;
use axum::http::StatusCode;
use client::images::has_platform;
use proto::host::ImageRequest;
use serde_json::{Value, json};

use super::{image_error, platform};
use crate::daemon::Daemon;
use crate::error::ApiError;
use crate::http::request::Params;
use client::time::NEVER;

/// The description of an image, as the daemon stores it.
pub(super) async fn describe(daemon: &Daemon, name: &str) -> Result<Value, ApiError> {
    let request = ImageRequest {
        reference: name.into(),
    };
    let found = daemon.host().inspect_image(request).await;
    let found = found.map_err(image_error(name))?.into_inner();
    serde_json::from_str(&found.json).map_err(|e| {
        ApiError::new(
            StatusCode::INTERNAL_SERVER_ERROR,
            format!("the description of the image {name} is not valid JSON: {e}"),
        )
    })
}

/// Adds the fields that clients expect to the description.
fn complete(mut image: Value) -> Value {
    // docker-compose 1 reads the config under its old name, with any version of the API.
    image["ContainerConfig"] = image["Config"].clone();
    if image["Created"].as_str().is_none_or(str::is_empty) {
        image["Created"] = NEVER.into();
    }
    image["VirtualSize"] = image["Size"].clone();
    image["Metadata"] = json!({"LastTagTime": NEVER});
    image
}

/// Checks that an image is for the platform in a parameter. Images have one platform here. An empty text means any platform.
pub(super) async fn check_platform(daemon: &Daemon, name: &str, text: &str) -> Result<(), ApiError> {
    let wanted = platform::parse(text)?;
    if wanted.is_empty() || has_platform(&describe(daemon, name).await?, &wanted) {
        return Ok(());
    }
    let message = format!(
        "image with reference {name} was found but does not match the specified platform: wanted {wanted}"
    );
    Err(ApiError::new(StatusCode::NOT_FOUND, message))
}

pub(super) async fn inspect(daemon: &Daemon, name: &str, params: &Params) -> Result<Json<Value>, ApiError> {
    check_platform(daemon, name, params.text("platform")).await?;
    Ok(Json(complete(describe(daemon, name).await?)))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_image_without_a_date_has_a_valid_one() {
        for (created, wanted) in [("", NEVER), ("2024-05-01T12:00:00Z", "2024-05-01T12:00:00Z")] {
            let image = complete(json!({"Created": created, "Size": 5}));
            assert_eq!(
                (&image["Created"], &image["VirtualSize"]),
                (&json!(wanted), &json!(5))
            );
        }
    }
}
