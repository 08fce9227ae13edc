//! Settings of a container that Docker has only for containers without a service: privileges, devices, namespaces and shares.

use std::fmt;
use std::ops::RangeInclusive;
use std::str::FromStr;

use super::is_cdi_device;
use crate::{Bytes, InvalidValue};

/// The CPU weights that the kernel accepts.
const CPU_SHARES: RangeInclusive<u64> = 2..=262_144;
/// The disk weights that the kernel accepts.
const DISK_WEIGHTS: RangeInclusive<u64> = 10..=1_000;
/// The highest swappiness, as in Docker.
const SWAPPINESS_MAX: u32 = 100;

/// Privileges, devices, namespaces and shares of a container. Zero and an empty text mean the default.
#[derive(Debug, Clone, PartialEq, Eq, Default, model_derive::Spec)]
pub struct ContainerOptions {
    /// Whether the container has all capabilities and devices, and no filter for system calls.
    #[spec(visible)]
    pub privileged: bool,
    /// Devices of the node that the container may use.
    #[spec(visible)]
    pub devices: Vec<Device>,
    /// Rules for the access to further devices, such as `c 189:* rmw`.
    #[spec(visible, name = "device_cgroup_rules")]
    pub device_rules: Vec<String>,
    /// Namespace for processes.
    #[spec(visible)]
    pub pid: SharedNamespace,
    /// Namespace for shared memory, semaphores and message queues.
    #[spec(visible)]
    pub ipc: SharedNamespace,
    /// Whether the container has the host name of its node.
    #[spec(own_conversion)]
    pub uts_of_host: bool,
    /// Whether the container sees all cgroups of its node.
    #[spec(own_conversion)]
    pub cgroups_of_host: bool,
    /// Path or systemd slice below which the container gets its cgroup.
    #[spec(visible)]
    pub cgroup_parent: String,
    /// Filter for system calls.
    #[spec(visible)]
    pub seccomp: Seccomp,
    /// Name of a loaded AppArmor profile, or `unconfined`.
    #[spec(visible)]
    pub apparmor: String,
    /// Whether the container sees all of `/proc` and `/sys`.
    #[spec(visible)]
    pub unmasked: bool,
    /// Domain name of the container.
    #[spec(visible)]
    pub domainname: String,
    /// Size of `/dev/shm`; the default is 64 MiB.
    #[spec(visible, wire = shm_bytes)]
    pub shm_size: Bytes,
    /// Weight of the container when the CPUs are busy; the default is 1024.
    #[spec(visible)]
    pub cpu_shares: u64,
    /// CPUs that the container may use, such as `0-2,7`.
    #[spec(visible)]
    pub cpuset_cpus: String,
    /// Memory nodes that the container may use, such as `0,1`.
    #[spec(visible)]
    pub cpuset_mems: String,
    /// Memory that the kernel leaves to the container when the node runs short of it. The scheduler does not count it.
    #[spec(visible, wire = memory_reservation_bytes)]
    pub memory_reservation: Bytes,
    /// How readily the kernel swaps the memory of the container; absent: as the node says.
    #[spec(visible)]
    pub memory_swappiness: Option<u32>,
    /// Whether the container waits for free memory at its limit, instead of losing a process.
    #[spec(visible)]
    pub oom_kill_disable: bool,
    /// Weight of the container when the disks are busy; the default is 500.
    #[spec(visible)]
    pub disk_weight: u32,
    /// Limits for the traffic with single disks.
    #[spec(visible)]
    pub disks: Vec<DiskLimits>,
    /// MAC address of the container. Not for services.
    #[spec(visible)]
    pub mac_address: String,
    /// Containers whose volumes are mounted too, as `NAME[:ro]`. Not for services.
    #[spec(visible)]
    pub volumes_from: Vec<String>,
    /// Names for other containers, as `NAME:ALIAS`. Not for services.
    #[spec(visible)]
    pub links: Vec<String>,
    /// Mounted files of other images. Not for services.
    #[spec(visible)]
    pub image_mounts: Vec<ImageMount>,
    /// Whether `$(NAME)` in variables, command and arguments stands for the value of an earlier variable.
    #[spec(visible)]
    pub expand_variables: bool,
    /// A further group of the process, which owns its volumes, secrets and configs.
    #[spec(visible)]
    pub fs_group: Option<u32>,
    /// Whether the start fails if the user is root.
    #[spec(visible)]
    pub non_root: bool,
    /// Whether a missing subpath of a volume is created. Such a subpath may be a template.
    #[spec(visible)]
    pub create_subpaths: bool,
    /// Whether every user can write to a new volume that the image does not fill.
    #[spec(visible)]
    pub open_new_volumes: bool,
    /// The first group of the process. Unlike a group in `user`, it leaves the user its groups from the image.
    #[spec(visible)]
    pub primary_group: Option<u32>,
}

