//! The audit log of one manager, in the folder `audit` beside its Raft log. `docs/design/log-and-snapshots.md` describes the files.
//!
//! Records wait in memory for a moment, and are written without a sync. Until the next snapshot, the Raft log is their durable copy.

mod gap;
mod journal;
mod line;
pub(crate) mod search;
#[cfg(test)]
mod tests;

use std::collections::BTreeSet;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use manager_core::Txn;
use manager_core::audit::{AuditQuery, RefusalLimit, records_in};
use model::audit::AuditRecord;
use model::{ClusterId, Timestamp};
use parking_lot::Mutex;
use tokio::sync::Notify;

use crate::clock::wall_clock;
use journal::{Journal, JournalFile};
use search::FoundRecords;

pub(crate) use gap::AuditGap;
pub(crate) use line::RecordKey;

/// Time for which records are collected for one write.
const COLLECT: Duration = Duration::from_millis(250);
/// Interval at which a failed write is repeated, and at which dropped refusals are checked.
const RETRY_EVERY: Duration = Duration::from_secs(1);
/// Interval at which old files are removed.
const EXPIRE_EVERY: Duration = Duration::from_secs(3_600);
/// Maximum size of the waiting lines of each kind, in bytes: some 100,000 records. They wait long only while the disk is full.
const WAITING_MAX: usize = 32 << 20;
/// Time for which the record of a read also stands for its repetitions.
const READ_COVERS: Duration = Duration::from_secs(3_600);
/// Maximum number of such records in memory. Further reads are all recorded.
const READS_MAX: usize = 256;

/// The audit log of this manager.
pub(crate) struct AuditLog {
    dir: PathBuf,
    /// The file with the gap lies beside the Raft log, so that it can be written when only the disk of the records is full.
    gap_path: PathBuf,
    memory: Mutex<InMemory>,
    /// Locked while files are written, renamed or listed. The value is the content of the file with the gap.
    disk: Mutex<Option<AuditGap>>,
    has_work: Notify,
    /// Notified when the gap has grown.
    pub(crate) lacks_more: Notify,
    /// Locked by a search or a copy, so that these use one thread at most.
    pub(crate) reader: Arc<tokio::sync::Mutex<()>>,
}

#[derive(Default)]
struct InMemory {
    /// The lines that wait, for each [`Journal`].
    waiting: [Vec<u8>; 3],
    /// The entries whose records wait.
    unwritten: Option<AuditGap>,
    /// The records in the files whose entries are applied again after this start.
    stored: BTreeSet<RecordKey>,
    gap: Option<AuditGap>,
    /// Number of calls and refusals whose records were lost since the start.
    lost: u64,
    /// Why the last write has failed.
    failure: Option<String>,
    refusals: RefusalLimit,
    /// The records that [`AuditLog::begin_read`] has written lately.
    reads: Vec<AuditRecord>,
}

impl InMemory {
    fn push(&mut self, journal: Journal, key: RecordKey, record: &AuditRecord) {
        let lines = &mut self.waiting[journal as usize];
        let entry = (key.index > 0).then_some(AuditGap {
            first: key.index,
            last: key.index,
            noticed: record.at,
        });
        if lines.len() < WAITING_MAX {
            line::encode(key, record, lines);
            self.unwritten = AuditGap::joined(self.unwritten, entry);
        } else {
            self.gap = AuditGap::joined(self.gap, entry);
            self.lost += u64::from(entry.is_none());
        }
    }

    fn push_local(&mut self, record: &AuditRecord) {
        let is_refusal = !record.refusal.is_empty();
        let journal = if is_refusal {
            Journal::Refusals
        } else {
            Journal::Calls
        };
        self.push(journal, RecordKey::new(record, 0, 0), record);
    }

    fn end_window(&mut self, now: Timestamp) {
        if let Some(dropped) = self.refusals.end_window(now) {
            self.push_local(&dropped);
        }
    }
}

impl AuditLog {
    /// Opens the audit log for the Raft log in `raft_dir`, whose snapshot ends with the entry `applied`. Unreadable files never stop a
    /// manager: each search names them.
    pub(crate) fn open(raft_dir: &Path, applied: u64) -> Self {
        let gap_path = raft_dir.join("audit-gap");
        let gap = AuditGap::load(&gap_path, applied, wall_clock());
        let log = Self {
            dir: raft_dir.with_file_name("audit"),
            gap_path,
            memory: Mutex::new(InMemory {
                gap,
                ..InMemory::default()
            }),
            disk: Mutex::new(gap),
            has_work: Notify::new(),
            lacks_more: Notify::new(),
            reader: Arc::default(),
        };
        let stored = log.keys_within(applied + 1, u64::MAX).unwrap_or_default();
        log.memory.lock().stored = stored;
        log
    }

