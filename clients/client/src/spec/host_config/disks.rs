//! Limits for the traffic of a container with disks.

use model::spec::{ContainerOptions, DiskLimits};
use serde_json::Value;

use super::{Parts, host_config};
use crate::spec::SpecError;
use crate::spec::decode::decode;
use crate::spec::form::forms;

forms! {
    struct DisksJson {
        blkio_weight: u32,
        blkio_weight_device: Vec<DiskWeightJson>,
        blkio_device_read_bps: Vec<DiskRateJson>,
        blkio_device_write_bps: Vec<DiskRateJson>,
        blkio_device_read_iops as "BlkioDeviceReadIOps": Vec<DiskRateJson>,
        blkio_device_write_iops as "BlkioDeviceWriteIOps": Vec<DiskRateJson>,
    }

    struct DiskWeightJson {
        path: String,
        weight: u64,
    }

    struct DiskRateJson {
        path: String,
        rate: u64,
    }
}

/// Chooses one of the limits of a disk.
type DiskLimit = fn(&mut DiskLimits) -> &mut u64;

fn limited(path: String, limit: DiskLimit, value: u64) -> DiskLimits {
    let mut limits = DiskLimits {
        path,
        ..DiskLimits::default()
    };
    *limit(&mut limits) = value;
    limits
}

pub(super) fn read(body: &Value, parts: &mut Parts) -> Result<(), SpecError> {
    let json: DisksJson = host_config(body)?;
    let options = &mut parts.options;
    options.disk_weight = json.blkio_weight;
    let weights = json.blkio_weight_device.into_iter();
    let weights = weights.map(|disk| limited(disk.path, |d| &mut d.weight, disk.weight));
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
            .extend(disks.map(|disk| limited(disk.path, limit, disk.rate)));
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

pub(super) fn shown(options: &ContainerOptions) -> DisksJson {
    let limited = |limit: fn(&DiskLimits) -> u64| {
        let disks = options
            .disks
            .iter()
            .map(move |disk| (disk.path.clone(), limit(disk)));
        disks.filter(|(_, limit)| *limit > 0)
    };
    let rates = |limit| {
        limited(limit)
            .map(|(path, rate)| DiskRateJson { path, rate })
            .collect()
    };
    let weights = limited(|disk| disk.weight).map(|(path, weight)| DiskWeightJson { path, weight });
    DisksJson {
        blkio_weight: options.disk_weight,
        blkio_weight_device: weights.collect(),
        blkio_device_read_bps: rates(|disk| disk.read_bytes),
        blkio_device_write_bps: rates(|disk| disk.write_bytes),
        blkio_device_read_iops: rates(|disk| disk.read_operations),
        blkio_device_write_iops: rates(|disk| disk.write_operations),
    }
}
