//! Whether the containers of a service live by the rules of Swarm or by those of Compose.

use std::time::Duration;

use super::{Dependency, DependencyCondition, RestartCondition, RestartPolicy, StackSpec, TaskSpec};

/// Restarts of a failing service whose end another one awaits, as releases before level 7 make them.
const AWAITED_RESTARTS: u64 = 2;
/// Time limit of the pre_stop hooks of a Compose container. Compose itself has none.
const STOP_HOOKS_MAX: Duration = Duration::from_mins(10);

/// The rules for the health and the restarts of a container.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Life {
    /// An unhealthy container is stopped, and each restart begins with the image. Kubernetes does the same.
    Swarm,
    /// An unhealthy container goes on, and a restart on the same node keeps its host name and its files.
    Compose,
}

impl RestartPolicy {
    /// The policy of a Compose service whose file names none. The delays are for the attempts to replace the task of a lost node.
    pub const UNWRITTEN: Self = Self {
        condition: RestartCondition::None,
        delay: Duration::from_secs(5),
        max_attempts: 0,
        window: Duration::ZERO,
        max_delay: Duration::from_secs(60),
        reset_after: Self::RESET_AFTER,
    };
}

impl TaskSpec {
    /// The life of the containers.
    pub const fn life(&self) -> Life {
        if self.available_at_start {
            Life::Compose
        } else {
            Life::Swarm
        }
    }

    /// Whether pre_stop hooks run before the grace period begins.
    pub fn has_stop_hooks(&self) -> bool {
        self.life() == Life::Compose && self.containers().any(|own| !own.pre_stop.is_empty())
    }

    /// The longest time that these hooks add to a stop.
    pub fn stop_hook_time(&self) -> Duration {
        STOP_HOOKS_MAX * u32::from(self.has_stop_hooks())
    }

    /// The settings that say when the containers start. With [`Life::Compose`], they can change while the containers run.
    pub fn start_rules(&self) -> (&RestartPolicy, &[Dependency], Vec<Option<RestartCondition>>) {
        let of_companions = Vec::from_iter(self.companions.iter().map(|own| own.own_restart));
        (&self.restart, &self.depends_on, of_companions)
    }

    /// Whether the start rules of a task can become those of `other` while its containers run. A pod, which has a named container,
    /// does so for its dependencies, because the hooks of its chart come and go.
    pub fn takes_start_rules_of(&self, other: &Self) -> bool {
        let (own, new) = (self.start_rules(), other.start_rules());
        let is_pod = !self.container_name.is_empty() && (own.0, &own.2) == (new.0, &new.2);
        own != new && (self.life() == Life::Compose || is_pod)
    }

    /// Copies the [`Self::start_rules`] of a spec with the same containers.
    pub fn take_start_rules(&mut self, from: &Self) {
        self.restart = from.restart.clone();
        self.depends_on.clone_from(&from.depends_on);
        for (own, other) in self.companions.iter_mut().zip(&from.companions) {
            // A companion cannot become independent of its task while it runs.
            if own.own_restart.is_some() && other.own_restart.is_some() {
                own.own_restart = other.own_restart;
            }
        }
    }
}

impl StackSpec {
    /// Whether this is a Compose project without manifests or charts.
    pub fn is_plain_project(&self) -> bool {
        self.reading == super::Reading::Compose && self.release.is_none()
    }

    /// Gives Compose services without a restart policy their stored one, or on-failure, and returns a warning. This is for a cluster below
    /// [`crate::Level::UNWRITTEN_RESTART`]: an older agent stops unhealthy containers, which then need a restart.
    pub fn keep_restarts<'a>(
        &mut self,
        stored: impl Fn(&str) -> Option<&'a TaskSpec>,
    ) -> Option<&'static str> {
        let dependencies = self.services.iter().flat_map(|spec| &spec.task.depends_on);
        let ends = dependencies.filter(|d| d.condition == DependencyCondition::Completed);
        let awaited = Vec::from_iter(ends.map(|d| d.service.clone()));
        let mut has_changed = false;
        for spec in self
            .services
            .iter_mut()
            .filter(|spec| spec.task.life() == Life::Compose)
        {
            let old = stored(&spec.name);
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
}
