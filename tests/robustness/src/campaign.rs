//! A long run: new seeds for a given time, a folder for each failure, and the table of overlaps.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, Instant};
use std::{fs, io, thread};

use parking_lot::Mutex;

use crate::catalogue;
use crate::draw::draw;
use crate::patience::RoundCount;
use crate::programs::Programs;
use crate::run::{Report, run};
use crate::schedule::Schedule;
use crate::shrink::shrink;

/// Pairs of a step and a fault that a long run must have, or else it proves less than it says. Each name is the beginning of the names
/// of actions.
const NEEDED_OVERLAPS: &[(&str, &str)] = &[
    ("web-", "daemon-away"),
    ("ledger-", "daemon-away"),
    ("project-", "daemon-away"),
    ("follow-", "killed-at-a-fetch"),
    ("", "power-cut"),
    ("", "network-cut"),
];
/// With fewer seeds, a needed pair may be missing by chance.
const NEEDED_AFTER_SEEDS: usize = 60;

/// The settings of a long run.
#[derive(Debug)]
pub struct Campaign {
    /// The programs of each run.
    pub programs: Programs,
    /// The time that a cluster may take for anything.
    pub patience: Duration,
    /// The time for cutting down new failures, after the seeds.
    pub shrink_time: Duration,
    /// Gets a folder for each seed with a failure.
    pub folder: PathBuf,
}

impl Campaign {
    /// Begins one seed after the other for `time`, on so many clusters side by side, and prints their failures. Returns whether all
    /// failures are known, most rounds were clean, and the needed overlaps have occurred.
    ///
    /// # Errors
    /// If the folder cannot be written.
    pub fn run_seeds(&self, first: u64, time: Duration, clusters: usize) -> io::Result<bool> {
        let (end, next, reports) = (
            Instant::now() + time,
            AtomicU64::new(first),
            Mutex::new(Vec::new()),
        );
        let work = || {
            while Instant::now() < end {
                let (seed, began) = (next.fetch_add(1, Ordering::Relaxed), Instant::now());
                let mut report = run(&self.programs, &draw(seed), self.patience);
                let lines: String = report
                    .failures
                    .iter()
                    .map(|f| format!("\n    {}", first_line(&f.to_string())))
                    .collect();
                let (took, rounds) = (began.elapsed().as_secs(), report.rounds);
                println!(
                    "seed {seed}: {took} s, {rounds}, {} failures{lines}",
                    report.failures.len()
                );
                if !report.failures.is_empty() {
                    save(&self.folder.join(seed.to_string()), &draw(seed), &report)?;
                }
                report.logs.clear();
                reports.lock().push((seed, report));
            }
            io::Result::Ok(())
        };
        thread::scope(|scope| {
            let threads: Vec<_> = (0..clusters).map(|_| scope.spawn(work)).collect();
            threads.into_iter().try_for_each(|thread| {
                thread
                    .join()
                    .map_err(|_| io::Error::other("a run has panicked"))?
            })
        })?;

        let reports = reports.into_inner();
        let has_overlaps = print_overlaps(&reports);
        let is_mostly_clean = print_rounds(&reports);
        let failed: Vec<_> = reports
            .iter()
            .filter(|(_, report)| report.new_failure().is_some())
            .collect();
        println!(
            "{} seeds, {} with a new failure; see {}",
            reports.len(),
            failed.len(),
            self.folder.display()
        );
        let deadline = Instant::now() + self.shrink_time;
        for (seed, report) in &failed {
            self.cut_down(
                &draw(*seed),
                report,
                deadline,
                &self.folder.join(format!("{seed}-short")),
            )?;
        }
        Ok(failed.is_empty() && has_overlaps && is_mostly_clean)
    }

