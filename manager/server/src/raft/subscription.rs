//! Subscriptions to the changes of the cluster state.

use std::sync::Arc;
use std::time::Duration;

use manager_core::{State, upgrade};
use model::object::Object;
use tokio::sync::broadcast;

use super::Log;
use super::storage::state_machine::LogEvent;

/// A subscription to all changes after a cluster state. It does not hold that state, whose old objects would stay in memory.
pub(crate) struct Subscription {
    events: broadcast::Receiver<LogEvent>,
    seen: u64,
}

impl Log {
    /// Returns a subscription to all changes after the newest cluster state.
    pub(crate) fn subscribe(&self) -> Subscription {
        self.read_and_subscribe().1
    }

    /// Waits until this manager has the state of a cluster, and that state is not of an earlier release.
    pub(crate) async fn converted(&self) {
        let mut subscription = self.subscribe();
        let is_converted = |state: &State| state.cluster().is_some() && !upgrade::is_old(state);
        while !is_converted(&self.read()) {
            // The log has the sender, so the subscription does not end.
            subscription.next().await;
        }
    }

    /// Returns the newest cluster state, and a subscription to all changes after it.
    pub(crate) fn read_and_subscribe(&self) -> (Arc<State>, Subscription) {
        // The subscription comes first. A change between the two lines is then seen twice, and its index shows that. In
        // the other order it would be missed.
        let events = self.published.events.subscribe();
        let state = self.read();
        let seen = state.index();
        (state, Subscription { events, seen })
    }
}

impl Subscription {
    /// Waits for the next change. Changes that the first state already contains are skipped.
    ///
    /// Returns none when the Raft log is closed.
    pub(crate) async fn next(&mut self) -> Option<LogEvent> {
        loop {
            match self.events.recv().await {
                Ok(event) => {
                    if let Some(event) = self.take(event) {
                        return Some(event);
                    }
                }
                Err(broadcast::error::RecvError::Lagged(_)) => return Some(LogEvent::Replaced),
                Err(broadcast::error::RecvError::Closed) => return None,
            }
        }
    }

    /// Waits until an object that `matters` may have changed, or until the `limit` has passed.
    pub(crate) async fn wait_for(mut self, limit: Option<Duration>, matters: impl Fn(&Object) -> bool) {
        let change = async move {
            while let Some(LogEvent::Applied(entry)) = self.next().await {
                if (entry.items.iter()).any(|c| c.after.as_ref().or(c.before.as_ref()).is_some_and(&matters))
                {
                    return;
                }
            }
        };
        let _ = tokio::time::timeout(limit.unwrap_or(Duration::MAX), change).await;
    }

    /// Returns the next change if there is one already. This function does not wait.
    pub(crate) fn try_next(&mut self) -> Option<LogEvent> {
        loop {
            match self.events.try_recv() {
                Ok(event) => {
                    if let Some(event) = self.take(event) {
                        return Some(event);
                    }
                }
                Err(broadcast::error::TryRecvError::Lagged(_)) => return Some(LogEvent::Replaced),
                Err(_) => return None,
            }
        }
    }

    fn take(&mut self, event: LogEvent) -> Option<LogEvent> {
        match event {
            LogEvent::Applied(changes) if changes.index <= self.seen => None,
            event => Some(event),
        }
    }
}
