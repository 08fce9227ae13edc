//! `GET /events`: what happens to containers, images, volumes, networks and the objects of the cluster.

use axum::Extension;
use axum::http::header;
use axum::response::{IntoResponse, Response};
use proto::control::Filter;
use proto::host::{Event, EventsRequest};
use serde_json::{Value, json};

use crate::daemon::Daemon;
use crate::error::ApiError;
use crate::http::body::growing;
use crate::http::request::{Params, has_label};
use client::time;

/// The keys of filters that name an object of a kind.
const KINDS: [&str; 10] = [
    "config",
    "container",
    "daemon",
    "image",
    "network",
    "node",
    "plugin",
    "secret",
    "service",
    "volume",
];
/// Actions with a text after a colon, such as `health_status: healthy`. A filter may contain the beginning only.
const WITH_TEXT: [&str; 3] = ["exec_create", "exec_start", "health_status"];

/// The events that a client wants. Filters with the same key are alternatives, except for labels.
#[derive(Debug, Default)]
struct EventFilters(Vec<Filter>);

impl EventFilters {
    fn new(filters: Vec<Filter>) -> Result<Self, ApiError> {
        let is_known = |key: &str| KINDS.contains(&key) || ["event", "label", "scope", "type"].contains(&key);
        match filters.iter().find(|filter| !is_known(&filter.key)) {
            Some(filter) => Err(ApiError::bad_request(format!("invalid filter '{}'", filter.key))),
            None => Ok(Self(filters)),
        }
    }

    /// Whether no filter has this key, or the value of one of them is accepted.
    fn allows(&self, key: &str, accepts: impl Fn(&str) -> bool) -> bool {
        let mut values = self
            .0
            .iter()
            .filter(|f| f.key == key)
            .map(|f| f.value.as_str())
            .peekable();
        values.peek().is_none() || values.any(accepts)
    }

    fn matches(&self, event: &Event) -> bool {
        let name = event.attributes.get("name").map_or("", String::as_str);
        let is_action = |wanted: &str| {
            event.action == wanted || (WITH_TEXT.contains(&wanted) && event.action.starts_with(wanted))
        };
        let mut labels = self.0.iter().filter(|f| f.key == "label");
        self.allows("type", |kind| event.kind == kind)
            && self.allows("event", is_action)
            && self.allows("scope", |scope| scope_of(event) == scope)
            && labels.all(|f| has_label(&event.attributes, &f.value))
            && KINDS.iter().all(|kind| {
                self.allows(kind, |wanted| match *kind {
                    "image" => is_about_image(event, wanted),
                    _ => event.id.starts_with(wanted) || name.starts_with(wanted),
                })
            })
    }
}

/// Whether an event is about an image, or about a container with this image. The filter may leave out the tag.
fn is_about_image(event: &Event, wanted: &str) -> bool {
    let key = if event.kind == "image" { "name" } else { "image" };
    let name = event.attributes.get(key).map_or("", String::as_str);
    [event.id.as_str(), name].into_iter().any(|found| {
        let without_tag = match found.rsplit_once(':') {
            // The colon of a registry with a port comes before a slash.
            Some((name, tag)) if !tag.contains('/') => name,
            _ => found,
        };
        found == wanted || without_tag == wanted
    })
}

fn scope_of(event: &Event) -> &'static str {
    if event.cluster { "swarm" } else { "local" }
}

/// The JSON of an event. Old clients read `status`, `id` and `from`, which only containers and images have.
fn shown(event: &Event) -> Value {
    let mut shown = json!({
        "Type": event.kind, "Action": event.action, "Actor": {"ID": event.id, "Attributes": event.attributes},
        "scope": scope_of(event), "time": event.time_ns / 1_000_000_000, "timeNano": event.time_ns,
    });
    if matches!(event.kind.as_str(), "container" | "image") {
        shown["status"] = json!(event.action);
        shown["id"] = json!(event.id);
    }
    if let Some(image) = event
        .attributes
        .get("image")
        .filter(|_| event.kind == "container")
    {
        shown["from"] = json!(image);
    }
    shown
}

/// Reads the period. A client that gives only an end wants all stored events until then.
fn period(params: &Params) -> Result<EventsRequest, ApiError> {
    let since_ns = time::parse_seconds("since", params.text("since"))?;
    let until_ns = time::parse_seconds("until", params.text("until"))?;
    if until_ns > 0 && since_ns > until_ns {
        return Err(ApiError::bad_request(
            "the time of `since` is after that of `until`",
        ));
    }
    Ok(EventsRequest {
        since_ns: if until_ns > 0 { since_ns.max(1) } else { since_ns },
        until_ns,
    })
}

