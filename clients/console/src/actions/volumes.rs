//! Begins the work on a volume. The page of the volume follows it to its end.

use axum::http::StatusCode;
use maud::{Html as Markup, html};
use model::object::{Availability, LATEST};
use proto::control as wire;

use crate::error::PageError;
use crate::form::{FormFields, with_query};
use crate::view::actions::{ActionOrder, VolumeAction, quoted};
use crate::view::{parts, volume};
use crate::visit::Daemon;

/// The fields and facts in the form of an action.
pub(super) async fn form(
    daemon: &Daemon,
    action: VolumeAction,
    order: &mut ActionOrder,
    fields: &FormFields,
) -> Result<Markup, PageError> {
    let all = client::stack::cluster_volumes(daemon).await?;
    let shown = crate::pages::find_volume(&all, &order.reference)?;
    let details = shown.details.clone().unwrap_or_default();
    let more = match action {
        VolumeAction::BackUp => html! {},
        VolumeAction::Move => {
            let mut nodes = daemon.nodes(&[]).await?;
            nodes.retain(|(node, _)| {
                node.id.to_string() != shown.home_id
                    && !node.status.is_away()
                    && node.spec.availability == Availability::Active
            });
            html! { input type="hidden" name="from" value=(shown.home_id); label.field { "New node" select name="node" {
                option value="" { "The managers choose, and prefer a standby" }
                @for (node, _) in &nodes { option value=(node.id.to_string()) { (node.description.hostname) } }
            } } }
        }
        VolumeAction::Promote => html! {
            (volume::copies(&details))
            label.field { "New node" select name="node" {
                option value="" { "The node with the newest copy" }
                @for copy in &details.copies { option value=(copy.node_id) { (copy.node) } }
            } }
            (order.name_field(true))
        },
        VolumeAction::Restore => {
            let id = Some(fields.get("id"))
                .filter(|id| !id.is_empty())
                .unwrap_or(LATEST);
            order.arguments = format!(" {}", quoted(id));
            let contents = name_contents(daemon, &shown.name, id).await;
            html! {
                (contents)
                input type="hidden" name="id" value=(id);
                @if !details.group.is_empty() {
                    p { "This also restores " strong { (parts::cut(&details.group.join(", "))) } ", because services use these volumes together." }
                    p { label { input type="checkbox" name="only"; " Restore only this volume" } }
                }
                (order.name_field(false))
                label.field { "Or name a new volume for the contents, and leave this one alone" input type="text" name="new" autocomplete="off" autocapitalize="off"; }
            }
        }
    };
    let facts = [
        ("State", html! { (shown.state) }),
        ("Node", html! { (shown.home) }),
        ("Services", volume::links("services", &shown.services)),
        ("Together with", volume::links("volumes", &details.group)),
    ];
    Ok(html! { (parts::facts(&facts)) (more) })
}

/// Names the contents with this ID. The ID of restic tells a visitor nothing, so this waits for the repository, however slow it is.
async fn name_contents(daemon: &Daemon, volume: &str, id: &str) -> Markup {
    let named = |name: &str, more: Markup| html! { p { "Contents: " strong { (parts::cut(name)) } (more) } };
    if id == LATEST {
        return named("the newest backup", html! {});
    }
    let short = client::volumes::short_id(id);
    if short == id {
        return named(id, html! {});
    }
    let request = wire::VolumeHistoryRequest {
        name: volume.to_owned(),
        ..Default::default()
    };
    let (saved, why) = match daemon.volumes().volume_history(request).await {
        Ok(reply) => {
            let history = reply.into_inner();
            (history.saved, history.problems.join("; "))
        }
        Err(status) => (Vec::new(), PageError::from(status).message),
    };
    match saved.iter().find(|line| line.restic_id == id) {
        Some(line) => named(
            &line.id,
            html! { ", made at " (crate::times::exact(model::Timestamp(line.at_ms))) " (restic " (short) ")" },
        ),
        None => html! {
            (named(&format!("restic {short}"), html! {}))
            (parts::notice(parts::Tone::Warn, html! { strong { "The name and the date of this backup are not known. " } (parts::sentence(&why)) }))
        },
    }
}

/// Begins the work, and returns the warnings of the daemon.
pub(super) async fn begin(
    daemon: &Daemon,
    action: VolumeAction,
    order: &mut ActionOrder,
    fields: &FormFields,
) -> Result<Vec<String>, PageError> {
    let (mut calls, name, node) = (
        daemon.volumes(),
        order.reference.clone(),
        fields.get("node").to_owned(),
    );
    if !node.is_empty() {
        order.arguments = format!(" {}", quoted(&node));
    }
    let reply = match action {
        VolumeAction::BackUp => {
            calls
                .back_up_volume(wire::BackUpVolumeRequest { name, cancel: false })
                .await?
        }
        VolumeAction::Move => {
            let all = client::stack::cluster_volumes(daemon).await?;
            let (volume, from) = (crate::pages::find_volume(&all, &name)?, fields.get("from"));
            if !from.is_empty() && from != volume.home_id {
                let text = format!(
                    "The volume has moved to {} since you opened this form: open it again for another move.",
                    volume.home
                );
                return Err(PageError::new(StatusCode::CONFLICT, text));
            }
            calls
                .move_volume(wire::MoveVolumeRequest {
                    name,
                    node,
                    cancel: false,
                })
                .await?
        }
        VolumeAction::Promote => {
            fields.confirm_name(&name)?;
            calls
                .promote_volume(wire::PromoteVolumeRequest {
                    name,
                    node,
                    accept_loss: true,
                    no_verify: false,
                })
                .await?
        }
        VolumeAction::Restore => {
            let (id, to, only) = (
                fields.get("id").to_owned(),
                fields.get("new").to_owned(),
                !fields.get("only").is_empty(),
            );
            order.arguments = format!(" {}{}", quoted(&id), if only { " --only" } else { "" });
            if !to.is_empty() {
                order.arguments += &format!(" --to {}", quoted(&to));
            }
            if to.is_empty() || to == name {
                fields.confirm_name(&name)?;
            }
            if id.is_empty() {
                return Err(PageError::new(
                    StatusCode::BAD_REQUEST,
                    "Choose the contents in the history of the volume.",
                ));
            }
            calls
                .restore_volume(wire::RestoreVolumeRequest {
                    name,
                    id,
                    to,
                    only,
                    ..Default::default()
                })
                .await?
        }
    };
    let work = reply.into_inner();
    order.query = with_query(
        "",
        &[
            ("work", &work.number.to_string()),
            ("of", &work.volumes.join(",")),
        ],
    );
    Ok(work.warnings)
}
