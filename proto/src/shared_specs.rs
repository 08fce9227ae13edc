//! Writes and reads tasks so that equal specs are stored once: a task names another task with the same spec.

use std::collections::BTreeMap;
use std::sync::{Arc, LazyLock};

use model::object::{Object, Task};
use model::{ServiceId, TaskId};

use crate::convert::WireError;
use crate::types as w;

/// A task whose spec is empty, and so is converted quickly.
static BARE: LazyLock<Task> = LazyLock::new(Task::default);

/// The tasks that contain their spec in one message, log entry or snapshot. The reader must get the tasks in the order of the writer.
#[derive(Debug, Default)]
pub struct SharedSpecs {
    /// One task for each spec. Tasks of one revision differ only if labels or settings of volumes changed without a new revision.
    holders: BTreeMap<(ServiceId, u64), Vec<Arc<Task>>>,
    /// For each task that was read with its spec: the holder of that spec.
    read: BTreeMap<TaskId, Arc<Task>>,
}

/// Converts a task that names `holder` in place of its spec and its service labels.
pub fn naming(task: &Task, holder: TaskId) -> w::Task {
    let mut bare = task.clone();
    bare.share_spec_of(&BARE);
    w::Task {
        spec: None,
        spec_of: holder.to_string(),
        ..(&bare).into()
    }
}

/// Makes an object of a converted task.
pub fn as_object(task: w::Task) -> w::Object {
    w::Object {
        object: Some(w::object::Object::Task(task)),
    }
}

impl SharedSpecs {
    /// Returns the holder of a task's spec, and whether it is the first one. Without an earlier holder, `first` returns it.
    fn holder(&mut self, task: &Task, first: impl FnOnce() -> Arc<Task>) -> (Arc<Task>, bool) {
        let holders = self.holders.entry((task.service, task.spec_version)).or_default();
        if let Some(holder) = holders.iter().find(|holder| holder.has_spec_of(task)) {
            return (holder.clone(), false);
        }
        let holder = first();
        holders.push(holder.clone());
        (holder, true)
    }

    /// Converts a task. It contains its spec only if no earlier task has the same, and `known` returns none. `known` looks for
    /// another task with this spec that the reader has already; it is called once for each spec.
    pub fn write_task(&mut self, task: &Arc<Task>, known: impl FnOnce() -> Option<Arc<Task>>) -> w::Task {
        match self.holder(task, || known().unwrap_or_else(|| task.clone())) {
            (holder, true) if holder.id == task.id => (&**task).into(),
            (holder, _) => naming(task, holder.id),
        }
    }

    /// Converts an object for a reader that knows no other tasks.
    pub fn write(&mut self, object: &Object) -> w::Object {
        match object {
            Object::Task(task) => as_object(self.write_task(task, || None)),
            other => other.into(),
        }
    }

    /// Reads a task with or without its spec. Equal specs share their memory. `known` looks for a named task that was not read here.
    ///
    /// # Errors
    /// [`WireError`] if the task is malformed, or names an unknown task.
    pub fn read_task(
        &mut self,
        mut wire: w::Task,
        known: impl FnOnce(TaskId) -> Option<Arc<Task>>,
    ) -> Result<Arc<Task>, WireError> {
        let named = std::mem::take(&mut wire.spec_of);
        if !named.is_empty() {
            wire.spec = Some((&*BARE.spec).into());
        }
        let mut task = Task::try_from(wire)?;
        let holder = if named.is_empty() {
            let (holder, _) = self.holder(&task, || Arc::new(task.clone()));
            self.read.insert(task.id, holder.clone());
            Some(holder)
        } else {
            (named.parse().ok()).and_then(|id: TaskId| self.read.get(&id).cloned().or_else(|| known(id)))
        };
        let holder = holder.ok_or_else(|| WireError {
            field: "spec_of",
            problem: format!("names the unknown task {named}"),
        })?;
        task.share_spec_of(&holder);
        Ok(Arc::new(task))
    }

    /// Reads an object that [`Self::write`] or a plain conversion has made.
    ///
    /// # Errors
    /// As for [`Self::read_task`].
    pub fn read(&mut self, wire: w::Object) -> Result<Object, WireError> {
        match wire.object {
            Some(w::object::Object::Task(task)) => self.read_task(task, |_| None).map(Object::Task),
            object => w::Object { object }.try_into(),
        }
    }

    /// Reads all objects of a message.
    ///
    /// # Errors
    /// As for [`Self::read_task`].
    pub fn read_all(objects: Vec<w::Object>) -> Result<Vec<Object>, WireError> {
        let mut specs = Self::default();
        objects.into_iter().map(|object| specs.read(object)).collect()
    }
}
