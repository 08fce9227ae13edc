//! Shows all services that a command waits for: their progress from the watch, and their results from the leader's reports.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use model::object::{Key, Object, Service, UpdateState};
use model::units::format_duration;
use model::{ServiceId, TaskId, Timestamp};
use proto::control::{AwaitResultReply, AwaitResultRequest, Outcome, WatchEvent};
use proto::shared_specs::SharedSpecs;

use super::display::{BARS_MAX, Display, ProgressOutput, Summary};
use super::followed::Followed;
use super::missing_files;
use crate::render::{one_line, warning};

/// One of the services.
struct Entry<'a> {
    followed: Followed,
    display: Display<'a>,
    /// The outcome that was shown last.
    outcome: Outcome,
    /// Whether the line about the watch of its tasks was shown, and that watch goes on.
    is_watched: bool,
}

/// The services of one command.
pub(super) struct Board<'a> {
    pub(super) output: &'a ProgressOutput,
    entries: BTreeMap<ServiceId, Entry<'a>>,
    /// The service of each known task.
    owners: BTreeMap<TaskId, ServiceId>,
    /// The warnings that were shown.
    warnings: BTreeSet<String>,
    summary: Summary,
    /// The number of services that the command has named.
    count: usize,
    has_labels: bool,
    /// The time of the change.
    since: Timestamp,
    /// The index of the last event of the watch.
    index: u64,
}

impl<'a> Board<'a> {
    pub(super) fn new(output: &'a ProgressOutput, request: &AwaitResultRequest, has_labels: bool) -> Self {
        let count = request.services.len();
        Self {
            output,
            entries: BTreeMap::new(),
            owners: BTreeMap::new(),
            warnings: BTreeSet::new(),
            summary: Summary::new(output, count),
            count,
            has_labels: has_labels || count > 1,
            since: Timestamp(request.decided_at_ms),
            index: 0,
        }
    }

    /// Applies one event of the watch. A snapshot contains all objects. Objects that this program cannot read get no progress.
    pub(super) fn apply(&mut self, event: WatchEvent) {
        let mut changed = SharedSpecs::read_all(event.changed).unwrap_or_default();
        missing_files::warn(&changed, event.snapshot);
        self.index = event.index;
        if event.snapshot {
            self.owners.clear();
            self.entries.values_mut().for_each(|e| e.followed.tasks.clear());
        }
        // A task needs its service.
        changed.sort_by_key(|object| !matches!(object, Object::Service(_)));
        let mut touched: BTreeSet<ServiceId> = changed.into_iter().filter_map(|o| self.put(o)).collect();
        for key in event.removed {
            if let Ok(Key::Task(task)) = Key::try_from(key)
                && let Some(id) = self.owners.remove(&task)
                && let Some(entry) = self.entries.get_mut(&id)
            {
                entry.followed.tasks.remove(&task);
                touched.insert(id);
            }
        }
        // The bars appear in the order of the names.
        let mut touched = Vec::from_iter(touched);
        touched.sort_by_key(|id| self.entries.get(id).map(|entry| entry.followed.name()));
        touched.into_iter().for_each(|id| self.show_progress(id));
        self.show_summary();
    }

    /// Stores an object, and returns its service.
    fn put(&mut self, object: Object) -> Option<ServiceId> {
        match object {
            Object::Service(service) => {
                let mut service = Service::clone(&service);
                service
                    .update
                    .take_if(|update| update.completed_at.is_some_and(|at| at < self.since));
                let id = service.id;
                if let Some(entry) = self.entries.get_mut(&id) {
                    entry.followed.service = service;
                    return Some(id);
                }
                let label = if self.has_labels {
                    service.spec.name.clone()
                } else {
                    String::new()
                };
                let entry = Entry {
                    followed: Followed {
                        service,
                        tasks: BTreeMap::new(),
                    },
                    display: Display::new(self.output, label, self.count > BARS_MAX),
                    outcome: Outcome::Running,
                    is_watched: false,
                };
                self.entries.insert(id, entry);
                Some(id)
            }
            Object::Task(task) => {
                let entry = self.entries.get_mut(&task.service)?;
                entry.followed.tasks.insert(task.id, (*task).clone());
                self.owners.insert(task.id, task.service);
                Some(task.service)
            }
            _ => None,
        }
    }

