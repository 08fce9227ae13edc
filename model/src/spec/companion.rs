//! Tasks with several containers.

use std::iter::once;

use super::{ContainerSpec, Limits, Mount, Reservations, Resources, TaskSpec};
use crate::{Bytes, NanoCpus};

/// Maximum number of companions of one task.
pub const COMPANIONS_MAX: usize = 16;
/// Name of the first container of a task, unless [`TaskSpec::container_name`] gives another.
pub const MAIN_CONTAINER: &str = "main";

/// A further container of a task. It has the network, the host name and the IPC namespace of the first container.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct Companion {
    /// Name of the container, which is unique in the task.
    pub name: String,
    /// When the container runs.
    pub role: CompanionRole,
    /// The container.
    pub container: ContainerSpec,
    /// Limits and reservations of the container.
    pub resources: Resources,
}

/// When a companion runs. Those with the roles `Init` and `Early` start one after the other, in the order of the spec.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub enum CompanionRole {
    /// It must end with success before the next container starts.
    Init,
    /// It starts before the first container and stops after it. A job is complete without it.
    Early,
    /// It runs beside the first container.
    #[default]
    Sidecar,
}

impl CompanionRole {
    /// All roles.
    pub const ALL: [Self; 3] = [Self::Init, Self::Early, Self::Sidecar];

    /// Name of the role in stack files.
    pub const fn as_str(self) -> &'static str {
        match self {
            Self::Init => "init",
            Self::Early => "early",
            Self::Sidecar => "sidecar",
        }
    }
}

impl TaskSpec {
    /// Name of the first container.
    pub fn main_name(&self) -> &str {
        if self.container_name.is_empty() {
            return MAIN_CONTAINER;
        }
        &self.container_name
    }

    /// The first container, and then the companions.
    pub fn containers(&self) -> impl Iterator<Item = &ContainerSpec> + Clone {
        once(&self.container).chain(self.companions.iter().map(|other| &other.container))
    }

    /// The first container, and then the companions.
    pub fn containers_mut(&mut self) -> impl Iterator<Item = &mut ContainerSpec> {
        once(&mut self.container).chain(self.companions.iter_mut().map(|other| &mut other.container))
    }

    /// The name, spec and resources of each of [`TaskSpec::containers`].
    pub fn named_containers(&self) -> impl Iterator<Item = (&str, &ContainerSpec, &Resources)> + Clone {
        let others = self.companions.iter();
        once((self.main_name(), &self.container, &self.resources))
            .chain(others.map(|other| (other.name.as_str(), &other.container, &other.resources)))
    }

    /// The mounts of all containers. A volume may occur several times.
    pub fn mounts(&self) -> impl Iterator<Item = &Mount> + Clone {
        self.containers().flat_map(|container| &container.mounts)
    }

    /// What the scheduler keeps free for the task: the most that its containers reserve at one time.
    pub fn reservations(&self) -> Reservations {
        let mut all = self.resources.reservations.clone();
        all.cpu = NanoCpus(self.peak(&|own| own.reservations.cpu.0));
        all.memory = Bytes(self.peak(&|own| own.reservations.memory.0));
        all
    }

    /// The most that the containers of the task may use at one time. The task has a limit only if each container has it.
    pub fn limits(&self) -> Limits {
        let each = || self.named_containers().map(|(_, _, own)| &own.limits);
        let limit = |amount: fn(&Limits) -> u64| {
            if each().any(|own| amount(own) == 0) {
                return 0;
            }
            self.peak(&|own| amount(&own.limits))
        };
        Limits {
            cpu: NanoCpus(limit(|own| own.cpu.0)),
            memory: Bytes(limit(|own| own.memory.0)),
            pids: limit(|own| own.pids),
            disk: Bytes(limit(|own| own.disk.0)),
            swap: each()
                .any(|own| own.swap.is_some())
                .then(|| Bytes(self.peak(&|own| own.limits.swap.unwrap_or(own.limits.memory).0))),
        }
    }

    /// The largest sum of an amount over containers that run together. An init container runs with the early ones before it.
    fn peak(&self, amount: &dyn Fn(&Resources) -> u64) -> u64 {
        let (mut at_start, mut early, mut later) = (0_u64, 0_u64, amount(&self.resources));
        for companion in &self.companions {
            let own = amount(&companion.resources);
            match companion.role {
                CompanionRole::Init => at_start = at_start.max(early.saturating_add(own)),
                CompanionRole::Early => early = early.saturating_add(own),
                CompanionRole::Sidecar => later = later.saturating_add(own),
            }
        }
        at_start.max(early.saturating_add(later))
    }
}

#[cfg(test)]
mod tests {
    use super::CompanionRole::{Early, Init, Sidecar};
    use super::*;

    #[test]
    fn a_task_needs_the_most_that_runs_at_one_time() {
        let with = |bytes| {
            let mut own = Resources::default();
            (own.reservations.memory, own.limits.memory) = (Bytes(bytes), Bytes(bytes));
            own
        };
        for (others, reserved, limit) in [
            (vec![], 10, 10),
            (vec![(Init, 12), (Sidecar, 5)], 15, 15),
            (vec![(Early, 1), (Init, 20), (Early, 2), (Init, 9)], 21, 21),
            (vec![(Sidecar, 0)], 10, 0),
            (vec![(Sidecar, u64::MAX)], u64::MAX, u64::MAX),
        ] {
            let companion = |&(role, bytes)| Companion {
                role,
                resources: with(bytes),
                ..Companion::default()
            };
            let task = TaskSpec {
                resources: with(10),
                companions: others.iter().map(companion).collect(),
                ..TaskSpec::default()
            };
            assert_eq!(
                (task.reservations().memory.0, task.limits().memory.0),
                (reserved, limit)
            );
        }
    }
}
