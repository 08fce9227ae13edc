//! Asks the daemon of this host about itself and its cluster. Each question has a time limit, because a daemon may hang.

use std::io::ErrorKind;
use std::path::{Path, PathBuf};
use std::time::Duration;

use model::object::{NodeRole, Object};
use proto::control::control_client::ControlClient;
use proto::control::problems_client::ProblemsClient;
use proto::control::{GetInfoRequest, Info, InspectProxyRequest, ListProblemsRequest, ListRequest};
use proto::host::host_client::HostClient;
use proto::types::{Kind, object};
use tokio::net::UnixStream;
use tokio::task::JoinSet;
use tonic::transport::Channel;
use tonic::{Response, Status};

use super::checks::{DaemonFacts, MemberFacts, NodeFacts};

/// Time limit for an answer that the daemon knows by itself.
const ANSWER_LIMIT: Duration = Duration::from_secs(10);
/// Time limit for the list of the nodes. A manager looks for a leader for 12 s.
const LIST_LIMIT: Duration = Duration::from_secs(20);
/// Time limit for another node to accept a connection.
const NODE_LIMIT: Duration = Duration::from_secs(2);
/// Number of nodes to which connections are opened at the same time. A process may have only 1,024 open files.
const NODES_AT_ONCE: usize = 256;
/// Maximum size of the list of the nodes in bytes.
const LIST_MAX: usize = 256 << 20;

/// Returns the facts about the daemon at `socket`, and its data folder if it names one.
pub(super) async fn gather(socket: &Path) -> (DaemonFacts, Option<PathBuf>) {
    match UnixStream::connect(socket).await.map_err(|error| error.kind()) {
        Ok(_) => {}
        Err(ErrorKind::PermissionDenied) => return (DaemonFacts::Forbidden, None),
        Err(_) => return (DaemonFacts::Absent, None),
    }
    let asked = within(ANSWER_LIMIT, async {
        let connected = proto::channel::connect(socket).await;
        let channel = connected.map_err(|error| Status::unavailable(error.to_string()))?;
        let info = ControlClient::new(channel.clone())
            .get_info(GetInfoRequest {})
            .await?;
        Ok(info.map(|info| (channel, info)))
    });
    let (channel, info) = match asked.await {
        Ok(answer) => answer,
        Err(why) => return (DaemonFacts::Mute(why), None),
    };
    let data_dir = (!info.data_dir.is_empty()).then(|| PathBuf::from(&info.data_dir));
    let facts = if info.locked {
        DaemonFacts::Locked
    } else if info.active {
        DaemonFacts::Member(MemberFacts {
            nodes: nodes(channel.clone(), &info).await,
            problems: if info.manager {
                problems(channel.clone()).await
            } else {
                None
            },
            proxy_problems: proxy_problems(channel).await,
            error: info.error,
            warnings: info.warnings,
        })
    } else {
        DaemonFacts::Alone
    };
    (facts, data_dir)
}

async fn within<T>(
    limit: Duration,
    call: impl Future<Output = Result<Response<T>, Status>>,
) -> Result<T, String> {
    match tokio::time::timeout(limit, call).await {
        Ok(reply) => reply
            .map(Response::into_inner)
            .map_err(|e| e.message().to_owned()),
        Err(_) => Err(format!("no reply within {} s", limit.as_secs())),
    }
}

/// Returns the summaries of the problems of the cluster; None if the leader does not list them.
async fn problems(channel: Channel) -> Option<Vec<String>> {
    let mut calls = ProblemsClient::new(channel);
    let reply = within(NODE_LIMIT, calls.list_problems(ListProblemsRequest::default()))
        .await
        .ok()?;
    Some(
        reply
            .problems
            .into_iter()
            .map(|problem| problem.summary)
            .collect(),
    )
}

/// Returns the problems of the ingress proxy. None if the node has no routes, or if its release has no proxy.
async fn proxy_problems(channel: Channel) -> Option<Vec<String>> {
    let mut host = HostClient::new(channel);
    let asked = host.inspect_proxy(InspectProxyRequest::default());
    let Ok(reply) = tokio::time::timeout(ANSWER_LIMIT, asked).await else {
        return Some(vec!["the daemon does not say whether the proxy serves".into()]);
    };
    let mut status = reply.ok()?.into_inner();
    if let Some(floating) = status
        .floating
        .take()
        .filter(|floating| !floating.problem.is_empty())
    {
        status.problems.push(format!(
            "floating address {}: {}",
            floating.address, floating.problem
        ));
    }
    (status.is_serving || !status.problems.is_empty()).then_some(status.problems)
}

/// Returns the facts about all nodes, or on a worker about the managers.
async fn nodes(channel: Channel, info: &Info) -> Result<Vec<NodeFacts>, String> {
    let known = if info.manager {
        listed_nodes(channel, &info.node_id).await?
    } else {
        let manager = |peer: &proto::types::Peer| {
            let facts = NodeFacts {
                name: format!("the manager at {}", peer.address),
                ..NodeFacts::default()
            };
            (facts, Some(peer.address.clone()))
        };
        info.known_managers.iter().map(manager).collect()
    };
    let mut found = Vec::new();
    for some in known.chunks(NODES_AT_ONCE) {
        let connect = |(mut facts, address): (NodeFacts, Option<String>)| async move {
            if let Some(address) = address {
                let connected = tokio::time::timeout(NODE_LIMIT, resolver::connect(&address)).await;
                facts.is_closed = !matches!(connected, Ok(Ok(_)));
            }
            facts
        };
        let connecting: JoinSet<NodeFacts> = some.iter().cloned().map(connect).collect();
        found.extend(connecting.join_all().await);
    }
    found.sort_by(|a, b| a.name.cmp(&b.name));
    Ok(found)
}

/// Returns what a manager knows about each node, with the address of each node but `own`.
async fn listed_nodes(channel: Channel, own: &str) -> Result<Vec<(NodeFacts, Option<String>)>, String> {
    let request = ListRequest {
        kind: Kind::Node.into(),
        ..ListRequest::default()
    };
    let mut control = ControlClient::new(channel).max_decoding_message_size(LIST_MAX);
    let mut found = Vec::new();
    for object in within(LIST_LIMIT, control.list(request)).await?.objects {
        let votes = matches!(&object.object, Some(object::Object::Node(node))
            if node.manager.as_ref().is_some_and(|manager| manager.reachable && manager.voter));
        let Ok(Object::Node(node)) = object.try_into() else {
            return Err("this program cannot read a node: run the program of the daemon".into());
        };
        let address = &node.description.address;
        let facts = NodeFacts {
            name: format!("{} ({address})", node.description.hostname),
            state: Some(node.status.state),
            is_closed: false,
            cannot_map_users: node.description.cannot_map_users,
            is_degraded: !node.status.unreached.is_empty(),
            lacks_vote: node.spec.role == NodeRole::Manager && !votes,
        };
        let is_other = node.id.to_string() != own && !address.is_empty();
        found.push((facts, is_other.then(|| address.clone())));
    }
    Ok(found)
}
