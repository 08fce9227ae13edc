//! Finds the values of generated secrets, which last as long as the data that was set up with them.

use std::sync::Arc;

use model::object::{Key, Object, ObjectKind, Secret, VolumeOwner};
use model::spec::GENERATED_LABEL;

use crate::state::State;

/// Label of a generated secret whose stack has had data in a host path or an external volume. The managers never learn of its end.
pub(crate) const OUTSIDE_DATA_LABEL: &str = "rswarm.project.outside-data";

/// Whether the managers or a node know a volume of the stack.
pub(crate) fn has_volumes(state: &State, stack: &str) -> bool {
    has_volumes_except(state, stack, &[])
}

fn has_volumes_except(state: &State, stack: &str, leaving: &[String]) -> bool {
    let prefix = format!("{stack}_");
    let is_own = |name: &str, owner: Option<&VolumeOwner>| match owner {
        _ if leaving.iter().any(|other| other == name) => false,
        Some(owner) => owner.borrowed().stack() == Some(stack),
        None => name.starts_with(&prefix),
    };
    let mut reported = state.nodes().flat_map(|node| node.description.volumes.iter());
    state
        .volumes()
        .any(|v| !v.is_removed() && is_own(&v.name, v.owner.as_ref()))
        || reported.any(|(name, v)| is_own(name, v.owner.as_ref()))
}

/// The current version of a secret of a stack, or else the stored one that was current last.
fn last_stored(state: &State, stack: &str, name: &str) -> Option<Arc<Secret>> {
    let versions = state
        .secrets()
        .filter(|s| s.spec.name == name && Object::Secret(Arc::clone(s)).stack() == Some(stack));
    versions.max_by_key(|s| (!s.is_earlier, s.meta.version)).cloned()
}

/// The version that a secret of a stack has, or had last.
pub(crate) fn last_version(state: &State, stack: &str, name: &str) -> Option<Arc<Secret>> {
    let stored = last_stored(state, stack, name);
    let history = state.stack(stack).into_iter().flat_map(|record| &record.history);
    let mut replaced = history
        .flat_map(|revision| &revision.before)
        .cloned()
        .filter_map(Secret::of);
    let current = stored.clone().filter(|s| !s.is_earlier);
    current
        .or_else(|| replaced.rfind(|s| !s.is_earlier && s.spec.name == name))
        .or(stored)
}

/// Whether this is the last version of a generated secret whose stack has volumes, or data outside them. Only a purge deletes it.
/// The volumes that are `leaving` do not count.
pub(crate) fn stays_with_volumes(state: &State, key: Key, leaving: &[String]) -> bool {
    let Some(object) = state.object(key) else {
        return false;
    };
    let (Object::Secret(secret), Some(stack)) = (&object, object.stack()) else {
        return false;
    };
    secret.spec.labels.contains_key(GENERATED_LABEL)
        && last_stored(state, stack, object.name()).is_some_and(|last| last.id == secret.id)
        && (secret.spec.labels.contains_key(OUTSIDE_DATA_LABEL) || has_volumes_except(state, stack, leaving))
}
