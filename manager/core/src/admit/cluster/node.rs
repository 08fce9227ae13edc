//! Changes and removes nodes.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use model::object::{Availability, Drain, Key, Node, NodeRole, NodeSpec, Object, Task};
use model::spec::{OnDisconnect, UpdateOrder};
use model::units::format_duration;
use model::{NodeId, Timestamp};

use super::{join, node_effects};
use crate::admit::validate;
use crate::admit::validate::check_version;
use crate::decision::{Admitted, Refusal, RefusalKind};
use crate::nodes::members;
use crate::state::{Kind, Scratch, State};
use crate::volumes::admission::home;
use crate::volumes::replication::VolumeReports;

/// Changes labels, availability and role of a node. `reached` contains the managers that answer at the moment.
///
/// By default, the tasks of a drained node start on other nodes before they stop.
///
/// # Errors
/// [`Refusal`] if the node is missing or changed meanwhile, or if the deadline of its drain is out of bounds. Also if
/// the node is the last manager, or if the other managers would have no quorum without it, or if its new role would part a
/// service from its data, or if its availability would change during its turn in a round of reboots.
pub fn update_node(
    state: &State,
    reference: &str,
    expected: Option<u64>,
    mut spec: NodeSpec,
    reached: &BTreeSet<NodeId>,
    now: Timestamp,
) -> Result<Admitted, Refusal> {
    let key = state.find(Kind::Node, reference)?;
    let Some(Object::Node(node)) = state.object(key) else {
        return Err(Refusal::new(
            RefusalKind::NotFound,
            format!("node {reference} not found"),
        ));
    };
    // Clients send the ID of a node that the user has named.
    let name = &node.description.hostname;
    check_version(Kind::Node, name, expected, node.meta.version)?;
    validate::labels("node", name, &spec.labels)?;
    spec.drain = if state.reboot_round().is_some_and(|round| round.closes(node.id)) {
        kept_for_reboot(&node, &spec)?
    } else {
        drain(&node, &spec, now)?
    };
    let mut warnings = Vec::new();
    if spec.availability == Availability::Drain && node.spec.availability != Availability::Drain {
        warnings.extend(home::drain_warnings(
            state,
            node.id,
            spec.drain.unwrap_or_default().order,
        ));
    }
    if spec.role != node.spec.role {
        match spec.role {
            NodeRole::Worker => may_demote(state, &node, reached)?,
            NodeRole::Manager => may_promote(state, name)?,
        }
        let managers = state.managers().count();
        let managers = match spec.role {
            NodeRole::Worker => managers - 1,
            NodeRole::Manager => managers + 1,
        };
        warnings.extend(members::advice(managers));
    }
    let changed = Node {
        spec,
        ..(*node).clone()
    };
    let mut scratch = Scratch::new(state);
    scratch.put(Object::Node(Arc::new(changed.clone())));
    warnings.extend(node_effects::of_change((state, &node), (&scratch, &changed))?);
    Ok(Admitted {
        warnings,
        ..Admitted::new(scratch, vec![key])
    })
}

/// The drain settings of a node whose availability belongs to a round of reboots. A client of Docker leaves them out.
fn kept_for_reboot(node: &Node, spec: &NodeSpec) -> Result<Option<Drain>, Refusal> {
    if spec.availability == node.spec.availability && (spec.drain.is_none() || spec.drain == node.spec.drain)
    {
        return Ok(node.spec.drain);
    }
    Err(Refusal::not_now(format!(
        "node {} keeps its availability, because it has its turn in a round of reboots: wait for that, or run `rswarm node reboot --cancel` first",
        node.description.hostname
    )))
}

/// The drain settings of a node, with the time when the deadline ends.
fn drain(node: &Node, spec: &NodeSpec, now: Timestamp) -> Result<Option<Drain>, Refusal> {
    if spec.availability != Availability::Drain {
        return Ok(None);
    }
    let Some(asked) = spec.drain else {
        let start_first = Drain {
            order: UpdateOrder::StartFirst,
            ..Drain::default()
        };
        return Ok(Some(start_first));
    };
    let host = &node.description.hostname;
    if asked.order == UpdateOrder::StopFirst {
        if asked.deadline.is_some() {
            return Err(Refusal::invalid(format!(
                "node {host} is not drained: a deadline has no effect with stop-first, because all tasks stop at once"
            )));
        }
        return Ok(Some(Drain::default()));
    }
    let bounds = Drain::DEADLINE_MIN..=Drain::DEADLINE_MAX;
    if let Some(wrong) = asked.deadline.filter(|d| !bounds.contains(d)) {
        return Err(Refusal::invalid(format!(
            "node {host} is not drained: a deadline of {} is not between {} and {}",
            format_duration(wrong),
            format_duration(Drain::DEADLINE_MIN),
            format_duration(Drain::DEADLINE_MAX),
        )));
    }
    if node.spec.drain == Some(asked) {
        return Ok(Some(asked));
    }
    Ok(Some(Drain {
        deadline_at: asked.deadline.map(|d| now + d),
        ..asked
    }))
}