impl ContainerOptions {
    /// The settings that differ from their defaults, each as the flag or key that sets it and its value.
    pub fn given(&self) -> Vec<(&'static str, String)> {
        let rows = |options: &Self| {
            // A new setting does not compile until it has its row.
            let Self {
                privileged,
                devices,
                device_rules,
                pid,
                ipc,
                uts_of_host,
                cgroups_of_host,
                cgroup_parent,
                seccomp,
                apparmor,
                unmasked,
                domainname,
                shm_size,
                cpu_shares,
                cpuset_cpus,
                cpuset_mems,
                memory_reservation,
                memory_swappiness,
                oom_kill_disable,
                disk_weight,
                disks,
                mac_address,
                volumes_from,
                links,
                image_mounts,
                expand_variables,
                fs_group,
                non_root,
                create_subpaths,
                open_new_volumes,
                primary_group,
            } = options;
            let word = |is_set: &bool, word: &str| if *is_set { word } else { "" }.to_owned();
            let of_disks = |limit: fn(&DiskLimits) -> u64| {
                let limited = disks.iter().filter(|disk| limit(disk) > 0);
                list(limited.map(|disk| format!("{}:{}", disk.path, limit(disk))))
            };
            [
                ("--privileged", privileged.to_string()),
                ("--device", list(devices)),
                ("--device-cgroup-rule", list(device_rules)),
                ("--pid", pid.to_string()),
                ("--ipc", ipc.to_string()),
                ("--uts", word(uts_of_host, "host")),
                ("--cgroupns", word(cgroups_of_host, "host")),
                ("--cgroup-parent", cgroup_parent.clone()),
                ("--security-opt seccomp", seccomp.as_str().to_owned()),
                ("--security-opt apparmor", apparmor.clone()),
                ("--security-opt systempaths", word(unmasked, "unconfined")),
                ("--domainname", domainname.clone()),
                ("--shm-size", shm_size.to_string()),
                ("--cpu-shares", cpu_shares.to_string()),
                ("--cpuset-cpus", cpuset_cpus.clone()),
                ("--cpuset-mems", cpuset_mems.clone()),
                ("--memory-reservation", memory_reservation.to_string()),
                ("--memory-swappiness", list(memory_swappiness)),
                ("--oom-kill-disable", oom_kill_disable.to_string()),
                ("--blkio-weight", disk_weight.to_string()),
                ("--blkio-weight-device", of_disks(|disk| disk.weight)),
                ("--device-read-bps", of_disks(|disk| disk.read_bytes)),
                ("--device-write-bps", of_disks(|disk| disk.write_bytes)),
                ("--device-read-iops", of_disks(|disk| disk.read_operations)),
                ("--device-write-iops", of_disks(|disk| disk.write_operations)),
                ("--mac-address", mac_address.clone()),
                ("--volumes-from", list(volumes_from)),
                ("--link", list(links)),
                (
                    "--mount type=image",
                    list(image_mounts.iter().map(|mount| &mount.image)),
                ),
                ("expand_variables", expand_variables.to_string()),
                ("fs_group", list(fs_group)),
                ("non_root", non_root.to_string()),
                ("create_subpaths", create_subpaths.to_string()),
                ("open_new_volumes", open_new_volumes.to_string()),
                ("primary_group", list(primary_group)),
            ]
        };
        if *self == Self::default() {
            return Vec::new();
        }
        let pairs = rows(self).into_iter().zip(rows(&Self::default()));
        pairs
            .filter_map(|(own, usual)| (own != usual).then_some(own))
            .collect()
    }

