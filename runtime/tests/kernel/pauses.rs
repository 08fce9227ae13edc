//! Tests of paused containers.

use std::path::{Path, PathBuf};
use std::time::Duration;

use libtest_mimic::Failed;
use runtime::{ExecConfig, LogQuery, Runtime, StopError};

use crate::{Host, Test, contains, equal};

pub(crate) const TESTS: &[(&str, Test)] = &[
    ("a paused container uses no CPU until it continues", pauses),
    ("a paused container can be stopped and killed", ends_while_paused),
    ("a hold pauses containers together, and ends by itself", holds),
];

/// Folders of the `freezer` controller (cgroup v1) for the containers of this runtime.
fn freezers(host: &Host) -> Vec<PathBuf> {
    let parent = Path::new("/sys/fs/cgroup/freezer/rswarm-test").join(host.name());
    let entries = std::fs::read_dir(parent).into_iter().flatten().flatten();
    entries.map(|e| e.path()).filter(|p| p.is_dir()).collect()
}

fn pauses(host: Host) -> Result<(), Failed> {
    let runtime = &host.runtime;
    host.tokio.block_on(async {
        // Both a busy process, and one that starts others all the time.
        runtime.create(host.sh("a", "while :; do busybox true; done & while :; do :; done"))?;
        equal(
            matches!(runtime.freeze("a", true), Err(StopError::NotRunning { .. })),
            true,
        )?;
        runtime.start("a").await.map_err(|e| e.to_string())?;
        equal(freezers(&host).len(), 0)?;
        let used = || runtime.stats("a").map(|stats| stats.cpu_ns).ok_or("no stats");
        let frozen = || runtime.is_frozen("a");
        for _ in 0..3 {
            equal(frozen(), false)?;
            runtime.freeze("a", true)?;
            runtime.freeze("a", true)?;
            equal(frozen(), true)?;
            let before = used()?;
            // The busy processes would use this time.
            tokio::time::sleep(Duration::from_millis(50)).await;
            equal(used()?, before)?;
            let command = ExecConfig {
                argv: vec!["true".into()],
                ..ExecConfig::default()
            };
            let refused = runtime
                .exec("a", &command)
                .err()
                .ok_or("exec in a paused container")?;
            contains(&refused.to_string(), "paused")?;
            runtime.freeze("a", false)?;
            let began = std::time::Instant::now();
            while used()? == before && began.elapsed() < Duration::from_secs(10) {
                tokio::task::yield_now().await;
            }
            equal(used()? > before, true)?;
        }
        runtime.remove("a").await?;
        equal(freezers(&host).len(), 0)
    })
}

fn ends_while_paused(host: Host) -> Result<(), Failed> {
    let runtime = &host.runtime;
    let script = "trap 'exit 5' TERM; echo ready; while true; do sleep 0.05; done";
    host.tokio.block_on(async {
        for (id, code) in [("stopped", 5), ("killed", 137), ("removed", 137)] {
            runtime.create(host.sh(id, script))?;
            runtime.start(id).await.map_err(|e| e.to_string())?;
            let query = LogQuery {
                follow: true,
                ..LogQuery::default()
            };
            runtime.logs(id, query).recv().await.ok_or("it said nothing")?;
            runtime.freeze(id, true)?;
            let exit = match id {
                "stopped" => runtime
                    .stop(id, 15, Duration::from_secs(30))
                    .await?
                    .ok_or("no status")?,
                "killed" => {
                    runtime.signal(id, 9)?;
                    tokio::time::timeout(Duration::from_secs(10), runtime.wait(id)).await??
                }
                _ => {
                    tokio::time::timeout(Duration::from_secs(10), runtime.remove(id)).await??;
                    continue;
                }
            };
            equal(exit.code, Some(code))?;
        }
        equal(freezers(&host).len(), 0)
    })
}

fn holds(host: Host) -> Result<(), Failed> {
    let runtime = &host.runtime;
    host.tokio.block_on(async {
        let ids = ["busy", "paused", "never-started"].map(str::to_owned);
        for id in &ids {
            runtime.create(host.sh(id, "while :; do :; done"))?;
        }
        for id in &ids[..2] {
            runtime.start(id).await.map_err(|e| e.to_string())?;
        }
        runtime.freeze("paused", true)?;
        let used = || runtime.stats("busy").map(|stats| stats.cpu_ns);
        let continues = async |before| {
            let began = std::time::Instant::now();
            while used() == before && began.elapsed() < Duration::from_secs(10) {
                tokio::task::yield_now().await;
            }
            equal((used() > before, runtime.is_frozen("paused")), (true, true))
        };
        let long = Duration::from_secs(60);

        let hold = runtime.hold(&ids, long)?;
        let before = used();
        let command = ExecConfig {
            argv: ["sh", "-c", ":"].map(str::to_owned).into(),
            ..ExecConfig::default()
        };
        let mut session = runtime.exec("busy", &command)?;
        equal(
            tokio::time::timeout(Duration::from_millis(200), session.wait())
                .await
                .is_err(),
            true,
        )?;
        // Only the helper of the command has run, until it was paused too.
        let spent = used().zip(before).map(|(now, before)| now - before);
        equal(
            (spent < Some(50_000_000), runtime.is_frozen("busy")),
            (true, false),
        )?;
        equal(hold.end() >= Some(Duration::from_millis(200)), true)?;
        equal(session.wait().await?, 0)?;

        let hold = runtime.hold(&ids, Duration::from_millis(300))?;
        continues(used()).await?;
        equal(hold.end(), None)?;

        let hold = runtime.hold(&ids, long)?;
        let before = used();
        Runtime::open(Host::config(host.dir.path(), &host.name()))?;
        continues(before).await?;
        drop(hold);

        let hold = runtime.hold(&ids, long)?;
        runtime.stop("busy", 9, Duration::ZERO).await?;
        equal(hold.end(), None)
    })
}
