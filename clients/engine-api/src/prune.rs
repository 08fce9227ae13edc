//! The endpoints that remove unused objects.

use axum::routing::post;
use axum::{Extension, Json, Router};
use client::filters::with_fixed_times;
use proto::control::Filter;
use proto::host::{Prunable, PruneReply, PruneRequest};
use serde_json::{Value, json};

use crate::daemon::Daemon;
use crate::error::ApiError;
use crate::http::request::{Params, Version};
use crate::images::removed;

/// From this version on, a prune removes named volumes only if the client asks for it.
const ANONYMOUS_ONLY: Version = Version(1, 42);
/// Limits for the size of the build cache, which the daemon does not have.
const SIZE_LIMITS: [&str; 4] = [
    "keep-storage",
    "reserved-space",
    "max-used-space",
    "min-free-space",
];

/// The endpoints of this module.
pub(crate) fn routes() -> Router {
    let of = |kind| post(move |daemon, version, params| prune(kind, daemon, version, params));
    Router::new()
        .route("/containers/prune", of(Prunable::Containers))
        .route("/networks/prune", of(Prunable::Networks))
        .route("/volumes/prune", of(Prunable::Volumes))
        .route("/images/prune", of(Prunable::Images))
        .route("/build/prune", of(Prunable::Builds))
}

/// The filters of a request. The daemon has more keys than Docker's API.
fn filters(kind: Prunable, params: &Params) -> Result<Vec<Filter>, ApiError> {
    let keys: &[&str] = match kind {
        Prunable::Containers | Prunable::Networks => &["until"],
        Prunable::Volumes => &["all"],
        Prunable::Images => &["until", "dangling"],
        Prunable::Builds => &["until", "unused-for"],
    };
    let mut filters = params.filters()?;
    for Filter { key, .. } in &mut filters {
        if key != "label" && key != "label!" && !keys.contains(&key.as_str()) {
            let message = format!(
                "invalid filter '{key:.80}': use one of label, label!, {}",
                keys.join(", ")
            );
            return Err(ApiError::bad_request(message));
        }
        if key == "unused-for" {
            *key = "until".into();
        }
    }
    Ok(with_fixed_times(filters)?)
}

async fn prune(
    kind: Prunable,
    Extension(daemon): Extension<Daemon>,
    Extension(version): Extension<Version>,
    params: Params,
) -> Result<Json<Value>, ApiError> {
    let is_set = |name: &&str| kind == Prunable::Builds && !matches!(params.text(name), "" | "0");
    if let Some(option) = SIZE_LIMITS.into_iter().find(is_set) {
        return Err(ApiError::bad_request(format!(
            "{option} is not supported for the build cache: rswarm removes the whole cache or, with the filter until, what no build has \
             used since that time"
        )));
    }
    let request = PruneRequest {
        kinds: vec![kind.into()],
        filters: filters(kind, &params)?,
        named_volumes: version < ANONYMOUS_ONLY,
        ..PruneRequest::default()
    };
    Ok(Json(shown(
        kind,
        daemon.host().prune(request).await?.into_inner(),
    )))
}

fn shown(kind: Prunable, pruned: PruneReply) -> Value {
    let (key, objects): (_, Value) = match kind {
        Prunable::Networks => return json!({"NetworksDeleted": pruned.networks}),
        Prunable::Containers => ("ContainersDeleted", pruned.containers.into()),
        Prunable::Volumes => ("VolumesDeleted", pruned.volumes.into()),
        Prunable::Images => ("ImagesDeleted", json!(removed(&pruned.untagged, &pruned.deleted))),
        Prunable::Builds => ("CachesDeleted", Value::Array(Vec::new())),
    };
    json!({key: objects, "SpaceReclaimed": pruned.reclaimed_bytes})
}
