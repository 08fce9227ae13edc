//! Options for the main process of a container: command, environment, user and signals.

use std::time::Duration;

use super::Draft;
use crate::caller::Caller;
use crate::client::Fail;

// Options for the main process of a container.
#[derive(clap::Args, Default)]
pub(super) struct ProcessFlags {
    /// Replace the entrypoint of the image; quote words that contain spaces. An empty text removes it
    #[arg(long, value_name = "COMMAND")]
    entrypoint: Option<String>,
    /// Set an environment variable; without =VALUE, it is copied from your environment (repeatable)
    #[arg(long, short, value_name = "NAME[=VALUE]")]
    env: Vec<String>,
    /// Read environment variables from a file with one NAME=VALUE on each line (repeatable)
    #[arg(long, value_name = "FILE")]
    env_file: Vec<String>,
    /// Set the working directory inside the container [default: that of the image]
    #[arg(
        long,
        short,
        default_value = "",
        hide_default_value = true,
        value_name = "PATH"
    )]
    workdir: String,
    /// Run the container's process as this user and optional group, by name or ID [default: those of the image]
    #[arg(
        long,
        short,
        default_value = "",
        hide_default_value = true,
        value_name = "USER[:GROUP]"
    )]
    user: String,
    /// Add a supplementary group to the container's process, by name or ID (repeatable)
    #[arg(long, value_name = "GROUP")]
    group_add: Vec<String>,
    /// Run a small init process in the container, which forwards signals and reaps processes
    #[arg(long)]
    init: bool,
    /// Stop the container with this signal, such as SIGINT [default: that of the image, or else SIGTERM]
    #[arg(long, default_value = "", hide_default_value = true, value_name = "SIGNAL")]
    stop_signal: String,
    /// Wait this number of seconds between the stop signal and the kill of the container; -1: no limit [default: 10]
    #[arg(long, value_name = "SECONDS", allow_negative_numbers = true)]
    stop_timeout: Option<i64>,
    /// Set the hostname of the container [default: first 12 characters of the container ID]
    #[arg(
        long,
        short = 'h',
        default_value = "",
        hide_default_value = true,
        value_name = "HOSTNAME"
    )]
    hostname: String,
    /// Add a label to the container (repeatable)
    #[arg(long, short, value_name = "KEY=VALUE")]
    label: Vec<String>,
    /// Read labels from a file with one KEY=VALUE on each line (repeatable)
    #[arg(long, value_name = "FILE")]
    label_file: Vec<String>,
}

impl ProcessFlags {
    /// Applies the options. `args` are the words after the name of the image.
    pub(super) fn apply(&self, args: &[String], draft: &mut Draft, caller: &Caller<'_>) -> Result<(), Fail> {
        let c = &mut draft.task.container;
        (c.command, c.args) = command(self.entrypoint.as_deref(), args)?;
        c.env = caller.env(&self.env_file, &self.env)?;
        c.labels = caller.labels(&self.label_file, &self.label)?;
        c.dir.clone_from(&self.workdir);
        c.user.clone_from(&self.user);
        c.groups.clone_from(&self.group_add);
        c.init = self.init.then_some(true);
        if !self.stop_signal.is_empty() && model::signal::parse(&self.stop_signal).is_none() {
            return Err(Fail::new(format!(
                "--stop-signal {}: there is no such signal: write a name such as SIGINT",
                self.stop_signal
            )));
        }
        c.stop_signal.clone_from(&self.stop_signal);
        c.stop_grace = self.stop_timeout.map(|seconds| match u64::try_from(seconds) {
            Ok(seconds) => Duration::from_secs(seconds),
            // The longest time that a message can have: 584 years.
            Err(_) => Duration::from_nanos(u64::MAX),
        });
        c.hostname.clone_from(&self.hostname);
        Ok(())
    }
}

/// Returns the command that replaces the entrypoint of the image, and its arguments.
fn command(entrypoint: Option<&str>, args: &[String]) -> Result<(Vec<String>, Vec<String>), Fail> {
    let Some(text) = entrypoint else {
        return Ok((Vec::new(), args.to_vec()));
    };
    let words =
        shlex::split(text).ok_or_else(|| Fail::new(format!("--entrypoint {text}: a quote is not closed")))?;
    if !words.is_empty() {
        return Ok((words, args.to_vec()));
    }
    if args.is_empty() {
        return Err(Fail::new(
            "an empty --entrypoint leaves no command to run: write one after the name of the image",
        ));
    }
    // Without an entrypoint, the arguments are the whole command.
    Ok((args.to_vec(), Vec::new()))
}
