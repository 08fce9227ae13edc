//! Mirrors that are snapshots. `tests/run` skips these tests on a machine without btrfs.

use std::fs::{self, File};
use std::os::fd::AsFd;
use std::path::Path;
use std::process::Command;
use std::time::Duration;

use rustix::fs::{IFlags, ioctl_getflags, ioctl_setflags};

use super::file_systems::mount_disk;
use super::picture::*;
use crate::{CopyError, GroupRenewal, Replica, copy_folder, space_for_copy};

/// A site on a new btrfs with these options, whose live folder is a subvolume.
fn on_btrfs(outer: &Site, options: &str) -> Site {
    let disk = outer.root.join(options);
    mount_disk(&disk, "btrfs", options);
    btrfs::create_folder(&disk.join("live")).unwrap();
    Site::at(&disk)
}

fn is_subvolume(folder: &Path) -> bool {
    btrfs::is_subvolume(File::open(folder).unwrap().as_fd())
}

/// The bytes that this process reads during `work`.
fn bytes_read(work: impl FnOnce()) -> usize {
    let so_far = || -> usize {
        let counts = fs::read_to_string("/proc/self/io").unwrap();
        counts.split_whitespace().nth(1).unwrap().parse().unwrap()
    };
    let before = so_far();
    work();
    so_far() - before
}

fn used_bytes(site: &Site) -> u64 {
    rustix::fs::syncfs(File::open(&site.root).unwrap()).unwrap();
    let disk = rustix::fs::statvfs(&site.root).unwrap();
    (disk.f_blocks - disk.f_bfree) * disk.f_frsize
}

/// Renews the mirror, and compares its files and its hashes with all bytes of the live folder.
fn renew_and_compare(site: &Site, mirror: &mut Replica, at: u64, what: &str) {
    site.renew(mirror, at, || ()).expect(what);
    assert_same(&site.live, &mirror.files(), what);
    assert_eq!(mirror.status().whole, Some(site.sealed(at).1), "{what}");
}

#[test]
fn snapshots_and_their_hashes_follow_random_changes_on_btrfs() {
    with_own_mounts(|outer| {
        for options in ["defaults", "nodatacow", "compress-force=zstd"] {
            let (site, mut dice) = (on_btrfs(&outer, options), Dice(7));
            let (mut mirror, mut standby) = (
                site.replica("mirror"),
                outer.replica(&format!("standby-{options}")),
            );
            let (table, folder) = (site.live.join("table"), site.live.join("folder"));
            fs::create_dir(&folder).unwrap();
            // Letters can be compressed.
            let letters =
                |seed, length| Vec::from_iter(noise(seed, length).iter().map(|byte| b'a' + byte % 4));
            fs::write(&table, letters(0, 4 * MIB + 100_000)).unwrap();
            for at in 1..=12 {
                let what = format!("{options}, round {at}");
                dice.change(&folder, 5);
                write_at(&table, 4 * MIB + dice.below(200_000), &letters(at, 5000));
                let mut scanner = site.scanner().beside(&mirror.folder);
                assert_eq!(
                    scanner.scan_sealed(&idle()).unwrap().checksum(),
                    site.sealed(at).1.checksum,
                    "{what}"
                );
                (0..3).for_each(|_| dice.change_data(&table));
                renew_and_compare(&site, &mut mirror, at, &what);
                let wanted = mirror.status().whole.unwrap();
                standby
                    .stage(&mirror.source().unwrap(), &wanted, &idle())
                    .expect(&what);
                standby.apply(&idle()).expect(&what);
            }
            assert_same(&site.live, &standby.files(), options);
        }
    });
}

#[test]
fn a_round_a_seal_and_a_copy_cost_what_has_changed_on_btrfs() {
    with_own_mounts(|outer| {
        let site = on_btrfs(&outer, "defaults");
        let (table, mut mirror) = (site.live.join("table"), site.replica("mirror"));
        fs::write(&table, noise(0, 32 * MIB)).unwrap();
        let before = used_bytes(&site);
        assert_eq!(space_for_copy(&site.live, &site.root, &idle()).unwrap(), 0);
        site.renew(&mut mirror, 1, || ()).unwrap();
        let change = |seed| (0..100).for_each(|page| write_at(&table, page * 37 * 8192, &noise(seed, 8192)));
        let changed = 100 * 8192;
        for at in 2..=3 {
            change(at);
            let read = bytes_read(|| _ = site.renew(&mut mirror, at, || ()).unwrap());
            assert!((changed..3 * changed).contains(&read), "{read}");
        }
        change(9);
        let mut second = site.replica("second").beside(Some(mirror.folder.clone()));
        let read = bytes_read(|| _ = site.renew(&mut second, 4, || ()).unwrap());
        assert!((changed..3 * changed).contains(&read), "{read}");
        change(4);
        let mut scanner = site.scanner().beside(&mirror.folder);
        let read = bytes_read(|| drop(scanner.scan_sealed(&idle()).unwrap()));
        assert!((changed..3 * changed).contains(&read), "{read}");

        let totals = copy_folder(&mirror.files(), &site.root.join("kept"), &idle()).unwrap();
        assert_eq!(totals.bytes, 32 * MIB as u64);
        assert_same(&mirror.files(), &site.root.join("kept"), "");
        assert!(used_bytes(&site) - before < 8 * MIB as u64);
    });
}

