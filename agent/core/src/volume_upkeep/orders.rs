//! Finds the snapshots, backups, verifications and removals that a node still has to do.

use model::object::{VolumeOrder, WorkKind};

use super::group::{GroupMember, VolumeGroup};

/// An order without a result, and the volumes for which it lacks one.
pub(super) type OpenOrder<'a> = (&'a VolumeOrder, Vec<GroupMember<'a>>);

/// The order that gets the next step. Backups need none while one has the mirrors, reads the folders, or is read back.
pub(super) fn next_order<'a>(group: &VolumeGroup<'a>) -> Option<OpenOrder<'a>> {
    let is_lent = group.members.iter().any(|member| member.local.lent.is_some());
    let is_reading = open_order(group, |order| order.kind.uses_repository()).is_some_and(|(order, _)| {
        order.kind == WorkKind::ReadBack || group.forgone_mirrors(order.number).is_some()
    });
    open_order(group, |order| {
        let must_wait = order.kind == WorkKind::Backup && (is_lent || is_reading);
        !must_wait && !matches!(order.kind, WorkKind::Verification | WorkKind::ReadBack)
    })
}

/// The oldest open order for this node that passes `is_meant`.
pub(super) fn open_order<'a>(
    group: &VolumeGroup<'a>,
    is_meant: impl Fn(&VolumeOrder) -> bool,
) -> Option<OpenOrder<'a>> {
    let open = |member: GroupMember<'a>| {
        let volume = member.volume();
        volume.upkeep.orders.iter().filter(move |order| {
            let has_part = order.kind != WorkKind::Backup || volume.upkeep.protection.backup.is_some();
            let is_mine = match order.kind == WorkKind::Verification {
                true => group.is_standby(member),
                false => order.node.or(volume.home) == Some(group.me),
            };
            has_part && is_mine && group.memory.result(order.number, &volume.name).is_none()
        })
    };
    let order = group
        .members
        .iter()
        .flat_map(|member| open(*member))
        .filter(|order| is_meant(order))
        .min_by_key(|order| order.number)?;
    Some((
        order,
        group.those(|member| open(member).any(|own| own.number == order.number)),
    ))
}
