//! The part of a deploy that the leader has admitted, and has yet to apply.

use crate::Timestamp;
use crate::spec::StackSpec;

/// How much of its request a deploy has applied.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub enum DeployStage {
    /// No step is stored for it.
    #[default]
    Applied,
    /// It waits for the end of an earlier deploy's hook.
    Queued,
    /// Its hooks run beside the old workloads.
    Hooks,
    /// It has ended before it changed the workloads.
    Dropped,
}

impl DeployStage {
    /// Whether the leader has a step to take.
    pub const fn has_steps(self) -> bool {
        matches!(self, Self::Queued | Self::Hooks)
    }
}

/// The remaining steps of the last revision of a stack. They contain secrets, so they never leave the managers.
#[derive(Clone, PartialEq, Eq, Default)]
pub struct DeploySteps {
    /// The whole request, with pinned images.
    pub request: StackSpec,
    /// Whether the last step removes all that the request lacks.
    pub prune: bool,
    /// The names of the hooks that earlier steps have deployed.
    pub begun: Vec<String>,
    /// Time of the last step.
    pub since: Timestamp,
    /// The last of the cluster's later lives at that time. A restored cluster takes no step of its backup.
    pub life: String,
}

impl std::fmt::Debug for DeploySteps {
    fn fmt(&self, out: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(out, "(the steps after {:?})", self.begun)
    }
}
