//! The types of `config.json`, the configuration of a container in a bundle (OCI runtime specification 1.1).
//!
//! Unknown properties are ignored, as the specification demands. Settings that the specification has and this runtime
//! lacks are kept as plain JSON, so that [`super::check`] can refuse them by name.

mod linux;

use std::collections::BTreeMap;
use std::fs;
use std::io;
use std::path::Path;

use serde::{Deserialize, Serialize};
use serde_json::Value;

pub(crate) use linux::{
    BlockIo, DeviceAccess, DeviceFile, IdMapping, Linux, Memory, NamespaceKind, Resources, ThrottledDevice,
};

use crate::hooks::Hook;

/// Maximum size of `config.json` in bytes. Those of podman have some 20 KiB.
const CONFIG_MAX: u64 = 16 << 20;
/// Name of the file in the bundle.
pub(crate) const CONFIG: &str = "config.json";
/// The newest version of the specification that this runtime follows.
pub(crate) const VERSION: &str = "1.1.0";

/// The whole configuration.
#[derive(Debug, Clone, Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub(crate) struct Config {
    pub(crate) oci_version: String,
    pub(crate) root: Option<Root>,
    pub(crate) process: Option<Process>,
    pub(crate) mounts: Vec<Mount>,
    pub(crate) hostname: String,
    pub(crate) domainname: String,
    pub(crate) hooks: Hooks,
    pub(crate) annotations: BTreeMap<String, String>,
    pub(crate) linux: Linux,
    /// Settings for other systems. They are refused.
    pub(crate) vm: Option<Value>,
    pub(crate) windows: Option<Value>,
    pub(crate) solaris: Option<Value>,
}

/// The root file system of a container.
#[derive(Debug, Clone, Default, Deserialize)]
#[serde(default)]
pub(crate) struct Root {
    /// Folder, absolute or relative to the bundle.
    pub(crate) path: String,
    pub(crate) readonly: bool,
}

/// A mount in the container. The options have the format of mount(8).
#[derive(Debug, Clone, Default, PartialEq, Eq, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub(crate) struct Mount {
    pub(crate) destination: String,
    #[serde(rename = "type")]
    pub(crate) kind: String,
    pub(crate) source: String,
    pub(crate) options: Vec<String>,
    /// Mappings of the owners of files.
    pub(crate) uid_mappings: Vec<IdMapping>,
    pub(crate) gid_mappings: Vec<IdMapping>,
}

/// A process in the container: the first one, or one of `exec`.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub(crate) struct Process {
    pub(crate) terminal: bool,
    pub(crate) console_size: Option<ConsoleSize>,
    pub(crate) user: User,
    pub(crate) args: Vec<String>,
    pub(crate) env: Vec<String>,
    pub(crate) cwd: String,
    pub(crate) capabilities: Option<Capabilities>,
    pub(crate) rlimits: Vec<Rlimit>,
    pub(crate) no_new_privileges: bool,
    pub(crate) apparmor_profile: String,
    pub(crate) oom_score_adj: Option<i32>,
    pub(crate) selinux_label: String,
    pub(crate) io_priority: Option<Value>,
    pub(crate) scheduler: Option<Value>,
    #[serde(rename = "execCPUAffinity")]
    pub(crate) exec_cpu_affinity: Option<Value>,
}

/// Rows and columns of a terminal.
#[derive(Debug, Clone, Copy, Default, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct ConsoleSize {
    pub(crate) height: u16,
    pub(crate) width: u16,
}

/// The user of a process, by its numbers in the container.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub(crate) struct User {
    pub(crate) uid: u32,
    pub(crate) gid: u32,
    /// Permission bits that new files do not get. `None`: 0022.
    pub(crate) umask: Option<u32>,
    pub(crate) additional_gids: Vec<u32>,
}

/// Names of the Linux capabilities in the five sets of a process (capabilities(7)).
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct Capabilities {
    pub(crate) bounding: Vec<String>,
    pub(crate) effective: Vec<String>,
    pub(crate) inheritable: Vec<String>,
    pub(crate) permitted: Vec<String>,
    pub(crate) ambient: Vec<String>,
}