#[test]
fn a_nested_subvolume_or_a_mount_is_never_left_out_on_btrfs() {
    with_own_mounts(|outer| {
        let site = on_btrfs(&outer, "defaults");
        let (mut mirror, nested) = (site.replica("mirror"), site.live.join("nested"));
        fs::write(site.live.join("table"), noise(0, 2 * MIB)).unwrap();
        renew_and_compare(&site, &mut mirror, 1, "at first");
        let nest = || {
            btrfs::create_folder(&nested).unwrap();
            fs::write(nested.join("rows"), "1").unwrap();
        };
        assert!(site.renew(&mut mirror, 2, nest).unwrap_err().is_retryable());
        assert_eq!(mirror.verify(&idle()).unwrap().label, label(1));

        // `picture` takes equal inodes for hard links, and each subvolume has the same ones.
        site.renew(&mut mirror, 3, || ()).unwrap();
        copy_folder(&site.live, &site.root.join("kept"), &idle()).unwrap();
        for copy in [mirror.files(), site.root.join("kept")] {
            assert_eq!(fs::read(copy.join("nested/rows")).unwrap(), b"1");
        }
        assert!(space_for_copy(&site.live, &site.root, &idle()).unwrap() > 0);
        assert!(!mirror.status().is_snapshot);
        fs::remove_dir_all(&nested).unwrap();
        renew_and_compare(&site, &mut mirror, 4, "without it");
        assert!(mirror.status().is_snapshot);

        mount_memory(&nested, c"size=1m");
        assert!(matches!(
            site.renew(&mut mirror, 5, || ()),
            Err(CopyError::MountPoint(_))
        ));
    });
}

#[test]
fn removed_subvolumes_are_freed_before_a_pause_on_btrfs() {
    with_own_mounts(|outer| {
        let site = on_btrfs(&outer, "defaults");
        let (mut mirror, disk) = (site.replica("mirror"), File::open(&site.root).unwrap());
        let group = &mut [(site.live.as_path(), &mut mirror)];
        let renewal = GroupRenewal::prepare(group, &idle()).unwrap();
        btrfs::create_folder(&site.root.join("old")).unwrap();
        let in_use = File::open(site.root.join("old")).unwrap();
        btrfs::destroy(disk.as_fd(), b"old").unwrap();
        assert!(btrfs::needs_cleaning(disk.as_fd()).unwrap());
        drop(in_use);
        renewal.wait_for_cleaner(|| true);
        assert!(!btrfs::needs_cleaning(disk.as_fd()).unwrap());
    });
}

#[test]
fn a_group_has_one_pause_on_btrfs_and_another_disk() {
    with_own_mounts(|outer| {
        let site = on_btrfs(&outer, "defaults");
        let (mut first, mut second) = (site.replica("mirror"), outer.replica("mirror"));
        let last_write = || {
            [&site, &outer]
                .iter()
                .for_each(|own| fs::write(own.live.join("rows"), "1").unwrap())
        };
        for (limit, labels) in [(Duration::ZERO, [1, 2]), (Duration::from_secs(60), [3, 4])] {
            let mut writers = Writers::new(&labels.map(label), last_write);
            let group = &mut [(site.live.as_path(), &mut first), (&outer.live, &mut second)];
            assert_eq!(
                renew_mirrors(group, &mut writers, limit, &idle()).is_ok(),
                !limit.is_zero()
            );
            assert_eq!(writers.calls, ["freeze", "thaw"]);
            assert!(!first.folder.join("next").exists());
        }
        for (site, mirror, at) in [(&site, &mut first, 3), (&outer, &mut second, 4)] {
            assert_eq!(mirror.verify(&idle()).unwrap(), site.sealed(at).1);
        }
    });
}

