//! Properties of the cluster that the simulation checks, each in its own file. Numbers such as I28 refer to
//! docs/design/requirements.md.

mod addresses_are_complete;
mod addresses_are_unique;
mod canaries_are_few;
mod capacity_is_kept;
mod clients_leave_first;
mod containers_are_assigned;
mod counters_survive;
mod desired_grows;
mod down_needs_misses;
mod drained_nodes_are_empty;
mod ends_have_a_cause;
mod first_tasks_wait;
mod history_is_bounded;
mod ids_and_fences_are_new;
mod jobs_keep_their_word;
mod live_processes;
mod log_time_is_steady;
mod loss_is_bounded;
mod members_take_turns;
mod moves_keep_serving;
mod moves_lose_nothing;
mod needed_versions_stay;
mod networks_are_apart;
mod never_empty_twice;
mod new_tasks_are_watched;
mod one_task_a_slot;
mod one_writer_an_epoch;
mod only_users_delete_writes;
mod placement_is_allowed;
mod ports_are_unique;
mod readiness_is_told;
mod rollback_is_final;
mod rollout_keeps_serving;
mod room_is_made_by_lower_ones;
mod same_state;
mod scaling_is_no_rollout;
mod secrets_stay_near;
mod session_is_current;
mod sleep_is_safe;
mod slots_match_replicas;
mod stacks_are_whole;
mod standby_is_a_prefix;
mod state_grows;
mod state_is_sound;
mod stops_have_a_reason;
mod success_is_true;
mod task_is_fixed;
mod tasks_have_a_service;
mod tasks_run_at_home;
mod tokens_stay_inside;
mod transition_by_owner;
mod verdicts_are_just;
mod versions_grow;
mod views_are_whole;
mod volumes_stay_near;
mod writers_leave_first;
mod writes_have_one_record;

use std::collections::BTreeMap;

use manager_core::{Changes, Entry, State, Txn};
use model::NodeId;
use model::object::{Availability, Key, Object, Service, Task};

use crate::sim::cluster::Cluster;
use crate::sim::log::Source;
use crate::sim::operator;

/// An applied entry of the Raft log, and everything that a property needs to check it.
#[derive(Debug)]
pub struct Seen<'a> {
    /// The cluster state before the entry was applied.
    pub before: &'a State,
    /// The cluster state after the entry was applied.
    pub after: &'a State,
    /// The objects that the entry changed.
    pub changes: &'a Changes,
    /// Who proposed the entry.
    pub source: Source,
    /// The entry of the Raft log.
    pub entry: &'a Entry,
    /// The whole simulation.
    pub cluster: &'a Cluster,
}

impl Seen<'_> {
    /// The tasks that the entry changed, each before and after the entry.
    fn tasks(&self) -> impl Iterator<Item = (&Task, &Task)> {
        self.changes
            .items
            .iter()
            .filter_map(|c| match (&c.before, &c.after) {
                (Some(Object::Task(before)), Some(Object::Task(after))) => Some((&**before, &**after)),
                _ => None,
            })
    }
}

