//! Schedules of jobs.

use model::spec::{Concurrency, HISTORY_DEFAULT, Schedule};

use super::SpecError;
use super::choice::choice;
use super::form::{Form, forms};

forms! {
    struct ScheduleJson for Schedule {
        cron: String => cron,
        timezone: String => timezone,
        concurrency: String,
        history: Option<u32>,
        starting_deadline: u64 => starting_deadline,
    }
}

pub(super) fn shown(schedule: &Schedule) -> ScheduleJson {
    let mut json = ScheduleJson::of(schedule);
    json.concurrency = schedule.concurrency.as_str().into();
    json.history = Some(schedule.history);
    if json.timezone.is_empty() {
        json.timezone = "UTC".into();
    }
    json
}

pub(super) fn schedule(json: ScheduleJson) -> Result<Schedule, SpecError> {
    let all = [Concurrency::Forbid, Concurrency::Allow, Concurrency::Replace].map(|c| (c.as_str(), c));
    let mut schedule = json.onto(Schedule::default());
    schedule.concurrency = choice("Schedule.Concurrency", &json.concurrency, &all)?;
    schedule.history = json.history.unwrap_or(HISTORY_DEFAULT);
    // An empty time zone means UTC as well, and it is what the other clients store.
    if schedule.timezone == "UTC" {
        schedule.timezone.clear();
    }
    Ok(schedule)
}
