//! The work of the home: seals, rounds, snapshots and backups. Removals are here too, although any node may get one.

use std::time::Duration;

use model::object::{HandoverPhase, VolumeOrder, WorkKind};
use model::volume_duty::WorkResult;

use super::backup;
use super::choice::Choice;
use super::group::{GroupMember, VolumeGroup, common_time, names};
use super::memory::passed;
use super::orders::{next_order, open_order};
use super::step::{ForgoneMirrors, VolumeStep};

/// Attempts to seal. They take three seconds, in which a `cp` or the end of a container may finish.
pub(super) const SEAL_ATTEMPTS: u32 = 6;
/// Attempts of a round for an order. A later one finds the files in the cache, and may need a shorter pause.
pub(super) const ROUND_ATTEMPTS: u32 = 3;

/// Time between two rounds by snapshot during a move. The stopped tasks wait until all later changes are read.
const MOVE_INTERVAL: Duration = Duration::from_secs(4);

/// Why the home cannot give the contents of a group to anybody.
pub(super) fn lack(mine: &[GroupMember]) -> Option<String> {
    let name = mine.iter().find(|member| !member.has_folder())?.name();
    Some(format!(
        "the node of volume {name} does not have its folder: if no task has used the volume there yet, start one; otherwise see `rswarm volume ls --cluster`"
    ))
}

/// Seals the folders for a handover, and unseals them when it has ended and this node is still the home.
pub(super) fn seals(choice: &mut Choice) {
    let group = choice.group;
    let ended = group.those(|member| {
        // A duty with a lower number is older than the handover, which may have succeeded.
        let has_ended = |number| {
            member.volume().upkeep.last_work >= number && member.handover().is_none_or(|h| h.number != number)
        };
        group.is_home(member)
            && member.has_folder()
            && member.local.seal().is_some_and(|seal| has_ended(seal.number))
    });
    if !ended.is_empty() {
        return choice.want(VolumeStep::Unseal(names(&ended)));
    }
    let Some((handover, mut members)) = group.handover() else {
        return;
    };
    let (number, is_restore) = (handover.number, handover.kind == WorkKind::Restore);
    members.retain(|member| group.is_home(*member));
    if let Some(why) = lack(&members).filter(|_| !is_restore) {
        return choice.give_up(number, why);
    }
    if let Some(why) = members.iter().find_map(|member| member.hindrance()) {
        return choice.give_up(number, why);
    }
    if handover.phase != HandoverPhase::Finishing {
        return;
    }
    members.retain(|member| member.has_folder());
    let (sealed, open): (Vec<GroupMember>, _) =
        members.iter().partition(|member| member.local.seal().is_some());
    let mut seals = sealed
        .iter()
        .filter_map(|member| member.local.seal())
        .filter(|seal| seal.number == number);
    if !open.is_empty() {
        let at = seals
            .next()
            .map_or_else(|| group.moment_time(choice.now), |seal| seal.contents.moment.at);
        choice.attempt(
            VolumeStep::Seal {
                volumes: names(&open),
                number,
                at,
            },
            number,
            SEAL_ATTEMPTS,
        );
    } else if !is_restore && seals.any(|seal| seal.contents.checksum.is_empty()) {
        choice.attempt(VolumeStep::Checksum(names(&sealed)), number, 1);
    }
}

/// Does the part of the home in a move, and ends the work that needs a write. A restore on another node needs nothing from this one.
pub(super) fn on_read_only_disk(choice: &mut Choice, why: String) {
    let group = choice.group;
    match group
        .handover()
        .filter(|(handover, _)| handover.kind == WorkKind::Restore)
    {
        Some((restore, _)) if restore.target == group.me => choice.give_up(restore.number, why.clone()),
        Some(_) => {}
        None => seals(choice),
    }
    if let Some((order, _)) = open_order(group, |order| !order.kind.uses_repository()) {
        choice.give_up(order.number, why.clone());
    }
    choice.complain(why);
}

/// The round, unless the mirrors must stay as they are. A moment after a seal would not be an ancestor of the next epoch.
fn round(group: &VolumeGroup, mine: &[GroupMember]) -> Option<VolumeStep> {
    let is_finishing = |member: &GroupMember| {
        member
            .handover()
            .is_some_and(|h| h.phase == HandoverPhase::Finishing)
    };
    let is_held =
        |member: &GroupMember| member.local.is_read || member.local.seal().is_some() || is_finishing(member);
    let upkeeps = group.members.iter().map(|member| &member.volume().upkeep);
    let max_pause = upkeeps
        .clone()
        .map(|upkeep| upkeep.protection.pause_limit())
        .min()?;
    let after_work = upkeeps.map(|upkeep| upkeep.last_work).max()?;
    (!mine.iter().any(is_held)).then(|| VolumeStep::Round {
        volumes: names(mine),
        max_pause,
        after_work,
    })
}

/// Whether the mirrors have one moment, with all writes from before a work began.
fn is_fresh(group: &VolumeGroup, mine: &[GroupMember], number: u64) -> bool {
    common_time(mine, GroupMember::copy_time).is_some()
        && group.memory.round.is_some_and(|round| round.after_work >= number)
}

