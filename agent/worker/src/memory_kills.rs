//! Turns the kernel's counts of kills for memory into `oom` events, one for each kill.
//!
//! A record has the counts that were reported. So a restarted daemon repeats no event, and adds those that it has missed.

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use agent_core::single::Event;
use model::Timestamp;
use parking_lot::Mutex;
use runtime::{ContainerInfo, ContainerState, Runtime};
use serde::{Deserialize, Serialize};

use crate::blocking::{blocking, in_place};
use crate::clock::now;
use crate::events::{EventLog, EventSubject};
use crate::records;

/// Time between two looks at the count of the whole host, which is one file.
const LOOK_EVERY: Duration = Duration::from_secs(1);
/// Each so many looks read all containers, although the count of the host is the same: their own counts grow a moment later.
const LOOKS_BETWEEN_SCANS: u32 = 10;
/// Maximum number of events for one container at one look. More would push the other events of the host out of its files.
const EVENTS_MAX: u64 = 100;
/// A kill counts as a problem for this time.
const RECENT: Duration = Duration::from_secs(15 * 60);

/// The reported kills of one run of a container.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
struct ReportedKills {
    /// Start of the run, in milliseconds since 1970. The kernel counts each run from zero.
    started_ms: u64,
    count: u64,
    /// When the last kill was seen, in milliseconds since 1970.
    seen_ms: u64,
}

/// The record, by the ID of the container. It has only containers that existed at the last kill.
#[derive(Default, Serialize, Deserialize)]
struct KillRecord {
    containers: BTreeMap<String, ReportedKills>,
}

impl KillRecord {
    fn of_run(&self, id: &str, started_ms: u64) -> Option<&ReportedKills> {
        self.containers
            .get(id)
            .filter(|known| known.started_ms == started_ms)
    }

    /// Takes the present count of a run, and returns the number of events that are due.
    fn advance(&mut self, id: &str, found: ReportedKills) -> u64 {
        let known = self.of_run(id, found.started_ms).map_or(0, |known| known.count);
        if found.count > known {
            self.containers.insert(id.to_owned(), found);
        }
        found.count.saturating_sub(known).min(EVENTS_MAX)
    }

    fn is_recent(&self, id: &str, started_ms: u64, now: Timestamp) -> bool {
        (self.of_run(id, started_ms)).is_some_and(|known| now.since(Timestamp(known.seen_ms)) < RECENT)
    }
}

/// Reports the kills for memory in all containers of this host.
pub(crate) struct MemoryKills {
    runtime: Runtime,
    events: Arc<EventLog>,
    path: PathBuf,
    record: Mutex<KillRecord>,
}

impl MemoryKills {
    /// Continues the record in the file `path`.
    pub(crate) fn open(path: PathBuf, runtime: Runtime, events: Arc<EventLog>) -> Arc<Self> {
        let stored = records::read_json(&path).unwrap_or_else(|damage| {
            tracing::warn!("{damage}: earlier kills for memory may get a second event");
            None
        });
        Arc::new(Self {
            runtime,
            events,
            path,
            record: Mutex::new(stored.unwrap_or_default()),
        })
    }

    /// Adds an event for each kill in the present or last run of a container that has none yet.
    pub(crate) fn report(&self, id: &str, subject: &dyn EventSubject) {
        in_place(|| {
            // The count is read under the lock, so that that of an earlier run never replaces a newer one.
            let mut record = self.record.lock();
            let Some(info) = self.runtime.inspect(id) else {
                return;
            };
            let count = match info.state {
                // The shim of an earlier release records no count.
                ContainerState::Exited(exit) => exit.memory_kills.max(exit.oom_killed.into()),
                ContainerState::Running { .. } => self.runtime.memory_kills(id).unwrap_or(0),
                ContainerState::Created => 0,
            };
            let found = ReportedKills {
                started_ms: info.started_ms,
                count,
                seen_ms: now().0,
            };
            let due = record.advance(id, found);
            if due == 0 {
                return;
            }
            (0..due).for_each(|_| self.events.program(subject, Event::Oom));
            record
                .containers
                .retain(|id, _| self.runtime.inspect(id).is_some());
            if let Err(error) = records::write_json(&self.path, &*record) {
                tracing::warn!(%error, "cannot record a kill for memory: a restart of the daemon repeats its event");
            }
        });
    }

    /// Whether a container runs on after a kill within the last 15 minutes.
    pub(crate) fn has_recent(&self, id: &str) -> bool {
        let running = self.runtime.inspect(id).filter(is_running);
        running.is_some_and(|info| self.is_recent(id, info.started_ms))
    }

    /// Whether the run of a container that began at `started_ms` has had a reported kill within the last 15 minutes.
    pub(crate) fn is_recent(&self, id: &str, started_ms: u64) -> bool {
        self.record.lock().is_recent(id, started_ms, now())
    }

    /// Calls `report` for each running container that has had a kill, whenever there may be a new one. Never returns.
    pub(crate) async fn watch(&self, report: impl Fn(&str) + Clone + Send + 'static) {
        let mut known = None;
        for look in (0..LOOKS_BETWEEN_SCANS).cycle() {
            let of_host = kills_of_host();
            if std::mem::replace(&mut known, of_host) != of_host || look == 0 && of_host != Some(0) {
                let (runtime, report) = (self.runtime.clone(), report.clone());
                let scan = move || {
                    let running = runtime.list().into_iter().filter(is_running);
                    let hit = running.filter(|info| runtime.memory_kills(&info.id) > Some(0));
                    hit.for_each(|info| report(&info.id));
                };
                let _ = blocking(scan).await;
            }
            tokio::time::sleep(LOOK_EVERY).await;
        }
    }
}

fn is_running(info: &ContainerInfo) -> bool {
    matches!(info.state, ContainerState::Running { .. })
}

/// The number of all kills for memory since the start of the host.
fn kills_of_host() -> Option<u64> {
    let text = std::fs::read_to_string("/proc/vmstat").ok()?;
    text.lines()
        .find_map(|line| line.strip_prefix("oom_kill ")?.parse().ok())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_kill_is_due_once_and_is_a_problem_for_a_while() {
        let mut record = KillRecord::default();
        for (name, minute, started_ms, count, due, is_recent) in [
            ("no kill", 0, 1, 0, 0, false),
            ("the first kill", 1, 1, 1, 1, true),
            ("the same count", 15, 1, 1, 0, true),
            ("the kill is old", 16, 1, 1, 0, false),
            ("two kills between two looks", 17, 1, 3, 2, true),
            ("the cgroup is gone", 17, 1, 0, 0, true),
            ("the end of the run", 17, 1, 3, 0, true),
            ("a new run", 18, 2, 0, 0, false),
            ("its first kill", 18, 2, 1, 1, true),
            ("a storm", 19, 2, u64::MAX, EVENTS_MAX, true),
        ] {
            let seen_ms = minute * 60_000;
            let found = ReportedKills {
                started_ms,
                count,
                seen_ms,
            };
            assert_eq!(record.advance("a", found), due, "{name}");
            assert_eq!(
                record.is_recent("a", started_ms, Timestamp(seen_ms)),
                is_recent,
                "{name}"
            );
        }
    }
}
