//! Docker's settings of a swarm that a cluster of rswarm cannot change.

use model::object::Cluster;
use serde_json::{Value, json};

use crate::spec::{SpecError, field};
use crate::zero_value::is_zero;

const AUTHORITY: &str = "use `rswarm swarm ca --rotate`";

/// Each setting by its path, with the values that clients may send besides an empty one, and the remedy for other values. Clients
/// send back what they read, or Docker's defaults; its `ElectionTick` was 3 in old versions.
const SETTINGS: [(&str, &[u64], &str); 11] = [
    ("Labels", &[], "label the nodes or services of the swarm"),
    (
        "Raft.SnapshotInterval",
        &[Cluster::SNAPSHOT_EVERY],
        "the interval is fixed, so leave it out",
    ),
    (
        "Raft.KeepOldSnapshots",
        &[],
        "keep old states with `rswarm swarm backup`",
    ),
    (
        "Raft.LogEntriesForSlowFollowers",
        &[Cluster::KEPT_ENTRIES, 500],
        "the number is fixed, so leave it out",
    ),
    ("Raft.HeartbeatTick", &[1], "the time is fixed, so leave it out"),
    (
        "Raft.ElectionTick",
        &[3, 10],
        "the time is fixed, so leave it out",
    ),
    (
        "CAConfig.ExternalCAs",
        &[],
        "give the managers your authority with `rswarm swarm ca --rotate --ca-cert FILE --ca-key FILE`",
    ),
    ("CAConfig.SigningCACert", &[], AUTHORITY),
    ("CAConfig.SigningCAKey", &[], AUTHORITY),
    ("CAConfig.ForceRotate", &[], AUTHORITY),
    (
        "TaskDefaults.LogDriver.Name",
        &[],
        "set the log driver of each service",
    ),
];

/// The object `Raft` of an inspection.
pub(crate) fn raft() -> Value {
    json!({
        "SnapshotInterval": Cluster::SNAPSHOT_EVERY, "KeepOldSnapshots": 0, "LogEntriesForSlowFollowers": Cluster::KEPT_ENTRIES,
        // Docker's defaults, which a client may send and then expects to read.
        "ElectionTick": 10, "HeartbeatTick": 1,
    })
}

/// Refuses the spec of a swarm if it changes one of these settings. The message has no value, because one of them is a key.
pub(super) fn check(spec: &Value) -> Result<(), SpecError> {
    for (path, allowed, remedy) in SETTINGS {
        let value = path.split('.').fold(spec, field);
        if !is_zero(value) && !value.as_u64().is_some_and(|number| allowed.contains(&number)) {
            return Err(SpecError::unsupported(&format!("a change of {path}"), remedy));
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_change_of_a_fixed_setting_is_refused() {
        let of_docker = json!({"SnapshotInterval": 10_000, "LogEntriesForSlowFollowers": 500, "ElectionTick": 10, "HeartbeatTick": 1});
        for (spec, refused) in [
            (Value::Null, None),
            (
                json!({"Raft": raft(), "Labels": {}, "TaskDefaults": {"LogDriver": null}}),
                None,
            ),
            (json!({"Raft": of_docker, "CAConfig": {"ForceRotate": 0}}), None),
            (
                json!({"raft": {"snapshotInterval": 5000}}),
                Some("Raft.SnapshotInterval"),
            ),
            (json!({"Raft": {"KeepOldSnapshots": 2}}), Some("KeepOldSnapshots")),
            (json!({"CAConfig": {"ForceRotate": 1}}), Some("ForceRotate")),
            (json!({"Labels": {"a": "b"}}), Some("Labels")),
        ] {
            let message = check(&spec).err().map(|error| error.to_string());
            assert_eq!(message.is_some(), refused.is_some(), "{spec}");
            assert!(
                message.unwrap_or_default().contains(refused.unwrap_or_default()),
                "{spec}"
            );
        }
    }
}
