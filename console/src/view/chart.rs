//! Charts of the use of CPU and memory, and of requests and errors.

use std::fmt::Write;

use client::{routes, sizes};
use maud::{Markup, html};
use model::units::rough_duration;
use proto::control::{UsageHistoryReply, UsagePoint};

/// Height of a chart in the units of its paths. Its width has one unit for each point.
const HEIGHT: f64 = 100.0;
/// Minimum number of points across a chart.
const POINTS_MIN: usize = 30;
/// The highest value leaves this much room above it.
const HEADROOM: f64 = 1.15;

/// One figure of the points.
struct Series {
    name: &'static str,
    value: fn(&UsagePoint) -> f64,
    words: fn(f64) -> String,
    /// The scale reaches at least this value, so that noise does not look like load.
    least_top: f64,
}

#[expect(clippy::cast_possible_truncation, reason = "the value was a whole number")]
const SERIES: [Series; 4] = [
    Series {
        name: "CPU",
        value: |point| point.cpus,
        words: |cpus| format!("{cpus:.2} CPUs"),
        least_top: 0.05,
    },
    Series {
        name: "Memory",
        value: |point| point.memory_bytes as f64,
        words: |bytes| sizes::bytes(bytes as u64, 1024, 4),
        least_top: 1e6,
    },
    Series {
        name: "Requests",
        value: |point| point.requests_per_second,
        words: |rate| routes::rate(rate) + "/s",
        least_top: 1.0,
    },
    Series {
        name: "Errors",
        value: |point| point.errors_per_second,
        words: |rate| routes::rate(rate) + "/s",
        least_top: 1.0,
    },
];

/// The charts of a history. Requests and errors have one only if there was a request. Empty if the daemon gave no history.
pub(crate) fn charts(history: Option<&UsageHistoryReply>, is_day: bool) -> Markup {
    let Some(UsageHistoryReply { points, step_ms, .. }) = history else {
        return html! {};
    };
    // The charts of a young cluster or service begin with its first figure.
    let first = points.iter().position(|point| point.is_known).unwrap_or(0);
    let points = &points[first.min(points.len().saturating_sub(POINTS_MIN))..];
    let start = format!(
        "{} ago",
        rough_duration(step_ms.saturating_mul(points.len() as u64) / 1000).to_lowercase()
    );
    let has_requests = points.iter().any(|point| point.requests_per_second > 0.0);
    html! {
        section.card {
            header {
                h2 { "Usage" }
                nav.choice aria-label="Time range" {
                    a href="?range=hour" data-in-place aria-current=[(!is_day).then_some("true")] { "Hour" }
                    a href="?range=day" data-in-place aria-current=[is_day.then_some("true")] { "Day" }
                }
            }
            @if points.iter().any(|point| point.is_known) {
                .charts { @for series in &SERIES[..if has_requests { 4 } else { 2 }] { (chart(series, points, &start)) } }
            } @else {
                p.muted { "No figures yet. The first ones come about half a minute after a task starts." }
            }
        }
    }
}

fn chart(series: &Series, points: &[UsagePoint], start: &str) -> Markup {
    let value = |point| Some((series.value)(point)).filter(|value| value.is_finite());
    let values = Vec::from_iter(points.iter().map(|point| value(point).filter(|_| point.is_known)));
    let peak = values.iter().flatten().copied().fold(0.0, f64::max);
    let newest = (series.words)(values.iter().flatten().next_back().copied().unwrap_or(0.0));
    let (line, area) = paths(&values, peak.max(series.least_top) * HEADROOM);
    let peak = (series.words)(peak);
    html! {
        figure class={ "chart " (series.name.to_lowercase()) } {
            figcaption { span { (series.name) } strong { (newest) } span.muted { "peak " (peak) } }
            svg viewBox={ "0 0 " (values.len()) " " (HEIGHT) } preserveAspectRatio="none" role="img"
                aria-label={ (series.name) " since " (start) ": peak " (peak) ", now " (newest) } {
                path.area d=(area) {}
                path.line d=(line) {}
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
    fn an_unknown_value_leaves_a_gap() {
        let (line, area) = paths(&[None, Some(0.0), Some(2.0), None, Some(2.0)], 2.0);
        assert_eq!(line, "M1 99 2 0 3 0M4 0 5 0");
        assert_eq!(area, "M1 100 1 99 2 0 3 0V100zM4 100 4 0 5 0V100z");
    }
}
