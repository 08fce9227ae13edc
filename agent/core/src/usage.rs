//! CPU and memory use of tasks. The CPU use follows from the difference between two samples.

use std::collections::BTreeMap;

use model::object::NodeUse;
use model::throttling::Throttling;
use model::{Bytes, NanoCpus, TaskId, Timestamp};

/// Resources that a task has used, at one moment.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct UsageSample {
    /// CPU time since the start of the container, in nanoseconds.
    pub cpu_ns: u64,
    /// Memory in use at this moment, in bytes.
    pub memory: u64,
    /// CPU limit in nano-CPUs; 0: none.
    pub cpu_limit: u64,
    /// How long this limit has stopped the task.
    pub throttling: Throttling,
    /// Number of processes that the kernel has killed for memory.
    pub memory_kills: u64,
}

/// The CPU use in nano-CPUs and the memory use in bytes of each task. Tasks without an earlier sample in `before` are
/// left out. Times are of the clock since the host's start.
pub fn usage_since(
    before: &BTreeMap<TaskId, (Timestamp, UsageSample)>,
    counted: &BTreeMap<TaskId, UsageSample>,
    now: Timestamp,
) -> Vec<(TaskId, u64, u64)> {
    let of = |(task, counted): (&TaskId, &UsageSample)| {
        let (at, earlier) = before.get(task)?;
        let passed = now.since(*at).as_nanos();
        // A restarted container counts from zero, so it has no difference yet.
        let used = u128::from(counted.cpu_ns.checked_sub(earlier.cpu_ns)?);
        let share = (used * 1_000_000_000).checked_div(passed)?;
        Some((*task, u64::try_from(share).unwrap_or(u64::MAX), counted.memory))
    };
    counted.iter().filter_map(of).collect()
}

/// The CPU and memory use of all tasks together, in thousandths of the host's `cpus` and `memory`. `each` has the task,
/// its nano-CPUs and its bytes.
pub fn node_use(each: &[(TaskId, u64, u64)], cpus: NanoCpus, memory: Bytes) -> NodeUse {
    let share = |used: u64, all: u64| {
        let share = (u128::from(used) * 1_000).checked_div(all.into()).unwrap_or(0);
        u16::try_from(share).unwrap_or(u16::MAX)
    };
    let sum = |of: fn(&(TaskId, u64, u64)) -> u64| each.iter().map(of).fold(0, u64::saturating_add);
    NodeUse {
        cpu: share(sum(|t| t.1), cpus.0),
        memory: share(sum(|t| t.2), memory.0),
    }
    .within_bounds()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_use_of_a_node_is_a_share_of_its_hardware() {
        let (cpus, memory) = (NanoCpus(2_000_000_000), Bytes(1 << 30));
        let task = |cpu, memory| (TaskId(1), cpu, memory);
        for (each, cpu, memory_used) in [
            (vec![], 0, 0),
            (
                vec![task(500_000_000, 1 << 28), task(500_000_000, 1 << 28)],
                500,
                500,
            ),
            (vec![task(u64::MAX, 1), task(5, 0)], 1_000, 0),
        ] {
            let expected = NodeUse {
                cpu,
                memory: memory_used,
            };
            assert_eq!(node_use(&each, cpus, memory), expected, "{each:?}");
        }
        assert_eq!(node_use(&[task(1, 1)], NanoCpus(0), Bytes(0)), NodeUse::default());
    }

    #[test]
    fn cpu_use_is_the_difference_between_two_samples() {
        let counted = |cpu_ns| UsageSample {
            cpu_ns,
            memory: 7,
            ..UsageSample::default()
        };
        let (early, late) = (Timestamp(1_000), Timestamp(6_000));
        let before = [(TaskId(1), (early, counted(4))), (TaskId(2), (early, counted(9)))].into();
        let after = [
            (TaskId(1), counted(2_500_000_004)),
            (TaskId(2), counted(3)),
            (TaskId(3), counted(5)),
        ];
        let after = after.into();
        assert_eq!(
            usage_since(&before, &after, late),
            [(TaskId(1), 500_000_000, 7)],
            "half a CPU; the restarted task and the new one have no difference yet"
        );
        assert!(
            usage_since(&before, &after, early).is_empty(),
            "no time has passed"
        );
    }
}