    /// Runs one schedule, prints its transcript, and cuts a new failure down. Returns whether all failures are known.
    ///
    /// # Errors
    /// If the folder cannot be written.
    pub fn run_schedule(&self, schedule: &Schedule) -> io::Result<bool> {
        let report = run(&self.programs, schedule, self.patience);
        println!("{}", describe(&report));
        save(&self.folder.join("last"), schedule, &report)?;
        self.cut_down(
            schedule,
            &report,
            Instant::now() + self.shrink_time,
            &self.folder.join("last-short"),
        )?;
        Ok(report.new_failure().is_none())
    }

    fn cut_down(
        &self,
        schedule: &Schedule,
        report: &Report,
        deadline: Instant,
        folder: &Path,
    ) -> io::Result<()> {
        let Some(failure) = report.new_failure() else {
            return Ok(());
        };
        let again = |schedule: &Schedule| run(&self.programs, schedule, self.patience);
        if let (short, Some(report)) = shrink(schedule, failure, deadline, again) {
            println!(
                "\nThis shorter schedule fails too:\n\n{short}\n{}",
                describe(&report)
            );
            save(folder, &short, &report)?;
        }
        Ok(())
    }
}

fn first_line(text: &str) -> String {
    text.lines()
        .next()
        .unwrap_or_default()
        .chars()
        .take(300)
        .collect()
}

/// The transcript of a run, its skipped events, its clean rounds and its failures.
fn describe(report: &Report) -> String {
    let failures = report.failures.iter().map(ToString::to_string);
    report
        .transcript
        .iter()
        .chain(&report.skipped)
        .cloned()
        .chain([report.rounds.to_string()])
        .chain(failures)
        .collect::<Vec<_>>()
        .join("\n")
}

fn save(folder: &Path, schedule: &Schedule, report: &Report) -> io::Result<()> {
    fs::create_dir_all(folder)?;
    fs::write(folder.join("schedule.txt"), schedule.to_string())?;
    fs::write(folder.join("transcript.txt"), describe(report) + "\n")?;
    report
        .logs
        .iter()
        .try_for_each(|(host, log)| fs::write(folder.join(format!("{host}.log")), log))
}

/// Prints the skipped events and the number of clean rounds. Returns whether these rounds are the majority.
fn print_rounds(reports: &[(u64, Report)]) -> bool {
    let mut rounds = RoundCount::default();
    for (seed, report) in reports {
        rounds = rounds.plus(report.rounds);
        for line in &report.skipped {
            println!("seed {seed}: {line}");
        }
    }
    println!("{rounds}");
    if !rounds.is_mostly_clean() {
        println!(
            "the run fails without a majority of clean rounds: use a quieter machine, or fewer --clusters"
        );
    }
    rounds.is_mostly_clean()
}

/// Prints how often each step and each fault were under way together. Returns whether the needed pairs are among them.
fn print_overlaps(reports: &[(u64, Report)]) -> bool {
    let mut counts = BTreeMap::<_, usize>::new();
    for pair in reports.iter().flat_map(|(_, report)| &report.overlaps) {
        *counts.entry(*pair).or_default() += 1;
    }
    let (faults, steps): (Vec<_>, Vec<_>) = catalogue::actions().partition(|action| action.is_fault());
    println!(
        "\n{:22}{}",
        "",
        faults
            .iter()
            .map(|fault| fault.name)
            .collect::<Vec<_>>()
            .join("  ")
    );
    for step in steps {
        let cells = faults.iter().map(|fault| {
            let count = counts
                .get(&(step.name, fault.name))
                .map_or(".".to_owned(), ToString::to_string);
            format!("{count:>width$}", width = fault.name.len())
        });
        println!("{:22}{}", step.name, cells.collect::<Vec<_>>().join("  "));
    }
    let has_occurred = |(step, fault): &&(&str, &str)| {
        counts
            .keys()
            .any(|(s, f)| s.starts_with(step) && f.starts_with(fault))
    };
    let missing: Vec<_> = NEEDED_OVERLAPS
        .iter()
        .filter(|pair| !has_occurred(pair))
        .collect();
    for (step, fault) in &missing {
        println!("no step {step}* has met the fault {fault}");
    }
    missing.is_empty() || reports.len() < NEEDED_AFTER_SEEDS
}
