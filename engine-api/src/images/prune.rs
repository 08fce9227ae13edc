//! `POST /images/prune` and `POST /build/prune`: removes what nothing uses.

use axum::{Extension, Json};
use model::Timestamp;
use proto::control::Filter;
use proto::host::{PruneBuildsRequest, PruneImagesRequest};
use serde_json::{Value, json};

use super::list::boolean;
use super::remove;
use crate::daemon::Daemon;
use crate::error::ApiError;
use crate::http::request::Params;
use client::time;

/// Limits for the size of the build cache, which the daemon does not have.
const SIZE_LIMITS: [&str; 4] = [
    "keep-storage",
    "reserved-space",
    "max-used-space",
    "min-free-space",
];

/// Which images the filters allow to remove. Without filters these are images without a name.
fn request(filters: Vec<Filter>, now: Timestamp) -> Result<PruneImagesRequest, ApiError> {
    let mut request = PruneImagesRequest::default();
    for filter in filters {
        match filter.key.as_str() {
            "dangling" => request.all = !boolean(&filter)?,
            "label" => request.labels.push(filter.value),
            "label!" => request.without_labels.push(filter.value),
            "until" if request.until_ms > 0 => {
                return Err(ApiError::bad_request("more than one until filter specified"));
            }
            // 0 would mean all images.
            "until" => request.until_ms = time::parse_filter(&filter.key, &filter.value, now)?.0.max(1),
            other => return Err(ApiError::bad_request(format!("invalid filter '{other:.100}'"))),
        }
    }
    Ok(request)
}

/// `POST /images/prune`.
pub(super) async fn images(
    Extension(daemon): Extension<Daemon>,
    params: Params,
) -> Result<Json<Value>, ApiError> {
    let request = request(params.filters()?, time::now())?;
    let pruned = daemon.host().prune_images(request).await?.into_inner();
    Ok(Json(json!({
        "ImagesDeleted": remove::removed(&pruned.untagged, &pruned.deleted),
        "SpaceReclaimed": pruned.reclaimed_bytes,
    })))
}

/// What the options and filters allow to remove from the build cache. `None`: nothing, because no part of it has a label.
fn of_builds(params: &Params, now: Timestamp) -> Result<Option<PruneBuildsRequest>, ApiError> {
    let is_limited = |name: &&str| !matches!(params.text(name), "" | "0");
    let refused = |option: &str| {
        ApiError::bad_request(format!(
            "{option:.100} is not supported for the build cache: rswarm removes the whole cache or, with the filter until, what no build has used since \
             that time"
        ))
    };
    if let Some(option) = SIZE_LIMITS.into_iter().find(is_limited) {
        return Err(refused(option));
    }
    let mut request = PruneBuildsRequest::default();
    for filter in params.filters()? {
        match filter.key.as_str() {
            "until" | "unused-for" => {
                let since = time::parse_filter(&filter.key, &filter.value, now)?;
                // 0 would mean everything.
                request.unused_ms = now.0.saturating_sub(since.0).max(1);
            }
            "label" | "label!" => return Ok(None),
            other => return Err(refused(other)),
        }
    }
    Ok(Some(request))
}

/// `POST /build/prune`.
pub(super) async fn builds(
    Extension(daemon): Extension<Daemon>,
    params: Params,
) -> Result<Json<Value>, ApiError> {
    let freed_bytes = match of_builds(&params, time::now())? {
        Some(request) => {
            let pruned = daemon.host().prune_builds(request).await?;
            pruned.into_inner().freed_bytes
        }
        None => 0,
    };
    Ok(Json(json!({"CachesDeleted": [], "SpaceReclaimed": freed_bytes})))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn filters_limit_what_is_removed() {
        let read = |filters: &[(&str, &str)]| {
            let filters = filters.iter().map(|(key, value)| Filter {
                key: (*key).into(),
                value: (*value).into(),
            });
            request(filters.collect(), Timestamp(60_000))
        };
        let none = PruneImagesRequest::default();
        for (filters, wanted) in [
            (&[][..], none.clone()),
            (&[("dangling", "true")], none.clone()),
            (
                &[("dangling", "false")],
                PruneImagesRequest {
                    all: true,
                    ..none.clone()
                },
            ),
            (
                &[("until", "10s")],
                PruneImagesRequest {
                    until_ms: 50_000,
                    ..none.clone()
                },
            ),
            (
                &[("until", "24h")],
                PruneImagesRequest {
                    until_ms: 1,
                    ..none.clone()
                },
            ),
            (
                &[("label", "a=b"), ("label!", "keep")],
                PruneImagesRequest {
                    labels: vec!["a=b".into()],
                    without_labels: vec!["keep".into()],
                    ..none.clone()
                },
            ),
        ] {
            assert_eq!(read(filters), Ok(wanted), "{filters:?}");
        }
        for filters in [
            &[("reference", "a")][..],
            &[("dangling", "")],
            &[("until", "")],
            &[("until", "1h"), ("until", "2h")],
        ] {
            assert!(read(filters).is_err(), "{filters:?}");
        }
    }
}
