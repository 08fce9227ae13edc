//! Every way of copying gives an equal folder, and moves only what differs.

use std::fs;
use std::os::unix::fs::MetadataExt;
use std::sync::atomic::{AtomicUsize, Ordering};

use causes::AnyError;

use super::picture::*;
use crate::{
    CopyError, CopySource, FolderTotals, MESSAGE_MAX, Replica, SourceLink, copy_folder, remove_folder,
};

#[test]
fn random_folders_and_changes_give_equal_copies() {
    for seed in 0..crash::number("COPIES_SEEDS").unwrap_or(4) {
        let (site, mut dice) = (Site::new(), Dice(seed.into()));
        let mut scanner = site.scanner();
        for at in 1..=4 {
            let what = format!("seed {seed}, round {at}");
            let [mut mirror, mut standby, mut target] =
                ["mirror", "standby", "target"].map(|name| site.replica(name));
            dice.change(&site.live, 25);
            if at % 2 == 0 {
                let_files_age();
            }
            target
                .pull(&scanner.scan_live(&idle()).unwrap(), None, &idle())
                .expect(&what);
            site.renew(&mut mirror, at, || dice.change(&site.live, 12))
                .expect(&what);
            let wanted = mirror.status().whole.unwrap();
            standby
                .stage(&mirror.source().unwrap(), &wanted, &idle())
                .expect(&what);
            assert_eq!(standby.apply(&idle()).expect(&what), wanted);
            target
                .pull(&scanner.scan_sealed(&idle()).unwrap(), Some(&wanted), &idle())
                .expect(&what);
            let snapshot = site.root.join(format!("snapshot-{at}"));
            copy_folder(&standby.files(), &snapshot, &idle()).expect(&what);
            for copy in [mirror.files(), standby.files(), target.files(), snapshot] {
                assert_same(&site.live, &copy, &format!("{what}, {copy:?}"));
            }
        }
    }
}

#[test]
fn holes_stay_holes_and_new_ones_are_punched() {
    let site = Site::new();
    let file = site.live.join("sparse");
    write_at(&file, 0, &noise(1, MIB));
    write_at(&file, 1 << 40, b"end");
    let (mut mirror, mut standby) = (site.replica("mirror"), site.replica("standby"));
    for (at, data) in [(1, MIB), (2, 4096)] {
        site.renew(&mut mirror, at, || ()).unwrap();
        standby
            .stage(
                &mirror.source().unwrap(),
                &mirror.status().whole.unwrap(),
                &idle(),
            )
            .unwrap();
        standby.apply(&idle()).unwrap();
        let snapshot = site.root.join(at.to_string());
        copy_folder(&site.live, &snapshot, &idle()).unwrap();
        for copy in [mirror.files(), standby.files(), snapshot] {
            let status = fs::metadata(copy.join("sparse")).unwrap();
            assert_eq!(status.len(), (1 << 40) + 3);
            assert!(
                (data..=data + 8192).contains(&usize::try_from(status.blocks() * 512).unwrap()),
                "{copy:?}"
            );
        }
        punch(&file, 4096, MIB);
    }
}

/// A link that fails after some calls.
struct Flaky(CopySource, AtomicUsize);

impl SourceLink for Flaky {
    fn call(&self, request: Vec<u8>) -> Result<Vec<u8>, AnyError> {
        let left = self
            .1
            .try_update(Ordering::SeqCst, Ordering::SeqCst, |left| left.checked_sub(1));
        left.map_err(|_| "connection reset")?;
        self.0
            .call(request)
            .inspect(|answer| assert!(answer.len() <= MESSAGE_MAX))
    }
}

#[test]
fn a_small_change_among_many_files_sends_little() {
    let site = Site::new();
    (0..1200)
        .for_each(|number| fs::write(site.live.join(format!("file-{number}")), noise(number, 9)).unwrap());
    fs::write(site.live.join("large"), noise(1, 5 * MIB)).unwrap();
    let mut replica = site.pulled("copy", 1);
    write_at(&site.live.join("large"), 4 * MIB + 5, b"x");
    let (source, wanted) = site.sealed(2);
    let progress = idle();
    replica.pull(&source, Some(&wanted), &progress).unwrap();
    assert!(progress.received() < 12 << 10, "less than a block: {progress:?}");
    let bytes = 1200 * 9 + 5 * MIB as u64;
    assert_eq!(
        replica.status().totals,
        FolderTotals {
            entries: 1201,
            files: 1201,
            bytes,
            used: bytes,
            ..FolderTotals::default()
        }
    );
    // The same contents under a new label need no request.
    let later = crate::WholeCopy {
        label: label(3),
        ..wanted
    };
    replica.stage(&Flaky(source, 0.into()), &later, &idle()).unwrap();
    assert_eq!(replica.apply(&idle()).unwrap(), later);
}

