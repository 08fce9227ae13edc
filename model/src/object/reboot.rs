//! The round in which the leader reboots hosts one by one.

use super::Availability;
use crate::{NodeId, ServiceId, TaskId, Timestamp, VolumeId};

/// The present or the last round of reboots. At most one node has its turn at a time.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct RebootRound {
    /// When an operator began the round, by the clock of the log.
    pub started_at: Timestamp,
    /// When the round ended; absent: it is in progress.
    pub ended_at: Option<Timestamp>,
    /// How the round stands.
    pub outcome: RebootOutcome,
    /// Why the round has failed or was cancelled. Clients do not see it here, because it may name any service.
    pub reason: String,
    /// One turn for each node: the past ones, the present one, then the waiting ones.
    pub turns: Vec<RebootTurn>,
    /// The notes of the present turn; absent between turns. They outlast a round that ends early, until its tasks are back on their node.
    pub notes: Option<TurnNotes>,
}

impl RebootRound {
    /// Whether the round is in progress.
    pub fn is_running(&self) -> bool {
        self.outcome == RebootOutcome::Running
    }

    /// The turn of a node, in whatever phase.
    pub fn turn_of(&self, node: NodeId) -> Option<&RebootTurn> {
        self.turns.iter().find(|turn| turn.node == node)
    }

    /// The turn in progress, with its notes.
    pub fn present(&self) -> Option<(&RebootTurn, &TurnNotes)> {
        let notes = self.notes.as_ref().filter(|_| self.is_running())?;
        Some((self.turn_of(notes.node)?, notes))
    }

    /// Whether the round, and not an operator, decides the availability of a node now.
    pub fn closes(&self, node: NodeId) -> bool {
        (self.present()).is_some_and(|(turn, _)| turn.node == node && turn.phase.closes_node())
    }

    /// When the round last made progress.
    pub fn stepped_at(&self) -> Timestamp {
        let steps = self.turns.iter().map(|turn| turn.since);
        steps.fold(self.started_at, Timestamp::max)
    }
}

/// How a round of reboots stands.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub enum RebootOutcome {
    /// The round is in progress.
    Running,
    /// Each node has had its turn.
    Done,
    /// The round could not go on.
    Failed,
    /// An operator or a restore has ended the round.
    #[default]
    Cancelled,
}

impl RebootOutcome {
    /// The name in lower case.
    pub const fn as_str(self) -> &'static str {
        match self {
            Self::Running => "running",
            Self::Done => "done",
            Self::Failed => "failed",
            Self::Cancelled => "cancelled",
        }
    }
}

/// The turn of one node.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct RebootTurn {
    /// ID of the node.
    pub node: NodeId,
    /// Host name of the node, which may be removed during the round.
    pub hostname: String,
    /// How far the turn has come.
    pub phase: RebootPhase,
    /// When the phase began, by the clock of the log.
    pub since: Timestamp,
}

/// The phases of a turn, in their order.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Default)]
pub enum RebootPhase {
    /// The turn has not begun.
    #[default]
    Waiting,
    /// The node is paused. The tasks and volumes that can move leave it, and the other tasks run on.
    Emptying,
    /// The node is drained, so its remaining tasks stop.
    Stopping,
    /// The host has the order to reboot.
    Rebooting,
    /// The host is back, and has its former availability. The round waits for its services.
    Recovering,
    /// The turn is over.
    Done,
    /// The node was removed, or the round ended before the host had its order.
    Skipped,
}

impl RebootPhase {
    /// The name in lower case.
    pub const fn as_str(self) -> &'static str {
        match self {
            Self::Waiting => "waiting",
            Self::Emptying => "emptying",
            Self::Stopping => "stopping",
            Self::Rebooting => "rebooting",
            Self::Recovering => "recovering",
            Self::Done => "done",
            Self::Skipped => "skipped",
        }
    }

    /// Whether the round decides the availability of the node in this phase.
    pub const fn closes_node(self) -> bool {
        matches!(self, Self::Emptying | Self::Stopping | Self::Rebooting)
    }
}

/// The decisions of a turn, and the state to which its node must return.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct TurnNotes {
    /// The node whose turn it is.
    pub node: NodeId,
    /// The availability of the node before its turn.
    pub availability: Availability,
    /// The tasks that move to other nodes.
    pub leaving_tasks: Vec<TaskId>,
    /// The volumes that move to other nodes, with their tasks.
    pub leaving_volumes: Vec<VolumeId>,
    /// The slots whose next tasks wait for this node, unless their volumes are elsewhere.
    pub held: Vec<HeldSlot>,
    /// For each service with a task on the node: its ready slots before the turn.
    pub ready: Vec<ReadySlots>,
    /// The number of nodes that did not reach this one over the data plane before the turn.
    pub unreached: u32,
    /// The boot that the order ends; empty before the order.
    pub boot_id: String,
    /// Since when the node has worked without interruption after its reboot.
    pub well_since: Option<Timestamp>,
}

/// A slot of a replicated service.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct HeldSlot {
    /// ID of the service.
    pub service: ServiceId,
    /// Number of the slot.
    pub number: u32,
}

/// The number of slots of a service that have a ready task.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct ReadySlots {
    /// ID of the service.
    pub service: ServiceId,
    /// Number of the slots.
    pub count: u32,
}

/// Tells a host to reboot. It is void in each other boot, so a host reboots at most once for it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct RebootOrder {
    /// Tells this order from earlier ones in the same boot.
    pub number: u64,
    /// The boot that must end.
    pub boot_id: String,
}

/// Why a host has not carried out a [`RebootOrder`].
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct RebootFailure {
    /// Number of the order.
    pub number: u64,
    /// Continues a sentence whose subject is the reboot command.
    pub reason: String,
}
