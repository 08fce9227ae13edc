//! Encodes transactions for the Raft log, and the cluster state for a snapshot.

use std::fs::File;
use std::io::{self, BufReader, Read};
use std::path::Path;
use std::sync::Arc;

use manager_core::{Action, State, Txn};
use model::Timestamp;
use prost::Message;
use proto::types;

use super::answer::AnswerRecord;
use super::error::{LogError, io_error};
use super::key_ring::KeyRing;
use super::record::SnapshotHeader;
use super::snapshot::{PLAIN_MAGIC, SnapshotFile, SnapshotWriter};

/// Maximum size of a record in a snapshot, in bytes. Each record contains one object. The largest objects are services
/// with two specs, and configs of 1 MB.
const RECORD_MAX: usize = 16 * 1024 * 1024;

#[derive(Clone, PartialEq, Message)]
struct TxnRecord {
    #[prost(uint64, tag = "1")]
    now_ms: u64,
    #[prost(message, repeated, tag = "2")]
    expect: Vec<ExpectRecord>,
    #[prost(message, repeated, tag = "3")]
    actions: Vec<ActionRecord>,
}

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
#[allow(
    clippy::large_enum_variant,
    reason = "prost's oneofs hold their messages in place; most are of the largest variant"
)]
enum ActionKind {
    #[prost(message, tag = "1")]
    Put(types::Object),
    #[prost(message, tag = "2")]
    Delete(types::Key),
    #[prost(message, tag = "3")]
    TaskStatus(TaskStatusRecord),
    #[prost(message, tag = "4")]
    NodeSeen(NodeSeenRecord),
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

/// Encodes a transaction and the time of its proposal.
pub(crate) fn encode_txn(now: Timestamp, txn: &Txn) -> Vec<u8> {
    let expect = |(key, version): &(model::object::Key, u64)| ExpectRecord {
        key: Some((*key).into()),
        version: *version,
    };
    let action = |action: &Action| ActionRecord {
        kind: Some(match action {
            Action::Put(object) => ActionKind::Put(object.into()),
            Action::Delete(key) => ActionKind::Delete((*key).into()),
            Action::TaskStatus { node, task, status } => ActionKind::TaskStatus(TaskStatusRecord {
                node: node.to_string(),
                task: task.to_string(),
                status: Some(status.into()),
            }),
            Action::Answer(answer) => ActionKind::Answer(AnswerRecord::new(0, answer)),
            Action::Audit(record) => ActionKind::Audit((&**record).into()),
            Action::NodeSeen {
                node,
                description,
                status,
            } => ActionKind::NodeSeen(NodeSeenRecord {
                node: node.to_string(),
                description: description.as_deref().map(Into::into),
                status: Some(status.into()),
            }),
        }),
    };
    TxnRecord {
        now_ms: now.0,
        expect: txn.expect.iter().map(expect).collect(),
        actions: txn.actions.iter().map(action).collect(),
    }
    .encode_to_vec()
}

/// Decodes a transaction and the time of its proposal. This fails only for log entries of a newer version.
pub(crate) fn decode_txn(bytes: &[u8]) -> Result<(Timestamp, Txn), String> {
    let record = TxnRecord::decode(bytes).map_err(|e| e.to_string())?;
    let expect = |e: ExpectRecord| {
        let key = e.key.ok_or("an expected version has no key")?;
        Ok::<_, String>((
            key.try_into()
                .map_err(|e: proto::convert::WireError| e.to_string())?,
            e.version,
        ))
    };
    let txn = Txn {
        expect: record.expect.into_iter().map(expect).collect::<Result<_, _>>()?,
        actions: record
            .actions
            .into_iter()
            .map(decode_action)
            .collect::<Result<_, _>>()?,
    };
    Ok((Timestamp(record.now_ms), txn))
}

fn decode_action(record: ActionRecord) -> Result<Action, String> {
    let wire = |e: proto::convert::WireError| e.to_string();
    Ok(
        match record
            .kind
            .ok_or("an action has an unknown kind, perhaps from a newer version")?
        {
            ActionKind::Put(object) => Action::Put(object.try_into().map_err(wire)?),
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
    for object in state.objects() {
        write(&types::Object::from(&object).encode_length_delimited_to_vec())?;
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
    let mut specs = std::collections::BTreeMap::new();
    for _ in 0..header.objects {
        let wire = types::Object::decode(input.record()?.as_slice()).map_err(|e| e.to_string())?;
        let mut object: model::object::Object = wire
            .try_into()
            .map_err(|e: proto::convert::WireError| e.to_string())?;
        // The replicas of a service share their spec in memory, as they do when they come from the log.
        if let model::object::Object::Task(task) = &mut object {
            let known = specs.entry((task.service, task.spec_version));
            let known = known.or_insert_with(|| task.spec.clone());
            if *known == task.spec {
                Arc::make_mut(task).spec = known.clone();
            }
        }
        objects.push(object);
    }
    let mut answers = Vec::new();
    for _ in 0..header.answers {
        let record = AnswerRecord::decode(input.record()?.as_slice()).map_err(|e| e.to_string())?;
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

    fn record(&mut self) -> Result<Vec<u8>, SnapshotDecodeError> {
        let mut len: usize = 0;
        for shift in (0..35).step_by(7) {
            let mut byte = [0];
            self.fill(&mut byte)?;
            len |= usize::from(byte[0] & 0x7f) << shift;
            if byte[0] < 0x80 {
                break;
            }
        }
        if len > RECORD_MAX {
            return Err(format!(
                "a record seems to have {len} bytes, but rswarm writes at most {RECORD_MAX}"
            )
            .into());
        }
        let mut bytes = vec![0; len];
        self.fill(&mut bytes)?;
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
