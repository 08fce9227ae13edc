//! Tests of containers that may do more than others, or share namespaces with others.

use std::fs;
use std::path::Path;
use std::time::Duration;

use libtest_mimic::Failed;
use runtime::{DeviceConfig, ExecConfig, LogQuery, NamespaceOf, SeccompConfig};

use crate::{Host, Test, contains, equal};

pub(crate) const TESTS: &[(&str, Test)] = &[
    ("a privileged container may do what the host may do", privileged),
    ("a container uses only the devices that it was given", devices),
    (
        "a container shares processes and memory with another one",
        shares_with_container,
    ),
    ("a container shares namespaces with the host", shares_with_host),
    ("a seccomp profile decides about system calls", seccomp),
    (
        "the init process has the rights of its program and is open to it",
        init_process,
    ),
    ("hooks prepare the files of a container before its start", hooks),
    (
        "size of shared memory, domain name and unmasked paths are as configured",
        small_settings,
    ),
];

fn privileged(host: Host) -> Result<(), Failed> {
    let script = "grep -E 'CapEff|Seccomp:' /proc/self/status; mount -t tmpfs x /tmp && echo mounted; ls -l /dev; \
                  v=$(cat /proc/sys/kernel/panic); echo $v > /proc/sys/kernel/panic && echo kernel; \
                  grep -E ' /sys sysfs rw' /proc/mounts; g=$(ls -d /sys/fs/cgroup/memory /sys/fs/cgroup | head -n 1); \
                  busybox mkdir -p $g/inner/most && echo 0 > $g/inner/most/cgroup.procs && echo cgroup; exit 4";
    std::os::unix::fs::symlink("busybox", host.dir.path().join("layer/bin/head"))?;
    let mut config = host.sh("a", script);
    config.privileged = true;
    let (code, text) = host.run(config)?;
    equal(code, Some(4))?;
    let own = fs::read_to_string("/proc/self/status")?;
    let held = own
        .lines()
        .find_map(|l| l.strip_prefix("CapPrm:\t"))
        .ok_or("no capabilities")?;
    contains(&text, &format!("CapEff:\t{held}"))?;
    for part in [
        "Seccomp:\t0",
        "mounted\n",
        "kernel\n",
        " /sys sysfs rw",
        "cgroup\n",
    ] {
        contains(&text, part)?;
    }
    // Any device that containers usually do not have.
    let usual = [
        "null", "zero", "full", "random", "urandom", "tty", "console", "ptmx",
    ];
    for entry in fs::read_dir("/dev")?.flatten() {
        use std::os::unix::fs::FileTypeExt;
        let (name, kind) = (
            entry.file_name().to_string_lossy().into_owned(),
            entry.file_type()?,
        );
        if kind.is_char_device() && !usual.contains(&name.as_str()) {
            contains(&text, &format!(" {name}\n"))?;
        }
    }
    // Folders that the container created in its cgroups are gone.
    let folder = Path::new("/sys/fs/cgroup/memory/rswarm-test").join(host.name());
    equal(folder.join("a").exists(), false)
}

