//! Formats the current time as other runtimes write it.

use chrono::{DateTime, SecondsFormat};

use crate::state::state_dir;

/// Returns the current time in UTC, such as `2026-01-31T08:15:00.123Z`.
pub fn now() -> String {
    format(state_dir::now_ms())
}

/// Formats milliseconds since 1970.
fn format(ms: u64) -> String {
    let time = i64::try_from(ms).ok().and_then(DateTime::from_timestamp_millis);
    time.unwrap_or_default()
        .to_rfc3339_opts(SecondsFormat::Millis, true)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn dates_follow_the_calendar() {
        for (ms, want) in [
            (0, "1970-01-01T00:00:00.000Z"),
            (951_782_399_999, "2000-02-28T23:59:59.999Z"),
            (951_782_400_000, "2000-02-29T00:00:00.000Z"),
            (1_798_761_600_000, "2027-01-01T00:00:00.000Z"),
            (4_107_542_400_000, "2100-03-01T00:00:00.000Z"),
        ] {
            assert_eq!(format(ms), want);
        }
    }
}
