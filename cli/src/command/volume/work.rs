//! Waits for a move, restore, snapshot or backup of a volume, and shows its progress.

use std::io::IsTerminal;
use std::time::{Duration, Instant};

use client::volumes::{size, step, work_kind};
use indicatif::{ProgressBar, ProgressStyle};
use model::units::{format_duration, parse_duration};
use proto::control::{ClusterVolume, DescribeVolumesRequest, VolumeDetails, VolumeWork};
use proto::types::{WorkKind, WorkOutcome};
use tonic::Code;

use crate::client::{Client, Fail};
use crate::progress::{INTERRUPTED, TIMED_OUT};
use crate::render;
use crate::terminal_text::escape;

/// Time between two looks at the volume.
const POLL_INTERVAL: Duration = Duration::from_millis(200);
/// Longest time without an answer. It covers an election and a restart of the daemon.
const SILENCE_MAX: Duration = Duration::from_secs(120);
/// Longest time for which answers may lack the work, because they come from a manager that is behind.
const ABSENCE_MAX: Duration = Duration::from_secs(10);
/// Shortest time between two lines about one step, if the output is no terminal.
const LINE_INTERVAL: Duration = Duration::from_secs(30);

/// Options of the commands that begin work on a volume.
#[derive(clap::Args, Clone, Copy)]
pub(crate) struct WaitArgs {
    /// Exit at once, and do not wait for the end of the work
    #[arg(long, short)]
    pub(super) detach: bool,
    /// Stop waiting after this time, such as 10m, and exit with code 4; the work goes on [default: no limit]
    #[arg(long, value_name = "DURATION", conflicts_with = "detach", value_parser = parse_duration)]
    timeout: Option<Duration>,
}

/// Work that has succeeded.
pub(super) struct Done {
    pub(super) outcome: WorkOutcome,
    /// The volumes of the work, as they are at its end.
    pub(super) volumes: Vec<ClusterVolume>,
}

/// What one answer says about a work.
#[derive(Debug, PartialEq)]
enum Standing {
    /// The step in progress.
    Busy(String),
    Ended(WorkOutcome),
    Unknown,
}

/// The work has ended when all its volumes have an outcome. The outcome has the errors and the bytes of all of them.
fn standing(volumes: &[ClusterVolume], number: u64) -> Standing {
    let all = || {
        volumes
            .iter()
            .filter_map(|volume| Some((volume, volume.details.as_ref()?)))
    };
    if let Some(step) = all().find_map(|(_, details)| step(details, number)) {
        return Standing::Busy(step);
    }
    let mut ended: Option<WorkOutcome> = None;
    let mut errors = Vec::new();
    for (volume, details) in all() {
        let Some(own) = details.outcomes.iter().rfind(|outcome| outcome.number == number) else {
            continue;
        };
        let has_new_home = matches!(
            own.kind(),
            WorkKind::Move | WorkKind::Restore | WorkKind::Promotion
        );
        if own.error.is_empty() && has_new_home && !details.is_taken {
            if details.is_lost {
                let error = format!(
                    "its new home {} is lost: `rswarm volume inspect --cluster {}` shows the way out",
                    volume.home, volume.name
                );
                return Standing::Ended(WorkOutcome { error, ..own.clone() });
            } else if !volume.is_blocked {
                return Standing::Busy(format!("waiting for {} to take over", volume.home));
            }
        }
        errors.extend((!own.error.is_empty() && !errors.contains(&&own.error)).then_some(&own.error));
        match &mut ended {
            Some(sum) => {
                (sum.bytes, sum.time_ns) = (sum.bytes.saturating_add(own.bytes), sum.time_ns.max(own.time_ns))
            }
            None => ended = Some(own.clone()),
        }
    }
    let error = Vec::from_iter(errors.into_iter().map(String::as_str)).join("; ");
    ended.map_or(Standing::Unknown, |outcome| {
        Standing::Ended(WorkOutcome { error, ..outcome })
    })
}

