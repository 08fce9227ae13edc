//! Chooses the generated secrets that go into the backups of a volume.

use std::sync::Arc;

use model::object::{Object, Secret, Volume};
use model::policy::{Allowance, NO_STACK, PolicySetting, covers_name};
use model::spec::{SECRET_MAX, SecretSpec};

use crate::network::routes::secret_named;
use crate::stacks::generated;
use crate::state::State;
use crate::state::volumes::owner;

/// Maximum number of secrets in a backup. A restore writes them in one entry.
const SAVED_MAX: usize = 1_000;

/// How many of these secrets fit into a backup. Together they have at most the size of one secret, because one message has the duties
/// of a node for all its volumes.
pub(crate) fn fitting<'a>(all: impl Iterator<Item = &'a SecretSpec>) -> usize {
    let mut bytes = 0;
    let fits = |spec: &&SecretSpec| {
        bytes += spec.data.len();
        bytes <= SECRET_MAX
    };
    all.take(SAVED_MAX).take_while(fits).count()
}

/// The values in use and the earlier ones for a backup, and a warning if it lacks some in use.
pub fn choose(state: &State, volume: &Volume) -> ([Vec<Arc<Secret>>; 2], Option<String>) {
    let name = &volume.name;
    let key = volume
        .backup()
        .and_then(|backup| secret_named(state, &backup.secret));
    let Some((key, stack)) = key.and_then(|key| Some((key, owner::of(state, name).stack()?))) else {
        return Default::default();
    };
    let mut all = generated::of_stack(state, stack);
    // A stack that may mount a foreign volume can give it backups with a password of its own.
    if !all.is_empty() && has_other_reader(state, key, stack) {
        let warning = format!(
            "the backups of volume {name} lack the generated secrets of its stack, because another stack can read their password: give them a secret that no other stack owns or may mount"
        );
        return (Default::default(), Some(warning));
    }
    all.sort_by_key(|secret| secret.spec.data.len());
    let mut earlier = generated::earlier_values(state, stack);
    let count = fitting(all.iter().chain(&earlier).map(|secret| &*secret.spec));
    let warning = (count < all.len()).then(|| {
        format!(
            "the backups of volume {name} lack the largest generated secrets of its stack, because only 1,000 with 500 KiB in all fit: set large values yourself"
        )
    });
    earlier.truncate(count.saturating_sub(all.len()));
    all.truncate(count);
    ([all, earlier], warning)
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
