//! Asks the daemon what a drain or a rollback would do, for the form of that action.

use maud::{Html as Markup, html};
use proto::control::preview_change_request::Change;
use proto::control::{PreviewChangeRequest, RollbackServiceRequest};
use proto::types::Kind;

use crate::error::PageError;
use crate::view::actions::ActionOrder;
use crate::view::parts::{Tone, notice, sentence};
use crate::view::volume::links;
use crate::visit::Daemon;

/// The warnings that the change would give. A refusal is an error, but a daemon that cannot tell must not bar the way.
async fn warnings(daemon: &Daemon, change: Change) -> Result<Markup, PageError> {
    let request = PreviewChangeRequest { change: Some(change) };
    let reply = daemon.control().preview_change(request).await;
    match reply.map_err(PageError::from) {
        Ok(reply) => Ok(
            html! { @for warning in &reply.get_ref().warnings { (notice(Tone::Warn, sentence(warning))) } },
        ),
        Err(error) if error.status.is_client_error() => Err(error),
        Err(error) => Ok(notice(
            Tone::Warn,
            html! { strong { "The daemon does not tell the effects. " } (sentence(&error.message)) },
        )),
    }
}

/// The services on a node, and what its drain means for them.
pub(super) async fn drain(daemon: &Daemon, order: &mut ActionOrder) -> Result<Markup, PageError> {
    let model::object::Object::Node(node) = daemon.get(Kind::Node, &order.reference).await? else {
        return Err(PageError::not_found("The object is no node."));
    };
    order.name.clone_from(&node.description.hostname);
    let effects = warnings(daemon, Change::Drain(node.id.to_string())).await?;
    let services = Vec::from_iter(client::drain::tasks_on(daemon, node.id).await?.into_keys());
    Ok(html! {
        @if services.is_empty() { p { "No task runs there." } } @else { p { "These services have tasks there: " (links("services", &services)) } }
        (effects)
    })
}

/// What the rollback of a service does beside the change of its spec.
pub(super) async fn rollback(daemon: &Daemon, order: &ActionOrder) -> Result<Markup, PageError> {
    let request = RollbackServiceRequest {
        reference: order.reference.clone(),
        version: 0,
        revision: order.number.unwrap_or(0),
    };
    warnings(daemon, Change::Rollback(request)).await
}
