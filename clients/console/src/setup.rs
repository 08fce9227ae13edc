//! The forms with pages of their own: the content of a secret or config, a registry login, a repository, notifications, and reboots.
//!
//! Their fields may have passwords, so only the body of a POST request carries them, and no answer repeats a password.

mod files;
mod follow;
mod login;
mod notify;
mod reboots;

use axum::Router;
use axum::http::StatusCode;
use axum::response::{IntoResponse, Redirect, Response};
use axum::routing::get;
use maud::{Html as Markup, html};

use crate::error::PageError;
use crate::form::FormFields;
use crate::view::actions::receipt;
use crate::view::layout::{self, Section};
use crate::view::parts;
use crate::visit::Visit;

/// Returns the routes of these forms.
pub(crate) fn routes() -> Router {
    files::routes()
        .merge(notify::routes())
        .merge(reboots::routes())
        .route("/follow", get(follow::show).post(follow::save))
        .route("/registry-login", get(login::show).post(login::save))
}

/// A page with a form, below the error of the last attempt. `above` is the name and the path of the page that leads here.
fn page(
    visit: &Visit,
    section: Section,
    above: (&str, &str),
    title: &str,
    error: Option<&PageError>,
    form: Markup,
) -> Response {
    let content = html! {
        (parts::heading(&[above], title, html! {}))
        section.card.confirm { @if let Some(error) = error { (crate::actions::failure(error)) } (form) }
    };
    let status = error.map_or(StatusCode::OK, |error| error.status);
    (status, layout::page(visit, section, title, content)).into_response()
}

/// Leads to the page `next`, which shows the result.
fn done(visit: &Visit, next: &str, result: Markup, warnings: &[String]) -> Response {
    crate::receipts::keep(visit.key, next, receipt(Some(result), warnings));
    Redirect::to(next).into_response()
}

/// The only field that a link may fill in.
fn stack_of(query: &FormFields) -> FormFields {
    FormFields::parse(format!("stack={}", parts::encoded(query.get("stack"))).as_bytes())
}

/// A field for one line, with the value of the last attempt. Without a text for its `default`, it is required.
fn text_field(fields: &FormFields, name: &str, label: &str, default: &str) -> Markup {
    html! { label.field {
        (label)
        input type="text" name=(name) value=(fields.get(name)) placeholder=(default) required[default.is_empty()]
            autocomplete="off" autocapitalize="off" spellcheck="false";
    } }
}
