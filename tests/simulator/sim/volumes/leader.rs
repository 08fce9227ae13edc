//! The part of the leader in the upkeep of volumes: it plans, sends duties, and receives reports.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use manager_core::volumes::replication::{self, VolumeReports};
use manager_core::{Action, Changes, State, Txn};
use model::object::{Object, WorkKind};
use model::volume_duty::VolumeDuty;
use model::{NodeId, Timestamp};

use super::VolumeFlaw;
use crate::sim::cluster::Cluster;
use crate::sim::log::Source;

/// What one leader has in memory about volumes.
#[derive(Debug)]
pub struct UpkeepLead {
    /// The reports of the nodes.
    pub reports: VolumeReports,
    /// The last duties for each node with a session, and whether they are still on their way.
    pub duties: BTreeMap<NodeId, (Vec<VolumeDuty>, bool)>,
    is_due: bool,
    wake: Option<Timestamp>,
}

impl UpkeepLead {
    /// The memory of a leader whose term begins at this time of the log.
    pub fn new(now: Timestamp) -> Self {
        Self {
            reports: VolumeReports::new(now),
            duties: BTreeMap::new(),
            is_due: true,
            wake: None,
        }
    }

    /// Begins a session of a node.
    pub fn register(&mut self, state: &State, node: NodeId) {
        self.reports.forget(node);
        self.is_due = true;
        self.duties
            .insert(node, (replication::assignments(state, node), true));
    }
}

impl Cluster {
    /// Sends the duties that an entry has changed, and tells the ledger about new epochs.
    pub(in crate::sim) fn tell_duties(&mut self, changes: &Changes) {
        self.upkeep.is_due |= replication::concerns(&self.state, changes);
        for node in replication::nodes_with_new_assignments(&self.state, changes) {
            let mut duties = replication::assignments(&self.state, node);
            if self.flaw == Some(VolumeFlaw::SecretForAll) {
                duties
                    .iter_mut()
                    .for_each(|duty| duty.secret = self.state.secrets().next().cloned());
            }
            if let Some(sent) = self.upkeep.duties.get_mut(&node).filter(|sent| sent.0 != duties) {
                *sent = (duties, true);
            }
        }
        for change in &changes.items {
            if let (None, Some(Object::Volume(new))) = (&change.before, &change.after) {
                let folders = new.upkeep.deleting.iter().map(|node| (new.name.clone(), *node));
                self.ledger.removed.extend(folders);
            }
            let (Some(Object::Volume(before)), Some(Object::Volume(after))) = (&change.before, &change.after)
            else {
                continue;
            };
            if after.epoch > before.epoch {
                self.ledger
                    .beginnings
                    .insert((after.name.clone(), after.epoch), after.clone());
            }
            for outcome in after
                .upkeep
                .outcomes
                .iter()
                .filter(|outcome| !before.upkeep.outcomes.contains(outcome))
            {
                let kind = match outcome.kind {
                    WorkKind::Move | WorkKind::Drain | WorkKind::Restore if !outcome.error.is_empty() => {
                        "handovers failed"
                    }
                    _ if !outcome.error.is_empty() => "orders failed",
                    WorkKind::Move => "volumes moved",
                    WorkKind::Drain => "volumes drained",
                    WorkKind::Restore => "volumes restored",
                    WorkKind::Promotion => "promotions",
                    WorkKind::Failover => "failovers",
                    WorkKind::Snapshot => "snapshots",
                    WorkKind::Backup => "backups",
                    WorkKind::Removal => "snapshots removed",
                    WorkKind::Verification | WorkKind::ReadBack => "verifications",
                };
                self.note(
                    kind,
                    format!(
                        "{kind}: {} epoch {} on {:?} {}",
                        after.name,
                        after.epoch,
                        after.home.map(|home| home.0),
                        outcome.error
                    ),
                );
            }
        }
    }

