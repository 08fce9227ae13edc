//! The answers of Compose to one life, as a file.

use std::path::Path;
use std::{fmt, fs, io};

use serde::{Deserialize, Serialize};
use sha2::{Digest, Sha256};

use super::life::Life;
use crate::observation::Observation;

/// A life with the effects that it had in Compose.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct Record {
    /// The versions of Compose and dockerd.
    pub(super) judge: String,
    pub(super) life: Life,
    pub(super) answers: Vec<Answer>,
}

/// The effects of one step.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub(super) struct Answer {
    /// The last line of a command that has failed.
    pub(super) failure: Option<String>,
    pub(super) seen: Observation,
}

impl Answer {
    /// Names the defect by which Compose has failed a sound command. Such an answer is no expectation.
    pub(super) fn defect_of_judge(&self) -> Option<&'static str> {
        let failure = self.failure.as_deref()?;
        if failure.contains("distinct values on 'mem_limit'") {
            Some("refuses mem_limit beside a limit for CPUs")
        } else if failure.contains(": network ") && failure.ends_with(" not found") {
            Some("has removed the network of a stopped container")
        } else {
            None
        }
    }
}

impl Record {
    /// The name has a fingerprint of the life, so a changed generator finds no record of the old one.
    pub(super) fn file_name(name: &str, life: &Life) -> String {
        let mut life = serde_json::json!(life);
        life.sort_all_objects();
        format!("{name}-{:.8x}.json", Sha256::digest(life.to_string()))
    }

    /// Reads a record.
    ///
    /// # Errors
    /// If the file is unreadable, or has no answer for each step.
    pub fn read(path: &Path) -> io::Result<Self> {
        let read = || {
            let record: Self = serde_json::from_slice(&fs::read(path)?)?;
            if record.answers.len() != record.life.steps.len() {
                return Err(io::Error::other("it needs one answer for each step"));
            }
            Ok(record)
        };
        read().map_err(|error| io::Error::new(error.kind(), format!("read {}: {error}", path.display())))
    }

    pub(super) fn write(&self, path: &Path) -> io::Result<()> {
        let unfinished = path.with_extension("new");
        fs::write(&unfinished, serde_json::to_string(self)? + "\n")?;
        fs::rename(unfinished, path)
    }
}

impl fmt::Display for Record {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        for (index, (step, answer)) in self.life.steps.iter().zip(&self.answers).enumerate() {
            writeln!(f, "  step {index}: {step}")?;
            if let Some(failure) = &answer.failure {
                writeln!(f, "    fails: {failure}")?;
            }
            write!(f, "{}", answer.seen)?;
        }
        Ok(())
    }
}
