//! Charts of the use of CPU and memory, of requests and errors, and of the effects of limits.

use std::fmt::Write;

use client::routes;
use maud::{Html as Markup, html};
use model::units::rough_duration;
use proto::control::{DeployMark, UsageHistoryReply, UsagePoint};

use super::parts::memory;

/// Height of a chart in the units of its paths. Its width has one unit for each point.
const HEIGHT: f64 = 100.0;
/// Minimum number of points across a chart.
const POINTS_MIN: usize = 30;

/// The factors that lead from 1 to 2, 4 and 10.
const DECIMAL: &[f64] = &[2.0, 2.0, 2.5];

/// One figure of the points.
struct Series {
    name: &'static str,
    /// The chart appears if this holds for any point.
    is_shown: fn(&UsagePoint) -> bool,
    value: fn(&UsagePoint) -> f64,
    words: fn(f64) -> String,
    /// The scale reaches at least this value, so that noise does not look like load.
    least_top: f64,
    /// The scale grows by these factors in turn, so that its top and its middle are round numbers.
    factors: &'static [f64],
}

#[expect(clippy::cast_possible_truncation, reason = "the value was a whole number")]
const SERIES: [Series; 7] = [
    Series {
        name: "CPU",
        is_shown: |_| true,
        value: |point| point.cpus,
        words: |cpus| format!("{cpus:.2} CPUs"),
        least_top: 0.1,
        factors: DECIMAL,
    },
    Series {
        name: "Memory",
        is_shown: |_| true,
        value: |point| point.memory_bytes as f64,
        words: |bytes| memory(bytes as u64),
        least_top: 1_048_576.0,
        factors: &[2.0],
    },
    Series {
        name: "Requests",
        is_shown: |point| point.requests_per_second > 0.0,
        value: |point| point.requests_per_second,
        words: |rate| routes::rate(rate) + "/s",
        least_top: 1.0,
        factors: DECIMAL,
    },
    Series {
        name: "Errors",
        is_shown: |point| point.requests_per_second > 0.0,
        value: |point| point.errors_per_second,
        words: |rate| routes::rate(rate) + "/s",
        least_top: 1.0,
        factors: DECIMAL,
    },
    Series {
        name: "CPU limit",
        is_shown: |point| point.cpu_limit > 0.0,
        value: |point| point.cpu_limit,
        words: |cpus| format!("{cpus:.2} CPUs"),
        least_top: 0.1,
        factors: DECIMAL,
    },
    Series {
        name: "Throttled",
        is_shown: |point| point.cpu_limit > 0.0,
        value: |point| (point.throttled * 100.0).round(),
        words: |share| format!("{share:.0} %"),
        least_top: 100.0,
        factors: DECIMAL,
    },
    Series {
        name: "Kills for memory",
        is_shown: |point| point.memory_kills > 0.0,
        value: |point| point.memory_kills.ceil(),
        words: |kills| format!("{kills:.0}"),
        least_top: 2.0,
        factors: &[2.0],
    },
];

impl Series {
    /// The top of the scale for values up to `peak`, which is finite.
    fn top(&self, peak: f64) -> f64 {
        let mut top = self.least_top;
        for factor in self.factors.iter().cycle() {
            if top >= peak {
                break;
            }
            top *= factor;
        }
        top
    }
}

/// A line for each deploy within `count` points. The last point also gets those of the step that has not ended.
fn deploy_marks(deploys: &[DeployMark], first_ms: u64, step_ms: u64, count: usize) -> Markup {
    html! {
        @for deploy in deploys.iter().filter(|deploy| deploy.at_ms >= first_ms) {
            @let x = ((deploy.at_ms - first_ms) / step_ms.max(1)).min(count.saturating_sub(1) as u64);
            line.deploy x1=(x) x2=(x) y2=(HEIGHT) { desc { (deploy.service) ": revision " (deploy.revision) } }
        }
    }
}

