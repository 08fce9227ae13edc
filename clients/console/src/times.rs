//! Reads the times of all forms, and writes those of all pages.
//!
//! The server knows only UTC. `assets/times.js` translates these fields and elements from and to the zone of the browser.

use axum::http::StatusCode;
use client::time;
use maud::{Html as Markup, html};
use model::Timestamp;

use crate::error::PageError;

/// Reads the fields `since` and `until` as nanoseconds since 1970. An empty field is 0.
///
/// # Errors
/// A text is no time, or the end is before the beginning.
pub(crate) fn period(since: &str, until: &str, now_ns: u64) -> Result<(u64, u64), PageError> {
    let refused = |why: String| PageError::new(StatusCode::BAD_REQUEST, why);
    let read = |text: &str| match text.trim() {
        "" => Ok(0),
        text => time::parse(text, now_ns).map(|ns| ns.max(1)).map_err(|_| {
            refused(format!(
                "\"{text:.200}\" is not a time: write 15m for 15 minutes ago, 14:30, or 2024-05-01 14:30:10."
            ))
        }),
    };
    let (since_ns, until_ns) = (read(since)?, read(until)?);
    if (1..since_ns).contains(&until_ns) {
        return Err(refused(
            "The end is before the beginning: swap the two times.".into(),
        ));
    }
    Ok((since_ns, until_ns))
}

/// The fields that [`period`] reads, and the name of their zone. `default_since` says what an empty first field means.
pub(crate) fn period_fields(since: &str, until: &str, default_since: &str) -> Markup {
    html! {
        @for (name, label, value, hint) in [("since", "Since", since, default_since), ("until", "Until", until, "now")] {
            label.time-label {
                (label)
                input.time-field name=(name) value=(value) placeholder=(hint) title="Such as 15m, 14:30 or 2024-05-01 14:30:10" autocomplete="off";
            }
        }
        span.muted.time-zone { "UTC" }
    }
}

/// A date with its time of day.
pub(crate) fn exact(at: Timestamp) -> Markup {
    let utc = at.rfc3339();
    html! { time.exact datetime=(utc) { (format!("{utc:.19} UTC").replacen('T', " ", 1)) } }
}

/// How long ago a time was; empty for the time 0. Seconds are not counted, so that the text stays right between two updates.
pub(crate) fn ago(at: Timestamp, now: Timestamp) -> Markup {
    let text = match now.since(at).as_secs() {
        0..60 => "just now".into(),
        seconds => format!("{} ago", time::rounded_span(seconds)),
    };
    html! { @if at.0 != 0 { (in_words(at, &text)) } }
}

/// How long it is until a time.
pub(crate) fn ahead(at: Timestamp, now: Timestamp) -> Markup {
    let text = match at.since(now).as_secs() {
        0..60 => "within a minute".into(),
        seconds => format!("in {}", time::rounded_span(seconds)),
    };
    in_words(at, &text)
}

fn in_words(at: Timestamp, text: &str) -> Markup {
    html! { time datetime=(at.rfc3339()) { (text) } }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_period_has_two_times_in_their_order() {
        let read = |since, until| period(since, until, 9_000_000_000).ok();
        assert_eq!(read(" 5s ", ""), Some((4_000_000_000, 0)));
        assert_eq!(read("0", "1970-01-01T00:00:08Z"), Some((1, 8_000_000_000)));
        assert_eq!((read("1s", "5s"), read("soon", "")), (None, None));
    }

    #[test]
    fn without_a_script_a_time_names_its_zone() {
        let html = exact(Timestamp(1_709_208_010_500)).into_string();
        assert!(html.contains(">2024-02-29 12:00:10 UTC<"), "{html}");
    }
}
