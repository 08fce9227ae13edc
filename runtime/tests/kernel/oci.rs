//! Tests of containers that other programs configure (`runtime::oci`).

use std::fs;

use libtest_mimic::Failed;
use serde_json::json;

use crate::bundle::Bundle;
use crate::{Host, Test, contains, equal};

pub(crate) const TESTS: &[(&str, Test)] = &[
    ("a container of a bundle lives from create to delete", life),
    ("the process of a bundle is as its configuration says", process),
    ("the files of a bundle are as its configuration says", files),
    (
        "a bundle that cannot run is refused by name and leaves nothing",
        refusals,
    ),
    ("hooks run in their order with the state of the container", hooks),
    ("root of a user namespace is another user on the host", users),
    ("limits of a bundle apply and can be changed", limits),
];

fn life(host: Host) -> Result<(), Failed> {
    let bundle = Bundle::new(
        &host,
        "trap 'exit 3' TERM; echo ready > /tmp/ready; while :; do sleep 0.01; done",
    )?;
    bundle.fails("start", &[], "container does not exist")?;
    let pid_file = bundle.folder.join("pid");
    bundle.succeeds("create", &[&pid_file.to_string_lossy()])?;
    let state = bundle.store.state("c")?;
    equal(
        (state.status, state.pid.to_string()),
        ("created", fs::read_to_string(&pid_file)?),
    )?;
    equal(bundle.folder.join("rootfs/tmp/ready").exists(), false)?;
    bundle.fails("create", &[], "already exists")?;
    equal(bundle.status(), Some("created"))?;
    bundle.succeeds("start", &[])?;
    equal(bundle.status(), Some("running"))?;
    bundle.fails("start", &[], "cannot start an already running container")?;
    bundle.fails("delete", &[], "not stopped: running")?;
    equal(
        bundle
            .succeeds("exec", &["/bin/sh", "-c", "echo $$ $PATH; cat /proc/1/comm"])?
            .contains("/bin\nsh\n"),
        true,
    )?;
    equal(
        bundle.call("exec", &["/bin/sh", "-c", "exit 7"])?.status.code(),
        Some(7),
    )?;
    bundle.fails("exec", &["missing"], "executable file not found in $PATH")?;
    bundle.succeeds("pause", &[])?;
    equal(bundle.status(), Some("paused"))?;
    bundle.fails("exec", &["/bin/true"], "paused")?;
    bundle.succeeds("resume", &[])?;
    bundle.wait_until("the program is ready", |bundle| {
        bundle.folder.join("rootfs/tmp/ready").exists()
    })?;
    bundle.succeeds("kill", &["15"])?;
    bundle.wait_until("it has stopped", |bundle| bundle.status() == Some("stopped"))?;
    bundle.fails("kill", &["15"], "container not running")?;
    bundle.fails("start", &[], "cannot start a container that has stopped")?;
    bundle.fails("exec", &["/bin/true"], "stopped")?;
    bundle.succeeds("delete", &[])?;
    bundle.fails("delete", &[], "container does not exist")?;
    bundle.succeeds("delete", &["--force"])?;
    bundle.succeeds("create", &[])?;
    bundle.succeeds("delete", &["--force"])?;
    bundle.is_gone(&host)
}

fn process(host: Host) -> Result<(), Failed> {
    let script = "id -u; id -G; umask; pwd; echo $A; ulimit -n; cat /proc/self/oom_score_adj; hostname; \
                  grep -E 'NoNewPrivs|CapEff|CapBnd|CapAmb|Seccomp:' /proc/self/status; mkdir /tmp/new || echo refused";
    let mut bundle = Bundle::new(&host, script)?;
    fs::set_permissions(
        bundle.folder.join("rootfs/tmp"),
        std::os::unix::fs::PermissionsExt::from_mode(0o777),
    )?;
    bundle
        .set("/process/user", json!({"uid": 1000, "gid": 100, "umask": 0o27, "additionalGids": [7, 8]}))
        .set("/process/cwd", json!("/tmp"))
        .set("/process/env", json!(["PATH=/bin", "A=b c"]))
        .set("/process/rlimits", json!([{"type": "RLIMIT_NOFILE", "soft": 99, "hard": 100}]))
        .set("/process/oomScoreAdj", json!(77))
        .set("/process/noNewPrivileges", json!(true))
        .set("/process/capabilities", {
            let set = ["CAP_CHOWN", "CAP_KILL"];
            json!({"bounding": set, "effective": set, "permitted": set, "inheritable": set, "ambient": ["CAP_KILL"]})
        })
        .set("/hostname", json!("inside"))
        .set("/linux/seccomp", {
            let rule = json!({"names": ["mkdir", "mkdirat"], "action": "SCMP_ACT_ERRNO", "errnoRet": 1});
            json!({"defaultAction": "SCMP_ACT_ALLOW", "syscalls": [rule]})
        });
    let text = bundle.run()?;
    let want = ["1000", "100 7 8", "0027", "/tmp", "b c", "99", "77", "inside"].join("\n");
    contains(&text, &want)?;
    for part in [
        "CapEff:\t0000000000000020",
        "CapBnd:\t0000000000000021",
        "CapAmb:\t0000000000000020",
        "NoNewPrivs:\t1",
        "Seccomp:\t2",
        "refused",
    ] {
        contains(&text, part)?;
    }
    bundle.is_gone(&host)
}