/// The charts of a history. Empty if the daemon gave no history.
pub(crate) fn charts(history: Option<&UsageHistoryReply>, is_day: bool) -> Markup {
    let Some(UsageHistoryReply {
        points,
        step_ms,
        first_ms,
        deploys,
        ..
    }) = history
    else {
        return html! {};
    };
    // The charts of a young cluster or service begin with its first figure.
    let first = points.iter().position(|point| point.is_known).unwrap_or(0);
    let first = first.min(points.len().saturating_sub(POINTS_MIN));
    let (points, first_ms) = (&points[first..], first_ms + step_ms * first as u64);
    let marks = deploy_marks(deploys, first_ms, *step_ms, points.len());
    let start = format!(
        "{} ago",
        rough_duration(step_ms.saturating_mul(points.len() as u64) / 1000).to_lowercase()
    );
    let shown = SERIES.iter().filter(|series| points.iter().any(series.is_shown));
    html! {
        section.card {
            header {
                h2 { "Usage" }
                @if !super::parts::is_blank(&marks) { span.deploy-key { "deploy" } }
                nav.choice aria-label="Time range" {
                    a href="?range=hour" data-in-place aria-current=[(!is_day).then_some("true")] { "Hour" }
                    a href="?range=day" data-in-place aria-current=[is_day.then_some("true")] { "Day" }
                }
            }
            @if points.iter().any(|point| point.is_known) {
                .charts data-first=(first_ms) data-step=(step_ms) {
                    @for series in shown { (chart(series, points, &start, &marks)) }
                }
            } @else {
                p.muted { "No figures yet. The first ones come about half a minute after a task starts." }
            }
        }
    }
}

fn chart(series: &Series, points: &[UsagePoint], start: &str, marks: &Markup) -> Markup {
    let value = |point| Some((series.value)(point)).filter(|value| value.is_finite());
    let values = Vec::from_iter(points.iter().map(|point| value(point).filter(|_| point.is_known)));
    let peak = values.iter().flatten().copied().fold(0.0, f64::max);
    let newest = (series.words)(values.iter().flatten().next_back().copied().unwrap_or(0.0));
    let top = series.top(peak);
    let (line, area) = paths(&values, top);
    let words = Vec::from_iter(
        values
            .iter()
            .map(|value| value.map(series.words).unwrap_or_default()),
    );
    let peak = (series.words)(peak);
    html! {
        figure class={ "chart " (series.name.to_lowercase().replace(' ', "-")) } {
            figcaption { span { (series.name) } strong { (newest) } span.muted { "peak " (peak) } }
            .scale aria-hidden="true" { span { ((series.words)(top)) } span { ((series.words)(top / 2.0)) } span { "0" } }
            svg viewBox={ "0 0 " (values.len()) " " (HEIGHT) } preserveAspectRatio="none" role="img" data-values=(words.join("|"))
                aria-label={ (series.name) " since " (start) ": peak " (peak) ", now " (newest) } {
                path.area d=(area) {}
                path.line d=(line) {}
                (marks)
            }
            footer { span { (start) } span { "now" } }
        }
    }
}

/// Returns the line through the values and the area below it. An unknown value leaves a gap.
fn paths(values: &[Option<f64>], top: f64) -> (String, String) {
    let (mut line, mut area, mut x) = (String::new(), String::new(), 0);
    for run in values.chunk_by(|a, b| a.is_some() == b.is_some()) {
        let height = |value: &f64| (HEIGHT - 1.0) * (1.0 - value.max(0.0) / top);
        let (mut corners, mut last) = (String::new(), 0.0);
        for (step, y) in run.iter().flatten().map(height).enumerate() {
            let _ = write!(corners, "{} {y:.0} ", x + step);
            last = y;
        }
        if !corners.is_empty() {
            // The last value holds for its whole step, so that a single one is visible.
            let end = x + run.len();
            let _ = write!(line, "M{corners}{end} {last:.0}");
            let _ = write!(area, "M{x} {HEIGHT} {corners}{end} {last:.0}V{HEIGHT}z");
        }
        x += run.len();
    }
    (line, area)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_scale_ends_at_a_round_number() {
        for (index, peak, wanted) in [
            (0, 0.0, "0.10 CPUs"),
            (0, 0.41, "1.00 CPUs"),
            (1, 3e8, "512 MiB"),
            (2, 230.0, "400/s"),
        ] {
            let series = &SERIES[index];
            assert_eq!((series.words)(series.top(peak)), wanted);
        }
        assert_eq!(memory(1_257_243), "1.2 MiB");
    }

    #[test]
    fn deploys_are_marked_inside_the_chart() {
        let deploys = [99, 125, 900].map(|at_ms| DeployMark {
            at_ms,
            ..DeployMark::default()
        });
        let marks = deploy_marks(&deploys, 100, 10, 5).into_string();
        assert_eq!(
            String::from_iter(marks.split("x1=\"").skip(1).map(|rest| &rest[..1])),
            "24"
        );
    }

    #[test]
    fn an_unknown_value_leaves_a_gap() {
        let (line, area) = paths(&[None, Some(0.0), Some(2.0), None, Some(2.0)], 2.0);
        assert_eq!(line, "M1 99 2 0 3 0M4 0 5 0");
        assert_eq!(area, "M1 100 1 99 2 0 3 0V100zM4 100 4 0 5 0V100z");
    }
}
