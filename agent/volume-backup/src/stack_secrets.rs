//! Keeps the generated secrets of a stack in the encrypted record of a snapshot.
//!
//! They are entries of its list `excludes`, which has no effect on a restore. restic drops unknown fields when it copies a snapshot, and
//! prints tags in every table. A file beside the folder of the volume would make older releases restore the wrong folder.

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use rustic_core::FileType;
use rustic_core::repofile::SnapshotFile;
use serde_json::Value;

use crate::activity::damaged;
use crate::backend::name_of;
use crate::repository::OpenRepository;
use crate::request::StackSecret;

const FIELD: &str = "excludes";
/// The first word of an entry. The stack, the name and the value in Base64 follow.
const MARK: &str = "rswarm-secret";
/// The same for a value that was not in use any more. It comes after the entry with its name, and release 0.6.0 skips it.
const EARLIER: &str = "rswarm-earlier-secret";

/// The record of a snapshot with these secrets.
pub(crate) fn record(snapshot: &SnapshotFile, secrets: &[StackSecret]) -> Result<Value, String> {
    let mut record = serde_json::to_value(snapshot).map_err(causes::chain)?;
    let mut names = std::collections::BTreeSet::new();
    let entries = secrets.iter().map(|s| {
        let mark = if names.insert(&s.name) { MARK } else { EARLIER };
        format!("{mark} {} {} {}", s.stack, s.name, STANDARD.encode(&s.value))
    });
    if !secrets.is_empty() {
        record[FIELD] = entries.collect();
    }
    Ok(record)
}

pub(crate) fn read(repository: &OpenRepository, snapshot: &SnapshotFile) -> Result<Vec<StackSecret>, String> {
    let unreadable = || damaged("the generated secrets of a snapshot cannot be read");
    let sealed = repository
        .store
        .read(&name_of(FileType::Snapshot, &snapshot.id), None)?;
    let record = sealed
        .and_then(|sealed| repository.cipher.open_json::<Value>(&sealed))
        .ok_or_else(unreadable)?;
    let mut secrets = Vec::new();
    for entry in record[FIELD]
        .as_array()
        .into_iter()
        .flatten()
        .filter_map(Value::as_str)
    {
        if let [MARK | EARLIER, stack, name, value] = Vec::from_iter(entry.split(' '))[..] {
            secrets.push(StackSecret {
                stack: stack.into(),
                name: name.into(),
                value: STANDARD.decode(value).ok().ok_or_else(unreadable)?,
            });
        }
    }
    Ok(secrets)
}
