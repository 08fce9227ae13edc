//! `events`: shows what happens on a node, or in the whole cluster.

use std::collections::BTreeMap;

use client::time;
use client::timeline::{Timeline, TimelineItem};
use model::object::Node;
use proto::control::Filter;
use proto::host::{Event, EventsRequest};
use serde_json::{Value, json};

use crate::client::{Client, Fail};
use crate::filters;
use crate::locate::node_id;
use crate::render;
use crate::template::Template;

#[derive(clap::Args)]
#[command(
    after_help = format!("Keys of --filter: {}", select::events::KEYS)
)]
pub(crate) struct Args {
    #[command(flatten)]
    period: EventPeriod,
    /// Show only events that match a condition, such as type=container or event=die (repeatable)
    #[arg(long, short, value_name = "KEY=VALUE", value_parser = condition)]
    filter: Vec<Filter>,
    /// Format output: json, yaml, or a Go template
    #[arg(long, value_name = "FORMAT")]
    format: Option<String>,
    /// Show the events of this node, by hostname or ID [default: this node]
    #[arg(long, value_name = "NODE")]
    node: Option<String>,
    /// Show the events of the cluster and of all nodes, sorted by time, each with its node; the exit code is 1 if some are missing
    #[arg(long, conflicts_with = "node")]
    cluster: bool,
}

// The options that `compose events` shares. A doc comment here would replace the help of the commands.
#[derive(clap::Args)]
pub(super) struct EventPeriod {
    /// Show also past events since a time: 2024-05-01T12:00:00Z (a time without a zone is UTC), 10m (ten minutes ago), or seconds since
    /// 1970 [default: only new events]
    #[arg(long, value_name = "TIME", value_parser = time, allow_hyphen_values = true)]
    since: Option<u64>,
    /// Show events until a time, written as for --since: a time without a zone is UTC, and -10m is in ten minutes [default: without end]
    #[arg(long, value_name = "TIME", value_parser = time, allow_hyphen_values = true)]
    until: Option<u64>,
}

impl EventPeriod {
    pub(super) fn request(&self, filters: Vec<Filter>) -> EventsRequest {
        EventsRequest {
            since_ns: self.since.unwrap_or(0),
            // The daemon takes 0 for no end.
            until_ns: self
                .until
                .map_or(0, |until| if until == 0 { time::now_ns() } else { until }),
            filters,
            ..EventsRequest::default()
        }
    }
}

/// Parses a time and returns it in nanoseconds since 1970.
fn time(text: &str) -> Result<u64, client::spec::SpecError> {
    time::parse(text, time::now_ns())
}

fn condition(text: &str) -> Result<Filter, String> {
    let mut filters = filters::read(&[text.into()]).map_err(|e| e.message)?;
    select::events::selection(&filters).map_err(|e| e.to_string())?;
    Ok(filters.remove(0))
}

/// The source of an event.
#[derive(Clone, Copy)]
enum Origin<'a> {
    /// The only node that was asked.
    Asked,
    Cluster,
    Node(&'a Node),
}

/// Returns the event in the JSON of Docker's API. An event of a timeline also has its node.
fn value(event: &Event, origin: Origin<'_>) -> Value {
    let mut value = json!(client::event_json::shown(event));
    let (name, id) = match origin {
        Origin::Asked => return value,
        Origin::Cluster => ("", String::new()),
        Origin::Node(node) => (node.description.hostname.as_str(), node.id.to_string()),
    };
    value["Node"] = name.into();
    value["NodeID"] = id.into();
    value
}

/// Renders the event with a template, in which some fields have another name than in the JSON.
fn rendered(template: &Template, event: &Event, origin: Origin<'_>) -> Result<String, Fail> {
    let value = value(event, origin);
    let image = event.attributes.get("image").cloned().unwrap_or_default();
    let aliases = [
        ("ID", json!(event.id)),
        ("Status", json!(event.action)),
        ("From", json!(image)),
        ("Scope", value["scope"].clone()),
        ("Time", value["time"].clone()),
        ("TimeNano", value["timeNano"].clone()),
    ];
    template.render_with_aliases(&value, &aliases)
}

