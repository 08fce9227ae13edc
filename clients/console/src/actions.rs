//! Carries out the actions of pages. A GET request of an action's path only asks for a confirmation.

mod preview;
mod removal;
mod switch;
mod volumes;

use axum::Router;
use axum::extract::Path;
use axum::http::StatusCode;
use axum::response::{IntoResponse, Redirect, Response};
use axum::routing::get;
use client::stack::ShownPlan;
use maud::{Html as Markup, html};
use model::object::{Availability, Drain, Revision};
use model::spec::{ServiceSpec, UpdateOrder};
use proto::control::plan_stack_request::Subject;
use proto::control::stack_point::Point;
use proto::control::{self as wire, spec};
use tonic::Code;

use crate::error::PageError;
use crate::form::FormFields;
use crate::receipts;
use crate::view::actions::{ACTIONS, ActionOrder, PageAction, replicas_field};
use crate::view::layout::{self, Section};
use crate::view::parts::{self, Tone};
use crate::visit::{Daemon, Visit};

/// Number of attempts at an update. A rollout changes its service all the time, so the version that was read can be outdated.
const UPDATE_ATTEMPTS: usize = 10;

/// Returns the routes of all actions.
pub(crate) fn routes() -> Router {
    ACTIONS.iter().fold(Router::new(), |router, words| {
        let order = |Path(name): Path<String>| ActionOrder::new(words.action, &name, None);
        let handlers = get(move |visit, name, fields| confirm(visit, order(name), fields, None))
            .post(move |visit, name, fields| act(visit, order(name), fields));
        router.route(&format!("/{}/{{name}}/{}", words.section, words.verb), handlers)
    })
}

fn page(visit: &Visit, order: &ActionOrder, content: Markup) -> Response {
    let (section, above) = match order.words.action {
        PageAction::RollBackStack
        | PageAction::RemoveStack
        | PageAction::Unfollow
        | PageAction::StopStack
        | PageAction::StartStack => (Section::Stacks, &*order.name),
        PageAction::Volume(_) => (Section::Volumes, &*order.name),
        PageAction::Drain | PageAction::Activate => (Section::Nodes, &*order.name),
        PageAction::Revoke => (Section::Access, "Access"),
        PageAction::TestReceiver | PageAction::RemoveReceiver => (Section::Notifications, "Notifications"),
        _ => (Section::Services, &*order.name),
    };
    let (title, back) = (
        format!("{}: {}", order.words.label, parts::cut(&order.name)),
        order.page(),
    );
    let content = html! {
        (parts::heading(&[(above, &back)], &title, html! {}))
        section.card.confirm { (content) p { a href=(back) { "Back to " (above) } } }
    };
    layout::page(visit, section, &title, content).into_response()
}

/// The message that a change has failed.
pub(crate) fn failure(error: &PageError) -> Markup {
    // Without an answer, the daemon may still have carried the action out.
    let result = match error.status.is_client_error() {
        true => "Nothing was changed. ",
        false => "The result is not known. ",
    };
    let message = html! { strong { (result) } span.lines { (parts::sentence(&error.message)) } };
    html! { div role="alert" { (parts::notice(Tone::Bad, message)) } }
}

fn refusal(visit: &Visit, order: &ActionOrder, error: &PageError) -> Response {
    let content = html! { (failure(error)) (order.command()) };
    (error.status, page(visit, order, content)).into_response()
}

/// The form, below the `mistake` of the last attempt.
async fn confirm(
    visit: Visit,
    mut order: ActionOrder,
    fields: FormFields,
    mistake: Option<PageError>,
) -> Response {
    let more = async {
        order.number = fields.number(order.field())?;
        match order.words.action {
            PageAction::Scale if order.number.is_none() => Ok(replicas_field(None)),
            PageAction::RollBackStack => Ok(stack_plan(&visit.daemon, &mut order).await?.0),
            PageAction::RollBackService => {
                let effects = preview::rollback(&visit.daemon, &order).await?;
                let target = service_target(&visit.daemon, &mut order).await?;
                Ok(html! { (target) (effects) })
            }
            PageAction::Steer(wire::Steer::Abort) => service_target(&visit.daemon, &mut order).await,
            PageAction::Drain => preview::drain(&visit.daemon, &mut order).await,
            PageAction::Revoke => token_facts(&visit.daemon, &mut order).await,
            PageAction::RemoveService => removal::service_form(&visit.daemon, &mut order).await,
            PageAction::RemoveStack => removal::stack_form(&visit.daemon, &order).await,
            PageAction::Unfollow => removal::following_form(&visit.daemon, &mut order).await,
            PageAction::StopStack => switch::stop_form(&visit.daemon, &order).await,
            PageAction::StartStack => switch::start_form(&visit.daemon, &order).await,
            PageAction::Volume(action) => volumes::form(&visit.daemon, action, &mut order, &fields).await,
            _ => Ok(html! {}),
        }
    };
    match (more.await, mistake) {
        (Ok(more), None) => page(&visit, &order, order.form(more)),
        (Ok(more), Some(error)) => {
            let content = html! { (failure(&error)) (order.form(more)) };
            (error.status, page(&visit, &order, content)).into_response()
        }
        (Err(_), Some(error)) | (Err(error), None) => refusal(&visit, &order, &error),
    }
}

