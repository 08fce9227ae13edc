//! The calls that several pages make.

use std::sync::Arc;
use std::time::Duration;

use axum::http::StatusCode;
use client::calls::read_filters;
use model::object::{Node, Object, Task, Transient};
use proto::control::{ListRequest, UsageHistoryReply, UsageHistoryRequest};
use proto::types::{self, ClusterProblem, Kind, ManagerStatus};

use crate::error::PageError;
use crate::view::health::{CountedService, HostNames, ListedNode, host_names, of_problems};
use crate::view::paging::{ListPage, PAGE_ROWS, PageQuery};
use crate::view::parts::Tone;
use crate::view::problems::ProblemAnswer;
use crate::visit::Daemon;

/// Time limit of a call without which a page is still useful.
const OPTIONAL_TIMEOUT: Duration = Duration::from_secs(5);

/// Returns the answer of a call; absent if it fails, is refused or takes too long. If an earlier call has found no quorum, this one is
/// not made, because it would hold up the page.
pub(crate) async fn optional<T, E>(daemon: &Daemon, call: impl Future<Output = Result<T, E>>) -> Option<T> {
    if daemon.has_read_old() {
        return None;
    }
    tokio::time::timeout(OPTIONAL_TIMEOUT, call).await.ok()?.ok()
}

/// Returns the problems that the visitor may see.
pub(super) async fn problems(daemon: &Daemon) -> ProblemAnswer {
    let call = async { Ok::<_, ()>(client::problems::list(daemon, None).await) };
    match optional(daemon, call).await {
        Some(answer) => answer.map_err(|error| error.message),
        None => Err("The leader does not answer: see `rswarm status`.".into()),
    }
}

fn for_badges(answer: &ProblemAnswer) -> Option<&[ClusterProblem]> {
    answer.as_ref().ok().map(|reply| &reply.problems[..])
}

/// Lists the nodes.
pub(super) async fn nodes(daemon: &Daemon) -> Result<Vec<ListedNode>, PageError> {
    let nodes = daemon.nodes(&[]).await?;
    with_badges(daemon, nodes, &problems(daemon).await).await
}

/// Lists all services and nodes, and returns the problems from which they have their badges.
pub(super) async fn whole_cluster(
    daemon: &Daemon,
) -> Result<(Vec<CountedService>, Vec<ListedNode>, ProblemAnswer), PageError> {
    let services = list(daemon, Kind::Service, &[], 0, 0).await?.rows;
    let (nodes, answer) = (daemon.nodes(&[]).await?, problems(daemon).await);
    let nodes = with_badges(daemon, nodes, &answer).await?;
    let services = services.into_iter().map(|row| counted(row, &answer));
    Ok((services.collect::<Result<_, _>>()?, nodes, answer))
}

async fn with_badges(
    daemon: &Daemon,
    nodes: Vec<(Arc<Node>, Option<ManagerStatus>)>,
    answer: &ProblemAnswer,
) -> Result<Vec<ListedNode>, PageError> {
    let mut listed = Vec::new();
    for (node, manager) in nodes {
        let left = client::drain::tasks_left(daemon, &node)
            .await?
            .unwrap_or_default();
        let drain =
            (!left.is_empty()).then(|| (Tone::Busy, client::drain::availability(&node, &left).into()));
        let of_name = |name: &str| of_problems(for_badges(answer), "node", name);
        // Problems name a node by its ID if another one has its host name.
        let problem = of_name(&node.description.hostname).or_else(|| of_name(&node.id.short()));
        listed.push((node, manager, problem.or(drain)));
    }
    Ok(listed)
}

/// Returns the card with the problems of an object, or of all objects of a kind.
pub(super) async fn problems_of(daemon: &Daemon, kind: &str, name: Option<&str>) -> maud::Html {
    crate::view::problems::of(&problems(daemon).await, kind, name, client::time::now())
}

/// What a stack follows, and the names of its failed services; absent: it follows nothing, or the daemon does not tell.
pub(crate) async fn followed(daemon: &Daemon, stack: &str) -> Option<(model::object::Follow, Vec<String>)> {
    let request = proto::control::ListFollowsRequest {
        name: stack.to_owned(),
        is_service: false,
    };
    let listed = optional(daemon, daemon.follows().list_follows(request))
        .await?
        .into_inner()
        .follows
        .pop()?;
    let follow = listed.follow.filter(|follow| follow.name == stack)?;
    Some((follow.try_into().ok()?, listed.failed_services))
}

/// The stacks that end by themselves, and the names of those that follow a repository; empty if the daemon does not tell.
pub(super) async fn transient_and_followed(daemon: &Daemon) -> (Vec<Transient>, Vec<String>) {
    let request = proto::control::ListFollowsRequest::default();
    let reply = optional(daemon, daemon.follows().list_follows(request)).await;
    let reply = reply.map(tonic::Response::into_inner).unwrap_or_default();
    let follows = reply.follows.into_iter().filter_map(|listed| listed.follow);
    let names = follows.filter(|own| own.repository.is_some()).map(|own| own.name);
    (
        reply.transients.into_iter().map(Into::into).collect(),
        names.collect(),
    )
}

/// Returns the card with the quota of a stack.
pub(super) async fn quota(daemon: &Daemon, stack: &str) -> maud::Html {
    let request = proto::control::ListPoliciesRequest {
        stack: stack.into(),
        with_use: true,
    };
    let reply = optional(daemon, daemon.policies().list_policies(request)).await;
    crate::view::quota::of_stack(&reply.map(tonic::Response::into_inner).unwrap_or_default())
}

