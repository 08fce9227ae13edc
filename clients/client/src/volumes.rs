//! The sizes, standbys, backups and work of volumes, in the words of the command line and the console.
//!
//! A function about a volume returns an empty text if there is nothing to say.

use std::time::Duration;

use model::Bytes;
use model::units::{format_duration, rough_duration};
use proto::control::{ClusterVolume, PendingRemoval, VolumeCopy, VolumeDetails};
use proto::types::{HandoverPhase, SavedKind, WorkKind};

/// Prints an amount of data, such as `4.8MB`.
pub fn size(bytes: u64) -> String {
    crate::sizes::bytes(bytes, 1000, 3)
}

/// Prints a pause or a lag, such as `171ms`, `1.1s`, `41s` or `2h5m0s`. It rounds up, because it stands for a loss.
pub fn span(time: Duration) -> String {
    let ms = u64::try_from(time.as_micros().div_ceil(1000)).unwrap_or(u64::MAX);
    let step = match ms {
        0..1000 => 1,
        1000..10_000 => 100,
        10_000..3_600_000 => 1000,
        _ => 60_000,
    };
    format_duration(Duration::from_millis(ms.div_ceil(step).saturating_mul(step)))
}

/// The space that the files take, such as `1.2MB`.
pub fn used(volume: &ClusterVolume) -> String {
    let bytes = volume.details.as_ref().map(|details| details.used_bytes);
    bytes.filter(|bytes| *bytes > 0).map(size).unwrap_or_default()
}

/// The size in the settings, such as `20GiB`.
pub fn limit(volume: &ClusterVolume) -> String {
    match volume.size_bytes {
        0 => String::new(),
        bytes => Bytes(bytes).to_string(),
    }
}

/// The used space and the limit, such as `1.2MB/20GiB`.
pub fn usage(volume: &ClusterVolume) -> String {
    match (used(volume), limit(volume)) {
        (used, limit) if limit.is_empty() => used,
        (used, limit) if used.is_empty() => format!("-/{limit}"),
        (used, limit) => format!("{used}/{limit}"),
    }
}

/// The standbys with their lags, such as `h3, 12s behind; 1 missing`.
pub fn standbys(volume: &ClusterVolume) -> String {
    let Some(details) = &volume.details else {
        return String::new();
    };
    let one = |copy: &VolumeCopy| match copy.lag_ms {
        Some(lag) => format!("{}, {} behind", copy.node, span(Duration::from_millis(lag))),
        None if details.has_reports => format!("{}, not ready", copy.node),
        None => copy.node.clone(),
    };
    let mut all = Vec::from_iter(details.copies.iter().filter(|copy| copy.is_standby).map(one));
    let missing = (details.copies_wanted as usize).saturating_sub(all.len());
    all.extend((missing > 0).then(|| format!("{missing} missing")));
    all.join("; ")
}

/// How long the last snapshot paused the tasks.
pub fn pause(volume: &ClusterVolume) -> String {
    let time = volume
        .details
        .as_ref()
        .map(|details| Duration::from_nanos(details.pause_ns));
    time.filter(|time| !time.is_zero()).map(span).unwrap_or_default()
}

fn age(details: &VolumeDetails, at_ms: u64) -> String {
    match at_ms {
        0 => "never".to_owned(),
        at => format!("{} ago", rough_duration(details.now_ms.saturating_sub(at) / 1000)),
    }
}

/// The age of the last backup that succeeded, such as `5 hours ago` or `never`.
pub fn backup(volume: &ClusterVolume) -> String {
    let Some(details) = volume.details.as_ref().filter(|details| details.has_backups) else {
        return String::new();
    };
    let age = age(details, details.last_backup_ms);
    let failure = if details.are_backups_off {
        ", now OFF"
    } else if details.backup_error.is_empty() {
        ""
    } else {
        ", last one failed"
    };
    format!("{age}{failure}")
}

/// When each standby and the newest backup were last proven, such as `h3 2 hours ago; backup not read back yet`.
pub fn proven(volume: &ClusterVolume) -> String {
    let Some(details) = &volume.details else {
        return String::new();
    };
    let standbys = details
        .copies
        .iter()
        .filter(|copy| copy.is_standby && details.has_reports);
    let mut all = Vec::from_iter(standbys.map(|copy| match copy.proven_at_ms {
        0 if copy.damaged_at_ms > 0 => format!("{} damaged {}", copy.node, age(details, copy.damaged_at_ms)),
        0 => format!("{} not yet", copy.node),
        at => format!("{} {}", copy.node, age(details, at)),
    }));
    all.extend(
        details
            .has_backups
            .then(|| match details.read_back_error.as_str() {
                "" if details.last_read_back_ms == 0 => "backup not read back yet".to_owned(),
                "" => format!("backup {}", age(details, details.last_read_back_ms)),
                _ => "backup failed".to_owned(),
            }),
    );
    all.join("; ")
}

/// The step of the work in progress, such as `copying to h3`.
pub fn work(volume: &ClusterVolume) -> String {
    let step = |details: &VolumeDetails| {
        let oldest = (details.handover.as_ref().map(|handover| handover.number))
            .or(details.orders.first().map(|order| order.number));
        step(details, oldest?)
    };
    volume.details.as_ref().and_then(step).unwrap_or_default()
}