/// Returns the event as a line, such as `2024-05-01T12:00:00.000000000Z container start 4386fb97867d (image=nginx, name=web)`.
fn line(event: &Event, origin: Origin<'_>) -> String {
    let node = match origin {
        Origin::Asked => String::new(),
        Origin::Cluster => "cluster ".into(),
        Origin::Node(node) => format!("{} ", node.description.hostname),
    };
    let attributes: BTreeMap<_, _> = event.attributes.iter().collect();
    let attributes: Vec<String> = attributes.into_iter().map(|(k, v)| format!("{k}={v}")).collect();
    let begin = format!(
        "{} {node}{} {} {}",
        time::rfc3339(event.time_ns),
        event.kind,
        event.action,
        event.id
    );
    let text = match attributes.as_slice() {
        [] => begin,
        some => format!("{begin} ({})", some.join(", ")),
    };
    // Labels can contain anything, and an event is one line.
    render::one_line(&text)
}

pub(crate) async fn run(client: &Client, args: Args) -> Result<u8, Fail> {
    let template = match args.format.as_deref() {
        None | Some("json" | "yaml") => None,
        Some(text) => Some(Template::parse(&text.replace("\\t", "\t").replace("\\n", "\n"))?),
    };
    let show = |event: &Event, origin: Origin<'_>| {
        match (&template, args.format.as_deref()) {
            (Some(template), _) => render::line(rendered(template, event, origin)?),
            // The items of all events make one list.
            (None, Some("yaml")) => render::yaml(&json!([value(event, origin)])),
            (None, Some(_)) => render::line(value(event, origin).to_string()),
            (None, None) => render::line(line(event, origin)),
        }
        Ok::<_, Fail>(())
    };
    let request = args.period.request(args.filter.clone());
    if args.cluster {
        let with_node =
            |node: Option<&Node>, event: Event| show(&event, node.map_or(Origin::Cluster, Origin::Node));
        return show_timeline(client, request, with_node).await;
    }
    let node = node_id(client, args.node.as_deref()).await?;
    let mut events = client.host_of(node).events(request).await?.into_inner();
    while let Some(event) = events.message().await? {
        show(&event, Origin::Asked)?;
    }
    Ok(0)
}

/// Shows the events of all nodes, and warns of missing ones. The exit code is 1 after such a warning.
pub(super) async fn show_timeline(
    client: &Client,
    request: EventsRequest,
    show: impl Fn(Option<&Node>, Event) -> Result<(), Fail>,
) -> Result<u8, Fail> {
    // The nodes have their events also while the cluster has no quorum.
    let client = client.accepting_old(render::warn);
    let (mut timeline, mut code) = (Timeline::open(&client, request).await?, 0);
    while let Some(item) = timeline.next().await? {
        match item {
            TimelineItem::Event(node, event) => show(node.as_deref(), event)?,
            TimelineItem::Gap(text) => {
                render::warn(&text);
                code = 1;
            }
        }
    }
    Ok(code)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn event() -> Event {
        Event {
            kind: "container".into(),
            action: "health_status: healthy".into(),
            id: "4386fb97".into(),
            attributes: [("name", "web"), ("image", "nginx:1"), ("env", "test")]
                .map(|(k, v)| (k.to_owned(), v.to_owned()))
                .into(),
            time_ns: 1_709_208_000_000_000_007,
            ..Event::default()
        }
    }

    #[test]
    fn a_wrong_filter_is_a_wrong_argument() {
        for bad in ["type", "name=web"] {
            assert!(condition(bad).is_err(), "{bad}");
        }
    }

    #[test]
    fn an_event_is_one_line_or_json() {
        let mut event = event();
        assert_eq!(
            line(&event, Origin::Asked),
            "2024-02-29T12:00:00.000000007Z container health_status: healthy 4386fb97 (env=test, image=nginx:1, name=web)"
        );
        assert_eq!(
            value(&event, Origin::Asked)["timeNano"],
            1_709_208_000_000_000_007_u64
        );
        let render = |text: &str| rendered(&Template::parse(text).unwrap(), &event, Origin::Asked).unwrap();
        assert_eq!(
            render("{{.From}} {{.Time}} {{.Status}}"),
            "nginx:1 1709208000 health_status: healthy"
        );
        for text in ["{{json .}}", "{{if .Time}}{{json .}}{{end}}"] {
            let shown: Value = serde_json::from_str(&render(text)).unwrap();
            assert_eq!(shown, value(&event, Origin::Asked), "{text}");
            assert_eq!(shown["status"], "health_status: healthy");
        }
        event.attributes = [("a".to_owned(), "b\u{1b}[2J\nc".to_owned())].into();
        assert!(
            line(&event, Origin::Asked).ends_with("(a=b [2J c)"),
            "{}",
            line(&event, Origin::Asked)
        );
    }
}
