//! Decides the restart policy of a Compose service whose file names none, while older clients or nodes take part.

use model::Level;
use model::object::Key;
use model::spec::{Life, RestartCondition, RestartPolicy, StackSpec, TaskSpec};

use crate::admit::owner;
use crate::state::{Kind, State};

/// Completes the policies of a deploy, and returns warnings.
///
/// An older client sends a default that looks like a written policy. With the files of the last deploy, the stored policies stay: other
/// variables add no key to them. With other files, its policies hold, but replace no container.
pub(super) fn complete(state: &State, client: Option<Level>, stack: &mut StackSpec) -> Vec<String> {
    let namespace = stack.namespace.clone();
    let stored = |name: &str| stored_task(state, &namespace, name);
    let mut warnings = Vec::new();
    if client >= Some(Level::UNWRITTEN_RESTART) {
        return warnings;
    }
    stack.has_default_restarts = true;
    let source = state.stack(&namespace).and_then(|record| record.source());
    let has_same_files = source
        .zip(stack.source.as_ref())
        .is_some_and(|(old, new)| (&old.files, &old.compose_files) == (&new.files, &new.compose_files));
    for spec in stack
        .services
        .iter_mut()
        .filter(|s| s.task.life() == Life::Compose)
    {
        let Some(old) = stored(&spec.name) else {
            continue;
        };
        let is_unwritten = old.restart == RestartPolicy::UNWRITTEN;
        if has_same_files {
            if is_unwritten {
                spec.task.restart = RestartPolicy::UNWRITTEN;
            }
            for sent in &mut spec.task.companions {
                let never = Some(RestartCondition::None);
                if old
                    .companions
                    .iter()
                    .any(|own| own.name == sent.name && own.own_restart == never)
                {
                    sent.own_restart = never;
                }
            }
        } else if is_unwritten && spec.task.restart.condition != RestartCondition::None {
            warnings.push(format!(
                "service {} gets the restart condition {}: if its file names none, write `restart: \"no\"`, or deploy with rswarm 0.7 or newer",
                spec.name,
                spec.task.restart.condition.as_str()
            ));
        }
    }
    warnings
}

fn stored_task<'a>(state: &'a State, stack: &str, name: &str) -> Option<&'a TaskSpec> {
    let key = state
        .named(Kind::Service, name)
        .filter(|key| owner::belongs(state, *key, stack));
    let Key::Service(id) = key? else { return None };
    Some(&state.service(id)?.spec.task)
}
