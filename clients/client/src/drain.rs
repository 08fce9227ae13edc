//! What a drain has left on its node, for the commands and the console.

use std::collections::BTreeMap;

use model::NodeId;
use model::object::{Availability, Node};
use model::units::counted;
use proto::control::{ClusterVolume, GetRequest};
use proto::types::{Kind, WorkKind};

use crate::calls::{CallError, Client};
use crate::{docker, volumes};

/// Maximum number of services for which [`why_tasks_stay`] asks. Each needs a call.
const WHY_SERVICES_MAX: usize = 10;

/// The number of tasks on a node that have not ended, by the name of their service. A task that is stopping counts.
pub type TasksLeft = BTreeMap<String, usize>;

/// Returns the tasks on a node that have not ended.
///
/// # Errors
/// The error of the call.
pub async fn tasks_on<E: CallError>(client: &Client<E>, node: NodeId) -> Result<TasksLeft, E> {
    let mut left = TasksLeft::new();
    for task in client.tasks(&[format!("node={node}")]).await? {
        if task.node == Some(node) && !task.status.state.is_terminal() {
            *left.entry(task.service_name.clone()).or_default() += 1;
        }
    }
    Ok(left)
}

/// Returns the tasks that a drain has left on a node; `None` if the node is not drained.
///
/// # Errors
/// The error of the call.
pub async fn tasks_left<E: CallError>(client: &Client<E>, node: &Node) -> Result<Option<TasksLeft>, E> {
    if node.spec.availability != Availability::Drain {
        return Ok(None);
    }
    tasks_on(client, node.id).await.map(Some)
}

/// The number of tasks in words, such as `2 tasks`.
pub fn count(left: &TasksLeft) -> String {
    counted(left.values().sum::<usize>(), "task")
}

/// The availability of a node with the progress of its drain, such as `Drain (2 tasks left)`.
pub fn availability(node: &Node, left: &TasksLeft) -> String {
    let word = docker::availability(node);
    if left.is_empty() {
        return word.to_owned();
    }
    format!("{word} ({} left)", count(left))
}

/// The lines of `service why` that explain a wait: those about a whole service, and the first about a replacement without a node. A
/// service that is removed, or whose call fails, has none.
pub async fn why_tasks_stay<E: CallError>(client: &Client<E>, left: &TasksLeft) -> Vec<String> {
    let mut reasons = Vec::new();
    for name in left.keys().take(WHY_SERVICES_MAX) {
        let request = GetRequest {
            kind: Kind::Service.into(),
            reference: name.clone(),
        };
        let Ok(reply) = client.control().service_why(request).await else {
            continue;
        };
        let reply = reply.into_inner();
        let of_service = reply.tasks.iter().filter(|line| line.name == *name);
        reasons.extend(of_service.map(|line| line.message.clone()));
        let unplaced = (reply.tasks.iter()).find(|line| !line.nodes.is_empty() && !line.message.is_empty());
        if let Some(line) = unplaced.filter(|_| reply.waiting > 0) {
            reasons.push(format!(
                "the replacement of {} has no node: {}",
                line.name, line.message
            ));
        }
    }
    reasons
}

/// How far a volume has got on its way from a drained node.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum VolumeDeparture {
    /// The volume is on the node, and no move has begun.
    Stays,
    /// The volume moves, and this is the present step.
    Moves(String),
    /// The last move has failed, and a service needs the volume.
    Failed {
        /// A sentence with the name of the volume and the cause.
        text: String,
        /// Whether the managers try again.
        will_retry: bool,
    },
    /// Another node has the volume.
    Moved,
}

impl VolumeDeparture {
    /// Judges a volume whose home is, or was, the node with the ID `node`.
    pub fn of(volume: &ClusterVolume, node: &str) -> Self {
        let Some(details) = &volume.details else {
            return Self::Stays;
        };
        let has_left = volume.home_id != node;
        // After a failure, an operator may have moved the volume.
        let counts = |kind| kind == WorkKind::Drain || has_left && kind == WorkKind::Move;
        let last = details.outcomes.iter().rfind(|outcome| counts(outcome.kind()));
        let step = (details.handover.as_ref()).and_then(|handover| volumes::step(details, handover.number));
        if let Some(step) = step {
            Self::Moves(step)
        } else if let Some(failure) =
            last.filter(|last| !last.error.is_empty() && !volume.services.is_empty())
        {
            Self::Failed {
                text: format!("volume {} did not move: {}", volume.name, failure.error),
                // Without a node, no node could take the volume.
                will_retry: !failure.node.is_empty() && !volume.is_blocked && !has_left,
            }
        } else if !has_left {
            Self::Stays
        } else if !details.is_taken && !details.is_lost {
            Self::Moves(format!("waiting for {} to take over", volume.home))
        } else {
            Self::Moved
        }
    }

    /// Whether the move still needs the drained node.
    pub fn needs_node(&self) -> bool {
        matches!(self, Self::Moves(_) | Self::Failed { will_retry: true, .. })
    }
}
