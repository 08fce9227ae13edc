//! Templates in the specs of services, such as `{{.Node.Hostname}}-{{.Task.Slot}}`: each task gets a text with its own
//! values. They are templates of Go's package `text/template`, as in Docker.

mod go;
mod limited;
mod log_tag;

use std::collections::BTreeMap;
use std::net::{IpAddr, Ipv4Addr, SocketAddr};

use gotmpl::{Value, tmap};

pub use go::Template;
use limited::{LimitedFunctions, LimitedTemplate};
pub use log_tag::{LogTagFacts, check_log_driver};

use crate::object::{Node, SlotKey, Task};
use crate::spec::{ContainerSpec, DiskVolume, Labels, MountKind, ServiceSpec};
use crate::{InvalidValue, NodeId, ServiceId};

/// The facts about the node of a task that templates can contain.
#[derive(Debug, Clone, Copy)]
pub struct TemplateNode<'a> {
    /// Id of the node.
    pub id: NodeId,
    /// Host name of the node.
    pub hostname: &'a str,
    /// Operating system, such as `linux`.
    pub os: &'a str,
    /// Processor architecture, as Go or `uname -m` names it. Templates get the name of `uname -m`, such as `x86_64`.
    pub architecture: &'a str,
    /// Address at which other nodes reach the node, as `IP:port`.
    pub address: &'a str,
}

/// A node for checks of templates.
const EXAMPLE: TemplateNode<'static> = TemplateNode {
    id: NodeId::NIL,
    hostname: "node",
    os: "linux",
    architecture: "x86_64",
    address: "",
};

impl<'a> From<&'a Node> for TemplateNode<'a> {
    fn from(node: &'a Node) -> Self {
        Self {
            id: node.id,
            hostname: &node.description.hostname,
            os: &node.description.platform.os,
            architecture: &node.description.platform.arch,
            address: &node.description.address,
        }
    }
}

/// Fills in the template fields of a text from the spec of a task.
///
/// # Errors
/// One sentence about a malformed template or an unknown field.
pub fn expand(text: &str, task: &Task, node: TemplateNode<'_>) -> Result<String, InvalidValue> {
    // The parser is slow, and managers fill in the host names of all tasks again and again.
    if let Some(filled) = fill_in_fields(text, |name| field(name, task, node)) {
        return Ok(filled);
    }
    let filled = LimitedFunctions::new()
        .parse(text)
        .and_then(|template| template.render(&facts(task, node)));
    filled.map_err(|why| InvalidValue(format!("the template {text:.80}: {why}")))
}

/// Fills in the template fields of a text that does not mention the node of the task.
///
/// # Errors
/// As for [`expand`].
pub fn expand_without_node(text: &str, task: &Task) -> Result<String, InvalidValue> {
    expand(text, task, EXAMPLE)
}

/// The name that a task gives to the volume `template`; `None` if it differs by node or by task, so that the volume can have no home.
pub fn volume_name(template: &str, task: &Task) -> Option<String> {
    let volume = DiskVolume {
        name: template,
        scope: None,
        size: None,
    };
    let is_global = matches!(task.slot, SlotKey::Node(_));
    if volume.is_named_by_node_or_task() || is_global && volume.is_named_by_slot() {
        return None;
    }
    expand_without_node(template, task).ok()
}

/// The [`volume_name`] for all tasks in one slot of a service.
pub fn volume_name_in(template: &str, service: ServiceId, spec: &ServiceSpec, slot: u32) -> Option<String> {
    if !template.contains("{{") {
        return Some(template.to_owned());
    }
    let task = Task {
        service,
        service_name: spec.name.clone(),
        service_labels: spec.labels.clone().into(),
        slot: SlotKey::Replica(slot),
        ..Task::default()
    };
    volume_name(template, &task)
}

