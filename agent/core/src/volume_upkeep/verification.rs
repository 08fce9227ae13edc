//! Decides when a standby checks all bytes of its copies. Short parts of a check take turns with pulls, so that rounds go on.

use std::time::Duration;

use model::Timestamp;
use model::object::WorkKind;

use super::choice::Choice;
use super::group::{GroupMember, VolumeGroup, common_time, names};
use super::orders::{OpenOrder, open_order};
use super::step::VolumeStep;

/// Attempts of a part of a check for an order.
const ATTEMPTS: u32 = 3;
/// Longest time between damage and the next check. A disk that damages each copy must not keep the standby from its rounds.
const RECHECK_AFTER: Duration = Duration::from_secs(3600);
/// Time for which a pull between two parts waits for the home, while no round is due.
const PEEK: Duration = Duration::from_millis(500);

/// The order to verify that this node has not finished.
pub(super) fn order<'a>(group: &VolumeGroup<'a>) -> Option<OpenOrder<'a>> {
    open_order(group, |order| order.kind == WorkKind::Verification)
}

/// When the schedule wants the next check of a copy.
fn due(group: &VolumeGroup, member: GroupMember) -> Option<Timestamp> {
    let (volume, copy) = (member.volume(), &member.local.copy);
    let period = volume.upkeep.protection.standby?.verify_period();
    match (copy.proven_at, group.memory.damages.get(&volume.name)) {
        (Some(at), _) => Some(at + period),
        (None, Some(damage)) => Some(damage.at + period.min(RECHECK_AFTER)),
        (None, None) => Some(copy.made_at? + period),
    }
}

/// The volume to check now, and the number of its order or 0.
fn wanted(choice: &mut Choice) -> Option<(String, u64)> {
    let group = choice.group;
    if due_proof(group).is_some() {
        return None;
    }
    let is_ready = |member: &GroupMember| {
        group.is_standby(*member) && member.local.copy.whole.is_some() && member.handover().is_none()
    };
    if let Some((order, members)) = order(group) {
        return Some((members.into_iter().find(is_ready)?.name(), order.number));
    }
    let ready = group.members.iter().copied().filter(is_ready);
    let (at, member) = ready
        .filter_map(|member| Some((due(group, member)?, member)))
        .min_by_key(|(at, _)| *at)?;
    choice.is_due(at).then(|| (member.name(), 0))
}

fn want(choice: &mut Choice, (volume, number): (String, u64)) {
    match number {
        0 => choice.want(VolumeStep::Verify { volume, number }),
        _ => choice.attempt(VolumeStep::Verify { volume, number }, number, ATTEMPTS),
    }
}

/// Wants the next part of a check, unless the pull has its turn.
pub(super) fn before_pull(choice: &mut Choice) {
    let checked_for = choice.group.memory.checked_for;
    if let Some(check) = wanted(choice).filter(|(_, number)| checked_for != Some(*number)) {
        want(choice, check);
    }
}

/// Wants the next part of a check while the pull waits after a failure, and tells about damage.
pub(super) fn after_pull(choice: &mut Choice) {
    let group = choice.group;
    if let Some(check) = wanted(choice) {
        want(choice, check);
    }
    if let Some(why) = group.members.iter().find_map(|member| group.damage(*member)) {
        choice.complain(format!(
            "{why}: the standby fetches the right bytes from the volume's node"
        ));
    }
}

impl VolumeGroup<'_> {
    /// The damage that a check has found, until a pull has mended it.
    pub(super) fn damage(&self, member: GroupMember) -> Option<&str> {
        let damage = self.memory.damages.get(&member.volume().name)?;
        member.local.copy.whole.is_none().then_some(damage.why.as_str())
    }

    /// The time after which a pull of the mirrors stops waiting for an offer, because a check should go on; `None`: it waits as usual.
    /// When a round is due, the pull waits, so that a slow home holds up the check and not the copy.
    pub fn pull_patience(&self, now: Timestamp) -> Option<Duration> {
        let is_recent =
            |member: &GroupMember| member.copy_time().is_some_and(|at| now < at + self.interval());
        let is_checking = wanted(&mut Choice::new(self, now)).is_some();
        (is_checking && self.members.iter().all(is_recent) || due_proof(self).is_some()).then_some(PEEK)
    }
}

/// The proof that a promotion needs. One that has succeeded counts only while the home is away.
pub(super) fn proof(group: &VolumeGroup) -> Option<VolumeStep> {
    let copies = group.those(|member| !group.is_home(member));
    let at = common_time(&copies, |member| Some(member.local.copy_moment()?.at))?;
    let step = VolumeStep::Prove(names(&copies), at);
    (!group.is_home_away() || group.memory.proven.as_ref() != Some(&step)).then_some(step)
}

/// The proof, if it is needed now.
pub(super) fn due_proof(group: &VolumeGroup) -> Option<VolumeStep> {
    proof(group).filter(|_| group.is_home_away())
}

/// The proof that a promoted node still needs before it takes its copies. No duty has asked for one if the old home is up.
pub(super) fn late_proof(group: &VolumeGroup) -> Option<VolumeStep> {
    use WorkKind::{Drain, Failover, Move, Promotion, Restore};
    let copies = group.those(|member| {
        let mut outcomes = member.volume().upkeep.outcomes.iter();
        let arrival = outcomes.rfind(|own| matches!(own.kind, Move | Drain | Restore | Promotion | Failover));
        let needs_proof =
            arrival.is_some_and(|own| matches!(own.kind, Promotion | Failover) && !own.is_unverified);
        member.origin(group.me).is_some() && needs_proof
    });
    let at = copies.first()?.local.copy_moment()?.at;
    let is_proven = matches!(&group.memory.proven, Some(VolumeStep::Prove(_, own)) if *own == at);
    (!is_proven).then(|| VolumeStep::Prove(names(&copies), at))
}
