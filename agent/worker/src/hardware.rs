//! Number of CPUs and size of the memory of this host.

use model::{Bytes, NanoCpus};

/// The CPUs that this process may use.
pub(crate) fn cpus() -> NanoCpus {
    let cpus = std::thread::available_parallelism().map_or(1, |n| n.get() as u64);
    NanoCpus(cpus * 1_000_000_000)
}

/// The memory of the host. Zero if `/proc/meminfo` cannot be read.
pub(crate) fn memory() -> Bytes {
    let kibibytes = std::fs::read_to_string("/proc/meminfo").ok().and_then(|text| {
        let line = text.lines().find(|l| l.starts_with("MemTotal:"))?;
        line.split_whitespace().nth(1)?.parse::<u64>().ok()
    });
    Bytes(kibibytes.unwrap_or(0) * 1024)
}

/// The size of the file system that has or will have this folder. Zero if it cannot be read.
pub(crate) fn disk(folder: &std::path::Path) -> Bytes {
    let found = folder.ancestors().find_map(|path| rustix::fs::statvfs(path).ok());
    Bytes(found.map_or(0, |disk| disk.f_blocks.saturating_mul(disk.f_frsize)))
}

/// The time that all CPUs of the host have spent since its start, idle time included, in nanoseconds. Clients compare it with the CPU time
/// of a container.
pub(crate) fn cpu_time_ns() -> u64 {
    /// Unit of the times in /proc/stat: 1/100 s on every Linux (proc(5)).
    const TICK_NS: u64 = 10_000_000;
    let text = std::fs::read_to_string("/proc/stat").unwrap_or_default();
    let first = text.lines().next().unwrap_or_default();
    // The times of guests are also part of the time of users.
    let times = first.split_whitespace().skip(1).take(8);
    let ticks: u64 = times.filter_map(|time| time.parse::<u64>().ok()).sum();
    ticks.saturating_mul(TICK_NS)
}
