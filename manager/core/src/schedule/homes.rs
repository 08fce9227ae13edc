//! The demands of a task's volumes on its node.

use std::collections::{BTreeSet, VecDeque};
use std::sync::Arc;

use model::object::{Node, NodeState, Service, Task};
use model::spec::{MountKind, VolumeScope};
use model::{Bytes, Level, NodeId};

use super::constraint::all_hold;
use super::survey::{Survey, earlier_tasks, has_one_task, survey};
use crate::state::State;
use crate::volumes::{self, host_name};

/// The nodes that the volumes of a task allow. The default allows every node.
#[derive(Debug, Default)]
pub(super) struct VolumeNeeds {
    pub(super) surveys: Vec<Survey>,
    pub(super) rule: HomeRule,
    /// The node on which the slot last used a volume without a home. The task goes there if the node is suitable.
    pub(super) preferred: Option<NodeId>,
    /// The space that the volumes without a home will reserve on the node of the task.
    pub(super) space: Bytes,
}

/// Where a task may run.
#[derive(Debug, Default)]
pub(super) enum HomeRule {
    /// On every node.
    #[default]
    Anywhere,
    /// On a node that is suitable for these services, too. They will follow the task, because they share volumes.
    Beside(Vec<Arc<Service>>),
    /// On the home of this volume. The volume belongs to the task, or to a service that must run beside it.
    At(NodeId, String),
    /// On no node, for this reason.
    Nowhere(String),
}

impl VolumeNeeds {
    pub(super) fn of(state: &State, task: &Task) -> Self {
        if task.spec.container.mounts.is_empty() {
            return Self::default();
        }
        Self::after(state, task, &earlier_tasks(state, task))
    }

    /// As [`Self::of`], for a caller that knows which tasks of the same slot got a node.
    pub(super) fn after(state: &State, task: &Task, earlier: &[&Arc<Task>]) -> Self {
        if let Some(why) = removed_writer(state, task) {
            return Self {
                rule: HomeRule::Nowhere(why),
                ..Self::default()
            };
        }
        let mut surveys: Vec<Survey> = Vec::with_capacity(task.spec.container.mounts.len());
        let mut is_shared = false;
        for (name, mount) in volumes::of_task(task).filter(|_| state.level() >= Level::HOMES) {
            if surveys.iter().all(|s| s.volume.name != name) {
                is_shared |= !mount.is_named_by_slot();
                surveys.push(survey(state, (task, earlier), name, mount));
            }
        }
        let rule = match own_rule(state, &surveys) {
            HomeRule::Anywhere if is_shared => rule_of_group(state, (task, earlier), &surveys),
            rule @ (HomeRule::Anywhere | HomeRule::Beside(_) | HomeRule::At(..) | HomeRule::Nowhere(_)) => {
                rule
            }
        };
        // A volume with data stays on its home, also if it has grown beyond the free space there.
        let new = (surveys.iter().map(|s| &s.volume))
            .filter(|v| v.scope == VolumeScope::Cluster && v.home.is_none());
        Self {
            space: Bytes(new.fold(0, |sum, v| sum.saturating_add(v.size.0))),
            surveys,
            rule,
            preferred: last_node(task, earlier),
        }
    }

    /// Whether the volumes neither demand nor prefer a node.
    pub(super) fn is_free(&self) -> bool {
        matches!(self.rule, HomeRule::Anywhere) && self.preferred.is_none() && self.space.0 == 0
    }

    /// Whether the disk of a node has unreserved space for the new volumes. A node that tells no size has.
    pub(super) fn fit(&self, state: &State, node: &Node) -> bool {
        let (wanted, disk) = (self.space.0, node.description.volume_disk.0);
        wanted == 0 || disk == 0 || self.reserved_by_others(state, node.id).0.saturating_add(wanted) <= disk
    }

    /// The reserved space of a node, without that of the task's own new volumes. A task that was rejected has reserved it.
    pub(super) fn reserved_by_others(&self, state: &State, node: NodeId) -> Bytes {
        let new = self.surveys.iter().filter(|s| s.volume.home.is_none());
        let stored = new.filter_map(|s| state.volume_by_id(s.volume.id));
        let own = stored.filter(|v| v.home == Some(node));
        Bytes(own.fold(state.reserved_disk(node).0, |rest, v| {
            rest.saturating_sub(v.size.0)
        }))
    }

    /// The only node on which the task may run.
    pub(super) fn home(&self) -> Option<NodeId> {
        match self.rule {
            HomeRule::At(node, _) => Some(node),
            HomeRule::Anywhere | HomeRule::Beside(_) | HomeRule::Nowhere(_) => None,
        }
    }

    /// Whether the volumes allow a node.
    pub(super) fn allow(&self, node: &Node) -> bool {
        match &self.rule {
            HomeRule::Anywhere => true,
            HomeRule::Beside(services) => services
                .iter()
                .all(|s| all_hold(node, &s.spec.task.placement.constraints)),
            HomeRule::At(home, _) => *home == node.id,
            HomeRule::Nowhere(_) => false,
        }
    }
}

