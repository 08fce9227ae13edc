//! Backs up and restores folders, also with restic and with an S3 server.

use std::collections::BTreeMap;
use std::ffi::OsStr;
use std::fs::{self, File, Permissions};
use std::io::{BufRead, BufReader};
use std::os::unix::ffi::OsStrExt;
use std::os::unix::fs::{FileExt, MetadataExt, PermissionsExt, lchown, symlink};
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::time::{Duration, UNIX_EPOCH};

use rustic_core::jiff::{SignedDuration, Timestamp};
use rustix::fs::{CWD, FileType, Mode, XattrFlags};

use crate::activity::Activity;
use crate::cipher::id_of;
use crate::lock::{LockFile, RepositoryLock, host_name};
use crate::operation::perform;
use crate::repository::{OpenRepository, RepositoryPlace};
use crate::store::Store;
use crate::*;

const VARIABLES: [(&str, &str); 3] = [
    ("RESTIC_PASSWORD", "pass word"),
    ("AWS_ACCESS_KEY_ID", "my-id"),
    ("AWS_SECRET_ACCESS_KEY", "my-s3cret"),
];
const DAY_MS: u64 = 86_400_000;

/// A folder `data` with files, and a repository for it.
struct Bench {
    folder: tempfile::TempDir,
    repository: String,
    secret: String,
}

fn noise(seed: u8, length: u32) -> Vec<u8> {
    let mut state = u64::from(seed) + 1;
    let next = |_| {
        state = state.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1);
        state.to_be_bytes()[0]
    };
    (0..length).map(next).collect()
}

/// All that a restore must bring back, for each entry.
fn describe(root: &Path) -> BTreeMap<PathBuf, String> {
    let (mut all, mut left) = (BTreeMap::new(), vec![root.to_owned()]);
    while let Some(path) = left.pop() {
        let file = fs::symlink_metadata(&path).unwrap();
        left.extend(
            file.is_dir()
                .then(|| fs::read_dir(&path).unwrap().map(|entry| entry.unwrap().path()))
                .into_iter()
                .flatten(),
        );
        let data = file
            .is_file()
            .then(|| (id_of(&fs::read(&path).unwrap()), file.nlink()));
        let mut value = [0; 8];
        let attribute = rustix::fs::lgetxattr(&path, "user.color", &mut value[..]).ok();
        let properties = (
            file.mode(),
            file.uid(),
            file.gid(),
            file.mtime(),
            file.mtime_nsec(),
        );
        let text = format!(
            "{properties:?} {data:?} {:?} {attribute:?} {value:?}",
            fs::read_link(&path).ok()
        );
        all.insert(path.strip_prefix(root).unwrap().to_owned(), text);
    }
    all
}

#[track_caller]
fn fails<T: std::fmt::Debug>(result: Result<T, String>, words: &str) {
    let why = result.unwrap_err();
    assert!(why.contains(words) && !why.contains("s3cret"), "{why}");
}

impl Bench {
    fn new() -> Self {
        let folder = tempfile::tempdir().unwrap();
        let data = folder.path().join("data");
        fs::create_dir_all(data.join("a/empty")).unwrap();
        fs::create_dir(folder.path().join("to")).unwrap();
        fs::write(data.join("a/rows"), noise(0, 30_000)).unwrap();
        fs::write(data.join("a.b"), "").unwrap();
        fs::write(data.join(OsStr::from_bytes(b"odd \xff\n\\\"\x01\xc3\xa4")), "odd").unwrap();
        fs::hard_link(data.join("a/rows"), data.join("same")).unwrap();
        symlink("/nowhere", data.join("link")).unwrap();
        rustix::fs::mknodat(CWD, data.join("pipe"), FileType::Fifo, Mode::RUSR, 0).unwrap();
        let sparse = File::create(data.join("sparse")).unwrap();
        sparse.write_all_at(b"middle", (1 << 20) - 3).unwrap();
        sparse.set_len(3 << 20).unwrap();
        sparse
            .set_modified(UNIX_EPOCH - Duration::from_millis(1500))
            .unwrap();
        for (path, mode) in [(data.join("a/rows"), 0o4750), (data.clone(), 0o3710)] {
            lchown(&path, Some(70), Some(71)).unwrap();
            fs::set_permissions(&path, Permissions::from_mode(mode)).unwrap();
            rustix::fs::lsetxattr(&path, "user.color", b"r\0d", XattrFlags::empty()).unwrap();
        }
        let repository = format!("{}/to/shop", folder.path().display());
        let secret = VARIABLES
            .map(|(name, value)| format!("{name}={value}\n"))
            .concat();
        Self {
            folder,
            repository,
            secret,
        }
    }

