//! Finds the values of generated secrets, which last as long as the data that was set up with them.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use model::Timestamp;
use model::object::{Key, ObjectKind, Secret, VolumeOwner};
use model::spec::RestoreStage::{self, Awaited, Replaced, Restored};
use model::spec::{RestoreMark, SecretSpec};

use crate::state::volumes::owner;
use crate::state::{Scratch, State};

/// Most earlier values of one generated secret that a stack keeps for its data and its backups.
pub const EARLIER_MAX: usize = 10;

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

/// The mark of a version, if it has this stage.
pub(crate) fn mark(secret: &Secret, stage: RestoreStage) -> Option<&RestoreMark> {
    let mark = secret.spec.generated.as_ref()?.restore.as_ref()?;
    (mark.stage == stage).then_some(mark)
}

/// A spec with another mark.
pub fn marked(spec: &SecretSpec, stage: RestoreStage, number: u64, of: &[String]) -> Arc<SecretSpec> {
    let mut spec = spec.clone();
    let mark = spec
        .generated
        .get_or_insert_default()
        .restore
        .get_or_insert_default();
    (mark.stage, mark.number, mark.volumes) = (stage, number, of.into());
    Arc::new(spec)
}

/// Whether a version belongs to other contents of the volumes than the present ones.
pub(crate) fn is_set_aside(secret: &Secret) -> bool {
    secret.is_earlier && (mark(secret, Awaited).is_some() || mark(secret, Replaced).is_some())
}

/// The stored versions of the secrets of a stack, in the order in which they were current.
pub(crate) fn stored(state: &State, stack: &str) -> Vec<Arc<Secret>> {
    let own = state.secrets().filter(|s| s.owner.as_deref() == Some(stack));
    let mut all = Vec::from_iter(own.cloned());
    all.sort_by_key(|s| (!s.is_earlier, s.meta.version));
    all
}

/// The current version of each secret of a stack, or else the stored one that was current last.
pub fn present(state: &State, stack: &str) -> BTreeMap<String, Arc<Secret>> {
    let all = stored(state, stack).into_iter().filter(|s| !is_set_aside(s));
    all.map(|s| (s.spec.name.clone(), s)).collect()
}

/// The secrets of a stack that have or had a generated value, each with its present value.
pub fn of_stack(state: &State, stack: &str) -> Vec<Arc<Secret>> {
    let (all, mut present) = (stored(state, stack), present(state, stack));
    let generated = all.iter().filter(|s| s.spec.generated.is_some());
    let found = generated.filter_map(|s| present.remove(&s.spec.name));
    found.filter(|s| !s.spec.data.is_empty()).collect()
}

/// The other values that those secrets have had, the latest first.
pub fn earlier_values(state: &State, stack: &str) -> Vec<Arc<Secret>> {
    let (all, mut found) = (stored(state, stack), Vec::new());
    for present in of_stack(state, stack) {
        let own = all.iter().rev().filter(|s| s.spec.name == present.spec.name);
        let others = own.filter(|s| s.id != present.id && mark(s, Awaited).is_none());
        found.extend(others.take(EARLIER_MAX).cloned());
    }
    found
}

/// The versions that restores in progress bring to a stack.
pub(crate) fn awaited(state: &State, stack: &str) -> Vec<Arc<Secret>> {
    let number = |name: &String| Some(state.volume(name)?.upkeep.handover.as_ref()?.number);
    let runs = |work: &RestoreMark| work.volumes.iter().any(|name| number(name) == Some(work.number));
    let all = stored(state, stack).into_iter();
    all.filter(|s| mark(s, Awaited).is_some_and(runs)).collect()
}

/// The versions that only a purge deletes, because the stack has data. The volumes that are `leaving` do not count.
pub(crate) fn kept_for_data(state: &State, stack: &str, leaving: &[String]) -> BTreeSet<Key> {
    let is_outside = |s: &Arc<Secret>| s.spec.generated.as_ref().is_some_and(|own| own.has_outside_data);
    let mut kept = stored(state, stack);
    if awaited(state, stack).is_empty() {
        kept = [of_stack(state, stack), earlier_values(state, stack)].concat();
        if !kept.is_empty() && !kept.iter().any(is_outside) && !has_volumes_except(state, stack, leaving) {
            kept.clear();
        }
    }
    kept.iter().map(|s| Key::Secret(s.id)).collect()
}

/// Gives a stack the secrets that wait for the restore of a volume, in the entry that ends its handover. The former contents end at `until`.
pub(crate) fn complete_restore(scratch: &mut Scratch, volume: &str, until: Timestamp) {
    let stack = String::from(owner::of(scratch, volume).stack().unwrap_or_default());
    let mut present = present(scratch, &stack);
    for awaited in awaited(scratch, &stack) {
        let Some(work) = mark(&awaited, Awaited).filter(|work| work.volumes.contains(&volume.into())) else {
            continue;
        };
        let mut new = Secret::clone(&awaited);
        if let Some(mut old) = present.remove(&new.spec.name).map(Arc::unwrap_or_clone) {
            // A current version would make a removed stack exist again.
            new.is_earlier = std::mem::replace(&mut old.is_earlier, true);
            Arc::make_mut(&mut new.spec).labels.clone_from(&old.spec.labels);
            old.spec = marked(&old.spec, Replaced, until.0, &work.volumes);
            scratch.put(old.into_object());
        }
        new.spec = marked(&new.spec, Restored, work.number, &work.volumes);
        scratch.put(new.into_object());
    }
}