/// A resource limit of a process (getrlimit(2)).
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct Rlimit {
    /// A name such as `RLIMIT_NOFILE`.
    #[serde(rename = "type")]
    pub(crate) kind: String,
    pub(crate) soft: u64,
    pub(crate) hard: u64,
}

/// Programs that run at certain moments in the life of a container.
#[derive(Debug, Clone, Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub(crate) struct Hooks {
    pub(crate) prestart: Vec<Hook>,
    pub(crate) create_runtime: Vec<Hook>,
    pub(crate) create_container: Vec<Hook>,
    pub(crate) start_container: Vec<Hook>,
    pub(crate) poststart: Vec<Hook>,
    pub(crate) poststop: Vec<Hook>,
}

/// Reads the configuration of a bundle, and returns its text as well.
///
/// # Errors
/// A sentence that names the file, and the property with the wrong value.
pub(crate) fn read(bundle: &Path) -> Result<(Config, Vec<u8>), String> {
    let path = bundle.join(CONFIG);
    let what = path.display();
    let text = match fs::metadata(&path) {
        Ok(meta) if meta.len() > CONFIG_MAX => {
            return Err(format!("cannot read {what}: it has more than {CONFIG_MAX} bytes"));
        }
        Ok(_) => fs::read(&path),
        Err(e) => Err(e),
    };
    let text = text.map_err(|e| match e.kind() {
        // Callers look for the second half of this sentence.
        io::ErrorKind::NotFound => {
            format!("JSON specification file {what} not found: give the folder of the bundle with --bundle")
        }
        _ => format!("cannot read {what}: {e}"),
    })?;
    parse(&text)
        .map(|config| (config, text))
        .map_err(|e| format!("cannot read {what}: {e}"))
}

/// Reads a configuration, or a part of it such as a process.
///
/// # Errors
/// A text that names the property with the wrong value.
pub(crate) fn parse<T: for<'a> Deserialize<'a>>(text: &[u8]) -> Result<T, String> {
    let mut value: Value = serde_json::from_slice(text).map_err(|e| e.to_string())?;
    if !value.is_object() {
        return Err("it contains no JSON object".into());
    }
    remove_nulls(&mut value);
    serde_path_to_error::deserialize(value).map_err(|e| e.to_string())
}

/// Removes properties without a value. Programs in Go write `null` for an empty list.
fn remove_nulls(value: &mut Value) {
    match value {
        Value::Object(fields) => {
            fields.retain(|_, field| !field.is_null());
            fields.values_mut().for_each(remove_nulls);
        }
        Value::Array(items) => items.iter_mut().for_each(remove_nulls),
        Value::Null | Value::Bool(_) | Value::Number(_) | Value::String(_) => {}
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_wrong_value_is_named_with_its_place() {
        for (text, part) in [
            ("", "EOF"),
            ("[]", "no JSON object"),
            (
                r#"{"process": {"args": ["sh", 3]}}"#,
                "process.args[1]: invalid type: integer `3`",
            ),
            (r#"{"root": "rootfs"}"#, "root: invalid type"),
            (
                r#"{"linux": {"namespaces": [{"type": "moon"}]}}"#,
                "linux.namespaces[0].type: unknown variant `moon`",
            ),
            (
                r#"{"linux": {"resources": {"memory": {"limit": "1g"}}}}"#,
                "memory.limit: invalid type",
            ),
        ] {
            let problem = parse::<Config>(text.as_bytes()).unwrap_err();
            assert!(problem.contains(part), "{text}: {problem}");
        }
    }

    #[test]
    fn empty_lists_and_unknown_properties_are_accepted() {
        let text = r#"{"ociVersion": "1.0.2", "mounts": null, "novel": {"a": 1}, "process": {"args": null, "cwd": "/"}}"#;
        let config: Config = parse(text.as_bytes()).unwrap();
        assert_eq!(
            (config.mounts.len(), config.process.unwrap().cwd.as_str()),
            (0, "/")
        );
    }
}
