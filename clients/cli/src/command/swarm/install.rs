//! What `swarm add` and `swarm upgrade` share: the login on a host, the script that runs there, and the copy of the program.

mod facts;
mod ssh;

use std::path::Path;
use std::process::Output;
use std::sync::LazyLock;
use std::time::Duration;

use indicatif::{ProgressBar, ProgressStyle};
use proto::control::Info;
use ring::rand::{SecureRandom, SystemRandom};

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

/// The ID of this run of the command. It is in the names of its files on the hosts, because two runs may overlap.
static RUN: LazyLock<String> = LazyLock::new(|| {
    let mut bytes = [0_u8; 8];
    let filled = SystemRandom::new().fill(&mut bytes);
    filled.expect("every supported kernel has getrandom");
    hex::encode(bytes)
});

// The options that go to `ssh`.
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
    [&["sh", "-c", STEPS, "rswarm", RUN.as_str()], arguments].concat()
}

/// The path at which this run keeps the new program, until it replaces `target`.
pub(super) fn upload_of(target: &str) -> String {
    format!("{target}.run-{}.new", RUN.as_str())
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

/// Copies the program to the host, as the file [`upload_of`] `target`.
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

    /// Runs a step as the run `a`, on a host with these files beside its program. Returns the output and the files afterwards.
    fn run_step(name: &str, endings: &[&str]) -> (String, Vec<String>) {
        let folder = tempfile::tempdir().unwrap();
        let data = folder.path().to_str().unwrap();
        let program = format!("{data}/rswarm");
        std::fs::write(&program, "running").unwrap();
        for ending in endings {
            std::fs::write(format!("{program}.{ending}"), ending).unwrap();
        }
        let words = ["-c", STEPS, "rswarm", "a", name, program.as_str(), data];
        let output = std::process::Command::new("sh").args(words).output().unwrap();
        let files = std::fs::read_dir(data).unwrap().flatten();
        let mut contents = Vec::from_iter(files.map(|file| std::fs::read_to_string(file.path()).unwrap()));
        contents.sort();
        (said(&output), contents)
    }

    #[test]
    fn the_way_back_touches_nothing_if_the_switch_of_this_run_has_not() {
        for left in [
            &["previous", "run-a.new", "run-a.previous"][..],
            &["previous", "run-a.new", "run-a.switched"],
            &["previous", "run-b.switched"],
            &["previous"],
        ] {
            let (text, contents) = run_step("switch-back", left);
            assert_eq!(fact(&text, "untouched"), Some("yes"), "{left:?}: {text}");
            assert_eq!(contents, [left, &["running"]].concat());
        }
    }

    #[test]
    fn only_a_running_networkd_is_tried_with_a_link_that_never_stays() {
        let folder = tempfile::tempdir().unwrap();
        let steps = STEPS.replace("/usr/", &format!("{}/", folder.path().display()));
        for (is_active, wanted) in [(true, "add\nrelease\ndel"), (false, "")] {
            let script = format!("ip() {{ echo $2; }}; systemctl() {{ {is_active}; }}\n{steps}");
            let words = [
                "-c",
                script.as_str(),
                "rswarm",
                "a",
                "exempt-links",
                "",
                "echo release; false",
            ];
            let output = std::process::Command::new("sh").args(words).output().unwrap();
            assert_eq!(said(&output), wanted);
        }
    }

    #[test]
    fn only_the_first_of_two_runs_installs_its_program() {
        let (_, contents) = run_step("keep", &["run-a.new", "run-b.new", "run-c.switched"]);
        assert_eq!(contents, ["run-a.new"]);
        for name in ["keep", "switch"] {
            let (text, contents) = run_step(name, &["run-b.switched"]);
            assert!(text.contains("has changed this host"), "{name}: {text}");
            assert_eq!(contents, ["run-b.switched", "running"]);
        }
    }
}
