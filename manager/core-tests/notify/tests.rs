//! Notifications: each beginning and end once, no flood, deploys, rights and drills.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use manager_core::access::{Sight, decide_as};
use manager_core::admit::Admitted;
use manager_core::notify::admission::{self, put};
use manager_core::notify::outbox::{self, BURST, FLAPPING_HOLD, KNOWN_MAX, NOTICES_MAX, PACE};
use manager_core::notify::{callable, plan, record, record_test};
use manager_core::problems::QUIET;
use model::access::{Rights, Role};
use model::notify::{Notice, NoticeEvent, NoticeOutbox, Notification, Receiver};
use model::object::{Confidential, Object};
use model::{AccessId, Timestamp};

use crate::orchestrate::tests::{START, Sim, image, spec};

fn problem(number: usize, is_critical: bool) -> Notice {
    Notice {
        subject: number.to_string(),
        is_critical,
        ..Notice::default()
    }
}

fn step(outbox: &mut NoticeOutbox, open: &[Notice], now: Timestamp) {
    outbox::note_problems(outbox, open, &[], Duration::ZERO, FLAPPING_HOLD, now);
    outbox::seal(
        outbox,
        Notification {
            id: now.0.to_string(),
            at: now,
            ..Notification::default()
        },
    );
}

#[test]
fn each_beginning_and_end_arrives_whatever_leaders_and_receivers_do() {
    const TICK: Duration = Duration::from_secs(20);
    for seed in 0..100_u64 {
        let mut random = seed;
        let mut one_in = |count: u64| {
            random = random
                .wrapping_mul(6_364_136_223_846_793_005)
                .wrapping_add(1_442_695_040_888_963_407);
            (random >> 33).is_multiple_of(count)
        };
        let (mut outbox, mut now) = (NoticeOutbox::default(), START);
        let (mut is_open, mut is_away, mut was_killed) = ([false; 4], false, false);
        let (mut began, mut got) = (Vec::new(), Vec::<Notification>::new());
        for tick in 0..700 {
            now = now + TICK;
            let is_wild = tick < 500;
            for (number, rarity) in [2, 10, 100, 200].into_iter().enumerate() {
                let was = is_open[number];
                is_open[number] = is_wild && was != one_in(rarity);
                began.extend((is_open[number] && !was).then_some((number.to_string(), now)));
            }
            is_away = is_wild && is_away != one_in(40);
            let open = Vec::from_iter((0..4).filter(|n| is_open[*n]).map(|n| Notice {
                since: now,
                ..problem(n, true)
            }));
            step(&mut outbox, &open, now);
            let planned = outbox.clone();
            step(&mut outbox, &open, now);
            assert_eq!(outbox, planned, "seed {seed}: planned again");
            if let Some(message) = outbox.due.clone().filter(|_| !is_away) {
                got.push(message);
                // The leader dies between sending and recording.
                was_killed = !was_killed && one_in(4);
                outbox.due.take_if(|_| !was_killed);
            }
        }
        assert!(
            got.windows(3).all(|three| three[0].id != three[2].id),
            "seed {seed}"
        );
        got.dedup();
        assert!(
            got.windows(2).all(|two| two[0].id != two[1].id),
            "seed {seed}: a repeated message differs"
        );
        let mut told: BTreeMap<&str, Vec<&Notice>> = BTreeMap::new();
        for notice in got.iter().flat_map(|message| &message.notices) {
            told.entry(&notice.subject).or_default().push(notice);
        }
        for pair in told.values().flat_map(|notices| notices.chunks(2)) {
            let events = Vec::from_iter(pair.iter().map(|notice| notice.event));
            assert_eq!(events, [NoticeEvent::Began, NoticeEvent::Ended], "seed {seed}");
        }
        for (subject, at) in began {
            let covers = |end: &&Notice| end.since <= at && Some(at) < end.ended_at;
            assert!(
                told[subject.as_str()].iter().any(covers),
                "seed {seed}: {subject} at {at:?}"
            );
        }
        assert_eq!(
            told["0"].len(),
            6,
            "seed {seed}: the problem that flaps all the time"
        );
    }
}

#[test]
fn ever_new_problems_are_paced() {
    let (mut outbox, mut messages) = (NoticeOutbox::default(), 0);
    for second in 0..600 {
        step(
            &mut outbox,
            &[problem(second, true)],
            START + Duration::from_secs(second as u64),
        );
        messages += u64::from(outbox.due.take().is_some());
        assert!(outbox.known.len() <= KNOWN_MAX && outbox.waiting.len() <= NOTICES_MAX + KNOWN_MAX);
    }
    assert_eq!(messages, u64::from(BURST) + 599 / PACE.as_secs());
}

