//! The options that `up` has from Compose, beside those of `stack deploy`.

use std::time::Duration;

use client::stack::{ServiceSelection, Start};
use model::units::parse_duration;

use crate::client::Fail;

// Options that choose the services of `up`, and what happens to them.
#[derive(clap::Args, Default)]
pub(crate) struct UpFlags {
    /// Deploy only these services and their dependencies, by their keys in the files [default: all]
    #[arg(value_name = "SERVICE")]
    pub(super) services: Vec<String>,
    /// Stay and show the logs until the services have stopped; SIGTERM and Ctrl-C stop them
    #[arg(long, conflicts_with_all = ["detach", "no_start", "exit_code_from"])]
    pub(super) foreground: bool,
    /// Leave the dependencies of the named services alone
    #[arg(long)]
    no_deps: bool,
    /// Replace the tasks of the dependencies of the named services, also if they are unchanged
    #[arg(long, conflicts_with = "no_recreate")]
    always_recreate_deps: bool,
    /// Keep the specs of existing services, and only start them
    #[arg(long, conflicts_with = "force_recreate")]
    no_recreate: bool,
    /// Leave new and changed services stopped
    #[arg(long)]
    pub(crate) no_start: bool,
    /// Give the named services, or all, new containers with new anonymous volumes, also for the volumes of their images; the old ones stay
    #[arg(long, short = 'V', conflicts_with = "no_recreate")]
    renew_anon_volumes: bool,
    /// Set the number of replicas of a service, in place of that in the files (repeatable)
    #[arg(long, value_name = "SERVICE=NUMBER", value_parser = parse_scale)]
    scale: Vec<(String, u32)>,
    /// Kill replaced containers after this number of seconds, as -t does. With a unit, such as 5m, it means --wait-timeout
    #[arg(long = "timeout", value_name = "SECONDS", value_parser = parse_timeout)]
    time_limit: Option<UpTimeout>,
    /// Has no effect: the command asks no questions, and its output has no colours
    #[arg(long, short = 'y', hide = true, alias = "no-color", action = clap::ArgAction::Count)]
    yes: u8,
    /// Show no progress of builds and pulls
    #[arg(long, hide = true, alias = "quiet-build", action = clap::ArgAction::Count)]
    pub(super) quiet_pull: u8,
    #[command(flatten)]
    pub(super) logs: UpLogFlags,
    /// Has no effect: the command shows no menu
    #[arg(long, hide = true)]
    menu: bool,
    /// Refused: `compose logs` chooses logs
    #[arg(long, hide = true)]
    attach_dependencies: bool,
    /// Refused without --exit-code-from
    #[arg(long, hide = true, alias = "abort-on-container-failure")]
    pub(crate) abort_on_container_exit: bool,
    /// Run this service once, show its output, stop the others, and end with its exit code (only `compose up`)
    #[arg(long, value_name = "SERVICE", conflicts_with_all = ["no_recreate", "no_start", "detach", "check_index"])]
    pub(crate) exit_code_from: Option<String>,
    /// Refused: the command ends when the services run
    #[arg(long, short, hide = true)]
    watch: bool,
    /// Kill replaced containers after this number of seconds [default: stop_grace_period]
    #[arg(long, short = 't', value_name = "SECONDS")]
    stop_timeout: Option<u64>,
}

// Options for the logs of `up --foreground`.
#[derive(clap::Args, Default)]
pub(super) struct UpLogFlags {
    /// Show only the logs of this service (repeatable)
    #[arg(long, hide = true, value_name = "SERVICE")]
    pub(super) attach: Vec<String>,
    /// Leave out the logs of this service (repeatable)
    #[arg(long, hide = true, value_name = "SERVICE")]
    pub(super) no_attach: Vec<String>,
    /// Show lines without the name of their container
    #[arg(long, hide = true)]
    pub(super) no_log_prefix: bool,
    /// Show the time of each line
    #[arg(long, hide = true)]
    pub(super) timestamps: bool,
}

/// The value of `up --timeout`. Compose takes only a number there, and rswarm's other commands only a duration.
#[derive(Clone, Copy)]
enum UpTimeout {
    Stop(u64),
    Wait(Duration),
}

fn parse_timeout(text: &str) -> Result<UpTimeout, String> {
    (text.parse().map(UpTimeout::Stop)).or_else(|_| parse_seconds(text).map(UpTimeout::Wait))
}

/// Parses a number of seconds, or a duration with its unit.
pub(super) fn parse_seconds(text: &str) -> Result<Duration, String> {
    let parsed = text
        .parse()
        .map(Duration::from_secs)
        .or_else(|_| parse_duration(text));
    parsed.map_err(|_| "write a number of seconds, or a duration such as 5m".to_owned())
}

pub(super) fn parse_scale(text: &str) -> Result<(String, u32), String> {
    let parsed = text
        .split_once('=')
        .and_then(|(key, number)| Some((key.to_owned(), number.parse().ok()?)));
    parsed.ok_or_else(|| "write SERVICE=NUMBER, such as web=3".to_owned())
}

impl UpFlags {
    /// The options that deploy only these services, with these numbers of replicas.
    pub(super) fn scaling(scale: Vec<(String, u32)>, no_deps: bool) -> Self {
        Self {
            services: scale.iter().map(|(key, _)| key.clone()).collect(),
            no_deps,
            scale,
            ..Self::default()
        }
    }

    /// The time after which replaced containers are killed.
    pub(super) fn stop_limit(&self) -> Option<Duration> {
        let seconds = match self.time_limit {
            Some(UpTimeout::Stop(seconds)) => Some(seconds),
            Some(UpTimeout::Wait(_)) | None => None,
        };
        self.stop_timeout.or(seconds).map(Duration::from_secs)
    }

    /// The limit for the wait that `--timeout` sets.
    pub(super) fn wait_limit(&self) -> Option<Duration> {
        match self.time_limit? {
            UpTimeout::Wait(limit) => Some(limit),
            UpTimeout::Stop(_) => None,
        }
    }

    /// Returns the chosen services and what the deploy starts. Refuses the options that cannot have their effect.
    pub(crate) fn choices(self) -> Result<(ServiceSelection, Start), Fail> {
        let refused = [
            (
                self.abort_on_container_exit || self.exit_code_from.is_some(),
                "this command does not wait for the end of a service: `rswarm compose up --exit-code-from SERVICE` does",
            ),
            (
                self.attach_dependencies,
                "--attach-dependencies is not supported: name each service with --attach, or run `rswarm compose logs -f`",
            ),
            (
                !self.logs.attach.is_empty(),
                "up shows logs only with --foreground: add it, and name each service with --attach, or run `rswarm compose logs -f` after it",
            ),
            (
                self.foreground,
                "this command starts nothing: --foreground is for `up`",
            ),
            (self.watch, "up does not watch files: run it again after an edit"),
        ];
        if let Some((_, text)) = refused.into_iter().find(|(is_given, _)| *is_given) {
            return Err(Fail::new(text));
        }
        let selection = ServiceSelection {
            keys: self.services,
            no_deps: self.no_deps,
            job: None,
            no_recreate: self.no_recreate,
            recreates_deps: self.always_recreate_deps,
            renews_volumes: self.renew_anon_volumes,
            scale: self.scale,
        };
        Ok((selection, if self.no_start { Start::Nothing } else { Start::All }))
    }
}
