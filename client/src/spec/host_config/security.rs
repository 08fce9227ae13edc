//! Privileges and namespaces of a container.

use std::collections::BTreeMap;

use serde::Deserialize;
use serde_json::{Value, json};

use super::{Parts, host_config};
use crate::spec::choice::choice;
use crate::spec::decode::Words;
use crate::spec::{SpecError, refuse};

/// Paths that a container cannot see, as the runtime chooses them.
const MASKED: [&str; 12] = [
    "/proc/asound",
    "/proc/acpi",
    "/proc/interrupts",
    "/proc/kcore",
    "/proc/keys",
    "/proc/latency_stats",
    "/proc/timer_list",
    "/proc/timer_stats",
    "/proc/sched_debug",
    "/proc/scsi",
    "/sys/firmware",
    "/sys/devices/virtual/powercap",
];
/// Paths that a container cannot change.
const READ_ONLY: [&str; 5] = [
    "/proc/bus",
    "/proc/fs",
    "/proc/irq",
    "/proc/sys",
    "/proc/sysrq-trigger",
];

#[derive(Default, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
struct SecurityJson {
    privileged: bool,
    cap_add: Words,
    cap_drop: Words,
    security_opt: Vec<String>,
    masked_paths: Option<Vec<String>>,
    readonly_paths: Option<Vec<String>>,
    readonly_rootfs: bool,
    group_add: Vec<String>,
    sysctls: BTreeMap<String, String>,
    init: Option<bool>,
    ipc_mode: String,
    pid_mode: String,
    uts_mode: String,
    userns_mode: String,
    cgroupns_mode: String,
    runtime: String,
    isolation: String,
}

pub(super) fn read(body: &Value, parts: &mut Parts) -> Result<(), SpecError> {
    let json: SecurityJson = host_config(body)?;
    // Containers share the user namespace of the host.
    choice("UsernsMode", &json.userns_mode, &[("host", ())])?;
    choice(
        "CgroupnsMode",
        &json.cgroupns_mode,
        &[("private", ()), ("host", ())],
    )?;
    parts.options.cgroupns = Some(json.cgroupns_mode)
        .filter(|mode| mode == "host")
        .unwrap_or_default();
    choice("Isolation", &json.isolation, &[("default", ())])?;
    parts.form.isolation = json.isolation;
    // The module for devices reads what `nvidia` means.
    let runtimes = ["rswarm", "runc", "io.containerd.runc.v2", super::devices::NVIDIA].map(|name| (name, ()));
    choice("Runtime", &json.runtime, &runtimes)?;
    parts.options.privileged = json.privileged;
    parts.options.unmasked = unmasked(json.masked_paths, json.readonly_paths)?;
    parts.options.pid = namespace("PidMode", &json.pid_mode, &["host"])?;
    parts.options.uts = namespace("UTSMode", &json.uts_mode, &["host"])?;
    let ipc = namespace("IpcMode", &json.ipc_mode, &["host", "private", "shareable"])?;
    parts.form.ipc_shareable = ipc == "shareable";
    // Other containers may join the namespace of each container.
    parts.options.ipc = Some(ipc)
        .filter(|ipc| ipc != "private" && ipc != "shareable")
        .unwrap_or_default();
    for option in &json.security_opt {
        security_option(option, parts)?;
    }
    parts.form.security = json.security_opt;
    let container = &mut parts.task.container;
    container.cap_add = json.cap_add.0;
    container.cap_drop = json.cap_drop.0;
    container.read_only = json.readonly_rootfs;
    container.groups = json.group_add;
    container.sysctls = json.sysctls;
    container.init = json.init;
    Ok(())
}

/// Checks the mode of a namespace: one of these words, `container:ID`, or empty for a namespace of its own.
fn namespace(setting: &str, mode: &str, words: &[&str]) -> Result<String, SpecError> {
    let is_container = mode.strip_prefix("container:").is_some_and(|id| !id.is_empty());
    if mode.is_empty() || words.contains(&mode) || (is_container && setting != "UTSMode") {
        return Ok(mode.to_owned());
    }
    Err(SpecError::Invalid(format!(
        "{setting} \"{mode:.200}\" is not supported: use {}, or leave it out",
        words.join(" or ")
    )))
}

