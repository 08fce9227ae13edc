//! Tests of schedules under a calendar that is set.

use std::time::Duration;

use manager_core::clocks::calendar::CalendarOffset;
use model::Timestamp;
use model::spec::{Concurrency, RestartCondition, Schedule, ServiceMode};

use crate::orchestrate::tests::{Sim, spec};

const MINUTE: u64 = 60_000;
/// The right time at the beginning of each test. The log is 480 minutes ahead of it.
const BEGIN: u64 = 1_000_000 * MINUTE;

/// A cluster with a job that runs each minute, and remembers one run.
fn with_job() -> Sim {
    let mut sim = Sim::new(1);
    sim.now = Timestamp(BEGIN + 480 * MINUTE);
    set_calendar(&mut sim, BEGIN + 1_000);
    let mut job = spec("exit", 1);
    job.mode = ServiceMode::ReplicatedJob {
        completions: 1,
        max_concurrent: 1,
    };
    job.task.restart.condition = RestartCondition::OnFailure;
    job.schedule = Some(Schedule {
        cron: "* * * * *".into(),
        concurrency: Concurrency::Allow,
        history: 1,
        ..Schedule::default()
    });
    sim.create(job);
    sim
}

fn set_calendar(sim: &mut Sim, to: u64) {
    sim.state = sim
        .state
        .with_calendar(CalendarOffset::between(sim.now, Timestamp(to)));
}

/// Sets the calendar to half a minute after `minute`, and lets `minutes` pass. Returns the minutes that have started a run.
fn fired_from(sim: &mut Sim, minute: u64, minutes: u64) -> Vec<u64> {
    set_calendar(sim, BEGIN + minute * MINUTE + MINUTE / 2);
    let mut fired = Vec::new();
    for _ in 0..=minutes {
        let before = sim.web().job.as_ref().unwrap().iteration;
        sim.run(5);
        let job = sim.web().job.as_ref().unwrap();
        assert!(job.iteration <= before + 1 && job.missed == 0, "{job:?}");
        let due = job.runs.last().and_then(|run| run.due_at);
        fired.extend(
            due.filter(|_| job.iteration > before)
                .map(|due| (due.0 - BEGIN) / MINUTE),
        );
        sim.now = sim.now + Duration::from_secs(55);
    }
    fired
}

#[test]
fn a_schedule_follows_a_calendar_that_is_set_and_fires_no_time_twice() {
    let mut sim = with_job();
    for (name, minute, minutes, wanted) in [
        ("the log is ahead", 0, 3, vec![1, 2, 3]),
        ("the calendar leaps", 10, 1, vec![10, 11]),
        ("it is set right", 4, 2, vec![5, 6]),
        ("it is set into the past", 0, 7, vec![4, 7]),
        ("it reaches the times that fired early", 7, 6, vec![8, 9, 12, 13]),
    ] {
        assert_eq!(fired_from(&mut sim, minute, minutes), wanted, "{name}");
    }
}

#[test]
fn many_leaps_keep_the_record_short() {
    let mut sim = with_job();
    for minute in (1..=20).map(|leap| leap * 10) {
        assert_eq!(fired_from(&mut sim, minute, 0), [minute]);
    }
    assert_eq!(sim.web().job.as_ref().unwrap().fired.len(), 8);
    assert!(fired_from(&mut sim, 9, 2).is_empty());
}

#[test]
fn a_schedule_that_is_set_while_the_clock_is_a_year_ahead_does_not_stop() {
    let mut sim = with_job();
    assert_eq!(fired_from(&mut sim, 480, 0), [480]);
    let ahead = sim.now.0 + 365 * 24 * 60 * MINUTE;
    set_calendar(&mut sim, ahead);
    sim.update(|spec| spec.schedule.as_mut().unwrap().cron = "0 * * * * *".into());
    sim.run(6);
    let (right, before) = (sim.now.0, sim.web().job.as_ref().unwrap().iteration);
    set_calendar(&mut sim, right);
    sim.run(120);
    let runs = sim.web().job.as_ref().unwrap().iteration - before;
    assert_eq!(runs, 2);
}
