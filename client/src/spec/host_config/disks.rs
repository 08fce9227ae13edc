//! Limits for the traffic of a container with disks.

use proto::DiskLimit;
use proto::host::{DiskLimits, HostOptions};
use serde::Deserialize;
use serde_json::{Value, json};

use super::{Parts, host_config};
use crate::spec::SpecError;
use crate::spec::decode::decode;

#[derive(Default, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
struct DisksJson {
    blkio_weight: u32,
    blkio_weight_device: Vec<DiskWeightJson>,
    blkio_device_read_bps: Vec<DiskRateJson>,
    blkio_device_write_bps: Vec<DiskRateJson>,
    #[serde(rename = "BlkioDeviceReadIOps")]
    blkio_device_read_iops: Vec<DiskRateJson>,
    #[serde(rename = "BlkioDeviceWriteIOps")]
    blkio_device_write_iops: Vec<DiskRateJson>,
}

#[derive(Default, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
struct DiskWeightJson {
    path: String,
    weight: u64,
}

#[derive(Default, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
struct DiskRateJson {
    path: String,
    rate: u64,
}

pub(super) fn read(body: &Value, parts: &mut Parts) -> Result<(), SpecError> {
    let json: DisksJson = host_config(body)?;
    let options = &mut parts.options;
    options.disk_weight = json.blkio_weight;
    let weights = json.blkio_weight_device.into_iter();
    let weights = weights.map(|disk| DiskLimits::of(disk.path, |d| &mut d.weight, disk.weight));
    options.disks.extend(weights);
    let rates: [(Vec<DiskRateJson>, DiskLimit); 4] = [
        (json.blkio_device_read_bps, |d| &mut d.read_bytes),
        (json.blkio_device_write_bps, |d| &mut d.write_bytes),
        (json.blkio_device_read_iops, |d| &mut d.read_operations),
        (json.blkio_device_write_iops, |d| &mut d.write_operations),
    ];
    for (disks, limit) in rates {
        let disks = disks.into_iter();
        options
            .disks
            .extend(disks.map(|disk| DiskLimits::of(disk.path, limit, disk.rate)));
    }
    Ok(())
}

/// The weight in an update. `None` stands for the present one.
pub(super) fn weight(update: &Value) -> Result<Option<u32>, SpecError> {
    let json: DisksJson = decode(update)?;
    Ok(Some(json.blkio_weight).filter(|weight| *weight > 0))
}

/// Whether an update has limits for single disks.
pub(super) fn has_devices(update: &Value) -> Result<bool, SpecError> {
    let json: DisksJson = decode(update)?;
    let rates = [
        json.blkio_device_read_bps,
        json.blkio_device_write_bps,
        json.blkio_device_read_iops,
        json.blkio_device_write_iops,
    ];
    Ok(!json.blkio_weight_device.is_empty() || rates.iter().any(|disks| !disks.is_empty()))
}

pub(super) fn shown(options: &HostOptions) -> Value {
    let rates = |rate: fn(&DiskLimits) -> u64| -> Vec<Value> {
        let disks = options.disks.iter().filter(|disk| rate(disk) > 0);
        disks
            .map(|disk| json!({"Path": disk.path, "Rate": rate(disk)}))
            .collect()
    };
    let weights = options.disks.iter().filter(|disk| disk.weight > 0);
    let weights = weights.map(|disk| json!({"Path": disk.path, "Weight": disk.weight}));
    json!({
        "BlkioWeight": options.disk_weight, "BlkioWeightDevice": weights.collect::<Vec<_>>(),
        "BlkioDeviceReadBps": rates(|disk| disk.read_bytes), "BlkioDeviceWriteBps": rates(|disk| disk.write_bytes),
        "BlkioDeviceReadIOps": rates(|disk| disk.read_operations), "BlkioDeviceWriteIOps": rates(|disk| disk.write_operations),
    })
}
