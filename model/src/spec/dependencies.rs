//! Dependencies of a service on other services.

use super::{RestartCondition, ServiceSpec};

/// Maximum number of dependencies of one service. A gateway may depend on all services of the largest stack.
pub const DEPENDENCIES_MAX: usize = 500;

/// A condition on another service. It must be satisfied before the first task of a service runs.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Hash, Default, model_derive::Spec)]
pub struct Dependency {
    /// Full name of the other service.
    #[spec(visible, diff = in_path)]
    pub service: String,
    /// The condition that the other service must satisfy.
    #[spec(visible, name = "")]
    pub condition: DependencyCondition,
    /// Whether the dependency is ignored as long as the other service does not exist.
    #[spec(visible)]
    pub optional: bool,
    /// Whether the tasks of the service are replaced after those of the other service were replaced.
    #[spec(visible)]
    pub restart: bool,
}

/// The state that a service must reach before the services that depend on it can start.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Default, model_derive::Spec)]
pub enum DependencyCondition {
    /// At least one task of the service runs. For a job, or a service whose tasks end, a completed task counts, too.
    #[default]
    Started,
    /// All wanted tasks of the service run, are healthy and ready.
    Healthy,
    /// The newest run of the job completed. For a service whose tasks end: the task of each slot ended with success.
    Completed,
}

impl DependencyCondition {
    /// Name of the condition in Compose files.
    pub const fn as_str(self) -> &'static str {
        match self {
            Self::Started => "service_started",
            Self::Healthy => "service_healthy",
            Self::Completed => "service_completed_successfully",
        }
    }

    /// Parses the name of a condition in Compose files, or its short form: `started`, `healthy` or `completed`.
    pub fn parse(text: &str) -> Option<Self> {
        match text {
            "service_started" | "started" => Some(Self::Started),
            "service_healthy" | "healthy" => Some(Self::Healthy),
            "service_completed_successfully" | "completed" => Some(Self::Completed),
            _ => None,
        }
    }
    /// Returns why a service with the spec `of` can never satisfy the condition; `None` if it can.
    pub fn never(self, of: &ServiceSpec) -> Option<&'static str> {
        let ends = of.mode.is_job() || of.task.restart.condition != RestartCondition::Any;
        match self {
            Self::Completed if !ends => Some(
                "is always restarted when it ends, so it never completes: make it a replicated-job, or give it the restart condition \
                 none or on-failure",
            ),
            Self::Healthy if of.mode.is_job() => Some(
                "is a job, and jobs complete instead of being healthy: use service_completed_successfully",
            ),
            Self::Started | Self::Healthy | Self::Completed => None,
        }
    }
}
