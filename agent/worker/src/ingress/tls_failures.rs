//! Tells operators why the proxy cannot speak TLS with the tasks of a pool.

use std::collections::BTreeSet;

use ingress_core::{Counters, PoolCounters};
use parking_lot::Mutex;

/// A sentence about a pool with which TLS has failed lately.
pub(crate) fn tls_problem(pool: &PoolCounters) -> Option<String> {
    let (task, cause) = pool.tls_failure.as_ref()?;
    Some(format!(
        "cannot speak TLS with task {task}: {cause}: check the port and task_tls of its route"
    ))
}

/// The pools whose failure is in the log.
#[derive(Default)]
pub(super) struct LoggedTlsFailures(Mutex<BTreeSet<String>>);

impl LoggedTlsFailures {
    /// Logs each pool once, until it works again.
    pub(super) fn log_new(&self, counters: &Counters) {
        let mut logged = self.0.lock();
        let known = std::mem::take(&mut *logged);
        for (key, pool) in &counters.pools {
            let Some(problem) = tls_problem(pool) else {
                continue;
            };
            if !known.contains(key) {
                tracing::warn!("{problem}");
            }
            logged.insert(key.clone());
        }
    }
}
