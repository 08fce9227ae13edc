//! The keys of a service for privileges, devices, namespaces and shares.

use std::collections::BTreeMap;

use model::spec::{ContainerOptions, Device, DiskLimits};

use super::lookup::{flag, items, parsed, text, texts};
use crate::node::YamlNode;

/// Reads the options from the mapping of a service.
pub(super) fn read(node: &YamlNode) -> ContainerOptions {
    let disks = node.get("blkio_config");
    ContainerOptions {
        privileged: flag(node, "privileged"),
        devices: items(node, "devices", device),
        device_rules: texts(node, "device_cgroup_rules"),
        pid: parsed(node, "pid").unwrap_or_default(),
        ipc: parsed(node, "ipc").unwrap_or_default(),
        uts_of_host: text(node, "uts") == "host",
        cgroups_of_host: text(node, "cgroup") == "host",
        cgroup_parent: text(node, "cgroup_parent"),
        domainname: text(node, "domainname"),
        shm_size: parsed(node, "shm_size").unwrap_or_default(),
        cpu_shares: parsed(node, "cpu_shares").unwrap_or(0),
        cpuset_cpus: text(node, "cpuset"),
        // -1 is no `u32`, and means the setting of the node.
        memory_swappiness: parsed(node, "mem_swappiness"),
        oom_kill_disable: flag(node, "oom_kill_disable"),
        disk_weight: disks.and_then(|disks| parsed(disks, "weight")).unwrap_or(0),
        disks: disks.map(disk_limits).unwrap_or_default(),
        expand_variables: flag(node, "expand_variables"),
        fs_group: parsed(node, "fs_group"),
        non_root: flag(node, "non_root"),
        create_subpaths: flag(node, "create_subpaths"),
        open_new_volumes: flag(node, "open_new_volumes"),
        primary_group: parsed(node, "primary_group"),
        ..ContainerOptions::default()
    }
}

fn device(node: &YamlNode) -> Device {
    Device {
        host: text(node, "source"),
        container: text(node, "target"),
        access: text(node, "permissions"),
    }
}

/// The limits of `blkio_config`, by disk.
fn disk_limits(node: &YamlNode) -> Vec<DiskLimits> {
    let mut all: BTreeMap<String, DiskLimits> = BTreeMap::new();
    let mut add = |list: &str, key: &str, limit: fn(&mut DiskLimits) -> &mut u64| {
        for (path, value) in items(node, list, |item| (text(item, "path"), parsed(item, key))) {
            *limit(all.entry(path).or_default()) = value.unwrap_or(0);
        }
    };
    add("weight_device", "weight", |disk| &mut disk.weight);
    add("device_read_bps", "rate", |disk| &mut disk.read_bytes);
    add("device_write_bps", "rate", |disk| &mut disk.write_bytes);
    add("device_read_iops", "rate", |disk| &mut disk.read_operations);
    add("device_write_iops", "rate", |disk| &mut disk.write_operations);
    all.into_iter()
        .map(|(path, disk)| DiskLimits { path, ..disk })
        .collect()
}
