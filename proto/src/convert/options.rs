//! Converts the options of a container, and the configuration of a container without a service, which has them beside its spec.

use model::Bytes;
use model::spec as m;

use super::WireError;
use crate::host::ContainerConfig;
use crate::secrets::{Classified, classify, field};
use crate::types as w;

// A viewer sees all of these.
classify! {
    w::HostOptions {
        privileged, devices, device_rules, pid, ipc, uts, shm_bytes, cpu_shares, cpuset_cpus, cpuset_mems,
        memory_reservation_bytes, oom_kill_disable, volumes_from, links, domainname, seccomp, unmasked, cgroup_parent,
        mac_address, disk_weight, disks, memory_swappiness, cgroupns, apparmor, image_mounts
    }
    w::ImageMount { image, subpath, target, image_id }
    w::DiskLimits { path, weight, read_bytes, write_bytes, read_operations, write_operations }
    w::Device { host, container, access }
}

/// Converts a list of structs to structs with the same fields.
macro_rules! same_fields {
    ($list:expr, $module:ident::$name:ident { $($field:ident),* }) => {
        $list.into_iter().map(|item| $module::$name { $($field: item.$field),* }).collect()
    };
}

impl From<&m::ContainerOptions> for w::HostOptions {
    fn from(options: &m::ContainerOptions) -> Self {
        let o = options.clone();
        let namespace = |is_of_host| if is_of_host { "host" } else { "" }.to_owned();
        Self {
            privileged: o.privileged,
            devices: same_fields!(
                o.devices,
                w::Device {
                    host,
                    container,
                    access
                }
            ),
            device_rules: o.device_rules,
            pid: o.pid.to_string(),
            ipc: o.ipc.to_string(),
            uts: namespace(o.uts_of_host),
            cgroupns: namespace(o.cgroups_of_host),
            cgroup_parent: o.cgroup_parent,
            seccomp: o.seccomp.as_str().to_owned(),
            apparmor: o.apparmor,
            unmasked: o.unmasked,
            domainname: o.domainname,
            shm_bytes: o.shm_size.0,
            cpu_shares: o.cpu_shares,
            cpuset_cpus: o.cpuset_cpus,
            cpuset_mems: o.cpuset_mems,
            memory_reservation_bytes: o.memory_reservation.0,
            memory_swappiness: o.memory_swappiness,
            oom_kill_disable: o.oom_kill_disable,
            disk_weight: o.disk_weight,
            disks: same_fields!(
                o.disks,
                w::DiskLimits {
                    path,
                    weight,
                    read_bytes,
                    write_bytes,
                    read_operations,
                    write_operations
                }
            ),
            mac_address: o.mac_address,
            volumes_from: o.volumes_from,
            links: o.links,
            image_mounts: same_fields!(
                o.image_mounts,
                w::ImageMount {
                    image,
                    subpath,
                    target,
                    image_id
                }
            ),
        }
    }
}

impl TryFrom<w::HostOptions> for m::ContainerOptions {
    type Error = WireError;
    fn try_from(o: w::HostOptions) -> Result<Self, WireError> {
        Ok(Self {
            privileged: o.privileged,
            devices: same_fields!(
                o.devices,
                m::Device {
                    host,
                    container,
                    access
                }
            ),
            device_rules: o.device_rules,
            pid: super::parse(&o.pid, "options.pid")?,
            ipc: super::parse(&o.ipc, "options.ipc")?,
            uts_of_host: o.uts == "host",
            cgroups_of_host: o.cgroupns == "host",
            cgroup_parent: o.cgroup_parent,
            seccomp: o.seccomp.into(),
            apparmor: o.apparmor,
            unmasked: o.unmasked,
            domainname: o.domainname,
            shm_size: Bytes(o.shm_bytes),
            cpu_shares: o.cpu_shares,
            cpuset_cpus: o.cpuset_cpus,
            cpuset_mems: o.cpuset_mems,
            memory_reservation: Bytes(o.memory_reservation_bytes),
            memory_swappiness: o.memory_swappiness,
            oom_kill_disable: o.oom_kill_disable,
            disk_weight: o.disk_weight,
            disks: same_fields!(
                o.disks,
                m::DiskLimits {
                    path,
                    weight,
                    read_bytes,
                    write_bytes,
                    read_operations,
                    write_operations
                }
            ),
            mac_address: o.mac_address,
            volumes_from: o.volumes_from,
            links: o.links,
            image_mounts: same_fields!(
                o.image_mounts,
                m::ImageMount {
                    image,
                    subpath,
                    target,
                    image_id
                }
            ),
        })
    }
}

impl ContainerConfig {
    /// The spec of the container, with its options.
    ///
    /// # Errors
    /// [`WireError`] if a field is malformed.
    pub fn spec(&self) -> Result<m::TaskSpec, WireError> {
        let mut task = self.task.clone().unwrap_or_default();
        // A restart policy of services has no effect here, so clients may leave it out.
        task.restart.get_or_insert_default();
        task.container.get_or_insert_default().options = self.options.clone().map(Box::new);
        task.try_into()
    }

    /// The same configuration with this spec. Its options stand where the daemons of all releases read them.
    #[must_use]
    pub fn with_spec(self, spec: &m::TaskSpec) -> Self {
        let mut task = w::TaskSpec::from(spec);
        let options = task.container.as_mut().and_then(|c| c.options.take());
        Self {
            task: Some(task),
            options: Some(*options.unwrap_or_default()),
            ..self
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn options_stay_where_the_last_release_has_them() {
        let plain = w::TaskSpec::from(&m::TaskSpec::default());
        assert_eq!(plain.container.as_ref().and_then(|c| c.options.as_ref()), None);
        let stored = ContainerConfig {
            task: Some(plain),
            options: Some(w::HostOptions {
                privileged: true,
                devices: vec![w::Device {
                    host: "/dev/a".into(),
                    container: "/dev/b".into(),
                    access: "r".into(),
                }],
                pid: "container:db".into(),
                ipc: "host".into(),
                uts: "host".into(),
                seccomp: "unconfined".into(),
                memory_swappiness: Some(0),
                links: vec!["db:db".into()],
                ..w::HostOptions::default()
            }),
            ..ContainerConfig::default()
        };
        let spec = stored.spec().unwrap();
        assert_eq!(
            spec.container.options.pid,
            m::SharedNamespace::Container("db".into())
        );
        assert_eq!(ContainerConfig::default().with_spec(&spec), stored);
        assert_eq!(w::TaskSpec::from(&spec).try_into(), Ok(spec));
    }
}
