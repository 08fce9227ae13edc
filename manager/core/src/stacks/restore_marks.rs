//! The labels that tie a version of a generated secret to the restore of some volumes. Each has a number, and then their names.

use std::sync::Arc;

use model::Timestamp;
use model::object::Secret;
use model::spec::SecretSpec;

use crate::state::State;

/// The stack gets this version if the work with this number succeeds.
pub(crate) const AWAITED: &str = "rswarm.project.awaited";
/// That work has succeeded. The next deploy removes the label.
pub(crate) const RESTORED: &str = "rswarm.project.restored";
/// The volumes had this version until this time, so their older snapshots need it.
pub(crate) const REPLACED: &str = "rswarm.project.replaced";

/// Makes `label` the only one of these labels.
pub(crate) fn set(spec: &mut SecretSpec, label: &str, number: u64, volumes: &[String]) {
    for old in [AWAITED, RESTORED, REPLACED] {
        spec.labels.remove(old);
    }
    spec.labels
        .insert(label.into(), format!("{number} {}", volumes.join(" ")));
}

pub(crate) fn get(secret: &Secret, label: &str) -> Option<(u64, Vec<String>)> {
    let mut words = secret.spec.labels.get(label)?.split(' ');
    Some((words.next()?.parse().ok()?, words.map(str::to_owned).collect()))
}

/// Whether a version belongs to other contents than the present ones.
pub(crate) fn is_set_aside(secret: &Secret) -> bool {
    secret.is_earlier
        && [AWAITED, REPLACED]
            .iter()
            .any(|label| secret.spec.labels.contains_key(*label))
}

fn is_awaited(state: &State, secret: &Secret) -> bool {
    get(secret, AWAITED).is_some_and(|(number, volumes)| {
        let mut handovers = volumes
            .iter()
            .filter_map(|name| state.volume(name)?.upkeep.handover.as_ref());
        handovers.any(|handover| handover.number == number)
    })
}

/// Whether a restore in progress or a snapshot may need a version. The volumes that are `leaving` do not count.
pub(crate) fn is_needed(state: &State, secret: &Secret, leaving: &[String]) -> bool {
    let stays = |name: &String| state.volume(name).is_some() && !leaving.contains(name);
    is_awaited(state, secret) || get(secret, REPLACED).is_some_and(|(_, volumes)| volumes.iter().any(stays))
}

fn set_aside<'a>(state: &'a State, stack: &'a str) -> impl Iterator<Item = &'a Arc<Secret>> {
    state
        .secrets()
        .filter(move |s| is_set_aside(s) && s.owner.as_deref() == Some(stack))
}

/// The versions that restores in progress bring to a stack.
pub(crate) fn awaited(state: &State, stack: &str) -> Vec<Arc<Secret>> {
    set_aside(state, stack)
        .filter(|s| is_awaited(state, s))
        .cloned()
        .collect()
}

/// The secrets that a volume had at the time `at`, and that a restore has replaced since.
pub(crate) fn replaced_since(state: &State, stack: &str, volume: &str, at: Timestamp) -> Vec<SecretSpec> {
    let mut found = Vec::from_iter(set_aside(state, stack).filter_map(|secret| {
        let (until, volumes) = get(secret, REPLACED)?;
        (at.0 <= until && volumes.iter().any(|own| own == volume)).then_some((until, &*secret.spec))
    }));
    found.sort_by(|a, b| (&a.1.name, a.0).cmp(&(&b.1.name, b.0)));
    found.dedup_by(|a, b| a.1.name == b.1.name);
    found.into_iter().map(|(_, spec)| spec.clone()).collect()
}
