//! Chooses the node for the builds of a deploy. Only the cache of the last build makes the same image from unchanged files.

use model::NodeId;
use proto::host::Image;

use crate::calls::{CallError, Client};
use crate::images::held::{holders_of, images_of};
use crate::stack::decide::builds::{BuildJob, named};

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