    /// Copies the settings that come from Kubernetes. Docker does not know them.
    pub const fn copy_settings_of_pods(&mut self, from: &Self) {
        self.expand_variables = from.expand_variables;
        self.fs_group = from.fs_group;
        self.non_root = from.non_root;
        self.create_subpaths = from.create_subpaths;
        self.open_new_volumes = from.open_new_volumes;
        self.primary_group = from.primary_group;
    }

    /// The flags of the settings that a service cannot have, because they name one container or one image of one node.
    pub fn not_for_services(&self) -> Vec<&'static str> {
        let is_of_other = |namespace| matches!(namespace, &SharedNamespace::Container(_));
        let rows = [
            (is_of_other(&self.pid), "--pid container:NAME"),
            (is_of_other(&self.ipc), "--ipc container:NAME"),
            (!self.mac_address.is_empty(), "--mac-address"),
            (!self.volumes_from.is_empty(), "--volumes-from"),
            (!self.links.is_empty(), "--link"),
            (!self.image_mounts.is_empty(), "--mount type=image"),
        ];
        rows.into_iter()
            .filter_map(|(given, flag)| given.then_some(flag))
            .collect()
    }

    /// Checks the values that are wrong on every node. Only the runtime of a node knows its devices, CPUs and profiles.
    ///
    /// # Errors
    /// One sentence about the first wrong value.
    pub fn check(&self) -> Result<(), InvalidValue> {
        self.devices.iter().try_for_each(Device::check)?;
        self.device_rules
            .iter()
            .try_for_each(|rule| check_device_rule(rule))?;
        if self.cpu_shares > 0 && !CPU_SHARES.contains(&self.cpu_shares) {
            return Err(InvalidValue(format!(
                "the CPU weight {} is not between {} and {}",
                self.cpu_shares,
                CPU_SHARES.start(),
                CPU_SHARES.end()
            )));
        }
        let mut weights = self
            .disks
            .iter()
            .map(|disk| disk.weight)
            .chain([self.disk_weight.into()]);
        if let Some(weight) = weights.find(|weight| *weight > 0 && !DISK_WEIGHTS.contains(weight)) {
            return Err(InvalidValue(format!(
                "the disk weight {weight} is not between {} and {}",
                DISK_WEIGHTS.start(),
                DISK_WEIGHTS.end()
            )));
        }
        if self.memory_swappiness > Some(SWAPPINESS_MAX) {
            return Err(InvalidValue(format!(
                "the swappiness of the memory must be a number from 0 to {SWAPPINESS_MAX}"
            )));
        }
        // The kernel takes this number for "no change".
        for (key, group) in [("fs_group", self.fs_group), ("primary_group", self.primary_group)] {
            if group == Some(u32::MAX) {
                return Err(InvalidValue(format!("{key} must be below {}", u32::MAX)));
            }
        }
        if self.uts_of_host && !self.domainname.is_empty() {
            return Err(
                "a container with the host name of the host cannot have a domain name of its own".into(),
            );
        }
        Ok(())
    }
}

fn list(items: impl IntoIterator<Item = impl ToString>) -> String {
    let texts: Vec<String> = items.into_iter().map(|item| item.to_string()).collect();
    texts.join(", ")
}

/// The owner of a namespace that a container uses.
#[derive(Debug, Clone, PartialEq, Eq, Default, model_derive::Spec)]
pub enum SharedNamespace {
    /// The container itself. Other containers may join it.
    #[default]
    #[spec(name = "private")]
    Own,
    /// The node.
    Host,
    /// Another container of the node, by its name or ID.
    Container(#[spec(name = "container")] String),
}

impl FromStr for SharedNamespace {
    type Err = InvalidValue;

