//! A group of volumes as one node sees it: the duties, the folders, and the part of the node.

use std::time::Duration;

use model::object::{Handover, Moment, Origin, Volume, VolumeRole, WorkKind};
use model::spec::STANDBY_INTERVAL_DEFAULT;
use model::volume_duty::{Contents, VolumeDuty};
use model::{NodeId, Timestamp};

use super::local::{DataFolder, LocalVolume};
use super::memory::UpkeepMemory;
use super::step::ForgoneMirrors;

/// One volume of a group.
#[derive(Debug, Clone, Copy)]
pub struct GroupMember<'a> {
    /// What the managers say about it.
    pub duty: &'a VolumeDuty,
    /// What the node has of it.
    pub local: &'a LocalVolume,
}

/// All that a decision about a group depends on.
#[derive(Debug, Clone)]
pub struct VolumeGroup<'a> {
    /// This node.
    pub me: NodeId,
    /// The volumes with the same [`Volume::group`], in the order of their names.
    pub members: Vec<GroupMember<'a>>,
    /// The earlier steps for this group.
    pub memory: &'a UpkeepMemory,
}

impl<'a> GroupMember<'a> {
    pub(super) fn volume(self) -> &'a Volume {
        &self.duty.volume
    }

    pub(super) fn name(self) -> String {
        self.volume().name.clone()
    }

    pub(super) fn handover(self) -> Option<&'a Handover> {
        self.volume().upkeep.handover.as_ref()
    }

    /// Whether the node has the folder of the present epoch.
    pub(super) fn has_folder(self) -> bool {
        self.local
            .home()
            .is_some_and(|home| home.epoch == self.volume().epoch)
    }

    /// The time of the copy, if it is whole and of the present epoch.
    pub(super) fn copy_time(self) -> Option<Timestamp> {
        Some(
            self.local
                .copy_moment()
                .filter(|moment| moment.epoch == self.volume().epoch)?
                .at,
        )
    }

    /// The time of the last round: that of the mirror, also if a backup has it.
    pub(super) fn round_time(self) -> Option<Timestamp> {
        let lent = self.local.lent.and_then(|lent| lent.moment);
        (self.copy_time()).or(lent
            .filter(|moment| moment.epoch == self.volume().epoch)
            .map(|moment| moment.at))
    }

    /// Whether the home has all writes of a moment. A moment from before the creation is of an earlier volume with this name.
    pub(super) fn is_ancestor(self, moment: Moment) -> bool {
        self.volume().descends_from(moment) && moment.at >= self.volume().meta.created_at
    }

    /// The contents that the node must still make its folder.
    pub(super) fn origin(self, me: NodeId) -> Option<Origin> {
        let volume = self.volume();
        let must_take = volume.home == Some(me) && volume.role == VolumeRole::Take && !self.has_folder();
        volume.upkeep.origin.filter(|_| must_take)
    }

    /// Why the node can neither give the folder away nor replace it.
    pub(super) fn disk_in_the_way(self) -> Option<String> {
        let (name, disk) = (self.name(), self.local.disk.as_ref()?);
        Some(format!(
            "a disk is mounted at {disk}, so volume {name} can neither leave this node nor arrive or be restored there: mount the disk at the folder volumes/{name} instead, with the files in its folder _data"
        ))
    }

    /// Why the node could not do its part of a handover after the stop of the tasks.
    pub(super) fn hindrance(self) -> Option<String> {
        // A full disk is a reason to look for another standby, but not to do without a failover.
        let lacks_room = self.local.is_disk_full && !self.duty.is_home_away;
        self.disk_in_the_way()
            .or_else(|| self.local.hindrance.clone())
            .or_else(|| lacks_room.then(|| "its disk is full: free some space".to_owned()))
    }

    /// Why the node must leave the volume as it is.
    pub(super) fn obstacle(self) -> Option<String> {
        let Volume {
            name, epoch, meta, ..
        } = self.volume();
        if let DataFolder::Unreadable(why) = &self.local.folder {
            return Some(format!(
                "cannot {} volume {name} on this node: {why}",
                if self.local.has_broken_disk {
                    "write"
                } else {
                    "read"
                }
            ));
        }
        if self.local.has_broken_disk {
            return Some(format!("the disk of volume {name} takes no writes"));
        }
        // A duty that was written after the copy is not just late: the cluster was restored, and has gone another way.
        let copy = self
            .local
            .copy_moment()
            .filter(|moment| moment.at >= meta.updated_at);
        let newest = self
            .local
            .home()
            .map(|home| home.epoch)
            .max(copy.map(|moment| moment.epoch))?;
        (newest > *epoch).then(|| {
            format!(
                "this node has volume {name} from epoch {newest}, but the managers know only epoch {epoch}, so the node leaves it alone: after `swarm restore`, run `rswarm volume adopt {name} NODE` for the node with the newest data"
            )
        })
    }
}

pub(super) fn names(members: &[GroupMember]) -> Vec<String> {
    members.iter().map(|member| member.name()).collect()
}

