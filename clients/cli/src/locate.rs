//! Finds the node of a container: this node, the node that runs its task, or any other node.

use std::sync::Arc;
use std::time::Duration;

use client::project_containers::NamedService;
use futures::StreamExt;

use model::object::{Node, Object, Service, Task, Transient};
use model::spec::{Companion, STACK_LABEL};
use model::task_state::TaskState;
use model::{NodeId, TaskId};
use proto::control::ListFollowsRequest;
use proto::host::{Container, ContainerRequest};
use proto::types::Kind;
use tonic::Code;

use crate::client::{Client, Fail, RemoteHost};

/// Maximum number of nodes that are asked for a container at the same time.
const ASKED_AT_ONCE: usize = 64;
/// Time limit for the answer of a node during the search.
const ANSWER_TIMEOUT: Duration = Duration::from_secs(5);

/// A container and a connection to its node.
#[derive(Clone)]
pub(crate) struct Located {
    pub(crate) host: RemoteHost,
    /// Name or id of the container for calls to this host.
    pub(crate) container: String,
    /// The node, if the managers found it. Absent if the container was found on this node without them.
    pub(crate) node: Option<NodeId>,
    /// The node in messages: `this node` or `node h2`.
    pub(crate) node_label: String,
}

impl Located {
    /// The container, as its host describes it.
    pub(crate) async fn describe(&mut self) -> Result<Container, Fail> {
        let container = self.container.clone();
        Ok(self
            .host
            .find_container(ContainerRequest { container })
            .await?
            .into_inner())
    }
}

// The flag `--container`. A doc comment here would replace the help of the commands.
#[derive(clap::Args, Clone, Default)]
pub(crate) struct ContainerChoice {
    /// Use this container of a task that has several [default: the first]
    #[arg(long = "container", short = 'c', value_name = "NAME", value_parser = clap::builder::NonEmptyStringValueParser::new())]
    pub(crate) container_name: Option<String>,
}

impl ContainerChoice {
    /// Goes from a container to the chosen one of the same task.
    pub(crate) async fn apply(&self, mut located: Located) -> Result<Located, Fail> {
        let Some(name) = &self.container_name else {
            return Ok(located);
        };
        let mut task = located.container.parse::<TaskId>();
        if task.is_err() {
            task = located.describe().await?.task.parse();
        }
        let task =
            task.map_err(|_| Fail::new("a single container has no companions: leave out --container"))?;
        located.container = task.runtime_id(name);
        Ok(located)
    }
}

/// Finds a container by its id, the beginning of its id, its name, its name in Compose, or its task, such as `web.1`. The name of a
/// service counts if the service has one task.
///
/// With `node`, only that node is searched. Otherwise this node is searched first. If it has no such container, or only one
/// of a task that has ended, and this node is a manager, all tasks of the cluster are searched. Among several tasks of one
/// slot, a running one is preferred, then the newest. At last, all other nodes are asked for a container without a task.
pub(crate) async fn locate(client: &Client, reference: &str, node: Option<&str>) -> Result<Located, Fail> {
    if let Some(name) = node {
        let node = find_node(client, name).await?;
        return remote(client, &node, reference.into()).await;
    }
    let mut host = client.host_of(None);
    let request = ContainerRequest {
        container: reference.into(),
    };
    let local = host.find_container(request).await;
    let on_this_node = |host, container| Located {
        host,
        container,
        node: None,
        node_label: "this node".into(),
    };
    let stopped_or_missing = match local {
        Ok(found) => {
            let found = found.into_inner();
            if !found.task.is_empty() && (found.service == reference || found.compose_name == reference) {
                match NamedService::of(&client.with_errors(), reference, Some(&found)).await? {
                    Some(named) => named.check_one()?,
                    None if found.compose_name == reference => {}
                    None => crate::render::warn(&format!(
                        "this command reaches only {}, and only a manager knows whether service {reference} has more tasks",
                        found.name
                    )),
                }
            }
            // A task can have a newer container on another node.
            let has_ended = matches!(found.state.as_str(), "created" | "exited" | "dead");
            if !has_ended || found.task.is_empty() {
                return Ok(on_this_node(host, found.id));
            }
            Ok(found.id)
        }
        Err(status) if status.code() == Code::NotFound => Err(status),
        Err(status) => return Err(status.into()),
    };
    if reference.parse::<TaskId>().is_err()
        && let Some(named) = NamedService::of(&client.with_errors(), reference, None).await?
    {
        named.check_one()?;
        if let Some(own) = named.in_project() {
            if let Some(task) = named.task() {
                return of_task(client, task, &named.companion).await;
            }
            return Err(Fail::new(format!(
                "container {reference} has not started yet: `{}` starts it, and `rswarm compose cp` reaches its volumes",
                own.command("start")
            )));
        }
    }
    match candidates(client, reference).await? {
        Some(found) => of_task(client, &*choose_task(&found, reference)?, "").await,
        None => match stopped_or_missing {
            Ok(id) => Ok(on_this_node(host, id)),
            Err(status) => match search_nodes(client, reference).await? {
                Some((node, id)) => remote(client, &node, id).await,
                None => Err(status.into()),
            },
        },
    }
}

