//! Encodes transactions for the Raft log, and the cluster state for a snapshot.

use std::collections::BTreeSet;
use std::fs::File;
use std::io::{self, BufReader, Read};
use std::path::Path;
use std::sync::Arc;

use bytes::Bytes;
use manager_core::{Action, State, Txn};
use model::object::{Key, Object, Task};
use model::{TaskId, Timestamp};
use prost::Message;
use proto::shared_specs::{self, SharedSpecs};
use proto::types;

use super::answer::AnswerRecord;
use super::error::{LogError, io_error};
use super::key_ring::KeyRing;
use super::record::SnapshotHeader;
use super::snapshot::{PIECE_BYTES, PLAIN_MAGIC, SnapshotFile, SnapshotWriter};

#[derive(Clone, PartialEq, Message)]
struct TxnRecord {
    #[prost(uint64, tag = "1")]
    now_ms: u64,
    #[prost(message, repeated, tag = "2")]
    expect: Vec<ExpectRecord>,
    /// Each is an encoded [`ActionRecord`]. A decoded one takes kilobytes, so only one exists at a time.
    #[prost(bytes = "bytes", repeated, tag = "3")]
    actions: Vec<Bytes>,
}

/// The tag of [`TxnRecord::actions`].
const ACTIONS_TAG: u32 = 3;

#[derive(Clone, PartialEq, Message)]
struct ExpectRecord {
    #[prost(message, optional, tag = "1")]
    key: Option<types::Key>,
    #[prost(uint64, tag = "2")]
    version: u64,
}

#[derive(Clone, PartialEq, Message)]
struct ActionRecord {
    #[prost(oneof = "ActionKind", tags = "1, 2, 3, 4, 5, 6")]
    kind: Option<ActionKind>,
}

#[derive(Clone, PartialEq, prost::Oneof)]
enum ActionKind {
    #[prost(message, tag = "1")]
    Put(Box<types::Object>),
    #[prost(message, tag = "2")]
    Delete(types::Key),
    #[prost(message, tag = "3")]
    TaskStatus(Box<TaskStatusRecord>),
    #[prost(message, tag = "4")]
    NodeSeen(Box<NodeSeenRecord>),
    #[prost(message, tag = "5")]
    Answer(AnswerRecord),
    #[prost(message, tag = "6")]
    Audit(types::AuditRecord),
}

#[derive(Clone, PartialEq, Message)]
struct TaskStatusRecord {
    #[prost(string, tag = "1")]
    node: String,
    #[prost(string, tag = "2")]
    task: String,
    #[prost(message, optional, tag = "3")]
    status: Option<types::TaskStatus>,
}

#[derive(Clone, PartialEq, Message)]
struct NodeSeenRecord {
    #[prost(string, tag = "1")]
    node: String,
    #[prost(message, optional, tag = "2")]
    description: Option<types::NodeDescription>,
    #[prost(message, optional, tag = "3")]
    status: Option<types::NodeStatus>,
}

/// Converts an object for the log. A task contains its spec only if no task in `state` and no earlier
/// task of the entry has the same.
///
/// The named task needs no expected version. Only the planner creates tasks, with IDs that are never used again, and only it changes
/// their specs. A task whose spec this entry has `changed` is not named for its old one. [`decode_txn`] notices a deleted task.
fn for_log(
    object: &Object,
    state: &State,
    changed: &BTreeSet<TaskId>,
    specs: &mut SharedSpecs,
) -> types::Object {
    let Object::Task(task) = object else {
        return object.into();
    };
    let is_alike = |other: &&Arc<Task>| other.spec_version == task.spec_version && other.has_spec_of(task);
    shared_specs::as_object(match state.task(task.id).filter(is_alike) {
        Some(itself) => shared_specs::naming(task, itself.id),
        None => specs.write_task(task, || {
            let others = state.tasks_of_service(task.service);
            others
                .filter(|t| !changed.contains(&t.id))
                .find(is_alike)
                .cloned()
        }),
    })
}

