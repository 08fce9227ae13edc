//! Asks the nodes which builds of an image they hold, and how old these are.

use model::NodeId;
use model::object::NodeState;
use model::spec::ImageRef;
use proto::host::{Image, ListImagesRequest, ResolveImageReply, ResolveImageRequest};
use proto::types::ImageNaming;
use tokio::time::timeout;

use crate::calls::{ANSWER_LIMIT, CallError, Client};

/// Maximum number of other nodes that are asked about one image.
pub(crate) const HOLDERS_MAX: usize = 3;

async fn ask<E: CallError>(client: &Client<E>, name: &str) -> Option<ResolveImageReply> {
    let request = ResolveImageRequest {
        reference: name.to_owned(),
        cluster_only: true,
        // Only the answer to this question has the ID and the holders.
        volumes_for: Some(String::new()),
        ..ResolveImageRequest::default()
    };
    Some(client.host().resolve_image(request).await.ok()?.into_inner())
}

/// The ID of an image in the cluster, and the IDs of the nodes that have it.
pub(crate) async fn holders_of<E: CallError>(
    client: &Client<E>,
    name: &str,
) -> Option<(String, Vec<String>)> {
    ask(client, name).await.map(|found| (found.id, found.holders))
}

pub(crate) async fn images_of<E: CallError>(client: &Client<E>, node: Option<NodeId>) -> Option<Vec<Image>> {
    let mut host = client.host_of(node);
    let listed = timeout(ANSWER_LIMIT, host.list_images(ListImagesRequest::default())).await;
    Some(listed.ok()?.ok()?.into_inner().images)
}

/// Returns the ID of an image and the time of its build, in milliseconds since 1970. Absent: no node that answers knows both.
pub(crate) async fn build_of<E: CallError>(client: &Client<E>, image: &str) -> Option<(String, u64)> {
    let (id, holders) = holders_of(client, image).await?;
    let mut nodes = vec![None];
    nodes.extend(holders.iter().take(HOLDERS_MAX).map(|id| id.parse().ok()));
    for node in nodes {
        let listed = images_of(client, node).await.unwrap_or_default();
        if let Some(held) = listed.iter().find(|held| held.id == id) {
            return (held.created_at_ms > 0).then_some((id, held.created_at_ms));
        }
    }
    None
}

/// Returns why the running image stays, if a node is absent and the image that `name` means now is older. A name means its
/// newest build on the nodes that answer, so it goes back to an older build while the node with the newest one is off.
pub(crate) async fn older_build<E: CallError>(
    client: &Client<E>,
    name: &str,
    running: &str,
) -> Option<String> {
    let nodes = client.nodes(&[]).await.ok()?;
    if (nodes.iter()).all(|(node, _)| node.status.state == NodeState::Ready) {
        return None;
    }
    let (id, built_ms) = build_of(client, name).await?;
    let running_ms = match build_of(client, running).await {
        Some((_, built_ms)) => built_ms,
        // Only absent nodes have the running image. It was built before the first service got it.
        None => {
            let services = client.services(&[]).await.ok()?;
            let users =
                (services.iter()).filter(|(s, ..)| s.spec.task.images().any(|image| image == running));
            let since = users.map(|(s, ..)| s.origin.as_ref().map_or(s.meta.updated_at, |o| o.at));
            since.min()?.0
        }
    };
    goes_back((id.as_str(), built_ms), (running, running_ms)).then(|| {
        format!(
            "the image stays, because a node is not ready and the others have only an older build of {name}. To run that build, \
             write {name}@{id} as the image"
        )
    })
}

/// Returns a warning if a build or `tag` has given `name` to an older image, after the `taken` one was built. That may be a revert.
pub(crate) async fn passed_over<E: CallError>(client: &Client<E>, name: &str, taken: &str) -> Option<String> {
    let found = ask(client, name).await?;
    let ImageNaming { id, host, at_ms } = found.last_naming?;
    if ImageRef::parse(taken).digest.unwrap_or(&found.id) == id {
        return None;
    }
    let (taken_id, taken_ms) = build_of(client, taken).await?;
    let (_, other_ms) = build_of(client, &format!("{name}@{id}")).await?;
    (other_ms < taken_ms && taken_ms < at_ms).then(|| {
        format!(
            "a build or tag on {host} has given {name} to an older image, but this deploy takes the newer one. To go back, write \
             {name}@{id} as the image. To end this warning, run `rswarm tag {taken_id} {name}` on a node that has the newer image"
        )
    })
}

/// Whether the image with an ID is another and older one than the running image. Reproducible builds all have the same time.
fn goes_back((id, built_ms): (&str, u64), (running, running_ms): (&str, u64)) -> bool {
    ImageRef::parse(running).digest != Some(id) && built_ms < running_ms
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_another_and_older_build_is_a_step_back() {
        let [a, b] = [1, 2].map(|byte| model::spec::ImageId([byte; 32]).to_string());
        let running = format!("box:1@{a}");
        for (name, id, built_ms, wanted) in [
            ("an older build", &b, 4, true),
            ("a newer build", &b, 6, false),
            ("a reproducible build", &b, 5, false),
            ("the running image", &a, 4, false),
        ] {
            let is_back = goes_back((id.as_str(), built_ms), (running.as_str(), 5));
            assert_eq!(is_back, wanted, "{name}");
        }
    }
}
