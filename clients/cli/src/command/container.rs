//! `container`: everything about single containers. Most of its commands also exist without this word.

pub(super) mod attached;
pub(super) mod change;
mod create;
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

pub(crate) use self::files::{ExportArgs, export};
pub(crate) use self::flags::{ResourceFlags, volume};
pub(crate) use self::inspect::inspect_one;
pub(crate) use self::list::{PsArgs, ps, row};
pub(crate) use self::start::{AttachArgs, attach};
use crate::client::{Client, Fail};
use crate::command::{cp, exec, logs, prune, stats, top};

/// The commands that exist with and without `container`.
#[derive(clap::Subcommand)]
pub(crate) enum ShortCommand {
    Run(Box<run::RunArgs>),
    Create(Box<create::CreateArgs>),
    Start(start::StartArgs),
    Stop(change::StopArgs),
    Restart(change::RestartArgs),
    Kill(change::KillArgs),
    Pause(change::PauseArgs),
    Unpause(change::UnpauseArgs),
    #[command(alias = "remove")]
    Rm(change::RemoveArgs),
    Rename(change::RenameArgs),
    Update(Box<update::UpdateArgs>),
    Wait(wait::WaitArgs),
    Attach(start::AttachArgs),
    Exec(exec::ExecArgs),
    Logs(logs::LogsArgs),
    Cp(cp::Args),
    Diff(files::DiffArgs),
    Commit(files::CommitArgs),
    Export(files::ExportArgs),
    Port(ports::PortArgs),
    Stats(stats::Args),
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
pub(crate) enum Command {
    #[command(flatten)]
    Short(ShortCommand),
    #[command(alias = "list", alias = "ps")]
    Ls(PsArgs),
    Inspect(inspect::InspectContainerArgs),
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
