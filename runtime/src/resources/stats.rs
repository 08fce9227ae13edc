//! Reads the resource usage of a container.

use std::fs;

use crate::resources::cgroup;
use crate::resources::limits::CgroupPlan;

/// Current resource usage of a container.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct Stats {
    /// CPU time that the container has used since its start, in nanoseconds.
    pub cpu_ns: u64,
    /// Part of `cpu_ns` that programs used outside of the kernel.
    pub user_cpu_ns: u64,
    /// CPU limit in billionths of a CPU; 0: no limit.
    pub cpu_limit: u64,
    /// Number of periods in which the container had a CPU limit and processes that could run.
    pub cpu_periods: u64,
    /// Number of these periods in which the container reached its CPU limit.
    pub throttled_periods: u64,
    /// Time in nanoseconds for which the CPU limit stopped the container.
    pub throttled_ns: u64,
    /// Used memory in bytes, without file cache that the kernel can free immediately.
    pub memory: u64,
    /// File cache in bytes that the kernel can free immediately.
    pub cache_bytes: u64,
    /// Memory limit in bytes; 0: no limit.
    pub memory_limit: u64,
    /// Number of processes that the kernel has killed for lack of memory.
    pub memory_kills: u64,
    /// Number of processes and threads in the container.
    pub pids: u64,
    /// Maximum number of processes and threads; 0: no limit.
    pub pids_limit: u64,
    /// Number of bytes read from disks, and number of bytes written to disks. `None` if the host does not count them.
    pub disk: Option<(u64, u64)>,
    /// Number of bytes received, and number of bytes sent, on all network interfaces except loopback.
    pub network: (u64, u64),
    /// All network interfaces except loopback.
    pub interfaces: Vec<InterfaceStats>,
}

/// Traffic of a network interface since its creation.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct InterfaceStats {
    /// Name of the interface in the container.
    pub name: String,
    /// Number of received bytes.
    pub received_bytes: u64,
    /// Number of received packets.
    pub received_packets: u64,
    /// Number of received packets with errors.
    pub received_errors: u64,
    /// Number of received packets that were dropped.
    pub received_dropped: u64,
    /// Number of sent bytes.
    pub sent_bytes: u64,
    /// Number of sent packets.
    pub sent_packets: u64,
    /// Number of packets that could not be sent because of an error.
    pub sent_errors: u64,
    /// Number of packets that were dropped instead of being sent.
    pub sent_dropped: u64,
}

/// Returns the figures of each disk: its major and minor number, an operation and a count. `text` has lines such as
/// `8:0 rbytes=1 wbytes=2 …` on cgroup v2, and `8:0 Read 1` and `8:0 Write 2` on cgroup v1.
pub(crate) fn transfers(text: &str) -> Vec<(u64, u64, &str, u64)> {
    let mut found = Vec::new();
    for line in text.lines() {
        let mut words = line.split([' ', ':', '=']).filter(|word| !word.is_empty());
        let mut number = || words.next()?.parse().ok();
        let (Some(major), Some(minor)) = (number(), number()) else {
            continue;
        };
        while let (Some(operation), Some(count)) = (words.next(), words.next()) {
            let operation = match operation {
                "rbytes" => "Read",
                "wbytes" => "Write",
                other => other,
            };
            found.extend(count.parse().map(|count| (major, minor, operation, count)));
        }
    }
    found
}

/// Returns the numbers of bytes read from and written to all disks.
fn disk(text: &str) -> (u64, u64) {
    let all = transfers(text);
    let sum = |wanted| {
        let counts = all.iter().filter(|(_, _, operation, _)| *operation == wanted);
        counts.map(|(.., count)| *count).fold(0, u64::saturating_add)
    };
    (sum("Read"), sum("Write"))
}

