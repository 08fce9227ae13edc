//! Gives a recorded life to rswarm, and finds its first difference from Compose.

use std::collections::BTreeSet;
use std::{io, thread};

use hosts::CommandOutput;

use super::detour::{passage, record_for};
use super::excuses::{History, WayOn, deploys};
use super::life::{Record, Step};
use super::player::Player;
use crate::entrances::{Entrances, Passage};
use crate::observation::{Mismatch, Observation};
use crate::record::Answer;
use crate::site::Site;
use crate::verdict::{Candidate, Ending, HOLD, LONG_HOLD, Verdict, Wait, other_ending};

/// A command may meet two wrong managers and two guards.
const REFUSALS_MAX: usize = 4;

struct Replay<'a> {
    candidate: &'a Candidate,
    record: &'a Record,
    player: Player<'a>,
    entrances: Option<Entrances<'a>>,
    seen: Vec<Observation>,
    /// The managers that have deployed.
    origins: BTreeSet<usize>,
    /// Whether another manager than that of the last command has deployed.
    has_other_origin: bool,
    verdict: Verdict,
}

pub(super) fn replay(candidate: &Candidate, record: &Record) -> io::Result<Verdict> {
    let record = &record_for(candidate.detour, record.clone());
    let site = Site::cluster(&candidate.rswarm, candidate.hosts)?;
    let player = Player::new(&site, (&candidate.rswarm, "compose"), &record.life.files, None)?;
    let mut replay = Replay {
        candidate,
        record,
        player,
        entrances: candidate.entrances(&site)?,
        seen: Vec::new(),
        origins: BTreeSet::new(),
        has_other_origin: false,
        verdict: Verdict::default(),
    };
    for (index, step) in record.life.steps.iter().enumerate() {
        replay.verdict.unjudged = defect_of_judge(&record.answers[index]);
        if replay.verdict.unjudged.is_some() {
            break;
        }
        let Ending::Taken(output) = replay.take(step.clone())? else {
            replay.verdict.ends_early = !replay.verdict.lacks_step;
            break;
        };
        let output = output.as_ref();
        let warnings = output
            .filter(|output| output.ok())
            .map_or("", |output| output.err.as_str());
        let ending = output.and_then(|output| other_ending(output, record.answers[index].failure.as_deref()));
        replay.verdict.difference = candidate.difference(index, step, step.line().verb, ending, || {
            replay.settle(step, warnings)
        });
        if replay.verdict.difference.is_some() || replay.verdict.ends_early {
            break;
        }
        replay.player.watch.end_step();
        replay.verdict.agreed_steps += 1;
    }
    Ok(replay.verdict)
}

/// Names the defect by which Compose has failed a sound command. Such an answer is no expectation.
fn defect_of_judge(answer: &Answer) -> Option<&'static str> {
    let failure = answer.failure.as_deref()?;
    if failure.contains("distinct values on 'mem_limit'") {
        Some("refuses mem_limit beside a limit for CPUs")
    } else if failure.contains(": network ") && failure.ends_with(" not found") {
        Some("has removed the network of a stopped container")
    } else {
        None
    }
}

pub(super) fn add_flag(command: &mut String, verb: &str, flag: &str) {
    let mut words: Vec<&str> = command.split(' ').collect();
    words.insert(words.iter().take_while(|word| **word != verb).count() + 1, flag);
    *command = words.join(" ");
}

