//! Snapshots, backups and removals: adds orders, turns their results into outcomes, and fires the schedules of backups.

use std::collections::BTreeMap;
use std::time::Duration;

use model::object::{
    Cluster, HandoverPhase, LATEST, ORDERS_MAX, REMOVED_MAX, RestoreSource, Volume, VolumeOrder, WorkKind,
    WorkOutcome,
};
use model::volume_duty::WorkResult;
use model::{Bytes, NodeId, Timestamp};

use super::group::Group;
use crate::clocks::calendar::CalendarOffset;

/// Time between a failed backup and the next attempt, if the volume has a schedule. It doubles with each failure in a row.
pub const RETRY_FIRST: Duration = Duration::from_secs(120);
/// Number of further attempts after a failed backup. After them, only the schedule starts backups.
pub const RETRIES_MAX: usize = 4;
/// Time by which the calendar must go back before a schedule follows it. The clocks of two leaders differ by less, so a change of the
/// leader repeats no backup.
pub(super) const SET_BACK_MIN: Duration = Duration::from_secs(300);

fn is_part_of(order: &VolumeOrder, volume: &Volume) -> bool {
    volume.upkeep.orders.contains(order) && (order.kind != WorkKind::Backup || volume.backup().is_some())
}

/// The first time after `after` at which the schedule of a volume starts a backup.
fn next_backup(volume: &Volume, after: Timestamp) -> Option<Timestamp> {
    volume.backup()?.next_backup(after)
}

/// Records the outcome of an order in a volume that has it. `saved` is the time of the contents.
fn close(
    volume: &mut Volume,
    order: &VolumeOrder,
    outcome: &WorkOutcome,
    saved: Timestamp,
    offset: CalendarOffset,
) {
    let is_backup = order.kind == WorkKind::Backup && is_part_of(order, volume);
    let upkeep = &mut volume.upkeep;
    let Some(place) = upkeep.orders.iter().position(|own| own == order) else {
        return;
    };
    upkeep.orders.remove(place);
    let backups = upkeep
        .outcomes
        .iter()
        .rev()
        .filter(|o| o.kind == WorkKind::Backup);
    let failures = backups.take_while(|o| !o.error.is_empty()).count();
    if is_backup && outcome.error.is_empty() {
        upkeep.last_backup = Some(saved);
    } else if is_backup && failures < RETRIES_MAX {
        upkeep.next_backup = upkeep
            .next_backup
            .map(|at| at.min(offset.calendar(outcome.at) + RETRY_FIRST * (1 << failures)));
    }
    let newest = upkeep
        .outcomes
        .iter()
        .rfind(|o| o.kind == WorkKind::Backup && o.error.is_empty());
    let is_newest = order.id == LATEST || newest.is_some_and(|backup| backup.id == order.id);
    if order.kind == WorkKind::ReadBack && is_newest {
        upkeep.read_back_error.clone_from(&outcome.error);
        if outcome.error.is_empty() {
            upkeep.last_read_back = Some(outcome.at);
        }
    }
    upkeep.record(outcome.clone());
}