/// Names the revision to which a service returns, and fixes that of a rollback.
async fn service_target(daemon: &Daemon, order: &mut ActionOrder) -> Result<Markup, PageError> {
    let mut service = (*daemon.service(&order.reference).await?).clone();
    let request = wire::GetRequest {
        kind: proto::types::Kind::Service.into(),
        reference: service.id.to_string(),
    };
    for revision in daemon
        .control()
        .service_history(request)
        .await?
        .into_inner()
        .revisions
    {
        service.history.push(Revision::try_from(revision)?.into());
    }
    Ok(order.name_target(&service))
}

async fn token_facts(daemon: &Daemon, order: &mut ActionOrder) -> Result<Markup, PageError> {
    let tokens = client::tokens::listed(&client::tokens::access_records(daemon).await?);
    let found = tokens.into_iter().find(|listed| listed.id == order.reference);
    let found =
        found.ok_or_else(|| PageError::not_found("The cluster has no token with this ID any more."))?;
    order.name = found.token.name;
    Ok(parts::facts(&[
        ("Kind", html! { (client::tokens::kind_name(found.token.kind)) }),
        ("Grants", html! { (Vec::from_iter(found.grants).join(", ")) }),
        ("Made by", html! { (found.token.created_by) }),
    ]))
}

fn stack_point(revision: Option<u64>) -> Option<wire::StackPoint> {
    revision.map(|number| wire::StackPoint {
        point: Some(Point::Revision(number)),
    })
}

fn stack_rollback(order: &ActionOrder, check_index: Option<u64>) -> wire::RollbackStackRequest {
    wire::RollbackStackRequest {
        namespace: order.reference.clone(),
        to: stack_point(order.number),
        check_index,
        ..Default::default()
    }
}

/// Fixes the revision of a rollback, so that a change by somebody else cannot move it. Returns the plan and its index.
async fn stack_plan(daemon: &Daemon, order: &mut ActionOrder) -> Result<(Markup, u64), PageError> {
    let request = wire::StackHistoryRequest {
        namespace: order.reference.clone(),
        to: stack_point(order.number),
    };
    let history = daemon.control().stack_history(request).await?.into_inner();
    let Some(target) = history
        .revisions
        .iter()
        .find(|revision| revision.number == history.target)
    else {
        return Err(PageError::new(
            StatusCode::CONFLICT,
            "The stack has no such earlier revision.",
        ));
    };
    order.number = Some(target.number);
    let made = target.made.clone().unwrap_or_default();
    let revision = html! {
        p { strong { "The target of this rollback is " (history.target_words) } ": " (made.cause) ", " (parts::ago(model::Timestamp(made.at_ms), client::time::now())) }
    };
    let request = wire::PlanStackRequest {
        subject: Some(Subject::Rollback(stack_rollback(order, None))),
        survive: None,
    };
    let plan = daemon.control().plan_stack(request).await?.into_inner();
    let (index, warnings) = (plan.check_index, plan.warnings.clone());
    let plan = ShownPlan::new::<PageError>(plan, Vec::new())?;
    let shown = html! {
        (revision)
        @for warning in &warnings { (parts::notice(Tone::Warn, parts::sentence(warning))) }
        pre tabindex="0" { @for line in plan.details() { (line.replace('\n', "\\n")) "\n" } (plan.summary()) }
        input type="hidden" name="index" value=(index);
    };
    Ok((shown, index))
}

async fn act(visit: Visit, mut order: ActionOrder, fields: FormFields) -> Response {
    let error = match carry_out(&visit.daemon, &mut order, &fields).await {
        Ok(warnings) => {
            let next = match order.words.action {
                PageAction::RemoveService | PageAction::RemoveStack | PageAction::Unfollow => {
                    format!("/{}", order.words.section)
                }
                _ => order.page(),
            };
            receipts::keep(visit.key, &next, order.receipt(&warnings));
            return Redirect::to(&format!("{next}{}", order.query)).into_response();
        }
        Err(error) => error,
    };
    if (order.words.action, error.status) == (PageAction::RollBackStack, StatusCode::CONFLICT)
        && let Ok(Some(seen)) = fields.number::<u64>("index")
        && let Ok((plan, index)) = stack_plan(&visit.daemon, &mut order).await
        && index != seen
    {
        let stale = "Nothing was changed: the stack has changed since you saw the plan. Read the new plan.";
        let content = html! { div role="alert" { (parts::notice(Tone::Bad, stale)) } (order.form(plan)) };
        return (error.status, page(&visit, &order, content)).into_response();
    }
    let asks_for_name = matches!(
        order.words.action,
        PageAction::StopStack | PageAction::Unfollow | PageAction::RemoveStack | PageAction::RemoveService
    );
    if asks_for_name && error.status == StatusCode::BAD_REQUEST {
        return confirm(visit, order, fields, Some(error)).await;
    }
    refusal(&visit, &order, &error)
}

