//! Tests of the steps and states of one task.

use super::*;
use crate::drain::UNHEALTHY_WAIT;

const NOW: Timestamp = Timestamp(1_000);

fn task(desired: Option<DesiredState>, seen: Seen, in_net: bool, released: bool) -> LocalTask {
    LocalTask {
        desired,
        seen,
        in_net,
        served: in_net,
        readiness: Readiness::default(),
        released,
        stopped_by_us: false,
        on_disconnect: OnDisconnect::Keep,
        away_since: None,
        overdue_since: None,
        killed_by: None,
        retry_at: None,
        offline: OfflineRestarts::default(),
        drain: ConnectionDrain::default(),
    }
}

#[test]
fn a_task_that_must_not_outlive_its_manager_is_stopped_in_time() {
    let s = Duration::from_secs;
    let away = |seen, seconds: u64| {
        LocalTask {
            on_disconnect: OnDisconnect::StopAfter(s(20)),
            away_since: Some(Timestamp(1_000)),
            ..task(Some(DesiredState::Running), seen, true, false)
        }
        .at(Timestamp(1_000) + s(seconds))
    };
    let running = || Seen::Running(Health::Healthy);
    for (name, (task, now), want) in [
        (
            "the time is not over",
            away(running(), 0),
            Step::Wait(Some(Timestamp(21_000))),
        ),
        (
            "one second is left",
            away(running(), 19),
            Step::Wait(Some(Timestamp(21_000))),
        ),
        (
            "the time is over: the task stops before load balancing changes",
            away(running(), 20),
            Step::Stop,
        ),
        (
            "no preparation begins without a manager",
            away(Seen::Nothing, 20),
            Step::Wait(None),
        ),
        (
            "no program starts without a manager",
            away(Seen::Prepared, 20),
            Step::Wait(None),
        ),
        (
            "a program may start before the time is over",
            away(Seen::Prepared, 19),
            Step::Start,
        ),
        (
            "a stop with too much grace is shortened",
            away(Seen::Stopping, 20),
            Step::Stop,
        ),
    ] {
        assert_eq!(next_step(&task, now), want, "{name}");
    }
    // The program is dead 1.05 * 20 s + 1 s after the last contact. No second stop is necessary.
    let (mut stopping, now) = away(Seen::Stopping, 20);
    assert_eq!(stopping.stop_grace(s(300), now), s(2));
    stopping.killed_by = Some(now + s(2));
    assert_eq!(next_step(&stopping, now), Step::Wait(None));
    // A task with `on-disconnect: keep` continues.
    let (mut kept, now) = away(running(), 10_000);
    kept.on_disconnect = OnDisconnect::Keep;
    assert_eq!(next_step(&kept, now), Step::Wait(None));
    // The task continues when there is a session again.
    let (mut back, now) = away(running(), 10_000);
    back.away_since = None;
    assert_eq!(next_step(&back, now), Step::Wait(None));
    // After a host stood still, its running task is killed at once. A task that has not started may start.
    let (mut late, now) = away(running(), 90);
    let (mut waiting, _) = away(Seen::Prepared, 90);
    for task in [&mut late, &mut waiting] {
        task.away_since = None;
        task.reached(Timestamp(1_000), now);
    }
    assert_eq!(
        (next_step(&late, now), late.stop_grace(s(10), now)),
        (Step::Stop, Duration::ZERO)
    );
    assert_eq!(next_step(&waiting, now), Step::Start);
    // A failed step with a later retry does not delay a stop.
    let (mut failing, now) = away(running(), 20);
    failing.retry_at = Some(now + RETRY);
    assert_eq!(next_step(&failing, now), Step::Stop);
}

impl LocalTask {
    fn at(self, now: Timestamp) -> (Self, Timestamp) {
        (self, now)
    }
}

