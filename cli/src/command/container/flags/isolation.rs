//! Options that make the isolation of a container stricter or weaker: capabilities, devices, namespaces and kernel settings.

use deploy::grammar;
use model::spec::is_cdi_device;
use proto::host::{Device, HostOptions};

use super::Draft;
use crate::caller::Caller;
use crate::client::Fail;
use crate::command::network::pairs;

/// Options for the isolation of a container from its host.
#[derive(clap::Args, Default)]
pub(super) struct IsolationFlags {
    /// Give the container all capabilities and devices, and do not filter its system calls
    #[arg(long)]
    privileged: bool,
    /// Add a Linux capability, such as NET_ADMIN, or ALL (repeatable)
    #[arg(long, value_name = "CAPABILITY")]
    cap_add: Vec<String>,
    /// Drop a Linux capability, such as CHOWN, or ALL (repeatable)
    #[arg(long, value_name = "CAPABILITY")]
    cap_drop: Vec<String>,
    /// Set a security option (repeatable): no-new-privileges[=true|false] forbids that set-user-ID programs and file capabilities grant
    /// more rights; seccomp=unconfined|FILE sets the filter for system calls; apparmor=unconfined|PROFILE sets the AppArmor profile;
    /// systempaths=unconfined shows all of /proc and /sys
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
    /// Set a kernel parameter of the container, such as net.core.somaxconn=1024 (repeatable)
    #[arg(long, value_name = "NAME=VALUE")]
    sysctl: Vec<String>,
    /// Use the processes of the host or of another container: host or container:NAME [default: own processes]
    #[arg(long, default_value = "", hide_default_value = true, value_name = "NAMESPACE")]
    pid: String,
    /// Use the shared memory of the host or of another container: host or container:NAME [default: own shared memory]
    #[arg(long, default_value = "", hide_default_value = true, value_name = "NAMESPACE")]
    ipc: String,
    /// Use the hostname of the host: host [default: own hostname]
    #[arg(long, default_value = "", hide_default_value = true, value_name = "NAMESPACE")]
    uts: String,
    /// Show the container all cgroups of the host: host or private [default: private]
    #[arg(long, default_value = "", hide_default_value = true, value_name = "NAMESPACE")]
    cgroupns: String,
    /// Create the cgroup of the container below this path or systemd slice [default: chosen by the host]
    #[arg(long, default_value = "", hide_default_value = true, value_name = "PATH")]
    cgroup_parent: String,
}

impl IsolationFlags {
    pub(super) fn apply(&self, draft: &mut Draft, caller: &Caller<'_>) -> Result<(), Fail> {
        let c = &mut draft.task.container;
        c.cap_add.clone_from(&self.cap_add);
        c.cap_drop.clone_from(&self.cap_drop);
        c.sysctls = pairs(&self.sysctl);
        let options = &mut draft.options;
        for text in &self.security_opt {
            if let Some(allowed) = security_opt(text, options, caller)? {
                c.no_new_privileges = allowed;
            }
        }
        options.privileged = self.privileged;
        options.devices = self
            .device
            .iter()
            .map(|text| device(text))
            .collect::<Result<_, _>>()?;
        if let Some(text) = &self.gpus {
            let names = grammar::parse_gpus(text)?;
            options.devices.extend(names.into_iter().map(described));
        }
        for rule in &self.device_cgroup_rule {
            check_rule(rule)?;
        }
        options.device_rules.clone_from(&self.device_cgroup_rule);
        options.pid = namespace("pid", &self.pid, &[], true)?;
        options.ipc = namespace("ipc", &self.ipc, &["private", "shareable"], true)?;
        options.uts = namespace("uts", &self.uts, &[], false)?;
        options.cgroupns = namespace("cgroupns", &self.cgroupns, &["private"], false)?;
        options.cgroup_parent.clone_from(&self.cgroup_parent);
        Ok(())
    }
}

