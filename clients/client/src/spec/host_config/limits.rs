//! Limits of a container: memory, CPUs, processes and disk space. Docker's `MemorySwap` is the sum of memory and swap, but rswarm
//! limits the swap alone.

use std::collections::BTreeMap;

use model::spec::Limits;
use model::{Bytes, NanoCpus};
use proto::host::{ContainerConfig, UpdateContainer};
use serde_json::Value;

use super::lifecycle::{self, RestartPolicyJson};
use super::{Parts, disks, host_config, unsupported};
use crate::spec::decode::decode;
use crate::spec::form::{Form, forms, is_default};
use crate::spec::resources::{UlimitJson, swappiness};
use crate::spec::{SpecError, refuse};

/// The period for the CPU limit if the client gives none, in microseconds.
const CPU_PERIOD_US: u64 = 100_000;
/// The size of `/dev/shm` if the client gives none.
const SHM: Bytes = Bytes(64 << 20);

forms! {
    struct ResourcesJson for Parts {
        memory: u64 => task.resources.limits.memory,
        memory_swap: i64,
        memory_reservation: u64 => options.memory_reservation,
        memory_swappiness: Option<i64>,
        oom_kill_disable: bool => options.oom_kill_disable,
        nano_cpus: u64,
        cpu_shares: u64 => options.cpu_shares,
        cpu_period: u64 => form.cpu_period_us,
        cpu_quota: i64 => form.cpu_quota_us,
        cpuset_cpus: String => options.cpuset_cpus,
        cpuset_mems: String => options.cpuset_mems,
        pids_limit: Option<i64>,
        shm_size: u64,
        #[serde(skip_serializing_if = "is_default")]
        storage_opt: BTreeMap<String, String>,
        ulimits: Vec<UlimitJson> => task.container.ulimits,
        oom_score_adj: i32 => task.container.oom_score_adj,
        cgroup_parent: String => options.cgroup_parent,
        /// For updates. The module `lifecycle` reads and shows it for a container.
        #[serde(skip_serializing)]
        restart_policy: RestartPolicyJson,
    }
}

impl ResourcesJson {
    /// The CPU limit. A quota is the CPU time in each period.
    fn cpus(&self) -> Result<NanoCpus, SpecError> {
        refuse(
            self.nano_cpus > 0 && (self.cpu_quota > 0 || self.cpu_period > 0),
            "NanoCpus together with CpuQuota or CpuPeriod",
            "use one of them",
        )?;
        let Ok(quota @ 1..) = u64::try_from(self.cpu_quota) else {
            return Ok(NanoCpus(self.nano_cpus));
        };
        Ok(cpus_of(quota, self.cpu_period))
    }

    /// The limit of processes. Docker takes every number below 1 for no limit.
    fn pids(&self) -> u64 {
        self.pids_limit.map_or(0, |pids| u64::try_from(pids).unwrap_or(0))
    }

    /// How readily the kernel swaps the memory; -1 stands for the default.
    fn swappiness(&self) -> Result<Option<u32>, SpecError> {
        swappiness(self.memory_swappiness.unwrap_or(-1))
    }
}

/// The CPU limit for a quota and a period in microseconds. A period of 0 is the default.
fn cpus_of(quota_us: u64, period_us: u64) -> NanoCpus {
    let period = if period_us == 0 { CPU_PERIOD_US } else { period_us };
    let nanos = u128::from(quota_us) * 1_000_000_000 / u128::from(period);
    NanoCpus(u64::try_from(nanos).unwrap_or(u64::MAX))
}

/// The swap in addition to memory. `sum` is Docker's `MemorySwap`: 0 for the default, and -1 for no limit.
fn swap(memory: u64, sum: i64) -> Result<Option<Bytes>, SpecError> {
    let invalid = |why: &str| {
        Err(SpecError::Invalid(format!(
            "MemorySwap {sum} is not valid: {why}"
        )))
    };
    let sum = match sum {
        0 => return Ok(None),
        -1 => return Ok(Some(Limits::SWAP_MAX)),
        _ => u64::try_from(sum),
    };
    match sum {
        Err(_) => invalid("write a size, or -1 for no limit"),
        Ok(_) if memory == 0 => invalid("it is the sum of memory and swap, so limit the memory as well"),
        Ok(sum) if sum < memory => {
            invalid("it is the sum of memory and swap, so it cannot be below the limit of the memory")
        }
        // The default: as much swap as memory.
        Ok(sum) if sum == memory.saturating_mul(2) => Ok(None),
        Ok(sum) => Ok(Some(Bytes(sum - memory))),
    }
}

/// The value of `MemorySwap` for a limit of memory, and of swap in addition to it.
fn sum(memory: u64, swap: Option<Bytes>) -> i64 {
    let sum = match swap {
        Some(Limits::SWAP_MAX) => return -1,
        Some(swap) => memory.saturating_add(swap.0),
        None => memory.saturating_mul(2),
    };
    i64::try_from(sum).unwrap_or(i64::MAX)
}