#[test]
fn a_changed_mirror_and_a_full_disk_give_no_false_copy_on_btrfs() {
    with_own_mounts(|outer| {
        let site = on_btrfs(&outer, "defaults");
        let (table, mut mirror) = (site.live.join("table"), site.replica("mirror"));
        fs::write(&table, noise(0, 2 * MIB)).unwrap();
        let_files_age();
        renew_and_compare(&site, &mut mirror, 1, "at first");
        write_at(&mirror.files().join("table"), 0, b"damage");
        renew_and_compare(&site, &mut mirror, 2, "after damage");

        write_at(&table, 0, b"new");
        let mut filler = Command::new("cp");
        assert!(
            !filler
                .arg("/dev/zero")
                .arg(site.root.join("filler"))
                .output()
                .unwrap()
                .status
                .success()
        );
        let at = if site.renew(&mut mirror, 3, || ()).is_ok() {
            3
        } else {
            2
        };
        fs::remove_file(site.root.join("filler")).unwrap();
        if let Some(whole) = mirror.status().whole {
            assert_eq!((mirror.verify(&idle()).unwrap(), whole.label), (whole, label(at)));
        }
        renew_and_compare(&site, &mut mirror, 4, "with space");
    });
}

#[test]
fn a_plain_copy_becomes_a_subvolume_before_a_move_on_btrfs() {
    with_own_mounts(|outer| {
        let disk = outer.root.join("disk");
        mount_disk(&disk, "btrfs", "defaults");
        let site = Site::at(&disk);
        Dice(3).change(&site.live, 30);
        let (before, (source, whole)) = (picture(&site.live), site.sealed(1));
        let mut copy = Replica::adopt(&disk.join("copy"), &source, label(1)).unwrap();
        assert!(!is_subvolume(&copy.files()));
        copy.take_stock(&idle()).unwrap();
        assert_eq!(copy.into_folder(&site.live, &idle()).unwrap(), whole);
        assert!(is_subvolume(&site.live));
        assert_eq!(picture(&site.live), before);
    });
}

#[test]
fn a_subvolume_inherits_nocow_as_a_folder_does_on_btrfs() {
    with_own_mounts(|outer| {
        let site = on_btrfs(&outer, "defaults");
        ioctl_setflags(File::open(&site.live).unwrap(), IFlags::NOCOW).unwrap();
        btrfs::create_folder(&site.live.join("inner")).unwrap();
        let file = File::create(site.live.join("inner/table")).unwrap();
        assert!(ioctl_getflags(file).unwrap().contains(IFlags::NOCOW));
    });
}

#[test]
fn a_crash_in_a_round_leaves_no_false_state_on_btrfs() {
    let has_failpoint = std::env::var("FAILPOINTS").is_ok_and(|points| !points.is_empty());
    with_own_mounts(|outer| {
        if has_failpoint {
            return drop(outer.renew(&mut outer.replica("mirror"), 0, || ()));
        }
        let site = on_btrfs(&outer, "defaults");
        let table = site.live.join("table");
        fs::write(&table, noise(0, 2 * MIB)).unwrap();
        let points = "renew.before_thaw snapshot.before_exchange snapshot.after_exchange replica.before_state replica.after_state";
        for (at, point) in (1..).zip(points.split(' ')) {
            renew_and_compare(&site, &mut site.replica("mirror"), at, point);
            write_at(&table, 0, &noise(at, 100));
            let name = std::thread::current().name().unwrap().to_owned();
            let output = run_child(&name, &site.root, &format!("volume.{point}"), false);
            assert_eq!(output.status.code(), None, "{point}");
            let mut mirror = site.replica("mirror");
            let is_outside_exchange = ["renew.before_thaw", "replica.after_state"].contains(&point);
            assert_eq!(mirror.status().whole.is_some(), is_outside_exchange, "{point}");
            if let Some(whole) = mirror.status().whole {
                assert_eq!(mirror.verify(&idle()).expect(point), whole);
                assert_eq!(
                    whole.label == label(0),
                    picture(&mirror.files()) == picture(&site.live),
                    "{point}"
                );
            }
        }
        renew_and_compare(&site, &mut site.replica("mirror"), 9, "at last");
    });
}

#[test]
fn only_a_renewal_by_snapshots_of_btrfs_needs_no_space() {
    with_own_mounts(|outer| {
        let inner = on_btrfs(&outer, "defaults");
        for (site, first, later) in [(&inner, None, None), (&outer, Some(3), Some(0))] {
            let mib_needed = |mirror: &mut Replica| {
                let group = &mut [(site.live.as_path(), mirror)];
                let needed = GroupRenewal::prepare(group, &idle())
                    .unwrap()
                    .space_needed(&idle());
                needed.unwrap().map(|bytes| bytes >> 20)
            };
            fs::write(site.live.join("table"), noise(1, 3 * MIB)).unwrap();
            let mut mirror = site.replica("mirror");
            assert_eq!(mib_needed(&mut mirror), first);
            site.renew(&mut mirror, 1, || ()).unwrap();
            assert_eq!(mib_needed(&mut mirror), later);
        }
    });
}
