//! Waits for a move, restore, snapshot or backup of a volume, and shows its progress.

use std::io::IsTerminal;
use std::time::{Duration, Instant};

use client::volume_work::{FinishedWork, WorkStanding, standing};
use client::volumes::{size, work_kind};
use indicatif::{ProgressBar, ProgressStyle};
use model::units::{format_duration, parse_duration};
use proto::control::{DescribeVolumesRequest, VolumeDetails, VolumeWork};
use proto::types::WorkKind;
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

// Options of the commands that begin work on a volume.
#[derive(clap::Args, Clone, Copy)]
pub(crate) struct WaitArgs {
    /// Exit at once, and do not wait for the end of the work
    #[arg(long, short)]
    pub(super) detach: bool,
    /// Stop waiting after this time, such as 10m, and exit with code 4; the work goes on [default: no limit]
    #[arg(long, value_name = "DURATION", conflicts_with = "detach", value_parser = parse_duration)]
    timeout: Option<Duration>,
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
        self.warn(details.map_or(&[], |details| &details.problems));
    }

    /// Warns of those problems that the last call lacked.
    fn warn(&mut self, problems: &[String]) {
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

async fn poll(client: &Client, work: &VolumeWork, name: &str) -> Result<FinishedWork, Fail> {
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
                    WorkStanding::Ended(outcome) if outcome.error.is_empty() => {
                        if outcome.kind() == WorkKind::Backup {
                            let all = volumes
                                .iter()
                                .flat_map(|volume| &volume.details)
                                .flat_map(|own| &own.problems);
                            display.warn(&Vec::from_iter(all.cloned()));
                        }
                        return Ok(FinishedWork { outcome, volumes });
                    }
                    WorkStanding::Ended(outcome) => {
                        return Err(Fail::new(format!(
                            "the {} of volume {name} failed: {}",
                            work_kind(outcome.kind()),
                            outcome.error
                        )));
                    }
                    WorkStanding::Busy(step) => {
                        let all = volumes.iter().filter_map(|volume| volume.details.as_ref());
                        display.show(
                            format!("{name}: {step}"),
                            all.max_by_key(|details| (details.progress.is_some(), details.problems.len())),
                        );
                        seen_at = Instant::now();
                    }
                    WorkStanding::Unknown if answered_at.saturating_duration_since(seen_at) > ABSENCE_MAX => {
                        return Err(Fail::new(format!(
                            "volume {name} has no result of this work, as after a reset: `rswarm volume inspect --cluster {name}` shows its state"
                        )));
                    }
                    WorkStanding::Unknown => {}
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
    result: impl FnOnce(&FinishedWork) -> String,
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