fn may_promote(state: &State, name: &str) -> Result<(), Refusal> {
    if state.managers().count() >= members::MANAGERS_MAX {
        return Err(Refusal::invalid(format!(
            "node {name} is not promoted: a cluster has at most {} managers, because each of them takes part in every write",
            members::MANAGERS_MAX
        )));
    }
    Ok(())
}

fn may_demote(state: &State, node: &Node, reached: &BTreeSet<NodeId>) -> Result<(), Refusal> {
    let name = &node.description.hostname;
    let others: Vec<NodeId> = state
        .managers()
        .map(|n| n.id)
        .filter(|id| *id != node.id)
        .collect();
    if others.is_empty() {
        return Err(Refusal::new(
            RefusalKind::InUse,
            format!("node {name} is the last manager: promote another node first"),
        ));
    }
    let answer = others.iter().filter(|id| reached.contains(id)).count();
    if answer < members::quorum(others.len()) {
        return Err(Refusal::new(
            RefusalKind::InUse,
            format!(
                "node {name} is not demoted: only {answer} of the {} other managers can be reached, and without a \
                 quorum of {} the cluster could not change anything: start the other managers first",
                others.len(),
                members::quorum(others.len())
            ),
        ));
    }
    Ok(())
}

/// The time for which a task with `stop_after` may still run on its silent node; `None` if it has no such lease, or has ended.
pub(crate) fn lease_left(node: &Node, task: &Task) -> Option<Duration> {
    let (status, rule) = (&node.status, task.spec.on_disconnect);
    let has_lease = rule != OnDisconnect::Keep && !task.status.state.is_terminal();
    (has_lease && status.is_silent() && !status.has_lost(rule))
        .then(|| status.replace_after(rule).saturating_sub(status.silent))
}

/// Checks that the tasks with `stop_after` have ended on a silent node. The removal would start their replacements at once.
fn check_leases(state: &State, node: &Node, reference: &str) -> Result<(), Refusal> {
    let leased = (state.tasks_of_node(node.id)).filter_map(|task| Some((task, lease_left(node, task)?)));
    let Some((task, left)) = leased.max_by_key(|(_, left)| *left) else {
        return Ok(());
    };
    Err(Refusal::new(
        RefusalKind::InUse,
        format!(
            "node {reference} is not removed: task {} has stop-after, and may run there for up to {} s more: wait, or use --force \
             if the host is off",
            task.name(),
            left.as_millis().div_ceil(1_000)
        ),
    ))
}

/// Removes nodes, and marks their unfinished tasks as Orphaned. If one of the nodes cannot be removed, none is.
///
/// # Errors
/// [`Refusal`] if one of the nodes is missing or is a manager, or without `force` if it is not down, has
/// the only copy of a volume, or has a task whose lease lasts.
pub fn remove_nodes(state: &State, references: &[String], force: bool) -> Result<Admitted, Refusal> {
    let mut scratch = Scratch::new(state);
    let mut keys = Vec::new();
    for reference in references {
        let key = scratch.find(Kind::Node, reference)?;
        let Key::Node(id) = key else { continue };
        let Some(node) = scratch.node(id).cloned() else {
            continue;
        };
        if node.spec.role == NodeRole::Manager {
            return Err(Refusal::new(
                RefusalKind::InUse,
                format!("node {reference} is a cluster manager: demote it before it is removed"),
            ));
        }
        if !node.status.is_away() && !force {
            return Err(Refusal::new(
                RefusalKind::InUse,
                format!(
                    "node {reference} is not down: let it leave the cluster or stop its daemon first, or use --force"
                ),
            ));
        }
        if !force {
            home::check_node_removal(&scratch, &VolumeReports::new(state.time()), id)?;
            check_leases(&scratch, &node, reference)?;
        }
        join::orphan(&mut scratch, id, "its node was removed");
        scratch.delete(key);
        keys.push(key);
    }
    Ok(Admitted::new(scratch, keys))
}
