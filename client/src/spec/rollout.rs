//! Settings of updates and rollbacks.

use std::time::Duration;

use model::spec::{FailureAction, UpdateConfig, UpdateOrder};
use serde::Deserialize;

use super::SpecError;
use super::choice::choice;

#[derive(Default, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub(super) struct UpdateConfigJson {
    parallelism: u32,
    delay: u64,
    failure_action: String,
    monitor: Option<u64>,
    max_failure_ratio: f64,
    order: String,
    canary: Option<u32>,
    stop_first_is_explicit: Option<bool>,
    progress_deadline: Option<u64>,
}

/// The order of an update.
pub(super) fn order(setting: &str, word: &str) -> Result<UpdateOrder, SpecError> {
    let all = [
        ("stop-first", UpdateOrder::StopFirst),
        ("start-first", UpdateOrder::StartFirst),
    ];
    choice(setting, word, &all)
}

/// Converts `UpdateConfig` or `RollbackConfig`. In a given object, absent numbers are 0 as in Docker, so an absent
/// parallelism means all tasks at once.
pub(super) fn update(
    setting: &str,
    json: Option<UpdateConfigJson>,
    old: &UpdateConfig,
    is_new: bool,
) -> Result<UpdateConfig, SpecError> {
    let default = UpdateConfig::default();
    let Some(json) = json else {
        return Ok(UpdateConfig {
            canary: old.canary,
            progress_deadline: old.progress_deadline,
            ..default
        });
    };
    let actions = [
        ("pause", FailureAction::Pause),
        ("continue", FailureAction::Continue),
        ("rollback", FailureAction::Rollback),
    ];
    // The docker command leaves out a 0, and Docker takes that for its default.
    let unwatched = old.monitor.is_zero().then_some(Duration::ZERO);
    Ok(UpdateConfig {
        parallelism: json.parallelism,
        delay: Duration::from_nanos(json.delay),
        monitor: (json.monitor.map(Duration::from_nanos))
            .or(unwatched)
            .unwrap_or(default.monitor),
        failure_action: choice(
            &format!("{setting}.FailureAction"),
            &json.failure_action,
            &actions,
        )?,
        max_failure_ratio: json.max_failure_ratio,
        order: order(&format!("{setting}.Order"), &json.order)?,
        // Docker's clients send back the order that we show. Only a new or changed word is the choice of a user.
        is_stop_first_explicit: json.order == "stop-first"
            && json
                .stop_first_is_explicit
                .unwrap_or(is_new || old.is_stop_first_explicit || old.order != UpdateOrder::StopFirst),
        canary: json.canary.unwrap_or(old.canary),
        progress_deadline: json
            .progress_deadline
            .map_or(old.progress_deadline, Duration::from_nanos),
    })
}