    fn path(&self, name: &str) -> PathBuf {
        self.folder.path().join(name)
    }

    fn ask(&self, operation: RepositoryOperation) -> Result<Vec<StoredBackup>, String> {
        let request = RepositoryRequest {
            repository: self.repository.clone(),
            secret: self.secret.clone().into(),
            operation,
        };
        Ok(perform(&request, &Activity::default())?.backups)
    }

    /// Opens the repository once, because each opening takes long by design.
    fn open(&self) -> OpenRepository {
        let place = RepositoryPlace::new(&self.repository, self.secret.as_bytes(), &Activity::default());
        place.unwrap().open_or_create().unwrap()
    }

    fn new_backup(&self, id: &str, days: u64) -> NewBackup {
        NewBackup {
            is_by_hand: false,
            id: id.into(),
            volume: "shop".into(),
            author: author(1, ""),
            folder: self.path("data"),
            at_ms: days * DAY_MS,
            epoch: Some(1),
            taken_ms: None,
            has_repository: false,
            expected: None,
            secrets: Vec::new(),
        }
    }

    fn restic(&self, words: &str) -> Result<String, String> {
        let mut command = Command::new("restic");
        command
            .args(["--no-cache", "-r", &self.repository])
            .args(words.split(' '));
        let output = command
            .envs(VARIABLES)
            .current_dir(self.folder.path())
            .output()
            .expect("restic is installed");
        let text = String::from_utf8_lossy(&[output.stdout, output.stderr].concat()).into_owned();
        if output.status.success() {
            Ok(text)
        } else {
            Err(text)
        }
    }

    #[track_caller]
    fn assert_restored(&self, name: &str) {
        assert_eq!(describe(&self.path(name)), describe(&self.path("data")));
    }
}

/// The repository for one more operation: the failure of an earlier one does not count.
fn again(repository: &mut OpenRepository) -> &OpenRepository {
    repository.activity = Activity::default();
    repository
}

fn ids(repository: &mut OpenRepository) -> Vec<String> {
    let all = again(repository).snapshots().unwrap().0;
    all.iter().map(|snapshot| tags::describe(snapshot).id).collect()
}

/// The life `first` and the one without a name are those of a cluster that was never restored.
fn author(lineage: u64, life: &str) -> BackupAuthor {
    BackupAuthor {
        lineage,
        life: life.into(),
        is_first_life: life == "first",
    }
}

fn keep_last(count: u32, newest: &str) -> Retention {
    Retention {
        author: author(1, ""),
        newest: newest.into(),
        counts: [count, 0, 0, 0, 0, 0],
        timezone: String::new(),
        ancestry: vec![(1, u64::MAX)],
        first_known_epoch: 0,
    }
}

#[test]
fn generated_secrets_outlast_a_rewrite_by_restic_and_are_no_files() {
    let bench = Bench::new();
    let (repository, mut new) = (bench.open(), bench.new_backup("one", 1));
    new.secrets.push(StackSecret {
        stack: "shop".into(),
        name: "shop_db".into(),
        value: b"a \xff\n".to_vec(),
    });
    new.secrets.push(StackSecret {
        value: b"earlier".to_vec(),
        ..new.secrets[0].clone()
    });
    assert!(back_up::back_up(&repository, &new).unwrap().has_secrets);
    bench.restic("tag --add checked").unwrap();
    let snapshot = restore::find(&repository, "one").unwrap();
    let record = stack_secrets::record(&snapshot, &new.secrets)
        .unwrap()
        .to_string();
    assert_eq!(
        record.matches("rswarm-secret ").count(),
        1,
        "release 0.6.0 refuses a second one"
    );
    assert_eq!(stack_secrets::read(&repository, &snapshot), Ok(new.secrets));
    restore::restore(&repository, "one", &bench.path("back")).unwrap();
    bench.assert_restored("back");
}

