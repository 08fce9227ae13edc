//! Tables of services and tasks.

use std::collections::BTreeMap;

use client::container_states::ContainerStates;
use client::status::{self, mode, replicas};
use client::time;
use client::{docker, problems};
use model::object::{Object, SlotKey, Task};
use model::spec::{ImageRef, PublishMode, Route};
use model::task_state::TaskState;
use model::{NodeId, ServiceId};
use proto::types::Kind;
use serde_json::{Value, json};

use crate::client::{Client, Fail};
use crate::command::job;
use crate::render::{self, ListArgs};

/// Text below the help of commands that list tasks.
pub(crate) const TASK_FILTERS: &str =
    "Keys of --filter: id, name, label, service, node, desired-state, state, search, stack";
/// Text below the help of commands that list services.
pub(crate) const SERVICE_FILTERS: &str = "Keys of --filter: id, name, label, mode, search, stack, container";

/// Prints services.
pub(crate) async fn ls(client: &Client, args: &ListArgs) -> Result<(), Fail> {
    let services = client.services(&args.filter).await?;
    let problems = if args.quiet {
        Vec::new()
    } else {
        super::status::list_beside(client, None).await
    };
    let problem_of =
        |name: &str| problems::worst_of(&problems, "service", name).map(|(own, _)| problems::title(own));
    let rows: Vec<Value> = services
        .iter()
        .map(|(s, status, tally)| {
            let id = s.id.to_string();
            let (last, next) = job::times(s);
            let routes: Vec<String> = s.spec.effective_routes().iter().map(Route::name).collect();
            let rest = if s.is_stopped { " (stopped)" } else if s.is_asleep { " (asleep)" } else { "" };
            json!({
                "ID": id, "Shown": render::short(&id, args.no_trunc), "Name": s.spec.name, "Mode": mode(&s.spec.mode),
                "Replicas": replicas(*status, *tally) + rest, "Image": ImageRef::shown(&s.spec.task.container.image),
                "Ports": status::ports(s, PublishMode::Ingress), "LastRun": last, "NextRun": next, "Routes": routes.join(", "),
                "Problem": problem_of(&s.spec.name).unwrap_or_default(),
            })
        })
        .collect();
    let mut columns = vec![
        ("ID", "Shown"),
        ("NAME", "Name"),
        ("MODE", "Mode"),
        ("REPLICAS", "Replicas"),
        ("IMAGE", "Image"),
        ("PORTS", "Ports"),
    ];
    // Docker has no routes and no scheduled jobs, so these columns appear only if there are any.
    if services.iter().any(|(s, ..)| s.spec.has_routes()) {
        columns.push(("ROUTES", "Routes"));
    }
    if services.iter().any(|(s, ..)| s.spec.schedule.is_some()) {
        columns.extend([("LAST RUN", "LastRun"), ("NEXT RUN", "NextRun")]);
    }
    if services.iter().any(|(s, ..)| problem_of(&s.spec.name).is_some()) {
        columns.push(("PROBLEM", "Problem"));
    }
    render::list(&rows, &columns, args)
}

/// Prints tasks sorted by slot, the newest first. Older tasks of a slot begin with ` \_ `.
pub(crate) async fn task_rows(client: &Client, args: &ListArgs) -> Result<(), Fail> {
    let mut list = client.tasks(&args.filter).await?;
    let mut nodes: BTreeMap<NodeId, String> = BTreeMap::new();
    for object in client.list(Kind::Node, &[]).await? {
        if let Object::Node(n) = object {
            nodes.insert(n.id, n.description.hostname.clone());
        }
    }
    // Only the JSON about a task contains networks.
    let networks = match args.format {
        Some(_) => client.networks(&[]).await?,
        None => Vec::new(),
    };
    list.sort_by_key(|t| {
        (
            t.service_name.clone(),
            t.slot,
            std::cmp::Reverse((t.desired.is_live(), t.meta.created_at)),
            t.id,
        )
    });
    // The error of an ended task names its container, and its node may be gone.
    let shows_containers = |t: &Task| !args.quiet && !t.spec.companions.is_empty() && t.desired.is_live();
    let several = Vec::from_iter(list.iter().map(|t| &**t).filter(|&t| shows_containers(t)));
    let states = ContainerStates::of(client, &several).await;
    let mut last: Option<(ServiceId, SlotKey)> = None;
    let mut rows = Vec::new();
    for t in &list {
        let again = last.replace((t.service, t.slot)) == Some((t.service, t.slot));
        let id = t.id.to_string();
        let title = |s: &str| {
            s.chars()
                .take(1)
                .flat_map(char::to_uppercase)
                .chain(s.chars().skip(1))
                .collect::<String>()
        };
        let desired = title(t.desired_word());
        let error = if t.status.error.is_empty() {
            String::new()
        } else {
            format!("\"{}\"", t.status.error)
        };
        let ports: Vec<_> = t
            .host_ports
            .iter()
            .filter(|p| p.mode == PublishMode::Host && t.status.state == TaskState::Running)
            .cloned()
            .collect();
        let image = t.spec.container.image.as_str();
        let image = if args.no_trunc {
            image
        } else {
            ImageRef::shown(image)
        };
        let activity = match (status::slow_step(t), status::not_ready(t)) {
            (Some(step), _) => format!(": {step}"),
            (None, why) => why.map_or_else(String::new, |why| format!(" ({why})")),
        };
        let restarts = t
            .restart_note()
            .map_or_else(String::new, |note| format!(", {note}"));
        let containers = if shows_containers(t) {
            states.summary(t)
        } else {
            String::new()
        };
        rows.push(json!({
            "ID": id, "Shown": render::short(&id, args.no_trunc), "Name": t.name(), "ShownName": format!("{}{}", if again { " \\_ " } else { "" }, t.name()),
            "Image": image, "Node": t.node.and_then(|n| nodes.get(&n).cloned()).unwrap_or_default(),
            "DesiredState": desired, "CurrentState": format!("{} {}{activity}{restarts}", title(t.status.state.as_str()), time::ago(t.state_since().0).to_lowercase()),
            "Error": error, "Ports": docker::ports(&ports), "Containers": containers, "Raw": docker::task(t, &networks),
        }));
    }
    let mut columns = vec![
        ("ID", "Shown"),
        ("NAME", "ShownName"),
        ("IMAGE", "Image"),
        ("NODE", "Node"),
        ("DESIRED STATE", "DesiredState"),
        ("CURRENT STATE", "CurrentState"),
        ("ERROR", "Error"),
        ("PORTS", "Ports"),
    ];
    if !several.is_empty() {
        columns.push(("CONTAINERS", "Containers"));
    }
    render::list(&rows, &columns, args)
}
