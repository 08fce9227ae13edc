//! Runs `tests/program/from-compose`, which makes its own hosts and starts the real Docker.

use std::path::Path;
use std::process::Command;

use libtest_mimic::Trial;

use crate::begins::begins;

const NAME: &str = "a database moves from the real dockerd and back";
const PROGRAMS: [&str; 7] = [
    "dockerd",
    "docker",
    "docker-compose",
    "iptables",
    "rsync",
    "curl",
    "pg_ctlcluster",
];

/// The test, which is skipped if this machine lacks a program.
pub(super) fn trial(can_run: bool) -> Trial {
    let path = std::env::var_os("PATH").unwrap_or_default();
    let is_installed = |name: &str| std::env::split_paths(&path).any(|folder| folder.join(name).exists());
    let missing = PROGRAMS.into_iter().find(|name| !is_installed(name));
    if let Some(name) = missing {
        eprintln!("\"{NAME}\" is skipped: it needs {name}, which `bash tests/run` installs");
    }
    let trial = Trial::test(NAME, || {
        begins(NAME);
        let script = Path::new(env!("CARGO_MANIFEST_DIR")).join("../tests/program/from-compose");
        let status = Command::new("bash")
            .arg(script)
            .arg(env!("CARGO_BIN_EXE_rswarm"))
            .status()?;
        if status.success() {
            Ok(())
        } else {
            Err(format!("from-compose ended with {status}").into())
        }
    });
    trial.with_ignored_flag(!can_run || missing.is_some())
}
