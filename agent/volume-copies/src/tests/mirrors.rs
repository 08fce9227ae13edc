//! Mirrors have the state of the pause, whatever the writers do.

use std::fs;
use std::io::{BufRead, BufReader, Write};
use std::process::{Command, Stdio};
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use super::picture::*;
use crate::{CopyError, CopyLabel, Replica, copy_folder, measure_folder, remove_folder};

#[test]
fn a_group_has_one_pause_and_a_failed_pause_leaves_nothing_whole() {
    let labels = [label(5), CopyLabel { epoch: 7, at_ms: 5 }];
    let minute = Duration::from_secs(60);
    for (limit, thawed, error) in [
        (minute, Ok(minute), ""),
        (Duration::ZERO, Ok(minute), "raise max_pause"),
        (minute, Err("a shim has thawed".to_owned()), "a shim has thawed"),
    ] {
        let sites = [Site::new(), Site::new()];
        let [mut a, mut b] = sites.each_ref().map(|site| site.pulled("mirror", 1));
        let mut writers = Writers::new(&labels, || {
            sites.iter().for_each(|s| write_at(&s.live.join("f"), 0, b"last"))
        });
        writers.thawed = thawed;
        let group = &mut [
            (sites[0].live.as_path(), &mut a),
            (sites[1].live.as_path(), &mut b),
        ];
        let text = renew_mirrors(group, &mut writers, limit, &idle())
            .err()
            .map(|e| e.to_string())
            .unwrap_or_default();
        assert!(
            text.contains(error) && text.is_empty() == error.is_empty(),
            "{text}"
        );
        assert_eq!(writers.calls, ["freeze", "thaw"]);
        for (site, label) in sites.iter().zip(labels) {
            let status = Replica::status_of(&site.root.join("mirror")).unwrap().unwrap();
            assert_eq!(
                status.whole.map(|whole| whole.label),
                error.is_empty().then_some(label)
            );
            let mut mirror = site.replica("mirror");
            site.renew(&mut mirror, 6, || ()).unwrap();
            assert_same(&site.live, &mirror.files(), error);
        }
    }
}

#[test]
fn a_missing_live_folder_leaves_the_mirror_whole() {
    let site = Site::new();
    let mut mirror = site.pulled("mirror", 1);
    fs::remove_dir(&site.live).unwrap();
    assert!(matches!(
        site.renew(&mut mirror, 2, || ()),
        Err(CopyError::Io { .. })
    ));
    assert_eq!(mirror.check(&idle()).unwrap().label, label(1));
}

#[test]
fn the_pause_reads_only_changed_files_and_sees_a_change_that_hides_its_time() {
    let (site, changed) = (Site::new(), "changed");
    for name in ["still", changed] {
        fs::write(site.live.join(name), noise(1, 100_000)).unwrap();
    }
    let_files_age();
    let (mut mirror, path) = (site.replica("mirror"), site.live.join(changed));
    let report = site.renew(&mut mirror, 1, || {
        let time = fs::metadata(&path).unwrap().modified().unwrap();
        write_at(&path, 20_000, b"x");
        fs::File::open(&path).unwrap().set_modified(time).unwrap();
    });
    assert_same(&site.live, &mirror.files(), "");
    if rustix::fs::statfs(&site.live).unwrap().f_type != libc::TMPFS_MAGIC {
        assert_eq!(report.unwrap().compared_in_pause, 100_000);
    }
}

#[test]
fn a_renewal_writes_only_the_changed_pages() {
    let site = Site::new();
    let (mut mirror, table) = (site.replica("mirror"), site.live.join("table"));
    fs::write(&table, noise(1, 20 * 4096 + 100)).unwrap();
    site.renew(&mut mirror, 1, || ()).unwrap();
    // Across two blocks, a new hole, and the short last page.
    write_at(&table, 4 * 4096 - 4, b"two pages");
    write_at(&table, 9 * 4096, &[0; 4096]);
    write_at(&table, 20 * 4096, b"the end");
    assert_eq!(site.renew(&mut mirror, 2, || ()).unwrap().changed, 3 * 4096 + 100);
    assert_eq!(mirror.verify(&idle()).unwrap(), site.sealed(2).1);
}

