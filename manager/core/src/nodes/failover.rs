//! Decides when a follower has lost its leader, and which follower asks for votes first.
//!
//! A broken connection or a late heartbeat is only a reason to doubt. The follower then *probes* the leader: it opens TCP
//! connections to the leader's port. The kernel of that host answers them, however slow the daemon or its disk is, and a
//! lost packet delays no other probe. If the host accepts a probe, the ordinary timeouts of Raft decide.
//!
//! All times come from a monotonic clock.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use model::Timestamp;

use crate::nodes::members::is_quorum;

/// Time between two heartbeats of the leader.
pub const HEARTBEAT: Duration = Duration::from_millis(250);
/// Silence after which a follower probes the leader: one and a half heartbeats.
const LATE: Duration = Duration::from_millis(375);
/// Time between two probes while none is answered. It doubles with each answer.
const PROBE_EVERY: Duration = Duration::from_millis(25);
/// The time between two probes doubles at most this often, so that probes do not fill the queue of a paused leader.
const DOUBLINGS_MAX: u32 = 5;
/// Time from an answer to the next probe after a broken connection. The kernel may close the port of a killed daemon a moment later.
const PROBE_AFTER_BREAK: Duration = Duration::from_millis(2);
/// That time doubles at most this often, to about a second.
const DOUBLINGS_AFTER_BREAK_MAX: u32 = 9;
/// Number of unanswered probes in a row after which the leader is cut off. A line that loses 30 % of its packets loses
/// so many in one of 50,000 cases, and a quorum of the followers must see that at the same time.
const UNANSWERED_MAX: u32 = 16;
/// Time for the answer to a probe, in addition to two round trips.
const ANSWER_MIN: Duration = Duration::from_millis(100);
/// Time between two probes that only measure the round trip.
const MEASURE_EVERY: Duration = Duration::from_secs(5);
/// The same while probes do not count.
const MEASURE_FIRST_EVERY: Duration = Duration::from_millis(500);
/// Probes count only while the host has accepted one within this time before the leader's last message. Otherwise a
/// firewall may block the probes of a healthy leader.
const TRUSTED: Duration = Duration::from_secs(12);
/// A measured time counts for one or two of these periods.
const MEMORY: Duration = Duration::from_secs(10);
/// Time after a broken connection in which a message does not end the doubt, because it may be older than the break.
const UNDER_WAY: Duration = Duration::from_millis(100);
/// A follower that wakes this much too late was paused itself, and may not have read the answers to its probes.
const PAUSED: Duration = Duration::from_millis(100);

/// Why a follower has given up its leader.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum LeaderLoss {
    /// The leader's host refuses connections, so the daemon has ended.
    Ended,
    /// The leader's host answers nothing.
    CutOff,
}

/// The result of a probe. A probe that does not reach the host has no result.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ProbeResult {
    /// The host accepted the connection.
    Accepted,
    /// The host answered that no program listens at the port.
    Refused,
    /// This manager could not send the probe, for example because it has no free file descriptor.
    NotSent,
}

/// The next step of a follower that watches its leader.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum WatchStep {
    /// Send one probe.
    Probe,
    /// Ask again at this time, or earlier if a probe has a result or a connection breaks.
    WaitUntil(Timestamp),
    /// Ask the other followers whether they have lost the leader too.
    Replace(LeaderLoss),
}

/// The longest of the recently measured times.
#[derive(Debug, Clone, Copy, Default)]
struct RecentMax {
    since: Timestamp,
    current: Duration,
    previous: Duration,
}

impl RecentMax {
    fn add(&mut self, measured: Duration, now: Timestamp) {
        if now.since(self.since) >= MEMORY {
            self.previous = std::mem::take(&mut self.current);
            self.since = now;
        }
        self.current = self.current.max(measured);
    }

    fn get(self) -> Duration {
        self.current.max(self.previous)
    }
}

