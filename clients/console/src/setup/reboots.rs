//! The page of the round of reboots, and its forms: begin a round, and cancel it.

use std::time::Duration;

use axum::Router;
use axum::response::{IntoResponse, Redirect, Response};
use axum::routing::get;
use maud::{Html as Markup, html};
use model::access::Role;
use proto::control::{CancelRebootsRequest, GetRebootsRequest, RebootNodesReply, RebootNodesRequest};
use proto::types::Kind;

use crate::error::PageError;
use crate::form::FormFields;
use crate::live::LivePage;
use crate::view::layout::Section;
use crate::view::reboots::{self as view, BEGIN, CANCEL, PAGE};
use crate::visit::Visit;

/// Time between two updates of what a turn waits for, which is not in the log.
const WAITS_REFRESH: Duration = Duration::from_secs(2);

pub(super) fn routes() -> Router {
    Router::new()
        .route(PAGE, get(round))
        .route(BEGIN, get(show_begin).post(begin))
        .route(CANCEL, get(show_cancel).post(cancel))
}

async fn round(visit: Visit) -> Response {
    let page = LivePage::new(Section::Nodes, "Reboots", &[Kind::Node]).every(WAITS_REFRESH);
    page.show(visit, |visit| async move {
        let round = visit.daemon.reboots().get_reboots(GetRebootsRequest {}).await?;
        Ok(view::page(round.get_ref(), &visit.rights, client::time::now()))
    })
    .await
}

fn page(visit: &Visit, title: &str, error: Option<&PageError>, form: Markup) -> Response {
    super::page(visit, Section::Nodes, ("Reboots", PAGE), title, error, form)
}

async fn ask(visit: &Visit, fields: &FormFields, dry_run: bool) -> Result<RebootNodesReply, PageError> {
    let node = Some(fields.get("node")).filter(|node| !node.is_empty());
    let request = RebootNodesRequest {
        references: Vec::from_iter(node.map(str::to_owned)),
        all: node.is_none() && fields.has("all", "on"),
        dry_run,
    };
    Ok(visit.daemon.reboots().reboot_nodes(request).await?.into_inner())
}

async fn show_begin(visit: Visit, query: FormFields) -> Response {
    match ask(&visit, &query, true).await {
        Ok(preview) if preview.was_running => Redirect::to(PAGE).into_response(),
        Ok(preview) => {
            let form = view::begin_form(query.get("node"), &preview);
            page(&visit, "Reboot hosts", None, form)
        }
        Err(error) => page(&visit, "Reboot hosts", Some(&error), html! {}),
    }
}

async fn begin(visit: Visit, fields: FormFields) -> Response {
    match ask(&visit, &fields, false).await {
        // That page follows the round, and tells its result.
        Ok(_) => Redirect::to(PAGE).into_response(),
        Err(error) => page(&visit, "Reboot hosts", Some(&error), html! {}),
    }
}

async fn show_cancel(visit: Visit) -> Response {
    match visit.needs(Role::Admin, "The end of a round") {
        Ok(()) => page(&visit, "Cancel the round", None, view::cancel_form()),
        Err(error) => page(&visit, "Cancel the round", Some(&error), html! {}),
    }
}

async fn cancel(visit: Visit) -> Response {
    let cancelled = visit
        .daemon
        .reboots()
        .cancel_reboots(CancelRebootsRequest {})
        .await;
    match cancelled.map_err(PageError::from) {
        Ok(_) => Redirect::to(PAGE).into_response(),
        Err(error) => page(&visit, "Cancel the round", Some(&error), view::cancel_form()),
    }
}