async fn of_task(client: &Client, task: &Task, companion: &str) -> Result<Located, Fail> {
    let node = task.node.ok_or_else(|| {
        Fail::new(format!(
            "{} has no node yet: `rswarm service ps {}` says why",
            task.name(),
            task.service_name
        ))
    })?;
    let node = find_node(client, &node.to_string()).await?;
    remote(client, &node, task.id.runtime_id(companion)).await
}

/// The Compose service whose container has this name, if it is only created. No node knows such a container.
pub(crate) async fn only_created(client: &Client, name: &str) -> Option<NamedService> {
    let named = NamedService::find(&client.with_errors(), name).await.ok()??;
    (named.has_compose_name && named.task().is_none()).then_some(named)
}

/// As [`locate`]. If no container has the name, finds the running task that has it in a network, or as a pod. That is too loose for a command that
/// stops or removes: `rm -f db` must not reach the service `db` of some project.
pub(crate) async fn locate_in_projects(
    client: &Client,
    reference: &str,
    node: Option<&str>,
) -> Result<Located, Fail> {
    let missing = match locate(client, reference, node).await {
        Err(error) if node.is_none() && error.code == Some(Code::NotFound) => error,
        found => return found,
    };
    // A worker knows no tasks of the cluster.
    let mut tasks = match client.tasks(&[]).await {
        Err(_) if !client.info().await?.manager => return Err(missing),
        tasks => tasks?,
    };
    // A branch has the aliases of production.
    let apart = Box::pin(transients(client)).await?;
    let is_apart =
        |stack: &String| apart.iter().any(|own| own.name == *stack) && !reference.starts_with(stack.as_str());
    tasks.retain(|task| {
        has_process(task)
            && !task
                .spec
                .containers()
                .filter_map(|own| own.labels.get(STACK_LABEL))
                .any(is_apart)
            && (has_compose_name(task, reference)
                || has_pod_name(task, reference)
                || joined_called(task, reference).is_some())
    });
    match tasks.as_slice() {
        [] => Err(missing),
        [task] => {
            let mut located = locate(client, &task.id.to_string(), None).await?;
            if let Some(own) = joined_called(task, reference) {
                located.container = task.id.runtime_id(&own.name);
            }
            Ok(located)
        }
        [first, second, ..] => Err(Fail::new(format!(
            "{reference} is ambiguous: name one task, such as {} or {}",
            first.name(),
            second.name()
        ))),
    }
}

/// The stacks that end by themselves. A worker and a host without a cluster know none.
pub(crate) async fn transients(client: &Client) -> Result<Vec<Transient>, Fail> {
    let status = match client.follows().list_follows(ListFollowsRequest::default()).await {
        Ok(reply) => {
            return Ok(reply
                .into_inner()
                .transients
                .into_iter()
                .map(Into::into)
                .collect());
        }
        Err(status) => status,
    };
    if !Box::pin(client.info()).await?.manager {
        return Ok(Vec::new());
    }
    Err(status.into())
}

