//! Carries out each form once. If a login sends its last form again, the second request gets the answer of the first.

use std::collections::BTreeMap;
use std::time::Duration;

use axum::body::{Body, Bytes};
use axum::extract::Request;
use axum::http::{Method, StatusCode};
use axum::middleware::Next;
use axum::response::Response;
use axum::{RequestExt, http};
use parking_lot::Mutex;
use sha2::{Digest, Sha256};
use tokio::sync::{Semaphore, watch};

use crate::error::PageError;
use crate::visit::Visit;
use crate::{form, receipts};

/// The header with which the script sends a form. Its value differs for each loaded page, so a form of a new page is never a repetition.
const SCRIPT_HEADER: &str = "rswarm-form";
/// Time for which the answer to a change is repeated. It is short, because a new form looks like a repetition without the script.
const REPEATED_FOR: Duration = Duration::from_secs(10);

/// Maximum number of forms that are carried out at the same time. Their work goes on when the browser has left. Further ones wait.
static WORKERS: Semaphore = Semaphore::const_new(256);
/// The last form of each login.
static LAST_FORMS: Mutex<BTreeMap<[u8; 32], Submission>> = Mutex::new(BTreeMap::new());

type FormAnswer = http::Response<Bytes>;

struct Submission {
    /// The digest of the page, the URL and the fields. Nothing else of a form is kept, since it may have a password.
    digest: [u8; 32],
    /// It has no value during the work, and is closed when the answer is no longer repeated.
    answer: watch::Receiver<Option<FormAnswer>>,
}

impl Submission {
    fn is_repeated(&self) -> bool {
        self.answer.has_changed().is_ok()
    }
}

/// The layer around all pages. A handler tells of a change by a redirect or by the status 201. After any other answer, such as an
/// error or a plan, the same form is carried out again.
pub(crate) async fn once(mut request: Request, next: Next) -> Result<Response, PageError> {
    if request.method() != Method::POST {
        return Ok(next.run(request).await);
    }
    // A login that has ended gets no earlier answer either.
    let visit: Visit = request.extract_parts().await?;
    let login = visit.key;
    request.extensions_mut().insert(visit);
    let (head, body) = request.into_parts();
    let body = form::read_body(body, form::LARGEST_FORM_MAX).await?;
    let page = head.headers.get(SCRIPT_HEADER).cloned();
    let digest = Sha256::new()
        .chain_update(format!("{page:?} {} ", head.uri))
        .chain_update(&body);
    let work = async move {
        let response = next.run(Request::from_parts(head, Body::from(body))).await;
        let (head, body) = response.into_parts();
        let body = axum::body::to_bytes(body, usize::MAX).await;
        FormAnswer::from_parts(head, body.unwrap_or_default())
    };
    let mut answer = answer_of(login, digest.finalize().into(), work).await?;
    if answer.status().is_redirection() {
        receipts::show_again(login);
        // The script cannot read the target of a redirect.
        if page.is_some() {
            *answer.status_mut() = StatusCode::NO_CONTENT;
        }
    }
    Ok(answer.map(Body::from))
}

/// Returns the answer of `work`, or that of the last form of the login if it has the same digest.
async fn answer_of(
    login: [u8; 32],
    digest: [u8; 32],
    work: impl Future<Output = FormAnswer> + Send + 'static,
) -> Result<FormAnswer, PageError> {
    let permit = WORKERS.acquire().await;
    let (send, mut answer) = watch::channel(None);
    let is_new = {
        let mut forms = LAST_FORMS.lock();
        let same = (forms.get(&login)).filter(|last| last.digest == digest && last.is_repeated());
        let is_new = same.is_none();
        answer = same.map_or(answer, |last| last.answer.clone());
        let answer = answer.clone();
        forms.insert(login, Submission { digest, answer });
        is_new
    };
    if is_new {
        receipts::forget_shown(login);
        // A browser cancels its first request when it sends the second.
        tokio::spawn(async move {
            let made = work.await;
            drop(permit);
            let has_changed = made.status().is_redirection() || made.status() == StatusCode::CREATED;
            send.send_replace(Some(made));
            if has_changed {
                tokio::time::sleep(REPEATED_FOR).await;
            }
            drop(send);
            LAST_FORMS.lock().retain(|_, last| last.is_repeated());
        });
    }
    let made = answer.wait_for(Option::is_some).await;
    made.ok().and_then(|made| made.clone()).ok_or_else(|| {
        let message = "The console failed while it carried out the form, so the result is not known.";
        PageError::new(StatusCode::INTERNAL_SERVER_ERROR, message)
    })
}

#[cfg(test)]
mod tests {
    use futures::FutureExt;

    use super::*;

    /// Sends a form whose work takes a second, and returns the text of its answer.
    async fn send(login: u8, form: u8, status: u16, text: &'static str) -> Bytes {
        let work = async move {
            tokio::time::sleep(Duration::from_secs(1)).await;
            let answer = http::Response::builder().status(status);
            answer.body(Bytes::from(text)).unwrap()
        };
        let answer = answer_of([login; 32], [form; 32], work).await;
        answer.unwrap().into_body()
    }

    #[tokio::test(start_paused = true)]
    async fn only_the_last_change_of_the_same_login_is_repeated_and_not_for_long() {
        assert!(send(7, 1, 303, "cancelled").now_or_never().is_none());
        for (name, login, form, status, wanted) in [
            ("during the work", 7, 1, 409, "cancelled"),
            ("after the work", 7, 1, 409, "cancelled"),
            ("another login", 8, 1, 303, "another login"),
            ("an error", 7, 2, 502, "an error"),
            ("a plan", 7, 2, 200, "a plan"),
            ("a token", 7, 2, 201, "a token"),
            ("the token again", 7, 2, 201, "a token"),
            ("after another form", 7, 1, 303, "after another form"),
        ] {
            assert_eq!(send(login, form, status, name).await, wanted, "{name}");
        }
        tokio::time::advance(2 * REPEATED_FOR).await;
        assert_eq!(send(7, 3, 400, "later").await, "later");
        assert!(!LAST_FORMS.lock().contains_key(&[8; 32]));
    }
}
