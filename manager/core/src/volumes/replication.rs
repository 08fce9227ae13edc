//! The replication of volumes: the leader calls [`plan`] in a loop of its own. It turns the state and the reports of nodes into moves,
//! standbys, failovers and backups.
//!
//! All decisions concern a group: the volumes of one home that have a common task or service. The orchestrator stops the tasks for a
//! handover, and the scheduler lets their successors wait.

// What nodes and operators are told.
mod assignments;
pub mod details;
mod weakening;

// The steps of a plan. Commands use the same functions.
pub mod drain;
pub mod handover;
pub mod orders;
pub mod promotion;
mod pulse;
mod recovery;
mod removal;
mod settings;
mod standbys;
pub mod verification;
pub mod way_back;

// Which nodes can take a group.
mod fit;
// When its tasks may stop.
mod stops;

mod group;
mod reports;
pub mod saved_secrets;

use std::collections::BTreeSet;

use model::object::{Activity, Availability, Listening, Object, Service, Task, Volume};
use model::{NodeId, Timestamp, VolumeId};

pub use assignments::{assignments, nodes_with_new_assignments};
pub(crate) use details::VolumeCondition;
pub use details::conditions;
pub use details::{VolumeCopy, VolumeDetails, describe, why};
pub use group::HomeLoss;
pub use group::{Effects, Group};
pub(crate) use handover::refuse_during;
pub(crate) use promotion::in_seconds;
pub use promotion::{BestCopy, is_being_proven};
pub use pulse::{LeadershipEnd, next_pulse};
pub use removal::record_of_removal;
pub use removal::{PendingRemoval, pending_removals};
pub use reports::VolumeReports;
pub(crate) use settings::{few_nodes, unfenced};
pub use weakening::weakened;
pub(crate) use weakening::weaker_settings;

use crate::state::volumes::{of_task, on_disk};
use crate::state::{Scratch, State, has_replication, volume_id};
use crate::txn::{Changes, Txn};
use crate::volumes::users::{Users, VolumeUser};

/// Maximum number of steps for one group in one plan. No chain of steps is so long.
const STEPS_MAX: usize = 24;
/// Number of changed objects after which a plan leaves the other groups to the next one, so that an entry stays small.
pub const CHANGES_MAX: usize = 512;

/// The result of one call of [`plan`].
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct ReplicationPlan {
    /// The next transaction; empty if nothing must change.
    pub txn: Txn,
    /// The time of the next call if nothing happens before; absent: only a change or a report needs one.
    pub wake: Option<Timestamp>,
}

/// Plans the next transaction. After it is applied, the next plan is empty, unless several hundred volumes had to change.
pub fn plan(state: &State, reports: &mut VolumeReports, now: Timestamp) -> ReplicationPlan {
    reports.observe(state);
    let mut open = candidates(state, reports);
    if open.is_empty() && state.removal_records().next().is_none() {
        return ReplicationPlan::default();
    }
    let (users, mut scratch, mut wake) = (Users::of(state), Scratch::new(state), None);
    for record in state.removal_records() {
        if scratch.touched() < CHANGES_MAX {
            removal::confirm(&mut scratch, reports, record);
        }
    }
    while let Some(id) = open.pop_first().filter(|_| scratch.touched() < CHANGES_MAX) {
        let mut changed = BTreeSet::new();
        for _ in 0..STEPS_MAX {
            let Some(volume) = scratch.volume_by_id(id) else {
                break;
            };
            let mut group = Group::around(&scratch, reports, &users, volume, now);
            let members: Vec<VolumeId> = group.volumes.iter().map(|v| v.id).collect();
            if !step(&mut group) {
                wake = wake.into_iter().chain(group.wake).min();
                for member in &members {
                    open.remove(member);
                    changed.remove(member);
                }
                // These volumes have left the group.
                open.append(&mut changed);
                break;
            }
            changed.extend(members);
            group.into_decision().store(&mut scratch);
        }
    }
    ReplicationPlan {
        txn: scratch.into_txn(),
        wake,
    }
}

/// Plans only the failovers from homes that are down. A simulation uses this, because its nodes report nothing about other work.
pub(crate) fn plan_failovers(state: &State, reports: &VolumeReports, now: Timestamp) -> Txn {
    let is_lost = |volume: &Volume| {
        let home = volume.home.and_then(|home| state.node(home));
        volume.upkeep.protection.fails_over() && home.is_some_and(|home| home.status.is_away())
    };
    let lost = BTreeSet::from_iter(
        state
            .volumes_with_replication()
            .filter(|v| is_lost(v))
            .map(|v| v.id),
    );
    if lost.is_empty() {
        return Txn::default();
    }
    let (users, mut scratch) = (Users::of(state), Scratch::new(state));
    for id in lost {
        let Some(volume) = scratch.volume_by_id(id).filter(|volume| is_lost(volume)) else {
            continue;
        };
        let mut group = Group::around(&scratch, reports, &users, volume, now);
        group.fail_over();
        if group.is_changed() {
            group.into_decision().store(&mut scratch);
        }
    }
    scratch.into_txn()
}

