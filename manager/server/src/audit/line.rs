//! One record as a line of JSON. Its first field is the checksum of the rest, so damage costs only the damaged line.

use std::borrow::Cow;
use std::net::IpAddr;

use model::Timestamp;
use model::audit::{Actor, AuditRecord, AuditedObject};
use serde::{Deserialize, Serialize};

/// Length of the beginning of a line, `{"crc":"12345678",`.
const HEAD: usize = 18;

/// The place of a record in the order of all records. Records of the Raft log with the same key are the same record.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub(crate) struct RecordKey {
    /// Time of the record. It belongs to the key because a cluster that was restored from a backup uses indexes again.
    pub(crate) at_ms: u64,
    /// Index of the log entry; 0: only this manager has the record.
    pub(crate) index: u64,
    /// Position among the records of the entry.
    pub(crate) position: u32,
}

impl RecordKey {
    pub(crate) fn new(record: &AuditRecord, index: u64, position: u32) -> Self {
        Self {
            at_ms: record.at.0,
            index,
            position,
        }
    }
}

#[derive(Serialize, Deserialize)]
struct RecordLine<'a> {
    at_ms: u64,
    index: u64,
    position: u32,
    who: Cow<'a, str>,
    token: Option<String>,
    from: Option<IpAddr>,
    action: Cow<'a, str>,
    objects: Vec<ObjectInLine<'a>>,
    refusal: Cow<'a, str>,
}

#[derive(Serialize, Deserialize)]
struct ObjectInLine<'a> {
    kind: Cow<'a, str>,
    name: Cow<'a, str>,
    stack: Option<Cow<'a, str>>,
    changes: Cow<'a, [String]>,
}

fn head(rest: &[u8]) -> String {
    format!("{{\"crc\":\"{:08x}\",", crc32fast::hash(rest))
}

/// Appends the line of a record to `out`.
pub(super) fn encode(key: RecordKey, record: &AuditRecord, out: &mut Vec<u8>) {
    let objects = record.objects.iter().map(|object| ObjectInLine {
        kind: (&object.kind).into(),
        name: (&object.name).into(),
        stack: object.stack.as_ref().map(Into::into),
        changes: (&object.changes).into(),
    });
    let line = RecordLine {
        at_ms: key.at_ms,
        index: key.index,
        position: key.position,
        who: (&record.actor.name).into(),
        token: record.actor.token.map(|id| id.to_string()),
        from: record.actor.address,
        action: (&record.action).into(),
        objects: objects.collect(),
        refusal: (&record.refusal).into(),
    };
    let start = out.len();
    // The head replaces the opening brace of the object.
    out.resize(start + HEAD - 1, 0);
    serde_json::to_writer(&mut *out, &line).expect("texts and numbers are always valid JSON");
    let head = head(&out[start + HEAD..]);
    out[start..start + HEAD].copy_from_slice(head.as_bytes());
    out.push(b'\n');
}

/// A line whose checksum is right.
#[derive(Clone, Copy)]
pub(super) struct SoundLine<'a>(pub(super) &'a str);

impl<'a> SoundLine<'a> {
    /// Checks a line without its line break.
    pub(super) fn check(line: &'a [u8]) -> Option<Self> {
        let (found, rest) = line.split_at_checked(HEAD)?;
        let text = std::str::from_utf8(line).ok()?;
        (found == head(rest).as_bytes()).then_some(Self(text))
    }

    pub(super) fn key(self) -> Option<RecordKey> {
        serde_json::from_str(self.0).ok()
    }

    pub(super) fn record(self) -> Option<(RecordKey, AuditRecord)> {
        let line: RecordLine<'_> = serde_json::from_str(self.0).ok()?;
        let objects = line.objects.into_iter().map(|object| AuditedObject {
            kind: object.kind.into(),
            name: object.name.into(),
            stack: object.stack.map(Into::into),
            changes: object.changes.into(),
        });
        let record = AuditRecord {
            at: Timestamp(line.at_ms),
            actor: Actor {
                name: line.who.into(),
                token: line.token.and_then(|id| id.parse().ok()),
                address: line.from,
            },
            action: line.action.into(),
            objects: objects.collect(),
            refusal: line.refusal.into(),
        };
        Some((RecordKey::new(&record, line.index, line.position), record))
    }
}
