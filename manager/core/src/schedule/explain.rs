//! Explains to users why a task has no node.

use std::collections::BTreeMap;

use model::object::{Availability, Node, NodeState, SlotKey, Task, Volume};
use model::spec::TaskSpec;
use model::task_state::TaskState;
use model::{Bytes, NanoCpus, ServiceId, TaskId};

use super::filter::{self, ExclusionReason};
use super::homes::{HomeRule, VolumeNeeds, waits_for_handover, way_out};
use super::path_homes::{self, PathNeed};
use crate::allocate;
use crate::network::host_ports;
use crate::state::volumes::{host_name, host_names, successor};
use crate::state::{State, says_stranded};

/// Whether one node is suitable for a task, with the reason if it is not.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct NodeReason {
    /// Id of the node.
    pub node: model::NodeId,
    /// Host name of the node.
    pub hostname: String,
    /// The reason why the node is not suitable for the task; empty: the node is suitable.
    pub reason: String,
}

/// One line for users with the reasons why nodes are unsuitable, the most frequent reason first, and with the
/// requirements of the task. `refused` contains the number of nodes for each reason.
pub fn no_node(state: &State, refused: &BTreeMap<ExclusionReason, usize>, task: &Task) -> String {
    if refused.is_empty() {
        return "no suitable node (the cluster has no nodes)".into();
    }
    let mut counts: Vec<(ExclusionReason, usize)> = refused.iter().map(|(r, n)| (*r, *n)).collect();
    counts.sort_by_key(|(r, n)| (std::cmp::Reverse(*n), *r));
    let parts: Vec<String> = counts
        .into_iter()
        .map(|(r, n)| {
            let (nodes, asked) = (if n == 1 { "node" } else { "nodes" }, asked_of(state, r, task));
            format!("{}{asked} on {n} {nodes}", words(r))
        })
        .collect();
    format!("no suitable node ({})", parts.join("; "))
}

/// One line for users about a task that waits because of a volume; `None` if its volumes leave a choice of nodes.
/// `refusal` gives the reason why the home does not take the task.
pub(super) fn waits_for_volume(
    state: &State,
    task: &Task,
    rule: &HomeRule,
    refusal: impl Fn(&Node) -> Option<ExclusionReason>,
) -> Option<String> {
    let (home, name) = match rule {
        HomeRule::Anywhere | HomeRule::Beside(_) => return None,
        HomeRule::Nowhere(why) => return Some(why.clone()),
        HomeRule::At(home, name) => (*home, name),
    };
    let waits = format!("waits for volume {name} on {}", host_name(state, home));
    let upkeep = state.volume(name).map(|volume| &volume.upkeep);
    let reset = way_out(state, name);
    if let Some(handover) = upkeep.and_then(|upkeep| upkeep.handover.as_ref())
        && state.node(home).is_none_or(|node| !filter::takes(node))
    {
        return Some(waits_for_handover(state, name, handover));
    }
    let Some(node) = state.node(home) else {
        return Some(format!(
            "{waits}: if that host has joined again, run `rswarm volume adopt {name} NODE`; {reset}"
        ));
    };
    if matches!(task.slot, SlotKey::Node(own) if own != home) {
        return Some(format!(
            "{waits}: keep the service on that node with a constraint, or give the volume the scope node"
        ));
    }
    let host = &node.description.hostname;
    if let Some(new) = successor(state, node) {
        return Some(format!(
            "{waits}, which is down: the ready host {host} has joined as the new node {}; {reset}",
            new.short()
        ));
    }
    Some(match (refusal(node), node.status.state) {
        (Some(ExclusionReason::NotReady), NodeState::Down) => {
            format!("{waits}, which is down: the task starts when {host} is back; {reset}")
        }
        (Some(ExclusionReason::NotReady), NodeState::Disconnected) => {
            format!("{waits}, which is disconnected: the task starts when the daemon of {host} is back")
        }
        (Some(ExclusionReason::NotReady), NodeState::Ready) => {
            let stranded = upkeep.and_then(|upkeep| upkeep.outcomes.iter().find(|o| says_stranded(o)));
            format!(
                "{waits}, which is drained: the task starts after `rswarm node update --availability active {host}`{}",
                stranded
                    .map(|outcome| format!(", or when the volume can move: {}", outcome.error))
                    .unwrap_or_default()
            )
        }
        (Some(ExclusionReason::Path), _) => format!(
            "{waits}, which lacks a path of the task{}: bring those files there, and run `rswarm volume adopt PATH {host}`",
            asked_of(state, ExclusionReason::Path, task)
        ),
        (Some(why), _) => format!(
            "{waits}, which does not take the task: {}{}",
            words(why),
            asked_of(state, why, task)
        ),
        (None, _) => waits,
    })
}

