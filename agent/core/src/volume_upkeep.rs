//! Decides what a node does for the copies of a group of volumes: one step at a time and a backup beside it, from its duties and its folders.
//!
//! The executor looks at the folders, asks [`next`], does the step, and records its end in the [`UpkeepMemory`]. Duties may be old. So no
//! rule acts on a missing duty, on a lower epoch than that of the folders, or on the absence of work that is newer than the duty.

mod backup;
mod choice;
mod folders;
mod group;
mod home;
mod local;
mod memory;
mod orders;
mod peers;
mod receiver;
mod step;
#[cfg(test)]
mod tests;
mod verification;

use std::collections::BTreeSet;

use model::object::WorkKind;
use model::volume_duty::{FolderState, NodeVolumeReports, VolumeReport, WorkResult};
use model::{Bytes, Timestamp};

pub use backup::next_backup;
use choice::{Choice, REPAIR_ATTEMPTS};
pub use group::{GroupMember, VolumeGroup};
pub use local::{DataFolder, FolderSeal, HomeFolder, LentMirror, LocalCopy, LocalVolume};
pub use memory::UpkeepMemory;
pub use peers::{EpochGap, ServeAnswer};
pub use step::{
    ForgoneMirrors, PULL_WAIT, PullRequest, PullSource, RetiredPlace, StepFailure, StepSuccess, VolumeStep,
};

/// The next step for a group. `now` is the time of the cluster.
pub fn next(group: &VolumeGroup, now: Timestamp) -> VolumeStep {
    choose(group, now).0
}

/// The step, and the most urgent reason why something does not go on.
fn choose(group: &VolumeGroup, now: Timestamp) -> (VolumeStep, String) {
    let mut choice = Choice::new(group, now);
    match (urgent_step(&choice), waiting_work(group)) {
        (Ok(Some(step)), Some(number)) => choice.attempt(step, number, REPAIR_ATTEMPTS),
        (Ok(Some(step)), None) => choice.want(step),
        (Ok(None), _) => {
            home::seals(&mut choice);
            home::orders(&mut choice);
            receiver::target(&mut choice);
            backup::end_loans(&mut choice);
            home::rounds(&mut choice);
            folders::clean(group)
                .into_iter()
                .for_each(|step| choice.want(step));
            // A home that shuts down is away before its last round, so a long proof takes turns with pulls.
            let proof = verification::due_proof(group);
            if let Some(step) = proof.clone().filter(|_| !group.memory.is_proof_paused) {
                choice.want(step);
            }
            receiver::standby(&mut choice);
            proof.into_iter().for_each(|step| choice.want(step));
        }
        (Err(why), _) if group.is_read_only() => home::on_read_only_disk(&mut choice, why),
        (Err(why), work) => {
            choice.complain(why.clone());
            // A restore is the way out, and fills only a folder of its own.
            let restores = group.restores_here();
            let order = orders::next_order(group).map(|(order, _)| order.number);
            match if restores { order } else { work } {
                Some(number) => choice.give_up(number, why),
                None if restores => receiver::target(&mut choice),
                None => {}
            }
        }
    }
    choice.end()
}

/// The step that must succeed before any other.
///
/// # Errors
/// Why the node must leave its folders as they are.
fn urgent_step(choice: &Choice) -> Result<Option<VolumeStep>, String> {
    if let Some(why) = choice.group.members.iter().find_map(|member| member.obstacle()) {
        return Err(why);
    }
    // Only the folder of a home stays in its place.
    let group = choice.group;
    let changing = group.those(|member| !group.is_home(member) || member.origin(group.me).is_some());
    if let Some(why) = changing.iter().find_map(|member| member.disk_in_the_way()) {
        return Err(why);
    }
    let take = || folders::take(group).map(|step| verification::late_proof(group).or(step));
    folders::repair(choice).map_or_else(take, |step| Ok(Some(step)))
}

/// The number of a work that cannot end while the folders of this node are out of order. A restore does not need the old home.
fn waiting_work(group: &VolumeGroup) -> Option<u64> {
    let handover = group.handover().filter(|(handover, members)| {
        handover.target == group.me
            || handover.kind != WorkKind::Restore && members.iter().any(|member| group.is_home(*member))
    });
    handover
        .map(|(handover, _)| handover.number)
        .or_else(|| Some(orders::next_order(group)?.0.number))
        .or_else(|| Some(verification::order(group)?.0.number))
}

/// Whether a running step goes on after the duties have changed. `group` has the new duties, with the folders and the memory from
/// which [`next`] chose the step at `chosen_at`. Short steps go on, except for a seal.
pub fn is_still_wanted(step: &VolumeStep, group: &VolumeGroup, chosen_at: Timestamp) -> bool {
    use VolumeStep::*;
    match (step, next(group, chosen_at)) {
        (Wait(_), _) => false,
        (Round { volumes, .. }, Round { volumes: wanted, .. }) => *volumes == wanted,
        // A report without a seal lets the managers end the duty, so no report may confirm the new duties before the seal has ended.
        (Seal { number, .. }, wanted) => matches!(wanted, Seal { number: own, .. } if own == *number),
        (Round { .. } | Checksum(_) | Pull(_) | Prove(..) | FetchImages { .. }, wanted) => *step == wanted,
        (TakeStock { .. } | Restore { .. } | SaveSnapshot { .. } | Verify { .. }, wanted) => *step == wanted,
        (BackUp { .. } | ReadBack { .. }, _) => next_backup(group).as_ref() == Some(step),
        (LendMirrors { .. } | ForgoMirrors(_) | ReturnMirror(..) | DropLentMirror(..), _) => true,
        (
            Conclude(_) | RollForward(_) | DiscardStaged(_) | Retire { .. } | SetAside { .. } | DropCopy(_),
            _,
        ) => true,
        (DropRestoring(..) | Take { .. } | FinishTake(_) | Unseal(_) | RemoveSaved { .. }, _) => true,
    }
}

