//! Judges the changes of one stack by its containers, by exit codes, and by the results in its history and in the console.

use std::collections::{BTreeMap, BTreeSet};
use std::time::{Duration, Instant};
use std::{io, thread};

use rustix::process::Signal;

use super::history::{self, HistoryRow, SUCCEEDED};
use super::life::Way;
use super::sender::{Sent, StackSender};
use super::shop::{DATA, IMAGE, JOB, KEY, RELEASE, Shop};
use crate::observation::{FATE, KEPT, Mismatch, Observation, View};
use crate::process::Process;
use crate::site::POLL_INTERVAL;
use crate::verdict::HOLD;

const LIST: &str = include_str!("../../../../docs/reference/stacks/ways.md");
/// No step changes these aspects, so each container must have those of the first one of its service.
const CONSTANT: [&str; 8] = [
    "command",
    "user",
    "groups",
    "privileges",
    "workdir",
    "limit",
    "read-only",
    "mode /run/secrets/key",
];

/// The reason why a life has failed.
pub(super) struct WayFault {
    /// A name that similar faults share.
    pub(super) kind: String,
    pub(super) details: String,
}

impl From<io::Error> for WayFault {
    fn from(error: io::Error) -> Self {
        Self {
            kind: "error".to_owned(),
            details: error.to_string(),
        }
    }
}

pub(super) type Judged<T = ()> = Result<T, WayFault>;

pub(super) struct Player<'a> {
    pub(super) sender: StackSender<'a>,
    pub(super) patience: Duration,
    /// The stack after the last change.
    pub(super) shop: Option<Shop>,
    /// The name of the present act.
    pub(super) act: String,
    /// The rows of the list that the life has needed.
    pub(super) rows: BTreeSet<&'static str>,
    /// The ways of the deploy before the last, and of the last.
    ways: [Way; 2],
    /// The processes after the last change.
    known: Vec<Process>,
    constants: BTreeMap<String, View>,
    changes: usize,
    /// The newest revision whose result is judged.
    revision: u64,
}

impl<'a> Player<'a> {
    pub(super) fn new(sender: StackSender<'a>, patience: Duration) -> Self {
        Self {
            sender,
            patience,
            shop: None,
            act: String::new(),
            rows: BTreeSet::new(),
            ways: [Way::Command; 2],
            known: Vec::new(),
            constants: BTreeMap::new(),
            changes: 0,
            revision: 0,
        }
    }

    pub(super) fn fault(&self, kind: &str, details: String) -> WayFault {
        WayFault {
            kind: format!("{}:{kind}", self.act),
            details,
        }
    }

    /// Whether the manual has this difference between the ways.
    pub(super) fn allows(&mut self, row: &'static str) -> bool {
        let is_listed = LIST.contains(&format!("\n| `{row}` |"));
        self.rows.extend(is_listed.then_some(row));
        is_listed
    }

    pub(super) fn send(&mut self, way: Way, shop: Shop, prunes: bool) -> io::Result<Sent> {
        self.send_with(way, shop, if prunes { "--prune" } else { "" })
    }

    pub(super) fn send_with(&mut self, way: Way, shop: Shop, flag: &str) -> io::Result<Sent> {
        self.ways = [self.ways[1], way];
        self.sender.deploy(way, shop, flag)
    }

    /// The revision that the next change makes, once all earlier results are judged.
    pub(super) fn next_revision(&self) -> u64 {
        self.revision + 1
    }

    /// Repeats a check until it finds no fault, or the patience ends. An error of the check ends the wait at once.
    fn until(&mut self, mut check: impl FnMut(&mut Self) -> Judged<Option<WayFault>>) -> Judged {
        let began = Instant::now();
        while let Some(fault) = check(self)? {
            if began.elapsed() > self.patience {
                return Err(fault);
            }
            thread::sleep(POLL_INTERVAL.max(began.elapsed() / 8));
        }
        Ok(())
    }

