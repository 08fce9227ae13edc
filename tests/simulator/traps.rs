//! Known defects of Docker Swarm ("traps"), each with the test that shows that rswarm does not have it. This test
//! checks that all these tests exist and run.

use std::fs;
use std::path::Path;

/// Number of the defect, its description, and the file and name of the test function.
const TRAPS: &[(&str, &str, &str, &str)] = &[
    (
        "D1",
        "the old task is stopped before the new one's image is there",
        "manager/core-tests/orchestrate/tests.rs",
        "a_missing_image_leaves_the_old_task_alone_and_pauses",
    ),
    (
        "D2",
        "the next slots do not wait for monitor",
        "manager/core-tests/orchestrate/tests.rs",
        "the_monitor_gates_the_next_slot",
    ),
    (
        "D3",
        "a task that never runs is waited for for ever, and one bad node holds up a global update",
        "manager/core-tests/orchestrate/rollout_tests.rs",
        "a_task_that_does_not_run_in_time_is_a_failure",
    ),
    (
        "D3",
        "the same, of a global service",
        "manager/core-tests/orchestrate/rollout_tests.rs",
        "one_broken_node_does_not_block_a_global_rollout",
    ),
    (
        "D4",
        "scaling resumes a paused rollout",
        "tests/simulator/invariants/scaling_is_no_rollout.rs",
        "check",
    ),
    (
        "D5",
        "scaling overwrites the spec to go back to, and going back undoes the scaling",
        "manager/core-tests/orchestrate/rollout_tests.rs",
        "earlier_specs_are_kept_for_rollbacks",
    ),
    (
        "D6",
        "an automatic rollback ends with 0",
        "tests/program/cluster/rollouts.rs",
        "rollouts_are_steered",
    ),
    (
        "D8",
        "an updated image is not pinned",
        "manager/core-tests/admit/pin_tests.rs",
        "a_name_is_pinned_once_and_resolved_again_only_on_request",
    ),
    (
        "D12",
        "a generic resource that is none is taken",
        "tests/program/cluster/placement.rs",
        "resources_are_given_out_and_taken_back",
    ),
    (
        "D13",
        "a constraint with an unknown key never holds",
        "model/src/constraint.rs",
        "an_unknown_key_is_an_error",
    ),
    (
        "D13",
        "an unknown spread is ignored without a message",
        "manager/core-tests/admit/tests.rs",
        "a_spread_over_an_unknown_key_gives_a_warning",
    ),
    (
        "D14",
        "a failed rollback counts as a completed update",
        "manager/core-tests/orchestrate/tests.rs",
        "a_failed_rollback_is_paused_not_completed",
    ),
    (
        "D15",
        "scaling a job runs all of it again",
        "manager/core-tests/orchestrate/job_tests.rs",
        "a_job_completes_all_slots_with_limited_parallelism_and_scaling_adds_only_new_ones",
    ),
    (
        "D16",
        "with failure action continue failures are not counted",
        "manager/core-tests/orchestrate/rollout_tests.rs",
        "a_task_that_does_not_run_in_time_is_a_failure",
    ),
    (
        "D17",
        "a network without addresses leaves tasks new, and says so in a log of a daemon",
        "tests/program/cluster/network.rs",
        "a_network_is_used_up",
    ),
    (
        "D18",
        "a label that changes stops tasks at once",
        "manager/core-tests/orchestrate/leave_tests.rs",
        "a_removed_label_moves_tasks_without_an_interruption",
    ),
    (
        "D20",
        "a rollout's own writes make users' updates out of sequence",
        "tests/program/cluster/rollouts.rs",
        "rollouts_are_steered",
    ),
];

/// Files with lists of test functions that have no `#[test]` attribute.
const LISTS: [&str; 2] = ["tests/program/cluster.rs", "tests/simulator/invariants/mod.rs"];

/// Whether `file` contains a test function with this name that runs: it has the attribute `#[test]`, or one of the
/// `LISTS` names it.
fn is_run(root: &Path, file: &str, function: &str) -> bool {
    let read = |file: &str| fs::read_to_string(root.join(file)).unwrap_or_default();
    let text = read(file);
    let Some(at) = text.find(&format!("fn {function}(")) else {
        return false;
    };
    let is_marked = text[..at].trim_end().ends_with("#[test]");
    let module = Path::new(file).file_stem().unwrap_or_default().to_string_lossy();
    let listed = format!("{module}::{function}");
    is_marked || LISTS.iter().any(|list| read(list).contains(&listed))
}

#[test]
fn every_trap_has_a_test_function_that_runs() {
    let root = Path::new(env!("CARGO_MANIFEST_DIR")).join("../..");
    for (trap, what, file, function) in TRAPS {
        assert!(
            is_run(&root, file, function),
            "{trap} ({what}): {file} has no test function {function}"
        );
    }
    assert!(!is_run(&root, "tests/simulator/traps.rs", "is_run"));
}
