//! Transactions: changes of the state, with the versions of the objects on which they are based. If an object has
//! changed meanwhile, the transaction is refused and planned again.

use std::sync::Arc;

use model::audit::AuditRecord;
use model::object::{Key, NodeDescription, NodeStatus, Object, TaskStatus};
use model::{NodeId, TaskId, Timestamp};

/// One change in a transaction.
#[derive(Debug, Clone, PartialEq, Eq)]
#[expect(
    clippy::large_enum_variant,
    reason = "the status of a task is the most frequent action"
)]
pub enum Action {
    /// Creates or replaces an object of the state.
    Put(Object),
    /// Removes an object from the state. It is no error if the object does not exist.
    Delete(Key),
    /// Stores the status of a task, as the agent of its node reported it. The action changes nothing if the stored
    /// status is newer, or if the task belongs to another node, because reports may be late, repeated or wrong.
    TaskStatus {
        /// The node whose agent reports.
        node: NodeId,
        /// The task of this node.
        task: TaskId,
        /// The status that the agent reported.
        status: TaskStatus,
    },
    /// Stores what the leader knows about a node. If the node was removed meanwhile, it stays removed.
    NodeSeen {
        /// Id of the node.
        node: NodeId,
        /// The new description that the node reported about itself; absent: it has not changed. It is in a `Box`
        /// because most actions are small and there are many of them.
        description: Option<Box<NodeDescription>>,
        /// The state of the node, as the leader sees it.
        status: NodeStatus,
    },
    /// Stores the answer to a request. If the client repeats the request because the answer was lost, it gets the same
    /// answer and nothing is done twice. A log entry whose answer is already stored changes nothing.
    Answer(Arc<Answer>),
    /// Says who asked for the other actions. It changes no object: each manager that applies the entry appends the record to its
    /// audit log. So a change has a record exactly if it took effect.
    Audit(Arc<AuditRecord>),
}

/// The stored answer to a request that was carried out.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Answer {
    /// Id and digest of the request.
    pub request: RequestId,
    /// The objects that the request named or created.
    pub keys: Vec<Key>,
    /// Warnings that the client shows to the user.
    pub warnings: Vec<String>,
    /// For a stack: what happened to each of its objects.
    pub changes: Vec<StackChange>,
    /// The time of the decision, by the clock of the log.
    pub decided_at: Timestamp,
}

/// What happened to one object of a stack when the stack was deployed or removed.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct StackChange {
    /// Key of the object.
    pub key: Key,
    /// Name of the object.
    pub name: String,
    /// What happened to the object.
    pub verdict: StackVerdict,
}

/// What happens to an object of a stack when the stack is deployed or removed.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum StackVerdict {
    /// The object is created.
    Created,
    /// The object changes.
    Updated,
    /// The object stays as it is.
    Unchanged,
    /// The object is removed.
    Removed,
}

impl StackVerdict {
    /// The verdict for an object that existed before.
    pub(crate) fn of_existing(is_same: bool) -> Self {
        if is_same { Self::Unchanged } else { Self::Updated }
    }
}

/// Identifies a request, also when the client repeats it.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub struct RequestId {
    /// A random number that the client chose for the first attempt.
    pub id: u128,
    /// Digest of the request's content. If another request uses the same id, the digests differ, and the manager
    /// refuses it.
    pub digest: u64,
}

/// Changes of the state that take effect together or not at all.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct Txn {
    /// The objects on which the transaction is based, with their versions; 0: the object did not exist. If a version
    /// has changed, the transaction is refused.
    pub expect: Vec<(Key, u64)>,
    /// The changes of the transaction.
    pub actions: Vec<Action>,
}

impl Txn {
    /// Whether the transaction changes nothing.
    pub fn is_empty(&self) -> bool {
        self.actions.is_empty()
    }
}

/// An entry of the Raft log: a transaction with its position and time.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Entry {
    /// Position of the entry in the log. It becomes the version of every object that the entry writes.
    pub index: u64,
    /// The log time of the manager that proposed the entry, so that every manager uses the same time.
    pub now: Timestamp,
    /// The transaction of the entry.
    pub txn: Txn,
}

/// An object before and after a log entry was applied.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Change {
    /// Key of the object.
    pub key: Key,
    /// The object before the log entry; absent: the entry created it.
    pub before: Option<Object>,
    /// The object after the log entry; absent: the entry removed it.
    pub after: Option<Object>,
}

/// All objects that one log entry changed.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct Changes {
    /// Position of the entry in the log.
    pub index: u64,
    /// The changed objects. Each object occurs once.
    pub items: Vec<Change>,
}

/// The error for a transaction that was refused, because an object changed after the transaction was planned. Planning
/// it again solves the problem.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error(
    "{key:?} has version {found}, but the transaction was based on version {expected}: the object changed meanwhile"
)]
pub struct Stale {
    /// Key of the object that has changed.
    pub key: Key,
    /// The version on which the transaction was based.
    pub expected: u64,
    /// The present version of the object.
    pub found: u64,
}
