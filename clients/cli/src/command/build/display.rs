//! Shows the progress of a build on standard error: as lines, or with one updated line for each step on a terminal.

use std::collections::BTreeMap;
use std::io::IsTerminal;
use std::time::Duration;

use indicatif::{MultiProgress, ProgressBar, ProgressDrawTarget, ProgressStyle};
use proto::host::ImageEvent;
use proto::host::build_step::State;

use crate::render;

/// Interval of updates of a running step.
const UPDATE_INTERVAL: Duration = Duration::from_millis(100);

/// The type of progress output.
#[derive(Clone, Copy, PartialEq, Eq, Default, clap::ValueEnum)]
pub(crate) enum Progress {
    #[default]
    Auto,
    #[value(aliases = ["json", "rawjson"])]
    Plain,
    Tty,
    Quiet,
}

pub(super) enum Display {
    Quiet,
    Lines,
    Steps {
        bars: MultiProgress,
        steps: BTreeMap<u32, StepLine>,
    },
}

/// The line of a step on a terminal.
pub(super) struct StepLine {
    bar: ProgressBar,
    title: String,
}

impl Display {
    pub(super) fn new(progress: Progress) -> Self {
        match progress {
            Progress::Quiet => Self::Quiet,
            Progress::Plain => Self::Lines,
            Progress::Auto if !std::io::stderr().is_terminal() => Self::Lines,
            Progress::Auto | Progress::Tty => Self::Steps {
                bars: MultiProgress::with_draw_target(ProgressDrawTarget::stderr()),
                steps: BTreeMap::new(),
            },
        }
    }

    pub(super) fn show(&mut self, event: &ImageEvent) {
        let (bars, steps) = match self {
            Self::Quiet => return,
            Self::Lines => return render::progress(&event.status),
            Self::Steps { bars, steps } => (bars, steps),
        };
        let Some(step) = &event.step else {
            if event.image_id.is_empty() {
                drop(bars.println(crate::terminal_text::escape(&event.status)));
            }
            return;
        };
        let text = render::one_line(&step.text);
        if step.state() == State::Started {
            let running = ProgressStyle::with_template(" {spinner} {wide_msg} {elapsed:>5}");
            let bar = bars.add(ProgressBar::new_spinner().with_message(text.clone()));
            if let Ok(running) = running {
                bar.set_style(running);
            }
            bar.enable_steady_tick(UPDATE_INTERVAL);
            steps.insert(step.number, StepLine { bar, title: text });
            return;
        }
        let Some(line) = steps.get(&step.number) else {
            return;
        };
        let title = &line.title;
        let last = match step.state() {
            State::Output => {
                return line
                    .bar
                    .set_message(crate::terminal_text::escape(&format!("{title} | {text}")).into_owned());
            }
            State::Unknown | State::Started => return,
            State::Cached => format!(" => CACHED {title}"),
            State::Failed => format!(" => ERROR {title}"),
            State::Done => {
                let seconds = Duration::from_millis(step.after_ms).as_secs_f64();
                format!(" => {title}   {seconds:.1}s")
            }
        };
        if let Ok(done) = ProgressStyle::with_template("{wide_msg}") {
            line.bar.set_style(done);
        }
        line.bar.finish_with_message(last);
    }
}
