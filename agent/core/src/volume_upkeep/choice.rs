//! Picks one of the steps that the rules want: a step that failed waits, and work that fails too often ends.

use std::time::Duration;

use model::Timestamp;

use super::group::VolumeGroup;
use super::memory::failed;
use super::step::VolumeStep;

/// Attempts of a rename or the like, after which the work that waits for it fails.
pub(super) const REPAIR_ATTEMPTS: u32 = 8;
/// Attempts after which a work fails although the cause may pass. They take about four minutes.
pub(super) const TRANSIENT_ATTEMPTS_MAX: u32 = 30;
/// The first delay after a failure. It is short, because the tasks may be down.
const DELAY_FIRST: Duration = Duration::from_millis(100);
/// Longest delay of most steps.
const DELAY_MAX: Duration = Duration::from_secs(10);
/// The first delay of a round or a fetch of images. Each attempt pauses the tasks, or asks a registry.
const COSTLY_DELAY_FIRST: Duration = Duration::from_secs(2);
/// Longest delay of a fetch of images.
const FETCH_DELAY_MAX: Duration = Duration::from_secs(600);

/// The decision so far. The rules run in the order of their urgency, and the first step that may begin is the result.
#[derive(Debug)]
pub(super) struct Choice<'a> {
    pub(super) group: &'a VolumeGroup<'a>,
    pub(super) now: Timestamp,
    step: Option<VolumeStep>,
    wake: Option<Timestamp>,
    problem: Option<String>,
}

impl<'a> Choice<'a> {
    pub(super) fn new(group: &'a VolumeGroup<'a>, now: Timestamp) -> Self {
        Self {
            group,
            now,
            step: None,
            wake: None,
            problem: None,
        }
    }

    /// The step, and the most urgent reason why something does not go on.
    pub(super) fn end(self) -> (VolumeStep, String) {
        (
            self.step.unwrap_or(VolumeStep::Wait(self.wake)),
            self.problem.unwrap_or_default(),
        )
    }

    /// Whether a time has come. If not, a wait ends then.
    pub(super) fn is_due(&mut self, at: Timestamp) -> bool {
        if at > self.now {
            self.wake = Some(self.wake.map_or(at, |wake| wake.min(at)));
        }
        at <= self.now
    }

    pub(super) fn complain(&mut self, problem: String) {
        self.problem.get_or_insert(problem);
    }

    /// Wants a step, however often it fails.
    pub(super) fn want(&mut self, step: VolumeStep) {
        if let Some(setback) = self.group.memory.setback(&step) {
            let (first, longest) = if matches!(step, VolumeStep::Round { .. }) {
                (COSTLY_DELAY_FIRST, self.group.interval())
            } else if matches!(step, VolumeStep::FetchImages { number: 0, .. }) {
                (COSTLY_DELAY_FIRST, FETCH_DELAY_MAX)
            } else {
                (DELAY_FIRST, DELAY_MAX)
            };
            // A pull must fail while the home is away, and the managers name that cause.
            if !(matches!(step, VolumeStep::Pull(_)) && self.group.is_home_away()) {
                self.complain(setback.failure.why.clone());
            }
            let delay = longest.min(first.saturating_mul(2u32.saturating_pow(setback.count - 1)));
            // A clock that went back must not prolong the delay.
            if setback.at <= self.now + DELAY_MAX && !self.is_due(setback.at + delay) {
                return;
            }
        }
        self.step.get_or_insert(step);
    }

    /// Wants a step for a work, which fails after so many attempts.
    pub(super) fn attempt(&mut self, step: VolumeStep, number: u64, attempts: u32) {
        if let Err(why) = self.try_step(step, attempts) {
            self.give_up(number, why);
        }
    }

    /// Wants a step, unless it has used up its attempts.
    ///
    /// # Errors
    /// Its last failure.
    pub(super) fn try_step(&mut self, step: VolumeStep, attempts: u32) -> Result<(), String> {
        let limit = |is_transient| {
            if is_transient {
                TRANSIENT_ATTEMPTS_MAX
            } else {
                attempts
            }
        };
        match self.group.memory.setback(&step) {
            Some(last) if last.count >= limit(last.failure.is_transient) => Err(last.failure.why.clone()),
            Some(_) | None => {
                self.want(step);
                Ok(())
            }
        }
    }

    pub(super) fn give_up(&mut self, number: u64, why: String) {
        self.want(VolumeStep::Conclude(failed(number, why)));
    }
}
