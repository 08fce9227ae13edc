//! Options for the resources of a container: CPUs, memory, processes and limits of the kernel.

use deploy::grammar;
use model::spec::{Limits, TaskSpec};
use model::units::UnitError;
use model::{Bytes, NanoCpus};

use super::Draft;
use crate::client::Fail;
use crate::command::container_options::ShareFlags;
use crate::command::network::pairs;
use crate::command::service_flags::parse_all;

/// Length of the period to which --cpu-quota refers by default, in microseconds.
const CPU_PERIOD: u64 = 100_000;

// Limits that `update` can change while the container runs.
#[derive(clap::Args, Default)]
pub(crate) struct ResourceFlags {
    /// Limit the number of CPUs, such as 0.5; 0: no limit [default: no limit]
    #[arg(long, value_name = "CPUS")]
    cpus: Option<NanoCpus>,
    /// Limit the CPU time in each --cpu-period, in microseconds; 0 or -1: no limit [default: no limit]
    #[arg(
        long,
        value_name = "MICROSECONDS",
        allow_negative_numbers = true,
        conflicts_with = "cpus"
    )]
    cpu_quota: Option<i64>,
    /// Set the time to which --cpu-quota refers, in microseconds [default: 100000]
    #[arg(long, value_name = "MICROSECONDS", requires = "cpu_quota")]
    cpu_period: Option<u64>,
    #[command(flatten)]
    pub(in crate::command::container) shares: ShareFlags,
    /// Limit the memory, such as 512m; 0: no limit [default: no limit]
    #[arg(long, short, value_name = "BYTES")]
    pub(in crate::command::container) memory: Option<Bytes>,
    /// Limit memory and swap space together, such as 1g; -1: no limit for swap [default: twice --memory]
    #[arg(long, value_name = "BYTES", allow_hyphen_values = true, value_parser = total)]
    pub(in crate::command::container) memory_swap: Option<Bytes>,
    /// Limit the number of processes and threads; 0 or -1: no limit [default: no limit]
    #[arg(long, value_name = "NUMBER", allow_negative_numbers = true)]
    pids_limit: Option<i64>,
}

impl ResourceFlags {
    /// Returns the limit of the CPUs; absent if no option sets it.
    pub(in crate::command::container) fn nano_cpus(&self) -> Option<NanoCpus> {
        let Some(quota) = self.cpu_quota else {
            return self.cpus;
        };
        let period = self.cpu_period.filter(|p| *p > 0).unwrap_or(CPU_PERIOD);
        let quota = u128::from(u64::try_from(quota).unwrap_or(0));
        let cpus = quota * 1_000_000_000 / u128::from(period);
        Some(NanoCpus(u64::try_from(cpus).unwrap_or(u64::MAX)))
    }

    /// Returns the limit of processes; absent if no option sets it, and 0 for no limit.
    pub(in crate::command::container) fn pids(&self) -> Option<u64> {
        self.pids_limit.map(|number| u64::try_from(number).unwrap_or(0))
    }

    /// Sets the limits of a new container.
    ///
    /// # Errors
    /// [`Fail`] if the limit of memory and swap space does not fit that of the memory.
    pub(crate) fn apply(&self, task: &mut TaskSpec) -> Result<(), Fail> {
        let limits = &mut task.resources.limits;
        limits.cpu = self.nano_cpus().unwrap_or_default();
        limits.memory = self.memory.unwrap_or_default();
        limits.pids = self.pids().unwrap_or_default();
        if let Some(total) = self.memory_swap {
            limits.swap = total_swap(total, limits.memory)?;
        }
        self.shares.apply(&mut task.container.options);
        Ok(())
    }
}

/// Returns the limit of the swap space alone. `total` is the limit of memory and swap together, and `memory` that of the memory.
///
/// # Errors
/// [`Fail`] if there is no limit of the memory, or a higher one.
pub(in crate::command::container) fn total_swap(total: Bytes, memory: Bytes) -> Result<Option<Bytes>, Fail> {
    match total {
        // As in Docker, 0 is the default.
        Bytes(0) => Ok(None),
        Limits::SWAP_MAX => Ok(Some(Limits::SWAP_MAX)),
        _ if memory.0 == 0 => Err(Fail::new(
            "--memory-swap needs --memory: it limits memory and swap space together",
        )),
        _ => (total.0.checked_sub(memory.0))
            .map(|swap| Some(Bytes(swap)))
            .ok_or_else(|| {
                Fail::new(format!(
                    "--memory-swap {total} is less than the memory limit {memory}: it limits memory and swap space together"
                ))
            }),
    }
}

/// Parses a size; -1 means unlimited.
fn total(text: &str) -> Result<Bytes, UnitError> {
    match text {
        "-1" => Ok(Limits::SWAP_MAX),
        text => text.parse(),
    }
}

// Options for the resources of a new container.
#[derive(clap::Args, Default)]
pub(super) struct LimitFlags {
    #[command(flatten)]
    resources: ResourceFlags,
    /// Set a resource limit of the container's processes, such as nofile=1024:2048; -1: unlimited (repeatable)
    #[arg(long, value_name = "NAME=SOFT[:HARD]")]
    ulimit: Vec<String>,
    /// Set the preference of the kernel's OOM killer, from -1000 to 1000: when the node runs out of memory, processes with a high value are
    /// killed first [default: 0]
    #[arg(long, value_name = "NUMBER", allow_negative_numbers = true, value_parser = clap::value_parser!(i32).range(-1000..=1000))]
    oom_score_adj: Option<i32>,
    /// Set a kernel parameter of the container, such as net.core.somaxconn=1024 (repeatable)
    #[arg(long, value_name = "NAME=VALUE")]
    sysctl: Vec<String>,
}

impl LimitFlags {
    pub(super) fn apply(&self, draft: &mut Draft) -> Result<(), Fail> {
        self.resources.apply(&mut draft.task)?;
        let c = &mut draft.task.container;
        c.ulimits = parse_all(&self.ulimit, grammar::parse_ulimit)?;
        c.sysctls = pairs(&self.sysctl);
        c.oom_score_adj = self.oom_score_adj.unwrap_or_default();
        Ok(())
    }
}
