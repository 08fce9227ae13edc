//! The programs that a run uses.

use std::collections::BTreeMap;
use std::io;
use std::path::{Path, PathBuf};
use std::process::Command;

/// The level of the first release, whose version does not name it.
const FIRST_LEVEL: u32 = 4;
/// The first level whose releases can run all workloads.
const WORKLOAD_LEVEL: u32 = 5;

/// The command of the first release on each host, and the variant of a step that types it.
pub(crate) const OLDEST: &str = "rswarm-oldest";
/// The same for the previous release.
pub(crate) const PREVIOUS: &str = "rswarm-previous";

/// The rswarm under test, its earlier releases, and the program for the containers.
#[derive(Debug, Clone)]
pub struct Programs {
    pub(crate) rswarm: PathBuf,
    pub(crate) workload: PathBuf,
    /// The first release.
    pub(crate) oldest: Option<PathBuf>,
    /// The release one level below the program under test, if it can run the workloads.
    pub(crate) previous: Option<PathBuf>,
}

impl Programs {
    /// Takes the earlier releases from the files `rswarm-*` in the folder `RSWARM_RELEASES`, if that variable is set.
    ///
    /// # Errors
    /// If a program or the folder is missing, or a program names no version.
    pub fn find(rswarm: &Path, workload: &Path) -> io::Result<Self> {
        let own_level = level(rswarm)?;
        let mut earlier = BTreeMap::new();
        if let Some(folder) = std::env::var_os("RSWARM_RELEASES") {
            for entry in std::fs::read_dir(folder)? {
                let entry = entry?;
                if entry.file_name().to_string_lossy().starts_with("rswarm-") {
                    earlier.insert(level(&entry.path())?, entry.path().canonicalize()?);
                }
            }
        }
        earlier.retain(|level, _| *level < own_level);
        Ok(Self {
            rswarm: rswarm.canonicalize()?,
            workload: workload.canonicalize()?,
            oldest: earlier.get(&FIRST_LEVEL).cloned(),
            previous: earlier
                .remove(&(own_level - 1))
                .filter(|_| own_level > WORKLOAD_LEVEL),
        })
    }

    /// The commands of the earlier releases, and their programs. No other program stands in for a missing one.
    pub(crate) fn earlier(&self) -> [(&'static str, Option<&Path>); 2] {
        [
            (OLDEST, self.oldest.as_deref()),
            (PREVIOUS, self.previous.as_deref()),
        ]
    }
}

/// The level of a program, which is the middle number of its version.
fn level(program: &Path) -> io::Result<u32> {
    let failed =
        |cause: String| io::Error::other(format!("ask {} for its version: {cause}", program.display()));
    let output = Command::new(program).arg("--version").output();
    let text =
        String::from_utf8_lossy(&output.map_err(|error| failed(error.to_string()))?.stdout).into_owned();
    let level = text.split('.').nth(1).and_then(|number| number.parse().ok());
    let level = level.map(|number: u32| number.max(FIRST_LEVEL));
    level.ok_or_else(|| failed(format!("it prints {text:?}")))
}
