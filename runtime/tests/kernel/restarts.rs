//! Tests of containers that start again with [`runtime::Runtime::renew`].

use std::fs;
use std::time::Duration;

use libtest_mimic::Failed;
use runtime::{ContainerState, CreateError, LogQuery, Runtime};

use crate::{Host, Test, contains, equal};

pub(crate) const TESTS: &[(&str, Test)] = &[
    ("a restarted container has its files and its log", starts_again),
    ("changed files move to another container, and back", files_move),
    (
        "a restart cannot change files of the host through a link",
        harmless_restart,
    ),
    (
        "a quick restart hides no exit code from late waiters",
        quick_restarts,
    ),
];

/// The whole log of a container.
async fn log(runtime: &Runtime, id: &str) -> String {
    let mut lines = runtime.logs(id, LogQuery::default());
    let mut text = String::new();
    while let Some(line) = lines.recv().await {
        text.push_str(&String::from_utf8_lossy(&line.text));
    }
    text
}

fn starts_again(host: Host) -> Result<(), Failed> {
    let runtime = &host.runtime;
    let script = "echo x >> /count; cat /count | wc -l; exit $CODE";
    host.tokio.block_on(async {
        let unknown = runtime.renew(host.sh("a", script));
        equal(matches!(unknown, Err(CreateError::Unknown { .. })), true)?;
        let mut config = host.sh("a", script);
        config.env = vec!["CODE=3".into()];
        runtime.create(config.clone())?;
        let created = runtime.inspect("a").ok_or("it is gone")?.created_ms;
        for code in [3, 4, 5] {
            config.env = vec![format!("CODE={code}")];
            runtime.renew(config.clone())?;
            let info = runtime.inspect("a").ok_or("it is gone")?;
            equal(
                (info.state, info.created_ms, info.started_ms),
                (ContainerState::Created, created, 0),
            )?;
            runtime.start("a").await.map_err(|e| e.to_string())?;
            equal(runtime.wait("a").await?.code, Some(code))?;
        }
        equal(log(runtime, "a").await, "1\n2\n3\n".to_owned())?;
        // A running container keeps its config.
        runtime.renew(host.sh("a", "echo up; sleep 60"))?;
        runtime.start("a").await.map_err(|e| e.to_string())?;
        let refused = runtime
            .renew(config.clone())
            .err()
            .ok_or("renewed while it ran")?;
        contains(&refused.to_string(), "is running")?;
        runtime.stop("a", 9, Duration::ZERO).await?;
        // A start that failed does not count.
        runtime.renew(host.container("a", &["no-such-program"]))?;
        equal(runtime.start("a").await.is_err(), true)?;
        equal(runtime.start("a").await.is_err(), true)?;
        runtime.renew(config)?;
        runtime.start("a").await.map_err(|e| e.to_string())?;
        equal(runtime.wait("a").await?.code, Some(5))
    })
}

fn files_move(host: Host) -> Result<(), Failed> {
    let runtime = &host.runtime;
    host.tokio.block_on(async {
        for id in ["a", "b", "c"] {
            runtime.create(host.sh(id, "echo x >> /count; cat /count | wc -l"))?;
        }
        runtime.start("a").await.map_err(|e| e.to_string())?;
        runtime.wait("a").await?;
        for (from, to, moves) in [
            ("gone", "b", false),
            ("b", "a", false),
            ("a", "b", true),
            ("b", "a", true),
            ("a", "c", true),
        ] {
            equal(runtime.move_changes(from, to).await?, moves)?;
        }
        runtime.start("c").await.map_err(|e| e.to_string())?;
        runtime.wait("c").await?;
        equal(log(runtime, "c").await, "2\n".to_owned())?;

        runtime.create(host.sh("d", "test ! -e /count"))?;
        fs::write(runtime.identity_path("c"), "")?;
        equal(runtime.move_changes("c", "d").await?, false)?;
        runtime.start("d").await.map_err(|e| e.to_string())?;
        equal(runtime.wait("d").await?.code, Some(0))?;
        runtime.remove("c").await?;
        let aside = runtime.identity_path("c.damaged").with_file_name("");
        equal(fs::read_to_string(aside.join("diff/count"))?, "x\nx\n".to_owned())?;
        Ok(fs::remove_dir_all(aside)?)
    })
}

fn harmless_restart(host: Host) -> Result<(), Failed> {
    let victim = host.dir.path().join("victim");
    fs::write(&victim, "safe")?;
    let script = format!(
        "rm -f /.dockerenv; ln -s {} /.dockerenv; readlink /.dockerenv",
        victim.display()
    );
    std::os::unix::fs::symlink("busybox", host.dir.path().join("layer/bin/ln"))?;
    std::os::unix::fs::symlink("busybox", host.dir.path().join("layer/bin/rm"))?;
    host.tokio.block_on(async {
        host.runtime.create(host.sh("a", &script))?;
        for _ in 0..2 {
            host.runtime.start("a").await.map_err(|e| e.to_string())?;
            equal(host.runtime.wait("a").await?.code, Some(0))?;
            host.runtime.renew(host.sh("a", &script))?;
        }
        equal(fs::read_to_string(&victim)?, "safe".to_owned())
    })
}

fn quick_restarts(host: Host) -> Result<(), Failed> {
    let runtime = &host.runtime;
    host.tokio.block_on(async {
        runtime.create(host.sh("a", "exit 0"))?;
        for code in 1..30 {
            runtime.renew(host.sh("a", &format!("echo {code}; exit {code}")))?;
            runtime.start("a").await.map_err(|e| e.to_string())?;
            let query = LogQuery {
                follow: true,
                ..LogQuery::default()
            };
            let mut follower = runtime.logs("a", query);
            // This waiter begins now, and continues only when the container runs again.
            let mut late = Box::pin(runtime.wait("a"));
            let already = tokio::select! {
                biased;
                exit = &mut late => Some(exit?),
                () = std::future::ready(()) => None,
            };
            equal(runtime.wait("a").await?.code, Some(code))?;
            runtime.renew(host.sh("a", "sleep 60"))?;
            runtime.start("a").await.map_err(|e| e.to_string())?;
            // Neither a waiter nor a reader of the log goes on with the next run.
            let exit = match already {
                Some(exit) => exit,
                None => tokio::time::timeout(Duration::from_secs(10), late).await??,
            };
            equal(exit.code, Some(code))?;
            let rest = async { while follower.recv().await.is_some() {} };
            tokio::time::timeout(Duration::from_secs(10), rest).await?;
            runtime.stop("a", 9, Duration::ZERO).await?;
        }
        Ok(())
    })
}
