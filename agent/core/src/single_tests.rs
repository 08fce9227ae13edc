//! The life of single containers, step by step.

use super::*;

const SECOND: u64 = 1000;

/// Applies inputs one after the other, each at its time in milliseconds. Returns the last record, and a word for each effect on the program and its files.
fn run(mut record: Record, inputs: &[(u64, Input)]) -> (Record, Vec<&'static str>) {
    let mut words = Vec::new();
    for (at, input) in inputs {
        let decision = next(&record, input, Timestamp(*at)).expect("accepted");
        words.extend(decision.effects.iter().filter_map(word));
        record = decision.record;
    }
    (record, words)
}

fn word(effect: &Effect) -> Option<&'static str> {
    match effect {
        Effect::Launch => Some("launch"),
        Effect::Stop => Some("stop"),
        Effect::Signal(_) => Some("signal"),
        Effect::Freeze => Some("freeze"),
        Effect::Thaw => Some("thaw"),
        Effect::Release => Some("release"),
        Effect::ReleaseRest => Some("rest"),
        Effect::Remove { .. } => Some("remove"),
        Effect::FreeAddresses | Effect::Emit(_) => None,
    }
}

fn ended(code: i32) -> Input {
    Input::Ended(Exit {
        code,
        oom_killed: false,
        at_ms: 5 * SECOND,
    })
}

fn running(policy: RestartPolicy) -> Record {
    let created = Record {
        policy,
        ..Record::default()
    };
    let inputs = [(0, Input::Start), (0, Input::Launched { at_ms: SECOND })];
    run(created, &inputs).0
}

const ON_FAILURE: RestartPolicy = RestartPolicy::OnFailure { max_retries: 0 };

#[test]
fn the_policy_decides_about_a_restart() {
    let lost = Input::DaemonStarted(Found::Lost { at_ms: 9 });
    let stopped = [Input::Stop, ended(143)];
    let daemon = Input::DaemonStarted(Found::Nothing);
    use Phase::{Exited, Restarting, Starting};
    for (policy, after_0, after_1, after_stop, after_stop_and_daemon, after_reboot) in [
        (RestartPolicy::No, Exited, Exited, Exited, Exited, Exited),
        (ON_FAILURE, Exited, Restarting, Exited, Exited, Restarting),
        (
            RestartPolicy::Always,
            Restarting,
            Restarting,
            Exited,
            Starting,
            Restarting,
        ),
        (
            RestartPolicy::UnlessStopped,
            Restarting,
            Restarting,
            Exited,
            Exited,
            Restarting,
        ),
    ] {
        let after = |inputs: &[Input]| {
            let inputs: Vec<_> = inputs.iter().map(|input| (SECOND, input.clone())).collect();
            run(running(policy), &inputs).0.phase
        };
        assert_eq!(after(&[ended(0)]), after_0, "{policy:?}: exit code 0");
        assert_eq!(after(&[ended(1)]), after_1, "{policy:?}: exit code 1");
        assert_eq!(after(&stopped), after_stop, "{policy:?}: stopped by a user");
        let both = [&stopped[..], std::slice::from_ref(&daemon)].concat();
        assert_eq!(
            after(&both),
            after_stop_and_daemon,
            "{policy:?}: stopped, then the daemon starts"
        );
        assert_eq!(
            after(std::slice::from_ref(&lost)),
            after_reboot,
            "{policy:?}: the host was restarted"
        );
    }
}

#[test]
fn each_restart_waits_longer_until_the_program_is_stable() {
    let mut record = running(RestartPolicy::Always);
    let (mut now, mut delays) = (0, Vec::new());
    for runs in [0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 10 * SECOND, 0] {
        now += runs;
        record = run(record, &[(now, ended(0))]).0;
        delays.push(record.restart_at - now);
        now = record.restart_at;
        record = run(
            record,
            &[(now, Input::RestartIsDue), (now, Input::Launched { at_ms: 1 })],
        )
        .0;
    }
    assert_eq!(
        delays,
        [
            100, 200, 400, 800, 1600, 3200, 6400, 12_800, 25_600, 51_200, 60_000, 60_000, 100, 200
        ]
    );
    assert_eq!(record.restarts, 14);
    let (record, _) = run(
        record,
        &[
            (now, Input::Stop),
            (now, ended(0)),
            (now, Input::Start),
            (now, Input::Launched { at_ms: 1 }),
        ],
    );
    assert_eq!(
        (record.restarts, record.delay),
        (0, Duration::ZERO),
        "a start by a user begins anew"
    );
}

#[test]
fn restarts_after_failures_are_counted() {
    let mut record = running(RestartPolicy::OnFailure { max_retries: 2 });
    for phase in [Phase::Restarting, Phase::Restarting, Phase::Exited] {
        record = run(record, &[(0, ended(1))]).0;
        assert_eq!(record.phase, phase);
        if phase == Phase::Restarting {
            record = run(
                record,
                &[(0, Input::RestartIsDue), (0, Input::Launched { at_ms: 1 })],
            )
            .0;
        }
    }
}

