//! Converts the copies of volumes and the work on them, with the duties and reports of nodes.

use model::node_facts::{DiskFacts, DiskSpace, HiddenFolder, MemoryShortage, NodeFacts};
use model::object as m;
use model::spec::{BackupSpec, Failover, KeepRules, Protection, StandbySpec};
use model::volume_duty::{Contents, FolderState, VolumeDuty, VolumeReport, WorkProgress, WorkResult};

use crate::{dispatch as d, types as w};

checked_messages! {
    u: m::Upkeep, w::Upkeep {
        protection, is_set_by_services, group, standbys, leftovers, ancestry, origin, handover, orders, outcomes, last_work, is_late,
        had_backup, former_backup, restored_from, deleting, last_home, way_back, read_back_error;
        next_backup: next_backup_ms, last_backup: last_backup_ms, next_read_back: next_read_back_ms, last_read_back: last_read_back_ms
    };
    l: m::Leftover, w::Leftover { node, is_expired; until: until_ms };
    h: m::Handover, w::Handover { number, kind, target, phase, restore; began_at: began_at_ms, stopped_at: stopped_at_ms };
    f: NodeFacts, d::NodeFacts { disks, address_problem, packet_loss, tracking_shortage, firewall, hidden_folders, memory_kills, closed_ports, deleted_folders, memory_shortage, reboot_failure, volume_disk };
    s: DiskSpace, d::DiskSpace { used, free };
    s: MemoryShortage, d::MemoryShortage { total, available, task, excess };
    b: m::WayBack, w::WayBack { number, node, services };
    o: m::VolumeOrder, w::VolumeOrder { number, kind, id, node, keeps_all };
    o: m::WorkOutcome, w::WorkOutcome { number, kind, error, id, node, bytes, removed, is_unverified; at: at_ms, time: time_ns };
    u: VolumeDuty, d::VolumeDuty { volume, home_address, secret, images, tasks, is_home_away, life, is_first_life, allows_spare_seal, generated_secrets, earlier_secrets };
}

messages! {
    p: Protection, w::Protection { standby, backup; max_pause: max_pause_ns };
    s: StandbySpec, w::StandbySpec { copies; interval: interval_ns, failover: fails_over, max_loss: max_loss_ns, verify: verify_ns };
    b: BackupSpec, w::BackupSpec { to, secret, schedule, verify, timezone, keep };
    k: KeepRules, w::KeepRules { last, hourly, daily, weekly, monthly, yearly };
    o: m::Moment, w::Moment { epoch; at: at_ms };
    r: m::RestoreSource, w::RestoreSource { volume, id, listed_id, backup };
    p: WorkProgress, w::WorkProgress { activity, done, total };
    f: DiskFacts, d::DiskFacts { path, volume, used, free, inode_percent, fault };
    f: HiddenFolder, d::HiddenFolder { volume, path };
    c: Contents, d::Contents { moment, checksum };
    r: WorkResult, d::WorkResult { number, error, moment, bytes, removed; pause: pause_ns };
    r: VolumeReport, d::VolumeReport {
        version, folder, folder_epoch, sealed_for, sealed, copy, has_copy, prepared_for, received, used, free, progress, results,
        problem, diverged, has_snapshots, hindrance, lacks_image, is_unproven, has_broken_disk, is_on_broken_node,
        missing_disk, is_on_btrfs;
        pause: pause_ns, proven_at: proven_at_ms, damaged_at: damaged_at_ms, snapshot_at: snapshot_at_ms
    };
}

values! {
    m::Origin, w::Origin:
        |origin| match origin {
            m::Origin::Copy(moment) => w::Origin { copy: Some(moment.into()), restored: 0 },
            m::Origin::Restored(number) => w::Origin { copy: None, restored: *number },
        },
        |origin| origin.copy.map_or(m::Origin::Restored(origin.restored), |moment| m::Origin::Copy(moment.into()));
}

flags! { Failover { false: Manual, true: Auto } }

enums! {
    m::HandoverPhase, w::HandoverPhase { Copying: Copying, Stopping: Stopping, Finishing: Finishing }
    m::WorkKind, w::WorkKind {
        Move: Move, Drain: Drain, Restore: Restore, Promotion: Promotion, Failover: Failover, Snapshot: Snapshot, Backup: Backup,
        Removal: Removal, Verification: Verification, ReadBack: ReadBack
    }
    FolderState, d::FolderState { Missing: Missing, Stray: Stray, Claimed: Claimed, Unreadable: Unreadable }
}
