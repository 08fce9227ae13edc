//! Applies log entries. This is the only code that changes the state. An entry is applied completely or not at all,
//! with the same result on every manager.

use std::collections::BTreeMap;
use std::sync::Arc;

use model::Timestamp;
use model::object::{Key, Meta, Object, Revision, Task, TaskStatus};
use model::task_state::TaskState;

use super::{State, arrivals, stack_history};
use crate::txn::{Action, Change, Changes, Entry, Stale};

impl State {
    /// Applies one log entry to the state.
    ///
    /// # Errors
    /// [`Stale`] if an object has another version than the transaction expects, or if the request was already carried
    /// out. Then only the index and the time of the state change.
    pub fn apply(&mut self, entry: &Entry) -> Result<Changes, Stale> {
        self.index = self.index.max(entry.index);
        self.time = self.time.max(entry.now);
        for (key, expected) in &entry.txn.expect {
            let found = self.version(*key);
            if found != *expected {
                return Err(Stale {
                    key: *key,
                    expected: *expected,
                    found,
                });
            }
        }
        for action in &entry.txn.actions {
            if let Action::Answer(answer) = action
                && let Some((found, _)) = self.answer(answer.request.id)
            {
                return Err(Stale {
                    key: Key::Cluster,
                    expected: 0,
                    found,
                });
            }
        }
        let mut before: BTreeMap<Key, Option<Object>> = BTreeMap::new();
        for action in &entry.txn.actions {
            if let Some((key, was)) = self.act(action, entry) {
                before.entry(key).or_insert(was);
            }
        }
        let mut items = Vec::with_capacity(before.len());
        for (key, was) in before {
            let after = self.object(key);
            if was != after {
                items.push(Change {
                    key,
                    before: was,
                    after,
                });
            }
        }
        Ok(Changes {
            index: entry.index,
            items,
        })
    }

    /// Executes one action of a transaction. Returns the key of the changed object with its old version; `None` if no
    /// object changed.
    fn act(&mut self, action: &Action, entry: &Entry) -> Option<(Key, Option<Object>)> {
        match action {
            Action::Put(object) => {
                let key = object.key();
                let was = self.object(key);
                let created = was.as_ref().map_or(entry.now, |o| o.meta().created_at);
                let object = if let Object::Stack(stack) = object {
                    Object::Stack(Arc::new(stack_history::remembering(self, stack, entry.now)))
                } else if let Object::Node(node) = object {
                    let mut node = node.clone();
                    let arrived_at = arrivals::arrived_at(self, &node, entry.now);
                    Arc::make_mut(&mut node).status.arrived_at = arrived_at;
                    Object::Node(node)
                } else {
                    self.shared(remembering(object.clone(), was.as_ref()))
                };
                let object = fenced(object, was.as_ref(), entry.index);
                self.put(stamped(object, entry.index, created, entry.now));
                Some((key, was))
            }
            Action::Delete(key) => {
                let was = self.object(*key)?;
                self.delete(*key);
                Some((*key, Some(was)))
            }
            Action::Answer(answer) => {
                self.remember(entry.index, answer.clone());
                None
            }
            Action::Audit(_) => None,
            Action::TaskStatus { node, task, status } => {
                let old = self.tasks.get(task).filter(|t| t.node == Some(*node)).cloned()?;
                let new = reported(&old, status, entry)?;
                self.put(Object::Task(Arc::new(new)));
                Some((Key::Task(*task), Some(Object::Task(old))))
            }
            Action::NodeSeen {
                node,
                description,
                status,
            } => {
                // A late report must not restore a removed node.
                let old = self.nodes.get(node).cloned()?;
                let mut new = (*old).clone();
                if let Some(d) = description {
                    new.description = (**d).clone();
                }
                new.status = status.clone();
                new.status.arrived_at = old.status.arrived_at;
                new.status.arrived_at = arrivals::arrived_at(self, &new, entry.now);
                if *old == new {
                    return None;
                }
                new.meta.version = entry.index;
                new.meta.updated_at = entry.now;
                self.put(Object::Node(Arc::new(new)));
                Some((Key::Node(*node), Some(Object::Node(old))))
            }
        }
    }