/// The ID of a snapshot or backup as `volume history` shows it: of restic's 64 digits, the first 8. The record of a restore
/// from before version 0.8 has no other ID of its backup than restic's. Other IDs have at most 63 characters.
pub fn short_id(id: &str) -> &str {
    let is_of_restic = id.len() == 64 && id.bytes().all(|digit| digit.is_ascii_hexdigit());
    if is_of_restic { &id[..8] } else { id }
}

/// The step of the work with this number; absent if it is not in progress.
pub fn step(details: &VolumeDetails, number: u64) -> Option<String> {
    if let Some(handover) = details
        .handover
        .as_ref()
        .filter(|handover| handover.number == number)
    {
        let target = &handover.target;
        return Some(match (handover.phase(), &handover.restore) {
            (HandoverPhase::Copying, None) => format!("copying to {target}"),
            (HandoverPhase::Copying, Some(source)) => {
                let id = Some(&source.listed_id).filter(|id| !id.is_empty());
                format!("restoring {} on {target}", short_id(id.unwrap_or(&source.id)))
            }
            (HandoverPhase::Stopping, _) => "stopping the tasks".into(),
            (HandoverPhase::Finishing, None) => "sending the last changes".into(),
            (HandoverPhase::Finishing, Some(_)) => "replacing the folder".into(),
        });
    }
    let order = details.orders.iter().find(|order| order.number == number)?;
    Some(match order.kind() {
        WorkKind::Backup => format!("making backup {}", order.id),
        WorkKind::Removal => format!("removing {}", order.id),
        WorkKind::Verification => "verifying the standbys".into(),
        WorkKind::ReadBack => format!("verifying backup {}", order.id),
        _ => format!("taking snapshot {}", order.id),
    })
}

/// Why a node still has the files of a removed volume, and what happens next.
pub fn pending_removal(pending: &PendingRemoval) -> String {
    let PendingRemoval {
        node,
        is_away,
        problem,
    } = pending;
    match (*is_away, problem.as_str()) {
        (true, _) => {
            format!("its files stay on {node}, which does not answer: the node deletes them when it is back")
        }
        (false, "") => format!("{node} is still deleting its files"),
        (false, _) => format!("its files stay on {node}, which keeps trying to delete them: {problem}"),
    }
}

/// The noun for a kind of work.
pub fn work_kind(kind: WorkKind) -> &'static str {
    match kind {
        WorkKind::Snapshot => "snapshot",
        WorkKind::Backup => "backup",
        WorkKind::Removal => "removal",
        WorkKind::Move => "move",
        WorkKind::Drain => "drain",
        WorkKind::Restore => "restore",
        WorkKind::Promotion => "promotion",
        WorkKind::Failover => "failover",
        WorkKind::Verification => "verification",
        WorkKind::ReadBack => "backup verification",
    }
}

/// The word for a line of the history.
pub fn saved_kind(kind: SavedKind) -> &'static str {
    match kind {
        SavedKind::Snapshot => "snapshot",
        SavedKind::Backup => "backup",
        SavedKind::Diverged => "diverged",
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_loss_is_never_shown_as_smaller_than_it_is() {
        for (micros, wanted) in [
            (0, "0s"),
            (170_200, "171ms"),
            (1_020_000, "1.1s"),
            (40_001_000, "41s"),
            (7_441_000_000, "2h5m0s"),
        ] {
            assert_eq!(span(Duration::from_micros(micros)), wanted);
        }
    }

    #[test]
    fn only_the_id_of_restic_is_cut() {
        assert_eq!(short_id(&"0a".repeat(32)), "0a0a0a0a");
        for id in ["before-the-upgrade".to_owned(), "é".repeat(32)] {
            assert_eq!(short_id(&id), id);
        }
    }

    #[test]
    fn cells_show_what_is_missing_or_has_failed() {
        let copy = |node: &str, is_standby, lag_ms| VolumeCopy {
            node: node.into(),
            is_standby,
            lag_ms,
            ..VolumeCopy::default()
        };
        let mut volume = ClusterVolume::default();
        assert_eq!(
            [usage, standbys, pause, backup, work]
                .map(|cell| cell(&volume))
                .concat(),
            ""
        );
        volume.size_bytes = 20 << 30;
        assert_eq!(usage(&volume), "-/20GiB");
        volume.details = Some(VolumeDetails {
            now_ms: 6 * 3_600_000,
            has_reports: true,
            used_bytes: 1_200_000,
            copies: vec![
                copy("h3", true, Some(12_000)),
                copy("h4", true, None),
                copy("h5", false, Some(1)),
            ],
            copies_wanted: 3,
            has_backups: true,
            last_backup_ms: 3_600_000,
            backup_error: "the disk is full".into(),
            ..VolumeDetails::default()
        });
        assert_eq!(usage(&volume), "1.2MB/20GiB");
        assert_eq!(standbys(&volume), "h3, 12s behind; h4, not ready; 1 missing");
        assert_eq!(backup(&volume), "5 hours ago, last one failed");
        assert_eq!(
            proven(&volume),
            "h3 not yet; h4 not yet; backup not read back yet"
        );
        let details = volume.details.as_mut().unwrap();
        (details.copies[0].proven_at_ms, details.copies[1].damaged_at_ms) = (3_600_000, 3_600_000);
        details.read_back_error = "a pack is missing".into();
        assert_eq!(
            proven(&volume),
            "h3 5 hours ago; h4 damaged 5 hours ago; backup failed"
        );
    }
}
