//! `compose ps`, `images` and `ls`, with the fields of Compose.

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;
use std::time::Duration;

use client::time;
use futures::{StreamExt, stream};
use model::object::{Service, Task};
use model::spec::{ImageRef, PortSpec, PublishMode, STACK_LABEL};
use model::task_state::TaskState;
use proto::host::{Container, ContainerRequest};
use serde_json::{Value, json};

use super::deployed::{Deployed, Member};
use super::replicas::{self, ReplicaState};
use crate::client::{Client, Fail};
use crate::command::container;
use crate::locate::has_process;
use crate::render::{self, ListArgs};

/// Maximum number of containers that are asked for at the same time.
const ASKED_AT_ONCE: usize = 32;
/// Time limit for the answer of a node. After it, the list shows what the managers know.
const ANSWER_TIMEOUT: Duration = Duration::from_secs(3);

/// The published ports that lead to a task.
pub(super) fn published<'a>(service: &'a Service, task: &'a Task) -> impl Iterator<Item = &'a PortSpec> {
    let of_all_nodes = service
        .endpoint
        .ports
        .iter()
        .filter(|port| port.mode != PublishMode::Host);
    of_all_nodes
        .chain(&task.host_ports)
        .filter(move |_| has_process(task) && task.viewed().is_none())
}

/// The container of a task, as far as the managers know it.
fn known_container(task: &Task) -> Container {
    let (spec, status) = (&task.spec.container, &task.status);
    let state = match status.state {
        TaskState::Starting | TaskState::Running => "running",
        state if state > TaskState::Running && task.has_started() => "exited",
        _ => "created",
    };
    Container {
        id: task.container_number().container_id(),
        image: spec.image.clone(),
        command: spec.command.iter().chain(&spec.args).cloned().collect(),
        state: state.into(),
        exit_code: status.container.as_ref().and_then(|c| c.exit_code),
        created_at_ms: task.meta.created_at.0,
        started_at_ms: task.running_at.unwrap_or(status.at).0,
        finished_at_ms: task.ended_at.unwrap_or(status.at).0,
        ..Container::default()
    }
}

pub(super) async fn ask_node(client: &Client, task: &Task) -> Option<Container> {
    let mut host = client.host_of(Some(task.node?));
    let container = task.runtime_id();
    let answer = tokio::time::timeout(
        ANSWER_TIMEOUT,
        host.find_container(ContainerRequest { container }),
    );
    match answer.await.ok()? {
        Ok(found) => Some(found.into_inner()),
        // A late container does not exist while it waits.
        Err(status)
            if status.code() == tonic::Code::NotFound && task.viewed().is_some() && has_process(task) =>
        {
            Some(Container {
                state: "created".into(),
                ..known_container(task)
            })
        }
        Err(_) => None,
    }
}

async fn row(
    client: &Client,
    member: &Member,
    name: String,
    task: &Task,
    state: ReplicaState,
    whole: bool,
) -> Value {
    let answer = match state {
        ReplicaState::OfContainer | ReplicaState::Restarting => ask_node(client, task).await,
        ReplicaState::Created | ReplicaState::Unknown => None,
    };
    let is_unconfirmed = answer.is_none();
    let mut found = answer.unwrap_or_else(|| known_container(task));
    match state {
        ReplicaState::OfContainer => {}
        ReplicaState::Created => found.id.clear(),
        ReplicaState::Restarting => found.state = "restarting".into(),
        ReplicaState::Unknown => found.state = "unknown".into(),
    }
    let ports = || published(&member.service, task);
    (found.name, found.compose_name) = (name, String::new());
    found.ports = ports().map(proto::types::PortSpec::from).collect();
    let publishers = ports().map(|port| {
        let address = if port.host_ip.is_empty() { "0.0.0.0" } else { &port.host_ip };
        json!({"URL": address, "TargetPort": port.target, "PublishedPort": port.published, "Protocol": port.protocol.as_str()})
    });
    let mut row = container::row(&found, time::now(), whole);
    // The node describes only one container, and not the readiness of the task.
    let why = client::status::not_ready(task).or_else(|| client::status::step_of_pod(task));
    // The status of a single container shows its health already.
    let why = why.filter(|_| !task.is_unhealthy() || task.spec.is_pod());
    let why = is_unconfirmed.then(|| "its node does not answer".into()).or(why);
    if state == ReplicaState::Unknown {
        row["Status"] = "Unknown (its node is down)".into();
    } else if let Some(why) = why.filter(|_| has_process(task)) {
        row["Status"] = format!("{} ({why})", row["Status"].as_str().unwrap_or_default()).into();
    }
    row["Publishers"] = publishers.collect();
    row["Name"] = found.name.into();
    row["Service"] = task.viewed().map_or(&member.key, |own| &own.name).as_str().into();
    row["Project"] = json!(member.service.spec.labels.get(STACK_LABEL));
    row["ExitCode"] = found.exit_code.unwrap_or(0).into();
    row["ImageID"] = found.image_id.into();
    row
}

