//! `container`: everything about single containers. Most of its commands also exist without this word.

pub(super) mod attached;
pub(super) mod change;
mod create;
mod debug;
mod files;
mod flags;
mod image;
mod inspect;
pub(super) mod job;
mod list;
pub(super) mod ports;
mod run;
mod scope;
mod start;
mod targets;
mod update;
mod wait;

pub(crate) use self::debug::{DebugArgs, debug};
pub(crate) use self::files::{ExportArgs, export};
pub(crate) use self::flags::{ResourceFlags, volume};
pub(crate) use self::inspect::inspect_one;
pub(crate) use self::list::{PsArgs, ps, row};
pub(crate) use self::start::{AttachArgs, attach};
use crate::client::{Client, Fail};
use crate::command::{cp, exec, logs, prune, stats, top};

/// The commands that exist with and without `container`.
#[derive(clap::Subcommand)]
#[command(defer = true)]
pub(crate) enum ShortCommand {
    /// Create and run a container, show its output and exit with its exit code
    Run(Box<run::RunArgs>),
    /// Create a container without starting it
    Create(Box<create::CreateArgs>),
    /// Start one or more containers that do not run
    Start(start::StartArgs),
    /// Stop one or more running containers
    Stop(change::StopArgs),
    /// Stop one or more containers and start them again
    Restart(change::RestartArgs),
    /// Send a signal to the main process of one or more containers
    Kill(change::KillArgs),
    /// Pause all processes of one or more containers
    Pause(change::PauseArgs),
    /// Let the processes of one or more paused containers go on
    Unpause(change::UnpauseArgs),
    /// Remove one or more containers
    #[command(alias = "remove")]
    Rm(change::RemoveArgs),
    /// Rename a container
    Rename(change::RenameArgs),
    /// Change the limits or the restart policy of one or more containers
    Update(Box<update::UpdateArgs>),
    /// Wait until one or more containers stop, then print their exit codes
    Wait(wait::WaitArgs),
    /// Connect this terminal to the main process of a running container, and exit with its exit code
    Attach(start::AttachArgs),
    /// Execute a command in a running container
    Exec(exec::ExecArgs),
    /// Fetch the logs of a container
    Logs(logs::LogsArgs),
    /// Copy files or folders between a container on any node and this host
    Cp(cp::Args),
    /// Show the files that a container added (A), changed (C) or deleted (D), compared with its image
    Diff(files::DiffArgs),
    /// Create an image from the files of a container
    Commit(files::CommitArgs),
    /// Write the files of a container to a tar archive
    Export(files::ExportArgs),
    /// List the published ports of a container
    Port(ports::PortArgs),
    /// Display a live stream of the resource usage of containers
    Stats(stats::Args),
    /// Display the running processes of a container
    Top(top::Args),
}

impl ShortCommand {
    pub(crate) async fn run(self, client: &Client) -> Result<u8, Fail> {
        match self {
            Self::Run(a) => run::run(client, *a).await,
            Self::Create(a) => create::create(client, *a).await,
            Self::Start(a) => start::start(client, a).await,
            Self::Stop(a) => change::stop(client, a).await,
            Self::Restart(a) => change::restart(client, a).await,
            Self::Kill(a) => change::kill(client, a).await,
            Self::Pause(a) => change::pause(client, a).await,
            Self::Unpause(a) => change::unpause(client, a).await,
            Self::Rm(a) => change::remove(client, a).await,
            Self::Rename(a) => change::rename(client, a).await,
            Self::Update(a) => update::update(client, *a).await,
            Self::Wait(a) => wait::wait(client, a).await,
            Self::Attach(a) => start::attach(client, a).await,
            Self::Exec(a) => exec::exec(client, a).await,
            Self::Logs(a) => logs::logs(client, a).await,
            Self::Cp(a) => cp::run(client, a).await,
            Self::Diff(a) => files::diff(client, a).await,
            Self::Commit(a) => files::commit(client, a).await,
            Self::Export(a) => files::export(client, a).await,
            Self::Port(a) => ports::port(client, a).await,
            Self::Stats(a) => stats::run(client, a).await,
            Self::Top(a) => top::run(client, a).await,
        }
    }
}

/// Manage single containers
#[derive(clap::Subcommand)]
#[command(defer = true)]
pub(crate) enum Command {
    #[command(flatten)]
    Short(ShortCommand),
    /// List the containers of this node
    #[command(alias = "list", alias = "ps")]
    Ls(PsArgs),
    /// Display detailed information on one or more containers
    Inspect(inspect::InspectContainerArgs),
    /// Remove all containers of this node that do not run
    Prune(prune::ContainerArgs),
}

pub(crate) async fn run(client: &Client, command: Command) -> Result<u8, Fail> {
    match command {
        Command::Short(command) => command.run(client).await,
        Command::Ls(args) => ps(client, args).await,
        Command::Inspect(args) => inspect::run(client, args).await,
        Command::Prune(args) => prune::containers(client, args).await,
    }
}

#[cfg(test)]
mod test_daemon;
#[cfg(test)]
mod tests;
