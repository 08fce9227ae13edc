//! The judge of canaries: compares their errors, their latency and their missing answers with those of the old tasks.
//!
//! The test is a mixture of likelihood ratios, which stays valid however often the leader looks at it. The counts are only
//! in the memory of the leader, so a new leader begins each trial again. Times come from a monotonic clock.

use std::collections::BTreeMap;
use std::time::Duration;

use model::object::{Service, UpdateState};
use model::units::format_duration;
use model::{ServiceId, Timestamp};

use crate::state::State;
use crate::traffic::{RequestCounts, TrafficReport};

/// A canary is good enough if it fails up to this many times as often as the old tasks.
const TOLERANCE: f64 = 1.5;
/// The alternatives: a bad canary fails this many times as often as the old tasks.
const FACTORS: [f64; 4] = [3.0, 10.0, 100.0, 1000.0];
/// The evidence at which canaries are aborted. A good canary ever reaches it with a chance of at most one in so many.
const ABORT_AT: f64 = 100.0;
/// Canaries are not promoted while the evidence against them is so high: a few more requests may prove it.
const DOUBT_AT: f64 = 10.0;
/// Number of requests that the canaries need for a promotion.
const CANARY_REQUESTS_MIN: u64 = 300;
/// Number of requests that the old tasks need to serve as a measure.
const OLD_REQUESTS_MIN: u64 = 20;
/// Shortest trial that ends with a promotion.
const PROMOTE_AFTER: Duration = Duration::from_secs(60);
/// Longest trial.
const UNDECIDED_AFTER: Duration = Duration::from_secs(600);
/// Time in which the latency of a canary does not count, because its caches are cold.
const WARM_UP: Duration = Duration::from_secs(10);
/// Faster answers never count as slow. Below this, the node of a task matters more than its version.
const SLOW_MIN: Duration = Duration::from_millis(20);
/// Time between two entries of the log that show the counts of a trial.
const TELL_EVERY: Duration = Duration::from_secs(5);

/// What the judge decides about the canaries of a service.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Verdict {
    /// The trial goes on; only its counts are news.
    Open,
    /// The other slots get the new spec.
    Promote,
    /// The service returns to its earlier spec.
    Abort,
    /// The rollout pauses until an operator decides.
    Undecided,
}

/// A verdict about the present rollout of a service.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Ruling {
    /// The service.
    pub service: ServiceId,
    /// The rollout that was judged.
    pub rollout: RolloutKey,
    /// The decision.
    pub verdict: Verdict,
    /// The decision and its evidence, in one sentence.
    pub sentence: String,
}

/// Tells the rollouts of a service apart. A rollout that is resumed counts as another one.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct RolloutKey(u64, Timestamp);

/// The rollout of a service whose canaries the cluster must judge; `None` if there is none.
pub fn judged_rollout(service: &Service) -> Option<RolloutKey> {
    let update = service.update.as_ref()?;
    let is_judged = service.is_judged() && update.state != UpdateState::Paused;
    is_judged.then_some(RolloutKey(service.spec_version, update.started_at))
}

/// The rollout of a service whose canaries wait for a decision, by the cluster or by a person.
fn canary_rollout(service: &Service) -> Option<RolloutKey> {
    let key = RolloutKey(service.spec_version, service.update.as_ref()?.started_at);
    (!service.canary_split()?.is_aborted).then_some(key)
}

/// The trials of one leader.
#[derive(Debug, Default)]
pub struct Judge {
    trials: BTreeMap<ServiceId, (RolloutKey, Trial)>,
    /// The requests of the canaries and of the old tasks, for people. Rollouts without a trial have them too.
    sides: BTreeMap<ServiceId, (RolloutKey, [RequestCounts; 2])>,
}

impl Judge {
    /// The trial of a service. It begins when a canary is ready.
    fn trial(&mut self, state: &State, service: &Service, now: Timestamp) -> Option<&mut Trial> {
        let rollout = judged_rollout(service)?;
        if self
            .trials
            .get(&service.id)
            .is_none_or(|(known, _)| *known != rollout)
        {
            (state.tasks_of_service(service.id))
                .find(|t| t.is_live() && t.is_ready() && service.is_canary(t))?;
            self.trials.insert(service.id, (rollout, Trial::new(now)));
        }
        self.trials.get_mut(&service.id).map(|(_, trial)| trial)
    }

    /// Adds the report of a node. Its counts are ignored if the node did not know the canaries of the present rollout.
    pub fn take(&mut self, state: &State, report: &TrafficReport, now: Timestamp) {
        for (id, traffic) in &report.services {
            if let Some(service) = state.service(*id)
                && let Some(task) = traffic.known_canary.and_then(|task| state.task(task))
                && task.service == *id
                && service.is_canary(task)
                && let Some(rollout) = canary_rollout(service)
            {
                let mut sides = self.sides(service).cloned().unwrap_or_default();
                sides[0].add(&traffic.canary);
                sides[1].add(&traffic.old);
                self.sides.insert(*id, (rollout, sides));
                if let Some(trial) = self.trial(state, service, now) {
                    trial.add(&traffic.old, &traffic.canary, now);
                }
            }
        }
    }