/// The observations of one follower about one leader.
#[derive(Debug, Clone)]
pub struct LeaderContact {
    /// Time of the last message of the leader, or the start of the watch.
    heard: Timestamp,
    /// Gaps between messages. Absent before the first message.
    gaps: Option<RecentMax>,
    /// Round trips of probes. Absent while probes do not count, see [`TRUSTED`].
    round_trips: Option<RecentMax>,
    /// When the host last accepted a probe.
    accepted: Timestamp,
    /// When a connection of the leader broke.
    broken: Option<Timestamp>,
    /// Time of the last probe.
    probed: Option<Timestamp>,
    /// Probes since the last result or message.
    unanswered: u32,
    /// Results since the last message.
    answered: u32,
    /// When the follower should have asked for its next step.
    due: Timestamp,
    loss: Option<LeaderLoss>,
}

impl LeaderContact {
    /// Begins to watch a leader at `now`.
    pub fn new(now: Timestamp) -> Self {
        Self {
            heard: now,
            gaps: None,
            round_trips: None,
            accepted: now,
            broken: None,
            probed: None,
            unanswered: 0,
            answered: 0,
            due: now,
            loss: None,
        }
    }

    /// Records a message of the leader. It ends a loss too.
    pub fn heard(&mut self, now: Timestamp) {
        match &mut self.gaps {
            Some(gaps) => gaps.add(now.since(self.heard), now),
            None => self.gaps = Some(RecentMax::default()),
        }
        self.heard = now;
        self.round_trips = self.round_trips.filter(|_| now.since(self.accepted) < TRUSTED);
        self.broken = self.broken.filter(|at| now.since(*at) < UNDER_WAY);
        (self.unanswered, self.answered, self.loss) = (0, 0, None);
    }

    /// Records that a connection of the leader broke.
    pub fn broke(&mut self, now: Timestamp) {
        self.broken = Some(now);
    }

    /// Records the result of the probe that was sent at `sent`.
    pub fn probe_ended(&mut self, sent: Timestamp, result: ProbeResult, now: Timestamp) {
        let was_in_doubt = std::mem::take(&mut self.unanswered) > 0;
        self.answered = self.answered.saturating_add(was_in_doubt.into());
        match result {
            ProbeResult::Accepted => {
                self.accepted = now;
                self.loss = None;
                self.round_trips.get_or_insert_default().add(now.since(sent), now);
            }
            ProbeResult::Refused if was_in_doubt && sent >= self.heard => self.loss = Some(LeaderLoss::Ended),
            ProbeResult::Refused | ProbeResult::NotSent => {}
        }
    }

    /// Whether this follower has given up the leader.
    pub fn is_lost(&self) -> bool {
        self.loss.is_some()
    }

    /// Whether one more probe must stay unanswered before an election. If the other voters agree only long after the last
    /// probe, the whole network may have been down, and the leader may be back together with them.
    pub fn must_probe_again(&self, now: Timestamp) -> bool {
        let is_old = |probed| now.since(probed) > self.answer_limit() * 2;
        self.loss == Some(LeaderLoss::CutOff) && self.probed.is_some_and(is_old)
    }

    /// Time within which the leader's host answers a probe.
    pub fn answer_limit(&self) -> Duration {
        ANSWER_MIN + self.round_trips.unwrap_or_default().get() * 2
    }

