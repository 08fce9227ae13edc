//! A copy of the state for one decision, and the transaction that results from the decision.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;
use std::ops::Deref;
use std::sync::Arc;

use model::object::{Key, Object, Service, Task};
use model::spec::{Labels, ServiceSpec, TaskSpec};
use model::{ServiceId, TaskId};

use super::State;
use super::apply::naming_oldest_revision;
use super::budget::Budget;
use super::occasion::Occasion;
use super::stack_history;
use super::{guard_waits, image_choices, login_moves, moved_routes, stack_of_service};
use crate::txn::{Action, Change, Txn};

/// A copy of the state for one decision, which records the changed objects.
///
/// Later parts of a decision see the results of earlier ones. An object that is the same at the end as at the beginning
/// needs no action in the transaction.
pub struct Scratch {
    now: State,
    origin: State,
    touched: BTreeMap<Key, Touched>,
    /// Objects that the decision only read, but that must not change before the transaction is applied. A key may occur
    /// more than once.
    unchanged: Vec<Key>,
    /// What the histories of the changed stacks say about the decision.
    pub(crate) occasion: Occasion,
    /// The addresses that services of the decision request. The cluster chooses none of them for another service.
    pub(crate) fixed_addresses: Vec<IpAddr>,
    /// The room in the log entry of a plan; absent: the decision is written as a whole, or not at all.
    pub(crate) budget: Option<Budget>,
    /// The last specs of which tasks were made, each with the parts that these tasks share.
    copies: Vec<(Arc<ServiceSpec>, Arc<TaskSpec>, Arc<Labels>)>,
}

/// A changed object, before and after the decision.
struct Touched {
    was: Option<Object>,
    is: Option<Object>,
    /// The bytes that the budget has counted for the object.
    counted: usize,
}

impl Deref for Scratch {
    type Target = State;
    fn deref(&self) -> &State {
        &self.now
    }
}

impl Scratch {
    /// Begins a decision on a copy of this state.
    pub fn new(state: &State) -> Self {
        Self {
            now: state.scratch_copy(),
            origin: state.clone(),
            touched: BTreeMap::new(),
            unchanged: Vec::new(),
            occasion: Occasion::default(),
            fixed_addresses: Vec::new(),
            budget: None,
            copies: Vec::new(),
        }
    }

    /// Whether the log entry has room for one more step of a service. If not, the caller must leave the step to the next plan. A
    /// step changes one slot, so that the state is sound after each step.
    pub(crate) fn has_room(&mut self, id: ServiceId) -> bool {
        self.budget.as_mut().is_none_or(|budget| budget.has_room(id))
    }

    /// Whether a step was left to the next plan.
    pub(crate) fn is_cut(&self) -> bool {
        (self.budget.as_ref()).is_some_and(|budget| !budget.unfinished.is_empty())
    }

    /// The task spec and the labels of a service's spec, copied once for all new tasks.
    pub(crate) fn parts_of(&mut self, spec: &Arc<ServiceSpec>) -> (Arc<TaskSpec>, Arc<Labels>) {
        if let Some((_, task, labels)) = self.copies.iter().find(|(of, ..)| Arc::ptr_eq(of, spec)) {
            return (task.clone(), labels.clone());
        }
        let (task, labels) = (Arc::new(spec.task.clone()), Arc::new(spec.labels.clone()));
        // One service is planned at a time, and it needs its present and its previous spec.
        self.copies.truncate(1);
        self.copies
            .insert(0, (spec.clone(), task.clone(), labels.clone()));
        (task, labels)
    }

    /// Makes the transaction invalid if this object, which the decision only read, changes before the transaction is
    /// applied.
    pub(crate) fn require_unchanged(&mut self, key: Key) {
        self.unchanged.push(key);
    }

    /// The number of objects that the decision has changed so far.
    pub(crate) fn touched(&self) -> usize {
        self.touched.len()
    }

    /// Adds an object, or replaces the one with its key.
    pub fn put(&mut self, object: Object) {
        self.touch(object.key(), None, Some(object.clone()));
        self.now.put(object);
    }

    pub(crate) fn delete(&mut self, key: Key) {
        self.touch(key, None, None);
        self.now.delete(key);
    }

