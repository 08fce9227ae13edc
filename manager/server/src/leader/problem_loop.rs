//! Gives the rules for problems what the leader observes, keeps their list, and writes the beginning and the end of each problem.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::{Duration, Instant};

use manager_core::problems::{Observed, ProblemTracker};
use manager_core::{State, Txn};
use model::NodeId;
use model::problem::{ClusterProblem, LoginRenewal};
use parking_lot::Mutex;

use crate::clock::wall_clock;
use crate::dispatcher::{Dispatcher, while_leading};
use crate::leader::write_queue::WriteQueue;
use crate::raft::Log;
use crate::route_certificates::GivenCertificates;

/// Shortest and longest pause between two reviews. A problem must be sent within 5 s.
const PAUSE: (Duration, Duration) = (Duration::from_secs(1), Duration::from_secs(4));
/// A pause is this many times as long as a review, so that reviews take less than 2 % of a CPU.
const PAUSE_PER_REVIEW: u32 = 64;
/// Pause after no quorum has confirmed the leader.
const RETRY: Duration = Duration::from_millis(100);
/// A manager that answers within this time keeps up. It is eight heartbeats long.
const LAG_MIN: Duration = Duration::from_secs(2);

/// The problems that this manager finds while it leads.
pub(crate) struct ProblemWatch {
    log: Arc<Log>,
    dispatcher: Arc<Dispatcher>,
    reviews: Mutex<Option<TermReviews>>,
    /// See [`Observed::open_renewals`].
    pub(crate) open_renewals: Mutex<BTreeMap<LoginRenewal, u32>>,
}

/// The memory of one leadership.
struct TermReviews {
    term: u64,
    began: Instant,
    tracker: ProblemTracker,
    certificates: GivenCertificates,
    awaited: BTreeMap<NodeId, AwaitedEntry>,
    problems: Arc<Vec<ClusterProblem>>,
    /// Absent before the first review.
    reboot_facts: Option<manager_core::reboots::RebootFacts>,
    reviewed: Instant,
    /// Durations of the last two reviews. A busy host may have delayed one of them.
    costs: [Duration; 2],
}

impl TermReviews {
    fn rest(&self) -> Duration {
        (self.costs[0].min(self.costs[1]) * PAUSE_PER_REVIEW).min(PAUSE.1)
    }
}

/// An entry that a manager must get next, with the age of the leadership at which the leader had it.
#[derive(Default)]
struct AwaitedEntry {
    index: u64,
    since: Duration,
}

impl AwaitedEntry {
    /// The time for which the manager has lacked the entry. A count of entries would hide a stuck manager of a quiet cluster.
    fn lag(&mut self, matched: u64, last: u64, now: Duration) -> Duration {
        if matched >= self.index {
            *self = Self {
                index: last,
                since: now,
            };
        }
        now.saturating_sub(self.since)
    }
}

impl ProblemWatch {
    pub(crate) fn new(log: Arc<Log>, dispatcher: Arc<Dispatcher>) -> Self {
        Self {
            log,
            dispatcher,
            reviews: Mutex::new(None),
            open_renewals: Mutex::default(),
        }
    }

    /// Reviews the cluster whenever this manager is the leader. Returns when the Raft log has stopped.
    pub(crate) async fn run(self: Arc<Self>, writer: Arc<WriteQueue>) {
        while_leading(
            &self.log,
            |_| self.dispatcher.facts.clear(),
            || self.lead(&writer),
        )
        .await;
    }

    /// The present problems, the worst first; `None` if this manager does not lead. Callers of a large cluster get the last regular review.
    pub(crate) fn present(&self) -> Option<Arc<Vec<ClusterProblem>>> {
        let role = *self.log.role().borrow();
        let mut reviews = self.reviews.lock();
        let reviews = reviews
            .as_mut()
            .filter(|reviews| role.leader && reviews.term == role.term)?;
        if reviews.reviewed.elapsed() >= reviews.rest() * 2 {
            self.review(reviews);
        }
        Some(reviews.problems.clone())
    }

    /// What the last review has found for a round of reboots; `None` if this manager does not lead, or has only just begun to.
    pub(crate) fn reboot_facts(&self) -> Option<manager_core::reboots::RebootFacts> {
        let (role, reviews) = (*self.log.role().borrow(), self.reviews.lock());
        let reviews = reviews
            .as_ref()
            .filter(|own| role.leader && own.term == role.term)?;
        reviews.reboot_facts.clone()
    }

