//! The options that `up` has from Compose, beside those of `stack deploy`.

use client::stack::{ServiceSelection, Start};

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
    /// Stop waiting after this number of seconds, as --timeout does; 0: no limit
    #[arg(long, value_name = "SECONDS", conflicts_with = "timeout")]
    pub(crate) wait_timeout: Option<u64>,
    /// Has no effect: the command asks no questions, and its output has one form
    #[arg(long, short = 'y', hide = true, action = clap::ArgAction::Count)]
    #[arg(aliases = ["no-color", "no-log-prefix", "timestamps", "quiet-pull", "quiet-build"])]
    yes: u8,
    /// Has no effect: the command shows no menu
    #[arg(long, hide = true)]
    menu: bool,
    /// Has no effect: `compose logs` chooses logs (repeatable)
    #[arg(long, hide = true, value_name = "SERVICE")]
    no_attach: Vec<String>,
    /// Refused: `compose logs` chooses logs (repeatable)
    #[arg(long, hide = true, value_name = "SERVICE")]
    attach: Vec<String>,
    /// Refused: `compose logs` chooses logs
    #[arg(long, hide = true)]
    attach_dependencies: bool,
    /// Refused without --exit-code-from
    #[arg(long, hide = true, alias = "abort-on-container-failure")]
    pub(crate) abort_on_container_exit: bool,
    /// Run this service once, show its output, stop the others, and end with its exit code (only `compose up`)
    #[arg(long, value_name = "SERVICE", conflicts_with_all = ["no_recreate", "no_start", "detach", "check_index", "timeout"])]
    pub(crate) exit_code_from: Option<String>,
    /// Refused: the command ends when the services run
    #[arg(long, short, hide = true)]
    watch: bool,
    /// Kill replaced containers after this number of seconds [default: stop_grace_period]
    #[arg(long, short = 't', value_name = "SECONDS")]
    pub(crate) stop_timeout: Option<u64>,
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

    /// Returns the chosen services and what the deploy starts. Refuses the options that cannot have their effect.
    pub(crate) fn choices(self) -> Result<(ServiceSelection, Start), Fail> {
        let refused = [
            (
                self.abort_on_container_exit || self.exit_code_from.is_some(),
                "this command does not wait for the end of a service: `rswarm compose up --exit-code-from SERVICE` does",
            ),
            (
                self.attach_dependencies || !self.attach.is_empty(),
                "up attaches to no single service: add --foreground for all logs, or run `rswarm compose logs -f` after it",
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
