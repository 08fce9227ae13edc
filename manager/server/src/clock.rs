//! Reads the wall clock, and sleeps until a given time.

use std::time::{Duration, SystemTime, UNIX_EPOCH};

use model::Timestamp;

/// Longest sleep of [`sleep_until`]. The caller then compares the times again. The time of the Raft log may run up to
/// 10 % faster than this host's clock, so one long sleep could end too late.
const SLEEP_MAX: Duration = Duration::from_secs(60);

/// Returns the time of this host's wall clock.
pub(crate) fn wall_clock() -> Timestamp {
    let since = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default();
    Timestamp(u64::try_from(since.as_millis()).unwrap_or(u64::MAX))
}

/// Sleeps until `at`, but at most one minute. `now` is the present time of the clock to which `at` belongs. If `at` is
/// none, this function never returns.
pub(crate) async fn sleep_until(at: Option<Timestamp>, now: Timestamp) {
    match at {
        Some(at) => tokio::time::sleep(at.since(now).min(SLEEP_MAX)).await,
        None => std::future::pending().await,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn a_sleep_ends_at_its_time_or_after_a_minute() {
        let now = Timestamp(10_000);
        for (at, seconds) in [
            (Some(5_000), Some(0)),
            (Some(13_000), Some(3)),
            (Some(900_000), Some(60)),
            (None, None),
        ] {
            let began = tokio::time::Instant::now();
            let slept = tokio::time::timeout(SLEEP_MAX * 10, sleep_until(at.map(Timestamp), now)).await;
            assert_eq!(slept.ok().map(|()| began.elapsed().as_secs()), seconds, "{at:?}");
        }
    }
}
