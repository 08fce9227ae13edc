//! Decides which generated secrets come back with the contents of a volume, and refuses a restore that would lock its application out.

use std::sync::Arc;

use model::object::{Key, Meta, Object, Secret};
use model::spec::{GENERATED_LABEL, Generated, STACK_LABEL, SecretSpec};
use model::{Level, SecretId, Timestamp};

use super::history::SavedVolume;
use super::work::BegunWork;
use crate::decision::{Refusal, require_level};
use crate::stacks::secret_users::SecretUsers;
use crate::stacks::{generated, restore_marks as marks};
use crate::state::volumes::owner;
use crate::state::{State, stack_by_name, stack_of_service, volume_id};
use crate::txn::{Action, Txn};

/// The way out for secrets that a restore cannot give to a stack.
const BY_HAND: &str = "`restic snapshots --json` shows their values, which you can set in the chart";

fn listed<'a>(names: impl Iterator<Item = &'a String>) -> String {
    Vec::from_iter(names.map(String::as_str)).join(" ")
}

/// Lists the services of a stack that use any version of these secrets.
fn services_using(state: &State, stack: &str, secrets: &[SecretSpec]) -> String {
    let is_named = |name: &str| secrets.iter().any(|spec| spec.name == name);
    let users = state.services().filter(|s| {
        stack_of_service(s) == Some(stack) && s.spec.task.secrets().any(|used| is_named(&used.name))
    });
    listed(users.map(|service| &service.spec.name))
}

/// Adds the secrets to `txn` that the stack gets if the restore of `name` succeeds. `saved` are those in the backup. Returns a warning.
pub(super) fn admit(
    state: &State,
    (name, to): (&str, &str),
    (line, saved): (&SavedVolume, &[SecretSpec]),
    work: &BegunWork,
    txn: &mut Txn,
    now: Timestamp,
) -> Result<Option<String>, Refusal> {
    let refuse = |why: String| {
        Refusal::invalid(format!(
            "volume {name} was not restored, because its application may be unable to log in: {why:.3000}. To restore only the files, add --keep-secrets"
        ))
    };
    let stack = owner::of(state, name).stack().unwrap_or_default();
    let wanted = match line.node {
        Some(_) => marks::replaced_since(state, stack, name, line.at),
        None => saved.to_vec(),
    };
    if line.node.is_none() {
        check_backup(state, (stack, to), (line, saved), work).map_err(refuse)?;
    }
    let users = SecretUsers::of(state, stack);
    let differs = |spec: &SecretSpec| {
        generated::last_stored(state, stack, &spec.name).is_none()
            || generated::last_version(state, stack, &spec.name).is_none_or(|last| {
                // Without a service, only the history knows of a rollback, and the history expires.
                (last.spec.data != spec.data
                    && services_using(state, stack, std::slice::from_ref(spec)).is_empty())
                    || users.of_data(Arc::clone(&last)).spec.data != spec.data
                    || users.accepted(last).0.spec.data != spec.data
            })
    };
    let differing = Vec::from_iter(wanted.into_iter().filter(differs));
    if differing.is_empty() {
        return Ok(None);
    }
    check_change(state, (stack, to), &differing, work).map_err(refuse)?;
    let what = format!("volume {name}: a restore of generated secrets");
    require_level(state, Level::COMPANIONS, &what, "replace their values")?;
    let names = listed(differing.iter().map(|spec| &spec.name));
    for mut spec in differing {
        spec.labels
            .insert(GENERATED_LABEL.into(), Generated::Keep.as_str().into());
        marks::set(&mut spec, marks::AWAITED, work.number, &work.volumes);
        let id = SecretId(volume_id(&format!("{name} {} {} {}", work.number, now.0, spec.name)).0);
        txn.expect.push((Key::Secret(id), 0));
        txn.actions.push(Action::Put(Object::Secret(Arc::new(Secret {
            id,
            meta: Meta {
                version: 0,
                created_at: now,
                updated_at: now,
            },
            owner: Some(stack.into()),
            is_earlier: true,
            spec: Arc::new(spec),
        }))));
    }
    Ok(Some(format!(
        "these generated secrets come back with the files: {names:.1000}. Restore each other volume of stack {stack} that was set up with them, and then deploy the stack"
    )))
}