    async fn lead(&self, writer: &WriteQueue) {
        let term = self.log.role().borrow().term;
        // The leader must know everything that earlier leaders committed, and have no report of an earlier term.
        while self.log.confirm().await.is_err() {
            tokio::time::sleep(RETRY).await;
        }
        self.dispatcher.sessions.wait_until_ready(term).await;
        *self.reviews.lock() = Some(TermReviews {
            term,
            began: Instant::now(),
            tracker: ProblemTracker::default(),
            certificates: GivenCertificates::default(),
            awaited: BTreeMap::new(),
            problems: Arc::default(),
            reboot_facts: None,
            reviewed: Instant::now(),
            costs: [Duration::ZERO; 2],
        });
        loop {
            let reviewed =
                (self.reviews.lock().as_mut()).map(|reviews| (self.review(reviews), reviews.rest()));
            let (txn, rest) = reviewed.unwrap_or_default();
            if !txn.is_empty() {
                let _turn = writer.turn().await;
                if let Err(error) = self.log.propose(txn).await {
                    tracing::debug!(%error, "the changes of the problems are written later");
                }
            }
            tokio::time::sleep(rest.max(PAUSE.0)).await;
        }
    }

    /// Renews the list, and returns the changes of the stored problems.
    fn review(&self, reviews: &mut TermReviews) -> Txn {
        let (began, state) = (Instant::now(), self.log.with_calendar(self.log.read()));
        let observed = self.observe(&state, reviews);
        reviews.reboot_facts = Some(observed.reboot_facts(&state));
        let volumes = self.dispatcher.volumes.reports();
        let observed = Observed {
            volumes: Some(&*volumes),
            ..observed
        };
        let review = reviews.tracker.review(&state, &observed);
        reviews.problems = Arc::new(review.problems);
        reviews.costs = [reviews.costs[1], began.elapsed()];
        reviews.reviewed = Instant::now();
        review.txn
    }

    fn observe(&self, state: &State, reviews: &mut TermReviews) -> Observed<'static> {
        let (dispatcher, led) = (&self.dispatcher, reviews.began.elapsed());
        let of_nodes = dispatcher.facts.observed(state);
        Observed {
            now: self.log.now(),
            wall_clock: wall_clock(),
            leader: self.log.connections().keychain().node(),
            manager_lags: self.manager_lags(&mut reviews.awaited, led),
            clock_offsets: of_nodes.clock_offsets,
            proxy_failures: of_nodes.proxy_failures,
            node_facts: of_nodes.node_facts,
            duplicates: Some(dispatcher.duplicates.addresses()),
            memory: of_nodes.memory,
            routes: Some(dispatcher.traffic.routes()),
            certificates: Some(reviews.certificates.of(state)),
            open_renewals: self.open_renewals.lock().clone(),
            volumes: None,
        }
    }

    fn manager_lags(
        &self,
        awaited: &mut BTreeMap<NodeId, AwaitedEntry>,
        led: Duration,
    ) -> BTreeMap<NodeId, Duration> {
        let (last, matched) = self.log.matched();
        awaited.retain(|node, _| matched.contains_key(node));
        let lag = |(node, silence): (NodeId, Duration)| {
            let lacking = awaited
                .entry(node)
                .or_default()
                .lag(*matched.get(&node)?, last, led);
            // A manager that has never answered this leader has no entry either.
            let lag = if silence == Duration::MAX {
                lacking
            } else {
                lacking.max(silence)
            };
            match lag < LAG_MIN {
                true => (silence < LAG_MIN && led >= LAG_MIN).then_some((node, Duration::ZERO)),
                false => Some((node, lag)),
            }
        };
        self.log.silences().into_iter().filter_map(lag).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_manager_lags_while_it_lacks_the_same_entry() {
        let mut awaited = AwaitedEntry::default();
        for (name, second, matched, last, lag) in [
            ("the first look", 5, 10, 20, 0),
            ("a busy manager is always a little behind", 6, 900, 950, 0),
            ("one entry is missing", 7, 949, 950, 1),
            ("it stays missing", 70, 949, 950, 64),
            ("it has arrived", 71, 950, 950, 0),
            ("a new entry after a quiet time", 500, 950, 951, 0),
        ] {
            assert_eq!(
                awaited.lag(matched, last, Duration::from_secs(second)).as_secs(),
                lag,
                "{name}"
            );
        }
    }
}
