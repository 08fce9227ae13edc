//! Settings that only containers without a service have: devices, limits of disks, privileges and namespaces of others.

use std::sync::Arc;

use model::object::Task;
use model::spec::is_cdi_device;
use proto::host as w;
use runtime::{ContainerConfig, DeviceConfig, DiskLimits, NamespaceOf, Runtime, SeccompConfig};
use rustix::fs::FileType;

use super::{ContainerError, HostContainers, change};
use crate::cdi;

/// The moment for which a configuration is made.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Moment {
    /// The container is created, and nothing runs yet.
    Creation,
    /// The program starts, so other containers whose namespaces it uses must run.
    Start,
}

/// Adds the settings that only containers without a service have to the configuration for the runtime.
pub(super) fn apply(
    host: &HostContainers,
    config: &w::ContainerConfig,
    made: &mut ContainerConfig,
    moment: Moment,
) -> Result<(), ContainerError> {
    let options = config.options.clone().unwrap_or_default();
    made.resources = change::resources(config);
    made.resources.disks = options.disks.iter().map(disk_limits).collect::<Result<_, _>>()?;
    made.privileged = options.privileged;
    made.stdin_once = config.stdin_once;
    let described = options.devices.iter().map(|device| device.host.as_str());
    if moment == Moment::Start {
        cdi::add_devices(made, described).map_err(ContainerError::Invalid)?;
    }
    let files = options
        .devices
        .iter()
        .filter(|device| !is_cdi_device(&device.host));
    made.devices.extend(files.map(|device| DeviceConfig {
        host: (&device.host).into(),
        container: device.container.clone(),
        access: device.access.clone(),
    }));
    made.device_rules = options.device_rules;
    made.uts_of_host = options.uts == "host";
    made.cgroups_of_host = options.cgroupns == "host";
    made.shm_bytes = options.shm_bytes;
    made.seccomp = match options.seccomp.as_str() {
        "" => SeccompConfig::Default,
        "unconfined" => SeccompConfig::Unconfined,
        profile => SeccompConfig::Profile(profile.to_owned()),
    };
    made.apparmor = options.apparmor;
    made.cgroup_parent = options.cgroup_parent;
    made.unmasked = options.unmasked;
    made.domainname = options.domainname;
    if moment == Moment::Start {
        made.pid = namespace(host, "--pid", &options.pid)?;
        made.ipc = namespace(host, "--ipc", &options.ipc)?;
    }
    Ok(())
}

/// Finds the disk whose traffic is limited.
fn disk_limits(limits: &w::DiskLimits) -> Result<DiskLimits, ContainerError> {
    let path = &limits.path;
    let invalid = |why: &str| {
        ContainerError::Invalid(format!(
            "the traffic with {path} cannot be limited: {why}: name the device file of a whole disk, such as /dev/sda"
        ))
    };
    let found = rustix::fs::stat(path).map_err(|error| invalid(&error.to_string()))?;
    if FileType::from_raw_mode(found.st_mode) != FileType::BlockDevice {
        return Err(invalid("it is not a disk"));
    }
    Ok(DiskLimits {
        device: (rustix::fs::major(found.st_rdev), rustix::fs::minor(found.st_rdev)),
        weight: limits.weight,
        read_bytes: limits.read_bytes,
        write_bytes: limits.write_bytes,
        read_operations: limits.read_operations,
        write_operations: limits.write_operations,
    })
}

/// Warnings for the creator of a container about settings that this host does not have.
pub(super) fn warnings(config: &w::ContainerConfig, runtime: &Runtime) -> Vec<String> {
    let facts = runtime.facts();
    let options = config.options.clone().unwrap_or_default();
    let has_weight = options.disk_weight > 0 || options.disks.iter().any(|disk| disk.weight > 0);
    let rows = [
        (
            has_weight && facts.disk_weight.is_none(),
            "The disk weight has no effect: the scheduler of this host's disks has no weights. Choose the scheduler bfq.",
        ),
        (
            options.memory_swappiness.is_some() && facts.cgroup_v2,
            "The memory swappiness has no effect: hosts with cgroup v2 have one for all programs, vm.swappiness.",
        ),
        (
            options.memory_reservation_bytes > 0 && runtime.ignores_memory_reservations(),
            "The memory reservation has no effect: the kernel of this host has reservations only with cgroup v2.",
        ),
    ];
    let rows = rows.into_iter().filter(|(is_ignored, _)| *is_ignored);
    rows.map(|(_, text)| text.to_owned()).collect()
}

/// The namespace that an option such as `--pid` means.
fn namespace(host: &HostContainers, option: &str, mode: &str) -> Result<NamespaceOf, ContainerError> {
    match mode {
        // Others may share a namespace in each of these modes.
        "" | "private" | "shareable" => Ok(NamespaceOf::Own),
        "host" => Ok(NamespaceOf::Host),
        _ => match mode.strip_prefix("container:") {
            Some(other) => Ok(NamespaceOf::Process(host.running_process(other)?)),
            None => Err(ContainerError::Invalid(format!(
                "{option}={mode} is not valid: use host or container:NAME"
            ))),
        },
    }
}

/// Gives a container in the network of another one (`--network container:NAME`) the host name of the other one. Its
/// programs find their own address by this name.
pub(super) fn share_hostname(
    host: &HostContainers,
    config: &w::ContainerConfig,
    task: Arc<Task>,
) -> Arc<Task> {
    let other = config.network_mode.strip_prefix("container:");
    let other = other.and_then(|name| host.find(name).ok());
    let other = other.and_then(|other| other.as_task(&host.networks.addresses(&other.id)).ok());
    let Some(other) = other else {
        return task;
    };
    let mut spec = (*task.spec).clone();
    spec.host_network = other.spec.host_network;
    spec.container.hostname.clone_from(&other.spec.container.hostname);
    Arc::new(Task {
        spec: Arc::new(spec),
        addresses: other.addresses.clone(),
        ..(*task).clone()
    })
}
