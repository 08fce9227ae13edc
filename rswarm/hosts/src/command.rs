//! Runs a command with a deadline and collects its output.

use std::io::{self, Read, Write};
use std::process::{Child, Command, Stdio};
use std::time::{Duration, Instant};

/// Interval between checks whether the process has ended.
const POLL_INTERVAL: Duration = Duration::from_millis(3);

/// The output and exit code of a command.
#[derive(Debug, Clone)]
pub struct CommandOutput {
    /// The exit code; absent if the command was killed at its deadline.
    pub code: Option<i32>,
    /// Standard output.
    pub out: String,
    /// Standard error.
    pub err: String,
    /// Duration of the command.
    pub took: Duration,
}

impl CommandOutput {
    /// Whether the exit code is 0.
    pub fn ok(&self) -> bool {
        self.code == Some(0)
    }

    /// Returns the complete output and exit code, for error messages.
    pub fn all(&self) -> String {
        let end = match self.code {
            Some(code) => format!("exit code {code}"),
            None => "killed at its deadline".to_owned(),
        };
        format!("{}{}({end} after {:.1?})", self.out, self.err, self.took)
    }
}

/// Reads a stream to its end on a new thread, so that a full pipe cannot block the command.
fn reader(stream: Option<impl Read + Send + 'static>) -> std::thread::JoinHandle<String> {
    std::thread::spawn(move || {
        let mut bytes = Vec::new();
        if let Some(mut stream) = stream {
            // After an error, the output up to it is kept.
            let _ = stream.read_to_end(&mut bytes);
        }
        String::from_utf8_lossy(&bytes).into_owned()
    })
}

/// Runs a command and kills it after `limit`.
///
/// # Errors
/// If the command cannot be started or waited for.
pub fn run(mut command: Command, input: Option<&str>, limit: Duration) -> io::Result<CommandOutput> {
    let began = Instant::now();
    let stdin = if input.is_some() {
        Stdio::piped()
    } else {
        Stdio::null()
    };
    let mut child = command
        .stdin(stdin)
        .stdout(Stdio::piped())
        .stderr(Stdio::piped())
        .spawn()?;
    let (out, err) = (reader(child.stdout.take()), reader(child.stderr.take()));
    if let (Some(text), Some(mut stdin)) = (input, child.stdin.take()) {
        // A write error is ignored: a command that does not read its input reports the cause itself.
        let _ = stdin.write_all(text.as_bytes());
    }
    let code = wait(&mut child, limit)?;
    let text = |reader: std::thread::JoinHandle<String>| reader.join().unwrap_or_default();
    Ok(CommandOutput {
        code,
        out: text(out),
        err: text(err),
        took: began.elapsed(),
    })
}

/// Waits until the process ends, and kills it after `limit`. Returns its exit code, as a shell reports it.
fn wait(child: &mut Child, limit: Duration) -> io::Result<Option<i32>> {
    let began = Instant::now();
    loop {
        if let Some(status) = child.try_wait()? {
            use std::os::unix::process::ExitStatusExt;
            return Ok(status.code().or(status.signal().map(|s| 128 + s)));
        }
        if began.elapsed() > limit {
            let _ = child.kill();
            child.wait()?;
            return Ok(None);
        }
        std::thread::sleep((began.elapsed() / 50).clamp(POLL_INTERVAL, 10 * POLL_INTERVAL));
    }
}
