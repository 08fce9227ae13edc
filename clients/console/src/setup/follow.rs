//! Lets a stack follow a repository. The form changes no existing following, because it cannot show all of its options.

use axum::http::StatusCode;
use axum::response::Response;
use maud::html;
use model::access::Role;
use model::object::{FollowOption, FollowedRepository};
use model::spec::{STACK_LABEL, SecretSpec};
use proto::control::{self as wire, FollowChange, FollowStackRequest, ListFollowsRequest};
use proto::types::Kind;
use tonic::Code;

use super::text_field;
use crate::error::PageError;
use crate::form::FormFields;
use crate::view::layout::Section;
use crate::view::parts::{self, Tone};
use crate::visit::{Daemon, Visit};

/// Time between two polls, in nanoseconds: the default of `stack follow`.
const INTERVAL_NS: u64 = 60_000_000_000;

fn page(visit: &Visit, fields: &FormFields, error: Option<&PageError>) -> Response {
    let switch = |name: &str, label: &str| html! { p { label { input type="checkbox" name=(name) checked[fields.has(name, "on")]; " " (label) } } };
    let grants = Vec::from_iter(visit.rights.0.iter().map(ToString::to_string)).join(", ");
    let rights = format!(
        "Whoever can push deploys with the rights of {} ({grants}). The stacks of a pattern always stay within the policy.",
        visit.name
    );
    let form = html! { form method="post" action="/follow" {
        p { "The cluster deploys the newest commit now, and looks for a new one each minute." }
        (parts::notice(Tone::Warn, rights))
        (text_field(fields, "stack", "Stack", ""))
        (text_field(fields, "url", "URL of the repository, without a password", ""))
        .columns {
            (text_field(fields, "reference", "Branch or tag", "the default branch"))
            (text_field(fields, "branches", "Or a pattern of branches, such as try/*", "none"))
        }
        p.muted { "Each branch that matches gets the stack STACK-NAME. When the branch is deleted, so are that stack and its data." }
        .columns {
            (text_field(fields, "path", "Folder in the repository", "the top"))
            (text_field(fields, "file", "File in that folder", "compose.yaml"))
        }
        label.field {
            "Token, USER:PASSWORD or private ssh key"
            @if !fields.get("credential").is_empty() { noscript { " (enter it again)" } }
            textarea.mono name="credential" rows="2" placeholder="none: the repository is public" autocomplete="off" autocapitalize="off" spellcheck="false" {}
        }
        (text_field(fields, "secret", "Or the name of a secret that has it", "none"))
        (switch("swarm", "Read the file as a stack file of Swarm"))
        @if visit.rights.is_admin() { (switch("build", "Always build images; the stacks of a pattern build only with this")) }
        (switch("change-origin", "Replace a stack of another origin; data in its project folder does not come along"))
        (text_field(fields, "confirm", "If the stack has services, type its name to confirm", "the stack is new"))
        (parts::command("rswarm stack follow URL#BRANCH:FOLDER STACK"))
        button.primary { "Follow" }
    } };
    super::page(
        visit,
        Section::Stacks,
        ("Stacks", "/stacks"),
        "Follow a repository",
        error,
        form,
    )
}

pub(super) async fn show(visit: Visit, query: FormFields) -> Result<Response, PageError> {
    visit.needs(Role::Deploy, "Following a repository")?;
    Ok(page(&visit, &super::stack_of(&query), None))
}

