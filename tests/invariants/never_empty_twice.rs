//! After a task has run with a volume, the volume keeps its home, and no later task may create its folder again. Only
//! an operator begins another epoch (I51).

use model::object::{Key, Object, VolumeRole};
use model::task_state::TaskState;

use super::Seen;
use crate::sim::log::Source;

pub(super) fn check(seen: &Seen<'_>) -> Result<(), String> {
    for change in seen.changes.items.iter().filter(|_| seen.source != Source::Admit) {
        let (Key::Volume(_), Some(Object::Volume(before))) = (change.key, &change.before) else {
            continue;
        };
        let is_kept = matches!(&change.after, Some(Object::Volume(after))
            if (after.home, after.epoch) == (before.home, before.epoch)
                && (before.role != VolumeRole::Home || after.role == VolumeRole::Home));
        let has_run = |id| {
            let mut there = seen.before.tasks_of_node(id).filter(|t| t.running_at.is_some());
            there.any(|t| {
                t.volumes
                    .iter()
                    .any(|c| (&c.name, c.epoch) == (&before.name, before.epoch))
            })
        };
        if !is_kept && (before.may_have_data || before.home.is_some_and(has_run)) {
            return Err(format!(
                "volume {} lost its home, which may have data",
                before.name
            ));
        }
    }
    // The folders that running tasks write to: one for each volume and epoch.
    for (_, task) in seen.tasks().filter(|(_, t)| t.status.state == TaskState::Running) {
        for claim in &task.volumes {
            let volume = seen.after.volume(&claim.name).filter(|v| v.epoch == claim.epoch);
            if volume.is_none_or(|v| v.home != task.node) {
                return Err(format!(
                    "task {} runs with a folder that is not volume {}",
                    task.name(),
                    claim.name
                ));
            }
        }
    }
    Ok(())
}
