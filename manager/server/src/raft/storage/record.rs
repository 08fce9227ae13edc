//! The records of the Raft log and of snapshots on the disk (prost). Tag numbers are never reused.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use openraft::{BasicNode, EntryPayload};
use prost::Message;

use crate::raft::types::{LogEntry, LogId, LogMembership, Proposal, StoredMembership, Vote};

/// Content of one frame: the records that were written with the same disk sync.
#[derive(Clone, PartialEq, Message)]
pub(crate) struct RecordBatch {
    #[prost(message, repeated, tag = "1")]
    pub(crate) records: Vec<LogRecord>,
}

#[derive(Clone, PartialEq, Message)]
pub(crate) struct LogRecord {
    #[prost(oneof = "RecordKind", tags = "1, 2, 3, 4, 5, 6")]
    pub(crate) kind: Option<RecordKind>,
}

#[derive(Clone, PartialEq, prost::Oneof)]
pub(crate) enum RecordKind {
    #[prost(message, tag = "1")]
    Entry(EntryRecord),
    #[prost(message, tag = "2")]
    Vote(VoteRecord),
    #[prost(message, tag = "3")]
    Committed(LogIdRecord),
    #[prost(message, tag = "4")]
    TruncateAfter(TruncateAfter),
    #[prost(message, tag = "5")]
    Purge(LogIdRecord),
    #[prost(message, tag = "6")]
    Checkpoint(Checkpoint),
}

#[derive(Clone, Copy, PartialEq, Message)]
pub(crate) struct LogIdRecord {
    #[prost(uint64, tag = "1")]
    term: u64,
    #[prost(uint64, tag = "2")]
    index: u64,
}

#[derive(Clone, Copy, PartialEq, Message)]
pub(crate) struct VoteRecord {
    #[prost(uint64, tag = "1")]
    term: u64,
    #[prost(uint64, tag = "2")]
    node: u64,
    #[prost(bool, tag = "3")]
    committed: bool,
}

#[derive(Clone, Copy, PartialEq, Message)]
pub(crate) struct TruncateAfter {
    /// The last entry that stays in the log. If it is none, all entries are removed.
    #[prost(message, optional, tag = "1")]
    pub(crate) last: Option<LogIdRecord>,
}

#[derive(Clone, PartialEq, Message)]
pub(crate) struct Checkpoint {
    #[prost(message, optional, tag = "1")]
    pub(crate) vote: Option<VoteRecord>,
    #[prost(message, optional, tag = "2")]
    pub(crate) committed: Option<LogIdRecord>,
    #[prost(message, optional, tag = "3")]
    pub(crate) purged: Option<LogIdRecord>,
    #[prost(message, optional, tag = "4")]
    pub(crate) last: Option<LogIdRecord>,
}

#[derive(Clone, PartialEq, Message)]
pub(crate) struct EntryRecord {
    #[prost(message, optional, tag = "1")]
    id: Option<LogIdRecord>,
    #[prost(oneof = "PayloadRecord", tags = "2, 3")]
    payload: Option<PayloadRecord>,
}

/// Payload of a log entry. It is missing in the first entry of a leader, which is empty.
#[derive(Clone, PartialEq, prost::Oneof)]
pub(crate) enum PayloadRecord {
    #[prost(bytes, tag = "2")]
    Normal(Vec<u8>),
    #[prost(message, tag = "3")]
    Membership(MembershipRecord),
}

#[derive(Clone, PartialEq, Message)]
pub(crate) struct MembershipRecord {
    #[prost(message, repeated, tag = "1")]
    configs: Vec<VoterSet>,
    #[prost(btree_map = "uint64, string", tag = "2")]
    addresses: BTreeMap<u64, String>,
}

#[derive(Clone, PartialEq, Message)]
pub(crate) struct VoterSet {
    #[prost(uint64, repeated, tag = "1")]
    voters: Vec<u64>,
}

