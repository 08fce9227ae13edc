//! Runs the hooks of a container: programs that receive its state on standard input.

use std::fs::File;
use std::io::{Read, Seek, Write};
use std::os::fd::AsFd;
use std::os::unix::process::CommandExt;
use std::process::{Child, Command, ExitStatus, Stdio};
use std::time::Duration;

use rustix::event::{PollFd, PollFlags, poll};
use rustix::fs::MemfdFlags;
use serde::{Deserialize, Serialize};
use serde_json::Value;

use crate::sys;

/// Maximum size in bytes of the output that the message about a failed hook contains.
const OUTPUT_MAX: u64 = 4096;

/// A program that prepares a container before its start. Drivers of devices need it, for example to update the list of the
/// container's libraries.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct Hook {
    /// Absolute path of the program on the host.
    pub path: String,
    /// All arguments, beginning with the name of the program. Empty: the path alone.
    pub args: Vec<String>,
    /// Environment variables of the program, each as `NAME=value`. It gets no others.
    pub env: Vec<String>,
    /// Maximum running time in seconds. `None`: no limit.
    pub timeout: Option<i64>,
}

/// Runs hooks one after the other. `kind` is their name in the configuration.
///
/// # Errors
/// A sentence that names the first hook that failed. Later hooks do not run.
pub(crate) fn run(hooks: &[Hook], kind: &str, state: &Value) -> Result<(), String> {
    for (number, hook) in hooks.iter().enumerate() {
        one(hook, state)
            .map_err(|problem| format!("error running {kind} hook #{number}: {}: {problem}", hook.path))?;
    }
    Ok(())
}

/// Runs all hooks, and returns the problems of those that failed.
pub(crate) fn run_all(hooks: &[Hook], kind: &str, state: &Value) -> Vec<String> {
    let one = |(number, hook): (usize, &Hook)| {
        one(hook, state)
            .err()
            .map(|problem| format!("error running {kind} hook #{number}: {}: {problem}", hook.path))
    };
    hooks.iter().enumerate().filter_map(one).collect()
}

fn one(hook: &Hook, state: &Value) -> Result<(), String> {
    let step = |what: &'static str| move |e: std::io::Error| format!("cannot {what}: {e}");
    // Both files are in memory, so that neither a hook that does not read nor one that writes much can hang.
    let memory = || {
        rustix::fs::memfd_create("hook", MemfdFlags::CLOEXEC)
            .map(File::from)
            .map_err(|e| step("prepare it")(e.into()))
    };
    let (mut input, mut output) = (memory()?, memory()?);
    input
        .write_all(state.to_string().as_bytes())
        .and_then(|()| input.rewind())
        .map_err(step("prepare it"))?;
    let copy = || output.try_clone().map_err(step("prepare it"));
    let mut command = Command::new(&hook.path);
    if let Some((name, rest)) = hook.args.split_first() {
        command.arg0(name).args(rest);
    }
    let variables = hook.env.iter().filter_map(|entry| entry.split_once('='));
    let mut child = command
        .env_clear()
        .envs(variables)
        .stdin(Stdio::from(input))
        .stdout(Stdio::from(copy()?))
        .stderr(Stdio::from(copy()?))
        .spawn()
        .map_err(step("start it"))?;
    let status = wait(&mut child, hook.timeout)?;
    if status.success() {
        return Ok(());
    }
    let mut text = Vec::new();
    let _ = output.rewind();
    let _ = output.take(OUTPUT_MAX).read_to_end(&mut text);
    Err(format!(
        "{status}, output: {}",
        String::from_utf8_lossy(&text).trim_end()
    ))
}

/// Waits for the end of a hook, and kills it after its timeout in seconds.
fn wait(child: &mut Child, timeout: Option<i64>) -> Result<ExitStatus, String> {
    let seconds = timeout
        .and_then(|seconds| u64::try_from(seconds).ok())
        .filter(|seconds| *seconds > 0);
    if let Some(seconds) = seconds {
        let process = sys::pidfd_open(child.id()).map_err(|e| format!("cannot wait for it: {e}"))?;
        let limit = rustix::event::Timespec::try_from(Duration::from_secs(seconds)).ok();
        let ended = poll(
            &mut [PollFd::from_borrowed_fd(process.as_fd(), PollFlags::IN)],
            limit.as_ref(),
        );
        if ended == Ok(0) {
            let _ = child.kill();
            let _ = child.wait();
            return Err(format!("it was killed after its timeout of {seconds} seconds"));
        }
    }
    child.wait().map_err(|e| format!("cannot wait for it: {e}"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_failed_or_slow_hook_is_named() {
        let hook = |script: &str, timeout| Hook {
            path: "/bin/sh".into(),
            args: vec!["sh".into(), "-c".into(), script.into()],
            env: vec!["A=b".into()],
            timeout,
        };
        let state = serde_json::json!({"id": "c1"});
        for (name, script, timeout, want) in [
            (
                "it reads the state and its environment",
                "read -r line; case $line in *c1*) test $A = b;; *) exit 9;; esac",
                None,
                "",
            ),
            (
                "it reads nothing and writes much",
                "dd if=/dev/zero bs=100k count=3",
                Some(9),
                "",
            ),
            (
                "it fails",
                "echo broken; exit 3",
                None,
                "hook #1: /bin/sh: exit status: 3, output: broken",
            ),
            ("it is slow", "exec sleep 60", Some(1), "timeout of 1 seconds"),
        ] {
            let hooks = [hook("true", None), hook(script, timeout)];
            let problem = run(&hooks, "prestart", &state).err().unwrap_or_default();
            assert!(
                problem.contains(want) && problem.is_empty() == want.is_empty(),
                "{name}: {problem}"
            );
        }
    }
}
