//! The resources of a service: those below `deploy.resources`, and the keys of the service that mean the same.

use model::spec::{Amounts, Limits};
use model::{Bytes, NanoCpus};

use super::lookup::{items, parsed, positioned, text, texts};
use crate::node::{Position, Positioned, YamlNode};
use crate::schema::{AMOUNT, DEVICE_REQUEST, GENERIC_RESOURCE, LIMITS, RESERVATIONS, RESOURCES, SERVICE};

/// The key `deploy.resources`.
#[derive(Debug, Default)]
pub(crate) struct ComposeResources {
    pub limits: ComposeLimits,
    pub reservations: ComposeReservations,
}

/// The `limits` of a service.
#[derive(Debug, Default)]
pub(crate) struct ComposeLimits {
    pub cpus: Option<NanoCpus>,
    pub memory: Option<Bytes>,
    /// Number of processes; -1: no limit.
    pub pids: Option<i64>,
}

/// The `reservations` of a service.
#[derive(Debug, Default)]
pub(crate) struct ComposeReservations {
    pub cpus: Option<NanoCpus>,
    pub memory: Option<Bytes>,
    pub generic_resources: Amounts,
    pub devices: Vec<ComposeDeviceRequest>,
}

impl ComposeResources {
    pub(super) fn read(node: &YamlNode) -> Self {
        let limits = |node: &YamlNode| ComposeLimits {
            cpus: parsed(node, LIMITS.cpus),
            memory: parsed(node, LIMITS.memory),
            pids: parsed(node, LIMITS.pids),
        };
        let reservations = |node: &YamlNode| ComposeReservations {
            cpus: parsed(node, RESERVATIONS.cpus),
            memory: parsed(node, RESERVATIONS.memory),
            generic_resources: {
                let mut all = Amounts::new();
                for (kind, number) in items(node, RESERVATIONS.generic_resources, amount)
                    .into_iter()
                    .flatten()
                {
                    let sum = all.entry(kind).or_default();
                    *sum = u64::saturating_add(*sum, number);
                }
                all
            },
            devices: items(node, RESERVATIONS.devices, ComposeDeviceRequest::read),
        };
        Self {
            limits: node.get(RESOURCES.limits).map(limits).unwrap_or_default(),
            reservations: node
                .get(RESOURCES.reservations)
                .map(reservations)
                .unwrap_or_default(),
        }
    }
}

/// Reads `discrete_resource_spec: {kind, value}`.
fn amount(item: &YamlNode) -> Option<(String, u64)> {
    let spec = item.get(GENERIC_RESOURCE.discrete_resource_spec)?;
    Some((text(spec, AMOUNT.kind), parsed(spec, AMOUNT.value)?))
}

/// An entry of `gpus` or of `reservations.devices`.
#[derive(Debug)]
pub(crate) struct ComposeDeviceRequest {
    pub at: Position,
    pub driver: String,
    pub count: Option<DeviceCount>,
    pub device_ids: Vec<String>,
    pub capabilities: Vec<String>,
}

/// The `count` of a request for devices.
#[derive(Debug, Clone, Copy)]
pub(crate) enum DeviceCount {
    All,
    Number(u64),
}

impl ComposeDeviceRequest {
    fn read(node: &YamlNode) -> Self {
        let count = |_| parsed(node, DEVICE_REQUEST.count).map_or(DeviceCount::All, DeviceCount::Number);
        Self {
            at: node.at,
            driver: text(node, DEVICE_REQUEST.driver),
            count: node.get(DEVICE_REQUEST.count).map(count),
            device_ids: texts(node, DEVICE_REQUEST.device_ids),
            capabilities: texts(node, DEVICE_REQUEST.capabilities),
        }
    }
}

/// The keys of a service that set its resources outside `deploy`.
#[derive(Debug)]
pub(crate) struct ComposeOwnResources {
    pub cpus: Option<Positioned<NanoCpus>>,
    /// CPU time in each period, in microseconds; absent for -1, which means no limit.
    pub cpu_quota: Option<Positioned<u64>>,
    /// Length of the period, in microseconds.
    pub cpu_period: Option<u64>,
    pub mem_limit: Option<Positioned<Bytes>>,
    pub mem_reservation: Option<Positioned<Bytes>>,
    /// Memory and swap together; [`Limits::SWAP_MAX`]: no limit.
    pub memswap_limit: Option<Positioned<Bytes>>,
    pub pids_limit: Option<Positioned<i64>>,
    pub gpus: Vec<ComposeDeviceRequest>,
}

impl ComposeOwnResources {
    pub(super) fn read(node: &YamlNode) -> Self {
        let swap = |limit: &YamlNode| Positioned {
            at: limit.at,
            value: match limit.scalar() {
                Some("-1") => Limits::SWAP_MAX,
                Some(_) | None => parsed(node, SERVICE.memswap_limit).unwrap_or_default(),
            },
        };
        Self {
            cpus: positioned(node, SERVICE.cpus),
            cpu_quota: positioned(node, SERVICE.cpu_quota),
            cpu_period: parsed(node, SERVICE.cpu_period),
            mem_limit: positioned(node, SERVICE.mem_limit),
            mem_reservation: positioned(node, SERVICE.mem_reservation),
            memswap_limit: node.get(SERVICE.memswap_limit).map(swap),
            pids_limit: positioned(node, SERVICE.pids_limit),
            gpus: match node.get(SERVICE.gpus).filter(|gpus| gpus.scalar().is_some()) {
                Some(all) => vec![ComposeDeviceRequest {
                    count: Some(DeviceCount::All),
                    ..ComposeDeviceRequest::read(all)
                }],
                None => items(node, SERVICE.gpus, ComposeDeviceRequest::read),
            },
        }
    }
}
