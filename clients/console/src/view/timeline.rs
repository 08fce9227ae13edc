//! The events of the timeline, and the form that filters them.

use std::sync::Arc;

use maud::{Html as Markup, html};
use model::Timestamp;
use model::object::Node;
use proto::host::Event;

use super::actions::quoted;
use super::parts::{self, Tone};
use crate::form::{FormFields, with_query};
use crate::times;

/// The page begins this long ago, so that it shows a night in the morning.
const DEFAULT_SINCE: &str = "12h";
/// The types of events that the form offers.
const TYPES: [&str; 9] = [
    "node",
    "service",
    "container",
    "volume",
    "image",
    "network",
    "secret",
    "config",
    "certificate",
];
/// Each container has a dozen labels with these beginnings, which would hide what has happened.
const OWN_LABELS: [&str; 2] = ["com.docker.", "rswarm."];

/// The beginning of the shown time, as the command line writes it.
pub(crate) fn since(query: &FormFields) -> &str {
    match query.get("since") {
        "" => DEFAULT_SINCE,
        text => text,
    }
}

/// The filters of `rswarm events` that the form has set. The key `service` matches the name of any object, and commas
/// separate the values of a field.
pub(crate) fn conditions(query: &FormFields) -> impl Iterator<Item = (&'static str, &str)> {
    let all = [("type", "type"), ("event", "event"), ("service", "name")];
    let each = |(key, field)| query.get(field).split(',').map(move |value| (key, value.trim()));
    all.into_iter()
        .flat_map(each)
        .filter(|(_, value)| !value.is_empty())
}

/// The form with the filters.
pub(crate) fn filters(query: &FormFields) -> Markup {
    html! {
        form.filters role="search" {
            label.field { "Name begins with" input type="search" name="name" value=(query.get("name")) autocomplete="off"; }
            label.field { "Type" select name="type" {
                option value="" { "All" }
                @for kind in TYPES { option selected[query.get("type") == kind] { (kind) } }
            } }
            label.field { "Event" input type="search" name="event" value=(query.get("event")) placeholder="die, oom" autocomplete="off"; }
            (times::period_fields(query.get("since"), query.get("until"), DEFAULT_SINCE))
            button { "Filter" }
        }
    }
}

fn row(node: Option<&Node>, event: &Event) -> Markup {
    let plain = |text: &str| html! { bdi { (parts::cut(&client::words::one_line(text))) } };
    let is_detail = |key: &str| key != "name" && !OWN_LABELS.iter().any(|start| key.starts_with(start));
    let details = event.attributes.iter().filter(|(key, _)| is_detail(key));
    let details = Vec::from_iter(details.map(|(key, value)| match value.split_once("@sha256:") {
        Some((image, _)) if key == "image" => format!("{key}={image}"),
        _ => format!("{key}={value}"),
    }));
    html! { tr {
        td { (times::exact(Timestamp(event.time_ns / 1_000_000))) }
        td { @match node {
            Some(node) => a href=(parts::path("nodes", &node.id.to_string())) { (node.description.hostname) },
            None => span.muted { "cluster" },
        } }
        td { span.muted { (event.kind) } " " (plain(&event.action)) }
        td.wrap { (plain(event.attributes.get("name").unwrap_or(&event.id))) }
        td.wrap { .mono { (plain(&details.join(", "))) } }
    } }
}

/// The events, newest first. `before` is the time of the first event of the next page, if there is one.
pub(crate) fn events(
    query: &FormFields,
    events: &[(Option<Arc<Node>>, Event)],
    before: Option<u64>,
    gaps: &[String],
) -> Markup {
    let path_before = |position: &str| {
        let kept = ["name", "type", "event", "since", "until"].map(|name| (name, query.get(name)));
        with_query(
            "/timeline",
            &Vec::from_iter(kept.into_iter().chain([("before", position)])),
        )
    };
    let until = Some(query.get("until")).filter(|text| !text.is_empty());
    let mut command = format!(
        "rswarm events --cluster --since={} --until={}",
        quoted(since(query)),
        quoted(until.unwrap_or("0s"))
    );
    command.extend(conditions(query).map(|(key, value)| format!(" --filter {key}={}", quoted(value))));
    let rows = html! { @for (node, event) in events { (row(node.as_deref(), event)) } };
    html! {
        @for gap in gaps { (parts::notice(Tone::Warn, parts::sentence(gap))) }
        section.card.timeline {
            @if events.is_empty() {
                (parts::empty("No events", html! { p { "Choose an earlier time, or fewer filters." } }))
            } @else {
                (parts::table(&["Time", "Node", "Event", "Name", "Details"], rows))
            }
        }
        nav.filters aria-label="Pages" {
            @if !query.get("before").is_empty() { a.button href=(path_before("")) { "Newest" } }
            @if let Some(before) = before { a.button rel="next" href=(path_before(&before.to_string())) { "Earlier" } }
            (parts::command(&command))
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_example_in_the_field_gives_one_filter_for_each_event() {
        let query = FormFields::parse(b"event=die%2C+oom&name=&type=container");
        assert_eq!(
            Vec::from_iter(conditions(&query)),
            [("type", "container"), ("event", "die"), ("event", "oom")]
        );
    }

    #[test]
    fn hostile_text_stays_text_and_the_next_page_keeps_the_filters() {
        let hostile = || "\"><i>\u{1b}[2J".to_owned();
        let event = Event {
            action: hostile(),
            id: hostile(),
            attributes: [(hostile(), hostile())].into(),
            ..Event::default()
        };
        let query = FormFields::parse(b"name=%3Ci%3E&type=node&before=9");
        let list = events(&query, &[(None, event)], Some(5), &["<i>".into()]);
        let html = html! { (filters(&query)) (list) }.into_string();
        assert!(!html.contains("<i>") && !html.contains('\u{1b}'), "{html}");
        assert!(
            html.contains("/timeline?name=%3Ci%3E&amp;type=node&amp;before=5"),
            "{html}"
        );
    }
}