/// Returns the traffic of all interfaces except loopback. `text` has the format of /proc/net/dev.
fn interfaces(text: &str) -> Vec<InterfaceStats> {
    let lines = text.lines().filter_map(|line| line.split_once(':'));
    lines
        .filter(|(name, _)| name.trim() != "lo")
        .map(|(name, counts)| {
            let counts: Vec<u64> = counts
                .split_whitespace()
                .map(|n| n.parse().unwrap_or(0))
                .collect();
            // 8 columns for each direction; the last 4 of them are details.
            let count = |column: usize| counts.get(column).copied().unwrap_or(0);
            InterfaceStats {
                name: name.trim().to_owned(),
                received_bytes: count(0),
                received_packets: count(1),
                received_errors: count(2),
                received_dropped: count(3),
                sent_bytes: count(8),
                sent_packets: count(9),
                sent_errors: count(10),
                sent_dropped: count(11),
            }
        })
        .collect()
}

/// Returns a CPU limit in billionths of a CPU. `text` has the quota and the period; "no limit" is -1 on v1 and "max" on v2.
fn cpu_limit(text: &str) -> Option<u64> {
    let mut numbers = text.split_whitespace().map(|word| word.parse::<u64>().ok());
    let (quota, period) = (numbers.next()??, numbers.next()??);
    quota.saturating_mul(1_000_000_000).checked_div(period)
}

