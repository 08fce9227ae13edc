//! What a node finds out about its ability to work. Heartbeats carry these facts, and the log does not have them.

use crate::problem::Severity;
use crate::{Bytes, TaskId};

/// Percentage of a disk from which its use is a warning.
const WARNING_PERCENT: u64 = 85;
/// Percentage of a disk from which its use is critical, unless [`AMPLE`] is free.
const CRITICAL_PERCENT: u64 = 95;
/// Free space that lasts until somebody has read a warning.
const AMPLE: Bytes = Bytes(10 << 30);

/// The findings of a node. The default is a node that is well.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct NodeFacts {
    /// The disks that have a [`DiskFacts::severity`], the worst first.
    pub disks: Vec<DiskFacts>,
    /// Why the firewall of the host blocks containers, with the way out; empty: it does not.
    pub firewall: String,
    /// For which address the node waits, with the way out; empty: it has its address.
    pub address_problem: String,
    /// Which packets are lost on the way to a host that answers probes, with the way out; empty: none.
    pub packet_loss: String,
    /// How full the table of tracked connections is, with the way out; empty: it has room.
    pub tracking_shortage: String,
    /// The folders of volumes with standbys or backups that a `VOLUME` of an image hides.
    pub hidden_folders: Vec<HiddenFolder>,
    /// The running tasks in which the kernel has lately killed a process for memory.
    pub memory_kills: Vec<TaskId>,
    /// The running tasks that listen on none of their published TCP ports.
    pub closed_ports: Vec<TaskId>,
    /// The volumes whose folders were deleted under a running task.
    pub deleted_folders: Vec<String>,
    /// Absent while the node has enough memory.
    pub memory_shortage: Option<MemoryShortage>,
    /// The last order to reboot that the host has failed to carry out.
    pub reboot_failure: Option<crate::object::RebootFailure>,
    /// The space on the disk with the volumes; absent: unknown.
    pub volume_disk: Option<DiskSpace>,
}

impl NodeFacts {
    /// Maximum length of each list. Every heartbeat has them.
    pub const LIST_MAX: usize = 16;
    /// Maximum number of characters in each text.
    pub const TEXT_MAX: usize = 400;

    /// Cuts the lists and texts to their bounds.
    #[must_use]
    pub fn bounded(mut self) -> Self {
        self.disks.truncate(Self::LIST_MAX);
        self.hidden_folders.truncate(Self::LIST_MAX);
        self.memory_kills.truncate(Self::LIST_MAX);
        self.closed_ports.truncate(Self::LIST_MAX);
        self.deleted_folders.truncate(Self::LIST_MAX);
        let of_disks = (self.disks.iter_mut()).flat_map(|disk| [&mut disk.path, &mut disk.fault]);
        let of_folders = (self.hidden_folders.iter_mut()).flat_map(|own| [&mut own.volume, &mut own.path]);
        for text in of_disks
            .chain(of_folders)
            .chain(&mut self.deleted_folders)
            .chain(self.reboot_failure.as_mut().map(|own| &mut own.reason))
            .chain([
                &mut self.address_problem,
                &mut self.packet_loss,
                &mut self.tracking_shortage,
                &mut self.firewall,
            ])
        {
            *text = text.chars().take(Self::TEXT_MAX).collect();
        }
        self
    }
}

/// The space on a file system.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct DiskSpace {
    /// Used space.
    pub used: Bytes,
    /// Space that programs without privileges can still use.
    pub free: Bytes,
}

/// A file system that holds the data folder of a daemon, or a volume.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct DiskFacts {
    /// The folder of the node that lies on the disk.
    pub path: String,
    /// The volume for which an operator has mounted the disk; empty: the node shares it among all.
    pub volume: String,
    /// Used space.
    pub used: Bytes,
    /// Space that programs without privileges can still use.
    pub free: Bytes,
    /// Used inodes in percent; 0 also if their number has no limit.
    pub inode_percent: u32,
    /// Why nothing can be written, such as `is read-only`; empty: the node knows no reason.
    pub fault: String,
}

impl DiskFacts {
    /// Used space in percent, rounded up as `df` does.
    pub fn percent(&self) -> u64 {
        let size = u128::from(self.used.0) + u128::from(self.free.0);
        u64::try_from((u128::from(self.used.0) * 100).div_ceil(size.max(1))).unwrap_or(100)
    }

    /// How urgent the state of the disk is; `None` if the disk is well.
    pub fn severity(&self) -> Option<Severity> {
        let (space, inodes) = (self.percent(), u64::from(self.inode_percent));
        let is_about_to_fail = space >= CRITICAL_PERCENT && self.free < AMPLE || inodes >= CRITICAL_PERCENT;
        if is_about_to_fail || !self.fault.is_empty() {
            return Some(Severity::Critical);
        }
        (space.max(inodes) >= WARNING_PERCENT).then_some(Severity::Warning)
    }

