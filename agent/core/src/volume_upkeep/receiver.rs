//! The work of a standby, and of the target of a handover.

use std::time::Duration;

use model::Timestamp;
use model::object::{Handover, HandoverPhase, VolumeRole, WorkKind};

use super::choice::Choice;
use super::folders::mounted;
use super::group::{GroupMember, VolumeGroup, common_time, names};
use super::local::DataFolder;
use super::step::{PullRequest, PullSource, VolumeStep};
use super::verification;

/// A standby that is the target of a move waits so long for a new moment. If the rounds fail, the move goes on with a longer stop.
pub(super) const ROUND_PATIENCE: Duration = Duration::from_secs(30);
/// Attempts of a pull or a fetch of images for a handover.
pub(super) const ATTEMPTS: u32 = 3;

fn pull(members: &[GroupMember], source: PullSource) -> VolumeStep {
    let volumes = members
        .iter()
        .map(|member| (member.name(), member.volume().epoch))
        .collect();
    VolumeStep::Pull(PullRequest { volumes, source })
}

/// The fetch of the images, unless it has succeeded.
fn fetch(group: &VolumeGroup, number: u64) -> Option<VolumeStep> {
    let mut images: Vec<String> = group
        .members
        .iter()
        .flat_map(|member| member.duty.images.clone())
        .collect();
    images.sort();
    images.dedup();
    let step = (!images.is_empty()).then_some(VolumeStep::FetchImages { images, number })?;
    (group.memory.fetched.as_ref() != Some(&step)).then_some(step)
}

/// Whether a standby has failed to fetch its images, for a reason that lasts.
pub(super) fn lacks_image(group: &VolumeGroup) -> bool {
    let setback = fetch(group, 0).and_then(|step| group.memory.setback(&step));
    setback.is_some_and(|setback| !setback.failure.is_transient)
}

/// The time of the copies, if the node is a standby that could be promoted.
fn standby_time(group: &VolumeGroup, members: &[GroupMember]) -> Option<Timestamp> {
    common_time(members, |member| {
        Some(
            member
                .local
                .copy_moment()
                .filter(|_| group.is_standby(member))?
                .at,
        )
    })
}

/// Why the node cannot become the home.
fn refusal(group: &VolumeGroup, handover: &Handover, member: GroupMember) -> Option<String> {
    let name = member.name();
    let is_home = group.is_home(member);
    let is_new = matches!(member.volume().role, VolumeRole::Create | VolumeRole::Reset);
    let other_files = || {
        format!(
            "the target has other files in a volume {name}: save them and run `rswarm volume rm {name}` there, or choose another node"
        )
    };
    match member.local.folder {
        DataFolder::Mounted => Some(mounted(&name)),
        // These files only have the same name. As a diverged copy, they would belong to the owner of the volume.
        DataFolder::Stray if !is_home || is_new => Some(other_files()),
        // A restore keeps such files as a diverged copy.
        DataFolder::Claimed(_) if handover.kind != WorkKind::Restore && !is_home => Some(other_files()),
        DataFolder::Stray
        | DataFolder::Claimed(_)
        | DataFolder::Missing
        | DataFolder::Arriving
        | DataFolder::Unreadable(_) => member.hindrance(),
    }
}

/// What the target must still do before the tasks stop.
#[expect(clippy::large_enum_variant, reason = "it is returned and taken apart at once")]
enum Preparation {
    Step(VolumeStep, u32),
    /// A standby waits for a new moment until this time.
    Moment(Timestamp),
    Done,
}

/// Whether the home has a mirror that neither a standby nor an order needs. A restore takes its space, and would outdate it anyway.
fn has_idle_mirror(group: &VolumeGroup, member: GroupMember) -> bool {
    let (local, upkeep) = (member.local, &member.volume().upkeep);
    let is_needed = local.is_read || !upkeep.standbys.is_empty() || !upkeep.orders.is_empty();
    group.is_home(member) && member.has_folder() && local.copy.has_files && !is_needed
}