#[test]
fn scattered_changes_in_a_large_file_share_their_requests() {
    let site = Site::new();
    let write = |seed, length| {
        for segment in 0..70 {
            write_at(&site.live.join("table"), segment * 4 * MIB, &noise(seed, length));
        }
    };
    write(1, 40_000);
    let mut replica = site.pulled("copy", 1);
    write(2, 10);
    let (source, wanted) = site.sealed(2);
    // Two for the manifest, two lists of blocks, and three answers with data.
    replica.stage(&Flaky(source, 7.into()), &wanted, &idle()).unwrap();
    replica.apply(&idle()).unwrap();
    assert_eq!(replica.verify(&idle()).unwrap(), wanted);
}

#[test]
fn a_renamed_file_travels_only_where_the_copy_lacks_its_bytes() {
    for (is_damaged, sent) in [(false, 4), (true, 8)] {
        let site = Site::new();
        let (old, new) = (site.live.join("log-1"), site.live.join("log-2"));
        fs::write(&old, noise(1, 10 * MIB + 5)).unwrap();
        punch(&old, 9 * MIB, 40_000);
        let mut replica = site.pulled("copy", 1);
        fs::rename(&old, &new).unwrap();
        write_at(&new, 0, b"changed");
        let ((source, wanted), progress) = (site.sealed(2), idle());
        replica.look_ahead(&idle()).unwrap();
        if is_damaged {
            write_at(&replica.files().join("log-1"), 5 * MIB, b"rot");
        }
        replica.stage(&source, &wanted, &progress).unwrap();
        assert_eq!(progress.received() / MIB as u64, sent);
        assert_eq!(replica.apply(&idle()).unwrap(), wanted);
        assert_same(&site.live, &replica.files(), "");
    }
}

/// A link that fails for the last of two large files.
struct Halfway(CopySource);

impl SourceLink for Halfway {
    fn call(&self, request: Vec<u8>) -> Result<Vec<u8>, AnyError> {
        let asked: crate::wire::SourceRequest = crate::wire::unpack(&request).unwrap();
        let calls = usize::from(asked.segments.iter().all(|segment| segment.entry < 2));
        Flaky(self.0.clone(), calls.into()).call(request)
    }
}

#[test]
fn a_broken_transfer_continues_where_it_was() {
    for is_staged in [false, true] {
        let site = Site::new();
        let mut replica = site.pulled("copy", 1);
        fs::write(site.live.join("a"), noise(1, 3 * MIB)).unwrap();
        fs::write(site.live.join("b"), noise(2, 2 * MIB)).unwrap();
        let (source, wanted) = site.sealed(2);
        let progress = idle();
        let fetch = |replica: &mut Replica, link: &dyn SourceLink| match is_staged {
            true => replica.stage(link, &wanted, &progress),
            false => replica.pull(link, Some(&wanted), &progress),
        };
        assert!(matches!(
            fetch(&mut replica, &Halfway(source.clone())),
            Err(CopyError::Link(_))
        ));
        let mut replica = site.replica("copy");
        assert_eq!(
            replica.status().whole.map(|whole| whole.label),
            is_staged.then_some(label(1))
        );
        assert_eq!(replica.status().last_whole, Some(label(1)));
        fetch(&mut replica, &source).unwrap();
        assert_eq!(progress.received() / MIB as u64, 5, "each file travels once");
        assert_eq!(replica.apply(&idle()).unwrap(), wanted);
        assert_same(&site.live, &replica.files(), "");
    }
}