    /// Lets a task use the same spec in memory as other tasks of its service, so that a thousand replicas store the
    /// spec once.
    fn shared(&self, object: Object) -> Object {
        let Object::Task(mut task) = object else {
            return object;
        };
        let sibling = || (self.tasks_of_service(task.service)).find(|t| t.spec_version == task.spec_version);
        let known = self.tasks.get(&task.id).or_else(sibling);
        if let Some(known) = known.filter(|known| known.has_spec_of(&task)) {
            Arc::make_mut(&mut task).share_spec_of(known);
        }
        Object::Task(task)
    }
}

/// The task with the status that its agent reported; `None` if the report is old or not allowed.
fn reported(old: &Task, seen: &TaskStatus, entry: &Entry) -> Option<Task> {
    let mut seen = seen.clone();
    // The agent knows that the task must end, but not for which other task.
    if seen.error.is_empty() && old.status.preempted_by.is_some() {
        seen.error.clone_from(&old.status.error);
        seen.preempted_by = old.status.preempted_by;
    }
    // The answer has the time of the report before it, and a late copy of that report must not take it back.
    seen.has_outlived_watch = old.status.has_outlived_watch.or(seen.has_outlived_watch);
    let later = seen.at >= old.status.at && seen.is_news_to(&old.status);
    let newer = seen.state > old.status.state || (seen.state == old.status.state && later);
    // An agent reports only its own part of the states. The manager decides what happens to a lost task.
    let its_part = TaskState::Accepted..=TaskState::Rejected;
    let allowed = its_part.contains(&seen.state) && old.status.state >= TaskState::Assigned;
    if !newer || !allowed || old.status.state.is_terminal() {
        return None;
    }
    let mut new = old.clone();
    new.status = seen;
    if new.status.state == TaskState::Running && new.running_at.is_none() {
        new.running_at = Some(entry.now);
    }
    if new.crashes().is_some() && new.crashes() != old.crashes() {
        new.crashed_at = Some(entry.now);
    }
    new.unready_at = new.status.unready.then(|| old.unready_at.unwrap_or(entry.now));
    if new.status.state.is_terminal() {
        new.ended_at = Some(entry.now);
    }
    new.meta.version = entry.index;
    new.meta.updated_at = entry.now;
    Some(new)
}

/// Copies the history of earlier specs from the old version of a service to the new one. Transactions do not contain
/// this history, because otherwise each of them would carry all old specs.
fn remembering(object: Object, was: Option<&Object>) -> Object {
    let (Object::Service(new), Some(Object::Service(old))) = (&object, was) else {
        return object;
    };
    let mut service = (**new).clone();
    service.history.clone_from(&old.history);
    if new.spec_version != old.spec_version && new.origin.is_some() {
        service.push_revision(Revision {
            number: old.spec_version,
            spec: old.deployed_spec(),
            origin: old.origin.clone().unwrap_or_default(),
        });
    }
    Object::Service(Arc::new(service))
}

/// Lets a service with a new spec name the oldest revision that stays in its history. Only the leader calls this, so that all
/// managers keep the same revisions, whatever sizes their releases compute.
pub(super) fn naming_oldest_revision(mut object: Object, was: Option<&Object>) -> Object {
    if let (Object::Service(new), Some(Object::Service(old))) = (&mut object, was)
        && new.spec_version != old.spec_version
    {
        let new = Arc::make_mut(new);
        new.oldest_revision = 0;
        let trial = remembering(Object::Service(Arc::new(new.clone())), was);
        if let Object::Service(trial) = trial {
            new.oldest_revision = trial.history.first().map_or(new.spec_version, |r| r.number);
        }
    }
    object
}

/// Sets [`Task::fence`] of a new task to the index of the log entry that creates it. Later versions of the task keep
/// this value.
fn fenced(object: Object, was: Option<&Object>, index: u64) -> Object {
    let Object::Task(mut task) = object else {
        return object;
    };
    let fence = match was {
        Some(Object::Task(old)) => old.fence,
        _ => index,
    };
    Arc::make_mut(&mut task).fence = fence;
    Object::Task(task)
}

fn stamped(mut object: Object, version: u64, created_at: Timestamp, updated_at: Timestamp) -> Object {
    let meta = Meta {
        version,
        created_at,
        updated_at,
    };
    object.set_meta(meta);
    object
}
