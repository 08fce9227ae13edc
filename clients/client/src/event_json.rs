//! Events in Docker's JSON.

use std::collections::BTreeMap;

use proto::host::Event;
use serde::Serialize;

/// An event. Old clients read `status`, `id` and `from`, which only containers and images have.
#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
struct EventJson<'a> {
    #[serde(skip_serializing_if = "Option::is_none")]
    status: Option<&'a String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    id: Option<&'a String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    from: Option<&'a String>,
    #[serde(rename = "Type")]
    kind: &'a str,
    #[serde(rename = "Action")]
    action: &'a str,
    #[serde(rename = "Actor")]
    actor: ActorJson<'a>,
    scope: &'a str,
    time: u64,
    time_nano: u64,
}

/// The object of an event.
#[derive(Serialize)]
#[serde(rename_all = "PascalCase")]
struct ActorJson<'a> {
    #[serde(rename = "ID")]
    id: &'a str,
    attributes: &'a BTreeMap<String, String>,
}

/// Returns the event as `GET /events` has it.
pub fn shown(event: &Event) -> impl Serialize {
    let Event { id, attributes, .. } = event;
    let is_old_kind = matches!(event.kind.as_str(), "container" | "image");
    EventJson {
        status: is_old_kind.then_some(&event.action),
        id: is_old_kind.then_some(id),
        from: attributes.get("image").filter(|_| event.kind == "container"),
        kind: &event.kind,
        action: &event.action,
        actor: ActorJson { id, attributes },
        scope: if event.cluster { "swarm" } else { "local" },
        time: event.time_ns / 1_000_000_000,
        time_nano: event.time_ns,
    }
}