/// The progress on standard error: a bar on a terminal, and otherwise a line for each step.
pub(super) struct WorkDisplay {
    bar: Option<ProgressBar>,
    /// The last step that got a line, and when.
    printed: Option<(String, Instant)>,
    warned: Vec<String>,
}

impl WorkDisplay {
    pub(super) fn new() -> Self {
        Self {
            bar: std::io::stderr().is_terminal().then(|| ProgressBar::new(1)),
            printed: None,
            warned: Vec::new(),
        }
    }

    /// Calls `print` while the bar is hidden.
    pub(super) fn suspend(&self, print: impl FnOnce()) {
        match &self.bar {
            Some(bar) => bar.suspend(print),
            None => print(),
        }
    }

    pub(super) fn show(&mut self, step: String, details: Option<&VolumeDetails>) {
        let progress = details.and_then(|details| details.progress.as_ref());
        let (done, total) = progress.map_or((0, 0), |progress| (progress.done, progress.total));
        let text = match progress {
            Some(progress) if total > 0 => format!(
                "{step} ({}: {} of {})",
                progress.activity,
                size(done),
                size(total)
            ),
            Some(progress) => format!("{step} ({}: {})", progress.activity, size(done)),
            None => step.clone(),
        };
        if let Some(bar) = &self.bar {
            let template = if total > 0 {
                "[{bar:20}] {wide_msg}"
            } else {
                "{wide_msg}"
            };
            let style =
                ProgressStyle::with_template(template).unwrap_or_else(|_| ProgressStyle::default_bar());
            bar.set_style(style.progress_chars("=> "));
            bar.set_length(total);
            bar.set_position(done);
            bar.set_message(escape(&text).into_owned());
        } else if (self.printed.as_ref())
            .is_none_or(|(last, at)| *last != step || at.elapsed() >= LINE_INTERVAL)
        {
            render::progress(&text);
            self.printed = Some((step, Instant::now()));
        }
        let problems = details.map_or(&[][..], |details| &details.problems);
        for problem in problems.iter().filter(|problem| !self.warned.contains(problem)) {
            self.suspend(|| render::warn(problem));
        }
        self.warned = problems.to_vec();
    }
}

impl Drop for WorkDisplay {
    fn drop(&mut self) {
        self.bar.iter().for_each(ProgressBar::finish_and_clear);
    }
}

async fn poll(client: &Client, work: &VolumeWork, name: &str) -> Result<Done, Fail> {
    let mut display = WorkDisplay::new();
    let (mut answered_at, mut seen_at) = (Instant::now(), Instant::now());
    loop {
        let request = DescribeVolumesRequest {
            names: work.volumes.clone(),
        };
        match client.volumes().describe_volumes(request).await {
            Ok(reply) => {
                let volumes = reply.into_inner().volumes;
                match standing(&volumes, work.number) {
                    Standing::Ended(outcome) if outcome.error.is_empty() => {
                        return Ok(Done { outcome, volumes });
                    }
                    Standing::Ended(outcome) => {
                        return Err(Fail::new(format!(
                            "the {} of volume {name} failed: {}",
                            work_kind(outcome.kind()),
                            outcome.error
                        )));
                    }
                    Standing::Busy(step) => {
                        let all = volumes.iter().filter_map(|volume| volume.details.as_ref());
                        display.show(
                            format!("{name}: {step}"),
                            all.max_by_key(|details| (details.progress.is_some(), details.problems.len())),
                        );
                        seen_at = Instant::now();
                    }
                    Standing::Unknown if answered_at.saturating_duration_since(seen_at) > ABSENCE_MAX => {
                        return Err(Fail::new(format!(
                            "volume {name} has no result of this work, as after a reset: `rswarm volume inspect --cluster {name}` shows its state"
                        )));
                    }
                    Standing::Unknown => {}
                }
                answered_at = Instant::now();
            }
            Err(status) if status.code() == Code::NotFound => {
                return Err(Fail::new(format!(
                    "volume {name} is gone, because it was removed or its restore failed: `rswarm events --since 10m --filter type=volume` shows the reason"
                )));
            }
            Err(status) if matches!(status.code(), Code::PermissionDenied | Code::Unauthenticated) => {
                return Err(status.into());
            }
            Err(status) if answered_at.elapsed() > SILENCE_MAX => {
                return Err(Fail::new(format!(
                    "{}. {}",
                    Fail::from(status).message,
                    goes_on(name)
                )));
            }
            Err(_) => display.show(format!("{name}: waiting for the managers"), None),
        }
        tokio::time::sleep(POLL_INTERVAL).await;
    }
}