/// The time that all members have in common.
pub(super) fn common_time<'a>(
    members: &[GroupMember<'a>],
    time: impl Fn(GroupMember<'a>) -> Option<Timestamp>,
) -> Option<Timestamp> {
    let first = time(*members.first()?)?;
    members
        .iter()
        .all(|member| time(*member) == Some(first))
        .then_some(first)
}

impl<'a> VolumeGroup<'a> {
    /// Whether the managers have lost contact with the home.
    pub(super) fn is_home_away(&self) -> bool {
        self.members.iter().any(|member| member.duty.is_home_away)
    }

    /// The time of the moments for a pause at `now`. It is later than all earlier moments and all work, also if a clock went back.
    pub fn moment_time(&self, now: Timestamp) -> Timestamp {
        let floor = |member: &GroupMember| {
            let last = member
                .local
                .home()
                .and_then(|home| home.last_moment)
                .max(member.local.copy_moment());
            let Volume { meta, upkeep, .. } = member.volume();
            let after_last = last.map_or(0, |moment| moment.at.0.saturating_add(1));
            meta.updated_at.max(Timestamp(upkeep.last_work.max(after_last)))
        };
        self.members.iter().map(floor).fold(now, Timestamp::max)
    }

    pub(super) fn those(&self, is_wanted: impl Fn(GroupMember<'a>) -> bool) -> Vec<GroupMember<'a>> {
        self.members
            .iter()
            .copied()
            .filter(|member| is_wanted(*member))
            .collect()
    }

    pub(super) fn is_home(&self, member: GroupMember) -> bool {
        member.volume().home == Some(self.me)
    }

    pub(super) fn is_standby(&self, member: GroupMember) -> bool {
        !self.is_home(member) && member.volume().upkeep.standbys.contains(&self.me)
    }

    /// The handover that this node has not given up, and its volumes.
    pub(super) fn handover(&self) -> Option<(&'a Handover, Vec<GroupMember<'a>>)> {
        let handover = self.members.iter().find_map(|member| member.handover())?;
        let members = self.those(|member| member.handover().is_some_and(|own| own.number == handover.number));
        self.memory
            .result(handover.number, "")
            .is_none()
            .then_some((handover, members))
    }

    /// Whether this node is the home and can read all folders, although a disk takes no writes. It then only moves them, or backs them up.
    pub(super) fn is_read_only(&self) -> bool {
        self.members.iter().any(|member| member.local.has_broken_disk)
            && self
                .members
                .iter()
                .all(|member| self.is_home(*member) && member.has_folder())
    }

    /// Present if the backup with this number reads the folders themselves.
    pub(super) fn forgone_mirrors(&self, number: u64) -> Option<ForgoneMirrors> {
        if self.is_read_only() {
            // The number of an order is its time.
            let (at, why) = (Timestamp(number), "its disk takes no writes".into());
            return Some(ForgoneMirrors { number, at, why });
        }
        let has_folders = (self.members.iter()).all(|member| !self.is_home(*member) || member.has_folder());
        (self.memory.forgone.clone()).filter(|forgone| forgone.number == number && has_folders)
    }

    /// Whether this node is the target of a restore, and can read its folders.
    pub(super) fn restores_here(&self) -> bool {
        let is_readable = |member: &GroupMember| {
            !member.local.has_broken_disk && !matches!(member.local.folder, DataFolder::Unreadable(_))
        };
        self.members.iter().all(is_readable)
            && self
                .handover()
                .is_some_and(|(handover, _)| (handover.kind, handover.target) == (WorkKind::Restore, self.me))
    }

    /// The contents of the mirrors of these former folders, if all volumes descend from them. A folder that still has these contents
    /// has no writes of its own.
    pub fn inherited_mirrors(&self, names: &[String]) -> Option<Vec<Contents>> {
        let of_volume = |name: &String| {
            let member = self.members.iter().find(|member| member.volume().name == *name)?;
            let mirror = member.local.copy.whole.clone()?;
            let is_own = member.local.home()?.epoch == mirror.moment.epoch && !mirror.checksum.is_empty();
            (is_own && member.is_ancestor(mirror.moment)).then_some(mirror)
        };
        names.iter().map(of_volume).collect()
    }

    /// The time between two rounds.
    pub(super) fn interval(&self) -> Duration {
        let standbys = self
            .members
            .iter()
            .filter_map(|member| member.volume().upkeep.protection.standby);
        standbys
            .map(|standby| standby.interval)
            .min()
            .unwrap_or(STANDBY_INTERVAL_DEFAULT)
    }

    /// An ID such as `diverged-20261226-154406` that no snapshot or diverged copy of the group has.
    pub fn new_id(&self, kind: &str, now: Timestamp) -> String {
        unused_id(&self.members, kind, now)
    }
}

/// An ID of this kind and time that none of these volumes has.
pub(super) fn unused_id(members: &[GroupMember], kind: &str, at: Timestamp) -> String {
    let digits: String = at.rfc3339().chars().filter(char::is_ascii_digit).collect();
    let first = format!("{kind}-{}-{}", &digits[..8], &digits[8..14]);
    let is_used = |id: &String| {
        let mut locals = members.iter().map(|member| member.local);
        locals.any(|local| local.snapshots.contains_key(id) || local.diverged.contains(id))
    };
    let mut ids = std::iter::once(first.clone()).chain((2..).map(|number: u64| format!("{first}-{number}")));
    ids.find(|id| !is_used(id))
        .expect("a node has fewer IDs than there are numbers")
}
