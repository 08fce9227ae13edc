//! Decides who silences an object, and which problems a silence keeps from a receiver.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use model::Timestamp;
use model::access::Role;
use model::notify::{Receiver, Silence, SilencedKind};
use model::object::{Access, AccessEntry, Key, Object};
use model::problem::{AffectedObject, ClusterProblem, ProblemKind, Severity};
use model::spec::check_name;

use crate::access::{Sight, lasting};
use crate::admit::{Admitted, Refusal, RefusalKind};
use crate::state::volumes::owner;
use crate::state::{State, silence_id, stack_by_name, stack_of_service};
use crate::txn::{Action, Txn};

/// Longest silence. One that was forgotten must not hide the next outage.
const DURATION_MAX: Duration = Duration::from_secs(7 * 24 * 3600);
/// Maximum number of silences of the administrators, and of each stack. The leader reads them every second.
pub const SILENCES_MAX: usize = 100;

/// Whether a receiver hears about the object of a silence.
fn concerns(state: &State, silence: &Silence, receiver: &Receiver) -> bool {
    state.is_in_scope(receiver, silence.stack.as_deref())
        || silence.kind == SilencedKind::Node
        || (silence.stack.as_ref() == Some(&silence.name)
            && covers_stack(state, silence, receiver.stack.as_deref()))
}

/// Whether a silence is that of a whole stack, or of its parent.
fn covers_stack(state: &State, silence: &Silence, stack: Option<&str>) -> bool {
    matches!(silence.kind, SilencedKind::Stack | SilencedKind::Any)
        && [stack, state.parent_of(stack)].contains(&Some(silence.name.as_str()))
}

/// Whether a silence applies to a receiver. A team mutes no receiver of an administrator.
fn mutes(state: &State, silence: &Silence, receiver: &Receiver) -> bool {
    receiver.heartbeat.is_none()
        && concerns(state, silence, receiver)
        && lasting::of_receiver(state, receiver)
            .is_some_and(|rights| silence.is_of_admin || !rights.is_admin())
}

fn is_node(object: &AffectedObject) -> bool {
    matches!(object.kind.as_str(), "node" | "manager")
}

fn covers(state: &State, silence: &Silence, object: &AffectedObject) -> bool {
    let (is_named, is_in_stack) = (
        object.name == silence.name,
        covers_stack(state, silence, object.stack.as_deref()),
    );
    match silence.kind {
        SilencedKind::Node => is_named && is_node(object),
        SilencedKind::Stack => is_in_stack,
        SilencedKind::Service | SilencedKind::Volume => is_named && object.kind == silence.kind.as_str(),
        SilencedKind::Any => {
            is_in_stack || (is_named && matches!(object.kind.as_str(), "service" | "volume"))
        }
    }
}

/// The silences that apply to one receiver.
#[derive(Debug)]
pub struct MutedReceiver<'a> {
    /// The receiver.
    pub receiver: &'a Receiver,
    /// At least one silence. None has ended.
    pub silences: Vec<&'a Silence>,
    /// The state that has the silences.
    pub state: &'a State,
}

/// The receivers that have silences, by their names.
pub fn muted(state: &State, now: Timestamp) -> BTreeMap<&str, MutedReceiver<'_>> {
    let active = Vec::from_iter(state.silences().filter(|silence| silence.until > now));
    let mut all = BTreeMap::new();
    for receiver in state.receivers() {
        let silences = Vec::from_iter(active.iter().copied().filter(|own| mutes(state, own, receiver)));
        if !silences.is_empty() {
            all.insert(
                receiver.name.as_str(),
                MutedReceiver {
                    receiver,
                    silences,
                    state,
                },
            );
        }
    }
    all
}

impl MutedReceiver<'_> {
    /// The time until which a problem is held back; `None`: it is not. `problem` has the objects of all stacks.
    ///
    /// A problem hides its consequences. So the silence of a node must not swallow the outage of a service, nor the reverse.
    pub fn holds_until(&self, problem: &ClusterProblem) -> Option<Timestamp> {
        // The first ends by itself, so it would never be told. The second means that other alarms get lost.
        if matches!(problem.kind, ProblemKind::WritesLost | ProblemKind::ReceiverFails) {
            return None;
        }
        // `None` is less than each time, so `min` means "all are silenced", and `max` "one is".
        let end = |object: &AffectedObject| {
            let covering = self
                .silences
                .iter()
                .filter(|silence| covers(self.state, silence, object));
            covering.map(|silence| silence.until).max()
        };
        // A route stands for its services, which the problem names too.
        let seen = (problem.affected.iter()).filter(|object| {
            object.kind != "route" && self.state.is_in_scope(self.receiver, object.stack.as_deref())
        });
        let of_cause = seen
            .clone()
            .map(end)
            .min()?
            .max(problem.affected.first().and_then(end));
        let critical = seen.filter(|object| object.severity == Severity::Critical);
        critical.map(end).fold(of_cause, std::cmp::min)
    }
}

