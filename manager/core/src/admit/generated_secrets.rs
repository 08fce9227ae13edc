//! Keeps the values of generated secrets across deploys and rollbacks.

use std::collections::BTreeMap;
use std::sync::Arc;

use model::object::{Secret, Stack};
use model::spec::{
    CERTIFIED_LABEL, CHART_INPUTS_LABEL, FITS_LABEL, GENERATED_LABEL, Generated, Mount, MountKind,
    RANDOM_PARTS_LABEL, RandomParts, STACK_LABEL, SecretSpec, ServiceSpec, StackSpec,
};
use sha2::{Digest, Sha256};

use super::Refusal;
use crate::stacks;
use crate::stacks::generated::{self, OUTSIDE_DATA_LABEL};
use crate::stacks::secret_users::{SecretUsers, USER_HASH_LABEL};
use crate::state::State;

/// The lengths of a password that other secrets may contain. A shorter text occurs in them by chance.
const PASSWORD_BYTES: std::ops::RangeInclusive<usize> = 6..=256;

/// The version of each generated secret that a deploy starts from, by name.
type PresentSecrets = BTreeMap<String, Arc<Secret>>;

/// Whether a mount has data that `down -v` leaves.
fn outlives_stack(mount: &Mount) -> bool {
    let is_external = matches!(&mount.kind, MountKind::Volume { name, labels, .. } if !name.is_empty() && !labels.contains_key(STACK_LABEL));
    !mount.read_only && (is_external || mount.node_path().is_some())
}

/// The name of a generated secret with another value, which a service with data drops while it gets `secret`.
fn replaced_secret(
    state: &State,
    stack: &str,
    secret: &SecretSpec,
    old: &[Arc<ServiceSpec>],
    new: &[ServiceSpec],
) -> Option<String> {
    let uses = |spec: &ServiceSpec, name: &str| spec.task.secrets().any(|used| used.name == name);
    let has_data = |mount: &Mount| mount.disk_volume().is_some() || outlives_stack(mount);
    let mut dropped = Vec::new();
    for new in new
        .iter()
        .filter(|new| uses(new, &secret.name) && new.task.mounts().any(has_data))
    {
        let had = old
            .iter()
            .filter(|old| old.name == new.name)
            .flat_map(|old| old.task.secrets());
        dropped.extend(
            had.filter(|was| !uses(new, &was.name))
                .filter_map(|was| generated::last_version(state, stack, &was.name))
                .filter(|was| was.spec.labels.contains_key(GENERATED_LABEL)),
        );
    }
    let first = dropped.first()?;
    dropped
        .iter()
        .all(|was| was.spec.data != secret.data)
        .then(|| first.spec.name.clone())
}

/// The [`FITS_LABEL`] of a value that fits the inputs of a request.
fn fit_label(value: &[u8], new: &SecretSpec) -> Option<String> {
    let inputs = new.labels.get(CHART_INPUTS_LABEL)?;
    Some(format!(
        "{:x}",
        Sha256::new().chain_update(inputs).chain_update(value).finalize()
    ))
}

/// Whether chart and values are unchanged. Then all differences are random, whatever two renderings suggest.
fn has_same_inputs(last: &SecretSpec, new: &SecretSpec) -> bool {
    fit_label(&last.data, new).is_some_and(|label| last.labels.get(FITS_LABEL) == Some(&label))
}

fn has_other_names(last: &SecretSpec, new: &SecretSpec) -> bool {
    let names = last
        .labels
        .get(CERTIFIED_LABEL)
        .zip(new.labels.get(CERTIFIED_LABEL));
    names.is_some_and(|(was, is)| was != is)
}

/// Whether the text beside the random parts seems changed. Chance can cause that, so it must never replace a value.
fn has_other_text(last: &SecretSpec, new: &SecretSpec) -> bool {
    let is_all_random =
        last.data.is_empty() || (RandomParts::is_one_word(&last.data) && last.data.len() == new.data.len());
    let differs = |parts: RandomParts| parts.split(&last.data).0 != parts.split(&new.data).0;
    !is_all_random && RandomParts::of(&new.labels).is_some_and(differs)
}