/// Makes the calls of an action, and returns the warnings of the daemon.
async fn carry_out(
    daemon: &Daemon,
    order: &mut ActionOrder,
    fields: &FormFields,
) -> Result<Vec<String>, PageError> {
    order.number = fields.number(order.field())?;
    let (mut control, reference, version) = (daemon.control(), order.reference.clone(), 0);
    let reply = match order.words.action {
        PageAction::Scale => {
            let missing = || PageError::new(StatusCode::BAD_REQUEST, "Give the number of replicas.");
            let replicas = fields.number("replicas")?.ok_or_else(missing)?;
            let scales = vec![wire::Scale { reference, replicas }];
            control
                .scale_services(wire::ScaleServicesRequest { scales })
                .await?
        }
        PageAction::RollBackService => {
            let revision = order.number.unwrap_or(0);
            control
                .rollback_service(wire::RollbackServiceRequest {
                    reference,
                    version,
                    revision,
                })
                .await?
        }
        PageAction::Steer(steer) => {
            let steer = steer.into();
            control
                .steer_rollout(wire::SteerRolloutRequest {
                    reference,
                    version,
                    steer,
                })
                .await?
        }
        PageAction::RunJob => control.run_job(wire::RunJobRequest { reference }).await?,
        PageAction::Restart => {
            let service = daemon.service(&reference).await?;
            return client::stack::restart_service(daemon, &service).await;
        }
        PageAction::RemoveService => return removal::service(daemon, order, fields).await,
        PageAction::RemoveStack => return removal::stack(daemon, reference, fields).await,
        PageAction::Unfollow => return removal::following(daemon, order, fields).await,
        PageAction::TestReceiver => {
            let request = wire::ReceiverRequest { name: reference };
            daemon.receivers().test_receiver(request).await?;
            return Ok(Vec::new());
        }
        PageAction::RemoveReceiver => {
            let request = wire::ReceiverRequest { name: reference };
            return Ok(daemon
                .receivers()
                .remove_receiver(request)
                .await?
                .into_inner()
                .warnings);
        }
        PageAction::StopStack => return switch::stop(daemon, &reference, fields).await,
        PageAction::StartStack => return switch::start(daemon, order, fields).await,
        PageAction::Volume(action) => return volumes::begin(daemon, action, order, fields).await,
        PageAction::RollBackStack => {
            let request = stack_rollback(order, fields.number("index")?);
            return Ok(control.rollback_stack(request).await?.into_inner().warnings);
        }
        PageAction::Drain => return set_availability(daemon, order, Availability::Drain).await,
        PageAction::Activate => return set_availability(daemon, order, Availability::Active).await,
        PageAction::Revoke => {
            let references = vec![reference];
            let reply = daemon
                .tokens()
                .revoke_tokens(wire::RevokeTokensRequest { references })
                .await?;
            return Ok(reply.into_inner().warnings);
        }
    };
    Ok(reply.into_inner().warnings)
}

/// Changes a service, unless it has left `revision`. The daemon puts back the values that it has hidden from the visitor.
pub(crate) async fn update_service(
    daemon: &Daemon,
    reference: &str,
    revision: Option<u64>,
    edit: &(dyn Fn(&mut ServiceSpec) + Sync),
) -> Result<Vec<String>, PageError> {
    for _ in 0..UPDATE_ATTEMPTS {
        let service = daemon.service(reference).await?;
        if revision.is_some_and(|seen| seen != service.spec_version) {
            return Err(PageError::new(
                StatusCode::CONFLICT,
                "The service has changed since you saw the plan: show the changes again.",
            ));
        }
        let mut new = (*service.spec).clone();
        edit(&mut new);
        let keeps_images = new.task.images().eq(service.spec.task.images());
        new.renews_image &= keeps_images;
        let request = wire::UpdateRequest {
            reference: service.id.to_string(),
            version: service.meta.version,
            spec: Some(wire::Spec {
                spec: Some(spec::Spec::Service((&new).into())),
            }),
            no_resolve_image: keeps_images,
            ..wire::UpdateRequest::default()
        };
        match daemon.control().update(request).await {
            Err(status) if status.code() == Code::Aborted => {}
            reply => return Ok(reply?.into_inner().warnings),
        }
    }
    Err(PageError::new(
        StatusCode::CONFLICT,
        "The service changes too often at the moment: try again.",
    ))
}

async fn set_availability(
    daemon: &Daemon,
    order: &mut ActionOrder,
    wanted: Availability,
) -> Result<Vec<String>, PageError> {
    let drain = (wanted == Availability::Drain).then_some(Drain {
        order: UpdateOrder::StartFirst,
        ..Drain::default()
    });
    let edit = |spec: &mut model::object::NodeSpec| {
        (spec.availability, spec.drain) = (wanted, drain);
        Ok(())
    };
    let (node, warnings) = client::nodes::update_spec(daemon, &order.reference, edit).await?;
    order.name.clone_from(&node.description.hostname);
    Ok(warnings)
}