impl Replay<'_> {
    /// Takes a step as it is recorded, or by the detour.
    fn send(&mut self, step: &Step) -> io::Result<Option<CommandOutput>> {
        let Some((entrances, detour)) = self.entrances.as_ref().zip(self.candidate.detour) else {
            return self.player.take(step);
        };
        let passage = passage(entrances, detour, step, self.record, self.seen.len())?;
        if matches!(passage, Passage::Usual) {
            return self.player.take(step);
        }
        self.verdict
            .take_detour(entrances, &passage, &mut self.player.watch)
    }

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
            let (Some(output), Step::Command { compose, manager }) = (self.send(&step)?, &mut step) else {
                return Ok(if self.verdict.lacks_step {
                    Ending::LifeEnds
                } else {
                    Ending::Taken(None)
                });
            };
            self.verdict
                .transcript
                .extend(output.all().lines().map(|line| format!("    > {line}\n")));
            let origin = *manager % usize::from(self.candidate.hosts);
            self.has_other_origin = self.origins.iter().any(|other| *other != origin);
            let history = History {
                record: self.record,
                seen: &self.seen,
                has_other_origin: self.has_other_origin,
            };
            // A program may need a moment after its start, and a command that has warned may be excused by what it sees.
            if output.err.contains("WARNING") {
                thread::sleep(HOLD);
            }
            let found = self.player.observe();
            let mismatches = history.unexcused(&found);
            let last_excuse = match output.code {
                Some(0) => history.excuse_leftovers(&mismatches),
                Some(1) => mismatches
                    .iter()
                    .find_map(|mismatch| history.excuse_failure(&output.err, mismatch)),
                _ => None,
            };
            if let Some(row) = last_excuse {
                // Other mismatches may follow from the start of that service, or be faults.
                if !output.ok() && !self.agrees_apart_from_failure(&verb, &output.err) {
                    self.verdict.unjudged =
                        Some("has started a service that waits in rswarm, and more differs");
                }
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

    /// Waits until each mismatch after a command that has failed with `message` has a row. Returns whether that has happened.
    fn agrees_apart_from_failure(&mut self, verb: &str, message: &str) -> bool {
        let history = History {
            record: self.record,
            seen: &self.seen,
            has_other_origin: self.has_other_origin,
        };
        let mut wait = Wait::new(self.candidate, HOLD);
        loop {
            let found = self.player.observe();
            let mut mismatches = history.unexcused(&found);
            mismatches.retain(|mismatch| {
                history.excuse_failure(message, mismatch).is_none()
                    && !self.candidate.ignores(verb, &mismatch.kind())
            });
            if wait.is_over(&mismatches, &self.player.watch) {
                self.verdict.transcript += &found.to_string();
                return mismatches.is_empty();
            }
            wait.pause();
        }
    }

    fn stays(&mut self, before: &Observation) -> bool {
        thread::sleep(HOLD);
        self.player.observe() == *before
    }

    /// Waits until the containers agree with the record for a while. Returns the mismatches that outlast the patience.
    fn settle(&mut self, step: &Step, warnings: &str) -> Vec<Mismatch> {
        let index = self.seen.len();
        let history = History {
            record: self.record,
            seen: &self.seen,
            has_other_origin: self.has_other_origin,
        };
        let is_last = index + 1 == self.record.answers.len();
        let hold = if is_last || matches!(step, Step::Crash { .. }) {
            LONG_HOLD
        } else {
            HOLD
        };
        let mut wait = Wait::new(self.candidate, hold);
        loop {
            let found = self.player.observe();
            let mut mismatches = self.record.answers[index].seen.mismatches(&found);
            let (mut excused, mut ends_early) = (Vec::new(), false);
            mismatches.retain(|mismatch| {
                let mut row = history.excuse(mismatch, &found);
                if row.is_none() {
                    row = history.excuse_warned(warnings, mismatch, &found);
                    ends_early |= row.is_some();
                }
                excused.extend(row);
                row.is_none() && !self.candidate.ignores(step.line().verb, &mismatch.kind())
            });
            if wait.is_over(&mismatches, &self.player.watch) {
                self.verdict.excused.extend(excused);
                self.verdict.ends_early = ends_early && mismatches.is_empty();
                self.verdict.transcript += &found.to_string();
                self.seen.push(found);
                return mismatches;
            }
            wait.pause();
        }
    }
}
