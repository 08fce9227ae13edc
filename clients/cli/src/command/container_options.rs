//! Options that `run` and the commands for services share: privileges, devices, namespaces and shares of a container.
//!
//! An option that is not given leaves the spec as it is, so `service update` uses the same code.

use std::str::FromStr;

use deploy::grammar;
use model::Bytes;
use model::spec::{ContainerOptions, ContainerSpec, Device, DiskLimits, SharedNamespace};

use crate::caller::Caller;
use crate::client::Fail;
use crate::command::given::set;

// Shares of the node, which `update` can change while the container runs.
#[derive(clap::Args, Default)]
pub(crate) struct ShareFlags {
    /// Set the share of the CPU time when the CPUs are busy, relative to other containers [default: 1024]
    #[arg(long, short, value_name = "NUMBER")]
    pub(super) cpu_shares: Option<u64>,
    /// Use only these CPUs, such as 0-2,7 [default: all]
    #[arg(long, value_name = "CPUS")]
    pub(super) cpuset_cpus: Option<String>,
    /// Use only the memory of these NUMA nodes, such as 0,1 [default: all]
    #[arg(long, value_name = "NUMBERS")]
    pub(super) cpuset_mems: Option<String>,
    /// Keep this amount of memory for the container when the host runs short of it, such as 256m [default: none]
    #[arg(long, value_name = "BYTES")]
    pub(super) memory_reservation: Option<Bytes>,
    /// Set the share of the disk traffic when the disks are busy, relative to other containers, from 10 to 1000 [default: 500]
    #[arg(long, value_name = "NUMBER")]
    pub(super) blkio_weight: Option<u32>,
}

impl ShareFlags {
    pub(super) fn apply(&self, options: &mut ContainerOptions) {
        set(&self.cpu_shares, &mut options.cpu_shares);
        set(&self.cpuset_cpus, &mut options.cpuset_cpus);
        set(&self.cpuset_mems, &mut options.cpuset_mems);
        set(&self.memory_reservation, &mut options.memory_reservation);
        set(&self.blkio_weight, &mut options.disk_weight);
    }
}

// Options that a container keeps from its creation.
#[derive(clap::Args, Default)]
pub(super) struct OptionFlags {
    /// Give the container all capabilities and devices, and do not filter its system calls
    #[arg(long, num_args = 0..=1, default_missing_value = "true", require_equals = true, value_name = "BOOL")]
    privileged: Option<bool>,
    /// Add a Linux capability, such as NET_ADMIN, or ALL (repeatable)
    #[arg(long, value_name = "CAPABILITY")]
    cap_add: Vec<String>,
    /// Drop a Linux capability, such as CHOWN, or ALL (repeatable)
    #[arg(long, value_name = "CAPABILITY")]
    cap_drop: Vec<String>,
    /// Set a security option (repeatable): no-new-privileges[=true|false] forbids that set-user-ID programs and file capabilities grant
    /// more rights; seccomp=unconfined|builtin|FILE sets the filter for system calls; apparmor=unconfined|PROFILE sets the AppArmor profile;
    /// systempaths=unconfined|builtin shows all of /proc and /sys, or hides parts of them
    #[arg(long, value_name = "OPTION")]
    security_opt: Vec<String>,
    /// Give the container a device of its node (repeatable): a device file, or a device from the files in /etc/cdi, such as
    /// nvidia.com/gpu=0. ACCESS has the letters r (read), w (write) and m (create the device file) [default: rwm]
    #[arg(long, value_name = "PATH[:PATH_IN_CONTAINER][:ACCESS]")]
    device: Vec<String>,
    /// Give the container GPUs of NVIDIA: all, a number, or '"device=0,2"' with indexes or IDs. The node needs a file that describes them:
    /// nvidia-ctk cdi generate --output=/etc/cdi/nvidia.yaml
    #[arg(long, value_name = "GPUS")]
    gpus: Option<String>,
    /// Allow access to all devices of a kind, such as 'c 189:* rmw' (repeatable)
    #[arg(long, value_name = "RULE")]
    device_cgroup_rule: Vec<String>,
    /// Use the processes of the host or of another container: host, container:NAME (not for services), or '' for its own [default: own
    /// processes]
    #[arg(long, value_name = "NAMESPACE")]
    pid: Option<String>,
    /// Use the shared memory of the host or of another container: host, container:NAME (not for services) or private [default: private]
    #[arg(long, value_name = "NAMESPACE")]
    ipc: Option<String>,
    /// Use the hostname of the host: host, or '' for its own [default: own hostname]
    #[arg(long, value_name = "NAMESPACE")]
    uts: Option<String>,
    /// Show the container all cgroups of the host: host or private [default: private]
    #[arg(long, value_name = "NAMESPACE")]
    cgroupns: Option<String>,
    /// Create the cgroup of the container below this path or systemd slice [default: chosen by the host]
    #[arg(long, value_name = "PATH")]
    cgroup_parent: Option<String>,
    /// Set the domain name of the container [default: none]
    #[arg(long, value_name = "DOMAIN")]
    domainname: Option<String>,
    /// Set the size of /dev/shm, such as 256m [default: 64m]
    #[arg(long, value_name = "BYTES")]
    shm_size: Option<Bytes>,
    /// Never kill a process of the container because its memory limit is reached; the process waits instead
    #[arg(long, num_args = 0..=1, default_missing_value = "true", require_equals = true, value_name = "BOOL")]
    oom_kill_disable: Option<bool>,
    /// Set how readily the kernel swaps the memory of the container, from 0 to 100; -1: as the host says. Hosts with cgroup v2 ignore this
    /// [default: -1]
    #[arg(long, value_name = "NUMBER", allow_negative_numbers = true, value_parser = clap::value_parser!(i32).range(-1..=100))]
    memory_swappiness: Option<i32>,
    /// Set --blkio-weight for one disk, such as /dev/sda:300 (repeatable)
    #[arg(long, value_name = "DISK:NUMBER")]
    blkio_weight_device: Vec<String>,
    /// Limit how much the container reads from a disk each second, such as /dev/sda:10mb (repeatable)
    #[arg(long, value_name = "DISK:BYTES")]
    device_read_bps: Vec<String>,
    /// Limit how often the container reads from a disk each second, such as /dev/sda:1000 (repeatable)
    #[arg(long, value_name = "DISK:NUMBER")]
    device_read_iops: Vec<String>,
    /// Limit how much the container writes to a disk each second, such as /dev/sda:10mb (repeatable)
    #[arg(long, value_name = "DISK:BYTES")]
    device_write_bps: Vec<String>,
    /// Limit how often the container writes to a disk each second, such as /dev/sda:1000 (repeatable)
    #[arg(long, value_name = "DISK:NUMBER")]
    device_write_iops: Vec<String>,
}

