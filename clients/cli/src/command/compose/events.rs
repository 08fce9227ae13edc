//! `compose events`: the events of a project's containers on all nodes, in the forms of Compose.

use std::collections::BTreeMap;

use proto::host::Event;
use serde_json::json;

use super::deployed::Deployed;
use crate::client::{Client, Fail};
use crate::command::events::{EventPeriod, show_timeline};
use crate::{filters, render};

/// The attribute of an event that names the service of its container.
const SERVICE_ATTRIBUTE: &str = "com.docker.swarm.service.name";

#[derive(clap::Args)]
pub(super) struct ComposeEventsArgs {
    /// Print each event as a line of JSON
    #[arg(long)]
    json: bool,
    #[command(flatten)]
    period: EventPeriod,
    /// Keys of services [default: all]
    #[arg(value_name = "SERVICE")]
    services: Vec<String>,
}

fn line(mut event: Event, key: &str, as_json: bool) -> String {
    let is_own = |name: &str| {
        [
            "com.docker.compose.",
            "com.docker.swarm.",
            "com.docker.stack.",
            "rswarm.",
        ]
        .iter()
        .any(|start| name.starts_with(start))
    };
    event.attributes.retain(|name, _| !is_own(name));
    let Event {
        id,
        action,
        attributes,
        ..
    } = event;
    let time = client::time::rfc3339(event.time_ns);
    if as_json {
        return json!({"action": action, "attributes": attributes, "id": id, "service": key, "time": time, "type": "container"}).to_string();
    }
    let pairs = Vec::from_iter(attributes.iter().map(|(name, value)| format!("{name}={value}")));
    // Compose ends the time after the microseconds.
    render::one_line(&format!(
        "{:.26} container {action} {id} ({})",
        time.replace('T', " "),
        pairs.join(", ")
    ))
}

/// Follows all nodes, because a service may move. The exit code is 1 if the events of a node are missing.
pub(super) async fn run(client: &Client, project: &Deployed, args: ComposeEventsArgs) -> Result<u8, Fail> {
    let deployed = project.choose(&args.services, false)?;
    let of_files = project
        .keys
        .iter()
        .filter(|key| args.services.is_empty() || args.services.contains(key));
    let mut keys = BTreeMap::from_iter(of_files.map(|key| (deploy::service_name(&project.name, key), key)));
    keys.extend(
        deployed
            .iter()
            .map(|member| (member.service.spec.name.clone(), &member.key)),
    );
    let request = args.period.request(filters::read(&[
        "type=container".into(),
        client::stack::label(&project.name),
    ])?);
    show_timeline(client, request, |_, event| {
        let service = event.attributes.get(SERVICE_ATTRIBUTE);
        if let Some(key) = service.and_then(|name| keys.get(name)) {
            render::line(line(event, key, args.json));
        }
        Ok(())
    })
    .await
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_event_has_the_forms_of_compose() {
        let attributes = [("exitCode", "7"), (SERVICE_ATTRIBUTE, "app_job")];
        let event = Event {
            action: "die".into(),
            id: "3fc2".into(),
            attributes: attributes.map(|(name, value)| (name.into(), value.into())).into(),
            time_ns: 1_709_208_000_360_770_001,
            ..Event::default()
        };
        assert_eq!(
            line(event.clone(), "job", false),
            "2024-02-29 12:00:00.360770 container die 3fc2 (exitCode=7)"
        );
        assert_eq!(
            line(event, "job", true),
            r#"{"action":"die","attributes":{"exitCode":"7"},"id":"3fc2","service":"job","time":"2024-02-29T12:00:00.360770001Z","type":"container"}"#
        );
    }
}
