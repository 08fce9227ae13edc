//! Replaces the body of an error with a page of its route.

use std::future::poll_fn;
use std::pin::Pin;
use std::rc::Rc;

use bytes::Bytes;
use http::header::{ACCEPT, CONTENT_ENCODING, CONTENT_TYPE, LOCATION, SET_COOKIE};
use http::response::Parts;
use http::{HeaderValue, Request, Response, StatusCode};
use http_body::Body;
use ingress_core::{ProxyPage, RequestFacts, headers};

use crate::forward::{Delivery, Destination};
use crate::login::skip_arrived;
use crate::prepared_rules::PreparedRules;
use crate::reply::{ReplyContent, RequestRecord};
use crate::settings::STREAM_WINDOW;
use crate::upload::RequestBody;
use crate::worker::ProxyWorker;

/// The most bytes of a fetched page. A request may hold as much of any answer.
const MAX_PAGE: usize = STREAM_WINDOW as usize;
const HTML: &str = "text/html; charset=utf-8";

/// Gives an answer another body. Its type is HTML unless `content_type` names one.
pub(crate) fn set_page(answer: &mut Response<ReplyContent>, page: Bytes, content_type: Option<HeaderValue>) {
    headers::describe_page(
        answer.headers_mut(),
        content_type.unwrap_or(HeaderValue::from_static(HTML)),
    );
    *answer.body_mut() = ReplyContent::Own(page);
}

/// Gives an answer the page for its status. The answer stays as it is if the page cannot be fetched.
pub(crate) async fn replace_body(
    answer: &mut Response<ReplyContent>,
    rules: &PreparedRules,
    record: &RequestRecord,
    facts: &RequestFacts<'_>,
) {
    let (status, worker) = (answer.status(), &record.client.worker);
    let Some(index) = rules.spec.page_index(status) else {
        return;
    };
    let (page, content_type) = match &rules.spec.error_pages[index].1 {
        ProxyPage::Html(_) => (rules.pages[index].clone(), None),
        // The bound on the requests of one address also protects the server of the pages.
        ProxyPage::Fetched { .. } if !record.is_within_limit => return,
        ProxyPage::Fetched {
            pool,
            authority,
            path,
        } => {
            let path = path
                .replace("{status}", status.as_str())
                .replace("{url}", &facts.escaped_url());
            let page = Box::pin(fetch(worker, pool, authority, &path, status, facts));
            match tokio::time::timeout(worker.process.limits.error_page, page).await {
                Ok(Some((head, page))) => {
                    if head.status.is_redirection() {
                        follow_redirect(answer, &head);
                    }
                    (page, head.headers.get(CONTENT_TYPE).cloned())
                }
                Ok(None) | Err(_) => return,
            }
        }
    };
    if let ReplyContent::Backend(body) = answer.body_mut() {
        skip_arrived(body).await;
    }
    set_page(answer, page, content_type);
}

/// Sends the visitor where a sign-in page does, with the cookies that its login needs.
fn follow_redirect(answer: &mut Response<ReplyContent>, page: &Parts) {
    *answer.status_mut() = StatusCode::FOUND;
    let own = answer.headers_mut();
    own.remove(LOCATION);
    for name in [LOCATION, SET_COOKIE] {
        for value in page.headers.get_all(&name) {
            own.append(&name, value.clone());
        }
    }
}

/// Returns a whole page with its head. The server gets only the host and the scheme of the client's request.
async fn fetch(
    worker: &Rc<ProxyWorker>,
    pool: &str,
    authority: &str,
    path: &str,
    status: StatusCode,
    facts: &RequestFacts<'_>,
) -> Option<(Parts, Bytes)> {
    let path = path.strip_prefix('/').unwrap_or(path);
    let question = Request::get(format!("/{path}"))
        .header(ACCEPT, "text/html")
        .header(headers::X_FORWARDED_HOST, facts.host)
        .header(
            headers::X_FORWARDED_PROTO,
            if facts.is_https { "https" } else { "http" },
        );
    let mut question = question.body(RequestBody::default()).ok()?;
    let to = Destination {
        pool,
        authority: authority.parse().ok()?,
        timeout: None,
        sticky: None,
    };
    let mut delivery = Delivery::default();
    let (head, mut body) = delivery.send(worker, &mut question, to).await.ok()?.into_parts();
    // Some servers send each page with the status that it describes.
    let is_page = [StatusCode::OK, status].contains(&head.status);
    let leads_to_login = status == StatusCode::UNAUTHORIZED
        && head.status.is_redirection()
        && head.headers.contains_key(LOCATION);
    if !(is_page || leads_to_login) || head.headers.contains_key(CONTENT_ENCODING) {
        return None;
    }
    let mut page = Vec::<u8>::new();
    while let Some(frame) = poll_fn(|cx| Pin::new(&mut body).poll_frame(cx)).await {
        let data = frame.ok()?.into_data().unwrap_or_default();
        if page.len() + data.len() > MAX_PAGE {
            return None;
        }
        page.extend_from_slice(&data);
    }
    Some((head, page.into()))
}