fn preparation(
    group: &VolumeGroup,
    handover: &Handover,
    members: &[GroupMember],
    now: Timestamp,
) -> Preparation {
    let number = handover.number;
    // An image that cannot be fetched ends the handover, so it comes before the long copy.
    if let Some(step) = fetch(group, number) {
        return Preparation::Step(step, ATTEMPTS);
    }
    if handover.kind == WorkKind::Restore {
        let unfilled = members
            .iter()
            .filter(|member| member.local.restoring.get(&number) != Some(&true));
        let mut steps = unfilled.filter_map(|member| {
            let source = member.handover()?.restore.clone()?;
            if has_idle_mirror(group, *member) {
                return Some(Preparation::Step(VolumeStep::DropCopy(member.name()), 1));
            }
            Some(Preparation::Step(
                VolumeStep::Restore {
                    volume: member.name(),
                    number,
                    source,
                },
                1,
            ))
        });
        return steps.next().unwrap_or(Preparation::Done);
    }
    let transfer = group.memory.transfer(number);
    // A live pass checks each block that it writes. Older files may have rotted.
    let has_begun = transfer.stock_taken_at.is_some() || transfer.passes > 0;
    let mut old = members.to_vec();
    old.retain(|member| member.local.copy.has_files);
    if handover.phase == HandoverPhase::Copying && !has_begun && !old.is_empty() {
        let volumes = names(&old);
        return Preparation::Step(VolumeStep::TakeStock { volumes, number }, ATTEMPTS);
    }
    let limit = transfer.stock_taken_at.unwrap_or(handover.began_at) + ROUND_PATIENCE;
    match standby_time(group, members) {
        Some(at) if at < handover.began_at && now < limit => Preparation::Moment(limit),
        None if !transfer.has_settled => Preparation::Step(pull(members, PullSource::Live(number)), ATTEMPTS),
        Some(_) | None => Preparation::Done,
    }
}

fn own_handover<'a>(group: &VolumeGroup<'a>) -> Option<(&'a Handover, Vec<GroupMember<'a>>)> {
    group
        .handover()
        .filter(|(handover, _)| handover.target == group.me)
}

/// The number of the handover for which the tasks may stop; 0: none.
pub(super) fn prepared_for(group: &VolumeGroup, now: Timestamp) -> u64 {
    let prepared = own_handover(group).filter(|(handover, members)| {
        members
            .iter()
            .all(|member| refusal(group, handover, *member).is_none())
            && matches!(preparation(group, handover, members, now), Preparation::Done)
    });
    prepared.map_or(0, |(handover, _)| handover.number)
}

/// Does the part of the target.
pub(super) fn target(choice: &mut Choice) {
    let group = choice.group;
    let Some((handover, members)) = own_handover(group) else {
        return;
    };
    let number = handover.number;
    if let Some(why) = members
        .iter()
        .find_map(|member| refusal(group, handover, *member))
    {
        return choice.give_up(number, why);
    }
    if handover.phase == HandoverPhase::Copying || handover.kind == WorkKind::Restore {
        match preparation(group, handover, &members, choice.now) {
            Preparation::Step(step, attempts) => choice.attempt(step, number, attempts),
            Preparation::Moment(limit) => _ = choice.is_due(limit),
            Preparation::Done => {}
        }
    } else if handover.phase == HandoverPhase::Finishing && !group.memory.transfer(number).has_sealed {
        choice.attempt(pull(&members, PullSource::Sealed(number)), number, ATTEMPTS);
    }
}

/// Keeps the copies of a standby up to date.
pub(super) fn standby(choice: &mut Choice) {
    let group = choice.group;
    let Some(home) = group
        .members
        .iter()
        .find(|member| group.is_standby(**member))
        .map(|member| member.volume().home)
    else {
        return;
    };
    let members = group.those(|member| group.is_standby(member) && member.volume().home == home);
    let is_whole = standby_time(group, &members).is_some();
    match own_handover(group) {
        // A moment of the mirror is older than live or sealed contents.
        Some((handover, _))
            if handover.kind != WorkKind::Restore
                && (!is_whole || handover.phase == HandoverPhase::Finishing) =>
        {
            return;
        }
        Some(_) => {}
        // The images come first, because only the home may have them, and a whole copy looks ready for a failover.
        None => fetch(group, 0).into_iter().for_each(|step| choice.want(step)),
    }
    verification::before_pull(choice);
    if members.iter().all(|member| !member.duty.home_address.is_empty()) {
        // Copies with different times must all advance, so the latest one counts.
        let after = members.iter().filter_map(|member| member.copy_time()).max();
        // A damaged copy is mended from the moment of the others, and does not wait for the next round.
        let is_damaged = members.iter().any(|member| group.damage(*member).is_some());
        let after = after.map(|at| at - Duration::from_millis(is_damaged.into()));
        choice.want(pull(&members, PullSource::Mirror(after)));
    }
    verification::after_pull(choice);
}