#[test]
fn every_pair_has_its_step() {
    use DesiredState::{Ready, Remove, Running, Shutdown};
    let ended = Seen::Ended {
        code: Some(1),
        reason: None,
    };
    let failed = Seen::Failed {
        error: "x".into(),
        rejected: true,
    };
    let rows = [
        (
            "a new task is prepared",
            Some(Ready),
            Seen::Nothing,
            false,
            false,
            Step::Prepare,
        ),
        (
            "a new task is prepared even if it may run at once",
            Some(Running),
            Seen::Nothing,
            false,
            false,
            Step::Prepare,
        ),
        (
            "a prepared task waits until it should run",
            Some(Ready),
            Seen::Prepared,
            false,
            false,
            Step::Wait(None),
        ),
        (
            "a prepared task starts",
            Some(Running),
            Seen::Prepared,
            false,
            false,
            Step::Start,
        ),
        (
            "a starting task gets no connections",
            Some(Running),
            Seen::Running(Health::Starting),
            false,
            false,
            Step::Wait(None),
        ),
        (
            "a healthy task gets connections",
            Some(Running),
            Seen::Running(Health::Healthy),
            false,
            false,
            Step::AddEndpoint,
        ),
        (
            "a serving task needs no step",
            Some(Running),
            Seen::Running(Health::Healthy),
            true,
            false,
            Step::Wait(None),
        ),
        (
            "an unhealthy task first loses its connections",
            Some(Running),
            Seen::Running(Health::Unhealthy),
            true,
            false,
            Step::DropEndpoint,
        ),
        (
            "an unhealthy task then stops",
            Some(Running),
            Seen::Running(Health::Unhealthy),
            false,
            false,
            Step::Stop,
        ),
        (
            "an unwanted task first loses its connections",
            Some(Shutdown),
            Seen::Running(Health::Healthy),
            true,
            false,
            Step::DropEndpoint,
        ),
        (
            "an unwanted task then stops",
            Some(Remove),
            Seen::Running(Health::Healthy),
            false,
            false,
            Step::Stop,
        ),
        (
            "a forgotten task stops",
            None,
            Seen::Running(Health::Starting),
            false,
            false,
            Step::Stop,
        ),
        (
            "a stopping task needs no step",
            Some(Shutdown),
            Seen::Stopping,
            false,
            false,
            Step::Wait(None),
        ),
        (
            "a crashed task loses its connections",
            Some(Running),
            ended.clone(),
            true,
            false,
            Step::DropEndpoint,
        ),
        (
            "a crashed task gives back its network and files",
            Some(Running),
            ended.clone(),
            false,
            false,
            Step::Release,
        ),
        (
            "a released task keeps its log",
            Some(Shutdown),
            ended.clone(),
            false,
            true,
            Step::Wait(None),
        ),
        (
            "a forgotten task is removed with its log",
            None,
            ended,
            false,
            true,
            Step::Forget,
        ),
        (
            "a task that could not start gives back its network",
            Some(Running),
            failed,
            false,
            false,
            Step::Release,
        ),
        (
            "an unwanted prepared task gives back its network",
            Some(Shutdown),
            Seen::Prepared,
            false,
            false,
            Step::Release,
        ),
        (
            "an unwanted new task is released",
            Some(Shutdown),
            Seen::Nothing,
            false,
            false,
            Step::Release,
        ),
    ];
    for (name, desired, seen, in_net, released, want) in rows {
        assert_eq!(
            next_step(&task(desired, seen, in_net, released), NOW),
            want,
            "{name}"
        );
    }
    let mut later = task(Some(Ready), Seen::Nothing, false, false);
    later.retry_at = Some(Timestamp(2_000));
    assert_eq!(next_step(&later, NOW), Step::Wait(Some(Timestamp(2_000))));
    assert_eq!(next_step(&later, Timestamp(2_000)), Step::Prepare);
}

#[test]
fn a_task_that_ended_by_itself_keeps_its_files() {
    let ended = |code, reason: Option<&str>| Seen::Ended {
        code,
        reason: reason.map(str::to_owned),
    };
    let refused = Seen::Failed {
        error: "no".into(),
        rejected: true,
    };
    for (name, seen, stopped, want) in [
        ("exit code 3", ended(Some(3), None), false, true),
        ("the exit code is unknown", ended(None, None), false, true),
        (
            "the task became unhealthy",
            ended(Some(0), Some("unhealthy")),
            false,
            true,
        ),
        ("exit code 0", ended(Some(0), None), false, true),
        ("the agent stopped the task", ended(Some(137), None), true, false),
        ("the program never ran", refused, false, false),
    ] {
        let mut task = task(Some(DesiredState::Running), seen, false, false);
        task.stopped_by_us = stopped;
        assert_eq!(keeps_files(&task), want, "{name}");
    }
}

