//! The filters of `docker ps`.

use std::collections::BTreeMap;
use std::ops::RangeInclusive;

use model::spec::Protocol;
use proto::control::Filter;
use proto::host::Container;
use proto::types::PortSpec;
use regex_lite::Regex;

use crate::error::ApiError;
use crate::filters::{boolean, unknown};
use crate::http::request::has_label;
use client::container_json::{STATES, is_running};

/// The filters of a request. A container must match all filters, but only one of several values of the same filter. It must have all
/// labels.
#[derive(Debug, Default)]
pub(super) struct Filters {
    by_key: BTreeMap<String, Vec<Value>>,
}

/// A checked value of a filter.
#[derive(Debug)]
enum Value {
    Text(String),
    /// A pattern for names and IDs.
    Pattern(Regex),
    Number(i32),
    Flag(bool),
    Ports(RangeInclusive<u32>, Protocol),
    /// The creation time of the container that the client named, in milliseconds since 1970.
    Time(u64),
}

/// The objects that filters refer to.
pub(super) struct References<'a> {
    /// The creation time of the container with this name or ID, in milliseconds since 1970.
    pub(super) created: &'a dyn Fn(&str) -> Result<u64, ApiError>,
    /// The IDs of the images that the filters name.
    pub(super) images: &'a BTreeMap<String, String>,
}

impl Filters {
    /// Checks the filters of a request.
    pub(super) fn read(filters: Vec<Filter>, references: &References<'_>) -> Result<Self, ApiError> {
        let mut by_key: BTreeMap<String, Vec<Value>> = BTreeMap::new();
        for filter in filters {
            let value = read(&filter, references)?;
            by_key.entry(filter.key).or_default().push(value);
        }
        Ok(Self { by_key })
    }

    /// Whether a filter asks for containers that are not running.
    pub(super) fn wants_all(&self) -> bool {
        ["status", "exited"]
            .iter()
            .any(|key| self.by_key.contains_key(*key))
    }

    /// Whether the filters choose a container.
    pub(super) fn matches(&self, container: &Container) -> bool {
        self.by_key.iter().all(|(key, values)| {
            let mut each = values.iter().map(|value| matches(container, key, value));
            if key == "label" {
                each.all(|is| is)
            } else {
                each.any(|is| is)
            }
        })
    }
}

fn read(filter: &Filter, references: &References<'_>) -> Result<Value, ApiError> {
    let (key, value) = (filter.key.as_str(), filter.value.as_str());
    let invalid = || ApiError::bad_request(format!("invalid filter '{key:.80}={value:.200}'"));
    let one_of = |words: &[&str]| {
        words
            .contains(&value)
            .then(|| Value::Text(value.into()))
            .ok_or_else(invalid)
    };
    match key {
        "label" | "network" | "volume" => Ok(Value::Text(value.into())),
        // An image that is not on this host has no containers, apart from those that name it.
        "ancestor" => Ok(Value::Text(
            references.images.get(value).map_or(value, String::as_str).into(),
        )),
        "id" | "name" => Regex::new(value).map(Value::Pattern).map_err(|_| invalid()),
        "status" => one_of(&STATES),
        "health" => one_of(&["none", "starting", "healthy", "unhealthy"]),
        "isolation" => one_of(&["default"]),
        "exited" => value.parse().map(Value::Number).map_err(|_| invalid()),
        "is-task" => boolean(key, value).map(Value::Flag),
        "expose" | "publish" => ports(value).ok_or_else(invalid),
        "before" | "since" => (references.created)(value).map(Value::Time),
        _ => Err(unknown(key)),
    }
}

/// Reads `PORT[/PROTOCOL]` or `FIRST-LAST[/PROTOCOL]`.
fn ports(text: &str) -> Option<Value> {
    let (ports, protocol) = text.split_once('/').unwrap_or((text, "tcp"));
    let protocols = [Protocol::Tcp, Protocol::Udp, Protocol::Sctp];
    let protocol = protocols.into_iter().find(|p| p.as_str() == protocol)?;
    let (first, last) = ports.split_once('-').unwrap_or((ports, ports));
    let (first, last) = (first.parse::<u16>().ok()?, last.parse::<u16>().ok()?);
    Some(Value::Ports(first.into()..=last.into(), protocol))
}

