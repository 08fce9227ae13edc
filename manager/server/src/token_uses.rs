//! Collects the tokens that this manager has accepted, and lets the leader record their last use.

use std::time::Duration;

use manager_core::access;
use model::AccessId;
use proto::control::NoteUsesRequest;
use proto::control::tokens_client::TokensClient;

use crate::clock::wall_clock;
use crate::leader::write_queue::{WriteError, WriteQueue};
use crate::node::Manager;

/// Time for which uses are collected, so that many tokens share one entry of the log.
const COLLECT_FOR: Duration = Duration::from_millis(500);
/// Maximum number of tokens in one report. Further tokens are reported at their next use.
pub(crate) const USES_MAX: usize = 256;
/// Time limit for a report.
const REPORT_LIMIT: Duration = Duration::from_secs(10);

/// Writes the uses of tokens to the log. Only the leader can.
pub(crate) async fn record(writer: &WriteQueue, ids: Vec<AccessId>) -> Result<u64, WriteError> {
    let written = writer.write(move |state, _, _| Ok(access::note_uses(state, &ids, wall_clock())));
    Ok(written.await?.1)
}

impl Manager {
    /// Takes note that a call of a token was permitted. The call does not wait for the log.
    pub(crate) fn note_use(&self, token: AccessId) {
        let state = self.known_state();
        if !(state.as_ref().and_then(|state| state.token(token)))
            .is_some_and(|t| access::is_use_news(t, wall_clock()))
        {
            return;
        }
        let mut used = self.shared.used_tokens.lock();
        if used.is_empty() {
            let manager = self.clone();
            tokio::spawn(async move {
                tokio::time::sleep(COLLECT_FOR).await;
                let ids = std::mem::take(&mut *manager.shared.used_tokens.lock());
                // After a failure, the next use of each token tries again.
                let _ = tokio::time::timeout(REPORT_LIMIT, manager.report_uses(Vec::from_iter(ids))).await;
            });
        }
        if used.len() < USES_MAX {
            used.insert(token);
        }
    }

    async fn report_uses(&self, ids: Vec<AccessId>) -> Option<()> {
        let cluster = self.cluster()?;
        if cluster.log.role().borrow().leader {
            return record(&cluster.writer, ids).await.ok().map(drop);
        }
        let (node, address) = cluster.log.leader()?;
        let mut leader = TokensClient::new(self.shared.connections.shared(node, &address));
        let token_ids = ids.iter().map(ToString::to_string).collect();
        leader
            .note_uses(NoteUsesRequest { token_ids })
            .await
            .ok()
            .map(drop)
    }
}
