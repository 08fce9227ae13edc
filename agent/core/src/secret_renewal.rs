//! Decides when a task asks the drivers of its secrets again, and when a task with a new value is replaced.
//!
//! The replicas of a service start together, so their values end together. Each slot therefore has a turn of its own. All times are of
//! the clock since the host's start.

use std::collections::BTreeMap;
use std::time::Duration;

use model::assignment::AssignmentSet;
use model::object::{SlotKey, Task};
use model::{SecretId, Timestamp};

/// Pause after the first failure of a driver. It doubles with each further one.
const RETRY_MIN: Duration = Duration::from_secs(1);
/// Longest pause after a failure of a driver.
const RETRY_MAX: Duration = Duration::from_secs(60);
/// The restarts of a service are spread over a quarter of the time to live, but at least over this time.
const SPREAD_MIN: Duration = Duration::from_secs(5);
/// Longest time over which the restarts of a service are spread.
const SPREAD_MAX: Duration = Duration::from_secs(600);
/// Longest wait of a restart for another replica, which may never become ready.
const REPLICA_WAIT_MAX: Duration = Duration::from_secs(300);
/// Number of different turns.
const TURNS: u32 = 256;

/// The pause before a driver is asked again after `failures` failures in a row, from 1.
pub fn retry_pause(failures: u32) -> Duration {
    let factor = 2u32.saturating_pow(failures.saturating_sub(1));
    RETRY_MIN.saturating_mul(factor).min(RETRY_MAX)
}

/// The turn of a slot within a time. Slots 1, 2, 3, 4 get 0, 1/2, 1/4, 3/4 of it, so any number of replicas is spread evenly.
fn turn(slot: SlotKey, time: Duration) -> Duration {
    let number = match slot {
        SlotKey::Replica(number) => u128::from(number).wrapping_sub(1),
        SlotKey::Node(id) => id.0,
    };
    time / TURNS * u32::from(number.to_le_bytes()[0].reverse_bits())
}

/// The times of a value that does not live for ever.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Lease {
    /// When the agent asks the driver again.
    pub renew_at: Timestamp,
    /// When the value ends.
    pub ends_at: Timestamp,
    /// Number of renewals in a row that have failed.
    pub failures: u32,
}

/// The replacement of a task that has got a new value.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct PlannedRestart {
    /// The secret that has changed.
    pub secret: SecretId,
    /// The next attempt.
    pub at: Timestamp,
    /// From this time on, the task does not wait for other replicas.
    pub waits_until: Timestamp,
}

/// The facts outside a task that can hold its restart back.
#[derive(Debug, Clone, Copy)]
pub struct RestartFacts {
    /// Whether the node has a manager. Without one, no task would replace this one.
    pub has_manager: bool,
    /// See [`lacks_replica`].
    pub lacks_replica: bool,
}

/// Whether the node knows another task of the same service that does not serve, because it starts or stops.
pub fn lacks_replica(task: &Task, set: &AssignmentSet) -> bool {
    let service = set.services.get(&task.service);
    service.is_some_and(|service| service.others.iter().any(|other| other.task != task.id))
}

/// The next thing to do for the secrets of a running task.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum RenewalStep {
    /// Ask the driver of this secret.
    Ask(SecretId),
    /// Stop the task, because this secret has changed.
    Restart(SecretId),
    /// Do nothing until this time, or for ever.
    Wait(Option<Timestamp>),
}

/// The plans for the secrets of one task.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct Renewals {
    /// The values that have a time to live.
    pub leases: BTreeMap<SecretId, Lease>,
    /// The restart that a new value has caused.
    pub restart: Option<PlannedRestart>,
}

impl Renewals {
    /// Notes a value from a driver. Of the times to live from the option and from the driver, the shorter one holds. The value is
    /// renewed between one half and two thirds of it, which leaves time for failures and restarts.
    pub fn obtained(&mut self, secret: SecretId, ttls: [Option<Duration>; 2], slot: SlotKey, now: Timestamp) {
        let Some(ttl) = ttls.into_iter().flatten().min() else {
            self.leases.remove(&secret);
            return;
        };
        let lease = Lease {
            renew_at: now + ttl / 2 + turn(slot, ttl / 6),
            ends_at: now + ttl,
            failures: 0,
        };
        self.leases.insert(secret, lease);
    }

    /// Notes a value of which no times are known. It is renewed at once.
    pub fn unknown(&mut self, secret: SecretId, now: Timestamp) {
        let lease = Lease {
            renew_at: now,
            ends_at: now,
            failures: 0,
        };
        self.leases.insert(secret, lease);
    }

    /// Notes a failed renewal. Returns whether the old value has ended.
    pub fn failed(&mut self, secret: SecretId, now: Timestamp) -> bool {
        self.leases.get_mut(&secret).is_some_and(|lease| {
            lease.failures = lease.failures.saturating_add(1);
            lease.renew_at = now + retry_pause(lease.failures);
            lease.ends_at <= now
        })
    }

    /// Plans a restart for a value that was just obtained. An earlier plan stays.
    pub fn plan_restart(&mut self, secret: SecretId, slot: SlotKey, now: Timestamp) {
        let ttl = self.leases.get(&secret).map(|lease| lease.ends_at.since(now));
        let at = now + turn(slot, (ttl.unwrap_or_default() / 4).clamp(SPREAD_MIN, SPREAD_MAX));
        self.restart.get_or_insert(PlannedRestart {
            secret,
            at,
            waits_until: at + REPLICA_WAIT_MAX,
        });
    }