#[test]
fn a_thousand_warnings_are_two_messages_and_hide_nothing_critical() {
    let mut outbox = NoticeOutbox::default();
    let mut open = Vec::from_iter((0..1000).map(|n| problem(n, false)));
    let mut next = |open: &[Notice]| {
        step(&mut outbox, open, START);
        outbox
            .due
            .take()
            .map(|message| (message.notices.len(), message.omitted))
    };
    assert_eq!(
        [next(&open), next(&open), next(&open)],
        [Some((50, 950)), Some((50, 900)), None]
    );
    (open[0].is_critical, open[999].is_critical) = (true, true);
    assert_eq!(next(&open), Some((2, 899)));
    open[0].is_critical = false;
    assert_eq!(next(&open), None);
}

#[test]
fn a_short_problem_behind_a_full_message_is_told_with_its_true_end() {
    let mut outbox = NoticeOutbox::default();
    let open = Vec::from_iter((0..=NOTICES_MAX).map(|n| problem(n, true)));
    step(&mut outbox, &open, START);
    outbox::note_problems(
        &mut outbox,
        &open[..NOTICES_MAX],
        &[],
        QUIET,
        FLAPPING_HOLD,
        START + QUIET,
    );
    let news = Vec::from_iter(outbox.waiting.iter().map(|n| (n.event, n.ended_at)));
    assert_eq!(
        news,
        [(NoticeEvent::Began, None), (NoticeEvent::Ended, Some(START))]
    );
}

#[test]
fn a_silence_stops_reminders_but_no_end() {
    // In each 10 s, the problem is open, silenced or absent. The letters of the result begin the events.
    for (states, events) in [
        ("ooooo...", "b.r.re.."),
        ("osss.", "b...e"),
        ("ssooo", "..b.r"),
        ("ss..", "...."),
        ("osooo", "b...r"),
    ] {
        let (mut outbox, mut at, mut got) = (NoticeOutbox::default(), START, String::new());
        for state in states.chars() {
            at = at + Duration::from_secs(10);
            let [open, held] = ['o', 's'].map(|own| Vec::from_iter((own == state).then(|| problem(1, true))));
            let envelope = Notification {
                at,
                ..Notification::default()
            };
            outbox::note_problems(&mut outbox, &open, &held, Duration::ZERO, FLAPPING_HOLD, at);
            outbox::seal(&mut outbox, envelope.clone());
            outbox::remind(&mut outbox, open, Some(Duration::from_secs(20)), envelope);
            let event = outbox.due.take().map_or(".", |due| due.notices[0].event.as_str());
            got.push_str(&event[..1]);
        }
        assert_eq!(got, events, "{states}");
    }
}

#[test]
fn reminders_neither_pile_up_nor_delay_news() {
    let mut outbox = NoticeOutbox::default();
    let open = Vec::from_iter((0..60).map(|n| problem(n, n == 59)));
    let mut next = |minutes: u32, is_accepted: bool| {
        let at = START + PACE * minutes;
        step(&mut outbox, &open, at);
        let before = (outbox.busy_until, outbox.waiting.len());
        outbox::remind(
            &mut outbox,
            open.clone(),
            Some(PACE),
            Notification {
                at,
                ..Notification::default()
            },
        );
        assert_eq!((outbox.busy_until, outbox.waiting.len()), before);
        let due = outbox.due.take_if(|_| is_accepted)?;
        Some((due.notices[0].event, due.notices[0].is_critical, due.omitted))
    };
    assert_eq!([next(0, false), next(5, false)], [None, None]);
    assert_eq!(next(9, true), Some((NoticeEvent::Began, true, 10)));
    assert_eq!(next(9, true), Some((NoticeEvent::Began, false, 0)));
    assert_eq!(next(9, true), Some((NoticeEvent::Reminder, true, 10)));
    assert_eq!(next(9, true), None);
}

#[test]
fn reminders_need_a_sensible_time_and_no_heartbeat() {
    for (seconds, heartbeat, passes) in [(10, None, true), (9, None, false), (10, Some(PACE), false)] {
        let receiver = Receiver {
            remind: Some(Duration::from_secs(seconds)),
            heartbeat,
            wants_deploys: false,
            ..wanted(None)
        };
        assert_eq!(
            create(&mut Sim::new(1), "admin", &receiver, false).is_ok(),
            passes
        );
    }
}

fn wanted(stack: Option<&str>) -> Receiver {
    Receiver {
        name: "team".into(),
        stack: stack.map(str::to_owned),
        address: Confidential("https://chat.test/s3cret".into()),
        login: Confidential("s3cret".into()),
        wants_deploys: true,
        ..Receiver::default()
    }
}

