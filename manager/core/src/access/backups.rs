//! Decides which places and secrets a user may name for the backups of a volume.

use model::access::Rights;
use model::object::{Object, Volume};
use model::spec::BackupSpec;

use super::neighbours::Neighbourhood;
use super::policy::is_confined;
use super::verdict::PolicyVerdict;
use super::violations;
use super::visible::stack_by_name;
use crate::admit::Refusal;
use crate::state::State;
use crate::txn::Change;

/// Checks that a user may let nodes use a place and a secret for the volume `name`. Those that the volume has already pass, even if an
/// administrator has set them.
///
/// # Errors
/// [`Refusal`] with the exception that the policy of the volume's stack lacks.
pub fn check_backup(state: &State, rights: &Rights, name: &str, backup: &BackupSpec) -> Result<(), Refusal> {
    let stack = stack_by_name(state, name);
    let known = state
        .volume(name)
        .and_then(|volume| volume.upkeep.protection.backup.as_ref());
    if !is_confined(state, rights, stack)
        || known.is_some_and(|known| (&known.to, &known.secret) == (&backup.to, &backup.secret))
    {
        return Ok(());
    }
    let mut verdict = PolicyVerdict::default();
    verdict.add(
        &format!("volume {name}"),
        violations::of_backup(&Neighbourhood::new(state, state, stack), backup),
    );
    verdict.close(stack, "use S3 with TLS and a secret of the stack")
}

/// Checks the backups that a change gives to a volume, and those that its new restore reads.
pub(super) fn check_change(before: &State, rights: &Rights, change: &Change) -> Result<(), Refusal> {
    let Some(Object::Volume(volume)) = &change.after else {
        return Ok(());
    };
    let source = |volume: &Volume| volume.upkeep.handover.as_ref()?.restore.clone();
    let old = before.volume(&volume.name).and_then(|old| source(old));
    let read = source(volume)
        .filter(|new| old.as_ref() != Some(new))
        .and_then(|new| Some((new.volume, new.backup?)));
    let written = volume
        .upkeep
        .protection
        .backup
        .clone()
        .map(|backup| (volume.name.clone(), backup));
    (written.into_iter().chain(read))
        .try_for_each(|(name, backup)| check_backup(before, rights, &name, &backup))
}
