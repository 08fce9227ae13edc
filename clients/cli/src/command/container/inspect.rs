//! `container inspect`: shows the configuration and the state of containers.

use proto::host::{ContainerRequest, DiskUseRequest, ImageRequest};
use serde_json::Value;

use crate::client::{Client, Fail};
use crate::locate::{Located, locate, only_created};
use crate::render::{self, InspectArgs};

#[derive(clap::Args)]
#[command(after_help = "On a manager, the containers can be on any node.")]
pub(crate) struct InspectContainerArgs {
    /// Show also the disk space of the changed files (SizeRw) and with the image (SizeRootFs), in bytes
    #[arg(long, short)]
    size: bool,
    #[command(flatten)]
    how: InspectArgs,
    /// Search for the containers only on this node, by hostname or ID
    #[arg(long, value_name = "NODE")]
    node: Option<String>,
    /// Select containers or tasks, such as web.1, by name or ID
    #[arg(required = true, value_name = "CONTAINER")]
    containers: Vec<String>,
}

pub(super) async fn run(client: &Client, args: InspectContainerArgs) -> Result<u8, Fail> {
    let mut results = Vec::new();
    for name in &args.containers {
        results.push(
            by_name(client, name, args.node.as_deref(), args.size)
                .await
                .map(Into::into),
        );
    }
    render::inspect_found(results, &args.how)?;
    Ok(0)
}

/// Returns the JSON about a container on any node, as `docker inspect` has it.
pub(crate) async fn inspect_one(client: &Client, name: &str) -> Result<Value, Fail> {
    by_name(client, name, None, false).await
}

async fn by_name(client: &Client, name: &str, node: Option<&str>, with_size: bool) -> Result<Value, Fail> {
    match locate(client, name, node).await {
        Ok(located) => value(located, with_size).await,
        Err(error) => json(&only_created(client, name).await.ok_or(error)?.as_created(name)),
    }
}

fn json(details: &proto::host::ContainerDetails) -> Result<Value, Fail> {
    client::container_json::inspection(details, client::api_version::Version::MAX)
        .map_err(|e| Fail::new(e.to_string()))
}

async fn value(mut located: Located, with_size: bool) -> Result<Value, Fail> {
    let request = ContainerRequest {
        container: located.container,
    };
    let details = located.host.inspect_container(request).await?.into_inner();
    let mut value = json(&details)?;
    if with_size {
        let request = ImageRequest {
            reference: details.image_id.clone(),
        };
        // A container may outlive its image.
        let image = located.host.inspect_image(request).await.ok();
        let image = image.and_then(|reply| serde_json::from_str(&reply.into_inner().json).ok());
        let image: Value = image.unwrap_or_default();
        let id = details.container.as_ref().map_or("", |c| c.id.as_str());
        let used = located.host.disk_use(DiskUseRequest {}).await?.into_inner();
        let own = used.container_bytes.get(id).copied().unwrap_or_default();
        value["SizeRw"] = own.into();
        value["SizeRootFs"] = (own.saturating_add(image["Size"].as_u64().unwrap_or(0))).into();
    }
    Ok(value)
}
