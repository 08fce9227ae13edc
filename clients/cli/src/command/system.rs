//! `system`: disk usage, events and information about this node.

use std::path::PathBuf;

use proto::host::{DiskShare, DiskUseRequest};
use serde_json::{Value, json};

use crate::client::{Client, Fail};
use crate::command::{events, prune, swarm};
use crate::remote::dial;
use crate::render;

/// Show information and disk usage of this node
#[derive(clap::Subcommand)]
#[command(defer = true)]
pub(crate) enum Command {
    /// Show the disk usage of images, containers, volumes and the build cache
    Df(DfArgs),
    /// Show information about this node and its cluster
    Info(swarm::InfoArgs),
    /// Show events of this node, and of the cluster, as they happen
    Events(events::Args),
    /// Remove unused containers, networks, images and the build cache
    Prune(prune::SystemArgs),
    /// Connect standard input and output with the daemon, for clients that reach this host over ssh
    DialStdio {
        /// Connect with the socket of rswarm instead of that of the Docker Engine API
        #[arg(long)]
        daemon: bool,
        /// Socket of the Docker Engine API
        #[arg(
            long,
            value_name = "PATH",
            env = "RSWARM_DOCKER_SOCKET",
            default_value = "/run/rswarm/docker.sock"
        )]
        docker_socket: PathBuf,
    },
}

#[derive(clap::Args)]
pub(crate) struct DfArgs {
    /// Format output: table, json, yaml, a Go template, or `table TEMPLATE` with column headers
    #[arg(long, value_name = "FORMAT")]
    format: Option<String>,
}

pub(crate) async fn run(client: &Client, command: Command) -> Result<u8, Fail> {
    match command {
        Command::Df(args) => df(client, args).await,
        Command::Info(args) => swarm::info(client, args).await,
        Command::Events(args) => events::run(client, args).await,
        Command::Prune(args) => prune::system(client, args).await,
        Command::DialStdio {
            daemon,
            docker_socket,
        } => {
            // The current context of this host's user may be a login at another cluster, which has no socket.
            let local = std::path::Path::new(crate::contexts::LOCAL.trim_start_matches("unix://"));
            let socket = if daemon {
                client.socket().unwrap_or(local)
            } else {
                &docker_socket
            };
            dial(socket).await?;
            Ok(0)
        }
    }
}

async fn df(client: &Client, args: DfArgs) -> Result<u8, Fail> {
    let reply = client.host().disk_use(DiskUseRequest {}).await?.into_inner();
    let rows = [
        ("Images", reply.images),
        ("Containers", reply.containers),
        ("Local Volumes", reply.volumes),
        ("Build Cache", reply.builds),
    ]
    .map(|(name, share)| row(name, &share.unwrap_or_default()));
    let columns = [
        ("TYPE", "Type"),
        ("TOTAL", "TotalCount"),
        ("ACTIVE", "Active"),
        ("SIZE", "Size"),
        ("RECLAIMABLE", "Reclaimable"),
    ];
    let args = render::ListArgs {
        format: args.format,
        no_trunc: true,
        ..render::ListArgs::default()
    };
    render::list(&rows, &columns, &args)?;
    Ok(0)
}

fn row(name: &str, share: &DiskShare) -> Value {
    let bytes = |n: u64| render::bytes(n, 1000, 4);
    let mut free = bytes(share.reclaimable_bytes);
    if let Some(percent) = (share.reclaimable_bytes * 100).checked_div(share.bytes) {
        free += &format!(" ({percent}%)");
    }
    json!({
        "Type": name,
        "TotalCount": share.total.to_string(),
        "Active": share.active.to_string(),
        "Size": bytes(share.bytes),
        "Reclaimable": free,
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn reclaimable_space_has_its_percentage() {
        let share = DiskShare {
            total: 3,
            active: 1,
            bytes: 4_000_000,
            reclaimable_bytes: 1_000_000,
        };
        let row = row("Images", &share);
        assert_eq!(
            (&row["Size"], &row["Reclaimable"]),
            (&json!("4MB"), &json!("1MB (25%)"))
        );
        assert_eq!(
            super::row("Containers", &DiskShare::default())["Reclaimable"],
            "0B"
        );
    }
}
