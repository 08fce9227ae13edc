//! The page that deploys a stack file: first it shows the plan, and then it applies exactly that plan.

mod form;
mod steps;
mod texts;

use axum::Router;
use axum::body::{Body, HttpBody};
use axum::extract::Query;
use axum::http::StatusCode;
use axum::response::{Html, IntoResponse, Redirect, Response};
use axum::routing::get;
use client::stack::OpenedStack;
use maud::{Markup, html};
use model::access::Role;
use serde::Deserialize;
use tokio::sync::Semaphore;

use crate::error::PageError;
use crate::view::layout::{self, Section};
use crate::view::parts::{self, Tone};
use crate::visit::Visit;
use steps::{DraftOutcome, FILE, FOLDER, StackDraft};
use texts::FormTexts;

/// Maximum size of the form's request, in bytes. The encoding turns a line end into six bytes.
const BODY_MAX: usize = 4 * form::TEXTS_MAX;
/// Maximum number of files that are read at the same time. Each has a thread.
static READERS: Semaphore = Semaphore::const_new(4);

#[derive(Deserialize)]
struct DeployQuery {
    /// The stack whose source fills the form.
    stack: Option<String>,
}

/// Returns the route of the page.
pub(crate) fn routes() -> Router {
    Router::new().route("/deploy", get(open).post(submit))
}

fn page(visit: &Visit, content: Markup) -> Html<String> {
    let content = html! { (parts::heading(&[], "Deploy a stack", html! {})) (content) };
    layout::page(visit, Section::Deploy, "Deploy", content)
}

/// Spares the console the work for a file that the daemon would refuse.
fn needs_role(visit: &Visit) -> Result<(), PageError> {
    if visit.rights.strongest() >= Some(Role::Deploy) {
        return Ok(());
    }
    let message = "A deploy needs the role deploy for its stack. An administrator can grant it.";
    Err(PageError::new(StatusCode::FORBIDDEN, message))
}

async fn open(visit: Visit, Query(query): Query<DeployQuery>) -> Result<Html<String>, PageError> {
    needs_role(&visit)?;
    let Some(name) = query.stack else {
        return Ok(page(&visit, form::editor(&StackDraft::default(), false)));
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
            @if !source.omitted.is_empty() { "Left out, because they hold secrets: " (parts::cut(&source.omitted.join(", "))) "." }
        }
    };
    let following = following(&visit, &draft.name).await;
    Ok(page(
        &visit,
        html! { (following) p.muted { (note) } (form::editor(&draft, false)) },
    ))
}

/// The warning for a stack that follows a repository.
async fn following(visit: &Visit, name: &str) -> Markup {
    let Some((follow, _)) = crate::pages::followed(&visit.daemon, name).await else {
        return html! {};
    };
    let when = if follow.paused.is_empty() {
        ""
    } else {
        " once the following is resumed"
    };
    parts::notice(
        Tone::Warn,
        format!(
            "This stack follows {}. The next commit replaces your edit{when}.",
            follow.source()
        ),
    )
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
    let (client, permit) = (visit.daemon.with_errors(), READERS.acquire().await);
    // The parsers compute for a while without a pause.
    let work = tokio::task::spawn_blocking(move || {
        let _permit = permit;
        let submitted = tokio::runtime::Handle::current().block_on(draft.submit(&client));
        (draft, submitted)
    });
    let failed = |_| {
        PageError::new(
            StatusCode::INTERNAL_SERVER_ERROR,
            "The console failed while it read the file.",
        )
    };
    let (draft, (outcome, warnings)) = work.await.map_err(failed)?;
    let (status, answer) = match &outcome {
        DraftOutcome::Deployed => {
            return Ok(Redirect::to(&parts::path("stacks", &draft.name)).into_response());
        }
        DraftOutcome::Unchanged => (
            StatusCode::OK,
            parts::card(&format!("Stack {}: nothing to do.", draft.name), html! {}),
        ),
        DraftOutcome::Planned { plan, index, saves } => (
            draft.index.map_or(StatusCode::OK, |_| StatusCode::CONFLICT),
            form::plan(&draft, plan, *index, *saves),
        ),
        DraftOutcome::Failed(error) => (StatusCode::UNPROCESSABLE_ENTITY, form::failure(&draft, error)),
    };
    let following = following(&visit, &draft.name).await;
    let content = html! {
        (following)
        @for warning in &warnings { (parts::notice(Tone::Warn, parts::sentence(warning))) }
        (answer)
        (form::editor(&draft, true))
    };
    Ok((status, page(&visit, content)).into_response())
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