#[test]
fn a_restore_has_every_property_and_each_change() {
    let bench = Bench::new();
    for number in 0..450 {
        fs::write(bench.path(&format!("data/a/{number}")), format!("{}", number / 2)).unwrap();
    }
    let mut repository = bench.open();
    let first = back_up::back_up(&repository, &bench.new_backup("one", 1)).unwrap();
    assert_eq!(
        back_up::back_up(&repository, &bench.new_backup("one", 1)),
        Ok(first)
    );
    // An order that is repeated with a later moment replaces its backup.
    back_up::back_up(&repository, &bench.new_backup("two", 2)).unwrap();
    // The size and the mtime stay, as in a mirror that was patched.
    let rows = File::options().write(true).open(bench.path("data/same")).unwrap();
    let mtime = rows.metadata().unwrap().modified().unwrap();
    rows.write_all_at(b"changed", 5).unwrap();
    rows.set_modified(mtime).unwrap();
    let second = back_up::back_up(&repository, &bench.new_backup("two", 3)).unwrap();
    assert_eq!(ids(&mut repository), ["one", "two"]);
    let summary = repository.snapshots().unwrap().0[1].summary.clone().unwrap();
    assert!(summary.files_unmodified >= 450, "{summary:?}");

    let restored = restore::restore(again(&mut repository), &second.restic_id[..6], &bench.path("out"));
    assert_eq!(restored.unwrap().id, "two");
    bench.assert_restored("out");
    assert!(fs::metadata(bench.path("out/sparse")).unwrap().blocks() < 64);
    fails(restore::restore(&repository, "one", &bench.path("out")), "exists");
    fails(
        restore::restore(&repository, "three", &bench.path("other")),
        "has no backup three",
    );
}

#[test]
fn two_files_with_equal_times_and_sizes_do_not_pass_for_each_other() {
    let bench = Bench::new();
    let folders = ["data/old", "data/new"].map(|name| bench.path(name));
    // Files get equal times if they are written within one tick of the kernel's clock.
    let are_twins = |_| {
        for (folder, text) in folders.iter().zip(["old", "new"]) {
            fs::create_dir_all(folder).unwrap();
            let _ = fs::remove_file(folder.join("file"));
            fs::write(folder.join("file"), text).unwrap();
        }
        let [old, new] = folders.each_ref().map(|folder| {
            let file = fs::metadata(folder.join("file")).unwrap();
            (file.ctime(), file.ctime_nsec(), file.modified().unwrap())
        });
        old == new
    };
    assert!((0..1000).any(are_twins));
    let repository = bench.open();
    back_up::back_up(&repository, &bench.new_backup("one", 1)).unwrap();
    fs::remove_dir_all(&folders[0]).unwrap();
    fs::rename(&folders[1], &folders[0]).unwrap();
    back_up::back_up(&repository, &bench.new_backup("two", 2)).unwrap();
    restore::restore(&repository, "two", &bench.path("out")).unwrap();
    bench.assert_restored("out");
}

#[test]
fn only_a_place_that_is_surely_empty_gets_a_repository() {
    let mut bench = Bench::new();
    let back_up = |bench: &Bench| bench.ask(RepositoryOperation::BackUp(bench.new_backup("one", 1)));
    fs::remove_dir(bench.path("to")).unwrap();
    fails(back_up(&bench), "create or mount it");
    fails(bench.ask(RepositoryOperation::List), "create or mount it");
    assert!(!bench.path("to").exists());

    // A share that is not mounted is an empty folder.
    fs::create_dir(bench.path("to")).unwrap();
    let later = NewBackup {
        has_repository: true,
        ..bench.new_backup("two", 2)
    };
    fails(
        bench.ask(RepositoryOperation::BackUp(later)),
        "mount its share or bring it back; to begin again, set backup.to",
    );
    assert!(!bench.path("to/shop").exists());

    // A creation that was interrupted has left a key.
    fs::create_dir_all(bench.path("to/shop/keys")).unwrap();
    fs::write(bench.path("to/shop/keys").join(id_of(b"").to_hex()), "{}").unwrap();
    assert_eq!(bench.ask(RepositoryOperation::List), Ok(Vec::new()));
    back_up(&bench).unwrap();
    assert_eq!(fs::read_dir(bench.path("to/shop/keys")).unwrap().count(), 1);

    let before = describe(&bench.path("to"));
    bench.secret = "RESTIC_PASSWORD=s3cret".into();
    fails(back_up(&bench), "correct RESTIC_PASSWORD");
    assert_eq!(describe(&bench.path("to")), before);
    fs::remove_file(bench.path("to/shop/config")).unwrap();
    fails(back_up(&bench), "config is missing");
    assert!(!bench.path("to/shop/config").exists());
}

