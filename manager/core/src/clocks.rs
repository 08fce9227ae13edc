//! The clock of the log, and the clock of schedules.

pub mod calendar;
pub mod log_time;