/// Refuses to drop a change of the user. Leaves only the wishes `Keep`, `Replace` and `Ask`.
fn settle_wishes(present: &PresentSecrets, stack: &mut StackSpec, has_past: bool) -> Result<(), Refusal> {
    let name = &stack.namespace;
    let last_of = |spec: &SecretSpec| {
        present
            .get(&spec.name)
            .filter(|last| has_past || last.spec.labels.contains_key(OUTSIDE_DATA_LABEL))
    };
    let renews = stack.secrets.iter().any(|spec| {
        Generated::of(&spec.labels) == Some(Generated::Renew)
            && last_of(spec)
                .is_some_and(|last| !has_same_inputs(&last.spec, spec) && has_other_names(&last.spec, spec))
    });
    let mut outdated = Vec::new();
    for spec in &mut stack.secrets {
        let Some(wish) = Generated::of(&spec.labels) else {
            continue;
        };
        let last = last_of(spec);
        let is_user_hash = wish == Generated::Rehash;
        let wish = match wish {
            Generated::Replace => wish,
            Generated::Renew if renews => Generated::Replace,
            _ if last.is_some_and(|last| has_same_inputs(&last.spec, spec)) => Generated::Keep,
            Generated::Rehash => Generated::Replace,
            Generated::Ask => wish,
            // The user has named this secret, so it may take the place of a renamed one.
            Generated::Renew if last.is_none() => Generated::Replace,
            Generated::Keep | Generated::Renew => {
                if last
                    .is_some_and(|last| has_other_names(&last.spec, spec) || has_other_text(&last.spec, spec))
                {
                    outdated.push(spec.name.clone());
                }
                Generated::Keep
            }
        };
        spec.labels.insert(GENERATED_LABEL.into(), wish.as_str().into());
        let kept = last.filter(|_| wish != Generated::Replace);
        if kept.map_or(is_user_hash, |kept| {
            kept.spec.labels.contains_key(USER_HASH_LABEL)
        }) {
            spec.labels.insert(USER_HASH_LABEL.into(), "true".into());
        }
    }
    if outdated.is_empty() {
        return Ok(());
    }
    Err(Refusal::invalid(format!(
        "stack {name} was not changed: the secrets {:.1000} have changed, but they also have generated parts, and a database would refuse a new password. Set those parts in the values of the chart, or drop the change with --keep-secrets, or replace them with --new-secrets=NAME (for a certificate, name its whole Secret; `stack follow` replaces only certificates)",
        outdated.join(", ")
    )))
}

/// Records the inputs that a secret fits. Without inputs, as with `--keep-secrets`, the earlier record stays.
fn note_inputs(present: &PresentSecrets, spec: &mut SecretSpec) {
    let label = fit_label(&spec.data, spec).or_else(|| {
        let last = present.get(&spec.name)?;
        last.spec.labels.get(FITS_LABEL).cloned()
    });
    spec.labels.remove(CHART_INPUTS_LABEL);
    // Otherwise each change of a value would show all passwords as updated.
    if let Some(label) = label.filter(|_| !RandomParts::is_one_word(&spec.data)) {
        spec.labels.insert(FITS_LABEL.into(), label);
    }
}

/// The versions that the services of a request have accepted.
/// Also returns the services of each secret about which they disagree, for a message.
fn present_secrets(state: &State, stack: &StackSpec) -> (PresentSecrets, BTreeMap<String, String>) {
    let mut users = SecretUsers::of(state, &stack.namespace);
    users.limit_to(&stack.services);
    let (mut present, mut disputed) = (PresentSecrets::new(), BTreeMap::new());
    for spec in stack
        .secrets
        .iter()
        .filter(|spec| spec.labels.contains_key(GENERATED_LABEL))
    {
        let Some(last) = generated::last_version(state, &stack.namespace, &spec.name) else {
            continue;
        };
        let (accepted, dispute) = users.accepted(last);
        if let Some([service, other]) = dispute {
            disputed.insert(
                spec.name.clone(),
                format!("{service} (from an earlier deploy) and {other}"),
            );
        }
        present.insert(spec.name.clone(), accepted);
    }
    (present, disputed)
}