#[test]
fn a_backup_that_misses_anything_leaves_no_snapshot() {
    let bench = Bench::new();
    let mut repository = bench.open();
    let whole = (9, 30_003 + (3 << 20));
    let mut attempt = |expected| {
        back_up::back_up(
            again(&mut repository),
            &NewBackup {
                expected,
                ..bench.new_backup("one", 1)
            },
        )
    };

    fs::write(bench.path("to/shop/data"), "no folder").unwrap();
    fails(attempt(None), "check the disk or the share");
    fs::remove_file(bench.path("to/shop/data")).unwrap();
    fails(attempt(Some((whole.0 + 1, whole.1))), "the volume has 10");
    fails(attempt(Some((whole.0, 5))), "the volume has 9 with 5");
    let odd = OsStr::from_bytes(b"user.\xff");
    rustix::fs::lsetxattr(bench.path("data/a.b"), odd, b"", XattrFlags::empty()).unwrap();
    fails(attempt(None), "cannot read \"shop/a.b\"");
    rustix::fs::lremovexattr(bench.path("data/a.b"), odd).unwrap();
    assert!(!bench.path("to/shop/snapshots").exists());
    assert_eq!(attempt(Some(whole)).unwrap().bytes, whole.1 + 30_000);
}

/// A store that has no room for packs, or else refuses removals.
struct LimitedStore {
    folder: folder_store::FolderStore,
    is_full: bool,
}

impl Store for LimitedStore {
    fn list(&self, folder: &str) -> Result<Vec<(String, u64)>, String> {
        self.folder.list(folder)
    }

    fn read(&self, name: &str, range: Option<std::ops::Range<u64>>) -> Result<Option<bytes::Bytes>, String> {
        self.folder.read(name, range)
    }

    fn write(&self, name: &str, parts: Vec<bytes::Bytes>) -> Result<(), String> {
        if self.is_full && name.starts_with("data/") {
            Err("no space".into())
        } else {
            self.folder.write(name, parts)
        }
    }

    fn remove(&self, name: &str) -> Result<(), String> {
        match self.is_full {
            true => self.folder.remove(name),
            false => Err("access denied".into()),
        }
    }
}

#[test]
fn a_full_disk_fails_with_its_cause() {
    let bench = Bench::new();
    let mut repository = bench.open();
    repository.store = std::sync::Arc::new(LimitedStore {
        folder: folder_store::FolderStore(bench.path("to/shop")),
        is_full: true,
    });
    fails(
        back_up::back_up(&repository, &bench.new_backup("one", 1)),
        "no space",
    );
    assert!(ids(&mut repository).is_empty() && repository.store.list("locks").unwrap().is_empty());
    fails(
        check_space(&bench.path("to"), u64::MAX).map_err(causes::chain),
        "free some space",
    );
}

#[test]
fn the_backup_of_a_removed_volume_proves_only_a_volume_that_it_has_filled() {
    let bench = Bench::new();
    let repository = bench.open();
    back_up::back_up(&repository, &bench.new_backup("one", 1)).unwrap();
    let read = |lineage, last_ms| read_back::read_back(&repository, None, &author(lineage, "later"), last_ms);
    fails(read(2, None), "this volume has no backup");
    assert_eq!(read(2, Some(DAY_MS)).unwrap().id, "one");
    assert_eq!(read(1, None).unwrap().id, "one");
}

