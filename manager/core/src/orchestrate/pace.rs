//! The pace of a rollout: how many further slots may change, and when.

use std::collections::BTreeMap;

use model::Timestamp;
use model::object::SlotKey;
use model::spec::UpdateConfig;

/// The progress of one slot in a rollout.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum SlotProgress {
    /// The slot has only a task of the old spec, or a resumed rollout must try it again.
    Old,
    /// The slot has a new task that does not run yet, or is not ready.
    Changing,
    /// The new task of the slot runs. The rollout watches it until this time, and until its node has answered.
    Watched(Timestamp),
    /// The new task of the slot has run long enough to count as good, since this time. Zero: the slot belongs to no group.
    Done(Timestamp),
    /// The slot has no live task.
    Empty,
    /// The slot has no live task, but is about to get one of the old spec again, because the manager itself stopped the
    /// last one.
    Vacant,
    /// The rollout has given up on this slot: its deadline has passed, and its new tasks failed. Other slots continue.
    GivenUp,
    /// No node is suitable for the new task of this slot, and none was suitable for the old one.
    NoPlace,
}

/// The next slots that a rollout may begin to change.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct Pace {
    /// Maximum number of these slots.
    pub(super) slots: usize,
    /// The end of the delay after the last group.
    pub(super) not_before: Timestamp,
}

/// Applies the settings `parallelism`, `delay` and `monitor`. `has_failures` tells whether a slot of this rollout failed.
///
/// A watched slot counts as changing, so it makes the next one wait. If the service does not set `monitor`, this ends when
/// one whole group has passed its watch without a failure in the rollout. A slot then counts only until its task is ready.
pub(super) fn pace(
    progress: &BTreeMap<SlotKey, SlotProgress>,
    config: &UpdateConfig,
    has_failures: bool,
) -> Pace {
    let group = match config.parallelism {
        0 => usize::MAX,
        some => some as usize,
    };
    let (mut changing, mut watched, mut good) = (0, Vec::new(), Vec::new());
    for slot in progress.values() {
        match slot {
            SlotProgress::Changing => changing += 1,
            SlotProgress::Watched(until) => watched.push(*until),
            SlotProgress::Done(since) if since.0 > 0 => good.push(*since),
            SlotProgress::Done(_)
            | SlotProgress::Old
            | SlotProgress::Empty
            | SlotProgress::Vacant
            | SlotProgress::GivenUp
            | SlotProgress::NoPlace => {}
        }
    }
    good.sort_unstable();
    let first_group_passed = (good.get(group - 1)).filter(|_| config.monitor.is_none() && !has_failures);
    let (busy, last_end) = match first_group_passed {
        Some(passed) => {
            let watch = u64::try_from(config.monitor_or_default().as_millis()).unwrap_or(u64::MAX);
            let ready = (good.iter().chain(&watched)).map(|until| Timestamp(until.0.saturating_sub(watch)));
            (changing, Some(ready.fold(*passed, Timestamp::max)))
        }
        None => (changing + watched.len(), good.last().copied()),
    };
    Pace {
        slots: group.saturating_sub(busy),
        not_before: last_end.map_or(Timestamp(0), |end| end + config.delay),
    }
}