/// Finds the first running task of a service. Any other name is that of a container, as for [`locate_in_projects`].
pub(crate) async fn locate_in_service(client: &Client, reference: &str) -> Result<Located, Fail> {
    let Some(running) = running_tasks(client, reference).await? else {
        return locate_in_projects(client, reference, None).await;
    };
    let first = running.first().ok_or_else(|| {
        Fail::new(format!(
            "no task of {reference} runs: `rswarm service ps {reference}` says why"
        ))
    })?;
    locate(client, &first.id.to_string(), None).await
}

/// The service with this name or ID. A worker knows none.
pub(crate) async fn service_named(client: &Client, reference: &str) -> Result<Option<Arc<Service>>, Fail> {
    match client.get(Kind::Service, reference).await {
        Ok(Object::Service(service)) => Ok(Some(service)),
        Ok(_) => Err(Fail::new("the daemon answered another kind of object")),
        Err(error) if matches!(error.code, Some(Code::NotFound | Code::FailedPrecondition)) => Ok(None),
        Err(error) => Err(error),
    }
}

/// Whether the program of a task runs. Its health check need not have passed.
pub(crate) fn has_process(task: &Task) -> bool {
    matches!(task.status.state, TaskState::Starting | TaskState::Running) && task.desired.is_live()
}

fn dashed(text: &str) -> String {
    text.replace(['_', '.'], "-")
}

/// The name that the task of a joined service would have, such as `shop_app.1`.
pub(crate) fn joined_name(task: &Task, own: &Companion) -> String {
    let stack = own.container.labels.get(STACK_LABEL).map_or("", String::as_str);
    task.name()
        .replacen(&task.service_name, &deploy::service_name(stack, &own.name), 1)
}

/// The joined service with this key, `container_name`, alias from `links`, or name of the form `PROJECT-SERVICE-1`.
fn joined_called<'a>(task: &'a Task, name: &str) -> Option<&'a Companion> {
    task.spec
        .joined_services()
        .find(|own| own.is_joined_as(name) || dashed(&joined_name(task, own)) == dashed(name))
}

/// Whether a name is `PROJECT-SERVICE-1` or one of the names of a task in its networks, which include its `container_name`.
fn has_compose_name(task: &Task, name: &str) -> bool {
    let mut aliases = task.spec.networks.iter().flat_map(|joined| &joined.aliases);
    aliases.any(|alias| alias == name) || dashed(&task.name()) == dashed(name)
}

/// Whether a task of manifests has this name as a pod, such as `nats-0`. That is its host name.
fn has_pod_name(task: &Task, name: &str) -> bool {
    let is_pod = !task.spec.container_name.is_empty() && !task.spec.host_network;
    is_pod
        && model::template::expand_without_node(&task.spec.container.hostname, task)
            .is_ok_and(|own| own == name)
}

/// Asks all nodes for a container. Returns its node and its id; absent if no node has it, or if this node is not a manager.
async fn search_nodes(client: &Client, reference: &str) -> Result<Option<(Arc<Node>, String)>, Fail> {
    let nodes = match client.nodes(&[]).await {
        Ok(nodes) => nodes,
        Err(error) if error.code == Some(Code::FailedPrecondition) => return Ok(None),
        Err(error) => return Err(error),
    };
    let reachable = nodes.into_iter().map(|(node, _)| node);
    let reachable = reachable.filter(|node| !node.status.is_away());
    let calls = reachable.map(|node| async move {
        let request = ContainerRequest {
            container: reference.into(),
        };
        let call = async {
            let mut host = client.host_of(Some(node.id));
            Ok(host.find_container(request).await?.into_inner())
        };
        let answer = tokio::time::timeout(ANSWER_TIMEOUT, call).await;
        (
            node,
            answer.unwrap_or_else(|_| Err(Fail::new("no answer in time"))),
        )
    });
    let answers = futures::stream::iter(calls).buffer_unordered(ASKED_AT_ONCE);
    choose_node(reference, answers.collect().await)
}

