//! The records of the audit log, and the form that filters them.

use maud::{Html as Markup, html};
use model::audit::{AuditRecord, AuditedObject};

use super::actions::quoted;
use super::parts::{self, Tone};
use crate::form::{FormFields, with_query};
use crate::times;

/// The filters with a text. Each has the name of its flag of `rswarm audit`.
const FILTERS: [&str; 5] = ["who", "stack", "object", "since", "until"];
/// Of more objects in a record, or changes of an object, only the first is visible without a click. A deploy may have hundreds.
const UNFOLDED_MAX: usize = 3;

/// Names and changes come from users.
fn plain(text: &str) -> Markup {
    html! { bdi { (parts::cut(&client::words::one_line(text))) } }
}

/// The path of the page with the filters of `query`, one of them changed, and without a position.
fn path_with(query: &FormFields, name: &str, value: &str) -> String {
    let names = FILTERS.into_iter().chain(["refused"]);
    let kept = names
        .filter(|other| *other != name)
        .map(|other| (other, query.get(other)));
    with_query("/audit", &Vec::from_iter(kept.chain([(name, value)])))
}

/// The form with the filters.
pub(crate) fn filters(query: &FormFields) -> Markup {
    html! {
        form.filters role="search" {
            @for (name, label) in [("who", "Who"), ("stack", "Stack"), ("object", "Object")] {
                label.field { (label) input type="search" name=(name) value=(query.get(name)) autocomplete="off"; }
            }
            (times::period_fields(query.get("since"), query.get("until"), "24h, 14:30"))
            label.check { input type="checkbox" name="refused" checked[!query.get("refused").is_empty()]; "Only refusals" }
            button { "Filter" }
        }
    }
}

fn folded<T>(items: &[T], noun: &str, show: impl Fn(&T) -> Markup) -> Markup {
    let (first, rest) = items.split_at(if items.len() > UNFOLDED_MAX {
        1
    } else {
        items.len()
    });
    html! {
        @for item in first { (show(item)) }
        @if !rest.is_empty() {
            details { summary.muted { (parts::counted(rest.len(), &format!("more {noun}"))) } @for item in rest { (show(item)) } }
        }
    }
}

fn row(query: &FormFields, record: &AuditRecord) -> Markup {
    let object = |object: &AuditedObject| {
        html! {
            div { span.muted { (plain(&object.kind)) } " " a href=(path_with(query, "object", &object.name)) { (plain(&object.name)) } }
            (folded(&object.changes, "change", |change| html! { .change.mono { (plain(change)) } }))
        }
    };
    let is_refused = !record.refusal.is_empty();
    html! { tr {
        td { (times::exact(record.at)) }
        td {
            a href=(path_with(query, "who", &record.actor.name)) { (plain(&record.actor.name)) }
            .muted { @match record.actor.address { Some(address) => (address), None => "socket" } }
        }
        td { (plain(&record.action)) }
        td { @if is_refused { (parts::badge(Tone::Bad, "refused")) } @else { (parts::badge(Tone::Good, "done")) } }
        td.wrap {
            (folded(&record.objects, "object", object))
            @if is_refused { .change { (plain(&record.refusal)) } }
        }
    } }
}

/// The records, newest first. `before` is the position of the next page, if there is one.
pub(crate) fn records(
    query: &FormFields,
    records: &[AuditRecord],
    before: Option<u64>,
    warnings: &[String],
) -> Markup {
    let given = FILTERS.iter().filter(|name| !query.get(name).is_empty());
    let mut flags = String::from_iter(given.map(|name| format!(" --{name} {}", quoted(query.get(name)))));
    if !query.get("refused").is_empty() {
        flags.push_str(" --refused");
    }
    let rows = html! { @for record in records { (row(query, record)) } };
    html! {
        @for warning in warnings { (parts::notice(Tone::Warn, parts::sentence(warning))) }
        section.card.audit {
            @if !records.is_empty() {
                (parts::table(&["Time", "Who", "Action", "Result", "Objects and changes"], rows))
            } @else if flags.is_empty() {
                (parts::empty("No records yet", html! { p { "Changes, refusals, terminals and reads of logs in your stacks appear here." } }))
            } @else {
                (parts::empty("No record matches", html! { p { "Names must match exactly. " a href="/audit" { "Show all records" } } }))
            }
        }
        nav.filters aria-label="Pages" {
            @if !query.get("before").is_empty() { a.button href=(path_with(query, "before", "")) { "Newest" } }
            @if let Some(before) = before { a.button rel="next" href=(path_with(query, "before", &before.to_string())) { "Earlier" } }
            (parts::command(&format!("rswarm audit{flags}")))
        }
    }
}