/// Applies a security option. Returns the value of `no-new-privileges` if it is that option.
fn security_opt(text: &str, options: &mut HostOptions, caller: &Caller<'_>) -> Result<Option<bool>, Fail> {
    match text.split_once(['=', ':']) {
        Some(("seccomp", "unconfined")) => options.seccomp = "unconfined".into(),
        Some(("seccomp", "builtin")) => options.seccomp.clear(),
        Some(("seccomp", path)) => {
            let profile = (caller.file)(path)?;
            if let Err(e) = serde_json::from_str::<serde::de::IgnoredAny>(&profile) {
                return Err(Fail::new(format!(
                    "--security-opt {text}: {path} is not JSON: {e}"
                )));
            }
            options.seccomp = profile;
        }
        Some(("systempaths", "unconfined")) => options.unmasked = true,
        Some(("apparmor", profile)) => options.apparmor = profile.into(),
        // No container has a label of SELinux.
        Some(("label", "disable")) => {}
        Some(("label", _)) => {
            return Err(Fail::new(format!(
                "--security-opt {text}: rswarm does not support SELinux: leave this option out"
            )));
        }
        _ => return Ok(Some(grammar::parse_security_opt(text)?)),
    }
    Ok(None)
}

/// A device that its vendor describes in a file of the host, by its name.
fn described(name: String) -> Device {
    Device {
        host: name,
        ..Device::default()
    }
}

/// Parses `PATH[:PATH_IN_CONTAINER][:ACCESS]`, or the name of a device that its vendor describes.
fn device(text: &str) -> Result<Device, Fail> {
    if is_cdi_device(text) {
        return Ok(described(text.to_owned()));
    }
    let is_access = |part: &str| !part.is_empty() && part.chars().all(|c| "rwm".contains(c));
    let parts: Vec<&str> = text.split(':').collect();
    let (host, container, access) = match parts.as_slice() {
        [host] => (*host, *host, "rwm"),
        [host, access] if is_access(access) => (*host, *host, *access),
        [host, container] => (*host, *container, "rwm"),
        [host, container, access] if is_access(access) => (*host, *container, *access),
        _ => ("", "", ""),
    };
    if !host.starts_with('/') || !container.starts_with('/') {
        return Err(Fail::new(format!(
            "--device {text}: write a path, such as /dev/ttyUSB0 or /dev/sda:/dev/xvda:r"
        )));
    }
    Ok(Device {
        host: host.into(),
        container: container.into(),
        access: access.into(),
    })
}

/// Checks a rule such as `c 189:* rmw`: a kind, two numbers or `*`, and the access.
fn check_rule(text: &str) -> Result<(), Fail> {
    let is_number = |part: &str| part == "*" || part.parse::<u32>().is_ok();
    let parts: Vec<&str> = text.split(' ').collect();
    let valid = match parts.as_slice() {
        [kind, numbers, access] => {
            let numbers = numbers.split_once(':');
            ["a", "b", "c"].contains(kind)
                && numbers.is_some_and(|(major, minor)| is_number(major) && is_number(minor))
                && !access.is_empty()
                && access.chars().all(|c| "rwm".contains(c))
        }
        _ => false,
    };
    if valid {
        return Ok(());
    }
    Err(Fail::new(format!(
        "--device-cgroup-rule {text}: write a kind (a, b or c), MAJOR:MINOR and the access, such as 'c 189:* rmw'"
    )))
}

/// Checks the value of an option for a namespace, and returns it; empty for a namespace of the container's own.
fn namespace(flag: &str, value: &str, own: &[&str], may_share: bool) -> Result<String, Fail> {
    if own.contains(&value) {
        return Ok(String::new());
    }
    let other = value.strip_prefix("container:").filter(|name| !name.is_empty());
    if ["", "host"].contains(&value) || (may_share && other.is_some()) {
        return Ok(value.to_owned());
    }
    let words = if may_share {
        "host or container:NAME"
    } else {
        "host"
    };
    Err(Fail::new(format!(
        "--{flag} {value}: rswarm does not support this namespace: use {words}"
    )))
}
