//! What a user expects while two operations meet. The checks look at the programs on the hosts.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use model::object::SlotKey;
use model::task_state::DesiredState;
use model::{NodeId, TaskId};

use super::operations::{Shape, User, replicas, service, volume_of};
use crate::sim::cluster::Cluster;

/// For so long after the loss of a host, the managers may not know of it.
const UNNOTICED: Duration = Duration::from_secs(6);

/// What a task runs.
struct Program {
    slot: SlotKey,
    image: String,
    volume: Option<String>,
}

#[derive(Default)]
pub(super) struct Promises {
    programs: BTreeMap<TaskId, Program>,
    /// The tasks that answered clients at the last look.
    answering: BTreeMap<TaskId, NodeId>,
    /// For each wanted slot that has answered: its last task that did, with its host.
    last_answers: BTreeMap<SlotKey, (TaskId, NodeId)>,
}

fn wanted(cluster: &Cluster, user: &User) -> BTreeSet<SlotKey> {
    if user.shape == Shape::Global {
        return user.open_nodes(cluster).map(SlotKey::Node).collect();
    }
    let (service, replicas) = (service(cluster), replicas(&service(cluster).spec));
    // Only members must have the lowest numbers.
    let tasks = cluster.state.tasks_of_service(service.id);
    let open =
        tasks.filter(|t| user.shape != Shape::Members && t.desired != DesiredState::Remove && !t.is_surplus);
    let mut wanted = BTreeSet::new();
    for slot in open.map(|t| t.slot).chain((1..=replicas).map(SlotKey::Replica)) {
        if wanted.len() < replicas as usize {
            wanted.insert(slot);
        }
    }
    wanted
}

impl Promises {
    pub(super) fn check(&mut self, cluster: &Cluster, user: &User) -> Result<(), String> {
        self.check_versions(cluster, user)?;
        self.check_writers(cluster, user)?;
        self.check_stops(cluster, user)
    }

    /// Whether each wanted slot answers with the wanted image on an open node, and nothing else runs or moves.
    pub(super) fn is_fulfilled(&self, cluster: &Cluster, user: &User) -> bool {
        let (service, wanted) = (service(cluster), wanted(cluster, user));
        let good = self.answering.iter().filter(|(id, node)| {
            self.programs[id].image == service.spec.task.container.image && !user.drained.contains(node)
        });
        !service.is_between_specs()
            && BTreeSet::from_iter(good.map(|(id, _)| self.programs[id].slot)) == wanted
            && self.running(cluster).count() == wanted.len()
            && cluster.state.tasks().all(|t| !t.is_live() || t.moving == 0)
            && cluster.state.volumes().all(|v| v.upkeep.handover.is_none())
    }

    fn running(&self, cluster: &Cluster) -> impl Iterator<Item = &Program> {
        let tasks = cluster.hosts.values().flat_map(|host| &host.tasks);
        tasks
            .filter(|(_, local)| local.runs())
            .map(|(id, _)| &self.programs[id])
    }

    /// No task is added with a version that the user has taken back.
    fn check_versions(&mut self, cluster: &Cluster, user: &User) -> Result<(), String> {
        for task in cluster.state.tasks() {
            if self.programs.contains_key(&task.id) {
                continue;
            }
            let (slot, image) = (task.slot, task.spec.container.image.clone());
            if user.taken_back.as_ref() == Some(&image) {
                return Err(format!("taken back: {} is added with {image}", task.name()));
            }
            let volume = match slot {
                SlotKey::Replica(number) => volume_of(&task.spec, number),
                SlotKey::Node(_) => None,
            };
            self.programs.insert(task.id, Program { slot, image, volume });
        }
        Ok(())
    }

    /// A service never has more writers on a volume than one of the user's files or commands asks for.
    fn check_writers(&self, cluster: &Cluster, user: &User) -> Result<(), String> {
        let written = Vec::from_iter(
            self.running(cluster)
                .filter_map(|program| program.volume.as_ref()),
        );
        for name in &written {
            let found = written.iter().filter(|other| *other == name).count();
            if found > user.writers.get(*name).copied().unwrap_or(1) {
                return Err(format!("too many writers: {found} on {name}"));
            }
        }
        Ok(())
    }

    /// Our own stops never leave fewer ready tasks than the settings allow: all but one, and with start-first all.
    fn check_stops(&mut self, cluster: &Cluster, user: &User) -> Result<(), String> {
        let before = std::mem::take(&mut self.answering);
        for (node, host) in &cluster.hosts {
            for (id, _) in host.tasks.iter().filter(|(_, local)| local.answers(cluster.now)) {
                self.answering.insert(*id, *node);
            }
        }
        // Of two tasks in a slot, the one that has begun to answer last stands for it.
        for (id, node) in &self.answering {
            let last = self
                .last_answers
                .entry(self.programs[id].slot)
                .or_insert((*id, *node));
            if !before.contains_key(id) || !self.answering.contains_key(&last.0) {
                *last = (*id, *node);
            }
        }
        let wanted = wanted(cluster, user);
        // Scaling down is the user's stop, even if the slot is wanted again.
        let is_removed = |id: &TaskId| {
            let task = cluster.state.task(*id);
            task.is_some_and(|t| t.desired == DesiredState::Remove)
        };
        self.last_answers
            .retain(|slot, (id, _)| wanted.contains(slot) && !is_removed(id));
        let is_unnoticed = |node| {
            user.lost
                .get(node)
                .is_some_and(|at| cluster.now.since(*at) < UNNOTICED)
        };
        let missing = Vec::from_iter(
            (self.last_answers.values())
                .filter(|(id, node)| !self.answering.contains_key(id) && !is_unnoticed(node)),
        );
        for (stopped, _) in missing.iter().filter(|(id, _)| before.contains_key(id)) {
            let Program { slot, volume, .. } = &self.programs[stopped];
            // A volume cannot move without the stop of all its writers.
            let is_other =
                |id: &TaskId| id != stopped && (volume.is_none() || self.programs[id].volume != *volume);
            let others = missing.iter().filter(|(id, _)| is_other(id)).count();
            if others > 0 || user.shape == Shape::StartFirst {
                return Err(format!(
                    "too few ready: {slot:?} is stopped while {others} more are missing"
                ));
            }
        }
        Ok(())
    }
}