#[test]
fn a_restart_of_the_host_uses_up_no_attempt() {
    let due = (0, Input::RestartIsDue);
    let launched = (0, Input::Launched { at_ms: 1 });
    let mut record = running(RestartPolicy::OnFailure { max_retries: 1 });
    let lost = Input::DaemonStarted(Found::Lost { at_ms: 9 });
    for (end, restarts) in [(lost.clone(), 0), (ended(1), 1), (lost.clone(), 0), (lost, 0)] {
        let (after, steps) = run(record, &[(0, end), due.clone(), launched.clone()]);
        assert_eq!((after.restarts, steps), (restarts, vec!["release", "launch"]));
        record = after;
    }
}

#[test]
fn requests_lead_to_these_steps() {
    let rm = |force| Input::Remove {
        force,
        volumes: false,
    };
    let kill = |signal, is_final| Input::Kill { signal, is_final };
    let failed = Input::LaunchFailed {
        code: 127,
        error: "no such program".into(),
        at_ms: 7,
    };
    let found = Input::DaemonStarted(Found::Running);
    let once = Record {
        auto_remove: true,
        ..running(RestartPolicy::No)
    };
    let always = running(RestartPolicy::Always);
    for (what, record, inputs, phase, steps) in [
        (
            "a start that fails",
            Record::default(),
            vec![Input::Start, failed.clone()],
            Phase::Created,
            "launch release",
        ),
        (
            "a second start that fails",
            running(RestartPolicy::No),
            vec![ended(0), Input::Start, failed.clone()],
            Phase::Exited,
            "release launch release",
        ),
        (
            "a start that fails after a restart of the host is repeated",
            always.clone(),
            vec![
                Input::DaemonStarted(Found::Lost { at_ms: 1 }),
                Input::RestartIsDue,
                failed.clone(),
            ],
            Phase::Restarting,
            "release launch release",
        ),
        (
            "a program that was restarted without a record keeps its network",
            always.clone(),
            vec![ended(1), found.clone()],
            Phase::Running,
            "release",
        ),
        (
            "a restart by policy that fails is repeated",
            always.clone(),
            vec![ended(0), Input::RestartIsDue, failed],
            Phase::Restarting,
            "release launch release",
        ),
        (
            "restart",
            once.clone(),
            vec![Input::Restart, ended(143)],
            Phase::Starting,
            "stop release launch",
        ),
        (
            "--rm",
            once.clone(),
            vec![ended(0)],
            Phase::Removing,
            "release remove",
        ),
        (
            "--rm after a restart of the host",
            once,
            vec![Input::DaemonStarted(Found::Lost { at_ms: 1 })],
            Phase::Removing,
            "release remove",
        ),
        (
            "rm -f",
            always.clone(),
            vec![rm(true), ended(137)],
            Phase::Removing,
            "signal release remove",
        ),
        (
            "rm of a stopped one",
            always.clone(),
            vec![Input::Stop, ended(0), rm(false)],
            Phase::Removing,
            "stop release remove",
        ),
        (
            "stop before a restart",
            always.clone(),
            vec![ended(1), Input::Stop],
            Phase::Exited,
            "release",
        ),
        (
            "kill before a restart",
            always.clone(),
            vec![ended(1), kill(9, true)],
            Phase::Exited,
            "release",
        ),
        (
            "HUP is no stop",
            always.clone(),
            vec![kill(1, false), ended(129)],
            Phase::Restarting,
            "signal release",
        ),
        (
            "KILL is one",
            always.clone(),
            vec![kill(9, true), ended(137)],
            Phase::Exited,
            "signal release",
        ),
        (
            "stop of a paused one",
            always.clone(),
            vec![Input::Pause, Input::Frozen, Input::Stop],
            Phase::Running,
            "freeze thaw stop",
        ),
        (
            "pause and go on",
            always.clone(),
            vec![Input::Pause, Input::Frozen, Input::Unpause],
            Phase::Running,
            "freeze thaw",
        ),
        (
            "a pause that fails",
            always.clone(),
            vec![Input::Pause, Input::FreezeFailed],
            Phase::Running,
            "freeze",
        ),
        (
            "a removal that failed is repeated",
            Record::default(),
            vec![rm(false), Input::RemovalFailed("busy".into()), rm(false)],
            Phase::Removing,
            "remove remove",
        ),
        (
            "a removal goes on after a crash",
            Record::default(),
            vec![rm(false), Input::DaemonStarted(Found::Nothing)],
            Phase::Removing,
            "remove remove",
        ),
        (
            "rm -f goes on after a crash",
            always.clone(),
            vec![rm(true), found.clone()],
            Phase::Running,
            "signal thaw signal",
        ),
        (
            "a restart goes on after a crash",
            always.clone(),
            vec![Input::Restart, found.clone()],
            Phase::Running,
            "stop thaw stop",
        ),
        (
            "a stop holds after a crash at the end of a restart",
            always.clone(),
            vec![Input::Restart, ended(0), found.clone(), Input::Stop, ended(0)],
            Phase::Exited,
            "stop release launch stop release",
        ),
        (
            "a pause that a crash interrupted is undone",
            always.clone(),
            vec![Input::Pause, found],
            Phase::Running,
            "freeze thaw",
        ),
        (
            "the network of an ended program is removed after a crash",
            running(RestartPolicy::No),
            vec![ended(0), Input::DaemonStarted(Found::Nothing)],
            Phase::Exited,
            "release rest",
        ),
        (
            "the end is reported twice",
            always,
            vec![Input::Stop, ended(0), ended(0)],
            Phase::Exited,
            "stop release",
        ),
    ] {
        let inputs: Vec<_> = inputs.into_iter().map(|input| (SECOND, input)).collect();
        let (record, done) = run(record, &inputs);
        assert_eq!((record.phase, done.join(" ").as_str()), (phase, steps), "{what}");
    }
}

