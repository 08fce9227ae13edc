//! The control loop of the leader: it collects changes of the cluster state, plans the changes that must follow, and
//! writes them to the Raft log. It sleeps when nothing is left to do.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use manager_core::nodes::node_health::{UnregisteredNodes, check_pause};
use manager_core::plan::plan_within;
use manager_core::{Dirty, PlanLimits};
use model::{ServiceId, Timestamp};

use crate::clock::sleep_until;
use crate::dispatcher::{Assignments, Sessions};
use crate::leader::write_queue::WriteQueue;
use crate::raft::{LogEvent, ProposeError, Subscription};
use crate::random::RandomIds;
use crate::timings::{PLANS, Timer};

/// Pause before a leader that could not reach a quorum of the managers tries again. No event reports that the quorum
/// answers again.
const RETRY: Duration = Duration::from_millis(500);
/// Minimum time between two checks of the nodes that have registered with the leader. After an election, thousands of
/// nodes register within seconds, and each check plans all waiting tasks again.
const CHECK_EVERY: Duration = Duration::from_millis(200);
/// Number of tasks from which a plan may take so long that the other work of its thread, such as the heartbeats of Raft,
/// must move to another thread.
const LONG_PLANS_FROM: usize = 10_000;
/// Smallest size of a plan, in bytes, that the leader tries after the log has refused larger ones.
const PLAN_BYTES_MIN: usize = 64 << 10;
/// Pause before the leader plans a service again that did not fit into such a smaller plan. At once, it would plan without end.
const LEFT_OUT_PAUSE: Duration = Duration::from_secs(2);

/// Runs the control loop whenever this manager is the leader. Returns when the Raft log has stopped.
pub(crate) async fn run(writer: Arc<WriteQueue>, sessions: Arc<Sessions>, assignments: Arc<Assignments>) {
    let mut role = writer.log.role();
    loop {
        let term = match role.wait_for(|r| r.leader || r.stopped).await {
            Ok(r) if r.leader => r.term,
            _ => return,
        };
        // The leader must know everything that earlier leaders committed before it decides anything.
        if writer.log.confirm().await.is_err() {
            // The next round checks whether this manager still leads.
            let _ = tokio::time::timeout(RETRY, role.changed()).await;
            continue;
        }
        tracing::info!(term, "leading the cluster");
        tokio::select! {
            () = async { sessions.wait_until_ready(term).await; lead(&writer, &sessions, &assignments).await } => {}
            _ = role.wait_for(|r| !r.leader || r.term != term) => {}
        }
    }
}

