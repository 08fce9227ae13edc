//! Answers a draft with its plan, its problems, or its deploy.

use axum::http::StatusCode;
use axum::response::{Html, IntoResponse, Redirect, Response};
use maud::{Html as Markup, html};
use model::access::Role;
use tokio::sync::Semaphore;

use super::form;
use super::steps::{DraftOutcome, StackDraft, as_typed};
use crate::error::PageError;
use crate::view::layout::{self, Section};
use crate::view::parts::{self, Tone};
use crate::visit::Visit;

/// Maximum number of files that are read at the same time. Each has a thread.
static READERS: Semaphore = Semaphore::const_new(4);

pub(super) fn page(visit: &Visit, draft: &StackDraft, content: Markup) -> Html<String> {
    if draft.opened.is_some() {
        let (title, back) = (
            format!("Edit: {}", parts::cut(&draft.name)),
            parts::path("stacks", &draft.name),
        );
        let content = html! { (parts::heading(&[(&draft.name, &back)], &title, html! {})) (content) };
        return layout::page(visit, Section::Stacks, &title, content);
    }
    let content = html! { (parts::heading(&[], "Deploy a stack", html! {})) (content) };
    layout::page(visit, Section::Deploy, "Deploy", content)
}

/// Spares the console the work for a file that the daemon would refuse.
pub(super) fn needs_role(visit: &Visit) -> Result<(), PageError> {
    visit.needs(Role::Deploy, "A deploy")
}

/// The warning for a stack that follows a repository.
pub(super) async fn following(visit: &Visit, name: &str) -> Markup {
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

/// Runs `work` on a thread of its own, because the parsers compute for a while without a pause.
pub(super) async fn parsing<T: Send + 'static>(
    work: impl FnOnce() -> T + Send + 'static,
) -> Result<T, PageError> {
    let permit = READERS.acquire().await;
    let work = tokio::task::spawn_blocking(move || {
        let _permit = permit;
        work()
    });
    work.await.map_err(|_| {
        PageError::new(
            StatusCode::INTERNAL_SERVER_ERROR,
            "The console failed while it read the file.",
        )
    })
}

pub(super) async fn respond(visit: &Visit, draft: StackDraft) -> Result<Response, PageError> {
    let client = visit.daemon.with_errors();
    let work = parsing(move || {
        let submitted = tokio::runtime::Handle::current().block_on(draft.submit(&client));
        (draft, submitted)
    });
    let (draft, (outcome, warnings)) = work.await?;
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
    let following = following(visit, &draft.name).await;
    let content = html! {
        (following)
        @for warning in &warnings { (parts::notice(Tone::Warn, parts::sentence(&as_typed(warning)))) }
        (answer)
        (form::editor(&draft, true))
    };
    Ok((status, page(visit, &draft, content)).into_response())
}
