//! Warns of each task that starts during this command without the files that it should have taken over.

use std::collections::BTreeSet;
use std::sync::{Mutex, PoisonError};

use model::object::Object;
use model::{TaskId, Timestamp};

/// One record for the process, because a command may wait several times.
static SEEN: Mutex<SeenTasks> = Mutex::new(SeenTasks::since(Timestamp(0)));

struct SeenTasks {
    command_began: Timestamp,
    tasks: BTreeSet<TaskId>,
}

impl SeenTasks {
    const fn since(command_began: Timestamp) -> Self {
        Self {
            command_began,
            tasks: BTreeSet::new(),
        }
    }

    /// A task may start before the watch begins, so the time decides in a snapshot.
    fn is_news(&mut self, task: TaskId, at: Timestamp, is_snapshot: bool) -> bool {
        self.tasks.insert(task) && (!is_snapshot || at >= self.command_began)
    }
}

/// Records that the command begins now.
pub(crate) fn note_start() {
    let now = Timestamp(client::time::now_ns() / 1_000_000);
    *SEEN.lock().unwrap_or_else(PoisonError::into_inner) = SeenTasks::since(now);
}

pub(super) fn warn(changed: &[Object], is_snapshot: bool) {
    let mut seen = SEEN.lock().unwrap_or_else(PoisonError::into_inner);
    for object in changed {
        if let Object::Task(task) = object
            && task.files_from.is_some()
            && task.has_started()
            && !task.has_earlier_files()
            && seen.is_news(task.id, task.running_at.unwrap_or(task.status.at), is_snapshot)
        {
            crate::render::warn(&format!(
                "{} has started without the files that its last container wrote outside volumes, because its node does not have them: `rswarm service ps {}` shows where that container ran",
                task.name(),
                task.service_name
            ));
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_start_during_the_command_is_told_and_only_once() {
        for (at, is_snapshot, wanted) in [(999, true, false), (1000, true, true), (999, false, true)] {
            let mut seen = SeenTasks::since(Timestamp(1000));
            assert_eq!(seen.is_news(TaskId(1), Timestamp(at), is_snapshot), wanted);
            assert!(!seen.is_news(TaskId(1), Timestamp(2000), false));
        }
    }
}
