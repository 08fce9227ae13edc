//! In which order and in what numbers the slots of a service start and change.

use super::{UpdateConfig, UpdateOrder};

/// The rules for the slots of a service. They hold for updates and for rollbacks.
#[derive(Debug, Clone, PartialEq, Eq, Default, model_derive::Spec)]
pub struct SlotRules {
    /// The changes that follow the numbers of the slots.
    #[spec(visible)]
    pub ordered: SlotOrder,
    /// Whether new tasks may crash until the progress deadline, for example because their database starts later.
    #[spec(visible)]
    pub patient: bool,
    /// Additional tasks during a rollout, such as `2` or `25%`; empty: 0.
    #[spec(visible)]
    pub max_surge: String,
    /// Slots without a ready task during a rollout or a move, such as `2` or `25%`; empty: 0.
    #[spec(visible)]
    pub max_unavailable: String,
    /// Time in which all slots of a run of a job must complete; zero: no limit.
    #[spec(visible, wire = run_timeout_ns)]
    pub run_timeout: std::time::Duration,
}

/// The changes that follow the numbers of the slots.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, model_derive::Spec)]
pub enum SlotOrder {
    /// No change does.
    #[default]
    None,
    /// A rollout begins at the highest slot, and a task ends before its successor starts.
    Updates,
    /// Besides that, a new slot starts when all lower ones are ready, and slots close one by one from the highest.
    All,
}

impl SlotRules {
    /// Whether any change follows the numbers of the slots.
    pub fn is_ordered(&self) -> bool {
        self.ordered != SlotOrder::None
    }

    /// Number of additional tasks for so many slots, rounded up.
    pub fn surge(&self, slots: u64) -> u64 {
        Self::hundredths(&self.max_surge, slots).map_or(0, |n| n.div_ceil(100))
    }

    /// Number of these slots that may lack a ready task, rounded down.
    pub fn unavailable(&self, slots: u64) -> u64 {
        Self::hundredths(&self.max_unavailable, slots).map_or(0, |n| n / 100)
    }

    /// Number of these slots that may be missing after a stop that the cluster chooses, at least 1.
    pub fn missing_max(&self, config: &UpdateConfig, slots: u64) -> u64 {
        match config.parallelism {
            _ if !self.max_unavailable.is_empty() => self.unavailable(slots).max(1),
            0 => u64::MAX,
            some => some.into(),
        }
    }

    /// The settings of a rollout of so many slots, with the order and the parallelism that these rules give.
    pub fn applied_to(&self, config: &UpdateConfig, slots: u64) -> UpdateConfig {
        let mut config = config.clone();
        let group = |size: u64| u32::try_from(size.max(1)).unwrap_or(u32::MAX);
        if self.surge(1) > 0 {
            (config.order, config.parallelism) = (UpdateOrder::StartFirst, group(self.surge(slots)));
        } else if Self::hundredths(&self.max_unavailable, 1) > Some(0) {
            (config.order, config.parallelism) = (UpdateOrder::StopFirst, group(self.unavailable(slots)));
        }
        config
    }

    /// An amount in hundredths of a slot; `None` if the text is no amount.
    pub(crate) fn hundredths(amount: &str, slots: u64) -> Option<u64> {
        let (number, unit) = match amount.strip_suffix('%') {
            Some(percent) => (percent, slots),
            None if amount.is_empty() => return Some(0),
            None => (amount, 100),
        };
        Some(u64::from(number.parse::<u32>().ok()?).saturating_mul(unit))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn amounts_give_the_order_and_the_parallelism() {
        use UpdateOrder::{StartFirst, StopFirst};
        for (surge, unavailable, slots, want) in [
            ("", "", 50, (StopFirst, 1)),
            ("25%", "25%", 50, (StartFirst, 13)),
            ("25%", "25%", 0, (StartFirst, 1)),
            ("0", "25%", 50, (StopFirst, 12)),
            ("0%", "25%", 2, (StopFirst, 1)),
            ("", "100%", 7, (StopFirst, 7)),
            ("3", "", 50, (StartFirst, 3)),
        ] {
            let rules = SlotRules {
                max_surge: surge.into(),
                max_unavailable: unavailable.into(),
                ..SlotRules::default()
            };
            let got = rules.applied_to(&UpdateConfig::default(), slots);
            assert_eq!((got.order, got.parallelism), want, "{rules:?} of {slots}");
        }
    }
}
