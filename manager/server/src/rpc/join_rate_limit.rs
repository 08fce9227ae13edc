//! Limits how often a host can try join tokens.

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::time::Duration;

use parking_lot::Mutex;
use tokio::time::Instant;
use tonic::Status;

/// Number of wrong join tokens that an IP address may send within [`WINDOW`]. After that, the address must wait for
/// [`PAUSE`] before each attempt.
const FAILURES_MAX: u32 = 5;
/// Time after which the wrong join tokens of an IP address are forgotten.
const WINDOW: Duration = Duration::from_secs(60);
/// Pause between two attempts of an IP address that sent too many wrong join tokens.
const PAUSE: Duration = Duration::from_secs(1);
/// Maximum number of IP addresses whose wrong join tokens are counted. If there are more, the address with the oldest
/// attempt is forgotten.
const ADDRESSES_MAX: usize = 10_000;

/// Counts the wrong join tokens of each IP address.
#[derive(Debug, Default)]
pub(crate) struct JoinRateLimiter {
    failures: Mutex<BTreeMap<IpAddr, Failures>>,
}

#[derive(Debug, Clone, Copy)]
struct Failures {
    count: u32,
    since: Instant,
    last: Instant,
}

impl Failures {
    fn blocks(&self, now: Instant) -> bool {
        self.count >= FAILURES_MAX
            && now.duration_since(self.since) < WINDOW
            && now.duration_since(self.last) < PAUSE
    }
}

impl JoinRateLimiter {
    /// Returns an error if `address` must wait before it tries another join token.
    ///
    /// # Errors
    /// RESOURCE_EXHAUSTED after too many wrong tokens.
    pub(crate) fn check(&self, address: IpAddr) -> Result<(), Status> {
        let mut all = self.failures.lock();
        let now = Instant::now();
        match all.get_mut(&address) {
            Some(known) if known.blocks(now) => Err(Status::resource_exhausted(
                "too many wrong join tokens came from this address: wait for a second before each new attempt",
            )),
            Some(known) if now.duration_since(known.since) >= WINDOW => {
                all.remove(&address);
                Ok(())
            }
            Some(_) | None => Ok(()),
        }
    }

    /// Counts a wrong join token from `address`.
    pub(crate) fn count_failure(&self, address: IpAddr) {
        let mut all = self.failures.lock();
        let now = Instant::now();
        if all.len() >= ADDRESSES_MAX && !all.contains_key(&address) {
            let oldest = all.iter().min_by_key(|(_, f)| f.last).map(|(a, _)| *a);
            if let Some(oldest) = oldest {
                all.remove(&oldest);
            }
        }
        let known = all.entry(address).or_insert(Failures {
            count: 0,
            since: now,
            last: now,
        });
        known.count = known.count.saturating_add(1);
        known.last = now;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn after_five_wrong_tokens_an_address_must_wait_and_others_need_not() {
        let limiter = JoinRateLimiter::default();
        let (one, other) = (IpAddr::from([10, 0, 0, 1]), IpAddr::from([10, 0, 0, 2]));
        for _ in 0..FAILURES_MAX {
            assert!(limiter.check(one).is_ok());
            limiter.count_failure(one);
        }
        assert!(limiter.check(one).is_err());
        assert!(limiter.check(other).is_ok());
        for (pause, is_forgotten) in [(PAUSE, false), (WINDOW, true)] {
            tokio::time::advance(pause).await;
            assert!(limiter.check(one).is_ok());
            limiter.count_failure(one);
            assert_eq!(limiter.check(one).is_ok(), is_forgotten, "{pause:?}");
        }
    }

    #[test]
    fn a_limited_number_of_addresses_is_remembered() {
        let limiter = JoinRateLimiter::default();
        for n in 0..u32::try_from(ADDRESSES_MAX).unwrap() + 10 {
            limiter.count_failure(IpAddr::from(n.to_be_bytes()));
        }
        assert_eq!(limiter.failures.lock().len(), ADDRESSES_MAX);
    }
}