async fn rows(
    client: &Client,
    members: &[&Member],
    keys: &[String],
    whole: bool,
) -> Result<Vec<Value>, Fail> {
    let client = &client.on_one_connection();
    let filters = Vec::from_iter(members.iter().map(|own| format!("service={}", own.service.id)));
    let mut by_service = BTreeMap::<_, Vec<_>>::new();
    if !filters.is_empty() {
        for task in client.tasks(&filters).await? {
            by_service.entry(task.service).or_default().push(task);
        }
    }
    let mut all = Vec::new();
    for member in members {
        let tasks = by_service.get(&member.service.id).cloned().unwrap_or_default();
        for (task, state) in replicas::of(&member.service, tasks) {
            if task.is_live() && task.check_standing().is_missing() {
                render::warn(&client::status::missing_check(&task.name()));
            }
            for (name, view) in member.shown(&task, keys) {
                all.push(async move { row(client, member, name, &view, state, whole).await });
            }
        }
    }
    Ok(stream::iter(all).buffered(ASKED_AT_ONCE).collect().await)
}

/// The values of the only filter that a command has.
fn filter_values<'a>(list: &'a ListArgs, key: &str) -> Result<Vec<&'a str>, Fail> {
    let values = list.filter.iter().map(|text| match text.split_once('=') {
        Some((given, value)) if given == key => Ok(value),
        _ => Err(Fail::new(format!("unknown filter {text}: write {key}=VALUE"))),
    });
    values.collect()
}

/// Prints each value of a field once.
fn print_field(rows: &[Value], field: &str) {
    let values = BTreeSet::from_iter(rows.iter().filter_map(|row| row[field].as_str()));
    values
        .into_iter()
        .filter(|value| !value.is_empty())
        .for_each(render::line);
}

/// Prints a list whose JSON is one array.
fn print_array(rows: &[Value], columns: &[(&str, &str)], list: &ListArgs) -> Result<u8, Fail> {
    match list.format.as_deref() {
        _ if list.quiet => print_field(rows, "ID"),
        Some("json") => render::line(Value::from(rows).to_string()),
        _ => render::list(rows, columns, list)?,
    }
    Ok(0)
}

#[derive(clap::Args)]
pub(super) struct ComposePsArgs {
    /// Also show containers that do not run, and those of `compose run`
    #[arg(long, short)]
    all: bool,
    /// Show only containers in this state (repeatable), as --filter status=STATE does
    #[arg(long, value_name = "STATE", value_parser = ["paused", "restarting", "removing", "running", "dead", "created", "exited", "unknown"])]
    status: Vec<String>,
    /// Print only the keys of the services
    #[arg(long)]
    services: bool,
    /// Show services that the files do not have [default: true]
    #[arg(long, num_args = 0..=1, default_missing_value = "true", require_equals = true, value_name = "BOOL")]
    orphans: Option<bool>,
    #[command(flatten)]
    list: ListArgs,
    /// Keys of services [default: all]
    #[arg(value_name = "SERVICE")]
    keys: Vec<String>,
}

