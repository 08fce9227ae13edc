//! The end of a simulated run: all faults end, and the cluster must reach the state that its users want.

use std::time::Duration;

use model::job::RunState;
use model::object::NodeState;
use model::spec::ServiceMode;
use model::task_state::{DesiredState, TaskState};

use super::cluster::Cluster;
use crate::invariants;

/// Within this time after the last fault, all wanted tasks must be running. It includes rollouts and restart delays.
const HEAL: Duration = Duration::from_secs(240);
/// Within this time after the last fault, there must be a leader, and all nodes must be registered with it.
const FOUND: Duration = Duration::from_secs(30);
/// After all wanted tasks are running, hosts must remove containers that are not wanted any more within this time.
const CLEARED: Duration = Duration::from_secs(15);

impl Cluster {
    /// Ends all faults, corrects the mistakes of users, and checks that all wanted tasks are running.
    ///
    /// # Errors
    /// A property that does not hold, or a wanted task that is not running.
    pub fn heal(&mut self) -> Result<(), String> {
        self.faults = false;
        self.note("heals", "all faults end".into());
        self.end_faults();
        self.advance(FOUND)?;
        if let Some(what) = self.not_found() {
            return Err(format!(
                "the cluster did not heal (I48): {} s after the last fault, {what}",
                FOUND.as_secs()
            ));
        }
        self.managers_agree()?;
        if self.quiet {
            return self.still_untouched();
        }
        self.repair()?;
        let end = self.now + HEAL;
        let since = self.managers.log_now(self.now);
        let wrong = |cluster: &Self| cluster.restless_volume(since).or_else(|| cluster.wrong());
        while self.now < end && wrong(self).is_some() {
            self.rescue_volumes()?;
            self.advance(Duration::from_secs(1))?;
        }
        if let Some(what) = wrong(self) {
            let time = HEAL.as_secs();
            return Err(format!("converges (I48): {what} {time} s after the last fault"));
        }
        self.advance(CLEARED)?;
        self.managers_agree()?;
        invariants::check_quiet(self).map_or(Ok(()), Err)
    }

    /// Brings all hosts, daemons, managers and links back.
    pub(super) fn end_faults(&mut self) {
        let now = self.now;
        for host in self.hosts.values_mut() {
            (host.up, host.hears, host.heard) = (true, true, true);
            host.is_isolated = false;
            host.daemon_ends = None;
            host.daemon_away_until = host.daemon_away_until.map(|_| now);
            host.paused_until = host.paused_until.map(|_| now);
        }
        for manager in &mut self.managers.all {
            manager.cut_until = manager.cut_until.map(|_| now);
            manager.down_until = manager.down_until.map(|_| now);
        }
        self.back_on_at = None;
    }

    /// Describes what is missing: a leader, or a node that is not registered. `None` if everything is there.
    fn not_found(&self) -> Option<String> {
        if self.managers.lead.is_none() {
            return Some("there is no leader".into());
        }
        self.hosts.keys().find_map(|node| {
            let ready = self
                .state
                .node(*node)
                .is_some_and(|n| n.status.state == NodeState::Ready);
            (!ready || !self.is_connected(*node))
                .then(|| format!("node {} is not registered with the leader", node.0))
        })
    }

    /// At the end of a quiet run, checks that exactly the tasks from its beginning are running (I41, M12, M25).
    fn still_untouched(&self) -> Result<(), String> {
        for id in &self.untouched {
            let runs = |n| self.hosts.get(&n).is_some_and(|h| h.runs(*id));
            let task = self.state.task(*id);
            if !task.is_some_and(|t| t.status.state == TaskState::Running && t.node.is_some_and(runs)) {
                let text = task.map(|t| (t.name(), t.status.state, t.desired));
                return Err(format!(
                    "untouched (I41): task {id} is not running any more, although no fault should affect it: {text:?}"
                ));
            }
        }
        if self.state.tasks().count() != self.untouched.len() {
            return Err("untouched (I41): the managers created or removed tasks, although no fault should affect them".into());
        }
        if self.counts.contains_key("node losses") {
            return Err("untouched (I42): a node was declared down".into());
        }
        Ok(())
    }

    /// Describes the first difference between the cluster and the state that its users want.
    pub(super) fn wrong(&self) -> Option<String> {
        for service in self.state.services() {
            let wanted = match service.spec.mode {
                ServiceMode::Replicated { replicas } => replicas as usize,
                ServiceMode::Global => self.hosts.len(),
                ServiceMode::ReplicatedJob { .. } | ServiceMode::GlobalJob => {
                    let run = service.job.as_ref().and_then(|j| j.runs.last());
                    match run.filter(|r| r.state != RunState::Completed) {
                        Some(run) => return Some(format!("job {}: {run:?}", service.spec.name)),
                        None => continue,
                    }
                }
            };
            let running = self
                .state
                .tasks_of_service(service.id)
                .filter(|t| t.is_ready() && t.desired == DesiredState::Running)
                .filter(|t| *t.spec == service.spec.task)
                .count();
            let update = service.update.as_ref().filter(|u| u.state.is_active());
            if running != wanted || update.is_some() {
                let tasks: Vec<String> = self
                    .state
                    .tasks_of_service(service.id)
                    .map(|t| {
                        format!(
                            "{} {:?} {:?} {}",
                            t.name(),
                            t.desired,
                            t.status.state,
                            t.status.error
                        )
                    })
                    .collect();
                return Some(format!(
                    "tasks {tasks:?}; service {} has {running} of {wanted} running tasks, rollout {:?}",
                    service.spec.name,
                    service.update.as_ref().map(|u| (u.state, &u.message))
                ));
            }
        }
        for (node, host) in &self.hosts {
            let wanted = |id| {
                self.state
                    .task(id)
                    .is_some_and(|t| t.node == Some(*node) && t.desired.is_live())
            };
            if let Some(id) = host.tasks.keys().find(|id| host.runs(**id) && !wanted(**id)) {
                return Some(format!("node {} still runs the container of task {id}", node.0));
            }
        }
        let alone = self
            .state
            .tasks()
            .find(|t| self.state.service(t.service).is_none());
        alone.map(|t| format!("task {} has no service", t.name()))
    }
}
