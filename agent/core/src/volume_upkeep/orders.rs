//! Finds the snapshots, backups and removals that a node still has to do.

use model::object::{VolumeOrder, WorkKind};

use super::group::{GroupMember, VolumeGroup};

/// An order without a result, and the volumes for which it lacks one.
type OpenOrder<'a> = (&'a VolumeOrder, Vec<GroupMember<'a>>);

/// The order that gets the next step. Backups need none while one has the mirrors.
pub(super) fn next_order<'a>(group: &VolumeGroup<'a>) -> Option<OpenOrder<'a>> {
    let is_lent = group.members.iter().any(|member| member.local.lent.is_some());
    open_order(group, |order| !is_lent || order.kind != WorkKind::Backup)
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
            has_part
                && order.node.or(volume.home) == Some(group.me)
                && group.memory.result(order.number, &volume.name).is_none()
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