#[test]
fn a_changed_replica_is_not_whole_until_it_is_mended() {
    let changes: [fn(&std::path::Path); 4] = [
        |files| write_at(&files.join("a"), 20_000, b"x"),
        |files| fs::remove_file(files.join("a")).unwrap(),
        |files| fs::create_dir_all(files.join("b/c")).unwrap(),
        |files| {
            fs::remove_dir_all(files)
                .and_then(|()| fs::create_dir(files))
                .unwrap()
        },
    ];
    let site = Site::new();
    fs::write(site.live.join("a"), noise(1, 50_000)).unwrap();
    let mut replica = site.pulled("copy", 1);
    for change in changes {
        let_files_age();
        change(&replica.files());
        assert!(matches!(replica.check(&idle()), Err(CopyError::Damaged(_))));
        assert!(matches!(
            site.replica("copy").into_folder(&site.root.join("x"), &idle()),
            Err(CopyError::NotWhole)
        ));
        site.renew(&mut replica, 2, || ()).unwrap();
        assert_same(&site.live, &replica.files(), "mirror");
        let_files_age();
        change(&replica.files());
        let (source, wanted) = site.sealed(3);
        replica.stage(&source, &wanted, &idle()).unwrap();
        assert_same(&site.live, &replica.files(), "standby");
    }
}

#[test]
fn damaged_records_never_spoil_the_files() {
    let site = Site::new();
    fs::write(site.live.join("a"), noise(1, 50_000)).unwrap();
    let spoil = |part: &str| {
        let is_part = |path: &&std::path::PathBuf| path.file_stem().unwrap() == part;
        let all = names(&site.root.join("copy"));
        let path = all.iter().find(is_part).unwrap();
        write_at(
            path,
            90.min(usize::try_from(path.metadata().unwrap().len()).unwrap() / 2),
            &[7; 40],
        );
    };
    let mut replica = site.pulled("copy", 1);
    for part in ["entries", "notes"] {
        spoil(part);
        assert_eq!(replica.check(&idle()).unwrap().label, label(1), "{part}");
    }
    // A reader finds the wrong hashes, and the next check reads the files again.
    spoil("hashes");
    let wanted = replica.status().whole.unwrap();
    site.replica("other")
        .pull(&replica.source().unwrap(), Some(&wanted), &idle())
        .unwrap_err();
    assert_eq!(replica.status().whole, None);
    assert_eq!(replica.check(&idle()).unwrap(), wanted);
    site.replica("other")
        .pull(&replica.source().unwrap(), Some(&wanted), &idle())
        .unwrap();

    write_at(&site.live.join("a"), 0, b"new");
    let (source, next) = site.sealed(2);
    replica.stage(&source, &next, &idle()).unwrap();
    write_at(&site.root.join("copy/journal"), 1000, b"wrong");
    assert!(matches!(replica.apply(&idle()), Err(CopyError::Damaged(_))));
    assert_eq!(
        (replica.verify(&idle()).unwrap(), replica.status().staged),
        (wanted, None)
    );

    fs::write(site.root.join("copy/state.json"), "{").unwrap();
    assert!(matches!(
        Replica::open(&site.root.join("copy")),
        Err(CopyError::StateUnreadable(_))
    ));
}

#[test]
fn a_source_sends_no_block_of_other_contents() {
    let site = Site::new();
    fs::write(site.live.join("a"), "first").unwrap();
    let mut mirror = site.pulled("mirror", 1);
    let (old, wanted) = (mirror.source().unwrap(), mirror.status().whole.unwrap());
    fs::write(site.live.join("a"), "other").unwrap();
    site.renew(&mut mirror, 2, || ()).unwrap();
    let pull = |source: &CopySource, wanted| {
        site.replica("copy")
            .pull(source, Some(wanted), &idle())
            .unwrap_err()
    };
    assert!(pull(&old, &wanted).to_string().contains("other contents"));
    assert!(matches!(
        pull(&mirror.source().unwrap(), &wanted),
        CopyError::SourceChanged
    ));

    let current = mirror.status().whole.unwrap();
    fs::write(mirror.files().join("a"), "rotten").unwrap();
    assert!(
        pull(&mirror.source().unwrap(), &current)
            .to_string()
            .contains("damaged")
    );
    site.renew(&mut mirror, 3, || ()).unwrap();
    assert_same(&site.live, &mirror.files(), "");
}

#[test]
fn a_full_disk_leaves_the_old_contents_or_nothing_whole() {
    with_own_mounts(|site| {
        mount_memory(&site.root.join("small"), c"size=512k");
        let mut replica = site.pulled("small/copy", 1);
        fs::write(site.live.join("a"), noise(1, MIB)).unwrap();
        let (source, wanted) = site.sealed(2);
        let is_full = |error| matches!(error, CopyError::DiskFull { .. });
        assert!(is_full(replica.stage(&source, &wanted, &idle()).unwrap_err()));
        assert_eq!(replica.verify(&idle()).unwrap().label, label(1));
        assert!(is_full(
            copy_folder(&site.live, &site.root.join("small/snapshot"), &idle()).unwrap_err()
        ));
        assert_eq!(fs::read_dir(site.root.join("small")).unwrap().count(), 1);
        assert!(is_full(
            replica.pull(&source, Some(&wanted), &idle()).unwrap_err()
        ));
        assert!(is_full(site.renew(&mut replica, 3, || ()).unwrap_err()));
        assert_eq!(site.replica("small/copy").status().whole, None);
        remove_folder(&site.root.join("small/copy")).unwrap();
    });
}

