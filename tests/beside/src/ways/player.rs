//! Judges the changes of one stack by its containers, by exit codes, and by the stored results.

use std::collections::{BTreeMap, BTreeSet};
use std::time::{Duration, Instant};
use std::{io, thread};

use rustix::process::Signal;
use serde_json::Value;

use super::life::Way;
use super::sender::{Sent, StackSender};
use super::shop::{DATA, IMAGE, JOB, KEY, RELEASE, Shop};
use crate::observation::{FATE, KEPT, Mismatch, Observation, View};
use crate::process::Process;
use crate::site::POLL_INTERVAL;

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
pub(super) const SUCCEEDED: &str = "succeeded";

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
        self.ways = [self.ways[1], way];
        self.sender.deploy(way, shop, prunes)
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

    /// Waits until the containers are those of `shop`. A job runs on until [`Self::end_job`], so `sent` has no reason to fail.
    pub(super) fn reach(&mut self, shop: Shop, repeats_job: bool, mut sent: Option<&mut Sent>) -> Judged {
        let expected = shop.expected(&self.sender.stack, self.shop, repeats_job);
        self.until(|player| {
            let mut is_sending = false;
            if let Some(sent) = &mut sent {
                match sent.code()? {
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
    pub(super) fn exits(&mut self, sent: &mut Sent, allowed: &[i32]) -> Judged<i32> {
        self.until(|player| Ok(sent.code()?.is_none().then(|| player.hang())))?;
        let code = sent.code()?.unwrap_or(-1);
        if allowed.contains(&code) || (code == 0 && !sent.way.waits() && self.allows("no-wait")) {
            return Ok(code);
        }
        Err(self.wrong_code(sent.way, code, allowed))
    }

    /// Waits until the new revisions have these results. If none are named, each new revision must succeed.
    pub(super) fn results(&mut self, expected: &[&str]) -> Judged {
        let words = format!("stack history --format json {}", self.sender.stack);
        self.until(|player| {
            let history = player.sender.entrances.ask(&words)?;
            let (mut newest, mut found) = (player.revision, Vec::<String>::new());
            for line in history.lines() {
                let row: Value = serde_json::from_str(line).map_err(io::Error::other)?;
                if let Some(number) = row["Revision"].as_u64().filter(|number| *number > newest) {
                    newest = number;
                    if row["Cause"] != "secret create" {
                        found.push(row["Result"].as_str().unwrap_or_default().to_owned());
                    }
                }
            }
            if found == expected || (expected.is_empty() && found.iter().all(|result| result == SUCCEEDED)) {
                player.revision = newest;
                return Ok(None);
            }
            let details = format!("expected the results {expected:?}, found {found:?}\n{history}");
            Ok(Some(player.fault("result", details)))
        })
    }
}
