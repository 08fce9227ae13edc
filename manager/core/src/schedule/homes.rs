//! The demands of a task's volumes on its node.

use std::collections::{BTreeSet, VecDeque};
use std::sync::Arc;

use model::object::{Node, Service, Task};
use model::spec::VolumeScope;
use model::{Level, NodeId};

use super::constraint::all_hold;
use super::survey::{Survey, survey};
use crate::state::State;
use crate::volumes::{self, host_name};

/// The nodes that the volumes of a task allow. The default allows every node.
#[derive(Debug, Default)]
pub(super) struct VolumeNeeds {
    pub(super) surveys: Vec<Survey>,
    pub(super) rule: HomeRule,
    /// The node on which the slot last used a volume without a home. The task goes there if the node is suitable.
    pub(super) preferred: Option<NodeId>,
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
        if volumes::on_disk(&task.spec).next().is_none() {
            return Self::default();
        }
        let mut surveys: Vec<Survey> = Vec::new();
        let mut is_shared = false;
        for (name, mount) in volumes::of_task(task).filter(|_| state.level() >= Level::HOMES) {
            if surveys.iter().all(|s| s.volume.name != name) {
                is_shared |= !mount.is_named_by_slot();
                surveys.push(survey(state, task, name, mount));
            }
        }
        let rule = match own_rule(state, &surveys) {
            HomeRule::Anywhere if is_shared => rule_of_group(state, task, &surveys),
            rule @ (HomeRule::Anywhere | HomeRule::Beside(_) | HomeRule::At(..) | HomeRule::Nowhere(_)) => {
                rule
            }
        };
        Self {
            surveys,
            rule,
            preferred: last_node(state, task),
        }
    }

    /// Whether the volumes neither demand nor prefer a node.
    pub(super) fn is_free(&self) -> bool {
        matches!(self.rule, HomeRule::Anywhere) && self.preferred.is_none()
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
        Some(format!(
            "waits until task {} of a removed service has left volume {name}",
            task.name()
        ))
    })
}

/// The rule for a task whose volumes have no home yet. Services that share them, directly or through other volumes,
/// must all run on the node that this task gets.
fn rule_of_group(state: &State, task: &Task, surveys: &[Survey]) -> HomeRule {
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
                let Survey { volume, .. } = survey(state, task, name, mount);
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
fn last_node(state: &State, task: &Task) -> Option<NodeId> {
    let shares = |old: &Task| {
        volumes::on_disk(&old.spec).any(|v| volumes::on_disk(&task.spec).any(|own| own.name == v.name))
    };
    let earlier = state.tasks_of_slot(task.service, task.slot);
    let earlier = earlier.filter(|old| old.running_at.is_some() && shares(old));
    let last = earlier.max_by_key(|old| old.running_at)?;
    // A task that is being moved should not come back.
    last.node.filter(|_| last.moving == 0)
}
