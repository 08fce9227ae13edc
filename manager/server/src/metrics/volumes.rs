//! The metrics of volumes with a home: their size, their standbys and their backups.

use std::collections::BTreeMap;
use std::sync::atomic::AtomicU64;

use manager_core::State;
use manager_core::state::volumes;
use manager_core::volumes::replication::{self, VolumeDetails, VolumeReports};
use model::Timestamp;
use prometheus_client::metrics::family::Family;
use prometheus_client::metrics::gauge::Gauge;
use prometheus_client::registry::Registry;

type MetricLabels = Vec<(&'static str, String)>;
/// The name of a metric after `rswarm_volume_`, its help, and its value if the volume has one.
type VolumeMetric = (&'static str, &'static str, Option<f64>);

#[expect(
    clippy::cast_precision_loss,
    reason = "Prometheus stores every value as such a number"
)]
fn number(value: u64) -> f64 {
    value as f64
}

#[rustfmt::skip]
fn of_copies(details: &VolumeDetails, now: Timestamp) -> [VolumeMetric; 12] {
    let stored = &details.stored;
    let standby = |value: u64| (stored.protection.copies() > 0).then(|| number(value));
    let backup = |value: Option<f64>| value.filter(|_| stored.protection.backup.is_some());
    let time = |at: Option<Timestamp>| backup(at.map(|at| number(at.0 / 1000)));
    let whole = details.copies.iter().filter(|copy| copy.is_standby && copy.lag.is_some()).count();
    let has_copies = !stored.protection.settings().is_empty() || details.diverged > 0;
    [
        ("used_bytes", "Space that the files of the volume take", (details.used.0 > 0).then(|| number(details.used.0))),
        ("pause_seconds", "Time for which the last snapshot paused the tasks", (!details.pause.is_zero()).then_some(details.pause.as_secs_f64())),
        ("diverged_copies", "Copies that may have writes that the volume's node lacks", has_copies.then(|| details.diverged.into())),
        ("standbys_wanted", "Standbys that the volume should have", standby(stored.protection.copies().into())),
        ("standbys_whole", "Standbys that have a whole copy", standby(whole as u64)),
        ("standbys_late", "Whether a standby is missing, or lacks more than max_loss", standby(stored.is_late.into())),
        ("last_backup_timestamp_seconds", "Time of the contents in the last backup, in seconds since 1970", time(stored.last_backup)),
        ("next_backup_timestamp_seconds", "Time when the next backup is due, in seconds since 1970", time(stored.next_backup)),
        ("backup_age_seconds", "Age of the contents in the last backup", backup(stored.last_backup.map(|at| now.since(at).as_secs_f64()))),
        ("backup_failed", "Whether the last backup has failed", backup(Some((!details.backup_error.is_empty()).into()))),
        ("backup_proven_timestamp_seconds", "Time when the newest backup was last read back without a fault, in seconds since 1970", time(stored.last_read_back)),
        ("backup_verify_failed", "Whether the last attempt to read the newest backup back has failed", backup(Some((!stored.read_back_error.is_empty()).into()))),
    ]
}

#[rustfmt::skip]
fn of_standby(copy: &replication::VolumeCopy) -> [VolumeMetric; 3] {
    let time = |at: Option<Timestamp>| at.map(|at| number(at.0 / 1000));
    [
        ("standby_lag_seconds", "Time of writes that a standby lacks at most", copy.lag.map(|lag| lag.as_secs_f64())),
        ("standby_proven_timestamp_seconds", "Time when all bytes of a standby were last found right, in seconds since 1970", time(copy.proven_at)),
        ("standby_damaged_timestamp_seconds", "Time when a check last found damage in a standby, in seconds since 1970", time(copy.damaged_at)),
    ]
}

/// Adds the metrics of all volumes with a home. A value that is not known, or that a volume cannot have, is left out.
pub(super) fn add(registry: &mut Registry, state: &State, reports: &VolumeReports, now: Timestamp) {
    let mut families: BTreeMap<_, Family<MetricLabels, Gauge<f64, AtomicU64>>> = BTreeMap::new();
    let mut set = |labels: &MetricLabels, (name, help, value): VolumeMetric| {
        if let Some(value) = value {
            families
                .entry((name, help))
                .or_default()
                .get_or_create(labels)
                .set(value);
        }
    };
    for (row, details) in replication::describe(state, Some(reports), &[], now) {
        let Some(details) = details else { continue };
        let stack = volumes::owner::of(state, &row.name)
            .stack()
            .filter(|stack| state.stack(stack).is_some());
        let labels = vec![
            ("volume", row.name.clone()),
            ("stack", stack.unwrap_or_default().to_owned()),
        ];
        let size = (row.size.0 > 0).then(|| number(row.size.0));
        set(&labels, ("size_bytes", "Space that the volume reserves", size));
        set(
            &labels,
            (
                "blocked",
                "Whether no new task can use the volume",
                Some(row.is_blocked.into()),
            ),
        );
        of_copies(&details, now)
            .into_iter()
            .for_each(|metric| set(&labels, metric));
        for copy in details.copies.into_iter().filter(|copy| copy.is_standby) {
            let metrics = of_standby(&copy);
            let labels = [&labels[..], &[("node", copy.host)]].concat();
            for metric in metrics {
                set(&labels, metric);
            }
        }
    }
    for ((name, help), family) in families {
        registry.register(format!("rswarm_volume_{name}"), help, family);
    }
}
