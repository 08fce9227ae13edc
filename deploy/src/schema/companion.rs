//! The keys of a further container of a task.

use super::service::SERVICE_KEYS;
use super::{KeyRule, SchemaKey, Shape, used};

/// The keys that only a companion has.
pub(crate) const COMPANION: Shape = Shape::Object(COMPANION_KEYS);
pub(crate) const COMPANION_KEYS: &[SchemaKey] = &[
    used("name", Shape::Text),
    used("role", Shape::Word(&["init", "early", "sidecar", "late"])),
    used("own_restart", Shape::Word(&["none", "on-failure", "any"])),
];

/// The keys of a service that describe one container, with spaces between them. Of `deploy`, only `resources` does.
pub(crate) const CONTAINER_KEYS: &str = "image build pull_policy command entrypoint environment env_file expand_variables \
    healthcheck readiness startup labels label_file volumes volumes_from tmpfs create_subpaths secrets configs user group_add \
    fs_group non_root primary_group open_new_volumes \
    working_dir stop_signal stop_grace_period tty stdin_open read_only init sysctls cap_add cap_drop \
    security_opt ulimits oom_score_adj pre_start post_start pre_stop cpus cpu_quota cpu_period cpu_shares cpuset mem_limit \
    mem_reservation memswap_limit mem_swappiness oom_kill_disable pids_limit gpus blkio_config storage_opt device_cgroup_rules \
    cgroup uts privileged devices shm_size cgroup_parent pid ipc deploy";

/// Whether a key of a service has an effect on its whole task, so that a companion cannot have it.
pub(crate) fn is_task_key(name: &str) -> bool {
    let mut keys = SERVICE_KEYS.iter();
    keys.any(|key| key.name == name && matches!(key.rule, KeyRule::Used(_)))
        && !CONTAINER_KEYS.split(' ').any(|key| key == name)
}
