//! The page that deploys a stack file: first it shows the plan, and then it applies exactly that plan.

mod form;
mod present;
mod steps;

use axum::Router;
use axum::body::{Body, HttpBody};
use axum::extract::Query;
use axum::http::StatusCode;
use axum::response::{Html, IntoResponse, Redirect, Response};
use axum::routing::get;
use maud::{Markup, html};
use model::access::Role;
use serde::Deserialize;
use tokio::sync::Semaphore;

use crate::error::PageError;
use crate::view::layout::{self, Section};
use crate::view::parts::{self, Tone};
use crate::visit::Visit;
use steps::{DraftOutcome, StackDraft};

/// Maximum size of the form's request, in bytes. The encoding turns a line end into six bytes.
const BODY_MAX: usize = 4 * form::TEXTS_MAX;
/// Maximum number of files that are read at the same time. Each has a thread.
static READERS: Semaphore = Semaphore::const_new(4);

#[derive(Deserialize)]
struct DeployQuery {
    /// The stack whose present definition fills the form.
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
        return Ok(page(&visit, form::editor(&StackDraft::default())));
    };
    let draft = present::draft(&visit.daemon, name).await?;
    let note = match draft.file.as_str() {
        "" => "The cluster keeps no file for this stack. Paste or upload yours.",
        _ => {
            "This file was made from the running services. It lacks most settings that only rswarm has, such as autoscale: the plan shows what would be lost. If you have the original file, use that."
        }
    };
    Ok(page(
        &visit,
        html! { (parts::notice(Tone::Warn, note)) (form::editor(&draft)) },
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
        DraftOutcome::Planned { plan, index } if draft.index.is_some() => {
            (StatusCode::CONFLICT, form::plan(&draft, plan, *index))
        }
        DraftOutcome::Planned { plan, index } => (StatusCode::OK, form::plan(&draft, plan, *index)),
        DraftOutcome::Failed(error) => (StatusCode::UNPROCESSABLE_ENTITY, form::failure(error)),
    };
    let content = html! {
        @for warning in &warnings { (parts::notice(Tone::Warn, parts::sentence(warning))) }
        (answer)
        (form::editor(&draft))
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
