//! The rollout of a service, task by task.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use client::routes::milliseconds;
use client::stack::diff;
use maud::{Html as Markup, html};
use model::Timestamp;
use model::access::Rights;
use model::object::{Service, SlotKey, Task, UpdateState};
use proto::control::UsageHistoryReply;

use super::actions;
use super::health::{HostNames, rollout_health, task_health};
use super::hosts::legend;
use super::lists::task_name;
use super::parts::{Tone, ago, badge, cut, notice, path, sentence, table};

/// A rollout is shown for this long after its end. A rollback stays, because the service does not run what its owner last asked for.
const SHOWN_AFTER_END: Duration = Duration::from_secs(5 * 60);
/// Maximum number of slots that are shown with their names. More become squares.
const NAMED_MAX: usize = 24;

/// The card of the last rollout; empty if there is none, or it ended well before a stop or some time ago.
pub(crate) fn card(
    service: &Service,
    tasks: &[Arc<Task>],
    hosts: &HostNames,
    usage: Option<&UsageHistoryReply>,
    rights: &Rights,
    now: Timestamp,
) -> Markup {
    let Some(update) = &service.update else {
        return html! {};
    };
    if update.state == UpdateState::Completed
        && update
            .completed_at
            .is_none_or(|at| service.is_stopped || now.since(at) > SHOWN_AFTER_END)
    {
        return html! {};
    }
    let (tone, word) = if update.state == UpdateState::Completed && !update.failed_slots.is_empty() {
        (Tone::Warn, "Ended with failures")
    } else {
        rollout_health(update.state)
    };
    let slots = slots(service, tasks);
    let done = slots.iter().filter(|(_, (tone, _))| *tone == Tone::Good).count();
    let earlier = service
        .history
        .last()
        .map(|revision| &revision.spec)
        .or(service.previous_spec.as_ref());
    let changes = earlier.map(|earlier| diff::summary(&diff::fields(&**earlier, &*service.spec)));
    html! {
        section.card.rollout {
            header {
                h2 { "Rollout to revision " (service.spec_version) }
                (badge(tone, word))
                span.muted { "began " (ago(update.started_at, now)) }
                (actions::of_rollout(service, rights))
            }
            @if let Some(changes) = changes.filter(|changes| !changes.is_empty()) { p.mono.wrap { (cut(&changes)) } }
            @if !update.verdict.is_empty() { (notice(tone, html! { strong { "Verdict: " } (sentence(&update.verdict)) })) }
            @if update.state == UpdateState::Canary {
                (notice(tone, html! { @if service.is_judged() { strong { "Evidence: " } } (sentence(&update.message)) }))
            } @else if update.verdict.is_empty() || !update.message.contains(&update.verdict) {
                p { (sentence(&update.message)) }
            }
            @if service.canary_split().is_some_and(|split| !split.is_aborted) { (comparison(service, usage)) }
            .progress {
                progress max=(slots.len().max(1)) value=(done) aria-label="Tasks of this revision" {}
                span { (done) " of " (slots.len()) " updated" }
                @if let Some(weight) = service.canary_split().and_then(|split| split.weight) {
                    span.muted { "canaries get " (weight) " % of the requests" }
                }
            }
            (marks(service, &slots, hosts))
        }
    }
}

/// The errors and the latency of the canaries beside those of the old tasks.
fn comparison(service: &Service, usage: Option<&UsageHistoryReply>) -> Markup {
    let Some(figures) = usage.and_then(|usage| usage.canaries.as_ref()) else {
        let why = match service.spec.has_routes() {
            true if usage.is_none() => "The managers do not tell errors and latency at present.",
            true => {
                "No figures yet. Errors and latency appear with the first requests after a canary is ready."
            }
            false => "Errors and latency are measured on routes, and this service has none.",
        };
        return html! { p.muted { (why) } };
    };
    let time = |micros: Option<u64>| micros.map_or("–".into(), milliseconds);
    let rows = html! {
        @for (name, side) in [("Canaries", figures.canary.unwrap_or_default()), ("Old tasks", figures.old.unwrap_or_default())] {
            tr {
                td { strong { (name) } }
                td.num { (side.requests) }
                td.num { (side.errors) @if side.requests > 0 { (format!(" ({:.1} %)", 100.0 * side.errors as f64 / side.requests as f64)) } }
                td.num { (side.unanswered) }
                td.num { (time(side.median_micros)) }
                td.num { (time(side.p95_micros)) }
            }
        }
    };
    table(
        &["", ">Requests", ">Errors", ">No answer", ">Median", ">P95"],
        rows,
    )
}

/// A task that stands for its slot, with a tone and a word for it.
type SlotProgress<'a> = (&'a Task, (Tone, &'static str));

/// Returns one task for each slot: the newest one of the present revision, or else the old one that still runs.
fn slots<'a>(service: &Service, tasks: &'a [Arc<Task>]) -> Vec<SlotProgress<'a>> {
    let mut slots = BTreeMap::<SlotKey, SlotProgress<'a>>::new();
    for task in tasks
        .iter()
        .filter(|task| task.desired.is_live() && !service.is_current(task))
    {
        slots.insert(task.slot, (task, (Tone::Idle, "old")));
    }
    for task in service.newest_tasks(tasks.iter().map(|task| &**task)) {
        let (tone, word) = task_health(task);
        if task.desired.is_live() || task.is_done() || (tone == Tone::Bad && slots.contains_key(&task.slot)) {
            slots.insert(
                task.slot,
                (task, (if task.is_done() { Tone::Good } else { tone }, word)),
            );
        }
    }
    slots.into_values().collect()
}

fn marks(service: &Service, slots: &[SlotProgress<'_>], hosts: &HostNames) -> Markup {
    let has_names = slots.len() <= NAMED_MAX;
    html! {
        .marks.squares[!has_names] {
            @for (task, (tone, word)) in slots {
                @let (name, canary) = (task_name(task, hosts), if service.is_canary(task) { "canary, " } else { "" });
                a class={ "mark " (tone.class()) } href=(path("tasks", &task.id.to_string())) title={ (name) ": " (canary) (word) } tabindex="-1" {
                    @if has_names { (name) small { (canary) (word) } }
                }
            }
        }
        @if !has_names { (legend(&[(Tone::Good, "new"), (Tone::Busy, "starting"), (Tone::Bad, "failed"), (Tone::Idle, "old")])) }
    }
}
