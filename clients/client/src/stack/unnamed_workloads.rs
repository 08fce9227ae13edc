//! Decides what a deploy of some manifests does to the workloads that it does not name.
//!
//! As with kubectl, they keep all that commands have changed: replicas, images and stops. They get only the names, routes and data
//! that the named objects give them, and no Job runs again.

use std::sync::Arc;

use model::spec::{ServiceMode, ServiceSpec};
use model::{ConfigId, SecretId};

use super::merge;

/// What happens to a workload of an earlier deploy.
#[derive(Debug, PartialEq)]
pub(super) enum WorkloadFate {
    /// It is not sent, and gets the new content of its secrets and configs.
    Untouched,
    /// It is not sent, and keeps their old content.
    Kept,
    /// It gets this spec, and is not started.
    Changed(Box<ServiceSpec>),
}

/// `was` and `is` are the specs that its manifests give before and after the command.
pub(super) fn fate(was: &ServiceSpec, is: &ServiceSpec, stored: &[Arc<ServiceSpec>]) -> WorkloadFate {
    let Some(live) = stored.iter().find(|live| live.name == is.name) else {
        return WorkloadFate::Untouched;
    };
    let stays = |name: &String| is.task.depends_on.iter().any(|on| on.service == *name);
    if is.mode.is_job() && is.schedule.is_none() && was.task.depends_on.iter().all(|on| stays(&on.service)) {
        return WorkloadFate::Kept;
    }
    if was == is {
        return WorkloadFate::Untouched;
    }
    // In a request, a name stands for the newest content, and a count above 0 forces an update.
    let mut live = ServiceSpec::clone(live);
    live.task.secrets_mut().for_each(|used| used.id = SecretId::NIL);
    live.task.configs_mut().for_each(|used| used.id = ConfigId::NIL);
    live.task.force_update = 0;
    WorkloadFate::Changed(Box::new(merge::service(was, is, &live)))
}

/// Gives a workload whose manifest has no `replicas` those that it has now.
pub(super) fn keep_replicas(spec: &mut ServiceSpec, stored: &[Arc<ServiceSpec>]) {
    let live = stored.iter().find(|live| live.name == spec.name);
    if let Some(mode @ ServiceMode::Replicated { .. }) = live.map(|live| &live.mode)
        && spec.autoscale.is_none()
    {
        spec.mode = mode.clone();
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn spec(image: &str, color: &str, replicas: u32) -> ServiceSpec {
        let mut spec = ServiceSpec {
            mode: ServiceMode::Replicated { replicas },
            ..ServiceSpec::default()
        };
        spec.task.container.image = image.into();
        spec.task.container.env = vec![format!("COLOR={color}")];
        spec
    }

    #[test]
    fn a_workload_gets_only_the_change_of_its_config_map() {
        let (was, is) = (spec("a", "red", 1), spec("a", "blue", 1));
        let live = [Arc::new(spec("b", "red", 3))];
        let merged = WorkloadFate::Changed(spec("b", "blue", 3).into());
        assert_eq!(fate(&was, &is, &live), merged);
        assert_eq!(fate(&was, &was, &live), WorkloadFate::Untouched);
        assert_eq!(fate(&was, &is, &[]), WorkloadFate::Untouched);
    }

    #[test]
    fn a_job_does_not_run_again_for_its_config_map() {
        let [was, is] = ["red", "blue"].map(|color| ServiceSpec {
            mode: ServiceMode::ReplicatedJob {
                completions: 1,
                max_concurrent: 1,
            },
            ..spec("a", color, 1)
        });
        assert_eq!(fate(&was, &is, &[Arc::new(was.clone())]), WorkloadFate::Kept);
    }
}
