//! Devices of the host that a container may use.

use model::spec::{Device, gpu_devices, is_cdi_device};
use serde_json::Value;

use super::{Parts, host_config};
use crate::spec::SpecError;
use crate::spec::decode::Anything;
use crate::spec::form::{Form, forms, null_if_empty};

/// Name of the driver for devices that their vendors describe in files of the host.
const CDI: &str = "cdi";
/// Name of the runtime that gives a container GPUs without a request for devices.
pub(super) const NVIDIA: &str = "nvidia";
/// The variable in which a container names its GPUs for this runtime. The images of NVIDIA set it to `all`.
const VISIBLE: &str = "NVIDIA_VISIBLE_DEVICES=";

forms! {
    struct DevicesJson for Parts {
        devices: Vec<DeviceMappingJson> => options.devices,
        #[serde(serialize_with = "null_if_empty")]
        device_cgroup_rules: Vec<String> => options.device_rules,
        #[serde(serialize_with = "null_if_empty")]
        device_requests: Vec<DeviceRequestJson>,
        #[serde(skip_serializing)]
        runtime: String,
    }

    struct DeviceMappingJson for Device {
        path_on_host: String => host,
        path_in_container: String => container,
        cgroup_permissions: String => access,
    }

    /// Devices that a driver chooses, such as GPUs.
    #[derive(PartialEq)]
    struct DeviceRequestJson {
        driver: String,
        count: i64,
        device_ids as "DeviceIDs": Vec<String>,
        /// The driver must have all capabilities of one of these lists.
        capabilities: Vec<Vec<String>>,
        options: Anything,
    }
}

/// The GPUs that a container gets from the runtime of NVIDIA.
fn visible_gpus(env: &[String]) -> Result<Vec<String>, SpecError> {
    let named = env.iter().rev().find_map(|entry| entry.strip_prefix(VISIBLE));
    let names = match named.unwrap_or("all") {
        "" | "void" | "none" => gpu_devices(0, &[]),
        "all" => gpu_devices(-1, &[]),
        list => gpu_devices(0, &list.split(',').map(str::to_owned).collect::<Vec<_>>()),
    };
    Ok(names?)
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
        Ok(gpu_devices(self.count, &self.device_ids)?)
    }
}

pub(super) fn read(body: &Value, parts: &mut Parts) -> Result<(), SpecError> {
    let json: DevicesJson = host_config(body)?;
    json.store(parts);
    for device in &mut parts.options.devices {
        if device.container.is_empty() {
            device.container.clone_from(&device.host);
        }
        if device.access.is_empty() {
            device.access = "rwm".into();
        }
    }
    let mut names = Vec::new();
    if json.runtime == NVIDIA && json.device_requests.is_empty() {
        names = visible_gpus(&parts.task.container.env)?;
    }
    for request in json.device_requests {
        names.extend(request.names()?);
    }
    parts.options.devices.extend(names.into_iter().map(|host| Device {
        host,
        ..Device::default()
    }));
    Ok(())
}

pub(super) fn shown(parts: &Parts) -> DevicesJson {
    let mut json = DevicesJson::of(parts);
    let described = json.devices.extract_if(.., |d| is_cdi_device(&d.path_on_host));
    let device_ids: Vec<_> = described.map(|d| d.path_on_host).collect();
    if !device_ids.is_empty() {
        json.device_requests.push(DeviceRequestJson {
            driver: CDI.into(),
            device_ids,
            ..DeviceRequestJson::default()
        });
    }
    json
}
