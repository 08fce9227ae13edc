//! Tests of the files: restarts, damage, a full disk, and their bounds.

use std::fs;
use std::os::unix::fs::{PermissionsExt, symlink};

use manager_core::Action;
use model::access::{Rights, Role};
use model::audit::{Actor, AuditedObject};

use super::*;

const DAY_MS: u64 = 86_400_000;

struct Folder(tempfile::TempDir);

impl Folder {
    fn new() -> Self {
        let dir = tempfile::tempdir().unwrap();
        fs::create_dir(dir.path().join("raft")).unwrap();
        Self(dir)
    }

    fn open(&self, applied: u64) -> AuditLog {
        AuditLog::open(&self.0.path().join("raft"), applied)
    }

    fn file(&self, name: &str) -> PathBuf {
        self.0.path().join("audit").join(name)
    }
}

fn record(at: u64) -> AuditRecord {
    let object = AuditedObject {
        name: format!("o{at}\n\"\u{1b}"),
        changes: vec!["x".repeat(400)],
        ..AuditedObject::default()
    };
    manager_core::audit::of_call(&Actor::default(), "Exec", vec![object], "", Timestamp(at))
}

/// Applies entries with one record each, whose time is `unit` times the index.
fn apply(log: &AuditLog, entries: impl Iterator<Item = u64>, unit: u64) {
    for index in entries {
        let (expect, actions) = (Vec::new(), vec![Action::Audit(Arc::new(record(index * unit)))]);
        log.applied(index, &Txn { expect, actions });
    }
}

fn search(log: &AuditLog, limit: usize) -> (Vec<u64>, FoundRecords) {
    let query = AuditQuery {
        rights: Rights::everywhere(Role::Admin),
        ..AuditQuery::default()
    };
    let found = log.search(&query, limit);
    (found.records.iter().map(|(key, _)| key.index).collect(), found)
}

#[test]
fn a_restart_after_a_torn_write_leaves_each_record_once() {
    let folder = Folder::new();
    let log = folder.open(0);
    apply(&log, 1..=4, 1);
    log.flush();
    let path = folder.file("changes.log");
    let whole = fs::read(&path).unwrap();
    fs::write(&path, &whole[..whole.len() - 9]).unwrap();
    let log = folder.open(1);
    assert_eq!(search(&log, 9).1.warnings, [""; 0]);
    apply(&log, 2..=4, 1);
    assert_eq!(search(&log, 9).1.records[3].1, record(4));
    assert_eq!(fs::read(&path).unwrap(), whole);
    assert_eq!(fs::metadata(&path).unwrap().permissions().mode() & 0o777, 0o600);
    // A cluster that was restored from a backup uses the indexes again.
    let log = folder.open(2);
    apply(&log, 3..=3, 9);
    assert_eq!(search(&log, 9).0, [1, 2, 3, 4, 3]);
}

#[test]
fn damage_is_named_and_costs_one_record() {
    let folder = Folder::new();
    let log = folder.open(0);
    apply(&log, 1..=3, 1);
    log.flush();
    let path = folder.file("changes.log");
    fs::write(&path, fs::read_to_string(&path).unwrap().replace("o2", "o7")).unwrap();
    let (indexes, found) = search(&log, 9);
    assert_eq!(indexes, [1, 3]);
    assert!(
        found.warnings[0].contains("changes.log is damaged in line 2 "),
        "{found:?}"
    );
}

#[test]
fn a_full_disk_refuses_tokens_and_loses_nothing_silently() {
    let folder = Folder::new();
    let log = folder.open(0);
    // A folder in place of a file fails each write. The sync of the missing file of the changes succeeds.
    fs::create_dir_all(folder.file("calls.log")).unwrap();
    symlink("missing/file", folder.file("changes.log")).unwrap();
    let mut of_token = record(1);
    of_token.actor.token = Some(model::AccessId(1));
    assert!(
        log.begin_call(of_token.clone())
            .unwrap_err()
            .starts_with("E_AUDIT")
    );
    assert_eq!(log.begin_call(record(2)), Ok(()));
    apply(&log, 5..=7, 1);
    log.secure(6).unwrap();
    assert!(log.failure().is_some());
    let after_crash = folder.open(6).memory.lock().gap.unwrap();
    assert_eq!((after_crash.first, after_crash.last), (5, 6));
    fs::remove_dir(folder.file("calls.log")).unwrap();
    fs::remove_file(folder.file("changes.log")).unwrap();
    log.secure(7).unwrap();
    assert_eq!((log.failure(), folder.open(7).memory.lock().gap), (None, None));
    let (indexes, found) = search(&log, 9);
    assert_eq!(indexes, [0, 0, 5, 6, 7]);
    assert!(found.records[0].1.refusal.starts_with("E_AUDIT"));
    assert_eq!(log.begin_call(of_token), Ok(()));
}