    /// Records that an object becomes `is`. `present` is the object until now, if the caller has it at hand.
    fn touch(&mut self, key: Key, present: Option<Object>, is: Option<Object>) {
        let touched = self.touched.entry(key).or_insert_with(|| Touched {
            was: present.or_else(|| self.now.object(key)),
            is: None,
            counted: 0,
        });
        if let Some(budget) = &mut self.budget
            && !is_same(touched.was.as_ref(), is.as_ref())
        {
            budget.count(&self.now, is.as_ref(), &mut touched.counted);
        }
        touched.is = is;
    }

    /// Changes the task with this id. Nothing happens if the task was removed.
    pub(crate) fn edit_task(&mut self, id: TaskId, edit: impl FnOnce(&mut Task)) {
        if let Some(old) = self.now.task(id).cloned() {
            self.change_task(&old, edit);
        }
    }

    /// Changes a task. `old` must be the present version of the task. Returns the new version.
    pub(crate) fn change_task(&mut self, old: &Arc<Task>, edit: impl FnOnce(&mut Task)) -> Arc<Task> {
        #[cfg(any(test, feature = "checks"))]
        assert!(self.now.task(old.id).is_some_and(|now| Arc::ptr_eq(now, old)));
        let mut task = old.clone();
        edit(Arc::make_mut(&mut task));
        let (was, is) = (Object::Task(old.clone()), Object::Task(task.clone()));
        self.touch(Key::Task(old.id), Some(was), Some(is));
        self.now.put_task(Some(old), task.clone());
        task
    }

    /// Changes the service with this id. Nothing happens if the service was removed.
    pub fn edit_service(&mut self, id: ServiceId, edit: impl FnOnce(&mut Service)) {
        if let Some(service) = self.now.service(id) {
            let mut service = (**service).clone();
            edit(&mut service);
            self.put(Object::Service(Arc::new(service)));
        }
    }

    /// The services that the decision has written or removed.
    pub(crate) fn touched_services(&self) -> impl Iterator<Item = ServiceId> {
        self.touched.keys().filter_map(|key| {
            if let Key::Service(id) = key {
                Some(*id)
            } else {
                None
            }
        })
    }

    /// The tasks that the decision has written.
    pub(crate) fn touched_tasks(&self) -> impl Iterator<Item = &Arc<Task>> {
        self.touched.values().filter_map(|touched| {
            if let Some(Object::Task(task)) = &touched.is {
                Some(task)
            } else {
                None
            }
        })
    }

    /// Begins a handover for each route that the decision has given to another service. A later call replaces the result.
    pub(crate) fn record_moved_routes(&mut self) {
        let changed = Vec::from_iter(self.touched_services());
        for (id, handovers) in moved_routes::handovers(&self.origin, &self.now, &changed) {
            self.edit_service(id, |s| s.route_handovers = handovers);
        }
        for id in &changed {
            if let Some(service) = self.now.service(*id) {
                let moves = login_moves::renewed(&self.origin, &self.now, service);
                if moves != service.login_moves {
                    self.edit_service(*id, |s| s.login_moves = moves);
                }
            }
        }
    }

    /// Lets each service to which the decision has given a new login or `allow` wait for the proxies.
    fn record_new_guards(&mut self) {
        let mut ids = BTreeSet::from_iter(self.touched_services());
        // A decision may write only the services of the secret's own stack.
        let replaced = self.touched.values().filter_map(|touched| touched.was.as_ref());
        let stacks = BTreeSet::from_iter(
            replaced
                .filter(|own| matches!(own, Object::Secret(_)))
                .map(Object::stack),
        );
        if !stacks.is_empty() {
            let users = self
                .now
                .services()
                .filter(|service| stacks.contains(&stack_of_service(service)));
            ids.extend(users.map(|service| service.id));
        }
        for id in ids {
            if let Some(service) = self.now.service(id)
                && let Some(wait) = guard_waits::begun(&self.origin, &self.now, service)
            {
                self.edit_service(id, |s| s.guard_wait = Some(wait));
            }
        }
    }

