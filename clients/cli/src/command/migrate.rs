//! `rswarm migrate`: takes volumes of Docker over, and writes stack files for the services of a Docker Swarm.

mod check;
mod commands;
mod dump;
mod folder;
mod hosts;
mod needs;
mod output;
mod ports;
mod report;
mod socket;
mod specs;
#[cfg(test)]
mod tests;
mod unsupported;
mod volumes;

use std::path::PathBuf;

use super::stack::preview::CHANGES;
use crate::client::{Client, Fail};
use crate::render;
use dump::SwarmDump;

/// Move projects, volumes and stacks from Docker to rswarm
#[derive(clap::Subcommand)]
#[command(defer = true)]
pub(crate) enum Command {
    /// Copy the named, external and anonymous volumes of this folder's Compose project from Docker
    ///
    /// Run it on Docker's host, between `docker compose stop` and `rswarm up`. It changes nothing in Docker, overwrites no volume, and can
    /// be repeated after an interruption.
    Compose(Box<volumes::MigrateComposeArgs>),
    /// Copy one volume from Docker on this host
    Volume(volumes::MigrateVolumeArgs),
    /// Write stack files that deploy the services of a Docker Swarm, and a report with the remaining steps
    ///
    /// The command only reads the Swarm, and needs no rswarm daemon. The exit code is 0 if the files express every setting, and 5 if
    /// the report names settings that they lack.
    Swarm(SwarmArgs),
}

#[derive(clap::Args)]
pub(crate) struct SwarmArgs {
    /// Read saved output of `docker inspect` for services, networks, configs, secrets, nodes, tasks and volumes; - reads standard input
    #[arg(value_name = "FILE", conflicts_with = "from")]
    files: Vec<PathBuf>,
    /// Read the Swarm through this socket of a manager [default: DOCKER_HOST, or unix:///var/run/docker.sock]
    #[arg(long, value_name = "SOCKET")]
    from: Option<String>,
    /// Write the files into this folder; no file is overwritten
    #[arg(short, long, value_name = "FOLDER", default_value = "stacks")]
    output: PathBuf,
}

pub(crate) async fn run(client: &Client, command: Command) -> Result<u8, Fail> {
    match command {
        Command::Compose(args) => volumes::compose(client, *args).await,
        Command::Volume(args) => volumes::volume(client, args).await,
        Command::Swarm(args) => swarm(args).await,
    }
}

async fn swarm(args: SwarmArgs) -> Result<u8, Fail> {
    let dump = if args.files.is_empty() {
        let address = args.from.or_else(|| std::env::var("DOCKER_HOST").ok());
        socket::read(socket::path(address.as_deref().unwrap_or_default())?).await?
    } else {
        SwarmDump::from_files(&args.files)?
    };
    let output = output::output(&dump)?;
    folder::write(&args.output, &output.files)?;
    for (file, services) in &output.stacks {
        let services = model::units::counted(*services, "service");
        render::line(format!("{}: {services}", args.output.join(file).display()));
    }
    let report = args.output.join(output::REPORT);
    render::line(format!(
        "{}: secrets, data, and the commands of the move",
        report.display()
    ));
    if output.differences.is_empty() {
        return Ok(0);
    }
    // The differences may contain values of variables, so only the private report has them.
    render::warn(&format!(
        "the files cannot express every setting: read the first section of {}",
        report.display()
    ));
    Ok(CHANGES)
}
