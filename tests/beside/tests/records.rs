//! Replays the records in `tests/beside/records` with the rswarm of this build, or with the one that `RSWARM_PROGRAM` names.
//! Traefik is fast, and needs no records.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::process::ExitCode;
use std::time::Duration;
use std::{fs, io, thread};

use beside::compose::{Compose, Servers};
use beside::helm::Kubernetes;
use beside::swarm::Swarm;
use beside::traefik::{TraefikComparison, Website};
use beside::ways::{self, WaysComparison};
use beside::{Candidate, Judge, Record, Verdict};
use libtest_mimic::{Arguments, Failed, Trial};

/// A passing life does not wait for this time, so it can be long enough for a busy machine.
const PATIENCE: Duration = Duration::from_secs(60);

/// So many websites take less than 20 s.
const WEBSITES: u64 = 24;

/// Together, these lives have each way, a failed job, a failed server, each kind of rollback and a killed leader.
const SEEDS_OF_WAYS: [u64; 3] = [4, 14, 39];

/// The rows of the list that each record needs, by the name of its file. So no excuse grows or falls out of use unnoticed.
type PinnedExcuses = BTreeMap<String, Vec<String>>;

fn fault(verdict: &Verdict, pinned: &[String]) -> Option<String> {
    if let Some(difference) = &verdict.difference {
        return Some(difference.to_string());
    }
    if let Some(defect) = verdict.unjudged {
        return Some(format!("ends without a verdict: {defect}"));
    }
    let needed = Vec::from_iter(verdict.excused.iter().copied());
    (needed != pinned).then(|| {
        format!("needs the rows {needed:?}, instead of {pinned:?}; if that is right, run with UPDATE=1")
    })
}

fn only_the_pinned_rows_pass() -> Result<(), Failed> {
    let verdict = Verdict {
        excused: ["pulls"].into(),
        ..Verdict::default()
    };
    assert!(fault(&verdict, &["pulls".into()]).is_none());
    assert!(fault(&verdict, &[]).is_some());
    assert!(fault(&verdict, &["pulls".into(), "waiting".into()]).is_some());
    Ok(())
}

/// The lives of a folder mostly wait, so they run side by side in one test.
fn all_agree<J: Judge>(candidate: &Candidate, folder: &str) -> Result<(), Failed> {
    let folder = Path::new(env!("CARGO_MANIFEST_DIR")).join("records").join(folder);
    let (pin_file, updates) = (
        folder.with_extension("excuses.yaml"),
        std::env::var_os("UPDATE").is_some(),
    );
    let mut pins: PinnedExcuses = if updates {
        PinnedExcuses::new()
    } else {
        let text = fs::read_to_string(&pin_file)
            .map_err(|error| format!("read {}: {error}; UPDATE=1 writes it", pin_file.display()))?;
        serde_yaml::from_str(&text)?
    };
    let files = fs::read_dir(folder)?
        .map(|entry| Ok(entry?.path()))
        .collect::<io::Result<Vec<_>>>()?;
    if files.is_empty() {
        return Err("the folder has no records".into());
    }
    let verdicts: Vec<io::Result<Verdict>> = thread::scope(|scope| {
        let replays: Vec<_> = files
            .iter()
            .map(|file| {
                scope.spawn(move || Record::read(file).and_then(|record| J::replay(candidate, &record)))
            })
            .collect();
        replays
            .into_iter()
            .map(|replay| replay.join().expect("a replay returns its errors"))
            .collect()
    });
    let mut failures = Vec::new();
    for (file, verdict) in files.iter().zip(verdicts) {
        let name = file.file_stem().unwrap_or_default().display().to_string();
        let pinned = pins.entry(name).or_default();
        let failure = match verdict {
            Ok(verdict) => {
                if updates {
                    pinned.extend(verdict.excused.iter().copied().map(str::to_owned));
                }
                fault(&verdict, pinned).map(|fault| format!("{fault}\n{}", verdict.transcript))
            }
            Err(error) => Some(error.to_string()),
        };
        failures.extend(failure.map(|failure| format!("{}: {failure}", file.display())));
    }
    if !failures.is_empty() {
        return Err(failures.join("\n").into());
    }
    if updates {
        fs::write(pin_file, serde_yaml::to_string(&pins)?)?;
    }
    Ok(())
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

fn ways_agree(candidate: &Candidate) -> Result<(), Failed> {
    let comparison = WaysComparison {
        rswarm: candidate.rswarm.clone(),
        lives: SEEDS_OF_WAYS
            .map(|seed| (seed.to_string(), ways::Life::draw(seed)))
            .into(),
        hosts: candidate.hosts,
        jobs: SEEDS_OF_WAYS.len(),
        patience: candidate.patience,
    };
    comparison
        .compare()?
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
                detour: None,
            };
            Trial::test(name, move || check(&candidate, folder)).with_ignored_flag(!can_run)
        };
    let trials = [
        Trial::test(
            "a record needs exactly its pinned rows",
            only_the_pinned_rows_pass,
        ),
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
        trial(
            "lives of servers agree with Compose",
            1,
            "servers",
            all_agree::<Servers>,
        ),
        trial(
            "answers of the API agree with Swarm mode",
            1,
            "swarm",
            all_agree::<Swarm>,
        ),
        // Without a recent docker, `tests/run` skips this test by its name.
        trial(
            "a stack file has the same effect by each way",
            1,
            "",
            |candidate, _| ways_agree(candidate),
        ),
        // Without helm, `tests/run` skips this test by its name.
        trial(
            "recorded lives of manifests or a chart of helm agree with Kubernetes",
            1,
            "helm",
            all_agree::<Kubernetes>,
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
