//! Decides which records a user finds, and which parts of them.

use model::Timestamp;
use model::access::{Rights, Role};
use model::audit::{AuditRecord, AuditedObject};

/// The kinds of objects that belong to the whole cluster. Only administrators see their records.
const OF_CLUSTER: [&str; 6] = ["swarm", "node", "token", "invitation", "issuer", "grant"];
/// Stands for a reason that may name an object which the reader must not see.
const HIDDEN: &str = "(hidden)";

/// A search in the audit log. An empty text matches all records.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct AuditQuery {
    /// The rights of the user who searches.
    pub rights: Rights,
    /// The stack of the objects.
    pub stack: String,
    /// The name of the actor.
    pub who: String,
    /// The name of an object.
    pub object: String,
    /// The earliest time.
    pub since: Timestamp,
    /// Only records before this time match.
    pub until: Option<Timestamp>,
    /// Whether only refusals match.
    pub only_refused: bool,
}

impl AuditQuery {
    /// Returns the record if it matches, with only the objects that match and that the user may see.
    pub fn select(&self, mut record: AuditRecord) -> Option<AuditRecord> {
        let matches = record.at >= self.since
            && self.until.is_none_or(|until| record.at < until)
            && (self.who.is_empty() || record.actor.name == self.who)
            && !(self.only_refused && record.refusal.is_empty());
        let is_admin = self.rights.is_admin();
        let count = record.objects.len();
        record.objects.retain(|object| is_admin || self.may_see(object));
        if record.objects.len() < count && !record.refusal.is_empty() {
            record.refusal = HIDDEN.into();
        }
        record.objects.retain(|object| {
            (self.stack.is_empty() || object.stack.as_ref() == Some(&self.stack))
                && (self.object.is_empty() || object.name == self.object)
        });
        let needs_no_object = is_admin && self.stack.is_empty() && self.object.is_empty();
        (matches && (needs_no_object || !record.objects.is_empty())).then_some(record)
    }

    fn may_see(&self, object: &AuditedObject) -> bool {
        !OF_CLUSTER.contains(&object.kind.as_str()) && self.rights.has(Role::Operate, object.stack.as_deref())
    }
}
