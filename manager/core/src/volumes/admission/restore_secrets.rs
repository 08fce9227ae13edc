//! Decides which generated secrets come back with the contents of a volume, and refuses a restore that would lock its application out.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use model::object::{Key, Meta, Object, Secret, Service};
use model::spec::RestoreStage::{Awaited, Replaced};
use model::spec::{RestoreMark, STACK_LABEL, SecretSpec};
use model::{SecretId, Timestamp};

use super::history::SavedVolume;
use super::work::BegunWork;
use crate::decision::Refusal;
use crate::stacks::generated::{self, mark};
use crate::state::volumes::owner;
use crate::state::{State, stack_of_service, volume_id};
use crate::txn::{Action, Txn};
use crate::volumes::replication::saved_secrets::fitting;

fn listed<'a>(names: impl Iterator<Item = &'a String>) -> Option<String> {
    let names = Vec::from_iter(BTreeSet::from_iter(names.map(String::as_str)));
    (!names.is_empty()).then(|| format!("{:.1000}", names.join(" ")))
}

/// Adds the secrets to `txn` that the stack gets if the restore of `name` succeeds, and returns warnings. `saved` are those in the
/// backup: the first one with a name was in use.
pub(super) fn admit(
    state: &State,
    (name, to): (&str, &str),
    (line, saved): (&SavedVolume, &[SecretSpec]),
    work: &BegunWork,
    (txn, now): (&mut Txn, Timestamp),
) -> Result<Vec<String>, Refusal> {
    let refuse = |why: String| {
        Err(Refusal::invalid(format!(
            "volume {name} was not restored, because its application may be unable to log in: {why}. To restore only the files, add --keep-secrets"
        )))
    };
    let stack = owner::of(state, name).stack().unwrap_or_default();
    let is_own = |spec: &SecretSpec| !stack.is_empty() && spec.labels.get(STACK_LABEL) == Some(&stack.into());
    if fitting(saved.iter()) < saved.len() || saved.iter().any(|spec| !model::check::file(spec).is_empty()) {
        return refuse("the generated secrets in the backup are malformed".into());
    } else if !saved.iter().all(is_own) {
        return refuse("the backup has the generated secrets of a stack that does not own the volume. Deploy that stack first, or set the values that `restic snapshots --json` shows in the chart".into());
    }
    // A snapshot has no secrets of its own. It needs those that the next restore of its volume has replaced.
    let (stored, present) = (generated::stored(state, stack), generated::present(state, stack));
    let is_later = |mark: &RestoreMark| line.at.0 <= mark.number && mark.volumes.contains(&name.into());
    let replaced = stored
        .iter()
        .filter(|s| line.node.is_some() && mark(s, Replaced).is_some_and(is_later));
    let all = saved.iter().chain(replaced.map(|s| &*s.spec));
    let mut wanted = BTreeMap::from_iter(all.rev().map(|spec| (&spec.name, spec)));
    let mut earlier = Vec::from_iter(saved.iter().filter(|spec| wanted[&spec.name].data != spec.data));
    let way_out = format!("`rswarm stack passwords --earlier {stack}` shows them, and --set gives one back");
    let mut told = Vec::from_iter(listed(earlier.iter().map(|spec| &spec.name)).map(|names| format!("the restore takes the values of {names} that were in use at the time of the backup. A database may need one of the earlier values in the backup: {way_out}")));
    let mut newer = generated::of_stack(state, stack);
    newer.retain(|s| saved.is_empty() && s.meta.created_at > line.at && !wanted.contains_key(&s.spec.name));
    if let Some(names) = listed(newer.iter().map(|s| &s.spec.name)) {
        let why = format!(
            "the generated secrets {names} are newer than these files, which may need earlier values: {way_out}"
        );
        if line.node.is_none() && to.is_empty() {
            return refuse(why);
        }
        told.push(why);
    }
    wanted.retain(|name, spec| present.get(*name).is_none_or(|last| last.spec.data != spec.data));
    if let Some(names) = listed(wanted.keys().copied()) {
        let fact = format!("other values of the generated secrets {names} were in use with these files");
        let uses = |s: &&Arc<Service>| s.spec.task.secrets().any(|used| wanted.contains_key(&used.name));
        let services = state.services().filter(|s| stack_of_service(s) == Some(stack));
        if !to.is_empty() {
            return Ok(vec![format!(
                "{fact}, and --to changes no secret: `restic snapshots --json` shows them"
            )]);
        } else if let Some(users) = listed(services.filter(uses).map(|s| &s.spec.name)) {
            return refuse(format!(
                "{fact}. To get those back, run `rswarm service rm {users}`, which leaves all data. Then restore {} again, and deploy the stack",
                work.volumes.join(" and ")
            ));
        }
        told.push(format!("{fact}, and come back with them. Restore each other volume of stack {stack} from the same time, and then deploy the stack"));
    }
    let is = |a: &SecretSpec, b: &Secret| (&a.name, &a.data) == (&b.spec.name, &b.spec.data);
    earlier.retain(|spec| to.is_empty() && !stored.iter().any(|s| is(spec, s) && mark(s, Awaited).is_none()));
    let awaited = wanted.values().map(|spec| (spec, Awaited, work.number));
    let earlier = earlier.iter().map(|spec| (spec, Replaced, 0));
    for (index, (spec, stage, number)) in awaited.chain(earlier).enumerate() {
        let id = SecretId(volume_id(&format!("{name} {} {} {index}", work.number, now.0)).0);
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
            spec: generated::marked(spec, stage, number, &work.volumes),
        }))));
    }
    Ok(told)
}
