//! Limits and reservations of tasks.

use model::spec::{Limits, Reservations, Resources};
use model::{Bytes, NanoCpus};
use serde::Deserialize;

use super::decode::Extension;
use super::{SpecError, refuse};

#[derive(Default, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub(super) struct ResourceRequirementsJson {
    limits: LimitJson,
    reservations: ResourcesJson,
    swap_bytes: Extension<i64>,
    memory_swappiness: Option<i64>,
}

#[derive(Default, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
struct LimitJson {
    nano_cpus: u64,
    memory_bytes: u64,
    pids: i64,
    disk_bytes: Option<u64>,
}

#[derive(Default, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
struct ResourcesJson {
    nano_cpus: u64,
    memory_bytes: u64,
    generic_resources: Vec<GenericResourceJson>,
}

#[derive(Default, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
struct GenericResourceJson {
    discrete_resource_spec: Option<DiscreteGenericResourceJson>,
    named_resource_spec: Option<NamedGenericResourceJson>,
}

#[derive(Default, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
struct DiscreteGenericResourceJson {
    kind: String,
    value: u64,
}

#[derive(Default, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
struct NamedGenericResourceJson {
    kind: String,
    value: String,
}

pub(super) fn resources(json: ResourceRequirementsJson, old: &Resources) -> Result<Resources, SpecError> {
    refuse(
        json.memory_swappiness.is_some_and(|n| n != -1),
        "Resources.MemorySwappiness",
        "limit the swap with SwapBytes instead",
    )?;
    let (limits, reservations) = (json.limits, json.reservations);
    Ok(Resources {
        limits: Limits {
            cpu: NanoCpus(limits.nano_cpus),
            memory: Bytes(limits.memory_bytes),
            // Docker takes every number below 1 for no limit.
            pids: u64::try_from(limits.pids).unwrap_or(0),
            disk: limits.disk_bytes.map_or(old.limits.disk, Bytes),
            swap: json.swap_bytes.or(old.limits.swap, swap)?,
        },
        reservations: Reservations {
            cpu: NanoCpus(reservations.nano_cpus),
            memory: Bytes(reservations.memory_bytes),
            ..generic(reservations.generic_resources)?
        },
    })
}

fn swap(bytes: i64) -> Result<Bytes, SpecError> {
    match bytes {
        -1 => Ok(Limits::SWAP_MAX),
        bytes => u64::try_from(bytes).map(Bytes).map_err(|_| {
            SpecError::Invalid(format!(
                "Resources.SwapBytes {bytes} is not valid: write a size, or -1 for no limit"
            ))
        }),
    }
}

/// Reads the generic resources of a task. A kind may have a number and names: the task then gets both.
fn generic(list: Vec<GenericResourceJson>) -> Result<Reservations, SpecError> {
    let mut all = Reservations::default();
    for resource in list {
        if let Some(wanted) = resource.named_resource_spec {
            all.named.entry(wanted.kind).or_default().insert(wanted.value);
        }
        let Some(wanted) = resource.discrete_resource_spec else {
            continue;
        };
        if all.generic.insert(wanted.kind.clone(), wanted.value).is_some() {
            return Err(SpecError::Invalid(format!(
                "the generic resource {} is reserved twice: write one number",
                wanted.kind
            )));
        }
    }
    for (kind, names) in &all.named {
        let count = all.generic.entry(kind.clone()).or_default();
        *count = count.saturating_add(names.len() as u64);
    }
    Ok(all)
}
