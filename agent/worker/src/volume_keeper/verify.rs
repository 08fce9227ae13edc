//! Does one part of the check of a standby.

use std::sync::Arc;
use std::time::Duration;

use agent_core::volume_upkeep::StepSuccess;
use causes::chain;
use volume_copies::{CopyError, ProofCursor};

use super::running::{RunningStep, StepResult, copy_failure, lasting};
use crate::blocking::blocking;

/// Time of one part, and longest wait for its turn. A round that comes meanwhile waits for the end of the part.
const PART: Duration = Duration::from_secs(3);
/// Bytes per second that the scheduled checks of a node read. That is a small part of any disk, and 2.7 TB in a day.
pub(super) const SCHEDULED_RATE: u64 = 32_000_000;

impl RunningStep {
    pub(super) async fn verify(self: Arc<Self>, name: String, number: u64) -> StepResult {
        let keeper = self.keeper.clone();
        let _turn = if number == 0 {
            self.progress.limit_rate(SCHEDULED_RATE);
            let turn = tokio::time::timeout(PART, keeper.checks.acquire());
            let Ok(turn) = self.unless_cancelled(turn).await? else {
                return Ok(StepSuccess::default());
            };
            Some(turn)
        } else {
            None
        };
        blocking(move || self.verify_part(&name, number))
            .await
            .map_err(lasting)?
    }

    /// Does one part of the proof for a promotion, at full speed. No other check counts for it. Blocks.
    pub(super) fn prove(&self, volumes: &[String]) -> StepResult {
        self.begin("checking the copy");
        for name in volumes {
            let volume = self.group.volume(name).map_err(lasting)?;
            let mut proof = volume.promotion_proof.lock();
            let part = volume.with_copy(|copy| {
                if proof.has_ended {
                    copy.check(&self.progress).map(|_| true)
                } else {
                    copy.prove_part(&mut proof.paused, PART, &self.progress)
                }
            });
            if !part.map_err(copy_failure)? {
                return Ok(StepSuccess::default());
            }
            proof.has_ended = true;
        }
        Ok(StepSuccess {
            is_proven: true,
            ..StepSuccess::default()
        })
    }

    /// Forgets a finished proof for a promotion when the volume has a home again.
    pub(super) fn forget_proofs(&self) {
        for duty in self.view.duties.iter().filter(|duty| !duty.is_home_away) {
            if let Ok(volume) = self.group.volume(&duty.volume.name) {
                volume.promotion_proof.lock().has_ended = false;
            }
        }
    }

    fn verify_part(&self, name: &str, number: u64) -> StepResult {
        self.begin("verifying the standby");
        let volume = self.group.volume(name).map_err(lasting)?;
        let mut proof = volume.proof.lock();
        if proof.0 != number {
            *proof = (number, ProofCursor::default());
        }
        match volume.with_copy(|copy| copy.verify_part(&mut proof.1, PART, &self.progress)) {
            Ok(is_proven) => Ok(StepSuccess {
                is_proven,
                ..StepSuccess::default()
            }),
            Err(error @ CopyError::Damaged(_)) => {
                let why = chain(error);
                tracing::warn!(volume = name, "{why}: check the disk of this node");
                self.note(
                    name,
                    "damage",
                    "found damage in a standby",
                    ("error", why.clone()),
                );
                Ok(StepSuccess {
                    warning: Some(why),
                    ..StepSuccess::default()
                })
            }
            Err(error) => Err(copy_failure(error)),
        }
    }
}