/// Fills in a text whose template fields are all plain, such as `{{.Task.Slot}}`. `None`: the text has a field without a value, or needs
/// the parser.
fn fill_in_fields(text: &str, value: impl Fn(&str) -> Option<String>) -> Option<String> {
    // Preparing a search for a word takes longer than a look at each byte of a name.
    fn split_at_pair(text: &str, brace: u8) -> Option<(&str, &str)> {
        let at = text.as_bytes().windows(2).position(|pair| pair == [brace; 2])?;
        Some((&text[..at], &text[at + 2..]))
    }
    let (mut out, mut rest) = (String::with_capacity(text.len()), text);
    while let Some((before, after)) = split_at_pair(rest, b'{') {
        let (name, after) = split_at_pair(after, b'}')?;
        out.push_str(before);
        out.push_str(&value(name.trim())?);
        rest = after;
    }
    out.push_str(rest);
    Some(out)
}

/// The secrets, configs and environment variables of a task, which templates of its secrets and configs can contain.
#[derive(Debug, Clone, Default)]
pub struct TaskValues {
    /// Secrets by their name and by the path of their file.
    pub secrets: BTreeMap<String, Vec<u8>>,
    /// Configs by their name and by the path of their file.
    pub configs: BTreeMap<String, Vec<u8>>,
    /// Environment variables from the spec of the task.
    pub env: BTreeMap<String, String>,
}

/// Fills in a secret or config whose content is a template.
///
/// # Errors
/// One sentence about a malformed template, an unknown field, or a secret or config that the task does not have.
pub fn expand_file(
    data: &[u8],
    task: &Task,
    node: TemplateNode<'_>,
    values: TaskValues,
) -> Result<Vec<u8>, InvalidValue> {
    let filled = parse_file(data, values)?.render(&facts(task, node));
    filled.map(String::into_bytes).map_err(InvalidValue)
}

/// Checks that the content of a secret or config is a template. Whether a task has the secrets in it is known only when the task starts.
///
/// # Errors
/// One sentence about the mistake.
pub(crate) fn check_file(data: &[u8]) -> Result<(), String> {
    parse_file(data, TaskValues::default()).map(drop)
}

fn parse_file(data: &[u8], values: TaskValues) -> Result<LimitedTemplate, String> {
    let text = std::str::from_utf8(data).map_err(|_| "a template must be UTF-8 text")?;
    let TaskValues {
        secrets,
        configs,
        env,
    } = values;
    let functions = LimitedFunctions::new()
        .add("secret", move |args| file("secret", &secrets, args))
        .add("config", move |args| file("config", &configs, args))
        .add("env", move |args| {
            let value = args.first().and_then(|name| env.get(&name.to_string()));
            Ok(value.cloned().unwrap_or_default())
        });
    functions.parse(text)
}

/// The text of a secret or config that a template names.
fn file(kind: &str, files: &BTreeMap<String, Vec<u8>>, args: &[Value]) -> Result<String, String> {
    let name = args.first().map(ToString::to_string).unwrap_or_default();
    let data = files
        .get(&name)
        .ok_or_else(|| format!("the task has no {kind} {name}"))?;
    String::from_utf8(data.clone()).map_err(|_| format!("the {kind} {name} is not UTF-8 text"))
}

