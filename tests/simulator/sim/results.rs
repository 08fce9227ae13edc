//! The results of deploys: the loops with which the leader decides them, and the facts against which they are checked.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use manager_core::admit::steps::StepTurn;
use manager_core::admit::{atomic, turns};
use manager_core::network::confirmations::Confirmations;
use manager_core::{Changes, State, deploys};
use model::object::{DeployResult, NodeState, Object, Service, Task};
use model::{NodeId, ServiceId, TaskId, Timestamp};

use super::cluster::Cluster;
use super::log::Source;

/// A planted bug in the results of deploys.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ResultFlaw {
    /// A running migration counts as a server that is up, so its deploy succeeds before it ends.
    MigrationServes,
    /// A rollout does not wait until the nodes have confirmed the new addresses.
    PassesSilentNodes,
}

/// What the users have changed, and what has happened on the hosts.
#[derive(Debug, Default)]
pub struct ResultLedger {
    /// Stack and revision → the services for which its result stands, with the specs of that revision.
    pub promised: BTreeMap<(String, u64), BTreeMap<ServiceId, Arc<Service>>>,
    /// Services whose last change has not succeeded → the revision of that change.
    unproven: BTreeMap<ServiceId, u64>,
    /// Whether a deploy has stood for a service that it did not change.
    pub(super) has_taken_over: bool,
    /// Each task as it was created, with the index of that entry.
    pub tasks: BTreeMap<TaskId, (u64, Arc<Task>)>,
    /// The containers that have ended, and whether their exit code was 0.
    pub exits: BTreeMap<TaskId, bool>,
    /// When a leader last heard each node.
    pub heard: BTreeMap<NodeId, Timestamp>,
    /// The nodes that were declared down, and have had no session since.
    pub down: BTreeSet<NodeId>,
}

/// The stacks and revisions whose results become "succeeded" in a log entry.
pub fn successes(changes: &Changes) -> Vec<(String, u64)> {
    let of = |object: &Option<Object>| match object {
        Some(Object::Stack(stack)) => {
            let good = stack
                .results
                .iter()
                .filter(|r| r.result == DeployResult::Succeeded);
            good.map(|r| (stack.name.clone(), r.revision)).collect()
        }
        _ => BTreeSet::new(),
    };
    let new = changes.items.iter().flat_map(|c| &of(&c.after) - &of(&c.before));
    new.collect()
}

impl ResultLedger {
    /// Takes note of a log entry. `state` is the state after it.
    pub(super) fn note(&mut self, state: &State, changes: &Changes) {
        let newest = |stack: &str| Some((stack.to_owned(), state.stack(stack)?.history.last()?.number));
        let writes_stack = (changes.items.iter()).any(|c| matches!(c.after, Some(Object::Stack(_))));
        for change in &changes.items {
            match (&change.before, &change.after) {
                (None, Some(Object::Task(task))) => {
                    self.tasks.insert(task.id, (changes.index, task.clone()));
                }
                (before, Some(object @ Object::Service(service))) => {
                    let is_same = matches!(before, Some(Object::Service(was)) if was.spec == service.spec);
                    if let Some(revision) = object.stack().filter(|_| !is_same).and_then(newest) {
                        self.unproven.insert(service.id, revision.1);
                        let own = self.promised.entry(revision).or_default();
                        // A restart writes no revision, and the last one may be about other services.
                        if writes_stack || own.contains_key(&service.id) {
                            own.insert(service.id, service.clone());
                        }
                    }
                }
                (_, Some(Object::Stack(stack))) => {
                    let last = stack.history.last();
                    let Some(deploy) =
                        last.filter(|r| r.origin.cause == "deploy" && r.origin.at == state.time())
                    else {
                        continue;
                    };
                    // A deploy sends the whole file, so it also stands for the services that an earlier change has left unfinished.
                    let own = self
                        .promised
                        .entry((stack.name.clone(), deploy.number))
                        .or_default();
                    for object in state.stack_objects(&stack.name) {
                        if let Object::Service(service) = object
                            && let Some(changed_in) = self.unproven.get(&service.id)
                        {
                            self.has_taken_over |= *changed_in < deploy.number;
                            own.insert(service.id, service);
                        }
                    }
                }
                _ => {}
            }
        }
        for success in successes(changes) {
            let own = self.promised.get(&success);
            let is_proven =
                |id: &ServiceId, at: u64| at <= success.1 && own.is_some_and(|own| own.contains_key(id));
            self.unproven.retain(|id, at| !is_proven(id, *at));
        }
    }
}

impl Cluster {
    /// The confirmations for which rollouts wait.
    pub(super) fn awaited_confirmations(&self) -> Option<Confirmations> {
        (self.result_flaw != Some(ResultFlaw::PassesSilentNodes)).then(|| self.confirmations.clone())
    }

    /// Lets the leader write the results that have changed, and take failed atomic deploys back.
    ///
    /// # Errors
    /// A property that does not hold.
    pub(super) fn decide_results(&mut self) -> Result<(), String> {
        if self.state.stacks().next().is_none() {
            return Ok(());
        }
        self.look_at_hosts();
        if self.managers.lead.is_none() {
            return Ok(());
        }
        let now = self.managers.log_now(self.now);
        let results = match self.result_flaw {
            Some(ResultFlaw::MigrationServes) => deploys::plan(&without_dependencies(&self.state), now),
            Some(ResultFlaw::PassesSilentNodes) | None => deploys::plan(&self.state, now),
        };
        self.commit(Source::Plan, results.txn)?;
        for stack in Vec::from_iter(self.state.stacks().filter(|s| turns::may_come(s)).cloned()) {
            let now = self.managers.log_now(self.now);
            let StepTurn::GoBack(revision) = turns::next(&self.state, &stack, now) else {
                continue;
            };
            let deploy = (stack.name.as_str(), revision);
            match atomic::take_back(&self.state, deploy, now, &mut self.rng) {
                Ok(back) => self.ask("atomic deploys taken back", Ok(back))?,
                Err(refusal) => {
                    self.note("atomic deploys that stay", format!("no way back: {refusal}"));
                    let reason = atomic::give_up(&self.state, deploy, Some(refusal.kind()), now);
                    self.commit(Source::Plan, reason.txn)?;
                }
            }
        }
        Ok(())
    }

    fn look_at_hosts(&mut self) {
        for (node, host) in &self.hosts {
            if self
                .state
                .node(*node)
                .is_some_and(|n| n.status.state == NodeState::Down)
            {
                self.results.down.insert(*node);
            } else if self.results.down.contains(node) && self.is_connected(*node) {
                self.results.down.remove(node);
            }
            let ended = host
                .tasks
                .iter()
                .filter_map(|(id, local)| Some((*id, local.is_exit_code_zero()?)));
            self.results.exits.extend(ended);
        }
        self.results.heard.extend(&self.heard);
    }
}

/// The state for [`ResultFlaw::MigrationServes`], in which no service awaits another one.
fn without_dependencies(state: &State) -> State {
    let objects = state.objects().map(|mut object| {
        if let Object::Service(service) = &mut object {
            Arc::make_mut(&mut Arc::make_mut(service).spec)
                .task
                .depends_on
                .clear();
        }
        object
    });
    State::from_snapshot(state.index(), state.time(), objects)
}