    /// Records when the images of the written services were chosen, and of those that a deploy has sent unchanged.
    fn record_image_choices(&mut self) {
        let sent = self.occasion.sent.iter().filter_map(|key| {
            if let Key::Service(id) = key {
                Some(*id)
            } else {
                None
            }
        });
        for id in BTreeSet::from_iter(self.touched_services().chain(sent)) {
            if let Some(service) = self.now.service(id) {
                let choices = image_choices::renewed(&self.origin, service, &self.occasion.image_choices);
                if choices != service.image_choices {
                    self.edit_service(id, |s| s.image_choices = choices);
                }
            }
        }
    }

    /// Adds a revision to each stack that the decision has changed, unless it has deleted the record of the stack.
    fn record_stacks(&mut self) {
        let mut stacks: BTreeMap<String, Vec<Change>> = BTreeMap::new();
        stacks.extend((self.occasion.reading.iter()).map(|(name, _)| (name.clone(), Vec::new())));
        for (key, Touched { was, is, .. }) in &self.touched {
            if let Some(name) = is.as_ref().or(was.as_ref()).and_then(Object::stack)
                && was != is
                && !was.iter().chain(is).all(Object::is_one_off)
            {
                stacks.entry(name.to_owned()).or_default().push(Change {
                    key: *key,
                    before: was.clone(),
                    after: is.clone(),
                });
            }
        }
        for (name, changes) in stacks {
            let record = self.touched.get(&Key::Stack(stack_history::id_of(&name)));
            if record.is_none_or(|record| record.is.is_some())
                && let Some(stack) =
                    stack_history::next((&self.origin, &self.now), &name, &changes, &self.occasion)
            {
                self.put(Object::Stack(Arc::new(stack)));
            }
        }
    }

    /// Creates the transaction that leads from the original state to the changed one. Deletions come last, so that a
    /// reader of the actions never sees a reference to a deleted object. Records of stacks come first, because they
    /// keep the objects that the other actions replace.
    pub fn into_txn(mut self) -> Txn {
        self.record_moved_routes();
        self.record_new_guards();
        self.record_image_choices();
        self.record_stacks();
        let mut txn = Txn {
            expect: Vec::with_capacity(self.touched.len() + self.unchanged.len()),
            actions: Vec::with_capacity(self.touched.len()),
        };
        let mut deletes = Vec::new();
        for (key, Touched { was, is, .. }) in self.touched {
            if is_same(was.as_ref(), is.as_ref()) {
                continue;
            }
            txn.expect
                .push((key, was.as_ref().map_or(0, |o| o.meta().version)));
            match is {
                Some(Object::Stack(stack)) => {
                    let logged = stack_history::for_log(&stack, &self.origin);
                    txn.actions
                        .insert(0, Action::Put(Object::Stack(Arc::new(logged))));
                }
                Some(object) => {
                    let object = naming_oldest_revision(object, was.as_ref());
                    txn.actions.push(Action::Put(without_history(object)));
                }
                None => deletes.push(Action::Delete(key)),
            }
        }
        txn.actions.extend(deletes);
        if !txn.is_empty() {
            let mut read = self.unchanged;
            read.sort_unstable();
            read.dedup();
            read.retain(|key| txn.expect.binary_search_by_key(key, |(known, _)| *known).is_err());
            txn.expect
                .extend(read.into_iter().map(|k| (k, self.origin.version(k))));
        }
        txn
    }
}

/// Whether two versions of an object are equal. For tasks, the fields that differ most often are compared first,
/// because names are stored elsewhere in memory.
fn is_same(was: Option<&Object>, is: Option<&Object>) -> bool {
    if let (Some(Object::Task(was)), Some(Object::Task(is))) = (was, is)
        && (was.node, was.desired, was.status.state) != (is.node, is.desired, is.status.state)
    {
        return false;
    }
    // The equality of specs ignores this field.
    if let (Some(Object::Service(was)), Some(Object::Service(is))) = (was, is)
        && was.spec.unsent.0 != is.spec.unsent.0
    {
        return false;
    }
    was == is
}

/// Removes the history of earlier specs from a service. Managers add it again when they apply the transaction.
fn without_history(object: Object) -> Object {
    if let Object::Service(service) = &object
        && !service.history.is_empty()
    {
        let mut service = (**service).clone();
        service.history.clear();
        return Object::Service(Arc::new(service));
    }
    object
}