fn request(fields: &FormFields, secret: String) -> FollowStackRequest {
    use FollowOption as O;
    let folders = fields
        .get("path")
        .split('/')
        .filter(|part| !["", "."].contains(part));
    let repository = FollowedRepository {
        url: fields.get("url").into(),
        reference: fields.get("reference").into(),
        branches: fields.get("branches").into(),
        path: Vec::from_iter(folders).join("/"),
        files: Vec::from_iter(Some(fields.get("file").to_owned()).filter(|file| !file.is_empty())),
        secret,
        has_swarm_dialect: fields.has("swarm", "on"),
        build: fields.has("build", "on"),
        take_over: fields.has("change-origin", "on"),
        ..FollowedRepository::default()
    };
    let mut given = vec![O::Source, O::File, O::Secret, O::Build];
    given.extend(repository.has_swarm_dialect.then_some(O::Dialect));
    given.extend((!repository.branches.is_empty()).then_some(O::Branches));
    FollowStackRequest {
        stack: fields.get("stack").into(),
        repository: Some((&repository).into()),
        interval_ns: INTERVAL_NS,
        change: Some(FollowChange {
            replaced: given.into_iter().map(|option| option.name().to_owned()).collect(),
            ..FollowChange::default()
        }),
        ..FollowStackRequest::default()
    }
}

/// Returns the name of the secret that opens the repository. A typed credential replaces that of an earlier attempt.
async fn store_credential(daemon: &Daemon, fields: &FormFields) -> Result<String, PageError> {
    let [stack, credential, named] = ["stack", "credential", "secret"].map(|name| fields.get(name));
    if credential.is_empty() {
        return Ok(named.into());
    }
    if !named.is_empty() {
        return Err(PageError::new(
            StatusCode::BAD_REQUEST,
            "Give either a token or key, or the name of a secret.",
        ));
    }
    let mut secret = SecretSpec {
        name: format!("{stack}_follow-login"),
        data: credential.replace("\r\n", "\n").into_bytes(),
        ..SecretSpec::default()
    };
    secret.labels.insert(STACK_LABEL.to_owned(), stack.to_owned());
    let request = wire::CreateRequest {
        spec: Some(wire::Spec {
            spec: Some(wire::spec::Spec::Secret((&secret).into())),
        }),
        no_resolve_image: false,
    };
    match daemon.control().create(request).await {
        Ok(_) => {}
        Err(status) if status.code() == Code::AlreadyExists => {
            let request = wire::ReplaceFileRequest {
                kind: Kind::Secret.into(),
                reference: secret.name.clone(),
                version: 0,
                data: Some(secret.data.clone()),
            };
            daemon.control().replace_file(request).await?;
        }
        Err(status) => return Err(status.into()),
    }
    Ok(secret.name)
}

/// Returns the warnings of the daemon.
async fn begin(daemon: &Daemon, fields: &FormFields) -> Result<Vec<String>, PageError> {
    let stack = fields.get("stack");
    model::spec::check_name("stack", stack)
        .map_err(|why| PageError::new(StatusCode::BAD_REQUEST, why.to_string()))?;
    let question = ListFollowsRequest {
        name: stack.into(),
        is_service: false,
    };
    match daemon.follows().list_follows(question).await {
        Err(status) if status.code() == Code::NotFound => {}
        Err(status) => return Err(status.into()),
        Ok(_) => {
            let text = format!(
                "The stack {stack} follows a repository already: press Unfollow on its page first, or change its options with `rswarm stack follow`."
            );
            return Err(PageError::new(StatusCode::CONFLICT, text));
        }
    }
    if !client::stack::services_on_manager(daemon, stack)
        .await?
        .is_empty()
    {
        fields.confirm_name(stack)?;
    }
    let secret = store_credential(daemon, fields).await?;
    Ok(daemon
        .follows()
        .follow_stack(request(fields, secret))
        .await?
        .into_inner()
        .warnings)
}

pub(super) async fn save(visit: Visit, fields: FormFields) -> Response {
    match begin(&visit.daemon, &fields).await {
        Ok(warnings) => {
            let result = html! { p { "The cluster reads the repository now. This page shows the result." } };
            super::done(
                &visit,
                &parts::path("stacks", fields.get("stack")),
                result,
                &warnings,
            )
        }
        Err(error) => page(&visit, &fields, Some(&error)),
    }
}
