//! Gives a recorded life to rswarm, and finds its first difference from Compose.

use std::collections::BTreeSet;
use std::path::PathBuf;
use std::time::{Duration, Instant};
use std::{fmt, io, thread};

use hosts::CommandOutput;

use super::excuses::{History, WayOn, deploys};
use super::life::Step;
use super::player::Player;
use super::record::Record;
use crate::observation::{Mismatch, Observation};
use crate::site::{POLL_INTERVAL, Site};

/// Agreement must last so long, because a cluster may act after its command has ended. A later act shows in the next step.
const HOLD: Duration = Duration::from_millis(600);
/// The same after a crash and at the end of a life. It is twice the default delay of a restart.
const LONG_HOLD: Duration = Duration::from_secs(10);
/// A command may meet two wrong managers and two guards.
const REFUSALS_MAX: usize = 4;
/// The exit code of a panic, which agrees with no failure of Compose.
const PANIC: i32 = 101;

/// A program of rswarm, and the way to test it.
#[derive(Debug, Clone)]
pub struct Candidate {
    /// The absolute path of the program.
    pub rswarm: PathBuf,
    /// The number of hosts, which are all managers.
    pub hosts: u8,
    /// The time in which the containers must reach the recorded state after a step.
    pub patience: Duration,
    /// Kinds that do not count, such as `restart:hostname`, or `hostname` after any step.
    pub ignored: Vec<String>,
}

/// The result of one life.
#[derive(Debug, Default)]
pub struct Verdict {
    /// The first difference that is not on the list.
    pub difference: Option<Difference>,
    /// The rows of the list that the life has needed.
    pub excused: BTreeSet<&'static str>,
    /// The defect of Compose at which the life has ended without a verdict.
    pub unjudged: Option<&'static str>,
    /// The number of steps that have agreed.
    pub agreed_steps: usize,
    /// The commands with their output, and the observations.
    pub transcript: String,
}

/// A step with another effect than in Compose.
#[derive(Debug, Clone)]
pub struct Difference {
    pub(super) step: usize,
    /// The verb of the step and the kind of its first mismatch, such as `up:new-not-kept`.
    pub(super) kind: String,
    pub(super) details: Vec<String>,
}

impl fmt::Display for Difference {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(
            f,
            "{} in step {}: {}",
            self.kind,
            self.step,
            self.details.join("\n    ")
        )
    }
}

struct Replay<'a> {
    candidate: &'a Candidate,
    record: &'a Record,
    player: Player<'a>,
    seen: Vec<Observation>,
    /// The managers that have deployed.
    origins: BTreeSet<usize>,
    verdict: Verdict,
}

/// The end of a step, after the refusals that the list allows.
enum Ending {
    Taken(Option<CommandOutput>),
    LifeEnds,
}

impl Candidate {
    /// Replays a record on a new cluster.
    ///
    /// # Errors
    /// If the cluster cannot be made, or a step cannot be taken.
    pub fn replay(&self, record: &Record) -> io::Result<Verdict> {
        let site = Site::cluster(&self.rswarm, self.hosts)?;
        let player = Player::new(&site, (&self.rswarm, "compose"), &record.life.files)?;
        let mut replay = Replay {
            candidate: self,
            record,
            player,
            seen: Vec::new(),
            origins: BTreeSet::new(),
            verdict: Verdict::default(),
        };
        for (index, step) in record.life.steps.iter().enumerate() {
            replay.verdict.unjudged = record.answers[index].defect_of_judge();
            if replay.verdict.unjudged.is_some() {
                break;
            }
            let Ending::Taken(output) = replay.take(step.clone())? else {
                break;
            };
            let ending =
                output.and_then(|output| other_ending(&output, record.answers[index].failure.as_deref()));
            let found = ending.filter(|(kind, _)| !self.ignores(step, kind)).or_else(|| {
                let mismatches = replay.settle(step);
                Some((
                    mismatches.first()?.kind(),
                    mismatches.iter().map(Mismatch::to_string).collect(),
                ))
            });
            if let Some((kind, mut details)) = found {
                details.insert(0, step.to_string());
                replay.verdict.difference = Some(Difference {
                    step: index,
                    kind: format!("{}:{kind}", step.line().verb),
                    details,
                });
                break;
            }
            replay.player.end_step();
            replay.verdict.agreed_steps += 1;
        }
        Ok(replay.verdict)
    }

    fn ignores(&self, step: &Step, kind: &str) -> bool {
        self.ignored
            .iter()
            .any(|ignored| ignored == kind || ignored.split_once(':') == Some((step.line().verb, kind)))
    }
}