fn create(sim: &mut Sim, grant: &str, wanted: &Receiver, replaces: bool) -> Result<(), String> {
    let rights = Rights(vec![grant.parse().unwrap()]);
    let decision = decide_as(&sim.state, &rights, Role::Deploy, |state| {
        admission::create(Sight::new(state, &rights), wanted.clone(), replaces, sim.now)
    });
    sim.commit(decision.map_err(|refusal| refusal.to_string())?.txn);
    Ok(())
}

/// Runs the cluster, and returns what its receivers are told.
fn told(sim: &mut Sim, seconds: u64) -> Vec<NoticeEvent> {
    let mut events = Vec::new();
    for _ in 0..seconds {
        sim.run(1);
        sim.commit(plan(&sim.state, sim.now).txn);
        assert!(plan(&sim.state, sim.now).txn.is_empty());
        let state = sim.state.clone();
        for (seen, _) in callable(&state).filter(|(r, _)| r.heartbeat.is_some() || r.outbox.due.is_some()) {
            events.extend(seen.outbox.due.iter().flat_map(|m| &m.notices).map(|n| n.event));
            sim.commit(record(&sim.state, seen, &Ok(()), sim.now).txn);
            assert!(record(&sim.state, seen, &Ok(()), sim.now).txn.is_empty());
        }
    }
    events
}

#[test]
fn a_deploy_is_told_once_with_its_result_and_not_to_another_stack() {
    let mut sim = Sim::new(2);
    create(&mut sim, "admin", &wanted(None), false).unwrap();
    create(&mut sim, "admin", &wanted(Some("shop")), false).unwrap();
    sim.create(spec("a", 2));
    assert_eq!(told(&mut sim, 20), [NoticeEvent::Deployed]);
    sim.scale(1);
    assert!(told(&mut sim, 20).is_empty());
    sim.update(image("b"));
    assert_eq!(told(&mut sim, 60), [NoticeEvent::Deployed]);
    sim.update(image("crash"));
    assert_eq!(told(&mut sim, 60), [NoticeEvent::DeployFailed]);
}

#[test]
fn a_deploy_that_goes_back_is_one_failure() {
    for (bad, is_atomic) in [("slow", false), ("crash", true)] {
        let mut sim = Sim::new(2);
        create(&mut sim, "admin", &wanted(None), false).unwrap();
        let deploy = |sim: &mut Sim, image: &str| {
            let mut web = spec(image, 2);
            (web.name, web.update.failure_action) = ("shop_web".into(), model::spec::FailureAction::Pause);
            let stack = model::spec::StackSpec {
                namespace: "shop".into(),
                services: vec![web],
                ..Default::default()
            };
            manager_core::admit::deploy_stack(&sim.state, stack, false, sim.now, &mut sim.ids)
        };
        let events = |sim: &mut Sim, admitted: Admitted| {
            sim.commit(admitted.txn);
            let mut all = Vec::new();
            for _ in 0..50 {
                sim.commit(manager_core::deploys::plan(&sim.state, sim.now).txn);
                all.extend(told(sim, 1));
            }
            all
        };
        let first = deploy(&mut sim, "a");
        assert_eq!(events(&mut sim, first.unwrap()), [NoticeEvent::Deployed]);
        let second = deploy(&mut sim, bad);
        let second = if is_atomic { sim.armed(second) } else { second };
        assert!(events(&mut sim, second.unwrap()).is_empty(), "{bad}");
        let back = if is_atomic {
            manager_core::admit::atomic::take_back(&sim.state, ("shop", 2), sim.now, &mut sim.ids)
        } else {
            manager_core::admit::rollback_stack(&sim.state, "shop", None, sim.now, &mut sim.ids)
        };
        assert_eq!(
            events(&mut sim, back.unwrap()),
            [NoticeEvent::DeployFailed],
            "{bad}"
        );
    }
}

#[test]
fn a_rollout_that_continues_over_its_failures_is_no_success() {
    // Without the new image, the old tasks stay ready.
    for bad in ["crash", "missing"] {
        let (mut sim, mut web) = (Sim::new(2), spec("a", 2));
        create(&mut sim, "admin", &wanted(None), false).unwrap();
        web.update.failure_action = model::spec::FailureAction::Continue;
        // The rollout gives up on each slot only at this deadline.
        web.update.progress_deadline = Duration::from_secs(20);
        sim.create(web);
        told(&mut sim, 20);
        sim.update(image(bad));
        assert_eq!(told(&mut sim, 120), [NoticeEvent::DeployFailed], "{bad}");
    }
}