fn matches(container: &Container, key: &str, value: &Value) -> bool {
    match value {
        Value::Text(text) => has_text(container, key, text),
        // Scripts write `^web$` as well as `^/web$`.
        Value::Pattern(pattern) if key == "name" => {
            pattern.is_match(&container.name) || pattern.is_match(&format!("/{}", container.name))
        }
        Value::Pattern(pattern) => pattern.is_match(&container.id),
        Value::Number(code) => !is_running(container) && container.exit_code == Some(*code),
        Value::Flag(is_task) => *is_task != container.task.is_empty(),
        Value::Ports(ports, protocol) => {
            let of_protocol = |port: &&PortSpec| Protocol::from(port.protocol()) == *protocol;
            let number = |port: &PortSpec| {
                if key == "publish" {
                    port.published
                } else {
                    port.target
                }
            };
            let mut found = container.ports.iter().filter(of_protocol).map(number);
            found.any(|port| port > 0 && ports.contains(&port))
        }
        Value::Time(time) if key == "before" => container.created_at_ms < *time,
        Value::Time(time) => container.created_at_ms > *time,
    }
}

fn has_text(container: &Container, key: &str, text: &str) -> bool {
    match key {
        "label" => has_label(&container.labels, text),
        "status" => container.state == text,
        "health" => container.health == text || (text == "none" && container.health.is_empty()),
        "network" => {
            let is_mode = container.network_mode == text && container.endpoints.is_empty();
            let mut endpoints = container.endpoints.iter();
            is_mode || endpoints.any(|e| e.name == text || (!text.is_empty() && e.network.starts_with(text)))
        }
        "volume" => container
            .mounts
            .iter()
            .any(|m| m.name == text || m.target == text),
        "ancestor" => container.image_id == text || container.image == text,
        // The isolation of containers is a setting of Windows.
        _ => true,
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use proto::host::{Endpoint, MountPoint};
    use proto::types;

    /// The container `web` of the image `nginx:1`, which has the ID `sha256:aa`.
    fn web() -> Container {
        Container {
            id: "4f1e".into(),
            name: "web".into(),
            image: "nginx:1".into(),
            image_id: "sha256:aa".into(),
            state: "exited".into(),
            exit_code: Some(3),
            created_at_ms: 50,
            labels: [("tier".to_owned(), "front".to_owned())].into(),
            ports: vec![PortSpec {
                protocol: types::Protocol::Udp.into(),
                target: 53,
                published: 5353,
                ..PortSpec::default()
            }],
            mounts: vec![MountPoint {
                name: "data".into(),
                target: "/var/lib".into(),
                ..MountPoint::default()
            }],
            endpoints: vec![Endpoint {
                network: "b0c1".into(),
                name: "shop".into(),
                ..Endpoint::default()
            }],
            ..Container::default()
        }
    }

    fn filters(text: &str) -> Result<Filters, ApiError> {
        let filter = |text: &str| {
            let (key, value) = text.split_once('=').expect("KEY=VALUE");
            Filter {
                key: key.into(),
                value: value.into(),
            }
        };
        let references = References {
            created: &|name| match name {
                "old" => Ok(10),
                "new" => Ok(90),
                _ => Err(ApiError::bad_request("No such container")),
            },
            images: &[("nginx".to_owned(), "sha256:aa".to_owned())].into(),
        };
        Filters::read(text.split_whitespace().map(filter).collect(), &references)
    }

    #[test]
    fn each_filter_chooses_containers_as_in_docker() {
        for (text, expected) in [
            ("", true),
            ("id=4f", true),
            ("id=^f1", false),
            ("name=^/web$", true),
            ("name=^we$", false),
            ("name=db name=we", true),
            ("name=web status=running", false),
            ("status=created status=exited", true),
            ("exited=3", true),
            ("exited=0", false),
            ("label=tier label=tier=back", false),
            ("label=tier=front", true),
            ("ancestor=nginx", true),
            ("ancestor=nginx:1", true),
            ("ancestor=redis", false),
            ("before=new since=old", true),
            ("before=old", false),
            ("network=shop", true),
            ("network=b0", true),
            ("network=bridge", false),
            ("volume=/var/lib", true),
            ("volume=dat", false),
            ("publish=5000-6000/udp", true),
            ("publish=5353", false),
            ("expose=53/udp", true),
            ("health=none is-task=false isolation=default", true),
            ("is-task=true", false),
        ] {
            let filters = filters(text).expect(text);
            assert_eq!(filters.matches(&web()), expected, "{text}");
        }
    }

    #[test]
    fn unknown_filters_and_values_are_refused() {
        for text in [
            "colour=red",
            "status=stopped",
            "health=ill",
            "exited=x",
            "publish=80/icmp",
            "expose=a-b",
            "is-task=perhaps",
            "before=nobody",
            "name=(",
        ] {
            assert!(filters(text).is_err(), "{text}");
        }
    }
}
