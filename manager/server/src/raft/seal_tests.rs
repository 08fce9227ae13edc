//! Tests of the encryption: no secret is on the disk in plain text (I45), and moved data cannot be decrypted.

use std::path::{Path, PathBuf};

use manager_core::{Action, Txn};
use model::SecretId;
use model::object::{Meta, Object, Secret};
use model::spec::SecretSpec;
use openraft::storage::RaftLogStorage;

use super::fault_tests::{SHORT, config, refused_at, snapshot_of};
use super::storage::log_store::tests::{append, entry, frames, never_fatal, reopen, ring};
use super::storage::segment::segment_path;
use super::storage::snapshot;
use super::transport::connections::no_connections;
use super::*;

const CANARY: &[u8] = b"CANARY-7f3a91c2-of-a-secret";

fn secret(id: u128) -> Txn {
    let spec = SecretSpec {
        name: format!("s{id}"),
        data: CANARY.to_vec(),
        ..SecretSpec::default()
    };
    let secret = Secret {
        owner: None,
        is_earlier: false,
        id: SecretId(id),
        meta: Meta::default(),
        spec: Arc::new(spec),
    };
    Txn {
        expect: Vec::new(),
        actions: vec![Action::Put(Object::Secret(Arc::new(secret)))],
    }
}

fn holds_canary(bytes: &[u8]) -> bool {
    // Most bytes of the files are zeros, so pages of zeros are skipped.
    const PAGE: usize = 4096;
    let zeros = [0; PAGE + 7];
    (0..bytes.len()).step_by(PAGE).any(|at| {
        let part = &bytes[at..bytes.len().min(at + zeros.len())];
        part != &zeros[..part.len()] && part.windows(8).any(|w| CANARY.windows(8).any(|c| c == w))
    })
}

fn files_with_canary(dir: &Path) -> Vec<PathBuf> {
    let files = std::fs::read_dir(dir).unwrap().map(|e| e.unwrap().path());
    files
        .filter(|f| holds_canary(&std::fs::read(f).unwrap()))
        .collect()
}

