//! Decides which hosts are silent, so that new connections avoid them long before the managers declare them down.
//!
//! The agent sends small probes in rounds, and the kernel of the other host answers them. All times are numbers of
//! rounds. So an agent that was paused finds the answers waiting, and does not take its own pause for a silence.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::time::Duration;

use crate::peer_probes::{AvoidedPaths, OverlayPath};

/// Shortest time between two rounds. On a fast line, a host is silent three to four rounds after its last answer.
pub const ROUND_EVERY: Duration = Duration::from_millis(100);
/// Most paths that one round probes of each kind: answering, doubtful and silent ones. More paths take turns. So an idle
/// host sends at most 160 probes per second.
pub const PATHS_PER_ROUND: usize = 16;
/// Number of probes in a round on a path whose answer is late. If a line loses 30 % in each direction, all of them are
/// lost in one of 200 rounds.
const COPIES: usize = 8;
/// Rounds with copies before a path is silent that has never answered, so that its round trip is unknown.
const FIRST_PATIENCE: u64 = 9;
/// Longest wait for an answer, in rounds, that makes the agent more patient. A longer one was an outage.
const DELAY_MAX: u64 = 15;
/// A long wait is remembered for one to two times this number of rounds.
const MEMORY: u64 = 300;
/// Probes in a row that a silent host must answer, so that a line that loses nearly everything stays unused.
const ANSWERS_TO_RETURN: u32 = 3;
/// An answer proves for this number of rounds that a path works, even if the slow probes were lost.
const PROOF_LASTS: u64 = 70;
/// Most unanswered rounds that are remembered for a path. An answer to an older one is ignored.
const UNANSWERED_MAX: usize = 64;

/// The probes of one round.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ProbeRound {
    /// The number that the probes carry, and that their answers return.
    pub number: u16,
    /// Path → number of probes to send on it.
    pub probes: BTreeMap<OverlayPath, usize>,
}

/// What the probes have shown about one path.
#[derive(Debug, Default)]
struct PathRecord {
    /// The rounds with a probe since the last answered one, the oldest first.
    unanswered: VecDeque<u64>,
    /// The round in which the last answer was read, and the rounds that it took: 1 on a fast line.
    last_answer: Option<(u64, u64)>,
    /// The longest wait for an answer in the previous and in the present period of [`MEMORY`].
    longest_waits: [u64; 2],
    period_began: u64,
    /// Rounds with copies since the last answer.
    doubts: u64,
    answers_in_a_row: u32,
    is_silent: bool,
}

impl PathRecord {
    /// Takes the numbers of the answers that were read in a round.
    fn take_answers(&mut self, numbers: &BTreeSet<u16>, round: u64) {
        let is_answered = |sent: &u64| numbers.contains(&number_of(*sent));
        let Some(newest) = self.unanswered.iter().rposition(is_answered) else {
            return;
        };
        let (wait, round_trip) = (round - self.unanswered[0], round - self.unanswered[newest]);
        for sent in self.unanswered.drain(..=newest) {
            let in_a_row = self.answers_in_a_row.saturating_add(1);
            self.answers_in_a_row = if is_answered(&sent) { in_a_row } else { 0 };
        }
        if round - self.period_began >= MEMORY {
            (self.longest_waits, self.period_began) = ([self.longest_waits[1], 0], round);
        }
        // Before the first answer, the other host may not have known this one.
        if self.last_answer.is_some() && wait <= DELAY_MAX {
            self.longest_waits[1] = self.longest_waits[1].max(wait);
        }
        self.last_answer = Some((round, round_trip));
        self.doubts = 0;
        self.is_silent &= self.answers_in_a_row < ANSWERS_TO_RETURN;
    }

    /// Whether an answer is missing after the time that the last one took.
    fn is_late(&self, round: u64) -> bool {
        let round_trip = self.last_answer.map_or(1, |(_, round_trip)| round_trip);
        (self.unanswered.front()).is_some_and(|sent| round - sent >= round_trip)
    }

    /// The rounds with copies after which the host is silent. The copies of two rounds have time to return, and a line that
    /// has recently lost or delayed answers gets one and a half times that delay in addition.
    fn patience(&self) -> u64 {
        self.last_answer.map_or(FIRST_PATIENCE, |(_, round_trip)| {
            let longest = self.longest_waits[0].max(self.longest_waits[1]);
            round_trip + 1 + longest.saturating_sub(round_trip) * 3 / 2
        })
    }

    fn is_proven(&self, round: u64) -> bool {
        !self.is_silent && self.last_answer.is_some_and(|(at, _)| round - at < PROOF_LASTS)
    }
}

