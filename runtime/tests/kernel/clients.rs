//! Tests of clients that attach to running containers.

use std::fs;
use std::time::{Duration, Instant};

use libtest_mimic::Failed;
use runtime::{ExecSession, LogConfig, ResizeError, Runtime};
use tokio::io::{AsyncReadExt, AsyncWriteExt};

use crate::{Host, Test, contains, equal};

pub(crate) const TESTS: &[(&str, Test)] = &[
    (
        "clients attach at any time and share input and output",
        attach_later,
    ),
    (
        "the input ends with the first client only if this was asked for",
        input_ends,
    ),
    (
        "the first attached client gets the output from the beginning",
        from_the_start,
    ),
    (
        "a client that does not read stops the program until it leaves",
        slow_client,
    ),
    (
        "an attached client gets the last output after the end",
        last_output,
    ),
    (
        "the terminal of an attached client has raw bytes and a size",
        terminal,
    ),
];

/// Longest wait for output.
const LIMIT: Duration = Duration::from_secs(20);

/// Reads the output of a session until it ends with `end`.
async fn read_until(session: &mut ExecSession, end: &str) -> Result<String, Failed> {
    let output = session.stdout.as_mut().ok_or("no output")?;
    let mut text = Vec::new();
    let mut piece = [0; 4096];
    while !text.ends_with(end.as_bytes()) {
        let read = tokio::time::timeout(LIMIT, output.read(&mut piece)).await;
        let n = read.map_err(|_| format!("no {end:?} after {:?}", String::from_utf8_lossy(&text)))??;
        if n == 0 {
            return Err(format!(
                "the output ended without {end:?}: {:?}",
                String::from_utf8_lossy(&text)
            )
            .into());
        }
        text.extend(&piece[..n]);
    }
    Ok(String::from_utf8_lossy(&text).into_owned())
}

async fn send(session: &mut ExecSession, text: &str) -> Result<(), Failed> {
    let input = session.stdin.as_mut().ok_or("no input")?;
    input.write_all(text.as_bytes()).await?;
    Ok(input.flush().await?)
}

async fn start(runtime: &Runtime, config: runtime::ContainerConfig) -> Result<(), Failed> {
    let id = config.id.clone();
    runtime.create(config)?;
    runtime.start(&id).await.map_err(|e| e.to_string())?;
    Ok(())
}

fn attach_later(host: Host) -> Result<(), Failed> {
    let runtime = &host.runtime;
    host.tokio.block_on(async {
        let mut config = host.sh(
            "a",
            "while read -r line; do echo got $line; echo bad $line >&2; done",
        );
        config.stdin = true;
        start(runtime, config).await?;
        let (mut one, mut two) = (runtime.attach("a")?, runtime.attach("a")?);
        send(&mut one, "1\n").await?;
        for session in [&mut one, &mut two] {
            equal(read_until(session, "\n").await?, "got 1\n".to_owned())?;
        }
        let mut bad = [0; 6];
        one.stderr
            .as_mut()
            .ok_or("no error output")?
            .read_exact(&mut bad)
            .await?;
        equal(&bad, b"bad 1\n")?;
        drop(one);
        // Another daemon finds the container, and its clients get only new output.
        let again = Runtime::open(Host::config(host.dir.path(), &host.name()))?;
        let mut three = again.attach("a")?;
        send(&mut two, "2\n").await?;
        for session in [&mut two, &mut three] {
            equal(read_until(session, "\n").await?, "got 2\n".to_owned())?;
        }
        send(&mut three, "3\n").await?;
        equal(read_until(&mut two, "\n").await?, "got 3\n".to_owned())?;
        // A container without open input has only output.
        start(runtime, host.sh("b", "sleep 60")).await?;
        equal(runtime.attach("b")?.stdin.is_none(), true)?;
        equal(runtime.attach("none").is_err(), true)
    })
}

fn input_ends(host: Host) -> Result<(), Failed> {
    let runtime = &host.runtime;
    host.tokio.block_on(async {
        let mut config = host.sh("once", "cat; echo over");
        config.stdin = true;
        config.stdin_once = true;
        start(runtime, config.clone()).await?;
        let mut watcher = runtime.attach_output("once")?;
        equal(watcher.stdin.is_none(), true)?;
        drop(runtime.attach_output("once")?);
        let mut session = runtime.attach("once")?;
        send(&mut session, "all of this arrives ").await?;
        session.stdin = None;
        equal(
            read_until(&mut watcher, "over\n").await?,
            "all of this arrives over\n".to_owned(),
        )?;
        equal(session.wait().await?, 0)?;
        config.id = "always".into();
        config.stdin_once = false;
        start(runtime, config).await?;
        let mut first = runtime.attach("always")?;
        send(&mut first, "first\n").await?;
        read_until(&mut first, "first\n").await?;
        drop(first);
        let mut second = runtime.attach("always")?;
        send(&mut second, "second\n").await?;
        equal(read_until(&mut second, "\n").await?, "second\n".to_owned())
    })
}

