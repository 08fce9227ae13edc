//! Stores the login of a stack for a registry.

use axum::response::Response;
use client::images::{registry, store_login};
use maud::html;
use proto::control::StoreRegistryLoginRequest;

use super::text_field;
use crate::error::PageError;
use crate::form::FormFields;
use crate::view::layout::Section;
use crate::view::parts;
use crate::visit::Visit;

fn page(visit: &Visit, fields: &FormFields, error: Option<&PageError>) -> Response {
    let form = html! { form method="post" action="/registry-login" {
        p { "Nodes pull the images of the stack with this login. It replaces the earlier one if the registry accepts it. No task restarts." }
        (text_field(fields, "stack", "Stack", ""))
        (text_field(fields, "registry", "Registry, such as ghcr.io or docker.io", ""))
        (text_field(fields, "username", "Username", ""))
        label.field { "Password or access token" input type="password" name="password" required autocomplete="new-password"; }
        (parts::command("rswarm login --stack STACK REGISTRY"))
        button.primary { "Store the login" }
    } };
    super::page(
        visit,
        Section::Stacks,
        ("Stacks", "/stacks"),
        "Set a registry login",
        error,
        form,
    )
}

pub(super) async fn show(visit: Visit, query: FormFields) -> Response {
    page(&visit, &super::stack_of(&query), None)
}

pub(super) async fn save(visit: Visit, fields: FormFields) -> Response {
    let request = StoreRegistryLoginRequest {
        stack: fields.get("stack").into(),
        registry: registry(fields.get("registry")),
        username: fields.get("username").into(),
        password: fields.exact("password").into(),
        ..StoreRegistryLoginRequest::default()
    };
    let result =
        html! { p { "The stack " (request.stack) " has the new login for " (request.registry) "." } };
    match store_login(&visit.daemon, request).await {
        // A stack has no page before its first deploy.
        Ok(warnings) => super::done(&visit, "/stacks", result, &warnings),
        Err(error) => page(&visit, &fields, Some(&error)),
    }
}
