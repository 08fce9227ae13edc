//! The backup of a group, which runs beside the steps of its worker.

use std::sync::Arc;

use agent_core::volume_upkeep::VolumeStep;
use model::volume_duty::WorkProgress;
use tokio::task::JoinHandle;

use super::running::{RunningStep, StepResult, lasting};

/// At most one backup in progress. It is cancelled when this value is dropped.
#[derive(Default)]
pub(super) struct RunningBackup(Option<(VolumeStep, Arc<RunningStep>, JoinHandle<StepResult>)>);

impl RunningBackup {
    pub(super) fn begin(&mut self, step: VolumeStep, running: Arc<RunningStep>) {
        self.0 = Some((step.clone(), running.clone(), tokio::spawn(running.run(step))));
    }

    pub(super) fn step(&self) -> Option<&VolumeStep> {
        self.0.as_ref().map(|(step, ..)| step)
    }

    pub(super) fn progress(&self) -> Option<WorkProgress> {
        self.0.as_ref()?.1.shown_progress()
    }

    /// Waits for the end; without a backup, for ever. This future may be dropped at any point.
    pub(super) async fn ended(&mut self) -> (VolumeStep, StepResult) {
        let Some((step, _, work)) = &mut self.0 else {
            return std::future::pending().await;
        };
        let result = work.await.unwrap_or_else(|error| Err(lasting(error.to_string())));
        let step = step.clone();
        self.0 = None;
        (step, result)
    }

    /// Ends the backup, and waits until nothing reads its mirror.
    pub(super) async fn cancel(&mut self) {
        if let Some((_, running, _)) = &self.0 {
            running.cancel();
            drop(self.ended().await);
        }
    }
}

impl Drop for RunningBackup {
    fn drop(&mut self) {
        self.0.iter().for_each(|(_, running, _)| running.cancel());
    }
}