#[test]
fn each_damaged_pack_fails_a_restore_and_the_next_backup() {
    let bench = Bench::new();
    let mut repository = bench.open();
    back_up::back_up(&repository, &bench.new_backup("one", 1)).unwrap();
    assert_eq!(
        read_back::read_back(again(&mut repository), None, &author(1, ""), None)
            .unwrap()
            .id,
        "one"
    );
    fails(
        read_back::read_back(again(&mut repository), Some("none"), &author(1, ""), None),
        "no backup none",
    );
    let packs = repository.store.list("data").unwrap();
    assert_eq!(packs.len(), 2, "one with data, and one with trees");
    for (name, _) in packs {
        let path = bench.path(&format!("to/shop/data/{}/{name}", &name[..2]));
        let whole = fs::read(&path).unwrap();
        let mut changed = whole.clone();
        changed[20] ^= 1;
        fs::write(&path, changed).unwrap();
        fails(
            read_back::read_back(again(&mut repository), Some("one"), &author(1, ""), None),
            "is damaged",
        );
        fails(
            restore::restore(again(&mut repository), "one", &bench.path(&name)),
            "is damaged",
        );
        fails(
            back_up::back_up(again(&mut repository), &bench.new_backup("two", 2)),
            &format!("restic repair packs {name}"),
        );
        fs::remove_file(&path).unwrap();
        fails(
            back_up::back_up(again(&mut repository), &bench.new_backup("two", 2)),
            "is missing",
        );
        fs::write(&path, whole).unwrap();
    }
    assert_eq!(ids(&mut repository), ["one"]);
    back_up::back_up(&repository, &bench.new_backup("two", 2)).unwrap();
    assert!(fs::read(bench.path("to/shop/rswarm-damage")).unwrap().is_empty());
    fs::write(bench.path("to/shop/snapshots").join(id_of(b"").to_hex()), [0; 99]).unwrap();
    restore::restore(again(&mut repository), "one", &bench.path("out")).unwrap();
    fails(
        retention::thin_out(&repository, &keep_last(1, "one")),
        "a snapshot cannot be read",
    );
}

#[test]
fn a_backup_by_hand_takes_no_place_from_those_of_the_schedule() {
    let bench = Bench::new();
    let repository = bench.open();
    for (days, id) in (1..).zip(["old", "good", "hand", "new"]) {
        let new = NewBackup {
            is_by_hand: id == "hand",
            ..bench.new_backup(id, days)
        };
        back_up::back_up(&repository, &new).unwrap();
    }
    let removed = retention::thin_out(&repository, &keep_last(2, "new")).unwrap();
    assert_eq!(
        Vec::from_iter(removed.iter().map(|backup| backup.id.as_str())),
        ["old"]
    );
}

#[test]
fn retention_spares_other_lineages_the_newest_backup_and_a_locked_repository() {
    let bench = Bench::new();
    let mut repository = bench.open();
    for (seed, (id, days, lineage)) in (1..).zip([
        ("other", 1, 7),
        ("a", 3, 1),
        ("b", 4, 1),
        ("c", 5, 1),
        ("early", 2, 1),
    ]) {
        fs::write(bench.path("data/new"), noise(seed, 100_000)).unwrap();
        back_up::back_up(
            &repository,
            &NewBackup {
                author: author(lineage, ""),
                ..bench.new_backup(id, days)
            },
        )
        .unwrap();
    }
    let thin_out = |repository: &OpenRepository, count| {
        retention::thin_out(repository, &keep_last(count, "early"))
            .unwrap()
            .len()
    };
    let size = |repository: &OpenRepository| {
        repository
            .store
            .list("data")
            .unwrap()
            .iter()
            .map(|pack| pack.1)
            .sum::<u64>()
    };
    let (before, reader) = (
        size(&repository),
        RepositoryLock::take(&repository, false).unwrap().unwrap(),
    );
    assert_eq!(thin_out(&repository, 1), 0);
    drop(reader);
    assert_eq!([0, 2, 1].map(|count| thin_out(&repository, count)), [0, 1, 1]);
    assert_eq!(ids(&mut repository), ["other", "early", "c"]);
    assert!(size(&repository) < before - 90_000);
    restore::restore(&repository, "early", &bench.path("out")).unwrap();
    bench.assert_restored("out");
}