/// Keeps a password equal in all secrets that contain it in the request `sent`. A new value gets the kept password, or is refused.
fn align_passwords(
    state: &State,
    present: &PresentSecrets,
    stack: &str,
    sent: &[SecretSpec],
    secrets: &mut [SecretSpec],
) -> Result<(), Refusal> {
    fn text(spec: &SecretSpec) -> &str {
        std::str::from_utf8(&spec.data).unwrap_or_default()
    }
    let last = |at: usize| present.get(&sent[at].name);
    let (kept, fresh): (Vec<usize>, Vec<usize>) = (0..sent.len())
        .filter(|at| Generated::of(&sent[*at].labels).is_some())
        .partition(|at| last(*at).is_some_and(|last| last.spec.data == secrets[*at].data));
    let is_torn = |now: &[SecretSpec], part: usize, whole: usize| {
        let password = text(&sent[part]);
        PASSWORD_BYTES.contains(&password.len())
            && !password.contains('\n')
            && text(&sent[whole]).contains(password)
            && !text(&now[whole]).contains(text(&now[part]))
    };
    for &back in &kept {
        let deployed = generated::last_version(state, stack, &sent[back].name);
        if deployed.is_some_and(|deployed| deployed.spec.data != secrets[back].data)
            && let Some(&other) = kept
                .iter()
                .find(|&&other| is_torn(secrets, back, other) || is_torn(secrets, other, back))
        {
            return Err(Refusal::invalid(format!(
                "stack {stack} was not changed: after the rollback of a service, the secrets {0} and {1} have different passwords. Run `rswarm service rollback` for the services with the wrong one, or set the password in the values of the chart, or add --new-secrets={0} --new-secrets={1}",
                sent[back].name, sent[other].name
            )));
        }
    }
    for new in fresh {
        for &old in &kept {
            // Other characters may need escapes in the surrounding text.
            let may_follow = || {
                if sent[old].data == sent[new].data {
                    last(new).is_none()
                } else {
                    secrets[old].data.iter().all(u8::is_ascii_alphanumeric)
                }
            };
            if is_torn(secrets, old, new) && may_follow() {
                let value = text(&secrets[new]).replace(text(&sent[old]), text(&secrets[old]));
                secrets[new].data = value.as_str().into();
            }
        }
        let torn = Vec::from_iter(
            kept.iter()
                .copied()
                .filter(|&old| is_torn(secrets, old, new) || is_torn(secrets, new, old))
                .map(|old| sent[old].name.as_str()),
        );
        if !torn.is_empty() {
            return Err(Refusal::invalid(format!(
                "stack {stack} was not changed: the secret {} would get a new password, while other secrets keep the old one. Set the password in the values of the chart. If the database accepts a new one, add --new-secrets={:.1000}",
                sent[new].name,
                torn.join(" --new-secrets=")
            )));
        }
    }
    Ok(())
}

/// Gives the generated secrets of a request the values that the stack has. Returns warnings.
pub(super) fn keep_secrets(state: &State, stack: &mut StackSpec) -> Result<Vec<String>, Refusal> {
    if stack
        .secrets
        .iter()
        .all(|spec| Generated::of(&spec.labels).is_none())
    {
        return Ok(Vec::new());
    }
    let name = &stack.namespace.clone();
    let services = stacks::remembered_services(state, name);
    let has_outside_data = services
        .iter()
        .map(|spec| &**spec)
        .chain(&stack.services)
        .flat_map(|spec| spec.task.mounts())
        .any(outlives_stack);
    let has_past = state.has_stack(name) || generated::has_volumes(state, name);
    let (present, disputed) = present_secrets(state, stack);
    settle_wishes(&present, stack, has_past || has_outside_data)?;
    let (mut kept, mut new, mut doubtful) = (Vec::new(), Vec::new(), Vec::new());
    let request = stack.secrets.clone();
    for spec in &mut stack.secrets {
        let Some(wish) = Generated::of(&spec.labels) else {
            continue;
        };
        spec.labels.remove(RANDOM_PARTS_LABEL);
        spec.labels
            .insert(GENERATED_LABEL.into(), Generated::Keep.as_str().into());
        let last = present.get(&spec.name);
        let was_outside = generated::last_version(state, name, &spec.name)
            .is_some_and(|last| last.spec.labels.contains_key(OUTSIDE_DATA_LABEL));
        let is_outside = has_outside_data || was_outside;
        if is_outside {
            spec.labels.insert(OUTSIDE_DATA_LABEL.into(), "true".into());
        }
        if !(has_past || (is_outside && last.is_some())) {
            continue;
        }
        if last.is_none()
            && wish != Generated::Replace
            && let Some(was) = replaced_secret(state, name, spec, &services, &stack.services)
        {
            return Err(Refusal::invalid(format!(
                "stack {name} was not changed: the generated secret {0} would replace {was}, and a database would refuse a new password. Set the old name or the old password in the values of the chart, or add --new-secrets={0}",
                spec.name
            )));
        }
        if wish != Generated::Replace
            && let Some(users) = disputed.get(&spec.name)
        {
            return Err(Refusal::invalid(format!(
                "stack {name} was not changed: the services {users} have different values of the generated secret {0}. Run `rswarm service rollback` for the service with the wrong value, unless it is removed. Or set the password in the values of the chart, or add --new-secrets={0}",
                spec.name
            )));
        }
        match (wish, last) {
            (_, Some(last)) if last.spec.data == spec.data => {}
            (Generated::Keep, Some(last)) if !last.spec.data.is_empty() => {
                spec.data.clone_from(&last.spec.data);
                if let Some(names) = last.spec.labels.get(CERTIFIED_LABEL) {
                    spec.labels.insert(CERTIFIED_LABEL.into(), names.clone());
                }
                kept.push(spec.name.clone());
            }
            (Generated::Keep, _) => new.push(spec.name.clone()),
            (Generated::Ask, Some(_)) => doubtful.push(spec.name.clone()),
            (Generated::Ask, None) | (Generated::Replace | Generated::Renew | Generated::Rehash, _) => {}
        }
    }
    if !doubtful.is_empty() {
        return Err(Refusal::invalid(format!(
            "stack {name} was not changed: Helm may have made up the new values of the secrets {:.1000}, and a database would refuse a new password. Add --keep-secrets or --new-secrets, or deploy the folder of the chart with fixed values for them",
            doubtful.join(", ")
        )));
    }
    align_passwords(state, &present, name, &request, &mut stack.secrets)?;
    for spec in stack
        .secrets
        .iter_mut()
        .filter(|spec| spec.labels.contains_key(GENERATED_LABEL))
    {
        note_inputs(&present, spec);
    }
    let told = [
        (kept, "keep their values (--new-secrets=NAME replaces one)"),
        (
            new,
            "are new, and may not fit the data and the other secrets that the stack has",
        ),
    ];
    let told = told.iter().filter(|(names, _)| !names.is_empty());
    Ok(told
        .map(|(names, what)| format!("these generated secrets {what}: {:.1000}", names.join(", ")))
        .collect())
}

