//! Tells which volumes a transient stack makes. The owner does not prove that, because a stack that names an existing volume can become it.

use model::object::Service;
use model::spec::{Mount, MountKind, STACK_LABEL};

use crate::state::{State, stack_of_service};

/// Whether a name begins with that of a stack and `_`.
pub(crate) fn has_prefix(name: &str, stack: &str) -> bool {
    name.strip_prefix(stack).is_some_and(|rest| rest.starts_with('_'))
}

/// The name of the volume, if the stack of `service` declares it. An external one has no label.
pub(crate) fn declared<'a>(service: &Service, mount: &'a Mount) -> Option<&'a str> {
    let MountKind::Volume { name, labels, .. } = &mount.kind else {
        return None;
    };
    let stack = stack_of_service(service)?;
    let is_own = labels.get(STACK_LABEL).is_some_and(|label| label == stack) && !name.is_empty();
    is_own.then_some(name.as_str())
}

/// The birth of the stack of a service; 0 if it lasts.
pub(crate) fn birth_of(state: &State, service: &Service) -> u64 {
    stack_of_service(service)
        .and_then(|stack| state.transient(stack))
        .map_or(0, |own| own.birth)
}

/// Whether the managers know a volume with this name, or a node reports one.
pub(crate) fn exists(state: &State, name: &str) -> bool {
    let mut folders = state.nodes_with_files(name).chain(state.nodes_that_mount(name));
    state.volume(name).is_some() || folders.next().is_some()
}

/// The stamp for the volume `name`, which `service` mounts as `written`; 0 if the volume exists, or is meant to last.
pub(crate) fn stamp(state: &State, service: &Service, written: &str, name: &str) -> u64 {
    let birth = birth_of(state, service);
    let declares = |mount: &Mount| declared(service, mount) == Some(written);
    let is_inside = stack_of_service(service).is_some_and(|stack| has_prefix(name, stack));
    if birth != 0 && is_inside && !exists(state, name) && service.spec.task.mounts().any(declares) {
        birth
    } else {
        0
    }
}