    /// Decides the next step. The caller must carry it out: after [`WatchStep::Probe`], the probe counts as sent.
    pub fn next_step(&mut self, now: Timestamp) -> WatchStep {
        if let Some(loss) = self.loss {
            return WatchStep::Replace(loss);
        }
        if now.since(self.due) > PAUSED {
            self.unanswered = 0;
        }
        let probed = self.probed;
        let after_probe = |pause: Duration| probed.map_or(now, |at| at + pause);
        let doubt_at = self.broken.unwrap_or(self.heard + LATE);
        let is_in_doubt = self.round_trips.is_some() && now >= doubt_at;
        let is_silent = is_in_doubt && self.unanswered >= UNANSWERED_MAX;
        let at = if self.round_trips.is_none() {
            after_probe(MEASURE_FIRST_EVERY)
        } else if is_silent {
            let usual = self.gaps.unwrap_or_default().get();
            after_probe(self.answer_limit()).max(self.heard + usual * 3 / 2)
        } else if is_in_doubt {
            let is_answered_break = self.broken.is_some() && self.unanswered == 0;
            let (pause, doublings) = if is_answered_break {
                (PROBE_AFTER_BREAK, DOUBLINGS_AFTER_BREAK_MAX)
            } else {
                (PROBE_EVERY, DOUBLINGS_MAX)
            };
            after_probe(pause * (1 << self.answered.min(doublings)))
        } else {
            after_probe(MEASURE_EVERY).min(doubt_at)
        };
        self.due = at.max(now);
        if now < at {
            WatchStep::WaitUntil(at)
        } else if is_silent {
            WatchStep::Replace(*self.loss.insert(LeaderLoss::CutOff))
        } else {
            self.probed = Some(now);
            self.unanswered += u32::from(is_in_doubt);
            WatchStep::Probe
        }
    }
}

/// The answer of a voter that is still in the term of the lost leader.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct VoterOpinion {
    /// Whether the voter has lost the leader too.
    pub has_lost: bool,
    /// Term and index of the last entry in the voter's log.
    pub last: (u64, u64),
}

/// Decides how many voters may ask for votes before the manager `own` does. The longest log comes first, and among equal
/// logs the highest Raft ID, so that votes are not split. A voter without an opinion may have the longest log.
///
/// Returns `None` if the manager must not ask for votes: it is no voter, or no quorum has lost `leader` and would vote
/// for it. `opinions` includes that of `own`; `voters` has two sets while the members change.
pub fn campaign_turn(
    own: u64,
    leader: u64,
    voters: &[BTreeSet<u64>],
    opinions: &BTreeMap<u64, VoterOpinion>,
) -> Option<u32> {
    let all: BTreeSet<u64> = voters.iter().flatten().copied().collect();
    let last = opinions
        .get(&own)
        .filter(|o| o.has_lost && all.contains(&own))?
        .last;
    let supporters = (opinions.iter())
        .filter(|(_, opinion)| opinion.has_lost && opinion.last <= last)
        .map(|(id, _)| *id)
        .collect();
    let comes_first = |id: u64| id != leader && opinions.get(&id).is_none_or(|o| (o.last, id) > (last, own));
    is_quorum(&supporters, voters).then(|| all.iter().map(|id| u32::from(comes_first(*id))).sum())
}

#[cfg(test)]
mod tests {
    use std::ops::Range;

    use super::LeaderLoss::{CutOff, Ended};
    use super::ProbeResult::{Accepted, NotSent, Refused};
    use super::*;

    /// The last heartbeat before the fault of each row, in milliseconds.
    const FAULT: u64 = 30_000;
    /// Raft's own timeouts have replaced a silent leader by then.
    const END: u64 = FAULT + 3_000;

    /// A leader and the line to it. Times are in milliseconds.
    #[derive(Clone)]
    struct Story {
        /// Times at which heartbeats are lost, in addition to those of the fault.
        earlier_silence: Range<u64>,
        /// The heartbeats are lost from the fault until this time.
        back_at: u64,
        breaks_at: Option<u64>,
        /// The result of a probe that is sent at a time.
        host: fn(u64) -> Option<ProbeResult>,
        round_trip: u64,
        /// Times at which the follower does not run.
        paused: Range<u64>,
    }

