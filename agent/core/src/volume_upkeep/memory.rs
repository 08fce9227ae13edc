//! What a node remembers of its steps for one group. After a restart of the daemon, it repeats the steps.

use std::collections::BTreeMap;
use std::time::Duration;

use model::object::ORDERS_MAX;
use model::volume_duty::WorkResult;
use model::{Bytes, Timestamp};

use super::step::{ForgoneMirrors, PullSource, ROUND, StepFailure, StepSuccess, VolumeStep};

/// A pass of at most this size leaves so little for the stop that another pass gains nothing.
const SMALL_PASS: Bytes = Bytes(4 << 20);
/// Maximum number of live passes for one handover.
pub(super) const PASSES_MAX: u32 = 8;
/// Maximum number of works with results: all orders and a handover, and as many that have ended.
pub(super) const RESULTS_MAX: usize = 2 * (ORDERS_MAX + 1);

/// The memory of one group. The default is that of a daemon that has just started.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct UpkeepMemory {
    /// By the name of the step.
    setbacks: BTreeMap<&'static str, Setback>,
    /// By the number of the work and the name of the volume. The empty name stands for all volumes.
    results: BTreeMap<u64, BTreeMap<String, WorkResult>>,
    pub(super) round: Option<LastRound>,
    /// The standbys need a round from this time or later at once, because the host shuts down.
    pub last_round_from: Option<Timestamp>,
    transfer: Transfer,
    /// Whether a pull has brought a moment, and none has failed since.
    pub(super) is_following: bool,
    /// The last step [`VolumeStep::FetchImages`] that succeeded.
    pub(super) fetched: Option<VolumeStep>,
    /// The last step [`VolumeStep::Prove`] that ended a proof.
    pub(super) proven: Option<VolumeStep>,
    /// Whether a part of a proof has ended, and no pull has followed it.
    pub(super) is_proof_paused: bool,
    /// The last backup that got no mirrors.
    pub(super) forgone: Option<ForgoneMirrors>,
    /// The size of the last snapshot.
    pub(super) saved: Bytes,
    /// By the name of the volume: the warning of its last backup.
    pub(super) warnings: BTreeMap<String, String>,
    /// The number of the last [`VolumeStep::Verify`], until a pull has followed it.
    pub(super) checked_for: Option<u64>,
    /// By the name of the volume: the last damage that a check has found.
    pub(super) damages: BTreeMap<String, FoundDamage>,
}

/// Damage in a copy.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct FoundDamage {
    /// The number of the check.
    number: u64,
    pub(super) at: Timestamp,
    pub(super) why: String,
}

/// Failures in a row of one kind of step.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Setback {
    subject: u64,
    pub(super) count: u32,
    pub(super) at: Timestamp,
    pub(super) failure: StepFailure,
}

/// The last round that succeeded.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct LastRound {
    pub(super) after_work: u64,
    pub(super) ended_at: Timestamp,
    pub(super) pause: Duration,
}

/// What the target has received for a handover.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub(super) struct Transfer {
    number: u64,
    /// When the copies from before the handover were compared with their manifests.
    pub(super) stock_taken_at: Option<Timestamp>,
    pub(super) passes: u32,
    last_pass: Bytes,
    pub(super) received: Bytes,
    /// Whether the live passes have stopped shrinking.
    pub(super) has_settled: bool,
    pub(super) has_sealed: bool,
}

/// What a step is about. Failures with another subject do not delay it.
fn subject(step: &VolumeStep) -> u64 {
    use VolumeStep::*;
    match step {
        Seal { number, .. }
        | Round {
            after_work: number, ..
        }
        | FetchImages { number, .. }
        | TakeStock { number, .. }
        | Restore { number, .. }
        | SaveSnapshot { number, .. }
        | LendMirrors { number, .. }
        | BackUp { number, .. }
        | ReadBack { number, .. }
        | Verify { number, .. }
        | RemoveSaved { number, .. }
        | Take { epoch: number, .. } => *number,
        Prove(_, at) => at.0,
        Pull(request) => match request.source {
            PullSource::Mirror(_) => request.volumes.first().map_or(0, |(_, epoch)| *epoch),
            PullSource::Live(number) => number,
            PullSource::Sealed(number) => !number,
        },
        Wait(_) | Conclude(_) | RollForward(_) | DiscardStaged(_) | Retire { .. } | SetAside { .. } => 0,
        DropCopy(_) | DropRestoring(..) | FinishTake(_) | Checksum(_) | Unseal(_) => 0,
        ForgoMirrors(_) | ReturnMirror(..) | DropLentMirror(..) => 0,
    }
}

impl UpkeepMemory {
    /// Notes how a step has ended. A step that was cancelled is not recorded.
    pub fn record(&mut self, step: &VolumeStep, result: Result<StepSuccess, StepFailure>, now: Timestamp) {
        if matches!(step, VolumeStep::ReturnMirror(..)) {
            // The mirror may be older than the last round, and the next round needs no space for a second one.
            self.round.iter_mut().for_each(|round| round.after_work = 0);
            self.setbacks.remove(ROUND);
        }
        if matches!(step, VolumeStep::Pull(_)) {
            self.is_following = result
                .as_ref()
                .is_ok_and(|done| self.is_following || done.pulled.is_some());
        }
        match result {
            Ok(success) => {
                self.setbacks.remove(step.name());
                self.succeeded(step, success, now);
            }
            Err(failure) => {
                // A damaged mirror is made anew, and gets one more attempt.
                if let VolumeStep::BackUp { volume, number, .. } | VolumeStep::ReadBack { volume, number, .. } =
                    step
                    && (!failure.is_transient || self.setback(step).is_some())
                {
                    // The other volumes of the group have repositories of their own.
                    return self.conclude(volume, failed(*number, failure.why));
                }
                let count = self
                    .setback(step)
                    .map_or(0, |setback| setback.count)
                    .saturating_add(1);
                let setback = Setback {
                    subject: subject(step),
                    count,
                    at: now,
                    failure,
                };
                self.setbacks.insert(step.name(), setback);
            }
        }
    }

