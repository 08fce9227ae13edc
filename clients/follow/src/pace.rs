//! Decides when a following polls, and when it tries a failed version again. All times count from the start of the loop.

use std::hash::{DefaultHasher, Hash, Hasher};
use std::time::Duration;

use model::object::Follow;

/// The pauses after the first failures in a row. Together they outlast the restart of a server, or a pipeline that pushes an image.
const BACK_OFF_SECONDS: [u64; 4] = [10, 60, 240, 900];

/// The result of a poll, as far as it decides about the next one.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum PollEnd {
    /// Nothing is left to do.
    Settled,
    /// The same steps may succeed later.
    Failed,
    /// The newest version waits for the end of its back-off.
    Waiting,
    /// A newer version has ended the deploy.
    Overtaken,
}

/// The failures in a row of one following.
#[derive(Default)]
pub(crate) struct PollPace {
    failures: usize,
    retry_at: Option<Duration>,
}

impl PollPace {
    /// Whether the deploy of a version must wait. Neither a newer version nor a user waits for a back-off.
    pub(crate) fn holds_back(&self, record: &Follow, version: &str, now: Duration) -> bool {
        let has_failed = record
            .failure
            .as_ref()
            .is_some_and(|failure| failure.version == version);
        has_failed && !record.is_asked() && self.retry_at.is_some_and(|at| now < at)
    }

    /// Tells that a deploy begins. The failures of other versions and of polls do not count for it.
    pub(crate) fn attempt(&mut self, record: &Follow, version: &str) {
        let earlier = record
            .failure
            .as_ref()
            .filter(|failure| failure.version == version);
        self.failures = earlier.map_or(0, |failure| failure.count as usize);
    }

    /// Returns the time of the next poll.
    pub(crate) fn next(&mut self, record: &Follow, end: PollEnd, now: Duration) -> Duration {
        match end {
            PollEnd::Settled => *self = Self::default(),
            PollEnd::Failed => {
                self.retry_at = BACK_OFF_SECONDS
                    .get(self.failures)
                    .map(|pause| now + Duration::from_secs(*pause));
                self.failures += 1;
            }
            PollEnd::Waiting => {}
            PollEnd::Overtaken => {
                *self = Self::default();
                return now;
            }
        }
        regular_poll(record, now).min(self.retry_at.unwrap_or(Duration::MAX))
    }
}

/// The repository and its reference, or the image.
pub(crate) fn target(record: &Follow) -> (String, String) {
    match &record.repository {
        Some(repository) => (repository.url.clone(), repository.reference.clone()),
        None => (record.source(), String::new()),
    }
}

/// Equal targets are due in the same second, and so share one answer. Other targets spread over the interval.
pub(crate) fn regular_poll(record: &Follow, now: Duration) -> Duration {
    let mut hasher = DefaultHasher::new();
    let (address, mut reference) = target(record);
    // A child polls with its parent. Otherwise it would report its deleted branch as a failure until the next list.
    if record.parent.is_some() {
        reference.clear();
    }
    (address, reference).hash(&mut hasher);
    let (interval, now) = (record.interval.as_secs().max(1), now.as_secs());
    Duration::from_secs(now + interval - (now + hasher.finish() % interval) % interval)
}

/// Whether the work for a record goes on after a change of it.
pub(crate) fn is_same_order(old: &Follow, new: &Follow) -> bool {
    (&old.repository, &old.image, &old.owner, old.interval, old.birth)
        == (&new.repository, &new.image, &new.owner, new.interval, new.birth)
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use model::object::{FollowFailure, FollowedRepository};

    use super::*;

    #[test]
    fn the_version_that_ends_a_deploy_waits_for_no_interval() {
        let (own, now) = (record("a", "", 3600), Duration::from_secs(7));
        assert_eq!(PollPace::default().next(&own, PollEnd::Overtaken, now), now);
    }

    fn record(url: &str, path: &str, interval: u64) -> Follow {
        let repository = FollowedRepository {
            url: url.into(),
            path: path.into(),
            ..FollowedRepository::default()
        };
        Follow {
            repository: Some(repository),
            interval: Duration::from_secs(interval),
            ..Follow::default()
        }
    }

    #[test]
    fn equal_repositories_are_due_together_and_others_spread() {
        let due = regular_poll(&record("a", "web", 60), Duration::ZERO);
        let next = regular_poll(&record("a", "db", 60), due + Duration::from_millis(7_500));
        assert_eq!(next, due + Duration::from_secs(60));
        let all = BTreeSet::from_iter((0..200).map(|n| regular_poll(&record(&n.to_string(), "", 60), due)));
        assert!(all.len() > 40 && all.iter().all(|at| due < *at && *at <= next));
    }

    #[test]
    fn a_child_is_due_with_its_parent_and_a_returned_branch_is_a_new_order() {
        let parent = record("a", "", 86_400);
        let mut child = Follow {
            parent: Some("pre".into()),
            birth: 7,
            ..parent.clone()
        };
        child.repository.as_mut().unwrap().reference = "refs/heads/try/a".into();
        assert_eq!(
            regular_poll(&child, Duration::ZERO),
            regular_poll(&parent, Duration::ZERO)
        );
        assert!(!is_same_order(
            &child,
            &Follow {
                birth: 8,
                ..child.clone()
            }
        ));
    }

    #[test]
    fn failures_add_only_a_few_polls() {
        let (record, mut pace) = (record("a", "", 86_400), PollPace::default());
        let now = regular_poll(&record, Duration::ZERO);
        let mut pause = |end| (pace.next(&record, end, now) - now).as_secs();
        assert_eq!([PollEnd::Failed; 5].map(&mut pause), [10, 60, 240, 900, 86_400]);
        assert_eq!(
            [PollEnd::Settled, PollEnd::Failed, PollEnd::Waiting].map(pause),
            [86_400, 10, 10]
        );
    }

    #[test]
    fn only_the_failed_version_waits_for_its_back_off() {
        let (mut record, mut pace) = (record("a", "", 1), PollPace::default());
        record.failure = Some(FollowFailure {
            version: "bad".into(),
            count: 1,
            ..FollowFailure::default()
        });
        pace.attempt(&record, "bad");
        assert_eq!(pace.next(&record, PollEnd::Failed, Duration::ZERO).as_secs(), 1);
        for row @ (version, asked, now, waits) in [
            ("bad", 0, 59, true),
            ("bad", 0, 60, false),
            ("new", 0, 1, false),
            ("bad", 1, 1, false),
        ] {
            record.asked = asked;
            assert_eq!(
                pace.holds_back(&record, version, Duration::from_secs(now)),
                waits,
                "{row:?}"
            );
        }
    }
}
