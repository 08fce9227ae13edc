//! Decides what the receivers of notifications are told.
//!
//! The leader takes these steps:
//! 1. Each second it writes [`plan`], unless that is empty. This goes on while receivers hang or fail.
//! 2. For each receiver of [`callable`], it sends `outbox.due`, or the heartbeat.
//! 3. It writes the result with [`record`], unless that is empty.
//!
//! A message is in the log before it is sent, so a new leader repeats it with the same ID and content.

pub mod admission;
mod deploys;
pub mod outbox;
pub mod silences;

use std::time::Duration;

use model::Timestamp;
use model::access::Rights;
use model::notify::{Notice, NoticeEvent, NoticeOutbox, Notification, Receiver};
use model::problem::{ClusterProblem, Severity};

use crate::access::lasting::role_for;
use crate::access::{Sight, follow};
use crate::admit::{Admitted, Refusal};
use crate::problems::{QUIET, limited};
use crate::state::{State, receiver_id};
use admission::{put, rights_of};
use silences::MutedReceiver;

/// Maximum number of receivers in one log entry. A full outbox has some hundred KiB.
const WRITES_MAX: usize = 3;
/// The kind of the notice that a receiver gets when it loses its rights.
const LAST_KIND: &str = "receiver_off";
/// Time after which the leader gives up that notice.
const LAST_TRIED_FOR: Duration = Duration::from_secs(3600);

/// Whether a receiver may have an address that only the host reaches.
///
/// # Errors
/// [`Refusal`] if the receiver must not be called at all: in a drill, and after the end of its owner's rights.
pub fn may_reach_host(state: &State, receiver: &Receiver) -> Result<bool, Refusal> {
    Ok(reaches_host(state, receiver, &rights_of(state, receiver)?))
}

fn reaches_host(state: &State, receiver: &Receiver, rights: &Rights) -> bool {
    follow::may_reach_host(Sight::new(state, rights), receiver.stack.as_deref())
}

/// The receivers that the leader may call, each with the answer of [`may_reach_host`]. One that has lost its rights gets its last
/// message with the least rights that its author must have had.
pub fn callable(state: &State) -> impl Iterator<Item = (&Receiver, bool)> {
    let for_last_message = move |r: &Receiver| {
        let is_due = r
            .outbox
            .due
            .as_ref()
            .is_some_and(|due| due.notices.iter().all(is_last));
        (is_due && !state.is_drill()).then(|| Rights::everywhere(role_for(r)))
    };
    state.receivers().filter_map(move |r| {
        let rights = rights_of(state, r).ok().or_else(|| for_last_message(r))?;
        Some((r, reaches_host(state, r, &rights)))
    })
}

fn is_last(notice: &Notice) -> bool {
    notice.kind == LAST_KIND
}

/// Replaces the news for a receiver that has lost its rights by a message that says so, once. A heartbeat says it by its silence.
fn say_last_word(next: &mut Receiver, envelope: Notification) {
    let now = envelope.at;
    if next.heartbeat.is_none()
        && !next
            .outbox
            .known
            .iter()
            .any(|known| is_last(known) && known.event == NoticeEvent::Began)
    {
        let notice = Notice {
            kind: LAST_KIND.into(),
            subject: next.name.clone(),
            is_critical: true,
            summary: format!("Receiver {} gets no more notifications", next.name),
            cause: next.failure.clone(),
            command: "rswarm notify ls".into(),
            since: now,
            ..Notice::default()
        };
        next.outbox = NoticeOutbox {
            known: vec![notice.clone()],
            due: Some(Notification {
                notices: vec![notice],
                ..envelope
            }),
            told_at: next.outbox.told_at,
            deploys_from: now,
            ..NoticeOutbox::default()
        };
    }
    next.outbox.due.take_if(|due| now.since(due.at) > LAST_TRIED_FOR);
}

/// Puts the news into the outboxes, and makes messages due. `now` is the time of the log.
pub fn plan(state: &State, now: Timestamp) -> Admitted {
    let mut admitted = Admitted::default();
    let mut receivers: Vec<&Receiver> = state.receivers().filter(|_| !state.is_drill()).collect();
    // Busy receivers must not keep the others out of the entry.
    receivers.sort_by_cached_key(|r| {
        state
            .access(receiver_id(&r.name))
            .map(|record| record.meta.version)
    });
    let scopes = deploys::services_by_scope(state);
    let muted = silences::muted(state, now);
    for receiver in receivers {
        let mut next = receiver.clone();
        if let Err(refusal) = rights_of(state, receiver) {
            next.failure = refusal.to_string();
            next.failing_since.get_or_insert(now);
            say_last_word(&mut next, envelope(state, receiver, now));
        } else if receiver.heartbeat.is_none() {
            // The owner has the rights again. No call is due that would end the failure.
            if next.outbox.due.is_none() && next.failing_since.is_some() {
                (next.failure, next.failing_since) = (String::new(), None);
            }
            let (wanted, held) = problems(state, receiver, muted.get(receiver.name.as_str()));
            outbox::note_problems(
                &mut next.outbox,
                &wanted,
                &held,
                limited(state, QUIET),
                limited(state, outbox::FLAPPING_HOLD),
                now,
            );
            if receiver.wants_deploys {
                deploys::note(state, &scopes[&receiver.stack.as_deref()], &mut next.outbox, now);
            }
            outbox::seal(&mut next.outbox, envelope(state, receiver, now));
            outbox::remind(
                &mut next.outbox,
                wanted,
                receiver.remind,
                envelope(state, receiver, now),
            );
        }
        put(state, &mut admitted, next);
        if admitted.txn.actions.len() == WRITES_MAX {
            break;
        }
    }
    silences::delete_ended(state, &mut admitted.txn, now);
    admitted
}

