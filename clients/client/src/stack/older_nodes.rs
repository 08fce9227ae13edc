//! Keeps the restarts of a Compose project while its level allows an older release. An older leader would replace each container that
//! loses its policy, and an older agent stops unhealthy containers, which then need a restart.

use std::sync::Arc;

use model::Level;
use model::spec::{DependencyCondition, Life, RestartCondition, RestartPolicy, ServiceSpec};
use proto::control::Info;

/// Restarts of a failing service whose end another one awaits, as older releases make them.
const AWAITED_RESTARTS: u64 = 2;

/// Gives services without a restart policy their stored one, or on-failure, until the level is raised. Returns a warning.
pub(super) fn keep_restarts(
    info: &Info,
    services: &mut [ServiceSpec],
    stored: &[Arc<ServiceSpec>],
) -> Option<&'static str> {
    if info.level >= Level::UNWRITTEN_RESTART.number() {
        return None;
    }
    let dependencies = services.iter().flat_map(|spec| &spec.task.depends_on);
    let ends = dependencies.filter(|d| d.condition == DependencyCondition::Completed);
    let awaited = Vec::from_iter(ends.map(|d| d.service.clone()));
    let mut has_changed = false;
    for spec in services
        .iter_mut()
        .filter(|spec| spec.task.life() == Life::Compose)
    {
        let old = stored
            .iter()
            .find(|old| old.name == spec.name)
            .map(|old| &old.task);
        let before = spec.task.clone();
        if spec.task.restart == RestartPolicy::UNWRITTEN {
            let on_failure = RestartPolicy {
                condition: RestartCondition::OnFailure,
                max_attempts: if awaited.contains(&spec.name) {
                    AWAITED_RESTARTS
                } else {
                    0
                },
                ..RestartPolicy::default()
            };
            spec.task.restart = old.map_or(on_failure, |old| old.restart.clone());
        }
        for own in &mut spec.task.companions {
            let was = old.and_then(|old| old.companions.iter().find(|was| was.name == own.name));
            if own.own_restart == Some(RestartCondition::None) {
                own.own_restart = was.and_then(|was| was.own_restart).or(own.own_restart);
            }
        }
        has_changed |= spec.task != before;
    }
    has_changed.then_some("services without a restart policy are still restarted, because the feature level is below 7: to end that, run `rswarm swarm update --level newest`, and deploy again")
}
