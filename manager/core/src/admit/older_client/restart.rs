//! Keeps a Compose service without a restart policy. An older client sends a default of its own, which looks like a written policy.

use model::Level;
use model::object::{ObjectKind, Service};
use model::spec::{Life, RestartCondition, RestartPolicy, StackSpec};

use crate::admit::{Refusal, owner};
use crate::state::{Kind, State};

/// Keeps the stored policies if the files are those of the last deploy. Other variables add no key to them.
///
/// # Errors
/// [`Refusal`] if other files would replace a container for such a default. Until the level is raised, the older meaning holds instead.
pub(super) fn keep(state: &State, client: Option<Level>, stack: &mut StackSpec) -> Result<(), Refusal> {
    if client >= Some(Level::UNWRITTEN_RESTART) {
        return Ok(());
    }
    let stored = state.stack(&stack.namespace).and_then(|record| record.source());
    let has_same_files = stored
        .zip(stack.source.as_ref())
        .is_some_and(|(old, new)| (&old.files, &old.compose_files) == (&new.files, &new.compose_files));
    for spec in stack
        .services
        .iter_mut()
        .filter(|s| s.task.life() == Life::Compose)
    {
        let key = state
            .named(Kind::Service, &spec.name)
            .filter(|key| owner::belongs(state, *key, &stack.namespace));
        let Some(old) = key.and_then(|key| Service::of(state.object(key)?)) else {
            continue;
        };
        let is_unwritten = old.spec.task.restart == RestartPolicy::UNWRITTEN;
        if has_same_files {
            if is_unwritten {
                spec.task.restart = RestartPolicy::UNWRITTEN;
            }
            for sent in &mut spec.task.companions {
                let never = Some(RestartCondition::None);
                if old
                    .spec
                    .task
                    .companions
                    .iter()
                    .any(|own| own.name == sent.name && own.own_restart == never)
                {
                    sent.own_restart = never;
                }
            }
        } else if state.level() >= Level::UNWRITTEN_RESTART
            && is_unwritten
            && spec.task.restart.condition != RestartCondition::None
        {
            return Err(Refusal::invalid(format!(
                "E_LEVEL: service {} has no restart policy, and this command would replace its containers to give it one: repeat the change with rswarm 0.7 or newer",
                spec.name
            )));
        }
    }
    Ok(())
}
