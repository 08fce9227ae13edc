//! Removes the backups that the rules do not keep, and the data that no snapshot uses.

use rustic_core::jiff::tz::TimeZone;
use rustic_core::jiff::{Span, Zoned};
use rustic_core::repofile::SnapshotFile;
use rustic_core::{KeepOptions, LimitOption, PruneOptions};

use crate::activity::damaged;
use crate::lock::RepositoryLock;
use crate::repository::OpenRepository;
use crate::request::{Retention, StoredBackup};
use crate::tags;

/// A prune only marks an unused pack. The first prune after so many hours deletes it, so that a restore without a lock can end.
const MARKED_HOURS: i64 = if cfg!(test) { 0 } else { 23 };
/// A prune rewrites packs until at most this percentage of the repository is unused.
const UNUSED_PERCENT: u64 = 10;

fn unwanted(repository: &OpenRepository, rules: &Retention) -> Result<Vec<SnapshotFile>, String> {
    let (mut all, damaged_count) = repository.snapshots()?;
    if damaged_count > 0 {
        return Err(damaged(
            "a snapshot cannot be read, so nobody knows which data it needs",
        ));
    }
    all.retain(|snapshot| {
        let backup = tags::describe(snapshot);
        let is_ancestor = |epoch: u64| {
            let mut ends = rules.ancestry.iter();
            epoch < rules.first_known_epoch || ends.any(|(own, end)| *own == epoch && backup.at_ms <= *end)
        };
        rules.author.has_made(&backup) && tags::number(snapshot, tags::EPOCH).is_none_or(is_ancestor)
    });
    let zone = TimeZone::get(&rules.timezone).unwrap_or(TimeZone::UTC);
    for snapshot in &mut all {
        snapshot.time = snapshot.time.with_time_zone(zone.clone());
    }
    let mut keep = KeepOptions::default();
    [
        keep.keep_last,
        keep.keep_hourly,
        keep.keep_daily,
        keep.keep_weekly,
        keep.keep_monthly,
        keep.keep_yearly,
    ] = rules
        .counts
        .map(|count| Some(i32::try_from(count).unwrap_or(i32::MAX)));
    let (by_hand, others) = all
        .into_iter()
        .partition(|snapshot| snapshot.tags.contains(tags::BY_HAND));
    let mut judged = Vec::new();
    for pool in [by_hand, others] {
        judged.extend(repository.activity.judge(keep.apply(pool, &Zoned::now()))?);
    }
    let unwanted = judged.into_iter().filter(|one| !one.keep).map(|one| one.snapshot);
    // After a step back of the clock, the newest backup has an early time.
    Ok(unwanted
        .filter(|snapshot| tags::describe(snapshot).id != rules.newest)
        .collect())
}

pub(crate) fn thin_out(repository: &OpenRepository, rules: &Retention) -> Result<Vec<StoredBackup>, String> {
    // An exclusive lock makes the commands of restic fail, so it is taken only for a removal.
    if rules.counts == [0; 6] || unwanted(repository, rules)?.is_empty() {
        return Ok(Vec::new());
    }
    let Ok(lock) = RepositoryLock::take(repository, true)? else {
        return Ok(Vec::new());
    };
    let (activity, rustic) = (&repository.activity, repository.rustic(false)?);
    let unwanted = unwanted(repository, rules)?;
    let ids: Vec<_> = unwanted.iter().map(|snapshot| snapshot.id).collect();
    let removed = activity.judge(rustic.delete_snapshots(&ids));
    removed.map_err(|why| format!("{why}. If this place must not remove files, leave out backup.keep"))?;
    let options = PruneOptions::default()
        .keep_marked(Span::new().hours(MARKED_HOURS))
        .max_unused(LimitOption::Percentage(UNUSED_PERCENT))
        .max_repack(LimitOption::Unlimited);
    let plan = activity.judge(rustic.prune_plan(&options))?;
    lock.check()?;
    activity.judge(rustic.prune(&options, plan))?;
    Ok(unwanted.iter().map(tags::describe).collect())
}
