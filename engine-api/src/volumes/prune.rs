//! `POST /volumes/prune`.

use axum::{Extension, Json};
use proto::host::{DiskUseRequest, RemoveVolumesRequest, Volume};
use serde_json::{Value, json};
use tonic::Code;

use crate::daemon::Daemon;
use crate::error::ApiError;
use crate::http::request::{Params, Version};
use crate::http::uninterrupted::uninterrupted;
use crate::prune_filters::PruneFilters;
use client::time;

/// From this version on, a prune removes named volumes only if the client asks for it.
const ANONYMOUS_ONLY: Version = Version(1, 42);

/// Whether a prune removes a volume.
fn is_unused(volume: &Volume, filters: &PruneFilters, version: Version) -> bool {
    let with_named = filters.all.unwrap_or(version < ANONYMOUS_ONLY);
    // Only this host knows whether a volume is unused, and other hosts may use what a plugin provides.
    let is_local = model::spec::is_local_driver(&volume.driver);
    volume.users.is_empty()
        && !volume.is_home
        && is_local
        && (with_named || volume.anonymous)
        && filters.matches(&volume.labels, volume.created_at_ms)
}

/// `POST /volumes/prune`: removes volumes that no container uses.
pub(super) async fn prune(
    Extension(daemon): Extension<Daemon>,
    Extension(version): Extension<Version>,
    params: Params,
) -> Result<Json<Value>, ApiError> {
    let filters = PruneFilters::read(params.filters()?, &["label", "label!", "all"], time::now())?;
    uninterrupted(async move {
        let volumes = super::all(&daemon).await?;
        let unused: Vec<&Volume> = volumes
            .iter()
            .filter(|v| is_unused(v, &filters, version))
            .collect();
        let (mut removed, mut bytes) = (Vec::new(), 0_u64);
        if !unused.is_empty() {
            let sizes = daemon
                .host()
                .disk_use(DiskUseRequest {})
                .await?
                .into_inner()
                .volume_bytes;
            for volume in unused {
                let request = RemoveVolumesRequest {
                    names: vec![volume.name.clone()],
                    force: false,
                };
                match daemon.host().remove_volumes(request).await {
                    Ok(_) => {
                        bytes = bytes.saturating_add(sizes.get(&volume.name).copied().unwrap_or(0));
                        removed.push(volume.name.clone());
                    }
                    // Someone removed it or has begun to use it in the meantime.
                    Err(status) if [Code::NotFound, Code::FailedPrecondition].contains(&status.code()) => {}
                    Err(status) => return Err(status.into()),
                }
            }
        }
        Ok(Json(json!({"VolumesDeleted": removed, "SpaceReclaimed": bytes})))
    })
    .await
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn named_volumes_stay_unless_the_client_is_old_or_asks_for_them() {
        let (old, new) = (Version(1, 41), Version(1, 42));
        for (anonymous, used, all, version, expected) in [
            (true, false, None, new, true),
            (true, true, Some(true), new, false),
            (false, false, None, new, false),
            (false, false, Some(true), new, true),
            (false, false, None, old, true),
            (false, false, Some(false), old, false),
        ] {
            let volume = Volume {
                anonymous,
                users: vec![String::new(); usize::from(used)],
                ..Volume::default()
            };
            let mut filters = PruneFilters::default();
            filters.all = all;
            let found = is_unused(&volume, &filters, version);
            assert_eq!(found, expected, "{anonymous} {used} {all:?} {version}");
        }
    }
}
