//! Options for the health check of a container.

use std::time::Duration;

use model::spec::Healthcheck;
use model::units::parse_duration;

// Options for the health check of a container.
#[derive(clap::Args, Default)]
pub(super) struct HealthFlags {
    /// Check health by running this shell command in the container: exit code 0 means healthy [default: the check of the image]
    #[arg(long, value_name = "COMMAND")]
    health_cmd: Option<String>,
    /// Set the time between health checks [default: 30s]
    #[arg(long, value_name = "DURATION", value_parser = parse_duration)]
    health_interval: Option<Duration>,
    /// Limit the time of one health check [default: 30s]
    #[arg(long, value_name = "DURATION", value_parser = parse_duration)]
    health_timeout: Option<Duration>,
    /// Set the number of consecutive failures after which the container is unhealthy [default: 3]
    #[arg(long, value_name = "NUMBER")]
    health_retries: Option<u32>,
    /// Ignore failed health checks for this time after the start of the container [default: 0]
    #[arg(long, value_name = "DURATION", value_parser = parse_duration)]
    health_start_period: Option<Duration>,
    /// Set the time between health checks during the start period [default: 5s]
    #[arg(long, value_name = "DURATION", value_parser = parse_duration)]
    health_start_interval: Option<Duration>,
    /// Disable the health check of the image
    #[arg(
        long,
        conflicts_with_all = ["health_cmd", "health_interval", "health_timeout", "health_retries", "health_start_period", "health_start_interval"]
    )]
    no_healthcheck: bool,
}

impl HealthFlags {
    /// Sets the check, unless no option was given. A value that the options leave out is that of the image.
    pub(super) fn apply(&self, check: &mut Option<Healthcheck>) {
        let test = match &self.health_cmd {
            Some(command) => vec!["CMD-SHELL".into(), command.clone()],
            None if self.no_healthcheck => vec!["NONE".into()],
            None => Vec::new(),
        };
        let given = Healthcheck {
            test,
            net: None,
            interval: self.health_interval.unwrap_or_default(),
            timeout: self.health_timeout.unwrap_or_default(),
            retries: self.health_retries.unwrap_or_default(),
            start_period: self.health_start_period.unwrap_or_default(),
            start_interval: self.health_start_interval.unwrap_or_default(),
            ..Healthcheck::default()
        };
        *check = (given != Healthcheck::default()).then_some(given);
    }
}