/// Chooses the node that has the container, from the answers of all nodes.
///
/// # Errors
/// [`Fail`] if several nodes have such a container, or if a node that may have it did not answer.
fn choose_node(
    reference: &str,
    answers: Vec<(Arc<Node>, Result<Container, Fail>)>,
) -> Result<Option<(Arc<Node>, String)>, Fail> {
    let (mut found, mut failed) = (Vec::new(), None);
    for (node, answer) in answers {
        match answer {
            Ok(container) => found.push((node, container.id)),
            Err(error) if error.code == Some(Code::NotFound) => {}
            Err(error) => failed = Some((node, error)),
        }
    }
    if found.len() > 1 {
        let mut names: Vec<&str> = found
            .iter()
            .map(|(n, _)| n.description.hostname.as_str())
            .collect();
        names.sort_unstable();
        return Err(Fail::new(format!(
            "container {reference} is ambiguous: choose one of the nodes {} with --node",
            names.join(", ")
        )));
    }
    match (found.pop(), failed) {
        (Some(found), _) => Ok(Some(found)),
        (None, None) => Ok(None),
        (None, Some((node, error))) => Err(Fail::new(format!(
            "container {reference} was not found, but node {} may have it: {}",
            node.description.hostname, error.message
        ))),
    }
}

/// Returns the id of the node with this name or id; absent without a name, which stands for this node.
pub(crate) async fn node_id(client: &Client, name: Option<&str>) -> Result<Option<NodeId>, Fail> {
    match name {
        Some(name) => Ok(Some(find_node(client, name).await?.id)),
        None => Ok(None),
    }
}

/// Returns a node by its name or id.
pub(crate) async fn find_node(client: &Client, name: &str) -> Result<Arc<Node>, Fail> {
    match client.get(Kind::Node, name).await? {
        Object::Node(node) => Ok(node),
        _ => Err(Fail::new("the daemon answered another kind of object")),
    }
}

async fn remote(client: &Client, node: &Node, container: String) -> Result<Located, Fail> {
    let node_label = format!("node {}", node.description.hostname);
    // A call to a node that is down would fail only after a timeout.
    if node.status.is_away() {
        return Err(Fail::new(format!(
            "{container} is on {node_label}, which is {}: {}",
            node.status.state.as_str(),
            node.status.message
        )));
    }
    Ok(Located {
        host: client.host_of(Some(node.id)),
        container,
        node: Some(node.id),
        node_label,
    })
}

/// Returns the tasks of the cluster with this name, or with an id that begins like this. Absent if there are none, or
/// if this node is not a manager.
pub(crate) async fn candidates(client: &Client, reference: &str) -> Result<Option<Vec<Arc<Task>>>, Fail> {
    let filter = |key: &str| [format!("{key}={reference}")];
    let list = async {
        // The filter also matches beginnings of names, but `web.1` must not select `web.10`.
        let mut found = client.tasks(&filter("name")).await?;
        found.retain(|t| t.name() == reference || t.container_name() == reference);
        if found.is_empty() && !reference.is_empty() {
            found = client.tasks(&filter("id")).await?;
        }
        Ok::<_, Fail>(found)
    };
    match list.await {
        Ok(found) => Ok((!found.is_empty()).then_some(found)),
        Err(error) if error.code == Some(Code::FailedPrecondition) => Ok(None),
        Err(error) => Err(error),
    }
}

/// Chooses one of the tasks that match a reference: a running task if there is one, then the newest.
///
/// # Errors
/// [`Fail`] if the tasks are not all of one slot, because the reference is then ambiguous.
pub(crate) fn choose_task(found: &[Arc<Task>], reference: &str) -> Result<Arc<Task>, Fail> {
    let of_one_slot = found
        .iter()
        .all(|t| (t.service, t.slot) == (found[0].service, found[0].slot));
    if !of_one_slot {
        return Err(Fail::new(format!(
            "{reference} is ambiguous: the ids of {} tasks begin so",
            found.len()
        )));
    }
    let rank = |t: &&Arc<Task>| {
        let runs = matches!(t.status.state, TaskState::Starting | TaskState::Running);
        (
            runs,
            t.desired.is_live(),
            t.node.is_some(),
            t.meta.created_at,
            t.id,
        )
    };
    let best = found.iter().max_by_key(rank).cloned();
    best.ok_or_else(|| Fail::new(format!("No such container: {reference}")))
}

