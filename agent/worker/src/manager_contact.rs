//! The time of the last contact with a manager. By this time, the agent stops tasks that must not run without a
//! manager, even after a restart of the agent.

use std::path::PathBuf;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use model::Timestamp;
use model::spec::STOP_AFTER_MIN;
use parking_lot::Mutex;
use runtime::boot_id;
use tokio::sync::watch;

use crate::clock::boottime;
use crate::records;

/// Shortest time between two writes of the file with the last contact. The time that a restarted agent reads can be too
/// early by this much.
const WRITE_EVERY: Duration = Duration::from_secs(1);

/// Since when the agent has no session with a manager. Times are of the clock since the host's start.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) struct ManagerAbsence {
    /// The last contact with a manager. `None` during a session.
    pub(crate) since: Option<Timestamp>,
    /// Begin and end of the last disconnection that may have been too long for a task.
    pub(crate) last_gap: Option<(Timestamp, Timestamp)>,
}

/// The time when a manager last answered, in memory and in a file.
pub(crate) struct ManagerContact {
    path: PathBuf,
    times: Mutex<ContactTimes>,
    /// Whether the last write of the file failed. The agent logs only the first of several failures.
    is_failing: AtomicBool,
    absence: watch::Sender<ManagerAbsence>,
    changes: watch::Sender<()>,
}

struct ContactTimes {
    /// In the future while the managers wait longer, because an earlier daemon stopped in order.
    last: Timestamp,
    in_file: Timestamp,
}

impl ManagerContact {
    /// Begins without a session. Reads the last contact of an earlier agent from the file, unless the host was
    /// restarted in the meantime.
    pub(crate) fn open(path: PathBuf) -> Self {
        let known = records::read_note(&path).unwrap_or_else(|damage| {
            tracing::warn!(%damage, "the time without a manager is counted from now");
            None
        });
        let known = known.and_then(|text| {
            let (boot, ms) = text.trim().split_once(' ')?;
            (boot == boot_id()).then(|| ms.parse().ok().map(Timestamp))?
        });
        // After a restart of the host no container of an earlier agent runs.
        let last = known.unwrap_or_else(boottime);
        Self {
            path,
            times: Mutex::new(ContactTimes { last, in_file: last }),
            is_failing: AtomicBool::new(false),
            absence: watch::Sender::new(ManagerAbsence {
                since: Some(last),
                last_gap: None,
            }),
            changes: watch::Sender::new(()),
        }
    }

    /// Stores that a manager answered a message that the agent sent at `sent`.
    pub(crate) fn heard(&self, sent: Timestamp) {
        let mut times = self.times.lock();
        times.last = times.last.max(sent);
        if times.last.since(times.in_file) >= WRITE_EVERY {
            self.write(&mut times);
        }
        drop(times);
        self.changes.send_replace(());
        self.absence.send_if_modified(|absence| {
            let Some(since) = absence.since.take() else {
                return false;
            };
            if sent.since(since) >= STOP_AFTER_MIN {
                absence.last_gap = Some((since, sent));
            }
            true
        });
    }

    fn write(&self, times: &mut ContactTimes) {
        times.in_file = times.last;
        // Without the file, a restarted agent counts from its own start. Tasks need no more than that.
        let written = records::write_note(&self.path, &format!("{} {}\n", boot_id(), times.last.0));
        let failed_before = self.is_failing.swap(written.is_err(), Ordering::Relaxed);
        if let Err(error) = written
            && !failed_before
        {
            tracing::warn!(%error, path = %self.path.display(), "cannot write the file with the time of the last contact with a manager");
        }
    }

    /// Stores that the managers count the silence of this node only from `from` on. There is no session afterwards.
    pub(crate) fn extend(&self, from: Timestamp) {
        let mut times = self.times.lock();
        times.last = times.last.max(from);
        self.write(&mut times);
        drop(times);
        self.lost();
    }

