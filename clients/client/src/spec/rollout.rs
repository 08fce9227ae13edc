//! Settings of updates and rollbacks.

use std::time::Duration;

use model::spec::{FailureAction, MONITOR, UpdateConfig, UpdateOrder};
use serde_json::Value;

use super::SpecError;
use super::choice::{choice, word};
use super::decode::{Extension, Kept};
use super::form::{Form, forms, nanoseconds};

const ACTIONS: [(&str, FailureAction); 3] = [
    ("pause", FailureAction::Pause),
    ("continue", FailureAction::Continue),
    ("rollback", FailureAction::Rollback),
];
pub(super) const ORDERS: [(&str, UpdateOrder); 2] = [
    ("stop-first", UpdateOrder::StopFirst),
    ("start-first", UpdateOrder::StartFirst),
];

forms! {
    struct UpdateConfigJson for UpdateConfig {
        parallelism: u32 => parallelism,
        delay: u64 => delay,
        failure_action: String,
        monitor: Option<u64>,
        monitor_is_default: Option<bool>,
        max_failure_ratio: f64 => max_failure_ratio,
        order: String,
        canary: Kept<u32> => canary,
        canary_weight: Extension<u32>,
        judges_canaries: Kept<bool> => judges_canaries,
        stop_first_is_explicit: Option<bool>,
        progress_deadline: Kept<u64> => progress_deadline,
    }
}

/// What a failed update leads to.
pub fn failure_action(action: FailureAction) -> &'static str {
    word(action, &ACTIONS)
}

/// The order in which an update replaces tasks.
pub fn order(order: UpdateOrder) -> &'static str {
    word(order, &ORDERS)
}

pub(super) fn shown(config: &UpdateConfig) -> UpdateConfigJson {
    UpdateConfigJson {
        failure_action: failure_action(config.failure_action).into(),
        monitor: Some(nanoseconds(config.monitor_or_default())),
        monitor_is_default: config.monitor.is_none().then_some(true),
        order: order(config.order).into(),
        stop_first_is_explicit: Some(config.is_stop_first_explicit),
        canary_weight: config.canary_weight.into(),
        ..Form::of(config)
    }
}

/// Removes the monitor times that the user has not set from the JSON of a service spec, as Docker does without
/// `insertDefaults`. A client that sends the spec back then sends only the times that a user chose.
pub fn leave_out_defaults(spec: &mut Value) {
    for name in ["UpdateConfig", "RollbackConfig"] {
        if let Some(Value::Object(config)) = spec.get_mut(name)
            && config.remove("MonitorIsDefault").is_some()
        {
            config.remove("Monitor");
        }
    }
}

/// Converts `UpdateConfig` or `RollbackConfig`. In a given object, absent numbers are 0 as in Docker, so an absent
/// parallelism means all tasks at once.
pub(super) fn update(
    setting: &str,
    json: Option<UpdateConfigJson>,
    old: &UpdateConfig,
    is_new: bool,
) -> Result<UpdateConfig, SpecError> {
    let mut config = UpdateConfig {
        canary: old.canary,
        canary_weight: old.canary_weight,
        judges_canaries: old.judges_canaries,
        progress_deadline: old.progress_deadline,
        ..UpdateConfig::default()
    };
    let Some(mut json) = json else {
        return Ok(config);
    };
    config.canary_weight = std::mem::take(&mut json.canary_weight).or(old.canary_weight, Ok)?;
    config.monitor = match json.monitor.map(Duration::from_nanos) {
        Some(MONITOR) if json.monitor_is_default == Some(true) => None,
        Some(time) => Some(time),
        // The docker command leaves out a 0, and Docker takes that for its default.
        None => old.monitor.filter(Duration::is_zero),
    };
    let action = format!("{setting}.FailureAction");
    config.failure_action = choice(&action, &json.failure_action, &ACTIONS)?;
    config.order = choice(&format!("{setting}.Order"), &json.order, &ORDERS)?;
    // Docker's clients send back the order that we show. Only a new or changed word is the choice of a user.
    let is_chosen = is_new || old.is_stop_first_explicit || old.order != UpdateOrder::StopFirst;
    config.is_stop_first_explicit =
        json.order == "stop-first" && json.stop_first_is_explicit.unwrap_or(is_chosen);
    Ok(json.onto(config))
}
