//! All that applications can notice after a step, and the mismatches between two systems.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;

use serde::{Deserialize, Serialize};

/// The subject whose aspects are the volumes and folders on the disks of the hosts.
pub(crate) const DISK: &str = "disk";
/// The aspect that each process has: [`KEPT`], [`RESTARTED`] or [`NEW`].
pub(crate) const FATE: &str = "fate";
/// The process ran before this step.
pub(crate) const KEPT: &str = "kept";
/// The process is new, and has the files of an earlier one.
pub(crate) const RESTARTED: &str = "restarted";
/// The process has begun with the files of its image.
pub(crate) const NEW: &str = "new";

/// The aspects of one process, such as `variable MODE`, with their values.
pub(crate) type View = BTreeMap<String, String>;

/// Subjects, their aspects, and a sorted value for each replica or run. A subject is the name in the command of a process.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Observation(pub(crate) BTreeMap<String, BTreeMap<String, Vec<String>>>);

/// One aspect in which a system differs from its judge.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Mismatch {
    pub(crate) subject: String,
    pub(crate) aspect: String,
    pub(crate) expected: Vec<String>,
    pub(crate) found: Vec<String>,
}

impl Observation {
    pub(crate) fn add(&mut self, subject: &str, view: impl IntoIterator<Item = (String, String)>) {
        for (aspect, value) in view {
            let values = self
                .0
                .entry(subject.to_owned())
                .or_default()
                .entry(aspect)
                .or_default();
            values.push(value);
            values.sort();
        }
    }

    pub(crate) fn values(&self, subject: &str, aspect: &str) -> &[String] {
        self.0
            .get(subject)
            .and_then(|aspects| aspects.get(aspect))
            .map_or(&[], Vec::as_slice)
    }

    pub(crate) fn aspects(&self, subject: &str) -> impl Iterator<Item = &str> {
        self.0
            .get(subject)
            .into_iter()
            .flat_map(BTreeMap::keys)
            .map(String::as_str)
    }

    /// Compares with `self` as the judge. If the numbers of processes differ, that is the only mismatch of their subject.
    pub(crate) fn mismatches(&self, found: &Self) -> Vec<Mismatch> {
        let mut mismatches = Vec::new();
        for subject in self.0.keys().chain(found.0.keys()).collect::<BTreeSet<_>>() {
            let aspects = if self.values(subject, FATE).len() == found.values(subject, FATE).len() {
                self.aspects(subject).chain(found.aspects(subject)).collect()
            } else {
                BTreeSet::from([FATE])
            };
            for aspect in aspects {
                let (expected, found) = (self.values(subject, aspect), found.values(subject, aspect));
                if expected != found {
                    mismatches.push(Mismatch {
                        subject: subject.clone(),
                        aspect: aspect.to_owned(),
                        expected: expected.to_vec(),
                        found: found.to_vec(),
                    });
                }
            }
        }
        // Another fate is the cause of most other mismatches.
        mismatches.sort_by_key(|mismatch| mismatch.aspect != FATE);
        mismatches
    }
}

impl fmt::Display for Observation {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        for (subject, aspects) in &self.0 {
            let aspects: Vec<String> = aspects
                .iter()
                .map(|(aspect, values)| format!("{aspect}={}", values.join("|")))
                .collect();
            writeln!(f, "    {subject}: {}", aspects.join("; "))?;
        }
        Ok(())
    }
}

impl Mismatch {
    /// A name that similar mismatches share.
    pub(crate) fn kind(&self) -> String {
        let first_pair = self
            .found
            .iter()
            .zip(&self.expected)
            .find(|(found, expected)| found != expected);
        match (self.aspect.as_str(), first_pair) {
            (FATE, _) if self.found.len() > self.expected.len() => "more-processes".to_owned(),
            (FATE, _) if self.found.len() < self.expected.len() => "fewer-processes".to_owned(),
            (FATE, Some((found, expected))) => format!("{found}-not-{expected}"),
            (aspect, _) => aspect.split(' ').next().unwrap_or_default().to_owned(),
        }
    }
}

impl fmt::Display for Mismatch {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(
            f,
            "{}, {}: expected {:?}, found {:?}",
            self.subject, self.aspect, self.expected, self.found
        )
    }
}