fn goes_on(name: &str) -> String {
    format!(
        "The work on volume {name} goes on in the background: `rswarm volume inspect --cluster {name}` shows how far it is"
    )
}

/// Waits for the end of a work, prints the sentence that `result` makes of it, and returns the exit code.
pub(super) async fn follow(
    client: &Client,
    work: &VolumeWork,
    args: WaitArgs,
    result: impl FnOnce(&Done) -> String,
) -> Result<u8, Fail> {
    work.warnings.iter().for_each(|text| render::warn(text));
    let name = work.volumes.join(", ");
    if args.detach {
        render::line(if work.id.is_empty() { &name } else { &work.id });
        return Ok(0);
    }
    let first = work.volumes.first().unwrap_or(&name);
    let deadline = args.timeout.and_then(|limit| Instant::now().checked_add(limit));
    let (code, why) = tokio::select! {
        done = poll(client, work, first) => {
            render::line(result(&done?));
            return Ok(0);
        }
        () = crate::progress::sleep_until(deadline) => (TIMED_OUT, format!("Not done after {}. ", format_duration(args.timeout.unwrap_or_default()))),
        _ = tokio::signal::ctrl_c() => (INTERRUPTED, String::new()),
    };
    render::progress(&format!("{why}{}", goes_on(first)));
    Ok(code)
}

#[cfg(test)]
mod tests {
    use proto::types::VolumeOrder;

    use super::*;

    fn volume(kind: WorkKind, error: Option<&str>, is_taken: bool) -> ClusterVolume {
        let outcome = |error: &str| WorkOutcome {
            number: 7,
            kind: kind.into(),
            error: error.into(),
            bytes: 5,
            ..WorkOutcome::default()
        };
        let order = VolumeOrder {
            number: 7,
            kind: kind.into(),
            id: "b1".into(),
            ..VolumeOrder::default()
        };
        let details = VolumeDetails {
            outcomes: Vec::from_iter(error.map(outcome)),
            orders: Vec::from_iter(error.is_none().then_some(order)),
            is_taken,
            ..VolumeDetails::default()
        };
        ClusterVolume {
            home: "h3".into(),
            details: Some(details),
            ..ClusterVolume::default()
        }
    }

    #[test]
    fn a_work_ends_with_its_last_volume_and_fails_with_any() {
        let backup = |error| volume(WorkKind::Backup, error, true);
        let moved = |is_taken| volume(WorkKind::Move, Some(""), is_taken);
        for (volumes, number, wanted) in [
            ([backup(Some("")), backup(None)], 7, "making backup b1"),
            ([backup(Some("")), backup(Some(""))], 7, "10 bytes, error \"\""),
            (
                [backup(Some("")), backup(Some("full"))],
                7,
                "10 bytes, error \"full\"",
            ),
            (
                [backup(Some("full")), backup(Some("full"))],
                7,
                "10 bytes, error \"full\"",
            ),
            ([backup(Some("")), backup(None)], 8, "unknown"),
            ([moved(true), moved(false)], 7, "waiting for h3 to take over"),
        ] {
            let found = match standing(&volumes, number) {
                Standing::Busy(step) => step,
                Standing::Ended(outcome) => format!("{} bytes, error {:?}", outcome.bytes, outcome.error),
                Standing::Unknown => "unknown".into(),
            };
            assert_eq!(found, wanted);
        }
    }
}
