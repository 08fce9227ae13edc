//! Begins one operation on a service, and a second one at a chosen step of the first.

mod operations;
mod promises;

use std::time::Duration;

use manager_core::admit::Steer;
use manager_core::orchestrate::shortfall;
use model::object::UpdateState;

pub use operations::{Operation, Shape, Speed};

use super::Report;
use super::cluster::Cluster;
use super::members::describe;
use operations::{DEADLINE, User, service};
use promises::Promises;

const TICK: Duration = Duration::from_millis(450);
/// An operation is stuck if the log has had no entry for so long.
const PATIENCE: Duration = DEADLINE.saturating_add(Duration::from_secs(15));
/// Two operations take fewer ticks, even with the slowest stops.
const TICKS_MAX: u32 = 4_000;

/// Two operations on one service.
#[derive(Debug, Clone, Copy)]
pub struct Pair {
    /// The kind of the service.
    pub shape: Shape,
    /// How fast its program is.
    pub speed: Speed,
    /// The operation that begins on a service at rest.
    pub first: Operation,
    /// The operation that begins after `step` steps.
    pub second: Operation,
    /// A step is a moment at which the cluster changes. Beyond the last one, the first operation has ended.
    pub step: u32,
}

/// Runs one pair. Also returns the number of steps that came before the second operation.
pub fn run(pair: Pair) -> (Report, u32) {
    let mut run = PairRun {
        cluster: Cluster::new(0),
        user: User::new(pair.shape),
        promises: Promises::default(),
    };
    let mut steps = 0;
    let outcome = (|| {
        run.cluster.begin_with(3, 1)?;
        run.user.create(&mut run.cluster, pair.speed)?;
        run.wait(u32::MAX)?;
        if [pair.first, pair.second].contains(&Operation::Rollback) {
            run.user.prepare_rollback(&mut run.cluster)?;
            run.wait(u32::MAX)?;
        }
        run.user.begin(&mut run.cluster, pair.first)?;
        steps = run.wait(pair.step)?;
        run.user.begin(&mut run.cluster, pair.second)?;
        run.finish()
    })();
    let outcome = outcome.map_err(|problem| format!("{problem}\n{}", describe(&run.cluster)));
    (run.cluster.into_report(outcome), steps)
}

struct PairRun {
    cluster: Cluster,
    user: User,
    promises: Promises,
}

impl PairRun {
    /// Lets at most so many steps pass, until the cluster is at rest or stuck. Returns their number.
    fn wait(&mut self, most: u32) -> Result<u32, String> {
        let (mut steps, mut changed_at) = (0, self.cluster.now);
        for _ in 0..TICKS_MAX {
            if steps == most {
                return Ok(steps);
            }
            let index = self.cluster.state.index();
            self.cluster.tick(TICK)?;
            self.promises.check(&self.cluster, &self.user)?;
            if self.cluster.state.index() != index {
                (steps, changed_at) = (steps + 1, self.cluster.now);
            } else if self.is_at_rest() || self.cluster.now.since(changed_at) > PATIENCE {
                return Ok(steps);
            }
        }
        Err("no end: the cluster keeps changing".into())
    }

    fn is_at_rest(&self) -> bool {
        self.promises.is_fulfilled(&self.cluster, &self.user)
    }

    fn rollout(&self) -> Option<UpdateState> {
        service(&self.cluster).update.as_ref().map(|update| update.state)
    }

    fn wait_and_promote(&mut self) -> Result<(), String> {
        self.wait(u32::MAX)?;
        if self.rollout() == Some(UpdateState::Canary) {
            operations::steer(&mut self.cluster, Steer::Promote)?;
            self.wait(u32::MAX)?;
        }
        Ok(())
    }

    /// Each operation ends, or names what it waits for. Only a lost host with data is a reason to wait.
    fn finish(&mut self) -> Result<(), String> {
        self.wait_and_promote()?;
        if self.is_at_rest() {
            return Ok(());
        }
        if self.user.lost.is_empty() || !self.user.shape.has_data() {
            return Err(format!(
                "no end: nothing is missing, but the rollout is {:?}",
                self.rollout()
            ));
        }
        if self.rollout().is_some_and(UpdateState::is_active) {
            return Err("no end: the rollout waits beyond its deadline".into());
        }
        let state = &self.cluster.state;
        let is_named = !shortfall::reasons(state, service(&self.cluster)).is_empty()
            || state.tasks().any(|t| t.is_live() && !t.status.error.is_empty());
        if !is_named {
            return Err("no end: `service why` names no reason".into());
        }
        self.user.repair_hosts(&mut self.cluster);
        // A new task that has missed its deadline needs the user, unlike a wait for the budget.
        if service(&self.cluster)
            .update
            .as_ref()
            .is_some_and(|u| !u.failed_slots.is_empty())
        {
            self.wait(u32::MAX)?;
            operations::steer(&mut self.cluster, Steer::Resume)?;
        }
        self.wait_and_promote()?;
        if self.is_at_rest() {
            return Ok(());
        }
        Err("no end: the hosts are back, but the service is incomplete".into())
    }
}
