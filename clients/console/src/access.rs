//! The page about access: the visitor's own rights, and for administrators the tokens, issuers, grants and policies.

use axum::Router;
use axum::http::StatusCode;
use axum::response::{Html, IntoResponse, Response};
use axum::routing::get;
use maud::{Html as Markup, html};
use model::policy::Policy;
use proto::control::{CreateTokenRequest, ListPoliciesRequest, NewToken, WhoAmIRequest};

use crate::error::PageError;
use crate::form::FormFields;
use crate::view::layout::{self, Section};
use crate::view::{access as view, parts};
use crate::visit::Visit;

/// Returns the routes of the page, and of its forms for a new token and a new invitation.
pub(crate) fn routes() -> Router {
    let form = |is_invitation| {
        get(move |visit| async move {
            new_page(
                &visit,
                is_invitation,
                view::order(is_invitation, &FormFields::parse(&[]), ""),
            )
        })
        .post(move |visit, fields| create(visit, is_invitation, fields))
    };
    Router::new()
        .route("/access", get(show))
        .route("/access/token", form(false))
        .route("/access/invitation", form(true))
}

async fn show(visit: Visit, query: FormFields) -> Result<Html<String>, PageError> {
    let (daemon, now) = (&visit.daemon, client::time::now());
    let identity = daemon.tokens().who_am_i(WhoAmIRequest {}).await?.into_inner();
    let policies = daemon
        .policies()
        .list_policies(ListPoliciesRequest::default())
        .await?;
    let policies: Vec<Policy> = policies
        .into_inner()
        .policies
        .into_iter()
        .map(Into::into)
        .collect();
    let records = match visit.rights.is_admin() {
        true => Some(client::tokens::access_records(daemon).await?),
        false => None,
    };
    let content = html! {
        (view::head(&visit.rights))
        (view::own(&identity, &visit.rights, now))
        @if let Some(records) = &records { (view::records(records, &identity.token_id, query.get("q"), now)) }
        (view::policies(&policies))
    };
    Ok(layout::page(&visit, Section::Access, "Access", content))
}

fn new_page(visit: &Visit, is_invitation: bool, content: Markup) -> Html<String> {
    let title = if is_invitation {
        "Invite a person"
    } else {
        "Create a token"
    };
    let content = html! { (parts::heading(&[("Access", "/access")], title, html! {})) section.card.confirm { (content) } };
    layout::page(visit, Section::Access, title, content)
}

async fn issue(visit: &Visit, is_invitation: bool, fields: &FormFields) -> Result<NewToken, PageError> {
    let lifetime = client::tokens::lifetime(fields.get("expires"))
        .map_err(|why| PageError::new(StatusCode::BAD_REQUEST, why))?;
    let request = CreateTokenRequest {
        name: fields.get("name").into(),
        grants: view::grants_in(fields).map(str::to_owned).collect(),
        lifetime_ns: u64::try_from(lifetime.as_nanos()).unwrap_or(u64::MAX),
        is_invitation,
    };
    Ok(visit.daemon.tokens().create_token(request).await?.into_inner())
}

/// The secret is only in this response, which no cache keeps. A double click gets it again, and makes no second token.
async fn create(visit: Visit, is_invitation: bool, fields: FormFields) -> Response {
    let (status, content) = match issue(&visit, is_invitation, &fields).await {
        Ok(new) => (
            StatusCode::CREATED,
            view::issued(is_invitation, &fields, &new, client::time::now()),
        ),
        Err(error) => (error.status, view::order(is_invitation, &fields, &error.message)),
    };
    (status, new_page(&visit, is_invitation, content)).into_response()
}
