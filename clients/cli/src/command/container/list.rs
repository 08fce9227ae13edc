//! `ps`: lists the containers of a node.

use std::collections::BTreeMap;

use client::container_json::status;
use client::time;
use model::Timestamp;
use model::spec::ImageRef;
use model::units::rough_duration;
use proto::host::{Container, DiskUseRequest, ListContainersRequest, ListImagesRequest};
use serde_json::{Value, json};

use super::ports;
use crate::client::{Client, Fail, RemoteHost};
use crate::filters;
use crate::locate::node_id;
use crate::render::{self, ListArgs};

#[derive(clap::Args)]
#[command(after_help = format!("Keys of --filter: {}", select::containers::KEYS))]
pub(crate) struct PsArgs {
    /// Show all containers [default: only running ones]
    #[arg(long, short)]
    all: bool,
    /// Show only this number of containers, the last created ones, in any state [default: no limit]
    #[arg(long, short = 'n', allow_negative_numbers = true, value_name = "NUMBER")]
    last: Option<i64>,
    /// Show only the last created container, in any state
    #[arg(long, short)]
    latest: bool,
    /// Show the disk space of the changed files, and with the image (virtual)
    #[arg(long, short)]
    size: bool,
    /// Show the containers of this node, by hostname or ID [default: this node]
    #[arg(long, value_name = "NODE")]
    node: Option<String>,
    #[command(flatten)]
    list: ListArgs,
}

impl PsArgs {
    /// Returns the maximum number of containers.
    fn limit(&self) -> Option<usize> {
        let last = self.last.filter(|number| *number > 0);
        let limit = last.map(|number| usize::try_from(number).unwrap_or(usize::MAX));
        if self.latest { Some(1) } else { limit }
    }
}

pub(crate) async fn ps(client: &Client, args: PsArgs) -> Result<u8, Fail> {
    let node = node_id(client, args.node.as_deref()).await?;
    let mut host = client.host_of(node);
    let limit = args.limit();
    let (all, filters) = (args.all || limit.is_some(), filters::read(&args.list.filter)?);
    let reply = host
        .list_containers(ListContainersRequest { all, filters })
        .await?;
    let mut containers = reply.into_inner().containers;
    containers.sort_by_key(|c| std::cmp::Reverse(c.created_at_ms));
    containers.truncate(limit.unwrap_or(usize::MAX));
    let with_size = args.size || args.list.format.as_ref().is_some_and(|f| f.contains(".Size"));
    let sizes = if with_size {
        sizes(&mut host, &containers).await?
    } else {
        BTreeMap::new()
    };
    let now = time::now();
    let rows: Vec<Value> = containers
        .iter()
        .map(|c| {
            let mut row = row(c, now, args.list.no_trunc);
            row["Size"] = sizes.get(&c.id).cloned().unwrap_or_default().into();
            row
        })
        .collect();
    let mut columns = vec![
        ("CONTAINER ID", "ID"),
        ("IMAGE", "Image"),
        ("COMMAND", "Command"),
        ("CREATED", "RunningFor"),
        ("STATUS", "Status"),
        ("PORTS", "Ports"),
        ("NAMES", "Names"),
    ];
    if args.size {
        columns.push(("SIZE", "Size"));
    }
    render::list(&rows, &columns, &args.list)?;
    Ok(0)
}

/// Returns the disk space of each container as text, such as `2B (virtual 1.09MB)`.
async fn sizes(host: &mut RemoteHost, containers: &[Container]) -> Result<BTreeMap<String, String>, Fail> {
    let used = host
        .disk_use(DiskUseRequest {})
        .await?
        .into_inner()
        .container_bytes;
    let images = host
        .list_images(ListImagesRequest::default())
        .await?
        .into_inner()
        .images;
    let images: BTreeMap<&str, u64> = images.iter().map(|i| (i.id.as_str(), i.size_bytes)).collect();
    let size = |c: &Container| {
        let own = used.get(&c.id).copied().unwrap_or_default();
        let image = images.get(c.image_id.as_str()).copied().unwrap_or_default();
        let text = |bytes| render::bytes(bytes, 1000, 3);
        (
            c.id.clone(),
            format!("{} (virtual {})", text(own), text(own + image)),
        )
    };
    Ok(containers.iter().map(size).collect())
}

/// Returns the fields of a container with Docker's names.
pub(crate) fn row(c: &Container, now: Timestamp, no_trunc: bool) -> Value {
    let names = |all: Vec<&str>| all.join(",");
    let mounts = c
        .mounts
        .iter()
        .map(|m| if m.name.is_empty() { &m.source } else { &m.name });
    json!({
        "ID": render::short(&c.id, no_trunc),
        "Image": if no_trunc { &c.image } else { ImageRef::shown(&c.image) },
        "Command": format!("\"{}\"", c.command.join(" ")),
        "CreatedAt": Timestamp(c.created_at_ms).rfc3339(),
        "RunningFor": format!("{} ago", age(c.created_at_ms, now)),
        "Status": status(c, now),
        "State": c.state,
        "Health": c.health,
        "Ports": ports::summary(&c.ports),
        "Names": select::containers::shown_name(c),
        "Labels": c.labels,
        "Mounts": names(mounts.map(String::as_str).collect()),
        "LocalVolumes": c.mounts.iter().filter(|m| m.kind == "volume").count().to_string(),
        "Networks": names(c.endpoints.iter().map(|e| e.name.as_str()).collect()),
        "Pid": c.pid,
        "ExitCode": c.exit_code,
    })
}

fn age(since_ms: u64, now: Timestamp) -> String {
    rough_duration(now.since(Timestamp(since_ms)).as_secs())
}

#[cfg(test)]
mod tests {
    use clap::Parser;

    use super::*;

    #[test]
    fn a_lost_exit_code_is_no_success() {
        let lost = Container {
            state: "exited".into(),
            ..Container::default()
        };
        assert_eq!(
            row(&lost, Timestamp(180_000), false)["Status"],
            "Exited (255) 3 minutes ago"
        );
    }

    #[test]
    fn the_last_containers_are_limited() {
        #[derive(Parser)]
        struct Line {
            #[command(flatten)]
            args: PsArgs,
        }
        for (line, wanted) in [
            ("ps", None),
            ("ps -l", Some(1)),
            ("ps -n 3", Some(3)),
            ("ps --last=-1", None),
            ("ps -n 0", None),
        ] {
            let line = Line::try_parse_from(line.split(' ')).expect(line);
            assert_eq!(line.args.limit(), wanted);
        }
    }
}
