//! The problems of volumes, their standbys and their backups.

use std::time::Duration;

use model::Timestamp;
use model::cron::CronSchedule;
use model::object::{Cluster, Volume, WorkKind, WorkOutcome};
use model::problem::ProblemKind as K;
use model::units::format_duration;

use super::findings::{
    Findings, LISTED_MIN, RawProblem, is_near, limited, object, service_object, users_of_failed,
};
use super::observed::Observed;
use crate::network::routes::secret_named;
use crate::state::State;
use crate::state::volumes::{host_name, owner};
use crate::volumes::replication::{VolumeCondition, conditions, in_seconds};

/// Time that a backup may take before its due time counts as missed.
const BACKUP_TIME: Duration = Duration::from_secs(3600);
/// Time that the nodes need to report to a new leader. Until then, a missing report ends no problem.
const REPORT_TIME: Duration = Duration::from_secs(15);
/// Number of failed backups in a row that is critical for a volume without a backup, which has no age to judge.
const FAILURES_CRITICAL: usize = 3;
/// Time for which a failover stays in the list. It is an event, and nothing that an operator could end.
const FAILOVER_TIME: Duration = Duration::from_secs(15 * 60);
const INSPECT: &str = "inspect --cluster";

/// Returns the number of volumes that were judged. Tasks that are not ready mount the volumes in `awaited`.
pub(super) fn find(state: &State, observed: &Observed<'_>, awaited: &[&String], out: &mut Findings) -> usize {
    let all = conditions(state, observed.volumes, awaited, observed.now);
    if observed
        .volumes
        .is_none_or(|reports| observed.now.since(reports.since()) < REPORT_TIME)
    {
        for condition in all.iter().filter(|condition| condition.is_reported) {
            for kind in [K::VolumeUnavailable, K::VolumeNearSize, K::PauseNearLimit] {
                out.judged.insert((kind, condition.volume.name.clone()));
            }
        }
        for kind in [
            K::VolumeUnavailable,
            K::StandbyDamaged,
            K::VolumeNearSize,
            K::PauseNearLimit,
            K::CopyDiverged,
        ] {
            out.cannot_tell(kind, "");
        }
    }
    for condition in &all {
        of_home(state, condition, awaited, out);
        of_pause(state, condition, out);
        of_failover(state, condition.volume, observed.now, out);
        of_copies(state, observed, condition, out);
        of_backups(state, condition, observed.wall_clock, out);
    }
    all.len()
}

/// Adds a problem whose summary ends with `what`. A silent home explains every problem of its volumes.
fn add<'a>(
    out: &'a mut Findings,
    state: &State,
    volume: &Volume,
    kind: K,
    what: &str,
    verb: &str,
) -> &'a mut RawProblem {
    let name = &volume.name;
    let own = object("volume", name, owner::of(state, name).stack());
    out.add(
        kind,
        own,
        format!("Volume {name} {what}"),
        format!("rswarm volume {verb} {name}"),
    )
    .needs(volume.home.as_slice())
}

fn of_home(state: &State, condition: &VolumeCondition<'_>, awaited: &[&String], out: &mut Findings) {
    let (volume, details) = (condition.volume, &condition.details);
    // A drained home is no problem while the tasks run on, or while none is wanted.
    if let Some(why) = condition
        .blockage
        .as_ref()
        .filter(|_| details.is_lost || awaited.contains(&&volume.name))
    {
        let raw = add(
            out,
            state,
            volume,
            K::VolumeUnavailable,
            "cannot be used",
            INSPECT,
        );
        raw.critical_if(true).because(why).disks.extend(volume.home);
        if let Some(command) = condition.remedy.clone() {
            raw.problem.command.clone_from(&command);
            raw.remedy(command);
        }
        // A task that runs on a broken disk looks ready.
        let lost = volume.home.into_iter().filter(|_| details.is_lost);
        raw.problem
            .affected
            .extend(lost.flat_map(|home| users_of_failed(state, home, &volume.name)));
        if let Some(service) = condition.serving.and_then(|id| state.service(id)) {
            let mut own = service_object(service);
            own.remedy = format!("rswarm service why {}", own.name);
            raw.problem.affected.push(own);
        }
    }
    let is_over = volume.size.0 > 0 && details.used.0 > volume.size.0;
    if is_over && awaited.contains(&&volume.name) {
        add(out, state, volume, K::VolumeUnavailable, "is full", INSPECT)
            .critical_if(true)
            .because(&format!(
                "it holds more than its size of {}, so its tasks wait: raise its size, or delete files",
                volume.size
            ));
        out.hidden.insert((K::VolumeNearSize, volume.name.clone()));
    } else if is_near(details.used, volume.size) {
        add(out, state, volume, K::VolumeNearSize, "is near its size", INSPECT).because(&format!(
            "it uses more than 90 % of {}, and its tasks stop at the limit: raise its size, or delete files",
            volume.size
        ));
    }
    let drill = (state.is_drill() && volume.backup().is_some()).then_some(Cluster::DRILL_ADVICE);
    let unfit = condition.unfit.first().filter(|_| !volume.upkeep.is_late);
    if let Some(why) = drill.or(condition.ineffective.first().or(unfit).map(String::as_str)) {
        add(
            out,
            state,
            volume,
            K::ProtectionIneffective,
            "is not protected as its settings say",
            INSPECT,
        )
        .because(why)
        .needs(&volume.upkeep.standbys);
    }
}

