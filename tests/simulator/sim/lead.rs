//! The control loop of the leader. The leader plans changes until nothing is left to do, and the simulation checks the
//! result.

use manager_core::nodes::node_health::UnregisteredNodes;
use manager_core::plan::plan_within;
use manager_core::{Action, Dirty, PlanLimits, State, Txn};
use model::ServiceId;
use model::object::Object;

use super::Plant;
use super::cluster::Cluster;
use super::log::Source;

/// Maximum number of plans in a row. If the leader needs more, its plans never become empty.
const PLANS_MAX: u32 = 40;
/// Maximum number of cut plans in a row, which do not count for [`PLANS_MAX`].
const CUT_PLANS_MAX: u32 = 400;
/// Probability in percent that the leader fails right after a plan that counts a failure of a rollout.
const FALLS_COUNTING: u64 = 5;

impl Cluster {
    /// The cluster state from which the leader plans. Some planted bugs change it, for example
    /// [`Plant::CountersInRam`], with which failures of rollouts are only in the memory of the leader.
    fn remembered(&self) -> State {
        match self.plant {
            Some(Plant::CountersInRam) => {}
            Some(Plant::FreesEarly) => return self.freed_early(),
            Some(Plant::DrainStopsFirst) => return self.drained_at_once(),
            Some(_) | None => return self.state.clone(),
        }
        let forget = |object: Object| match object {
            Object::Service(s) if s.update.is_some() => {
                let mut service = (*s).clone();
                if let Some(update) = &mut service.update {
                    let kept = self
                        .counters
                        .get(&s.id)
                        .filter(|(began, _)| *began == update.started_at);
                    update.failed_slots = kept.map(|(_, slots)| slots.clone()).unwrap_or_default();
                }
                Object::Service(service.into())
            }
            other => other,
        };
        State::from_objects(self.state.index(), self.state.objects().map(forget))
    }

    /// The cluster state for [`Plant::DrainStopsFirst`]: nodes have no drain settings.
    fn drained_at_once(&self) -> State {
        let plain = |object: Object| match object {
            Object::Node(n) => {
                let mut node = (*n).clone();
                node.spec.drain = None;
                Object::Node(node.into())
            }
            other => other,
        };
        State::from_objects(self.state.index(), self.state.objects().map(plain))
    }

    /// The cluster state for [`Plant::FreesEarly`]: stopping tasks have no addresses, so their addresses count as free.
    fn freed_early(&self) -> State {
        let free = |object: Object| match object {
            Object::Task(t) if !t.desired.is_live() => {
                let mut task = (*t).clone();
                task.addresses.clear();
                Object::Task(task.into())
            }
            other => other,
        };
        State::from_objects(self.state.index(), self.state.objects().map(free))
    }

    /// Restores the addresses of stopping tasks in the plan, because [`Plant::FreesEarly`] must not remove them from
    /// the log.
    fn give_back(&self, txn: &mut Txn) {
        for action in &mut txn.actions {
            if let Action::Put(Object::Task(task)) = action
                && let Some(known) = self.state.task(task.id)
                && task.addresses.is_empty()
            {
                let mut whole = (**task).clone();
                whole.addresses.clone_from(&known.addresses);
                *task = whole.into();
            }
        }
    }

    /// Stores the failed slots of rollouts in the memory of the leader, for [`Plant::CountersInRam`].
    fn keep_counters(&mut self, txn: &Txn) {
        for action in &txn.actions {
            if let Action::Put(Object::Service(s)) = action
                && let Some(update) = &s.update
            {
                let kept = (update.started_at, update.failed_slots.clone());
                self.counters.insert(s.id, kept);
            }
        }
    }

    /// The nodes that have not registered with the present leader. With [`Plant::TrustsUnregistered`], the leader
    /// trusts all nodes.
    fn unregistered(&mut self) -> UnregisteredNodes {
        let clock = self.watch_now();
        let trusting = self.plant == Some(Plant::TrustsUnregistered);
        let lead = self.managers.lead.as_mut().filter(|_| !trusting);
        lead.map(|l| l.watch.unregistered(&self.state, clock))
            .unwrap_or_default()
    }