    /// Returns the processes of the stack, and how they differ from the expectation.
    fn look(&mut self, expected: &Observation) -> (Vec<Process>, Vec<Mismatch>) {
        let prefix = format!("{}-", self.sender.stack);
        let (mut expected, mut found, mut seen) = (expected.clone(), Observation::default(), Vec::new());
        for process in self.sender.entrances.site.processes() {
            let Some(service) = process.subject.strip_prefix(&prefix) else {
                continue;
            };
            let Ok(view) = process.view(self.changes, self.known.contains(&process)) else {
                continue;
            };
            let (constants, mut view): (View, View) = view
                .into_iter()
                .partition(|(aspect, _)| CONSTANT.contains(&aspect.as_str()));
            view.retain(|aspect, _| [FATE, IMAGE, RELEASE, KEY, DATA].contains(&aspect.as_str()));
            if let Some(marks) = view.get_mut(DATA) {
                *marks = marks.split(' ').next().unwrap_or_default().to_owned();
            }
            found.add(service, view.into_iter().chain(constants.clone()));
            expected.add(
                service,
                self.constants
                    .entry(service.to_owned())
                    .or_insert(constants)
                    .clone(),
            );
            seen.push(process);
        }
        (seen, expected.mismatches(&found))
    }

    fn fault_of(&self, mismatches: &[Mismatch]) -> Option<WayFault> {
        let details = Vec::from_iter(mismatches.iter().map(Mismatch::to_string)).join("\n");
        // No act touches the database, so the change of the way is the cause.
        if mismatches
            .iter()
            .any(|each| each.subject == "db" && each.expected == [KEPT])
        {
            let [one, other] = self.ways;
            let kind = format!("restart between {:?} and {:?}", one.min(other), one.max(other));
            return Some(WayFault { kind, details });
        }
        let first = mismatches.first()?;
        let subject = if first.subject == JOB { JOB } else { "service" };
        Some(self.fault(&format!("{subject}-{}", first.kind()), details))
    }

    /// Waits until the containers are those of `shop`. A job runs on until [`Self::end_job`], so `sent` has no reason to fail,
    /// and must not end if it waits.
    pub(super) fn reach(&mut self, shop: Shop, repeats_job: bool, mut sent: Option<&mut Sent>) -> Judged {
        let expected = shop.expected(&self.sender.stack, self.shop, repeats_job);
        self.until(|player| {
            let mut is_sending = false;
            if let Some(sent) = &mut sent {
                match sent.code()? {
                    Some(0) if sent.way.waits() && expected.0.contains_key(JOB) => {
                        return Err(
                            player.fault("exit-early", format!("{:?} ends with 0 before its job", sent.way))
                        );
                    }
                    Some(0) => {}
                    Some(code) => return Err(player.wrong_code(sent.way, code, &[0])),
                    // Without a job, only the end of the command proves that the cluster has got the file.
                    None => is_sending = !sent.way.waits() || !expected.0.contains_key(JOB),
                }
            }
            let (seen, mismatches) = player.look(&expected);
            let fault = player
                .fault_of(&mismatches)
                .or_else(|| is_sending.then(|| player.hang()));
            if fault.is_none() {
                player.known = seen;
            }
            Ok(fault)
        })?;
        for process in &self.known {
            process.leave_marks(self.changes);
        }
        self.changes += 1;
        self.shop = Some(shop);
        Ok(())
    }

    pub(super) fn end_job(&self, succeeds: bool) {
        for process in self.known.iter().filter(|process| process.runs_once) {
            process.signal(if succeeds { Signal::USR1 } else { Signal::USR2 });
        }
    }

