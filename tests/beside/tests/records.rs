//! Replays the records in `tests/beside/records` with the rswarm of this build, or with the one that `RSWARM_PROGRAM` names.
//! Traefik is fast, and needs no records.

use std::path::{Path, PathBuf};
use std::process::ExitCode;
use std::time::Duration;
use std::{fs, io, thread};

use beside::compose::Compose;
use beside::helm::Kubernetes;
use beside::traefik::{TraefikComparison, Website};
use beside::{Candidate, Judge, Record, Verdict};
use libtest_mimic::{Arguments, Failed, Trial};

/// A passing life does not wait for this time, so it can be long enough for a busy machine.
const PATIENCE: Duration = Duration::from_secs(60);

/// So many websites take less than 20 s.
const WEBSITES: u64 = 24;

/// The rows of the list that each record of Kubernetes needs. So no excuse grows or falls out of use unnoticed.
const HELM_EXCUSES: [(&str, &[&str]); 4] = [
    ("10-", &["kept-volumes"]),
    ("failed-hook-", &["no-rollback-past-hook"]),
    ("new-data-", &["no-delete-hooks", "restart-for-data"]),
    (
        "renamed-claim-",
        &["generated-passwords", "kept-volumes", "no-empty-start"],
    ),
];

/// Returns the rows that the record with this file name must need, if they are known.
type Excuses = fn(&str) -> Option<&'static [&'static str]>;

fn helm_excuses(name: &str) -> &'static [&'static str] {
    let found = HELM_EXCUSES.iter().find(|(start, _)| name.starts_with(start));
    found.map_or(&[], |(_, rows)| rows)
}

fn fault(verdict: &Verdict, excuses: Option<&[&str]>) -> Option<String> {
    if let Some(difference) = &verdict.difference {
        return Some(difference.to_string());
    }
    if let Some(defect) = verdict.unjudged {
        return Some(format!("ends without a verdict: {defect}"));
    }
    let needed = Vec::from_iter(verdict.excused.iter().copied());
    excuses
        .filter(|rows| *rows != needed)
        .map(|rows| format!("needs the rows {needed:?}, instead of {rows:?}"))
}

/// The lives of a folder mostly wait, so they run side by side in one test.
fn all_agree<J: Judge>(candidate: &Candidate, folder: &str, excuses: Excuses) -> Result<(), Failed> {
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
            fault(&verdict, excuses(&file.file_name()?.to_string_lossy()))?,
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

fn websites_agree(rswarm: &Path) -> Result<(), Failed> {
    let comparison = TraefikComparison {
        websites: (1..=WEBSITES).map(Website::draw).collect(),
        traefik: TraefikComparison::traefik_in_path().ok_or("traefik is not in the PATH")?,
        beside: env!("CARGO_BIN_EXE_beside").into(),
        jobs: 3,
        verbose: false,
    };
    let has_passed = comparison.compare(rswarm);
    has_passed
        .then_some(())
        .ok_or_else(|| "the lines above name the differences".into())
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
            |candidate, folder| all_agree::<Compose>(candidate, folder, |_| None),
        ),
        trial(
            "lives on three hosts agree with Compose",
            3,
            "three-hosts",
            |candidate, folder| all_agree::<Compose>(candidate, folder, |_| None),
        ),
        // Without helm, `tests/run` skips this test by its name.
        trial(
            "recorded lives of manifests or a chart of helm agree with Kubernetes",
            1,
            "helm",
            |candidate, folder| all_agree::<Kubernetes>(candidate, folder, |name| Some(helm_excuses(name))),
        ),
        // Without traefik, `tests/run` skips this test by its name.
        trial(
            "drawn websites answer as they do behind Traefik",
            1,
            "",
            |candidate, _| websites_agree(&candidate.rswarm),
        ),
    ];
    libtest_mimic::run(&Arguments::from_args(), trials.into()).exit_code()
}
