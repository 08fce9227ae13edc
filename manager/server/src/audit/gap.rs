//! The log entries whose records a manager lacks, and the file that remembers them.

use std::io;
use std::path::Path;

use model::Timestamp;

use super::journal::if_found;

/// The entries from `first` to `last`, both included. Several gaps are kept as one that contains them all.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct AuditGap {
    pub(crate) first: u64,
    pub(crate) last: u64,
    /// No missing record is newer.
    pub(crate) noticed: Timestamp,
}

impl AuditGap {
    /// The gap that contains both.
    pub(super) fn joined(one: Option<Self>, other: Option<Self>) -> Option<Self> {
        one.into_iter().chain(other).reduce(|one, other| Self {
            first: one.first.min(other.first),
            last: one.last.max(other.last),
            noticed: one.noticed.max(other.noticed),
        })
    }

    /// The part of this gap that lies between two entries.
    pub(crate) fn within(self, first: u64, last: u64) -> Option<Self> {
        let (first, last) = (self.first.max(first), self.last.min(last));
        (first <= last).then_some(Self { first, last, ..self })
    }

    /// Reads the file. If it is damaged, any entry up to `applied` may be missing.
    pub(super) fn load(path: &Path, applied: u64, now: Timestamp) -> Option<Self> {
        let text = if_found(std::fs::read_to_string(path)).unwrap_or(Some(String::new()))?;
        let numbers: Vec<u64> = text
            .split_whitespace()
            .map_while(|word| word.parse().ok())
            .collect();
        let [first, last, noticed] = numbers.try_into().unwrap_or([1, applied, now.0]);
        let noticed = Timestamp(noticed);
        Some(Self { first, last, noticed })
    }

    /// Writes the file, or removes it if there is no gap.
    pub(super) fn store(gap: Option<Self>, path: &Path) -> io::Result<()> {
        let Some(Self { first, last, noticed }) = gap else {
            return if_found(std::fs::remove_file(path)).map(drop);
        };
        let (text, kept) = (
            format!("{first} {last} {}\n", noticed.0),
            files::AfterPowerCut::New,
        );
        files::replace(
            path,
            path.with_extension("tmp"),
            files::PRIVATE,
            text.as_bytes(),
            kept,
        )
    }
}