#[tokio::test(flavor = "multi_thread")]
async fn i45_no_file_of_the_log_contains_a_secret_in_plain_text() {
    let dir = tempfile::tempdir().unwrap();
    assert!(
        holds_canary(&codec::encode_txn(
            Timestamp(1),
            &secret(1),
            &manager_core::State::new()
        )),
        "the search finds the secret in plain text"
    );
    let log = Log::bootstrap(
        dir.path(),
        5,
        no_connections(),
        ring(dir.path()),
        model::NodeId(1),
        "",
    )
    .await
    .unwrap();
    log.propose(secret(1)).await.unwrap();
    assert_eq!(files_with_canary(dir.path()), [] as [PathBuf; 0]);
    snapshot_of(&log, 1).await;
    log.propose(secret(2)).await.unwrap();
    log.close().await;
    drop(log);
    assert!(dir.path().join("snapshot").exists());
    assert_eq!(files_with_canary(dir.path()), [] as [PathBuf; 0]);
    // The same is true while a snapshot is received.
    let log = Log::open(dir.path(), no_connections(), ring(dir.path()))
        .await
        .unwrap();
    let mut sent = log.raft.get_snapshot().await.unwrap().unwrap().snapshot;
    let mut received = snapshot::SnapshotWriter::create(dir.path(), &ring(dir.path())).unwrap();
    let mut seen = Vec::new();
    while let Some(piece) = sent.next_piece().unwrap() {
        received.write(&piece).unwrap();
        seen.extend(piece);
    }
    assert!(holds_canary(&seen), "the other manager gets the secret");
    let received = received.finish().unwrap();
    assert_eq!(files_with_canary(dir.path()), [] as [PathBuf; 0]);
    drop(received);
    log.close().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_locked_log_opens_with_its_unlock_key_and_uses_the_new_data_key_after_a_rotation() {
    let dir = tempfile::tempdir().unwrap();
    let unlock = UnlockKey::random();
    let keys = KeyRing::create(dir.path(), None).unwrap();
    let log = Log::bootstrap(dir.path(), 5, no_connections(), keys, model::NodeId(1), "")
        .await
        .unwrap();
    log.propose(config(1, vec![1])).await.unwrap();
    log.keys().seal(Some(&unlock)).unwrap();
    assert_eq!(log.keys().rotate().unwrap(), 2);
    log.propose(config(2, vec![1])).await.unwrap();
    snapshot_of(&log, 2).await;
    assert_eq!(snapshot::key_of(&dir.path().join("snapshot")).unwrap(), Some(2));
    log.close().await;
    drop(log);
    let KeyRingState::Locked(locked) = KeyRing::open(dir.path()).unwrap() else {
        panic!("it is not locked");
    };
    let keys = locked.unlock(&unlock).unwrap();
    let log = Log::open(dir.path(), no_connections(), keys).await.unwrap();
    assert_eq!(log.read().configs().count(), 2);
    log.close().await;
}

#[tokio::test]
async fn missing_and_wrong_data_keys_are_refused_with_the_reason() {
    let dir = tempfile::tempdir().unwrap();
    let keys = ring(dir.path());
    let first = std::fs::read(dir.path().join("keys")).unwrap();
    keys.rotate().unwrap();
    let (mut log, _) = LogStore::open(dir.path(), &keys, never_fatal()).unwrap();
    append(&mut log, vec![entry(0, 10)]).await;
    log.close();
    drop(log);
    // Puts an older copy of the keys into the folder.
    std::fs::write(dir.path().join("keys"), first).unwrap();
    let error = reopen(dir.path()).map(|_| ()).unwrap_err();
    assert!(matches!(error, LogError::UnknownKey { key: 2, .. }), "{error}");
    // Puts other keys with the same numbers into the folder.
    std::fs::remove_file(dir.path().join("keys")).unwrap();
    let other = KeyRing::create(dir.path(), None).unwrap();
    other.rotate().unwrap();
    assert_eq!(refused_at(reopen(dir.path())), Some(64));
}

#[tokio::test]
async fn a_frame_in_the_place_of_another_is_refused_although_its_checksum_is_right() {
    let dir = tempfile::tempdir().unwrap();
    let ends = frames(dir.path(), 4).await;
    let path = segment_path(dir.path(), 0);
    let mut bytes = std::fs::read(&path).unwrap()[..SHORT].to_vec();
    // Puts the encrypted body of entry 1 into the frame of entry 2, with a right checksum.
    let (from, to) = (ends[1], ends[2]);
    let len = u32::from_le_bytes(bytes[from + 4..from + 8].try_into().unwrap()) as usize;
    assert_eq!(
        bytes[from + 4..from + 8],
        bytes[to + 4..to + 8],
        "both bodies have the same length"
    );
    let body = bytes[from + 24..from + 24 + len].to_vec();
    bytes[to + 24..to + 24 + len].copy_from_slice(&body);
    let mut crc = crc32fast::Hasher::new();
    crc.update(&bytes[to + 8..to + 16]);
    crc.update(&bytes[to + 4..to + 8]);
    crc.update(&body);
    bytes[to + 16..to + 20].copy_from_slice(&crc.finalize().to_le_bytes());
    std::fs::write(&path, &bytes).unwrap();
    let error = reopen(dir.path()).map(|_| ()).unwrap_err();
    assert!(
        error.to_string().contains("was not encrypted for this place"),
        "{error}"
    );
    assert_eq!(refused_at::<()>(Err(error)), Some(to as u64));
}

#[tokio::test]
async fn a_data_key_is_replaced_after_some_segments_and_removed_when_no_file_needs_it() {
    let dir = tempfile::tempdir().unwrap();
    let (mut log, _) = reopen(dir.path()).unwrap();
    let keys_of = || -> Vec<u32> {
        let numbers = segment::list(dir.path()).unwrap();
        let key = |n: &u64| segment::key_of(&segment_path(dir.path(), *n), *n).unwrap();
        numbers.iter().map(key).collect()
    };
    let mut next = 0;
    while keys_of().len() < 5 {
        append(&mut log, vec![entry(next, 1024 * 1024)]).await;
        next += 1;
    }
    // In tests a key is used for three segments, see SEGMENTS_PER_KEY.
    assert_eq!(keys_of(), [1, 1, 1, 2, 2]);
    log.close();
    drop(log);
    let has = |number| ring(dir.path()).cipher(number, b"salt", b"test").is_some();
    let (mut log, _) = reopen(dir.path()).unwrap();
    assert!(has(1) && has(2));
    log.purge(entry(next - 1, 0).log_id).await.unwrap();
    log.close();
    drop(log);
    assert_eq!(keys_of(), [2]);
    let (log, _) = reopen(dir.path()).unwrap();
    assert!(!has(1) && has(2));
    log.close();
}
