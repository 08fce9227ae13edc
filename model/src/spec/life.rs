//! Whether the containers of a service live by the rules of Swarm or by those of Compose.

use std::time::Duration;

use super::{Dependency, RestartCondition, RestartPolicy, TaskSpec};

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

    /// The settings that say when the containers start. With [`Life::Compose`], they can change while the containers run.
    pub fn start_rules(&self) -> (&RestartPolicy, &[Dependency], Vec<Option<RestartCondition>>) {
        let of_companions = Vec::from_iter(self.companions.iter().map(|own| own.own_restart));
        (&self.restart, &self.depends_on, of_companions)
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