fn from_the_start(host: Host) -> Result<(), Failed> {
    let runtime = &host.runtime;
    host.tokio.block_on(async {
        let mut config = host.sh("a", "echo early; cat");
        config.attached = true;
        config.stdin = true;
        config.stdin_once = true;
        start(runtime, config).await?;
        let mut session = runtime.attach("a")?;
        send(&mut session, "late\n").await?;
        equal(
            read_until(&mut session, "late\n").await?,
            "early\nlate\n".to_owned(),
        )?;
        session.stdin = None;
        equal(session.wait().await?, 0)?;
        // The program has ended before the client comes.
        let mut config = host.sh("b", "echo short; exit 3");
        config.attached = true;
        start(runtime, config).await?;
        let mut session = runtime.attach("b")?;
        equal(read_until(&mut session, "\n").await?, "short\n".to_owned())?;
        equal(session.wait().await?, 3)
    })
}

fn slow_client(host: Host) -> Result<(), Failed> {
    const PIECE: u64 = 64 << 10;
    let runtime = &host.runtime;
    host.tokio.block_on(async {
        let script = "while :; do dd if=/dev/zero bs=65536 count=1 2>/dev/null; echo >> /count; done";
        let mut config = host.sh("a", script);
        config.log = LogConfig {
            discard: true,
            ..LogConfig::default()
        };
        let count = runtime.changes("a").join("count");
        let written = || fs::metadata(&count).map_or(0, |m| m.len() * PIECE);
        start(runtime, config).await?;
        let session = runtime.attach("a")?;
        let before = written();
        // The program stops when its output does not grow for half a second.
        let (mut last, mut since, began) = (before, Instant::now(), Instant::now());
        while since.elapsed() < Duration::from_millis(500) {
            if began.elapsed() > LIMIT {
                return Err(format!("the program never stops: {last} bytes").into());
            }
            if written() != last {
                (last, since) = (written(), Instant::now());
            }
            tokio::time::sleep(Duration::from_millis(10)).await;
        }
        let waiting = last - before;
        equal((1 << 20..4 << 20).contains(&waiting), true).map_err(|_| format!("{waiting} bytes wait"))?;
        drop(session);
        let began = Instant::now();
        while written() < last + (8 << 20) {
            if began.elapsed() > LIMIT {
                return Err("the program does not continue without its client".into());
            }
            tokio::time::sleep(Duration::from_millis(10)).await;
        }
        Ok(())
    })
}

fn last_output(host: Host) -> Result<(), Failed> {
    let runtime = &host.runtime;
    host.tokio.block_on(async {
        let mut config = host.sh(
            "a",
            "read -r go; dd if=/dev/zero bs=1000 count=900 2>/dev/null; exit 7",
        );
        config.stdin = true;
        start(runtime, config).await?;
        let mut session = runtime.attach("a")?;
        send(&mut session, "go\n").await?;
        equal(session.wait().await?, 7)?;
        runtime.remove("a").await?;
        // No process of the container is left, and the client reads only now.
        let mut output = Vec::new();
        session
            .stdout
            .take()
            .ok_or("no output")?
            .read_to_end(&mut output)
            .await?;
        equal(output.len(), 900_000)
    })
}

fn terminal(host: Host) -> Result<(), Failed> {
    let runtime = &host.runtime;
    host.tokio.block_on(async {
        let mut config = host.sh(
            "a",
            "while read -r line; do busybox stty size; printf \"$line> \"; done",
        );
        config.tty = true;
        start(runtime, config).await?;
        let mut session = runtime.attach("a")?;
        equal(session.stderr.is_none() && session.terminal().is_some(), true)?;
        runtime.resize("a", 41, 142)?;
        send(&mut session, "x\n").await?;
        equal(
            read_until(&mut session, "> ").await?,
            "x\r\n41 142\r\nx> ".to_owned(),
        )?;
        // A terminal stays open when its client leaves.
        drop(session);
        let mut session = runtime.attach("a")?;
        session.terminal().ok_or("no terminal")?.resize(30, 90);
        send(&mut session, "y\n").await?;
        contains(&read_until(&mut session, "> ").await?, "30 90\r\ny> ")?;
        start(runtime, host.sh("b", "sleep 60")).await?;
        equal(
            matches!(runtime.resize("b", 1, 1), Err(ResizeError::NoTerminal { .. })),
            true,
        )?;
        equal(
            matches!(runtime.resize("c", 1, 1), Err(ResizeError::NotRunning { .. })),
            true,
        )
    })
}
