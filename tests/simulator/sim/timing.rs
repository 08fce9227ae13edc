//! How slowly a simulated program starts and stops. It reads this from its variables.

use std::time::Duration;

use model::spec::TaskSpec;

/// The times of one program. Without variables, it has a health check, and chance decides.
#[derive(Debug, Clone, Copy, Default)]
pub struct Timing {
    /// `HEALTHY_AFTER`: the least time until the health check passes.
    pub healthy_after: Duration,
    /// `LISTENS_AFTER`: the time until a program without a check listens on port 80.
    pub listens_after: Option<Duration>,
    /// `WORKS_FOR`: the least time until a program ends by itself.
    pub works_for: Duration,
    /// `ENDS_AFTER`: the least time from the stop signal to the end.
    pub ends_after: Duration,
}

impl Timing {
    /// Reads the variables of a task, whose values are seconds.
    pub fn of(spec: &TaskSpec) -> Self {
        let time = |prefix: &str| {
            let mut variables = spec.containers().flat_map(|own| &own.env);
            let seconds = variables.find_map(|text| text.strip_prefix(prefix)?.parse().ok());
            seconds.map(Duration::from_secs)
        };
        Self {
            healthy_after: time("HEALTHY_AFTER=").unwrap_or_default(),
            listens_after: time("LISTENS_AFTER="),
            works_for: time("WORKS_FOR=").unwrap_or_default(),
            ends_after: time("ENDS_AFTER=").unwrap_or_default(),
        }
    }
}