impl OptionFlags {
    /// Applies the given options to a spec.
    ///
    /// # Errors
    /// [`Fail`] if a value is wrong.
    pub(super) fn apply(&self, c: &mut ContainerSpec, caller: &Caller<'_>) -> Result<(), Fail> {
        c.cap_add.extend(self.cap_add.clone());
        c.cap_drop.extend(self.cap_drop.clone());
        for text in &self.security_opt {
            security_opt(text, c, caller)?;
        }
        let o = &mut c.options;
        set(&self.privileged, &mut o.privileged);
        set(&self.cgroup_parent, &mut o.cgroup_parent);
        set(&self.domainname, &mut o.domainname);
        set(&self.shm_size, &mut o.shm_size);
        set(&self.oom_kill_disable, &mut o.oom_kill_disable);
        if let Some(number) = self.memory_swappiness {
            o.memory_swappiness = u32::try_from(number).ok();
        }
        set(&namespace("pid", self.pid.as_deref(), &[""])?, &mut o.pid);
        set(
            &namespace("ipc", self.ipc.as_deref(), &["", "private", "shareable"])?,
            &mut o.ipc,
        );
        set(&is_of_host("uts", self.uts.as_deref(), "")?, &mut o.uts_of_host);
        set(
            &is_of_host("cgroupns", self.cgroupns.as_deref(), "private")?,
            &mut o.cgroups_of_host,
        );
        self.devices(o)?;
        self.disks(&mut o.disks)?;
        Ok(o.check()?)
    }

    /// Adds devices and rules. A device replaces an earlier one at the same place.
    fn devices(&self, o: &mut ContainerOptions) -> Result<(), Fail> {
        let gpus = self.gpus.as_deref().map(grammar::parse_gpus).transpose()?;
        let texts = self.device.iter().chain(gpus.iter().flatten());
        let added: Vec<Device> = texts.map(|text| text.as_str().into()).collect();
        let place = |d: &Device| {
            if d.container.is_empty() {
                d.host.clone()
            } else {
                d.container.clone()
            }
        };
        o.devices
            .retain(|old| !added.iter().any(|new| place(new) == place(old)));
        o.devices.extend(added);
        o.device_rules
            .retain(|old| !self.device_cgroup_rule.contains(old));
        o.device_rules.extend(self.device_cgroup_rule.clone());
        Ok(())
    }

