//! Settings of Docker's object `HostConfig` that rswarm does not have.

use serde_json::{Map, Value, json};

use crate::spec::decode::field;
use crate::spec::{SpecError, refuse};
use crate::zero_value::is_zero;

/// Each setting with its default value, and with the remedy for a client that sends another value.
fn settings() -> [(&'static str, Value, &'static str); 8] {
    let of_linux = "it is for Windows, so leave it out";
    [
        ("CpuRealtimePeriod", json!(0), "leave it out"),
        ("CpuRealtimeRuntime", json!(0), "leave it out"),
        (
            "KernelMemory",
            json!(0),
            "use Memory, which also limits the memory of the kernel",
        ),
        (
            "KernelMemoryTCP",
            json!(0),
            "use Memory, which also limits the memory of the kernel",
        ),
        ("CpuCount", json!(0), of_linux),
        ("CpuPercent", json!(0), of_linux),
        ("IOMaximumIOps", json!(0), of_linux),
        ("IOMaximumBandwidth", json!(0), of_linux),
    ]
}

/// Refuses a request with one of these settings. `json` has them among its fields.
pub(super) fn refuse_all(json: &Value) -> Result<(), SpecError> {
    for (name, _, remedy) in settings() {
        refuse(!is_zero(field(json, name)), name, remedy)?;
    }
    Ok(())
}

/// These settings with their default values, and those that have no effect.
pub(super) fn shown() -> Value {
    let defaults = settings().map(|(name, default, _)| (name.to_owned(), default));
    let mut all = Map::from_iter(defaults);
    all.insert("ConsoleSize".into(), json!([0, 0]));
    all.insert("ContainerIDFile".into(), json!(""));
    all.insert("Cgroup".into(), json!(""));
    all.into()
}
