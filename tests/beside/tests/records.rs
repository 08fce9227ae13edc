//! Replays the records in `tests/beside/records` with the rswarm of this build, or with the one that `RSWARM_PROGRAM` names.

use std::path::{Path, PathBuf};
use std::process::ExitCode;
use std::time::Duration;
use std::{fs, io, thread};

use beside::compose::Compose;
use beside::helm::Kubernetes;
use beside::{Candidate, Judge, Record};
use libtest_mimic::{Arguments, Failed, Trial};

/// A passing life does not wait for this time, so it can be long enough for a busy machine.
const PATIENCE: Duration = Duration::from_secs(60);

/// The lives of a folder mostly wait, so they run side by side in one test.
fn all_agree<J: Judge>(candidate: &Candidate, folder: &str) -> Result<(), Failed> {
    let folder = Path::new(env!("CARGO_MANIFEST_DIR")).join("records").join(folder);
    let files = fs::read_dir(folder)?
        .map(|entry| Ok(entry?.path()))
        .collect::<io::Result<Vec<_>>>()?;
    if files.is_empty() {
        return Err("the folder has no records".into());
    }
    let failure = |file: &PathBuf| match Record::read(file).and_then(|record| J::replay(candidate, &record)) {
        Ok(verdict) => Some(format!(
            "{}: {}\n{}",
            file.display(),
            verdict.difference?,
            verdict.transcript
        )),
        Err(error) => Some(format!("{}: {error}\n", file.display())),
    };
    let failures: String = thread::scope(|scope| {
        let replays: Vec<_> = files
            .iter()
            .map(|file| scope.spawn(move || failure(file)))
            .collect();
        replays
            .into_iter()
            .filter_map(|replay| replay.join().expect("a replay returns its errors"))
            .collect()
    });
    if failures.is_empty() {
        Ok(())
    } else {
        Err(failures.into())
    }
}

fn main() -> ExitCode {
    let built = Path::new(env!("CARGO_BIN_EXE_beside")).with_file_name("rswarm");
    let rswarm = std::env::var_os("RSWARM_PROGRAM").map_or(built, PathBuf::from);
    let can_run = rswarm.exists() && rustix::process::geteuid().is_root();
    let trial =
        |name: &str, hosts, folder: &'static str, check: fn(&Candidate, &str) -> Result<(), Failed>| {
            let candidate = Candidate {
                rswarm: rswarm.clone(),
                hosts,
                patience: PATIENCE,
                ignored: Vec::new(),
            };
            Trial::test(name, move || check(&candidate, folder)).with_ignored_flag(!can_run)
        };
    let trials = [
        trial(
            "lives on one host agree with Compose",
            1,
            "one-host",
            all_agree::<Compose>,
        ),
        trial(
            "lives on three hosts agree with Compose",
            3,
            "three-hosts",
            all_agree::<Compose>,
        ),
        // Without helm, `tests/run` skips this test by its name.
        trial(
            "recorded lives of manifests or a chart of helm agree with Kubernetes",
            1,
            "helm",
            all_agree::<Kubernetes>,
        ),
    ];
    libtest_mimic::run(&Arguments::from_args(), trials.into()).exit_code()
}