/// Plans changes and writes them to the Raft log. Returns when the log refuses a proposal, for example because this
/// manager is no longer the leader.
async fn lead(writer: &WriteQueue, sessions: &Sessions, assignments: &Assignments) {
    let log = &writer.log;
    let mut subscription = log.subscribe();
    let planner = writer.planner();
    let mut dirty = Dirty::everything();
    dirty.add_joined();
    let mut timers: BTreeMap<ServiceId, Timestamp> = BTreeMap::new();
    let mut stacks_expire_at: Option<Timestamp> = None;
    let mut probation_ends_at: Option<Timestamp> = None;
    let mut registrations = sessions.registrations();
    let mut limits = PlanLimits::default();
    let mut unregistered = UnregisteredNodes::default();
    let (mut checked, mut check_at) = (Timestamp(0), Some(Timestamp(0)));
    let pause = || check_pause(log.read().node_count()).max(CHECK_EVERY);
    let mut answers = assignments.addresses_confirmed.subscribe();
    assignments.confirmations.lock().forget_waits();
    loop {
        if dirty.is_empty() {
            tokio::select! {
                event = subscription.next() => match event {
                    Some(event) => add(&mut dirty, event),
                    None => return,
                },
                // This fails only when the dispatcher is dropped, and then the log is closed as well.
                _ = registrations.changed(), if check_at.is_none() => check_at = Some(checked + pause()),
                Ok(()) = answers.changed() => answers.mark_changed(),
                () = sleep_until(check_at, sessions.uptime()) => {}
                () = sleep_until(unregistered.settles_at, sessions.uptime()) => {}
                () = sleep_until(timers.values().min().copied(), log.now()) => {}
                () = sleep_until(stacks_expire_at, log.now()) => {}
                () = sleep_until(probation_ends_at, log.now()) => {}
            }
        }
        // A node may also have registered while the loop woke up for another reason.
        if registrations.has_changed().unwrap_or(false) {
            registrations.mark_unchanged();
            check_at.get_or_insert(checked + pause());
        }
        let uptime = sessions.uptime();
        if [check_at, unregistered.settles_at]
            .into_iter()
            .flatten()
            .any(|at| at <= uptime)
        {
            (checked, check_at) = (uptime, None);
            let newest = sessions.unregistered();
            if newest != unregistered {
                unregistered = newest;
                dirty.add_room();
                dirty.add_joined();
            }
        }
        if answers.borrow_and_update().has_changed() {
            // In a large cluster, one plan serves the answers of many nodes.
            let at = log.now() + check_pause(log.read().node_count());
            for service in assignments.confirmations.lock().take_waiting() {
                let timer = timers.entry(service).or_insert(at);
                *timer = at.min(*timer);
            }
        }
        expire(&mut timers, &mut dirty, log.now());
        if stacks_expire_at.take_if(|at| *at <= log.now()).is_some() {
            dirty.add_stacks();
        }
        if probation_ends_at.take_if(|at| *at <= log.now()).is_some() {
            dirty.add_arrivals();
        }
        if dirty.is_empty() {
            continue;
        }
        let turn = writer.turn().await;
        drain(&mut subscription, &mut dirty);
        let timer = Timer::start(&PLANS);
        let state = log.with_calendar(log.read());
        let (confirmations, now) = (assignments.confirmations.lock().clone(), log.now());
        let decide = || {
            plan_within(
                limits,
                &state,
                &dirty,
                &unregistered,
                Some(&confirmations),
                now,
                &mut RandomIds,
            )
        };
        let next = if state.task_count() < LONG_PLANS_FROM {
            decide()
        } else {
            tokio::task::block_in_place(decide)
        };
        let index = state.index();
        (assignments.confirmations.lock()).note_waits(&state, &next.awaited, now);
        drop(state);
        drop(timer);
        timers.extend(next.wake);
        stacks_expire_at = next.stacks_expire_at.or(stacks_expire_at);
        probation_ends_at = next.probation_ends_at.or(probation_ends_at);
        for (service, bytes) in &next.too_large {
            tracing::warn!(%service, bytes, "a step of the service is too large for the Raft log: see rswarm service why");
            if limits != PlanLimits::default() {
                timers.insert(*service, log.now() + LEFT_OUT_PAUSE);
            }
        }
        let tried = std::mem::take(&mut limits);
        if next.txn.is_empty() {
            dirty = next.rest;
            planner.release_up_to(index);
            continue;
        }
        crash::point("leader.before_plan_commit");
        let written = log.propose(next.txn).await;
        crash::point("leader.after_plan_commit");
        // A stale plan is made again at once. After another failure, requests must not wait for a plan.
        if !matches!(written, Err(ProposeError::Stale(_))) {
            planner.release_up_to(index);
        }
        match written {
            // The subscription returns the loop's own changes too, and the next plan shows whether more must be done.
            Ok(_) => dirty = next.rest,
            // The changes stay in `dirty`, and the next round plans them with the newer state.
            Err(ProposeError::Stale(stale)) => {
                tracing::debug!(%stale, "the cluster state changed during planning, so the leader plans again")
            }
            // The planner does not know the exact size of volumes.
            Err(ProposeError::TooLarge { .. }) if tried.entry > PLAN_BYTES_MIN => {
                (limits.service, limits.entry) = (tried.service / 2, tried.entry / 2);
            }
            // A nearly full disk refuses only large entries.
            Err(ProposeError::DiskFull { pending: false })
                if tried.entry > PLAN_BYTES_MIN && log.has_room_for_plans() =>
            {
                (limits.service, limits.entry) = (tried.service / 2, tried.entry / 2);
            }
            Err(error @ ProposeError::TooLarge { .. }) => {
                tracing::error!("the leader cannot write its planned changes to the Raft log: {error}");
                dirty.take();
            }
            Err(error @ ProposeError::DiskFull { .. }) => {
                tracing::warn!("the leader plans no changes until its disk has space: {error}");
                drop(turn);
                if !log.wait_for_room().await {
                    return; // The log was closed.
                }
                continue;
            }
            Err(error) => {
                tracing::warn!("the leader could not write its planned changes to the Raft log: {error}");
                return;
            }
        }
        drop(turn);
    }
}

fn add(dirty: &mut Dirty, event: LogEvent) {
    match event {
        LogEvent::Applied(changes) => dirty.add(&changes),
        LogEvent::Replaced => dirty.add_everything(),
    }
}

fn drain(subscription: &mut Subscription, dirty: &mut Dirty) {
    while let Some(event) = subscription.try_next() {
        add(dirty, event);
    }
}

/// Marks each service whose timer has expired as changed, so that the leader plans the service again.
fn expire(timers: &mut BTreeMap<ServiceId, Timestamp>, dirty: &mut Dirty, now: Timestamp) {
    timers.retain(|service, at| {
        let due = *at <= now;
        if due {
            dirty.add_service(*service);
        }
        !due
    });
}
