//! What `swarm add` and `swarm upgrade` share: the login on a host, the script that runs there, and the copy of the program.

mod facts;
mod ssh;

use std::path::Path;
use std::process::Output;
use std::time::Duration;

use indicatif::{ProgressBar, ProgressStyle};
use proto::control::Info;

use crate::client::{Client, Fail};
use crate::remote::Destination;
use crate::render;
pub(super) use facts::{HostFacts, fact};
pub(super) use ssh::Login;

/// The shell script that runs on the host.
const STEPS: &str = include_str!("install/steps");
/// Longest wait for a daemon to answer, and for a new node to be ready.
pub(super) const PATIENCE: Duration = Duration::from_secs(60);
/// Time between two looks during a wait.
pub(super) const PAUSE: Duration = Duration::from_millis(200);

/// The options that go to `ssh`.
#[derive(clap::Args)]
pub(super) struct SshArgs {
    /// Log in with this private key
    #[arg(long, short, value_name = "FILE")]
    identity: Option<String>,
    /// Pass an option to ssh, such as ProxyJump=gate (repeatable)
    #[arg(long, short = 'o', value_name = "OPTION=VALUE")]
    ssh_option: Vec<String>,
}

impl SshArgs {
    pub(super) fn options(&self) -> Vec<String> {
        let identity = self.identity.iter().map(|file| format!("-i{file}"));
        let others = self.ssh_option.iter().map(|option| format!("-o{option}"));
        identity.chain(others).collect()
    }
}

/// Reads `[USER@]HOST[:PORT]`, also after `ssh://`.
pub(super) fn destination(text: &str) -> Result<Destination, Fail> {
    Destination::parse(text.strip_prefix("ssh://").unwrap_or(text))
        .ok_or_else(|| Fail::new(format!("{text} is not valid: write [USER@]HOST[:PORT]")))
}

/// The command that runs a step of the script.
pub(super) fn step<'a>(arguments: &[&'a str]) -> Vec<&'a str> {
    [&["sh", "-c", STEPS, "rswarm"], arguments].concat()
}

/// All that a program printed.
pub(super) fn said(output: &Output) -> String {
    let bytes = [output.stdout.as_slice(), &output.stderr].concat();
    String::from_utf8_lossy(&bytes).trim_end().to_owned()
}

pub(super) fn require_success(attempt: &str, output: &Output) -> Result<(), Fail> {
    if output.status.success() {
        return Ok(());
    }
    Err(Fail::new(format!("{attempt} failed:\n{}", said(output))))
}

/// The state of the host's daemon, if it answers.
pub(super) async fn ask(there: &Client) -> Option<Info> {
    tokio::time::timeout(PATIENCE, there.info()).await.ok()?.ok()
}

/// Opens the program that hosts get: the named one, or else this one.
pub(super) async fn open(program: Option<&Path>) -> Result<tokio::fs::File, Fail> {
    // This name also leads to a program whose file was replaced meanwhile.
    let path = program.unwrap_or(Path::new("/proc/self/exe"));
    let file = tokio::fs::File::open(path).await;
    file.map_err(|e| Fail::new(format!("read {}: {e}", path.display())))
}

/// Copies the program to the host, as the file `target` with the ending `.new`.
pub(super) async fn copy(login: &Login, program: Option<&Path>, target: &str) -> Result<(), Fail> {
    let file = open(program).await?;
    let size = file.metadata().await?.len();
    render::progress(&format!(
        "Copying rswarm ({} MiB) to {target}",
        size.div_ceil(1 << 20)
    ));
    let style = ProgressStyle::with_template("{bar:40} {bytes} of {total_bytes}");
    let progress = ProgressBar::new(size).with_style(style.expect("the template is valid"));
    let sent = login
        .send(&step(&["receive", target, &size.to_string()]), file, &progress)
        .await;
    progress.finish_and_clear();
    require_success("the copy", &sent?)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_way_back_touches_nothing_if_the_switch_has_not() {
        for left in [&["new", "previous.new"][..], &["new"], &["previous.new"]] {
            let folder = tempfile::tempdir().unwrap();
            let data = folder.path().to_str().unwrap();
            let program = format!("{data}/rswarm");
            std::fs::write(&program, "running").unwrap();
            for ending in left.iter().chain(&["previous"]) {
                std::fs::write(format!("{program}.{ending}"), ending).unwrap();
            }
            let words = step(&["switch-back", &program, data]);
            let output = std::process::Command::new(words[0]).args(&words[1..]).output();
            let text = said(&output.unwrap());
            assert_eq!(fact(&text, "untouched"), Some("yes"), "{left:?}: {text}");
            assert_eq!(std::fs::read_to_string(&program).unwrap(), "running");
        }
    }
}