fn files(host: Host) -> Result<(), Failed> {
    let script = "cat /file; echo x 2>&1 > /file; ls /host; echo x 2>/dev/null > /new || echo read-only root; \
                  wc -c < /proc/version; cat /copied/old; echo new > /copied/old; stat -c '%a %t:%T' /dev/own; \
                  cat /proc/sys/net/ipv4/ip_forward; echo 1 2>/dev/null > /proc/sys/net/ipv4/ip_forward || echo protected; \
                  ls /sys/fs/cgroup | wc -l";
    let mut bundle = Bundle::new(&host, script)?;
    let shared = host.dir.path().join("shared");
    fs::create_dir_all(shared.join("below"))?;
    fs::write(shared.join("file"), "from the host\n")?;
    fs::create_dir(bundle.folder.join("rootfs/copied"))?;
    fs::write(bundle.folder.join("rootfs/copied/old"), "of the image\n")?;
    let mut mounts = bundle.config["mounts"].as_array().cloned().unwrap_or_default();
    mounts.extend([
        json!({"destination": "/file", "type": "bind", "source": shared.join("file"), "options": ["bind", "ro"]}),
        json!({"destination": "/host", "source": shared, "options": ["rbind"]}),
        json!({"destination": "/copied", "type": "tmpfs", "source": "tmpfs", "options": ["tmpcopyup"]}),
    ]);
    let own = json!([{"path": "/dev/own", "type": "c", "major": 1, "minor": 7, "fileMode": 0o640}]);
    bundle
        .set("/mounts", json!(mounts))
        .set("/root/readonly", json!(true))
        .set("/linux/devices", own)
        .set("/linux/sysctl", json!({"net.ipv4.ip_forward": "1"}))
        .set("/linux/maskedPaths", json!(["/proc/version", "/proc/none"]))
        .set("/linux/readonlyPaths", json!(["/proc/sys"]));
    let text = bundle.run()?;
    for part in [
        "from the host\n",
        "Read-only file system",
        "below\nfile\n",
        "read-only root\n0\nof the image\n640 1:7\n1\nprotected\n",
    ] {
        contains(&text, part)?;
    }
    equal(
        fs::read_to_string(bundle.folder.join("rootfs/copied/old"))?,
        "of the image\n".to_owned(),
    )?;
    bundle.is_gone(&host)
}

fn refusals(host: Host) -> Result<(), Failed> {
    let mut bundle = Bundle::new(&host, "true")?;
    let good = bundle.config.clone();
    for (place, value, part) in [
        ("/process/args", json!("sh"), "process.args: invalid type"),
        ("/process/args", json!(["/missing"]), "no such file or directory"),
        ("/process/args", json!(["/etc"]), "directory"),
        ("/process/cwd", json!("/missing"), "/missing"),
        ("/root/path", json!("missing"), "cannot find the root file system"),
        (
            "/linux/timeOffsets",
            json!({}),
            "linux.timeOffsets is not supported",
        ),
        (
            "/linux/namespaces",
            json!([{"type": "uts", "path": "/proc/self/ns/net"}]),
            "/proc/self/ns/net",
        ),
        (
            "/mounts/0",
            json!({"destination": "/x", "source": "/missing", "options": ["bind"]}),
            "/missing at /x",
        ),
        (
            "/mounts/0",
            json!({"destination": "/x", "type": "moonfs"}),
            "moonfs",
        ),
        (
            "/hooks",
            json!({"createContainer": [{"path": "/bin/false"}]}),
            "createContainer hook #0",
        ),
        (
            "/linux/resources",
            json!({"unified": {"none.max": "1"}}),
            "none.max",
        ),
    ] {
        bundle.config = good.clone();
        bundle.set("/hooks", json!({}));
        if place.starts_with("/mounts") {
            bundle.config["mounts"][0] = value;
        } else {
            bundle.set(place, value);
        }
        bundle.fails("create", &[], part)?;
        bundle.is_gone(&host)?;
    }
    bundle.config = good;
    bundle.set("/novel", json!({"property": 1}));
    for id in ["a/b", "..", ""] {
        let output = bundle.call_for(id, "create", &[])?;
        contains(
            &String::from_utf8_lossy(&output.stdout),
            "invalid container ID format",
        )?;
    }
    equal(bundle.run()?, String::new())?;
    fs::rename(bundle.folder.join("rootfs"), bundle.folder.join("other"))?;
    bundle.folder.push("none");
    fs::create_dir(&bundle.folder)?;
    bundle.config = json!([]);
    bundle.fails("create", &[], "no JSON object")
}

