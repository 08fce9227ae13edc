//! The programs that a run uses.

use std::io;
use std::path::{Path, PathBuf};
use std::process::Command;

/// The command of the previous release on each host, and the variant of a step that types it.
pub(crate) const PREVIOUS: &str = "rswarm-previous";

/// The rswarm under test, the release before it, and the program for the containers.
#[derive(Debug, Clone)]
pub struct Programs {
    pub(crate) rswarm: PathBuf,
    pub(crate) workload: PathBuf,
    /// The release one level below the program under test. No other program stands in for it.
    pub(crate) previous: Option<PathBuf>,
}

impl Programs {
    /// Takes the previous release from the files `rswarm-*` in the folder `RSWARM_RELEASES`, if that variable is set.
    ///
    /// # Errors
    /// If a program or the folder is missing, or a program names no version.
    pub fn find(rswarm: &Path, workload: &Path) -> io::Result<Self> {
        let (own_level, mut previous) = (level(rswarm)?, None);
        if let Some(folder) = std::env::var_os("RSWARM_RELEASES") {
            for entry in std::fs::read_dir(folder)? {
                let entry = entry?;
                let is_release = entry.file_name().to_string_lossy().starts_with("rswarm-");
                if is_release && level(&entry.path())? + 1 == own_level {
                    previous = Some(entry.path().canonicalize()?);
                }
            }
        }
        Ok(Self {
            rswarm: rswarm.canonicalize()?,
            workload: workload.canonicalize()?,
            previous,
        })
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
    level.ok_or_else(|| failed(format!("it prints {text:?}")))
}
