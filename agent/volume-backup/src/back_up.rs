//! Makes a backup. Its snapshot is written last, and only if it has every file.

use std::collections::BTreeMap;
use std::path::Path;
use std::sync::Arc;
use std::time::{Duration, Instant};

use rustic_core::jiff::Timestamp;
use rustic_core::jiff::tz::TimeZone;
use rustic_core::repofile::{IndexFile, SnapshotFile, SnapshotId};
use rustic_core::{BackupOptions, FileType, OpenStatus, Repository, RusticProgress};

use crate::activity::damaged;
use crate::backend::name_of;
use crate::cipher::id_of;
use crate::lock::{RepositoryLock, USER, host_name};
use crate::repository::OpenRepository;
use crate::request::{NewBackup, StoredBackup};
use crate::source::{SourceCounts, SourceFolder};
use crate::store::DAMAGE_MARK;
use crate::{read_back, stack_secrets, tags};

/// Longest wait for the exclusive lock of another program.
const LOCK_WAIT: Duration = Duration::from_secs(if cfg!(test) { 0 } else { 60 });
/// Time between two looks at that lock.
const LOCK_LOOK_EVERY: Duration = Duration::from_secs(2);

fn lock(repository: &OpenRepository) -> Result<RepositoryLock, String> {
    let began = Instant::now();
    loop {
        repository.activity.step()?;
        match RepositoryLock::take(repository, false)? {
            Ok(lock) => return Ok(lock),
            Err(_) if began.elapsed() < LOCK_WAIT => std::thread::sleep(LOCK_LOOK_EVERY),
            Err(holder) => {
                return Err(format!(
                    "the repository is locked by {holder}: wait until it has ended, or run `restic unlock --remove-all` if it has"
                ));
            }
        }
    }
}

/// Checks that the packs in the index exist. A backup does not store again what the index has.
fn check_packs(repository: &OpenRepository, rustic: &Repository<OpenStatus>) -> Result<(), String> {
    let mut indexed = Vec::new();
    for index in repository.activity.judge(rustic.stream_files::<IndexFile>())? {
        let (_, index) = repository.activity.judge(index)?;
        indexed.extend(
            index
                .packs
                .iter()
                .map(|pack| (pack.id, u64::from(pack.pack_size()))),
        );
    }
    // A pack is written before its index, so a list that is made now has all of them.
    let sizes = BTreeMap::from_iter(repository.store.list(FileType::Pack.dirname())?);
    match indexed
        .iter()
        .find(|(id, size)| sizes.get(id.to_hex().as_str()) != Some(size))
    {
        Some((id, _)) => Err(damaged(&format!(
            "{} is missing or incomplete",
            name_of(FileType::Pack, id)
        ))),
        None => Ok(()),
    }
}

fn check_counts(
    snapshot: &SnapshotFile,
    found: SourceCounts,
    expected: Option<(u64, u64)>,
) -> Result<(), String> {
    let summary = snapshot.summary.clone().unwrap_or_default();
    // rustic also counts the root of the snapshot, and the folder of the volume in it.
    let entries = (summary.total_files_processed + summary.total_dirs_processed).saturating_sub(2);
    let stored = (entries, summary.total_bytes_processed);
    let listed = found.entries.saturating_sub(1);
    let distinct = (listed, found.distinct_bytes);
    for (has, wanted) in [
        (stored, (listed, found.bytes)),
        (distinct, expected.unwrap_or(distinct)),
    ] {
        if has != wanted {
            return Err(format!(
                "the backup has {} files with {} bytes, but the volume has {} with {}: check the disk of the node, and try again",
                has.0, has.1, wanted.0, wanted.1
            ));
        }
    }
    Ok(())
}

