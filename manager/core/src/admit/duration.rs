//! The bound for all durations in a spec.

use std::time::Duration;

/// Longest duration that any setting accepts: a year.
const DURATION_MAX: Duration = Duration::from_secs(365 * 86_400);

pub(super) fn duration(what: &str, d: Duration) -> Result<(), String> {
    if d > DURATION_MAX {
        Err(format!("the {what} is longer than a year"))
    } else {
        Ok(())
    }
}