/// Reads the resource usage of a container. `pid` is the first process of the container: its folder in /proc has the
/// network counters.
pub(crate) fn read(plan: &CgroupPlan, pid: u32) -> Stats {
    let find = |file: &str| plan.folders.iter().map(|f| f.join(file)).find(|p| p.exists());
    let read = |file: &str| find(file).and_then(|p| cgroup::number(&p));
    let part = |file: &str, name: &str| find(file).and_then(|p| cgroup::field(&p, name)).unwrap_or(0);
    let text = |file: &str| find(file).and_then(|p| fs::read_to_string(p).ok());
    // "No limit" is the largest page-aligned number on v1 and "max" on v2.
    let bounded = |n: u64| if n >= 1 << 62 { 0 } else { n };
    let interfaces = interfaces(&fs::read_to_string(format!("/proc/{pid}/net/dev")).unwrap_or_default());
    let sum = |count: fn(&InterfaceStats) -> u64| interfaces.iter().map(count).fold(0, u64::saturating_add);
    let quota: &[&str] = if plan.v2 {
        &["cpu.max"]
    } else {
        &["cpu.cfs_quota_us", "cpu.cfs_period_us"]
    };
    // The container may run between two reads. So each part is read before its whole, which it then never exceeds.
    let common = Stats {
        throttled_periods: part("cpu.stat", "nr_throttled"),
        cpu_periods: part("cpu.stat", "nr_periods"),
        cpu_limit: cpu_limit(&String::from_iter(quota.iter().copied().filter_map(text))).unwrap_or(0),
        memory_kills: cgroup::oom_kills(plan),
        pids: read("pids.current").unwrap_or(0),
        pids_limit: read("pids.max").unwrap_or(0),
        network: (sum(|i| i.received_bytes), sum(|i| i.sent_bytes)),
        interfaces,
        ..Stats::default()
    };
    if plan.v2 {
        let (used, cache) = (
            read("memory.current").unwrap_or(0),
            part("memory.stat", "inactive_file"),
        );
        return Stats {
            user_cpu_ns: part("cpu.stat", "user_usec").saturating_mul(1000),
            cpu_ns: part("cpu.stat", "usage_usec").saturating_mul(1000),
            throttled_ns: part("cpu.stat", "throttled_usec").saturating_mul(1000),
            memory: used.saturating_sub(cache),
            cache_bytes: cache,
            memory_limit: read("memory.max").map_or(0, bounded),
            disk: text("io.stat").map(|t| disk(&t)),
            ..common
        };
    }
    let (used, cache) = (
        read("memory.usage_in_bytes").unwrap_or(0),
        part("memory.stat", "total_inactive_file"),
    );
    let cpu_ns = read("cpuacct.usage").unwrap_or(0);
    Stats {
        // The kernel counts this part in whole ticks, so that it may be more than the exact whole.
        user_cpu_ns: read("cpuacct.usage_user").unwrap_or(0).min(cpu_ns),
        cpu_ns,
        throttled_ns: part("cpu.stat", "throttled_time"),
        memory: used.saturating_sub(cache),
        cache_bytes: cache,
        memory_limit: read("memory.limit_in_bytes").map_or(0, bounded),
        disk: text("blkio.throttle.io_service_bytes").map(|t| disk(&t)),
        ..common
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn limits_throttling_and_kills_are_read_from_both_versions() {
        let v1 = |quota| {
            vec![
                ("cpu.cfs_quota_us", quota),
                ("cpu.cfs_period_us", "100000\n"),
                ("cpu.stat", "nr_periods 9\nnr_throttled 4\nthrottled_time 7000\n"),
                (
                    "memory.oom_control",
                    "oom_kill_disable 0\nunder_oom 0\noom_kill 3\n",
                ),
            ]
        };
        let v2 = |max| {
            vec![
                ("cpu.max", max),
                (
                    "cpu.stat",
                    "usage_usec 1\nnr_periods 9\nnr_throttled 4\nthrottled_usec 7\n",
                ),
                ("memory.events", "max 40\noom 5\noom_kill 3\noom_group_kill 0\n"),
            ]
        };
        for (is_v2, files, limit) in [
            (false, v1("50000\n"), 500_000_000),
            (false, v1("-1\n"), 0),
            (true, v2("250000 100000\n"), 2_500_000_000),
            (true, v2("max 100000\n"), 0),
        ] {
            let folder = tempfile::tempdir().expect("a folder");
            for (name, text) in &files {
                fs::write(folder.path().join(name), text).expect("a file");
            }
            let plan = CgroupPlan {
                v2: is_v2,
                folders: vec![folder.path().to_owned()],
                writes: Vec::new(),
                devices: Vec::new(),
                outlives: false,
            };
            let found = read(&plan, 0);
            let figures = (
                found.cpu_limit,
                found.throttled_periods,
                found.throttled_ns,
                found.memory_kills,
            );
            assert_eq!(figures, (limit, 4, 7_000, 3), "{files:?}");
        }
    }

    #[test]
    fn disks_are_summed_in_both_formats() {
        let v2 = "8:0 rbytes=100 wbytes=20 rios=3 wios=4 dbytes=0 dios=0\n8:16 rbytes=1 wbytes=2\n7:0 \n";
        let v1 =
            "8:0 Read 100\n8:0 Write 20\n8:0 Sync 5\n8:0 Total 125\n8:16 Read 1\n8:16 Write 2\nTotal 128\n";
        assert_eq!(
            (disk(v2), disk(v1), disk("Total 0\n")),
            ((101, 22), (101, 22), (0, 0))
        );
    }

    #[test]
    fn each_interface_except_loopback_has_its_figures() {
        let text = "Inter-|   Receive  |  Transmit\n face |bytes packets\n    lo: 9 1 0 0 0 0 0 0 9 1\n  \
                    eth0:10 1 2 3 0 0 0 0 30 4 5 6 0 0 0 0\n  eth1: 1 1 0 0 0 0 0 0 3 1\n";
        let found = interfaces(text);
        let first = InterfaceStats {
            name: "eth0".into(),
            received_bytes: 10,
            received_packets: 1,
            received_errors: 2,
            received_dropped: 3,
            sent_bytes: 30,
            sent_packets: 4,
            sent_errors: 5,
            sent_dropped: 6,
        };
        assert_eq!((found.len(), &found[0]), (2, &first));
        assert_eq!((found[1].name.as_str(), found[1].sent_bytes), ("eth1", 3));
    }
}