#[test]
fn a_backup_with_writes_that_the_volume_lacks_stays() {
    let bench = Bench::new();
    let mut repository = bench.open();
    for (days, (id, epoch)) in (1..).zip([("forgotten", 1), ("old", 2), ("lost", 2), ("left", 3), ("new", 4)])
    {
        let new = NewBackup {
            epoch: Some(epoch),
            ..bench.new_backup(id, days)
        };
        back_up::back_up(&repository, &new).unwrap();
    }
    let rules = Retention {
        ancestry: vec![(2, 2 * DAY_MS), (4, u64::MAX)],
        first_known_epoch: 2,
        ..keep_last(1, "new")
    };
    retention::thin_out(&repository, &rules).unwrap();
    assert_eq!(ids(&mut repository), ["lost", "left", "new"]);
}

#[test]
fn the_ctime_of_a_file_that_was_young_at_its_snapshot_proves_nothing() {
    let path = Path::new(concat!(env!("CARGO_MANIFEST_DIR"), "/Cargo.toml"));
    let file = fs::symlink_metadata(path).unwrap();
    let stored = |taken| {
        let node = properties::node_of(OsStr::new("file"), path, &file, taken);
        node.unwrap().meta.ctime.unwrap()
    };
    let ctime = stored(None);
    assert_eq!(stored(Some(ctime + SignedDuration::from_secs(1))), ctime);
    assert_ne!(stored(Some(ctime)), ctime);
}

#[test]
fn a_life_replaces_and_removes_only_its_own_backups() {
    let bench = Bench::new();
    let mut repository = bench.open();
    for (days, (id, life)) in (1..).zip([
        ("old", ""),
        ("a", "first"),
        ("b", "first"),
        ("b", "next"),
        ("c", "next"),
    ]) {
        let new = NewBackup {
            author: author(1, life),
            ..bench.new_backup(id, days)
        };
        assert_eq!(back_up::back_up(&repository, &new).unwrap().life, life);
    }
    for (life, left) in [("next", "old a b c"), ("first", "b c")] {
        let rules = Retention {
            author: author(1, life),
            ..keep_last(1, "")
        };
        retention::thin_out(&repository, &rules).unwrap();
        assert_eq!(ids(&mut repository).join(" "), left);
    }
}

#[test]
fn a_place_that_removes_nothing_takes_backups_and_keeps_no_lock() {
    let bench = Bench::new();
    let mut repository = bench.open();
    repository.store = std::sync::Arc::new(LimitedStore {
        folder: folder_store::FolderStore(bench.path("to/shop")),
        is_full: false,
    });
    for (id, days) in [("one", 1), ("two", 2)] {
        back_up::back_up(&repository, &bench.new_backup(id, days)).unwrap();
    }
    fails(
        retention::thin_out(&repository, &keep_last(1, "two")),
        "leave out backup.keep",
    );
    assert_eq!(ids(&mut repository), ["one", "two"]);
    assert!(RepositoryLock::take(&repository, true).unwrap().is_ok());
}

#[test]
fn a_backup_obeys_an_exclusive_lock_unless_its_holder_is_gone() {
    let bench = Bench::new();
    let repository = bench.open();
    for (hostname, minutes, is_obeyed) in [
        ("far".into(), 29, true),
        ("far".into(), 31, false),
        (host_name(), 0, false),
    ] {
        let time = Timestamp::now() - SignedDuration::from_mins(minutes);
        let lock = LockFile {
            time,
            exclusive: true,
            hostname,
            username: "root".into(),
            pid: i32::MAX,
        };
        let name = lock.write(&*repository.store, &repository.cipher).unwrap();
        let result = back_up::back_up(&repository, &bench.new_backup("one", 1));
        assert_eq!(
            result.is_err_and(|why| why.contains("locked by process")),
            is_obeyed
        );
        repository.store.remove(&name).unwrap();
    }
    let lock = RepositoryLock::take(&repository, false).unwrap().unwrap();
    fs::remove_dir_all(bench.path("to/shop/locks")).unwrap();
    fails(lock.check(), "was removed");
}

