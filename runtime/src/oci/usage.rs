//! Reads the resource usage of a container in the format of runc.

use std::fs;

use serde_json::{Value, json};

use super::cgroup_limits::folder;
use super::error::OciError;
use super::store::Store;
use crate::resources::cgroup;
use crate::resources::limits::CgroupPlan;
use crate::resources::stats;

impl Store {
    /// Returns the resource usage of a running container. Times are in nanoseconds, sizes in bytes.
    ///
    /// # Errors
    /// [`OciError`] if the container is not running.
    pub fn usage(&self, id: &str) -> Result<Value, OciError> {
        let container = self.find(id)?;
        let init = container
            .init()
            .ok_or_else(|| format!("container not running: {id}"))?;
        let plan = &container.record.cgroups;
        let found = stats::read(plan, init.pid);
        let interfaces: Vec<Value> = found
            .interfaces
            .iter()
            .map(|i| {
                json!({
                    "Name": i.name,
                    "RxBytes": i.received_bytes,
                    "RxPackets": i.received_packets,
                    "RxErrors": i.received_errors,
                    "RxDropped": i.received_dropped,
                    "TxBytes": i.sent_bytes,
                    "TxPackets": i.sent_packets,
                    "TxErrors": i.sent_errors,
                    "TxDropped": i.sent_dropped,
                })
            })
            .collect();
        Ok(json!({
            "cpu": {
                "usage": {
                    "total": found.cpu_ns,
                    "kernel": found.cpu_ns.saturating_sub(found.user_cpu_ns),
                    "user": found.user_cpu_ns,
                },
                "throttling": {
                    "periods": found.cpu_periods,
                    "throttledPeriods": found.throttled_periods,
                    "throttledTime": found.throttled_ns,
                },
            },
            "memory": memory(plan, found.cache_bytes),
            "pids": {"current": found.pids, "limit": found.pids_limit},
            "blkio": disks(plan),
            "network_interfaces": interfaces,
        }))
    }

    /// Returns how many processes of a container the kernel has killed because of its memory limit.
    ///
    /// # Errors
    /// [`OciError`] if the container does not exist.
    pub fn out_of_memory_kills(&self, id: &str) -> Result<u64, OciError> {
        Ok(cgroup::oom_kills(&self.find(id)?.record.cgroups))
    }
}

/// Returns the memory of a container: the numbers that every caller wants, and all values of `memory.stat`.
fn memory(plan: &CgroupPlan, cache: u64) -> Value {
    let Some(folder) = folder(plan, "memory") else {
        return json!({});
    };
    let read = |file: &str| cgroup::number(&folder.join(file));
    let text = fs::read_to_string(folder.join("memory.stat")).unwrap_or_default();
    let raw: serde_json::Map<String, Value> = text
        .lines()
        .filter_map(|line| line.split_once(' '))
        .filter_map(|(name, value)| Some((name.to_owned(), json!(value.parse::<u64>().ok()?))))
        .collect();
    let entry = |usage: &str, limit: &str, max: &str, failures: &str| {
        json!({
            "usage": read(usage).unwrap_or(0),
            "limit": read(limit).unwrap_or(u64::MAX),
            "max": read(max).unwrap_or(0),
            "failcnt": read(failures).unwrap_or(0),
        })
    };
    let (usage, swap) = if plan.v2 {
        (
            entry("memory.current", "memory.max", "memory.peak", ""),
            entry("memory.swap.current", "memory.swap.max", "memory.swap.peak", ""),
        )
    } else {
        let v1 = |part: &str| {
            let file = |name: &str| format!("memory.{part}{name}");
            entry(
                &file("usage_in_bytes"),
                &file("limit_in_bytes"),
                &file("max_usage_in_bytes"),
                &file("failcnt"),
            )
        };
        (v1(""), v1("memsw."))
    };
    json!({"cache": cache, "usage": usage, "swap": swap, "raw": raw})
}

/// Returns the bytes that the container has read from and written to each disk.
fn disks(plan: &CgroupPlan) -> Value {
    let file = if plan.v2 {
        "io.stat"
    } else {
        "blkio.throttle.io_service_bytes"
    };
    let text = folder(plan, "blkio")
        .and_then(|folder| fs::read_to_string(folder.join(file)).ok())
        .unwrap_or_default();
    json!({"ioServiceBytesRecursive": transfers(&text)})
}

fn transfers(text: &str) -> Vec<Value> {
    let one = |(major, minor, operation, value)| json!({"major": major, "minor": minor, "op": operation, "value": value});
    stats::transfers(text).into_iter().map(one).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn both_formats_name_disk_and_operation() {
        let read = json!({"major": 8, "minor": 1, "op": "Read", "value": 5});
        for text in ["8:1 Read 5\nTotal 5\n", "8:1 rbytes=5\n"] {
            assert_eq!(transfers(text), std::slice::from_ref(&read), "{text}");
        }
    }
}
