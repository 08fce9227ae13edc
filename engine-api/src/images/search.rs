//! `GET /images/search`: repositories of a registry.

use axum::http::HeaderMap;
use axum::{Extension, Json};
use proto::control::Filter;
use proto::host::{FoundImage, SearchImagesRequest};
use serde_json::{Value, json};

use super::credentials;
use crate::daemon::Daemon;
use crate::error::ApiError;
use crate::filters::{boolean, unknown};
use crate::http::request::Params;

/// Removes the images that do not match the filters of a search: `is-official`, `is-automated`, and `stars`, the lowest number of
/// stars.
///
/// # Errors
/// A text for users, if a filter is unknown or has an invalid value.
pub fn filter_found_images(images: &mut Vec<FoundImage>, filters: &[Filter]) -> Result<(), String> {
    // A search without results refuses wrong filters too.
    for filter in filters {
        has(&FoundImage::default(), filter).map_err(|e| e.message)?;
    }
    images.retain(|image| filters.iter().all(|filter| has(image, filter).unwrap_or(false)));
    Ok(())
}

fn has(image: &FoundImage, filter: &Filter) -> Result<bool, ApiError> {
    let value = filter.value.as_str();
    Ok(match filter.key.as_str() {
        "is-official" => image.is_official == boolean("is-official", value)?,
        // As in Docker, no image counts as automated, because registries do not maintain this value.
        "is-automated" => !boolean("is-automated", value)?,
        "stars" => {
            let least: u32 = value.parse().map_err(|_| {
                ApiError::bad_request(format!("invalid filter 'stars={value:.80}': write a number"))
            })?;
            image.stars >= least
        }
        other => return Err(unknown(other)),
    })
}

/// `GET /images/search`.
pub(super) async fn search(
    Extension(daemon): Extension<Daemon>,
    params: Params,
    headers: HeaderMap,
) -> Result<Json<Value>, ApiError> {
    let filters = params.filters()?;
    filter_found_images(&mut Vec::new(), &filters).map_err(ApiError::bad_request)?;
    let limit = match params.text("limit") {
        "" => 0,
        text => text
            .parse()
            .map_err(|_| ApiError::bad_request(format!("invalid limit '{text:.80}': write a number")))?,
    };
    let request = SearchImagesRequest {
        term: params.text("term").into(),
        limit,
        auth: credentials::login(&headers),
    };
    let mut images = daemon.host().search_images(request).await?.into_inner().images;
    filter_found_images(&mut images, &filters).map_err(ApiError::bad_request)?;
    let shown = images.iter().map(|image| {
        json!({
            "name": image.name, "description": image.description, "star_count": image.stars,
            "is_official": image.is_official, "is_automated": false,
        })
    });
    Ok(Json(shown.collect()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn filters_choose_images_as_in_docker() {
        let image = |name: &str, stars, is_official| FoundImage {
            name: name.into(),
            stars,
            is_official,
            ..FoundImage::default()
        };
        let all = [image("nginx", 20_000, true), image("me/nginx", 3, false)];
        for (filters, wanted) in [
            (&[("is-official", "true")][..], Some(&["nginx"][..])),
            (&[("is-official", "0")], Some(&["me/nginx"])),
            (&[("stars", "3")], Some(&["nginx", "me/nginx"])),
            (&[("stars", "3"), ("stars", "4")], Some(&["nginx"])),
            (&[("is-automated", "true")], Some(&[])),
            (&[("stars", "many")], None),
            (&[("is-official", "true"), ("name", "nginx")], None),
        ] {
            let filter = |(key, value): &(&str, &str)| Filter {
                key: (*key).into(),
                value: (*value).into(),
            };
            let given: Vec<Filter> = filters.iter().map(filter).collect();
            let mut images = all.to_vec();
            let kept = filter_found_images(&mut images, &given);
            let names: Vec<&str> = images.iter().map(|image| image.name.as_str()).collect();
            assert_eq!(kept.ok().map(|()| &names[..]), wanted, "{filters:?}");
        }
    }
}
