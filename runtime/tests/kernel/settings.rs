//! Tests of variables with secrets, of users other than root, and of mounts in read-only folders.

use libtest_mimic::Failed;
use runtime::{ExecConfig, MountConfig, MountSource, PrivateWords, TmpfsOptions};

use crate::{Host, Test, contains, equal};

pub(crate) const TESTS: &[(&str, Test)] = &[
    (
        "private variables reach each program, but not the disk",
        private_words,
    ),
    ("root is refused on request", non_root),
    ("a primary group leaves the groups of the image", primary_group),
    (
        "without new privileges, a program has only the capabilities of its file",
        file_capabilities,
    ),
    ("a read-only folder in memory can contain a mount", nested),
];

fn private_words(host: Host) -> Result<(), Failed> {
    let runtime = &host.runtime;
    let shell = |script: &str| ["sh", "-c", script].map(str::to_owned).to_vec();
    let mut config = host.sh("a", "false");
    config.env = vec!["KEY=shown".into()];
    config.private = Some(PrivateWords {
        argv: shell("[ $KEY = s3cret ] && sleep 600"),
        env: vec!["KEY=s3cret".into()],
    });
    let exec = ExecConfig {
        argv: shell("[ $KEY$HOSTNAME = s3cretinside ]"),
        ..ExecConfig::default()
    };
    host.tokio.block_on(async {
        runtime.create(config)?;
        runtime.start("a").await.map_err(|e| e.to_string())?;
        equal(runtime.exec("a", &exec)?.wait().await?, 0)?;
        let stored = std::fs::read_to_string(runtime.notes_path("a").with_file_name("identity.json"))?;
        let listed = runtime.processes("a");
        equal(format!("{stored}{listed:?}").contains("s3cret"), false)
    })
}

fn non_root(host: Host) -> Result<(), Failed> {
    let run = |user: &str| {
        let mut config = host.sh(user, "true");
        (config.user, config.non_root) = (user.into(), true);
        host.run(config)
    };
    equal(run("app")?.0, Some(0))?;
    contains(&format!("{:?}", run("0")), "non_root")
}

fn nested(host: Host) -> Result<(), Failed> {
    let mut config = host.sh("a", "echo >/conf/inner/a && ! echo >/conf/a");
    for (target, read_only) in [("/conf/inner", false), ("/conf", true)] {
        config.mounts.push(MountConfig {
            target: target.into(),
            source: MountSource::Tmpfs(TmpfsOptions::default()),
            read_only,
        });
    }
    equal(host.run(config)?.0, Some(0))
}

fn primary_group(host: Host) -> Result<(), Failed> {
    std::fs::write(host.dir.path().join("layer/etc/group"), "extra:x:2000:app\n")?;
    let mut config = host.sh("a", "id");
    (config.user, config.primary_group) = ("1000".into(), Some(7));
    contains(&host.run(config)?.1, "gid=7 groups=7,2000(extra)")
}

fn file_capabilities(host: Host) -> Result<(), Failed> {
    let bin = host.dir.path().join("layer/bin");
    let capable = bin.join("busybox-bind");
    std::fs::copy(bin.join("busybox"), &capable)?;
    // Revision 2 with the effective bit, and CAP_NET_BIND_SERVICE.
    let value = [0x0200_0001_u32, 1 << 10, 0, 0, 0].map(u32::to_le_bytes).concat();
    rustix::fs::setxattr(
        &capable,
        "security.capability",
        &value,
        rustix::fs::XattrFlags::empty(),
    )?;
    for (id, program, allowed, wanted) in [
        ("a", "/bin/busybox-bind", "NET_BIND_SERVICE", 1 << 10),
        ("b", "/bin/busybox", "NET_BIND_SERVICE", 0),
        ("c", "/bin/busybox-bind", "CHOWN", 0),
    ] {
        let mut config = host.container(id, &[program, "cat", "/proc/self/status"]);
        (config.user, config.no_new_privileges) = ("app".into(), true);
        config.file_capabilities = vec![allowed.into()];
        contains(&host.run(config)?.1, &format!("CapPrm:\t{wanted:016x}"))?;
    }
    Ok(())
}
