//! Decides which nodes can take the volumes of a group, and their tasks.

use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::sync::Arc;

use model::object::{Availability, Node, NodeRole, NodeState, SlotKey, Task, Volume};
use model::task_state::{DesiredState, TaskState};
use model::volume_duty::FolderState;
use model::{Bytes, NodeId, TaskId};

use super::group::Group;
use crate::allocate;
use crate::schedule::path_homes::{PathNeed, homed_paths};
use crate::schedule::{constraint, explain, filter, managers};
use crate::state::deploy_records::OFF_MANAGERS;
use crate::state::{members, volumes};

/// Maximum number of nodes whose reasons one message has.
const NAMED_MAX: usize = 3;

impl Group<'_> {
    /// Checks that a node can become the home now.
    ///
    /// # Errors
    /// The reason as one sentence, with the volume and the way out.
    #[doc(hidden)]
    pub fn check_node(&self, node: NodeId) -> Result<(), String> {
        let refused = |why| format!("volume {} cannot go to {}: {why}", self.name(), self.host(node));
        self.can_become_home(node).map_err(refused)
    }

    /// The best node to become the home.
    ///
    /// # Errors
    /// One sentence with the reasons of the first nodes.
    pub(crate) fn choose_node(&self) -> Result<NodeId, String> {
        let mut reasons = Vec::new();
        for node in self.ranked_nodes() {
            match self.can_become_home(node) {
                Ok(()) => return Ok(node),
                Err(why) => reasons.push(format!("{}: {why}", self.host(node))),
            }
        }
        let more = reasons.len().saturating_sub(NAMED_MAX);
        reasons.truncate(NAMED_MAX);
        reasons.extend((more > 0).then(|| format!("and {more} more")));
        reasons.extend(
            reasons
                .is_empty()
                .then(|| "the cluster has no other node: let one join".to_owned()),
        );
        Err(format!(
            "no node can take volume {} ({})",
            self.name(),
            reasons.join("; ")
        ))
    }

    /// All nodes but the home, the best first: a node that has not failed, has few other members of the service, has no
    /// reboot ahead, has a copy, and has few assignments and tasks.
    pub(super) fn ranked_nodes(&self) -> Vec<NodeId> {
        let upkeep = &self.first().upkeep;
        let mut taken = Vec::new();
        for user in &self.users {
            if let Some(number) = user.slot {
                taken.extend(members::nodes_of_others(
                    self.state,
                    user.service.id,
                    SlotKey::Replica(number),
                ));
            }
        }
        // The files on a broken disk may be damaged, and would overwrite a sound copy.
        let spares_standbys = self.can_leave_broken_disk();
        let rank = |node: &Arc<Node>| {
            let last = upkeep
                .outcomes
                .iter()
                .rfind(|outcome| outcome.node == Some(node.id));
            let left = upkeep.leftovers.iter().find(|left| left.node == node.id);
            (
                !filter::takes(node) || self.hindrance(node.id).is_some(),
                spares_standbys && upkeep.standbys.contains(&node.id),
                last.filter(|outcome| !outcome.error.is_empty())
                    .map(|outcome| outcome.at),
                taken.iter().filter(|id| **id == node.id).count(),
                self.state.awaits_reboot(node.id),
                !upkeep.standbys.contains(&node.id),
                Reverse(left.map(|left| left.until)),
                // No constraint keeps a volume without services off the managers.
                self.users.is_empty() && node.spec.role == NodeRole::Manager,
                self.state.volumes_kept_by(node.id).count(),
                self.state.node_load(node.id).fullness,
                node.id,
            )
        };
        let others = self.state.nodes().filter(|node| Some(node.id) != self.home());
        let mut ranks: Vec<_> = others.map(rank).collect();
        ranks.sort_unstable();
        ranks.into_iter().map(|(.., node)| node).collect()
    }

    /// Why a node has last said that it could not start the tasks. A move does not rely on this: its target looks again.
    pub(super) fn hindrance(&self, node: NodeId) -> Option<&str> {
        let reports = self.volumes.iter().filter_map(|v| self.report(node, v));
        reports
            .map(|report| report.hindrance.as_str())
            .find(|why| !why.is_empty())
    }

    /// Whether the users could run on a node that has a copy.
    pub(super) fn can_serve(&self, node: NodeId) -> Result<(), String> {
        let open = self.open_node(node)?;
        self.suits_users(open)?;
        self.has_paths(open, |_| true)?;
        self.has_room_for_tasks(node)?;
        self.hindrance(node).map_or(Ok(()), |why| Err(why.to_owned()))
    }

    /// Why a standby that is up could not run the users. Its reboot must not cost a new copy.
    pub(super) fn unfitness(&self, id: NodeId) -> Option<String> {
        self.state
            .node(id)
            .filter(|n| n.status.state == NodeState::Ready && !self.state.is_closed_for_reboot(id))?;
        self.can_serve(id).err()
    }

    /// Whether a standby has failed to fetch an image. Other nodes would probably fail too, so none replaces it.
    pub(super) fn lacks_image(&self, node: NodeId) -> bool {
        self.report(node, self.first())
            .is_some_and(|report| report.lacks_image)
    }

    pub(super) fn can_become_home(&self, node: NodeId) -> Result<(), String> {
        self.can_get_copy(node)?;
        self.can_take_tasks(node)
    }

    /// Whether the tasks can follow the volumes to a node. A path that is lost with its node holds up no recovery that a user asks for.
    pub(super) fn can_take_tasks(&self, node: NodeId) -> Result<(), String> {
        let is_up = |id: &NodeId| (self.state.node(*id)).is_some_and(|n| n.status.state != NodeState::Down);
        self.has_paths(self.open_node(node)?, |need| need.nodes.iter().any(is_up))?;
        self.has_room_for_tasks(node)
    }

    /// Whether a node has those host paths of the users for which `counts` holds. A node without them can still keep a copy.
    fn has_paths(&self, node: &Node, counts: impl Fn(&PathNeed) -> bool) -> Result<(), String> {
        for service in self.users.iter().map(|user| &user.service) {
            let (name, spec) = (&service.spec.name, &service.spec.task);
            let paths = homed_paths(service, spec).into_iter();
            let mut needs = paths.map(|path| PathNeed::recorded(self.state, service, spec, &path));
            if let Some(PathNeed { path, nodes, .. }) = needs.find(|need| !need.allows(node) && counts(need))
            {
                return Err(format!(
                    "service {name} stays with its path {path} on {}: if it can do without those files, give the path the scope node. Otherwise stop it, copy them, and run `rswarm volume adopt {path} NODE` first",
                    volumes::host_names(self.state, nodes)
                ));
            }
        }
        Ok(())
    }

    /// Whether a node can begin a copy, and run the users as soon as it has room.
    pub(super) fn can_get_copy(&self, id: NodeId) -> Result<(), String> {
        let node = self.open_node(id)?;
        if node.status.state != NodeState::Ready {
            return Err("the node has not registered yet: try again in a moment".into());
        }
        if node.spec.availability == Availability::Pause {
            return Err("the node is paused: make it active first".into());
        }
        self.suits_users(node)?;
        self.has_no_stray_folder(node)?;
        self.has_space(node)
    }

    /// The node, unless it is down, drained or removed.
    pub(super) fn open_node(&self, id: NodeId) -> Result<&Node, String> {
        match self.state.node(id) {
            None => Err("the node is not in the cluster: choose another one".into()),
            Some(n) if n.status.state == NodeState::Down => {
                Err("the node is down: start it, or choose another one".into())
            }
            Some(n) if n.status.is_away() => {
                Err("the node is disconnected: start its daemon, or choose another one".into())
            }
            Some(_) if super::is_drained(self.state, id) => {
                Err("the node is drained: make it active first".into())
            }
            Some(node) => Ok(node),
        }
    }

    /// Whether a node satisfies the constraints and platforms of all users.
    pub(super) fn suits_users(&self, node: &Node) -> Result<(), String> {
        if let Some(user) =
            (self.users.iter()).find(|user| managers::is_kept_off(self.state, node, &user.service))
        {
            return Err(managers::why_kept_off(&user.service));
        }
        let Some(user) = self
            .users
            .iter()
            .find(|user| !filter::suits(node, &user.service.spec.task))
        else {
            return Ok(());
        };
        let (name, rules) = (
            &user.service.spec.name,
            &user.service.spec.task.placement.constraints,
        );
        Err(if filter::cannot_map_users(node, &user.service.spec.task) {
            format!("it cannot give service {name} its user namespace: choose another node")
        } else if constraint::all_hold(node, rules) {
            format!("the image of service {name} does not run on its platform: choose another node")
        } else if node.spec.role == NodeRole::Manager && rules.iter().any(|rule| rule == OFF_MANAGERS) {
            format!(
                "it is a manager, and service {name} runs only on workers: let a worker join, or run `rswarm service update -d --constraint-rm {OFF_MANAGERS} {name}` as an administrator who trusts the service"
            )
        } else {
            let rules = rules.join(", ");
            format!(
                "it does not satisfy the constraints of service {name} ({rules:.200}): change them, or the labels of the node"
            )
        })
    }

    /// Whether the names are free on a node. The node itself sets aside a folder of an earlier epoch.
    pub(super) fn has_no_stray_folder(&self, node: &Node) -> Result<(), String> {
        let is_deleting = |v: &&Volume| self.state.is_deleting(node.id, &v.name);
        if let Some(Volume { name, .. }) = self.volumes.iter().find(is_deleting) {
            return Err(format!(
                "the node has not deleted the files of a removed volume {name} yet: see `rswarm volume inspect --cluster {name}`"
            ));
        }
        let is_taken = |v: &&Volume| match self.report(node.id, v) {
            None => {
                let mut others =
                    (self.state.nodes_with_files(&v.name)).chain(self.state.nodes_that_mount(&v.name));
                others.any(|n| n == node.id) && v.upkeep.other_nodes().all(|n| n != node.id)
            }
            Some(report) => match report.folder {
                FolderState::Missing => false,
                FolderState::Claimed => report.folder_epoch >= v.epoch,
                FolderState::Stray | FolderState::Unreadable => true,
            },
        };
        if self.volumes.iter().any(|v| {
            self.report(node.id, v)
                .is_some_and(|report| report.has_broken_disk)
        }) {
            return Err(
                "its disk takes no writes; after a failover, it may still have the last writes to the volume"
                    .into(),
            );
        }
        self.volumes.iter().find(is_taken).map_or(Ok(()), |Volume { name, .. }| {
            Err(format!(
                "the node has a stray folder of volume {name}: save what you need of it, and run `rswarm volume rm {name}` there; the managers see that after a few seconds"
            ))
        })
    }

    /// The volumes of other groups that are on their way to a node.
    fn arriving(&self, node: NodeId) -> impl Iterator<Item = &Arc<Volume>> {
        self.state.volumes_kept_by(node).filter(move |v| {
            v.target() == Some(node) && v.home != Some(node) && self.volumes.iter().all(|own| own.id != v.id)
        })
    }

    /// The space that the files of a volume take, as far as a node has told.
    pub(super) fn used(&self, volume: &Volume) -> Bytes {
        let nodes = volume.home.iter().chain(&volume.upkeep.standbys);
        let mut sizes = nodes.filter_map(|node| Some(self.report(*node, volume)?.used));
        sizes.find(|used| used.0 > 0).unwrap_or_default()
    }

    fn has_space(&self, node: &Node) -> Result<(), String> {
        let sum = |sizes: &mut dyn Iterator<Item = Bytes>| {
            Bytes(sizes.fold(0, |sum, size| sum.saturating_add(size.0)))
        };
        let disk = node.description.volume_disk;
        let wanted = sum(&mut self.volumes.iter().map(|v| v.size));
        let reserved = sum(&mut self
            .arriving(node.id)
            .map(|v| v.size)
            .chain([self.state.reserved_disk(node.id)]));
        if wanted.0 > 0 && disk.0 > 0 && wanted.0.saturating_add(reserved.0) > disk.0 {
            return Err(format!(
                "its disk is too small: the size is {wanted}, and other volumes reserve {reserved} of {disk}: choose another node"
            ));
        }
        let new = self
            .volumes
            .iter()
            .filter(|v| self.report(node.id, v).is_none_or(|report| !report.has_copy));
        let files = sum(&mut new.map(|v| self.used(v)));
        // A volume may have a disk of its own there.
        let reports = self.volumes.iter().filter_map(|v| self.report(node.id, v));
        let own = reports.map(|report| report.free).filter(|free| free.0 > 0).max();
        let free = own
            .or(self.reports.free(node.id))
            .or((disk.0 > 0).then_some(disk));
        if let Some(free) = free.filter(|free| *free < files) {
            return Err(format!(
                "its disk is too small: the files take {files}, and at most {free} are free: free some space"
            ));
        }
        if node.description.disk_is_short {
            return Err("its disk is nearly full: free some space".into());
        }
        Ok(())
    }

    /// A task as it would be on a node after a move.
    fn moved(&self, task: &Task, node: NodeId) -> Arc<Task> {
        let service = self.state.service(task.service);
        let changing = service.filter(|s| s.update.as_ref().is_some_and(|update| update.state.is_active()));
        let mut moved = Task {
            node: Some(node),
            desired: DesiredState::Running,
            spec: changing.map_or_else(|| task.spec.clone(), |s| Arc::new(s.spec.task.clone())),
            host_ports: allocate::host_ports(self.state, task),
            granted: Default::default(),
            ..task.clone()
        };
        moved.status.state = TaskState::Assigned;
        Arc::new(moved)
    }

    /// Whether the scheduler would place all tasks of the group on a node, beside those of the groups that are on their way there.
    pub(super) fn has_room_for_tasks(&self, id: NodeId) -> Result<(), String> {
        let node = self.open_node(id)?;
        let waiting = self.users.iter().flat_map(|user| user.tasks(self.state));
        let own = self
            .tasks_on(self.home())
            .chain(waiting.filter(|t| t.node.is_none()));
        let others = self.arriving(id).flat_map(|v| {
            let placed = v.home.into_iter().flat_map(|home| self.state.tasks_of_node(home));
            placed
                .chain(self.state.unplaced())
                .filter(|t| volumes::uses(t, &v.name))
        });
        let (mut gone, mut moved, mut probes) = (Vec::<TaskId>::new(), BTreeMap::new(), BTreeMap::new());
        for (task, is_own) in own.map(|t| (t, true)).chain(others.map(|t| (t, false))) {
            gone.push(task.id);
            if task.is_live() && matches!(task.slot, SlotKey::Replica(_)) {
                let slot = (task.service, task.slot, task.iteration);
                let there: &Arc<Task> = moved.entry(slot).or_insert_with(|| self.moved(task, id));
                probes.extend(is_own.then(|| (task.service, there.clone())));
            }
        }
        let trial = self.state.as_if(&gone, moved.into_values());
        // The tasks of a service ask for the same, so one of them stands for all.
        for probe in probes.values() {
            explain::why_barred(self.state, node, probe).map_or(Ok(()), Err)?;
            if let Some(why) = explain::refusal_apart_from_volumes(&trial.as_if(&[probe.id], []), node, probe)
            {
                return Err(format!(
                    "it cannot run task {}: {why}: make room there, or choose another node",
                    probe.name()
                ));
            }
        }
        Ok(())
    }
}