#[test]
fn a_copy_leaves_the_last_space_to_others() {
    with_own_mounts(|site| {
        mount_memory(&site.root.join("small"), c"size=8m");
        let mut mirror = site.pulled("small/copy", 1);
        fs::write(site.root.join("small/other"), vec![1; 8 * MIB - (128 << 10)]).unwrap();
        fs::write(site.live.join("a"), "data").unwrap();
        assert!(matches!(
            site.renew(&mut mirror, 2, || ()),
            Err(CopyError::DiskFull { .. })
        ));
        fs::write(site.root.join("small/other"), "").unwrap();
        site.renew(&mut mirror, 2, || ()).unwrap();
    });
}

#[test]
fn a_folder_on_a_full_disk_can_be_sent() {
    with_own_mounts(|outer| {
        mount_memory(&outer.root.join("small"), c"size=512k");
        let site = Site::at(&outer.root.join("small"));
        fs::write(site.live.join("a"), noise(1, MIB)).unwrap_err();
        let (source, wanted) = site.sealed(1);
        let mut target = outer.replica("target");
        target.pull(&source, Some(&wanted), &idle()).unwrap();
        assert_same(&site.live, &target.files(), "");
    });
}

#[test]
fn a_scan_that_has_learned_from_the_mirror_reads_only_what_has_changed_since() {
    let site = Site::new();
    fs::write(site.live.join("still"), noise(1, MIB)).unwrap();
    fs::write(site.live.join("changed"), "old").unwrap();
    let_files_age();
    let mut mirror = site.replica("mirror");
    site.renew(&mut mirror, 1, || ()).unwrap();
    mirror.verify(&idle()).unwrap();
    fs::write(site.live.join("changed"), "new").unwrap();
    let mut scanner = site.scanner().beside(&mirror.folder);
    let (slow, began) = (idle(), std::time::Instant::now());
    // In memory, no stamp counts. Elsewhere, a read of the large file would take 30 s.
    if rustix::fs::statfs(&site.live).unwrap().f_type != libc::TMPFS_MAGIC {
        slow.limit_rate(MIB as u64 / 30);
    }
    assert_eq!(
        scanner.scan_sealed(&slow).unwrap().checksum(),
        site.sealed(2).1.checksum
    );
    assert!(began.elapsed().as_secs() < 30);
}

#[test]
fn a_cancelled_pull_ends() {
    let (site, progress) = (Site::new(), idle());
    let (source, wanted) = site.sealed(1);
    progress.cancel();
    assert!(matches!(
        site.replica("copy").pull(&source, Some(&wanted), &progress),
        Err(CopyError::Cancelled)
    ));
}

#[test]
fn the_difference_of_two_files_is_a_list_of_segments() {
    use crate::entry::{Entry, diff};
    let file = |size: u64, segments: &[(u64, u8)]| Entry {
        mode: 0o100_644,
        size: size << 20,
        segments: segments
            .iter()
            .flat_map(|(number, hash)| [&number.to_le_bytes()[..], &[*hash; 32]].concat())
            .collect(),
        ..Entry::default()
    };
    let have = file(10, &[(0, 1), (2, 3)]);
    for (name, want, segments) in [
        ("the same", file(10, &[(0, 1), (2, 3)]), &[][..]),
        ("other data", file(10, &[(0, 9), (2, 3)]), &[0]),
        (
            "a hole is filled, and one is punched",
            file(10, &[(1, 2), (2, 3)]),
            &[0, 1],
        ),
        ("cut at a border", file(4, &[(0, 1)]), &[]),
        ("the last segment grows", file(40, &[(0, 1), (2, 3)]), &[2]),
    ] {
        assert_eq!(diff(Some(&have), &want), segments, "{name}");
        assert_eq!(diff(Some(&want), &want), [0u64; 0], "{name}: again");
    }
    assert_eq!(diff(None, &have), [0, 2]);
}