/// Encodes a transaction and the time of its proposal. `state` is one that the log has reached.
pub(crate) fn encode_txn(now: Timestamp, txn: &Txn, state: &State) -> Vec<u8> {
    let mut specs = SharedSpecs::default();
    let changed = BTreeSet::from_iter(txn.actions.iter().filter_map(|action| {
        let Action::Put(Object::Task(task)) = action else {
            return None;
        };
        (!state.task(task.id)?.has_spec_of(task)).then_some(task.id)
    }));
    let expect = |(key, version): &(Key, u64)| ExpectRecord {
        key: Some((*key).into()),
        version: *version,
    };
    let mut action = |action: &Action| ActionRecord {
        kind: Some(match action {
            Action::Put(object) => ActionKind::Put(Box::new(for_log(object, state, &changed, &mut specs))),
            Action::Delete(key) => ActionKind::Delete((*key).into()),
            Action::TaskStatus { node, task, status } => ActionKind::TaskStatus(Box::new(TaskStatusRecord {
                node: node.to_string(),
                task: task.to_string(),
                status: Some(status.into()),
            })),
            Action::Answer(answer) => ActionKind::Answer(AnswerRecord::new(0, answer)),
            Action::Audit(record) => ActionKind::Audit((&**record).into()),
            Action::NodeSeen {
                node,
                description,
                status,
            } => ActionKind::NodeSeen(Box::new(NodeSeenRecord {
                node: node.to_string(),
                description: description.as_deref().map(Into::into),
                status: Some(status.into()),
            })),
        }),
    };
    let record = TxnRecord {
        now_ms: now.0,
        expect: txn.expect.iter().map(expect).collect(),
        actions: Vec::new(),
    };
    let mut bytes = record.encode_to_vec();
    for one in &txn.actions {
        prost::encoding::message::encode(ACTIONS_TAG, &action(one), &mut bytes);
    }
    bytes
}

/// Decodes a transaction and the time of its proposal. `state` has all earlier entries. This fails only for log entries of a newer
/// version.
pub(crate) fn decode_txn(bytes: &[u8], state: &State) -> Result<(Timestamp, Txn), String> {
    let record = TxnRecord::decode(Bytes::copy_from_slice(bytes)).map_err(|e| e.to_string())?;
    let expect = |e: ExpectRecord| {
        let key = e.key.ok_or("an expected version has no key")?;
        Ok::<_, String>((
            key.try_into()
                .map_err(|e: proto::convert::WireError| e.to_string())?,
            e.version,
        ))
    };
    let mut expect: Vec<(Key, u64)> = record.expect.into_iter().map(expect).collect::<Result<_, _>>()?;
    let mut specs = SharedSpecs::default();
    let mut known = |id: TaskId| {
        let task = state.task(id).cloned();
        // The task whose spec is named was deleted after the proposal. No object has this version, so the entry is stale.
        expect.extend(task.is_none().then_some((Key::Task(id), u64::MAX)));
        Some(task.unwrap_or_default())
    };
    let mut read_task = |task: types::Task| specs.read_task(task, &mut known);
    let mut actions = Vec::with_capacity(record.actions.len());
    for encoded in record.actions {
        let action = ActionRecord::decode(encoded).map_err(|e| e.to_string())?;
        actions.push(decode_action(action, &mut read_task)?);
    }
    Ok((Timestamp(record.now_ms), Txn { expect, actions }))
}

