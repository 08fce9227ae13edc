//! Makes, restores and removes saved contents on the disk, also after a crash.

use super::super::Volumes;
use super::*;

/// A volume `shop`, and a folder with one file.
fn shop() -> (tempfile::TempDir, SavedFolders, PathBuf) {
    let root = tempfile::tempdir().unwrap();
    let (saved, files) = (
        SavedFolders::new(root.path(), "shop"),
        root.path().join("shop/mirror"),
    );
    fs::create_dir_all(&files).unwrap();
    fs::write(files.join("rows"), "one").unwrap();
    (root, saved, files)
}

/// Restores contents of the volume `shop`.
fn restore(into: &SavedFolders, number: u64, id: &str) -> Result<Bytes, String> {
    let from = SavedFolders::new(&into.root, "shop");
    into.fill(number, |files| from.copy_out(id, files, &CopyProgress::default()))
}

#[test]
fn a_snapshot_is_made_once_and_restored_into_another_volume() {
    let (root, saved, mirror) = shop();
    assert_eq!(
        saved.snapshot("a", &mirror, Timestamp(5), None, &CopyProgress::default()),
        Ok(Bytes(3))
    );
    fs::write(mirror.join("rows"), "later").unwrap();
    assert_eq!(
        saved.snapshot("a", &mirror, Timestamp(6), None, &CopyProgress::default()),
        Ok(Bytes(3))
    );
    assert_eq!(
        saved.shelf(Shelf::Snapshots).unwrap(),
        [("a".into(), Timestamp(5))].into()
    );

    let other = SavedFolders::new(root.path(), "other");
    for _ in 0..2 {
        assert_eq!(restore(&other, 7, "a"), Ok(Bytes(3)));
        assert_eq!(fs::read(other.restored(7).join("rows")).unwrap(), b"one");
    }
    assert_eq!(other.restores().unwrap(), [(7, true)].into());
    other.discard_restore(7).unwrap();
    assert!(names_in(&other.folder()).unwrap().is_empty());
    assert!(saved.has_any());
    assert_eq!([saved.remove("a"), saved.remove("a")], [Ok(()), Ok(())]);
    assert!(!saved.has_any());
}

#[test]
fn a_snapshot_with_other_bytes_is_not_restored() {
    let (root, saved, mirror) = shop();
    let scanned = FolderScanner::new(&mirror, root.path()).scan_sealed(&CopyProgress::default());
    let checksum = Some(scanned.unwrap().checksum());
    saved
        .snapshot("a", &mirror, Timestamp(5), checksum, &CopyProgress::default())
        .unwrap();
    assert_eq!(restore(&saved, 7, "a"), Ok(Bytes(3)));
    fs::write(root.path().join("shop/snapshots/a/_data/rows"), "rot").unwrap();
    let refusal = restore(&saved, 8, "a").unwrap_err();
    assert!(refusal.contains("have changed since"), "{refusal}");
    assert_eq!(saved.restores().unwrap(), [(7, true)].into());
}

#[test]
fn the_files_from_before_a_restore_get_one_checksum_also_after_a_restart() {
    let (root, saved, files) = shop();
    saved
        .keep(Shelf::Snapshots, "a", &files, Timestamp(6), "")
        .unwrap();
    let interrupted = CopyProgress::default();
    interrupted.cancel();
    saved.add_checksums(&interrupted).unwrap_err();
    let start = || Volumes::new(root.path().to_owned()).add_checksums(&CopyProgress::default());
    start();
    restore(&saved, 1, "a").unwrap();
    fs::write(saved.find("a").unwrap().unwrap().join(FILES).join("rows"), "rot").unwrap();
    start();
    let refusal = restore(&saved, 2, "a").unwrap_err();
    assert!(refusal.contains("have changed"), "{refusal}");
}

#[test]
fn work_that_did_not_end_never_counts() {
    let (_root, saved, mirror) = shop();
    for left in [
        ".making/_data/half",
        ".removing/old/_data",
        ".restoring-7/_data/half",
        "snapshots/a",
    ] {
        fs::create_dir_all(saved.folder().join(left)).unwrap();
    }
    fs::write(saved.folder().join("snapshots/a").join(RECORD), "{}").unwrap();
    assert!(!saved.has_any());
    assert_eq!(saved.restores().unwrap(), [(7, false)].into());
    saved
        .snapshot("a", &mirror, Timestamp(5), None, &CopyProgress::default())
        .unwrap();
    restore(&saved, 7, "a").unwrap();
    assert_eq!(names_in(&saved.restored(7)).unwrap(), ["rows"]);

    let cancelled = CopyProgress::default();
    cancelled.cancel();
    for (refused, words) in [
        (
            saved.snapshot("b", &mirror, Timestamp(5), None, &cancelled),
            "cancel",
        ),
        (
            saved.snapshot("../b", &mirror, Timestamp(5), None, &CopyProgress::default()),
            "no valid ID",
        ),
        (restore(&saved, 8, "b"), "has no snapshot b"),
    ] {
        let why = refused.unwrap_err();
        assert!(why.contains(words), "{why}");
    }
    saved.sweep().unwrap();
    let mut names = names_in(&saved.folder()).unwrap();
    names.sort();
    assert_eq!(names, ["mirror", "restoring-7", "snapshots"]);
}

#[test]
fn a_kept_folder_replaces_nothing_and_survives_its_record() {
    let (_root, saved, files) = shop();
    saved
        .snapshot("a", &files, Timestamp(5), None, &CopyProgress::default())
        .unwrap();
    assert_eq!(
        saved
            .keep(Shelf::Diverged, "a", &files, Timestamp(6), "why")
            .unwrap(),
        "a-2"
    );
    assert!(!files.exists());
    fs::write(saved.folder().join("snapshots/a").join(RECORD), "damaged").unwrap();
    let listed = saved.list().unwrap();
    let listed: Vec<_> = listed
        .iter()
        .map(|one| (&one.id[..], one.kind(), one.bytes, &one.note[..]))
        .collect();
    assert_eq!(
        listed,
        [
            ("a", SavedKind::Snapshot, 3, "its record is damaged"),
            ("a-2", SavedKind::Diverged, 3, "why")
        ]
    );
}

#[test]
fn diverged_copies_go_only_if_those_of_the_whole_group_are_empty() {
    let (root, _, files) = shop();
    let (volumes, empty) = (Volumes::new(root.path().to_owned()), root.path().join("empty"));
    fs::create_dir(&empty).unwrap();
    let names = ["wal", "shop"].map(String::from);
    for (name, folder) in names.iter().zip([empty, files]) {
        volumes
            .saved(name)
            .keep(Shelf::Diverged, "a", &folder, Timestamp(6), "")
            .unwrap();
    }
    for (group, is_dropped) in [(&names[..], false), (&names[..1], true)] {
        assert_eq!(volumes.drop_empty_diverged(group, "a"), Ok(is_dropped));
        assert_eq!(volumes.has_copies("wal"), !is_dropped);
    }
}

impl SavedFolders {
    fn restores(&self) -> Result<BTreeMap<u64, bool>, String> {
        Ok(restores_among(&names_in(&self.folder())?))
    }
}
