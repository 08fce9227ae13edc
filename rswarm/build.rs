//! Finds the commit from which the program is built. Without git, the program has only its version number.

use std::path::Path;
use std::process::Command;

/// The root of the workspace. Build scripts run in the folder of their crate.
const ROOT: &str = "..";

fn git(words: &[&str]) -> Option<String> {
    let said = Command::new("git").current_dir(ROOT).args(words).output().ok()?;
    let text = String::from_utf8(said.stdout).ok()?;
    said.status.success().then(|| text.trim().to_owned())
}

fn commit_of_checkout() -> Option<String> {
    // Unpacked sources may be inside the repository of another project.
    if !Path::new(ROOT).join(".git").exists() {
        return None;
    }
    let branch = git(&["symbolic-ref", "-q", "HEAD"]);
    for name in ["HEAD", "logs/HEAD"].into_iter().chain(branch.as_deref()) {
        let path = Path::new(ROOT).join(git(&["rev-parse", "--git-path", name])?);
        // Cargo would run this script in each build if it had to watch a missing file.
        if path.exists() {
            println!("cargo::rerun-if-changed={}", path.display());
        }
    }
    git(&["rev-parse", "--short=8", "HEAD"])
}

fn main() {
    // `packaging/build` gives this file to the linker.
    println!("cargo::rerun-if-changed={ROOT}/packaging/hot-code.ld");
    println!("cargo::rerun-if-env-changed=RSWARM_COMMIT");
    let commit = std::env::var("RSWARM_COMMIT").ok().or_else(commit_of_checkout);
    println!(
        "cargo::rustc-env=RSWARM_BUILT_FROM={}",
        commit.unwrap_or_default()
    );
}