fn hooks(host: Host) -> Result<(), Failed> {
    let mut bundle = Bundle::new(&host, "echo program >> /tmp/log")?;
    let log = bundle.folder.join("rootfs/tmp/log").display().to_string();
    let hook = |name: &str, log: &str| {
        let script =
            format!("read -r state; s=${{state#*status\\\":\\\"}}; echo {name} ${{s%%\\\"*}} >> {log}");
        json!([{"path": "/bin/sh", "args": ["sh", "-c", script], "env": ["PATH=/bin"], "timeout": 9}])
    };
    bundle.set(
        "/hooks",
        json!({
            "prestart": hook("prestart", &log),
            "createRuntime": hook("createRuntime", &log),
            "createContainer": hook("createContainer", "tmp/log"),
            "startContainer": hook("startContainer", "/tmp/log"),
            "poststart": hook("poststart", &log),
            "poststop": hook("poststop", &log),
        }),
    );
    bundle.run()?;
    let text = fs::read_to_string(&log)?;
    let lines: Vec<&str> = text
        .lines()
        .filter(|line| !line.starts_with("program") && !line.starts_with("poststart"))
        .collect();
    let want = [
        "prestart creating",
        "createRuntime creating",
        "createContainer creating",
        "startContainer created",
        "poststop stopped",
    ];
    equal(lines, want.to_vec())?;
    // The program and the hook after its start run at the same time.
    contains(&text, "poststart running\n")?;
    contains(&text, "program\n")?;
    bundle.is_gone(&host)
}

fn users(host: Host) -> Result<(), Failed> {
    let mut bundle = Bundle::new(
        &host,
        "id -u; cat /proc/self/uid_map; echo x > /tmp/file; echo y > /dev/null; hostname new; hostname",
    )?;
    let rootfs = bundle.folder.join("rootfs");
    fs::set_permissions(
        rootfs.join("tmp"),
        std::os::unix::fs::PermissionsExt::from_mode(0o777),
    )?;
    // This user cannot create folders in the root file system.
    for folder in ["proc", "dev", "sys"] {
        fs::create_dir(rootfs.join(folder))?;
    }
    let mapping = json!([{"containerID": 0, "hostID": 100_000, "size": 1000}]);
    let mut namespaces = bundle.config["linux"]["namespaces"]
        .as_array()
        .cloned()
        .unwrap_or_default();
    namespaces.push(json!({"type": "user"}));
    let all = ["CAP_SYS_ADMIN"];
    bundle
        .set("/linux/namespaces", json!(namespaces))
        .set("/linux/uidMappings", mapping.clone())
        .set("/linux/gidMappings", mapping)
        .set(
            "/process/capabilities",
            json!({"bounding": all, "effective": all, "permitted": all}),
        );
    let text = bundle.run()?;
    let words: Vec<&str> = text.split_whitespace().collect();
    equal(words, vec!["0", "0", "100000", "1000", "new"])?;
    let owner = std::os::unix::fs::MetadataExt::uid(&fs::metadata(rootfs.join("tmp/file"))?);
    equal(owner, 100_000)?;
    bundle.is_gone(&host)
}

fn limits(host: Host) -> Result<(), Failed> {
    let mut bundle = Bundle::new(&host, "while :; do sleep 0.01; done")?;
    bundle.set(
        "/linux/resources",
        json!({"pids": {"limit": 50}, "memory": {"limit": 64 << 20}}),
    );
    bundle.succeeds("create", &[])?;
    bundle.succeeds("start", &[])?;
    let read = || -> Result<u64, Failed> {
        let usage = bundle.store.usage("c")?;
        equal(usage["memory"]["usage"]["limit"].as_u64(), Some(64 << 20))?;
        Ok(usage["pids"]["limit"].as_u64().unwrap_or(0))
    };
    equal(read()?, 50)?;
    bundle.succeeds("update", &[r#"{"pids": {"limit": 60}}"#])?;
    equal(read()?, 60)?;
    bundle.fails("update", &[r#"{"pids": {"limit": "all"}}"#], "pids.limit")?;
    bundle.succeeds("delete", &["--force"])?;
    bundle.is_gone(&host)
}
