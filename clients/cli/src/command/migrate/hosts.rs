//! The hosts of a Swarm, and the data and secrets that its tasks have on them.

use std::collections::BTreeMap;

use model::spec::{Mount, MountKind, ServiceSpec, is_local_driver};
use serde_json::Value;

use super::dump::{SwarmDump, items, text};

pub(super) fn host_name(node: &Value) -> &str {
    text(&node["Description"]["Hostname"])
}

/// The host name of the node of a task; its id if the input has no nodes.
fn host_of<'a>(task: &'a Value, dump: &'a SwarmDump) -> &'a str {
    let id = text(&task["NodeID"]);
    dump.nodes.get(id).map_or(id, host_name)
}

fn container_id(task: &Value) -> &str {
    text(&task["Status"]["ContainerStatus"]["ContainerID"])
}

fn is_running(task: &Value) -> bool {
    task["Status"]["State"] == "running" && task["DesiredState"] != "shutdown"
}

/// For a constraint on `node.id`: the same constraint on the host name, or why there is none. Hosts get new ids.
pub(super) fn by_host_name(constraint: &str, dump: &SwarmDump) -> Option<Result<String, &'static str>> {
    let (operator, (key, id)) = ["==", "!="]
        .into_iter()
        .find_map(|o| Some((o, constraint.split_once(o)?)))?;
    if !key.trim().eq_ignore_ascii_case("node.id") {
        return None;
    }
    let name = dump.nodes.get(id.trim()).map(host_name);
    let unique = name.filter(|name| {
        dump.nodes
            .values()
            .filter(|node| host_name(node) == *name)
            .count()
            == 1
    });
    let why = "names an id that no node will have: write node.hostname or a label instead";
    Some(
        unique
            .map(|name| format!("node.hostname {operator} {name}"))
            .ok_or(why),
    )
}

/// A running container that has a secret.
pub(super) struct SecretCopy<'a> {
    pub host: &'a str,
    pub container: &'a str,
    /// The owner of the file.
    pub user: &'a str,
    pub path: String,
}

pub(super) fn secret_copy<'a>(name: &str, dump: &'a SwarmDump) -> Option<SecretCopy<'a>> {
    dump.tasks
        .values()
        .filter(|task| is_running(task))
        .find_map(|task| {
            let mut secrets = items(&task["Spec"]["ContainerSpec"]["Secrets"]).iter();
            let file = &secrets.find(|secret| secret["SecretName"] == name)?["File"];
            Some(SecretCopy {
                host: host_of(task, dump),
                container: container_id(task),
                user: file["UID"].as_str().filter(|uid| !uid.is_empty()).unwrap_or("0"),
                path: std::path::Path::new("/run/secrets")
                    .join(text(&file["Name"]))
                    .display()
                    .to_string(),
            })
        })
}

/// Rows of name or path, kind, host and service for the mounts of a service. `name` is its name in the Swarm.
pub(super) fn data_rows(name: &str, spec: &ServiceSpec, dump: &SwarmDump) -> Vec<[String; 4]> {
    let id = dump
        .services
        .iter()
        .find(|(_, service)| service["Spec"]["Name"] == name)
        .map(|(id, _)| id.as_str());
    let tasks = dump
        .tasks
        .values()
        .filter(|task| task["ServiceID"].as_str() == id && !container_id(task).is_empty());
    let tasks: Vec<&Value> = tasks.collect();
    let mut rows = Vec::new();
    for (source, kind) in spec
        .task
        .container
        .mounts
        .iter()
        .filter_map(|mount| source(mount, dump))
    {
        // (name, host) → whether a task runs there.
        let mut places: BTreeMap<(String, &str), bool> = BTreeMap::new();
        for task in &tasks {
            let host = host_of(task, dump);
            *places.entry((filled_in(source, task, host), host)).or_default() |= is_running(task);
        }
        if places.is_empty() {
            rows.push([
                source.into(),
                kind.clone(),
                "not known: no task has run".into(),
                name.into(),
            ]);
        }
        for ((source, host), is_running) in places {
            let host = if is_running {
                host.into()
            } else {
                format!("{host} (only an ended task)")
            };
            rows.push([source, kind.clone(), host, name.into()]);
        }
    }
    rows
}

/// The name or path of the data in a mount, and its kind.
fn source<'a>(mount: &'a Mount, dump: &SwarmDump) -> Option<(&'a str, String)> {
    let has_options = |name: &str| {
        dump.volumes
            .get(name)
            .is_some_and(|v| !client::zero_value::is_zero(&v["Options"]))
    };
    Some(match &mount.kind {
        MountKind::Volume { name, driver, .. } if !is_local_driver(driver) => {
            (name, format!("volume of the plugin {driver}"))
        }
        MountKind::Volume { name, options, .. } if !options.is_empty() || has_options(name) => {
            (name, "volume with options".into())
        }
        MountKind::Volume { name, .. } if name.is_empty() => (&mount.target, "anonymous volume".into()),
        MountKind::Volume { name, .. } => (name, "volume".into()),
        MountKind::Bind { source, .. } => (source, "path of the host".into()),
        MountKind::Tmpfs(_) | MountKind::Scratch { .. } => return None,
    })
}

/// Fills in the fields of templates that give each replica or host a volume. Other templates stay as they are.
fn filled_in(source: &str, task: &Value, host: &str) -> String {
    let source = source.replace("{{ ", "{{").replace(" }}", "}}");
    let slot = task["Slot"]
        .as_u64()
        .map_or_else(|| text(&task["NodeID"]).into(), |slot| slot.to_string());
    source
        .replace("{{.Task.Slot}}", &slot)
        .replace("{{.Node.Hostname}}", host)
}