/// Why the volume `name` does not fail over now; `None` if it does, if its home is not lost, or if its failover is manual.
pub(crate) fn why_no_failover(
    state: &State,
    reports: &VolumeReports,
    name: &str,
    now: Timestamp,
) -> Option<String> {
    state
        .volume(name)
        .filter(|volume| volume.upkeep.protection.fails_over())?;
    Group::of(state, reports, name, now).ok()?.failover()?.err()
}

/// Takes the first step that changes a group. Returns whether there was one.
fn step<'a>(group: &mut Group<'a>) -> bool {
    // Steps that need reports about the present version come before those that change it without haste.
    let steps: [fn(&mut Group<'a>); 20] = [
        Group::find_home,
        Group::accept_missed_epoch,
        Group::follow_services,
        Group::align,
        Group::ask_about_later_folder,
        Group::confirm_home,
        Group::drive_handover,
        Group::judge_start,
        Group::fail_over,
        Group::stop_stale_tasks,
        Group::end_orders,
        Group::end_verification,
        Group::forget_failed_restore,
        Group::leave_drained_home,
        Group::choose_standbys,
        Group::expire_leftovers,
        Group::order_due_backup,
        Group::order_due_read_back,
        Group::judge_lateness,
        Group::release_home,
    ];
    steps.into_iter().any(|step| {
        step(group);
        group.is_changed()
    })
}

/// The volumes that have replication, or may get some.
fn candidates(state: &State, reports: &VolumeReports) -> BTreeSet<VolumeId> {
    let mut all: BTreeSet<VolumeId> = state.volumes_with_replication().map(|v| v.id).collect();
    for (name, start) in reports.epoch_starts() {
        all.extend(
            state
                .volume(name)
                .filter(|v| promotion::may_have_missed(v, *start))
                .map(|v| v.id),
        );
    }
    for service in state.protecting_services() {
        let user = VolumeUser {
            service: service.clone(),
            slot: None,
        };
        all.extend(user.volumes(state).iter().map(|(name, _)| volume_id(name)));
    }
    all.extend(
        state
            .volumes()
            .filter(|v| must_leave_home(state, v))
            .map(|v| v.id),
    );
    all
}

fn is_drained(state: &State, node: NodeId) -> bool {
    (state.node(node)).is_some_and(|n| n.spec.availability == Availability::Drain)
}

/// Whether a node must give up its volumes and copies. One that is drained for a reboot keeps them.
fn is_given_up(state: &State, node: NodeId) -> bool {
    is_drained(state, node) && !state.is_closed_for_reboot(node)
}

fn must_leave_home(state: &State, volume: &Volume) -> bool {
    (volume.home).is_some_and(|home| state.node(home).is_none() || is_given_up(state, home))
}

/// Whether [`plan`] must run after a log entry. `state` contains the entry.
pub fn concerns(state: &State, changes: &Changes) -> bool {
    let is_tended =
        |volume: &Volume| has_replication(volume) || volume.is_removed() || must_leave_home(state, volume);
    let task_matters = |task: &Task| {
        on_disk(&task.spec).next().is_some()
            && (state.protects(task.service)
                || task.node.is_some_and(|node| is_drained(state, node))
                || state.has_replication()
                    && of_task(task).any(|(name, _)| state.volume(&name).is_some_and(|v| has_replication(v))))
    };
    // The budget of a service may hold the move of another slot's volume.
    let shares_budget = |task: &Task| {
        state.service(task.service).is_some_and(|s| {
            let mut specs = [&s.spec].into_iter().chain(&s.previous_spec);
            s.spec.mode.replicas() > Some(1) && specs.any(|spec| on_disk(&spec.task).next().is_some())
        })
    };
    let matters = |object: &Object| {
        if let Object::Task(task) = object {
            // Any task on a node may make room for a stranded volume.
            task_matters(task) || shares_budget(task) || (task.node.is_some() && state.has_stranded_volumes())
        } else if let Object::Volume(volume) = object {
            is_tended(volume)
        } else if let Object::Service(service) = object {
            on_disk(&service.spec.task).next().is_some()
        } else {
            matches!(object, Object::Node(_) | Object::Cluster(_))
        }
    };
    let stage = |t: &Task| {
        let is_unready = t.status.activity == Activity::NotReady;
        (
            t.node,
            t.is_live(),
            t.is_running(),
            t.is_ready(),
            is_unready,
            t.is_unhealthy(),
            t.lacks_node(),
            Listening::of(t).map(|ports| ports.declared.len()),
            t.status.state.is_terminal(),
            (
                t.is_watched,
                t.status.has_outlived_watch,
                t.has_broken_disk(),
                t.is_surplus,
            ),
        )
    };
    // The budget waits for the watch of a new task only during its rollout.
    let rollout = |s: &Service| (s.update.as_ref().map(|u| u.state), s.ignores_budget());
    changes
        .items
        .iter()
        .any(|change| match (&change.before, &change.after) {
            (Some(Object::Task(was)), Some(Object::Task(is))) if stage(was) == stage(is) => false,
            (Some(Object::Service(was)), Some(Object::Service(is)))
                if was.spec == is.spec && rollout(was) == rollout(is) && was.path_homes == is.path_homes =>
            {
                false
            }
            (before, after) => before.iter().chain(after).any(matters),
        })
}
