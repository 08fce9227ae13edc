//! Limits of a container: memory, CPUs, processes and disk space. Docker's `MemorySwap` is the sum of memory and swap, but rswarm
//! limits the swap alone.

use std::collections::BTreeMap;

use model::spec::Limits;
use model::{Bytes, NanoCpus};
use proto::host::{ContainerConfig, UpdateContainer};
use serde::Deserialize;
use serde_json::{Value, json};

use super::lifecycle::{self, RestartPolicyJson};
use super::{Parts, disks, host_config, unsupported};
use crate::spec::container::UlimitJson;
use crate::spec::decode::decode;
use crate::spec::{SpecError, refuse};

/// The period for the CPU limit if the client gives none, in microseconds.
const CPU_PERIOD_US: u64 = 100_000;
/// The size of `/dev/shm` if the client gives none.
const SHM: Bytes = Bytes(64 << 20);

#[derive(Default, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
struct ResourcesJson {
    memory: u64,
    memory_swap: i64,
    memory_reservation: u64,
    memory_swappiness: Option<i64>,
    oom_kill_disable: bool,
    nano_cpus: u64,
    cpu_shares: u64,
    cpu_period: u64,
    cpu_quota: i64,
    cpuset_cpus: String,
    cpuset_mems: String,
    pids_limit: Option<i64>,
    shm_size: u64,
    storage_opt: BTreeMap<String, String>,
    ulimits: Vec<UlimitJson>,
    oom_score_adj: i32,
    cgroup_parent: String,
    restart_policy: RestartPolicyJson,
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
        let given = self.memory_swappiness.filter(|n| *n != -1);
        let read = given.map(|n| u32::try_from(n).ok().filter(|n| *n <= 100).ok_or(n));
        read.transpose().map_err(|n| {
            SpecError::Invalid(format!(
                "invalid value: {n}, valid memory swappiness range is 0-100"
            ))
        })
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
    parts.options.memory_swappiness = json.swappiness()?;
    parts.task.resources.limits = Limits {
        cpu: json.cpus()?,
        memory: Bytes(json.memory),
        pids: json.pids(),
        disk: disk(&json.storage_opt)?,
        swap: swap(json.memory, json.memory_swap)?,
    };
    parts.form.cpu_period_us = json.cpu_period;
    parts.form.cpu_quota_us = u64::try_from(json.cpu_quota).unwrap_or(0);
    parts.task.container.ulimits = json.ulimits.into_iter().map(Into::into).collect();
    parts.task.container.oom_score_adj = json.oom_score_adj;
    let options = &mut parts.options;
    options.memory_reservation_bytes = json.memory_reservation;
    options.oom_kill_disable = json.oom_kill_disable;
    options.cpu_shares = json.cpu_shares;
    options.cpuset_cpus = json.cpuset_cpus;
    options.cpuset_mems = json.cpuset_mems;
    options.shm_bytes = if json.shm_size == SHM.0 { 0 } else { json.shm_size };
    options.cgroup_parent = json.cgroup_parent;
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

pub(super) fn shown(parts: &Parts) -> Value {
    let (limits, options, form) = (&parts.task.resources.limits, &parts.options, &parts.form);
    let container = &parts.task.container;
    // An update may have changed the limit since the creation.
    let has_quota = form.cpu_quota_us > 0 && cpus_of(form.cpu_quota_us, form.cpu_period_us) == limits.cpu;
    let (quota, period, cpus) = match (has_quota, limits.cpu.0) {
        (true, _) => (form.cpu_quota_us, form.cpu_period_us, 0),
        (false, 0) => (0, form.cpu_period_us, 0),
        (false, cpus) => (0, 0, cpus),
    };
    let ulimits = container.ulimits.iter();
    let ulimits = ulimits.map(|u| json!({"Name": u.name, "Soft": u.soft, "Hard": u.hard}));
    let mut shown = json!({
        "Memory": limits.memory.0, "MemorySwap": sum(limits.memory.0, limits.swap),
        "MemoryReservation": options.memory_reservation_bytes, "MemorySwappiness": options.memory_swappiness, "OomKillDisable": options.oom_kill_disable,
        "NanoCpus": cpus, "CpuShares": options.cpu_shares, "CpuPeriod": period, "CpuQuota": quota,
        "CpusetCpus": options.cpuset_cpus, "CpusetMems": options.cpuset_mems,
        "PidsLimit": if limits.pids == 0 { Value::Null } else { json!(limits.pids) },
        "ShmSize": if options.shm_bytes == 0 { SHM.0 } else { options.shm_bytes }, "Ulimits": ulimits.collect::<Vec<_>>(),
        "OomScoreAdj": container.oom_score_adj, "CgroupParent": options.cgroup_parent,
    });
    if limits.disk.0 > 0 {
        shown["StorageOpt"] = json!({"size": size(limits.disk)});
    }
    shown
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
