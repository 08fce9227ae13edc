//! The pages of one stack, one task and one node.

use axum::extract::Path;
use axum::response::Response;
use client::time::now;
use maud::html;
use proto::control::StackHistoryRequest;
use proto::types::Kind;

use super::belongings;
use super::reads::{self, optional};
use crate::error::PageError;
use crate::live::LivePage;
use crate::view::health::host_names;
use crate::view::layout::Section;
use crate::view::paging::{PAGE_ROWS, PageQuery, pager};
use crate::view::parts::card;
use crate::view::{chart, lists, node, stack, task};
use crate::visit::Visit;

pub(super) async fn stack(visit: Visit, Path(name): Path<String>, query: PageQuery) -> Response {
    let page = LivePage::new(Section::Stacks, &name, &[Kind::Service, Kind::Task, Kind::Stack]);
    page.show_with(visit, (name, query), |visit, (name, query)| async move {
        let (daemon, filter) = (&visit.daemon, [format!("stack={name}")]);
        let (mut control, request) = (daemon.control(), StackHistoryRequest { namespace: name.clone(), to: None });
        let services = reads::services(daemon, &filter, query.offset(), PAGE_ROWS).await?;
        let (volumes, routes, followed, history, usage) = tokio::join!(
            belongings::volumes(daemon, &services.rows, Some(name.as_str())),
            belongings::routes(daemon, &services.rows, &name),
            reads::followed(daemon, &name),
            optional(daemon, control.stack_history(request)),
            reads::usage(daemon, Kind::Stack, &name, query.is_day),
        );
        let history = history.map(tonic::Response::into_inner).unwrap_or_default();
        if services.total == 0 && history.revisions.is_empty() && followed.is_none() {
            return Err(PageError::not_found(format!("There is no stack {name}.")));
        }
        let list = html! { @if services.total > 0 { (card("Services", lists::services(&services.rows))) (pager(&query, services.total)) } };
        Ok(vec![
            ("head", stack::head(&name, &services.rows, &visit.rights)),
            ("origin", stack::origin(&history, followed.as_ref(), now())),
            ("services", list),
            ("routes", routes),
            ("volumes", volumes),
            ("charts", chart::charts(usage.as_ref(), query.is_day)),
            ("history", stack::history(&history, &visit.rights, now())),
        ])
    })
    .await
}

pub(super) async fn task(visit: Visit, Path(id): Path<String>) -> Response {
    let page = LivePage::new(Section::Tasks, "Task", &[Kind::Task]);
    page.show_with(visit, id, |visit, id| async move {
        let shown = reads::task(&visit.daemon, &id).await?;
        let (stack, hosts) = tokio::join!(
            reads::stack_of_task(&visit.daemon, &shown),
            reads::hosts(&visit.daemon)
        );
        Ok(vec![
            (
                "head",
                task::head(&shown, stack.as_deref(), &visit.rights, "Overview"),
            ),
            ("details", task::details(&shown, &hosts, now())),
        ])
    })
    .await
}

pub(super) async fn node(visit: Visit, Path(reference): Path<String>, query: PageQuery) -> Response {
    let page = LivePage::new(Section::Nodes, "Node", &[Kind::Node, Kind::Task]);
    page.show_with(
        visit,
        (reference, query),
        |visit, (reference, query)| async move {
            let daemon = &visit.daemon;
            let id = daemon.get(Kind::Node, &reference).await?.key().id_text();
            let (nodes, tasks, usage) = tokio::join!(
                daemon.nodes(&[]),
                reads::task_page(daemon, &query, Some(format!("node={id}"))),
                reads::usage(daemon, Kind::Node, &id, query.is_day),
            );
            let nodes = nodes?;
            let listed = (nodes.iter().find(|(node, _)| node.id.to_string() == id))
                .ok_or_else(|| PageError::not_found("The node has left the cluster."))?;
            Ok(vec![
                ("head", node::head(listed, &nodes, &visit.rights)),
                ("details", node::details(listed, now())),
                ("charts", chart::charts(usage.as_ref(), query.is_day)),
                (
                    "tasks",
                    lists::task_browser(&query, &tasks?, &host_names(&nodes), now()),
                ),
            ])
        },
    )
    .await
}
