//! The pages with one list each.

use std::time::Duration;

use axum::response::Response;
use client::time::now;
use maud::html;
use proto::control::StackHistoryRequest;
use proto::types::Kind;

use super::reads;
use crate::live::LivePage;
use crate::view::layout::Section;
use crate::view::paging::{PAGE_ROWS, PageQuery};
use crate::view::parts::{command, empty, heading};
use crate::view::{self, lists, node, stack};
use crate::visit::Visit;

/// Time between two updates of the traffic of routes and of the progress of volumes, which are not in the log.
const REPORTS_REFRESH: Duration = Duration::from_secs(3);

pub(super) async fn stacks(visit: Visit, query: PageQuery) -> Response {
    let page = LivePage::new(
        Section::Stacks,
        "Stacks",
        &[Kind::Service, Kind::Task, Kind::Stack],
    );
    page.show_with(visit, query, |visit, query| async move {
        let services = reads::services(&visit.daemon, &[], 0, 0).await?;
        let (transients, mut named) = reads::transient_and_followed(&visit.daemon).await;
        named.extend(transients.iter().map(|own| own.name.clone()));
        let list = query.select(stack::grouped(services.rows, named), |(name, _)| name.clone());
        let (rows, none) = (
            stack::list(&list.rows, &transients, now()),
            lists::nothing_runs("No stacks yet", visit.may_deploy()),
        );
        let mut parts = lists::page("Stacks", &query, &list, rows, none);
        parts.insert(1, ("setup", stack::setup(None, None, &visit.rights)));
        // Without a name, the history lists the removed stacks.
        let mut control = visit.daemon.control();
        let removed = reads::optional(
            &visit.daemon,
            control.stack_history(StackHistoryRequest::default()),
        )
        .await;
        parts.extend(removed.map(|reply| ("removed", stack::removed(reply.get_ref(), now()))));
        Ok(parts)
    })
    .await
}

pub(super) async fn services(visit: Visit, query: PageQuery) -> Response {
    let page = LivePage::new(Section::Services, "Services", &[Kind::Service, Kind::Task]);
    page.show_with(visit, query, |visit, query| async move {
        let filters = Vec::from_iter(reads::search_filter(&query));
        let list = reads::services(&visit.daemon, &filters, query.offset(), PAGE_ROWS).await?;
        let (rows, none) = (
            lists::services(&list.rows),
            lists::nothing_runs("No services yet", visit.may_deploy()),
        );
        Ok(lists::page("Services", &query, &list, rows, none))
    })
    .await
}

pub(super) async fn tasks(visit: Visit, query: PageQuery) -> Response {
    let page = LivePage::new(Section::Tasks, "Tasks", &[Kind::Task]);
    page.show_with(visit, query, |visit, query| async move {
        let (list, hosts) = tokio::join!(
            reads::task_page(&visit.daemon, &query, None),
            reads::hosts(&visit.daemon)
        );
        let list = lists::task_browser(&query, &list?, &hosts, now());
        Ok(vec![("head", heading(&[], "Tasks", html! {})), ("list", list)])
    })
    .await
}

pub(super) async fn nodes(visit: Visit, query: PageQuery) -> Response {
    let page = LivePage::new(Section::Nodes, "Nodes", &[Kind::Node, Kind::Task]);
    page.show_with(visit, query, |visit, query| async move {
        let list = query.select(reads::nodes(&visit.daemon).await?, |(node, ..)| {
            node.description.hostname.clone()
        });
        let none = empty(
            "No nodes to show",
            html! { p { "Your role does not include the nodes." } },
        );
        let mut parts = lists::page("Nodes", &query, &list, node::list(&list.rows), none);
        parts.insert(1, ("reboots", view::reboots::toolbar()));
        Ok(parts)
    })
    .await
}

pub(super) async fn routes(visit: Visit, query: PageQuery) -> Response {
    let page = LivePage::new(
        Section::Routes,
        "Routes",
        &[Kind::Service, Kind::Task, Kind::Certificate],
    );
    let page = page.every(REPORTS_REFRESH);
    page.show_with(visit, query, |visit, query| async move {
        let list = query.select(
            client::routes::list(&visit.daemon, &[]).await?.routes,
            client::routes::name,
        );
        let help = html! {
            p { "A route sends the requests for a host name to a service, with a certificate." }
            (command("rswarm service update --route-add shop.example.com shop_web"))
        };
        let (rows, none) = (lists::routes(&list.rows, now()), empty("No routes yet", help));
        let mut parts = lists::page("Routes", &query, &list, rows, none);
        parts.insert(
            1,
            ("problems", reads::problems_of(&visit.daemon, "route", None).await),
        );
        Ok(parts)
    })
    .await
}

pub(super) async fn volumes(visit: Visit, query: PageQuery) -> Response {
    let page = LivePage::new(
        Section::Volumes,
        "Volumes",
        &[Kind::Volume, Kind::Node, Kind::Task, Kind::Service],
    );
    let page = page.every(REPORTS_REFRESH);
    page.show_with(visit, query, |visit, query| async move {
        let all = client::stack::volumes_and_paths(&visit.daemon).await?;
        let list = query.select([all.volumes, all.paths].concat(), |volume| {
            volume.name.clone()
        });
        let none = empty(
            "No volumes yet",
            html! { p { "A volume appears here when a service mounts it by its name, and so does a host path that ties a service to a node." } },
        );
        let mut parts = lists::page("Volumes", &query, &list, view::volumes::list(&list.rows), none);
        parts.insert(
            1,
            (
                "problems",
                reads::problems_of(&visit.daemon, "volume", None).await,
            ),
        );
        Ok(parts)
    })
    .await
}
