//! Chooses the node for the builds of a deploy. Only the cache of the last build makes the same image from unchanged files.

use model::NodeId;
use proto::host::{Image, ListImagesRequest, ResolveImageRequest};
use tokio::time::timeout;

use crate::calls::{CallError, Client};
use crate::stack::decide::builds::{BuildJob, named};
use crate::stack::look::node_volumes::ANSWER_LIMIT;

/// Returns the ID and host name of another manager that has made the last build of these images, and can repeat it. Absent: the called
/// node builds, also if a node does not answer.
pub(crate) async fn last_builder<E: CallError>(
    client: &Client<E>,
    jobs: &[BuildJob<'_>],
) -> Option<(NodeId, String)> {
    let name = jobs.first()?.options.tags.first()?;
    let mut managers = client.nodes(&[]).await.ok()?;
    managers.retain(|(node, manager)| manager.is_some() && !node.status.is_away());
    if managers.len() < 2 {
        return None;
    }
    let (last, holders) = holders_of(client, name).await?;
    // A node keeps no name for an image that it has fetched for a task.
    let has_built = |images: &[Image]| named(images, name).is_some_and(|image| image.id == last);
    let here = images_of(client, None).await.filter(|here| !has_built(here))?;
    for (node, _) in managers {
        if holders.contains(&node.id.to_string())
            && let Some(there) = images_of(client, Some(node.id)).await
            && has_built(&there)
            && jobs.iter().all(|job| job.can_run_elsewhere(&here, &there))
        {
            return Some((node.id, node.description.hostname.clone()));
        }
    }
    None
}

/// The ID of an image in the cluster, and the IDs of the nodes that have it.
pub(crate) async fn holders_of<E: CallError>(
    client: &Client<E>,
    name: &str,
) -> Option<(String, Vec<String>)> {
    let request = ResolveImageRequest {
        reference: name.to_owned(),
        cluster_only: true,
        // Only the answer to this question has the ID and the holders.
        volumes_for: Some(String::new()),
        ..ResolveImageRequest::default()
    };
    let found = client.host().resolve_image(request).await.ok()?.into_inner();
    Some((found.id, found.holders))
}

pub(crate) async fn images_of<E: CallError>(client: &Client<E>, node: Option<NodeId>) -> Option<Vec<Image>> {
    let mut host = client.host_of(node);
    let listed = timeout(ANSWER_LIMIT, host.list_images(ListImagesRequest::default())).await;
    Some(listed.ok()?.ok()?.into_inner().images)
}
