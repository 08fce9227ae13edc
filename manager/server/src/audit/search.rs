//! Finds the newest records that match, in the files of one manager or in the results of several.

use manager_core::audit::AuditQuery;
use model::audit::AuditRecord;

use super::journal::JournalFile;
use super::line::{RecordKey, SoundLine};

/// Maximum size of the texts in a result, in bytes. With its encoding, it fits into a message between managers.
const BYTES_MAX: usize = 16 << 20;
/// Maximum number of files that a result names as damaged.
const WARNINGS_MAX: usize = 10;

/// The result of a search.
#[derive(Debug, Default)]
pub(crate) struct FoundRecords {
    /// The records, oldest first.
    pub(crate) records: Vec<(RecordKey, AuditRecord)>,
    /// Whether earlier records match too.
    pub(crate) has_earlier: bool,
    /// Why records may be missing.
    pub(crate) warnings: Vec<String>,
}

impl FoundRecords {
    /// Adds another result, and keeps the newest `limit` records.
    pub(crate) fn merge(&mut self, other: Self, limit: usize) {
        // Before its first record, a result that was cut is not complete.
        let cut = [&*self, &other].into_iter().filter(|found| found.has_earlier);
        let complete_from = cut.filter_map(|found| Some(found.records.first()?.0)).max();
        self.warnings.extend(other.warnings);
        self.records.extend(other.records);
        self.records.retain(|(key, _)| Some(*key) >= complete_from);
        self.records.sort_by_key(|(key, _)| *key);
        self.records.dedup_by(|a, b| a.0 == b.0 && a.0.index > 0);
        let mut bytes = 0;
        let fitting = self.records.iter().rev().take(limit).take_while(|(_, record)| {
            bytes += size(record);
            bytes <= BYTES_MAX
        });
        let too_many = self.records.len() - fitting.count();
        self.records.drain(..too_many);
        self.has_earlier |= other.has_earlier || too_many > 0;
    }
}

/// About the size of a record in a message.
pub(crate) fn size(record: &AuditRecord) -> usize {
    let objects = record.objects.iter();
    let texts = objects.flat_map(|o| o.changes.iter().chain([&o.kind, &o.name]).chain(&o.stack));
    let texts = texts.chain([&record.actor.name, &record.action, &record.refusal]);
    100 + texts.map(|text| text.len() + 4).sum::<usize>()
}

/// Searches files, which are sorted by their newest record.
pub(super) fn search(files: &[JournalFile], query: &AuditQuery, limit: usize) -> FoundRecords {
    // JSON writes these texts as they are, so most lines need not be decoded.
    let is_plain = |text: &&String| {
        text.chars()
            .all(|c| c.is_ascii_graphic() && c != '"' && c != '\\')
    };
    let words: Vec<_> = [&query.stack, &query.who, &query.object]
        .into_iter()
        .filter(is_plain)
        .collect();
    let mut found = FoundRecords::default();
    for file in files.iter().take_while(|file| file.newest_ms >= query.since.0) {
        let oldest = found.records.first().filter(|_| found.has_earlier);
        if oldest.is_some_and(|(key, _)| key.at_ms > file.newest_ms) {
            break;
        }
        let mut more = FoundRecords::default();
        let read = file.read(|line: SoundLine<'_>| {
            if words.iter().all(|word| line.0.contains(*word))
                && let Some((key, record)) = line.record()
            {
                more.records
                    .extend(query.select(record).map(|record| (key, record)));
            }
        });
        let path = file.path.display();
        let warning = match read.as_deref() {
            Ok([]) => None,
            Ok(all @ [first, ..]) => Some(format!(
                "{path} is damaged in line {first} (damaged lines: {}), and these lines are left out: check the disk",
                all.len()
            )),
            Err(error) => Some(format!("cannot read {path}: {error}")),
        };
        (more.warnings).extend(warning.filter(|_| found.warnings.len() < WARNINGS_MAX));
        found.merge(more, limit);
    }
    found
}