    /// The requests of the canaries and of the old tasks in the present rollout; `None` if no node has reported any.
    pub fn sides(&self, service: &Service) -> Option<&[RequestCounts; 2]> {
        let (rollout, sides) = self.sides.get(&service.id)?;
        (canary_rollout(service) == Some(*rollout)).then_some(sides)
    }

    /// The verdicts that must be written now. A verdict that could not be written comes again.
    pub fn review(&mut self, state: &State, now: Timestamp) -> Vec<Ruling> {
        let rollout_of = |id: ServiceId| judged_rollout(state.service(id)?);
        self.trials
            .retain(|id, (rollout, _)| rollout_of(*id) == Some(*rollout));
        self.sides.retain(|id, _| {
            state
                .service(*id)
                .is_some_and(|service| canary_rollout(service).is_some())
        });
        let rule = |service: &Service| {
            let rollout = judged_rollout(service)?;
            let trial = self.trial(state, service, now)?;
            let (verdict, sentence) = trial.verdict(now);
            // Until all canaries run and were watched, they can only fail.
            let waits = service.update.as_ref()?.state == UpdateState::Canary;
            let is_due = match verdict {
                Verdict::Abort => true,
                Verdict::Promote | Verdict::Undecided => waits,
                Verdict::Open => waits && trial.has_news(now),
            };
            is_due.then_some(Ruling {
                service: service.id,
                rollout,
                verdict,
                sentence,
            })
        };
        state.services().map(|s| &**s).filter_map(rule).collect()
    }
}

/// How many of some requests were bad.
#[derive(Debug, Clone, Copy, Default)]
struct BadShare {
    bad: u64,
    all: u64,
}

impl BadShare {
    fn add(&mut self, bad: u64, all: u64) {
        self.bad = self.bad.saturating_add(bad.min(all));
        self.all = self.all.saturating_add(all);
    }
}

/// The bad requests of both sides.
#[derive(Debug, Clone, Copy, Default)]
struct Comparison {
    canary: BadShare,
    old: BadShare,
}

impl Comparison {
    /// How many times more likely the counts are for a bad canary than for one that is just good enough.
    fn evidence(&self) -> f64 {
        if self.canary.all == 0 || self.old.all == 0 {
            return 1.0;
        }
        // The share that the canary really got: sticky clients and failed connections change it.
        let (canary, old) = (self.canary.all as f64, self.old.all as f64);
        let ratio = |factor: f64| {
            let for_old = (TOLERANCE * canary + old) / (factor * canary + old);
            let for_canary = for_old * factor / TOLERANCE;
            (self.canary.bad as f64 * for_canary.ln() + self.old.bad as f64 * for_old.ln()).exp()
        };
        FACTORS.into_iter().map(ratio).sum::<f64>() / FACTORS.len() as f64
    }

    fn text(&self, what: &str) -> String {
        let (canary, old) = (self.canary, self.old);
        format!(
            "{} of {} requests {what}, old tasks {} of {}",
            canary.bad, canary.all, old.bad, old.all
        )
    }
}

/// The counts of the canaries of one rollout.
#[derive(Debug)]
struct Trial {
    began: Timestamp,
    errors: Comparison,
    slow: Comparison,
    /// Long polls and impatient clients occur on both sides. Among the errors, they would hide the real ones.
    unanswered: Comparison,
    /// The requests of the old tasks until `slow_from` is known.
    earlier: RequestCounts,
    /// Later requests that take longer count as slow.
    slow_from: Option<Duration>,
    /// When the counts were last shown, and the number of requests until then.
    told: Option<(Timestamp, u64)>,
}

impl Trial {
    fn new(began: Timestamp) -> Self {
        Self {
            began,
            errors: Comparison::default(),
            slow: Comparison::default(),
            unanswered: Comparison::default(),
            earlier: RequestCounts::default(),
            slow_from: None,
            told: None,
        }
    }

    fn add(&mut self, old: &RequestCounts, canary: &RequestCounts, now: Timestamp) {
        self.errors.old.add(old.errors, old.requests);
        self.errors.canary.add(canary.errors, canary.requests);
        for (share, side) in [
            (&mut self.unanswered.old, old),
            (&mut self.unanswered.canary, canary),
        ] {
            share.add(side.unanswered, side.requests.saturating_add(side.unanswered));
        }
        if let Some(bound) = self.slow_from {
            self.slow.old.add(old.slower_than(bound), old.timed());
            self.slow.canary.add(canary.slower_than(bound), canary.timed());
            return;
        }
        self.earlier.add(old);
        if now.since(self.began) >= WARM_UP && self.earlier.timed() >= OLD_REQUESTS_MIN {
            self.slow_from = self.earlier.p95().map(|p95| p95.max(SLOW_MIN));
        }
    }

