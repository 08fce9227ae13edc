//! Times as Docker's clients write and read them.

use std::time::{SystemTime, UNIX_EPOCH};

use chrono::{DateTime, Utc};
use model::Timestamp;
use model::units::{parse_duration, rough_duration};

use crate::spec::SpecError;
use crate::spec::form::nanoseconds;

/// Nanoseconds of a second.
const SECOND: u64 = 1_000_000_000;
/// The time of an event that never happened. Some clients refuse an empty text.
pub const NEVER: &str = "0001-01-01T00:00:00Z";

/// The present time in nanoseconds since 1970.
pub fn now_ns() -> u64 {
    nanoseconds(SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default())
}

/// Returns the current time.
pub fn now() -> Timestamp {
    Timestamp(now_ns() / 1_000_000)
}

/// Prints how long ago a time in milliseconds since 1970 was, in the words of Docker, such as `2 hours ago`.
pub fn ago(at_ms: u64) -> String {
    format!("{} ago", rough_duration(now().0.saturating_sub(at_ms) / 1000))
}

/// Prints a span in seconds as the nearest number of its unit, in lower case: 1 h 53 min are `2 hours`.
pub fn rounded_span(seconds: u64) -> String {
    let unit = match seconds {
        0..60 => 1,
        60..3600 => 60,
        3600..172_800 => 3600,
        172_800..1_209_600 => 86_400,
        1_209_600..5_184_000 => 7 * 86_400,
        5_184_000..63_072_000 => 30 * 86_400,
        _ => 365 * 86_400,
    };
    rough_duration(seconds.saturating_add(unit / 2) / unit * unit).to_lowercase()
}

/// A time in milliseconds since 1970. 0 stands for an event that has not happened, which has the first time of Go.
pub fn shown(ms: u64) -> String {
    match ms {
        0 => NEVER.to_owned(),
        ms => Timestamp(ms).rfc3339(),
    }
}

/// Formats nanoseconds since 1970 as RFC 3339 in UTC. All times have the same length, so that the lines of a log are aligned.
pub fn rfc3339(ns: u64) -> String {
    let seconds = Timestamp(ns / 1_000_000).date().format("%Y-%m-%dT%H:%M:%S");
    format!("{seconds}.{:09}Z", ns % SECOND)
}

/// Reads the parameter `name` with a time in seconds since 1970, such as `1700000000.25`. Returns nanoseconds since 1970, and 0 for an
/// empty text or a time before 1970.
pub fn parse_seconds(name: &str, text: &str) -> Result<u64, SpecError> {
    let invalid = || {
        SpecError::Invalid(format!(
            "invalid value for \"{name}\": {text:.40}: write the seconds since 1970, such as 1700000000.25"
        ))
    };
    let (seconds, fraction) = text.split_once('.').unwrap_or((text, ""));
    if text.is_empty() {
        return Ok(0);
    }
    if !fraction.bytes().all(|b| b.is_ascii_digit()) {
        return Err(invalid());
    }
    let seconds: i64 = seconds.parse().map_err(|_| invalid())?;
    let Ok(seconds) = u64::try_from(seconds) else {
        return Ok(0);
    };
    // Nine digits are nanoseconds: `.5` means 500,000,000.
    let nanoseconds: u64 = format!("{fraction:0<9}")[..9].parse().map_err(|_| invalid())?;
    Ok(seconds.saturating_mul(SECOND).saturating_add(nanoseconds))
}

/// Reads a time that a user wrote: `10m` (this long before `now_ns`), `-10m` (this long after it), seconds since 1970,
/// `2024-05-01T12:00:00Z` or `2024-05-01`. Returns nanoseconds since 1970. All times after the year 2554 are the same.
pub fn parse(text: &str, now_ns: u64) -> Result<u64, SpecError> {
    match text.strip_prefix('-').map(parse_duration) {
        Some(Ok(ahead)) => Ok(now_ns.saturating_add(nanoseconds(ahead))),
        Some(Err(_)) | None => parse_unsigned(text, now_ns),
    }
}

fn parse_unsigned(text: &str, now_ns: u64) -> Result<u64, SpecError> {
    let time = match parse_duration(text) {
        // As in Docker, 0 is the year 1970, and no duration.
        Ok(back) if text.trim() != "0" => Some(now_ns.saturating_sub(nanoseconds(back))),
        _ if text.is_empty() || text.starts_with('-') => None,
        _ => parse_seconds("", text).ok().or_else(|| date(text)),
    };
    time.ok_or_else(|| {
        SpecError::Invalid(format!(
            "\"{text:.200}\" is not a valid time: write 10m for 10 minutes ago, 2024-05-01T12:00:00Z (a time without Z or +02:00 is UTC), or seconds since 1970"
        ))
    })
}

/// Reads the time of a filter such as `until`, in the forms of [`parse`]. A negative duration is refused, because a prune with
/// `until=-24h` would remove the newest objects too.
pub fn parse_filter(filter: &str, text: &str, now: Timestamp) -> Result<Timestamp, SpecError> {
    let ns = parse_unsigned(text, now.0.saturating_mul(1_000_000))
        .map_err(|why| SpecError::Invalid(format!("invalid filter '{filter}={text:.200}': {why}")))?;
    Ok(Timestamp(ns / 1_000_000))
}

