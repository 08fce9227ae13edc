//! What the round of reboots means for nodes, tasks and volumes. The scheduler and the other planners read it here.

use model::NodeId;
use model::object::{
    Availability, HeldSlot, RebootOrder, RebootPhase, RebootRound, RebootTurn, SlotKey, Task, TurnNotes,
    Volume,
};

use super::State;

impl State {
    /// The round of reboots in progress, or else the last one.
    pub fn reboot_round(&self) -> Option<&RebootRound> {
        self.cluster()?.reboots.as_ref()
    }

    /// The turn of a node, if it is in progress.
    pub(crate) fn present_turn(&self, node: NodeId) -> Option<(&RebootTurn, &TurnNotes)> {
        let round = self.reboot_round()?;
        round.notes.as_ref().filter(|notes| notes.node == node)?;
        round.present()
    }

    /// The order that a host must carry out now.
    pub fn reboot_order(&self, node: NodeId) -> Option<RebootOrder> {
        let (turn, notes) = self.present_turn(node)?;
        (turn.phase == RebootPhase::Rebooting).then(|| RebootOrder {
            number: turn.since.0,
            boot_id: notes.boot_id.clone(),
        })
    }

    /// Whether the round, and not an operator, has paused or drained a node. The node will take tasks again soon.
    pub(crate) fn is_closed_for_reboot(&self, node: NodeId) -> bool {
        (self.present_turn(node)).is_some_and(|(turn, notes)| {
            turn.phase.closes_node() && notes.availability != Availability::Drain
        })
    }

    /// Whether a node has its turn ahead in the round in progress.
    pub(crate) fn awaits_reboot(&self, node: NodeId) -> bool {
        let turn = self.reboot_round().and_then(|round| round.turn_of(node));
        turn.is_some_and(|turn| turn.phase == RebootPhase::Waiting)
    }

    fn emptying(&self, node: Option<NodeId>) -> Option<&TurnNotes> {
        let (turn, notes) = self.present_turn(node?)?;
        (turn.phase == RebootPhase::Emptying).then_some(notes)
    }

    /// Whether a task must move, because its node is about to reboot.
    pub(crate) fn task_leaves_for_reboot(&self, task: &Task) -> bool {
        (self.emptying(task.node)).is_some_and(|notes| notes.leaving_tasks.contains(&task.id))
    }

    /// Whether a volume must move, because its home is about to reboot.
    pub(crate) fn volume_leaves_for_reboot(&self, volume: &Volume) -> bool {
        (self.emptying(volume.home)).is_some_and(|notes| notes.leaving_volumes.contains(&volume.id))
    }

    /// The node for which the slot of a task waits during a reboot. A removed node holds nothing.
    pub(crate) fn node_that_holds(&self, task: &Task) -> Option<NodeId> {
        let notes = self.reboot_round()?.notes.as_ref()?;
        let SlotKey::Replica(number) = task.slot else {
            return None;
        };
        let service = task.service;
        let node = self.node(notes.node)?;
        (notes.held.contains(&HeldSlot { service, number })).then_some(node.id)
    }
}