    /// Whether it is time to renew a value.
    pub fn is_due(&self, secret: SecretId, now: Timestamp) -> bool {
        self.leases
            .get(&secret)
            .is_some_and(|lease| lease.renew_at <= now)
    }

    /// Decides the next step, and postpones a restart that must wait.
    pub fn next(&mut self, slot: SlotKey, facts: RestartFacts, now: Timestamp) -> RenewalStep {
        if let Some(restart) = self.restart.as_mut().filter(|restart| restart.at <= now) {
            if facts.has_manager && (!facts.lacks_replica || restart.waits_until <= now) {
                return RenewalStep::Restart(restart.secret);
            }
            // Replicas that wait for the same event must not go on together.
            restart.at = now + RETRY_MIN + turn(slot, SPREAD_MIN);
            if !facts.has_manager {
                restart.waits_until = restart.at + REPLICA_WAIT_MAX;
            }
        }
        let first = self.leases.iter().map(|(id, lease)| (lease.renew_at, *id)).min();
        match first {
            Some((at, secret)) if at <= now => RenewalStep::Ask(secret),
            Some(_) | None => {
                let times = [first.map(|(at, _)| at), self.restart.map(|restart| restart.at)];
                RenewalStep::Wait(times.into_iter().flatten().min())
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use RenewalStep::{Ask, Restart, Wait};

    const KEY: SecretId = SecretId(1);
    const FIRST: SlotKey = SlotKey::Replica(1);
    const CALM: RestartFacts = RestartFacts {
        has_manager: true,
        lacks_replica: false,
    };

    fn at(seconds: u64) -> Timestamp {
        Timestamp(seconds * 1_000)
    }

    fn obtained(slot: SlotKey, ttls: [Option<u64>; 2]) -> Renewals {
        let mut plans = Renewals::default();
        plans.obtained(KEY, ttls.map(|ttl| ttl.map(Duration::from_secs)), slot, at(0));
        plans
    }

    #[test]
    fn a_value_is_renewed_before_its_end_and_each_slot_in_its_turn() {
        for (slot, ttls, renewal) in [
            (1, [None, None], None),
            (1, [Some(240), None], Some(120)),
            (1, [None, Some(240)], Some(120)),
            (1, [Some(240), Some(60)], Some(30)),
            (2, [Some(240), None], Some(140)),
            (3, [Some(240), None], Some(130)),
            (4, [Some(240), None], Some(150)),
        ] {
            let slot = SlotKey::Replica(slot);
            let mut plans = obtained(slot, ttls);
            assert_eq!(
                plans.next(slot, CALM, at(0)),
                Wait(renewal.map(at)),
                "{slot:?} {ttls:?}"
            );
            let due = renewal.map_or(Wait(None), |_| Ask(KEY));
            assert_eq!(plans.next(slot, CALM, at(renewal.unwrap_or(9_999))), due);
        }
    }

    #[test]
    fn a_failed_renewal_is_repeated_with_growing_pauses_also_after_the_end() {
        let (mut plans, mut now) = (obtained(FIRST, [Some(20), None]), 10);
        for (pause, has_ended) in [1, 2, 4, 8, 16, 32, 60, 60]
            .into_iter()
            .zip((0..).map(|i| i >= 4))
        {
            assert_eq!(plans.next(FIRST, CALM, at(now)), Ask(KEY));
            assert_eq!(plans.failed(KEY, at(now)), has_ended, "{now}");
            assert_eq!(plans.next(FIRST, CALM, at(now)), Wait(Some(at(now + pause))));
            now += pause;
        }
        assert_eq!(retry_pause(u32::MAX), RETRY_MAX);
    }

    #[test]
    fn replicas_restart_at_different_times() {
        for (ttl, wanted) in [
            (8, [0, 2_500, 1_250, 3_750]),
            (160, [0, 20_000, 10_000, 30_000]),
            (86_400, [0, 300_000, 150_000, 450_000]),
        ] {
            let times = [1, 2, 3, 4].map(SlotKey::Replica).map(|slot| {
                let mut plans = obtained(slot, [Some(ttl), None]);
                plans.plan_restart(KEY, slot, at(0));
                // A further change does not put the restart off.
                plans.plan_restart(KEY, slot, at(1));
                plans.restart.unwrap().at.0
            });
            assert_eq!(times, wanted, "{ttl}");
        }
    }

    #[test]
    fn a_restart_waits_for_a_manager_and_some_time_for_other_replicas() {
        let long = REPLICA_WAIT_MAX.as_secs();
        for (has_manager, lacks_replica, now, wanted) in [
            (true, false, 0, Restart(KEY)),
            (true, true, 0, Wait(Some(at(1)))),
            (true, true, long, Restart(KEY)),
            (false, false, long, Wait(Some(at(long + 1)))),
        ] {
            let mut plans = Renewals::default();
            plans.plan_restart(KEY, FIRST, at(0));
            let facts = RestartFacts {
                has_manager,
                lacks_replica,
            };
            assert_eq!(plans.next(FIRST, facts, at(now)), wanted, "{facts:?} {now}");
        }
    }
}
