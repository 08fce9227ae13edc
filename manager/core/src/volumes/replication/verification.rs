//! Orders the proofs of standbys and backups, and judges what the standbys answer. Standbys keep their own schedule.

use std::time::Duration;

use model::object::{LATEST, Volume, WorkKind, WorkOutcome};
use model::{NodeId, Timestamp};

use super::group::Group;
use super::orders::SET_BACK_MIN;

/// The ID of the order for the standbys. A group has one such order at a time.
const STANDBYS: &str = "standbys";
/// A verification waits so long for a standby that has no consistent copy and receives none.
pub const MENDING_PATIENCE: Duration = Duration::from_secs(60);

fn next_read_back(volume: &Volume, after: Timestamp) -> Option<Timestamp> {
    volume.backup()?.next_read_back(after)
}

impl Group<'_> {
    /// Orders all standbys to check their copies, and returns the number of the work. `name` is the volume that the user has named.
    ///
    /// # Errors
    /// One sentence if there is no standby, or if the group is busy.
    #[doc(hidden)]
    pub fn order_verification(&mut self, name: &str) -> Result<u64, String> {
        if self.first().upkeep.standbys.is_empty() {
            return Err(format!(
                "volume {name} has no standby: set standby.copies, or verify a backup with --backup"
            ));
        }
        self.check_no_handover()?;
        Ok(self.add_order(WorkKind::Verification, STANDBYS, None)?.0)
    }

    /// Orders the home to read a backup of the volume `name`, and returns the number of the work.
    ///
    /// # Errors
    /// Those of [`Self::add_order`].
    #[doc(hidden)]
    pub fn order_read_back(&mut self, name: &str, id: &str) -> Result<u64, String> {
        let (number, _) = self.add_order(WorkKind::ReadBack, id, None)?;
        // Each volume has a repository of its own.
        self.edit(|v| {
            v.upkeep
                .orders
                .retain(|order| order.number != number || v.name == name)
        });
        Ok(number)
    }

    /// How the verification with this number has ended on a standby: an empty text, or why it failed. `None`: it goes on.
    fn verdict_of(&mut self, node: NodeId, number: u64) -> Option<String> {
        let reports = Vec::from_iter(self.volumes.iter().map(|v| self.report(node, v)));
        let ordered = (self.volumes.iter().zip(&reports))
            .filter(|(v, _)| v.upkeep.orders.iter().any(|order| order.number == number));
        let results = Vec::from_iter(
            ordered.map(|(_, report)| (*report)?.results.iter().find(|result| result.number == number)),
        );
        if let Some(failed) = results.iter().flatten().find(|result| !result.error.is_empty()) {
            return Some(failed.error.clone());
        } else if results.iter().all(Option::is_some) {
            return Some(String::new());
        } else if self.is_away(node) {
            return Some("the node is down: try again when it is back".into());
        } else if self.copy_on(node).is_some() {
            return None;
        }
        let is_receiving = reports.iter().flatten().any(|report| report.progress.is_some());
        let changes = (self.volumes.iter()).filter_map(|v| self.reports.unchanged_since(node, &v.name));
        let since = changes.fold(Timestamp(number).max(self.reports.since()), Timestamp::max);
        let has_reported = reports.iter().all(Option::is_some);
        let is_hopeless = has_reported && self.loss_of_home().is_some();
        if !is_hopeless && (is_receiving || !self.has_come(since + MENDING_PATIENCE)) {
            // The end of a transfer alone does not wake the planner.
            self.has_come(self.now + MENDING_PATIENCE);
            return None;
        }
        let mut problems = reports.iter().flatten().map(|report| report.problem.as_str());
        let problem = problems.find(|problem| !problem.is_empty());
        Some(format!(
            "the copy is damaged or incomplete, and the volume's node does not repair it: {}",
            problem.unwrap_or("see `rswarm volume inspect --cluster`")
        ))
    }

    /// Ends the verification of the standbys when each of them has a verdict.
    pub(super) fn end_verification(&mut self) {
        let Some(order) = (self.orders().into_iter()).find(|order| order.kind == WorkKind::Verification)
        else {
            return;
        };
        let (standbys, mut errors) = (self.first().upkeep.standbys.clone(), Vec::new());
        if standbys.is_empty() || self.handover().is_some() {
            errors.push("a move or a restore has begun, or the standbys were removed: try again".to_owned());
        } else {
            for node in standbys {
                let Some(error) = self.verdict_of(node, order.number) else {
                    return;
                };
                errors.extend((!error.is_empty()).then(|| format!("{}: {error:.500}", self.host(node))));
            }
        }
        let outcome = WorkOutcome {
            error: errors.join("; "),
            ..self.outcome(order.number, order.kind, None)
        };
        self.end_order(&order, &outcome);
    }

    /// Orders the read of the newest backup that is due, and sets the next time in the same entry. Missed times give one read.
    pub(super) fn order_due_read_back(&mut self) {
        let (now, offset) = (self.now, self.state.calendar_offset());
        let calendar = offset.calendar(now);
        let scheduled = self.volumes.iter().filter(|v| v.upkeep.next_read_back.is_some());
        for volume in Vec::from_iter(scheduled.cloned()) {
            let (upkeep, name) = (&volume.upkeep, &volume.name);
            let is_held_back = next_read_back(&volume, calendar + SET_BACK_MIN) < upkeep.next_read_back;
            let is_due = (upkeep.next_read_back).is_some_and(|at| self.has_come(offset.wake(now, at)));
            let is_busy = upkeep.orders.iter().any(|order| order.kind == WorkKind::ReadBack);
            // The lock of a drill would keep the original cluster from removing old backups.
            let is_needless = is_busy || upkeep.last_backup.is_none() || self.state.is_drill();
            let is_served =
                is_due && (is_needless || self.is_home_sound() && self.order_read_back(name, LATEST).is_ok());
            if is_held_back || is_served {
                return self.edit(|v| {
                    if v.name == *name {
                        v.upkeep.next_read_back = next_read_back(v, calendar);
                    }
                });
            }
        }
    }
}