fn init_process(host: Host) -> Result<(), Failed> {
    let rights = "'Uid|Gid|Groups|Cap|Seccomp:|NoNewPrivs'";
    // The init process closes the pipe for start errors after its fork, so the program can run before that.
    let script = format!(
        "echo to the log > /proc/1/fd/1; cat /proc/1/comm; \
         test \"$(grep -E {rights} /proc/1/status)\" = \"$(grep -E {rights} /proc/self/status)\" && echo same rights; \
         busybox tr '\\0' ' ' < /proc/1/cmdline | busybox cut -c -27; echo; \
         busybox tr '\\0' '\\n' < /proc/1/environ | grep MINE; \
         for _ in $(busybox seq 100); do test -L /proc/1/fd/3 && busybox sleep 0.1; done; \
         echo files $(echo /proc/1/fd/*); \
         (: > /proc/1/exe) 2>&1; exit 5"
    );
    for user in ["0", "1000"] {
        let mut config = host.sh(&format!("user{user}"), &script);
        config.init = true;
        config.user = user.into();
        config.env = vec!["MINE=1".into()];
        let (code, text) = host.run(config)?;
        equal(code, Some(5))?;
        contains(
            &text,
            "to the log\ndocker-init\nsame rights\n/sbin/docker-init -- sh -c \n",
        )?;
        contains(&text, "MINE=1\nfiles /proc/1/fd/0 /proc/1/fd/1 /proc/1/fd/2\n")?;
        contains(&text, "/proc/1/exe: Read-only file system")?;
    }
    // Errors of the program are still errors of the start.
    fs::write(host.dir.path().join("layer/bin/data"), "no program")?;
    for (name, part) in [
        ("nosuch", "the image has no such program"),
        ("data", "permission denied"),
    ] {
        let mut config = host.container(name, &[&format!("/bin/{name}")]);
        config.init = true;
        let error = host.run(config).err().ok_or(format!("{name} started"))?;
        contains(error.message().unwrap_or_default(), part)?;
    }
    Ok(())
}