    /// Marks the folder beside `raft_dir` as that of `cluster`. The records of a former cluster move to `audit.former`, so that the
    /// users of this one do not see them.
    pub(crate) fn claim_folder(raft_dir: &Path, cluster: ClusterId) -> io::Result<()> {
        let (dir, id) = (raft_dir.with_file_name("audit"), format!("{cluster}\n"));
        let (mark, former) = (dir.join("cluster"), dir.with_extension("former"));
        match journal::if_found(std::fs::read(&mark))? {
            Some(known) if known == id.as_bytes() => return Ok(()),
            // The folder may be a mount, so only its files move.
            Some(_) => {
                journal::if_found(std::fs::remove_dir_all(&former))?;
                journal::create_folder(&former)?;
                for journal in Journal::ALL {
                    for JournalFile { path, .. } in journal.files(&dir)? {
                        let to = former.join(path.file_name().unwrap_or_default());
                        std::fs::rename(&path, &to).or_else(|_| {
                            std::fs::copy(&path, &to)?;
                            std::fs::File::open(&to)?.sync_all()?;
                            files::sync_parent(&to)?;
                            std::fs::remove_file(&path)
                        })?;
                    }
                }
            }
            None => journal::create_folder(&dir)?,
        }
        let kept = files::AfterPowerCut::New;
        files::replace(
            &mark,
            mark.with_extension("tmp"),
            files::PRIVATE,
            id.as_bytes(),
            kept,
        )
    }

    /// Takes the records of a log entry that has taken effect.
    pub(crate) fn applied(&self, index: u64, txn: &Txn) {
        for (position, record) in (0..).zip(records_in(txn)) {
            let (key, mut memory) = (RecordKey::new(record, index, position), self.memory.lock());
            if !memory.stored.remove(&key) {
                memory.push(Journal::Changes, key, record);
                self.has_work.notify_one();
            }
        }
    }

    /// Takes the record of a refusal, unless there are too many.
    pub(crate) fn refused(&self, record: &AuditRecord) {
        let mut memory = self.memory.lock();
        memory.end_window(record.at);
        if memory.refusals.admits(&record.actor) {
            memory.push_local(record);
        }
        self.has_work.notify_one();
    }

    /// Writes the record of a call now. If that fails, a user of a socket may go on, and the record waits. A user with a token gets
    /// the returned refusal.
    pub(crate) fn begin_call(&self, mut record: AuditRecord) -> Result<(), String> {
        let mut lines = Vec::new();
        line::encode(RecordKey::new(&record, 0, 0), &record, &mut lines);
        let _disk = self.disk.lock();
        let Err(error) = Journal::Calls.append(&self.dir, &lines) else {
            return Ok(());
        };
        let (refusal, mut memory) = (self.failed(&error), self.memory.lock());
        let result = record.actor.token.map_or(Ok(()), |_| Err(refusal));
        record.refusal = result.clone().err().unwrap_or_default();
        memory.push_local(&record);
        self.has_work.notify_one();
        result
    }

    /// As [`Self::begin_call`], unless the user has read the same lately. A tool that polls must not push other calls out of the log.
    pub(crate) fn begin_read(&self, record: AuditRecord) -> Result<(), String> {
        let is_recent = |old: &AuditRecord| (old.at..old.at + READ_COVERS).contains(&record.at);
        let covers =
            |old: &AuditRecord| is_recent(old) && old.actor == record.actor && old.objects == record.objects;
        if self.memory.lock().reads.iter().any(covers) {
            return Ok(());
        }
        self.begin_call(record.clone())?;
        let mut memory = self.memory.lock();
        // Concurrent calls arrive in any order, so a later record stays.
        memory.reads.retain(|old| record.at < old.at + READ_COVERS);
        memory.reads.push(record);
        memory.reads.truncate(READS_MAX);
        Ok(())
    }

    /// The refusal for users with a token, while records cannot be written.
    pub(crate) fn failure(&self) -> Option<String> {
        self.memory.lock().failure.clone()
    }

