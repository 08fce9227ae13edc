//! Chooses the backend for a request.

use std::time::Duration;

use serde::{Deserialize, Serialize};

use crate::table::SHARE_SCALE;

/// The number of failed connections in a row that excludes a backend.
const FAILURES_TO_EXCLUDE: u32 = 3;
/// An excluded backend gets its next chance after this time.
const EXCLUSION: Duration = Duration::from_secs(5);
/// After so many random draws without a fitting backend, the whole pool is searched.
const MAX_DRAWS: usize = 8;

/// Bad news about a machine.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum MachineState {
    /// It does not answer at the moment.
    Silent,
    /// It was declared down.
    Down,
}

/// How good a backend is for a request, the best first. A backend is chosen only if no better one exists.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum BackendStanding {
    /// Nothing speaks against it.
    Good,
    /// This request has already tried another backend on the same machine.
    BesideTried,
    /// Its latest connections failed.
    Excluded,
    /// This request has already tried it.
    Tried,
    /// Its machine is silent or down.
    Unheard(MachineState),
}

/// The properties of a backend that the choice depends on.
#[derive(Debug, Clone, Copy)]
pub struct BackendChoice {
    /// How good it is for this request.
    pub standing: BackendStanding,
    /// Whether it is a canary.
    pub is_canary: bool,
    /// The number of its requests in flight.
    pub in_flight: u32,
}

/// Returns the index of the backend for a request. `describe` returns `None` for a backend that must not be chosen.
///
/// The share chooses between old backends and canaries. The less busy of two random backends of that side gets the request.
pub fn choose<B>(
    backends: &[B],
    describe: impl Fn(&B) -> Option<BackendChoice>,
    canary_share: Option<u32>,
    mut random: impl FnMut() -> u32,
) -> Option<usize> {
    if backends.len() <= 1 {
        return describe(backends.first()?).map(|_| 0);
    }
    let wants_canary = canary_share.map(|share| random() % SHARE_SCALE < share);
    let rank = |index: usize| {
        let backend = describe(&backends[index])?;
        let is_other_side = wants_canary.is_some_and(|wanted| wanted != backend.is_canary);
        Some(((backend.standing, is_other_side), backend.in_flight, index))
    };
    let mut first = None;
    for _ in 0..MAX_DRAWS {
        let drawn = rank(random() as usize % backends.len());
        let Some(((BackendStanding::Good, false), in_flight, index)) = drawn else {
            continue;
        };
        match first {
            None => first = Some((in_flight, index)),
            Some((_, other)) if other == index => {}
            Some((other_in_flight, other)) => {
                return Some(if in_flight < other_in_flight { index } else { other });
            }
        }
    }
    // The search begins at a random place, so that equal backends take turns.
    let start = random() as usize % backends.len();
    let all = (start..backends.len()).chain(0..start).filter_map(rank);
    all.min_by_key(|(rank, in_flight, _)| (*rank, *in_flight))
        .map(|(_, _, index)| index)
}

/// The failed connections to one backend since its last good one.
#[derive(Debug, Clone, Copy, Default)]
pub struct ConnectFailures {
    in_a_row: u32,
    latest: Duration,
}

impl ConnectFailures {
    /// Adds a failure.
    #[must_use]
    pub fn and_one_at(self, now: Duration) -> Self {
        Self {
            in_a_row: self.in_a_row.saturating_add(1),
            latest: now,
        }
    }

    /// Whether the latest connection has failed.
    pub fn has_any(self) -> bool {
        self.in_a_row > 0
    }

    /// Whether other backends are preferred at this time.
    pub fn exclude(self, now: Duration) -> bool {
        self.in_a_row >= FAILURES_TO_EXCLUDE && now < self.latest + EXCLUSION
    }
}

#[cfg(test)]
mod tests {
    use super::BackendStanding::*;
    use super::*;
    use crate::properties::seeded;

    #[test]
    fn backends_get_their_share_of_the_requests() {
        let (silent, down) = (Unheard(MachineState::Silent), Unheard(MachineState::Down));
        let old = |standing, in_flight| {
            Some(BackendChoice {
                standing,
                is_canary: false,
                in_flight,
            })
        };
        let canary = |standing| {
            Some(BackendChoice {
                standing,
                is_canary: true,
                in_flight: 0,
            })
        };
        for (name, backends, share, percent) in [
            ("no backend", vec![], None, vec![]),
            (
                "equal backends",
                vec![old(Good, 0), old(Good, 0), old(Good, 0), canary(Good)],
                None,
                vec![25; 4],
            ),
            (
                "the less busy of two",
                vec![old(Good, 0), old(Good, 1), old(Good, 2)],
                None,
                vec![67, 33, 0],
            ),
            (
                "the share, however busy",
                vec![old(Good, 9), old(Good, 9), canary(Good)],
                Some(1000),
                vec![45, 45, 10],
            ),
            (
                "a share of nothing",
                vec![old(Good, 9), canary(Good)],
                Some(0),
                vec![100, 0],
            ),
            (
                "only canaries",
                vec![canary(Good), canary(Good)],
                Some(1000),
                vec![50, 50],
            ),
            (
                "an excluded canary",
                vec![old(Good, 0), canary(Excluded)],
                Some(5000),
                vec![100, 0],
            ),
            (
                "the last one is never excluded",
                vec![None, old(Excluded, 0)],
                None,
                vec![0, 100],
            ),
            (
                "another machine first",
                vec![old(Tried, 0), old(BesideTried, 0), old(Good, 5)],
                None,
                vec![0, 0, 100],
            ),
            (
                "silent is better than down",
                vec![old(down, 0), old(silent, 5)],
                None,
                vec![0, 100],
            ),
            ("a forbidden backend", vec![None], None, vec![0]),
        ] {
            let (mut random, mut chosen) = (seeded(1), vec![0_u32; backends.len()]);
            for _ in 0..10_000 {
                if let Some(index) = choose(&backends, |backend| *backend, share, &mut random) {
                    chosen[index] += 1;
                }
            }
            for (count, wanted) in chosen.iter().zip(percent) {
                let tolerance = if wanted % 100 == 0 { 0 } else { 150 };
                assert!(count.abs_diff(wanted * 100) <= tolerance, "{name}: {chosen:?}");
            }
        }
    }

    #[test]
    fn three_failed_connections_exclude_a_backend_for_five_seconds() {
        let at = Duration::from_secs;
        let two = ConnectFailures::default().and_one_at(at(1)).and_one_at(at(2));
        let three = two.and_one_at(at(3));
        assert_eq!(
            [two.exclude(at(3)), three.exclude(at(7)), three.exclude(at(8))],
            [false, true, false]
        );
        assert!(three.and_one_at(at(9)).exclude(at(13)));
    }
}