/// The first record of a snapshot. The records of the objects follow.
#[derive(Clone, PartialEq, Message)]
pub(crate) struct SnapshotHeader {
    #[prost(message, optional, tag = "1")]
    pub(crate) last: Option<LogIdRecord>,
    #[prost(message, optional, tag = "2")]
    pub(crate) membership_id: Option<LogIdRecord>,
    #[prost(message, optional, tag = "3")]
    pub(crate) membership: Option<MembershipRecord>,
    /// Index of the last log entry that the cluster state in the snapshot contains.
    #[prost(uint64, tag = "4")]
    pub(crate) index: u64,
    /// Number of objects that follow this header.
    #[prost(uint64, tag = "5")]
    pub(crate) objects: u64,
    /// Time of the newest log entry in the snapshot, in milliseconds since 1970.
    #[prost(uint64, tag = "6")]
    pub(crate) time: u64,
    /// Number of answers to client requests that follow the objects.
    #[prost(uint64, tag = "7")]
    pub(crate) answers: u64,
}

/// Encodes a record as one element of a [`RecordBatch`]. A batch is made by concatenating such elements.
pub(crate) fn encode_record(kind: RecordKind) -> Vec<u8> {
    RecordBatch {
        records: vec![LogRecord { kind: Some(kind) }],
    }
    .encode_to_vec()
}

impl From<LogId> for LogIdRecord {
    fn from(id: LogId) -> Self {
        Self {
            term: id.leader_id.term,
            index: id.index,
        }
    }
}

impl From<LogIdRecord> for LogId {
    fn from(id: LogIdRecord) -> Self {
        LogId::new(id.term.into(), id.index)
    }
}

impl From<Vote> for VoteRecord {
    fn from(vote: Vote) -> Self {
        Self {
            term: vote.leader_id.term,
            node: vote.leader_id.voted_for,
            committed: vote.committed,
        }
    }
}

impl From<VoteRecord> for Vote {
    fn from(vote: VoteRecord) -> Self {
        Self {
            leader_id: openraft::impls::leader_id_std::LeaderId {
                term: vote.term,
                voted_for: vote.node,
            },
            committed: vote.committed,
        }
    }
}

impl From<&LogEntry> for EntryRecord {
    fn from(entry: &LogEntry) -> Self {
        let payload = match &entry.payload {
            EntryPayload::Blank => None,
            EntryPayload::Normal(proposal) => Some(PayloadRecord::Normal(proposal.0.to_vec())),
            EntryPayload::Membership(membership) => Some(PayloadRecord::Membership(membership.into())),
        };
        Self {
            id: Some(entry.log_id.into()),
            payload,
        }
    }
}

impl EntryRecord {
    /// Converts the record to an entry. This fails only for records of a newer version.
    pub(crate) fn into_entry(self) -> Result<LogEntry, String> {
        let payload = match self.payload {
            None => EntryPayload::Blank,
            Some(PayloadRecord::Normal(bytes)) => EntryPayload::Normal(Proposal(Arc::from(bytes))),
            Some(PayloadRecord::Membership(membership)) => {
                EntryPayload::Membership(membership.into_membership()?)
            }
        };
        Ok(LogEntry {
            log_id: self.id.ok_or("an entry has no index")?.into(),
            payload,
        })
    }
}

impl From<&LogMembership> for MembershipRecord {
    fn from(membership: &LogMembership) -> Self {
        let voters = |ids: &BTreeSet<u64>| VoterSet {
            voters: ids.iter().copied().collect(),
        };
        Self {
            configs: membership.get_joint_config().iter().map(voters).collect(),
            addresses: membership
                .nodes()
                .map(|(id, node)| (*id, node.addr.clone()))
                .collect(),
        }
    }
}

impl MembershipRecord {
    pub(crate) fn into_membership(self) -> Result<LogMembership, String> {
        let configs = self
            .configs
            .into_iter()
            .map(|c| c.voters.into_iter().collect())
            .collect();
        let nodes: BTreeMap<u64, BasicNode> = self
            .addresses
            .into_iter()
            .map(|(id, addr)| (id, BasicNode { addr }))
            .collect();
        LogMembership::new(configs, nodes).map_err(|e| format!("the members of the log are not valid: {e}"))
    }
}

impl SnapshotHeader {
    pub(crate) fn stored_membership(&self) -> Result<StoredMembership, String> {
        let membership = self
            .membership
            .clone()
            .map_or_else(|| Ok(LogMembership::default()), MembershipRecord::into_membership)?;
        Ok(StoredMembership::new(
            self.membership_id.map(Into::into),
            membership,
        ))
    }
}