    fn succeeded(&mut self, step: &VolumeStep, success: StepSuccess, now: Timestamp) {
        use VolumeStep::*;
        let StepSuccess {
            bytes,
            pause,
            pulled,
            is_proven,
            warning,
            removed,
        } = success;
        match step {
            Conclude(result) => self.conclude("", result.clone()),
            Round { after_work, .. } => {
                self.round = Some(LastRound {
                    after_work: *after_work,
                    ended_at: now,
                    pause,
                })
            }
            Pull(request) => match request.source {
                PullSource::Mirror(_) => (self.checked_for, self.is_proof_paused) = (None, false),
                PullSource::Live(number) => {
                    let transfer = self.receive(number, bytes);
                    let has_shrunk = transfer.passes == 0 || bytes.0 < transfer.last_pass.0 / 4 * 3;
                    (transfer.passes, transfer.last_pass) = (transfer.passes + 1, bytes);
                    transfer.has_settled =
                        !has_shrunk || bytes <= SMALL_PASS || transfer.passes >= PASSES_MAX;
                }
                PullSource::Sealed(number) => self.receive(number, bytes).has_sealed = pulled.is_some(),
            },
            TakeStock { number, .. } => self.receive(*number, bytes).stock_taken_at = Some(now),
            Restore { number, .. } => _ = self.receive(*number, bytes),
            Prove(..) => (self.proven, self.is_proof_paused) = (is_proven.then(|| step.clone()), !is_proven),
            FetchImages { .. } => self.fetched = Some(step.clone()),
            Seal { .. } => drop(self.setbacks.remove(Checksum(Vec::new()).name())),
            SaveSnapshot { .. } => self.saved = bytes,
            ForgoMirrors(forgone) => self.forgone = Some(forgone.clone()),
            // The new folder has other contents than at that time.
            Take { .. } => self.forgone = None,
            ReadBack { volume, number, .. } => self.conclude(volume, passed(*number)),
            Verify { volume, number } => {
                self.checked_for = Some(*number);
                if let Some(why) = warning {
                    self.note_damage(volume, *number, why, now);
                } else if is_proven && *number > 0 {
                    self.conclude(volume, passed(*number));
                }
            }
            BackUp {
                volume,
                number,
                moment,
                ..
            } => {
                self.warnings.remove(volume);
                self.warnings.extend(warning.map(|why| (volume.clone(), why)));
                let (number, moment, pause) = (*number, Some(*moment), self.pause());
                self.conclude(
                    volume,
                    WorkResult {
                        number,
                        error: String::new(),
                        moment,
                        bytes,
                        pause,
                        removed,
                    },
                );
            }
            Wait(_) | RollForward(_) | DiscardStaged(_) | Retire { .. } | SetAside { .. } | DropCopy(_) => {}
            DropRestoring(..) | FinishTake(_) | Checksum(_) | Unseal(_) => {}
            RemoveSaved { .. } | ReturnMirror(..) | LendMirrors { .. } | DropLentMirror(..) => {}
        }
    }

    /// An order fails when its copy is damaged again after it was mended.
    fn note_damage(&mut self, volume: &str, number: u64, why: String, now: Timestamp) {
        if number > 0 && self.damages.get(volume).is_some_and(|last| last.number == number) {
            let error =
                format!("{why}, also after it was repaired: check the disk of this node, or drain the node");
            self.conclude(volume, failed(number, error));
        }
        let at = now.max(Timestamp(number));
        self.damages
            .insert(volume.to_owned(), FoundDamage { number, at, why });
    }

    fn receive(&mut self, number: u64, bytes: Bytes) -> &mut Transfer {
        self.transfer = self.transfer(number);
        self.transfer.received = Bytes(self.transfer.received.0.saturating_add(bytes.0));
        &mut self.transfer
    }

    fn conclude(&mut self, volume: &str, result: WorkResult) {
        let number = result.number;
        self.results
            .entry(number)
            .or_default()
            .insert(volume.to_owned(), result);
        let oldest = self.results.keys().copied().find(|other| *other != number);
        if let Some(oldest) = oldest.filter(|_| self.results.len() > RESULTS_MAX) {
            self.results.remove(&oldest);
        }
    }

    pub(super) fn setback(&self, step: &VolumeStep) -> Option<&Setback> {
        self.setbacks
            .get(step.name())
            .filter(|setback| setback.subject == subject(step))
    }

    pub(super) fn result(&self, number: u64, volume: &str) -> Option<&WorkResult> {
        let results = self.results.get(&number)?;
        results.get(volume).or_else(|| results.get(""))
    }

    pub(super) fn transfer(&self, number: u64) -> Transfer {
        if self.transfer.number == number {
            self.transfer
        } else {
            Transfer {
                number,
                ..Transfer::default()
            }
        }
    }

    pub(super) fn pause(&self) -> Duration {
        self.round.map_or(Duration::ZERO, |round| round.pause)
    }
}

pub(super) fn passed(number: u64) -> WorkResult {
    WorkResult {
        number,
        ..WorkResult::default()
    }
}

pub(super) fn failed(number: u64, error: String) -> WorkResult {
    WorkResult {
        number,
        error,
        ..WorkResult::default()
    }
}
