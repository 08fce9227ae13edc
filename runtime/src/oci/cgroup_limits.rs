//! Translates the limits of `config.json` to files of control groups, for both versions.

use std::path::{Path, PathBuf};

use super::spec::{BlockIo, Memory, Resources, ThrottledDevice};
use crate::resources::cgroup::ROOT;
use crate::resources::limits::{CPUSET, CgroupPlan};

/// Range of CPU shares (cgroup v1), and the range of weights that replaces it (cgroup v2).
const SHARES: (u64, u64) = (2, 262_144);
const WEIGHTS: (u64, u64) = (1, 10_000);

/// Returns the folder of a container for a controller; on cgroup v2, one folder serves all.
pub(super) fn folder(plan: &CgroupPlan, controller: &str) -> Option<PathBuf> {
    if plan.v2 {
        return plan.folders.first().cloned();
    }
    plan.folders
        .iter()
        .find(|folder| is_of(folder, controller))
        .cloned()
}

/// Whether a folder belongs to the hierarchy of a controller (cgroup v1). One hierarchy may have several controllers.
pub(super) fn is_of(folder: &Path, controller: &str) -> bool {
    controllers_of(folder).any(|name| name == controller)
}

/// Returns the controllers of the hierarchy that contains a folder (cgroup v1).
pub(super) fn controllers_of(folder: &Path) -> impl Iterator<Item = &str> {
    let hierarchy = folder
        .strip_prefix(ROOT)
        .ok()
        .and_then(|path| path.iter().next()?.to_str());
    hierarchy.into_iter().flat_map(|name| name.split(','))
}

/// Collects the values for the files of a container.
struct Values<'a> {
    plan: &'a CgroupPlan,
    list: Vec<(PathBuf, String)>,
}

/// Returns the values that the limits need in the folders of a container, which must exist already.
///
/// # Errors
/// A sentence that names the limit that the host cannot enforce.
pub(super) fn values(resources: &Resources, plan: &CgroupPlan) -> Result<Vec<(PathBuf, String)>, String> {
    let mut values = Values {
        plan,
        list: Vec::new(),
    };
    values.memory(&resources.memory)?;
    values.cpu(resources)?;
    let pids = resources.pids.limit;
    if pids != 0 {
        values.add("pids", "pids.max", limit(pids, "max"))?;
    }
    values.disks(&resources.block_io)?;
    for huge in &resources.hugepage_limits {
        let file = if plan.v2 { "max" } else { "limit_in_bytes" };
        values.add(
            "hugetlb",
            &format!("hugetlb.{}.{file}", huge.page_size),
            huge.limit.to_string(),
        )?;
    }
    values.network(resources)?;
    for (device, limits) in &resources.rdma {
        let part = |name: &str, n: Option<u32>| n.map(|n| format!(" {name}={n}")).unwrap_or_default();
        let text = format!(
            "{device}{}{}",
            part("hca_handle", limits.hca_handles),
            part("hca_object", limits.hca_objects)
        );
        values.add("rdma", "rdma.max", text)?;
    }
    for (file, text) in &resources.unified {
        if !plan.v2 {
            return Err(format!(
                "invalid configuration: linux.resources.unified has {file}, but this host uses cgroup v1: remove it"
            ));
        }
        if file.contains('/') {
            return Err(format!(
                "linux.resources.unified has {file}, which is not the name of a file"
            ));
        }
        values.add("", file, text.clone())?;
    }
    Ok(values.list)
}

/// Formats a limit. A negative one means that there is none.
fn limit(value: i64, none: &str) -> String {
    if value < 0 {
        none.to_owned()
    } else {
        value.to_string()
    }
}

/// Translates CPU shares to the weight of cgroup v2, as runc does.
fn weight(shares: u64) -> u64 {
    let shares = shares.clamp(SHARES.0, SHARES.1);
    WEIGHTS.0 + (shares - SHARES.0) * (WEIGHTS.1 - WEIGHTS.0) / (SHARES.1 - SHARES.0)
}

