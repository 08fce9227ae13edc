//! Changes the image or a variable of one service: in the files of its stack if they set it, and otherwise in the service.

use std::sync::Arc;

use axum::extract::Path;
use axum::http::StatusCode;
use axum::response::{IntoResponse, Redirect, Response};
use client::stack::{OpenedStack, ServiceSetting, diff};
use maud::{Html as Markup, html};
use model::object::{FOLLOW_IMAGE_LABEL, Object, Service};
use model::spec::{ImageRef, ServiceSpec};

use super::answer::{self, following, needs_role};
use super::steps::{FILE, FOLDER, StackDraft, as_typed};
use super::texts::FormTexts;
use crate::error::PageError;
use crate::form::FormFields;
use crate::view::actions::quoted;
use crate::view::layout::{self, Section};
use crate::view::parts::{self, Tone};
use crate::visit::Visit;

fn stack_of(service: &Arc<Service>) -> Option<String> {
    Object::Service(service.clone()).stack().map(str::to_owned)
}

async fn page(visit: &Visit, service: &Arc<Service>, content: Markup) -> Response {
    let name = service.spec.name.as_str();
    let following = match stack_of(service) {
        Some(stack) => following(visit, &stack).await,
        None => html! {},
    };
    let (title, back) = (format!("Change: {name}"), parts::path("services", name));
    let content = html! {
        (parts::heading(&[(name, &back)], &title, html! {}))
        (following)
        @if service.spec.labels.contains_key(FOLLOW_IMAGE_LABEL) {
            (parts::notice(Tone::Warn, "This service follows the tag of its image. With another image, it follows the tag of that one."))
        }
        .confirm { (content) }
    };
    layout::page(visit, Section::Services, &title, content).into_response()
}

fn forms(service: &Arc<Service>, typed: Option<&ServiceSetting>) -> Markup {
    let container = &service.spec.task.container;
    let (image, variable, value) = match typed {
        Some(ServiceSetting {
            variable: None,
            value,
        }) => (value.as_str(), "", ""),
        Some(ServiceSetting {
            variable: Some(name),
            value,
        }) => (ImageRef::shown(&container.image), name.as_str(), value.as_str()),
        None => (ImageRef::shown(&container.image), "", ""),
    };
    let field = |label: &str, name: &str, value: &str| {
        html! {
            label.field { (label) input type="text" name=(name) value=(value) required[name != "value"] list=[(name == "variable").then_some("variables")] autocomplete="off" autocapitalize="off" spellcheck="false"; }
        }
    };
    html! {
        p.muted {
            @if let Some(stack) = stack_of(service) {
                "The change is written into the files that the cluster keeps of the stack. The next deploy of other files replaces it. "
                a href={ "/deploy?stack=" (parts::encoded(&stack)) } { "Edit the files" } " for all other changes."
            } @else { "The service belongs to no stack, so it is changed directly." }
        }
        form.card method="post" { h2 { "Image" } (field("Name and tag", "image", image)) button.primary { "Show the changes" } }
        form.card method="post" {
            h2 { "Variable" } (field("Name, present or new", "variable", variable)) (field("Value", "value", value))
            datalist #variables { @for line in &container.env { option value=[line.split('=').next()] {} } }
            button.primary { "Show the changes" }
        }
    }
}

pub(super) async fn open(visit: Visit, Path(name): Path<String>) -> Result<Response, PageError> {
    needs_role(&visit)?;
    let service = visit.daemon.service(&name).await?;
    Ok(page(&visit, &service, forms(&service, None)).await)
}

pub(super) async fn submit(
    visit: Visit,
    Path(name): Path<String>,
    fields: FormFields,
) -> Result<Response, PageError> {
    needs_role(&visit)?;
    let service = visit.daemon.service(&name).await?;
    let setting = match fields.get("image") {
        "" => ServiceSetting {
            variable: Some(fields.get("variable").into()),
            value: fields.exact("value").into(),
        },
        image => ServiceSetting {
            variable: None,
            value: image.into(),
        },
    };
    let error = match change(&visit, &service, setting.clone(), fields.number("revision")?).await {
        Ok(response) => return Ok(response),
        Err(error) => error,
    };
    let error = PageError::new(error.status, as_typed(&error.message));
    let content = html! { (crate::actions::failure(&error)) (forms(&service, Some(&setting))) };
    Ok((error.status, page(&visit, &service, content).await).into_response())
}

