//! Turns the difference between the open problems and those that a receiver knows into few messages.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use model::Timestamp;
use model::notify::{Notice, NoticeEvent, NoticeOutbox, Notification};
use model::problem::ProblemKind;

/// Maximum number of notices in a message. While so many wait, ends stay a difference, so [`KNOWN_MAX`] bounds the further beginnings.
pub const NOTICES_MAX: usize = 50;
/// Maximum number of objects that a notice names. People read it on a phone.
pub(super) const NAMED_MAX: usize = 10;
/// Maximum number of problems that a receiver knows. Warnings get half of it, so that they keep no critical problem out.
pub const KNOWN_MAX: usize = 200;
/// Time after its end within which a problem counts as returning.
const MEMORY: Duration = Duration::from_secs(3600);
/// Number of returns from which a problem is flapping.
const FLAPPING_RETURNS: u32 = 2;
/// Time for which a flapping problem must stay away before its end is told. Beginnings never wait.
pub const FLAPPING_HOLD: Duration = Duration::from_secs(30 * 60);
/// Number of messages that may follow each other at once.
pub const BURST: u32 = 20;
/// Time between two messages after a burst.
pub const PACE: Duration = Duration::from_secs(60);

/// Notes the beginnings and ends. `wanted` and `held` have a beginning for each open problem, which stays open for the time `quiet`
/// after its end. A problem in `held` does not begin, but it has not ended either.
pub fn note_problems(
    outbox: &mut NoticeOutbox,
    wanted: &[Notice],
    held: &[Notice],
    quiet: Duration,
    flapping_hold: Duration,
    now: Timestamp,
) {
    outbox.omitted = 0;
    let keys: BTreeSet<_> = wanted.iter().chain(held).map(|p| (&p.kind, &p.subject)).collect();
    for known in outbox
        .known
        .iter_mut()
        .filter(|known| known.event == NoticeEvent::Began)
    {
        if keys.contains(&(&known.kind, &known.subject)) {
            known.ended_at = None;
            continue;
        }
        let away = now.since(*known.ended_at.get_or_insert(now));
        if known.returns >= FLAPPING_RETURNS && away < flapping_hold {
            continue;
        }
        if outbox.waiting.len() < NOTICES_MAX {
            known.event = NoticeEvent::Ended;
            outbox.waiting.push(Notice {
                ended_at: known.ended_at.map(|at| (at - quiet).max(known.since)),
                ..known.clone()
            });
        } else {
            outbox.omitted += 1;
        }
    }
    outbox
        .known
        .retain(|known| known.event == NoticeEvent::Began || known.ended_at > Some(now - MEMORY));
    let mut open: Vec<&Notice> = wanted.iter().collect();
    open.sort_by_key(|problem| (!problem.is_critical, problem.since));
    for problem in open {
        begin(outbox, problem);
    }
}

fn begin(outbox: &mut NoticeOutbox, problem: &Notice) {
    let is_open = |known: &Notice| known.event == NoticeEvent::Began;
    let place = (outbox.known.iter())
        .position(|known| known.subject == problem.subject && known.kind == problem.kind);
    let earlier = place.map(|at| &outbox.known[at]);
    if earlier.is_some_and(|known| is_open(known) && (known.is_critical || !problem.is_critical)) {
        return;
    }
    let room = if problem.is_critical {
        KNOWN_MAX
    } else {
        KNOWN_MAX / 2
    };
    let fits =
        earlier.is_some_and(is_open) || outbox.known.iter().filter(|known| is_open(known)).count() < room;
    if !fits {
        outbox.omitted += 1;
        return;
    }
    let mut problem = problem.clone();
    problem.returns = earlier.map_or(0, |known| {
        known.returns.saturating_add(u32::from(!is_open(known)))
    });
    let forgettable =
        (outbox.known.iter().position(|known| !is_open(known))).filter(|_| outbox.known.len() >= KNOWN_MAX);
    if let Some(at) = place.or(forgettable) {
        outbox.known.remove(at);
    }
    let short = Notice {
        cause: String::new(),
        affected: Vec::new(),
        command: String::new(),
        ..problem.clone()
    };
    outbox.known.push(short.clone());
    // The details of more than two messages would make the log entry too large.
    let has_room = outbox.waiting.len() < 2 * NOTICES_MAX;
    outbox.waiting.push(if has_room { problem } else { short });
}

/// Makes the oldest waiting notices the message that is due, if the receiver has the last one and the pace allows it.
pub fn seal(outbox: &mut NoticeOutbox, envelope: Notification) {
    let now = envelope.at;
    if outbox.due.is_none() && !outbox.waiting.is_empty() && outbox.busy_until <= now + PACE * (BURST - 1) {
        outbox.busy_until = outbox.busy_until.max(now) + PACE;
        let count = outbox.waiting.len().min(NOTICES_MAX);
        let notices = outbox.waiting.drain(..count).collect();
        let rest = u32::try_from(outbox.waiting.len()).unwrap_or(u32::MAX);
        outbox.due = Some(Notification {
            notices,
            omitted: outbox.omitted.saturating_add(rest),
            ..envelope
        });
    }
}

/// Repeats the problems of `wanted` that the receiver knows. A reminder never delays news: it needs an empty outbox, and does not
/// count for the pace.
pub fn remind(
    outbox: &mut NoticeOutbox,
    mut wanted: Vec<Notice>,
    every: Option<Duration>,
    envelope: Notification,
) {
    let known = outbox
        .known
        .iter()
        .filter(|known| known.event == NoticeEvent::Began);
    let told: BTreeMap<_, _> = known
        .map(|n| ((n.kind.as_str(), n.subject.as_str()), n.returns))
        .collect();
    wanted.retain_mut(|problem| {
        let returns = told
            .get(&(problem.kind.as_str(), problem.subject.as_str()))
            .copied();
        (problem.event, problem.returns) = (NoticeEvent::Reminder, returns.unwrap_or(0));
        // Lost writes are an event, which nobody can mend.
        returns.is_some() && problem.kind != ProblemKind::WritesLost.as_str()
    });
    let Some(every) = every.filter(|_| !wanted.is_empty()) else {
        outbox.reminded_at = None;
        return;
    };
    let now = envelope.at;
    let waited = now.since(*outbox.reminded_at.get_or_insert(now));
    if waited >= every && outbox.due.is_none() && outbox.waiting.is_empty() {
        wanted.sort_by_key(|problem| (!problem.is_critical, problem.since));
        let omitted = u32::try_from(wanted.len().saturating_sub(NOTICES_MAX)).unwrap_or(u32::MAX);
        wanted.truncate(NOTICES_MAX);
        outbox.reminded_at = Some(now);
        outbox.due = Some(Notification {
            notices: wanted,
            omitted,
            ..envelope
        });
    }
}
