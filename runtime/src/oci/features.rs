//! Describes what this runtime supports, in the format of the specification.

use std::path::Path;

use files::kernel_paths::{MASKED, READ_ONLY};
use serde_json::{Value, json};

use super::mount_options;
use super::spec::VERSION;
use crate::privileges::capabilities;
use crate::resources::cgroup;

/// Returns the features as JSON.
pub fn features() -> Value {
    json!({
        "ociVersionMin": "1.0.0",
        "ociVersionMax": VERSION,
        "hooks": ["prestart", "createRuntime", "createContainer", "startContainer", "poststart", "poststop"],
        "mountOptions": mount_options::words(),
        "linux": {
            "namespaces": ["cgroup", "ipc", "mount", "network", "pid", "user", "uts"],
            "capabilities": capabilities::names(),
            "cgroup": {"v1": true, "v2": true, "systemd": false, "systemdUser": false, "rdma": true},
            "seccomp": {
                "enabled": true,
                "actions": [
                    "SCMP_ACT_ALLOW", "SCMP_ACT_ERRNO", "SCMP_ACT_KILL", "SCMP_ACT_KILL_PROCESS", "SCMP_ACT_KILL_THREAD",
                    "SCMP_ACT_LOG", "SCMP_ACT_TRACE", "SCMP_ACT_TRAP",
                ],
                "operators": [
                    "SCMP_CMP_EQ", "SCMP_CMP_GE", "SCMP_CMP_GT", "SCMP_CMP_LE", "SCMP_CMP_LT", "SCMP_CMP_MASKED_EQ",
                    "SCMP_CMP_NE",
                ],
            },
            "apparmor": {"enabled": true},
            "selinux": {"enabled": false},
            "intelRdt": {"enabled": false},
        },
    })
}

/// Returns the paths that a container usually must not see.
pub fn masked_paths() -> &'static [&'static str] {
    MASKED
}

/// Returns the paths that a container usually must not change.
pub fn read_only_paths() -> &'static [&'static str] {
    READ_ONLY
}

/// Whether this host uses control groups of version 2 alone.
pub fn has_cgroup_v2() -> bool {
    Path::new(cgroup::ROOT).join("cgroup.controllers").exists()
}
