//! Shows the containers and volumes of other nodes to a token. Its tasks run on workers, and it reaches only managers.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use axum::http::Method;
use futures::future::BoxFuture;
use futures::{StreamExt, stream};
use model::object::{Node, NodeState};
use proto::host::{ContainerRequest, ExecRequest, ListVolumesRequest};
use tonic::{Code, Status};

use crate::daemon::Daemon;
use crate::error::ApiError;

/// Time limit for the answer of one node.
const NODE_LIMIT: Duration = Duration::from_secs(5);
/// Maximum number of nodes that one request asks at the same time.
const AT_ONCE: usize = 32;

/// A node, and its answer.
type HostAnswers<T> = stream::BoxStream<'static, (Arc<Node>, Result<T, Status>)>;

/// Makes a call to each other node that is not down; with `needs_task`, only to those that have a task of the user.
pub(crate) async fn ask<T: Send + 'static>(
    daemon: &Daemon,
    needs_task: bool,
    call: impl Fn(Daemon) -> BoxFuture<'static, Result<T, Status>>,
) -> Result<HostAnswers<T>, ApiError> {
    let own = daemon.info().await?.node_id;
    let mut nodes = daemon.nodes(&[]).await?;
    // The tasks of a disconnected node still run, so an answer must not hide them.
    nodes.retain(|(node, _)| node.status.state != NodeState::Down && node.id.to_string() != own);
    if needs_task {
        let tasks = daemon.tasks(&[]).await?;
        let used = BTreeSet::from_iter(tasks.iter().filter_map(|task| task.node));
        nodes.retain(|(node, _)| used.contains(&node.id));
    }
    let mut calls = Vec::new();
    for (node, _) in nodes {
        let asked = call(daemon.at_node(node.id));
        calls.push(async move {
            let answer = tokio::time::timeout(NODE_LIMIT, asked).await;
            let late = |_| Err(Status::unavailable("no answer in time"));
            (node, answer.unwrap_or_else(late))
        });
    }
    Ok(stream::iter(calls).buffer_unordered(AT_ONCE).boxed())
}

/// The error for a node that gave no answer.
pub(crate) fn unanswered(node: &Node, status: &Status) -> Status {
    let node = &node.description.hostname;
    Status::unavailable(format!("cannot ask node {node}: {}: try again", status.message()))
}

/// The kind and the name of the object of a request, if another node may have it.
fn object_of<'a>(method: &Method, path: &'a str) -> Option<(&'static str, &'a str)> {
    match Vec::from_iter(path.split('/').skip(1))[..] {
        ["containers", name, _] => Some(("container", name)),
        ["exec", id, _] => Some(("exec", id)),
        ["containers", name] if *method == Method::DELETE => Some(("container", name)),
        ["volumes", name] if *method != Method::POST => Some(("volume", name)),
        _ => None,
    }
}

/// Returns the same client if its host has the object.
async fn having(daemon: Daemon, kind: &'static str, name: String) -> Result<Daemon, Status> {
    let mut host = daemon.host();
    match kind {
        "container" => drop(host.find_container(ContainerRequest { container: name }).await?),
        "exec" => drop(host.inspect_exec(ExecRequest { id: name }).await?),
        _ => {
            let request = ListVolumesRequest {
                names: vec![name],
                filters: Vec::new(),
            };
            if host.list_volumes(request).await?.into_inner().volumes.is_empty() {
                return Err(Status::not_found("no such volume"));
            }
        }
    }
    Ok(daemon)
}

/// Returns the client for the node that has the object of a request; `None`: this node answers.
pub(crate) async fn holder(daemon: &Daemon, method: &Method, path: &str) -> Result<Option<Daemon>, ApiError> {
    let Some((kind, name)) = object_of(method, path) else {
        return Ok(None);
    };
    if daemon.rights().await?.is_admin() {
        return Ok(None);
    }
    let here = having(daemon.clone(), kind, name.into()).await;
    if !here.is_err_and(|status| status.code() == Code::NotFound) {
        return Ok(None);
    }
    let mut answers = ask(daemon, kind != "volume", |there| {
        Box::pin(having(there, kind, name.into()))
    })
    .await?;
    let mut failure = None;
    while let Some((node, answer)) = answers.next().await {
        match answer {
            // Several nodes can have a volume of one name, so a removal must not choose among them.
            Ok(_) if kind == "volume" && *method == Method::DELETE => {
                let node = &node.description.hostname;
                let text = format!(
                    "cannot remove volume {name}: it is on node {node}: use `rswarm volume rm --cluster {name}`"
                );
                return Err(Status::failed_precondition(text).into());
            }
            Ok(there) => return Ok(Some(there)),
            Err(status) if status.code() == Code::NotFound => {}
            Err(status) if status.code() == Code::Unavailable => failure = Some(unanswered(&node, &status)),
            Err(status) => failure = Some(status),
        }
    }
    failure.map_or(Ok(None), |status| Err(status.into()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_requests_about_one_object_go_to_another_node() {
        for (method, path, wanted) in [
            (Method::POST, "/containers/a/exec", Some(("container", "a"))),
            (Method::POST, "/exec/a/start", Some(("exec", "a"))),
            (Method::GET, "/volumes/a", Some(("volume", "a"))),
            (Method::DELETE, "/volumes/a", Some(("volume", "a"))),
            (Method::DELETE, "/containers/a", Some(("container", "a"))),
            (Method::POST, "/volumes/prune", None),
            (Method::GET, "/containers/json", None),
        ] {
            assert_eq!(object_of(&method, path), wanted, "{path}");
        }
    }
}
