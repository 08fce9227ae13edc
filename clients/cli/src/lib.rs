//! The commands that call a daemon: their options and their output.
#![forbid(unsafe_code)]

mod archive_output;
mod caller;
mod choice;
mod client;
mod command;
mod completion;
mod contexts;
mod credentials;
mod filters;
mod locate;
mod output;
mod prefix;
mod pretty;
mod process_streams;
mod progress;
mod remote;
mod render;
mod settings_file;
mod switches;
mod template;
mod terminal_text;

use std::path::Path;
use std::process::ExitCode;

use clap::{ArgMatches, Error, FromArgMatches, Subcommand};
use futures::future::LocalBoxFuture;

use client::Client;

pub use client::Fail;
pub use completion::answer as answer_completion;
pub use contexts::address;
pub use remote::Remote;
pub use render::line as print_line;
pub use switches::parse;
pub use terminal_text::to_stderr;

/// Any command that calls a daemon.
pub struct Command(Box<command::Command>);

impl Command {
    /// Whether the command would copy the running program to hosts, as their daemon.
    pub fn installs_this_program(&self) -> bool {
        matches!(&*self.0, command::Command::Swarm(command) if command.installs_this_program())
    }

    /// The exit code for the errors of this command, if it is not the usual one.
    pub fn error_code(&self) -> Option<u8> {
        matches!(*self.0, command::Command::Status(_)).then_some(command::status::CANNOT_TELL)
    }
}

impl FromArgMatches for Command {
    fn from_arg_matches(matches: &ArgMatches) -> Result<Self, Error> {
        command::Command::from_arg_matches(matches).map(|command| Self(Box::new(command)))
    }

    fn update_from_arg_matches(&mut self, matches: &ArgMatches) -> Result<(), Error> {
        self.0.update_from_arg_matches(matches)
    }
}

impl Subcommand for Command {
    fn augment_subcommands(command: clap::Command) -> clap::Command {
        command::Command::augment_subcommands(command)
    }

    fn augment_subcommands_for_update(command: clap::Command) -> clap::Command {
        command::Command::augment_subcommands_for_update(command)
    }

    fn has_subcommand(name: &str) -> bool {
        command::Command::has_subcommand(name)
    }
}

/// Runs a command and returns its exit code. With `is_remote`, the socket stands for the daemon of another machine.
///
/// # Errors
/// [`Fail`] with one line for the user.
pub async fn run(command: Command, socket: &Path, is_remote: bool) -> Result<u8, Fail> {
    let connect = if is_remote { Client::remote } else { Client::new };
    run_with(connect(socket.to_owned()), command).await
}

/// Runs a command at the port for users with the address `https://HOST:PORT`, and returns its exit code.
///
/// # Errors
/// [`Fail`] with one line for the user.
pub async fn run_at_port(command: Command, address: &str) -> Result<u8, Fail> {
    run_with(Client::at_port(contexts::port_route(address)?), command).await
}

/// The box keeps the code of the commands in this crate: an `async fn` is compiled again in each crate that awaits it.
fn run_with(client: Client, command: Command) -> LocalBoxFuture<'static, Result<u8, Fail>> {
    progress::note_start();
    Box::pin(async move { command::run(&client, *command.0).await })
}

/// Prints rows as a table, or in another `format`. Each column is a pair of its heading and its field in the rows.
///
/// # Errors
/// [`Fail`] if the format is invalid.
pub fn print_list(
    rows: &[serde_json::Value],
    columns: &[(&str, &str)],
    format: Option<String>,
) -> Result<(), Fail> {
    let args = render::ListArgs {
        format,
        ..render::ListArgs::default()
    };
    render::list(rows, columns, &args)
}

/// Prints the error of a command and returns the exit code for it.
pub fn fail(error: &Fail) -> ExitCode {
    render::fail(error)
}