/// Lists at most `limit` objects after the first `offset`; with the limit 0, all.
async fn list(
    daemon: &Daemon,
    kind: Kind,
    filters: &[String],
    offset: u32,
    limit: u32,
) -> Result<ListPage<types::Object>, PageError> {
    let (kind, filters) = (kind.into(), read_filters(filters)?);
    let request = daemon.read_request(ListRequest {
        kind,
        filters,
        offset,
        limit,
        is_compact: false,
    });
    let reply = daemon.reply(daemon.control().list(request).await).await?;
    Ok(ListPage {
        rows: reply.objects,
        total: reply.total,
    })
}

fn counted(object: types::Object, answer: &ProblemAnswer) -> Result<CountedService, PageError> {
    let (status, tally) = match &object.object {
        Some(types::object::Object::Service(service)) => (service.status.unwrap_or_default(), service.tally),
        _ => Default::default(),
    };
    let object = Object::try_from(object)?;
    let stack = object.stack().map(str::to_owned);
    match object {
        Object::Service(service) => Ok(CountedService {
            problem: of_problems(for_badges(answer), "service", &service.spec.name),
            service,
            stack,
            status,
            tally,
        }),
        _ => Err(PageError::not_found("The object is no service.")),
    }
}

/// Returns one service.
pub(super) async fn service(daemon: &Daemon, reference: &str) -> Result<CountedService, PageError> {
    let service = daemon.get_wire(Kind::Service, reference).await?;
    counted(service, &problems(daemon).await)
}

/// Lists services; see [`list`].
pub(crate) async fn services(
    daemon: &Daemon,
    filters: &[String],
    offset: u32,
    limit: u32,
) -> Result<ListPage<CountedService>, PageError> {
    let ListPage { rows, total } = list(daemon, Kind::Service, filters, offset, limit).await?;
    let answer = problems(daemon).await;
    let rows = rows
        .into_iter()
        .map(|row| counted(row, &answer))
        .collect::<Result<_, _>>()?;
    Ok(ListPage { rows, total })
}

/// Lists tasks by their slots, the newest of each slot first; see [`list`].
pub(super) async fn tasks(
    daemon: &Daemon,
    filters: &[String],
    offset: u32,
    limit: u32,
) -> Result<ListPage<Arc<Task>>, PageError> {
    let ListPage { rows: objects, total } = list(daemon, Kind::Task, filters, offset, limit).await?;
    let mut rows = Vec::new();
    for object in objects {
        if let Object::Task(task) = object.try_into()? {
            rows.push(task);
        }
    }
    rows.sort_by_cached_key(|task| {
        (
            task.service_name.clone(),
            task.slot,
            std::cmp::Reverse(task.meta.created_at),
        )
    });
    Ok(ListPage { rows, total })
}

/// Returns the filters for a value of the parameter `show`, and `more`.
pub(super) fn task_filters(show: &str, more: impl IntoIterator<Item = String>) -> Vec<String> {
    let mut filters = match show {
        "failed" => Vec::from(["state=failed", "state=rejected", "state=orphaned"].map(String::from)),
        "all" => Vec::new(),
        _ => client::users::unfinished_tasks(),
    };
    filters.extend(more);
    filters
}

/// Returns the filter for the search of a query, if it has one.
pub(super) fn search_filter(query: &PageQuery) -> Option<String> {
    (!query.search.is_empty()).then(|| format!("search={}", query.search))
}

/// Returns the page of tasks that a query names, among those that match `filter`.
pub(super) async fn task_page(
    daemon: &Daemon,
    query: &PageQuery,
    filter: Option<String>,
) -> Result<ListPage<Arc<Task>>, PageError> {
    let filters = task_filters(&query.show, filter.into_iter().chain(search_filter(query)));
    tasks(daemon, &filters, query.offset(), PAGE_ROWS).await
}

/// Returns the host names of the nodes that the visitor may see.
pub(super) async fn hosts(daemon: &Daemon) -> HostNames {
    host_names(
        daemon
            .nodes(&[])
            .await
            .unwrap_or_default()
            .iter()
            .map(|(node, _)| &**node),
    )
}

/// Returns one task.
pub(crate) async fn task(daemon: &Daemon, reference: &str) -> Result<Arc<Task>, PageError> {
    match daemon.get(Kind::Task, reference).await {
        Ok(Object::Task(task)) => Ok(task),
        Err(error) if error.status != StatusCode::NOT_FOUND => Err(error),
        _ => Err(PageError::not_found(format!(
            "There is no task {reference}. The cluster keeps only the last few tasks of each replica."
        ))),
    }
}

/// Returns the stack of the service of a task; absent if it has none, or the service is removed.
pub(crate) async fn stack_of_task(daemon: &Daemon, task: &Task) -> Option<String> {
    service(daemon, &task.service.to_string()).await.ok()?.stack
}

/// Returns the figures for the charts of an object, if the visitor may see them.
pub(super) async fn usage(
    daemon: &Daemon,
    kind: Kind,
    reference: &str,
    is_day: bool,
) -> Option<UsageHistoryReply> {
    let (kind, reference) = (kind.into(), reference.into());
    let request = UsageHistoryRequest {
        kind,
        reference,
        is_day,
    };
    Some(
        optional(daemon, daemon.usage().usage_history(request))
            .await?
            .into_inner(),
    )
}
