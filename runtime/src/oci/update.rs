//! Changes the limits of a container that exists.

use std::path::PathBuf;

use super::cgroup_limits;
use super::error::OciError;
use super::spec::{self, Resources};
use super::store::{Status, Store};
use crate::operations::update;

impl Store {
    /// Changes limits of a container. `resources` is JSON in the format of `linux.resources`; missing values stay.
    ///
    /// # Errors
    /// [`OciError`] if a limit is invalid, or if the container is not running. Then all limits stay as they are.
    pub fn update(&self, id: &str, resources: &[u8]) -> Result<(), OciError> {
        let container = self.find(id)?;
        if container.status() == Status::Stopped {
            return Err(format!("container not running: {id}").into());
        }
        let resources: Resources =
            spec::parse(resources).map_err(|e| format!("cannot read the limits: {e}"))?;
        let mut values = cgroup_limits::values(&resources, &container.record.cgroups)?;
        let done = update::apply(values.clone());
        // The kernel compares the share of CPU time after each value with that of the group above. So either the period or
        // the quota must come first.
        let has_both = swap_cpu_limits(&mut values);
        Ok(done.or_else(|problem| {
            if has_both {
                update::apply(values)
            } else {
                Err(problem)
            }
        })?)
    }
}

/// Exchanges period and quota of the CPU limit (cgroup v1). Returns whether both are there.
fn swap_cpu_limits(values: &mut [(PathBuf, String)]) -> bool {
    let place = |name: &str| values.iter().position(|(file, _)| file.ends_with(name));
    let (Some(period), Some(quota)) = (place("cpu.cfs_period_us"), place("cpu.cfs_quota_us")) else {
        return false;
    };
    values.swap(period, quota);
    true
}