fn decode_action(
    record: ActionRecord,
    read_task: &mut impl FnMut(types::Task) -> Result<Arc<Task>, proto::convert::WireError>,
) -> Result<Action, String> {
    let wire = |e: proto::convert::WireError| e.to_string();
    Ok(
        match record
            .kind
            .ok_or("an action has an unknown kind, perhaps from a newer version")?
        {
            ActionKind::Put(object) => Action::Put(match *object {
                types::Object {
                    object: Some(types::object::Object::Task(task)),
                } => Object::Task(read_task(task).map_err(wire)?),
                other => other.try_into().map_err(wire)?,
            }),
            ActionKind::Delete(key) => Action::Delete(key.try_into().map_err(wire)?),
            ActionKind::TaskStatus(r) => Action::TaskStatus {
                node: r.node.parse().map_err(|e: model::IdError| e.to_string())?,
                task: r.task.parse().map_err(|e: model::IdError| e.to_string())?,
                status: r
                    .status
                    .ok_or("a task report has no status")?
                    .try_into()
                    .map_err(wire)?,
            },
            ActionKind::Answer(r) => Action::Answer(Arc::new(r.into_answer()?.1)),
            ActionKind::Audit(r) => Action::Audit(Arc::new(r.try_into().map_err(wire)?)),
            ActionKind::NodeSeen(r) => Action::NodeSeen {
                node: r.node.parse().map_err(|e: model::IdError| e.to_string())?,
                description: r.description.map(|d| Box::new(d.into())),
                status: r.status.ok_or("a node has no status")?.into(),
            },
        },
    )
}

/// Writes a snapshot of the cluster state. The file is complete and durable, but it does not replace the present
/// snapshot yet.
pub(crate) fn write_snapshot(
    dir: &Path,
    keys: &KeyRing,
    header: &SnapshotHeader,
    state: &State,
) -> io::Result<SnapshotFile> {
    let mut out = SnapshotWriter::create(dir, keys)?;
    let mut crc = crc32fast::Hasher::new();
    let mut write = |bytes: &[u8]| {
        crc.update(bytes);
        out.write(bytes)
    };
    write(&PLAIN_MAGIC)?;
    write(&header.encode_length_delimited_to_vec())?;
    let mut specs = SharedSpecs::default();
    for object in state.objects() {
        write(&specs.write(&object).encode_length_delimited_to_vec())?;
    }
    for (index, answer) in state.answers() {
        write(&AnswerRecord::new(index, &answer).encode_length_delimited_to_vec())?;
    }
    let crc = crc.finalize();
    out.write(&crc.to_le_bytes())?;
    out.finish()
}

/// Reads and checks a complete snapshot.
pub(crate) fn read_snapshot(file: &mut SnapshotFile) -> Result<(SnapshotHeader, State), LogError> {
    file.rewind();
    let path = file.path().to_path_buf();
    let mut input = ChecksumReader::new(file.reader());
    decode_snapshot(&mut input).map_err(|bad| bad.at(&path, input.at))
}

/// Reads only the header of a snapshot. The next read starts at the beginning again.
pub(crate) fn read_header(file: &mut SnapshotFile) -> Result<SnapshotHeader, LogError> {
    file.rewind();
    let path = file.path().to_path_buf();
    let mut input = ChecksumReader::new(file.reader());
    let header = decode_header(&mut input).map_err(|bad| bad.at(&path, input.at))?;
    file.rewind();
    Ok(header)
}

/// Reads a snapshot of an old version that did not encrypt snapshots.
pub(crate) fn read_plain_snapshot(path: &Path) -> Result<(SnapshotHeader, State), LogError> {
    let file = File::open(path).map_err(io_error("open the snapshot", path))?;
    let mut input = ChecksumReader::new(BufReader::new(file));
    decode_snapshot(&mut input).map_err(|bad| bad.at(path, input.at))
}

/// Reason why a snapshot is not readable.
enum SnapshotDecodeError {
    Read(io::Error),
    Content(String),
}

impl SnapshotDecodeError {
    /// Converts this reason to an error with the path and the position of the damage. `content` is the number of bytes
    /// that were read without an error.
    fn at(self, path: &Path, content: u64) -> LogError {
        let why = match self {
            Self::Content(why) => why,
            Self::Read(e) if e.kind() == io::ErrorKind::UnexpectedEof => "its end is missing".into(),
            // An error from a damaged piece already contains its position.
            Self::Read(e) => return e.downcast().unwrap_or_else(io_error("read the snapshot", path)),
        };
        LogError::Corrupt {
            path: path.to_path_buf(),
            offset: content,
            why,
        }
    }
}