    fn verdict(&self, now: Timestamp) -> (Verdict, String) {
        let time = now.since(self.began);
        let (for_errors, for_slow) = (self.errors.evidence(), self.slow.evidence());
        let for_unanswered = self.unanswered.evidence();
        let evidence = for_errors.max(for_slow).max(for_unanswered);
        let counts = match self.slow_from.filter(|_| for_slow >= DOUBT_AT.max(evidence)) {
            Some(bound) => self
                .slow
                .text(&format!("took longer than {}", format_duration(bound))),
            None if for_unanswered >= DOUBT_AT.max(evidence) => self.unanswered.text("got no answer"),
            None => self.errors.text("failed"),
        };
        let has_enough =
            self.errors.canary.all >= CANARY_REQUESTS_MIN && self.errors.old.all >= OLD_REQUESTS_MIN;
        let (verdict, word) = if evidence >= ABORT_AT {
            (Verdict::Abort, "aborted")
        } else if has_enough && time >= PROMOTE_AFTER && evidence < DOUBT_AT {
            (Verdict::Promote, "promoted")
        } else if time >= UNDECIDED_AFTER {
            (Verdict::Undecided, "undecided")
        } else {
            (Verdict::Open, "on trial")
        };
        (
            verdict,
            format!("canary {word} after {} s: {counts}", time.as_secs()),
        )
    }