/// Warns of the generated secrets that a deploy has made since a snapshot, which has no secrets of its own.
pub(super) fn newer_than_snapshot(state: &State, name: &str, line: &SavedVolume) -> Option<String> {
    let stack = owner::of(state, name).stack().filter(|_| line.node.is_some())?;
    let returning = marks::replaced_since(state, stack, name, line.at);
    let mut newer = generated::of_stack(state, stack);
    newer.retain(|s| s.meta.created_at > line.at && returning.iter().all(|spec| spec.name != s.spec.name));
    let names = listed(newer.iter().map(|s| &s.spec.name));
    (!names.is_empty()).then(|| format!(
        "these generated secrets are newer than snapshot {} and keep their values, so the application may be unable to log in: {names:.1000}. If the last deploy has replaced them, `rswarm stack rollback {stack}` undoes that. Otherwise set the old passwords in the chart, or the new ones in the database", line.id))
}

/// Checks that the secrets of a backup are those of this stack, and agree with the backups that its other volumes have just got.
fn check_backup(
    state: &State,
    (stack, to): (&str, &str),
    (line, saved): (&SavedVolume, &[SecretSpec]),
    work: &BegunWork,
) -> Result<(), String> {
    if saved.is_empty()
        && to.is_empty()
        && let Some(newer) = generated::of_stack(state, stack)
            .iter()
            .find(|s| s.meta.created_at > line.at)
    {
        return Err(format!(
            "the backup has no generated secrets, and is older than the value of {}. Set the old value in the chart, and deploy it first",
            newer.spec.name
        ));
    }
    let fitting = generated::fitting(saved.iter());
    for (index, spec) in saved.iter().enumerate() {
        let own = spec.labels.get(STACK_LABEL).map_or("", String::as_str);
        if own.is_empty()
            || !model::check::file(spec).is_empty()
            || index >= fitting
            || saved[..index].iter().any(|other| other.name == spec.name)
        {
            return Err("the generated secrets in the backup are malformed".into());
        }
        if own != stack {
            return Err(format!(
                "the backup has the generated secrets of stack {own:.80}, which does not own the volume. Deploy that stack first. For another stack, {BY_HAND}"
            ));
        }
        if stack_by_name(state, to).is_some_and(|other| other != stack) {
            return Err(format!(
                "--to gives the generated secrets of stack {stack} to no other stack. {BY_HAND}"
            ));
        }
        let last = generated::last_stored(state, stack, &spec.name);
        let versions = marks::awaited(state, stack).into_iter().chain(last);
        for rival in versions.filter(|s| s.spec.name == spec.name && s.spec.data != spec.data) {
            if let Some((_, volumes)) =
                marks::get(&rival, marks::AWAITED).or_else(|| marks::get(&rival, marks::RESTORED))
                && let Some(other) = volumes
                    .iter()
                    .find(|v| !work.volumes.contains(v) && state.volume(v).is_some())
            {
                return Err(format!(
                    "the restore of volume {other} has brought another value of {}. Choose backups of the same time",
                    spec.name
                ));
            }
        }
    }
    Ok(())
}

/// Checks that the stack can get other values. A service would keep the version that it has.
fn check_change(
    state: &State,
    (stack, to): (&str, &str),
    differing: &[SecretSpec],
    work: &BegunWork,
) -> Result<(), String> {
    let names = listed(differing.iter().map(|spec| &spec.name));
    let fact = format!("the files were set up with other values of the generated secrets {names:.1000}");
    if !to.is_empty() {
        return Err(format!("{fact}, and --to changes no secret. {BY_HAND}"));
    }
    let mut present = differing
        .iter()
        .filter_map(|spec| generated::last_stored(state, stack, &spec.name));
    if let Some(set) = present.find(|s| !s.is_earlier && !s.spec.labels.contains_key(GENERATED_LABEL)) {
        return Err(format!(
            "{fact}, and a user has set {} since. {BY_HAND}",
            set.spec.name
        ));
    }
    let users = services_using(state, stack, differing);
    if users.is_empty() {
        return Ok(());
    }
    Err(format!(
        "{fact}. To get those back, run `rswarm service rm {users}`, which leaves all data. Then restore {} again, and deploy the stack",
        work.volumes.join(" and ")
    ))
}