pub(super) fn read(body: &Value, parts: &mut Parts) -> Result<(), SpecError> {
    let json: ResourcesJson = host_config(body)?;
    json.store(parts);
    parts.options.memory_swappiness = json.swappiness()?;
    parts.options.shm_size = Bytes(if json.shm_size == SHM.0 { 0 } else { json.shm_size });
    let limits = &mut parts.task.resources.limits;
    limits.cpu = json.cpus()?;
    limits.pids = json.pids();
    limits.disk = disk(&json.storage_opt)?;
    limits.swap = swap(json.memory, json.memory_swap)?;
    Ok(())
}

/// The limit for the files of the container: the option `size` of Docker's storage driver.
fn disk(options: &BTreeMap<String, String>) -> Result<Bytes, SpecError> {
    let mut disk = Bytes(0);
    for (name, value) in options {
        refuse(
            !name.eq_ignore_ascii_case("size"),
            &format!("the option {name:.80} of StorageOpt"),
            "use size",
        )?;
        disk = value
            .parse()
            .map_err(|e| SpecError::Invalid(format!("the option size of StorageOpt: {e}")))?;
    }
    Ok(disk)
}

/// A size as users write it, such as `10G`.
fn size(bytes: Bytes) -> String {
    let units = [("T", 40), ("G", 30), ("M", 20), ("K", 10)];
    let unit = units.iter().find(|(_, shift)| bytes.0.trailing_zeros() >= *shift);
    unit.map_or_else(
        || bytes.0.to_string(),
        |(unit, shift)| format!("{}{unit}", bytes.0 >> shift),
    )
}

pub(super) fn shown(parts: &Parts) -> ResourcesJson {
    let (limits, options, form) = (&parts.task.resources.limits, &parts.options, &parts.form);
    let mut json = ResourcesJson::of(parts);
    // An update may have changed the limit since the creation.
    if form.cpu_quota_us == 0 || cpus_of(form.cpu_quota_us, form.cpu_period_us) != limits.cpu {
        (json.cpu_quota, json.nano_cpus) = (0, limits.cpu.0);
    }
    if json.nano_cpus > 0 {
        json.cpu_period = 0;
    }
    json.memory_swap = sum(limits.memory.0, limits.swap);
    json.memory_swappiness = options.memory_swappiness.map(Into::into);
    json.pids_limit = (limits.pids > 0).then(|| Form::of(&limits.pids));
    json.shm_size = Some(options.shm_size.0).filter(|size| *size > 0).unwrap_or(SHM.0);
    if limits.disk.0 > 0 {
        json.storage_opt.insert("size".into(), size(limits.disk));
    }
    json
}

/// Converts the body of `POST /containers/{id}/update`. Zero means that a limit stays as it is.
///
/// `stored` is the present configuration. It is needed because a new limit of the memory leaves the sum of memory and swap as it is.
///
/// # Errors
/// [`SpecError`] if the JSON does not fit, or if it contains a setting that an update cannot change.
pub fn changed_limits(body: &Value, stored: &ContainerConfig) -> Result<UpdateContainer, SpecError> {
    unsupported::refuse_all(body)?;
    let json: ResourcesJson = decode(body)?;
    for (is_set, setting) in [
        (json.swappiness()?.is_some(), "a change of MemorySwappiness"),
        (disks::has_devices(body)?, "a change of limits for single disks"),
        (!json.cgroup_parent.is_empty(), "a new CgroupParent"),
        (!json.ulimits.is_empty(), "a change of Ulimits"),
        (json.oom_kill_disable, "a change of OomKillDisable"),
    ] {
        refuse(is_set, setting, "create the container again")?;
    }
    let given = |value: u64| Some(value).filter(|value| *value > 0);
    let text = |value: String| Some(value).filter(|value| !value.is_empty());
    let limits = stored
        .task
        .clone()
        .unwrap_or_default()
        .resources
        .unwrap_or_default();
    let limits = limits.limits.unwrap_or_default();
    let memory = given(json.memory).unwrap_or(limits.memory_bytes);
    let wanted = match json.memory_swap {
        // Without a limit before, the new one gets the default.
        0 if json.memory == 0 || limits.memory_bytes == 0 => None,
        0 => Some(sum(limits.memory_bytes, limits.swap_bytes.map(Bytes))),
        sum => Some(sum),
    };
    let swap_bytes = match wanted {
        None => None,
        Some(sum) => Some(swap(memory, sum)?.map_or(memory, |swap| swap.0)),
    };
    Ok(UpdateContainer {
        restart: match json.restart_policy.name.as_str() {
            "" => None,
            _ => Some(lifecycle::policy(&json.restart_policy)?),
        },
        nano_cpus: given(json.cpus()?.0),
        memory_bytes: given(json.memory),
        swap_bytes,
        pids: json.pids_limit.map(|_| json.pids()),
        cpu_shares: given(json.cpu_shares),
        cpuset_cpus: text(json.cpuset_cpus),
        cpuset_mems: text(json.cpuset_mems),
        memory_reservation_bytes: given(json.memory_reservation),
        disk_weight: disks::weight(body)?,
    })
}
