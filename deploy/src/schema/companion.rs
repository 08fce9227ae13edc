//! The keys of a further container of a task.

use super::service::SERVICE;
use super::{KeyRule, Shape, keys, used};

// The keys that only a companion has.
keys!(
    COMPANION = CompanionKeys {
        name: used(Shape::Text),
        role: used(Shape::Word(&["init", "early", "sidecar", "late"])),
        own_restart: used(Shape::Word(&["none", "on-failure", "any"])),
    }
);

/// The keys of a service that describe one container, with spaces between them. Of `deploy`, only `resources` does.
///
/// The names are strings: fields of [`SERVICE`] here would hide the warning for a key that is never read.
pub(crate) const CONTAINER_KEYS: &str = "image build pull_policy command entrypoint environment env_file expand_variables \
    healthcheck readiness startup labels label_file volumes volumes_from tmpfs create_subpaths secrets configs user group_add \
    fs_group non_root primary_group open_new_volumes \
    working_dir stop_signal stop_grace_period tty stdin_open read_only init sysctls cap_add cap_drop \
    security_opt ulimits oom_score_adj pre_start post_start pre_stop cpus cpu_quota cpu_period cpu_shares cpuset mem_limit \
    mem_reservation memswap_limit mem_swappiness oom_kill_disable pids_limit gpus blkio_config storage_opt device_cgroup_rules \
    cgroup uts privileged devices shm_size cgroup_parent pid ipc expose deploy";

/// Whether a key of a service has an effect on its whole task, so that a companion cannot have it.
pub(crate) fn is_task_key(name: &str) -> bool {
    let mut keys = SERVICE.shape.keys().iter();
    keys.any(|key| key.name == name && matches!(key.rule, KeyRule::Used(_)))
        && !CONTAINER_KEYS.split(' ').any(|key| key == name)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_key_of_a_container_is_a_key_of_a_service() {
        for name in CONTAINER_KEYS.split(' ') {
            assert!(SERVICE.shape.keys().iter().any(|key| key.name == name), "{name}");
        }
    }
}