#[test]
fn waiting_records_have_a_bound() {
    let (mut memory, record) = (InMemory::default(), record(1));
    memory.waiting = [(); 3].map(|()| vec![0; WAITING_MAX]);
    memory.push(Journal::Changes, RecordKey::new(&record, 7, 0), &record);
    memory.push_local(&record);
    assert_eq!((memory.gap.map(|gap| gap.first), memory.lost), (Some(7), 1));
    assert!(memory.waiting.iter().all(|lines| lines.len() == WAITING_MAX));
}

#[test]
fn old_files_end_by_age_and_by_size() {
    let folder = Folder::new();
    let log = folder.open(0);
    for day in 1..=100 {
        apply(&log, day..=day, DAY_MS);
        log.flush();
        log.expire(Timestamp(day * DAY_MS + 1));
    }
    assert_eq!(search(&log, 200).0, Vec::from_iter(11..=100));
    let (newest, found) = search(&log, 5);
    assert_eq!((newest, found.has_earlier), (Vec::from_iter(96..=100), true));
    // These files are holes, which take no space.
    let large = |name: &str, bytes| {
        fs::File::create(folder.file(name))
            .unwrap()
            .set_len(bytes)
            .unwrap()
    };
    large("refusals-1-0-0.log", 20 << 20);
    large("refusals-2-0-0.log", 20 << 20);
    large("refusals.log", journal::FILE_BYTES);
    log.refused(&AuditRecord {
        refusal: "no".into(),
        ..record(3)
    });
    log.flush();
    let kept = ["refusals-1-0-0.log", "refusals-2-0-0.log"].map(|name| folder.file(name).exists());
    assert_eq!(
        (kept, log.keys_within(1, 100).unwrap().len()),
        ([false, true], 90)
    );
}

#[test]
fn results_of_several_managers_have_no_duplicate_and_no_hole() {
    let found = |indexes: &[u64], has_earlier| FoundRecords {
        records: (indexes
            .iter()
            .map(|n| (RecordKey::new(&record(*n), *n, 0), record(*n))))
        .collect(),
        has_earlier,
        warnings: Vec::new(),
    };
    let mut all = found(&[1, 4, 6], false);
    all.merge(found(&[4, 5], true), 9);
    assert_eq!(
        Vec::from_iter(all.records.iter().map(|(key, _)| key.index)),
        [4, 5, 6]
    );
    assert!(all.has_earlier);
}

#[test]
fn another_cluster_does_not_see_the_records() {
    let folder = Folder::new();
    for (cluster, want) in [(1, 1), (1, 2), (2, 1)] {
        AuditLog::claim_folder(&folder.0.path().join("raft"), ClusterId(cluster)).unwrap();
        let log = folder.open(0);
        log.begin_call(record(1)).unwrap();
        assert_eq!(search(&log, 9).0.len(), want);
    }
    assert!(folder.0.path().join("audit.former/calls.log").exists());
}

#[test]
fn a_repeated_read_has_one_record_an_hour() {
    let folder = Folder::new();
    let log = folder.open(0);
    for (at, who, object, count) in [
        (1, "ann", 1, 1),
        (2, "ann", 1, 1),
        (3, "bob", 1, 2),
        (4, "ann", 2, 3),
        (3_600_001, "ann", 1, 4),
    ] {
        let mut read = record(object);
        (read.at, read.actor.name) = (Timestamp(at), who.into());
        log.begin_read(read).unwrap();
        assert_eq!(search(&log, 9).0.len(), count, "{at}");
    }
}
