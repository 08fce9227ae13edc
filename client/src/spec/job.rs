//! Schedules of jobs.

use std::time::Duration;

use model::spec::{Concurrency, HISTORY_DEFAULT, Schedule};
use serde::Deserialize;

use super::SpecError;
use super::choice::choice;

#[derive(Default, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub(super) struct ScheduleJson {
    cron: String,
    timezone: String,
    concurrency: String,
    history: Option<u32>,
    starting_deadline: u64,
}

pub(super) fn schedule(json: ScheduleJson) -> Result<Schedule, SpecError> {
    let all = [Concurrency::Forbid, Concurrency::Allow, Concurrency::Replace].map(|c| (c.as_str(), c));
    Ok(Schedule {
        cron: json.cron,
        // An empty time zone means UTC as well, and it is what the other clients store.
        timezone: Some(json.timezone)
            .filter(|zone| zone != "UTC")
            .unwrap_or_default(),
        concurrency: choice("Schedule.Concurrency", &json.concurrency, &all)?,
        history: json.history.unwrap_or(HISTORY_DEFAULT),
        starting_deadline: Duration::from_nanos(json.starting_deadline),
    })
}
