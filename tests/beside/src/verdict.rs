//! The program under test, the time that it gets, and the result of a life.

use std::collections::BTreeSet;
use std::path::PathBuf;
use std::time::{Duration, Instant};
use std::{fmt, io, thread};

use hosts::CommandOutput;

use crate::entrances::{Detour, Entrances, Passage};
use crate::observation::Mismatch;
use crate::site::{POLL_INTERVAL, Site};
use crate::watch::Watch;

/// Agreement must last so long, because a cluster may act after its command has ended. A later act shows in the next step.
pub(crate) const HOLD: Duration = Duration::from_millis(600);
/// The same after a crash and at the end of a life. It is twice the default delay of a restart.
pub(crate) const LONG_HOLD: Duration = Duration::from_secs(10);
/// The exit code of a panic, which agrees with no failure of the judge.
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
    /// The way of the deploys; absent: the recorded commands.
    pub detour: Option<Detour>,
}

/// The result of one life.
#[derive(Debug, Default)]
pub struct Verdict {
    /// The first difference that is not on the list.
    pub difference: Option<Difference>,
    /// The later differences, if the life goes on after the first.
    pub further: Vec<Difference>,
    /// The rows of the list that the life has needed.
    pub excused: BTreeSet<&'static str>,
    /// Whether the life has ended at a row of the list, after which no command gives the state of the judge.
    pub ends_early: bool,
    /// The defect or act of the judge at which the life has ended without a verdict.
    pub unjudged: Option<&'static str>,
    /// Whether the life has ended at a step that the detour does not have.
    pub lacks_step: bool,
    /// The number of deploys that have taken the detour.
    pub detours: usize,
    /// The number of steps that have agreed.
    pub agreed_steps: usize,
    /// The commands with their output, and the observations.
    pub transcript: String,
}

impl Verdict {
    /// Takes and counts a step that is not taken as recorded. There is no output if the detour lacks it.
    pub(crate) fn take_detour(
        &mut self,
        entrances: &Entrances,
        passage: &Passage,
        watch: &mut Watch,
    ) -> io::Result<Option<CommandOutput>> {
        let Passage::Through(delivery) = passage else {
            self.lacks_step = true;
            return Ok(None);
        };
        self.detours += 1;
        watch.during(|| entrances.deliver(delivery)).map(Some)
    }
}

/// The names in the first column of a page of differences.
pub(crate) fn listed_rows(page: &str) -> impl Iterator<Item = &str> {
    page.lines()
        .filter_map(|line| line.strip_prefix("| `")?.split('`').next())
}

/// The end of a step, after the refusals that the list allows.
pub(crate) enum Ending {
    Taken(Option<CommandOutput>),
    LifeEnds,
}

/// A step with another effect than in the real tool.
#[derive(Debug, Clone)]
pub struct Difference {
    pub(crate) step: usize,
    /// The verb of the step and the kind of its first mismatch, such as `up:new-not-kept`.
    pub(crate) kind: String,
    pub(crate) details: Vec<String>,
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

impl Candidate {
    /// Opens the entrances of a site, if the deploys take a detour.
    pub(crate) fn entrances<'a>(&'a self, site: &'a Site) -> io::Result<Option<Entrances<'a>>> {
        self.detour
            .map(|_| Entrances::open(site, &self.rswarm))
            .transpose()
    }

    /// Judges a step by the end of its command, and then by the mismatches that stay.
    pub(crate) fn difference(
        &self,
        index: usize,
        step: &impl fmt::Display,
        verb: &str,
        ending: Option<(String, Vec<String>)>,
        settle: impl FnOnce() -> Vec<Mismatch>,
    ) -> Option<Difference> {
        let (kind, mut details) = ending.filter(|(kind, _)| !self.ignores(verb, kind)).or_else(|| {
            let mismatches = settle();
            Some((
                mismatches.first()?.kind(),
                mismatches.iter().map(Mismatch::to_string).collect(),
            ))
        })?;
        details.insert(0, step.to_string());
        Some(Difference {
            step: index,
            kind: format!("{verb}:{kind}"),
            details,
        })
    }

    pub(crate) fn ignores(&self, verb: &str, kind: &str) -> bool {
        self.ignored
            .iter()
            .any(|ignored| ignored == kind || ignored.split_once(':') == Some((verb, kind)))
    }
}

/// Returns a kind and details if a command has ended otherwise than in the real tool.
pub(crate) fn other_ending(output: &CommandOutput, failure: Option<&str>) -> Option<(String, Vec<String>)> {
    let (kind, words) = match (output.code, failure) {
        (None, _) => ("hangs", output.err.clone()),
        (Some(PANIC), _) => ("panics", output.err.clone()),
        (Some(0), Some(failure)) => ("succeeds", format!("the judge says: {failure}")),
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

/// The wait until the containers agree with a record for a while, or the patience ends.
pub(crate) struct Wait {
    patience: Duration,
    hold: Duration,
    began: Instant,
    agreed: Option<Instant>,
}

impl Wait {
    pub(crate) fn new(candidate: &Candidate, hold: Duration) -> Self {
        Self {
            patience: candidate.patience,
            hold,
            began: Instant::now(),
            agreed: None,
        }
    }

    pub(crate) fn is_over(&mut self, mismatches: &[Mismatch], watch: &Watch) -> bool {
        if mismatches.is_empty() && !watch.has_unfinished_runs() {
            return self.agreed.get_or_insert_with(Instant::now).elapsed() >= self.hold;
        }
        self.agreed = None;
        // A run that agrees gets more time for its end.
        self.began.elapsed() > self.patience * if mismatches.is_empty() { 4 } else { 1 }
    }

    pub(crate) fn pause(&self) {
        thread::sleep(POLL_INTERVAL.max(self.began.elapsed() / 8));
    }
}
