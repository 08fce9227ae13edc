//! Runs the reboot command of this host when the leader orders it, at most once for an order.

use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use model::object::{RebootFailure, RebootOrder};
use model::units::format_duration;
use parking_lot::Mutex;
use tokio::process::Command;
use tokio::time::{Instant, sleep, sleep_until};

use crate::{driver_program, records};

/// Time after the order in which the host must have ended this daemon.
const SHUTDOWN_LIMIT: Duration = Duration::from_secs(600);
/// A shutdown may kill the command that began it. So a failure counts only if this daemon outlives it by this time.
const FAILURE_DELAY: Duration = Duration::from_secs(5);

/// The way in which this host reboots.
pub(crate) struct HostReboot {
    /// For `/bin/sh`; absent: this daemon never reboots its host.
    command: Option<String>,
    boot_id: String,
    /// Names the last order for which a daemon has run the command.
    note: PathBuf,
    /// The last order that this daemon has taken.
    taken: Mutex<Option<RebootOrder>>,
    failure: Mutex<Option<RebootFailure>>,
}

impl HostReboot {
    pub(crate) fn new(command: Option<String>, boot_id: String, note: PathBuf) -> Arc<Self> {
        Arc::new(Self {
            // Without an ID of the boot, nobody could tell that the order is carried out.
            command: command.filter(|text| !text.trim().is_empty() && !boot_id.is_empty()),
            boot_id,
            note,
            taken: Mutex::default(),
            failure: Mutex::default(),
        })
    }

    pub(crate) fn is_possible(&self) -> bool {
        self.command.is_some()
    }

    /// The last order that this host has failed to carry out.
    pub(crate) fn failure(&self) -> Option<RebootFailure> {
        self.failure.lock().clone()
    }

    /// Begins to carry out an order, unless it is known or belongs to another boot.
    pub(crate) fn take(self: &Arc<Self>, order: RebootOrder) {
        if order.boot_id != self.boot_id || self.taken.lock().replace(order.clone()).as_ref() == Some(&order)
        {
            return;
        }
        let this = self.clone();
        tokio::spawn(async move {
            let end = Instant::now() + SHUTDOWN_LIMIT;
            let reason = if let Some(reason) = this.run_once(&order).await {
                sleep(FAILURE_DELAY).await;
                reason
            } else {
                sleep_until(end).await;
                format!(
                    "has not shut the host down within {}",
                    format_duration(SHUTDOWN_LIMIT)
                )
            };
            if this.taken.lock().as_ref() == Some(&order) {
                tracing::error!("the reboot command {reason}");
                let number = order.number;
                *this.failure.lock() = Some(RebootFailure { number, reason });
            }
        });
    }

    /// Runs the command, unless an earlier daemon has done that for this order. Returns why it has failed.
    async fn run_once(&self, order: &RebootOrder) -> Option<String> {
        let Some(text) = &self.command else {
            return Some("is not set: start the daemon with --reboot-command".into());
        };
        let line = format!("{} {}\n", order.boot_id, order.number);
        if records::read_note(&self.note).is_ok_and(|known| known.as_ref() == Some(&line)) {
            return None;
        }
        // A host with a full disk must reboot too. A second command in one boot cannot end a second boot.
        if let Err(error) = records::write_note(&self.note, &line) {
            tracing::warn!(%error, "cannot note the order to reboot");
        }
        tracing::warn!("rebooting this host, because it has its turn in a round of reboots");
        let mut command = Command::new("/bin/sh");
        command.args(["-c", text]);
        let output = driver_program::run(command, "", SHUTDOWN_LIMIT).await;
        Some(output.failure? + &driver_program::quote(&output.stderr, &[]))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn order(number: u64, boot: &str) -> RebootOrder {
        let boot_id = boot.to_owned();
        RebootOrder { number, boot_id }
    }

    #[tokio::test]
    async fn the_command_runs_once_for_an_order_also_after_a_restart_of_the_daemon() {
        let folder = tempfile::tempdir().unwrap();
        let calls = folder.path().join("calls");
        let command = format!("echo >> {}", calls.display());
        let daemon = || HostReboot::new(Some(command.clone()), "a".into(), folder.path().join("note"));
        for (number, expected) in [(1, "\n"), (1, "\n"), (2, "\n\n")] {
            assert_eq!(daemon().run_once(&order(number, "a")).await, None);
            assert_eq!(std::fs::read_to_string(&calls).unwrap(), expected);
        }
    }

    #[tokio::test]
    async fn an_order_for_another_boot_is_void_and_a_failure_quotes_the_command() {
        let folder = tempfile::tempdir().unwrap();
        let note = folder.path().join("note");
        let host = HostReboot::new(Some("echo no way >&2; exit 3".into()), "b".into(), note.clone());
        host.take(order(1, "a"));
        assert_eq!(*host.taken.lock(), None);
        let failure = host.run_once(&order(1, "b")).await;
        assert_eq!(failure.as_deref(), Some("failed (exit status: 3): no way"));
        for (command, boot) in [(None, "b"), (Some(" "), "b"), (Some("true"), "")] {
            assert!(!HostReboot::new(command.map(Into::into), boot.into(), note.clone()).is_possible());
        }
    }
}