/// Returns the limit for swap space alone (cgroup v2) from that of memory and swap space together.
fn swap_alone(memory: &Memory) -> Result<Option<i64>, String> {
    let limit = memory.limit.unwrap_or(0);
    match memory.swap {
        None | Some(0) => Ok((limit == -1).then_some(-1)),
        Some(swap) if swap < 0 => Ok(Some(-1)),
        Some(swap) if limit > 0 && swap >= limit => Ok(Some(swap - limit)),
        Some(swap) => Err(format!(
            "linux.resources.memory.swap is {swap}: it includes the memory, so set memory.limit and no smaller swap"
        )),
    }
}

impl Values<'_> {
    fn add(&mut self, controller: &str, file: &str, text: String) -> Result<(), String> {
        let folder = folder(self.plan, controller).ok_or_else(|| {
            format!("this host has no cgroup controller \"{controller}\", so it cannot set {file} to {text}: enable it, or remove the limit")
        })?;
        self.list.push((folder.join(file), text));
        Ok(())
    }

    /// Adds one value under the name that this version of control groups has for it. No name: it has no such file.
    fn one_of(&mut self, controller: &str, (v1, v2): (&str, &str), text: String) -> Result<(), String> {
        let file = if self.plan.v2 { v2 } else { v1 };
        if file.is_empty() {
            return Err(format!(
                "this host uses cgroup v2, which has no {v1}: remove the limit"
            ));
        }
        self.add(controller, file, text)
    }

    fn memory(&mut self, memory: &Memory) -> Result<(), String> {
        let set = |value: Option<i64>| value.filter(|n| *n != 0);
        let none = if self.plan.v2 { "max" } else { "-1" };
        if let Some(bytes) = set(memory.limit) {
            self.one_of(
                "memory",
                ("memory.limit_in_bytes", "memory.max"),
                limit(bytes, none),
            )?;
        }
        let swap = if self.plan.v2 {
            swap_alone(memory)?
        } else {
            set(memory.swap).or_else(|| memory.limit.filter(|n| *n == -1))
        };
        // No limit is the default. The file is missing if the kernel does not count swap space.
        let has_file = |values: &Self| {
            let file = if values.plan.v2 {
                "memory.swap.max"
            } else {
                "memory.memsw.limit_in_bytes"
            };
            folder(values.plan, "memory").is_some_and(|folder| folder.join(file).exists())
        };
        if let Some(bytes) = swap.filter(|n| *n >= 0 || has_file(self)) {
            self.one_of(
                "memory",
                ("memory.memsw.limit_in_bytes", "memory.swap.max"),
                limit(bytes, none),
            )?;
        }
        if let Some(bytes) = set(memory.reservation) {
            self.one_of(
                "memory",
                ("memory.soft_limit_in_bytes", "memory.low"),
                limit(bytes, none),
            )?;
        }
        if let Some(bytes) = set(memory.kernel_tcp) {
            self.one_of(
                "memory",
                ("memory.kmem.tcp.limit_in_bytes", ""),
                limit(bytes, none),
            )?;
        }
        if let Some(percent) = memory.swappiness {
            self.one_of("memory", ("memory.swappiness", ""), percent.to_string())?;
        }
        if memory.disable_oom_killer {
            self.one_of("memory", ("memory.oom_control", ""), "1".into())?;
        }
        Ok(())
    }

    fn cpu(&mut self, resources: &Resources) -> Result<(), String> {
        let cpu = &resources.cpu;
        let (period, quota) = (cpu.period.filter(|n| *n != 0), cpu.quota.filter(|n| *n != 0));
        if let Some(shares) = cpu.shares.filter(|n| *n != 0) {
            let text = if self.plan.v2 { weight(shares) } else { shares };
            self.one_of("cpu", ("cpu.shares", "cpu.weight"), text.to_string())?;
        }
        if self.plan.v2 {
            if period.is_some() || quota.is_some() {
                // A new period alone keeps the limit that the container has.
                let quota = quota.map(|n| limit(n, "max")).or_else(|| {
                    let text = std::fs::read_to_string(folder(self.plan, "cpu")?.join("cpu.max")).ok()?;
                    text.split_whitespace().next().map(str::to_owned)
                });
                let quota = quota.unwrap_or("max".to_owned());
                let period = period.map(|n| format!(" {n}")).unwrap_or_default();
                self.add("cpu", "cpu.max", format!("{quota}{period}"))?;
            }
        } else {
            if let Some(period) = period {
                self.add("cpu", "cpu.cfs_period_us", period.to_string())?;
            }
            if let Some(quota) = quota {
                self.add("cpu", "cpu.cfs_quota_us", limit(quota, "-1"))?;
            }
        }
        if let Some(burst) = cpu.burst {
            self.one_of("cpu", ("cpu.cfs_burst_us", "cpu.max.burst"), burst.to_string())?;
        }
        if let Some(period) = cpu.realtime_period.filter(|n| *n != 0) {
            self.one_of("cpu", ("cpu.rt_period_us", ""), period.to_string())?;
        }
        if let Some(time) = cpu.realtime_runtime.filter(|n| *n != 0) {
            self.one_of("cpu", ("cpu.rt_runtime_us", ""), time.to_string())?;
        }
        if let Some(idle) = cpu.idle {
            self.add("cpu", "cpu.idle", idle.to_string())?;
        }
        for (list, file) in [(&cpu.cpus, "cpuset.cpus"), (&cpu.mems, "cpuset.mems")] {
            if !list.is_empty() {
                self.add(CPUSET, file, list.clone())?;
            }
        }
        Ok(())
    }

    fn disks(&mut self, io: &BlockIo) -> Result<(), String> {
        // The file has another name if the disks use the scheduler BFQ.
        let has = |values: &Self, file: &str| {
            folder(values.plan, "blkio").is_some_and(|folder: PathBuf| Path::new(&folder).join(file).exists())
        };
        let (all, one) = if has(self, "blkio.weight") || has(self, "io.weight") {
            (
                ("blkio.weight", "io.weight"),
                ("blkio.weight_device", "io.weight"),
            )
        } else {
            (
                ("blkio.bfq.weight", "io.bfq.weight"),
                ("blkio.bfq.weight_device", "io.bfq.weight"),
            )
        };
        if let Some(weight) = io.weight.filter(|n| *n != 0) {
            self.one_of("blkio", all, weight.to_string())?;
        }
        if let Some(weight) = io.leaf_weight.filter(|n| *n != 0) {
            self.one_of("blkio", ("blkio.leaf_weight", ""), weight.to_string())?;
        }
        for device in &io.weight_device {
            let disk = format!("{}:{}", device.major, device.minor);
            if let Some(weight) = device.weight.filter(|n| *n != 0) {
                self.one_of("blkio", one, format!("{disk} {weight}"))?;
            }
            if let Some(weight) = device.leaf_weight.filter(|n| *n != 0) {
                self.one_of(
                    "blkio",
                    ("blkio.leaf_weight_device", ""),
                    format!("{disk} {weight}"),
                )?;
            }
        }
        let limits: [(&[ThrottledDevice], &str, &str); 4] = [
            (&io.throttle_read_bps_device, "read_bps", "rbps"),
            (&io.throttle_write_bps_device, "write_bps", "wbps"),
            (&io.throttle_read_iops_device, "read_iops", "riops"),
            (&io.throttle_write_iops_device, "write_iops", "wiops"),
        ];
        for (devices, v1, v2) in limits {
            for ThrottledDevice { major, minor, rate } in devices {
                let rate = if self.plan.v2 {
                    format!("{v2}={rate}")
                } else {
                    rate.to_string()
                };
                let file = format!("blkio.throttle.{v1}_device");
                self.one_of("blkio", (&file, "io.max"), format!("{major}:{minor} {rate}"))?;
            }
        }
        Ok(())
    }

    fn network(&mut self, resources: &Resources) -> Result<(), String> {
        if let Some(class) = resources.network.class {
            self.one_of("net_cls", ("net_cls.classid", ""), class.to_string())?;
        }
        for interface in &resources.network.priorities {
            let text = format!("{} {}", interface.name, interface.priority);
            self.one_of("net_prio", ("net_prio.ifpriomap", ""), text)?;
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::super::spec;
    use super::*;

    fn written(resources: &str, v2: bool) -> Result<Vec<String>, String> {
        let folders = if v2 {
            vec![Path::new(ROOT).join("c")]
        } else {
            ["memory", "cpu,cpuacct", "pids", "blkio"]
                .map(|c| Path::new(ROOT).join(c).join("c"))
                .into()
        };
        let plan = CgroupPlan {
            v2,
            folders,
            writes: vec![],
            devices: vec![],
            outlives: false,
        };
        let resources: Resources = spec::parse(resources.as_bytes()).unwrap();
        let name = |file: &Path| file.file_name().unwrap().to_string_lossy().into_owned();
        values(&resources, &plan).map(|list| {
            list.iter()
                .map(|(file, text)| format!("{}={text}", name(file)))
                .collect()
        })
    }

    #[test]
    fn each_limit_has_its_file_in_both_versions() {
        let rows: [(&str, &[&str], &[&str]); 6] = [
            ("{}", &[], &[]),
            (
                r#"{"memory": {"limit": 1000, "swap": 3000, "reservation": 500}}"#,
                &[
                    "memory.limit_in_bytes=1000",
                    "memory.memsw.limit_in_bytes=3000",
                    "memory.soft_limit_in_bytes=500",
                ],
                &["memory.max=1000", "memory.swap.max=2000", "memory.low=500"],
            ),
            (
                r#"{"cpu": {"shares": 1024, "quota": 5000, "period": 10000}}"#,
                &[
                    "cpu.shares=1024",
                    "cpu.cfs_period_us=10000",
                    "cpu.cfs_quota_us=5000",
                ],
                &["cpu.weight=39", "cpu.max=5000 10000"],
            ),
            (
                r#"{"cpu": {"quota": -1}}"#,
                &["cpu.cfs_quota_us=-1"],
                &["cpu.max=max"],
            ),
            (r#"{"pids": {"limit": -1}}"#, &["pids.max=max"], &["pids.max=max"]),
            (
                r#"{"blockIO": {"throttleReadIOPSDevice": [{"major": 8, "minor": 0, "rate": 7}]}}"#,
                &["blkio.throttle.read_iops_device=8:0 7"],
                &["io.max=8:0 riops=7"],
            ),
        ];
        for (resources, v1, v2) in rows {
            assert_eq!(written(resources, false).unwrap(), v1, "{resources}");
            assert_eq!(written(resources, true).unwrap(), v2, "{resources}");
        }
    }

    #[test]
    fn a_limit_that_the_host_lacks_is_refused_by_name() {
        for (resources, v2, part) in [
            (
                r#"{"hugepageLimits": [{"pageSize": "2MB", "limit": 0}]}"#,
                false,
                "\"hugetlb\"",
            ),
            (r#"{"unified": {"memory.high": "1"}}"#, false, "memory.high"),
            (r#"{"unified": {"../memory.high": "1"}}"#, true, "../memory.high"),
            (r#"{"network": {"classID": 1}}"#, true, "net_cls.classid"),
            (
                r#"{"memory": {"limit": 10, "swap": 5}}"#,
                true,
                "memory.swap is 5",
            ),
        ] {
            let problem = written(resources, v2).unwrap_err();
            assert!(problem.contains(part), "{resources}: {problem}");
        }
    }
}
