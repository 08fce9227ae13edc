//! Keeps a single container from getting a new, empty volume while its name has data on another node or in Docker.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use model::spec::{Mount, TaskSpec};
use proto::dispatch::FindVolumesRequest;
use tonic::{Code, Status};

use super::error::ContainerError;
use crate::blocking::blocking;
use crate::file_servers::{self, SHORT_PATIENCE};
use crate::manager_session::ManagerSession;
use crate::tasks::TaskContext;

/// Longest wait for a manager before a volume is created. It covers an election.
const ANSWER_LIMIT: Duration = Duration::from_secs(10);
/// Longest wait for a manager if its answer can only give a warning.
const WARNING_LIMIT: Duration = Duration::from_secs(1);

fn refusal(volume: &str, why: &str) -> ContainerError {
    ContainerError::Conflict(format!(
        "volume {volume} was not created: {why}. For a new, empty volume, add --start-empty to `rswarm run`, or first run `docker volume create {volume}`"
    ))
}

/// For each of the volumes that has data on another node: the name of that node.
async fn holders(
    context: &TaskContext,
    names: Vec<String>,
    limit: Duration,
) -> Result<BTreeMap<String, String>, Status> {
    if names.is_empty() || !context.images.manager.is_expected() {
        return Ok(BTreeMap::new());
    }
    let asked = async {
        let ManagerSession { mut client, session } = context.images.manager.get().await?;
        match client.find_volumes(FindVolumesRequest { session, names }).await {
            // Containers must work during an upgrade. A leader of level 4 or 5 denies a call that it does not know.
            Err(status) if matches!(status.code(), Code::Unimplemented | Code::PermissionDenied) => {
                Ok(BTreeMap::new())
            }
            reply => reply.map(|reply| reply.into_inner().holders),
        }
    };
    let answer = tokio::time::timeout(limit, asked).await;
    answer.unwrap_or_else(|_| Err(Status::unavailable("no answer in time")))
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
    let elsewhere =
        |node: &str| format!("its data is on node {node}: use `rswarm run --node {node}` on a manager");
    let found = holders(context, missing.clone(), ANSWER_LIMIT)
        .await
        .map_err(|status| {
            let why = format!(
                "no manager answered ({}), so another node may have its data: try again",
                status.message()
            );
            refusal(missing.first().map_or("", String::as_str), &why)
        })?;
    if let Some((name, node)) = found.first_key_value() {
        return Err(refusal(name, &elsewhere(node)));
    }
    let found = holders(context, empty.clone(), WARNING_LIMIT).await;
    let warning = |name: &String| {
        let why = match &found {
            Ok(holders) => elsewhere(holders.get(name)?),
            Err(_) => "no manager answered, so another node may have its data".to_owned(),
        };
        Some(format!("volume {name} is empty on this host, and {why}"))
    };
    Ok(empty.iter().filter_map(warning).collect())
}
