//! `GET /images/search`: repositories of a registry.

use axum::http::HeaderMap;
use axum::{Extension, Json};
use proto::host::SearchImagesRequest;
use serde_json::{Value, json};

use super::credentials;
use crate::daemon::Daemon;
use crate::error::ApiError;
use crate::http::request::Params;

/// `GET /images/search`.
pub(super) async fn search(
    Extension(daemon): Extension<Daemon>,
    params: Params,
    headers: HeaderMap,
) -> Result<Json<Value>, ApiError> {
    let limit = match params.text("limit") {
        "" => 0,
        text => text
            .parse()
            .map_err(|_| ApiError::bad_request(format!("invalid limit '{text:.80}': write a number")))?,
    };
    let request = SearchImagesRequest {
        term: params.text("term").into(),
        limit,
        filters: params.filters()?,
        auth: credentials::login(&headers),
    };
    let images = daemon.host().search_images(request).await?.into_inner().images;
    let shown = images.iter().map(|image| {
        json!({
            "name": image.name, "description": image.description, "star_count": image.stars,
            "is_official": image.is_official, "is_automated": false,
        })
    });
    Ok(Json(shown.collect()))
}
