//! Finds the services that use a volume, and its group, without a look at the tasks of other services.

use std::cell::RefCell;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use model::object::{Service, SlotKey, Task};
use model::spec::{Mount, ServiceMode, volume_group};
use model::task_state::DesiredState;
use model::{NodeId, template};

use crate::state::State;
use crate::state::volumes::{of_task, on_disk, shared_by};

/// One slot of a service, or all of its slots.
#[derive(Debug, Clone)]
pub(crate) struct VolumeUser {
    pub(crate) service: Arc<Service>,
    /// The number of the replica; absent: all slots.
    pub(crate) slot: Option<u32>,
}

impl VolumeUser {
    /// The volumes in the present spec that can have a home, each with its name. A name may come more than once.
    pub(crate) fn volumes(&self, state: &State) -> Vec<(String, &Mount)> {
        let mut all = Vec::new();
        for mount in self.service.spec.task.mounts() {
            let Some(volume) = mount.disk_volume() else {
                continue;
            };
            let slots = match self.slot {
                None if volume.is_named_by_slot() => slots(state, &self.service),
                slot => BTreeSet::from([slot.unwrap_or(1)]),
            };
            let names = (slots.into_iter()).filter_map(|slot| name_in(&self.service, slot, volume.name));
            all.extend(names.map(|name| (name, mount)));
        }
        all
    }

    /// The tasks of this user, also those that have ended.
    pub(crate) fn tasks<'a>(&self, state: &'a State) -> impl Iterator<Item = &'a Arc<Task>> + use<'a> {
        let id = self.service.id;
        let one = self.slot.map(|n| state.tasks_of_slot(id, SlotKey::Replica(n)));
        let all = self.slot.is_none().then(|| state.tasks_of_service(id));
        one.into_iter().flatten().chain(all.into_iter().flatten())
    }
}

/// The services with volumes, by the names of these.
#[derive(Debug, Default)]
pub(crate) struct Users {
    shared: BTreeMap<String, Vec<Arc<Service>>>,
    /// For each volume that is named by slot: the text before the number, the template, and the service.
    by_slot: Vec<(String, String, Arc<Service>)>,
    /// For the nodes that were asked for: the volumes of each unfinished task that its service does not describe any more.
    old_tasks: RefCell<BTreeMap<NodeId, Vec<Vec<String>>>>,
    /// Whether slot 1 of each service counts, also without a task.
    has_first_slots: bool,
}

impl Users {
    pub(crate) fn of(state: &State) -> Self {
        Self::new(state, false)
    }

    /// For the checks of specs, whose tasks may not exist yet: each service also has its first slot.
    pub(crate) fn of_specs(state: &State) -> Self {
        Self::new(state, true)
    }

    fn new(state: &State, has_first_slots: bool) -> Self {
        let mut users = Self {
            has_first_slots,
            ..Self::default()
        };
        for service in state.services() {
            for (name, _) in shared_by(service) {
                users.shared.entry(name).or_default().push(service.clone());
            }
            let has_slots = has_first_slots || !service.spec.mode.is_global();
            for volume in on_disk(&service.spec.task).filter(|v| has_slots && v.is_named_by_slot()) {
                let [one, two] = [1, 2].map(|n| name_in(service, n, volume.name).unwrap_or_default());
                let common = one.chars().zip(two.chars()).take_while(|(a, b)| a == b);
                let start = common.map(|(letter, _)| letter).collect();
                users.by_slot.push((start, volume.name.into(), service.clone()));
            }
        }
        users
    }

    /// The volumes that have a common task with a volume, if this task has an earlier spec, or its slot or service is gone.
    pub(crate) fn linked_by_old_tasks(&self, state: &State, node: NodeId, name: &str) -> Vec<String> {
        let is_old = |t: &&Arc<Task>| {
            let is_described = state
                .service(t.service)
                .is_some_and(|s| s.spec_version == t.spec_version);
            !t.status.state.is_terminal() && (!is_described || t.desired == DesiredState::Remove)
        };
        let mut known = self.old_tasks.borrow_mut();
        let lists = known.entry(node).or_insert_with(|| {
            let names = |task: &Arc<Task>| Vec::from_iter(of_task(task).map(|(name, _)| name));
            state
                .tasks_of_node(node)
                .filter(is_old)
                .map(names)
                .filter(|names| names.len() > 1)
                .collect()
        });
        lists
            .iter()
            .filter(|names| names.iter().any(|own| own == name))
            .flatten()
            .cloned()
            .collect()
    }

