//! `volume`: manages the volumes of this node, and the homes and copies of volumes in the cluster.

pub(crate) mod cluster;
pub(crate) mod copies;
pub(crate) mod drain;
mod work;

use proto::host::{ListVolumesRequest, RemoveVolumesRequest, Volume};
use serde_json::{Value, json};

use crate::client::{Client, Fail};
use crate::command::network::pairs;
use crate::command::prune;
use crate::filters;
use crate::render::{self, InspectArgs, ListArgs};

/// Manage volumes
#[derive(clap::Subcommand)]
#[command(defer = true)]
pub(crate) enum Command {
    /// Create a volume on this node
    Create {
        /// Volume driver: local, or the name of a volume plugin
        #[arg(long, short, value_name = "DRIVER", default_value = "local")]
        driver: String,
        /// Add a label to the volume (repeatable)
        #[arg(long, value_name = "KEY=VALUE")]
        label: Vec<String>,
        /// Set a driver option (repeatable). The local driver has type, device and o, as mount(8) has them: type=nfs, device=:/export,
        /// o=addr=10.0.0.5
        #[arg(long, short, value_name = "OPTION=VALUE")]
        opt: Vec<String>,
        /// Name of the new volume [default: a generated name]
        #[arg(default_value = "", hide_default_value = true)]
        name: String,
    },
    /// List the volumes of this node, or of the cluster
    #[command(
        alias = "list",
        after_help = "Keys of --filter: dangling, driver, label, name; with --cluster: name, scope, home (the volume's node)"
    )]
    Ls {
        /// List the named volumes of all nodes and the host paths of services, each with the node that has its data
        #[arg(long)]
        cluster: bool,
        #[command(flatten)]
        args: ListArgs,
    },
    /// Use the files that a node has in a volume or at a host path, and run its tasks there
    Adopt {
        /// Volume, or absolute path of the host, to assign to the node
        volume: String,
        /// Node that has the files
        node: String,
    },
    /// Let the tasks of a volume start with an empty folder, on any node. The former files are not deleted
    Reset {
        /// Do not ask for confirmation
        #[arg(long, short)]
        force: bool,
        /// Volume whose data is given up
        volume: String,
    },
    /// Display detailed information on one or more volumes
    Inspect {
        /// Show the node, the copies, the backups and the work of a volume, whichever node has it
        #[arg(long)]
        cluster: bool,
        /// Volumes to inspect
        #[arg(required = true, value_name = "VOLUME")]
        volumes: Vec<String>,
        #[command(flatten)]
        how: InspectArgs,
    },
    #[command(flatten)]
    OfCopies(copies::CopyCommand),
    /// Remove the anonymous volumes of this node that no container uses
    Prune(prune::VolumeArgs),
    /// Remove one or more volumes and their data
    #[command(alias = "remove")]
    Rm {
        /// Remove the volume with its snapshots and standbys from all nodes, and let the managers forget it. Backups stay
        #[arg(long)]
        cluster: bool,
        /// Do not fail if a volume does not exist, if no manager answers, or if its plugin fails: the plugin may then keep the data
        #[arg(long, short)]
        force: bool,
        /// Volumes to remove
        #[arg(required = true, value_name = "VOLUME")]
        volumes: Vec<String>,
    },
}

fn value(v: &Volume) -> Value {
    json!({"ID": v.name, "Name": v.name, "Driver": v.driver, "Mountpoint": v.mountpoint, "Labels": v.labels, "Options": v.options, "Scope": "local", "CreatedAt": model::Timestamp(v.created_at_ms).rfc3339()})
}

/// Returns the JSON about a volume of this node.
pub(crate) async fn inspect_one(client: &Client, name: &str) -> Result<Value, Fail> {
    let request = ListVolumesRequest {
        names: vec![name.into()],
        filters: Vec::new(),
    };
    let reply = client.host().list_volumes(request).await?.into_inner();
    let found = reply.volumes.first().map(value);
    found.ok_or_else(|| Fail::new(format!("the daemon did not describe the volume {name}")))
}

pub(crate) async fn run(client: &Client, command: Command) -> Result<u8, Fail> {
    match command {
        Command::Create {
            driver,
            label,
            opt,
            name,
        } => {
            let volume = Volume {
                name,
                driver,
                labels: pairs(&label),
                options: pairs(&opt),
                ..Volume::default()
            };
            render::line(client.host().create_volume(volume).await?.into_inner().name);
        }
        Command::Ls { cluster: true, args } => {
            let all = match cluster::shows_paths(&args) {
                true => cluster::list_with_paths(client, &args.filter).await?,
                false => cluster::list(client, &args.filter).await?,
            };
            cluster::print(&all, &args)?
        }
        Command::Adopt { volume, node } => {
            cluster::rehome(client, &volume, Some(node.clone())).await?;
            let kind = if volume.contains('/') { "Path" } else { "Volume" };
            render::line(format!("{kind} {volume} is on {node} now."));
        }
        Command::Reset { force, volume } => {
            if !force
                && !render::confirm(&format!(
                    "The tasks of volume {volume} will start without its data."
                ))?
            {
                return Err(Fail::new(format!("volume {volume} was not reset")));
            }
            cluster::rehome(client, &volume, None).await?;
            render::line(format!(
                "The next task of volume {volume} starts with an empty folder."
            ));
        }
        Command::Rm {
            cluster: true,
            force,
            volumes,
        } => cluster::remove(client, &volumes, force).await?,
        Command::Ls { cluster: false, args } => {
            let filters = filters::read(&args.filter)?;
            let request = ListVolumesRequest {
                names: Vec::new(),
                filters,
            };
            let reply = client.host().list_volumes(request).await?.into_inner();
            for warning in &reply.warnings {
                render::warn(warning);
            }
            let rows: Vec<Value> = reply.volumes.iter().map(value).collect();
            render::list(&rows, &[("DRIVER", "Driver"), ("VOLUME NAME", "Name")], &args)?;
        }
        Command::OfCopies(command) => return copies::run(client, command).await,
        Command::Inspect {
            cluster,
            volumes,
            how,
        } => {
            let mut results = Vec::new();
            for name in &volumes {
                let found = if cluster {
                    cluster::inspect(client, name).await
                } else {
                    inspect_one(client, name).await
                };
                results.push(found.map(Into::into));
            }
            render::inspect_found(results, &how)?;
        }
        Command::Prune(args) => return prune::volumes(client, args).await,
        Command::Rm {
            cluster: false,
            force,
            volumes,
        } => {
            client
                .host()
                .remove_volumes(RemoveVolumesRequest {
                    names: volumes.clone(),
                    force,
                    local_only: false,
                })
                .await?;
            volumes.iter().for_each(render::line);
        }
    }
    Ok(0)
}
