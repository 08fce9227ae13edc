//! Autoscaling: the number of replicas follows the load of the tasks.

use std::time::Duration;

/// The rule by which the cluster chooses the number of replicas of a service.
#[derive(Debug, Clone, PartialEq, Eq, Default, model_derive::Spec)]
pub struct Autoscale {
    /// Minimum number of replicas. With 0, an idle service falls asleep.
    #[spec(visible)]
    pub min: u32,
    /// Maximum number of replicas.
    #[spec(visible)]
    pub max: u32,
    /// Wanted average CPU use of the tasks, in per cent; absent: CPU use does not count. 100 per cent is the CPU
    /// reservation of a task, otherwise its CPU limit, otherwise one CPU.
    #[spec(visible, wire = cpu_percent)]
    pub cpu: Option<u32>,
    /// Wanted average memory use of the tasks, in per cent; absent: memory use does not count. 100 per cent is the
    /// memory reservation of a task, otherwise its memory limit.
    #[spec(visible, wire = memory_percent)]
    pub memory: Option<u32>,
    /// Wanted number of requests in flight for each task; absent: requests do not count.
    #[spec(visible)]
    pub requests: Option<u32>,
    /// Time without a request after which a service whose minimum is 0 falls asleep; absent: the default.
    #[spec(visible, wire = idle_after_ns)]
    pub idle_after: Option<Duration>,
    /// Time for which a lower number of replicas must have been enough before replicas are removed.
    #[spec(visible, wire = scale_down_after_ns)]
    pub scale_down_after: Duration,
}

/// Default of [`Autoscale::scale_down_after`], as in Kubernetes.
pub const SCALE_DOWN_AFTER: Duration = Duration::from_secs(300);

/// Default of [`Autoscale::idle_after`].
pub const IDLE_AFTER: Duration = Duration::from_secs(900);