/// Returns the running tasks of a service, sorted by slot. Absent if there is no service with this name or id, or if
/// this node is not a manager.
pub(crate) async fn running_tasks(client: &Client, reference: &str) -> Result<Option<Vec<Arc<Task>>>, Fail> {
    let Some(service) = service_named(client, reference).await? else {
        return Ok(None);
    };
    let mut found = client.tasks(&[format!("service={}", service.id)]).await?;
    found.retain(|t| t.status.state == TaskState::Running && t.desired.is_live() && t.node.is_some());
    found.sort_by_key(|t| (t.slot, t.id));
    Ok(Some(found))
}

#[cfg(test)]
mod tests {
    use model::object::{Meta, NodeDescription, NodeIdentity, NodeSpec, NodeStatus};

    use super::*;

    #[test]
    fn a_task_has_the_names_that_compose_gives_to_its_container() {
        let mut task = Task {
            service_name: "photos_db".into(),
            slot: model::object::SlotKey::Replica(1),
            ..Task::default()
        };
        Arc::make_mut(&mut task.spec)
            .networks
            .push(model::spec::NetworkAttachment {
                network: model::NetworkId::NIL,
                name: "photos_default".into(),
                encrypted: false,
                aliases: vec!["photos_postgres".into()],
                address: None,
                address6: None,
            });
        let names = ["photos_postgres", "photos-db-1", "photos-db-2", "photos"];
        assert_eq!(
            names.map(|name| has_compose_name(&task, name)),
            [true, true, false, false]
        );
        let mut own = Companion {
            name: "app".into(),
            ..Companion::default()
        };
        own.container.labels.insert(STACK_LABEL.into(), "photos".into());
        own.join_as("gallery");
        own.join_as("linked");
        Arc::make_mut(&mut task.spec).companions.push(own);
        for name in ["app", "gallery", "linked", "photos-app-1", "photos_app.1"] {
            assert!(joined_called(&task, name).is_some(), "{name}");
        }
        assert!(names.iter().all(|name| joined_called(&task, name).is_none()));
    }

    #[test]
    fn a_member_of_a_stateful_set_has_the_name_of_its_pod() {
        let mut task = Task {
            slot: model::object::SlotKey::Replica(2),
            ..Task::default()
        };
        let spec = Arc::make_mut(&mut task.spec);
        spec.container.hostname = "nats-{{.Task.Ordinal}}".into();
        spec.container_name = "nats".into();
        assert_eq!(
            ["nats-1", "nats-2"].map(|name| has_pod_name(&task, name)),
            [true, false]
        );
    }

    #[test]
    fn one_node_must_have_the_container() {
        let answer = |host: &str, answer: Result<&str, Option<Code>>| {
            let node = Node {
                id: NodeId::NIL,
                meta: Meta::default(),
                spec: NodeSpec::default(),
                description: NodeDescription {
                    hostname: host.into(),
                    ..NodeDescription::default()
                },
                status: NodeStatus::default(),
                identity: NodeIdentity::default(),
            };
            let answer = answer.map(|id| Container {
                id: id.into(),
                ..Container::default()
            });
            let to_fail = |code| Fail {
                message: "refused".into(),
                code,
            };
            (Arc::new(node), answer.map_err(to_fail))
        };
        let missing = || answer("h1", Err(Some(Code::NotFound)));
        let silent = || answer("h4", Err(None));
        for (answers, wanted) in [
            (vec![], Ok(None)),
            (vec![missing()], Ok(None)),
            (vec![missing(), answer("h2", Ok("a"))], Ok(Some("a"))),
            (vec![silent(), answer("h2", Ok("a"))], Ok(Some("a"))),
            (vec![missing(), silent()], Err("node h4 may have it: refused")),
            (
                vec![answer("h3", Ok("b")), answer("h2", Ok("a"))],
                Err("one of the nodes h2, h3 with --node"),
            ),
        ] {
            match (choose_node("web", answers), wanted) {
                (Ok(found), Ok(wanted)) => assert_eq!(found.map(|(_, id)| id).as_deref(), wanted),
                (Err(error), Err(part)) => assert!(error.message.contains(part), "{}", error.message),
                (result, wanted) => panic!("{:?} is not {wanted:?}", result.map_err(|e| e.message)),
            }
        }
    }
}
