//! Replaces the content of a secret or config.

use axum::Router;
use axum::extract::{Path, Request};
use axum::http::StatusCode;
use axum::response::Response;
use axum::routing::get;
use maud::{Html as Markup, html};
use model::object::Object;
use proto::control::{ReplaceFileReply, ReplaceFileRequest};
use proto::types::Kind;

use crate::error::PageError;
use crate::form::{FormFields, LARGEST_FORM_MAX};
use crate::view::actions::quoted;
use crate::view::layout::Section;
use crate::view::parts::{self, Tone};
use crate::view::volume::links;
use crate::visit::{Daemon, Visit};

pub(super) fn routes() -> Router {
    [Kind::Secret, Kind::Config]
        .into_iter()
        .fold(Router::new(), |router, kind| {
            let handlers = get(move |visit: Visit, Path(name): Path<String>| show(visit, kind, name, None))
                .post(move |visit: Visit, Path(name): Path<String>, request: Request| {
                    save(visit, kind, name, request)
                });
            router.route(&format!("/{}s/{{name}}/replace", kind.word()), handlers)
        })
}

fn path(kind: Kind, name: &str) -> String {
    parts::path(&format!("{}s", kind.word()), name)
}

fn command(kind: Kind, name: &str) -> Markup {
    parts::command(&format!("rswarm {} replace {} FILE", kind.word(), quoted(name)))
}

/// The text of a config, if a browser sends it back unchanged.
fn editable(data: &[u8]) -> Option<&str> {
    std::str::from_utf8(data)
        .ok()
        .filter(|text| !text.contains(['\r', '\0']))
}

/// Browsers send the end of each line as CRLF.
fn typed(fields: &FormFields) -> String {
    fields.exact("content").replace("\r\n", "\n")
}

/// Without `sent`, the daemon only tells what would happen.
async fn replace(
    daemon: &Daemon,
    kind: Kind,
    name: &str,
    sent: Option<&FormFields>,
) -> Result<ReplaceFileReply, PageError> {
    let mut request = ReplaceFileRequest {
        kind: kind.into(),
        reference: name.into(),
        version: 0,
        data: None,
    };
    if let Some(fields) = sent {
        request.version = fields.number("version")?.unwrap_or(0);
        request.data = Some(typed(fields).into_bytes());
    }
    Ok(daemon.control().replace_file(request).await?.into_inner())
}

/// `refused` has the fields of the last attempt.
async fn form(
    daemon: &Daemon,
    kind: Kind,
    name: &str,
    refused: Option<&FormFields>,
) -> Result<Markup, PageError> {
    let object = daemon.get(kind, name).await?;
    let plan = replace(daemon, kind, name, None).await?;
    let present = object.meta().version.to_string();
    let not_text = || {
        PageError::new(
            StatusCode::CONFLICT,
            "The config is binary or has carriage returns, which a browser would change: use the command.",
        )
    };
    let (text, version) = match (&object, refused) {
        // An edit of an earlier version stays refused, so that it overwrites no other change.
        (Object::Config(_), Some(fields)) => (typed(fields), fields.get("version").to_owned()),
        (Object::Config(config), None) => (
            editable(&config.spec.data).ok_or_else(not_text)?.to_owned(),
            present,
        ),
        _ => (String::new(), present),
    };
    Ok(
        html! { form method="post" action={ (path(kind, name)) "/replace" } {
            @if plan.services.is_empty() { p { "No service restarts. Routes and followed repositories use new content at once." } }
            @else { p { "A rollout replaces the tasks of " (links("services", &plan.services)) } }
            @if kind == Kind::Secret { p { "A new file does not change the password inside a database. Change it there first." } }
            @for warning in &plan.warnings { (parts::notice(Tone::Warn, parts::sentence(warning))) }
            @if version != object.meta().version.to_string() {
                p { "The config has changed meanwhile. Copy your edit, and " a href={ (path(kind, name)) "/replace" } { "open the present content" } "." }
            }
            input type="hidden" name="version" value=(version);
            label.field {
                "New content, with all its spaces and line ends"
                // A browser drops the first line end after the tag.
                textarea.mono name="content" rows="10" required autocomplete="off" autocapitalize="off" spellcheck="false" { "\n" (text) }
            }
            (command(kind, name))
            button.danger { "Replace" }
        } },
    )
}

async fn show(visit: Visit, kind: Kind, name: String, refused: Option<(FormFields, PageError)>) -> Response {
    let (fields, error) = refused.unzip();
    let (content, error) = match form(&visit.daemon, kind, &name, fields.as_ref()).await {
        Ok(form) => (form, error),
        Err(own) => (command(kind, &name), error.or(Some(own))),
    };
    let title = format!("Replace: {}", parts::cut(&name));
    super::page(
        &visit,
        Section::Resources,
        (name.as_str(), path(kind, &name).as_str()),
        &title,
        error.as_ref(),
        content,
    )
}

async fn save(visit: Visit, kind: Kind, name: String, request: Request) -> Result<Response, PageError> {
    let fields = FormFields::of_body(request, LARGEST_FORM_MAX).await?;
    let result = replace(&visit.daemon, kind, &name, Some(&fields)).await;
    let reply = match result {
        Ok(reply) => reply,
        Err(error) => return Ok(show(visit, kind, name, Some((fields, error))).await),
    };
    let mut updated = reply.services.clone();
    updated.retain(|service| !reply.unchanged.contains(service));
    let result = html! {
        p {
            "The " (kind.word()) " " (name) " has the content that you sent."
            @if !updated.is_empty() { " Follow the rollout of " (links("services", &updated)) }
        }
        (command(kind, &name))
    };
    Ok(super::done(&visit, &path(kind, &name), result, &reply.warnings))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_form_changes_no_byte_that_the_visitor_has_not_changed() {
        assert_eq!(typed(&FormFields::parse(b"content=%0D%0A+a+%0D%0A")), "\n a \n");
        assert_eq!(
            [b"a\n", b"\r\n", b"a\0", b"a\xff"].map(|data| editable(data)),
            [Some("a\n"), None, None, None]
        );
    }
}