#[test]
fn a_deploy_waits_for_no_task_on_a_drained_node() {
    let mut sim = Sim::new(2);
    create(&mut sim, "admin", &wanted(None), false).unwrap();
    let mut global = spec("a", 1);
    global.mode = model::spec::ServiceMode::Global;
    sim.create(global);
    sim.run(3);
    sim.node_spec(2, |node| node.availability = model::object::Availability::Drain);
    assert_eq!(told(&mut sim, 20), [NoticeEvent::Deployed]);
}

/// A cluster with a receiver in the given state.
fn with_receiver(receiver: Receiver) -> Sim {
    let (mut sim, mut admitted) = (Sim::new(1), Admitted::default());
    put(&sim.state, &mut admitted, receiver);
    sim.commit(admitted.txn);
    sim
}

#[test]
fn a_failure_for_lack_of_rights_ends_without_a_message() {
    let mut sim = with_receiver(Receiver {
        failing_since: Some(START),
        ..wanted(None)
    });
    sim.commit(plan(&sim.state, sim.now).txn);
    assert_eq!(sim.state.receiver("team").unwrap().failing_since, None);
}

#[test]
fn the_result_of_a_test_stays_and_raises_no_alarm() {
    let mut sim = with_receiver(wanted(None));
    for failure in ["refused", ""] {
        sim.commit(record_test(&sim.state, &wanted(None), failure).txn);
        assert!(told(&mut sim, 3).is_empty());
        let stored = sim.state.receiver("team").unwrap();
        assert_eq!((stored.failure.as_str(), stored.failing_since), (failure, None));
    }
}

#[test]
fn the_cluster_can_shorten_the_wait_for_a_flapping_problem() {
    let mut receiver = wanted(None);
    receiver.outbox.known.push(Notice {
        returns: 9,
        ..problem(1, true)
    });
    let mut sim = with_receiver(receiver);
    assert!(told(&mut sim, 5).is_empty());
    edit_cluster(&mut sim, |cluster| {
        cluster.problem_wait = Some(Duration::from_secs(1))
    });
    assert_eq!(told(&mut sim, 1), [NoticeEvent::Ended]);
}

fn edit_cluster(sim: &mut Sim, change: fn(&mut model::object::Cluster)) {
    let mut cluster = (**sim.state.cluster().unwrap()).clone();
    change(&mut cluster);
    let mut scratch = manager_core::state::Scratch::new(&sim.state);
    scratch.put(Object::Cluster(Arc::new(cluster)));
    sim.commit(scratch.into_txn());
}

#[test]
fn a_team_has_receivers_only_for_its_stack() {
    let mut sim = Sim::new(1);
    for (grant, stack, replaces, is_admitted) in [
        ("deploy:*", None, false, false),
        ("deploy:blog", Some("shop"), false, false),
        ("operate:shop", Some("shop"), false, false),
        ("deploy:shop", Some("shop"), false, true),
        ("admin", Some("blog"), false, true),
        ("admin", Some("blog"), false, false),
        ("deploy:blog", Some("blog"), true, false),
        ("admin", Some("blog"), true, true),
    ] {
        let result = create(&mut sim, grant, &wanted(stack), replaces);
        assert_eq!(result.is_ok(), is_admitted, "{grant} {stack:?}: {result:?}");
    }
    let taken = create(&mut sim, "deploy:shop", &wanted(Some("shop")), false).unwrap_err();
    assert!(taken.contains("--replace"), "{taken}");
    let rights = Rights(vec!["read:shop".parse().unwrap()]);
    let sight = Sight::new(&sim.state, &rights);
    assert_eq!(admission::find(sight, "team").unwrap().name, "shop/team");
    assert!(admission::find(sight, "blog/team").is_err() && admission::remove(sight, "team").is_err());
}

#[test]
fn a_receiver_without_its_token_gets_one_last_message_and_nobody_is_called_in_a_drill() {
    let mut sim = Sim::new(1);
    let mut ended = wanted(Some("shop"));
    ended.owner.token = Some(AccessId(99));
    create(&mut sim, "admin", &ended, false).unwrap();
    create(&mut sim, "admin", &wanted(None), false).unwrap();
    assert_eq!(told(&mut sim, 9), [NoticeEvent::Began]);
    assert!(sim.state.receiver("shop/team").unwrap().failing_since.is_some());
    assert_eq!(callable(&sim.state).count(), 1);

    edit_cluster(&mut sim, |cluster| cluster.is_drill = true);
    sim.create(spec("a", 1));
    sim.run(20);
    assert!(plan(&sim.state, sim.now).txn.is_empty());
    assert_eq!(callable(&sim.state).count(), 0);
}
