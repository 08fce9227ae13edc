//! Tests of probes that take too long.

use libtest_mimic::Failed;
use runtime::{ContainerState, ExecConfig};
use tokio::io::AsyncReadExt;

use crate::{Host, Test, equal};

pub(crate) const TESTS: &[(&str, Test)] = &[("a killed probe leaves no process that runs", all_end)];

fn all_end(host: Host) -> Result<(), Failed> {
    let runtime = &host.runtime;
    // A child, a grandchild, and an orphan in a session of its own. Each of them keeps the output open.
    let script = "sleep 600 & (sleep 600; echo late) & (busybox setsid sh -c 'echo; exec sleep 600' &); sleep 600; echo late";
    let config = ExecConfig {
        argv: ["sh", "-c", script].map(str::to_owned).into(),
        user: "app".into(),
        ..ExecConfig::default()
    };
    host.tokio.block_on(async {
        runtime.create(host.container("a", &["sleep", "600"]))?;
        runtime.start("a").await.map_err(|e| e.to_string())?;
        let mut session = runtime.exec_probe("a", &config)?;
        let mut output = session.stdout.take().ok_or("no output")?;
        output.read_u8().await?;
        runtime.kill_probe("a", session.pid().ok_or("no helper")?).await;
        let mut rest = String::new();
        tokio::time::timeout(
            std::time::Duration::from_secs(20),
            output.read_to_string(&mut rest),
        )
        .await??;
        equal((rest.as_str(), session.wait().await?), ("", 137))?;
        equal(matches!(runtime.state("a"), ContainerState::Running { .. }), true)
    })
}
