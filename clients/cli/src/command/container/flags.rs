//! The options of `create` and `run` that describe a container, and the configuration that results from them.

mod health;
mod limits;
mod mounts;
mod network;
mod process;
mod unsupported;

use model::spec::{LogDriver, TaskSpec};
use proto::host::restart_policy::When;
use proto::host::{ContainerConfig, RestartPolicy};

pub(crate) use self::limits::ResourceFlags;
pub(super) use self::limits::total_swap;
pub(crate) use self::mounts::volume;
pub(super) use self::network::is_default;
use crate::caller::Caller;
use crate::client::Fail;
use crate::command::container_options::OptionFlags;
use crate::command::image_words::ImageWords;
use crate::command::network::pairs;

/// A stream of the main process.
#[derive(clap::ValueEnum, Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum StandardStream {
    Stdin,
    Stdout,
    Stderr,
}

impl StandardStream {
    const fn as_str(self) -> &'static str {
        match self {
            Self::Stdin => "stdin",
            Self::Stdout => "stdout",
            Self::Stderr => "stderr",
        }
    }
}

// The options that describe a container.
#[derive(clap::Args, Default)]
pub(super) struct ContainerFlags {
    /// Set the name of the container [default: chosen by the host]
    #[arg(long, default_value = "", hide_default_value = true, value_name = "NAME")]
    name: String,
    /// Connect standard input to the container
    #[arg(long, short)]
    interactive: bool,
    /// Allocate a pseudo-TTY
    #[arg(long, short)]
    tty: bool,
    /// Connect only to this stream of the container: stdin, stdout or stderr (repeatable) [default: stdout and stderr, with --interactive
    /// also stdin]
    #[arg(
        long,
        short,
        ignore_case = true,
        value_name = "STREAM",
        hide_possible_values = true
    )]
    attach: Vec<StandardStream>,
    /// Remove the container and its anonymous volumes when it exits
    #[arg(long)]
    rm: bool,
    /// Restart the container when it exits: no, on-failure[:ATTEMPTS], always, or unless-stopped (like always, but not after the start of
    /// the host if you stopped it before) [default: no]
    #[arg(long, value_name = "POLICY", value_parser = restart)]
    restart: Option<RestartPolicy>,
    #[command(flatten)]
    process: process::ProcessFlags,
    #[command(flatten)]
    network: network::NetworkFlags,
    #[command(flatten)]
    mounts: mounts::MountFlags,
    #[command(flatten)]
    limits: limits::LimitFlags,
    #[command(flatten)]
    options: OptionFlags,
    #[command(flatten)]
    health: health::HealthFlags,
    /// Use this logging driver: json-file or local (the node keeps the log, see `rswarm logs`), none, or journald, syslog, gelf or fluentd
    /// (the node keeps the log, and also sends it) [default: json-file]
    #[arg(long, default_value = "", hide_default_value = true, value_name = "DRIVER")]
    log_driver: String,
    /// Set an option of the logging driver, such as max-size=BYTES of a log file [default: 16m], max-file=NUMBER of log files [default: 4]
    /// or syslog-address=ADDRESS (repeatable)
    #[arg(long, value_name = "OPTION=VALUE")]
    log_opt: Vec<String>,
    #[command(flatten)]
    unsupported: unsupported::UnsupportedFlags,
    #[command(flatten)]
    program: ImageWords,
}

/// The parts of a configuration while the options are applied.
#[derive(Default)]
struct Draft {
    task: TaskSpec,
    config: ContainerConfig,
}

impl ContainerFlags {
    /// Returns the configuration of the container. With `detached`, no client is attached at the start.
    ///
    /// # Errors
    /// [`Fail`] if a value is wrong, options contradict each other, or rswarm does not support an option.
    pub(super) fn config(&self, detached: bool, caller: &Caller<'_>) -> Result<ContainerConfig, Fail> {
        self.unsupported.refuse()?;
        let mut draft = Draft::default();
        self.program.image().clone_into(&mut draft.task.container.image);
        self.process.apply(self.program.args(), &mut draft, caller)?;
        self.network.apply(&mut draft)?;
        self.mounts.apply(&mut draft, caller)?;
        self.limits.apply(&mut draft)?;
        self.options.apply(&mut draft.task.container, caller)?;
        self.health.apply(&mut draft.task.container.healthcheck);
        draft.task.log = LogDriver {
            name: self.log_driver.clone(),
            options: pairs(&self.log_opt),
        };
        model::template::check_log_driver(&draft.task.log)?;
        draft.task.container.tty = self.tty;
        let attached = self.attached(detached)?;
        let stdin = attached.contains(&StandardStream::Stdin);
        draft.task.container.open_stdin = self.interactive || stdin;
        if self.rm && self.restart.is_some_and(|r| r.when() != When::No) {
            return Err(Fail::new(
                "--rm and --restart contradict each other: a container that is removed cannot restart",
            ));
        }
        Ok(ContainerConfig {
            name: self.name.clone(),
            restart: self.restart,
            auto_remove: self.rm,
            stdin_once: stdin,
            attached: attached.iter().map(|stream| stream.as_str().to_owned()).collect(),
            ..draft.config.with_spec(&draft.task)
        })
    }

    /// Returns the streams to which the client attaches.
    fn attached(&self, detached: bool) -> Result<Vec<StandardStream>, Fail> {
        if detached && !self.attach.is_empty() {
            return Err(Fail::new(
                "--attach and --detach contradict each other: leave out one of them",
            ));
        }
        if detached {
            return Ok(Vec::new());
        }
        if !self.attach.is_empty() {
            return Ok(self.attach.clone());
        }
        let stdin = self.interactive.then_some(StandardStream::Stdin);
        Ok(stdin
            .into_iter()
            .chain([StandardStream::Stdout, StandardStream::Stderr])
            .collect())
    }

    /// Returns a warning if the log driver does less than its name or options promise.
    pub(super) fn log_warning(&self) -> Option<String> {
        let log = LogDriver {
            name: self.log_driver.clone(),
            options: pairs(&self.log_opt),
        };
        log.warning()
    }
}

/// Parses `no`, `always`, `unless-stopped` or `on-failure[:ATTEMPTS]`.
pub(super) fn restart(text: &str) -> Result<RestartPolicy, String> {
    let (word, attempts) = text.split_once(':').map_or((text, None), |(w, n)| (w, Some(n)));
    let wrong = || {
        format!(
            "there is no restart policy \"{text}\": use no, on-failure[:ATTEMPTS], always or unless-stopped"
        )
    };
    let when = match word {
        "no" | "" => When::No,
        "always" => When::Always,
        "unless-stopped" => When::UnlessStopped,
        "on-failure" => When::OnFailure,
        _ => return Err(wrong()),
    };
    let max_retries = match attempts {
        None => 0,
        Some(number) if when == When::OnFailure => number.parse().map_err(|_| wrong())?,
        Some(_) => return Err(wrong()),
    };
    Ok(RestartPolicy {
        when: when.into(),
        max_retries,
    })
}

#[cfg(test)]
mod tests;