#[test]
fn a_task_has_ended_only_after_its_release() {
    let desired = Some(DesiredState::Running);
    let ended = |code, reason: Option<&str>| Seen::Ended {
        code,
        reason: reason.map(str::to_owned),
    };
    for (name, seen, in_net, released, stopped, want) in [
        (
            "a healthy task without connections is not running",
            Seen::Running(Health::Healthy),
            false,
            false,
            false,
            TaskState::Starting,
        ),
        (
            "a healthy task with connections is running",
            Seen::Running(Health::Healthy),
            true,
            false,
            false,
            TaskState::Running,
        ),
        (
            "an ended task with an address has not ended",
            ended(Some(0), None),
            false,
            false,
            false,
            TaskState::Starting,
        ),
        (
            "exit code 0 is complete",
            ended(Some(0), None),
            false,
            true,
            false,
            TaskState::Complete,
        ),
        (
            "exit code 3 is failed",
            ended(Some(3), None),
            false,
            true,
            false,
            TaskState::Failed,
        ),
        (
            "an unknown exit code is failed",
            ended(None, None),
            false,
            true,
            false,
            TaskState::Failed,
        ),
        (
            "exit code 0 of an unhealthy task is failed",
            ended(Some(0), Some("unhealthy")),
            false,
            true,
            false,
            TaskState::Failed,
        ),
        (
            "a failed preparation with an address has not ended",
            Seen::Failed {
                error: "no image".into(),
                rejected: true,
            },
            false,
            false,
            false,
            TaskState::Preparing,
        ),
        (
            "a failed preparation is rejected",
            Seen::Failed {
                error: "no image".into(),
                rejected: true,
            },
            false,
            true,
            false,
            TaskState::Rejected,
        ),
        (
            "a task that the agent stopped is shut down",
            ended(Some(137), None),
            false,
            true,
            true,
            TaskState::Shutdown,
        ),
    ] {
        let mut t = task(desired, seen, in_net, released);
        t.stopped_by_us = stopped;
        assert_eq!(state_of(&t), want, "{name}");
    }
}
#[test]
fn an_unready_task_runs_without_connections() {
    use DesiredState::{Running, Shutdown};
    let s = |at: u64| Timestamp(at * 1_000);
    let ready = |verdicts: &[bool]| {
        let mut readiness = Readiness::unproven();
        let mut at = 0;
        for passes in verdicts {
            at += 1;
            readiness.observe(*passes, Timestamp(at));
        }
        readiness
    };
    // The task was ready six times and lost its readiness each time, so its return is delayed by a second.
    let flapped = [true, false].repeat(6);
    let flapped = [&flapped[..], &[true]].concat();
    let healthy = Seen::Running(Health::Healthy);
    let rows = [
        (
            "the check has no result yet",
            &[][..],
            healthy.clone(),
            (false, false),
            Step::Wait(None),
            false,
        ),
        (
            "the first check failed",
            &[false],
            healthy.clone(),
            (false, false),
            Step::Wait(None),
            false,
        ),
        (
            "the first check passed",
            &[true],
            healthy.clone(),
            (false, false),
            Step::AddEndpoint,
            false,
        ),
        (
            "the task is ready but not healthy yet",
            &[true],
            Seen::Running(Health::Starting),
            (false, false),
            Step::Wait(None),
            false,
        ),
        (
            "the task has connections and is ready",
            &[true],
            healthy.clone(),
            (true, true),
            Step::Wait(None),
            false,
        ),
        (
            "the task lost its readiness",
            &[true, false],
            healthy.clone(),
            (true, true),
            Step::DropEndpoint,
            true,
        ),
        (
            "an unready task continues to run",
            &[true, false],
            healthy.clone(),
            (false, true),
            Step::Wait(None),
            true,
        ),
        (
            "the task is ready again",
            &[true, false, true],
            healthy.clone(),
            (false, true),
            Step::AddEndpoint,
            false,
        ),
        (
            "the return is delayed after many losses",
            &flapped,
            healthy.clone(),
            (false, true),
            Step::Wait(Some(Timestamp(1_012))),
            true,
        ),
        (
            "an unready task that is also unhealthy stops",
            &[true, false],
            Seen::Running(Health::Unhealthy),
            (false, true),
            Step::Stop,
            true,
        ),
        (
            "an unready task may be stopping",
            &[true, false],
            Seen::Stopping,
            (false, true),
            Step::Wait(None),
            true,
        ),
    ];
    for (name, verdicts, seen, (in_net, served), want, unready) in rows {
        let mut t = task(Some(Running), seen, in_net, false);
        t.served = served;
        t.readiness = ready(verdicts);
        assert_eq!(next_step(&t, NOW), want, "{name}");
        assert_eq!(is_unready(&t, NOW), unready, "{name}");
        let runs = if served {
            TaskState::Running
        } else {
            TaskState::Starting
        };
        assert_eq!(state_of(&t), runs, "{name}");
        assert_eq!(t.away_since, None, "readiness needs no manager");
    }
    let mut late = task(Some(Running), healthy.clone(), false, false);
    late.served = true;
    late.readiness = ready(&flapped);
    assert_eq!(next_step(&late, s(2)), Step::AddEndpoint, "the delay is over");
    // The other hosts need time to learn that a task is unhealthy.
    let mut unhealthy = task(Some(Running), Seen::Running(Health::Unhealthy), false, false);
    unhealthy.served = true;
    unhealthy.drain = ConnectionDrain {
        since: Some(NOW),
        grace: Duration::from_secs(10),
        ..ConnectionDrain::default()
    };
    let stop = NOW + UNHEALTHY_WAIT;
    assert_eq!(next_step(&unhealthy, NOW), Step::Wait(Some(stop)));
    assert!(is_unready(&unhealthy, NOW), "the managers tell the other hosts");
    assert_eq!(next_step(&unhealthy, stop), Step::Stop);
    // A task that must stop is stopped, ready or not.
    let mut unwanted = task(Some(Shutdown), healthy, false, false);
    unwanted.readiness = ready(&[true, false]);
    assert_eq!(next_step(&unwanted, NOW), Step::Stop);
}

