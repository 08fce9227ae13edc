//! Tasks with several containers.

use std::iter::once;
use std::time::Duration;

use super::{
    ConfigRef, ContainerSpec, Limits, Mount, MountKind, Reservations, Resources, RestartCondition, SecretRef,
    ServiceSpec, TaskSpec,
};
use crate::{Bytes, NanoCpus};

/// Maximum number of companions of one task.
pub const COMPANIONS_MAX: usize = 16;
/// Name of the first container of a task, unless [`TaskSpec::container_name`] gives another.
pub const MAIN_CONTAINER: &str = "main";
/// Label of a companion that its Compose file describes as a service. Its value has the `container_name`, or else the
/// key, and then the aliases from `links`, with commas between them.
pub const JOINED_LABEL: &str = "rswarm.project.joined";
/// Shortest grace period of an early container, after the others have used up the time. Kubernetes has the same.
pub const LAST_GRACE: Duration = Duration::from_secs(2);

/// A further container of a task. It has the network, the host name and the IPC namespace of the first container.
#[derive(Debug, Clone, PartialEq, Eq, Default, model_derive::Spec)]
pub struct Companion {
    /// Name of the container, which is unique in the task.
    #[spec(visible, diff = in_path)]
    pub name: String,
    /// When the container runs.
    #[spec(visible)]
    pub role: CompanionRole,
    /// Makes a sidecar independent: it restarts by this condition, and its failure neither ends the task nor closes its ports.
    /// It has no effect in a job.
    #[spec(visible)]
    pub own_restart: Option<RestartCondition>,
    /// The container.
    #[spec(visible, name = "", merge = by_field)]
    pub container: ContainerSpec,
    /// Limits and reservations of the container.
    #[spec(visible, merge = by_field)]
    pub resources: Resources,
}

impl Companion {
    /// Whether its Compose file describes it as a service.
    pub fn is_joined(&self) -> bool {
        self.container.labels.contains_key(JOINED_LABEL)
    }

    /// Whether it is a joined service, and this alias of its task means it.
    pub fn is_joined_as(&self, alias: &str) -> bool {
        let names = self.container.labels.get(JOINED_LABEL);
        names.is_some_and(|names| self.name == alias || names.split(',').any(|name| name == alias))
    }

    /// Makes it a joined service, and adds an alias.
    pub fn join_as(&mut self, alias: &str) {
        if !self.is_joined_as(alias) {
            let names = self.container.labels.entry(JOINED_LABEL.to_owned()).or_default();
            if !names.is_empty() {
                names.push(',');
            }
            names.push_str(alias);
        }
    }
}

/// When a companion runs. Those with the roles `Init` and `Early` start one after the other, in the order of the spec.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, model_derive::Spec)]
pub enum CompanionRole {
    /// It must end with success before the next container starts.
    Init,
    /// It starts before the first container and stops after it. A job is complete without it.
    Early,
    /// It runs beside the first container.
    #[default]
    Sidecar,
    /// It is a sidecar that starts when the first container is healthy.
    Late,
}

impl CompanionRole {
    /// All roles.
    pub const ALL: [Self; 4] = [Self::Init, Self::Early, Self::Sidecar, Self::Late];

    /// Name of the role in stack files.
    pub const fn as_str(self) -> &'static str {
        match self {
            Self::Init => "init",
            Self::Early => "early",
            Self::Sidecar => "sidecar",
            Self::Late => "late",
        }
    }
}

impl ContainerSpec {
    /// Whether both containers can write to the same volume or path of a node.
    pub fn writes_with(&self, other: &Self) -> bool {
        let written = |mount: &Mount| match &mount.kind {
            MountKind::Volume { name: source, .. } | MountKind::Bind { source, .. } => {
                (!mount.read_only && !source.is_empty()).then(|| source.clone())
            }
            MountKind::Tmpfs(_) | MountKind::Scratch { .. } => None,
        };
        let own = Vec::from_iter(self.mounts.iter().filter_map(written));
        other
            .mounts
            .iter()
            .filter_map(written)
            .any(|source| own.contains(&source))
    }
}

