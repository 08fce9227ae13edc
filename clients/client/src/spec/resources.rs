//! Limits and reservations of tasks.

use model::Bytes;
use model::spec::{Amounts, Limits, Names, Reservations, Resources, Ulimit};

use super::SpecError;
use super::decode::{Extension, Kept};
use super::form::{Form, forms};

forms! {
    struct ResourceRequirementsJson for Resources {
        limits: LimitJson => limits,
        reservations: ResourcesJson => reservations,
        swap_bytes: Extension<i64>,
        pub(super) memory_swappiness: Option<i64>,
    }

    struct UlimitJson for Ulimit {
        name: String => name,
        soft: i64 => soft,
        hard: i64 => hard,
    }

    struct LimitJson for Limits {
        nano_cpus as "NanoCPUs": u64 => cpu,
        memory_bytes: u64 => memory,
        pids: i64 => pids,
        disk_bytes: Kept<u64> => disk,
    }

    struct ResourcesJson for Reservations {
        nano_cpus as "NanoCPUs": u64 => cpu,
        memory_bytes: u64 => memory,
        generic_resources: Vec<GenericResourceJson>,
    }

    struct GenericResourceJson {
        #[serde(skip_serializing_if = "Option::is_none")]
        discrete_resource_spec: Option<DiscreteGenericResourceJson>,
        #[serde(skip_serializing_if = "Option::is_none")]
        named_resource_spec: Option<NamedGenericResourceJson>,
    }

    struct DiscreteGenericResourceJson {
        kind: String,
        value: u64,
    }

    struct NamedGenericResourceJson {
        kind: String,
        value: String,
    }
}

pub(super) fn shown(resources: &Resources) -> ResourceRequirementsJson {
    let mut json = ResourceRequirementsJson::of(resources);
    // As in Docker, -1 means no limit and null means the default.
    let swap = resources.limits.swap;
    json.swap_bytes = swap.map(|s| i64::try_from(s.0).unwrap_or(-1)).into();
    // Docker's numbers leave out the resources with names.
    let (mut counted, named) = (
        resources.reservations.generic.clone(),
        &resources.reservations.named,
    );
    counted.retain(|kind, count| {
        *count = count.saturating_sub(named.get(kind).map_or(0, |names| names.len() as u64));
        *count > 0
    });
    json.reservations.generic_resources = shown_generic(&counted, named);
    json
}

/// Generic resources: first those with a number, then those with a name.
pub(crate) fn shown_generic(counted: &Amounts, named: &Names) -> Vec<GenericResourceJson> {
    let counted = counted
        .clone()
        .into_iter()
        .map(|(kind, value)| GenericResourceJson {
            discrete_resource_spec: Some(DiscreteGenericResourceJson { kind, value }),
            named_resource_spec: None,
        });
    let named =
        (named.iter()).flat_map(|(kind, names)| names.iter().map(|name| (kind.clone(), name.clone())));
    let named = named.map(|(kind, value)| GenericResourceJson {
        discrete_resource_spec: None,
        named_resource_spec: Some(NamedGenericResourceJson { kind, value }),
    });
    counted.chain(named).collect()
}

/// Reads how readily the kernel swaps the memory; -1 stands for the default.
pub(super) fn swappiness(given: i64) -> Result<Option<u32>, SpecError> {
    match u32::try_from(given) {
        Ok(number @ ..=100) => Ok(Some(number)),
        _ if given == -1 => Ok(None),
        _ => Err(SpecError::Invalid(format!(
            "invalid value: {given}, valid memory swappiness range is 0-100"
        ))),
    }
}

pub(super) fn resources(json: ResourceRequirementsJson, old: &Resources) -> Result<Resources, SpecError> {
    let mut all = json.onto(Resources {
        limits: old.limits.clone(),
        reservations: generic(&json.reservations.generic_resources)?,
    });
    all.limits.swap = json.swap_bytes.or(old.limits.swap, swap)?;
    Ok(all)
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
fn generic(list: &[GenericResourceJson]) -> Result<Reservations, SpecError> {
    let mut all = Reservations::default();
    for resource in list {
        if let Some(wanted) = &resource.named_resource_spec {
            let names = all.named.entry(wanted.kind.clone()).or_default();
            names.insert(wanted.value.clone());
        }
        let Some(wanted) = &resource.discrete_resource_spec else {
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
