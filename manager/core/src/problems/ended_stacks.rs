//! The problem of a stack that has expired or lost its branch, and whose removal does not finish.

use std::time::Duration;

use model::Timestamp;
use model::problem::ProblemKind as K;

use super::findings::{Findings, object};
use crate::state::{State, transient_id};

/// Time in which the tasks of a stack usually stop.
const USUAL: Duration = Duration::from_secs(120);

pub(super) fn find(state: &State, now: Timestamp, out: &mut Findings) {
    for own in state
        .transients()
        .filter(|own| own.ending.is_some() && !state.is_drill())
    {
        let name = &own.name;
        if state
            .access(transient_id(name))
            .is_some_and(|record| now < record.meta.updated_at + USUAL)
        {
            continue;
        }
        let volumes = state
            .volumes()
            .filter(|v| v.made_by == own.birth)
            .map(|v| v.name.clone());
        let left = state
            .stack_objects(name)
            .map(|o| o.name().to_owned())
            .chain(volumes);
        out.add(
            K::StackNotRemoved,
            object("stack", name, Some(name)),
            format!("Stack {name} has ended, but is not removed completely"),
            "rswarm stack ls".to_owned(),
        )
        .because(&format!(
            "a task, a move or something outside the stack still uses {}",
            Vec::from_iter(left.take(5)).join(", ")
        ));
    }
}