    /// The state of the disk in words that follow "the disk".
    pub fn state(&self) -> String {
        if !self.fault.is_empty() {
            self.fault.clone()
        } else if u64::from(self.inode_percent) > self.percent().max(WARNING_PERCENT - 1) {
            format!("uses {} % of its inodes", self.inode_percent)
        } else {
            format!("is {} % full, with {} free", self.percent(), self.free)
        }
    }
}

/// The memory of a node that has nearly run out.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct MemoryShortage {
    /// The memory of the host.
    pub total: Bytes,
    /// What programs can still get, with free swap, and with the caches that the kernel can drop.
    pub available: Bytes,
    /// The task that is furthest above its reservation; absent: each keeps to it.
    pub task: Option<TaskId>,
    /// What that task uses above its reservation, without page cache.
    pub excess: Bytes,
}

impl MemoryShortage {
    /// Available memory that is no shortage on a host of any size.
    const AMPLE: Bytes = Bytes(4 << 30);

    /// The shortage of a host with less than a tenth of its memory available. `tasks` gives the use and the reservation of each
    /// task, and is read only then.
    pub fn of(
        total: Bytes,
        available: Bytes,
        tasks: impl Iterator<Item = (TaskId, Bytes, Bytes)>,
    ) -> Option<Self> {
        if available >= Bytes(total.0 / 10).min(Self::AMPLE) {
            return None;
        }
        let above = tasks.map(|(task, used, reserved)| (used.0.saturating_sub(reserved.0), task));
        let (excess, task) = above.filter(|(excess, _)| *excess > 0).max().unzip();
        Some(Self {
            total,
            available,
            task,
            excess: Bytes(excess.unwrap_or(0)),
        })
    }
}

/// A folder inside a volume at which a container has a volume of its image instead.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct HiddenFolder {
    /// Name of the volume.
    pub volume: String,
    /// The path of the image's `VOLUME` in the container.
    pub path: String,
}

impl HiddenFolder {
    /// The cause, and the way out that loses no file.
    pub const ADVICE: &str = "the image declares a VOLUME there, which hides that folder: first save the files with `rswarm cp`, then mount a named volume with its own backup at exactly this path, and copy them back";
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_disk_warns_at_85_percent_and_is_critical_before_writes_fail() {
        let (warning, critical) = (Some(Severity::Warning), Some(Severity::Critical));
        for (used_gib, free_gib, inode_percent, fault, wanted, words) in [
            (0, 0, 0, "", None, "is 0 % full"),
            (84, 16, 84, "", None, "is 84 % full"),
            (85, 15, 0, "", warning, "is 85 % full"),
            (99, 1, 0, "", critical, "is 99 % full"),
            (9_900, 100, 0, "", warning, "is 99 % full"),
            (1, 99, 90, "", warning, "uses 90 % of its inodes"),
            (1, 99, 100, "", critical, "uses 100 % of its inodes"),
            (1, 99, 0, "is read-only", critical, "is read-only"),
        ] {
            let disk = DiskFacts {
                used: Bytes(used_gib << 30),
                free: Bytes(free_gib << 30),
                inode_percent,
                fault: fault.into(),
                ..DiskFacts::default()
            };
            assert_eq!(disk.severity(), wanted, "{disk:?}");
            assert!(disk.state().starts_with(words), "{}", disk.state());
        }
    }

    #[test]
    fn a_shortage_of_memory_names_the_task_that_is_furthest_above_its_reservation() {
        let (database, leak) = ((1, 60, 64), (2, 30, 1));
        for (total, available, tasks, wanted) in [
            (0, 0, vec![leak], None),
            (30, 3, vec![leak], None),
            (1000, 4, vec![leak], None),
            (
                100,
                3,
                vec![database, leak, (3, 5, 0)],
                Some((Some(TaskId(2)), 29)),
            ),
            (100, 3, vec![database], Some((None, 0))),
        ] {
            let gib = |number: u64| Bytes(number << 30);
            let tasks =
                (tasks.into_iter()).map(|(id, used, reserved)| (TaskId(id), gib(used), gib(reserved)));
            let found = MemoryShortage::of(gib(total), gib(available), tasks);
            assert_eq!(
                found.map(|own| (own.task, own.excess.0 >> 30)),
                wanted,
                "{available} of {total}"
            );
        }
    }

    #[test]
    fn the_facts_of_a_heartbeat_have_bounds() {
        let facts = NodeFacts {
            disks: vec![DiskFacts::default(); 99],
            firewall: "ü".repeat(9_999),
            ..NodeFacts::default()
        };
        let facts = facts.bounded();
        assert_eq!((facts.disks.len(), facts.firewall.chars().count()), (16, 400));
    }
}