/// A pause varies with the load of the host, so half of the limit is near to it.
fn of_pause(state: &State, condition: &VolumeCondition<'_>, out: &mut Findings) {
    let (volume, protection) = (condition.volume, &condition.volume.upkeep.protection);
    let (is_protected, limit) = (
        protection.copies() > 0 || volume.backup().is_some(),
        protection.pause_limit(),
    );
    if is_protected && condition.details.pause > limit / 2 {
        add(out, state, volume, K::PauseNearLimit, "freezes its tasks for almost too long", INSPECT).because(&format!(
            "each sync and each backup freezes the tasks for a moment. The last such pause took more than half of max_pause ({}), and syncs and backups fail above that limit: raise max_pause, also on the other volumes of its service. Large files need no long pause in a subvolume of btrfs",
            format_duration(limit)
        ));
    } else if !condition.details.move_warning.is_empty() && !condition.details.is_lost {
        add(
            out,
            state,
            volume,
            K::PauseNearLimit,
            "freezes its tasks for longer on its new node",
            INSPECT,
        )
        .because(&condition.details.move_warning);
    }
}

fn of_failover(state: &State, volume: &Volume, now: Timestamp, out: &mut Findings) {
    let listed = limited(state, FAILOVER_TIME) + LISTED_MIN;
    let is_news =
        |o: &&WorkOutcome| o.kind == WorkKind::Failover && !o.time.is_zero() && now.since(o.at) < listed;
    let Some(failover) = volume.upkeep.outcomes.iter().rfind(is_news) else {
        return;
    };
    let what = format!(
        "has failed over, and lacks up to {} of writes",
        in_seconds(failover.time)
    );
    let host = failover
        .node
        .map(|node| host_name(state, node))
        .unwrap_or_default();
    let cause = format!(
        "the standby on {host} has taken over at {:.19} UTC. If the former node returns, it keeps the missing writes as a diverged copy",
        failover.at.rfc3339().replace('T', " ")
    );
    let raw = add(out, state, volume, K::WritesLost, &what, "history");
    // Receivers are told of each failover, also while the one before is listed.
    raw.problem.subject = format!("{} failover {}", volume.name, failover.number);
    raw.critical_if(true).because(&cause).since(failover.at);
}

fn of_copies(state: &State, observed: &Observed<'_>, condition: &VolumeCondition<'_>, out: &mut Findings) {
    let (volume, details) = (condition.volume, &condition.details);
    let (upkeep, wanted) = (&volume.upkeep, volume.upkeep.protection.copies() as usize);
    if upkeep.is_late {
        let mut nodes = upkeep.standbys.clone();
        let cause = if nodes.len() < wanted {
            nodes.extend(upkeep.leftovers.iter().map(|left| left.node));
            format!("it has {} of {wanted} standbys", upkeep.standbys.len())
        } else if let Some(why) = condition.unfit.first() {
            why.clone()
        } else {
            "a standby lacks an image, or more writes than max_loss allows".to_owned()
        };
        add(
            out,
            state,
            volume,
            K::StandbyLate,
            "lacks a current standby",
            INSPECT,
        )
        .because(&cause)
        .needs(&nodes);
    }
    for copy in details.copies.iter().filter(|copy| copy.is_standby) {
        if observed
            .volumes
            .is_some_and(|reports| reports.get(copy.node, &volume.name).is_none())
        {
            out.cannot_tell(K::StandbyDamaged, &volume.name);
            out.cannot_tell(K::CopyDiverged, &volume.name);
        } else if copy.damaged_at > copy.proven_at {
            add(
                out,
                state,
                volume,
                K::StandbyDamaged,
                "has a damaged standby",
                "verify",
            )
            .because(&format!(
                "a check has found wrong bytes on {}: look at its disk",
                copy.host
            ));
        }
    }
    if details.diverged > 0 {
        add(
            out,
            state,
            volume,
            K::CopyDiverged,
            "has a diverged copy",
            "history",
        )
        .because("a node keeps files that may have writes that the volume's node lacks: if you do not need them, delete them with `rswarm volume snapshot --rm`");
    }
}

fn of_backups(state: &State, condition: &VolumeCondition<'_>, wall_clock: Timestamp, out: &mut Findings) {
    let (volume, upkeep) = (condition.volume, &condition.volume.upkeep);
    let Some(backup) = volume.backup().filter(|_| !state.is_drill()) else {
        return;
    };
    // A removed stack takes its secret along. That is one problem, which `of_home` adds.
    let is_left_over = !condition.is_mounted
        && secret_named(state, &backup.secret).is_none()
        && owner::of(state, &volume.name).stack().is_some();
    if !is_left_over && !condition.details.backup_error.is_empty() {
        let attempts = upkeep
            .outcomes
            .iter()
            .rev()
            .filter(|o| o.kind == WorkKind::Backup);
        let failures = attempts.take_while(|o| !o.error.is_empty()).count();
        add(
            out,
            state,
            volume,
            K::BackupFailed,
            "could not be backed up",
            "backup",
        )
        .critical_if(upkeep.last_backup.is_none() && failures >= FAILURES_CRITICAL)
        .because(&condition.details.backup_error);
    }
    if !upkeep.read_back_error.is_empty() {
        add(
            out,
            state,
            volume,
            K::BackupNotProven,
            "has a backup that could not be read back",
            "verify --backup",
        )
        .critical_if(true)
        .because(&upkeep.read_back_error);
    }
    // The admission has checked the schedule.
    if let Some(last) = upkeep.last_backup.filter(|_| upkeep.next_backup.is_some())
        && !is_left_over
        && let Ok(schedule) = CronSchedule::new(&backup.schedule, &backup.timezone)
        && let Some(second) = schedule.next(last).and_then(|first| schedule.next(first))
        && wall_clock.since(second) > BACKUP_TIME
    {
        add(
            out,
            state,
            volume,
            K::BackupOld,
            "has missed two backups or more",
            "backup",
        )
        .critical_if(true)
        .because(&format!("its newest backup is from {:.10}", last.rfc3339()))
        .since(second + BACKUP_TIME);
    }
}
