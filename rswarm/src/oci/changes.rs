//! `rswarm oci update`: changes the limits of a running container.

use std::io::Read;
use std::path::PathBuf;

use clap::Args;
use runtime::oci::Store;
use serde_json::{Value, json};

#[derive(Args)]
pub(super) struct UpdateArgs {
    /// File with the limits in the format of linux.resources in config.json; `-` is standard input
    #[arg(long, short, value_name = "FILE")]
    resources: Option<PathBuf>,
    /// Memory in bytes, or with a unit such as 64m; -1 removes the limit
    #[arg(long, value_name = "SIZE", allow_hyphen_values = true, value_parser = size)]
    memory: Option<i64>,
    /// Memory that the container keeps when the host has little
    #[arg(long, value_name = "SIZE", allow_hyphen_values = true, value_parser = size)]
    memory_reservation: Option<i64>,
    /// Memory and swap space together; -1 removes the limit
    #[arg(long, value_name = "SIZE", allow_hyphen_values = true, value_parser = size)]
    memory_swap: Option<i64>,
    /// Length of a period for the CPU limit in microseconds
    #[arg(long, value_name = "TIME")]
    cpu_period: Option<u64>,
    /// CPU time in each period in microseconds; -1 removes the limit
    #[arg(long, value_name = "TIME", allow_hyphen_values = true)]
    cpu_quota: Option<i64>,
    /// Time in microseconds that the container may save for later periods
    #[arg(long, value_name = "TIME")]
    cpu_burst: Option<u64>,
    /// Weight of the container when the CPUs are busy
    #[arg(long, value_name = "WEIGHT")]
    cpu_share: Option<u64>,
    /// Length of a period for real-time processes in microseconds
    #[arg(long, value_name = "TIME")]
    cpu_rt_period: Option<u64>,
    /// CPU time of real-time processes in each period in microseconds
    #[arg(long, value_name = "TIME")]
    cpu_rt_runtime: Option<i64>,
    /// CPUs that the container uses, such as 0-2,7
    #[arg(long, value_name = "LIST")]
    cpuset_cpus: Option<String>,
    /// Memory nodes that the container uses
    #[arg(long, value_name = "LIST")]
    cpuset_mems: Option<String>,
    /// Weight of the container for disks, from 10 to 1000
    #[arg(long, value_name = "WEIGHT")]
    blkio_weight: Option<u16>,
    /// Maximum number of processes; -1 removes the limit
    #[arg(long, value_name = "NUMBER", allow_hyphen_values = true)]
    pids_limit: Option<i64>,
    /// ID of the container
    id: String,
}

impl UpdateArgs {
    pub(super) fn run(self, store: &Store) -> Result<u8, String> {
        let text = match &self.resources {
            None => self.resources().to_string().into_bytes(),
            Some(path) if path.as_os_str() == "-" => {
                let mut text = Vec::new();
                std::io::stdin()
                    .read_to_end(&mut text)
                    .map_err(|e| format!("cannot read standard input: {e}"))?;
                text
            }
            Some(path) => std::fs::read(path).map_err(|e| format!("cannot read {}: {e}", path.display()))?,
        };
        store
            .update(&self.id, &text)
            .map(|()| 0)
            .map_err(|e| e.to_string())
    }

    /// Returns the limits of the options in the format of `linux.resources`.
    fn resources(&self) -> Value {
        json!({
            "memory": {"limit": self.memory, "reservation": self.memory_reservation, "swap": self.memory_swap},
            "cpu": {
                "period": self.cpu_period,
                "quota": self.cpu_quota,
                "burst": self.cpu_burst,
                "shares": self.cpu_share,
                "realtimePeriod": self.cpu_rt_period,
                "realtimeRuntime": self.cpu_rt_runtime,
                "cpus": self.cpuset_cpus,
                "mems": self.cpuset_mems,
            },
            "pids": self.pids_limit.map(|limit| json!({"limit": limit})),
            "blockIO": {"weight": self.blkio_weight},
        })
    }
}

/// Parses a size such as `64m`, or `-1`.
fn size(text: &str) -> Result<i64, String> {
    if text == "-1" {
        return Ok(-1);
    }
    let bytes: model::Bytes = text.parse().map_err(|e: model::units::UnitError| e.to_string())?;
    i64::try_from(bytes.0).map_err(|_| format!("{text} is too large"))
}
