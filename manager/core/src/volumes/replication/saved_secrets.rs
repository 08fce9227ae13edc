//! Chooses the generated secrets that go into the backups of a volume.

use std::sync::Arc;

use model::object::{Object, Secret, Volume};
use model::policy::{Allowance, NO_STACK, PolicySetting, covers_name};

use crate::network::routes::secret_named;
use crate::stacks::generated;
use crate::state::State;
use crate::state::volumes::owner;

/// The secrets for a backup, and a warning if it lacks some.
pub(super) fn choose(state: &State, volume: &Volume) -> (Vec<Arc<Secret>>, Option<String>) {
    let name = &volume.name;
    let key = volume
        .backup()
        .and_then(|backup| secret_named(state, &backup.secret));
    let Some((key, stack)) = key.and_then(|key| Some((key, owner::of(state, name).stack()?))) else {
        return (Vec::new(), None);
    };
    let mut all = generated::of_stack(state, stack);
    // A stack that may mount a foreign volume can give it backups with a password of its own.
    if !all.is_empty() && has_other_reader(state, key, stack) {
        let warning = format!(
            "the backups of volume {name} lack the generated secrets of its stack, because another stack can read their password: give them a secret that no other stack owns or may mount"
        );
        return (Vec::new(), Some(warning));
    }
    let count = generated::fitting(all.iter().map(|secret| &*secret.spec));
    let warning = (count < all.len()).then(|| {
        format!(
            "the backups of volume {name} lack the largest generated secrets of its stack, because only 1,000 with 500 KiB in all fit: set large values yourself"
        )
    });
    all.truncate(count);
    (all, warning)
}

fn has_other_reader(state: &State, key: &Arc<Secret>, stack: &str) -> bool {
    let gives_key = |given: &Allowance| {
        given.setting == PolicySetting::Secret.flag() && covers_name(&given.value, &key.spec.name)
    };
    let mut others = state
        .policies()
        .filter(|policy| policy.stack != stack && policy.stack != NO_STACK);
    Object::Secret(Arc::clone(key))
        .stack()
        .is_some_and(|own| own != stack)
        || others.any(|policy| policy.allowed.iter().any(gives_key))
}
