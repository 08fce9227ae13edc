//! Renews the leases of tasks that must not run for long without a manager. The shim stops such a task when its lease ends, so the
//! rule also holds while no daemon runs.

use std::collections::BTreeMap;
use std::io;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use model::Timestamp;
use model::spec::OnDisconnect;
use parking_lot::Mutex;
use runtime::{ContainerInfo, ContainerState, Lease, Runtime};
use tokio::sync::watch;

use crate::blocking::blocking;
use crate::container_labels::STOP_AFTER_LABEL;
use crate::manager_contact::ManagerContact;

/// Time for which the start of a container waits for the heartbeat from which its lease counts.
const CONTACT_LIMIT: Duration = Duration::from_secs(5);

/// The leases of the containers of this host.
pub(crate) struct Leases {
    runtime: Runtime,
    contact: Arc<ManagerContact>,
    /// Whether containers get leases. They get none while this host may go back to a release that would not renew them.
    are_wanted: AtomicBool,
    /// For each container: its `stop_after` and its stop signal. Locked while leases are written, so that no old end replaces a new one.
    terms: Mutex<BTreeMap<String, (Duration, i32)>>,
    /// The shortest `stop_after` in `terms`.
    shortest: watch::Sender<Option<Duration>>,
    /// Whether the last renewal failed. The agent logs only the first of several failures.
    is_failing: AtomicBool,
}

impl Leases {
    /// Takes over the leases of an earlier agent.
    pub(crate) fn open(runtime: Runtime, contact: Arc<ManagerContact>) -> Arc<Self> {
        let running = limited_containers(&runtime);
        let are_wanted = running.iter().any(|(id, _)| runtime.has_lease(id));
        let shortest = running.iter().map(|(_, after)| *after).min();
        let terms = running
            .into_iter()
            .map(|(id, after)| (id, (after, libc::SIGTERM)));
        Arc::new(Self {
            are_wanted: AtomicBool::new(are_wanted),
            terms: Mutex::new(terms.collect()),
            shortest: watch::Sender::new(shortest),
            is_failing: AtomicBool::new(false),
            runtime,
            contact,
        })
    }

    /// Stores whether the managers want leases.
    pub(crate) fn set_wanted(&self, are_wanted: bool) {
        self.are_wanted.store(are_wanted, Ordering::Relaxed);
    }

    /// Whether this host surely has no container with `stop_after`.
    pub(crate) fn is_empty(&self) -> bool {
        self.terms.try_lock().is_some_and(|terms| terms.is_empty())
    }

    /// Returns a watch channel with the shortest `stop_after` on this host. The heartbeats follow it.
    pub(crate) fn shortest(&self) -> watch::Receiver<Option<Duration>> {
        self.shortest.subscribe()
    }

    fn publish_shortest(&self, terms: &BTreeMap<String, (Duration, i32)>) {
        let shortest = terms.values().map(|(after, _)| *after).min();
        self.shortest
            .send_if_modified(|known| std::mem::replace(known, shortest) != shortest);
    }

    /// Gives a lease to a container that is about to start, or already runs.
    pub(crate) async fn grant(
        self: &Arc<Self>,
        id: String,
        after: Duration,
        signal: i32,
    ) -> Result<(), String> {
        // With rare heartbeats, the last one may be older than the whole lease. A new lease causes a heartbeat at once.
        if self.contact.is_stale(after / 2) {
            self.record(id.clone(), after, signal).await?;
            let _ = tokio::time::timeout(CONTACT_LIMIT, self.contact.refreshed(after / 2)).await;
        }
        self.record(id, after, signal).await
    }

    async fn record(self: &Arc<Self>, id: String, after: Duration, signal: i32) -> Result<(), String> {
        let leases = self.clone();
        let granted = blocking(move || {
            let mut terms = leases.terms.lock();
            terms.insert(id.clone(), (after, signal));
            leases.publish_shortest(&terms);
            leases.write(&id, after, signal)
        });
        (granted.await?).map_err(|error| format!("cannot write the lease that on-disconnect needs: {error}"))
    }

    /// Renews all leases after each contact with a manager. Runs as long as the agent.
    pub(crate) async fn run(self: &Arc<Self>) {
        let mut contacts = self.contact.changes();
        while contacts.changed().await.is_ok() {
            self.renew().await;
        }
    }

    /// Lets all leases count from the last contact with a manager.
    pub(crate) async fn renew(self: &Arc<Self>) {
        // Most hosts have no lease, and need no thread for each heartbeat.
        if self.is_empty() {
            return;
        }
        let leases = self.clone();
        let _ = blocking(move || leases.renew_all()).await;
    }

    fn renew_all(&self) {
        let mut terms = self.terms.lock();
        terms.retain(|id, _| {
            self.runtime.has_folder(id) && !matches!(self.runtime.state(id), ContainerState::Exited(_))
        });
        self.publish_shortest(&terms);
        let mut failure = None;
        for (id, (after, signal)) in terms.iter() {
            failure = self
                .write(id, *after, *signal)
                .err()
                .map(|error| (id, error))
                .or(failure);
        }
        let failed_before = self.is_failing.swap(failure.is_some(), Ordering::Relaxed);
        if let Some((task, error)) = failure.filter(|_| !failed_before) {
            tracing::error!(%error, task, "cannot renew the lease of a task, which stops when its lease ends (on-disconnect)");
        }
    }

    fn write(&self, id: &str, after: Duration, signal: i32) -> io::Result<()> {
        if !self.are_wanted.load(Ordering::Relaxed) && !self.runtime.has_lease(id) {
            return Ok(());
        }
        // A running agent has the first half of the time before the kill, because only it can run the pre_stop hooks.
        let grace = OnDisconnect::StopAfter(after).grace(Duration::MAX, after) / 2;
        let lease = Lease {
            ends_at: self.contact.last().since(Timestamp(0)) + after + grace,
            signal,
            grace,
        };
        self.runtime.set_lease(id, &lease)
    }
}

/// Running containers that may run only for a limited time without a manager, and this time.
pub(crate) fn limited_containers(runtime: &Runtime) -> Vec<(String, Duration)> {
    let limit = |info: ContainerInfo| {
        let ms = info.labels.get(STOP_AFTER_LABEL)?.parse().ok()?;
        Some((info.id, Duration::from_millis(ms)))
    };
    let all = runtime.list().into_iter();
    all.filter(|info| matches!(info.state, ContainerState::Running { .. }))
        .filter_map(limit)
        .collect()
}