    /// Lets each host get its duties, write, work on its volumes, and report. Messages may take some ticks.
    ///
    /// # Errors
    /// An agent repeats steps for ever.
    pub(in crate::sim) fn volumes(&mut self, time: Duration) -> Result<(), String> {
        let has_duties = self.upkeep.duties.values().any(|(duties, _)| !duties.is_empty());
        if self.state.volumes().next().is_none() && self.ledger.epochs.is_empty() && !has_duties {
            return Ok(());
        }
        let (now, log_now) = (self.now, self.managers.log_now(self.now));
        for node in self.hosts.keys().copied().collect::<Vec<_>>() {
            let is_connected = self.is_connected(node) && self.hosts[&node].is_awake();
            let [gets, sends] = [(); 2]
                .map(|()| is_connected && !(self.faults && self.has_volume_faults && self.rng.percent(40)));
            let Some(host) = self.hosts.get_mut(&node) else {
                continue;
            };
            if gets && host.hears {
                host.disk.offset = log_now.0.cast_signed() - now.0.cast_signed();
                if let Some((duties, is_new @ true)) = self.upkeep.duties.get_mut(&node) {
                    *is_new = false;
                    for duty in duties.iter().filter(|duty| duty.volume.is_removed()) {
                        let name = &duty.volume.name;
                        let mut running = host.tasks.values().filter(|local| local.runs());
                        if !running.any(|local| local.claims.iter().any(|claim| claim.name == *name)) {
                            host.disk.delete(node, name, &mut self.ledger);
                        }
                    }
                    let cancelled = host.keeper.accept(node, duties.clone(), &mut host.disk);
                    self.counts
                        .extend((cancelled > 0).then_some(("steps cancelled", 1)));
                }
            }
            self.keep_volumes(node, time)?;
            let Some(host) = self.hosts.get_mut(&node).filter(|host| sends && host.heard) else {
                continue;
            };
            if let Some(session) = host
                .session
                .as_ref()
                .filter(|session| host.keeper.told_in.as_ref() != Some(&session.id))
            {
                host.keeper.told_in = Some(session.id.clone());
                // A node without duties and folders is silent, unless it must take back a report.
                if !host.keeper.reports.is_empty()
                    || host
                        .disk
                        .volumes
                        .keys()
                        .any(|name| self.upkeep.reports.get(node, name).is_some())
                {
                    self.upkeep.is_due |=
                        self.upkeep
                            .reports
                            .record(node, host.keeper.reports.clone(), log_now);
                }
            }
        }
        Ok(())
    }

    /// Writes the plan for the upkeep, if one is due. Returns whether there was one.
    ///
    /// # Errors
    /// A property that does not hold.
    pub(in crate::sim) fn plan_upkeep(&mut self) -> Result<bool, String> {
        let now = self.managers.log_now(self.now);
        if !std::mem::take(&mut self.upkeep.is_due) && self.upkeep.wake.is_none_or(|at| at > now) {
            return Ok(false);
        }
        let plan = replication::plan(&self.state, &mut self.upkeep.reports, now);
        self.upkeep.wake = plan.wake;
        if plan.txn.is_empty() {
            return Ok(false);
        }
        if self.faults && self.rng.percent(3) {
            self.agents()?;
        }
        self.upkeep.is_due |= !self.commit(Source::Plan, plan.txn)?;
        Ok(true)
    }

    /// Takes the claims from the tasks in a plan, for [`VolumeFlaw::PlacesWithoutClaims`].
    pub(in crate::sim) fn drop_claims(&self, txn: &mut Txn) {
        for action in txn
            .actions
            .iter_mut()
            .filter(|_| self.flaw == Some(VolumeFlaw::PlacesWithoutClaims))
        {
            if let Action::Put(Object::Task(task)) = action {
                Arc::make_mut(task).volumes.clear();
            }
        }
    }

    /// Checks that the leader has missed no reason to plan, or to send duties.
    ///
    /// # Errors
    /// What it has missed.
    pub(in crate::sim) fn upkeep_is_settled(&mut self) -> Result<(), String> {
        let now = self.managers.log_now(self.now);
        let again = replication::plan(&self.state, &mut self.upkeep.reports.clone(), now);
        if !again.txn.actions.is_empty() && !self.is_crowded {
            return Err(format!(
                "plan_is_settled: the leader had nothing left to do for volumes, but a new plan has {:?}",
                again.txn.actions
            ));
        }
        let mut nodes = self.upkeep.duties.iter().filter(|_| self.flaw.is_none());
        match nodes.find(|(node, (sent, _))| *sent != replication::assignments(&self.state, **node)) {
            Some((node, _)) => Err(format!(
                "views_are_whole (I10): the leader has not sent node {} its present duties",
                node.0
            )),
            None => Ok(()),
        }
    }
}