/// The reports for a group. The duties must be those that the running step was chosen or confirmed with. The caller fills in `used`,
/// `free` and `progress`.
pub fn reports(group: &VolumeGroup, now: Timestamp) -> NodeVolumeReports {
    let problem = choose(group, now).1;
    let urgent = urgent_step(&Choice::new(group, now));
    let is_in_order = group.restores_here() || urgent == Ok(None);
    let is_unproven = urgent.is_ok() && verification::proof(group).is_some();
    // A copy that cannot be read must not keep a promotion from the next one.
    let is_unreadable =
        verification::due_proof(group).is_some_and(|step| group.memory.setback(&step).is_some());
    let prepared_for = if is_in_order {
        receiver::prepared_for(group, now)
    } else {
        0
    };
    // The managers add up the bytes of a work, so only its first volume has those of the whole group.
    let mut counted = BTreeSet::new();
    let report = |member: &GroupMember| {
        let volume = member.volume();
        let handover = member.handover().map(|handover| handover.number);
        let results = volume.upkeep.orders.iter().filter_map(|order| {
            let result = group.memory.result(order.number, &volume.name)?;
            let has_bytes = order.kind == WorkKind::Backup || counted.insert(order.number);
            Some(WorkResult {
                bytes: if has_bytes { result.bytes } else { Bytes(0) },
                ..result.clone()
            })
        });
        let results = results
            .chain(handover.and_then(|number| group.memory.result(number, "").cloned()))
            .collect();
        let received = handover
            .filter(|number| counted.insert(*number))
            .map(|number| group.memory.transfer(number).received);
        let hindrance = match member.origin(group.me) {
            Some(_) => urgent.clone().err(),
            None if group.is_home(*member) && !member.local.has_broken_disk => {
                handover.and_then(|_| member.hindrance())
            }
            None => member.hindrance(),
        };
        let report = VolumeReport {
            version: volume.meta.version,
            prepared_for: if handover == Some(prepared_for) {
                prepared_for
            } else {
                0
            },
            received: received.unwrap_or_default(),
            pause: group.memory.pause(),
            damaged_at: group.memory.damages.get(&volume.name).map(|damage| damage.at),
            results,
            problem: match group.memory.warnings.get(&volume.name) {
                Some(warning) if problem.is_empty() && volume.upkeep.protection.backup.is_some() => {
                    warning.clone()
                }
                Some(_) | None => problem.clone(),
            },
            hindrance: hindrance.unwrap_or_default(),
            lacks_image: group.is_standby(*member) && receiver::lacks_image(group),
            is_unproven,
            copy: member.local.copy.whole.clone().filter(|_| !is_unreadable),
            ..report_of_folders(member.local)
        };
        (member.name(), report)
    };
    group.members.iter().map(report).collect()
}

/// The report for a volume without a duty; `None` if the node has no folder with an epoch and no copy.
pub fn report_without_duty(local: &LocalVolume) -> Option<VolumeReport> {
    let report = report_of_folders(local);
    let has_epoch = matches!(report.folder, FolderState::Claimed | FolderState::Unreadable);
    (has_epoch || report.has_copy || report.diverged > 0).then_some(report)
}

fn report_of_folders(local: &LocalVolume) -> VolumeReport {
    VolumeReport {
        folder: match local.folder {
            DataFolder::Missing | DataFolder::Arriving => FolderState::Missing,
            DataFolder::Stray | DataFolder::Mounted => FolderState::Stray,
            DataFolder::Claimed(_) if local.has_broken_disk => FolderState::Unreadable,
            DataFolder::Claimed(_) => FolderState::Claimed,
            DataFolder::Unreadable(_) => FolderState::Unreadable,
        },
        has_broken_disk: local.has_broken_disk,
        missing_disk: local.missing_disk.clone().unwrap_or_default(),
        is_on_btrfs: local.is_on_btrfs,
        is_on_broken_node: local.is_on_broken_node,
        folder_epoch: local.home().map_or(0, |home| home.epoch),
        sealed_for: local.seal().map_or(0, |seal| seal.number),
        sealed: local.seal().map(|seal| seal.contents.clone()),
        copy: local.copy.whole.clone(),
        snapshot_at: local.snapshots.values().map(|moment| moment.at).max(),
        proven_at: local.copy.proven_at,
        // The managers keep a node's duty as long as it has files that a step must deal with.
        has_copy: local.copy.has_files
            || local.lent.is_some()
            || !local.restoring.is_empty()
            || local.folder == DataFolder::Arriving,
        diverged: u32::try_from(local.diverged.len()).unwrap_or(u32::MAX),
        ..VolumeReport::default()
    }
}
