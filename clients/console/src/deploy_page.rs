//! The page that deploys a stack file: first it shows the plan, and then it applies exactly that plan.

mod answer;
mod form;
mod setting;
mod steps;
mod texts;

use axum::Router;
use axum::body::{Body, HttpBody};
use axum::extract::Query;
use axum::http::StatusCode;
use axum::response::{Html, Response};
use axum::routing::get;
use client::stack::OpenedStack;
use maud::html;
use serde::Deserialize;

use crate::error::PageError;
use crate::view::parts;
use crate::visit::Visit;
use answer::{following, needs_role, page};
use steps::{FILE, FOLDER, StackDraft};
use texts::FormTexts;

/// Maximum size of the form's request, in bytes. The encoding turns a line end into six bytes.
const BODY_MAX: usize = 4 * form::TEXTS_MAX;

#[derive(Deserialize)]
struct DeployQuery {
    /// The stack whose source fills the form.
    stack: Option<String>,
}

/// Returns the routes of the editor, and of its short form for one setting.
pub(crate) fn routes() -> Router {
    Router::new().route("/deploy", get(open).post(submit)).route(
        "/services/{name}/change",
        get(setting::open).post(setting::submit),
    )
}

async fn open(visit: Visit, Query(query): Query<DeployQuery>) -> Result<Html<String>, PageError> {
    needs_role(&visit)?;
    let Some(name) = query.stack else {
        let draft = StackDraft::default();
        return Ok(page(&visit, &draft, form::editor(&draft, false)));
    };
    let stack = OpenedStack::read(&visit.daemon, &name, (FOLDER, FILE)).await?;
    let (source, texts) = (&stack.source, FormTexts::of(&stack.source));
    let draft = StackDraft {
        name,
        path: source.compose_files.first().cloned(),
        opened: Some(texts.fingerprint()),
        texts,
        ..StackDraft::default()
    };
    let note = html! {
        "Only the settings that you change are deployed. "
        @if stack.is_export {
            "The cluster keeps no files of this stack, so this one was written from its services. Settings that it lacks stay as they are. "
            a href="/deploy" { "Deploy a whole file instead." }
        } @else {
            "These files are from " (source.place()) ". The next deploy of other files replaces your edit. "
            @if stack.is_changed { "Commands have changed the services since, and those changes stay. " }
            @if !source.omitted.is_empty() { "Left out, because they hold secrets or were missing: " (parts::cut(&source.omitted.join(", "))) "." }
        }
    };
    let following = following(&visit, &draft.name).await;
    Ok(page(
        &visit,
        &draft,
        html! { (following) p.muted { (note) } (form::editor(&draft, false)) },
    ))
}

async fn read_form(body: Body) -> Result<StackDraft, PageError> {
    let too_large = || {
        let most = form::TEXTS_MAX >> 10;
        let message =
            format!("The console takes {most} KiB at most: deploy larger files with `rswarm stack deploy`.");
        PageError::new(StatusCode::PAYLOAD_TOO_LARGE, message)
    };
    if body.size_hint().lower() > BODY_MAX as u64 {
        return Err(too_large());
    }
    let body = axum::body::to_bytes(body, BODY_MAX)
        .await
        .map_err(|_| too_large())?;
    Ok(StackDraft::from_form(&body))
}

async fn submit(visit: Visit, body: Body) -> Result<Response, PageError> {
    needs_role(&visit)?;
    let draft = read_form(body).await?;
    answer::respond(&visit, draft).await
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;
    use std::sync::atomic::{AtomicUsize, Ordering};

    use futures::StreamExt;

    use super::*;

    #[tokio::test]
    async fn a_huge_upload_is_refused_before_its_end() {
        let pieces = Arc::new(AtomicUsize::new(0));
        let counted = pieces.clone();
        let gigabyte = futures::stream::iter(0..1024).map(move |_| {
            counted.fetch_add(1, Ordering::Relaxed);
            Ok::<_, std::io::Error>(vec![b'a'; 1 << 20])
        });
        let error = read_form(Body::from_stream(gigabyte)).await.unwrap_err();
        assert_eq!((error.status.as_u16(), pieces.load(Ordering::Relaxed)), (413, 3));
    }
}