    fn from_str(text: &str) -> Result<Self, InvalidValue> {
        match (text, text.strip_prefix("container:")) {
            ("" | "private" | "shareable", _) => Ok(Self::Own),
            ("host", _) => Ok(Self::Host),
            (_, Some(other)) if !other.is_empty() => Ok(Self::Container(other.to_owned())),
            _ => Err("rswarm does not support this namespace: use host or container:NAME".into()),
        }
    }
}

impl fmt::Display for SharedNamespace {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Own => Ok(()),
            Self::Host => f.write_str("host"),
            Self::Container(other) => write!(f, "container:{other}"),
        }
    }
}

/// The system calls that a container may use.
#[derive(Debug, Clone, PartialEq, Eq, Default, model_derive::Spec)]
pub enum Seccomp {
    /// Those of Docker's default profile. A privileged container may use all.
    #[default]
    Default,
    /// All system calls.
    Unconfined,
    /// Those of a profile in Docker's JSON.
    Profile(#[spec(name = "profile")] String),
}

impl Seccomp {
    /// An empty text, `unconfined`, or the profile.
    pub fn as_str(&self) -> &str {
        match self {
            Self::Default => "",
            Self::Unconfined => "unconfined",
            Self::Profile(profile) => profile,
        }
    }
}

impl From<String> for Seccomp {
    fn from(text: String) -> Self {
        match text.as_str() {
            "" => Self::Default,
            "unconfined" => Self::Unconfined,
            _ => Self::Profile(text),
        }
    }
}

/// A device of the node that a container may use.
#[derive(Debug, Clone, PartialEq, Eq, Default, model_derive::Spec)]
pub struct Device {
    /// Path on the node, or the name of a device that its vendor describes, such as `nvidia.com/gpu=0`.
    #[spec(visible)]
    pub host: String,
    /// Path in the container; empty: the same path.
    #[spec(visible, diff = in_path)]
    pub container: String,
    /// What the container may do, as a part of `rwm` (read, write, make); empty: everything.
    #[spec(visible)]
    pub access: String,
}

impl Device {
    fn check(&self) -> Result<(), String> {
        let is_file = self.host.starts_with('/')
            && (self.container.is_empty() || self.container.starts_with('/'))
            && (self.access.is_empty() || is_access(&self.access));
        if is_file || is_cdi_device(&self.host) {
            return Ok(());
        }
        Err(format!(
            "--device {:.200}: write a path, such as /dev/ttyUSB0 or /dev/sda:/dev/xvda:r",
            self.to_string()
        ))
    }
}

/// Splits `PATH[:PATH_IN_CONTAINER][:ACCESS]`, or takes the name of a device that its vendor describes. [`ContainerOptions::check`]
/// judges the parts.
impl From<&str> for Device {
    fn from(text: &str) -> Self {
        let (host, container, access) = match text.split_once(':') {
            _ if is_cdi_device(text) => (text, "", ""),
            None => (text, text, "rwm"),
            Some((host, access)) if is_access(access) => (host, host, access),
            Some((host, rest)) => {
                let (container, access) = rest.split_once(':').unwrap_or((rest, "rwm"));
                (host, container, access)
            }
        };
        Self {
            host: host.into(),
            container: container.into(),
            access: access.into(),
        }
    }
}

impl fmt::Display for Device {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.host)?;
        for (part, usual) in [(&self.container, self.host.as_str()), (&self.access, "rwm")] {
            if !part.is_empty() && part != usual {
                write!(f, ":{part}")?;
            }
        }
        Ok(())
    }
}

fn is_access(text: &str) -> bool {
    !text.is_empty() && "rwm".chars().filter(|c| text.contains(*c)).count() == text.len()
}