    /// Returns when and why the follower gives up, and the number of its probes since the fault.
    fn watch(story: &Story) -> (Option<(u64, LeaderLoss)>, usize) {
        let mut contact = LeaderContact::new(Timestamp(0));
        let mut under_way: Vec<(u64, ProbeResult)> = Vec::new();
        let mut probes = 0;
        for ms in (0..END).filter(|ms| !story.paused.contains(ms)) {
            let now = Timestamp(ms);
            let is_silent = story.earlier_silence.contains(&ms) || (FAULT + 1..story.back_at).contains(&ms);
            if story.breaks_at == Some(ms) {
                contact.broke(now);
            }
            if ms % 250 == 0 && !is_silent {
                contact.heard(now);
            }
            // The step comes before the results, as after a pause that lets timers expire first.
            match contact.next_step(now) {
                WatchStep::Probe => {
                    probes += usize::from(ms > FAULT);
                    under_way.extend((story.host)(ms).map(|result| (ms, result)));
                }
                WatchStep::WaitUntil(at) => assert!(at > now),
                WatchStep::Replace(loss) => return (Some((ms - FAULT, loss)), probes),
            }
            for (sent, result) in under_way.extract_if(.., |(sent, _)| *sent + story.round_trip <= ms) {
                contact.probe_ended(Timestamp(sent), result, now);
            }
        }
        (None, probes)
    }

    #[test]
    fn a_follower_gives_up_only_a_leader_that_has_ended_or_is_cut_off() {
        let slow = Story {
            earlier_silence: 0..0,
            back_at: END,
            breaks_at: None,
            host: |_| Some(Accepted),
            round_trip: 1,
            paused: 0..0,
        };
        let story = |base: &Story, change: fn(&mut Story)| {
            let mut story = base.clone();
            change(&mut story);
            story
        };
        let cut = story(&slow, |s| s.host = |ms| (ms <= FAULT).then_some(Accepted));
        let ended = story(&slow, |s| {
            s.host = |ms| Some(if ms > FAULT { Refused } else { Accepted })
        });
        let killed = story(&ended, |s| s.breaks_at = Some(FAULT + 100));
        #[rustfmt::skip]
        let rows = [
            ("killed", killed.clone(), Some((102, Ended))),
            ("killed, and the port closes a moment later",
                story(&killed, |s| s.host = |ms| Some(if ms > FAULT + 110 { Refused } else { Accepted })), Some((114, Ended))),
            ("ended without a broken connection", ended.clone(), Some((377, Ended))),
            ("one connection to a live leader is reset", story(&slow, |s| (s.breaks_at, s.back_at) = (Some(FAULT + 100), 0)), None),
            ("the port refuses, but heartbeats arrive",
                story(&slow, |s| { s.back_at = 0; s.host = |ms| Some(if ms > 0 { Refused } else { Accepted }) }), None),
            ("the port has always refused", story(&killed, |s| s.host = |_| Some(Refused)), None),
            ("a firewall has always dropped probes", story(&slow, |s| s.host = |_| None), None),
            ("a firewall has dropped probes for a while", story(&slow, |s| s.host = |ms| (ms < 12_000).then_some(Accepted)), None),
            ("the daemon is slow or paused", slow.clone(), None),
            ("cut off", cut.clone(), Some((852, CutOff))),
            ("cut off on a long line", story(&cut, |s| s.round_trip = 200), Some((1_250, CutOff))),
            ("cut off for a moment", story(&cut, |s| s.back_at = FAULT + 750), None),
            ("cut off after a recent gap of a second",
                story(&cut, |s| s.earlier_silence = 25_001..26_000), Some((1_500, CutOff))),
            ("cut off long after such a gap", story(&cut, |s| s.earlier_silence = 5_001..6_000), Some((852, CutOff))),
            ("the line loses most probes", story(&slow, |s| s.host = |ms| (ms <= FAULT || ms % 200 < 50).then_some(Accepted)), None),
            ("the follower cannot send probes",
                story(&slow, |s| s.host = |ms| Some(if ms > FAULT { NotSent } else { Accepted })), None),
            ("the follower is paused", story(&slow, |s| s.paused = FAULT + 1..FAULT + 2_000), None),
            ("the follower is paused while all its probes are under way",
                story(&slow, |s| (s.round_trip, s.paused) = (400, FAULT + 760..FAULT + 2_000)), None),
        ];
        for (name, story, wanted) in rows {
            assert_eq!(watch(&story).0, wanted, "{name}");
        }
        assert_eq!(watch(&slow).1, 7, "probes of a paused leader");
    }

