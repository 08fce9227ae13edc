//! The files in which vendors describe devices (Container Device Interface, CDI), and what a device changes in a container.

use runtime::{ContainerConfig, DeviceConfig, Hook, MountConfig, MountSource};
use serde::Deserialize;
use serde_yaml::Value;

/// The moment of the only hooks that vendors use: after the files of the container are mounted.
const MOMENT: &str = "createContainer";

/// Maximum running time of a program whose file sets none, in seconds. A broken driver must not block the starts of containers.
const HOOK_SECONDS: i64 = 60;

/// A file with the devices of one kind.
#[derive(Debug, Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub(super) struct DeviceFile {
    /// Vendor and class, such as `nvidia.com/gpu`.
    pub(super) kind: String,
    pub(super) devices: Vec<Device>,
    /// Changes for every container that has a device of this file.
    pub(super) container_edits: Edits,
}

#[derive(Debug, Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub(super) struct Device {
    pub(super) name: String,
    pub(super) container_edits: Edits,
}

/// What a device changes in the configuration of a container.
#[derive(Debug, Default, Clone, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub(super) struct Edits {
    env: Vec<String>,
    device_nodes: Vec<DeviceNode>,
    mounts: Vec<Mount>,
    hooks: Vec<TimedHook>,
    additional_gids: Vec<u32>,
}

#[derive(Debug, Default, Clone, Deserialize)]
#[serde(default, rename_all = "camelCase")]
struct DeviceNode {
    path: String,
    /// Path on the host, if it is another one.
    host_path: String,
    permissions: String,
}

#[derive(Debug, Default, Clone, Deserialize)]
#[serde(default, rename_all = "camelCase")]
struct Mount {
    host_path: String,
    container_path: String,
    options: Vec<String>,
}

#[derive(Debug, Default, Clone, Deserialize)]
#[serde(default, rename_all = "camelCase")]
struct TimedHook {
    hook_name: String,
    #[serde(flatten)]
    hook: Hook,
}

/// Returns YAML without merge keys and nulls, which the reader of structs does not know. A text without them keeps its lines.
fn simplified(text: &str) -> serde_yaml::Result<String> {
    let written: Value = serde_yaml::from_str(text)?;
    let mut tree = written.clone();
    // A merged mapping may have a merge key itself, which only the next pass resolves.
    let mut before = Value::Null;
    while tree != before {
        before.clone_from(&tree);
        tree.apply_merge()?;
    }
    remove_nulls(&mut tree);
    if tree == written {
        return Ok(text.to_owned());
    }
    serde_yaml::to_string(&tree)
}

/// Removes fields without a value. Programs in Go write `null` for an empty list.
fn remove_nulls(value: &mut Value) {
    if let Value::Mapping(fields) = value {
        fields.retain(|_, field| !field.is_null());
        fields.values_mut().for_each(remove_nulls);
    } else if let Value::Sequence(items) = value {
        items.iter_mut().for_each(remove_nulls);
    }
}

impl DeviceFile {
    /// Parses a file, which contains YAML or JSON.
    ///
    /// # Errors
    /// The reason, with the place in the file.
    pub(super) fn parse(text: &str) -> Result<Self, String> {
        let file = simplified(text).and_then(|text| serde_yaml::from_str(&text));
        file.map_err(|e| e.to_string())
    }

    /// Returns what a device changes, if this file describes it.
    pub(super) fn edits(&self, kind: &str, name: &str) -> Option<&Edits> {
        let device = self.devices.iter().find(|device| device.name == name);
        device
            .filter(|_| self.kind == kind)
            .map(|device| &device.container_edits)
    }
}

impl Edits {
    /// Makes the changes in the configuration of a container.
    ///
    /// # Errors
    /// A sentence for the operator about a part that rswarm does not support.
    pub(super) fn apply(&self, config: &mut ContainerConfig) -> Result<(), String> {
        for variable in &self.env {
            let name = variable.split('=').next().unwrap_or_default();
            // The driver decides about its variables, and not the image.
            config.env.retain(|old| old.split('=').next() != Some(name));
            config.env.push(variable.clone());
        }
        config.devices.extend(self.device_nodes.iter().map(|node| {
            let host = if node.host_path.is_empty() {
                &node.path
            } else {
                &node.host_path
            };
            DeviceConfig {
                host: host.into(),
                container: node.path.clone(),
                access: node.permissions.clone(),
            }
        }));
        config.mounts.extend(self.mounts.iter().map(|mount| {
            let has = |option: &str| mount.options.iter().any(|given| given == option);
            MountConfig {
                target: mount.container_path.clone(),
                source: MountSource::Bind {
                    path: (&mount.host_path).into(),
                    recursive: has("rbind"),
                },
                read_only: has("ro"),
            }
        }));
        for hook in &self.hooks {
            if hook.hook_name != MOMENT {
                let (path, moment) = (&hook.hook.path, &hook.hook_name);
                return Err(format!(
                    "the program {path} must run at the moment {moment}: rswarm runs such programs only at {MOMENT}"
                ));
            }
            let mut hook = hook.hook.clone();
            hook.timeout.get_or_insert(HOOK_SECONDS);
            config.hooks.push(hook);
        }
        config
            .groups
            .extend(self.additional_gids.iter().map(u32::to_string));
        Ok(())
    }
}