/// The number that the probes of a round carry.
fn number_of(round: u64) -> u16 {
    let [low, high, ..] = round.to_le_bytes();
    u16::from_le_bytes([low, high])
}

/// Plans the fast probes, and decides from their answers which paths new connections avoid.
#[derive(Debug, Default)]
pub struct SilenceDetector {
    round: u64,
    paths: BTreeMap<OverlayPath, PathRecord>,
    /// The last answering path and the last silent path that had their turn.
    turns: [Option<OverlayPath>; 2],
    /// The result of the slow probes.
    unreached: BTreeSet<OverlayPath>,
}

impl SilenceDetector {
    /// Sets the paths to probe. A new path counts as answering.
    pub fn watch(&mut self, paths: &BTreeSet<OverlayPath>) {
        self.paths.retain(|path, _| paths.contains(path));
        for path in paths {
            self.paths.entry(*path).or_default();
        }
    }

    /// Takes the paths on which the slow probes get no answer. If they get one again, the path is not silent any more: after
    /// the loss of thousands of hosts, its turn may be far away.
    pub fn set_unreached(&mut self, unreached: BTreeSet<OverlayPath>) {
        for path in self.unreached.difference(&unreached) {
            if let Some(record) = self.paths.get_mut(path) {
                (record.is_silent, record.doubts) = (false, 0);
            }
        }
        self.unreached = unreached;
    }

    /// Takes the answers that have arrived, each with its path and number, and returns the next probes. Wait [`ROUND_EVERY`]
    /// between sending them and the next call. Repeated and unknown answers are ignored.
    pub fn next_round(&mut self, answers: impl IntoIterator<Item = (OverlayPath, u16)>) -> ProbeRound {
        self.round += 1;
        let round = self.round;
        let mut numbers: BTreeMap<OverlayPath, BTreeSet<u16>> = BTreeMap::new();
        for (path, number) in answers {
            numbers.entry(path).or_default().insert(number);
        }
        let mut urgent = Vec::new();
        for (path, record) in &mut self.paths {
            if let Some(numbers) = numbers.get(path) {
                record.take_answers(numbers, round);
            }
            if record.doubts >= record.patience() {
                (record.is_silent, record.answers_in_a_row) = (true, 0);
            }
            if !record.is_silent && record.is_late(round) {
                urgent.push((*path, record));
            }
        }
        // The oldest doubts come first, so that they end even if many hosts are lost together.
        urgent.sort_by_key(|(_, record)| std::cmp::Reverse(record.doubts));
        let mut probes = BTreeMap::new();
        for (path, record) in urgent.into_iter().take(PATHS_PER_ROUND) {
            record.doubts += 1;
            probes.insert(path, COPIES);
        }
        for is_silent in [false, true] {
            for path in self.take_turn(is_silent) {
                probes.entry(path).or_insert(1);
            }
        }
        for path in probes.keys() {
            let unanswered = &mut self.paths.entry(*path).or_default().unanswered;
            if unanswered.len() == UNANSWERED_MAX {
                unanswered.pop_front();
            }
            unanswered.push_back(round);
        }
        ProbeRound {
            number: number_of(round),
            probes,
        }
    }

    /// Returns the next silent paths, or the next other paths.
    fn take_turn(&mut self, is_silent: bool) -> Vec<OverlayPath> {
        let last = &mut self.turns[usize::from(is_silent)];
        let of_kind = (self.paths.iter())
            .filter(|(_, record)| record.is_silent == is_silent)
            .map(|(path, _)| *path);
        let later = of_kind.clone().filter(|path| Some(*path) > *last);
        let earlier = of_kind.take_while(|path| Some(*path) <= *last);
        let next: Vec<OverlayPath> = later.chain(earlier).take(PATHS_PER_ROUND).collect();
        *last = next.last().copied();
        next
    }

    /// Notes that this host could not send a probe, so the missing answer says nothing about the other host.
    pub fn not_sent(&mut self, path: OverlayPath) {
        if let Some(record) = self.paths.get_mut(&path) {
            record.unanswered.clear();
            (record.is_silent, record.doubts) = (false, 0);
        }
    }

    /// The paths that new connections avoid.
    pub fn avoided(&self) -> AvoidedPaths {
        let is_proven = |path: &OverlayPath| self.paths.get(path).is_some_and(|r| r.is_proven(self.round));
        let unreached: BTreeSet<_> = (self.unreached.iter().copied())
            .filter(|path| !is_proven(path))
            .collect();
        let silent = (self.paths.iter())
            .filter(|(path, record)| record.is_silent && !unreached.contains(path))
            .map(|(path, _)| *path)
            .collect();
        AvoidedPaths { silent, unreached }
    }
}

#[cfg(test)]
#[path = "silent_hosts_tests.rs"]
mod tests;
