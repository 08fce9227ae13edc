//! The page of the audit log. Its filters and its position are in the URL.

use axum::Router;
use axum::http::StatusCode;
use axum::response::{IntoResponse, Response};
use axum::routing::get;
use maud::{Html as Markup, html};
use model::audit::AuditRecord;
use proto::control::ListAuditRequest;

use crate::error::PageError;
use crate::form::FormFields;
use crate::times;
use crate::view::layout::{self, Section};
use crate::view::{audit as view, parts, trouble};
use crate::visit::Visit;

/// Number of records on a page.
const PAGE_RECORDS: u32 = 50;

/// Returns the route of the page.
pub(crate) fn routes() -> Router {
    Router::new().route("/audit", get(show))
}

async fn show(visit: Visit, query: FormFields) -> Response {
    let (status, found) = match search(&visit, &query).await {
        Ok(found) => (StatusCode::OK, found),
        Err(error) => (error.status, trouble::explain(&error, None)),
    };
    let content = html! { (parts::heading(&[], "Audit log", html! {})) (view::filters(&query)) (found) };
    (status, layout::page(&visit, Section::Audit, "Audit log", content)).into_response()
}

async fn search(visit: &Visit, query: &FormFields) -> Result<Markup, PageError> {
    let (since_ns, until_ns) = times::period(query.get("since"), query.get("until"), client::time::now_ns())?;
    let request = ListAuditRequest {
        stack: query.get("stack").into(),
        who: query.get("who").into(),
        object: query.get("object").into(),
        since_ms: since_ns / 1_000_000,
        until_ms: query.number("before")?.unwrap_or(until_ns.div_ceil(1_000_000)),
        only_refused: !query.get("refused").is_empty(),
        limit: PAGE_RECORDS,
    };
    let reply = visit.daemon.audit().list_audit(request).await?.into_inner();
    let records = reply.records.into_iter().rev().map(AuditRecord::try_from);
    let mut records: Vec<_> = records.collect::<Result<_, _>>()?;
    let before = reply.has_earlier.then(|| end_page(&mut records)).flatten();
    Ok(view::records(query, &records, before, &reply.warnings))
}

/// Returns the time before which the next page begins. Records of one millisecond stay on one page, so that none is skipped.
fn end_page(newest_first: &mut Vec<AuditRecord>) -> Option<u64> {
    let oldest = newest_first.last()?.at;
    if newest_first.first()?.at == oldest {
        return Some(oldest.0);
    }
    newest_first.retain(|record| record.at != oldest);
    Some(oldest.0 + 1)
}

#[cfg(test)]
mod tests {
    use model::Timestamp;
    use model::audit::{Actor, AuditedObject};

    use super::*;

    fn record(at: u64, text: &str) -> AuditRecord {
        let text = || text.to_owned();
        AuditRecord {
            at: Timestamp(at),
            actor: Actor {
                name: text(),
                ..Actor::default()
            },
            action: text(),
            objects: vec![
                AuditedObject {
                    kind: text(),
                    name: text(),
                    stack: Some(text()),
                    changes: vec![text()]
                };
                9
            ],
            refusal: text(),
        }
    }

    #[test]
    fn a_page_does_not_end_within_a_millisecond() {
        for (times, kept, before) in [
            (&[9, 7, 7][..], 1, Some(8)),
            (&[7, 7], 2, Some(7)),
            (&[], 0, None),
        ] {
            let mut records = times.iter().map(|at| record(*at, "")).collect();
            assert_eq!(
                (end_page(&mut records), records.len()),
                (before, kept),
                "{times:?}"
            );
        }
    }

    #[test]
    fn hostile_text_stays_text_and_the_next_page_keeps_the_filters() {
        let (hostile, query) = (
            "\"><i>\u{1b}[2J",
            FormFields::parse(b"who=%22%3E%3Ci%3E&refused=on&before=9"),
        );
        let records = view::records(&query, &[record(1, hostile)], Some(5), &["<i>".into()]);
        let html = html! { (view::filters(&query)) (records) }.into_string();
        assert!(!html.contains("<i>") && !html.contains('\u{1b}'), "{html}");
        assert!(
            html.contains("/audit?who=%22%3E%3Ci%3E&amp;refused=on&amp;before=5"),
            "{html}"
        );
    }
}