    fn show_progress(&mut self, id: ServiceId) {
        let Some(Entry {
            followed,
            display,
            outcome,
            ..
        }) = self.entries.get_mut(&id)
        else {
            return;
        };
        let update = followed.service.update.as_ref();
        if *outcome != Outcome::Succeeded {
            if let Some(update) = update.filter(|update| update.state == UpdateState::RollbackStarted) {
                display.rollback(&update.message);
            }
            display.progress(followed.count(), &followed.service, &followed.tasks);
            followed.trial().into_iter().for_each(|text| display.trial(text));
        }
        let of_check = followed
            .lacks_check()
            .then(|| client::status::missing_check(followed.name()));
        let of_ports = update.map(|update| update.port_warning.clone());
        of_check
            .into_iter()
            .chain(of_ports)
            .for_each(|text| self.warn_once(&text));
    }

    fn warn_once(&mut self, text: &str) {
        if !text.is_empty() && self.warnings.insert(text.to_owned()) {
            self.output.warn(&warning(&one_line(text)));
        }
    }

    /// Whether the watch has yet to show the changes that a report is based on.
    pub(super) fn is_behind(&self, report: &AwaitResultReply) -> bool {
        self.index < report.index
    }

    /// Shows the news of a report. Failures wait for the end of the command.
    pub(super) fn show(&mut self, report: &AwaitResultReply) {
        for own in &report.services {
            self.warn_once(&own.warning);
            let Some(entry) = own.id.parse().ok().and_then(|id| self.entries.get_mut(&id)) else {
                continue;
            };
            if !std::mem::replace(&mut entry.is_watched, own.stable_in_ms > 0) && entry.is_watched {
                let time = format_duration(Duration::from_millis(own.stable_in_ms));
                (entry.display).step(&format!(
                    "verify: Waiting {time} to verify that tasks are stable..."
                ));
            }
            if std::mem::replace(&mut entry.outcome, own.outcome()) == own.outcome() {
                continue;
            }
            if own.outcome() == Outcome::Succeeded {
                entry.display.message(&one_line(&own.text));
            } else if own.outcome() == Outcome::RolledBack {
                (entry.display).message(&format!(
                    "rollback: Service {} was rolled back",
                    entry.followed.name()
                ));
            }
        }
        self.show_summary();
    }

    fn open(&self) -> impl Iterator<Item = &Followed> {
        let open = self.entries.values().filter(|e| e.outcome == Outcome::Running);
        open.map(|e| &e.followed)
    }

    fn show_summary(&self) {
        let text = || {
            let told = self.open().min_by_key(|f| f.waits());
            told.map(|f| format!("waiting for {}{}", f.name(), f.reason()))
                .unwrap_or_default()
        };
        self.summary.show(self.entries.len() - self.open().count(), text);
    }

    /// The service with this ID, if the watch has shown it.
    pub(super) fn followed(&self, id: &str) -> Option<&Followed> {
        Some(&self.entries.get(&id.parse().ok()?)?.followed)
    }

    /// Stops the bars.
    pub(super) fn end(&self) {
        self.entries.values().for_each(|entry| entry.display.end());
    }

    /// Ends the display after an interrupt.
    pub(super) fn leave(&self) {
        self.end();
        let name = self
            .open()
            .min_by_key(|f| f.waits())
            .map_or("SERVICE", Followed::name);
        (self.output).warn(&format!(
            "Operation continuing in background: `rswarm service ps {name}` shows how far it is"
        ));
    }
}
