//! Builds commands that do not inherit the user's environment variables, such as proxy settings.

use std::process::Command;

/// Returns a command with no variables but `PATH` and `TMPDIR`.
///
/// `TMPDIR` is kept because a killed Chromium leaves files there, and `.ci/apart` removes that folder after a test.
pub(crate) fn command(program: &str) -> Command {
    let mut command = Command::new(program);
    command.env_clear();
    for name in ["PATH", "TMPDIR"] {
        command.envs(std::env::var_os(name).map(|value| (name, value)));
    }
    command
}
