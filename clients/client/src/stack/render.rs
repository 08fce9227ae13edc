//! Runs `helm` and `kubectl`, with bounds on their time and output.

use std::io::{self, ErrorKind, Read};
use std::process::{Child, Command, Stdio};
use std::sync::mpsc::{Receiver, channel};
use std::time::{Duration, Instant};

use super::frontend::StackError;

/// Most bytes on each output. A deploy could not carry more.
const OUTPUT_MAX: usize = 16 << 20;
/// Most lines of a program's error that are shown. A crash prints hundreds.
const ERROR_LINES_MAX: usize = 12;
/// Longest rendering on the user's machine, where a kustomization may download its bases.
const LOCAL_LIMIT: Duration = Duration::from_secs(300);

/// A run of a program that prints manifests.
#[derive(Default)]
pub struct RenderCall {
    /// `helm` or `kubectl`.
    pub program: &'static str,
    /// The absolute path of the chart or kustomization.
    pub path: String,
    /// The absolute paths of the files with values.
    pub values: Vec<String>,
    /// All arguments, also those paths.
    pub(super) arguments: Vec<String>,
}

/// The way in which a machine runs such programs.
pub trait Renderer {
    /// Returns the output of the program. It blocks.
    ///
    /// # Errors
    /// The cause, without the path.
    fn render(&self, call: &RenderCall) -> Result<Vec<u8>, StackError>;
}

/// The programs in the user's PATH, with the user's rights and settings.
pub(super) struct OwnPrograms;

impl Renderer for OwnPrograms {
    fn render(&self, call: &RenderCall) -> Result<Vec<u8>, StackError> {
        call.run(Command::new(call.program), LOCAL_LIMIT)
    }
}

/// Reads a pipe in a thread. Nothing joins that thread, because a child of a killed program may keep the pipe open.
fn drain(pipe: Box<dyn Read + Send>) -> io::Result<Receiver<io::Result<Vec<u8>>>> {
    let (sender, receiver) = channel();
    std::thread::Builder::new().spawn(move || {
        let mut bytes = Vec::new();
        let read = pipe.take(OUTPUT_MAX as u64 + 1).read_to_end(&mut bytes);
        let _ = sender.send(read.map(|_| bytes));
    })?;
    Ok(receiver)
}

fn outputs(child: &mut Child, limit: Duration) -> io::Result<[Vec<u8>; 2]> {
    let began = Instant::now();
    let output = drain(Box::new(child.stdout.take().expect("the output is a pipe")))?;
    let errors = drain(Box::new(child.stderr.take().expect("the errors are a pipe")))?;
    let wait = |pipe: Receiver<io::Result<Vec<u8>>>| match pipe
        .recv_timeout(limit.saturating_sub(began.elapsed()))
    {
        Ok(Ok(bytes)) if bytes.len() > OUTPUT_MAX => Err(io::Error::other(format!(
            "it prints more than {} MiB",
            OUTPUT_MAX >> 20
        ))),
        Ok(read) => read,
        Err(_) => Err(io::Error::other(format!(
            "it takes more than {} seconds",
            limit.as_secs()
        ))),
    };
    Ok([wait(output)?, wait(errors)?])
}

impl RenderCall {
    /// Adds the arguments to a command that starts the program, and returns its output.
    ///
    /// # Errors
    /// The program is missing, fails, or exceeds a bound.
    pub fn run(&self, mut command: Command, limit: Duration) -> Result<Vec<u8>, StackError> {
        let program = self.program;
        let failed = |error: io::Error| {
            StackError::Refused(match error.kind() {
                ErrorKind::NotFound => format!(
                    "{program} is not in the PATH: install it, or deploy manifests that were rendered elsewhere"
                ),
                _ => format!("run {program}: {error}"),
            })
        };
        command
            .args(&self.arguments)
            .stdin(Stdio::null())
            .stdout(Stdio::piped())
            .stderr(Stdio::piped());
        let mut child = command.spawn().map_err(failed)?;
        let read = outputs(&mut child, limit);
        if read.is_err() {
            child.kill().map_err(failed)?;
        }
        let status = child.wait().map_err(failed)?;
        let [output, errors] = read.map_err(failed)?;
        if status.success() {
            return Ok(output);
        }
        Err(StackError::Refused(format!(
            "{program} has failed ({status}): {:.2000}",
            self.cleaned(&String::from_utf8_lossy(&errors))
        )))
    }

    /// The start of an error, without the data of a quoted object, and without the passwords of `--set`.
    fn cleaned(&self, errors: &str) -> String {
        let marks = [
            "stringData",
            "\"data\"",
            "\ndata:",
            "literal sources",
            "\nruntime stack:",
        ];
        let end = marks.into_iter().filter_map(|mark| errors.find(mark)).min();
        let lines = errors[..end.unwrap_or(errors.len())]
            .lines()
            .filter(|line| !line.is_empty());
        let mut text = Vec::from_iter(lines.take(ERROR_LINES_MAX)).join("\n");
        let settings = self
            .arguments
            .iter()
            .filter_map(|word| word.strip_prefix("--set="));
        for (key, value) in settings
            .flat_map(|list| list.split(','))
            .filter_map(|pair| pair.split_once('='))
        {
            let key = key.to_ascii_lowercase();
            if !value.is_empty()
                && ["pass", "secret", "token", "key"]
                    .into_iter()
                    .any(|word| key.contains(word))
            {
                text = text.replace(value, "***");
            }
        }
        text.extend(end.map(|_| " …"));
        text.replace(|c: char| c.is_control() && c != '\n', " ")
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_program_that_fails_or_exceeds_a_bound_is_named_without_secrets() {
        for (program, script, seconds, wanted) in [
            ("no-such-helm", "", 60, "rendered elsewhere"),
            ("sh", "exec sleep 60", 0, "more than 0 seconds"),
            ("sh", "exec yes", 60, "more than 16 MiB"),
            ("sh", "echo s3cret is short >&2; false", 60, "*** is short"),
            (
                "sh",
                "echo no name in stringData: x >&2; false",
                60,
                "no name in  …",
            ),
        ] {
            let call = RenderCall {
                program,
                arguments: ["-c", script, "--set=a=is,db.Password=s3cret"]
                    .map(String::from)
                    .into(),
                ..RenderCall::default()
            };
            let error = call
                .run(Command::new(program), Duration::from_secs(seconds))
                .unwrap_err();
            assert!(error.to_string().ends_with(wanted), "{error}");
        }
    }
}