/// The rule that follows from the volumes of the task itself.
fn own_rule(state: &State, surveys: &[Survey]) -> HomeRule {
    if let Some(Survey { volume, rivals }) = surveys.iter().find(|s| !s.rivals.is_empty()) {
        let (name, mut hosts) = (
            &volume.name,
            Vec::from_iter(rivals.iter().map(|n| host_name(state, *n))),
        );
        hosts.sort();
        return HomeRule::Nowhere(format!(
            "volume {name} has files on several nodes ({:.200}): choose the right ones with `rswarm volume adopt {name} NODE`, or give the volume the scope node",
            hosts.join(", ")
        ));
    }
    let mut homes = surveys
        .iter()
        .filter_map(|s| Some((s.volume.home?, &s.volume.name)));
    let Some((home, name)) = homes.next() else {
        return HomeRule::Anywhere;
    };
    match homes.find(|(other, _)| *other != home) {
        None => match removed_user(state, home, surveys) {
            Some(why) => HomeRule::Nowhere(why),
            None => HomeRule::At(home, name.clone()),
        },
        Some((other, other_name)) => HomeRule::Nowhere(format!(
            "volume {name} is on {}, but volume {other_name} is on {}: copy the files of one to the other node, and run `rswarm volume adopt NAME NODE`",
            host_name(state, home),
            host_name(state, other)
        )),
    }
}

/// The reason to wait for a task of a removed service. Such a task runs on until the services that depend on it have
/// ended, and its agent does not know that it will stop.
fn removed_user(state: &State, home: NodeId, surveys: &[Survey]) -> Option<String> {
    let there = state.tasks_of_node(home);
    let mut removed = there.filter(|t| t.is_live() && state.service(t.service).is_none());
    removed.find_map(|task| {
        let (name, _) =
            volumes::of_task(task).find(|(name, _)| surveys.iter().any(|s| s.volume.name == *name))?;
        Some(waits_for(task, &name))
    })
}

/// The reason why the only task of a service waits while a task of a removed service writes to one of its volumes on shared
/// storage. Such a volume has no home, so no agent sees both tasks.
fn removed_writer(state: &State, task: &Task) -> Option<String> {
    let mut own = on_shared_storage(task).peekable();
    own.peek()?;
    state
        .service(task.service)
        .filter(|service| has_one_task(service))?;
    let own: Vec<&str> = own.collect();
    let is_up = |node| {
        state
            .node(node)
            .is_some_and(|n| n.status.state != NodeState::Down)
    };
    let removed = state
        .removed_services()
        .into_iter()
        .flat_map(|id| state.tasks_of_service(id));
    let mut placed = removed.filter(|t| !t.status.state.is_terminal() && t.node.is_some_and(is_up));
    placed.find_map(|old| {
        Some(waits_for(
            old,
            on_shared_storage(old).find(|name| own.contains(name))?,
        ))
    })
}

/// The names of the volumes with a driver or options to which a task can write.
fn on_shared_storage(task: &Task) -> impl Iterator<Item = &str> {
    task.spec
        .container
        .mounts
        .iter()
        .filter_map(|mount| match &mount.kind {
            MountKind::Volume { name, .. }
                if !mount.read_only && !name.is_empty() && mount.disk_volume().is_none() =>
            {
                Some(name.as_str())
            }
            MountKind::Volume { .. } | MountKind::Bind { .. } | MountKind::Tmpfs(_) => None,
        })
}

fn waits_for(removed: &Task, volume: &str) -> String {
    format!(
        "waits until task {} of a removed service has left volume {volume}",
        removed.name()
    )
}

/// The rule for a task whose volumes have no home yet. Services that share them, directly or through other volumes,
/// must all run on the node that this task gets.
fn rule_of_group(state: &State, (task, earlier): (&Task, &[&Arc<Task>]), surveys: &[Survey]) -> HomeRule {
    let own = surveys.iter().filter(|s| s.volume.scope == VolumeScope::Cluster);
    let mut open: VecDeque<String> = own.map(|s| s.volume.name.clone()).collect();
    let mut seen: BTreeSet<String> = open.iter().cloned().collect();
    let mut group: Vec<Arc<Service>> = Vec::new();
    while let Some(name) = open.pop_front() {
        for service in volumes::services_with(state, &name) {
            if service.id == task.service || group.iter().any(|s| s.id == service.id) {
                continue;
            }
            group.push(service.clone());
            for (name, mount) in volumes::shared_by(service).filter(|(name, _)| seen.insert(name.clone())) {
                let Survey { volume, .. } = survey(state, (task, earlier), name, mount);
                match volume.home {
                    Some(home) => return HomeRule::At(home, volume.name),
                    None if volume.scope == VolumeScope::Cluster => open.push_back(volume.name),
                    None => {}
                }
            }
        }
    }
    // A service without any suitable node must not hold up the others.
    let holds = |n: &Node, s: &Service| all_hold(n, &s.spec.task.placement.constraints);
    let own = |n: &Node| all_hold(n, &task.spec.placement.constraints);
    group.retain(|s| state.nodes().any(|n| own(n) && holds(n, s)));
    if group.is_empty() || !state.nodes().any(|n| own(n) && group.iter().all(|s| holds(n, s))) {
        return HomeRule::Anywhere;
    }
    HomeRule::Beside(group)
}

/// The node of the latest task of the slot that has run with one of the task's volumes.
fn last_node(task: &Task, earlier: &[&Arc<Task>]) -> Option<NodeId> {
    let shares = |old: &Task| {
        volumes::on_disk(&old.spec).any(|v| volumes::on_disk(&task.spec).any(|own| own.name == v.name))
    };
    let earlier = earlier
        .iter()
        .filter(|old| old.running_at.is_some() && shares(old));
    let last = earlier.max_by_key(|old| old.running_at)?;
    // A task that is being moved should not come back.
    last.node.filter(|_| last.moving == 0)
}
