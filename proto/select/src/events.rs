//! The filters of `events`.

use proto::control::Filter;
use proto::host::Event;

use crate::filter::{FilterError, Selection, Test, has_label, unknown};

/// The keys of the filters.
pub const KEYS: &str = "config, container, daemon, event, image, label, network, node, plugin, scope, secret, service, type, volume";

/// Checks the filters of a stream of events.
///
/// # Errors
/// [`FilterError`] if a key is unknown.
pub fn selection(filters: &[Filter]) -> Result<Selection<Event>, FilterError> {
    Selection::read(filters, test)
}

fn test(filter: &Filter) -> Result<Test<Event>, FilterError> {
    let value = filter.value.clone();
    Ok(match filter.key.as_str() {
        "type" => Box::new(move |e| e.kind == value),
        // Some actions have a text after a colon, such as `health_status: healthy`.
        "event" => Box::new(move |e| e.action == value || e.action.split(':').next() == Some(&value)),
        "scope" => Box::new(move |e| value == if e.cluster { "swarm" } else { "local" }),
        "label" => Box::new(move |e| has_label(&e.attributes, &value)),
        "image" => Box::new(move |e| is_about_image(e, &value)),
        // As in Docker, the kind of the object does not count.
        key if KEYS.split(", ").any(|known| known == key) => {
            let names = ["name", "com.docker.swarm.task.name"];
            Box::new(move |e| {
                e.id.starts_with(&value) || names.iter().any(|key| attribute(e, key).starts_with(&value))
            })
        }
        _ => return Err(unknown(filter, KEYS)),
    })
}

fn attribute<'a>(event: &'a Event, key: &str) -> &'a str {
    event.attributes.get(key).map_or("", String::as_str)
}

/// Whether an event is about an image, or about a container with this image. The filter may leave out the tag.
fn is_about_image(event: &Event, wanted: &str) -> bool {
    let name = attribute(event, if event.kind == "image" { "name" } else { "image" });
    // The image of a task has a digest after its tag.
    let without_digest = name.split('@').next().unwrap_or(name);
    [&event.id, name, without_digest].into_iter().any(|found| {
        // The colon of a registry with a port comes before a slash.
        let parts = found.rsplit_once(':').filter(|(_, tag)| !tag.contains('/'));
        found == wanted || parts.is_some_and(|(name, _)| name == wanted)
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::filter::tests::{filters, labels};

    #[test]
    fn filters_choose_events_as_in_docker() {
        let event = |kind: &str, action: &str, id: &str, attributes: &str| Event {
            kind: kind.into(),
            action: action.into(),
            id: id.into(),
            attributes: labels(attributes),
            cluster: kind == "service",
            ..Event::default()
        };
        let of_web = "name=web image=host:5000/nginx:1@sha256:00 tier=front";
        let events = [
            event("container", "health_status: healthy", "abc123", of_web),
            event("image", "pull", "busybox:latest", "name=busybox"),
            event("service", "update", "s1", "name=web"),
        ];
        for (text, expected) in [
            ("", [true, true, true]),
            ("type=container", [true, false, false]),
            ("type=container type=image", [true, true, false]),
            ("event=health_status", [true, false, false]),
            ("event=health_status:~healthy", [true, false, false]),
            ("event=pul", [false, false, false]),
            ("event=pull event=update", [false, true, true]),
            ("container=abc", [true, false, false]),
            ("container=db", [false, false, false]),
            ("container=web", [true, false, true]),
            ("container=web type=container", [true, false, false]),
            ("image=host:5000/nginx", [true, false, false]),
            ("image=host:5000/nginx:1", [true, false, false]),
            ("image=host", [false, false, false]),
            ("image=busybox", [false, true, false]),
            ("scope=swarm", [false, false, true]),
            ("scope=local", [true, true, false]),
            ("label=tier=front label=name", [true, false, false]),
            ("label=tier label=env", [false, false, false]),
            ("label=tier=back", [false, false, false]),
        ] {
            let wanted = selection(&filters(text)).expect(text);
            assert_eq!(events.each_ref().map(|e| wanted.matches(e)), expected, "{text}");
        }
        assert!(selection(&filters("name=web")).is_err());
    }
}
