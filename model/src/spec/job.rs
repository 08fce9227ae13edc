//! Jobs: services whose tasks end. They run once or by a schedule.

use std::time::Duration;

/// Label of a job. With the value `true` its schedule begins no run, as with `suspend` of a CronJob. Its active runs go on.
pub const SUSPENDED_LABEL: &str = "rswarm.suspended";

/// The schedule of a job, and the rules for its runs.
#[derive(Debug, Clone, PartialEq, Eq, Default, model_derive::Spec)]
pub struct Schedule {
    /// The times at which runs begin: five fields of cron(8), or six with seconds before them, or a nickname such as
    /// `@daily`.
    #[spec(visible)]
    pub cron: String,
    /// Time zone of the schedule, by its name in the IANA database; empty: UTC.
    #[spec(visible)]
    pub timezone: String,
    /// What happens when a run is due while another run of the job is active.
    #[spec(visible)]
    pub concurrency: Concurrency,
    /// Number of ended runs that are stored, 1 to [`HISTORY_MAX`].
    #[spec(visible)]
    pub history: u32,
    /// A run that could not begin for this time is skipped; zero: a run begins however late it is.
    #[spec(visible, wire = starting_deadline_ns)]
    pub starting_deadline: Duration,
}

/// Default number of ended runs that are stored for a job.
pub const HISTORY_DEFAULT: u32 = 10;
/// Maximum number of ended runs that are stored for a job. All of them are part of one object.
pub const HISTORY_MAX: u32 = 100;
/// Maximum number of active runs of one job.
pub const RUNS_ACTIVE_MAX: usize = 10;

/// What happens when a run of a job is due while another run is active.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, model_derive::Spec)]
pub enum Concurrency {
    /// The new run is skipped.
    #[default]
    Forbid,
    /// The new run starts beside the active runs, up to [`RUNS_ACTIVE_MAX`].
    Allow,
    /// The active run is ended, and the new run starts.
    Replace,
}

impl Concurrency {
    /// Name of the rule in flags and files.
    pub const fn as_str(self) -> &'static str {
        match self {
            Self::Forbid => "forbid",
            Self::Allow => "allow",
            Self::Replace => "replace",
        }
    }

    /// Parses the name of a rule in flags and files.
    pub fn named(name: &str) -> Option<Self> {
        [Self::Forbid, Self::Allow, Self::Replace]
            .into_iter()
            .find(|c| c.as_str() == name)
    }
}
