//! Tests: what a client asked for comes back in an inspection, and what rswarm cannot do is refused.

mod clients;
mod refusals;
mod values;

use proto::host::ContainerConfig;
use proto::types::{ContainerSpec, Limits};
use serde_json::{Value, json};

use super::{Parts, container, process, shown, to_json};

/// The configuration for a request with these fields of `HostConfig`.
fn with(host_config: &Value) -> ContainerConfig {
    let body = json!({"Image": "nginx", "HostConfig": host_config});
    container(&body, "").unwrap_or_else(|e| panic!("{host_config}: {e}"))
}

fn spec_of(config: &ContainerConfig) -> ContainerSpec {
    let task = config.task.clone().expect("each configuration has a task");
    task.container.expect("each task has a container")
}

fn limits_of(config: &ContainerConfig) -> Limits {
    let task = config.task.clone().expect("each configuration has a task");
    task.resources
        .and_then(|r| r.limits)
        .expect("each task has limits")
}

/// Both objects of an inspection as the body of a new request.
fn again(config: &ContainerConfig) -> Value {
    let parts = Parts::try_from(config).expect("the configuration is valid");
    let mut body = to_json(&process::shown(&parts));
    body["HostConfig"] = to_json(&shown(&parts));
    body
}