    #[test]
    fn a_message_of_the_leader_ends_the_loss_but_not_a_fresh_doubt() {
        let mut contact = LeaderContact::new(Timestamp(0));
        contact.probe_ended(Timestamp(0), Accepted, Timestamp(1));
        contact.broke(Timestamp(50));
        contact.heard(Timestamp(51));
        assert_eq!(contact.next_step(Timestamp(51)), WatchStep::Probe);
        contact.probe_ended(Timestamp(51), Refused, Timestamp(52));
        assert_eq!(contact.next_step(Timestamp(52)), WatchStep::Replace(Ended));
        contact.heard(Timestamp(200));
        assert_eq!(
            contact.next_step(Timestamp(200)),
            WatchStep::WaitUntil(Timestamp(575))
        );
    }

    #[test]
    fn a_late_agreement_needs_one_more_probe_and_its_answer_ends_the_loss() {
        let mut contact = LeaderContact::new(Timestamp(0));
        assert_eq!(contact.next_step(Timestamp(0)), WatchStep::Probe);
        contact.probe_ended(Timestamp(0), Accepted, Timestamp(0));
        let lost_at = (1..2_000).find(|ms| contact.next_step(Timestamp(*ms)) == WatchStep::Replace(CutOff));
        assert_eq!(lost_at, Some(850));
        assert!(!contact.must_probe_again(Timestamp(950)));
        assert!(contact.must_probe_again(Timestamp(951)));
        contact.probe_ended(Timestamp(1_500), Accepted, Timestamp(1_501));
        assert!(!contact.is_lost());
    }

    #[test]
    fn the_longest_log_asks_first_and_only_with_a_quorum_behind_it() {
        // The leader is manager 1, and manager 3 decides. An opinion is: Raft ID, has lost, term, index.
        type Row<'a> = (&'a str, &'a [&'a [u64]], &'a [(u64, bool, u64, u64)], Option<u32>);
        let (three, five): (&[u64], &[u64]) = (&[1, 2, 3], &[1, 2, 3, 4, 5]);
        #[rustfmt::skip]
        let rows: &[Row<'_>] = &[
            ("nobody else has answered", &[three], &[], None),
            ("the other follower hears the leader", &[three], &[(2, false, 2, 9)], None),
            ("equal logs: the higher ID", &[three], &[(2, true, 2, 9)], Some(0)),
            ("equal logs: the lower ID", &[&[1, 3, 4]], &[(4, true, 2, 9)], Some(1)),
            ("the longer log", &[&[1, 3, 4]], &[(4, true, 2, 8)], Some(0)),
            ("the shorter log cannot win", &[three], &[(2, true, 2, 10)], None),
            ("the term counts before the index", &[three], &[(2, true, 1, 20)], Some(0)),
            ("one of two managers", &[&[1, 3]], &[], None),
            ("a learner", &[&[1, 2, 4]], &[(2, true, 2, 9), (4, true, 2, 9)], None),
            ("two of five", &[five], &[(2, true, 2, 9)], None),
            ("a silent voter may come first", &[five], &[(2, true, 2, 9), (4, true, 2, 8)], Some(1)),
            ("a voter that has an empty log and hears the leader", &[five], &[(2, true, 2, 9), (4, true, 2, 8), (5, false, 0, 0)], Some(0)),
            ("a quorum of one set only", &[three, &[1, 4, 5]], &[(2, true, 2, 9), (4, true, 2, 8)], None),
        ];
        for (name, voters, others, wanted) in rows {
            let voters: Vec<BTreeSet<u64>> = voters.iter().map(|set| set.iter().copied().collect()).collect();
            let opinions = (others.iter().chain(&[(3, true, 2, 9)]))
                .map(|&(id, has_lost, term, index)| {
                    let last = (term, index);
                    (id, VoterOpinion { has_lost, last })
                })
                .collect();
            assert_eq!(campaign_turn(3, 1, &voters, &opinions), *wanted, "{name}");
        }
    }
}
