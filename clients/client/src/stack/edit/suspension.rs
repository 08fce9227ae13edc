//! Before version 0.8, a deploy stored a suspended CronJob as a job without replicas. It stays so until its next deploy.

use std::sync::Arc;

use model::spec::{SUSPENDED_LABEL, ServiceMode, ServiceSpec};

/// Writes the suspended jobs of the deployed files in the form in which they are `stored`.
pub(super) fn write_as_stored(stored: &[Arc<ServiceSpec>], specs: &mut [ServiceSpec]) {
    for spec in specs.iter_mut().filter(|spec| spec.is_suspended()) {
        let old = stored.iter().find(|old| old.name == spec.name);
        if old.is_some_and(|old| old.is_scheduled_without_replicas() && !old.is_suspended())
            && let ServiceMode::ReplicatedJob { completions, .. } = &mut spec.mode
        {
            *completions = 0;
            spec.labels.remove(SUSPENDED_LABEL);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_job_that_is_stored_without_replicas_loses_its_suspension() {
        let job = |completions, is_suspended: bool| ServiceSpec {
            mode: ServiceMode::ReplicatedJob {
                completions,
                max_concurrent: 1,
            },
            schedule: Some(model::spec::Schedule::default()),
            labels: is_suspended
                .then(|| (SUSPENDED_LABEL.into(), "true".into()))
                .into_iter()
                .collect(),
            ..ServiceSpec::default()
        };
        for (name, stored, wanted) in [
            ("without replicas", Some(job(0, false)), job(0, false)),
            ("suspended", Some(job(2, true)), job(2, true)),
            ("resumed", Some(job(2, false)), job(2, true)),
            ("removed", None, job(2, true)),
        ] {
            let mut opened = [job(2, true)];
            write_as_stored(&Vec::from_iter(stored.map(Arc::new)), &mut opened);
            assert_eq!(opened, [wanted], "{name}");
        }
    }
}