    /// The names and the users of the group of `seed`. `mates` names further volumes that belong to a member, and `joins` says whether
    /// a volume may become a member.
    pub(crate) fn group(
        &self,
        state: &State,
        seed: &str,
        mates: impl Fn(&str) -> Vec<String>,
        mut joins: impl FnMut(&str) -> bool,
    ) -> (BTreeSet<String>, Vec<VolumeUser>) {
        let mut users = BTreeMap::new();
        let names = volume_group(vec![seed.to_owned()], |name| {
            let mut linked = mates(name);
            for user in self.of_volume(state, name) {
                users.entry((user.service.id, user.slot)).or_insert_with(|| {
                    linked.extend(user.volumes(state).into_iter().map(|(name, _)| name));
                    user
                });
            }
            linked.retain(|other| other != seed && joins(other));
            linked
        });
        (names, users.into_values().collect())
    }

    /// The users of a volume. A user may come more than once.
    pub(crate) fn of_volume(&self, state: &State, name: &str) -> Vec<VolumeUser> {
        let user = |service: &Arc<Service>, slot| VolumeUser {
            service: service.clone(),
            slot,
        };
        let shared = self.shared.get(name).into_iter().flatten();
        let mut all: Vec<VolumeUser> = shared.map(|service| user(service, None)).collect();
        for (start, template, service) in &self.by_slot {
            let rest = name.strip_prefix(start.as_str()).unwrap_or_default();
            let mut numbers = (1..=rest.len()).map_while(|digits| rest.get(..digits)?.parse::<u32>().ok());
            let slot = numbers.find(|n| name_in(service, *n, template).is_some_and(|own| own == name));
            all.extend(
                slot.filter(|n| self.has_first_slots && *n == 1 || has_slot(state, service, *n))
                    .map(|n| user(service, Some(n))),
            );
        }
        all
    }
}

fn name_in(service: &Service, slot: u32, name: &str) -> Option<String> {
    template::volume_name_in(name, service.id, &service.spec, slot)
}

/// The number of slots that a service has also while it has no task: it sleeps, is stopped, or waits for its next run.
pub(super) fn resting_slots(service: &Service) -> u32 {
    match service.spec.mode {
        ServiceMode::Replicated { replicas } if service.is_asleep || service.is_stopped => replicas,
        ServiceMode::ReplicatedJob { completions, .. } => completions,
        ServiceMode::Replicated { .. } | ServiceMode::Global | ServiceMode::GlobalJob => 0,
    }
}

/// The number of the slot that exists because of this task.
pub(super) fn open_slot(task: &Task) -> Option<u32> {
    match task.slot {
        SlotKey::Replica(number) => (task.desired != DesiredState::Remove).then_some(number),
        SlotKey::Node(_) => None,
    }
}

fn has_slot(state: &State, service: &Service, slot: u32) -> bool {
    let mut tasks = state.tasks_of_slot(service.id, SlotKey::Replica(slot));
    (1..=resting_slots(service)).contains(&slot) || tasks.any(|task| open_slot(task).is_some())
}

fn slots(state: &State, service: &Service) -> BTreeSet<u32> {
    let open = state
        .tasks_of_service(service.id)
        .filter_map(|task| open_slot(task));
    open.chain(1..=resting_slots(service)).collect()
}

/// The names of the volumes that belong to one slot alone.
pub(super) fn volumes_of_slot(service: &Service, slot: u32) -> impl Iterator<Item = String> {
    on_disk(&service.spec.task)
        .filter(|volume| volume.is_named_by_slot())
        .filter_map(move |volume| name_in(service, slot, volume.name))
}