    /// Whether the counts should be shown again. If so, they count as shown.
    fn has_news(&mut self, now: Timestamp) -> bool {
        let requests = self.errors.canary.all.saturating_add(self.errors.old.all);
        let has_news = (self.told).is_none_or(|(at, told)| told != requests && now.since(at) >= TELL_EVERY);
        if has_news {
            self.told = Some((now, requests));
        }
        has_news
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Repeatable random numbers (splitmix64).
    struct Dice(u64);

    impl Dice {
        fn chance(&mut self, chance: f64) -> bool {
            self.0 = self.0.wrapping_add(0x9e37_79b9_7f4a_7c15);
            let z = (self.0 ^ (self.0 >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
            let z = (z ^ (z >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
            ((z ^ (z >> 31)) as f64) < chance * u64::MAX as f64
        }
    }

    /// The chances that a request fails, and that it takes 300 ms instead of 5 ms.
    type Behaviour = (f64, f64);

    /// Requests per second, the share of the canary, and the behaviour of the old tasks and of the canary.
    type Load = (f64, f64, Behaviour, Behaviour);

    fn one_second(dice: &mut Dice, (rate, share, old, canary): Load) -> [RequestCounts; 2] {
        let mut sides = [RequestCounts::default(), RequestCounts::default()];
        let tries = if rate < 10.0 { 10 } else { 125 };
        for _ in 0..tries {
            if dice.chance(rate / f64::from(tries)) {
                let is_canary = dice.chance(share);
                let (side, (fails, is_slow)) = (
                    &mut sides[usize::from(is_canary)],
                    if is_canary { canary } else { old },
                );
                side.requests += 1;
                side.errors += u64::from(dice.chance(fails));
                let time = Duration::from_millis(if dice.chance(is_slow) { 300 } else { 5 });
                *side.durations.entry(time).or_default() += 1;
            }
        }
        sides
    }

    /// Runs a trial to its end. Returns the verdict, and the failed requests of the canary until 3 s later: its report, the
    /// review and the new table of the proxy may take a second each.
    fn try_canary(seed: u64, load: Load) -> (Verdict, u64) {
        let (mut dice, mut trial, mut now) = (Dice(seed << 32), Trial::new(Timestamp(0)), Timestamp(0));
        while trial.verdict(now).0 == Verdict::Open {
            now = now + Duration::from_secs(1);
            let [old, canary] = one_second(&mut dice, load);
            trial.add(&old, &canary, now);
        }
        let late: u64 = (0..3).map(|_| one_second(&mut dice, load)[1].errors).sum();
        (trial.verdict(now).0, trial.errors.canary.bad + late)
    }

    #[test]
    fn healthy_canaries_pass_and_bad_ones_do_not() {
        use Verdict::{Abort, Promote, Undecided};
        // The load, the usual verdict, its least number in 100 trials, and the most aborts.
        let rows: [(&str, Load, Verdict, usize, usize); 11] = [
            (
                "hardly any traffic",
                (0.2, 0.1, (0.0, 0.0), (0.0, 0.0)),
                Undecided,
                100,
                0,
            ),
            (
                "little traffic",
                (2.0, 0.1, (0.02, 0.02), (0.02, 0.02)),
                Undecided,
                98,
                2,
            ),
            (
                "much traffic",
                (100.0, 0.1, (0.005, 0.04), (0.005, 0.04)),
                Promote,
                98,
                2,
            ),
            (
                "a larger share than its weight",
                (100.0, 0.6, (0.05, 0.04), (0.05, 0.04)),
                Promote,
                98,
                2,
            ),
            (
                "all tasks fail",
                (100.0, 0.1, (1.0, 0.0), (1.0, 0.0)),
                Promote,
                100,
                0,
            ),
            (
                "no old task to compare with",
                (100.0, 1.0, (0.0, 0.0), (1.0, 0.0)),
                Undecided,
                100,
                0,
            ),
            (
                "errors with little traffic",
                (2.0, 0.1, (0.005, 0.0), (0.05, 0.0)),
                Undecided,
                30,
                70,
            ),
            ("errors", (100.0, 0.1, (0.0, 0.0), (0.05, 0.0)), Abort, 100, 100),
            (
                "more errors than before",
                (100.0, 0.1, (0.005, 0.0), (0.05, 0.0)),
                Abort,
                100,
                100,
            ),
            (
                "always slow",
                (100.0, 0.1, (0.0, 0.01), (0.0, 1.0)),
                Abort,
                100,
                100,
            ),
            (
                "often slow",
                (100.0, 0.1, (0.0, 0.01), (0.0, 0.2)),
                Abort,
                100,
                100,
            ),
        ];
        for (name, load, usual, least, most_aborts) in rows {
            let verdicts: Vec<Verdict> = (0..100).map(|seed| try_canary(seed, load).0).collect();
            let count = |verdict| verdicts.iter().filter(|v| **v == verdict).count();
            assert!(count(usual) >= least, "{name}: {} times {usual:?}", count(usual));
            assert!(count(Abort) <= most_aborts, "{name}: {} aborts", count(Abort));
            assert!(usual == Promote || count(Promote) == 0, "{name}: promoted");
        }
    }

    #[test]
    fn a_canary_with_one_error_in_twenty_fails_at_most_twenty_requests() {
        for seed in 0..1_000 {
            let (verdict, failed) = try_canary(seed, (100.0, 0.1, (0.0, 0.0), (0.05, 0.0)));
            assert!(
                verdict == Verdict::Abort && failed <= 20,
                "seed {seed}: {verdict:?}, {failed}"
            );
        }
    }

    fn counts(requests: u64, errors: u64, ms: u64) -> RequestCounts {
        RequestCounts {
            requests,
            errors,
            unanswered: 0,
            durations: [(Duration::from_millis(ms), requests)].into(),
        }
    }

    #[test]
    fn latency_counts_after_the_warm_up_and_only_above_the_floor() {
        let slow = "canary aborted after 11 s: 10 of 10 requests took longer than 20ms, old tasks 0 of 90";
        let fine = "canary promoted after 60 s: 0 of 600 requests failed, old tasks 0 of 5400";
        // The duration of the canary's answers during its first 10 s, and later.
        for (cold, warm, want) in [(700, 1, fine), (15, 15, fine), (1, 30, slow)] {
            let (mut trial, mut now) = (Trial::new(Timestamp(0)), Timestamp(0));
            while trial.verdict(now).0 == Verdict::Open {
                now = now + Duration::from_secs(1);
                let ms = if now.0 <= 10_000 { cold } else { warm };
                trial.add(&counts(90, 0, 1), &counts(10, 0, ms), now);
            }
            assert_eq!(trial.verdict(now).1, want);
        }
    }

    #[test]
    fn missing_answers_abort_a_canary_unless_the_old_tasks_have_them_too() {
        // The requests without an answer in each second, at the old tasks and at the canary, and the last such second.
        for (name, old, canary, last, want) in [
            ("a page hangs", 0, 1, 60, "got no answer"),
            ("long polls", 18, 2, 60, "promoted"),
            ("one impatient client", 0, 1, 1, "promoted"),
        ] {
            let (mut trial, mut now) = (Trial::new(Timestamp(0)), Timestamp(0));
            while trial.verdict(now).0 == Verdict::Open {
                now = now + Duration::from_secs(1);
                let side = |requests, unanswered| RequestCounts {
                    unanswered: if now.0 <= last * 1_000 { unanswered } else { 0 },
                    ..counts(requests, 0, 1)
                };
                trial.add(&side(90, old), &side(10, canary), now);
            }
            let (verdict, sentence) = trial.verdict(now);
            assert!(
                verdict != Verdict::Undecided && sentence.contains(want),
                "{name}: {sentence}"
            );
        }
    }
}
