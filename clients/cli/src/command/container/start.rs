//! `start` and `attach`: start a container again, and connect this terminal to one that runs.

use client::wait::Waiter;
use proto::host::change_container_request::Change;
use proto::host::wait_container_request::Until;
use proto::host::{ContainerDetails, ContainerRequest, StartContainer};

use super::attached::{self, Attachment, StreamFlags};
use super::change::change_service;
use super::targets::{Targets, each};
use crate::client::{Client, Fail};
use crate::locate::{Located, locate};
use crate::process_streams::View;

#[derive(clap::Args)]
pub(crate) struct StartArgs {
    /// Show the output of the container, and exit with its exit code
    #[arg(long, short)]
    attach: bool,
    /// Connect standard input to the container, and show its output
    #[arg(long, short)]
    interactive: bool,
    #[command(flatten)]
    streams: StreamFlags,
    #[command(flatten)]
    targets: Targets,
}

#[derive(clap::Args)]
#[command(after_help = "On a manager, the container can be on any node.")]
pub(crate) struct AttachArgs {
    /// Do not connect standard input to the container
    #[arg(long)]
    no_stdin: bool,
    #[command(flatten)]
    streams: StreamFlags,
    /// Search for the container only on this node, by hostname or ID
    #[arg(long, value_name = "NODE")]
    node: Option<String>,
    /// Select a container or task, such as web.1, by name or ID
    pub(crate) container: String,
}

pub(crate) async fn start(client: &Client, args: StartArgs) -> Result<u8, Fail> {
    if !args.attach && !args.interactive {
        let start = async |name: &str| {
            let wanted = Change::Start(StartContainer {});
            if let Some(mut located) = change_service(client, &args.targets, name, &wanted).await? {
                attached::start(&mut located.host, &located.container).await?;
            }
            Ok(Some(name.to_owned()))
        };
        // One after the other, because later containers may need earlier ones.
        return each(&args.targets.containers, 1, start).await;
    }
    let [name] = args.targets.containers.as_slice() else {
        return Err(Fail::new(
            "--attach and --interactive need a single container: start the others without them",
        ));
    };
    let mut located = args.targets.locate(client, name).await?;
    let details = inspect(&mut located).await?;
    let how = attachment(&details, args.interactive, &args.streams);
    let is_removed = details.config.is_some_and(|config| config.auto_remove);
    let until = if is_removed {
        Until::Removed
    } else {
        Until::NextExit
    };
    let (host, id) = (&mut located.host, located.container.as_str());
    let mut waiter = Waiter::register(host, id, until).await?;
    let connection = attached::connect(host, id, &how).await?;
    attached::start(host, id).await?;
    attached::follow(host, id, connection, how, &mut waiter).await
}

pub(crate) async fn attach(client: &Client, args: AttachArgs) -> Result<u8, Fail> {
    let mut located = locate(client, &args.container, args.node.as_deref()).await?;
    let details = inspect(&mut located).await?;
    let state = details.container.as_ref().map_or("", |c| c.state.as_str());
    let name = &args.container;
    match state {
        "running" => {}
        "paused" => {
            return Err(Fail::new(format!(
                "container {name} is paused: `rswarm unpause {name}` lets it go on"
            )));
        }
        "restarting" => {
            return Err(Fail::new(format!(
                "container {name} is restarting: wait until it runs; `rswarm logs {name}` shows why it ended"
            )));
        }
        state => {
            return Err(Fail::new(format!(
                "container {name} is {state}: `rswarm start -a {name}` starts it and shows its output"
            )));
        }
    }
    let how = attachment(&details, !args.no_stdin, &args.streams);
    let (host, id) = (&mut located.host, located.container.as_str());
    let mut waiter = Waiter::register(host, id, Until::NextExit).await?;
    let connection = attached::connect(host, id, &how).await?;
    attached::follow(host, id, connection, how, &mut waiter).await
}

async fn inspect(located: &mut Located) -> Result<ContainerDetails, Fail> {
    let request = ContainerRequest {
        container: located.container.clone(),
    };
    Ok(located.host.inspect_container(request).await?.into_inner())
}

/// Returns how this terminal takes part in the streams of an existing container.
fn attachment(details: &ContainerDetails, stdin: bool, streams: &StreamFlags) -> Attachment {
    let config = details.config.as_ref().and_then(|config| config.task.as_ref());
    let container = config.and_then(|task| task.container.as_ref());
    let tty = container.is_some_and(|container| container.tty);
    Attachment {
        tty,
        stdin: stdin && container.is_some_and(|container| container.open_stdin),
        view: View::of_all(Some(streams.detach_keys.clone())),
        // As in Docker, a terminal gives its container only keys, and the signals are for this command.
        pass_signals: streams.sig_proxy && !tty,
    }
}
