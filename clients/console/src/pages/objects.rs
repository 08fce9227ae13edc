//! The pages of one stack, one task and one node.

use axum::extract::Path;
use axum::response::{Html, Response};
use client::container_states::ContainerStates;
use client::time::now;
use maud::html;
use model::object::Object;
use proto::control::{CompareStackRequest, StackHistoryRequest, StackPoint, stack_point};
use proto::types::Kind;

use super::belongings;
use super::reads::{self, optional};
use crate::error::PageError;
use crate::live::LivePage;
use crate::view::health::host_names;
use crate::view::layout::{self, Section};
use crate::view::paging::{PAGE_ROWS, PageQuery, pager};
use crate::view::parts::card;
use crate::view::{chart, lists, node, revisions, stack, task};
use crate::visit::Visit;

pub(super) async fn stack(visit: Visit, Path(name): Path<String>, query: PageQuery) -> Response {
    let page = LivePage::new(Section::Stacks, &name, &[Kind::Service, Kind::Task, Kind::Stack]);
    page.show_with(visit, (name, query), |visit, (name, query)| async move {
        let (daemon, filter) = (&visit.daemon, [format!("stack={name}")]);
        let (mut control, request) = (daemon.control(), StackHistoryRequest { namespace: name.clone(), to: None });
        let services = reads::services(daemon, &filter, query.offset(), PAGE_ROWS).await?;
        let (volumes, routes, followed, history, quota, usage) = tokio::join!(
            belongings::volumes(daemon, &services.rows, Some(name.as_str())),
            belongings::routes(daemon, &services.rows, &name),
            reads::followed(daemon, &name),
            optional(daemon, control.stack_history(request)),
            reads::quota(daemon, &name),
            reads::usage(daemon, Kind::Stack, &name, query.is_day),
        );
        let history = history.map(tonic::Response::into_inner).unwrap_or_default();
        // A parent has no services.
        let mut children = if services.total == 0 { reads::transient_and_followed(daemon).await.0 } else { Vec::new() };
        let is_claimed = children.iter().any(|own| own.name == name);
        children.retain(|own| own.parent.as_ref() == Some(&name));
        if services.total == 0 && history.revisions.is_empty() && followed.is_none() && children.is_empty() && !is_claimed {
            return Err(PageError::not_found(format!("There is no stack {name}.")));
        }
        let list = html! { @if services.total > 0 { (card("Services", lists::services(&services.rows))) (pager(&query, services.total)) } };
        Ok(vec![
            ("head", stack::head(&name, &services.rows, &history, &visit.rights)),
            ("problems", reads::problems_of(daemon, "stack", Some(&name)).await),
            ("origin", stack::origin(&history, followed.as_ref(), now())),
            ("services", list),
            ("children", stack::children(&children, now())),
            ("setup", stack::setup(Some(name.as_str()), followed.as_ref().map(|own| &own.0), &visit.rights)),
            ("quota", quota),
            ("routes", routes),
            ("volumes", volumes),
            ("charts", chart::charts(usage.as_ref(), query.is_day)),
            ("history", stack::history(&history, &visit.rights, now())),
        ])
    })
    .await
}

pub(super) async fn stack_revision(
    visit: Visit,
    Path((name, number)): Path<(String, u64)>,
) -> Result<Html<String>, PageError> {
    let title = format!("Revision {number} of {name}");
    let point = Some(stack_point::Point::Revision(number));
    let request = CompareStackRequest {
        namespace: name,
        point: Some(StackPoint { point }),
        with_present: false,
    };
    let reply = visit.daemon.control().compare_stack(request).await?.into_inner();
    let mut objects = Vec::new();
    for versions in reply.objects {
        let before = versions.before.map(Object::try_from).transpose()?;
        objects.push([before, versions.after.map(Object::try_from).transpose()?]);
    }
    let content = revisions::differences(&reply.revision.unwrap_or_default(), &objects, now());
    Ok(layout::page(&visit, Section::Stacks, &title, content))
}

pub(super) async fn task(visit: Visit, Path(id): Path<String>) -> Response {
    let page = LivePage::new(Section::Tasks, "Task", &[Kind::Task]);
    page.show_with(visit, id, |visit, id| async move {
        let shown = reads::task(&visit.daemon, &id).await?;
        let (stack, hosts) = tokio::join!(
            reads::stack_of_task(&visit.daemon, &shown),
            reads::hosts(&visit.daemon)
        );
        let states = ContainerStates::of(&visit.daemon, &[&*shown]).await;
        let containers = task::containers(&shown, &states, visit.rights.role_in(stack.as_deref()), now());
        Ok(vec![
            (
                "head",
                task::head(&shown, stack.as_deref(), &visit.rights, "Overview"),
            ),
            (
                "details",
                html! { (task::details(&shown, &hosts, now())) (containers) },
            ),
        ])
    })
    .await
}

pub(super) async fn node(visit: Visit, Path(reference): Path<String>, query: PageQuery) -> Response {
    let page = LivePage::new(Section::Nodes, "Node", &[Kind::Node, Kind::Task, Kind::Volume]);
    page.show_with(
        visit,
        (reference, query),
        |visit, (reference, query)| async move {
            let daemon = &visit.daemon;
            let id = daemon.get(Kind::Node, &reference).await?.key().id_text();
            let (nodes, tasks, usage) = tokio::join!(
                reads::nodes(daemon),
                reads::task_page(daemon, &query, Some(format!("node={id}"))),
                reads::usage(daemon, Kind::Node, &id, query.is_day),
            );
            let nodes = nodes?;
            let listed = (nodes.iter().find(|(node, ..)| node.id.to_string() == id))
                .ok_or_else(|| PageError::not_found("The node has left the cluster."))?;
            Ok(vec![
                ("head", node::head(listed, &visit.rights)),
                (
                    "problems",
                    reads::problems_of(daemon, "node", Some(&listed.0.description.hostname)).await,
                ),
                ("drain", super::drain::of(&visit, &listed.0).await?),
                ("details", node::details(listed, now())),
                ("charts", chart::charts(usage.as_ref(), query.is_day)),
                (
                    "tasks",
                    lists::task_browser(
                        &query,
                        &tasks?,
                        &host_names(nodes.iter().map(|(node, ..)| &**node)),
                        now(),
                    ),
                ),
            ])
        },
    )
    .await
}