/// The value of a plain field.
fn field(name: &str, task: &Task, node: TemplateNode<'_>) -> Option<String> {
    let loopback = IpAddr::from(Ipv4Addr::LOCALHOST);
    let of_node = || {
        node.address
            .parse()
            .map_or(loopback, |address: SocketAddr| address.ip())
    };
    Some(match name {
        ".Service.ID" => task.service.to_string(),
        ".Service.Name" => task.service_name.clone(),
        ".Node.ID" => node.id.to_string(),
        ".Node.Hostname" => node.hostname.to_owned(),
        ".Node.Platform.OS" => node.os.to_owned(),
        ".Node.Platform.Architecture" => match node.architecture {
            "amd64" => "x86_64".to_owned(),
            "arm64" => "aarch64".to_owned(),
            other => other.to_owned(),
        },
        ".Task.ID" => task.id.to_string(),
        ".Task.Name" => task.container_name(),
        ".Task.Slot" => match task.slot {
            SlotKey::Replica(n) => n.to_string(),
            SlotKey::Node(id) => id.to_string(),
        },
        ".Task.Ordinal" => match task.slot {
            SlotKey::Replica(n) => n.saturating_sub(1).to_string(),
            SlotKey::Node(_) => "0".to_owned(),
        },
        ".Node.Address" => of_node().to_string(),
        ".Task.Address" if task.spec.host_network => of_node().to_string(),
        ".Task.Address" => task
            .addresses
            .first()
            .map_or(loopback, |(_, address)| *address)
            .to_string(),
        _ => return None,
    })
}

/// All facts about a task and its node, for the parser.
fn facts(task: &Task, node: TemplateNode<'_>) -> Value {
    let get = |name: &str| field(name, task, node);
    tmap! {
        "Service" => tmap! {
            "ID" => get(".Service.ID"), "Name" => get(".Service.Name"), "Labels" => *task.service_labels,
        },
        "Node" => tmap! {
            "ID" => get(".Node.ID"), "Hostname" => get(".Node.Hostname"), "Address" => get(".Node.Address"),
            "Platform" => tmap! {
                "OS" => get(".Node.Platform.OS"), "Architecture" => get(".Node.Platform.Architecture"),
            },
        },
        "Task" => tmap! {
            "ID" => get(".Task.ID"), "Name" => get(".Task.Name"), "Slot" => get(".Task.Slot"),
            "Ordinal" => get(".Task.Ordinal"), "Address" => get(".Task.Address"),
        },
    }
}

/// The texts of a container spec that may have template fields.
fn texts(container: &ContainerSpec) -> impl Iterator<Item = &str> {
    let hooks = [&container.pre_start, &container.post_start, &container.pre_stop];
    let of_hooks = hooks.into_iter().flatten().flat_map(|hook| &hook.env);
    let of_mounts = container.mounts.iter().filter_map(|mount| match &mount.kind {
        MountKind::Volume { name: source, .. } | MountKind::Bind { source, .. } => Some(source),
        MountKind::Tmpfs(_) | MountKind::Scratch { .. } => None,
    });
    let targets = container.mounts.iter().map(|mount| &mount.target);
    let of_volumes = container.mounts.iter().flat_map(|mount| match &mount.kind {
        MountKind::Volume { options, labels, .. } => options.values().chain(labels.values()).collect(),
        MountKind::Bind { .. } | MountKind::Tmpfs(_) | MountKind::Scratch { .. } => Vec::new(),
    });
    let all = (container.env.iter())
        .chain([&container.hostname])
        .chain(of_hooks)
        .chain(of_mounts)
        .chain(targets)
        .chain(of_volumes);
    all.map(String::as_str)
}

/// The templates in a container spec that cannot be filled in with example values for the facts about the task and its node, each
/// with the error of [`expand`].
pub fn problems<'a>(
    container: &'a ContainerSpec,
    service: &'a str,
    labels: &'a Labels,
) -> impl Iterator<Item = (&'a str, String)> {
    let task = move || Task {
        service_name: service.to_owned(),
        service_labels: labels.clone().into(),
        ..Task::default()
    };
    let templates = texts(container).filter(|text| text.contains("{{"));
    templates.filter_map(move |text| Some((text, expand(text, &task(), EXAMPLE).err()?.0)))
}

/// Whether a template gives each slot its own text.
pub fn names_slot(text: &str) -> bool {
    DiskVolume {
        name: text,
        scope: None,
        size: None,
    }
    .is_named_by_slot()
}

/// Whether a container spec has a template with the slot.
pub fn uses_slot(container: &ContainerSpec) -> bool {
    texts(container).any(names_slot)
}

