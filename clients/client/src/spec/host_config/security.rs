//! Privileges and namespaces of a container.

use std::collections::BTreeMap;

use files::kernel_paths::{MASKED, READ_ONLY};
use model::spec::{Seccomp, SharedNamespace};
use serde_json::Value;

use super::{Parts, host_config};
use crate::spec::choice::choice;
use crate::spec::decode::Words;
use crate::spec::form::{Form, forms, null_if_empty};
use crate::spec::{SpecError, refuse};

forms! {
    struct SecurityJson for Parts {
        privileged: bool => options.privileged,
        #[serde(serialize_with = "null_if_empty")]
        cap_add: Words => task.container.cap_add,
        #[serde(serialize_with = "null_if_empty")]
        cap_drop: Words => task.container.cap_drop,
        #[serde(serialize_with = "null_if_empty")]
        security_opt: Vec<String> => form.security,
        masked_paths: Option<Vec<String>>,
        readonly_paths: Option<Vec<String>>,
        readonly_rootfs: bool => task.container.read_only,
        #[serde(serialize_with = "null_if_empty")]
        group_add: Vec<String> => task.container.groups,
        sysctls: BTreeMap<String, String> => task.container.sysctls,
        init: Option<bool> => task.container.init,
        ipc_mode: String,
        pid_mode: String,
        uts_mode as "UTSMode": String,
        userns_mode: String,
        cgroupns_mode: String,
        runtime: String,
        isolation: String => form.isolation,
    }
}

pub(super) fn read(body: &Value, parts: &mut Parts) -> Result<(), SpecError> {
    let json: SecurityJson = host_config(body)?;
    json.store(parts);
    // Only the tasks of services can have a user namespace.
    choice("UsernsMode", &json.userns_mode, &[("host", ())])?;
    choice(
        "CgroupnsMode",
        &json.cgroupns_mode,
        &[("private", ()), ("host", ())],
    )?;
    parts.options.cgroups_of_host = json.cgroupns_mode == "host";
    choice("Isolation", &json.isolation, &[("default", ())])?;
    // The module for devices reads what `nvidia` means.
    let runtimes = ["rswarm", "runc", "io.containerd.runc.v2", super::devices::NVIDIA].map(|name| (name, ()));
    choice("Runtime", &json.runtime, &runtimes)?;
    parts.options.unmasked = unmasked(json.masked_paths, json.readonly_paths)?;
    parts.options.pid = namespace("PidMode", &json.pid_mode, &["host"])?;
    parts.options.uts_of_host = namespace("UTSMode", &json.uts_mode, &["host"])? == SharedNamespace::Host;
    parts.options.ipc = namespace("IpcMode", &json.ipc_mode, &["host", "private", "shareable"])?;
    parts.form.ipc_shareable = json.ipc_mode == "shareable";
    for option in &json.security_opt {
        security_option(option, parts)?;
    }
    Ok(())
}

/// Checks the mode of a namespace: one of these words, `container:ID`, or empty for a namespace of its own.
fn namespace(setting: &str, mode: &str, words: &[&str]) -> Result<SharedNamespace, SpecError> {
    match mode.parse() {
        Ok(found) if mode.is_empty() || words.contains(&mode) => return Ok(found),
        Ok(found @ SharedNamespace::Container(_)) if setting != "UTSMode" => return Ok(found),
        Ok(_) | Err(_) => {}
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
        ("MaskedPaths", masked, MASKED),
        ("ReadonlyPaths", read_only, READ_ONLY),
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
        ("seccomp", "builtin") => parts.options.seccomp = Seccomp::Default,
        ("seccomp", "unconfined") => parts.options.seccomp = Seccomp::Unconfined,
        ("seccomp", profile) if profile.starts_with('{') => {
            parts.options.seccomp = Seccomp::Profile(profile.to_owned())
        }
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
    if parts.options.seccomp != Seccomp::Default {
        all.push(format!("seccomp={}", parts.options.seccomp.as_str()));
    }
    if !parts.options.apparmor.is_empty() {
        all.push(format!("apparmor={}", parts.options.apparmor));
    }
    all
}

pub(super) fn shown(parts: &Parts) -> SecurityJson {
    let options = &parts.options;
    let paths = |usual: &[&str]| {
        let paths = usual.iter().filter(|_| !options.unmasked);
        Some(paths.map(|path| (*path).to_owned()).collect())
    };
    let ipc_mode = match &options.ipc {
        SharedNamespace::Own if parts.form.ipc_shareable => "shareable".into(),
        SharedNamespace::Own => "private".into(),
        shared => shared.to_string(),
    };
    SecurityJson {
        security_opt: security_options(parts),
        masked_paths: paths(MASKED),
        readonly_paths: paths(READ_ONLY),
        ipc_mode,
        pid_mode: options.pid.to_string(),
        userns_mode: if parts.task.own_users { "auto" } else { "" }.into(),
        uts_mode: if options.uts_of_host { "host" } else { "" }.into(),
        cgroupns_mode: if options.cgroups_of_host {
            "host"
        } else {
            "private"
        }
        .into(),
        runtime: "runc".into(),
        ..Form::of(parts)
    }
}