/// Returns a kind and details if a command has ended otherwise than in Compose.
fn other_ending(output: &CommandOutput, failure: Option<&str>) -> Option<(String, Vec<String>)> {
    let (kind, words) = match (output.code, failure) {
        (None, _) => ("hangs", output.err.clone()),
        (Some(PANIC), _) => ("panics", output.err.clone()),
        (Some(0), Some(failure)) => ("succeeds", format!("Compose says: {failure}")),
        (Some(0), None) | (Some(_), Some(_)) => return None,
        (Some(_), None) => ("fails", output.err.clone()),
    };
    let lines: Vec<String> = words
        .lines()
        .filter(|line| !line.is_empty())
        .map(str::to_owned)
        .collect();
    Some((kind.to_owned(), lines[lines.len().saturating_sub(4)..].to_vec()))
}

fn add_flag(command: &mut String, verb: &str, flag: &str) {
    let mut words: Vec<&str> = command.split(' ').collect();
    words.insert(words.iter().take_while(|word| **word != verb).count() + 1, flag);
    *command = words.join(" ");
}

impl Replay<'_> {
    fn take(&mut self, mut step: Step) -> io::Result<Ending> {
        let before = self.player.observe();
        let (verb, deploys) = (step.line().verb.to_owned(), deploys(&step));
        let history = History {
            record: self.record,
            seen: &self.seen,
            has_other_origin: false,
        };
        if let (Some((row, flag)), Step::Command { compose, .. }) = (history.flag_in_advance(), &mut step) {
            self.verdict.excused.insert(row);
            add_flag(compose, &verb, flag);
        }
        let mut refusals = 0;
        loop {
            self.verdict.transcript += &format!("  step {}: {step}\n", self.seen.len());
            let (Some(output), Step::Command { compose, manager }) = (self.player.take(&step)?, &mut step)
            else {
                return Ok(Ending::Taken(None));
            };
            self.verdict
                .transcript
                .extend(output.all().lines().map(|line| format!("    > {line}\n")));
            let origin = *manager % usize::from(self.candidate.hosts);
            let history = History {
                record: self.record,
                seen: &self.seen,
                has_other_origin: self.origins.iter().any(|other| *other != origin),
            };
            // A program may need a moment after its start, and a command that has warned may be excused by what it sees.
            if output.err.contains("WARNING") {
                thread::sleep(HOLD);
            }
            let found = self.player.observe();
            let mismatches = history.unexcused(&found);
            let last_excuse = match output.code {
                Some(0) if deploys => history.excuse_kept_image(&output.err, &mismatches),
                Some(0) => history
                    .excuse_leftovers(&mismatches)
                    .or_else(|| history.excuse_foreign_copy(&output.err, &mismatches)),
                Some(1) => history.excuse_failure(&output.err, &found),
                _ => None,
            };
            if let Some(row) = last_excuse {
                self.verdict.excused.insert(row);
                return Ok(Ending::LifeEnds);
            }
            let excuse = history
                .excuse_refusal(&output.err, &before)
                .filter(|_| output.code == Some(1) && refusals < REFUSALS_MAX);
            let Some((row, way_on)) = excuse.filter(|_| self.stays(&before)) else {
                self.origins.extend(deploys.then_some(origin));
                return Ok(Ending::Taken(Some(output)));
            };
            self.verdict.excused.insert(row);
            refusals += 1;
            match way_on {
                WayOn::Flag(flag) => add_flag(compose, &verb, flag),
                WayOn::NextManager => *manager += 1,
                WayOn::End => return Ok(Ending::LifeEnds),
            }
        }
    }

    fn stays(&mut self, before: &Observation) -> bool {
        thread::sleep(HOLD);
        self.player.observe() == *before
    }

    /// Waits until the containers agree with the record for a while. Returns the mismatches that outlast the patience.
    fn settle(&mut self, step: &Step) -> Vec<Mismatch> {
        let index = self.seen.len();
        let history = History {
            record: self.record,
            seen: &self.seen,
            has_other_origin: false,
        };
        let is_last = index + 1 == self.record.answers.len();
        let hold = if is_last || matches!(step, Step::Crash { .. }) {
            LONG_HOLD
        } else {
            HOLD
        };
        let (began, mut agreed) = (Instant::now(), None);
        loop {
            let found = self.player.observe();
            let mut mismatches = self.record.answers[index].seen.mismatches(&found);
            let mut excused = Vec::new();
            mismatches.retain(|mismatch| {
                let row = history.excuse(mismatch, &found);
                excused.extend(row);
                row.is_none() && !self.candidate.ignores(step, &mismatch.kind())
            });
            let is_over = if mismatches.is_empty() && !self.player.has_unfinished_runs() {
                agreed.get_or_insert_with(Instant::now).elapsed() >= hold
            } else {
                agreed = None;
                // A run that agrees gets more time for its end.
                began.elapsed() > self.candidate.patience * if mismatches.is_empty() { 4 } else { 1 }
            };
            if is_over {
                self.verdict.excused.extend(excused);
                self.verdict.transcript += &found.to_string();
                self.seen.push(found);
                return mismatches;
            }
            thread::sleep(POLL_INTERVAL.max(began.elapsed() / 8));
        }
    }
}
