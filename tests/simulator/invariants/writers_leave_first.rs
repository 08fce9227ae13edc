//! Outside of a rollout, a task with a writable mount may start only after the earlier tasks of its slot have ended
//! (I52).

use model::object::{Object, Task, TaskLoss};
use model::spec::UpdateOrder;
use model::task_state::DesiredState;

use super::Seen;

pub(super) fn check(seen: &Seen<'_>) -> Result<(), String> {
    for change in &seen.changes.items {
        let may_run =
            |o: &Option<Object>| matches!(o, Some(Object::Task(t)) if t.desired == DesiredState::Running);
        let Some(Object::Task(task)) = change
            .after
            .as_ref()
            .filter(|_| may_run(&change.after) && !may_run(&change.before))
        else {
            continue;
        };
        let Some(service) = seen.after.service(task.service) else {
            continue;
        };
        let orders = [service.spec.update.order, service.spec.rollback.order];
        let may_overlap = orders.contains(&UpdateOrder::StartFirst) || service.spec.mode.is_job();
        let writes = |t: &Task| t.spec.mounts().any(|m| m.is_shared_and_writable());
        let mut others = seen
            .after
            .tasks_of_slot(task.service, task.slot)
            .filter(|t| t.id != task.id);
        let runs = |t: &Task| {
            t.running_at.is_some() && !t.status.state.is_terminal() && t.loss == TaskLoss::None && writes(t)
        };
        if !may_overlap && writes(task) && others.any(|t| runs(t)) {
            return Err(format!(
                "task {} may start while its predecessor still writes",
                task.name()
            ));
        }
    }
    Ok(())
}