/// `seen` is the revision of the service in the plan that the visitor confirms; absent: the visitor asks for the plan.
async fn change(
    visit: &Visit,
    service: &Arc<Service>,
    setting: ServiceSetting,
    seen: Option<u64>,
) -> Result<Response, PageError> {
    let is_odd = |c: char| c.is_whitespace() || c.is_control() || "=$".contains(c);
    let word = setting.variable.as_ref().unwrap_or(&setting.value);
    if word.is_empty() || word.contains(is_odd) {
        return Err(PageError::new(
            StatusCode::BAD_REQUEST,
            "Give the name of an image or of a variable, without spaces, `=` and `$`.",
        ));
    }
    if let Some(seen) = seen {
        return update(visit, &service.spec.name, &setting, seen).await;
    }
    let Some(name) = stack_of(service) else {
        return plan(visit, service, setting, "The service belongs to no stack").await;
    };
    let stack = OpenedStack::read(&visit.daemon, &name, (FOLDER, FILE)).await?;
    let stored = setting.stored(stack.reading);
    if stack.is_export {
        return plan(visit, service, stored, "The cluster keeps no files of this stack").await;
    }
    let opened = Some(FormTexts::of(&stack.source).fingerprint());
    let spec = service.spec.clone();
    let Some(source) = answer::parsing(move || stack.with_setting(&spec.name, &setting)).await?? else {
        return plan(
            visit,
            service,
            stored,
            "The files of the stack have this value already, or lack the service",
        )
        .await;
    };
    let draft = StackDraft {
        name,
        opened,
        path: source.compose_files.first().cloned(),
        texts: FormTexts::of(&source),
        ..StackDraft::default()
    };
    answer::respond(visit, draft).await
}

/// Shows what a direct change of the service does. The form has the digest of the image, so a tag that moves meanwhile changes nothing.
async fn plan(
    visit: &Visit,
    service: &Arc<Service>,
    mut setting: ServiceSetting,
    why: &str,
) -> Result<Response, PageError> {
    let (option, warning) = match &setting.variable {
        Some(name) => (
            format!("--env-add {}", quoted(&format!("{name}={}", setting.value))),
            None,
        ),
        None => {
            let present = client::images::pinned_in(&service.spec, &setting.value);
            let stack = Some(client::images::login_stack(&service.spec));
            let found =
                client::images::resolve_in(&visit.daemon, stack, &setting.value, None, present).await?;
            let notice = found.notice();
            let typed = std::mem::replace(&mut setting.value, found.image);
            (format!("--image {}", quoted(&typed)), notice)
        }
    };
    let mut new = (*service.spec).clone();
    setting.apply(&mut new);
    let content = html! {
        @if let Some(warning) = warning { (parts::notice(Tone::Warn, parts::sentence(&warning))) }
        @if new == *service.spec {
            (parts::notice(Tone::Idle, "The service has this value already.")) (forms(service, None))
        } @else {
            form.card method="post" {
                p { (why) ", so only the service changes. Its tasks are replaced." }
                pre tabindex="0" { @for line in diff::field_lines(&diff::fields(&*service.spec, &new)) { (line) "\n" } }
                @if let Some(name) = &setting.variable {
                    input type="hidden" name="variable" value=(name);
                    input type="hidden" name="value" value=(setting.value);
                } @else { input type="hidden" name="image" value=(setting.value); }
                (parts::command(&format!("rswarm service update {option} {}", quoted(&new.name))))
                button.primary name="revision" value=(service.spec_version) { "Apply these changes" }
            }
        }
    };
    Ok(page(visit, service, content).await)
}

async fn update(
    visit: &Visit,
    name: &str,
    setting: &ServiceSetting,
    seen: u64,
) -> Result<Response, PageError> {
    let edit = |spec: &mut ServiceSpec| setting.apply(spec);
    let warnings = crate::actions::update_service(&visit.daemon, name, Some(seen), &edit).await?;
    let (path, done) = (
        parts::path("services", name),
        html! { "The update of " (name) " has begun." },
    );
    crate::receipts::keep(
        visit.key,
        &path,
        crate::view::actions::receipt(Some(done), &warnings),
    );
    Ok(Redirect::to(&path).into_response())
}