    /// Ends the job of the last change after the next change has come, which must have left it running.
    pub(super) fn end_overtaken_job(&mut self) -> Judged {
        let next = self.next_revision() + 1;
        self.until(|player| {
            let (text, rows) = player.history()?;
            let has_come = rows.iter().any(|row| row.revision == next);
            Ok((!has_come)
                .then(|| player.fault("no-revision", format!("revision {next} is missing\n{text}"))))
        })?;
        thread::sleep(HOLD);
        let running = self.sender.entrances.site.processes();
        if (self.known.iter()).any(|process| process.runs_once && !running.contains(process)) {
            return Err(self.fault("job-stopped", "the next change has stopped the job".to_owned()));
        }
        self.end_job(true);
        Ok(())
    }

    fn hang(&self) -> WayFault {
        self.fault("hangs", "the command does not end".to_owned())
    }

    fn wrong_code(&self, way: Way, code: i32, allowed: &[i32]) -> WayFault {
        self.fault(
            &format!("exit-{code}"),
            format!("{way:?} ends with {code}, instead of {allowed:?}"),
        )
    }

    /// Waits for the end of a command, and returns its exit code.
    pub(super) fn ends(&mut self, sent: &mut Sent, allowed: &[i32]) -> Judged<i32> {
        self.until(|player| Ok(sent.code()?.is_none().then(|| player.hang())))?;
        let code = sent.code()?.unwrap_or(-1);
        if allowed.contains(&code) || (code == 0 && !sent.way.waits() && self.allows("no-wait")) {
            return Ok(code);
        }
        Err(self.wrong_code(sent.way, code, allowed))
    }

    /// As [`Self::ends`]. If the command has waited, its code must also agree with the result of its revision.
    pub(super) fn exits(&mut self, sent: &mut Sent, allowed: &[i32]) -> Judged<i32> {
        let code = self.ends(sent, allowed)?;
        if !sent.way.waits() {
            return Ok(code);
        }
        self.until(|player| {
            let (text, rows) = player.history()?;
            let own = (rows.iter()).rfind(|row| sent.revision.is_none_or(|own| own == row.revision));
            let result = own.map_or("running", |row| row.result.as_str());
            let details = format!(
                "{:?} ends with {code}, but its result is {result}\n{text}",
                sent.way
            );
            // The manager that answers may be behind the leader, so a disagreement must last.
            Ok((!history::agrees(code, result)).then(|| player.fault("code-and-history", details)))
        })?;
        Ok(code)
    }

    /// The present result of a revision; empty if there is no such revision.
    pub(super) fn result_of(&self, revision: u64) -> io::Result<String> {
        let own = self.history()?.1.into_iter().find(|row| row.revision == revision);
        Ok(own.map(|row| row.result).unwrap_or_default())
    }

    /// The output of `stack history`, and its rows.
    fn history(&self) -> io::Result<(String, Vec<HistoryRow>)> {
        let words = format!("stack history --format json {}", self.sender.stack);
        let text = self.sender.entrances.ask(&words)?;
        let rows = history::rows(&text)?;
        Ok((text, rows))
    }

    /// Waits until the new revisions have these results, and the console shows the same for all revisions. If none are named, each new
    /// revision must succeed.
    pub(super) fn results(&mut self, expected: &[&str]) -> Judged {
        self.until(|player| {
            let (text, rows) = player.history()?;
            let new =
                (rows.iter()).filter(|row| row.revision > player.revision && row.cause != "secret create");
            let found = Vec::from_iter(new.map(|row| row.result.as_str()));
            if found != expected && !(expected.is_empty() && found.iter().all(|result| *result == SUCCEEDED))
            {
                let details = format!("expected the results {expected:?}, found {found:?}\n{text}");
                return Ok(Some(player.fault("result", details)));
            }
            let page = (player.sender.entrances).page(&format!("/stacks/{}", player.sender.stack))?;
            for HistoryRow { revision, result, .. } in &rows {
                let shown = history::in_console(&page, *revision).unwrap_or_default();
                if shown != result {
                    let details = format!("the console shows {shown:?} for revision {revision}\n{text}");
                    return Ok(Some(player.fault("console-and-history", details)));
                }
            }
            player.revision = rows.last().map_or(player.revision, |row| row.revision);
            Ok(None)
        })
    }
}
