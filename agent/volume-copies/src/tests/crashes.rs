//! A process that dies at any step leaves a copy that is what its state says, and the next attempt finishes the work.

use std::fs;
use std::os::unix::fs::symlink;

use super::picture::*;
use crate::{Replica, copy_folder};

/// Runs one operation with the label 2. A second call finishes the first.
fn operate(site: &Site, operation: &str) {
    let mut replica = site.replica("copy");
    let (taken, folder) = (site.root.join("taken"), site.root.join("copy"));
    match operation {
        "renew" => drop(site.renew(&mut replica, 2, || ()).unwrap()),
        "pull" => drop(site.pulled("copy", 2)),
        "stage" => {
            // What is staged needs no source.
            if replica.status().staged.is_none() {
                let (source, wanted) = site.sealed(2);
                replica.stage(&source, &wanted, &idle()).unwrap();
            }
            replica.apply(&idle()).unwrap();
        }
        "copy" => drop(copy_folder(&site.live, &taken, &idle()).unwrap()),
        "take" if !taken.exists() => drop(replica.into_folder(&taken, &idle()).unwrap()),
        "adopt" if site.live.exists() => drop(Replica::adopt(&folder, &site.sealed(2).0, label(2)).unwrap()),
        _ => {}
    }
}

/// Names change their types, and hard links are split and joined.
fn prepare(site: &Site) -> [Vec<String>; 2] {
    let at = |name| site.live.join(name);
    fs::create_dir_all(at("a/inner")).unwrap();
    for name in ["a/inner/x", "b", "c", "e", "z"] {
        fs::write(at(name), noise(1, 40_000)).unwrap();
    }
    fs::hard_link(at("c"), at("d")).unwrap();
    site.pulled("copy", 1);
    let old = picture(&site.live);
    fs::remove_dir_all(at("a")).unwrap();
    ["b", "d", "e"]
        .into_iter()
        .for_each(|name| fs::remove_file(at(name)).unwrap());
    symlink("b", at("a")).unwrap();
    fs::create_dir(at("b")).unwrap();
    for name in ["b/new", "c", "d", "z"] {
        write_at(&at(name), 39_000, &noise(2, 5000));
    }
    fs::hard_link(at("c"), at("e")).unwrap();
    [old, picture(&site.live)]
}

#[test]
fn a_crash_at_any_step_leaves_no_false_state() {
    if let Some(root) = child_root() {
        return operate(
            &Site::at(&root),
            &fs::read_to_string(root.join("operation")).unwrap(),
        );
    }
    let patch = "patch.before_mark patch.after_mark patch.after_file patch.after_file=3*off->return patch.before_sync \
                 replica.before_state replica.after_state";
    for (operation, points) in [
        (
            "renew",
            format!("{patch} renew.after_pass renew.frozen renew.after_thaw"),
        ),
        ("pull", format!("{patch} patch.after_segment")),
        (
            "stage",
            format!("{patch} patch.after_segment stage.after_segment stage.before_mark stage.after_mark"),
        ),
        ("copy", "patch.after_file copy.before_rename".into()),
        ("take", "take.before_rename take.after_rename".into()),
        (
            "adopt",
            "replica.before_state adopt.before_rename adopt.after_rename".into(),
        ),
    ] {
        for point in points.split(' ') {
            let (site, what) = (Site::new(), format!("{operation} at {point}"));
            let pictures = prepare(&site);
            fs::write(site.root.join("operation"), operation).unwrap();
            let output = run_child(
                std::thread::current().name().unwrap(),
                &site.root,
                &format!("volume.{point}"),
                false,
            );
            assert_eq!(
                output.status.code(),
                None,
                "{what}: {}",
                String::from_utf8_lossy(&output.stdout)
            );
            let (files, taken) = (site.root.join("copy/files"), site.root.join("taken"));
            let status = Replica::status_of(&site.root.join("copy")).unwrap().unwrap();
            match status.whole {
                Some(whole) => assert_eq!(
                    picture(&files),
                    pictures[usize::from(whole.label == label(2))],
                    "{what}"
                ),
                None => assert_eq!(status.staged.is_some(), operation == "stage", "{what}"),
            }
            operate(&site, operation);
            if taken.exists() {
                assert_eq!(
                    picture(&taken),
                    pictures[usize::from(operation == "copy")],
                    "{what}"
                );
            } else {
                assert_eq!(site.replica("copy").verify(&idle()).expect(&what).label, label(2));
                assert_eq!(picture(&files), pictures[1], "{what}");
            }
        }
    }
}
