//! Times as Docker's clients write and read them.

use std::time::{SystemTime, UNIX_EPOCH};

use chrono::{DateTime, Utc};
use model::Timestamp;
use model::units::parse_duration;

use crate::spec::SpecError;

/// Nanoseconds of a second.
const SECOND: u64 = 1_000_000_000;
/// The time of an event that never happened. Some clients refuse an empty text.
pub const NEVER: &str = "0001-01-01T00:00:00Z";

/// The present time in nanoseconds since 1970.
pub fn now_ns() -> u64 {
    let now = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default();
    u64::try_from(now.as_nanos()).unwrap_or(u64::MAX)
}

/// Returns the current time.
pub fn now() -> Timestamp {
    Timestamp(now_ns() / 1_000_000)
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

/// Reads the time of a filter such as `until`: a duration before now, seconds since 1970, or a date.
pub fn parse_filter(filter: &str, text: &str, now: Timestamp) -> Result<Timestamp, SpecError> {
    let time = match parse_duration(text) {
        Ok(back) if text.trim() != "0" => Some(now - back),
        Ok(_) | Err(_) if text.starts_with(|c: char| c.is_ascii_digit()) => {
            let seconds = parse_seconds(filter, text).ok();
            seconds.map(|ns| Timestamp(ns / 1_000_000)).or_else(|| date(text))
        }
        Ok(_) | Err(_) => None,
    };
    time.ok_or_else(|| {
        SpecError::Invalid(format!(
            "invalid filter '{filter}={text:.200}': write a duration such as 10m, or a time such as 2024-05-01T12:00:00Z"
        ))
    })
}

/// Parses a date. Missing parts of its time are zero.
fn date(text: &str) -> Option<Timestamp> {
    let (day, time) = text.split_once('T').unwrap_or((text, "00"));
    let (time, offset) = time.split_at(time.find(['Z', '+', '-']).unwrap_or(time.len()));
    let offset = if offset.is_empty() { "Z" } else { offset };
    let missing = [":00:00", ":00", ""].get(time.matches(':').count())?;
    let date: DateTime<Utc> = format!("{day}T{time}{missing}{offset}").parse().ok()?;
    u64::try_from(date.timestamp_millis()).ok().map(Timestamp)
}

#[cfg(test)]
mod tests {
    use super::*;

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
