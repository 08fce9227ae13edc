//! Reads what the overview shows.

use std::collections::BTreeMap;

use axum::response::Response;
use client::time::now;
use futures::future::{join_all, try_join_all};
use model::ServiceId;
use proto::types::Kind;

use super::reads::{self, optional, task_filters};
use crate::error::PageError;
use crate::live::LivePage;
use crate::view::health::{CountedService, ListedNode, node_health};
use crate::view::hosts::{self, HostWithTasks};
use crate::view::layout::Section;
use crate::view::overview::{self, ClusterSurvey};
use crate::view::paging::{ListPage, PageQuery};
use crate::view::parts::Tone;
use crate::view::{PageParts, chart};
use crate::visit::{Daemon, Visit};

/// Maximum number of services whose tasks are read to find why they are not ready. Each needs a call.
const EXPLAINED_MAX: usize = 12;
/// Maximum number of tasks that are read to find errors of one service.
const ERROR_TASKS_MAX: u32 = 300;
/// Maximum number of hosts in the picture. Those with a problem come first.
const HOSTS_MAX: usize = 24;
/// Maximum number of tasks in the picture. In a larger cluster, each host gets its share.
const PICTURED_MAX: u32 = 720;

pub(super) async fn page(visit: Visit, query: PageQuery) -> Response {
    let kinds = [
        Kind::Service,
        Kind::Task,
        Kind::Node,
        Kind::Volume,
        Kind::Certificate,
    ];
    let page = LivePage::new(Section::Overview, "Overview", &kinds);
    page.show_with(visit, query.is_day, parts).await
}

async fn parts(visit: Visit, is_day: bool) -> Result<PageParts, PageError> {
    let daemon = &visit.daemon;
    let (services, nodes, problems) = reads::whole_cluster(daemon).await?;
    let running = services.iter().map(|counted| counted.status.running).sum();
    let (reasons, pictured, volumes, info, usage) = tokio::join!(
        reasons(daemon, &services),
        pictured(daemon, &nodes, running),
        optional(daemon, client::stack::cluster_volumes(daemon)),
        optional(daemon, daemon.info()),
        reads::usage(daemon, Kind::Cluster, "", is_day),
    );
    let mut pictured = pictured?;
    join_all(pictured.iter_mut().map(|host| add_usage(daemon, host))).await;
    let picture = hosts::picture(&pictured, nodes.len());
    let survey = ClusterSurvey {
        services,
        reasons,
        nodes,
        volumes: volumes.unwrap_or_default(),
        warnings: info.unwrap_or_default().warnings,
        may_deploy: visit.may_deploy(),
    };
    let mut parts = overview::parts(&survey, &problems, now());
    parts.extend([
        ("hosts", picture),
        ("charts", chart::charts(usage.as_ref(), is_day)),
    ]);
    Ok(parts)
}

/// Adds the newest figures of a host, if the visitor may see them.
async fn add_usage(daemon: &Daemon, host: &mut HostWithTasks) {
    let history = reads::usage(daemon, Kind::Node, &host.node.0.id.to_string(), false).await;
    host.usage = history.and_then(|history| history.points.into_iter().rfind(|point| point.is_known));
}

/// Returns why the worst services have not converged.
async fn reasons(daemon: &Daemon, services: &[CountedService]) -> BTreeMap<ServiceId, String> {
    let mut troubled = Vec::from_iter(services.iter().filter(|counted| counted.health().0 < Tone::Good));
    troubled.sort_by_key(|counted| counted.health().0);
    troubled.truncate(EXPLAINED_MAX);
    let mut calls = Vec::new();
    for CountedService { service, .. } in troubled {
        calls.push(async move {
            let filter = [format!("service={}", service.id)];
            let tasks = reads::tasks(daemon, &filter, 0, ERROR_TASKS_MAX).await.ok()?.rows;
            let tasks = Vec::from_iter(tasks.iter().map(|task| &**task));
            Some((
                service.id,
                client::status::reason(service.update.as_ref(), &tasks)?,
            ))
        });
    }
    join_all(calls).await.into_iter().flatten().collect()
}

/// Returns the hosts of the picture with their tasks. `running` is the number of ready tasks in the cluster.
async fn pictured(
    daemon: &Daemon,
    nodes: &[ListedNode],
    running: u64,
) -> Result<Vec<HostWithTasks>, PageError> {
    let mut nodes = nodes.to_vec();
    if nodes.len() > HOSTS_MAX {
        nodes.sort_by_key(|listed| node_health(listed).0);
        nodes.truncate(HOSTS_MAX);
    }
    if running <= u64::from(PICTURED_MAX) {
        let all = reads::tasks(daemon, &task_filters("", []), 0, PICTURED_MAX).await?;
        if all.total <= PICTURED_MAX {
            let host = |node: ListedNode| {
                let rows = Vec::from_iter(
                    all.rows
                        .iter()
                        .filter(|task| task.node == Some(node.0.id))
                        .cloned(),
                );
                let total = u32::try_from(rows.len()).unwrap_or(u32::MAX);
                HostWithTasks {
                    node,
                    tasks: ListPage { rows, total },
                    usage: None,
                }
            };
            return Ok(nodes.into_iter().map(host).collect());
        }
    }
    let share = PICTURED_MAX / u32::try_from(nodes.len().max(1)).unwrap_or(PICTURED_MAX);
    let mut calls = Vec::new();
    for node in nodes {
        calls.push(async move {
            let filters = task_filters("", [format!("node={}", node.0.id)]);
            let tasks = reads::tasks(daemon, &filters, 0, share).await?;
            Ok(HostWithTasks {
                node,
                tasks,
                usage: None,
            })
        });
    }
    try_join_all(calls).await
}
