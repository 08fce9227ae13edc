//! Tests of containers whose state files are damaged.

use std::fs;
use std::path::Path;
use std::time::Duration;

use libtest_mimic::Failed;
use runtime::{ContainerState, ExecConfig, LogQuery};

use crate::{Host, Test, contains, equal};

pub(crate) const TESTS: &[(&str, Test)] = &[
    (
        "a container with damaged state files never runs twice",
        never_twice,
    ),
    (
        "a container starts again after a power cut has emptied its state files",
        emptied,
    ),
    (
        "a container has ended even if its exit status cannot be written",
        unwritten_exit,
    ),
];

const FILES: [&str; 3] = ["running.json", "identity.json", "exit.json"];

/// All combinations of one or more state files.
fn combinations() -> impl Iterator<Item = Vec<&'static str>> {
    (1..8).map(|bits| {
        (0..3)
            .filter(|at| bits >> at & 1 == 1)
            .map(|at| FILES[at])
            .collect()
    })
}

fn runs(pid: u32) -> bool {
    Path::new(&format!("/proc/{pid}/root/bin")).exists()
}

fn never_twice(host: Host) -> Result<(), Failed> {
    let (runtime, dir) = (&host.runtime, host.dir.path().join("containers/a"));
    let config = host.container("a", &["sleep", "600"]);
    host.tokio.block_on(async {
        for files in combinations() {
            runtime.create(config.clone())?;
            let pid = runtime.start("a").await.map_err(|e| e.to_string())?.pid;
            runtime.freeze("a", true)?;
            for file in &files {
                fs::write(dir.join(file), "{")?;
            }
            let states: Vec<_> = runtime.list().iter().map(|info| info.state).collect();
            equal((&files, states), (&files, vec![ContainerState::Running { pid }]))?;
            equal(runtime.is_frozen("a"), true)?;
            let refused = runtime
                .renew(config.clone())
                .err()
                .ok_or("renewed while it ran")?;
            contains(&refused.to_string(), "is running")?;
            if files.contains(&"running.json") {
                equal(fs::read(dir.join("running.json.damaged"))?, b"{".to_vec())?;
            }
            if files.contains(&"identity.json") {
                let refused = runtime.exec("a", &ExecConfig::default()).err().ok_or("it ran")?;
                contains(&refused.to_string(), "identity.json is damaged")?;
            }
            runtime.remove("a").await?;
            equal((&files, runs(pid), dir.exists()), (&files, false, false))?;
        }
        runtime.create(config.clone())?;
        let pid = runtime.start("a").await.map_err(|e| e.to_string())?.pid;
        fs::remove_file(dir.join("running.json"))?;
        let refused = runtime
            .renew(config.clone())
            .err()
            .ok_or("renewed while it ran")?;
        contains(&refused.to_string(), "running.json is missing")?;
        runtime.remove("a").await?;
        equal(runs(pid), false)
    })
}

fn unwritten_exit(host: Host) -> Result<(), Failed> {
    let (runtime, dir) = (&host.runtime, host.dir.path().join("containers/a"));
    let config = host.sh("a", "exit 0");
    host.tokio.block_on(async {
        runtime.create(config)?;
        runtime.start("a").await.map_err(|e| e.to_string())?;
        runtime.wait("a").await?;
        fs::remove_file(dir.join("exit.json"))?;
        // A folder in place of the temporary file fails the write, as a full disk does.
        fs::create_dir(dir.join(".exit.json.new"))?;
        let query = LogQuery {
            follow: true,
            ..LogQuery::default()
        };
        let mut lines = runtime.logs("a", query);
        let end = tokio::time::timeout(Duration::from_secs(30), lines.recv()).await?;
        equal(end.is_none(), true)?;
        let exit = runtime.wait("a").await?;
        equal(dir.join("exit.json").exists(), false)?;
        equal(runtime.state("a"), ContainerState::Exited(exit))
    })
}

fn emptied(host: Host) -> Result<(), Failed> {
    let (runtime, dir) = (&host.runtime, host.dir.path().join("containers/a"));
    let config = host.sh("a", "echo x >> /count; exit $(wc -l < /count)");
    host.tokio.block_on(async {
        runtime.create(config.clone())?;
        let cases = combinations().flat_map(|files| [(files.clone(), true), (files, false)]);
        for (starts, (files, has_exit)) in (1..).zip(cases) {
            runtime.start("a").await.map_err(|e| e.to_string())?;
            equal(runtime.wait("a").await?.code, Some(starts))?;
            if !has_exit {
                fs::remove_file(dir.join("exit.json"))?;
            }
            for file in &files {
                fs::write(dir.join(file), "")?;
            }
            let exit = runtime
                .stop("a", 9, Duration::ZERO)
                .await?
                .ok_or("it was never started")?;
            let code = (has_exit && !files.contains(&"exit.json")).then_some(starts);
            equal((&files, exit.code), (&files, code))?;
            runtime.renew(config.clone())?;
        }
        Ok(())
    })
}
