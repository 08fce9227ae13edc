//! The tasks of a node never reserve more resources than the node has. Replacement tasks that have not started yet do
//! not count (I25).

use std::collections::{BTreeMap, BTreeSet};

use model::NodeId;
use model::object::Task;
use model::task_state::{DesiredState, TaskState};

use super::Seen;

pub(super) fn check(seen: &Seen<'_>) -> Result<(), String> {
    let mut used: BTreeMap<_, (u64, u64)> = BTreeMap::new();
    let open = seen
        .after
        .tasks()
        .filter(|t| !t.status.state.is_terminal() && holds(t));
    for task in open {
        let Some(node) = task.node else { continue };
        let sum = used.entry(node).or_default();
        sum.0 += task.spec.reservations().cpu.0;
        sum.1 += task.spec.reservations().memory.0;
    }
    generic(seen)?;
    for (node, (cpu, memory)) in used {
        let Some(node) = seen.after.node(node) else {
            continue;
        };
        if cpu > node.description.cpus.0 || memory > node.description.memory.0 {
            return Err(format!(
                "the tasks of node {} reserve more CPU or memory than the node has",
                node.description.hostname
            ));
        }
    }
    Ok(())
}

/// Checks generic resources: the tasks of a node reserve at most the available number of each kind, and no two tasks
/// have the same named resource.
fn generic(seen: &Seen<'_>) -> Result<(), String> {
    let mut used: BTreeMap<(NodeId, &str), (u64, BTreeSet<&String>)> = BTreeMap::new();
    for task in seen
        .after
        .tasks()
        .filter(|t| !t.status.state.is_terminal() && holds(t))
    {
        let Some(node) = task.node else { continue };
        for (kind, count) in &task.spec.resources.reservations.generic {
            let (sum, names) = used.entry((node, kind)).or_default();
            *sum += count;
            for name in task.granted.get(kind).into_iter().flatten() {
                if !names.insert(name) {
                    return Err(format!(
                        "task {} got the generic resource {kind}={name}, which another task has",
                        task.name()
                    ));
                }
            }
        }
    }
    for ((node, kind), (sum, names)) in used {
        let Some(node) = seen.after.node(node) else {
            continue;
        };
        let has_names = node.description.generic.named.contains_key(kind);
        let wrong = has_names && names.len() as u64 != sum;
        if sum > node.description.generic.total(kind) || wrong {
            return Err(format!(
                "the tasks of node {} reserve {sum} of the generic resource {kind}, which is more than the node has",
                node.description.hostname
            ));
        }
    }
    Ok(())
}

/// Whether a task has a process or may start one. This is false for replacement tasks that have not started yet, and
/// for tasks that were stopped before their start.
fn holds(task: &Task) -> bool {
    task.desired == DesiredState::Running || task.status.state >= TaskState::Starting
}