    /// Lets the leader plan and write changes until nothing is left to do. Sometimes other entries are written to the
    /// log between a plan and its changes.
    pub(super) fn lead(&mut self) -> Result<(), String> {
        if self.managers.lead.is_none() {
            return Ok(());
        }
        let now = self.managers.log_now(self.now);
        let due: Vec<ServiceId> = self
            .wake
            .iter()
            .filter(|(_, at)| **at <= now)
            .map(|(id, _)| *id)
            .collect();
        for id in due {
            self.wake.remove(&id);
            self.dirty.add_service(id);
        }
        if self.probation_ends_at.take_if(|at| *at <= now).is_some() {
            self.dirty.add_arrivals();
        }
        let unregistered = self.unregistered();
        if unregistered != self.unregistered {
            self.unregistered = unregistered;
            self.dirty.add_room();
            self.dirty.add_joined();
        }
        let (mut plans, mut cut) = (0, 0);
        while plans - cut < PLANS_MAX && cut < CUT_PLANS_MAX {
            plans += 1;
            if self.dirty.is_empty() {
                if !self.plan_upkeep()? {
                    return self.settled();
                }
                if self.managers.lead.is_none() {
                    return Ok(());
                }
                continue;
            }
            let dirty = self.dirty.take();
            let now = self.managers.log_now(self.now);
            let unregistered = self.unregistered();
            let state = self.remembered();
            let mut next = plan_within(
                self.plan_limits,
                &state,
                &dirty,
                &unregistered,
                self.awaited_confirmations().as_ref(),
                now,
                &mut self.rng,
            );
            self.confirmations.note_waits(&state, &next.awaited, now);
            crate::invariants::check_plan(&state, &next.txn)?;
            if !next.rest.is_empty() {
                cut += 1;
                self.note("plans cut", "the plan leaves work to the next one".into());
            }
            self.dirty = next.rest.take();
            if self.plant == Some(Plant::FreesEarly) {
                self.give_back(&mut next.txn);
            }
            self.keep_counters(&next.txn);
            self.drop_claims(&mut next.txn);
            self.probation_ends_at = next.probation_ends_at.or(self.probation_ends_at);
            for (id, at) in &next.wake {
                self.wake
                    .entry(*id)
                    .and_modify(|w| *w = (*w).min(*at))
                    .or_insert(*at);
            }
            if self.faults && self.rng.percent(3) {
                // Reports come first in the log; decisions wait for their turn (`manager_server::leader::write_queue`).
                self.agents()?;
            }
            if self.managers.lead.is_none() {
                return Ok(());
            }
            let counts_failures = next.txn.actions.iter().any(has_failures);
            if !self.commit(Source::Plan, next.txn)? {
                self.dirty = Dirty::everything();
                if self.managers.lead.is_none() {
                    return Ok(());
                }
                if self.faults && self.rng.percent(20) {
                    let how = self.fall();
                    self.depose(how);
                    return Ok(());
                }
            }
            // This is the most important moment: the next leader must know the failures that this one counted.
            if self.faults && counts_failures && self.rng.percent(FALLS_COUNTING) {
                let how = self.fall();
                self.depose(how);
                return Ok(());
            }
        }
        Err(format!(
            "the leader still plans changes after {plans} plans in a row"
        ))
    }

    /// Checks the properties that must hold when the leader has nothing left to do.
    fn settled(&mut self) -> Result<(), String> {
        if !self.rng.percent(25) {
            return Ok(());
        }
        let now = self.managers.log_now(self.now);
        let unregistered = self.unregistered();
        let again = plan_within(
            PlanLimits::default(),
            &self.remembered(),
            &Dirty::everything(),
            &unregistered,
            self.awaited_confirmations().as_ref(),
            now,
            &mut self.rng.clone(),
        );
        // The recorded reason of a waiting task is updated only when it may have become able to run. If another task
        // took the room meanwhile, the reason may be old.
        let only_says_why = |action: &Action| match action {
            Action::Put(Object::Task(t)) => self.state.task(t.id).is_some_and(|known| {
                let mut known = (**known).clone();
                let waits = known.node.is_none() && t.node.is_none();
                known.status.error.clone_from(&t.status.error);
                waits && known == **t
            }),
            _ => false,
        };
        if !again.txn.actions.iter().all(only_says_why) {
            let mut lines = String::new();
            for action in &again.txn.actions {
                match action {
                    Action::Put(Object::Task(t)) => {
                        let was = (self.state.task(t.id))
                            .map(|t| (t.desired, t.status.state, t.node, t.status.error.clone()));
                        lines.push_str(&format!(
                            "\n  {} {} was {was:?}, becomes {:?} {} {}",
                            t.name(),
                            t.id.short(),
                            (t.desired, t.status.state, t.node),
                            t.status.message,
                            t.status.error
                        ));
                    }
                    Action::Put(Object::Service(s)) => {
                        lines.push_str(&format!("\n  {} becomes {:?}", s.spec.name, s.update));
                    }
                    other => lines.push_str(&format!("\n  {other:?}")),
                }
            }
            return Err(format!(
                "plan_is_settled: the leader had nothing left to do, but a new plan contains these changes:{lines}"
            ));
        }
        for (id, at) in &again.wake {
            // A new client adds its node to a wait without a new plan. That only delays the moment at which the status names the node.
            let only_names_node = again.awaited.contains_key(id)
                && self.wake.contains_key(id)
                && *at == now + std::time::Duration::from_secs(3);
            if *at > now && !only_names_node && self.wake.get(id).is_none_or(|known| known > at) {
                return Err(format!(
                    "plan_is_settled: service {id} must be planned again at {at:?}, but the leader has no timer for it"
                ));
            }
        }
        self.upkeep_is_settled()?;
        crate::invariants::check_settled(self).map_or(Ok(()), Err)
    }
}

/// Whether an action records a failed slot of a rollout.
fn has_failures(action: &Action) -> bool {
    matches!(action, Action::Put(Object::Service(s)) if s.update.as_ref().is_some_and(|u| !u.failed_slots.is_empty()))
}
