//! Tests of limits that a container gets when it starts, and while it runs.

use std::fs;
use std::path::Path;

use libtest_mimic::Failed;
use runtime::{ExecConfig, LogQuery, Resources};

use crate::{Host, Test, contains, equal};

pub(crate) const TESTS: &[(&str, Test)] = &[
    ("a container starts with a limit for its CPUs", starts_with_limits),
    (
        "a limit of a running container changes in both directions",
        changes,
    ),
    (
        "a limit below the used memory is refused and the old one stays",
        too_low,
    ),
    ("the figures of a container show its limits", figures),
];

/// Returns the script with which a container shows its limits: memory, reserved memory, weight and limit of the CPU,
/// processes and CPUs.
fn look(host: &Host) -> String {
    let files = if host.runtime.facts().cgroup_v2 {
        "memory.max memory.low cpu.weight cpu.max pids.max"
    } else {
        "memory/memory.limit_in_bytes memory/memory.soft_limit_in_bytes cpu/cpu.shares cpu/cpu.cfs_quota_us pids/pids.max"
    };
    format!("cd /sys/fs/cgroup; cat {files}; grep Cpus_allowed_list /proc/self/status")
}

/// How cgroup v1 shows that there is no limit for memory.
const NO_LIMIT: &str = "9223372036854771712";

/// How cgroup v1 shows a reservation of 32 MiB on this host.
fn reserved(host: &Host) -> &'static str {
    if host.runtime.ignores_memory_reservations() {
        NO_LIMIT
    } else {
        "33554432"
    }
}

/// The CPUs that this process may use, such as `0-1`.
fn all_cpus() -> Result<String, Failed> {
    let status = fs::read_to_string("/proc/self/status")?;
    let line = status.lines().find_map(|l| l.strip_prefix("Cpus_allowed_list:"));
    Ok(line.ok_or("no CPUs")?.trim().to_owned())
}

fn starts_with_limits(host: Host) -> Result<(), Failed> {
    let is_v2 = host.runtime.facts().cgroup_v2;
    let mut config = host.sh(
        "a",
        &format!("{}; grep disable memory/memory.oom_control", look(&host)),
    );
    config.resources = Resources {
        memory: 64 << 20,
        memory_reservation: 32 << 20,
        cpu_shares: 512,
        cpuset_cpus: "0".into(),
        oom_kill_disable: !is_v2,
        ..Resources::default()
    };
    let (_, text) = host.run(config)?;
    let own = if is_v2 {
        "67108864\n33554432\n50\nmax 100000\nmax\nCpus_allowed_list:\t0\n".to_owned()
    } else {
        format!(
            "67108864\n{}\n512\n-1\nmax\nCpus_allowed_list:\t0\noom_kill_disable 1\n",
            reserved(&host)
        )
    };
    contains(&text, &own)?;
    // The folder of this container is gone, and others have none.
    let folder = Path::new("/sys/fs/cgroup/cpuset/rswarm-test").join(host.name());
    equal(folder.exists() && !folder.join("a").exists(), !is_v2)?;
    let mut config = host.sh("b", "true");
    config.resources.cpuset_cpus = "0,7777".into();
    let error = host
        .runtime
        .create(config)
        .err()
        .ok_or("created with a CPU that does not exist")?;
    contains(&error.to_string(), "the CPUs 0,7777 are not available")
}

