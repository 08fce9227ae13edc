//! Keeps the restarts of a Compose project while a host has an older release. An older leader would replace each container that
//! loses its policy, and an older agent stops unhealthy containers, which then need a restart.

use std::sync::Arc;

use model::Level;
use model::spec::{Life, RestartCondition, RestartPolicy, ServiceSpec};
use proto::control::Info;

use crate::calls::{CallError, Client};

/// Gives services without a restart policy their stored one, or on-failure, unless all hosts are known to be upgraded. Returns a warning.
pub(super) async fn keep_restarts<E: CallError>(
    client: &Client<E>,
    info: &Info,
    services: &mut [ServiceSpec],
    stored: &[Arc<ServiceSpec>],
) -> Option<&'static str> {
    let needed = Level::UNWRITTEN_RESTART;
    if info.level >= needed.number()
        || client
            .nodes(&[])
            .await
            .is_ok_and(|all| all.iter().all(|(node, _)| node.description.level >= needed))
    {
        return None;
    }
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
    has_changed.then_some("services without a restart policy are still restarted, because a host may have an older release: upgrade all hosts, and deploy again")
}