/// Splits `KIND/NAME` or `NAME`.
pub fn parse(target: &str) -> Result<(SilencedKind, &str), Refusal> {
    let Some((word, name)) = target.split_once('/') else {
        return Ok((SilencedKind::Any, target));
    };
    let kind = SilencedKind::ALL.into_iter().find(|kind| kind.as_str() == word);
    kind.map(|kind| (kind, name)).ok_or_else(|| {
        Refusal::invalid(format!(
            "{target:.160} names no object: write NAME, node/NAME, stack/NAME, service/NAME or volume/NAME"
        ))
    })
}

/// The kind and the stack of each object with this name that the user sees.
fn objects_named<'a>(sight: Sight<'a>, name: &'a str) -> Vec<(SilencedKind, Option<&'a str>)> {
    let state = sight.state;
    let is_node = state.nodes().any(|node| node.description.hostname == name);
    let service = state.services().find(|service| service.spec.name == name);
    let is_volume = state.volume(name).is_some() || state.nodes_with_files(name).next().is_some();
    let found = [
        is_node.then_some((SilencedKind::Node, None)),
        (state.has_stack(name) || state.is_parent(name) || state.follow(false, name).is_some())
            .then_some((SilencedKind::Stack, Some(name))),
        service.map(|service| (SilencedKind::Service, stack_of_service(service))),
        is_volume.then(|| (SilencedKind::Volume, owner::of(state, name).stack())),
    ];
    let found = found.into_iter().flatten();
    found
        .filter(|(kind, stack)| *kind == SilencedKind::Node || sight.sees_stack(*stack))
        .collect()
}

/// The silence that a user means, without its author and its end. Its object need not exist yet.
fn resolve(sight: Sight<'_>, target: &str, warnings: &mut Vec<String>) -> Result<Silence, Refusal> {
    let (wanted, name) = parse(target)?;
    let mut found = objects_named(sight, name);
    found.retain(|(kind, _)| wanted == SilencedKind::Any || wanted == *kind);
    let (kind, stack) = match found[..] {
        [only] => only,
        [] => {
            // Volumes have the longest names.
            check_name("volume", name).map_err(|_| {
                Refusal::invalid(format!("\"{name:.160}\" is not the name of a node, stack, service or volume: write one whole name"))
            })?;
            warnings.push(format!("no object is named {target} yet: check the name"));
            let reserved = stack_by_name(sight.state, name);
            let stack = match wanted {
                SilencedKind::Node => None,
                SilencedKind::Stack => Some(name),
                SilencedKind::Service | SilencedKind::Volume => reserved,
                SilencedKind::Any => reserved.or(Some(name)),
            };
            (wanted, stack)
        }
        [(one, _), (other, _), ..] => {
            let (one, other) = (one.as_str(), other.as_str());
            return Err(Refusal::invalid(format!(
                "both a {one} and a {other} are named {name}: write {one}/{name} or {other}/{name}"
            )));
        }
    };
    sight.require(
        if stack.is_some() {
            Role::Deploy
        } else {
            Role::Admin
        },
        stack,
    )?;
    Ok(Silence {
        kind,
        name: name.into(),
        stack: stack.map(str::to_owned),
        is_of_admin: sight.rights.is_admin(),
        ..Silence::default()
    })
}

fn check_request(targets: &[String]) -> Result<(), Refusal> {
    if (1..=SILENCES_MAX).contains(&targets.len()) {
        return Ok(());
    }
    Err(Refusal::invalid(format!(
        "name between 1 and {SILENCES_MAX} nodes, stacks, services or volumes"
    )))
}

/// Whether two silences are both of the administrators, or both of the users of one stack.
fn is_same_team(a: &Silence, b: &Silence) -> bool {
    a.is_of_admin == b.is_of_admin && (a.is_of_admin || a.stack == b.stack)
}

fn delete(state: &State, txn: &mut Txn, silence: &Silence) {
    let key = Key::Access(silence_id(silence));
    txn.expect.push((key, state.version(key)));
    txn.actions.push(Action::Delete(key));
}

