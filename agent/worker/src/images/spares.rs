//! Fetches the images that the leader wants on this node: ahead of a rollout, or as a second copy.

use std::time::Duration;

use super::{FetchStatus, Images};

/// Pause after a failed fetch. The leader repeats its wish with each heartbeat.
const RETRY_PAUSE: Duration = Duration::from_secs(30);

impl Images {
    /// Takes the IDs of the images that the leader wants on this node.
    pub(crate) fn want_spares(&self, ids: Vec<String>) {
        self.spares.send_if_modified(|wanted| {
            *wanted = ids;
            !wanted.is_empty()
        });
    }

    /// Fetches one image at a time, so that those of tasks do not wait. Runs as long as the agent.
    pub(super) async fn fetch_spares(&self) {
        let mut wanted = self.spares.subscribe();
        while wanted.changed().await.is_ok() {
            let ids = wanted.borrow_and_update().clone();
            let mut has_failed = false;
            for id in ids {
                // The fetcher has a time limit, and logs a failure.
                let mut status = self.fetcher.start_or_join(&id, None);
                has_failed |= !matches!(
                    status
                        .wait_for(|status| matches!(status, FetchStatus::Ended(_)))
                        .await
                        .as_deref(),
                    Ok(FetchStatus::Ended(Ok(())))
                );
            }
            if has_failed {
                tokio::time::sleep(RETRY_PAUSE).await;
            }
        }
    }
}
