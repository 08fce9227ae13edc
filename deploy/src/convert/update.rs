//! Converts the settings of a rollout or a rollback.

use model::spec::{UpdateConfig, UpdateOrder};

use crate::compose::ComposeUpdate;

pub(super) fn update(config: Option<&ComposeUpdate>) -> UpdateConfig {
    let default = UpdateConfig::default();
    let Some(config) = config else {
        return default;
    };
    UpdateConfig {
        parallelism: config.parallelism.unwrap_or(default.parallelism),
        delay: config.delay.unwrap_or(default.delay),
        monitor: config.monitor,
        failure_action: config.failure_action.unwrap_or(default.failure_action),
        max_failure_ratio: config.max_failure_ratio.unwrap_or(default.max_failure_ratio),
        order: config.order.unwrap_or(default.order),
        is_stop_first_explicit: config.order == Some(UpdateOrder::StopFirst),
        canary: config.canary.unwrap_or(default.canary),
        progress_deadline: config.progress_deadline.unwrap_or(default.progress_deadline),
        canary_weight: config.canary_weight,
        judges_canaries: config.judges_canaries,
    }
}
