//! The options of commands that wait for the result of their change.

use std::time::Duration;

use model::units::parse_duration;

// Options for waiting until services have converged.
#[derive(clap::Args, Clone, Default)]
pub(crate) struct Wait {
    /// Exit immediately, without waiting until the service converges
    #[arg(long, short)]
    pub(crate) detach: bool,
    /// Do not show progress
    #[arg(long, short)]
    pub(crate) quiet: bool,
    /// Stop waiting after this time, such as 5m, and exit with code 4; the service goes on in the background [default: no limit]
    #[arg(long, value_name = "DURATION", value_parser = parse_duration)]
    pub(crate) timeout: Option<Duration>,
}

impl Wait {
    /// A wait without lines of progress, for at most `timeout`.
    pub(crate) fn quiet(timeout: Option<Duration>) -> Self {
        Self {
            detach: false,
            quiet: true,
            timeout,
        }
    }
}
