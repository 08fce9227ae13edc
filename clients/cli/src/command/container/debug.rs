//! `debug`: runs a container with tools beside a task on any node.

use proto::host::ExecStart;
use rustix::termios::isatty;
use tonic::Code;

use super::attached::NOT_RUN;
use super::image::ImageFlags;
use crate::caller::Caller;
use crate::client::{Client, Fail};
use crate::locate::{self, ContainerChoice};
use crate::process_streams::{Connection, End, View};
use crate::render;

#[derive(clap::Args)]
#[command(
    after_help = "The container shares the network and the processes of the task, whose files are at /proc/1/root. It runs as root with \
SYS_PTRACE, and is removed when its command, the task or this command ends. It needs the role admin.

The exit code is that of the command, or 125 if the container could not run."
)]
pub(crate) struct DebugArgs {
    /// Use this image with tools
    #[arg(long, default_value = "busybox", value_name = "IMAGE", value_parser = clap::builder::NonEmptyStringValueParser::new())]
    image: String,
    #[command(flatten)]
    source: ImageFlags,
    #[command(flatten)]
    choice: ContainerChoice,
    /// Connect standard input to the command [default: only without COMMAND]
    #[arg(long, short)]
    interactive: bool,
    /// Allocate a pseudo-TTY [default: only without COMMAND, in a terminal]
    #[arg(long, short)]
    tty: bool,
    /// Set an environment variable; without =VALUE, it is copied from your environment (repeatable)
    #[arg(long, short, value_name = "NAME[=VALUE]")]
    env: Vec<String>,
    /// Search for the container only on this node, by hostname or ID
    #[arg(long, value_name = "NODE")]
    node: Option<String>,
    /// Task, such as web.1, or container, by name or ID
    task: String,
    /// Command to execute, with its arguments [default: that of the image]
    #[arg(trailing_var_arg = true, allow_hyphen_values = true)]
    command: Vec<String>,
}

pub(crate) async fn debug(client: &Client, args: DebugArgs) -> Result<u8, Fail> {
    match run(client, args).await {
        // A normal return would wait for the thread that reads standard input, which may be blocked.
        Ok(code) => std::process::exit(code),
        Err(error) => {
            let _ = render::fail(&error);
            std::process::exit(NOT_RUN.into())
        }
    }
}

async fn run(client: &Client, args: DebugArgs) -> Result<i32, Fail> {
    let located = locate::locate_in_projects(client, &args.task, args.node.as_deref()).await?;
    let mut located = args.choice.apply(located).await?;
    let (image, node) = (args.image, &located.node_label);
    let provided = args.source.provide(client, located.node, &image, false).await;
    provided.map_err(|error| {
        Fail::new(format!(
            "cannot bring the image {image} to {node}: {}: name another one with --image",
            error.message
        ))
    })?;
    let is_shell = args.command.is_empty();
    let is_terminal = isatty(rustix::stdio::stdin()) && isatty(rustix::stdio::stdout());
    let start = ExecStart {
        container: located.container,
        image,
        argv: args.command,
        env: Caller::this().env(&[], &args.env)?,
        tty: args.tty || is_shell && is_terminal,
        stdin: args.interactive || is_shell,
        ..ExecStart::default()
    };
    let connection = match Connection::open_debug(&mut located.host, start).await {
        Err(error) if error.code == Some(Code::Unimplemented) => {
            return Err(Fail::new(format!(
                "cannot debug {}: {node} or this manager runs an earlier release: upgrade it, or use `rswarm exec`",
                args.task
            )));
        }
        opened => opened?,
    };
    match connection.forward(View::of_all(None)).await? {
        End::Exited(code) => Ok(code),
        End::Detached => Ok(0),
        End::Lost(why) => Err(Fail::new(format!(
            "the connection to {node} was lost, and the node removes the debug container{why}"
        ))),
    }
}
