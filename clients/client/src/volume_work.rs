//! When the work on a volume has ended, and its result in words.

use std::collections::BTreeSet;
use std::time::Duration;

use proto::control::ClusterVolume;
use proto::types::{WorkKind, WorkOutcome};

use crate::volumes::{short_id, size, span, step};

/// Work that has succeeded.
pub struct FinishedWork {
    /// The sum of the outcomes of its volumes.
    pub outcome: WorkOutcome,
    /// The volumes of the work, as they are at its end.
    pub volumes: Vec<ClusterVolume>,
}

/// What one answer says about a work.
#[derive(Debug, PartialEq)]
pub enum WorkStanding {
    /// The step in progress.
    Busy(String),
    /// The work has succeeded, unless the outcome has an error.
    Ended(WorkOutcome),
    /// No volume knows the work.
    Unknown,
}

/// The work has ended when all its volumes have an outcome. The outcome has the errors and the bytes of all of them.
pub fn standing(volumes: &[ClusterVolume], number: u64) -> WorkStanding {
    let all = || {
        volumes
            .iter()
            .filter_map(|volume| Some((volume, volume.details.as_ref()?)))
    };
    if let Some(step) = all().find_map(|(_, details)| step(details, number)) {
        return WorkStanding::Busy(step);
    }
    let mut ended: Option<WorkOutcome> = None;
    let mut errors = Vec::new();
    for (volume, details) in all() {
        let Some(own) = details.outcomes.iter().rfind(|outcome| outcome.number == number) else {
            continue;
        };
        let has_new_home = matches!(
            own.kind(),
            WorkKind::Move | WorkKind::Restore | WorkKind::Promotion
        );
        if own.error.is_empty() && has_new_home && !details.is_taken {
            if details.is_lost {
                let error = format!(
                    "its new node {} is lost: `rswarm volume inspect --cluster {}` shows the way out",
                    volume.home, volume.name
                );
                return WorkStanding::Ended(WorkOutcome { error, ..own.clone() });
            } else if !volume.is_blocked {
                return WorkStanding::Busy(format!("waiting for {} to take over", volume.home));
            }
        }
        errors.extend((!own.error.is_empty() && !errors.contains(&&own.error)).then_some(&own.error));
        match &mut ended {
            Some(sum) => {
                (sum.bytes, sum.time_ns) = (sum.bytes.saturating_add(own.bytes), sum.time_ns.max(own.time_ns))
            }
            None => ended = Some(own.clone()),
        }
    }
    let error = Vec::from_iter(errors.into_iter().map(String::as_str)).join("; ");
    ended.map_or(WorkStanding::Unknown, |outcome| {
        WorkStanding::Ended(WorkOutcome { error, ..outcome })
    })
}

impl FinishedWork {
    /// The names of the volumes.
    pub fn names(&self) -> String {
        Vec::from_iter(self.volumes.iter().map(|volume| volume.name.as_str())).join(", ")
    }

    fn time(&self) -> String {
        span(Duration::from_nanos(self.outcome.time_ns))
    }

    /// A sentence about the pause of the tasks; empty if none ran.
    pub fn pause(&self) -> String {
        match self.outcome.time_ns {
            0 => String::new(),
            _ => format!(" The tasks were paused for {}.", self.time()),
        }
    }

    /// A sentence about the stop of the services; empty if none ran.
    fn downtime(&self) -> String {
        let services = BTreeSet::from_iter(
            self.volumes
                .iter()
                .flat_map(|volume| &volume.services)
                .map(String::as_str),
        );
        let verb = match services.len() {
            _ if self.outcome.time_ns == 0 => return String::new(),
            0 => return String::new(),
            1 => "was",
            _ => "were",
        };
        format!(
            " {} {verb} down for {}.",
            Vec::from_iter(services).join(", "),
            self.time()
        )
    }

    /// The result of a move.
    pub fn moved(&self, node: &str) -> String {
        format!(
            "Moved to {node}: {} sent, checksums equal.{}",
            size(self.outcome.bytes),
            self.downtime()
        )
    }

    /// The result of a backup.
    pub fn backed_up(&self, id: &str) -> String {
        let (names, stored) = (self.names(), size(self.outcome.bytes));
        format!(
            "Made backup {id} of {names}: {stored} stored.{}{}",
            self.pause(),
            self.removals()
        )
    }

    /// A sentence for each volume of which a backup has removed older ones.
    pub fn removals(&self) -> String {
        let of_volume = |volume: &ClusterVolume| {
            let outcomes = &volume.details.as_ref()?.outcomes;
            let ids = outcomes
                .iter()
                .rfind(|own| own.number == self.outcome.number)?
                .removed
                .join(", ");
            (!ids.is_empty()).then(|| {
                format!(
                    " backup.keep has removed these backups of {}: {ids}.",
                    volume.name
                )
            })
        };
        self.volumes.iter().filter_map(of_volume).collect()
    }

    /// The result of a restore.
    pub fn restored(&self, id: &str, node: &str) -> String {
        format!(
            "Restored {} from {} on {node}.{}",
            self.names(),
            short_id(id),
            self.downtime()
        )
    }

    /// The result of a promotion.
    pub fn promoted(&self, node: &str) -> String {
        let risk = if self.outcome.is_unverified {
            " The check of its bytes was skipped, and any damage will reach standbys and backups: run the database's own check."
        } else {
            ""
        };
        format!(
            "Promoted the copy of {} on {node}. It lacks up to {} of writes.{risk}",
            self.names(),
            self.time()
        )
    }
}

#[cfg(test)]
mod tests {
    use proto::control::VolumeDetails;
    use proto::types::VolumeOrder;

    use super::*;

    fn volume(kind: WorkKind, error: Option<&str>, is_taken: bool) -> ClusterVolume {
        let outcome = |error: &str| WorkOutcome {
            number: 7,
            kind: kind.into(),
            error: error.into(),
            bytes: 5,
            ..WorkOutcome::default()
        };
        let order = VolumeOrder {
            number: 7,
            kind: kind.into(),
            id: "b1".into(),
            ..VolumeOrder::default()
        };
        let details = VolumeDetails {
            outcomes: Vec::from_iter(error.map(outcome)),
            orders: Vec::from_iter(error.is_none().then_some(order)),
            is_taken,
            ..VolumeDetails::default()
        };
        ClusterVolume {
            home: "h3".into(),
            details: Some(details),
            ..ClusterVolume::default()
        }
    }

    #[test]
    fn a_work_ends_with_its_last_volume_and_fails_with_any() {
        let backup = |error| volume(WorkKind::Backup, error, true);
        let moved = |is_taken| volume(WorkKind::Move, Some(""), is_taken);
        for (volumes, number, wanted) in [
            ([backup(Some("")), backup(None)], 7, "making backup b1"),
            ([backup(Some("")), backup(Some(""))], 7, "10 bytes, error \"\""),
            (
                [backup(Some("")), backup(Some("full"))],
                7,
                "10 bytes, error \"full\"",
            ),
            (
                [backup(Some("full")), backup(Some("full"))],
                7,
                "10 bytes, error \"full\"",
            ),
            ([backup(Some("")), backup(None)], 8, "unknown"),
            ([moved(true), moved(false)], 7, "waiting for h3 to take over"),
        ] {
            let found = match standing(&volumes, number) {
                WorkStanding::Busy(step) => step,
                WorkStanding::Ended(outcome) => format!("{} bytes, error {:?}", outcome.bytes, outcome.error),
                WorkStanding::Unknown => "unknown".into(),
            };
            assert_eq!(found, wanted);
        }
    }
}