    fn failed(&self, error: &io::Error) -> String {
        let text = format!(
            "E_AUDIT: this manager cannot write its audit log, so it accepts no token: {error}. An administrator must free space for {} or \
             repair it; the socket still works",
            self.dir.display()
        );
        if self.memory.lock().failure.replace(text.clone()).is_none() {
            tracing::error!("{text}");
        }
        text
    }

    /// Writes the waiting records, without a sync. Those that cannot be written wait on.
    fn write_waiting(&self, _disk: &mut Option<AuditGap>) {
        let mut failure = None;
        for journal in Journal::ALL {
            let (mut lines, entries) = {
                let mut memory = self.memory.lock();
                let entries = memory.unwritten.take_if(|_| journal == Journal::Changes);
                (std::mem::take(&mut memory.waiting[journal as usize]), entries)
            };
            if !lines.is_empty()
                && let Err(error) = journal.append(&self.dir, &lines)
            {
                let mut memory = self.memory.lock();
                lines.append(&mut memory.waiting[journal as usize]);
                memory.waiting[journal as usize] = lines;
                memory.unwritten = AuditGap::joined(memory.unwritten, entries);
                failure = Some(error);
            }
        }
        if let Some(error) = failure {
            self.failed(&error);
        } else if self.memory.lock().failure.take().is_some() {
            tracing::info!("the audit log can be written again");
        }
    }

    /// Writes the waiting records, without a sync.
    pub(crate) fn flush(&self) {
        self.write_waiting(&mut self.disk.lock());
    }

    /// Makes all records durable, or else the fact that they are missing. After that, the entries up to `applied` may leave the Raft log.
    ///
    /// # Errors
    /// The gap cannot be written to the folder of the Raft log.
    pub(crate) fn secure(&self, applied: u64) -> io::Result<()> {
        let mut disk = self.disk.lock();
        self.write_waiting(&mut disk);
        if let Err(error) = Journal::Changes.sync(&self.dir) {
            tracing::error!(%error, "cannot sync the audit log, so it may lack records");
            self.skip(1, applied);
        }
        let gap = {
            let memory = self.memory.lock();
            // An entry that stays in the Raft log is applied again after a crash.
            let unwritten = memory.unwritten.and_then(|entries| entries.within(0, applied));
            AuditGap::joined(memory.gap, unwritten)
        };
        if gap != *disk {
            AuditGap::store(gap, &self.gap_path)?;
            *disk = gap;
        }
        Ok(())
    }

    /// Notes that this manager does not get the records of some entries from the Raft log.
    pub(crate) fn skip(&self, first: u64, last: u64) {
        let (mut memory, noticed) = (self.memory.lock(), wall_clock());
        memory.gap = AuditGap::joined(memory.gap, Some(AuditGap { first, last, noticed }));
        self.lacks_more.notify_one();
    }

    /// The entries whose records this manager lacks.
    pub(crate) fn gap(&self) -> Option<AuditGap> {
        let is_recent = |gap: &AuditGap| wall_clock().since(gap.noticed) < journal::KEPT;
        self.memory.lock().gap.filter(is_recent)
    }

    /// Replaces the gap `copied` by the part of it that is still missing, unless it has grown meanwhile.
    pub(crate) fn narrow_gap(&self, copied: AuditGap, rest: Option<AuditGap>) {
        let mut memory = self.memory.lock();
        if memory.gap == Some(copied) {
            memory.gap = rest;
        }
    }

    /// Appends records that another manager has sent.
    pub(crate) fn add_copies(&self, records: &[(RecordKey, AuditRecord)]) -> io::Result<()> {
        let mut lines = Vec::new();
        (records.iter()).for_each(|(key, record)| line::encode(*key, record, &mut lines));
        let _disk = self.disk.lock();
        Journal::Changes.append(&self.dir, &lines)
    }

    /// The files that may have records from the entry `first` on, oldest first.
    fn changes_from(&self, first: u64) -> io::Result<impl Iterator<Item = JournalFile> + use<>> {
        let mut disk = self.disk.lock();
        self.write_waiting(&mut disk);
        let files = Journal::Changes.files(&self.dir)?.into_iter().rev();
        Ok(files.filter(move |file| file.highest >= first))
    }

