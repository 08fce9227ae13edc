//! Jobs: their options, `service run` and `service runs`.

use std::time::Duration;

use client::time;
use model::Timestamp;
use model::object::Service;
use model::spec::{Concurrency, HISTORY_DEFAULT, Schedule, ServiceMode, ServiceSpec};
use model::units::{format_duration, parse_duration};
use proto::control::{RunJobRequest, UpdateReply};
use serde_json::json;

use crate::choice::choice;
use crate::client::{Client, Fail};
use crate::command::given::set;
use crate::render::{self, ListArgs};

const CONCURRENCY: &[(&str, Concurrency)] = &[
    ("forbid", Concurrency::Forbid),
    ("allow", Concurrency::Allow),
    ("replace", Concurrency::Replace),
];

// Options of services that are jobs.
#[derive(clap::Args, Default)]
pub(crate) struct JobArgs {
    /// Maximum number of tasks of a replicated job that run at the same time [default: as many as --replicas]
    #[arg(long, value_name = "NUMBER")]
    max_concurrent: Option<u32>,
    /// Run the job on a schedule, with the fields of cron: minute, hour, day of month, month, day of week; a sixth field before them is
    /// the second. @hourly, @daily, @weekly and @monthly work as well. An empty text removes the schedule [default: run the job once]
    #[arg(long, value_name = "CRON")]
    schedule: Option<String>,
    /// Time zone of the schedule, such as Europe/Berlin [default: UTC]
    #[arg(long, value_name = "TIMEZONE")]
    timezone: Option<String>,
    /// Action when a run is due while another is active: forbid (skip the new run), allow (run both) or replace (stop the active run)
    /// [default: forbid]
    #[arg(long, value_name = "ACTION", value_parser = choice(CONCURRENCY), hide_possible_values = true)]
    concurrency: Option<Concurrency>,
    /// Number of past runs that `rswarm service runs` shows, from 1 to 100 [default: 10]
    #[arg(long, value_name = "NUMBER")]
    schedule_history: Option<u32>,
    /// Skip a run that could not start within this time after it was due, such as during an outage of the managers; 0: never skip
    /// [default: 0]
    #[arg(long, value_name = "DURATION", value_parser = parse_duration)]
    starting_deadline: Option<Duration>,
}

impl JobArgs {
    /// Applies the given options to a spec. `replicas` is the value of `--replicas`.
    pub(crate) fn apply(&self, replicas: Option<u32>, s: &mut ServiceSpec) -> Result<(), Fail> {
        let name = s.mode.as_str();
        match &mut s.mode {
            ServiceMode::Global | ServiceMode::GlobalJob if replicas.is_some() => {
                return Err(Fail::new(format!(
                    "--replicas cannot be used with mode {name}: it has a task on every node"
                )));
            }
            ServiceMode::Replicated { replicas: n } => *n = replicas.unwrap_or(*n),
            ServiceMode::ReplicatedJob {
                completions,
                max_concurrent,
            } => {
                *completions = replicas.unwrap_or(*completions);
                *max_concurrent = self.max_concurrent.unwrap_or(*max_concurrent);
            }
            ServiceMode::Global | ServiceMode::GlobalJob => {}
        }
        if self.max_concurrent.is_some() && s.mode.concurrent().is_none() {
            return Err(Fail::new(format!(
                "--max-concurrent is for mode replicated-job, not for {name}"
            )));
        }
        self.apply_schedule(&mut s.schedule)
    }

    fn apply_schedule(&self, schedule: &mut Option<Schedule>) -> Result<(), Fail> {
        match self.schedule.as_deref() {
            Some("") => *schedule = None,
            Some(cron) => {
                let known = schedule.get_or_insert_with(|| Schedule {
                    history: HISTORY_DEFAULT,
                    ..Schedule::default()
                });
                cron.clone_into(&mut known.cron);
            }
            None => {}
        }
        let has_options = self.schedule_history.is_some()
            || self.timezone.is_some()
            || self.concurrency.is_some()
            || self.starting_deadline.is_some();
        let Some(known) = schedule else {
            return match has_options {
                true => Err(Fail::new(
                    "--timezone, --concurrency, --schedule-history and --starting-deadline say more of a --schedule, and there is none",
                )),
                false => Ok(()),
            };
        };
        set(&self.timezone, &mut known.timezone);
        set(&self.concurrency, &mut known.concurrency);
        set(&self.schedule_history, &mut known.history);
        set(&self.starting_deadline, &mut known.starting_deadline);
        Ok(())
    }
}

/// Starts a run of a job.
pub(crate) async fn run(client: &Client, service: &str) -> Result<UpdateReply, Fail> {
    let request = RunJobRequest {
        reference: service.to_owned(),
    };
    Ok(client.control().run_job(request).await?.into_inner())
}

/// Returns when a job ran last and when it runs next, as text; empty without such a run.
pub(crate) fn times(service: &Service) -> (String, String) {
    let job = service.job.as_ref();
    let last = job.and_then(|j| j.runs.last());
    let next = match service.next_run() {
        Some(at) => format!("in {}", format_seconds(time::now(), at)),
        None if service.spec.is_resting() => "suspended".to_owned(),
        None => String::new(),
    };
    (last.map_or(String::new(), |r| time::ago(r.started_at.0)), next)
}

/// Formats the time between two timestamps, in whole seconds.
fn format_seconds(from: Timestamp, to: Timestamp) -> String {
    format_duration(Duration::from_secs(to.since(from).as_secs()))
}

/// Prints the runs of a job, the newest first.
pub(crate) fn runs(service: &Service, format: Option<String>) -> Result<(), Fail> {
    let Some(job) = &service.job else {
        return Err(Fail::new(format!(
            "service {} is {}, and only jobs have runs",
            service.spec.name,
            service.spec.mode.as_str()
        )));
    };
    let now = time::now();
    let rows: Vec<_> = (job.runs.iter().rev())
        .map(|r| {
            // The numbers are known only after the end of a run.
            let count = |n: u32| if r.ended_at.is_some() { n.to_string() } else { String::new() };
            json!({
                "ID": r.iteration.to_string(), "Due": r.due_at.map_or_else(|| "by hand".into(), Timestamp::rfc3339),
                "Started": r.started_at.rfc3339(), "Ended": r.ended_at.map(Timestamp::rfc3339), "State": r.state.as_str(),
                "Completed": count(r.completed), "Failed": count(r.failed),
                "Duration": format_seconds(r.started_at, r.ended_at.unwrap_or(now)),
            })
        })
        .collect();
    let columns = [
        ("RUN", "ID"),
        ("DUE", "Due"),
        ("STARTED", "Started"),
        ("STATE", "State"),
        ("COMPLETED", "Completed"),
        ("FAILED", "Failed"),
        ("DURATION", "Duration"),
    ];
    let how = ListArgs {
        format,
        no_trunc: true,
        ..ListArgs::default()
    };
    render::list(&rows, &columns, &how)?;
    if job.missed > 0 && how.format.is_none() {
        let times = if job.missed == 1 { "time" } else { "times" };
        render::progress(&format!(
            "no run began at {} {times} that it was due: another was under way, or it was too late",
            job.missed
        ));
    }
    Ok(())
}