/// The open problems in the scope of a receiver: those that it wants, and those that are held back.
fn problems(
    state: &State,
    receiver: &Receiver,
    muted: Option<&MutedReceiver<'_>>,
) -> (Vec<Notice>, Vec<Notice>) {
    let sees = |stack: Option<&str>| state.is_in_scope(receiver, stack);
    let (mut wanted, mut held) = (Vec::new(), Vec::new());
    for problem in state.problems() {
        let Some(notice) = problem.seen_by(&sees).map(beginning) else {
            continue;
        };
        let is_silenced = muted.is_some_and(|own| own.holds_until(problem).is_some());
        if is_silenced || (receiver.is_critical_only && !notice.is_critical) {
            held.push(notice);
        } else {
            wanted.push(notice);
        }
    }
    (wanted, held)
}

fn beginning(problem: ClusterProblem) -> Notice {
    let named = problem.affected.iter().take(outbox::NAMED_MAX);
    let more = problem.affected.len() - named.len() + problem.omitted as usize;
    let affected = named.map(|object| format!("{} {}", object.kind, object.name));
    Notice {
        affected: affected
            .chain((more > 0).then(|| format!("{more} more")))
            .collect(),
        kind: problem.kind.as_str().into(),
        subject: problem.subject,
        is_critical: problem.severity == Severity::Critical,
        summary: problem.summary,
        cause: problem.cause,
        command: problem.command,
        since: problem.since,
        ..Notice::default()
    }
}

/// A message without notices.
fn envelope(state: &State, receiver: &Receiver, now: Timestamp) -> Notification {
    let id = state
        .cluster()
        .map(|cluster| cluster.id.short())
        .unwrap_or_default();
    Notification {
        id: format!(
            "{id}-{}-{}-{}",
            receiver_id(&receiver.name).short(),
            state.index(),
            now.0
        ),
        cluster: state.api().map_or(id, |api| api.host.clone()),
        at: now,
        ..Notification::default()
    }
}

/// The message of `rswarm notify test`.
pub fn test_message(state: &State, receiver: &Receiver, by: &str, now: Timestamp) -> Notification {
    let notice = Notice {
        event: NoticeEvent::Test,
        kind: "test".into(),
        subject: receiver.name.clone(),
        summary: format!("{by:.128} tests the receiver {}", receiver.name),
        since: now,
        ..Notice::default()
    };
    Notification {
        notices: vec![notice],
        ..envelope(state, receiver, now)
    }
}

/// Records why a test has failed; empty: it has not. That lasts until the next test or call, and is no problem, because no message waits.
pub fn record_test(state: &State, seen: &Receiver, failure: &str) -> Admitted {
    let mut admitted = Admitted::default();
    if let Some(mut next) = state.receiver(&seen.name).cloned()
        && (&next.address, &next.login) == (&seen.address, &seen.login)
        && next.failing_since.is_none()
    {
        next.failure = format!("{failure:.400}");
        put(state, &mut admitted, next);
    }
    admitted
}

/// Records the result of sending `seen.outbox.due`, or a heartbeat. All users of the stack read the cause of a failure, so it
/// must contain neither the address nor the body of an answer. A result without news gives an empty transaction.
pub fn record(state: &State, seen: &Receiver, result: &Result<(), String>, now: Timestamp) -> Admitted {
    let mut admitted = Admitted::default();
    let is_same = |r: &&Receiver| {
        (&r.address, &r.login, &r.outbox.due) == (&seen.address, &seen.login, &seen.outbox.due)
    };
    let Some(mut next) = state.receiver(&seen.name).filter(is_same).cloned() else {
        return admitted;
    };
    if let Err(cause) = result {
        next.failure = format!("{cause:.400}");
        next.failing_since.get_or_insert(now);
    } else {
        (next.failure, next.failing_since) = (String::new(), None);
        if next.outbox.due.take().is_some() {
            next.outbox.told_at = Some(now);
        }
    }
    put(state, &mut admitted, next);
    admitted
}