fn changes(host: Host) -> Result<(), Failed> {
    let is_v2 = host.runtime.facts().cgroup_v2;
    let runtime = &host.runtime;
    let cpus = all_cpus()?;
    host.tokio.block_on(async {
        equal(runtime.update("a", &Resources::default()).is_err(), true)?;
        runtime.create(host.sh("a", "while :; do busybox true; done & sleep 60"))?;
        equal(runtime.update("a", &Resources::default()).is_err(), true)?;
        runtime.start("a").await.map_err(|e| e.to_string())?;
        let seen = async || -> Result<String, Failed> {
            let argv = vec!["sh".to_owned(), "-c".to_owned(), look(&host)];
            let mut session = runtime.exec(
                "a",
                &ExecConfig {
                    argv,
                    ..ExecConfig::default()
                },
            )?;
            let mut text = String::new();
            let mut out = session.stdout.take().ok_or("no output")?;
            tokio::io::AsyncReadExt::read_to_string(&mut out, &mut text).await?;
            session.wait().await?;
            Ok(text.replace("Cpus_allowed_list:\t", ""))
        };
        let small = Resources {
            memory: 64 << 20,
            swap: Some(0),
            memory_reservation: 32 << 20,
            cpu_shares: 2,
            nano_cpus: 500_000_000,
            pids: 50,
            cpuset_cpus: "0".into(),
            ..Resources::default()
        };
        let large = Resources {
            memory: 512 << 20,
            swap: Some(1 << 30),
            pids: 70,
            ..Resources::default()
        };
        let (none, reserved) = (NO_LIMIT, reserved(&host));
        let rows = [
            (
                &small,
                format!("67108864\n{reserved}\n2\n50000\n50\n0\n"),
                "67108864\n33554432\n1\n50000 100000\n50\n0\n".to_owned(),
            ),
            (
                &large,
                format!("536870912\n{none}\n1024\n-1\n70\n{cpus}\n"),
                format!("536870912\n0\n100\nmax 100000\n70\n{cpus}\n"),
            ),
            (
                &small,
                format!("67108864\n{reserved}\n2\n50000\n50\n0\n"),
                "67108864\n33554432\n1\n50000 100000\n50\n0\n".to_owned(),
            ),
            (
                &Resources::default(),
                format!("{none}\n{none}\n1024\n-1\nmax\n{cpus}\n"),
                format!("max\n0\n100\nmax 100000\nmax\n{cpus}\n"),
            ),
        ];
        for (resources, v1, v2) in rows {
            runtime.update("a", resources)?;
            equal(seen().await?, if is_v2 { v2 } else { v1 })?;
        }
        // All processes have moved, also those that start all the time.
        runtime.update("a", &small)?;
        for process in runtime.processes("a").ok_or("it does not run")? {
            if let Ok(status) = fs::read_to_string(format!("/proc/{}/status", process.pid)) {
                contains(&status, "Cpus_allowed_list:\t0\n")?;
            }
        }
        Ok(())
    })
}

fn too_low(host: Host) -> Result<(), Failed> {
    let runtime = &host.runtime;
    let limits = |memory: u64, pids| Resources {
        memory,
        swap: Some(0),
        pids,
        ..Resources::default()
    };
    host.tokio.block_on(async {
        let mut config = host.sh(
            "a",
            "dd if=/dev/zero of=/dev/shm/x bs=1M count=40; echo full; sleep 60",
        );
        config.resources = limits(100 << 20, 30);
        runtime.create(config)?;
        runtime.start("a").await.map_err(|e| e.to_string())?;
        let query = LogQuery {
            follow: true,
            ..LogQuery::default()
        };
        let mut lines = runtime.logs("a", query);
        while lines.recv().await.ok_or("it ended")?.text != b"full\n" {}
        let error = runtime
            .update("a", &limits(10 << 20, 40))
            .err()
            .ok_or("it was accepted")?;
        contains(&error.to_string(), "the container uses")?;
        equal(runtime.stats("a").ok_or("it was killed")?.memory_limit, 100 << 20)
    })
}

fn figures(host: Host) -> Result<(), Failed> {
    let runtime = &host.runtime;
    host.tokio.block_on(async {
        let mut config = host.sh("a", "cat /bin/busybox > /copy; while :; do :; done");
        config.resources = Resources {
            nano_cpus: 50_000_000,
            pids: 9,
            ..Resources::default()
        };
        runtime.create(config)?;
        runtime.start("a").await.map_err(|e| e.to_string())?;
        // Files in memory have no cache.
        const TMPFS: rustix::fs::FsWord = 0x0102_1994;
        let in_memory = rustix::fs::statfs(host.dir.path())?.f_type == TMPFS;
        let began = std::time::Instant::now();
        loop {
            let stats = runtime.stats("a").ok_or("it ended")?;
            let is_shown = [
                stats.throttled_periods,
                stats.throttled_ns,
                stats.user_cpu_ns,
                stats.cache_bytes + u64::from(in_memory),
            ];
            if is_shown.iter().all(|figure| *figure > 0) {
                equal(stats.cpu_periods >= stats.throttled_periods, true)?;
                return equal(stats.pids_limit, 9);
            }
            if began.elapsed() > std::time::Duration::from_secs(20) {
                return Err(format!("the limit does not show: {stats:?}").into());
            }
            tokio::task::yield_now().await;
        }
    })
}
