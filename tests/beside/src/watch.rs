//! Follows the processes of one life from step to step.

use std::collections::BTreeSet;
use std::sync::mpsc::{self, RecvTimeoutError};
use std::time::{Duration, Instant};
use std::{io, thread};

use rustix::process::Signal;

use crate::observation::Observation;
use crate::process::Process;
use crate::site::{POLL_INTERVAL, Site};

/// A one-time service ends when no process has come or gone for this time. Its failure then interrupts no start of another service.
const CALM: Duration = Duration::from_millis(1200);

pub(crate) struct Watch<'a> {
    site: &'a Site,
    /// The namespace of Kubernetes, if other lives share the site.
    namespace: Option<&'a str>,
    /// The index of the current step.
    pub(crate) step: usize,
    /// The processes at the end of the last step, and the one-time processes since.
    known: BTreeSet<Process>,
    /// The one-time processes of this step.
    runs: Observation,
    /// The processes at the last look, and the time since which they are the same.
    running: Vec<Process>,
    changed: Instant,
}

impl<'a> Watch<'a> {
    pub(crate) fn new(site: &'a Site, namespace: Option<&'a str>) -> Self {
        Self {
            site,
            namespace,
            step: 0,
            known: BTreeSet::new(),
            runs: Observation::default(),
            running: Vec::new(),
            changed: Instant::now(),
        }
    }

    /// Keeps looking while a command runs, because it may wait for a one-time process.
    pub(crate) fn during<T: Send>(
        &mut self,
        command: impl FnOnce() -> io::Result<T> + Send,
    ) -> io::Result<T> {
        let (sender, output) = mpsc::channel();
        thread::scope(|scope| {
            scope.spawn(move || sender.send(command()));
            loop {
                match output.recv_timeout(POLL_INTERVAL) {
                    Err(RecvTimeoutError::Timeout) => self.look(),
                    ended => return ended.map_err(io::Error::other)?,
                }
            }
        })
    }

    /// Lists the processes. A one-time process waits until this has seen it, so no run is missed.
    pub(crate) fn look(&mut self) {
        let mut running = self.site.processes();
        running.retain(|process| self.namespace.is_none_or(|name| process.is_in_namespace(name)));
        if running != self.running {
            (self.running, self.changed) = (running, Instant::now());
        }
        for process in self.running.iter().filter(|process| process.runs_once) {
            if self.known.contains(process) {
                if self.changed.elapsed() > CALM {
                    process.signal(Signal::USR1);
                }
            } else if let Ok(view) = process.view(self.step, false) {
                self.runs.add(&process.subject, view);
                process.leave_marks(self.step);
                self.known.insert(process.clone());
            }
        }
    }

    /// The processes at the last observation.
    pub(crate) fn running(&self) -> &[Process] {
        &self.running
    }

    pub(crate) fn has_unfinished_runs(&self) -> bool {
        self.running.iter().any(|process| process.runs_once)
    }

    pub(crate) fn observe(&mut self) -> Observation {
        self.look();
        let mut observation = self.runs.clone();
        for process in self.running.iter().filter(|process| !process.runs_once) {
            if let Ok(view) = process.view(self.step, self.known.contains(process)) {
                observation.add(&process.subject, view);
            }
        }
        observation
    }

    pub(crate) fn end_step(&mut self) {
        self.running
            .iter()
            .for_each(|process| process.leave_marks(self.step));
        self.known = self.running.iter().cloned().collect();
        self.runs = Observation::default();
        self.step += 1;
    }
}