    /// Adds limits for disks. A limit replaces the earlier one of its kind for that disk, and 0 removes it.
    fn disks(&self, disks: &mut Vec<DiskLimits>) -> Result<(), Fail> {
        type Read = fn(&str) -> Result<(String, u64), String>;
        type Limit = fn(&mut DiskLimits) -> &mut u64;
        let bytes: Read = |text| of_disk(text).map(|(path, Bytes(bytes))| (path, bytes));
        let kinds: [(&[String], Read, Limit); 5] = [
            (&self.blkio_weight_device, of_disk, |d| &mut d.weight),
            (&self.device_read_bps, bytes, |d| &mut d.read_bytes),
            (&self.device_write_bps, bytes, |d| &mut d.write_bytes),
            (&self.device_read_iops, of_disk, |d| &mut d.read_operations),
            (&self.device_write_iops, of_disk, |d| &mut d.write_operations),
        ];
        for (texts, read, limit) in kinds {
            for text in texts {
                let (path, value) = read(text)?;
                // Each entry has one limit.
                disks.retain_mut(|old| old.path != path || *limit(old) == 0);
                let mut new = DiskLimits {
                    path,
                    ..DiskLimits::default()
                };
                *limit(&mut new) = value;
                disks.extend((value > 0).then_some(new));
            }
        }
        Ok(())
    }
}

/// Parses a limit for one disk, such as `/dev/sda:10mb`.
fn of_disk<N: FromStr>(text: &str) -> Result<(String, N), String> {
    let disk = text.rsplit_once(':').filter(|(path, _)| path.starts_with('/'));
    let read = disk.and_then(|(path, value)| Some((path.to_owned(), value.parse().ok()?)));
    read.ok_or_else(|| {
        format!(
            "\"{text}\" is not a limit for a disk: write its device file and the limit, such as /dev/sda:100"
        )
    })
}

fn security_opt(text: &str, c: &mut ContainerSpec, caller: &Caller<'_>) -> Result<(), Fail> {
    let wrong = |why| Fail::new(format!("--security-opt {why}"));
    if let Some(path) = grammar::set_security_opt(text, c).map_err(|why| wrong(why.0))? {
        let profile = grammar::parse_seccomp_profile(path, (caller.file)(path)?);
        c.options.seccomp = profile.map_err(|why| wrong(format!("{text}: {why}")))?;
    }
    Ok(())
}

/// Reads an option for a namespace that containers can share. `own` has the words for a namespace of the container's own.
fn namespace(flag: &str, value: Option<&str>, own: &[&str]) -> Result<Option<SharedNamespace>, Fail> {
    let read = |value: &str| {
        let found = value
            .parse()
            .ok()
            .filter(|n| *n != SharedNamespace::Own || own.contains(&value));
        found.ok_or_else(|| no_such_namespace(flag, value, "host or container:NAME"))
    };
    value.map(read).transpose()
}

/// Reads an option for a namespace that is either that of the host, or the container's own.
fn is_of_host(flag: &str, value: Option<&str>, own: &str) -> Result<Option<bool>, Fail> {
    match value {
        Some(other) if !["", own, "host"].contains(&other) => Err(no_such_namespace(flag, other, "host")),
        _ => Ok(value.map(|value| value == "host")),
    }
}

fn no_such_namespace(flag: &str, value: &str, words: &str) -> Fail {
    Fail::new(format!(
        "--{flag} {value}: rswarm does not support this namespace: use {words}"
    ))
}

#[cfg(test)]
mod tests {
    use clap::Parser;

    use super::*;

    #[derive(Parser)]
    struct Line {
        #[command(flatten)]
        flags: OptionFlags,
    }

    #[test]
    fn a_second_line_changes_only_what_it_names() {
        for (first, second, left) in [
            ("--privileged --ipc host", "--privileged=false", "--ipc host"),
            (
                "--pid host --uts host --cgroupns host",
                "--pid '' --cgroupns private",
                "--uts host",
            ),
            (
                "--device /dev/a --device /dev/b",
                "--device /dev/a:r",
                "--device /dev/b, /dev/a:r",
            ),
            (
                "--device-cgroup-rule 'c 1:2 r'",
                "--device-cgroup-rule 'c 1:2 r'",
                "--device-cgroup-rule c 1:2 r",
            ),
            (
                "--device-read-iops /dev/a:1 --device-write-iops /dev/a:2",
                "--device-read-iops /dev/a:0 --device-write-iops /dev/a:3",
                "--device-write-iops /dev/a:3",
            ),
            (
                "--security-opt seccomp=unconfined --security-opt systempaths=unconfined --memory-swappiness 0",
                "--security-opt seccomp=builtin --security-opt systempaths=builtin --memory-swappiness -1",
                "",
            ),
        ] {
            let mut spec = ContainerSpec::default();
            for line in [first, second] {
                let flags = Line::parse_from(shlex::split(&format!("update {line}")).unwrap()).flags;
                flags
                    .apply(&mut spec, &Caller::this())
                    .map_err(|e| e.message)
                    .unwrap();
            }
            let given = spec.options.given().into_iter();
            let given: Vec<String> = given.map(|(flag, value)| format!("{flag} {value}")).collect();
            assert_eq!(given.join(" "), left, "{second}");
        }
    }
}