/// One line for users about a task that waits for the home of a path; `None` if its paths leave a choice, or its constraints name the node.
pub(super) fn waits_for_path(
    state: &State,
    task: &Task,
    needs: &[PathNeed],
    refusal: impl Fn(&Node) -> Option<ExclusionReason>,
) -> Option<String> {
    let tie = task.spec.placement.bound_node().and_then(|id| id.parse().ok());
    let mut homes = (needs.iter()).filter(|need| need.nodes.len() == 1 && need.nodes.first() != tie.as_ref());
    let need = homes.next()?;
    let (path, home) = (&need.path, *need.nodes.first()?);
    let waits = format!("waits for {path} on {}", host_name(state, home));
    let adopt = format!(
        "if another node has the files, run `rswarm volume adopt {path} NODE`; if the service can do without them, give the path the scope node, or the service the label rswarm.volume.scope=node"
    );
    let Some(node) = state.node(home) else {
        return Some(format!("{waits}: {adopt}"));
    };
    if let Some(other) = homes.find(|other| !other.allows(node) && other.nodes != need.nodes) {
        return Some(format!(
            "{waits}, and for {} on {}: bring the files to one node, and run `rswarm volume adopt PATH NODE`",
            other.path,
            host_names(state, other.nodes.iter().copied())
        ));
    }
    let host = &node.description.hostname;
    Some(match (refusal(node), node.status.state) {
        (Some(ExclusionReason::NotReady), NodeState::Ready) => format!(
            "{waits}, which takes no tasks: the task starts after `rswarm node update --availability active {host}`; {adopt}"
        ),
        (Some(ExclusionReason::NotReady), NodeState::Down | NodeState::Disconnected | NodeState::Unknown) => {
            format!("{waits}, which is not ready: the task starts when {host} is back; {adopt}")
        }
        (Some(ExclusionReason::Path), _) => {
            format!(
                "{waits}, whose release creates no folder: create it there and deploy again, or upgrade {host}"
            )
        }
        (Some(why), _) => format!(
            "{waits}, which does not take the task: {}{}; {adopt}",
            words(why),
            asked_of(state, why, task)
        ),
        (None, _) => waits,
    })
}

/// The only node on which a task may run because of a volume, and the name of that volume.
pub(crate) fn home_of(state: &State, task: &Task) -> Option<(model::NodeId, String)> {
    match VolumeNeeds::of(state, task).rule {
        HomeRule::At(home, name) => Some((home, name)),
        HomeRule::Anywhere | HomeRule::Beside(_) | HomeRule::Nowhere(_) => None,
    }
}

/// The volumes of a task, with the homes that the scheduler sees.
pub(crate) fn volumes_of(state: &State, task: &Task) -> Vec<Volume> {
    let surveys = VolumeNeeds::of(state, task).surveys;
    surveys.into_iter().map(|survey| survey.volume).collect()
}

/// The platforms that a spec asks for, and the architecture of its image or its user namespace if that excludes a node.
fn platforms(state: &State, spec: &TaskSpec) -> Vec<String> {
    let mut all = Vec::from_iter(
        spec.placement
            .platforms
            .iter()
            .map(|p| format!("{}/{}", p.os, p.arch)),
    );
    let own = &spec.placement.image_architecture;
    if !own.is_empty() && state.nodes().any(|node| node.description.platform.arch != *own) {
        all.push(format!("{own} for its image"));
    }
    if spec.own_users && state.nodes().any(|node| node.description.cannot_map_users) {
        all.push("support for user namespaces".to_owned());
    }
    all
}

/// The constraints and platforms of a spec in words, with the paths that they may stand for; empty if it has none.
pub(crate) fn demands(state: &State, spec: &TaskSpec) -> String {
    let platforms = platforms(state, spec);
    let rules = Vec::from_iter(spec.placement.constraints.iter().cloned().chain(platforms)).join(", ");
    let paths = spec.host_paths().join(", ");
    if paths.is_empty() || rules.is_empty() {
        return format!("{rules:.200}");
    }
    format!("{paths:.200} ({rules:.200})")
}

/// The reason why a node has the wrong thing under the name of one of the task's volumes. No move changes that.
pub(crate) fn why_barred(state: &State, node: &Node, task: &Task) -> Option<String> {
    let mut barred = VolumeNeeds::of(state, task).barred.into_iter();
    barred
        .find(|(nodes, _)| nodes.contains(&node.id))
        .map(|(_, why)| why)
}

