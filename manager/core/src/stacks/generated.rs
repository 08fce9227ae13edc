//! Finds the values of generated secrets, which last as long as the data that was set up with them.

use std::sync::Arc;

use model::Timestamp;
use model::object::{Key, Object, ObjectKind, Secret, VolumeOwner};
use model::spec::{GENERATED_LABEL, SECRET_MAX, SecretSpec};

use super::restore_marks as marks;
use super::secret_users::SecretUsers;
use crate::state::volumes::owner;
use crate::state::{Scratch, State};

/// Maximum number of secrets in a backup. A restore writes them in one entry.
const SAVED_MAX: usize = 1_000;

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
pub(crate) fn last_stored(state: &State, stack: &str, name: &str) -> Option<Arc<Secret>> {
    let versions = state.secrets().filter(|s| {
        s.spec.name == name && !marks::is_set_aside(s) && Object::Secret(Arc::clone(s)).stack() == Some(stack)
    });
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
    let current = stored
        .clone()
        .filter(|s| !s.is_earlier || s.spec.labels.contains_key(marks::RESTORED));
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
    if marks::is_set_aside(secret) {
        return marks::is_needed(state, secret, leaving);
    }
    secret.spec.labels.contains_key(GENERATED_LABEL)
        && last_stored(state, stack, object.name()).is_some_and(|last| last.id == secret.id)
        && (secret.spec.labels.contains_key(OUTSIDE_DATA_LABEL) || has_volumes_except(state, stack, leaving))
}

/// The generated secrets of a stack in the versions that fit its data, the smallest first.
pub fn of_stack(state: &State, stack: &str) -> Vec<Arc<Secret>> {
    let is_generated = |s: &Secret| {
        s.owner.as_deref() == Some(stack)
            && s.spec.labels.contains_key(GENERATED_LABEL)
            && !s.spec.data.is_empty()
    };
    let versions = state.secrets().filter(|s| is_generated(s));
    let last = versions.filter_map(|s| match s.is_earlier {
        true => last_version(state, stack, &s.spec.name),
        false => Some(Arc::clone(s)),
    });
    let users = std::cell::LazyCell::new(|| SecretUsers::of(state, stack));
    let mut all = Vec::from_iter(last.filter(|s| is_generated(s)).map(|s| users.of_data(s)));
    all.sort_by_key(|s| (s.spec.data.len(), s.id));
    all.dedup_by_key(|s| s.id);
    all
}

/// How many of these secrets fit into a backup. Together they have at most the size of one secret, because one message has the duties
/// of a node for all its volumes.
pub(crate) fn fitting<'a>(all: impl Iterator<Item = &'a SecretSpec>) -> usize {
    let mut bytes = 0;
    all.take(SAVED_MAX)
        .take_while(|spec| {
            bytes += spec.data.len();
            bytes <= SECRET_MAX
        })
        .count()
}

/// Gives a stack the secrets that wait for the restore of a volume, in the entry that ends its handover. The former contents end at `until`.
pub(crate) fn complete_restore(scratch: &mut Scratch, volume: &str, until: Timestamp) {
    let Some(stack) = owner::of(scratch, volume).stack().map(str::to_owned) else {
        return;
    };
    for new in marks::awaited(scratch, &stack) {
        let mark = marks::get(&new, marks::AWAITED);
        let Some((number, volumes)) = mark.filter(|(_, all)| all.iter().any(|own| own == volume)) else {
            continue;
        };
        let mut new = Arc::unwrap_or_clone(new);
        if let Some(old) = last_stored(scratch, &stack, &new.spec.name) {
            let accepted = SecretUsers::of(scratch, &stack).of_data(Arc::clone(&old));
            let mut old = Arc::unwrap_or_clone(old);
            // A current version would make a removed stack exist again.
            new.is_earlier = std::mem::replace(&mut old.is_earlier, true);
            Arc::make_mut(&mut new.spec)
                .labels
                .extend(old.spec.labels.clone());
            // Snapshots of the former contents need the value that the services have rolled back to.
            if accepted.id != old.id && scratch.secret(accepted.id).is_some() {
                if !new.is_earlier {
                    scratch.put(old.into_object());
                }
                old = Arc::unwrap_or_clone(accepted);
            }
            marks::set(Arc::make_mut(&mut old.spec), marks::REPLACED, until.0, &volumes);
            scratch.put(old.into_object());
        }
        marks::set(Arc::make_mut(&mut new.spec), marks::RESTORED, number, &volumes);
        scratch.put(new.into_object());
    }
}
