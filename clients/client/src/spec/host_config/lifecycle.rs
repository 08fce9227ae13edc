//! Restart policy, removal after the end, log driver and annotations of a container.

use std::collections::BTreeMap;

use model::spec::LogDriver;
use proto::host::RestartPolicy;
use proto::host::restart_policy::When;
use serde_json::Value;

use super::{Parts, host_config};
use crate::spec::choice::{choice, word};
use crate::spec::form::{Form, forms};
use crate::spec::{SpecError, refuse};

/// The log driver of a container without another one.
const LOG_DRIVER: &str = "json-file";

const POLICIES: [(&str, When); 4] = [
    ("no", When::No),
    ("always", When::Always),
    ("unless-stopped", When::UnlessStopped),
    ("on-failure", When::OnFailure),
];

forms! {
    struct LifecycleJson for Parts {
        restart_policy: RestartPolicyJson,
        auto_remove: bool => config.auto_remove,
        log_config: LogConfigJson => task.log,
        annotations: BTreeMap<String, String> => form.annotations,
    }

    struct RestartPolicyJson {
        pub(super) name: String,
        maximum_retry_count: u32,
    }

    struct LogConfigJson for LogDriver {
        kind as "Type": String => name,
        config: BTreeMap<String, String> => options,
    }
}

pub(super) fn read(body: &Value, parts: &mut Parts) -> Result<(), SpecError> {
    let json: LifecycleJson = host_config(body)?;
    json.store(parts);
    parts.config.restart = Some(policy(&json.restart_policy)?);
    if parts.task.log.name == LOG_DRIVER {
        parts.task.log.name.clear();
    }
    Ok(model::template::check_log_driver(&parts.task.log)?)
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

pub(super) fn shown(parts: &Parts) -> LifecycleJson {
    let policy = parts.config.restart.unwrap_or_default();
    let mut json = LifecycleJson::of(parts);
    json.restart_policy.name = word(policy.when(), &POLICIES).into();
    json.restart_policy.maximum_retry_count = policy.max_retries;
    if json.log_config.kind.is_empty() {
        json.log_config.kind = LOG_DRIVER.into();
    }
    json
}
