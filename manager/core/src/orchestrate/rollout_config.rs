//! The settings by which a rollout goes, which can differ from the written ones.

use model::object::{Service, UpdateState, UpdateStatus};
use model::spec::{FailureAction, PortSpec, UpdateConfig, UpdateOrder};

use super::kept_files::only_restarts;
use super::route_handover::keeps_only_task;
use crate::state::State;

/// The settings for a rollout of so many slots.
pub(super) fn config_of(
    state: &State,
    service: &Service,
    status: &UpdateStatus,
    slots: usize,
) -> UpdateConfig {
    let mut config = service.rollout_config().clone();
    if status.state == UpdateState::RollbackStarted {
        config = service.spec.rollback_config();
    }
    if status.state.is_active() && !config.is_stop_first_explicit && keeps_only_task(state, service) {
        config.order = UpdateOrder::StartFirst;
    }
    config = service.spec.slots.applied_to(&config, slots as u64);
    if config.failure_action == FailureAction::Rollback && only_restarts(service) {
        // A rollback would run the same containers without their files.
        config.failure_action = FailureAction::Pause;
    }
    let is_restart = service.restart_version == Some(service.spec_version);
    if is_restart || service.endpoint.ports.iter().any(PortSpec::is_of_one_task) {
        // The old task holds the files or the port until it ends, so a new task beside it would wait forever.
        config.order = UpdateOrder::StopFirst;
    }
    config
}