/// Checks a rule such as `c 189:* rmw`: a kind, two numbers or `*`, and the access.
fn check_device_rule(text: &str) -> Result<(), String> {
    let is_number = |part: &str| part == "*" || part.parse::<u32>().is_ok();
    if let ["a" | "b" | "c", numbers, access] = text.split(' ').collect::<Vec<_>>()[..]
        && numbers
            .split_once(':')
            .is_some_and(|(major, minor)| is_number(major) && is_number(minor))
        && is_access(access)
    {
        return Ok(());
    }
    Err(format!(
        "--device-cgroup-rule {text:.200}: write a kind (a, b or c), MAJOR:MINOR and the access, such as 'c 189:* rmw'"
    ))
}

/// Limits for the traffic of a container with one disk; zero: no limit.
#[derive(Debug, Clone, PartialEq, Eq, Default, model_derive::Spec)]
pub struct DiskLimits {
    /// Device file of the disk, such as `/dev/sda`.
    #[spec(visible, diff = in_path)]
    pub path: String,
    /// Weight for this disk, instead of [`ContainerOptions::disk_weight`].
    #[spec(visible)]
    pub weight: u64,
    /// Bytes that the container may read each second.
    #[spec(visible)]
    pub read_bytes: u64,
    /// Bytes that the container may write each second.
    #[spec(visible)]
    pub write_bytes: u64,
    /// Number of times that the container may read each second.
    #[spec(visible)]
    pub read_operations: u64,
    /// Number of times that the container may write each second.
    #[spec(visible)]
    pub write_operations: u64,
}

/// The files of another image in a container. They are read-only.
#[derive(Debug, Clone, PartialEq, Eq, Default, model_derive::Spec)]
pub struct ImageMount {
    /// Name or ID of the image, as the user wrote it.
    #[spec(visible)]
    pub image: String,
    /// File or folder of the image; empty: all files.
    #[spec(visible)]
    pub subpath: String,
    /// Absolute path in the container.
    #[spec(visible, diff = in_path)]
    pub target: String,
    /// ID of the image. The daemon sets it when it creates the container.
    #[spec(visible)]
    pub image_id: String,
}

#[cfg(test)]
mod tests {
    use super::*;

    type Change = fn(&mut ContainerOptions);

    fn with(change: Change) -> ContainerOptions {
        let mut options = ContainerOptions::default();
        change(&mut options);
        options
    }

    #[test]
    fn values_that_are_wrong_on_every_node_are_refused() {
        let rows: [(Change, &str); 10] = [
            (
                |o| o.devices.push("ttyUSB0".into()),
                "--device ttyUSB0: write a path",
            ),
            (|o| o.devices.push("/dev/a:/dev/b:rx".into()), "write a path"),
            (|o| o.devices.push("/dev/a:/dev/b:rr".into()), "write a path"),
            (|o| o.device_rules.push("x 1:2 r".into()), "write a kind"),
            (|o| o.cpu_shares = 1, "between 2 and 262144"),
            (|o| o.cpu_shares = 262_145, "between 2 and 262144"),
            (|o| o.disk_weight = 5, "between 10 and 1000"),
            (
                |o| {
                    o.disks.push(DiskLimits {
                        weight: 1001,
                        ..DiskLimits::default()
                    })
                },
                "between 10 and 1000",
            ),
            (|o| o.memory_swappiness = Some(101), "from 0 to 100"),
            (
                |o| (o.uts_of_host, o.domainname) = (true, "lan".into()),
                "domain name",
            ),
        ];
        for (change, part) in rows {
            let error = with(change).check().expect_err(part).to_string();
            assert!(error.contains(part), "{error}");
        }
    }

    #[test]
    fn only_given_settings_are_named() {
        assert_eq!(ContainerOptions::default().given(), []);
        let options = with(|o| {
            o.devices = vec!["/dev/a:r".into(), "amd.com/gpu=all".into()];
            o.memory_swappiness = Some(0);
        });
        assert_eq!(options.check(), Ok(()));
        let given = [
            ("--device", "/dev/a:r, amd.com/gpu=all"),
            ("--memory-swappiness", "0"),
        ];
        assert_eq!(
            options.given(),
            given.map(|(flag, value)| (flag, value.to_owned()))
        );
    }
}