/// Silences objects, in place of their earlier silences by the same team. The keys of the result are those of the silences.
///
/// # Errors
/// [`Refusal`] if a name or the duration is not valid, the user lacks the role, or a silence would mute no receiver.
pub fn add(
    sight: Sight<'_>,
    targets: &[String],
    duration: Duration,
    author: &str,
    now: Timestamp,
) -> Result<Admitted, Refusal> {
    let state = sight.state;
    check_request(targets)?;
    if !(Duration::from_secs(1)..=DURATION_MAX).contains(&duration) {
        return Err(Refusal::invalid(
            "a silence lasts between 1s and 7d: repeat it if the work takes longer".to_owned(),
        ));
    }
    let (mut admitted, mut wanted) = (Admitted::default(), BTreeMap::new());
    for target in targets {
        let mut silence = resolve(sight, target, &mut admitted.warnings)?;
        (silence.author, silence.until) = (format!("{author:.128}"), now + duration);
        wanted.insert(silence_id(&silence), silence);
    }
    let mut all: Vec<&Silence> = wanted.values().collect();
    for old in state
        .silences()
        .filter(|old| !wanted.contains_key(&silence_id(old)))
    {
        // The object has come since its name was silenced.
        if old.kind == SilencedKind::Any
            && wanted
                .values()
                .any(|new| new.name == old.name && is_same_team(new, old))
        {
            delete(state, &mut admitted.txn, old);
        } else {
            all.push(old);
        }
    }
    if wanted
        .values()
        .any(|new| all.iter().filter(|other| is_same_team(new, other)).count() > SILENCES_MAX)
    {
        return Err(Refusal::invalid(format!(
            "the administrators and each stack have at most {SILENCES_MAX} silences: end one with `rswarm notify unsilence`"
        )));
    }
    let mut calling = BTreeSet::new();
    for (id, silence) in wanted {
        calling.extend(still_calling(sight, &silence)?);
        let meta = state.access(id).map(|old| old.meta).unwrap_or_default();
        let entry = AccessEntry::Silence(silence);
        admitted.keys.push(Key::Access(id));
        admitted.txn.expect.push((Key::Access(id), meta.version));
        admitted
            .txn
            .actions
            .push(Action::Put(Object::Access(Arc::new(Access { id, meta, entry }))));
    }
    admitted.warnings.extend(calling);
    Ok(admitted)
}

/// Warnings about the receivers that a silence leaves out. It must mute at least one.
fn still_calling(sight: Sight<'_>, silence: &Silence) -> Result<Vec<String>, Refusal> {
    let state = sight.state;
    let (quiet, loud): (Vec<&Receiver>, Vec<&Receiver>) = (state.receivers())
        .filter(|r| {
            r.heartbeat.is_none() && concerns(state, silence, r) && lasting::of_receiver(state, r).is_some()
        })
        .partition(|r| mutes(state, silence, r));
    if quiet.is_empty() {
        let way_out = if silence.is_of_admin {
            "see `rswarm notify ls`"
        } else {
            "ask an administrator to silence theirs"
        };
        return Err(Refusal::invalid(format!(
            "nothing was silenced, because each object needs a receiver that you may manage: {way_out}"
        )));
    }
    let warning = |r: &Receiver| {
        let name = if sight.sees_stack(r.stack.as_deref()) {
            r.name.as_str()
        } else {
            "of the cluster"
        };
        format!("the receiver {name} is still told: only an administrator can silence it")
    };
    Ok(loud.into_iter().map(warning).collect())
}

/// Ends the silences of objects. A name without a kind stands for all kinds.
///
/// # Errors
/// [`Refusal`] if an object has no silence that the user may end.
pub fn end(sight: Sight<'_>, targets: &[String]) -> Result<Admitted, Refusal> {
    let (state, rights) = (sight.state, sight.rights);
    check_request(targets)?;
    let (mut admitted, mut ending) = (Admitted::default(), BTreeMap::new());
    for target in targets {
        let (kind, name) = parse(target)?;
        let (own, foreign): (Vec<&Silence>, Vec<&Silence>) = (state.silences())
            .filter(|s| {
                s.name == name
                    && (kind == SilencedKind::Any || kind == s.kind)
                    && sight.sees_stack(s.stack.as_deref())
            })
            .partition(|s| {
                rights.is_admin() || (!s.is_of_admin && rights.has(Role::Deploy, s.stack.as_deref()))
            });
        let staying = (foreign.first()).map(|s| {
            format!(
                "the silence of {name} by {} stays: ask an administrator to end it",
                s.author
            )
        });
        if own.is_empty() {
            return Err(match staying {
                Some(why) => Refusal::forbidden(format!("E_ROLE: {why}")),
                None => Refusal::new(
                    RefusalKind::NotFound,
                    format!("no silence of {target:.160} is yours to end: `rswarm notify ls` lists them"),
                ),
            });
        }
        admitted.warnings.extend(staying);
        ending.extend(own.into_iter().map(|silence| (silence_id(silence), silence)));
    }
    for silence in ending.into_values() {
        delete(state, &mut admitted.txn, silence);
    }
    Ok(admitted)
}

/// Deletes the silences whose time is over.
pub(super) fn delete_ended(state: &State, txn: &mut Txn, now: Timestamp) {
    for silence in state.silences().filter(|own| own.until <= now).take(SILENCES_MAX) {
        delete(state, txn, silence);
    }
}