/// The reason why a node would not take a task if it were the home of the task's volumes and paths; `None` if it would.
pub(crate) fn refusal_apart_from_volumes(state: &State, node: &Node, task: &Task) -> Option<String> {
    let at_home = VolumeNeeds {
        rule: HomeRule::At(node.id, String::new()),
        ..VolumeNeeds::default()
    };
    let mut asked = filter::Requirements::with(state, task, at_home);
    asked.paths.clear();
    let refused = filter::check_by(state, node, task, &asked)?;
    Some(reason(state, node, refused, task))
}

fn words(refused: ExclusionReason) -> &'static str {
    match refused {
        ExclusionReason::Volume => "not the node for its volumes",
        ExclusionReason::Path => "not the node for its paths",
        ExclusionReason::Manager => "a manager, which needs `rswarm policy allow STACK --managers`",
        ExclusionReason::NotReady => "not ready, paused or drained",
        ExclusionReason::Resources => "insufficient resources",
        ExclusionReason::Constraint => "scheduling constraints not satisfied",
        ExclusionReason::Platform => "unsupported platform",
        ExclusionReason::HostPort => "host-mode port already in use",
        ExclusionReason::MaxReplicas => "max replicas per node limit exceeded",
        ExclusionReason::CannotEncrypt => "cannot encrypt networks",
        ExclusionReason::Generic => "insufficient generic resources",
        ExclusionReason::Affinity => "affinity not satisfied",
        ExclusionReason::Reboot => "the task waits for the reboot of its node",
        ExclusionReason::Kept => "kept for tasks of higher priority",
        ExclusionReason::VolumeSpace => "insufficient disk space for volumes",
        ExclusionReason::Unregistered => "not heard of since the leader changed",
    }
}

/// Maximum length of the list of requirements in a message, in characters.
const ASKED_MAX: usize = 200;

/// The requirements of a task that belong to an exclusion reason, in brackets.
fn asked_of(state: &State, refused: ExclusionReason, task: &Task) -> String {
    let reservations = task.spec.reservations();
    let placement = &task.spec.placement;
    let mut list: Vec<String> = Vec::new();
    match refused {
        ExclusionReason::NotReady
        | ExclusionReason::Volume
        | ExclusionReason::CannotEncrypt
        | ExclusionReason::Kept
        | ExclusionReason::Manager
        | ExclusionReason::Reboot
        | ExclusionReason::Unregistered => {}
        ExclusionReason::Generic => {
            list.extend(reservations.generic.iter().map(|(kind, n)| format!("{kind}={n}")));
            for (kind, names) in &reservations.named {
                list.extend(names.iter().map(|name| format!("{kind}={name}")));
            }
        }
        ExclusionReason::VolumeSpace => {
            let sizes =
                crate::state::volumes::of_task(task).filter_map(|(name, volume)| Some((name, volume.size?)));
            list.extend(sizes.map(|(name, size)| format!("{name} reserves {size}")));
        }
        ExclusionReason::Path => {
            let placed = path_homes::of_task(state, task)
                .into_iter()
                .filter(|need| !need.nodes.is_empty());
            list.extend(placed.map(|need| format!("{} is on {}", need.path, host_names(state, need.nodes))));
        }
        ExclusionReason::Affinity => list.clone_from(&placement.affinity),
        ExclusionReason::Resources => {
            if reservations.cpu.0 > 0 {
                list.push(format!("reserves {} CPUs", reservations.cpu));
            }
            if reservations.memory.0 > 0 {
                list.push(format!("reserves {}", reservations.memory));
            }
        }
        ExclusionReason::Constraint => {
            for text in &placement.constraints {
                let node = text.strip_prefix("node.id==").and_then(|id| id.parse().ok());
                let shown = node.map_or_else(
                    || text.clone(),
                    |node| format!("only on {}", host_name(state, node)),
                );
                if !list.contains(&shown) {
                    list.push(shown);
                }
            }
        }
        ExclusionReason::Platform => list.extend(platforms(state, &task.spec)),
        ExclusionReason::HostPort => list.extend(task.host_ports.iter().map(|p| p.published.to_string())),
        ExclusionReason::MaxReplicas => list.push(placement.max_replicas_per_node.to_string()),
    }
    let text: String = list.join(", ").chars().take(ASKED_MAX).collect();
    if text.is_empty() {
        text
    } else {
        format!(" ({text})")
    }
}

