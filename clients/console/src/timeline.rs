//! The page with the events of the cluster and of all nodes. Its filters and its position are in the URL.

use std::collections::VecDeque;

use axum::Router;
use axum::http::StatusCode;
use axum::response::{IntoResponse, Response};
use axum::routing::get;
use client::timeline::{Timeline, TimelineItem};
use maud::{Html as Markup, html};
use proto::control::Filter;
use proto::host::EventsRequest;

use crate::error::PageError;
use crate::form::FormFields;
use crate::times;
use crate::view::layout::{self, Section};
use crate::view::{parts, timeline as view, trouble};
use crate::visit::Visit;

/// Maximum number of events on a page.
const PAGE_EVENTS: usize = 200;

/// Returns the route of the page.
pub(crate) fn routes() -> Router {
    Router::new().route("/timeline", get(show))
}

async fn show(visit: Visit, query: FormFields) -> Response {
    let (status, found) = match search(&visit, &query).await {
        Ok(found) => (StatusCode::OK, found),
        Err(error) => {
            let info = visit.daemon.info().await.ok();
            (error.status, trouble::explain(&error, info.as_ref()))
        }
    };
    let content = html! { (parts::heading(&[], "Timeline", html! {})) (view::filters(&query)) (found) };
    (
        status,
        layout::page(&visit, Section::Timeline, "Timeline", content),
    )
        .into_response()
}

async fn search(visit: &Visit, query: &FormFields) -> Result<Markup, PageError> {
    let now_ns = client::time::now_ns();
    let (since_ns, until_ns) = times::period(view::since(query), query.get("until"), now_ns)?;
    let ends = [until_ns, query.number("before")?.unwrap_or(0)];
    let filters = view::conditions(query).map(|(key, value)| Filter {
        key: key.into(),
        value: value.into(),
    });
    let request = EventsRequest {
        since_ns,
        until_ns: ends.into_iter().filter(|ns| *ns > 0).fold(now_ns, u64::min),
        filters: filters.collect(),
        ..EventsRequest::default()
    };
    // The nodes have their events also while the cluster has no quorum.
    let mut timeline = Timeline::open(&visit.daemon.accepting_old(|_| {}), request).await?;
    let (mut newest_first, mut gaps, mut before) = (VecDeque::new(), Vec::new(), None);
    while let Some(item) = timeline.next().await? {
        match item {
            TimelineItem::Gap(text) => gaps.push(text),
            TimelineItem::Event(node, event) => newest_first.push_front((node, event)),
        }
        if newest_first.len() > PAGE_EVENTS {
            before = newest_first.pop_back().map(|(_, event)| event.time_ns);
        }
    }
    Ok(view::events(query, newest_first.make_contiguous(), before, &gaps))
}
