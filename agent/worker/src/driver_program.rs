//! Finds and runs a driver: a program that the operator of this host has installed.
//!
//! Each error continues a sentence whose subject is the driver.

use std::io::{self, ErrorKind};
use std::path::{Path, PathBuf};
use std::process::{ExitStatus, Stdio};
use std::time::Duration;

use model::spec::{SECRET_MAX, check_name};
use model::units::format_duration;
use rustix::process::{Pid, Signal, kill_process_group};
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWriteExt};
use tokio::process::{Child, Command};

/// The agent keeps this many bytes of the end of a driver's standard error.
const STDERR_MAX: usize = 16 << 10;
/// Maximum number of characters of a driver's standard error in a message, which becomes part of the task.
pub(crate) const QUOTE_MAX: usize = 300;
/// Variables by which systemd talks to the daemon.
const DAEMON_VARIABLES: [&str; 4] = ["NOTIFY_SOCKET", "LISTEN_FDS", "LISTEN_PID", "LISTEN_FDNAMES"];

/// What a driver has printed. It has no `Debug`, so that a secret cannot get into a log.
pub(crate) struct DriverOutput {
    pub(crate) value: Vec<u8>,
    pub(crate) stderr: String,
    /// Absent if the driver ended in time with the exit code 0.
    pub(crate) failure: Option<String>,
}

fn cannot_run(path: &Path, error: &io::Error) -> String {
    format!(
        "cannot run: {}: {error}: check its mode and its first line",
        path.display()
    )
}

/// The path of an installed driver.
pub(crate) fn find(kind: &'static str, folder: &Path, name: &str) -> Result<PathBuf, String> {
    check_name(kind, name).map_err(|e| format!("is refused: {e}"))?;
    let path = folder.join(name);
    if !path.try_exists().map_err(|e| cannot_run(&path, &e))? {
        return Err(format!("is not installed: put the program at {}", path.display()));
    }
    Ok(path)
}

/// Runs a driver for at most `limit`. A caller that stops waiting ends it.
pub(crate) async fn run(mut command: Command, input: &str, limit: Duration) -> DriverOutput {
    for name in DAEMON_VARIABLES {
        command.env_remove(name);
    }
    command
        .current_dir("/")
        .process_group(0)
        .stdin(Stdio::piped())
        .stdout(Stdio::piped())
        .stderr(Stdio::piped());
    let (mut value, mut stderr) = (Vec::new(), Vec::new());
    let failure = match command.spawn().map(DriverRun) {
        Err(e) => Some(cannot_run(Path::new(command.as_std().get_program()), &e)),
        Ok(mut run) => {
            let ended =
                tokio::time::timeout(limit, run.talk(input.as_bytes(), &mut value, &mut stderr)).await;
            match ended {
                Err(_) => Some(format!("did not end within {}", format_duration(limit))),
                Ok(Err(_)) if value.len() > SECRET_MAX => {
                    Some(format!("printed more than {SECRET_MAX} bytes"))
                }
                Ok(Err(e)) => Some(format!("cannot be read: {e}")),
                Ok(Ok(status)) => (!status.success()).then(|| format!("failed ({status})")),
            }
        }
    };
    DriverOutput {
        value,
        stderr: String::from_utf8_lossy(&stderr).into_owned(),
        failure,
    }
}

/// The end of a driver's standard error in one line, without the lines of `values`.
pub(crate) fn quote(stderr: &str, values: &[&[u8]]) -> String {
    let mut text = stderr.to_owned();
    for value in values.iter().copied().map(String::from_utf8_lossy) {
        let lines = value.lines().map(str::trim).filter(|line| !line.is_empty());
        // The mark is one character, so that the text cannot grow.
        lines.for_each(|line| text = text.replace(line, "*"));
    }
    let words: Vec<&str> = text
        .split(|c: char| c.is_whitespace() || c.is_control())
        .filter(|w| !w.is_empty())
        .collect();
    let line = words.join(" ");
    match line.char_indices().rev().nth(QUOTE_MAX) {
        Some((at, cut)) => format!(": …{}", &line[at + cut.len_utf8()..]),
        None if line.is_empty() => line,
        None => format!(": {line}"),
    }
}

/// A running driver. Dropping this value kills it with all processes that it has started.
struct DriverRun(Child);

impl DriverRun {
    async fn talk(
        &mut self,
        input: &[u8],
        value: &mut Vec<u8>,
        stderr: &mut Vec<u8>,
    ) -> io::Result<ExitStatus> {
        let pipes = (self.0.stdin.take(), self.0.stdout.take(), self.0.stderr.take());
        let (Some(mut stdin), Some(stdout), Some(errors)) = pipes else {
            return Err(ErrorKind::BrokenPipe.into());
        };
        let write = async move {
            // A driver need not read its input.
            let _ = stdin.write_all(input).await;
            Ok(())
        };
        let read = async {
            let size = stdout.take(SECRET_MAX as u64 + 1).read_to_end(value).await?;
            if size > SECRET_MAX {
                Err(ErrorKind::FileTooLarge.into())
            } else {
                Ok(())
            }
        };
        tokio::try_join!(write, read, keep_end(errors, stderr))?;
        self.0.wait().await
    }
}

impl Drop for DriverRun {
    fn drop(&mut self) {
        // The child has an ID only until it was awaited, so the ID cannot belong to another process.
        if let Some(group) = self.0.id().and_then(|id| Pid::from_raw(id.try_into().ok()?)) {
            let _ = kill_process_group(group, Signal::KILL);
        }
    }
}

async fn keep_end(mut from: impl AsyncRead + Unpin, end: &mut Vec<u8>) -> io::Result<()> {
    while (&mut from).take(STDERR_MAX as u64).read_buf(end).await? > 0 {
        end.drain(..end.len().saturating_sub(STDERR_MAX));
    }
    Ok(())
}