pub(super) async fn ps(client: &Client, project: &Deployed, args: ComposePsArgs) -> Result<u8, Fail> {
    let mut states = filter_values(&args.list, "status")?;
    states.extend(args.status.iter().map(String::as_str));
    if states.is_empty() && !args.all {
        states = vec!["running", "paused", "restarting", "unknown"];
    }
    let mut members = project.with_hosts(&args.keys, args.all)?;
    members.retain(|member| args.orphans != Some(false) || project.keys.contains(&member.key));
    let mut rows = rows(
        client,
        &members,
        &args.keys,
        args.list.no_trunc || args.list.quiet,
    )
    .await?;
    rows.retain(|row| states.is_empty() || states.iter().any(|state| row["State"] == *state));
    rows.retain(|row| !args.list.quiet || row["ID"] != "");
    let columns = [
        ("NAME", "Name"),
        ("IMAGE", "Image"),
        ("COMMAND", "Command"),
        ("SERVICE", "Service"),
        ("CREATED", "RunningFor"),
        ("STATUS", "Status"),
        ("PORTS", "Ports"),
    ];
    if matches!(args.list.format.as_deref(), Some("json" | "{{json .}}")) {
        for row in &mut rows {
            let text = crate::template::list_row("{{.Labels}}", row)["Labels"].clone();
            row["Labels"] = text;
        }
    }
    if args.services {
        print_field(&rows, "Service");
    } else {
        render::list(&rows, &columns, &args.list)?;
    }
    Ok(0)
}

pub(super) async fn images(
    client: &Client,
    project: &Deployed,
    keys: &[String],
    list: &ListArgs,
) -> Result<u8, Fail> {
    let containers = rows(client, &project.with_hosts(keys, false)?, keys, true).await?;
    let whole = list.quiet || list.format.is_some();
    let images = containers.iter().map(|row| {
        let image = ImageRef::parse(row["Image"].as_str().unwrap_or_default());
        let id = row["ImageID"].as_str().unwrap_or_default().trim_start_matches("sha256:");
        json!({"ID": render::short(id, whole), "ContainerName": row["Name"], "Repository": image.name, "Tag": image.tag.unwrap_or("latest")})
    });
    let columns = [
        ("CONTAINER", "ContainerName"),
        ("REPOSITORY", "Repository"),
        ("TAG", "Tag"),
        ("IMAGE ID", "ID"),
    ];
    print_array(&Vec::from_iter(images), &columns, list)
}

/// The paths of the compose files of a stack; absent if it has no source, or after a warning.
async fn config_files(client: &Client, stack: &str) -> Option<String> {
    let source = client::stack::last_source(client, stack).await;
    let source = source.unwrap_or_else(|error| {
        if !error.code.is_some_and(client::calls::means_none) {
            render::warn(&format!("the files of {stack} are unknown: {}", error.message));
        }
        None
    })?;
    let paths = source
        .compose_files
        .iter()
        .map(|file| Path::new(&source.folder).join(file).display().to_string());
    Some(Vec::from_iter(paths).join(","))
}

pub(super) async fn ls(client: &Client, all: bool, list: &ListArgs) -> Result<u8, Fail> {
    let parts = filter_values(list, "name")?;
    let mut stacks: BTreeMap<String, BTreeMap<&str, u64>> = BTreeMap::new();
    for (service, status, _) in client.services(&[]).await? {
        if let Some(name) = service.spec.labels.get(STACK_LABEL)
            && (parts.is_empty() || parts.iter().any(|part| name.contains(part)))
            && (all || status.running > 0)
        {
            let state = if status.running > 0 { "running" } else { "exited" };
            *stacks.entry(name.clone()).or_default().entry(state).or_default() += status.running.max(1);
        }
    }
    let mut rows = Vec::new();
    let rights = super::deployed::known_rights(client).await?;
    for (name, states) in &stacks {
        // A refused call would appear in the audit log.
        let files = if rights.has(model::access::Role::Deploy, Some(name)) {
            config_files(client, name).await.unwrap_or_default()
        } else {
            String::new()
        };
        let states = Vec::from_iter(states.iter().map(|(state, count)| format!("{state}({count})")));
        rows.push(json!({"ID": name, "Name": name, "Status": states.join(", "), "ConfigFiles": files}));
    }
    print_array(
        &rows,
        &[
            ("NAME", "Name"),
            ("STATUS", "Status"),
            ("CONFIG FILES", "ConfigFiles"),
        ],
        list,
    )
}
