//! What one connection of a client brings while another one may already ask for it.

use std::collections::BTreeMap;
use std::time::Duration;

use tokio::sync::watch;

/// Maximum time for which a call waits. The client opens its connections at the same time.
const LIMIT: Duration = Duration::from_secs(10);

/// Values by their names.
pub(super) struct Arrivals<T>(watch::Sender<BTreeMap<String, T>>);

impl<T> Default for Arrivals<T> {
    fn default() -> Self {
        Self(watch::Sender::new(BTreeMap::new()))
    }
}

impl<T: Clone> Arrivals<T> {
    pub(super) fn add(&self, name: String, value: T) {
        self.0.send_modify(|all| drop(all.insert(name, value)));
    }

    /// Removes a value, if it is still the one that `is_meant` accepts: a client may use a name again.
    pub(super) fn remove(&self, name: &str, is_meant: impl FnOnce(&T) -> bool) {
        self.0.send_modify(|all| {
            if all.get(name).is_some_and(is_meant) {
                all.remove(name);
            }
        });
    }

    /// Returns a value as soon as it is there; `None` if it does not arrive in time.
    pub(super) async fn get(&self, name: &str) -> Option<T> {
        let mut all = self.0.subscribe();
        let arrived = tokio::time::timeout(LIMIT, all.wait_for(|all| all.contains_key(name))).await;
        arrived.ok()?.ok()?.get(name).cloned()
    }
}