    /// Gives up the rest of an extension. The agent must do this before it registers, because the managers forget the extension then,
    /// also if their answer is lost.
    pub(crate) fn end_extension(&self) {
        let (mut times, now) = (self.times.lock(), boottime());
        if times.last > now {
            times.last = now;
            self.write(&mut times);
            drop(times);
            self.lost();
        }
    }

    /// The time from which the leases of tasks count.
    pub(crate) fn last(&self) -> Timestamp {
        self.times.lock().last
    }

    /// Whether the agent has a session, but its last contact is older than `age`.
    pub(crate) fn is_stale(&self, age: Duration) -> bool {
        let has_session = self.absence.borrow().since.is_none();
        has_session && boottime().since(self.last()) > age
    }

    /// Waits for an answer of a manager after which the contact is not stale.
    pub(crate) async fn refreshed(&self, age: Duration) {
        let mut changes = self.changes();
        while self.is_stale(age) && changes.changed().await.is_ok() {}
    }

    /// Returns a watch channel that changes with each answer of a manager.
    pub(crate) fn changes(&self) -> watch::Receiver<()> {
        self.changes.subscribe()
    }

    /// Stores that the session with the manager ended.
    pub(crate) fn lost(&self) {
        let last = self.times.lock().last;
        self.absence.send_modify(|absence| absence.since = Some(last));
    }

    /// Returns a watch channel that tells whether the agent is without a session, and since when.
    pub(crate) fn absence(&self) -> watch::Receiver<ManagerAbsence> {
        self.absence.subscribe()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn a_new_lease_waits_for_a_heartbeat_only_in_a_session_with_an_old_contact() {
        let folder = tempfile::tempdir().unwrap();
        let path = folder.path().join("contact");
        std::fs::write(&path, format!("{} 1", boot_id())).unwrap();
        let (contact, age) = (ManagerContact::open(path), boottime().since(Timestamp(0)) / 2);
        assert!(!contact.is_stale(age), "there is no session");
        contact.heard(Timestamp(2));
        let mut refreshed = std::pin::pin!(contact.refreshed(age));
        assert!(futures::poll!(&mut refreshed).is_pending());
        contact.heard(boottime());
        assert!(futures::poll!(&mut refreshed).is_ready());
    }

    #[test]
    fn an_extension_counts_for_the_next_agent_until_it_registers() {
        let folder = tempfile::tempdir().unwrap();
        let open = || ManagerContact::open(folder.path().join("contact"));
        let later = boottime() + Duration::from_secs(1_000);
        open().extend(later);
        let next = open();
        assert_eq!(next.absence().borrow().since, Some(later));
        next.end_extension();
        assert_eq!(next.absence().borrow().since, Some(next.last()));
        assert!(next.last() <= boottime() && open().last() <= boottime());
    }

    #[test]
    fn the_last_contact_counts_after_a_restart_of_the_agent_but_not_of_the_host() {
        let folder = tempfile::tempdir().unwrap();
        let path = folder.path().join("contact");
        let first = ManagerContact::open(path.clone());
        let absence = first.absence();
        assert!(absence.borrow().since.is_some(), "there is no session yet");
        let later = boottime() + WRITE_EVERY;
        first.heard(later);
        assert_eq!((absence.borrow().since, absence.borrow().last_gap), (None, None));
        first.lost();
        assert_eq!(absence.borrow().since, Some(later));
        // A session after a long time notes how long the gap was.
        let back = later + STOP_AFTER_MIN;
        first.heard(back);
        assert_eq!(
            (absence.borrow().since, absence.borrow().last_gap),
            (None, Some((later, back)))
        );

        let early = Timestamp(1);
        std::fs::write(&path, format!("{} {}", boot_id(), early.0)).unwrap();
        assert_eq!(
            ManagerContact::open(path.clone()).absence().borrow().since,
            Some(early)
        );
        std::fs::write(&path, format!("another-boot {}", early.0)).unwrap();
        assert_ne!(ManagerContact::open(path).absence().borrow().since, Some(early));
    }
}
