//! Asks the nodes and the managers for their volumes, and checks that the external volumes of a project exist.

use std::collections::BTreeSet;
use std::time::Duration;

use model::spec::{Mount, ServiceSpec};
use model::{Level, NodeId};
use proto::control::{ClusterVolume, ListClusterVolumesRequest};
use proto::host::{ListVolumesRequest, Volume};
use tokio::time::{Instant, sleep, timeout};

use crate::calls::{CallError, Client};
use crate::stack::frontend::{Frontend, StackError};

/// Longest wait for the answer of a node. A volume plugin may take 5 s.
pub(crate) const ANSWER_LIMIT: Duration = Duration::from_secs(15);
/// Longest wait for a node to report a volume to the managers.
const REPORT_LIMIT: Duration = Duration::from_mins(1);
/// Time between two looks at tasks or volumes that are about to come or go.
pub(crate) const POLL_INTERVAL: Duration = Duration::from_millis(100);

/// The volumes of one node.
pub(crate) struct NodeVolumeList {
    pub(crate) id: NodeId,
    pub(crate) host: String,
    /// Absent: the node does not answer.
    pub(crate) volumes: Option<Vec<Volume>>,
}

/// The volumes of each node.
pub(crate) async fn node_volumes<E: CallError>(client: &Client<E>) -> Result<Vec<NodeVolumeList>, E> {
    let all = client.nodes(&[]).await?;
    let lists = all.iter().map(|(node, _)| async {
        let mut volumes = None;
        if !node.status.is_away() {
            let mut host = client.host_of(Some(node.id));
            let reply = timeout(ANSWER_LIMIT, host.list_volumes(ListVolumesRequest::default())).await;
            volumes = reply
                .ok()
                .and_then(Result::ok)
                .map(|reply| reply.into_inner().volumes);
        }
        let (id, host) = (node.id, node.description.hostname.clone());
        NodeVolumeList { id, host, volumes }
    });
    Ok(futures::future::join_all(lists).await)
}

/// The volumes that the managers know.
///
/// # Errors
/// The error of the call, also in a cluster below [`Level::HOMES`].
pub async fn list_volumes<E: CallError>(client: &Client<E>) -> Result<Vec<ClusterVolume>, E> {
    let reply = client
        .control()
        .list_cluster_volumes(ListClusterVolumesRequest::default())
        .await;
    Ok(client.reply(reply).await?.volumes)
}

/// The result of [`list_volumes`]; none in a cluster below [`Level::HOMES`].
///
/// # Errors
/// The error of the call.
pub async fn cluster_volumes<E: CallError>(client: &Client<E>) -> Result<Vec<ClusterVolume>, E> {
    let listed = list_volumes(client).await;
    if listed.is_err() && client.cluster().await?.level < Level::HOMES {
        return Ok(Vec::new());
    }
    listed
}

/// Refuses `external` volumes that the services mount and no node has. Waits until the managers know those with files, because only then
/// do the tasks go there.
pub(crate) async fn check_external<F: Frontend>(
    client: &Client<F::Error>,
    out: &F,
    services: &[ServiceSpec],
    external: &[String],
) -> Result<(), F::Error> {
    let mounts = services.iter().flat_map(|service| service.task.mounts());
    let names = mounts.filter_map(Mount::disk_volume).map(|volume| volume.name);
    let mut open: BTreeSet<&str> = names
        .filter(|name| !name.contains("{{") && external.iter().any(|e| e == name))
        .collect();
    if !open.is_empty() {
        forget_known(client, &mut open).await?;
    }
    if open.is_empty() {
        return Ok(());
    }
    let nodes = node_volumes(client).await?;
    let (mut awaited, mut refusals) = (BTreeSet::new(), Vec::new());
    for name in open {
        match find(name, &nodes) {
            Ok(Found::Data) => drop(awaited.insert(name)),
            Ok(Found::Empty(warning)) => warning.iter().for_each(|text| out.warn(text)),
            Err(refusal) => refusals.push(refusal),
        }
    }
    if !refusals.is_empty() {
        return Err(StackError::Refused(refusals.join("\n")).into());
    }
    wait_until_known(client, awaited).await
}

/// Waits until the nodes have reported these volumes to the managers.
pub(crate) async fn wait_until_known<E: CallError + From<StackError>>(
    client: &Client<E>,
    mut names: BTreeSet<&str>,
) -> Result<(), E> {
    let deadline = Instant::now() + REPORT_LIMIT;
    while let Some(name) = names.first().copied() {
        if Instant::now() > deadline {
            let text = format!(
                "the managers have not learned where the volume {name} is: run this command again when `rswarm volume ls --cluster` shows it"
            );
            return Err(StackError::Refused(text).into());
        }
        sleep(POLL_INTERVAL).await;
        forget_known(client, &mut names).await?;
    }
    Ok(())
}

async fn forget_known<E: CallError>(client: &Client<E>, names: &mut BTreeSet<&str>) -> Result<(), E> {
    for known in cluster_volumes(client).await? {
        names.remove(known.name.as_str());
    }
    Ok(())
}

/// What the nodes have of a volume that the managers do not know.
#[derive(Debug, PartialEq, Eq)]
enum Found {
    /// Something that a node is about to report.
    Data,
    /// Nothing that ties a task to a node; with a warning if a node was not heard.
    Empty(Option<String>),
}

fn find(name: &str, nodes: &[NodeVolumeList]) -> Result<Found, String> {
    let all = nodes.iter().flat_map(|node| node.volumes.iter().flatten());
    let has_data = all
        .filter(|volume| volume.name == name)
        .map(|volume| volume.is_reported)
        .max();
    let silent = nodes.iter().filter(|node| node.volumes.is_none());
    let silent = Vec::from_iter(silent.map(|node| node.host.as_str())).join(", ");
    match (has_data, silent.is_empty()) {
        (Some(true), _) => Ok(Found::Data),
        (Some(false), true) => Ok(Found::Empty(None)),
        (Some(false), false) => Ok(Found::Empty(Some(format!(
            "the external volume {name} is empty on the nodes that answer, and there is no answer from {silent}"
        )))),
        (None, true) => Err(format!(
            "volume \"{name}\" is declared as external, but no node has it: correct its name, or create it with `rswarm volume create {name}` first"
        )),
        (None, false) => Err(format!(
            "volume \"{name}\" is declared as external, and may be on {silent}, from where no answer comes: run this command again later, or begin with an empty one by `rswarm volume create {name}`"
        )),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_external_volume_must_be_on_a_node_that_answers() {
        // What each node has: no answer, nothing, or a volume with or without files.
        let (silent, none, empty, filled) = (None, Some(None), Some(Some(false)), Some(Some(true)));
        for (has, wanted) in [
            ([none, none], "no node has it"),
            ([none, silent], "may be on h1"),
            ([empty, none], "Empty(None)"),
            ([empty, silent], "no answer from h1"),
            ([empty, filled], "Data"),
        ] {
            let volume = |is_reported| Volume {
                name: "old".into(),
                is_reported,
                ..Volume::default()
            };
            let nodes = Vec::from_iter((0..).zip(has).map(|(number, has)| NodeVolumeList {
                id: NodeId(number),
                host: format!("h{number}"),
                volumes: has.map(|has| Vec::from_iter(has.map(volume))),
            }));
            let found = format!("{:?}", find("old", &nodes));
            assert!(found.contains(wanted), "{found}");
        }
    }
}