/// Whether a container spec has a template with labels of the service.
pub fn uses_labels(container: &ContainerSpec) -> bool {
    texts(container).any(|text| text.contains("{{") && text.contains(".Labels"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_task_gets_its_own_values() {
        let node = TemplateNode {
            id: NodeId(2),
            hostname: "h2",
            os: "linux",
            architecture: "arm64",
            address: "[fd00::2]:2377",
        };
        let task = Task {
            service_name: "web".into(),
            service_labels: Labels::from([("com.example.tier".into(), "front".into())]).into(),
            slot: SlotKey::Replica(3),
            ..Task::default()
        };
        for (text, wanted) in [
            (
                "{{.Service.Name}}-{{ .Task.Slot }}@{{.Node.Hostname}}",
                "web-3@h2",
            ),
            (
                "{{.Node.Platform.OS}}/{{.Node.Platform.Architecture}}",
                "linux/aarch64",
            ),
            ("{plain}", "{plain}"),
            (
                "{{.Task.Ordinal}} {{.Task.Address}} {{.Node.Address}}",
                "2 127.0.0.1 fd00::2",
            ),
            (
                r#"{{join " " .Task.Ordinal .Task.Address .Node.Address}}"#,
                "2 127.0.0.1 fd00::2",
            ),
            (r#"{{index .Service.Labels "com.example.tier"}}"#, "front"),
            (r#"<{{index .Service.Labels "nosuch"}}>"#, "<>"),
            (r#"{{if eq .Task.Slot "3"}}third{{else}}other{{end}}"#, "third"),
            (r#"{{join "-" "a" .Task.Slot}}"#, "a-3"),
            (
                r#"{{printf "%s:100%%:%v" .Task.Slot .Node.Hostname}}"#,
                "3:100%:h2",
            ),
            // So people write braces for another program.
            (r#"Host(`{{"{{ .Name }}"}}`)"#, "Host(`{{ .Name }}`)"),
        ] {
            assert_eq!(expand(text, &task, node).as_deref(), Ok(wanted), "{text}");
        }
        for text in [
            "{{.Task.Slot",
            "{{.Node.Colour}}",
            "{{if .Task.Slot}}",
            "a{{end}}",
        ] {
            let error = expand(text, &task, node).expect_err(text).to_string();
            assert!(error.contains(text), "{error}");
        }
    }

    #[test]
    fn a_file_can_contain_other_files_and_variables() {
        let node = TemplateNode {
            id: NodeId(2),
            hostname: "h2",
            os: "linux",
            architecture: "amd64",
            address: "",
        };
        let values = || TaskValues {
            secrets: [
                ("key".to_owned(), b"s3cret".to_vec()),
                ("raw".to_owned(), vec![0xff]),
            ]
            .into(),
            configs: [("/etc/list".to_owned(), b"a,b".to_vec())].into(),
            env: [("MODE".to_owned(), "fast".to_owned())].into(),
        };
        let filled = |text: &str| expand_file(text.as_bytes(), &Task::default(), node, values());
        for (text, wanted) in [
            (r#"{{secret "key"}} {{config "/etc/list"}}"#, "s3cret a,b"),
            (
                r#"{{env "MODE"}}{{env "NONE"}} on {{.Node.Hostname}}"#,
                "fast on h2",
            ),
        ] {
            assert_eq!(filled(text), Ok(wanted.as_bytes().to_vec()), "{text}");
        }
        for (text, why) in [
            (r#"{{secret "other"}}"#, "the task has no secret other"),
            (r#"{{secret "raw"}}"#, "not UTF-8"),
            ("{{.Task.Colour}}", "Colour"),
        ] {
            let error = filled(text).expect_err(text).to_string();
            assert!(error.contains(why), "{text}: {error}");
        }
        assert!(check_file(b"{{if}}").is_err() && check_file(&[0xff]).is_err());
        assert_eq!(check_file(br#"{{secret "later"}}"#), Ok(()));
    }
}