/// Whether the container sees all of `/proc` and `/sys`. The docker command sends two empty lists for
/// `--security-opt systempaths=unconfined`. Programs that copy a container send the lists of its inspection.
fn unmasked(masked: Option<Vec<String>>, read_only: Option<Vec<String>>) -> Result<bool, SpecError> {
    if let (Some([]), Some([])) = (masked.as_deref(), read_only.as_deref()) {
        return Ok(true);
    }
    for (setting, list, usual) in [
        ("MaskedPaths", masked, &MASKED[..]),
        ("ReadonlyPaths", read_only, &READ_ONLY[..]),
    ] {
        let is_usual =
            |list: Vec<String>| !list.is_empty() && list.iter().all(|path| usual.contains(&path.as_str()));
        refuse(
            !list.is_none_or(is_usual),
            &format!("{setting} with a list of its own"),
            "leave it out, or send empty lists for both MaskedPaths and ReadonlyPaths",
        )?;
    }
    Ok(false)
}

/// Reads a security option, such as `seccomp=unconfined`. Old clients write a colon instead of the equals sign.
fn security_option(text: &str, parts: &mut Parts) -> Result<(), SpecError> {
    let (name, value) = text.split_once(['=', ':']).unwrap_or((text, ""));
    match (name, value) {
        ("no-new-privileges", "" | "true" | "1") => parts.task.container.no_new_privileges = true,
        ("no-new-privileges", "false" | "0") => parts.task.container.no_new_privileges = false,
        ("seccomp", "builtin") => parts.options.seccomp = String::new(),
        ("seccomp", "unconfined") => parts.options.seccomp = value.to_owned(),
        ("seccomp", profile) if profile.starts_with('{') => parts.options.seccomp = profile.to_owned(),
        ("systempaths", "unconfined") => parts.options.unmasked = true,
        ("apparmor", profile) => parts.options.apparmor = profile.to_owned(),
        // The runtime does not use SELinux.
        ("label", "disable") | ("writable-cgroups", "false") => {}
        _ => {
            return Err(SpecError::unsupported(
                &format!("the security option \"{text:.200}\""),
                "use no-new-privileges, apparmor, systempaths=unconfined, or seccomp with unconfined or a profile in JSON",
            ));
        }
    }
    Ok(())
}

/// The security options in the words of the client, or those that say the same.
fn security_options(parts: &Parts) -> Vec<String> {
    if !parts.form.security.is_empty() {
        return parts.form.security.clone();
    }
    let mut all = Vec::new();
    if parts.task.container.no_new_privileges {
        all.push("no-new-privileges".to_owned());
    }
    if !parts.options.seccomp.is_empty() {
        all.push(format!("seccomp={}", parts.options.seccomp));
    }
    if !parts.options.apparmor.is_empty() {
        all.push(format!("apparmor={}", parts.options.apparmor));
    }
    all
}

pub(super) fn shown(parts: &Parts) -> Value {
    let (container, options) = (&parts.task.container, &parts.options);
    let (masked, read_only) = if options.unmasked {
        (&[][..], &[][..])
    } else {
        (&MASKED[..], &READ_ONLY[..])
    };
    let ipc = match options.ipc.as_str() {
        "" if parts.form.ipc_shareable => "shareable",
        "" => "private",
        mode => mode,
    };
    let cgroupns = if options.cgroupns.is_empty() {
        "private"
    } else {
        &options.cgroupns
    };
    json!({
        "Privileged": options.privileged, "CapAdd": container.cap_add, "CapDrop": container.cap_drop,
        "SecurityOpt": security_options(parts), "MaskedPaths": masked, "ReadonlyPaths": read_only,
        "ReadonlyRootfs": container.read_only, "GroupAdd": container.groups, "Sysctls": container.sysctls, "Init": container.init,
        "IpcMode": ipc, "PidMode": options.pid, "UTSMode": options.uts, "UsernsMode": "", "CgroupnsMode": cgroupns,
        "Runtime": "runc", "Isolation": parts.form.isolation,
    })
}