impl Group<'_> {
    pub(super) fn orders(&self) -> Vec<VolumeOrder> {
        let all = self.volumes.iter().flat_map(|v| &v.upkeep.orders);
        let by_number: BTreeMap<_, _> = all.map(|order| ((order.number, &order.id), order)).collect();
        by_number.into_values().cloned().collect()
    }

    /// An ID from the time, such as `20261226-154406`, that no recent work of the group has.
    fn new_id(&self) -> String {
        let time = self.now.rfc3339().replace(['-', ':'], "").replace('T', "-");
        let stem = time.split('.').next().unwrap_or_default();
        let is_used = |id: &String| {
            let has = |v: &Volume| {
                v.upkeep.orders.iter().any(|o| o.id == *id) || v.upkeep.outcomes.iter().any(|o| o.id == *id)
            };
            self.volumes.iter().any(has)
        };
        let mut ids = std::iter::once(stem.to_owned()).chain((2..).map(|count| format!("{stem}-{count}")));
        ids.find(|id| !is_used(id)).unwrap_or_default()
    }

    /// Why a node cannot do an order now; `None` as the node means the home.
    fn obstacle(&self, kind: WorkKind, node: Option<NodeId>) -> Option<String> {
        let name = self.name();
        if kind == WorkKind::Backup && self.volumes.iter().all(|v| v.backup().is_none()) {
            return Some(format!(
                "volume {name} has no place for backups: set backup.to and backup.secret in its stack file, or with `rswarm volume update`"
            ));
        }
        if kind == WorkKind::Backup && self.state.is_drill() {
            return Some(format!("volume {name}: {}", Cluster::DRILL_ADVICE));
        }
        // A standby is worth a check most of all when the home is lost.
        if kind == WorkKind::Verification {
            return None;
        }
        let Some(node) = node.or(self.home()) else {
            return Some(format!(
                "volume {name} has no data yet: start a service that uses it"
            ));
        };
        if self.is_away(node) {
            return Some(format!(
                "volume {name} needs {}, which is down, disconnected or removed: try again when it is back",
                self.host(node)
            ));
        }
        let is_possible = kind == WorkKind::Removal || kind == WorkKind::Backup && self.is_read_only();
        let loss = self.loss_of_home().filter(|_| !is_possible)?;
        Some(format!("{}. {}", self.lost_words(loss), self.first_offer()))
    }

    /// Orders a snapshot, a backup or a removal from `node`, by default the home. An empty `id` is made from the time. Returns the
    /// number of the work, and the ID.
    ///
    /// # Errors
    /// One sentence if the node cannot do the work, or has too much of it.
    #[doc(hidden)]
    pub fn add_order(
        &mut self,
        kind: WorkKind,
        id: &str,
        node: Option<NodeId>,
    ) -> Result<(u64, String), String> {
        if self.handover().is_some_and(|h| {
            h.phase > HandoverPhase::Copying || kind == WorkKind::Removal && h.restore.is_some()
        }) {
            self.check_no_handover()?;
        }
        self.obstacle(kind, node).map_or(Ok(()), Err)?;
        let (name, orders) = (self.name(), self.orders());
        if orders.len() >= ORDERS_MAX {
            return Err(format!(
                "volume {name} has {ORDERS_MAX} snapshots, backups, verifications and removals to do: wait until one has ended"
            ));
        }
        if orders.iter().any(|order| order.id == id) {
            return Err(format!(
                "volume {name} has work on {id} in progress: wait until it has ended"
            ));
        }
        let id = if id.is_empty() {
            self.new_id()
        } else {
            id.to_owned()
        };
        let order = VolumeOrder {
            number: self.take_number(),
            kind,
            id,
            node,
            keeps_all: false,
        };
        self.edit(|v| v.upkeep.orders.push(order.clone()));
        Ok((order.number, order.id))
    }

    /// Orders a backup for a user. If a schedule exists, only its backups remove older ones.
    ///
    /// # Errors
    /// As for [`Self::add_order`].
    #[doc(hidden)]
    pub fn order_backup_by_hand(&mut self) -> Result<(u64, String), String> {
        let (number, id) = self.add_order(WorkKind::Backup, "", None)?;
        let has_schedule = self
            .volumes
            .iter()
            .any(|v| v.backup().is_some_and(|own| !own.schedule.is_empty()));
        self.edit(|v| {
            let own = v.upkeep.orders.iter_mut().filter(|order| order.number == number);
            own.for_each(|order| order.keeps_all = has_schedule);
        });
        Ok((number, id))
    }

    fn fail_order(&mut self, order: &VolumeOrder, error: &str) {
        let outcome = WorkOutcome {
            id: order.id.clone(),
            error: format!("{error:.1000}"),
            ..self.outcome(order.number, order.kind, order.node.or(self.home()))
        };
        self.end_order(order, &outcome);
    }

    /// Ends an order that has saved no contents.
    pub(super) fn end_order(&mut self, order: &VolumeOrder, outcome: &WorkOutcome) {
        let offset = self.state.calendar_offset();
        self.edit(|v| close(v, order, outcome, outcome.at, offset));
    }

    /// Ends all backups, and returns the oldest. The next one comes at its time in the schedule.
    ///
    /// # Errors
    /// One sentence if there is none.
    pub(crate) fn cancel_backups(&mut self) -> Result<VolumeOrder, String> {
        let due = BTreeMap::from_iter(self.volumes.iter().map(|v| (v.id, v.upkeep.next_backup)));
        let name = self.name().to_owned();
        let oldest = self.fail_orders(&[WorkKind::Backup], "an operator has cancelled it").ok_or_else(|| {
            format!("volume {name} has no backup in progress: `rswarm volume history {name}` lists the finished ones")
        })?;
        self.edit(|v| v.upkeep.next_backup = due[&v.id]);
        Ok(oldest)
    }

    /// Takes a backup that brings a lost or unknown volume back as its last one. The managers may have no record of it.
    pub(crate) fn recall_backup(&mut self, sources: &BTreeMap<String, RestoreSource>, at: Timestamp) {
        self.edit(|v| {
            let source = sources.get(&v.name).filter(|source| source.volume == v.name);
            let Some(read) = source.and_then(|source| source.backup.as_ref()) else {
                return;
            };
            let (read, upkeep) = (read.repository(&v.name), &mut v.upkeep);
            match &upkeep.protection.backup {
                Some(own) if own.repository(&v.name) == read => {}
                None => upkeep.restored_from = read,
                Some(_) => return,
            }
            upkeep.last_backup = upkeep.last_backup.max(Some(at));
        });
    }

    /// Ends all orders of these kinds with an error, and returns the oldest. That says nothing about the stored backups.
    pub fn fail_orders(&mut self, kinds: &[WorkKind], error: &str) -> Option<VolumeOrder> {
        let mut orders = self.orders();
        orders.retain(|order| kinds.contains(&order.kind));
        let known = BTreeMap::from_iter(
            self.volumes
                .iter()
                .map(|v| (v.id, v.upkeep.read_back_error.clone())),
        );
        orders.iter().for_each(|order| self.fail_order(order, error));
        self.edit(|v| v.upkeep.read_back_error.clone_from(&known[&v.id]));
        orders.into_iter().next()
    }

    /// Ends the orders that the home has not finished.
    pub(super) fn fail_orders_of_home(&mut self, error: &str) {
        for order in self.orders().iter().filter(|order| order.node.is_none()) {
            self.fail_order(order, error);
        }
    }

    /// Ends the orders that have a result for all volumes, have failed for one, or cannot be done.
    pub(super) fn end_orders(&mut self) {
        for order in self.orders() {
            if order.kind == WorkKind::Verification {
                continue;
            }
            let node = order.node.or(self.home());
            let result = |v: &Volume| {
                self.report(node?, v)?
                    .results
                    .iter()
                    .find(|r| r.number == order.number)
            };
            let parts: Vec<Option<&WorkResult>> = self
                .volumes
                .iter()
                .filter(|v| is_part_of(&order, v))
                .map(result)
                .collect();
            let results = || parts.iter().flatten();
            if let Some((node, failed)) = node.zip(results().find(|result| !result.error.is_empty())) {
                let why = format!("{}: {}", self.host(node), failed.error);
                self.fail_order(&order, &why);
            } else if !parts.is_empty() && parts.iter().all(Option::is_some) {
                let outcome = WorkOutcome {
                    id: order.id.clone(),
                    bytes: Bytes(results().fold(0, |sum, result| sum.saturating_add(result.bytes.0))),
                    time: results().map(|result| result.pause).max().unwrap_or_default(),
                    ..self.outcome(order.number, order.kind, node)
                };
                let saved = results()
                    .filter_map(|result| Some(result.moment?.at))
                    .min()
                    .unwrap_or(self.now);
                let offset = self.state.calendar_offset();
                let removed = |v: &Volume| {
                    let ids = result(v).into_iter().flat_map(|own| &own.removed);
                    (
                        v.id,
                        Vec::from_iter(ids.take(REMOVED_MAX).map(|id| format!("{id:.64}"))),
                    )
                };
                let mut removed = BTreeMap::from_iter(self.volumes.iter().map(removed));
                self.edit(|v| {
                    let removed = removed.remove(&v.id).unwrap_or_default();
                    close(
                        v,
                        &order,
                        &WorkOutcome {
                            removed,
                            ..outcome.clone()
                        },
                        saved,
                        offset,
                    );
                });
            } else if let Some(why) = self.obstacle(order.kind, order.node) {
                self.fail_order(&order, &why);
            } else if parts.is_empty() {
                self.fail_order(&order, "the settings for backups were removed");
            }
        }
    }

    /// Orders the backup that is due, and sets the next time in the same entry. Missed times give one backup, as soon as the home can
    /// make it. A time at which a backup is still in progress gives none.
    pub(super) fn order_due_backup(&mut self) {
        let (now, offset) = (self.now, self.state.calendar_offset());
        let calendar = offset.calendar(now);
        let is_held_back = |v: &Volume| {
            let passed_over =
                |at: Timestamp| next_backup(v, calendar + SET_BACK_MIN).is_some_and(|first| first < at);
            v.upkeep.next_backup.is_some_and(passed_over)
        };
        if self.volumes.iter().any(is_held_back) {
            return self.edit(|v| {
                if is_held_back(v) {
                    v.upkeep.next_backup = next_backup(v, calendar);
                }
            });
        }
        let due = self.volumes.iter().filter_map(|v| v.upkeep.next_backup).min();
        if !due.is_some_and(|at| self.has_come(offset.wake(now, at))) || !self.is_home_sound() {
            return;
        }
        let is_busy = self.orders().iter().any(|order| order.kind == WorkKind::Backup);
        if !is_busy && self.add_order(WorkKind::Backup, "", None).is_err() {
            return;
        }
        self.edit(|v| {
            if v.upkeep.next_backup.is_some_and(|at| at <= calendar) {
                v.upkeep.next_backup = next_backup(v, calendar);
            }
        });
    }
}