/// Keeps a rollback from replacing generated secrets, because the data does not go back. Returns a warning.
///
/// A value that the user has set since does go back, and so does one that the last change has replaced, if only that change is undone.
/// Neither does after a removal of the stack, whose data may have been set up again, or after a restore of generated secrets.
pub(super) fn keep_secrets_in_rollback(
    state: &State,
    stack: &mut StackSpec,
    record: &Stack,
    number: u64,
) -> Option<String> {
    let was_removed = record.history.iter().any(|r| r.number > number && r.is_removed);
    let was_restored = generated::of_stack(state, &stack.namespace)
        .iter()
        .any(|s| s.spec.labels.contains_key(stacks::restore_marks::RESTORED));
    let is_undo = !was_removed && !was_restored && record.previous().is_some_and(|r| r.number == number);
    let users = SecretUsers::of(state, &stack.namespace);
    let mut differing = Vec::new();
    for spec in &mut stack.secrets {
        let Some(last) = generated::last_version(state, &stack.namespace, &spec.name) else {
            continue;
        };
        if spec.labels.contains_key(USER_HASH_LABEL) || last.spec.labels.contains_key(USER_HASH_LABEL) {
            continue;
        }
        if last.spec.labels.contains_key(GENERATED_LABEL)
            || (was_removed && spec.labels.contains_key(GENERATED_LABEL))
        {
            let outside = last.spec.labels.get(OUTSIDE_DATA_LABEL).cloned();
            let of_data = users.of_data(Arc::clone(&last));
            let changes_data_user = of_data.spec.data != spec.data;
            let last = if is_undo { last } else { of_data };
            let differs = last.spec.data != spec.data;
            differing.extend((differs || changes_data_user).then(|| spec.name.clone()));
            if !(is_undo && differs) {
                *spec = (*last.spec).clone();
                if let Some(value) = outside {
                    spec.labels.insert(OUTSIDE_DATA_LABEL.into(), value);
                }
            }
        }
    }
    let fate = if is_undo {
        "get their earlier values back (if a database already has the new ones, roll back once more)"
    } else {
        "keep their present values, because a rollback does not change data"
    };
    (!differing.is_empty()).then(|| format!("these generated secrets {fate}: {:.1000}", differing.join(", ")))
}

/// Refuses to give services the values that a restore is about to replace.
pub(super) fn check_no_restore(state: &State, stack: &str) -> Result<(), Refusal> {
    match stacks::restore_marks::awaited(state, stack).first() {
        None => Ok(()),
        Some(secret) => Err(Refusal::not_now(format!(
            "stack {stack} was not changed: the restore of a volume is bringing back its secret {}. Try again when `rswarm volume ls --cluster` shows that it has ended",
            secret.spec.name
        ))),
    }
}