/// Parses a date. Missing parts of its time are zero.
fn date(text: &str) -> Option<u64> {
    let (day, time) = text.split_once(['T', ' ']).unwrap_or((text, "00"));
    let (time, offset) = time.split_at(time.find(['Z', '+', '-']).unwrap_or(time.len()));
    let offset = if offset.is_empty() { "Z" } else { offset };
    let missing = [":00:00", ":00", ""].get(time.matches(':').count())?;
    let date: DateTime<Utc> = format!("{day}T{time}{missing}{offset}").parse().ok()?;
    SystemTime::from(date)
        .duration_since(UNIX_EPOCH)
        .ok()
        .map(nanoseconds)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn moments_are_read_as_docker_reads_them() {
        let now = 1_700_000_000 * SECOND;
        for (text, wanted) in [
            ("10m", now - 600 * SECOND),
            ("1h30m", now - 5400 * SECOND),
            ("-2s", now + 2 * SECOND),
            ("1136073845.5", 1_136_073_845 * SECOND + SECOND / 2),
            ("1970-01-01", 0),
            ("0", 0),
            ("9999-12-31", u64::MAX),
            ("99999999999", u64::MAX),
            ("2024-02-29T12:00:00Z", 1_709_208_000 * SECOND),
            ("2024-02-29T12:00:00.000000001Z", 1_709_208_000 * SECOND + 1),
            ("2024-02-29T14:00:00+02:00", 1_709_208_000 * SECOND),
            ("2024-02-29T07:00:00-05:00", 1_709_208_000 * SECOND),
            ("2024-02-29T12:00", 1_709_208_000 * SECOND),
            ("2024-02-29T12", 1_709_208_000 * SECOND),
            ("2024-02-29 12:00:00.5", 1_709_208_000 * SECOND + SECOND / 2),
            ("2024-2-29 12:00+00:00", 1_709_208_000 * SECOND),
            ("2024-02-29T11:59:60Z", 1_709_208_000 * SECOND),
            ("2500-01-01", 16_725_225_600 * SECOND),
        ] {
            assert_eq!(parse(text, now), Ok(wanted), "{text}");
        }
        for text in [
            "",
            "yesterday",
            "2023-02-29",
            "2024-13-01",
            "2024-01-01T25:00",
            "2024-01-01T00:00:00+",
            "2024-01-01T00:00:00+24:00",
            "1970-01-01T00:00+02:00",
            "1969-12-31",
            "-5",
            "1.x",
        ] {
            assert!(parse(text, now).is_err(), "{text}");
        }
    }

    #[test]
    fn a_span_is_rounded_to_the_nearest_unit() {
        for (seconds, wanted) in [
            (59, "59 seconds"),
            (119, "2 minutes"),
            (80 * 60, "about an hour"),
            (113 * 60, "2 hours"),
            (2 * 86_400 - 5, "2 days"),
            (90 * 86_400 - 5, "3 months"),
        ] {
            assert_eq!(rounded_span(seconds), wanted);
        }
    }

    #[test]
    fn what_is_printed_is_read_again() {
        for time in [0, 1, 1_709_208_000_123_456_789, 4_102_444_799_999_999_999] {
            assert_eq!(parse(&rfc3339(time), 0), Ok(time));
        }
        assert_eq!(
            rfc3339(1_709_208_000_000_000_001),
            "2024-02-29T12:00:00.000000001Z"
        );
    }

    #[test]
    fn times_of_filters_are_read_as_in_docker() {
        let now = Timestamp(1_700_000_000_000);
        for (text, wanted) in [
            ("10m", 1_699_999_400_000),
            ("1h30m", 1_699_994_600_000),
            ("0", 0),
            ("1709208000", 1_709_208_000_000),
            ("1709208000.5", 1_709_208_000_500),
            ("1136073845.123456789", 1_136_073_845_123),
            ("2024-02-29T12:00:00Z", 1_709_208_000_000),
            ("2024-02-29T14:00:00.25+02:00", 1_709_208_000_250),
            ("2024-02-29T12:00:00", 1_709_208_000_000),
            ("2024-02-29T12:00", 1_709_208_000_000),
            ("2024-02-29T12", 1_709_208_000_000),
            ("2024-02-29", 1_709_164_800_000),
            ("1970-01-01", 0),
        ] {
            assert_eq!(parse_filter("until", text, now), Ok(Timestamp(wanted)), "{text}");
        }
        for text in [
            "",
            "yesterday",
            "2023-02-29",
            "1969-12-31",
            "-5",
            "-5m",
            "99999999999999999999",
        ] {
            assert!(parse_filter("until", text, now).is_err(), "{text}");
        }
    }

    #[test]
    fn times_are_seconds_with_a_fraction() {
        for (text, expected) in [
            ("", Some(0)),
            ("0", Some(0)),
            ("1", Some(1_000_000_000)),
            ("1.5", Some(1_500_000_000)),
            ("1.000000007", Some(1_000_000_007)),
            ("1.0000000079", Some(1_000_000_007)),
            ("-5", Some(0)),
            ("99999999999999", Some(u64::MAX)),
            ("1.-5", None),
            ("1.5é", None),
            (".5", None),
            ("2024-05-01T12:00:00Z", None),
            ("1e9", None),
        ] {
            assert_eq!(parse_seconds("since", text).ok(), expected, "{text}");
        }
    }

    #[test]
    fn times_are_written_with_nine_digits_in_utc() {
        assert_eq!(
            rfc3339(1_709_208_000_000_000_042),
            "2024-02-29T12:00:00.000000042Z"
        );
        assert_eq!(rfc3339(0), "1970-01-01T00:00:00.000000000Z");
    }
}
