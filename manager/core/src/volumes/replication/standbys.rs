//! Chooses the nodes that keep copies, judges whether these are late, and ends the copies that nothing needs.

use std::time::Duration;

use model::object::Volume;
use model::spec::{StandbySpec, VolumeScope};
use model::volume_duty::FolderState;
use model::{NodeId, Timestamp};

use super::group::{Group, HomeFolder};
use crate::state::has_work;
use crate::state::volumes::is_unfilled;

/// A standby that is down is replaced after `max_loss`, but within these bounds. A reboot must not cost a new copy.
const PATIENCE: (Duration, Duration) = (Duration::from_secs(60), Duration::from_secs(600));
/// The search for a better standby ends when so many nodes have said that they cannot start the tasks.
const HINDERED_MAX: usize = 8;

impl Group<'_> {
    /// Whether a standby can stay.
    fn is_lasting(&mut self, id: NodeId, spec: StandbySpec) -> bool {
        let Some(node) = self.state.node(id) else {
            return false;
        };
        let contact = self
            .reports
            .last_contact(self.state, id)
            .filter(|_| self.is_away(id));
        let is_given_up =
            contact.is_some_and(|at| self.has_come(at + spec.max_loss.clamp(PATIENCE.0, PATIENCE.1)));
        !is_given_up
            && !super::is_given_up(self.state, id)
            && self.suits_users(node).is_ok()
            && self.has_no_stray_folder(node).is_ok()
    }

    /// Adds and drops standbys. A standby with a consistent copy stays until those that replace it have one, too. While the home is lost,
    /// all standbys stay.
    pub(super) fn choose_standbys(&mut self) {
        let (old, now) = (self.first().upkeep.standbys.clone(), self.now);
        let Some(spec) = self.first().upkeep.protection.standby else {
            return old
                .into_iter()
                .for_each(|node| self.edit(|v| v.upkeep.leave_copy(node, now)));
        };
        let is_gone = |v: &Volume| self.home_folder(v) == HomeFolder::Gone;
        let has_source = self.home().is_some_and(|home| self.is_ready(home))
            && self.may_have_data()
            && !self.volumes.iter().any(is_gone);
        if !has_source {
            return;
        }
        let wanted = spec.copies as usize;
        let mut good: Vec<NodeId> = old
            .iter()
            .copied()
            .filter(|node| self.is_lasting(*node, spec))
            .collect();
        let unfit = Vec::from_iter(
            good.iter()
                .copied()
                .filter(|node| self.unfitness(*node).is_some()),
        );
        if good.len() - unfit.len() < wanted {
            self.wait_for_room();
            self.add_standby(&old, good.len() < wanted);
            if good.len() < wanted || self.is_changed() {
                return;
            }
        }
        good.sort_by_key(|node| {
            (
                self.is_away(*node),
                unfit.contains(node),
                self.copy_on(*node).is_none(),
            )
        });
        good.truncate(wanted);
        let is_replaced = good.iter().all(|node| self.copy_on(*node).is_some());
        let may_have_copy = |node: NodeId| {
            !self.is_away(node) && (self.copy_on(node).is_some() || self.report(node, self.first()).is_none())
        };
        let surplus = old
            .iter()
            .find(|node| !good.contains(node) && (is_replaced || !may_have_copy(**node)));
        if let Some(node) = surplus {
            self.edit(|v| v.upkeep.leave_copy(*node, now));
        }
    }

    /// Adds the best node as a standby. If one `is_missing`, a node that cannot run the tasks is better than none: it keeps the data.
    fn add_standby(&mut self, old: &[NodeId], is_missing: bool) {
        let reports = self.reports.nodes_with(self.name());
        let hindered = reports.filter(|(_, r)| !r.hindrance.is_empty()).count();
        if !is_missing && hindered >= HINDERED_MAX {
            return;
        }
        let target = self.handover().map(|handover| handover.target);
        let others = self
            .ranked_nodes()
            .into_iter()
            .filter(|node| !old.contains(node) && Some(*node) != target);
        let mut fit = others.filter(|node| self.can_get_copy(*node).is_ok()).peekable();
        let first = fit.peek().copied().filter(|_| is_missing);
        if let Some(node) = fit.find(|node| self.can_serve(*node).is_ok()).or(first) {
            self.edit(|v| {
                v.upkeep.leftovers.retain(|left| left.node != node);
                v.upkeep.standbys.push(node);
            });
        }
    }

    /// Tells leftovers to delete their copies while the home has the data, and forgets those that have nothing left.
    pub(super) fn expire_leftovers(&mut self) {
        let is_needless = self.is_home_sound() || is_unfilled(self.first());
        // A new leader changes nothing before the home has reported.
        let is_unknown =
            self.home().is_some_and(|home| !self.is_away(home)) && self.are_home_folders(HomeFolder::Unknown);
        let target = self.handover().map(|handover| handover.target);
        let old = self.first().upkeep.leftovers.clone();
        let mut leftovers = old.clone();
        // Without its assignment, a node would forget its hindrance, and be chosen as a standby again.
        leftovers.retain(|left| {
            let is_hindered = !left.is_expired && self.hindrance(left.node).is_some();
            Some(left.node) == target || is_hindered || !self.has_nothing_left(left.node)
        });
        for left in leftovers.iter_mut().filter(|_| !is_unknown) {
            let is_due = self.has_come(left.until) || is_unfilled(self.first());
            left.is_expired = is_due && is_needless && Some(left.node) != target;
        }
        if leftovers != old {
            self.edit(|v| v.upkeep.leftovers.clone_from(&leftovers));
        }
    }

    /// Ends the assignment of the home when all work has ended, and it has neither a seal nor a mirror. Then the volumes are plain ones again.
    pub(super) fn release_home(&mut self) {
        let is_clean = |v: &Volume| {
            let report = v.home.and_then(|home| self.current_report(home, v));
            v.scope == VolumeScope::Node || report.is_some_and(|r| r.sealed_for == 0 && !r.has_copy)
        };
        let last = self
            .volumes
            .iter()
            .map(|v| v.upkeep.last_work)
            .max()
            .unwrap_or_default();
        // From that time on, the clock gives higher numbers.
        if last > 0
            && self.volumes.iter().all(|v| !has_work(v) && is_clean(v))
            && self.has_come(Timestamp(last + 1))
        {
            self.edit(|v| v.upkeep.last_work = 0);
        }
    }

    fn has_nothing_left(&self, node: NodeId) -> bool {
        let is_clean = |v: &Volume| {
            self.current_report(node, v).is_some_and(|report| {
                matches!(report.folder, FolderState::Missing | FolderState::Stray)
                    && !report.has_copy
                    && report.diverged == 0
            })
        };
        self.volumes.iter().all(is_clean)
    }

    /// Whether a standby lacks more than `max_loss`, or could not run the tasks; `None` while it has time for its first report or its first copy.
    fn lags(&mut self, node: NodeId, max_loss: Duration) -> Option<bool> {
        if self.unfitness(node).is_some() || self.lacks_image(node) {
            return Some(true);
        }
        let just_after = max_loss + Duration::from_millis(1);
        if let Some(copy) = self.copy_on(node) {
            return Some(
                copy.lag > max_loss || self.loss_of_home().is_none() && self.has_come(copy.at + just_after),
            );
        }
        let changes = self.volumes.iter().map(|v| {
            let unreported = v.meta.updated_at.max(self.reports.unreported_since(node));
            self.reports.unchanged_since(node, &v.name).unwrap_or(unreported)
        });
        let since = changes.max().unwrap_or(self.now);
        (self.is_away(node) || self.has_come(since + just_after)).then_some(true)
    }

    /// Records whether the group has fewer standbys than it should, or too old ones.
    pub(super) fn judge_lateness(&mut self) {
        let upkeep = &self.first().upkeep;
        let (standbys, was_late) = (upkeep.standbys.clone(), upkeep.is_late);
        let spec = upkeep.protection.standby.filter(|_| self.may_have_data());
        let is_late = spec.is_some_and(|spec| {
            let verdicts = standbys
                .iter()
                .map(|node| self.lags(*node, spec.max_loss).unwrap_or(was_late));
            verdicts.filter(|lags| !lags).count() < spec.copies as usize
        });
        if self.volumes.iter().any(|v| v.upkeep.is_late != is_late) {
            self.edit(|v| v.upkeep.is_late = is_late);
        }
    }
}