#[test]
fn a_task_that_must_not_restart_fails_if_its_host_has_lost_the_container() {
    for (condition, state, wanted) in [
        (RestartCondition::None, TaskState::Ready, Step::Prepare),
        (RestartCondition::None, TaskState::Starting, Step::Release),
        (RestartCondition::None, TaskState::Running, Step::Release),
        (RestartCondition::Any, TaskState::Running, Step::Prepare),
    ] {
        let mut assigned = Task::default();
        std::sync::Arc::make_mut(&mut assigned.spec).restart.condition = condition;
        (assigned.desired, assigned.status.state) = (DesiredState::Running, state);
        let local = task(Some(assigned.desired), without_container(&assigned), false, false);
        assert_eq!(next_step(&local, NOW), wanted, "{state:?}");
    }
}

#[test]
fn the_exit_code_decides_after_a_kill_for_memory() {
    let (_, without_limit) = out_of_memory(Some(137), model::Bytes(0));
    assert!(
        without_limit.ends_with("out of memory on its host"),
        "{without_limit}"
    );
    for (code, state) in [(0, TaskState::Complete), (7, TaskState::Failed)] {
        let (reason, note) = out_of_memory(Some(code), model::Bytes(1 << 20));
        assert!(note.contains("out of memory") && reason.iter().all(|text| text.contains("(7)")));
        let seen = Seen::Ended {
            code: Some(code),
            reason,
        };
        assert_eq!(
            state_of(&task(Some(DesiredState::Running), seen, false, true)),
            state
        );
    }
}

#[test]
fn an_unhealthy_container_of_compose_goes_on_and_serves_when_it_recovers() {
    let now = Timestamp(0);
    for health in [Health::Starting, Health::Healthy] {
        let mut task = task(Some(DesiredState::Running), Seen::Running(health), false, false);
        task.readiness.observe_health(false, now);
        assert_eq!(
            (next_step(&task, now), is_unready(&task, now)),
            (Step::Wait(None), true)
        );
        task.seen = Seen::Running(Health::Healthy);
        task.readiness.observe_health(true, now);
        assert_eq!(
            (next_step(&task, now), is_unready(&task, now)),
            (Step::AddEndpoint, false)
        );
    }
}
