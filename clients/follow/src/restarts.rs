//! Keeps the restart policies that a commit leaves out, and warns of containers that are not restarted.

use std::collections::BTreeSet;

use model::spec::{DependencyCondition, RestartCondition, RestartPolicy, ServiceSpec, TaskSpec};

/// Most services in one warning. The record of a following cuts long warnings.
const NAMES_MAX: usize = 8;

/// Lets each service whose file names no restart policy keep its `deployed` one, because nobody watches the deploy of a commit. Returns
/// warnings that name all these services. A service whose end another one awaits is meant to end.
pub(crate) fn keep_or_warn<'a>(
    services: &mut [ServiceSpec],
    deployed: impl Fn(&str) -> Option<&'a RestartPolicy>,
) -> Vec<String> {
    let dependencies = services.iter().flat_map(|spec| &spec.task.depends_on);
    let ends = dependencies.filter(|d| d.condition == DependencyCondition::Completed);
    let awaited = BTreeSet::from_iter(ends.map(|d| d.service.clone()));
    let (mut kept, mut without) = (Vec::new(), Vec::new());
    for spec in services {
        if spec.task.restart != RestartPolicy::UNWRITTEN || awaited.contains(&spec.name) {
            continue;
        }
        match deployed(&spec.name).filter(|old| old.condition != RestartCondition::None) {
            Some(old) => {
                spec.task.restart = old.clone();
                kept.push(spec.name.clone());
            }
            None => without.push(spec.name.clone()),
        }
    }
    let without = without.chunks(NAMES_MAX).map(|names| format!(
        "these services are not restarted after a crash: {}. Write `restart: unless-stopped` or `restart: \"no\"`. For a stack file of Swarm, run `rswarm stack follow --dialect swarm --change-origin STACK`",
        names.join(", ")
    ));
    let kept = kept.chunks(NAMES_MAX).map(|names| format!(
        "these services keep their restart policy, because their file names none: {}. Write `restart: unless-stopped` or `restart: \"no\"`",
        names.join(", ")
    ));
    without.chain(kept).collect()
}

/// Names the sidecars that lose their `deployed` restarts. They cannot keep them, because their spec is the same for `restart: "no"`.
pub(crate) fn warn_of_sidecars<'a>(
    services: &[ServiceSpec],
    deployed: impl Fn(&str) -> Option<&'a TaskSpec>,
) -> Vec<String> {
    let (never, mut losing) = (Some(RestartCondition::None), Vec::new());
    for spec in services {
        let Some(old) = deployed(&spec.name) else {
            continue;
        };
        for own in spec.task.companions.iter().filter(|own| own.own_restart == never) {
            if old
                .companions
                .iter()
                .any(|was| was.name == own.name && was.own_restart != never)
            {
                losing.push(format!("{} of {}", own.name, spec.name));
            }
        }
    }
    let warnings = losing.chunks(NAMES_MAX).map(|names| format!(
        "these sidecars are no longer restarted after a crash: {}. To restart them, write `restart: unless-stopped`",
        names.join(", ")
    ));
    warnings.collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_sidecar_that_loses_its_restarts_is_named() {
        let (any, never) = (RestartCondition::Any, RestartCondition::None);
        let with = |condition| {
            let mut spec = ServiceSpec::default();
            spec.task.companions.push(model::spec::Companion {
                own_restart: Some(condition),
                ..model::spec::Companion::default()
            });
            spec
        };
        for (deployed, written, warnings) in [(any, never, 1), (any, any, 0), (never, never, 0)] {
            let old = with(deployed);
            assert_eq!(
                warn_of_sidecars(&[with(written)], |_| Some(&old.task)).len(),
                warnings
            );
        }
    }

    #[test]
    fn a_service_without_a_written_policy_keeps_its_restarts_or_is_named() {
        let (unwritten, any) = (&RestartPolicy::UNWRITTEN, &RestartPolicy::default());
        let never = &RestartPolicy {
            condition: RestartCondition::None,
            ..RestartPolicy::default()
        };
        for (written, deployed, wanted, warning) in [
            (unwritten, None, unwritten, "after a crash: web."),
            (unwritten, Some(unwritten), unwritten, "after a crash: web."),
            (unwritten, Some(any), any, "names none: web."),
            (never, Some(any), never, ""),
            (any, None, any, ""),
        ] {
            let mut services = [ServiceSpec {
                name: "web".into(),
                ..ServiceSpec::default()
            }];
            services[0].task.restart = written.clone();
            let said = keep_or_warn(&mut services, |_| deployed).concat();
            assert_eq!(&services[0].task.restart, wanted);
            assert!(
                said.contains(warning) && said.is_empty() == warning.is_empty(),
                "{said}"
            );
        }
    }
}