/// Renews the mirrors for the standbys. On btrfs, a move gets them too, so that its last scan reads only the changed blocks.
pub(super) fn rounds(choice: &mut Choice) {
    let group = choice.group;
    let mine = group.those(|member| group.is_home(member));
    let moves = group
        .handover()
        .map(|(handover, _)| handover)
        .filter(|handover| handover.kind != WorkKind::Restore);
    let is_cheap = |member: &GroupMember| {
        let copy = &member.local.copy;
        member.local.has_room_for_snapshot && (copy.is_snapshot || copy.whole.is_none())
    };
    let helps_move = moves.is_some() && !mine.is_empty() && mine.iter().all(is_cheap);
    if !helps_move
        && mine
            .iter()
            .all(|member| member.volume().upkeep.standbys.is_empty())
    {
        return;
    }
    if let Some(why) = lack(&mine) {
        return choice.complain(why);
    }
    let Some(step) = round(group, &mine) else { return };
    let to_standby = moves.filter(|handover| mine[0].volume().upkeep.standbys.contains(&handover.target));
    let is_awaited = to_standby.is_some_and(|handover| !is_fresh(group, &mine, handover.number));
    let interval =
        if (helps_move || to_standby.is_some()) && mine.iter().all(|member| member.local.copy.is_snapshot) {
            group.interval().min(MOVE_INTERVAL)
        } else {
            group.interval()
        };
    let due = common_time(&mine, GroupMember::round_time).map(|at| match group.memory.round {
        // After a long round, the standbys need time to begin their pulls.
        Some(last) => (at + interval).clamp(last.ended_at + interval / 2, last.ended_at + interval),
        None => at + interval,
    });
    let is_last = group.memory.last_round_from > common_time(&mine, GroupMember::round_time);
    if is_awaited || is_last || due.is_none_or(|due| choice.is_due(due)) {
        choice.want(step);
    }
}

/// Works on the oldest order.
pub(super) fn orders(choice: &mut Choice) {
    let group = choice.group;
    let Some((order, members)) = next_order(group) else {
        return;
    };
    let (number, id) = (order.number, order.id.clone());
    if order.kind == WorkKind::Removal {
        return remove(choice, order, &members);
    }
    let is_snapshot = order.kind == WorkKind::Snapshot;
    let saved = |member: GroupMember| member.local.snapshots.get(&id).copied();
    // A snapshot for this order has a time from its number on.
    let is_used = |member: &&GroupMember| {
        saved(**member).is_some_and(|moment| moment.at.0 < number) || member.local.diverged.contains(&id)
    };
    if let Some(member) = members.iter().find(is_used).filter(|_| is_snapshot) {
        let name = member.name();
        return choice.give_up(
            number,
            format!("volume {name} has a snapshot {id} already: choose another ID, or remove that one first"),
        );
    }
    if is_snapshot && common_time(&members, |member| Some(saved(member)?.at)).is_some() {
        let (moment, bytes, pause) = (saved(members[0]), group.memory.saved, group.memory.pause());
        return choice.want(VolumeStep::Conclude(WorkResult {
            number,
            error: String::new(),
            moment,
            bytes,
            pause,
            removed: Vec::new(),
        }));
    }
    let mine = group.those(|member| group.is_home(member));
    if let Some(why) = lack(&mine) {
        return choice.give_up(number, why);
    }
    if !is_fresh(group, &mine, number) {
        if !backup::end_loans(choice)
            && let Some(step) = round(group, &mine)
            && let Err(why) = choice.try_step(step, ROUND_ATTEMPTS)
        {
            if is_snapshot {
                return choice.give_up(number, why);
            }
            let at = group.moment_time(choice.now);
            choice.want(VolumeStep::ForgoMirrors(ForgoneMirrors { number, at, why }));
        }
    } else if is_snapshot {
        let volumes = names(&members);
        choice.attempt(VolumeStep::SaveSnapshot { volumes, number, id }, number, 1);
    } else {
        backup::lend(choice, &members, number);
    }
}

fn remove(choice: &mut Choice, order: &VolumeOrder, members: &[GroupMember]) {
    let (number, id) = (order.number, order.id.clone());
    // A late duty must not remove a later snapshot with the same ID.
    let has_it = |member: &&GroupMember| {
        member.local.diverged.contains(&id)
            || member
                .local
                .snapshots
                .get(&id)
                .is_some_and(|moment| moment.at.0 <= number)
    };
    let volumes: Vec<String> = members
        .iter()
        .filter(has_it)
        .map(|member| member.name())
        .collect();
    if !volumes.is_empty() {
        choice.attempt(VolumeStep::RemoveSaved { volumes, number, id }, number, 1);
    } else if let Some(member) = members
        .iter()
        .find(|member| member.local.snapshots.contains_key(&id))
    {
        let name = member.name();
        choice.give_up(
            number,
            format!(
                "snapshot {id} of volume {name} is newer than the order to remove it: repeat the command"
            ),
        );
    } else {
        choice.want(VolumeStep::Conclude(passed(number)));
    }
}