/// Only the first write to a mapped page changes the ctime.
fn mapped_writes_are_seen(site: &Site) {
    let script = "import mmap,sys\nf=open(sys.argv[1],'r+b');m=mmap.mmap(f.fileno(),0)\nfor _ in sys.stdin: m[5]+=1;print(flush=True)";
    fs::write(site.live.join("db"), [1; 4096]).unwrap();
    let mut python = Command::new("python3");
    python
        .args(["-c", script])
        .arg(site.live.join("db"))
        .stdin(Stdio::piped())
        .stdout(Stdio::piped());
    let mut child = python.spawn().unwrap();
    let (mut input, mut output) = (
        child.stdin.take().unwrap(),
        BufReader::new(child.stdout.take().unwrap()),
    );
    let mut write = || {
        writeln!(input).unwrap();
        assert_eq!(output.read_line(&mut String::new()).unwrap(), 1);
        let_files_age();
    };
    let (mut mirror, mut scanner) = (site.replica("mirror"), site.scanner());
    for at in 1..=2 {
        write();
        site.renew(&mut mirror, at, &mut write).unwrap();
        assert_same(&site.live, &mirror.files(), "mirror");
    }
    let before = scanner.scan_live(&idle()).unwrap().checksum();
    write();
    assert_ne!(scanner.scan_live(&idle()).unwrap().checksum(), before);
    drop(input);
    child.wait().unwrap();
}

#[test]
fn writes_through_a_mapping_are_seen() {
    mapped_writes_are_seen(&Site::new());
}

#[test]
fn writes_through_a_mapping_are_seen_in_memory() {
    with_own_mounts(|site| {
        mount_memory(&site.live, c"size=1m");
        mapped_writes_are_seen(&site);
    });
}

#[test]
fn live_passes_survive_names_that_change_all_the_time() {
    let (site, is_done) = (Site::new(), AtomicBool::new(false));
    let (mut mirror, mut target, mut scanner) =
        (site.replica("mirror"), site.replica("target"), site.scanner());
    std::thread::scope(|scope| {
        let mut writer = Some(scope.spawn(|| {
            let mut dice = Dice(1);
            while !is_done.load(Ordering::SeqCst) {
                dice.change(&site.live, 1);
            }
        }));
        let passes = (0..8).try_for_each(|_| target.pull(&scanner.scan_live(&idle())?, None, &idle()));
        let renewed = site.renew(&mut mirror, 1, || {
            is_done.store(true, Ordering::SeqCst);
            writer.take().unwrap().join().unwrap();
        });
        is_done.store(true, Ordering::SeqCst);
        passes.and(renewed).unwrap();
    });
    assert_eq!(target.status().whole, None);
    let wanted = mirror.status().whole.unwrap();
    target
        .pull(&scanner.scan_sealed(&idle()).unwrap(), Some(&wanted), &idle())
        .unwrap();
    assert_same(&site.live, &mirror.files(), "mirror");
    assert_same(&site.live, &target.files(), "target");
}

#[test]
fn a_mount_fails_each_copy_and_keeps_its_files() {
    with_own_mounts(|site| {
        mount_memory(&site.live.join("mounted"), c"size=1m");
        fs::write(site.live.join("mounted/other"), "x").unwrap();
        let mut mirror = site.replica("mirror");
        for error in [
            site.renew(&mut mirror, 1, || ()).err(),
            copy_folder(&site.live, &site.root.join("copy"), &idle()).err(),
            measure_folder(&site.live, &idle()).err(),
        ] {
            assert!(matches!(error, Some(CopyError::MountPoint(at)) if at.ends_with("mounted")));
        }
        assert!(mirror.status().whole.is_none());
        remove_folder(&site.live).unwrap_err();
        assert!(site.live.join("mounted/other").exists());
    });
}

#[test]
fn paths_may_be_long_but_a_folder_that_is_too_deep_is_an_error() {
    use rustix::fs::{Mode, OFlags, mkdirat, openat};
    for (depth, is_copied) in [
        (crate::entry::DEPTH_MAX - 1, true),
        (crate::entry::DEPTH_MAX, false),
    ] {
        let (site, name) = (Site::new(), "n".repeat(20));
        let mut folder = fs::File::open(&site.live).unwrap();
        for _ in 0..depth {
            mkdirat(&folder, &name, Mode::RWXU).unwrap();
            folder = openat(&folder, &name, OFlags::DIRECTORY, Mode::empty())
                .unwrap()
                .into();
        }
        let file = openat(&folder, "file", OFlags::CREATE | OFlags::WRONLY, Mode::RWXU).unwrap();
        fs::File::from(file).write_all(b"deep").unwrap();
        assert_eq!(site.scanner().scan_live(&idle()).is_ok(), is_copied);
        if is_copied {
            assert_eq!(site.pulled("copy", 1).verify(&idle()).unwrap(), site.sealed(1).1);
        }
    }
}
