//! The keys of a service for privileges, devices, namespaces and shares.

use std::collections::BTreeMap;

use model::Bytes;
use model::spec::{ContainerOptions, Device, DiskLimits, Seccomp};

use super::lookup::{flag, items, parsed, text, texts};
use crate::node::YamlNode;
use crate::schema::{DEVICE, DISK_BYTES, DISK_OPERATIONS, DISK_WEIGHT, DISKS, KeyRef, SERVICE};

/// Reads the options from the mapping of a service. It names every field, so that a new one does not compile without a line here.
pub(super) fn read(node: &YamlNode) -> ContainerOptions {
    let disks = node.get(SERVICE.blkio_config);
    ContainerOptions {
        privileged: flag(node, SERVICE.privileged),
        devices: items(node, SERVICE.devices, device),
        device_rules: texts(node, SERVICE.device_cgroup_rules),
        pid: parsed(node, SERVICE.pid).unwrap_or_default(),
        ipc: parsed(node, SERVICE.ipc).unwrap_or_default(),
        uts_of_host: text(node, SERVICE.uts) == "host",
        cgroups_of_host: text(node, SERVICE.cgroup) == "host",
        cgroup_parent: text(node, SERVICE.cgroup_parent),
        domainname: text(node, SERVICE.domainname),
        shm_size: parsed(node, SERVICE.shm_size).unwrap_or_default(),
        cpu_shares: parsed(node, SERVICE.cpu_shares).unwrap_or(0),
        cpuset_cpus: text(node, SERVICE.cpuset),
        // -1 is no `u32`, and means the setting of the node.
        memory_swappiness: parsed(node, SERVICE.mem_swappiness),
        oom_kill_disable: flag(node, SERVICE.oom_kill_disable),
        disk_weight: disks.and_then(|disks| parsed(disks, DISKS.weight)).unwrap_or(0),
        disks: disks.map(disk_limits).unwrap_or_default(),
        expand_variables: flag(node, SERVICE.expand_variables),
        fs_group: parsed(node, SERVICE.fs_group),
        non_root: flag(node, SERVICE.non_root),
        create_subpaths: flag(node, SERVICE.create_subpaths),
        open_new_volumes: flag(node, SERVICE.open_new_volumes),
        primary_group: parsed(node, SERVICE.primary_group),
        // The conversion sets these from `security_opt`.
        seccomp: Seccomp::default(),
        apparmor: String::new(),
        unmasked: false,
        // `mem_reservation` is among the resources of the service.
        memory_reservation: Bytes(0),
        // A stack file has no key for this.
        cpuset_mems: String::new(),
        // Only containers without a service have these.
        mac_address: String::new(),
        volumes_from: Vec::new(),
        links: Vec::new(),
        image_mounts: Vec::new(),
    }
}

fn device(node: &YamlNode) -> Device {
    Device {
        host: text(node, DEVICE.source),
        container: text(node, DEVICE.target),
        access: text(node, DEVICE.permissions),
    }
}

/// The limits of `blkio_config`, by disk.
fn disk_limits(node: &YamlNode) -> Vec<DiskLimits> {
    let mut all: BTreeMap<String, DiskLimits> = BTreeMap::new();
    let mut add = |list: KeyRef, (path, key): (KeyRef, KeyRef), limit: fn(&mut DiskLimits) -> &mut u64| {
        for (path, value) in items(node, list, |item| (text(item, path), parsed(item, key))) {
            *limit(all.entry(path).or_default()) = value.unwrap_or(0);
        }
    };
    let weight = (DISK_WEIGHT.path, DISK_WEIGHT.weight);
    let bytes = (DISK_BYTES.path, DISK_BYTES.rate);
    let operations = (DISK_OPERATIONS.path, DISK_OPERATIONS.rate);
    add(DISKS.weight_device, weight, |disk| &mut disk.weight);
    add(DISKS.device_read_bps, bytes, |disk| &mut disk.read_bytes);
    add(DISKS.device_write_bps, bytes, |disk| &mut disk.write_bytes);
    add(DISKS.device_read_iops, operations, |disk| {
        &mut disk.read_operations
    });
    add(DISKS.device_write_iops, operations, |disk| {
        &mut disk.write_operations
    });
    all.into_iter()
        .map(|(path, disk)| DiskLimits { path, ..disk })
        .collect()
}