#[test]
fn backups_and_locks_are_shared_with_restic() {
    let bench = Bench::new();
    let repository = bench.open();
    for (id, days) in [("one", 1), ("two", 2)] {
        fs::write(bench.path("data/new"), noise(id.as_bytes()[0], 9000)).unwrap();
        back_up::back_up(&repository, &bench.new_backup(id, days)).unwrap();
    }
    assert_eq!(
        retention::thin_out(&repository, &keep_last(1, "two"))
            .unwrap()
            .len(),
        1
    );
    let lock = RepositoryLock::take(&repository, false).unwrap().unwrap();
    fails(bench.restic("prune"), "already locked");
    drop(lock);
    bench.restic("check --read-data").unwrap();
    bench
        .restic("restore latest --tag rswarm-id=two --target by-restic")
        .unwrap();
    bench.assert_restored("by-restic/shop");

    bench
        .restic(&format!("backup {}", bench.path("data").display()))
        .unwrap();
    let theirs = tags::describe(&repository.snapshots().unwrap().0[1]);
    restore::restore(&repository, &theirs.id, &bench.path("out")).unwrap();
    bench.assert_restored("out");
}

struct Server(Child);

impl Drop for Server {
    fn drop(&mut self) {
        let _ = self.0.kill();
        let _ = self.0.wait();
    }
}

#[test]
fn a_bucket_is_used_with_rclone() {
    let mut bench = Bench::new();
    let mut command = Command::new("rclone");
    command.args([
        "serve",
        "s3",
        "--config",
        "",
        "--addr",
        "127.0.0.1:0",
        "--auth-key",
        "my-id,my-s3cret",
    ]);
    fs::create_dir(bench.path("to/bucket")).unwrap();
    let mut server = Server(
        command
            .arg(bench.path("to"))
            .stderr(Stdio::piped())
            .spawn()
            .expect("rclone is installed"),
    );
    let mut lines = BufReader::new(server.0.stderr.take().unwrap())
        .lines()
        .map(Result::unwrap);
    let port = lines.find_map(|line| Some(line.split_once("127.0.0.1:")?.1.split_once('/')?.0.to_owned()));
    let port = port.expect("rclone has the command serve s3");
    let back_up = |bench: &Bench| bench.ask(RepositoryOperation::BackUp(bench.new_backup("one", 1)));

    bench.repository = format!("s3:http://127.0.0.1:{port}/missing/shop");
    fails(back_up(&bench), "create the bucket");
    assert!(!bench.path("to/missing").exists());
    bench.repository = format!("s3:http://127.0.0.1:{port}/bucket/a+b/shop");
    let secret = bench.secret.clone();
    bench.secret = secret.replace("my-s3cret", "other-s3cret");
    fails(back_up(&bench), "check the AWS_ variables");
    bench.secret = secret;

    back_up(&bench).unwrap();
    let repository = bench.open();
    fs::write(bench.path("data/new"), "new").unwrap();
    back_up::back_up(&repository, &bench.new_backup("two", 2)).unwrap();
    assert_eq!(
        retention::thin_out(&repository, &keep_last(1, "two"))
            .unwrap()
            .len(),
        1
    );
    restore::restore(&repository, "two", &bench.path("out")).unwrap();
    bench.assert_restored("out");
    bench.restic("restore latest --target by-restic").unwrap();
    bench.assert_restored("by-restic/shop");
    drop(server);
    fails(bench.ask(RepositoryOperation::List), "check the server");
}

#[test]
fn a_rewritten_snapshot_counts_only_with_all_its_bytes() {
    let bench = Bench::new();
    let repository = bench.open();
    back_up::back_up(&repository, &bench.new_backup("one", 1)).unwrap();
    let mut snapshot = restore::find(&repository, "one").unwrap();
    snapshot.original = Some(snapshot.id);
    crate::trees::check_complete(&repository, &snapshot).unwrap();
    snapshot.summary.as_mut().unwrap().total_bytes_processed += 1;
    fails(
        crate::trees::check_complete(&repository, &snapshot),
        "has lost 1 of its",
    );
}