    /// The keys of the stored records of some entries.
    pub(crate) fn keys_within(&self, first: u64, last: u64) -> io::Result<BTreeSet<RecordKey>> {
        let mut keys = BTreeSet::new();
        for file in self.changes_from(first)? {
            file.read(|line| keys.extend(line.key().filter(|key| (first..=last).contains(&key.index))))?;
        }
        Ok(keys)
    }

    /// Calls `send` with the records of some entries, file by file, while it returns true. Returns the entries among them whose
    /// records this manager may lack too.
    pub(crate) fn read_within(
        &self,
        wanted: AuditGap,
        mut send: impl FnMut(Vec<(RecordKey, AuditRecord)>) -> bool,
    ) -> io::Result<Option<AuditGap>> {
        let AuditGap { first, last, .. } = wanted;
        let mut lacking = self.gap();
        let files = self.changes_from(first)?;
        if self.failure().is_some() {
            return Ok(Some(wanted));
        }
        for file in files {
            let mut records = Vec::new();
            let damaged = file.read(|line| records.extend(line.record()))?;
            if !damaged.is_empty() {
                lacking = AuditGap::joined(lacking, wanted.within(first, file.highest));
            }
            records.retain(|(key, _)| (first..=last).contains(&key.index));
            if !send(records) {
                break;
            }
        }
        Ok(lacking.and_then(|gap| gap.within(first, last)))
    }

    /// Returns the newest `limit` records that match.
    pub(crate) fn search(&self, query: &AuditQuery, limit: usize) -> FoundRecords {
        let (mut files, mut warnings) = (Vec::new(), Vec::new());
        {
            let mut disk = self.disk.lock();
            self.write_waiting(&mut disk);
            for journal in Journal::ALL {
                match journal.files(&self.dir) {
                    Ok(more) => files.extend(more),
                    Err(error) => warnings.push(format!("cannot read {}: {error}", self.dir.display())),
                }
            }
        }
        warnings.dedup();
        files.sort_by_key(|file| std::cmp::Reverse(file.newest_ms));
        let mut found = search::search(&files, query, limit);
        let gap = self.gap().filter(|gap| gap.noticed >= query.since);
        warnings.extend(gap.map(|AuditGap { first, last, .. }| {
            format!("the records of the log entries {first} to {last} are incomplete, until another manager can send them")
        }));
        let memory = self.memory.lock();
        warnings.extend(memory.failure.clone());
        let lost = memory.lost;
        warnings.extend(
            (lost > 0)
                .then(|| format!("{lost} calls and refusals have no record, because the disk was full")),
        );
        found.warnings.extend(warnings);
        found
    }

    fn expire(&self, now: Timestamp) {
        let _disk = self.disk.lock();
        for journal in Journal::ALL {
            if let Err(error) = journal.expire(&self.dir, now) {
                tracing::warn!(%error, "cannot remove the old files of the audit log");
            }
        }
    }

    /// Writes the records that arrive, and removes old files. `progress` returns the last applied entry, and the time of the Raft
    /// log, which does not jump with the wall clock. Never returns.
    pub(crate) async fn run(self: Arc<Self>, progress: impl Fn() -> (u64, Timestamp)) {
        let mut expire_at = tokio::time::Instant::now() + RETRY_EVERY * 60;
        loop {
            let (has_failed, has_dropped) = {
                let memory = self.memory.lock();
                (memory.failure.is_some(), memory.refusals.has_dropped())
            };
            if has_failed || has_dropped {
                tokio::time::sleep(RETRY_EVERY).await;
            } else if tokio::time::timeout_at(expire_at, self.has_work.notified())
                .await
                .is_ok()
            {
                tokio::time::sleep(COLLECT).await;
            }
            self.memory.lock().end_window(wall_clock());
            let is_due = expire_at <= tokio::time::Instant::now();
            if is_due {
                expire_at = tokio::time::Instant::now() + EXPIRE_EVERY;
            }
            let (log, (applied, now)) = (self.clone(), progress());
            // This fails only while the runtime shuts down.
            let _ = tokio::task::spawn_blocking(move || {
                if is_due {
                    log.expire(now);
                }
                log.flush();
                if log.failure().is_none() && *log.disk.lock() != log.memory.lock().gap {
                    // The gap in the file has changed or is filled. After an error, the next snapshot tries again.
                    let _ = log.secure(applied);
                }
            })
            .await;
        }
    }
}
