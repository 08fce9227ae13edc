//! Devices of the host that a container may use.

use model::spec::{gpu_devices, is_cdi_device};
use proto::host::Device;
use serde::Deserialize;
use serde_json::{Value, json};

use super::{Parts, host_config};
use crate::spec::SpecError;
use crate::spec::decode::decode;

/// Name of the driver for devices that their vendors describe in files of the host.
const CDI: &str = "cdi";
/// Name of the runtime that gives a container GPUs without a request for devices.
pub(super) const NVIDIA: &str = "nvidia";
/// The variable in which a container names its GPUs for this runtime. The images of NVIDIA set it to `all`.
const VISIBLE: &str = "NVIDIA_VISIBLE_DEVICES=";

#[derive(Default, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
struct DevicesJson {
    devices: Vec<DeviceMappingJson>,
    device_cgroup_rules: Vec<String>,
    device_requests: Vec<DeviceRequestJson>,
    runtime: String,
}

#[derive(Default, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
struct EnvironmentJson {
    env: Vec<String>,
}

/// The GPUs that a container gets from the runtime of NVIDIA.
fn visible_gpus(body: &Value) -> Result<Vec<String>, SpecError> {
    let json: EnvironmentJson = decode(body)?;
    let named = json
        .env
        .iter()
        .rev()
        .find_map(|entry| entry.strip_prefix(VISIBLE));
    let names = match named.unwrap_or("all") {
        "" | "void" | "none" => gpu_devices(0, &[]),
        "all" => gpu_devices(-1, &[]),
        list => gpu_devices(0, &list.split(',').map(str::to_owned).collect::<Vec<_>>()),
    };
    names.map_err(SpecError::Invalid)
}

#[derive(Default, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
struct DeviceMappingJson {
    path_on_host: String,
    path_in_container: String,
    cgroup_permissions: String,
}

/// Devices that a driver chooses, such as GPUs.
#[derive(Default, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
struct DeviceRequestJson {
    driver: String,
    count: i64,
    #[serde(rename = "DeviceIDs")]
    device_ids: Vec<String>,
    /// The driver must have all capabilities of one of these lists.
    capabilities: Vec<Vec<String>>,
}

impl DeviceRequestJson {
    /// The names of the devices.
    fn names(self) -> Result<Vec<String>, SpecError> {
        if self.driver == CDI {
            return match self.device_ids.iter().find(|name| !is_cdi_device(name)) {
                Some(name) => Err(SpecError::Invalid(format!(
                    "invalid CDI device name {name:.100}: write VENDOR/CLASS=DEVICE, such as nvidia.com/gpu=0"
                ))),
                None => Ok(self.device_ids),
            };
        }
        let has_gpus = self.capabilities.iter().flatten().any(|c| c == "gpu");
        if !["", "nvidia"].contains(&self.driver.as_str()) || !has_gpus {
            let lists: Vec<_> = self
                .capabilities
                .iter()
                .map(|list| format!("[{}]", list.join(" ")))
                .collect();
            return Err(SpecError::Invalid(format!(
                "could not select device driver \"{:.100}\" with capabilities: [{:.200}]",
                self.driver,
                lists.join(" ")
            )));
        }
        gpu_devices(self.count, &self.device_ids).map_err(SpecError::Invalid)
    }
}

pub(super) fn read(body: &Value, parts: &mut Parts) -> Result<(), SpecError> {
    let json: DevicesJson = host_config(body)?;
    let or = |text: String, default: &str| if text.is_empty() { default.to_owned() } else { text };
    let device = |d: DeviceMappingJson| Device {
        container: or(d.path_in_container, &d.path_on_host),
        access: or(d.cgroup_permissions, "rwm"),
        host: d.path_on_host,
    };
    parts.options.devices = json.devices.into_iter().map(device).collect();
    let mut names = Vec::new();
    if json.runtime == NVIDIA && json.device_requests.is_empty() {
        names = visible_gpus(body)?;
    }
    for request in json.device_requests {
        names.extend(request.names()?);
    }
    parts.options.devices.extend(names.into_iter().map(|host| Device {
        host,
        ..Device::default()
    }));
    parts.options.device_rules = json.device_cgroup_rules;
    Ok(())
}

pub(super) fn shown(parts: &Parts) -> Value {
    let (described, files): (Vec<_>, Vec<_>) =
        (parts.options.devices.iter()).partition(|d| is_cdi_device(&d.host));
    let files = files.into_iter().map(
        |d| json!({"PathOnHost": d.host, "PathInContainer": d.container, "CgroupPermissions": d.access}),
    );
    let names: Vec<_> = described.into_iter().map(|d| &d.host).collect();
    let requests = if names.is_empty() {
        json!([])
    } else {
        json!([{"Driver": CDI, "Count": 0, "DeviceIDs": names, "Capabilities": [], "Options": {}}])
    };
    json!({
        "Devices": files.collect::<Vec<_>>(), "DeviceCgroupRules": parts.options.device_rules, "DeviceRequests": requests,
    })
}