/// The reason why one node is unsuitable for a task: the requirement, and what prevents it.
fn reason(state: &State, node: &Node, refused: ExclusionReason, task: &Task) -> String {
    let asked = || format!("{}{}", words(refused), asked_of(state, refused, task));
    match refused {
        ExclusionReason::NotReady => {
            let is = match (node.status.state, node.spec.availability) {
                (NodeState::Down, _) => "down",
                (NodeState::Disconnected, _) => "disconnected",
                (NodeState::Unknown, _) => "not registered yet",
                (NodeState::Ready, Availability::Drain) => "drained",
                (NodeState::Ready, Availability::Pause) => "paused",
                (NodeState::Ready, Availability::Active) => return asked(),
            };
            format!("the node is {is}")
        }
        ExclusionReason::Resources => {
            let (used, wanted) = (state.usage(node.id), task.spec.reservations());
            let (cpus, memory) = (node.description.cpus, node.description.memory);
            let mut free = Vec::new();
            if wanted.cpu.0 > 0 {
                let left = NanoCpus(cpus.0.saturating_sub(used.cpu.0));
                free.push(format!("{left} of {cpus} CPUs"));
            }
            if wanted.memory.0 > 0 {
                let left = Bytes(memory.0.saturating_sub(used.memory.0));
                free.push(format!("{left} of {memory}"));
            }
            format!("{}: the node has {} free", asked(), free.join(" and "))
        }
        ExclusionReason::VolumeSpace => {
            let reserved = VolumeNeeds::of(state, task).reserved_by_others(state, node.id);
            let disk = node.description.volume_disk;
            format!("{}: other volumes reserve {reserved} of {disk}", asked())
        }
        ExclusionReason::HostPort => {
            let holder = filter::holds_port(state, node, task).map(|t| t.name());
            let holder = holder.or_else(|| Some(host_ports::name(filter::program_with_port(node, task)?)));
            holder.map_or_else(asked, |holder| format!("{}: {holder} uses it", asked()))
        }
        ExclusionReason::Constraint
        | ExclusionReason::Volume
        | ExclusionReason::Path
        | ExclusionReason::Platform
        | ExclusionReason::MaxReplicas
        | ExclusionReason::CannotEncrypt
        | ExclusionReason::Generic
        | ExclusionReason::Affinity
        | ExclusionReason::Kept
        | ExclusionReason::Manager
        | ExclusionReason::Reboot
        | ExclusionReason::Unregistered => asked(),
    }
}

/// Maximum number of tasks for which the reasons are listed. Further tasks would repeat the same reasons.
pub const TASKS_MAX: usize = 5;

/// Explains for each node whether it is suitable for the tasks of a service that have no node. Returns the first
/// [`TASKS_MAX`] of these tasks with the explanations, and the number of all tasks without a node. If every task has a
/// node, the explanation is for one additional task.
pub fn service_why(state: &State, id: ServiceId) -> (Vec<(Task, Vec<NodeReason>)>, usize) {
    let live = |t: &&std::sync::Arc<Task>| t.is_live();
    let tasks = || state.tasks_of_service(id).filter(live);
    let waits = |t: &Task| t.node.is_none() && t.status.state <= TaskState::Pending;
    let waiting: Vec<Task> = tasks().filter(|t| waits(t)).map(|t| (**t).clone()).collect();
    let count = waiting.len();
    let pending = Vec::from_iter(tasks().filter(|t| waits(t)).cloned());
    let mut held = super::quota::held_back(state, &pending);
    held.append(&mut super::writers::held_back(state, &pending));
    let asked: Vec<Task> = if waiting.is_empty() {
        tasks().next().map(|t| one_more(state, t)).into_iter().collect()
    } else {
        waiting.into_iter().take(TASKS_MAX).collect()
    };
    let said = asked.into_iter().map(|task| {
        let asked = filter::Requirements::of(state, &task);
        let nodes = state.nodes().map(|n| NodeReason {
            node: n.id,
            hostname: n.description.hostname.clone(),
            reason: filter::check_by(state, n, &task, &asked)
                .map(|r| reason(state, n, r, &task))
                .or_else(|| held.get(&task.id).cloned())
                .unwrap_or_default(),
        });
        let mut nodes: Vec<NodeReason> = nodes.collect();
        nodes.sort_by(|a, b| (&a.hostname, a.node).cmp(&(&b.hostname, b.node)));
        (task, nodes)
    });
    (said.collect(), count)
}

/// A copy of a task for an unused slot, as if the service had one more replica.
fn one_more(state: &State, task: &Task) -> Task {
    let slot = match task.slot {
        SlotKey::Replica(_) => SlotKey::Replica(u32::MAX),
        own @ SlotKey::Node(_) => own,
    };
    let mut more = Task {
        id: TaskId::NIL,
        slot,
        node: None,
        host_ports: allocate::host_ports(state, task),
        ..task.clone()
    };
    more.status.message = "every task has a node; this is the result for one more task".into();
    more.status.error = String::new();
    more
}