/// A property with its name, its number in docs/design/requirements.md, and the function that checks it.
type Property<T> = (&'static str, &'static str, fn(&T) -> Result<(), String>);
/// A property that is checked for each entry of the Raft log: name, number, and function.
type Always = (&'static str, &'static str, fn(&Seen<'_>) -> Result<(), String>);

/// Properties that must hold after every entry of the Raft log.
const ALWAYS: &[Always] = &[
    ("addresses_are_complete", "I28", addresses_are_complete::check),
    ("addresses_are_unique", "I28", addresses_are_unique::check),
    ("canaries_are_few", "I34", canaries_are_few::check),
    ("capacity_is_kept", "I25", capacity_is_kept::check),
    ("counters_survive", "I35", counters_survive::check),
    ("desired_grows", "I13", desired_grows::check),
    ("down_needs_misses", "I42", down_needs_misses::check),
    ("ends_have_a_cause", "I41", ends_have_a_cause::check),
    ("first_tasks_wait", "D10", first_tasks_wait::check),
    ("ids_and_fences_are_new", "I17", ids_and_fences_are_new::check),
    ("jobs_keep_their_word", "D15", jobs_keep_their_word::check),
    ("log_time_is_steady", "M25", log_time_is_steady::check),
    ("moves_keep_serving", "D18", moves_keep_serving::check),
    ("needed_versions_stay", "I53", needed_versions_stay::check),
    ("networks_are_apart", "I31", networks_are_apart::check),
    ("never_empty_twice", "I51", never_empty_twice::check),
    ("new_tasks_are_watched", "D2", new_tasks_are_watched::check),
    ("one_task_a_slot", "I20", one_task_a_slot::check),
    ("one_writer_an_epoch", "I59", one_writer_an_epoch::check),
    (
        "placement_is_allowed",
        "I25, I26, I27",
        placement_is_allowed::check,
    ),
    ("ports_are_unique", "I30", ports_are_unique::check),
    ("rollback_is_final", "I36", rollback_is_final::check),
    ("rollout_keeps_serving", "I34", rollout_keeps_serving::check),
    ("scaling_is_no_rollout", "D4, D5", scaling_is_no_rollout::check),
    ("secrets_stay_near", "I43", secrets_stay_near::check),
    ("session_is_current", "I39", session_is_current::check),
    ("sleep_is_safe", "I56", sleep_is_safe::check),
    ("stacks_are_whole", "I54", stacks_are_whole::check),
    ("state_grows", "I12", state_grows::check),
    ("state_is_sound", "I29", state_is_sound::check),
    (
        "room_is_made_by_lower_ones",
        "I41",
        room_is_made_by_lower_ones::check,
    ),
    ("stops_have_a_reason", "I41", stops_have_a_reason::check),
    ("success_is_true", "I65", success_is_true::check),
    ("task_is_fixed", "I14, I15", task_is_fixed::check),
    ("tasks_run_at_home", "I50", tasks_run_at_home::check),
    ("tokens_stay_inside", "I57", tokens_stay_inside::check),
    ("transition_by_owner", "I16, I19", transition_by_owner::check),
    ("verdicts_are_just", "I55", verdicts_are_just::check),
    ("versions_grow", "I11", versions_grow::check),
    ("views_are_whole", "I10", views_are_whole::check),
    ("volumes_stay_near", "I64", volumes_stay_near::check),
    ("writers_leave_first", "I52", writers_leave_first::check),
    ("writes_have_one_record", "I58", writes_have_one_record::check),
];

/// Properties that must hold when the leader has no more changes to plan.
const SETTLED: &[Property<Cluster>] = &[
    ("drained_nodes_are_empty", "I27", |c| {
        drained_nodes_are_empty::check(&c.state)
    }),
    ("history_is_bounded", "I24", history_is_bounded::check),
    ("sleep_is_safe", "I56", |c| sleep_is_safe::check_settled(&c.state)),
    ("slots_match_replicas", "I22", |c| {
        slots_match_replicas::check(&c.state)
    }),
    ("tasks_have_a_service", "I18", |c| {
        tasks_have_a_service::check(&c.state)
    }),
];

/// Properties that must hold at any time, also between two entries of the Raft log.
const MOMENT: &[Property<Cluster>] = &[
    ("clients_leave_first", "I33", clients_leave_first::check),
    ("live_processes", "I21, I21b", live_processes::check),
    ("members_take_turns", "I21", members_take_turns::check_processes),
    ("never_empty_twice", "I51", never_empty_twice::check_folders),
    ("one_writer_an_epoch", "I59", one_writer_an_epoch::check_writes),
    ("moves_lose_nothing", "I60", moves_lose_nothing::check),
    ("standby_is_a_prefix", "I61", standby_is_a_prefix::check),
    ("loss_is_bounded", "I62", loss_is_bounded::check),
    ("only_users_delete_writes", "I63", only_users_delete_writes::check),
    ("volumes_stay_near", "I64", volumes_stay_near::check_reads),
];

/// Whether a task must leave its node, because the node is drained or does not satisfy the constraints of the task any
/// more.
pub fn must_leave(state: &State, node: NodeId, task: &Task) -> bool {
    let turn = state.reboot_round().and_then(|round| round.present());
    let emptying = turn.filter(|(turn, _)| turn.phase == model::object::RebootPhase::Emptying);
    state.node(node).is_some_and(|n| {
        n.spec.availability == Availability::Drain
            || emptying.is_some_and(|(_, notes)| notes.leaving_tasks.contains(&task.id))
            || !operator::satisfies(n, &task.spec.placement.constraints)
    })
}

/// Properties that must hold when some time has passed since the last fault.
const QUIET: &[Property<Cluster>] = &[
    ("containers_are_assigned", "I40", containers_are_assigned::check),
    ("readiness_is_told", "I33", readiness_is_told::check),
];

/// Describes the first property of a table that does not hold.
fn first<T>(table: &[Property<T>], what: &T) -> Option<String> {
    table
        .iter()
        .find_map(|(name, number, holds)| holds(what).err().map(|why| format!("{name} ({number}): {why}")))
}

/// Describes the first property that does not hold after an entry of the Raft log.
pub fn check(seen: &Seen<'_>) -> Option<String> {
    ALWAYS
        .iter()
        .find_map(|(name, number, holds)| holds(seen).err().map(|why| format!("{name} ({number}): {why}")))
}

/// Describes the first property that does not hold although the leader has no more changes to plan.
pub fn check_settled(cluster: &Cluster) -> Option<String> {
    first(SETTLED, cluster)
}

/// Describes the first property that does not hold at this moment.
pub fn check_moment(cluster: &Cluster) -> Option<String> {
    first(MOMENT, cluster)
}

/// Describes the first property that does not hold although some time has passed since the last fault.
pub fn check_quiet(cluster: &Cluster) -> Option<String> {
    first(QUIET, cluster)
}

/// Checks a plan against the state from which the leader made it.
///
/// # Errors
/// A property that does not hold.
pub fn check_plan(state: &State, txn: &Txn) -> Result<(), String> {
    members_take_turns::check_plan(state, txn).map_err(|why| format!("members_take_turns (I34): {why}"))
}

/// Checks a service whose update the leader reports as a success to a waiting command (I65).
///
/// # Errors
/// The fact on a host that contradicts the report.
pub fn check_reported_success(cluster: &Cluster, service: &Service) -> Result<(), String> {
    let name = &service.spec.name;
    success_is_true::holds(cluster, &cluster.state, service)
        .map_err(|why| format!("success_is_true (I65): the update of {name} has succeeded, but {why}"))
}

/// Checks that a manager has the right state after it has applied the whole Raft log (I2, I4).
///
/// # Errors
/// The difference between its state and the right one.
pub fn same_state(mine: &State, log: &State, acked: &BTreeMap<Key, u64>) -> Result<(), String> {
    same_state::check(mine, log, acked).map_err(|why| format!("same_state (I2, I4): {why}"))
}
