//! Gives a volume another owner.

use std::sync::Arc;

use model::object::{Key, Object, Volume, VolumeOwner};
use model::spec::check_name;

use crate::decision::{Admitted, Refusal, RefusalKind};
use crate::state::volumes;
use crate::state::{Scratch, State, stack_of_service};

/// Gives a volume the owner with this text. The tasks that use the volume keep it.
///
/// # Errors
/// [`Refusal`] if the text is no owner, or if the managers have no record of the volume.
pub fn reassign_volume(state: &State, name: &str, owner: &str) -> Result<Admitted, Refusal> {
    check_name("volume", name)?;
    let owner =
        (owner.parse::<VolumeOwner>()).map_err(|why| Refusal::invalid(format!("volume {name}: {why}")))?;
    let stack = owner.borrowed().stack();
    stack.map_or(Ok(()), |stack| check_name("stack", stack))?;
    let known = state.volume(name).ok_or_else(|| {
        let why = format!("the managers have no record of volume {name}: it gets one with the first task of a service, or by `rswarm volume adopt {name} NODE`");
        Refusal::new(RefusalKind::NotFound, why)
    })?;
    let is_outside = |id| {
        state
            .service(id)
            .is_some_and(|service| stack_of_service(service) != stack)
    };
    let outsider = volumes::tasks_with(state, name).find(|task| is_outside(task.service));
    let warnings = Vec::from_iter(outsider.map(|task| {
        format!(
            "service {} still uses volume {name}, which belongs to {owner} now",
            task.service_name
        )
    }));
    let mut scratch = Scratch::new(state);
    scratch.put(Object::Volume(Arc::new(Volume {
        owner: Some(owner),
        is_reassigned: true,
        made_by: 0,
        ..(**known).clone()
    })));
    Ok(Admitted {
        warnings,
        ..Admitted::new(scratch, vec![Key::Volume(known.id)])
    })
}
