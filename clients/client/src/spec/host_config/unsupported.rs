//! Settings of Docker's object `HostConfig` that rswarm does not have.

use serde::ser::{Serialize, SerializeMap, Serializer};
use serde_json::Value;

use crate::spec::decode::field;
use crate::spec::{SpecError, refuse};
use crate::zero_value::is_zero;

const OF_KERNEL: &str = "use Memory, which also limits the memory of the kernel";
const OF_WINDOWS: &str = "it is for Windows, so leave it out";

/// Each setting, with the remedy for a client that sends another value than 0.
const SETTINGS: [(&str, &str); 8] = [
    ("CpuRealtimePeriod", "leave it out"),
    ("CpuRealtimeRuntime", "leave it out"),
    ("KernelMemory", OF_KERNEL),
    ("KernelMemoryTCP", OF_KERNEL),
    ("CpuCount", OF_WINDOWS),
    ("CpuPercent", OF_WINDOWS),
    ("IOMaximumIOps", OF_WINDOWS),
    ("IOMaximumBandwidth", OF_WINDOWS),
];

/// Refuses a request with one of these settings. `json` has them among its fields.
pub(super) fn refuse_all(json: &Value) -> Result<(), SpecError> {
    for (name, remedy) in SETTINGS {
        refuse(!is_zero(field(json, name)), name, remedy)?;
    }
    Ok(())
}

/// These settings with their default values, and those that have no effect.
pub(super) struct UnsupportedJson;

impl Serialize for UnsupportedJson {
    fn serialize<S: Serializer>(&self, out: S) -> Result<S::Ok, S::Error> {
        let mut fields = out.serialize_map(None)?;
        fields.serialize_entry("ConsoleSize", &[0, 0])?;
        fields.serialize_entry("ContainerIDFile", "")?;
        fields.serialize_entry("Cgroup", "")?;
        for (name, _) in SETTINGS {
            fields.serialize_entry(name, &0)?;
        }
        fields.end()
    }
}
