//! Limits for the RUN steps of a build.

use deploy::grammar;
use model::Bytes;
use model::spec::TaskSpec;
use proto::host::ContainerConfig;

use crate::client::Fail;
use crate::command::container::ResourceFlags;
use crate::command::service_flags::parse_all;

// Options for the resources of RUN steps. Each step has them for itself.
#[derive(clap::Args, Default)]
#[command(mut_arg("cpu_shares", |shares| shares.help("Set the share of the CPU time when the CPUs are busy, relative to containers, which have 1024 [default: 128]")))]
pub(super) struct StepLimits {
    #[command(flatten)]
    resources: ResourceFlags,
    /// Set a resource limit of the processes, such as nofile=1024:2048; -1: unlimited (repeatable)
    #[arg(long, value_name = "NAME=SOFT[:HARD]")]
    ulimit: Vec<String>,
    /// Set the size of /dev/shm, such as 256m [default: 64m]
    #[arg(long, value_name = "BYTES")]
    shm_size: Option<Bytes>,
}

impl StepLimits {
    /// Returns the limits for a request; `None` if no option sets one.
    pub(super) fn config(&self) -> Result<Option<ContainerConfig>, Fail> {
        let mut task = TaskSpec::default();
        self.resources.apply(&mut task)?;
        task.container.ulimits = parse_all(&self.ulimit, grammar::parse_ulimit)?;
        task.container.options.shm_size = self.shm_size.unwrap_or_default();
        Ok((task != TaskSpec::default()).then(|| ContainerConfig::default().with_spec(&task)))
    }
}