#[test]
fn a_signal_between_two_runs_is_dropped() {
    let waiting = run(running(ON_FAILURE), &[(5 * SECOND, ended(1))]).0;
    let hup = Input::Kill {
        signal: 1,
        is_final: false,
    };
    let (record, done) = run(waiting, &[(5 * SECOND, hup)]);
    assert_eq!((record.phase, done.len()), (Phase::Restarting, 0));
}

#[test]
fn requests_that_do_not_fit_the_state_are_refused() {
    let remove = Input::Remove {
        force: false,
        volumes: false,
    };
    let hup = Input::Kill {
        signal: 1,
        is_final: false,
    };
    for (phase, input, refusal) in [
        (Phase::Running, &remove, Refusal::IsRunning),
        (Phase::Paused, &remove, Refusal::IsPaused),
        (Phase::Paused, &Input::Start, Refusal::StartOfPaused),
        (Phase::Paused, &Input::Pause, Refusal::AlreadyPaused),
        (Phase::Running, &Input::Unpause, Refusal::NotPaused),
        (Phase::Exited, &Input::Pause, Refusal::NotRunning),
        (Phase::Exited, &hup, Refusal::NotRunning),
        (Phase::Restarting, &Input::Pause, Refusal::IsRestarting),
        (Phase::Removing, &Input::Start, Refusal::IsRemoved),
    ] {
        let record = Record {
            phase,
            ..Record::default()
        };
        assert_eq!(
            next(&record, input, Timestamp(0)),
            Err(refusal),
            "{phase:?} {input:?}"
        );
    }
    for (phase, input) in [
        (Phase::Running, Input::Start),
        (Phase::Exited, Input::Stop),
        (Phase::Created, Input::Stop),
    ] {
        let record = Record {
            phase,
            ..Record::default()
        };
        let decision = next(&record, &input, Timestamp(0)).expect("no error");
        assert_eq!(
            (decision.changed, decision.record, decision.effects),
            (false, record, Vec::new())
        );
    }
}

#[test]
fn a_container_keeps_its_addresses_only_while_it_runs_or_will_restart() {
    let always = running(RestartPolicy::Always);
    let (waits, _) = run(always.clone(), &[(SECOND, ended(1))]);
    let (restarts, _) = run(always.clone(), &[(SECOND, Input::Restart)]);
    for (what, record, input, frees) in [
        ("the end", &running(RestartPolicy::No), ended(0), true),
        ("an end before a restart by the policy", &always, ended(1), false),
        ("an end before a restart by a user", &restarts, ended(0), false),
        ("a stop before the restart", &waits, Input::Stop, true),
        (
            "a policy without the restart",
            &waits,
            Input::SetPolicy(RestartPolicy::No),
            true,
        ),
        (
            "a stop of a new container",
            &Record::default(),
            Input::Stop,
            false,
        ),
    ] {
        let decision = next(record, &input, Timestamp(SECOND)).expect("accepted");
        assert_eq!(decision.effects.contains(&Effect::FreeAddresses), frees, "{what}");
    }
}

#[test]
fn a_restart_does_not_cancel_a_removal() {
    let remove = Input::Remove {
        force: true,
        volumes: false,
    };
    let (killed, _) = run(running(RestartPolicy::No), &[(SECOND, remove)]);
    assert_eq!(
        next(&killed, &Input::Restart, Timestamp(SECOND)),
        Err(Refusal::IsRemoved)
    );
}

#[test]
fn only_a_stop_is_reported_as_one() {
    let kill = Input::Kill {
        signal: SIGKILL,
        is_final: true,
    };
    for (inputs, wanted) in [
        (vec![Input::Stop, ended(143)], true),
        (vec![kill.clone(), ended(137)], false),
        (vec![Input::Stop, kill, ended(137)], true),
        (vec![Input::Restart, ended(143)], true),
        (vec![ended(0)], false),
    ] {
        let mut record = running(RestartPolicy::No);
        let mut is_reported = false;
        for input in &inputs {
            let decision = next(&record, input, Timestamp(SECOND)).expect("accepted");
            is_reported |= decision.effects.contains(&Effect::Emit(Event::Stop));
            record = decision.record;
        }
        assert_eq!(is_reported, wanted, "{inputs:?}");
    }
}