fn hooks(host: Host) -> Result<(), Failed> {
    let script = host.dir.path().join("hook");
    let text = r#"
        state=$(cat); bundle=${state#*\"bundle\":\"}; bundle=${bundle%%\"*}
        config=$(cat "$bundle/config.json"); root=${config#*\"path\":\"}; root=${root%%\"*}
        test -d "$root/proc/self" || exit 9
        echo "$1 $A" > "$root/etc/prepared"
    "#;
    fs::write(&script, text)?;
    let hook = |path: &str, argument: &str| runtime::Hook {
        path: path.into(),
        args: vec!["sh".into(), script.display().to_string(), argument.into()],
        env: vec!["A=b".into()],
        timeout: None,
    };
    let mut config = host.sh("a", "cat /etc/prepared; ls -a /; exit 6");
    config.hooks = vec![hook("/bin/sh", "hello")];
    let (code, text) = host.run(config.clone())?;
    equal(code, Some(6))?;
    contains(&text, "hello b\n")?;
    config.hooks.push(hook("/bin/false", ""));
    let error = host
        .run(config)
        .err()
        .ok_or("it started although a hook failed")?;
    contains(
        error.message().unwrap_or_default(),
        "error running createContainer hook #1: /bin/false: exit status: 1",
    )
}

fn devices(host: Host) -> Result<(), Failed> {
    // A device that containers do not have by default, and that every program may open.
    let known = ["/dev/fuse", "/dev/loop-control", "/dev/net/tun"];
    let Some(device) = known.into_iter().find(|path| Path::new(path).exists()) else {
        return Err(format!("this test needs one of {known:?}").into());
    };
    let number = std::os::unix::fs::MetadataExt::rdev(&fs::metadata(device)?);
    let (major, minor) = (rustix::fs::major(number), rustix::fs::minor(number));
    let script = format!(
        "busybox stat -c '%t:%T' /dev/my/given; true < /dev/my/given && echo read; true >> /dev/my/given; \
         busybox mknod /made c {major} {minor}; true >> /made && echo written"
    );
    let given = |access: &str| DeviceConfig {
        host: device.into(),
        container: "/dev/my/given".into(),
        access: access.into(),
    };
    let mut config = host.sh("a", &script);
    config.devices = vec![given("r")];
    let (_, text) = host.run(config)?;
    contains(&text, &format!("{major:x}:{minor:x}\nread\n"))?;
    contains(&text, "can't create /dev/my/given: Operation not permitted")?;
    contains(&text, "can't create /made: Operation not permitted")?;
    let mut config = host.sh("b", &script);
    config.devices = vec![given("r")];
    config.device_rules = vec![format!("c {major}:{minor} w")];
    let (_, text) = host.run(config)?;
    contains(&text, "read\n")?;
    contains(&text, "written\n")?;
    let script = "true";
    for (id, access, rule, part) in [
        ("c", "x", "c 1:11 w", "\"x\" is not an access"),
        ("d", "", "c 1:11", "\"c 1:11\" is not a rule"),
    ] {
        let mut config = host.sh(id, script);
        config.devices = vec![given(access)];
        config.device_rules = vec![rule.into()];
        let error = host.runtime.create(config).err().ok_or("it was created")?;
        contains(&error.to_string(), part)?;
    }
    // A missing device may appear before the start.
    let mut config = host.sh("e", "true");
    config.devices = vec![DeviceConfig {
        host: "/dev/none".into(),
        ..DeviceConfig::default()
    }];
    let error = host.run(config).err().ok_or("it started")?;
    contains(
        error.message().unwrap_or_default(),
        "cannot find the device /dev/none",
    )
}

fn shares_with_container(host: Host) -> Result<(), Failed> {
    let runtime = &host.runtime;
    host.tokio.block_on(async {
        let mut owner = host.sh("owner", "echo shared > /dev/shm/file; echo ready; sleep 1234");
        owner.shm_bytes = 1 << 20;
        runtime.create(owner)?;
        let started = runtime.start("owner").await.map_err(|e| e.to_string())?;
        let query = LogQuery {
            follow: true,
            ..LogQuery::default()
        };
        runtime.logs("owner", query).recv().await.ok_or("no line")?;
        // Its background process would outlive it without a namespace of its own.
        let mut guest = host.sh(
            "guest",
            "cat /dev/shm/file; ps -o args; echo back > /dev/shm/back; sleep 4321 & exit 3",
        );
        guest.pid = NamespaceOf::Process(started.pid);
        guest.ipc = NamespaceOf::Process(started.pid);
        guest.init = true;
        runtime.create(guest.clone())?;
        runtime.start("guest").await.map_err(|e| e.to_string())?;
        equal(runtime.wait("guest").await?.code, Some(3))?;
        let mut text = String::new();
        let mut lines = runtime.logs("guest", LogQuery::default());
        while let Some(line) = lines.recv().await {
            text.push_str(&String::from_utf8_lossy(&line.text));
        }
        contains(&text, "shared\n")?;
        contains(&text, "sleep 1234\n")?;
        let left: Vec<String> = (runtime.processes("owner").ok_or("it ended")?.into_iter())
            .map(|p| p.command)
            .collect();
        equal(left, vec!["sleep 1234".to_owned()])?;
        let argv = [
            "sh",
            "-c",
            "test $(cat /dev/shm/back) = back && ! ps -o args | grep -q '^sleep 4321'",
        ];
        let command = ExecConfig {
            argv: argv.map(str::to_owned).into(),
            ..ExecConfig::default()
        };
        equal(runtime.exec("owner", &command)?.wait().await?, 0)?;
        runtime.stop("owner", 9, Duration::ZERO).await?;
        runtime.renew(guest)?;
        let error = runtime
            .start("guest")
            .await
            .err()
            .ok_or("it started without the other one")?;
        contains(
            &error.to_string(),
            "the container whose namespace it uses is not running",
        )
    })
}

fn shares_with_host(host: Host) -> Result<(), Failed> {
    let name = format!("rswarm-test-{}", host.name());
    let file = Path::new("/dev/shm").join(&name);
    fs::write(&file, "of the host\n")?;
    let own = std::process::id();
    let mut config = host.sh(
        "a",
        &format!("cat /dev/shm/{name}; hostname; cat /proc/{own}/comm; sleep 5678 & echo child $!"),
    );
    config.pid = NamespaceOf::Host;
    config.ipc = NamespaceOf::Host;
    config.uts_of_host = true;
    config.files = vec![runtime::FileMount {
        target: "/secret".into(),
        content: b"x".to_vec(),
        uid: 0,
        gid: 0,
        mode: 0o400,
        writable: false,
    }];
    let got = host.run(config);
    let seen = fs::read_to_string(&file);
    fs::remove_file(&file)?;
    let (_, text) = got?;
    equal(seen?, "of the host\n".to_owned())?;
    let hostname = fs::read_to_string("/proc/sys/kernel/hostname")?;
    let comm = fs::read_to_string("/proc/self/comm")?;
    contains(&text, &format!("of the host\n{hostname}{comm}child "))?;
    let child = text.rsplit("child ").next().unwrap_or_default().trim();
    equal(Path::new("/proc").join(child).join("cwd").exists(), false)?;
    let mut config = host.sh("b", "true");
    config.ipc = NamespaceOf::Host;
    config.sysctls.insert("kernel.shmmni".into(), "4096".into());
    let error = host
        .runtime
        .create(config)
        .err()
        .ok_or("it may change the host")?;
    contains(&error.to_string(), "kernel.shmmni")
}

fn seccomp(host: Host) -> Result<(), Failed> {
    let script =
        "exec 2>&1; echo x > /x; busybox chmod 600 /x || echo refused; grep Seccomp: /proc/self/status";
    let profile = r#"{"defaultAction": "SCMP_ACT_ALLOW",
        "syscalls": [{"names": ["chmod", "fchmodat", "fchmodat2"], "action": "SCMP_ACT_ERRNO", "errnoRet": 1}]}"#;
    let mut config = host.sh("a", &format!("{script}; sleep 60"));
    config.seccomp = SeccompConfig::Profile(profile.into());
    host.tokio.block_on(async {
        host.runtime.create(config)?;
        host.runtime.start("a").await.map_err(|e| e.to_string())?;
        let query = LogQuery {
            follow: true,
            ..LogQuery::default()
        };
        let mut lines = host.runtime.logs("a", query);
        let mut text = String::new();
        while !text.contains("Seccomp:") {
            text.push_str(&String::from_utf8_lossy(
                &lines.recv().await.ok_or("it ended")?.text,
            ));
        }
        contains(&text, "Operation not permitted\nrefused\nSeccomp:\t2\n")?;
        // Processes that are added later have the same filter.
        let argv = ["busybox", "chmod", "600", "/x"].map(str::to_owned).into();
        let command = ExecConfig {
            argv,
            ..ExecConfig::default()
        };
        equal(host.runtime.exec("a", &command)?.wait().await?, 1)?;
        equal(host.runtime.exec_privileged("a", &command)?.wait().await?, 0)
    })?;
    let mut config = host.sh("b", script);
    config.seccomp = SeccompConfig::Unconfined;
    equal(host.run(config)?.1, "Seccomp:\t0\n".to_owned())?;
    let mut config = host.sh("c", script);
    config.seccomp = SeccompConfig::Profile(r#"{"defaultAction": "SCMP_ACT_NOTIFY"}"#.into());
    let error = host.runtime.create(config).err().ok_or("it was created")?;
    contains(&error.to_string(), "SCMP_ACT_NOTIFY")
}

fn small_settings(host: Host) -> Result<(), Failed> {
    let script = "cat /proc/sys/kernel/domainname; grep ' /dev/shm ' /proc/mounts; grep -c -E ' /proc/|firmware' /proc/mounts";
    let (_, usual) = host.run(host.sh("a", script))?;
    contains(&usual, "size=65536k")?;
    let mut config = host.sh("b", script);
    config.domainname = "example.org".into();
    config.shm_bytes = 8 << 20;
    config.unmasked = true;
    let (_, text) = host.run(config)?;
    contains(&text, "example.org\n")?;
    contains(&text, "size=8192k")?;
    equal(text.ends_with("\n0\n"), true)?;
    equal(usual.ends_with("\n0\n"), false)
}
