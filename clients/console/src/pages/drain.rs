//! Reads how far the drain of a node is.

use client::drain::{self, VolumeDeparture};
use maud::{Html as Markup, html};
use model::access::Role;
use model::object::Node;

use super::reads::optional;
use crate::error::PageError;
use crate::view::drain::{DrainProgress, card};
use crate::visit::Visit;

/// The card of a node that an operator has drained; empty for other nodes.
pub(super) async fn of(visit: &Visit, node: &Node) -> Result<Markup, PageError> {
    let (daemon, id) = (&visit.daemon, node.id.to_string());
    let Some(left) = drain::tasks_left(daemon, node).await? else {
        return Ok(html! {});
    };
    // A round of reboots drains a node too, but tasks and volumes wait for that one.
    let cluster = daemon.cluster().await?;
    if cluster
        .reboots
        .as_ref()
        .is_some_and(|round| round.closes(node.id))
    {
        return Ok(html! {});
    }
    // The volumes come after the tasks, because the last step of a move follows the end of its tasks.
    let all = optional(daemon, client::stack::cluster_volumes(daemon)).await;
    let reasons = async { Ok::<_, ()>(drain::why_tasks_stay(daemon, &left).await) };
    let reasons = optional(daemon, reasons).await.unwrap_or_default();
    let is_whole = all.is_some() && !daemon.has_read_old() && visit.rights.has(Role::Read, None);
    let mut volumes = Vec::new();
    for volume in all.unwrap_or_default() {
        // The former home keeps a copy, and a move that is not taken over yet may return to it.
        let is_arriving = (volume.details.as_ref())
            .is_some_and(|own| !own.is_taken && own.copies.iter().any(|copy| copy.node_id == id));
        if volume.home_id == id || is_arriving {
            let departure = VolumeDeparture::of(&volume, &id);
            volumes.push((volume.name, departure));
        }
    }
    let progress = DrainProgress {
        left,
        reasons,
        volumes,
        is_whole,
    };
    Ok(card(node, &progress))
}