/// `GET /events`. If the client reads too slowly, the daemon ends its stream, and the connection breaks, so that no event is lost unseen.
pub(crate) async fn events(
    Extension(daemon): Extension<Daemon>,
    params: Params,
) -> Result<Response, ApiError> {
    let filters = EventFilters::new(params.filters()?)?;
    let request = period(&params)?;
    let mut events = daemon.host().events(request).await?.into_inner();
    let body = growing(|out| async move {
        while let Some(event) = events.message().await? {
            if filters.matches(&event) {
                out.write(format!("{}\n", shown(&event))).await;
            }
        }
        Ok(())
    });
    Ok(([(header::CONTENT_TYPE, "application/json")], body).into_response())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn event(kind: &str, action: &str, id: &str, attributes: &[(&str, &str)]) -> Event {
        Event {
            kind: kind.into(),
            action: action.into(),
            id: id.into(),
            attributes: attributes
                .iter()
                .map(|(k, v)| ((*k).into(), (*v).into()))
                .collect(),
            time_ns: 1_700_000_000_000_000_005,
            cluster: kind == "service",
        }
    }

    #[test]
    fn filters_choose_events_as_in_docker() {
        let health = event(
            "container",
            "health_status: healthy",
            "abc123",
            &[("name", "web"), ("image", "host:5000/nginx:1"), ("tier", "front")],
        );
        let pull = event("image", "pull", "busybox:latest", &[("name", "busybox")]);
        let update = event("service", "update", "s1", &[("name", "web")]);
        for (filters, expected) in [
            (&[][..], [true, true, true]),
            (&[("type", "container")], [true, false, false]),
            (&[("type", "container"), ("type", "image")], [true, true, false]),
            (&[("event", "health_status")], [true, false, false]),
            (&[("event", "health_status: healthy")], [true, false, false]),
            (&[("event", "pul")], [false, false, false]),
            (&[("event", "pull"), ("event", "update")], [false, true, true]),
            (&[("container", "abc")], [true, false, false]),
            (
                &[("container", "web"), ("type", "container")],
                [true, false, false],
            ),
            (&[("image", "host:5000/nginx")], [true, false, false]),
            (&[("image", "busybox")], [false, true, false]),
            (&[("scope", "swarm")], [false, false, true]),
            (
                &[("label", "tier=front"), ("label", "name")],
                [true, false, false],
            ),
            (&[("label", "tier=back")], [false, false, false]),
        ] {
            let list = filters.iter().map(|(key, value)| Filter {
                key: (*key).into(),
                value: (*value).into(),
            });
            let wanted = EventFilters::new(list.collect()).unwrap();
            let found = [&health, &pull, &update].map(|event| wanted.matches(event));
            assert_eq!(found, expected, "{filters:?}");
        }
        let unknown = Filter {
            key: "nosuch".into(),
            value: "x".into(),
        };
        assert!(EventFilters::new(vec![unknown]).is_err());
    }

    #[test]
    fn old_clients_find_their_fields() {
        let start = event("container", "start", "abc", &[("image", "nginx")]);
        assert_eq!(
            shown(&start),
            json!({
                "status": "start", "id": "abc", "from": "nginx", "Type": "container", "Action": "start",
                "Actor": {"ID": "abc", "Attributes": {"image": "nginx"}}, "scope": "local",
                "time": 1_700_000_000, "timeNano": 1_700_000_000_000_000_005_u64,
            })
        );
        let removed = shown(&event("service", "remove", "s1", &[]));
        assert_eq!(
            (&removed["scope"], removed.get("status")),
            (&json!("swarm"), None)
        );
    }

    #[test]
    fn an_end_without_a_beginning_means_all_stored_events() {
        for (since, until, expected) in [
            ("", "", Some((0, 0))),
            ("5", "", Some((5_000_000_000, 0))),
            ("", "5", Some((1, 5_000_000_000))),
            ("6", "5", None),
            ("x", "", None),
        ] {
            let pairs = [("since", since), ("until", until)].map(|(k, v)| (k.to_owned(), v.to_owned()));
            let params = Params(pairs.into());
            let found = period(&params).ok().map(|p| (p.since_ns, p.until_ns));
            assert_eq!(found, expected, "{since} {until}");
        }
    }
}
