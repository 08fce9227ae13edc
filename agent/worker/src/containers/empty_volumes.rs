//! Keeps a single container from getting a new, empty volume while its name has data on another node or in Docker.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use model::spec::{Mount, TaskSpec};

use super::error::ContainerError;
use crate::blocking::blocking;
use crate::file_servers::{self, SHORT_PATIENCE};
use crate::manager_session::VOLUME_ANSWER_LIMIT;
use crate::tasks::TaskContext;

/// Longest wait for a manager if its answer can only give a warning.
const WARNING_LIMIT: Duration = Duration::from_secs(1);

fn refusal(volume: &str, why: &str) -> ContainerError {
    ContainerError::Conflict(format!(
        "volume {volume} was not created: {why}. For a new, empty volume, add --start-empty to `rswarm run`. With `docker`, first run `docker volume create {volume}`"
    ))
}

/// Returns a warning for each volume that exists here without files, and has data on another node.
///
/// # Errors
/// This host lacks a volume that has data elsewhere, or no manager answers.
pub(super) async fn check(
    context: &Arc<TaskContext>,
    spec: &TaskSpec,
) -> Result<Vec<String>, ContainerError> {
    let names = BTreeSet::from_iter(
        spec.mounts()
            .filter_map(Mount::disk_volume)
            .map(|volume| volume.name.to_owned()),
    );
    if names.is_empty() {
        return Ok(Vec::new());
    }
    let own = context.clone();
    let sort = move || {
        let (mut missing, mut empty) = (Vec::new(), Vec::new());
        for name in names
            .into_iter()
            .filter(|name| model::spec::check_volume_name(name).is_ok())
        {
            let Some(record) = own.volumes.get(&name) else {
                crate::docker_folder::check_no_data(&name).map_err(|why| refusal(&name, &why))?;
                missing.push(name);
                continue;
            };
            let folder = [own.volumes.path(&name)];
            if !record.is_mount()
                && file_servers::check(&folder, SHORT_PATIENCE).is_ok()
                && files::lacks_data(&folder[0])
            {
                empty.push(name);
            }
        }
        Ok::<_, ContainerError>((missing, empty))
    };
    let (missing, empty) = blocking(sort).await??;
    let limit = if missing.is_empty() {
        WARNING_LIMIT
    } else {
        VOLUME_ANSWER_LIMIT
    };
    let found = context
        .images
        .manager
        .find_volumes([&missing[..], &empty[..]].concat(), limit)
        .await;
    let elsewhere = |name: &String| match &found {
        Ok(found) => found
            .holders
            .get(name)
            .map(|node| format!("its data is on node {node}: use `rswarm run --node {node}` on a manager")),
        Err(status) => Some(format!(
            "no manager answered ({}), so another node may have its data",
            status.message()
        )),
    };
    if let Some(refused) = missing
        .iter()
        .find_map(|name| Some(refusal(name, &elsewhere(name)?)))
    {
        return Err(refused);
    }
    let warning = |name| {
        Some(format!(
            "volume {name} is empty on this host, and {}",
            elsewhere(name)?
        ))
    };
    Ok(empty.iter().filter_map(warning).collect())
}
