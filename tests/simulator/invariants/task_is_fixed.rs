//! A task never changes its node, service, slot, labels or the settings of its containers (I14, I15). A user can edit only `restart` and
//! `depends_on` of a running Compose service, or the placement of a Swarm service. Its tasks then get what the user has written.

use model::object::Task;
use model::spec::{Life, TaskSpec};

use super::Seen;

pub(super) fn check(seen: &Seen<'_>) -> Result<(), String> {
    for (before, after) in seen.tasks() {
        let moved = before.node.is_some() && before.node != after.node;
        let changed = (before.spec != after.spec && !is_edit_of_user(seen, before, after))
            || before.service_labels != after.service_labels
            || before.spec_version != after.spec_version
            || (before.service, before.slot) != (after.service, after.slot);
        if moved || changed {
            return Err(format!(
                "task {} changed its node, spec, service or slot",
                after.name()
            ));
        }
    }
    Ok(())
}

fn is_edit_of_user(seen: &Seen<'_>, before: &Task, after: &Task) -> bool {
    let explains = |written: &TaskSpec| {
        let mut edited = (*before.spec).clone();
        if edited.life() == Life::Swarm {
            edited
                .placement
                .constraints
                .clone_from(&written.placement.constraints);
            edited.placement.spread.clone_from(&written.placement.spread);
            edited.placement.max_replicas_per_node = written.placement.max_replicas_per_node;
            return edited == *after.spec;
        }
        (edited.restart, edited.depends_on) = (written.restart.clone(), written.depends_on.clone());
        for (own, written) in edited.companions.iter_mut().zip(&written.companions) {
            own.own_restart = written.own_restart;
        }
        edited == *after.spec
    };
    // The user may have changed or removed the service again, while the plan was on its way.
    seen.after.service(after.service).map_or_else(
        || explains(&after.spec),
        |service| {
            let earlier = service.history.iter().map(|revision| &revision.spec);
            earlier.chain([&service.spec]).any(|spec| explains(&spec.task))
        },
    )
}
