//! Gathers the facts for the planner that the leader cannot see: the whole project, and empty volumes.

use std::collections::BTreeSet;
use std::sync::Arc;

use model::spec::{Mount, ServiceMode, ServiceSpec, StackSource, StackSpec};
use model::{ServiceId, template};
use proto::control::GetStackSourceRequest;

use super::node_volumes::{node_volumes, wait_until_known};
use crate::calls::{CallError, Client};
use crate::stack::frontend::StackError;

/// The source of a stack, also of a removed one. It is empty if the last revision has none, and absent if the stack has no history.
pub async fn last_source<E: CallError>(client: &Client<E>, name: &str) -> Result<Option<StackSource>, E> {
    let request = GetStackSourceRequest {
        namespace: name.to_owned(),
        ..GetStackSourceRequest::default()
    };
    match client.control().get_stack_source(request).await {
        Err(status) if status.code() == tonic::Code::NotFound => Ok(None),
        reply => Ok(Some(client.reply(reply).await?.source.unwrap_or_default().into())),
    }
}

/// The names of those volumes of a service that all its tasks share.
fn volume_names(spec: &ServiceSpec) -> impl Iterator<Item = String> {
    let is_single = spec.mode == ServiceMode::Replicated { replicas: 1 };
    let volumes = spec.task.mounts().filter_map(Mount::disk_volume);
    volumes
        .filter(move |volume| is_single || !volume.is_named_by_slot())
        .filter_map(|volume| template::volume_name_in(volume.name, ServiceId::NIL, spec, 1))
}

/// The volumes that the services of a deploy mount, and did not mount with the `earlier` specs.
pub(crate) fn new_volumes(stack: &StackSpec, earlier: &[Arc<ServiceSpec>]) -> BTreeSet<String> {
    let mut names = BTreeSet::new();
    for new in &stack.services {
        let old = earlier.iter().filter(|old| old.name == new.name);
        let had = Vec::from_iter(old.flat_map(|old| volume_names(old)));
        names.extend(volume_names(new).filter(|name| !had.contains(name)));
    }
    names
}

/// The old and new volumes that have no files on any node. Waits until the managers know a new volume that the user has just filled.
pub(crate) async fn empty_volumes<E: CallError + From<StackError>>(
    client: &Client<E>,
    stack: &StackSpec,
    earlier: &[Arc<ServiceSpec>],
) -> Result<Vec<String>, E> {
    let new = new_volumes(stack, earlier);
    if new.is_empty() || earlier.is_empty() {
        return Ok(Vec::new());
    }
    let nodes = node_volumes(client).await?;
    let has_files = |name: &str| {
        let all = nodes.iter().flat_map(|node| node.volumes.iter().flatten());
        all.filter(|volume| volume.name == name)
            .map(|volume| volume.is_reported)
            .max()
    };
    let filled = new
        .iter()
        .map(String::as_str)
        .filter(|name| has_files(name) == Some(true));
    wait_until_known(client, filled.collect()).await?;
    let have_all_answered = nodes.iter().all(|node| node.volumes.is_some());
    let names = earlier.iter().flat_map(|old| volume_names(old)).chain(new);
    Ok(names
        .filter(|name| have_all_answered && has_files(name) == Some(false))
        .collect())
}