impl From<String> for SnapshotDecodeError {
    fn from(why: String) -> Self {
        Self::Content(why)
    }
}

fn decode_header(input: &mut ChecksumReader<impl Read>) -> Result<SnapshotHeader, SnapshotDecodeError> {
    let mut magic = [0; 8];
    input.fill(&mut magic)?;
    if magic != PLAIN_MAGIC {
        return Err("it does not start like a snapshot".to_owned().into());
    }
    Ok(SnapshotHeader::decode(input.record()?.as_slice()).map_err(|e| e.to_string())?)
}

fn decode_snapshot(
    input: &mut ChecksumReader<impl Read>,
) -> Result<(SnapshotHeader, State), SnapshotDecodeError> {
    let header = decode_header(input)?;
    let mut objects = Vec::new();
    let mut specs = SharedSpecs::default();
    for _ in 0..header.objects {
        let wire = types::Object::decode(Bytes::from(input.record()?)).map_err(|e| e.to_string())?;
        objects.push(specs.read(wire).map_err(|e| e.to_string())?);
    }
    let mut answers = Vec::new();
    for _ in 0..header.answers {
        let record = AnswerRecord::decode(Bytes::from(input.record()?)).map_err(|e| e.to_string())?;
        let (index, answer) = record.into_answer()?;
        answers.push((index, Arc::new(answer)));
    }
    let crc = input.crc.clone().finalize();
    let mut stored = [0; 4];
    input.fill(&mut stored)?;
    if u32::from_le_bytes(stored) != crc {
        return Err("its checksum is wrong".to_owned().into());
    }
    if input.inner.read(&mut [0]).map_err(SnapshotDecodeError::Read)? > 0 {
        return Err("there are bytes after its end".to_owned().into());
    }
    Ok((
        header.clone(),
        State::from_snapshot(header.index, Timestamp(header.time), objects).with_answers(answers),
    ))
}

struct ChecksumReader<R> {
    inner: R,
    crc: crc32fast::Hasher,
    at: u64,
}

impl<R: Read> ChecksumReader<R> {
    fn new(inner: R) -> Self {
        Self {
            inner,
            crc: crc32fast::Hasher::new(),
            at: 0,
        }
    }

    fn fill(&mut self, bytes: &mut [u8]) -> Result<(), SnapshotDecodeError> {
        self.inner.read_exact(bytes).map_err(SnapshotDecodeError::Read)?;
        self.crc.update(bytes);
        self.at += bytes.len() as u64;
        Ok(())
    }

    /// Reads a record of any size, because no release has limited what it writes.
    fn record(&mut self) -> Result<Vec<u8>, SnapshotDecodeError> {
        let mut len: usize = 0;
        for shift in (0..usize::BITS).step_by(7) {
            let mut byte = [0];
            self.fill(&mut byte)?;
            len |= usize::from(byte[0] & 0x7f) << shift;
            if byte[0] < 0x80 {
                break;
            }
        }
        // The memory grows with the bytes that the file really has, so a damaged length takes none.
        let mut bytes = Vec::new();
        while bytes.len() < len {
            let start = bytes.len();
            bytes.resize(len.min(start + PIECE_BYTES), 0);
            self.fill(&mut bytes[start..])?;
        }
        Ok(bytes)
    }
}

/// Returns the number of objects in the cluster state, for the header of a snapshot.
pub(crate) fn count(state: &State) -> u64 {
    state.objects().count() as u64
}

/// Converts the bytes of a log entry, so that the log, the network and the state machine can share them.
pub(crate) fn share(bytes: Vec<u8>) -> Arc<[u8]> {
    Arc::from(bytes)
}

#[cfg(test)]
#[path = "codec_tests.rs"]
mod tests;
