//! Copies the audit records that this manager lacks from the other managers. It lacks them after it got a snapshot.

use std::sync::Arc;
use std::time::Duration;

use model::NodeId;
use model::audit::AuditRecord;
use proto::control::audit_client::AuditClient;
use proto::control::{EntryRange, StoredAuditRecord};
use tokio::task::spawn_blocking;

use crate::audit::{AuditGap, RecordKey};
use crate::raft::{Log, MESSAGE_MAX};

/// The first pause between two attempts. It doubles up to [`PAUSE_MAX`].
const PAUSE_MIN: Duration = Duration::from_millis(250);
/// The longest pause between two attempts. Each attempt reads the files of the gap.
const PAUSE_MAX: Duration = Duration::from_secs(600);
/// Time limit for each piece of a copy.
const PIECE_LIMIT: Duration = Duration::from_secs(60);

type CopyError = Box<dyn std::error::Error + Send + Sync>;

/// Fills the gap of the audit log whenever it has one. Never returns.
pub(crate) async fn run(log: Arc<Log>) {
    let mut pause = PAUSE_MIN;
    loop {
        let grown = tokio::time::timeout(pause, log.audit().lacks_more.notified()).await;
        pause = if grown.is_ok() {
            PAUSE_MIN
        } else {
            PAUSE_MAX.min(pause * 2)
        };
        for (_, node, address, _) in log
            .members()
            .into_iter()
            .filter(|member| member.0 != log.raft_id())
        {
            if let Some(gap) = log.audit().gap()
                && let Err(error) = copy(&log, gap, node, &address).await
            {
                tracing::debug!(%node, %error, "the missing audit records are copied later");
            }
        }
        if log.audit().gap().is_none() {
            pause = PAUSE_MAX;
        }
    }
}

async fn copy(log: &Log, gap: AuditGap, node: NodeId, address: &str) -> Result<(), CopyError> {
    let AuditGap { first, last, .. } = gap;
    let (channel, _open) = log.connections().separate(node, address);
    let mut client = AuditClient::new(channel).max_decoding_message_size(MESSAGE_MAX);
    let call = client.copy_audit(EntryRange { first, last });
    let mut pieces = tokio::time::timeout(PIECE_LIMIT, call).await??.into_inner();
    let audit = log.audit().clone();
    let mut known = spawn_blocking(move || audit.keys_within(first, last)).await??;
    let mut rest = Some(gap);
    while let Some(piece) = tokio::time::timeout(PIECE_LIMIT, pieces.message()).await?? {
        rest = piece
            .lacking
            .and_then(|lacking| gap.within(lacking.first, lacking.last));
        let records = piece.records.into_iter().filter_map(from_wire);
        let new: Vec<_> = records.filter(|(key, _)| known.insert(*key)).collect();
        let audit = log.audit().clone();
        spawn_blocking(move || audit.add_copies(&new)).await??;
    }
    log.audit().narrow_gap(gap, rest);
    let (audit, applied) = (log.audit().clone(), log.read().index());
    Ok(spawn_blocking(move || audit.secure(applied)).await??)
}

/// Converts a record for another manager.
pub(crate) fn to_wire((key, record): &(RecordKey, AuditRecord)) -> StoredAuditRecord {
    StoredAuditRecord {
        index: key.index,
        position: key.position,
        record: Some(record.into()),
    }
}

/// Converts a record of another manager.
pub(crate) fn from_wire(stored: StoredAuditRecord) -> Option<(RecordKey, AuditRecord)> {
    let record = stored.record?.try_into().ok()?;
    Some((RecordKey::new(&record, stored.index, stored.position), record))
}
