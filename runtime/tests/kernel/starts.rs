//! Tests of the spawner, and of the two ways in which a container gets its mounts.

use std::fs;

use libtest_mimic::Failed;
use runtime::{ContainerConfig, FileMount, MountConfig, MountSource};
use rustix::process::{Pid, PidfdFlags, Signal};

use crate::{Host, Test, contains, equal};

pub(crate) const TESTS: &[(&str, Test)] = &[
    (
        "a killed spawner is replaced, and its containers keep their exit codes",
        killed_spawner,
    ),
    (
        "a container sees the same mounts with and without a folder of the host",
        same_mounts,
    ),
    (
        "a container with shared mount points creates none, and starts without them too",
        shared_mount_points,
    ),
];

fn parent(pid: u32) -> Result<u32, Failed> {
    let status = fs::read_to_string(format!("/proc/{pid}/status"))?;
    let parent = status.lines().find_map(|line| line.strip_prefix("PPid:\t"));
    Ok(parent.ok_or("no parent")?.parse()?)
}

fn killed_spawner(host: Host) -> Result<(), Failed> {
    let runtime = &host.runtime;
    host.tokio.block_on(async {
        runtime.create(host.container("first", &["sleep", "600"]))?;
        let shim = parent(runtime.start("first").await.map_err(|e| e.to_string())?.pid)?;
        let words = fs::read_to_string(format!("/proc/{shim}/cmdline"))?;
        let words: Vec<&str> = words.trim_end_matches('\0').split('\0').skip(1).collect();
        equal(words, vec!["__shim", "first"])?;

        let spawner = Pid::from_raw(parent(shim)?.try_into()?).ok_or("no spawner")?;
        let spawner = rustix::process::pidfd_open(spawner, PidfdFlags::empty())?;
        rustix::process::pidfd_send_signal(&spawner, Signal::KILL)?;
        let ended = rustix::event::PollFd::new(&spawner, rustix::event::PollFlags::IN);
        rustix::io::retry_on_intr(|| rustix::event::poll(&mut [ended.clone()], None))?;

        runtime.create(host.sh("second", "exit 7"))?;
        runtime.start("second").await.map_err(|e| e.to_string())?;
        equal(runtime.wait("second").await?.code, Some(7))?;
        runtime.signal("first", 9)?;
        equal(runtime.wait("first").await?.code, Some(137))
    })
}

fn same_mounts(host: Host) -> Result<(), Failed> {
    // The place, the options and the first field about propagation of each mount.
    let script = "busybox cut -d' ' -f5-7 /proc/self/mountinfo | busybox grep -v '^/tmp '; ls -a /../..; cat /etc/note";
    let seen = |mounts: Vec<MountConfig>| {
        let note = FileMount {
            target: "/etc/note".into(),
            content: b"a note\n".to_vec(),
            uid: 0,
            gid: 0,
            mode: 0o444,
            writable: false,
        };
        host.run(ContainerConfig {
            mounts,
            files: vec![note],
            ..host.sh("a", script)
        })
    };
    let folder = MountConfig {
        target: "/tmp".into(),
        source: MountSource::Bind {
            path: host.dir.path().join("layer/tmp"),
            recursive: true,
        },
        read_only: false,
    };
    let plain = seen(Vec::new())?;
    contains(&plain.1, "/etc/note ro,")?;
    contains(&plain.1, "a note\n")?;
    equal(plain, seen(vec![folder])?)
}

fn shared_mount_points(host: Host) -> Result<(), Failed> {
    let runtime = &host.runtime;
    let layer = runtime::make_mount_points(host.dir.path().join("mount-points"))?;
    let config = ContainerConfig {
        mount_points: Some(runtime::make_mount_points(layer.clone())?),
        user: "app".into(),
        files: vec![FileMount {
            target: "/etc/hosts".into(),
            content: b"names\n".to_vec(),
            uid: 0,
            gid: 0,
            mode: 0o644,
            writable: true,
        }],
        ..host.sh("a", "ls / /etc && test -s /etc/hosts && test -L /etc/mtab")
    };
    host.tokio.block_on(async {
        runtime.create(config.clone())?;
        runtime.start("a").await.map_err(|e| e.to_string())?;
        equal(runtime.wait("a").await?.code, Some(0))?;
        // The one file is .dockerenv.
        let created = fs::read_dir(runtime.changes("a"))?.count();
        runtime.remove("a").await?;
        equal(created, 1)
    })?;
    fs::remove_dir_all(layer)?;
    equal(host.run(config)?.0, Some(0))
}
