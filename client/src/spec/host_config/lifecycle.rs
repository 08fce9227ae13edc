//! Restart policy, removal after the end, log driver and annotations of a container.

use std::collections::BTreeMap;

use model::spec::LogDriver;
use proto::host::RestartPolicy;
use proto::host::restart_policy::When;
use serde::Deserialize;
use serde_json::{Value, json};

use super::{Parts, host_config};
use crate::spec::choice::choice;
use crate::spec::{SpecError, refuse};

/// The log driver of a container without another one.
const LOG_DRIVER: &str = "json-file";

const POLICIES: [(&str, When); 4] = [
    ("no", When::No),
    ("always", When::Always),
    ("unless-stopped", When::UnlessStopped),
    ("on-failure", When::OnFailure),
];

#[derive(Default, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
struct LifecycleJson {
    restart_policy: RestartPolicyJson,
    auto_remove: bool,
    log_config: LogConfigJson,
    annotations: BTreeMap<String, String>,
}

#[derive(Default, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub(super) struct RestartPolicyJson {
    pub(super) name: String,
    maximum_retry_count: u32,
}

#[derive(Default, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
struct LogConfigJson {
    #[serde(rename = "Type")]
    kind: String,
    config: BTreeMap<String, String>,
}

pub(super) fn read(body: &Value, parts: &mut Parts) -> Result<(), SpecError> {
    let json: LifecycleJson = host_config(body)?;
    parts.config.restart = Some(policy(&json.restart_policy)?);
    parts.config.auto_remove = json.auto_remove;
    let log = LogDriver {
        name: Some(json.log_config.kind)
            .filter(|name| name != LOG_DRIVER)
            .unwrap_or_default(),
        options: json.log_config.config,
    };
    model::template::check_log_driver(&log).map_err(SpecError::Invalid)?;
    parts.task.log = log;
    parts.form.annotations = json.annotations.into_iter().collect();
    Ok(())
}

pub(super) fn policy(json: &RestartPolicyJson) -> Result<RestartPolicy, SpecError> {
    let when = choice("RestartPolicy.Name", &json.name, &POLICIES)?;
    refuse(
        json.maximum_retry_count > 0 && when != When::OnFailure,
        "MaximumRetryCount of another restart policy than on-failure",
        "leave it out, or use on-failure",
    )?;
    Ok(RestartPolicy {
        when: when.into(),
        max_retries: json.maximum_retry_count,
    })
}

/// The name of a restart policy, and its maximum number of restarts.
fn restart_policy(policy: Option<&RestartPolicy>) -> Value {
    let policy = policy.copied().unwrap_or_default();
    let name = POLICIES.iter().find(|(_, when)| *when == policy.when());
    json!({"Name": name.map_or("no", |(name, _)| *name), "MaximumRetryCount": policy.max_retries})
}

pub(super) fn shown(parts: &Parts) -> Value {
    let log = &parts.task.log;
    let driver = if log.name.is_empty() {
        LOG_DRIVER
    } else {
        &log.name
    };
    let annotations: BTreeMap<_, _> = parts.form.annotations.iter().collect();
    json!({
        "Annotations": annotations,
        "RestartPolicy": restart_policy(parts.config.restart.as_ref()),
        "AutoRemove": parts.config.auto_remove,
        "LogConfig": {"Type": driver, "Config": log.options},
    })
}
