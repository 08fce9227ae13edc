//! Lends the mirrors to a backup, which runs beside the other steps.
//!
//! A round that is due meanwhile makes a second mirror. The lent one replaces it afterwards: the next backup knows its files as unchanged.

use std::time::Duration;

use model::object::{Moment, WorkKind};

use super::choice::{Choice, REPAIR_ATTEMPTS};
use super::group::{GroupMember, VolumeGroup, common_time, names};
use super::orders::open_order;
use super::step::VolumeStep;

/// Time after a round in which the waiting standbys begin to read, before a backup gets the mirrors.
const STANDBYS_FIRST: Duration = Duration::from_millis(500);

/// The backup that should be made or read now, beside the step of [`super::next`]. The executor ends any other backup before it does that step.
pub fn next_backup(group: &VolumeGroup) -> Option<VolumeStep> {
    let (order, members) = open_order(group, |order| order.kind.uses_repository())?;
    if order.kind == WorkKind::ReadBack {
        return Some(VolumeStep::ReadBack {
            volume: members[0].name(),
            number: order.number,
            id: order.id.clone(),
        });
    }
    let forgone = group.forgone_mirrors(order.number);
    let moment = |member: GroupMember| {
        if let Some(forgone) = &forgone {
            return Some(Moment {
                epoch: member.volume().epoch,
                at: forgone.at,
            });
        }
        member
            .local
            .lent
            .filter(|lent| lent.number == order.number)?
            .moment
    };
    common_time(&members, |member| Some(moment(member)?.at))?;
    Some(VolumeStep::BackUp {
        volume: members[0].name(),
        number: order.number,
        id: order.id.clone(),
        moment: moment(members[0])?,
        without_mirror: forgone.map(|forgone| forgone.why),
    })
}

/// Lends mirrors that have a new moment, after the standbys have read it.
pub(super) fn lend(choice: &mut Choice, members: &[GroupMember], number: u64) {
    let group = choice.group;
    let has_standbys = |_: &_| !members[0].volume().upkeep.standbys.is_empty();
    let round = (group.memory.round).filter(|round| round.ended_at <= choice.now);
    let is_served =
        (round.filter(has_standbys)).is_none_or(|round| choice.is_due(round.ended_at + STANDBYS_FIRST));
    if is_served && !members.iter().any(|member| member.local.is_read) {
        let volumes = names(members);
        choice.attempt(VolumeStep::LendMirrors { volumes, number }, number, 1);
    }
}

/// Ends the loans that no backup needs, and returns whether there is one. The next backup waits for that, and fails with it.
pub(super) fn end_loans(choice: &mut Choice) -> bool {
    let Some(step) = give_back(choice.group, |_| true) else {
        return false;
    };
    match open_order(choice.group, |order| order.kind == WorkKind::Backup) {
        Some((order, _)) => choice.attempt(step, order.number, REPAIR_ATTEMPTS),
        None => choice.want(step),
    }
    true
}

/// The step for a lent mirror that no backup reads, among the volumes that pass `is_meant`.
pub(super) fn give_back(group: &VolumeGroup, is_meant: impl Fn(GroupMember) -> bool) -> Option<VolumeStep> {
    let is_running =
        |own| matches!(next_backup(group), Some(VolumeStep::BackUp { number, .. }) if number == own);
    group.members.iter().find_map(|member| {
        let (local, volume) = (member.local, member.name());
        let lent = local
            .lent
            .filter(|lent| is_meant(*member) && !is_running(lent.number))?;
        let is_alone = local.copy.whole.is_none() && local.copy.staged.is_none();
        let is_of_use = lent.moment.is_some_and(|moment| match local.home() {
            Some(home) if home.epoch == moment.epoch => group.is_home(*member) && member.has_folder(),
            // Its own folder is gone, so this may be the last copy.
            Some(_) => is_alone && !member.is_ancestor(moment),
            None => is_alone,
        });
        match is_of_use {
            true => (!local.is_read).then_some(VolumeStep::ReturnMirror(volume, lent.number)),
            false => Some(VolumeStep::DropLentMirror(volume, lent.number)),
        }
    })
}