/// Makes the backup unless it exists, and removes those that earlier tries have made under its ID. They have another time than the
/// backups that the other volumes of the group get now.
pub(crate) fn back_up(repository: &OpenRepository, new: &NewBackup) -> Result<StoredBackup, String> {
    let lock = lock(repository)?;
    repository.store.tidy();
    let mut own: Vec<_> = repository.snapshots()?.0.iter().map(tags::describe).collect();
    own.retain(|backup| new.author.has_made(backup));
    let made = match own
        .iter()
        .find(|backup| backup.id == new.id && backup.at_ms == new.at_ms)
    {
        Some(made) => made.clone(),
        None => store(repository, new, own.last(), &lock)?,
    };
    for earlier in own
        .iter()
        .filter(|backup| backup.id == new.id && **backup != made)
    {
        // If the key may not delete, a restore takes the later one.
        let _ = repository
            .store
            .remove(&format!("snapshots/{}", earlier.restic_id));
    }
    Ok(made)
}

fn store(
    repository: &OpenRepository,
    new: &NewBackup,
    parent: Option<&StoredBackup>,
    lock: &RepositoryLock,
) -> Result<StoredBackup, String> {
    let activity = &repository.activity;
    let mut options = BackupOptions::default();
    options.parent_opts.parents = Vec::from_iter(parent.map(|parent| parent.restic_id.clone()));
    options.parent_opts.force = options.parent_opts.parents.is_empty();

    let rustic = repository.rustic(true)?;
    check_packs(repository, &rustic)?;
    let rustic = activity.judge(rustic.to_indexed_ids())?;
    activity.set_length(new.expected.map_or(0, |(_, bytes)| bytes));
    let time_of = |ms: u64| Timestamp::from_millisecond(i64::try_from(ms).ok()?).ok();
    let source = SourceFolder {
        taken: new.taken_ms.and_then(time_of),
        path: new.folder.clone(),
        name: new.volume.clone().into(),
        activity: activity.clone(),
        counts: Arc::default(),
    };
    let at = time_of(new.at_ms);
    let snapshot = SnapshotFile {
        time: at.unwrap_or_else(Timestamp::now).to_zoned(TimeZone::UTC),
        program_version: concat!("rswarm ", env!("CARGO_PKG_VERSION")).into(),
        hostname: host_name(),
        username: USER.into(),
        ..SnapshotFile::default()
    };
    let paths = [Path::new("/").join(&new.volume)];
    let mut snapshot = activity.judge(rustic.archive(&options, &source, snapshot, &paths))?;
    let found = *source.counts.lock();
    check_counts(&snapshot, found, new.expected)?;
    // The snapshot refers to the data of earlier backups, which nothing has read so far.
    if repository
        .store
        .read(DAMAGE_MARK, None)?
        .is_some_and(|mark| !mark.is_empty())
    {
        activity.set_length(2 * found.bytes);
        read_back::check_data(repository, &snapshot)?;
        // Some keys may not delete. If the mark stays, the next backup is read back too.
        let _ = repository.store.write(DAMAGE_MARK, Vec::new());
    }

    snapshot.id = SnapshotId::default();
    snapshot.tags.add(format!("{}{}", tags::ID, new.id));
    snapshot.tags.add(format!("{}{}", tags::VOLUME, new.volume));
    snapshot
        .tags
        .add(format!("{}{}", tags::LINEAGE, new.author.lineage));
    if let Some(epoch) = new.epoch {
        snapshot.tags.add(format!("{}{epoch}", tags::EPOCH));
    }
    if new.is_by_hand {
        snapshot.tags.add(tags::BY_HAND.to_owned());
    }
    if !new.author.life.is_empty() {
        snapshot.tags.add(format!("{}{}", tags::LIFE, new.author.life));
    }
    snapshot.tags.add(format!("{}{}", tags::SPACE, found.space));
    if !new.secrets.is_empty() {
        snapshot
            .tags
            .add(format!("{}{}", tags::SECRETS, new.secrets.len()));
    }
    let record = stack_secrets::record(&snapshot, &new.secrets)?;
    let sealed = repository.cipher.seal_json(&record)?;
    snapshot.id = id_of(&sealed).into();
    lock.check()?;
    activity.step()?;
    repository
        .store
        .write(&name_of(FileType::Snapshot, &snapshot.id), vec![sealed.into()])?;
    Ok(tags::describe(&snapshot))
}
