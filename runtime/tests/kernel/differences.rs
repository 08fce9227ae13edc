//! Tests of the list of files that a container has changed.

use std::fs;

use libtest_mimic::Failed;
use runtime::{ChangeKind, FileMount, MountConfig, MountSource};

use crate::{Host, Test, equal};

pub(crate) const TESTS: &[(&str, Test)] = &[(
    "the changed files of a container are listed without those of the runtime",
    changed_files,
)];

fn changed_files(host: Host) -> Result<(), Failed> {
    let layer = host.dir.path().join("layer");
    for folder in ["data/old/inner", "keep", "quiet", "deep/er/est"] {
        fs::create_dir_all(layer.join(folder))?;
    }
    for file in [
        "data/old/a",
        "data/old/inner/b",
        "gone",
        "hidden",
        "deep/er/est/file",
    ] {
        fs::write(layer.join(file), "x")?;
    }
    // The upper layer of the image has deleted a file of the lower one.
    let top = host.dir.path().join("top");
    fs::create_dir(&top)?;
    let deleted = rustix::fs::makedev(0, 0);
    let kind = rustix::fs::FileType::CharacterDevice;
    rustix::fs::mknodat(
        rustix::fs::CWD,
        top.join("hidden"),
        kind,
        rustix::fs::Mode::empty(),
        deleted,
    )?;
    let script = "set -e; echo x >> /etc/passwd; busybox rm /gone; busybox rm -r /data/old; busybox mkdir /data/old; \
                  echo n > /data/old/new; echo c > /hidden; busybox mkdir /made; echo > /made/file; busybox chmod 700 /keep; \
                  echo y > /deep/er/est/file; echo > /run/own; ls /quiet; echo > /mnt/volume/file; exit 9";
    let volume = host.dir.path().join("volume");
    fs::create_dir(&volume)?;
    let mut config = host.sh("a", script);
    config.layers.insert(0, top);
    config.mounts = vec![MountConfig {
        target: "/mnt/volume".into(),
        source: MountSource::Bind {
            path: volume,
            recursive: false,
        },
        read_only: false,
    }];
    config.files = ["/run/secrets/key", "/etc/hosts"]
        .map(|target| FileMount {
            target: target.into(),
            content: b"k".to_vec(),
            uid: 0,
            gid: 0,
            mode: 0o444,
            writable: false,
        })
        .into();
    let (runtime, wanted) = (
        &host.runtime,
        [
            "M /data",
            "M /data/old",
            "D /data/old/a",
            "D /data/old/inner",
            "A /data/old/new",
            "M /deep",
            "M /deep/er",
            "M /deep/er/est",
            "M /deep/er/est/file",
            "M /etc",
            "M /etc/passwd",
            "D /gone",
            "A /hidden",
            "M /keep",
            "A /made",
            "A /made/file",
            "A /run",
            "A /run/own",
        ],
    );
    host.tokio.block_on(async {
        equal(runtime.changed_files("a").is_err(), true)?;
        runtime.create(config.clone())?;
        equal(runtime.changed_files("a")?.len(), 0)?;
        runtime.start("a").await.map_err(|e| e.to_string())?;
        equal(runtime.wait("a").await?.code, Some(9))?;
        let list = || -> Result<Vec<String>, Failed> {
            let changes = runtime.changed_files("a")?.into_iter().map(|change| {
                let kind = match change.kind {
                    ChangeKind::Added => 'A',
                    ChangeKind::Modified => 'M',
                    ChangeKind::Deleted => 'D',
                };
                format!("{kind} {}", change.path)
            });
            Ok(changes.collect())
        };
        equal(list()?, wanted.map(str::to_owned).to_vec())?;
        // Mount points of the last run are still no changes.
        config.files.clear();
        runtime.renew(config)?;
        equal(list()?, wanted.map(str::to_owned).to_vec())
    })
}