impl ServiceSpec {
    /// A name for each of [`TaskSpec::containers`] that is unique in the cluster: `SERVICE`, and then `SERVICE/COMPANION`.
    pub fn container_paths(&self) -> Vec<String> {
        let others = self
            .task
            .companions
            .iter()
            .map(|other| format!("{}/{}", self.name, other.name));
        once(self.name.clone()).chain(others).collect()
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

    /// The companions that have [`JOINED_LABEL`].
    pub fn joined_services(&self) -> impl Iterator<Item = &Companion> {
        self.companions.iter().filter(|other| other.is_joined())
    }

    /// Whether the task outlives the runs of its containers, which restart in it. Companions and scratch folders need that.
    pub fn is_pod(&self) -> bool {
        let is_scratch = |mount: &Mount| matches!(mount.kind, MountKind::Scratch { .. });
        !self.companions.is_empty() || self.mounts().any(is_scratch)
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

    /// The mounts of all containers.
    pub fn mounts_mut(&mut self) -> impl Iterator<Item = &mut Mount> {
        self.containers_mut().flat_map(|container| &mut container.mounts)
    }

    /// The secrets of all containers.
    pub fn secrets(&self) -> impl Iterator<Item = &SecretRef> {
        self.containers().flat_map(|container| &container.secrets)
    }

    /// The secrets of all containers.
    pub fn secrets_mut(&mut self) -> impl Iterator<Item = &mut SecretRef> {
        self.containers_mut().flat_map(|container| &mut container.secrets)
    }

    /// The configs of all containers.
    pub fn configs(&self) -> impl Iterator<Item = &ConfigRef> {
        self.containers().flat_map(|container| &container.configs)
    }

    /// The configs of all containers.
    pub fn configs_mut(&mut self) -> impl Iterator<Item = &mut ConfigRef> {
        self.containers_mut().flat_map(|container| &mut container.configs)
    }

    /// The image of each of [`TaskSpec::containers`].
    pub fn images(&self) -> impl Iterator<Item = &str> {
        self.containers().map(|container| container.image.as_str())
    }

    /// The [`ContainerSpec::host_paths`] of all containers, each once.
    pub fn host_paths(&self) -> Vec<String> {
        let mut all = Vec::new();
        for path in self.containers().flat_map(ContainerSpec::host_paths) {
            if !all.contains(&path) {
                all.push(path);
            }
        }
        all
    }

    /// Each of [`TaskSpec::containers`], with the same container in another version of the spec.
    pub fn paired_with<'a>(
        &'a self,
        other: &'a Self,
    ) -> impl Iterator<Item = (&'a ContainerSpec, Option<&'a ContainerSpec>)> {
        let companions = self.companions.iter().map(move |own| {
            let same = other.named_containers().find(|(name, ..)| *name == own.name);
            (&own.container, same.map(|(_, container, _)| container))
        });
        once((&self.container, Some(&other.container))).chain(companions)
    }

    /// The longest time from the begin of a stop until the last container is killed.
    pub fn longest_stop(&self) -> Duration {
        let given = self.containers().filter_map(|container| container.stop_grace);
        let longest = given.fold(self.container.stop_grace_or_default(), Duration::max);
        let early = self
            .companions
            .iter()
            .filter(|other| other.role == CompanionRole::Early);
        early.fold(longest, |sum, _| sum.saturating_add(LAST_GRACE))
    }

    /// The sum of an amount over the containers of a task that has started.
    pub fn while_running(&self, amount: &dyn Fn(&Resources) -> u64) -> u64 {
        let lasting = self
            .companions
            .iter()
            .filter(|other| other.role != CompanionRole::Init);
        lasting.fold(amount(&self.resources), |sum, other| {
            sum.saturating_add(amount(&other.resources))
        })
    }

    /// The CPU time and memory of [`TaskSpec::reservations`]. The scheduler asks for each node, so this copies no map.
    pub fn reserved(&self) -> (NanoCpus, Bytes) {
        (
            NanoCpus(self.peak(&|own| own.reservations.cpu.0)),
            Bytes(self.peak(&|own| own.reservations.memory.0)),
        )
    }

    /// What the scheduler keeps free for the task: the most that its containers reserve at one time.
    pub fn reservations(&self) -> Reservations {
        let mut all = self.resources.reservations.clone();
        (all.cpu, all.memory) = self.reserved();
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
                CompanionRole::Sidecar | CompanionRole::Late => later = later.saturating_add(own),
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
